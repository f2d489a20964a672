"""Filter pushdown: reads fewer partitions and shorter ranges if spark.sql.python.filterPushdown.enabled is true.

Filters on `topic`, `partition` and `offset` are exact, so Spark need not apply them again. On `timestamp` only lower
limits help: they determine the first offset to read. Later records may be out of order, so Spark must still filter the
rows, and upper limits do not bound the offsets.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from typing import Any, Protocol

from pyspark.sql.datasource import (
    EqualNullSafe,
    EqualTo,
    Filter,
    GreaterThan,
    GreaterThanOrEqual,
    In,
    IsNotNull,
    LessThan,
    LessThanOrEqual,
)

from pyspark_headwater.offsets import Offsets
from pyspark_headwater.subscription import TopicPartition

__all__ = ["PushedFilters"]

_NEVER_NULL = ("topic", "partition", "offset", "timestamp", "timestampType")
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


class _Times(Protocol):
    def at_times(self, times: dict[TopicPartition, int]) -> dict[TopicPartition, int | None]: ...


@dataclass
class _Range:
    """Integers from `least` up to but not including `end`; None means no limit."""

    least: int | None = None
    end: int | None = None

    def at_least(self, least: int) -> None:
        self.least = least if self.least is None else max(self.least, least)

    def before(self, end: int) -> None:
        self.end = end if self.end is None else min(self.end, end)

    def __contains__(self, number: int) -> bool:
        return (self.least is None or number >= self.least) and (self.end is None or number < self.end)


@dataclass
class PushedFilters:
    """The limits of a read, from the filters that were pushed down."""

    topics: set[str] | None = None
    numbers: set[int] | None = None
    partition: _Range = field(default_factory=_Range)
    offset: _Range = field(default_factory=_Range)
    since_ms: int | None = None

    @classmethod
    def take(cls, filters: Iterable[Filter]) -> tuple[PushedFilters, list[Filter]]:
        """Reads the limits from a conjunction of filters. Also returns the filters that Spark must still apply."""
        pushed = cls()
        left = [condition for condition in filters if not pushed._take(condition)]
        return pushed, left

    def narrow(self, start: Offsets, end: Offsets, brokers: Any) -> tuple[Offsets, Offsets]:
        """Applies the limits to the start and end offsets of a read."""
        kept = [partition for partition in start if self._reads(partition)]
        start = {partition: start[partition] for partition in kept}
        end = {partition: end[partition] for partition in kept}
        if self.offset.least is not None:
            start = {partition: max(first, self.offset.least) for partition, first in start.items()}
        if self.offset.end is not None:
            end = {partition: min(last, self.offset.end) for partition, last in end.items()}
        if self.since_ms is not None:
            start = self._since(self.since_ms, start, end, brokers)
        return start, end

    def _since(self, since_ms: int, start: Offsets, end: Offsets, brokers: Any) -> Offsets:
        found = brokers.at_times(dict.fromkeys(start, max(0, since_ms)))
        return {
            partition: end[partition] if found[partition] is None else max(first, found[partition])
            for partition, first in start.items()
        }

    def _reads(self, partition: TopicPartition) -> bool:
        topic, number = partition
        return (
            (self.topics is None or topic in self.topics)
            and (self.numbers is None or number in self.numbers)
            and number in self.partition
        )

    def _take(self, condition: Filter) -> bool:
        """Reads the limits from one filter. Returns whether they cover it completely."""
        column: tuple[str, ...] = getattr(condition, "attribute", ())
        if len(column) != 1:
            return False
        name = column[0]
        if isinstance(condition, IsNotNull):
            return name in _NEVER_NULL
        value = getattr(condition, "value", None)
        if name == "timestamp" and isinstance(value, datetime):
            self._take_time(condition, value)
            return False
        if name == "topic":
            return self._take_topic(condition, value)
        if name in ("partition", "offset"):
            return self._take_number(condition, name, value)
        return False

    def _take_topic(self, condition: Filter, value: Any) -> bool:
        values: Collection[Any] = value if isinstance(condition, In) else (value,)
        if not isinstance(condition, (EqualTo, EqualNullSafe, In)) or not all(isinstance(each, str) for each in values):
            return False
        self.topics = set(values) if self.topics is None else self.topics & set(values)
        return True

    def _take_number(self, condition: Filter, name: str, value: Any) -> bool:
        limits = self.partition if name == "partition" else self.offset
        if isinstance(condition, In):
            numbers = set(value)
            if not numbers or not all(type(each) is int for each in numbers):
                return False
            if name == "partition":
                self.numbers = numbers if self.numbers is None else self.numbers & numbers
                return True
            # Read everything from the smallest to the largest offset; Spark selects the rows.
            limits.at_least(min(numbers))
            limits.before(max(numbers) + 1)
            return False
        if type(value) is not int:
            return False
        return _limit(limits, condition, value)

    def _take_time(self, condition: Filter, value: datetime) -> None:
        if isinstance(condition, (EqualTo, EqualNullSafe, GreaterThan, GreaterThanOrEqual)):
            aware = value if value.tzinfo is not None else value.replace(tzinfo=timezone.utc)
            # Round up: records of the previous millisecond are older than the limit.
            ms = -((_EPOCH - aware) // timedelta(milliseconds=1))
            self.since_ms = ms if self.since_ms is None else max(self.since_ms, ms)


def _limit(limits: _Range, condition: Filter, value: int) -> bool:
    if isinstance(condition, (EqualTo, EqualNullSafe)):
        limits.at_least(value)
        limits.before(value + 1)
    elif isinstance(condition, GreaterThan):
        limits.at_least(value + 1)
    elif isinstance(condition, GreaterThanOrEqual):
        limits.at_least(value)
    elif isinstance(condition, LessThan):
        limits.before(value)
    elif isinstance(condition, LessThanOrEqual):
        limits.before(value + 1)
    else:
        return False
    return True
