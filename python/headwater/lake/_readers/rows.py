"""Reads the rows of a snapshot: the head, the files and the tail."""

from __future__ import annotations

from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import chain

import pyarrow as pa
import pyarrow.compute as pc

from headwater._clients.types import Offsets
from headwater._display import notebook, status_line
from headwater._headwater import Loss, Plan, TableColumns, TableRows
from headwater._process import user_warnings
from headwater._runtime.checkpoints import warn_of_loss
from headwater.errors import DataLossError
from headwater.lake._readers.overtaken import Ranges, exported_part, overtaken_error, unless_overtaken
from headwater.lake._readers.snapshot import Snapshot, needed_fields
from headwater.lake._readers.stored_files import lowered
from headwater.lake._rules.masking import masked
from headwater.lake._state.state import Flaw


def read_rows(snapshot: Snapshot, needed: TableColumns) -> Iterator[pa.RecordBatch]:
    """Yields all rows with these columns."""
    state = snapshot.combined
    head = _from_head(snapshot, needed)
    files = map(TableRows, _from_files(snapshot, _stored_names(snapshot, needed)))
    tail = _from_tail(snapshot, snapshot.tail.plan, needed)
    for rows in chain(head, files, tail):
        yield pa.record_batch(rows.convert(needed, (state.record.topic, state.topic)))


def count_rows(snapshot: Snapshot) -> int:
    with unless_overtaken(snapshot.stored):
        in_head = snapshot.head.source.count() if snapshot.head else 0
    if snapshot.selection.columns:
        in_files = sum(map(len, _from_files(snapshot, [])))
    else:
        in_files = sum(file.rows for file in snapshot.stored.files)
    tail = snapshot.tail.plan.select([name for name in snapshot.position_columns if name in snapshot.tail.columns])
    return in_head + in_files + sum(map(len, _from_tail(snapshot, tail, TableColumns())))


def end_offsets(snapshot: Snapshot) -> Offsets:
    """Returns the checkpoint at which a next scan continues."""
    tail = snapshot.tail.plan.end_offsets
    partitions = snapshot.selection.partitions
    ends = {at: offset for at, offset in tail.items() if partitions is None or at in partitions}
    _, end_ms = snapshot.selection.times_ms
    if end_ms is not None:
        # The first record at or after the end time can also be in the head or in the files.
        table_starts = snapshot.stored.state.first_offsets or {}
        head_ends = snapshot.head.plan.end_offsets if snapshot.head else Offsets()
        ends |= {at: offset for at, offset in head_ends.items() if at in ends and offset < table_starts.get(at, 0)}
        later = replace(snapshot.selection, record=snapshot.record, times_ms=(end_ms, None))
        for rows in _from_files(snapshot._replace(selection=later), snapshot.position_columns):
            ends = lowered(ends, rows[later.record.partition], rows[later.record.offset])
    return Offsets(ends, snapshot.combined.position.topic_id, tail.last_records)


def _from_head(snapshot: Snapshot, needed: TableColumns) -> Iterator[TableRows]:
    with unless_overtaken(snapshot.stored):
        for rows in snapshot.head.source.batches() if snapshot.head else ():
            yield _with_rules(rows, snapshot, needed)


def _from_files(snapshot: Snapshot, names: Sequence[str]) -> Iterator[pa.RecordBatch]:
    state = snapshot.combined
    # A batch without columns would lose its number of rows.
    fields = needed_fields(state.fields, [*names, *snapshot.selection.columns] or state.fields.names[:1])
    stored = snapshot.stored._replace(files=snapshot.selected_files())
    done = 0
    total = sum(file.rows for file in stored.files)
    with closing(status_line.Meter("reading", stored.table.name)) as meter:
        for rows in stored.read(fields, state):
            done += len(rows)
            meter.update(done, total)
            yield snapshot.selection.apply(rows)


def _from_tail(snapshot: Snapshot, plan: Plan, needed: TableColumns) -> Iterator[TableRows]:
    unread = _after(plan.ranges, {})
    while unread:
        unread = yield from _until_overtaken(snapshot, plan.narrow(unread), needed)


def _until_overtaken(snapshot: Snapshot, plan: Plan, needed: TableColumns) -> Generator[TableRows, None, Ranges]:
    """Yields the records of `plan`. After a deletion, yields those that the table has now, and returns what is left."""
    names = _stored_names(snapshot, needed)
    has_positions = {*snapshot.position_columns} <= {*plan.columns}
    unread = plan.ranges
    for event in _events(plan):
        if isinstance(event, TableRows):
            unread = _after(unread, _ends_of(event, snapshot) if has_positions else {})
            yield _with_rules(event, snapshot, needed)
        elif exported := exported_part(snapshot, unread, names):
            if not has_positions:
                raise overtaken_error()
            yield from _from_exported(exported, names, is_loss_accepted=isinstance(event, Loss))
            return _after(unread, exported.stored.state.offsets)
        elif isinstance(event, Loss):
            warn_of_loss(event.message)
            if event.deleted:
                partition, _, end = event.deleted
                unread = _after(unread, {partition: end})
        else:
            raise event
    return {}


def _events(plan: Plan) -> Iterator[TableRows | Loss | DataLossError]:
    """Yields batches, and between them the losses: a `Loss` if `on_data_loss` accepts it, or else the error."""
    try:
        reader = plan.batches()
        while True:
            rows, losses, warnings = reader.advance()
            for message in () if notebook.is_quiet() else warnings:
                user_warnings.warn(message)
            yield from losses
            if rows is None:
                return
            yield rows
    except DataLossError as error:
        yield error


def _from_exported(exported: Snapshot, names: Sequence[str], *, is_loss_accepted: bool) -> Iterator[TableRows]:
    """Yields the rows of an `exported_part`, and reports if the export may have lost some of them."""
    state = exported.stored.state
    has_skipped = Flaw.SKIPPED_RECORDS in state.flaws
    if has_skipped and not is_loss_accepted:
        raise overtaken_error()
    selection = exported.selection
    absent = sum(min(end, state.offsets[at]) - selection.start.at(at) for at, end in selection.end.by_partition.items())
    for rows in _from_files(exported, names):
        absent -= len(rows)
        yield TableRows(rows)
    if has_skipped and absent:
        name = exported.stored.table.name
        warn_of_loss(f"the export to `{name}` has skipped deleted records, so this scan may lack some")


def _after(ranges: Ranges, offsets: Mapping[int, int]) -> Ranges:
    """Returns what remains of the ranges from these offsets on, without the empty ones."""
    rest = {at: (max(first, offsets.get(at, first)), end) for at, (first, end) in ranges.items()}
    return {at: (first, end) for at, (first, end) in rest.items() if first < end}


def _ends_of(rows: TableRows, snapshot: Snapshot) -> dict[int, int]:
    """Returns the offset after the last record of each partition."""
    partitions, offsets = pa.record_batch(rows).select(snapshot.position_columns).columns
    runs = pc.run_end_encode(partitions)
    pairs = zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True)
    return {partition: offsets[end - 1].as_py() + 1 for partition, end in pairs}


def _stored_names(snapshot: Snapshot, needed: TableColumns) -> list[str]:
    return [name for name in needed.names if name in snapshot.combined.fields.names]


def _with_rules(rows: TableRows, snapshot: Snapshot, needed: TableColumns) -> TableRows:
    """Returns records as an export would store them. Only the `needed` columns are hashed, and need the secret."""
    rules = snapshot.combined.reading.rules
    names = [name for name in rows.columns.names if name in needed.names] if rules else []
    return masked(TableRows(pa.record_batch(rows).select(names)), rules, needed) if names else rows
