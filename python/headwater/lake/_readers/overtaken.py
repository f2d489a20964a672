"""Lets a scan continue in the table if the topic has deleted its next records, after an export has stored them.

when the scan began   |  files  |           tail           |
now                   |  files              |  topic
still to read                         |=====|==============|
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import Plan, TableRows
from headwater.lake._readers.local_files import has_other_values
from headwater.lake._readers.selection import Bound, Selection
from headwater.lake._readers.snapshot import Snapshot, in_reading_order, overtaken_error
from headwater.lake._state.state import Flaw, State, only


class Unread:
    """The offsets of a plan that a scan has yet to get. `columns` name the partition and the offset of a row."""

    def __init__(self, plan: Plan, columns: Sequence[str]) -> None:
        self.ranges = dict(plan.ranges)
        # Without these columns, `ranges` stay those of the plan.
        self.is_exact = {*columns} <= {*plan.columns}
        self._columns = columns

    def advance(self, rows: TableRows) -> None:
        if self.is_exact and rows:
            partitions, offsets = pa.record_batch(rows).select(self._columns).columns
            runs = pc.run_end_encode(partitions)
            pairs = zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True)
            self.skip_to({partition: offsets[end - 1].as_py() + 1 for partition, end in pairs})

    def skip_to(self, offsets: Mapping[int, int]) -> None:
        for at in offsets.keys() & self.ranges.keys():
            first, end = self.ranges[at]
            self.ranges[at] = min(max(first, offsets[at]), end), end


def continuation(rows: Snapshot, unread: Unread, names: Sequence[str]) -> Snapshot | None:
    """Returns the files with the unread records that the table has now; None if it has none, so that they are lost.

    Raises:
        FileChangedError: the table may have other rows for them, or other values in these columns.
    """
    address = replace(rows.address)
    table = address.table()
    newest = table.state
    assert newest is not None
    firsts = {at: first for at, (first, end) in unread.ranges.items() if first < min(end, newest.offsets.get(at, 0))}
    if not firsts:
        return None
    ends = {at: unread.ranges[at][1] for at in firsts}
    start = Bound(firsts, rows.selection.start.time_ms)
    selection = Selection(start, Bound(ends, rows.selection.end.time_ms), list(firsts), rows.record)
    if table.gap or not unread.is_exact or not _has_same_rows(newest, rows.whole, names, selection.columns):
        raise overtaken_error() from None
    # The files that the scan has pinned end before its tail.
    earlier = set(rows.files)
    files = in_reading_order(file for file in table.files() if file not in earlier)
    return rows._replace(address=address, selection=selection, files=files, stored=newest, order_id=table.order_id)


def _has_same_rows(newest: State, whole: State, names: Sequence[str], needed_names: Sequence[str]) -> bool:
    """Returns whether an export has stored each record as a scan with the state `whole` would have returned it."""
    theirs = newest.reading
    ours = whole.reading
    return (
        newest.position.topic_id == whole.position.topic_id
        and newest.flaws <= whole.flaws - {Flaw.SKIPPED_RECORDS, Flaw.REPEATED_OFFSETS}
        # A table with a start time leaves out late records.
        and theirs.times[0] is None
        and (theirs.rules, theirs.filter) == (ours.rules, ours.filter)
        and newest.schema.lost_columns == whole.schema.lost_columns
        and {*needed_names} <= {*newest.fields.names} & {*whole.fields.names}
        and not has_other_values(only(whole.fields, names), newest, whole)
    )
