"""Reads the tail: the records after the end of the table.

While a scan runs, an export may store these records, and the topic may then delete them:

    when the scan began   |  files  |           tail           |
    now                   |  files              |  topic
    still to read                         |=====|==============|

They have moved, and are not lost. A scan that is being pinned starts again. A `TailReader` continues in the table.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from headwater._display import notebook
from headwater._headwater import Loss, Plan, TableColumns, TableRows
from headwater._process import user_warnings
from headwater._runtime.checkpoints import warn_of_loss
from headwater.errors import DataLossError
from headwater.lake._readers.checks import Cause, selected_gaps
from headwater.lake._readers.local_files import has_other_values
from headwater.lake._readers.selection import non_empty
from headwater.lake._readers.snapshot import Snapshot
from headwater.lake._readers.stored_files import StoredFiles, moved_error
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.state import select_columns


class TailReader:
    """Iterates once over the records of `plan`, which is the tail of the snapshot with any columns."""

    def __init__(self, snapshot: Snapshot, plan: Plan, needed: TableColumns) -> None:
        self._snapshot = snapshot
        self._plan = plan
        self._needed = needed
        # Without these columns, the reader cannot tell which records it has returned.
        self._has_positions = {*snapshot.position_columns} <= {*plan.columns}
        self._unread = non_empty(plan.ranges)

    def __iter__(self) -> Iterator[TableRows]:
        while self._unread:
            try:
                yield from self._read_topic()
            except DataLossError:
                if not (exported := self._find_exported()):
                    raise
                yield from self._read_table(exported, accepts_loss=False)

    def _read_topic(self) -> Iterator[TableRows]:
        """Reads all unread records, or switches to the table at a loss that `on_data_loss` accepts."""
        for rows, losses in _batches(self._plan.narrow(self._unread)):
            for loss in losses:
                if exported := self._find_exported():
                    yield from self._read_table(exported, accepts_loss=True)
                    return
                warn_of_loss(loss.message)
                if loss.deleted:
                    partition, _, end = loss.deleted
                    self._advance({partition: end})
            if rows is not None:
                if self._has_positions:
                    self._advance(_end_offsets(rows, self._snapshot.position_columns))
                yield self._snapshot.masked(rows, self._needed)
        self._unread = {}

    def _read_table(self, exported: Snapshot, *, accepts_loss: bool) -> Iterator[TableRows]:
        state = exported.stored.state
        has_skipped = Flaw.SKIPPED_RECORDS in state.coverage.flaws
        if has_skipped and not accepts_loss:
            raise moved_error() from None
        offset_count = sum(len(exported.selection.offsets(partition)) for partition in self._unread)
        row_count = 0
        for rows in exported.read_files(self._needed.names):
            row_count += len(rows)
            yield TableRows(rows)
        if has_skipped and row_count != offset_count:
            name = exported.stored.table.name
            warn_of_loss(f"the export to `{name}` has skipped deleted records, so this scan may lack some")
        self._advance(state.offsets)

    def _find_exported(self) -> Snapshot | None:
        """Returns a snapshot whose files have the unread records that were exported meanwhile; None if there are none.

        Raises:
            FileChangedError: the table cannot replace the topic for these records.
        """
        snapshot = self._snapshot
        newest = snapshot.stored.newest()
        exported_to = newest.state.offsets
        ranges = non_empty({at: (first, min(end, exported_to.get(at, 0))) for at, (first, end) in self._unread.items()})
        if not ranges:
            return None
        # The files that the scan has pinned end before its tail.
        pinned = set(snapshot.stored.files)
        added = newest._replace(files=[file for file in newest.files if file not in pinned])
        exported = snapshot._replace(stored=added, selection=snapshot.selection.with_offsets(ranges))
        if not (self._has_positions and self._has_same_rows(newest, exported.selection.columns)):
            raise moved_error() from None
        return exported

    def _has_same_rows(self, newest: StoredFiles, bound_columns: Sequence[str]) -> bool:
        """Returns whether the rows that an export has added equal those that the scan would have read."""
        snapshot = self._snapshot
        expected = snapshot.widened
        state = newest.state
        known_gaps = dict(selected_gaps(snapshot.stored, snapshot.selection))
        new_gaps = dict(selected_gaps(newest, snapshot.selection)).keys() - known_gaps
        new_flaws = state.coverage.flaws - (expected.coverage.flaws - {Flaw.REPEATED_OFFSETS})
        has_all_records = (
            state.position.topic_id == expected.position.topic_id
            and not newest.table.gap
            and Cause.DELETED_ROWS not in new_gaps
            # `_read_table` deals with skipped records.
            and new_flaws <= {Flaw.SKIPPED_RECORDS}
            and state.reading.rows.filter == expected.reading.rows.filter
            # A table with a start time leaves out late records.
            and state.reading.rows.times[0] is None
        )
        has_same_values = (
            state.reading.rules == expected.reading.rules
            and state.schema.lost_columns == expected.schema.lost_columns
            and {*bound_columns} <= {*state.fields.names} & {*expected.fields.names}
            and not has_other_values(select_columns(expected.fields, self._needed.names), state, expected)
        )
        return has_all_records and has_same_values

    def _advance(self, offsets: Mapping[int, int]) -> None:
        unread = {at: (max(first, offsets.get(at, 0)), end) for at, (first, end) in self._unread.items()}
        self._unread = non_empty(unread)


def _batches(plan: Plan) -> Iterator[tuple[TableRows | None, Sequence[Loss]]]:
    """Yields each batch with the accepted losses before it, and finally None with the losses after the last one."""
    reader = plan.batches()
    while True:
        rows, losses, warnings = reader.advance()
        for message in () if notebook.is_quiet() else warnings:
            user_warnings.warn(message)
        yield rows, losses
        if rows is None:
            return


def _end_offsets(rows: TableRows, position_columns: Sequence[str]) -> dict[int, int]:
    """Returns the offset after the last record of each partition."""
    partitions, offsets = pa.record_batch(rows).select(position_columns).columns
    runs = pc.run_end_encode(partitions)
    pairs = zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True)
    return {partition: offsets[end - 1].as_py() + 1 for partition, end in pairs}
