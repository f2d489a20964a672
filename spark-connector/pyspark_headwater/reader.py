"""Batch reads. Each action reads the records that exist when it runs, as with spark-sql-kafka.

Spark plans a Python source once for each `load()`, and uses that plan for every later query. So the plan only divides
the work, and each task looks up its own offsets. For the same reason there is no filter pushdown: a pushed filter
replaces the plan, so a later query without the filter would miss rows.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from pyspark_headwater.batches import read_task
from pyspark_headwater.checkpoints import in_topic
from pyspark_headwater.cluster import Origin, open_origin
from pyspark_headwater.errors import OptionError, warn, without_traceback
from pyspark_headwater.loss import held, report_expired_start, report_loss, warn_of_open_transactions
from pyspark_headwater.offsets import (
    LATEST,
    AtOffsets,
    AtTime,
    AtTimes,
    Offsets,
    check_partitions,
    named,
    resolve,
    times_between,
)
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.pickling import SentToWorkers
from pyspark_headwater.planning import OffsetRange, Task, ranges, split
from pyspark_headwater.schema import Layout
from pyspark_headwater.selection import selections
from pyspark_headwater.spark_version import DataSourceReader, InputPartition
from pyspark_headwater.subscription import Pattern, TopicPartition

if TYPE_CHECKING:
    import pyarrow as pa


@dataclass(frozen=True)
class Share(InputPartition):
    """The records that one task is responsible for. Together, the shares cover all present and future records."""

    #: The first share of a partition starts at 0, and its last one has no limit. None if there were no records.
    limits: OffsetRange | None
    #: Only in the last share: the partitions that have shares. This task also reads all others, which were empty or did
    #: not exist when Spark planned the read.
    planned: frozenset[TopicPartition] | None = None
    #: The number of shares.
    count: int = 1


class BatchReader(SentToWorkers, DataSourceReader):
    """Reads the ranges given by the options."""

    def __init__(self, layout: Layout, read: ReadOptions) -> None:
        self.read_options = read
        self.layout = layout

    def partitions(self) -> list[InputPartition]:
        """Returns one task per partition, or more according to `minPartitions` and `maxRecordsPerPartition`."""
        read = self.read_options
        with without_traceback("planning the read"):
            cluster = open_origin(read)
            current = self._ranges(self._subscribed(cluster), cluster)
        wholes = {(part.topic, part.partition): part for part in current}
        shares = []
        for piece in split(current, count_min=read.min_partitions, size_max=read.max_records_per_partition):
            whole = wholes[piece.topic, piece.partition]
            start = 0 if piece.start == whole.start else piece.start
            end = sys.maxsize if piece.end == whole.end else piece.end
            shares.append(Share(replace(piece, start=start, end=end)))
        # The last share also reads the partitions that have none. It is needed even if there are no records yet.
        last_limits = shares.pop().limits if shares else None
        shares.append(Share(last_limits, frozenset(wholes)))
        return [replace(share, count=len(shares)) for share in shares]

    def read(self, partition: InputPartition) -> Iterator[pa.RecordBatch]:
        """Reads the records of one task."""
        assert isinstance(partition, Share)
        read = self.read_options
        limits = partition.limits
        planned = partition.planned
        operation = f"reading {limits.topic}-{limits.partition}" if limits else "looking for new records"
        only = [(limits.topic, limits.partition)] if limits and planned is None else None
        with without_traceback(operation):
            cluster = open_origin(read, first=False, only=only)
            parts = self._within(limits, cluster) if limits else []
            if planned is not None:
                subscribed = self._subscribed(cluster, gone={topic for topic, _ in planned})
                parts += self._ranges(set(subscribed) - planned, cluster)
        for part in parts:
            since_ms, until_ms = times_between(read.start, read.end, (part.topic, part.partition))
            identified = replace(part, topic_id=cluster.topic_ids.get(part.topic))
            task = Task((identified,), since_ms, until_ms, partition.count)
            yield from read_task(task, self.layout, read, cluster)

    def _subscribed(self, cluster: Origin, gone: Collection[str] = ()) -> list[TopicPartition]:
        read = self.read_options
        partitions = cluster.subscribed(read.subscription, gone=gone)
        check_partitions(read.start, partitions)
        check_partitions(read.end, partitions)
        return partitions

    def _within(self, limits: OffsetRange, cluster: Origin) -> list[OffsetRange]:
        """Returns the range that the options now select within the limits of a share, unless it is empty."""
        read = self.read_options
        partition = (limits.topic, limits.partition)
        if not cluster.existing([partition]):
            deleted = f"{named(partition)} was deleted after the first query of this DataFrame"
            if isinstance(read.subscription, Pattern):
                warn(deleted)
            else:
                report_loss(deleted, read)
            return []
        starts, ends = self._bounds([partition], cluster, limits.start, is_last=limits.end == sys.maxsize)
        start = starts[partition]
        end = ends[partition]
        if 0 < limits.start < start and not isinstance(read.start, AtOffsets):
            # If this happened during the action, an earlier share may have been read, and the result has a gap.
            warn(f"{named(partition)} is read from offset {start}, the records from offset {limits.start} were deleted")
        return ranges({partition: max(start, limits.start)}, {partition: min(end, limits.end)})

    def _ranges(self, partitions: Collection[TopicPartition], cluster: Origin) -> list[OffsetRange]:
        return ranges(*self._bounds(partitions, cluster))

    def _bounds(
        self, partitions: Collection[TopicPartition], cluster: Origin, skip: int = 0, *, is_last: bool = True
    ) -> tuple[Offsets, Offsets]:
        """Returns the offsets that the options now select, and reports those that are missing.

        Args:
            skip: the offsets before this one belong to other tasks, so their deletion is no loss for this task.
            is_last: whether no other task reads later offsets, so that this one reports an early end.
        """
        read = self.read_options
        if not skip:
            report_expired_start(partitions, cluster, read)
        start = resolve(read.start, partitions, cluster)
        end = self._ends(partitions, cluster)
        if isinstance(read.start, AtOffsets) and isinstance(read.end, AtOffsets):
            for partition, first in start.items():
                ends_at_latest = read.end.offsets[partition] == LATEST
                if first > end[partition] and not (ends_at_latest and cluster.has_reached(partition, first)):
                    raise OptionError(
                        f"option {read.start.option}: {named(partition)} would start at offset {first}, after its end "
                        f"at {end[partition]}"
                    )
        start = {partition: max(offset, skip) for partition, offset in start.items()}
        start = held(read.start, start, cluster, read)
        end = held(read.end, end, cluster, read)
        return start, self._visible(end, cluster, warns=is_last)

    def _visible(self, ends: Offsets, cluster: Origin, *, warns: bool) -> Offsets:
        """Returns the ends that no open transaction precedes. With `warns`, says so if one ends the read."""
        bound = self.read_options.end
        visible = cluster.end(ends)
        if warns:
            named_ends = bound.offsets if isinstance(bound, AtOffsets) else {}
            is_open = {at: end == visible[at] and named_ends.get(at, LATEST) == LATEST for at, end in ends.items()}
            warn_of_open_transactions({at: None if is_open[at] else end for at, end in ends.items()}, cluster)
        return {at: min(end, visible[at]) for at, end in ends.items()}

    def _ends(self, partitions: Collection[TopicPartition], cluster: Origin) -> Offsets:
        read = self.read_options
        if not isinstance(read.end, (AtTime, AtTimes)):
            return resolve(read.end, partitions, cluster)
        # A record from before that time can follow anywhere, so the tasks compare the timestamps.
        ends = cluster.end(partitions)
        if read.grace_ms is None:
            return ends
        for topic, selection in selections(read, partitions, cluster):
            found = cluster.plan(topic, **selection).ranges
            ends |= in_topic(topic, {number: end for number, (_, end) in found.items()})
        return ends
