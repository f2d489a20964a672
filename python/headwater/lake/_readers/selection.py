"""The rows of a table that the bounds and the partitions of a scan select."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._sources.names import RecordColumns
from headwater._sources.pushdown import Where, intersect
from headwater.lake._records.feed import overlap
from headwater.lake._state.state import State
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.table import EPOCH

LONG_MAX = 2**63 - 1
DAY_MICROSECONDS = 86_400_000_000


class Bound(NamedTuple):
    """A start or an end, with the offsets that `latest` and `-5` stand for."""

    offsets: int | dict[int, int] | None = None
    time_ms: int | None = None

    @property
    def named(self) -> dict[int, int]:
        """The offsets that are given for single partitions."""
        return self.offsets if isinstance(self.offsets, dict) else {}

    def offset(self, partition: int, default: int) -> int:
        return self.offsets if isinstance(self.offsets, int) else self.named.get(partition, default)


@dataclass(frozen=True)
class Selection:
    start: Bound
    end: Bound
    partitions: Sequence[int] | None
    record: RecordColumns

    def offsets(self, partition: int) -> range:
        if self.partitions is not None and partition not in self.partitions:
            return range(0)
        return range(self.start.offset(partition, 0), self.end.offset(partition, LONG_MAX))

    def within(self, where: Where, partitions: Sequence[int]) -> Selection:
        """Returns the rows that `where` selects too. `partitions` are those of this selection."""

        def tighter(bound: Bound, offset: int | None, choose: Callable[[int, int], int]) -> int | dict[int, int] | None:
            if offset is None:
                return bound.offsets
            each = {at: choose(bound.offset(at, offset), offset) for at in partitions}
            return each if bound.named else choose(bound.offset(0, offset), offset)

        times = intersect((self.start.time_ms, self.end.time_ms), where.times)
        return Selection(
            Bound(tighter(self.start, where.offsets[0], max), times[0]),
            Bound(tighter(self.end, where.offsets[1], min), times[1]),
            self.partitions if where.partitions is None else [at for at in partitions if at in where.partitions],
            self.record,
        )

    @property
    def microseconds(self) -> range:
        first = self.start.time_ms
        end = self.end.time_ms
        return range(
            -LONG_MAX if first is None else _clamp_to_long(first * 1000),
            LONG_MAX if end is None else _clamp_to_long(end * 1000),
        )

    @property
    def columns(self) -> list[str]:
        """The columns that `apply` needs."""
        needs = {
            self.record.partition: self.partitions is not None or self.start.named or self.end.named,
            self.record.offset: (self.start.offsets, self.end.offsets) != (None, None),
            self.record.timestamp: (self.start.time_ms, self.end.time_ms) != (None, None),
        }
        return [name for name, is_needed in needs.items() if is_needed]

    def among(self, files: Sequence[DataFile], state: State) -> list[DataFile]:
        """Returns the files whose folders do not rule out these times."""
        periods = ((file, _record_times(state, file)) for file in files)
        return [file for file, times in periods if times is None or overlap(self.microseconds, times)]

    def begins_in(self, files: Sequence[DataFile], state: State) -> bool:
        """Returns whether this starts no earlier than the first day of these files."""
        periods = (_record_times(state, file) for file in files if file.rows)
        return any(times.start <= self.microseconds.start for times in periods if times)

    def apply(self, rows: pa.RecordBatch) -> pa.RecordBatch:
        if self.partitions is not None:
            rows = rows.filter(pc.is_in(rows[self.record.partition], pa.array(self.partitions, pa.int32())))
        if self.record.offset in self.columns:
            first = self._offsets_of(rows, self.start, 0)
            end = self._offsets_of(rows, self.end, LONG_MAX)
            rows = rows.filter(_between(rows[self.record.offset], first, end))
        if self.record.timestamp in self.columns:
            # A table has null for a time that is too late for microseconds.
            times = rows[self.record.timestamp].cast(pa.int64()).fill_null(LONG_MAX - 1)
            rows = rows.filter(_between(times, self.microseconds.start, self.microseconds.stop))
        return rows

    def _offsets_of(self, rows: pa.RecordBatch, bound: Bound, default: int) -> pa.Array | int:
        """Returns the offset that a bound has for each row, or for all."""
        if not bound.named:
            return bound.offset(0, default)
        indexes = pc.index_in(rows[self.record.partition], pa.array(list(bound.named), pa.int32()))
        return pa.array(list(bound.named.values())).take(indexes).fill_null(default)


def _record_times(state: State, file: DataFile) -> range | None:
    """Returns the days of a file's records in microseconds, if the table is partitioned by their time."""
    level = state.partitioning.time_level
    days = state.partitioning.days_of(file.folder) if level and level.source == state.record.timestamp else None
    if days is None:
        return None
    return range((days.first - EPOCH).days * DAY_MICROSECONDS, ((days.last - EPOCH).days + 1) * DAY_MICROSECONDS)


def _clamp_to_long(number: int) -> int:
    return min(max(number, -LONG_MAX), LONG_MAX)


def _between(values: pa.Array, first: pa.Array | int, end: pa.Array | int) -> pa.Array:
    return pc.and_(pc.greater_equal(values, first), pc.less(values, end))
