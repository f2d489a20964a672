"""Reads the rows that a scan with `lake=` has pinned: the head, the files and the tail."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from functools import partial
from itertools import chain

import pyarrow as pa

from headwater._clients.types import Offsets
from headwater._display import status_line
from headwater._headwater import TableColumns, TableRows
from headwater._sources.source import TopicSource
from headwater.errors import DataLossError
from headwater.lake._readers.overtaken import Unread, continuation
from headwater.lake._readers.pinned_files import read_pinned
from headwater.lake._readers.selection import Bound, Selection
from headwater.lake._readers.snapshot import Snapshot, needed_fields
from headwater.lake._rules.masking import masked


def read_rows(rows: Snapshot, needed: TableColumns) -> Iterator[pa.RecordBatch]:
    """Yields all rows with these columns."""
    whole = rows.whole
    stored = [name for name in needed.names if name in whole.fields.names]
    parts = chain(
        (_with_rules(batch, rows, needed) for batch in _from_head(rows)),
        map(TableRows, _from_files(rows, stored)),
        _from_tail(rows, rows.tail.source, stored, partial(_with_rules, rows=rows, needed=needed)),
    )
    return (pa.record_batch(part.convert(needed, (whole.record.topic, whole.topic))) for part in parts)


def count_rows(rows: Snapshot) -> int:
    with rows.address.explaining_losses(rows.stored):
        in_head = rows.head.source.count() if rows.head else 0
    in_files = sum(map(len, _from_files(rows, [])) if rows.selection.columns else (file.rows for file in rows.files))
    positions = [name for name in rows.position_columns if name in rows.tail.columns]
    tail = TopicSource(rows.tail.source.plan.select(positions))
    return in_head + in_files + sum(map(len, _from_tail(rows, tail, [], lambda batch: batch)))


def end_offsets(rows: Snapshot) -> Offsets:
    """Returns the checkpoint at which a next scan continues."""
    start = rows.selection.start
    end = rows.selection.end
    partitions = rows.selection.partitions
    tail = rows.tail.source.end_offsets()
    ends = {at: offset for at, offset in tail.items() if partitions is None or at in partitions}
    if end.time_ms is not None:
        table_starts = rows.stored.first_offsets or {}
        head_ends = rows.head.source.end_offsets() if rows.head else Offsets()
        ends |= {at: offset for at, offset in head_ends.items() if at in ends and offset < table_starts.get(at, 0)}
        record = rows.record
        left_out = Selection(Bound(start.offsets, end.time_ms), Bound(end.offsets), partitions, record)
        for batch in _from_files(rows._replace(selection=left_out), [record.partition, record.offset]):
            firsts = pa.table(batch).group_by(record.partition).aggregate([(record.offset, "min")])
            for first in firsts.to_pylist():
                at = first[record.partition]
                ends[at] = min(ends[at], first[f"{record.offset}_min"])
    return Offsets(ends, rows.whole.position.topic_id, tail.last_records)


def _from_files(rows: Snapshot, names: Sequence[str]) -> Iterator[pa.RecordBatch]:
    whole = rows.whole
    # A batch without columns would lose its number of rows.
    fields = needed_fields(whole.fields, [*names, *rows.selection.columns] or whole.fields.names[:1])
    files = rows.selected_files()
    done = 0
    total = sum(file.rows for file in files)
    with closing(status_line.Meter("reading", rows.address.table().name)) as meter:
        for batch in read_pinned(rows.address, files, rows.order_id, fields, stored=rows.stored, whole=whole):
            done += len(batch)
            meter.update(done, total)
            yield rows.selection.apply(batch)


def _from_head(rows: Snapshot) -> Iterator[TableRows]:
    with rows.address.explaining_losses(rows.stored):
        yield from rows.head.source.batches() if rows.head else ()


def _from_tail(
    rows: Snapshot, source: TopicSource, names: Sequence[str], as_stored: Callable[[TableRows], TableRows]
) -> Iterator[TableRows]:
    """Yields the records of `source`. Those that an export takes over meanwhile come from the table, with `names`."""
    unread = Unread(source.plan, rows.position_columns)
    while True:
        try:
            for batch in source.batches():
                unread.advance(batch)
                yield as_stored(batch)
        except DataLossError:
            exported = continuation(rows, unread, names)
            if exported is None:
                raise
        else:
            return
        yield from map(TableRows, _from_files(exported, names))
        unread.skip_to(exported.stored.offsets)
        source = TopicSource(source.plan.narrow(unread.ranges))


def _with_rules(batch: TableRows, rows: Snapshot, needed: TableColumns) -> TableRows:
    """Returns records as an export would store them. Only the `needed` columns are hashed, and need the secret."""
    rules = rows.whole.reading.rules
    names = [name for name in batch.columns.names if name in needed.names] if rules else []
    return masked(TableRows(pa.record_batch(batch).select(names)), rules, needed) if names else batch
