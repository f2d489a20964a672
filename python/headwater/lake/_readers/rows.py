"""Reads the rows of a snapshot: the head, the files and the tail."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import chain

import pyarrow as pa

from headwater._clients.types import Offsets
from headwater._headwater import TableColumns, TableRows
from headwater.lake._readers.snapshot import Snapshot
from headwater.lake._readers.stored_files import lowered
from headwater.lake._readers.tail import TailReader, rechecking_losses


def read_rows(snapshot: Snapshot, needed: TableColumns) -> Iterator[pa.RecordBatch]:
    """Yields all rows with these columns."""
    state = snapshot.result_state
    head = _read_head(snapshot, needed)
    files = map(TableRows, snapshot.read_files(snapshot.stored_names(needed)))
    tail = TailReader(snapshot, snapshot.tail.plan, needed)
    for rows in chain(head, files, tail):
        yield pa.record_batch(rows.convert(needed, (state.record.topic, state.topic)))


def count_rows(snapshot: Snapshot) -> int:
    with rechecking_losses(snapshot.stored):
        in_head = snapshot.head.source.count() if snapshot.head else 0
    if snapshot.selection.columns:
        in_files = sum(map(len, snapshot.read_files([])))
    else:
        in_files = sum(file.rows for file in snapshot.stored.files)
    tail = snapshot.tail.plan.select([name for name in snapshot.position_columns if name in snapshot.tail.columns])
    return in_head + in_files + sum(map(len, TailReader(snapshot, tail, TableColumns())))


def end_offsets(snapshot: Snapshot) -> Offsets:
    """Returns the checkpoint at which a next scan continues."""
    tail = snapshot.tail.plan.end_offsets
    partitions = snapshot.selection.partitions
    ends = {at: offset for at, offset in tail.items() if partitions is None or at in partitions}
    _, end_ms = snapshot.selection.times_ms
    if end_ms is not None:
        # The first record at or after the end time can also be in the head or in the files.
        table_starts = snapshot.stored.state.coverage.first_offsets or {}
        head_ends = snapshot.head.plan.end_offsets if snapshot.head else Offsets()
        ends |= {at: offset for at, offset in head_ends.items() if at in ends and offset < table_starts.get(at, 0)}
        later = replace(snapshot.selection, times_ms=(end_ms, None))
        for rows in snapshot.with_selection(later).read_files(snapshot.position_columns):
            ends = lowered(ends, rows[snapshot.record.partition], rows[snapshot.record.offset])
    return Offsets(ends, snapshot.result_state.position.topic_id, tail.last_records)


def _read_head(snapshot: Snapshot, needed: TableColumns) -> Iterator[TableRows]:
    with rechecking_losses(snapshot.stored):
        for rows in snapshot.head.source.batches() if snapshot.head else ():
            yield snapshot.masked(rows, needed)
