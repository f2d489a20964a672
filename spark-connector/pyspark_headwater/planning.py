"""Divides the offsets of a query into tasks.

Does not access brokers.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from dataclasses import dataclass, replace

from pyspark_headwater.offsets import Offsets
from pyspark_headwater.spark_version import InputPartition

#: Maximum number of records that several partitions of a micro-batch share in one task. The overhead of a task equals
#: reading many thousands of records, so small partitions should share one. But the rest of the query runs per task
#: too, so larger shared tasks would reduce parallelism.
SHARED_TASK_RECORDS = 2_000


@dataclass(frozen=True)
class OffsetRange:
    """A range of offsets of one partition; `end` is exclusive."""

    topic: str
    partition: int
    start: int
    end: int
    #: The id of the topic when the range was planned.
    topic_id: str | None = None

    @property
    def size(self) -> int:
        """The number of offsets. There may be fewer records, because of compaction and transactions."""
        return self.end - self.start

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition} from offset {self.start} to {self.end}"


@dataclass(frozen=True)
class Task(InputPartition):
    """The ranges that one task reads, in this order. Each is from a different partition."""

    ranges: tuple[OffsetRange, ...]
    #: Only records with timestamps from `since_ms` up to but not including `until_ms` are read; None means no limit.
    since_ms: int | None = None
    until_ms: int | None = None
    #: The number of tasks of the read.
    count: int = 1


def ranges(start: Offsets, end: Offsets) -> list[OffsetRange]:
    """Returns the non-empty ranges between two sets of offsets for the same partitions."""
    return [
        OffsetRange(topic, partition, start[topic, partition], last)
        for (topic, partition), last in sorted(end.items())
        if last > start[topic, partition]
    ]


def split(
    offset_ranges: Iterable[OffsetRange], *, count_min: int | None = None, size_max: int | None = None
) -> list[OffsetRange]:
    """Splits ranges into smaller ones.

    Args:
        count_min: `minPartitions`: the number of ranges to reach, if there are enough offsets. Splits the largest
            first.
        size_max: `maxRecordsPerPartition`: the maximum number of offsets per range. Applied first.
    """
    found = list(offset_ranges)
    parts = [1 if size_max is None else -(-part.size // size_max) for part in found]
    # Max-heap by negated piece size: the range with the largest pieces is split next.
    largest = [(-part.size / count, index) for index, (part, count) in enumerate(zip(found, parts, strict=True))]
    heapq.heapify(largest)
    missing = (count_min or 0) - sum(parts)
    while missing > 0 and largest:
        _, index = heapq.heappop(largest)
        if parts[index] < found[index].size:
            parts[index] += 1
            missing -= 1
            heapq.heappush(largest, (-found[index].size / parts[index], index))
    pieces = []
    for part, count in zip(found, parts, strict=True):
        pieces += _cut(part, count)
    return pieces


def tasks(offset_ranges: Iterable[OffsetRange], *, count_min: int | None, size_max: int | None) -> list[Task]:
    """Returns the tasks of a micro-batch. Small partitions share a task, unless an argument of `split` is given."""
    if count_min is None and size_max is None:
        groups = _shared(offset_ranges)
    else:
        groups = [[piece] for piece in split(offset_ranges, count_min=count_min, size_max=size_max)]
    return [Task(tuple(group), count=len(groups)) for group in groups]


def _shared(offset_ranges: Iterable[OffsetRange]) -> list[list[OffsetRange]]:
    found: list[list[OffsetRange]] = []
    room = 0
    for part in offset_ranges:
        if part.size > room:
            found.append([])
            room = SHARED_TASK_RECORDS
        found[-1].append(part)
        room -= part.size
    return found


def _cut(offset_range: OffsetRange, count: int) -> list[OffsetRange]:
    boundaries = [offset_range.start + offset_range.size * i // count for i in range(count + 1)]
    return [
        replace(offset_range, start=boundaries[i], end=boundaries[i + 1])
        for i in range(count)
        if boundaries[i + 1] > boundaries[i]
    ]


def prorate(limit: int, start: Offsets, end: Offsets) -> Offsets:
    """Returns the end offsets of a batch with about `limit` offsets.

    Each partition gets a share in proportion to its backlog, but at least one offset, so that none starves. A batch can
    therefore exceed `limit` by up to one offset per partition.
    """
    waiting = {partition: last - start[partition] for partition, last in end.items() if last > start[partition]}
    total = sum(waiting.values())
    if total <= limit:
        return end
    limited = dict(end)
    for partition, count in waiting.items():
        share = max(1, limit * count // total)
        limited[partition] = min(end[partition], start[partition] + share)
    return limited
