"""Batch reads. The ranges of offsets are fixed when the query is planned.

Deliberately absent: filter pushdown. Spark keeps one plan for each `load()` of a Python source. A pushed filter
replaces that plan, so a later query without a filter would miss rows.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING

from pyspark.sql.datasource import DataSourceReader, InputPartition

from pyspark_headwater.batches import LOSS_HINT, read_task
from pyspark_headwater.cluster import Cluster
from pyspark_headwater.errors import DataLossError, OptionError, without_traceback
from pyspark_headwater.offsets import AtOffsets, AtTime, AtTimes, Offsets, named, resolve, time_of
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.pickling import SentToWorkers
from pyspark_headwater.planning import Task, ranges, tasks
from pyspark_headwater.schema import Layout

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["BatchReader"]


class BatchReader(SentToWorkers, DataSourceReader):
    """Reads the ranges given by the options."""

    def __init__(self, layout: Layout, read: ReadOptions) -> None:
        self.read_options = read
        self.layout = layout

    def partitions(self) -> list[InputPartition]:
        """Returns one task per partition, or more according to `minPartitions` and `maxRecordsPerPartition`."""
        read = self.read_options
        with without_traceback("planning the read"), Cluster(read.bootstrap, read.settings) as cluster:
            partitions = cluster.subscribed(read.subscription)
            start, end = self._bounds(partitions, cluster)
            offset_ranges = ranges(start, end)
        planned = tasks(offset_ranges, count_min=read.min_partitions, size_max=read.max_records_per_partition)
        return [self._with_times(task) for task in planned]

    def _with_times(self, task: Task) -> Task:
        (part,) = task.ranges
        since_ms = time_of(self.read_options.start, (part.topic, part.partition))
        until_ms = time_of(self.read_options.end, (part.topic, part.partition))
        return Task(task.ranges, since_ms, None if until_ms is None else max(until_ms, since_ms or 0))

    def read(self, partition: InputPartition) -> Iterator[pa.RecordBatch]:
        """Reads the records of one task. Spark passes another kind of partition if there are no tasks."""
        if isinstance(partition, Task):
            yield from read_task(partition, self.layout, self.read_options)

    def _bounds(self, partitions: Collection[tuple[str, int]], cluster: Cluster) -> tuple[Offsets, Offsets]:
        read = self.read_options
        start = resolve(read.start, partitions, cluster)
        end = resolve(read.end, partitions, cluster)
        if isinstance(read.start, AtOffsets) and isinstance(read.end, AtOffsets):
            for partition, first in start.items():
                if first > end[partition]:
                    raise OptionError(
                        f"option {read.start.option}: {named(partition)} would start at offset {first}, after its end "
                        f"at {end[partition]}"
                    )
        begins, ends = cluster.beginning(partitions), cluster.end(partitions)
        if isinstance(read.end, (AtTime, AtTimes)):
            # A record from before that time can follow anywhere, so the tasks compare the timestamps.
            end = ends
        if read.fail_on_data_loss:
            for bound, offsets in ((read.start, start), (read.end, end)):
                if isinstance(bound, AtOffsets):
                    _within(bound.option, offsets, begins, ends)
        return (
            {partition: max(offset, begins[partition]) for partition, offset in start.items()},
            {partition: min(offset, ends[partition]) for partition, offset in end.items()},
        )


def _within(option: str, offsets: Offsets, begins: Offsets, ends: Offsets) -> None:
    for partition, offset in sorted(offsets.items()):
        if not begins[partition] <= offset <= ends[partition]:
            raise DataLossError(
                f"option {option}: {named(partition)} has no offset {offset}, it holds {begins[partition]} to "
                f"{ends[partition]}; {LOSS_HINT}"
            )
