"""The rows of a table that the bounds and the partitions of a scan select."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._sources.names import RecordColumns
from headwater._sources.pushdown import Interval, Where, intersect, overlap
from headwater.lake._state.partitioning import Days
from headwater.lake._state.state import State
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.table import EPOCH

LONG_MAX = 2**63 - 1
DAY_MICROSECONDS = 86_400_000_000

# The first offset and the end of each partition, as in `Plan.ranges`.
Ranges = dict[int, tuple[int, int]]


class Bound(NamedTuple):
    """An offset for each partition: the one in `by_partition`, or else `default`."""

    default: int
    by_partition: dict[int, int]

    def at(self, partition: int) -> int:
        return self.by_partition.get(partition, self.default)

    def limited(self, offset: int, choose: Callable[[int, int], int]) -> Bound:
        return Bound(choose(self.default, offset), {at: choose(own, offset) for at, own in self.by_partition.items()})


EARLIEST = Bound(0, {})
NO_END = Bound(LONG_MAX, {})


@dataclass(frozen=True)
class Selection:
    """The rows in these partitions, offsets and times. Ends are exclusive, and None selects all partitions."""

    record: RecordColumns
    partitions: Sequence[int] | None
    start: Bound
    end: Bound
    times_ms: Interval

    def offsets(self, partition: int) -> range:
        if self.partitions is not None and partition not in self.partitions:
            return range(0)
        return range(self.start.at(partition), self.end.at(partition))

    @property
    def microseconds(self) -> range:
        return microseconds(*self.times_ms)

    @property
    def columns(self) -> list[str]:
        """The columns that `apply` needs."""
        needs = {
            self.record.partition: self.partitions is not None or self.start.by_partition or self.end.by_partition,
            self.record.offset: (self.start, self.end) != (EARLIEST, NO_END),
            self.record.timestamp: self.times_ms != (None, None),
        }
        return [name for name, is_needed in needs.items() if is_needed]

    def within(self, where: Where) -> Selection:
        """Returns the rows that `where` selects too."""
        partitions = self.partitions
        if where.partitions is not None:
            partitions = [at for at in where.partitions if partitions is None or at in partitions]
        first, end = where.offsets
        start = self.start if first is None else self.start.limited(first, max)
        stop = self.end if end is None else self.end.limited(end, min)
        return Selection(self.record, partitions, start, stop, intersect(self.times_ms, where.times))

    def with_offsets(self, ranges: Ranges) -> Selection:
        """Returns the same times in exactly these partitions and offsets."""
        start = Bound(0, {partition: first for partition, (first, _) in ranges.items()})
        end = Bound(LONG_MAX, {partition: end for partition, (_, end) in ranges.items()})
        return replace(self, partitions=list(ranges), start=start, end=end)

    def among(self, files: Sequence[DataFile], state: State) -> list[DataFile]:
        """Returns the files that may have rows of the selected times, judging by their folders."""
        times = self.microseconds
        return [file for file in files if overlap(times, times_of_days(state, state.partitioning.days_of(file.folder)))]

    def apply(self, rows: pa.RecordBatch) -> pa.RecordBatch:
        record = self.record
        if self.partitions is not None:
            rows = rows.filter(pc.is_in(rows[record.partition], pa.array(self.partitions, pa.int32())))
        if record.offset in self.columns:
            first, end = (self._of_rows(bound, rows) for bound in (self.start, self.end))
            rows = rows.filter(_between(rows[record.offset], first, end))
        if record.timestamp in self.columns:
            # A table has null for a time that is too late for microseconds.
            times = rows[record.timestamp].cast(pa.int64()).fill_null(LONG_MAX - 1)
            rows = rows.filter(_between(times, self.microseconds.start, self.microseconds.stop))
        return rows

    def _of_rows(self, bound: Bound, rows: pa.RecordBatch) -> pa.Array | int:
        """Returns the offset that a bound has for each row, or for all."""
        if not bound.by_partition:
            return bound.default
        indexes = pc.index_in(rows[self.record.partition], pa.array(list(bound.by_partition), pa.int32()))
        return pa.array(list(bound.by_partition.values())).take(indexes).fill_null(bound.default)


def non_empty(ranges: Ranges) -> Ranges:
    return {at: (first, end) for at, (first, end) in ranges.items() if first < end}


def microseconds(first_ms: int | None, end_ms: int | None) -> range:
    first, end = (None if ms is None else min(max(ms * 1000, -LONG_MAX), LONG_MAX) for ms in (first_ms, end_ms))
    return range(-LONG_MAX if first is None else first, LONG_MAX if end is None else end)


def times_of_days(state: State, days: Days | None) -> range:
    """Returns the timestamps, in microseconds, that the records in the folders of these days can have."""
    level = state.partitioning.time_level
    if not (days and level and level.source == state.record.timestamp):
        return microseconds(None, None)
    return range((days.first - EPOCH).days * DAY_MICROSECONDS, ((days.last - EPOCH).days + 1) * DAY_MICROSECONDS)


def _between(values: pa.Array, first: pa.Array | int, end: pa.Array | int) -> pa.Array:
    return pc.and_(pc.greater_equal(values, first), pc.less(values, end))
