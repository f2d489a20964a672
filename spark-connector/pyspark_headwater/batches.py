"""Runs on executors: reads ranges of offsets as Arrow batches."""

from __future__ import annotations

import time
import warnings
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from itertools import groupby
from typing import Any

import pyarrow as pa

from pyspark_headwater.abandoned import end_quietly_if_abandoned
from pyspark_headwater.clients import schema_cache
from pyspark_headwater.cluster import Origin, open_origin
from pyspark_headwater.cores import task_threads
from pyspark_headwater.errors import SourceError, import_headwater, warn, with_options, without_traceback
from pyspark_headwater.inference import fields_of, scan_options
from pyspark_headwater.kafka_settings import RETRY_FIRST_TOKEN
from pyspark_headwater.loss import report_loss, report_losses
from pyspark_headwater.offsets import Offsets
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.planning import Task
from pyspark_headwater.record_types import check_record_types
from pyspark_headwater.schema import Layout
from pyspark_headwater.stream_types import check_same_types, types_of
from pyspark_headwater.tombstones import check_tombstones
from pyspark_headwater.zones import instants, session_zone

#: The most memory of the small batches that are copied into one.
JOINED_BYTES_MAX = 1 << 20
#: How long a task waits for an open transaction, unless the user sets `kafka.default.api.timeout.ms`.
TRANSACTION_WAIT_MS = 60_000
#: How often it looks whether the transaction has ended.
TRANSACTION_POLL_SECONDS = 0.2
_OMITTED_KEYS = "the query leaves out the keys of `{}`; to keep them, set `includeColumns=__key`"


def read_task(task: Task, layout: Layout, read: ReadOptions, origin: Origin | None = None) -> Iterator[pa.RecordBatch]:
    """Reads the records of a task's ranges, in order within each range.

    Args:
        origin: the result of `open_origin` for these partitions, if the caller has it.

    Raises:
        DataLossError: records of a range were deleted, and `failOnDataLoss` is true.
        SourceError: no broker is reachable, or a record cannot be read.
    """
    end_quietly_if_abandoned()
    if origin is None:
        read = replace(read, settings=RETRY_FIRST_TOKEN | read.settings)
    with without_traceback("converting the records"):
        batches = _joined(_read_topics(task, layout, read, origin))
        yield from map(layout.to_spark, batches)


