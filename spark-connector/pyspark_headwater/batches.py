"""Runs on executors: reads ranges of offsets as Arrow batches and detects lost records.

`headwater.scan` returns the records that exist between two offsets. Offsets can be missing for harmless reasons
(compaction, transaction markers), or because retention deleted the records before the query read them. Only when there
is a gap does this module query the brokers to find out which.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import closing
from dataclasses import replace
from itertools import groupby
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from pyspark_headwater.cluster import Cluster
from pyspark_headwater.errors import DataLossError, import_headwater, without_traceback
from pyspark_headwater.offsets import Offsets, named
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.planning import OffsetRange, Task
from pyspark_headwater.schema import Layout
from pyspark_headwater.subscription import TopicPartition

__all__ = ["LOSS_HINT", "LossDetector", "read_task"]

LOSS_HINT = "set the option failOnDataLoss to false to read the remaining records"


def read_task(task: Task, layout: Layout, read: ReadOptions) -> Iterator[pa.RecordBatch]:
    """Reads the records of a task's ranges, in order within each range.

    Raises:
        DataLossError: records of a range were deleted, and `failOnDataLoss` is true.
        SourceError: no broker is reachable, or a record cannot be read.
    """
    with closing(_Brokers(read)) as brokers:
        for topic, parts in groupby(task.ranges, key=lambda part: part.topic):
            yield from _read_topic(topic, {part.partition: part for part in parts}, layout, read, brokers)


def _read_topic(
    topic: str, parts: dict[int, OffsetRange], layout: Layout, read: ReadOptions, brokers: _Brokers
) -> Iterator[pa.RecordBatch]:
    # Open connections only here: the worker is a forked process and must not use inherited ones.
    with without_traceback(f"reading {_named(topic, parts)}"):
        detectors = (
            {number: LossDetector(part, brokers) for number, part in parts.items()} if read.fail_on_data_loss else {}
        )
        for batch in _scan(topic, parts, layout, read):
            if detectors and batch.num_rows:
                # A batch never contains two partitions.
                detectors[batch.column("partition")[0].as_py()].check_batch(batch.column("offset"))
            yield layout.to_spark(batch)
        for detector in detectors.values():
            detector.check_end()


class _Brokers:
    """Looks up the first and last offsets of partitions. Connects on first use."""

    def __init__(self, read: ReadOptions) -> None:
        self._read = read
        self._cluster: Cluster | None = None

    def beginning(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._connected().beginning(partitions)

    def end(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._connected().end(partitions)

    def close(self) -> None:
        if self._cluster is not None:
            self._cluster.close()

    def _connected(self) -> Cluster:
        if self._cluster is None:
            self._cluster = Cluster(self._read.bootstrap, self._read.settings, first=False)
        return self._cluster


def _named(topic: str, parts: dict[int, OffsetRange]) -> str:
    # Keeps the message short: the error from `headwater` names the partition if it matters.
    first = " and ".join(map(str, list(parts.values())[:2]))
    return first if len(parts) <= 2 else f"{first} and {len(parts) - 2} more partitions of {topic}"


def _scan(topic: str, parts: dict[int, OffsetRange], layout: Layout, read: ReadOptions) -> Iterator[pa.RecordBatch]:
    """Reads the ranges. Without `failOnDataLoss`, skips records that are deleted while it runs."""
    left = dict(parts)
    while left:
        try:
            for batch in _open(topic, left, layout, read):
                if batch.num_rows:
                    number, last = batch.column("partition")[0].as_py(), batch.column("offset")[-1].as_py()
                    left[number] = replace(left[number], start=last + 1)
                yield batch
            return
        except Exception:
            if read.fail_on_data_loss:
                raise
            # The error does not tell whether records were deleted, because pyarrow only keeps its text.
            retained = _retained(topic, left, read)
            if retained == left:
                raise
            left = retained


def _retained(topic: str, parts: dict[int, OffsetRange], read: ReadOptions) -> dict[int, OffsetRange]:
    """Returns the parts of the ranges that still exist."""
    with Cluster(read.bootstrap, read.settings) as cluster:
        existing = [(topic, number) for number in cluster.partitions_of(topic) or () if number in parts]
        begins, ends = cluster.beginning(existing), cluster.end(existing)
    return {
        number: replace(
            parts[number],
            start=max(parts[number].start, begins[topic, number]),
            end=min(parts[number].end, ends[topic, number]),
        )
        for _, number in existing
    }


def _open(topic: str, parts: dict[int, OffsetRange], layout: Layout, read: ReadOptions) -> pa.RecordBatchReader:
    headwater = import_headwater()
    more: dict[str, Any] = {}
    if read.settings:
        more["config"] = dict(read.settings)
    values = layout.value_schema()
    if values is not None:
        more |= {"value_format": read.value_format, "value_schema": values, "bad_rows": read.bad_rows}
    scan = headwater.scan(
        topic,
        read.bootstrap,
        start={number: part.start for number, part in parts.items()},
        end={number: part.end for number, part in parts.items()},
        partitions=list(parts),
        columns=layout.columns,
        **more,
    )
    return pa.RecordBatchReader.from_stream(scan)


class LossDetector:
    """Detects records of a range that were deleted before they were read.

    Args:
        brokers: queried for the first and last offset of the log when there is a gap.
    """

    def __init__(self, part: OffsetRange, brokers: Any) -> None:
        self.part = part
        self.expected = part.start
        self._brokers = brokers

    def check_batch(self, offsets: pa.Array) -> None:
        """Checks the offsets of the next batch.

        Raises:
            DataLossError: offsets are missing and no longer in the log.
        """
        if not len(offsets):
            return
        last = offsets[-1].as_py()
        if last - self.expected + 1 != len(offsets):
            self._check(_first_gap(self.expected, offsets))
        self.expected = last + 1

    def check_end(self) -> None:
        """Checks the end of the range.

        Raises:
            DataLossError: the last offsets are no longer in the log, or the log ends before them.
        """
        if self.expected == self.part.end:
            return
        self._check(self.expected)
        partition = (self.part.topic, self.part.partition)
        last = self._brokers.end([partition])[partition]
        if last < self.part.end:
            raise DataLossError(
                f"{named(partition)} ends at offset {last}, but the query was planned up to {self.part.end}: the log "
                f"was truncated or the topic was recreated; {LOSS_HINT}"
            )

    def _check(self, missing: int) -> None:
        partition = (self.part.topic, self.part.partition)
        begins = self._brokers.beginning([partition])[partition]
        # A gap left by compaction looks the same once retention has passed it. Prefer a false alarm to silent data
        # loss.
        if missing < begins:
            raise DataLossError(
                f"{named(partition)} now begins at offset {begins}, the records from offset {missing} were deleted "
                f"before they were read; {LOSS_HINT}"
            )


def _first_gap(expected: int, offsets: pa.Array) -> int:
    """Returns the first missing offset of a batch that should begin at `expected`."""
    if offsets[0].as_py() > expected:
        return expected
    wide = pc.indices_nonzero(pc.greater(pc.subtract(offsets[1:], offsets[:-1]), 1))
    return int(offsets[wide[0].as_py()].as_py()) + 1
