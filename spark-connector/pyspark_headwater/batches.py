"""Runs on executors: reads ranges of offsets as Arrow batches.

`headwater.scan` fails if records of a range were deleted before it read them. This module then asks the brokers what is
left, reports the loss, and with `failOnDataLoss=false` reads the rest.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby
from typing import Any

import pyarrow as pa

from pyspark_headwater.cluster import open_origin, warnings_of
from pyspark_headwater.errors import SourceError, import_headwater, without_traceback
from pyspark_headwater.loss import report_loss, retained
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.planning import OffsetRange, Task
from pyspark_headwater.record_types import check_record_types
from pyspark_headwater.schema import Layout
from pyspark_headwater.zones import instants, session_zone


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
            for batch in _read_retained(parts, task, layout, read):
                if layout.compares_types:
                    check_record_types(batch, topic, layout, read)
                yield layout.to_spark(batch)


def _named(topic: str, parts: dict[int, OffsetRange]) -> str:
    # Keeps the message short: the error from `headwater` names the partition if it matters.
    first = " and ".join(map(str, list(parts.values())[:2]))
    return first if len(parts) <= 2 else f"{first} and {len(parts) - 2} more partitions of {topic}"


def _read_retained(
    parts: dict[int, OffsetRange], task: Task, layout: Layout, read: ReadOptions
) -> Iterator[pa.RecordBatch]:
    """Reads the ranges. Without `failOnDataLoss`, skips records that are deleted before it reads them."""
    headwater = import_headwater()
    zone = read.time_zone or session_zone(layout.default_zone)
    left = dict(parts)
    while left:
        try:
            for batch in _scan(replace(task, ranges=tuple(left.values())), layout, read, zone or "UTC"):
                # A batch never contains two partitions.
                number, end = batch.column("partition")[0].as_py(), batch.column("offset")[-1].as_py() + 1
                if zone is None and layout.uses_zone:
                    _reject_local_times(batch, replace(task, ranges=(replace(left[number], end=end),)), layout, read)
                left[number] = replace(left[number], start=end)
                yield batch
            return
        except (headwater.OffsetError, headwater.StorageError, headwater.BrokerError, headwater.MisuseError):
            unread = {number: part for number, part in left.items() if part.size > 0}
            with open_origin(read, first=False) as cluster:
                left = {part.partition: part for part in retained(unread.values(), cluster, read)}
            if left == unread:
                raise


def _reject_local_times(batch: pa.RecordBatch, task: Task, layout: Layout, read: ReadOptions) -> None:
    """Reads the records of a batch again in another time zone, and fails if that changes a timestamp."""
    first, again = pa.Table.from_batches([batch]), list(_scan(task, layout, read, "+01:00"))
    if not again or instants(first) != instants(pa.Table.from_batches(again)):
        raise SourceError(
            f"{task.ranges[0]} has a time without a zone, and Spark does not tell a Python source the time zone of the "
            "session when it is read as an RDD",
            hint='add `.option("timeZone", spark.conf.get("spark.sql.session.timeZone"))`, or use `timestamp_ntz`',
        )


def _scan(task: Task, layout: Layout, read: ReadOptions, zone: str) -> Iterator[pa.RecordBatch]:
    """Reads ranges of one topic. `zone` applies to times without a time zone."""
    more: dict[str, Any] = {}
    if read.value_format is not None:
        more = {**read.decoding.arguments(read.value_format, *layout.schemas(zone)), "bad_rows": layout.bad_rows}
    if skips_gaps := read.snapshot and not read.fail_on_data_loss:
        # A backup can also have gaps between its records, which `retained` does not find.
        more["on_data_loss"] = "warn"
    since, until = (None if ms is None else f"@{ms}" for ms in (task.since_ms, task.until_ms))
    headwater = import_headwater()
    scan = headwater.scan(
        task.ranges[0].topic,
        read.target,
        start=(headwater.Offsets({part.partition: part.start for part in task.ranges}, task.ranges[0].topic_id), since),
        end=({part.partition: part.end for part in task.ranges}, until),
        partitions=[part.partition for part in task.ranges],
        columns=layout.columns,
        config=read.scan_settings,
        **more,
    )
    if skips_gaps:
        for gap in warnings_of(scan):
            report_loss(gap, read)
    try:
        yield from pa.RecordBatchReader.from_stream(scan)
    except pa.ArrowException as error:
        # pyarrow only keeps the text of an error.
        raise scan._failure() or error from None