def _joined(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    """Joins small batches. Each partition has its own, and converting and sending one has a fixed cost."""
    waiting: list[pa.RecordBatch] = []
    size = 0
    for batch in batches:
        batch_bytes = batch.get_total_buffer_size()
        is_full = size + batch_bytes > JOINED_BYTES_MAX
        if waiting and (is_full or not batch.schema.equals(waiting[0].schema, check_metadata=True)):
            yield from pa.Table.from_batches(waiting).combine_chunks().to_batches()
            waiting = []
            size = 0
        if batch_bytes > JOINED_BYTES_MAX:
            yield batch
        else:
            waiting.append(batch)
            size += batch_bytes
    if waiting:
        yield from pa.Table.from_batches(waiting).combine_chunks().to_batches()


def _read_topics(task: Task, layout: Layout, read: ReadOptions, origin: Origin | None) -> Iterator[pa.RecordBatch]:
    for topic, of_topic in groupby(task.ranges, key=lambda part: part.topic):
        own = replace(task, ranges=tuple(of_topic))
        with without_traceback(f"reading {_named(own)}"):
            origin = origin or _open(task, read)
            for batch in _read_topic(own, layout, read, origin):
                check_tombstones(batch, topic, layout)
                if layout.omits_keys and batch.column("__key").null_count < len(batch):
                    _warn_once(layout.plan_id, _OMITTED_KEYS.format(topic))
                if layout.compares_types:
                    check_record_types(batch, topic, layout, read)
                yield batch


def _open(task: Task, read: ReadOptions) -> Origin:
    """Looks up all topics of a task together, and fetches their first records."""
    ranges = {(part.topic, part.partition): (part.start, part.end) for part in task.ranges}
    origin = _open_when_visible({partition: end for partition, (_, end) in ranges.items()}, read)
    # Fetching ahead only helps with several topics. A single plan needs as many requests, and sizes them better.
    if len({topic for topic, _ in ranges}) > 1:
        origin.fetch_ahead(ranges)
    return origin


def _open_when_visible(ends: Offsets, read: ReadOptions) -> Origin:
    """Waits until no open transaction hides records before these offsets.

    A stream repeats the unfinished batch of its checkpoint, which may have been planned with `read_uncommitted`. The
    next batch begins after these offsets, so a task that ended at the transaction would lose the records in between.
    """
    deadline = time.monotonic() + int(read.settings.get("default_api_timeout_ms", TRANSACTION_WAIT_MS)) / 1000
    while True:
        origin = open_origin(read, first=False, only=ends)
        messages = origin.open_transactions(ends)
        if not messages:
            return origin
        if time.monotonic() >= deadline:
            raise SourceError(
                f"the unfinished batch of the checkpoint cannot be completed: {messages[0]}",
                hint="start the query again when the transaction has ended, or set "
                "`kafka.isolation.level=read_uncommitted`",
            )
        time.sleep(TRANSACTION_POLL_SECONDS)


def _named(task: Task) -> str:
    # Keeps the message short: the error from `headwater` names the partition if it matters.
    first = " and ".join(map(str, task.ranges[:2]))
    others = len(task.ranges) - 2
    return first if others <= 0 else f"{first} and {others} more partitions of {task.ranges[0].topic}"


def _selection(task: Task) -> dict[str, Any]:
    """Returns the options of `headwater.scan` that select the ranges of one topic."""
    since = None if task.since_ms is None else f"@{task.since_ms}"
    until = None if task.until_ms is None else f"@{task.until_ms}"
    offsets = import_headwater().types.Offsets
    topic_id = task.ranges[0].topic_id
    return {
        "start": (offsets({part.partition: part.start for part in task.ranges}, topic_id), since),
        "end": (offsets({part.partition: part.end for part in task.ranges}, topic_id), until),
        "partitions": [part.partition for part in task.ranges],
        "on_data_loss": "warn",
    }


def _read_topic(task: Task, layout: Layout, read: ReadOptions, origin: Origin) -> Iterator[pa.RecordBatch]:
    """Reads ranges of one topic."""
    zone = read.time_zone or session_zone(layout.default_zone)
    parts = {part.partition: part for part in task.ranges}
    has_checked_types = False
    try:
        for batch in _scan(task, layout, read, origin, zone or "UTC"):
            if zone is None and layout.uses_zone:
                # A batch never contains two partitions.
                part = parts[batch.column("__partition")[0].as_py()]
                offsets = batch.column("__offset")
                part = replace(part, start=offsets[0].as_py(), end=offsets[-1].as_py() + 1)
                _reject_local_times(batch, replace(task, ranges=(part,)), layout, read, origin)
            # If `load()` saw a bad record, the DataFrame has the columns for errors. A valid value that needs a wider
            # type would then silently become null, so check for that.
            if read.bad_rows is None and not has_checked_types and _has_bad_rows(batch):
                _check_types_hold(task, layout, read, origin)
                has_checked_types = True
            yield batch
    except import_headwater().errors.CorruptRecordError:
        _check_types_hold(task, layout, read, origin)
        raise
    except import_headwater().errors.BrokerError as error:
        if error.code != "UNKNOWN_TOPIC_OR_PARTITION":
            raise
        report_loss(f"topic {task.ranges[0].topic} was deleted before the query read it", read)


def _has_bad_rows(batch: pa.RecordBatch) -> bool:
    names = {"__value_error", "__key_error"}.intersection(batch.schema.names)
    return any(batch.column(name).null_count < len(batch) for name in names)


def _check_types_hold(task: Task, layout: Layout, read: ReadOptions, origin: Origin) -> None:
    """Raises a `SourceError` with a wider schema if the records of a stream's task need one."""
    fields = layout.stream_fields
    if fields is None:
        return
    plan = origin.plan(task.ranges[0].topic, **_selection(task), **scan_options(read))
    with warnings.catch_warnings(action="ignore"):
        wider = fields_of([plan], earlier=fields)
    check_same_types(types_of(fields), wider, read, f"a value in {_named(task)}")


def _reject_local_times(batch: pa.RecordBatch, task: Task, layout: Layout, read: ReadOptions, origin: Origin) -> None:
    """Reads the records of a batch again in another time zone, and fails if that changes a timestamp."""
    first = pa.Table.from_batches([batch])
    again = list(_scan(task, layout, read, origin, "+01:00"))
    if not again or instants(first) != instants(pa.Table.from_batches(again)):
        raise SourceError(
            f"{task.ranges[0]} has a time without a zone, and a Python source does not get the time zone of the "
            "session in Sail, or when it is read as an RDD",
            hint='add `.option("timeZone", spark.conf.get("spark.sql.session.timeZone"))`, or use `timestamp_ntz`',
        )


def _scan(task: Task, layout: Layout, read: ReadOptions, origin: Origin, zone: str) -> Iterator[pa.RecordBatch]:
    """Reads ranges of one topic. `zone` applies to times without a time zone."""
    more: dict[str, Any] = {}
    if read.value_format is not None:
        more = {**read.decoding.arguments(read.value_format, *layout.schemas(zone)), "bad_rows": layout.bad_rows}
        more["schema_registry"] = schema_cache(layout.plan_id, read.decoding.registry)
    threads = read.threads or task_threads(task.count)
    plan = origin.plan(task.ranges[0].topic, **_selection(task), columns=layout.columns, threads=threads, **more)
    report_losses(plan.losses, read)
    # The records of a recreated topic belong to the next batch.
    if all(loss.kind != "recreated" for loss in plan.losses):
        for step in plan.steps():
            report_losses(step.losses, read)
            for warning in step.warnings:
                _warn_once(layout.plan_id, warning)
            if step.rows is not None:
                yield step.rows


@lru_cache(maxsize=4096)
def _warn_once(_plan_id: object, message: str) -> None:
    """Warns once in each worker for a query. Otherwise each task would repeat the warnings of the decoder."""
    warn(with_options(message))
