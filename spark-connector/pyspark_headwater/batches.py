"""Runs on executors: reads ranges of offsets as Arrow batches.

`headwater.scan` fails if records of a range were deleted before it read them. This module then asks the brokers what is
left, and either reports the loss or reads the rest.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby
from typing import Any

import pyarrow as pa

from pyspark_headwater.cluster import Cluster
from pyspark_headwater.errors import DataLossError, import_headwater, without_traceback
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.planning import OffsetRange, Task
from pyspark_headwater.schema import Layout

__all__ = ["LOSS_HINT", "read_task"]

LOSS_HINT = "set the option failOnDataLoss to false to read the remaining records"


def read_task(task: Task, layout: Layout, read: ReadOptions) -> Iterator[pa.RecordBatch]:
    """Reads the records of a task's ranges, in order within each range.

    Raises:
        DataLossError: records of a range were deleted, and `failOnDataLoss` is true.
        SourceError: no broker is reachable, or a record cannot be read.
    """
    for topic, of_topic in groupby(task.ranges, key=lambda part: part.topic):
        parts = {part.partition: part for part in of_topic}
        # Open connections only here: the worker is a forked process and must not use inherited ones.
        with without_traceback(f"reading {_named(topic, parts)}"):
            for batch in _read_retained(topic, parts, task, layout, read):
                yield layout.to_spark(batch)


def _named(topic: str, parts: dict[int, OffsetRange]) -> str:
    # Keeps the message short: the error from `headwater` names the partition if it matters.
    first = " and ".join(map(str, list(parts.values())[:2]))
    return first if len(parts) <= 2 else f"{first} and {len(parts) - 2} more partitions of {topic}"


def _read_retained(
    topic: str, parts: dict[int, OffsetRange], task: Task, layout: Layout, read: ReadOptions
) -> Iterator[pa.RecordBatch]:
    """Reads the ranges. Without `failOnDataLoss`, skips records that are deleted before it reads them."""
    headwater = import_headwater()
    left = dict(parts)
    while left:
        try:
            for batch in _scan(topic, left, task, layout, read):
                # A batch never contains two partitions.
                number, last = batch.column("partition")[0].as_py(), batch.column("offset")[-1].as_py()
                left[number] = replace(left[number], start=last + 1)
                yield batch
            return
        except (headwater.OffsetError, headwater.StorageError, headwater.BrokerError, headwater.MisuseError):
            unread = {number: part for number, part in left.items() if part.size > 0}
            left = _retained(topic, unread, read)
            if left == unread:
                raise


def _retained(topic: str, parts: dict[int, OffsetRange], read: ReadOptions) -> dict[int, OffsetRange]:
    """Returns the parts of the ranges that still exist.

    Raises:
        DataLossError: something is missing, and `failOnDataLoss` is true.
    """
    with Cluster(read.bootstrap, read.settings, first=False) as cluster:
        existing = [(topic, number) for number in cluster.partitions_of(topic) or () if number in parts]
        begins, ends = cluster.beginning(existing), cluster.end(existing)
    retained = {}
    for number, part in parts.items():
        begin, end = begins.get((topic, number), 0), ends.get((topic, number), 0)
        if read.fail_on_data_loss and part.start < begin:
            raise DataLossError(
                f"{topic}-{number} now begins at offset {begin}, the records from offset {part.start} were deleted "
                f"before they were read; {LOSS_HINT}"
            )
        if read.fail_on_data_loss and end < part.end:
            raise DataLossError(
                f"{topic}-{number} ends at offset {end}, but the query was planned up to {part.end}: the log was "
                f"truncated, or the topic was deleted or recreated; {LOSS_HINT}"
            )
        retained[number] = replace(part, start=max(part.start, begin), end=min(part.end, end))
    return {number: part for number, part in retained.items() if part.size > 0}


def _scan(
    topic: str, parts: dict[int, OffsetRange], task: Task, layout: Layout, read: ReadOptions
) -> Iterator[pa.RecordBatch]:
    more: dict[str, Any] = {}
    values = layout.value_schema()
    key = (
        layout.arrow.types[layout.sources.index("key")]
        if read.decoding.key_format and "key" in layout.sources
        else None
    )
    if values is not None or key is not None:
        more = {**read.decoding.arguments(read.value_format, values, key), "bad_rows": layout.bad_rows}
    since, until = (None if ms is None else f"@{ms}" for ms in (task.since_ms, task.until_ms))
    scan = import_headwater().scan(
        topic,
        read.bootstrap,
        start=({number: part.start for number, part in parts.items()}, since),
        end=({number: part.end for number, part in parts.items()}, until),
        partitions=list(parts),
        columns=layout.columns,
        config=read.scan_settings,
        **more,
    )
    try:
        yield from pa.RecordBatchReader.from_stream(scan)
    except pa.ArrowException as error:
        # pyarrow only keeps the text of an error.
        raise scan._failure() or error from None
