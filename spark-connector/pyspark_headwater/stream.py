"""Streaming reads. Spark stores the end of each batch in its checkpoint, in the form of `checkpoints.py`.

Problem: Spark does not store the start of the first batch but calls `initialOffset` again when it repeats that batch
after a crash, and "latest" would have moved by then. So `initialOffset` always returns a placeholder, and the end of
the first batch also contains its start.

Planning a batch takes the same few requests for any number of topics, because one `Cluster` has the offsets of all of
them. It rarely fetches records: `headwater` only compares those of the checkpoint after a sign of a rollback.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NoReturn

from pyspark.sql.datasource import DataSourceStreamReader, InputPartition

from pyspark_headwater.batches import read_task
from pyspark_headwater.checkpoints import Checkpoint, in_topic
from pyspark_headwater.cluster import Cluster
from pyspark_headwater.errors import (
    BadRecordError,
    OptionError,
    SourceError,
    import_headwater,
    warn,
    warnings_in_log,
    without_traceback,
)
from pyspark_headwater.group_offsets import GroupOffsets
from pyspark_headwater.latest import Moment
from pyspark_headwater.loss import held, report_expired_start, report_loss, report_losses, warn_of_open_transactions
from pyspark_headwater.offsets import Offsets, check_partitions, named, resolve
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.pickling import SentToWorkers
from pyspark_headwater.planning import Task, prorate, ranges, tasks
from pyspark_headwater.schema import Layout
from pyspark_headwater.stream_types import OLD_TYPE_STAYS, check_same_types, types_of
from pyspark_headwater.subscription import TopicPartition

if TYPE_CHECKING:
    import pyarrow as pa

#: Placeholder for the start of every query.
BEGINNING: dict[str, Any] = {"(start)": {}}
#: How often a query checks whether it has fallen behind compaction.
COMPACTION_CHECK_SECONDS = 600
#: How often the checkpoint gets a newer record of a partition. Each costs a fetch of a whole record batch.
RECORD_REFRESH_SECONDS = 60


class StreamReader(SentToWorkers, DataSourceStreamReader):
    """Plans and reads batches. The subclasses implement the methods that differ between Spark versions.

    Args:
        started: when "latest" is; default: when the first batch is planned.
    """

    def __init__(self, layout: Layout, read: ReadOptions, started: Moment | None = None) -> None:
        self.read_options = read
        self.layout = layout
        self._started = started
        self._has_reached_cluster = False
        self._has_looked_up = False
        self._group_offsets = GroupOffsets(read)
        #: The end offsets of a run with Trigger.AvailableNow; None with other triggers.
        self._target: Offsets | None = None
        self._latest_seen: Offsets | None = None
        self._last_batch_at: float | None = None
        #: When the query next looks for records that compaction has removed.
        self._compaction_due_at = -math.inf
        #: When the checkpoint has last got a record of each partition.
        self._refreshed_at: dict[TopicPartition, float] = {}
        self._types = types_of(layout.stream_fields) if layout.stream_fields else {}
        #: Spark can plan a batch several times. This keeps its warnings from being repeated.
        self._reported: set[str] = set()

    def initialOffset(self) -> dict[str, Any]:
        """Returns the placeholder for the start of the query."""
        return BEGINNING

    def partitions(self, start: dict[str, Any], end: dict[str, Any]) -> list[InputPartition]:
        """Returns the tasks of a batch. Deterministic, so that Spark can repeat a batch."""
        if start == end:
            return []
        read = self.read_options
        last = Checkpoint.parse(end)
        with without_traceback("planning the batch"):
            self._check_types(last)
            if start == BEGINNING and last.offsets and not last.start:
                raise SourceError(
                    "the first batch in the checkpoint is unfinished, and only spark-sql-kafka knows where it starts",
                    hint='let `format("kafka")` finish one batch, or use a new checkpoint',
                )
        # In a batch that spark-sql-kafka has planned, a new partition has no start, and so begins at 0.
        known_starts = last.start or Checkpoint.parse(start).offsets
        first = dict.fromkeys(last.offsets, 0) | known_starts
        offset_ranges = [replace(part, topic_id=last.ids.get(part.topic)) for part in ranges(first, last.offsets)]
        size_max = read.max_records_per_partition
        return list(tasks(offset_ranges, count_min=read.min_partitions, size_max=size_max))

    def read(self, partition: InputPartition) -> Iterator[pa.RecordBatch]:
        """Reads the records of one task."""
        if not isinstance(partition, Task):
            return
        try:
            yield from read_task(partition, self.layout, self.read_options)
        except BadRecordError as error:
            if self.read_options.value_format is None:
                raise
            raise BadRecordError(
                f"{error}. If it only needs a wider type, change the schema. {OLD_TYPE_STAYS}"
            ) from None

    def commit(self, end: dict[str, Any]) -> None:
        """Forgets the warnings of a finished batch. Spark itself stores the offsets."""
        self._reported.clear()

    def stop(self) -> None:
        """Ends the commits to the group."""
        self._group_offsets.close()

    # Planning the next batch.

    def _next(self, start: dict[str, Any], *, limited: bool) -> dict[str, Any]:
        """Returns the end of a batch that begins at `start`; `start` itself if there is nothing to read."""
        with without_traceback("fetching the latest offsets"), warnings_in_log():
            if start == BEGINNING:
                return self._retried(lambda: self._batch_after(self._beginning(), limited=limited)).to_json()
            # The address has worked before, so a restarted query waits for its cluster like one that is running.
            self._has_reached_cluster = True
            before = Checkpoint.parse(start)
            self._check_types(before)
            # The batch that ends at `start` is finished now. Spark only calls `commit` for it once there is another.
            self._group_offsets.commit_soon(before)
            end = self._retried(lambda: self._batch_after(before, limited=limited))
        has_other_ids = any(before.ids.get(topic) not in (None, topic_id) for topic, topic_id in end.ids.items())
        if end.start != before.offsets or has_other_ids:
            return end.to_json()
        if end.offsets != before.offsets:
            return replace(end, start={}).to_json()
        self._group_offsets.commit_now(before)
        # Without new records, return exactly the same value, or Spark would run an empty batch.
        return start

    def _retried(self, plan: Callable[[], Checkpoint]) -> Checkpoint:
        """Plans again after an outage, or after a topic was deleted between two steps."""
        read = self.read_options
        for attempt in range(1, read.offset_attempts):
            try:
                return plan()
            except import_headwater().HeadwaterError as error:
                if not (error.retriable and self._has_reached_cluster):
                    raise
                warn(f"attempt {attempt} of {read.offset_attempts} to fetch the offsets has failed: {error.message}")
            time.sleep(read.offset_retry_ms / 1000)
        return plan()

    def _batch_after(self, before: Checkpoint, *, limited: bool) -> Checkpoint:
        """Returns the end of the next batch, with its start."""
        cluster = self._look_up()
        last = self._latest(before.offsets, cluster)
        self._check_none_removed(before.offsets, last)
        resumed = self._resumed(before, last, cluster)
        first = resumed.offsets
        # An open transaction or Trigger.AvailableNow can leave an end before the start.
        last = {partition: max(offset, first[partition]) for partition, offset in last.items()}
        if limited:
            last = self._limited(first, last)
        last_records = {**resumed.last_records, **self._last_records(resumed, last, cluster)}
        # A field that this run has not seen keeps its type, because it may come back.
        types = {**before.types, **self._types} if self._types else {}
        return Checkpoint(last, resumed.ids, last_records, first, types)

    def _check_types(self, stored: Checkpoint) -> None:
        if self.layout.stream_fields is not None and not self._types.items() <= stored.types.items():
            check_same_types(stored.types, self.layout.stream_fields, self.read_options, "this restart")

    def _look_up(self) -> Cluster:
        cluster = Cluster(self.read_options, first=not self._has_reached_cluster)
        self._has_reached_cluster = True
        if not self._has_looked_up:
            # Spark does not always say whether this run ends after the present records. One that continues gets the
            # records of later transactions when they end.
            self._has_looked_up = True
            partitions = cluster.subscribed(self.read_options.subscription, gone=None)
            warn_of_open_transactions(dict.fromkeys(partitions), cluster)
        return cluster

    def _beginning(self) -> Checkpoint:
        read = self.read_options
        cluster = self._look_up()
        partitions = cluster.subscribed(read.subscription)
        check_partitions(read.start, partitions)
        report_expired_start(partitions, cluster, read)
        first = held(read.start, resolve(read.start, partitions, cluster), cluster, read)
        if self._started is not None:
            first |= self._started.latest(read.start, partitions, cluster)
        if self._target is not None:
            # Records and partitions may have been added since the target was fixed. The query starts after them.
            for partition, offset in first.items():
                self._target[partition] = max(offset, self._target.get(partition, 0))
        return Checkpoint(first, cluster.topic_ids)

    def _latest(self, first: Offsets, cluster: Cluster) -> Offsets:
        gone = {topic for topic, _ in first} if self.read_options.fail_on_data_loss else None
        partitions = cluster.subscribed(self.read_options.subscription, gone=gone)
        last = cluster.end(partitions)
        self._latest_seen = last
        if self._target is not None:
            # Exclude records and partitions that were added after the run began.
            last = {
                partition: min(offset, self._target[partition])
                for partition, offset in last.items()
                if partition in self._target
            }
        return last

    def _limited(self, first: Offsets, last: Offsets) -> Offsets:
        read = self.read_options
        offsets_min = read.min_offsets_per_trigger
        offsets_max = read.max_offsets_per_trigger
        if offsets_min is None and offsets_max is None:
            return last
        if offsets_min is not None and self._target is None and self._too_early(first, last, offsets_min):
            return first
        return last if offsets_max is None else prorate(offsets_max, first, last)

    def _too_early(self, first: Offsets, last: Offsets, offsets_min: int) -> bool:
        now = time.monotonic()
        waiting = sum(max(0, offset - first[partition]) for partition, offset in last.items())
        delay_s = self.read_options.max_trigger_delay_ms / 1000
        if self._last_batch_at is not None and waiting < offsets_min and now - self._last_batch_at < delay_s:
            return True
        self._last_batch_at = now
        return False

    # Detecting lost records.

    def _resumed(self, before: Checkpoint, last: Offsets, cluster: Cluster) -> Checkpoint:
        """Returns where the query continues in the partitions of `last`, after reporting what it has lost."""
        offsets = {partition: before.offsets.get(partition, 0) for partition in last}
        records = {partition: record for partition, record in before.last_records.items() if partition in last}
        ids = {topic: cluster.topic_ids[topic] for topic, _ in last}
        moved = {partition[0] for partition, offset in offsets.items() if offset != last[partition]}
        changed = moved | {topic for topic in ids if before.ids.get(topic) not in (None, ids[topic])}
        checks_compaction = bool(moved) and time.monotonic() > self._compaction_due_at
        compared = {partition: record for partition, record in records.items() if partition[0] in changed}
        starts = Checkpoint(offsets, before.ids, compared).of_topics() if changed else {}
        records = {partition: record for partition, record in records.items() if partition not in compared}
        for topic in sorted(changed):
            start = starts[topic]
            plan = cluster.plan(
                topic, start=start, partitions=[*start], on_data_loss="warn", check_compaction=checks_compaction
            )
            report_losses([loss for loss in plan.losses if loss.message not in self._reported], self.read_options)
            self._reported |= {loss.message for loss in plan.losses}
            offsets |= in_topic(topic, plan.start_offsets)
            records |= in_topic(topic, plan.start_offsets.last_records)
        if checks_compaction:
            self._compaction_due_at = time.monotonic() + COMPACTION_CHECK_SECONDS
        return Checkpoint(offsets, ids, records)

    def _last_records(self, first: Checkpoint, last: Offsets, cluster: Cluster) -> dict[TopicPartition, str]:
        """Returns the last records before `last`, for the partitions that have moved and are due for a newer one."""
        if last == first.offsets:
            # There will be no batch whose checkpoint could store them.
            return {}
        now = time.monotonic()
        if self._target is not None and self._target.items() <= last.items():
            # This is the last batch of the run. Refresh all records, because the next run may compare them days later.
            self._refreshed_at = {}
        self._refreshed_at = {
            at: then for at, then in self._refreshed_at.items() if now < then + RECORD_REFRESH_SECONDS
        }
        noted = first.offsets | {at: _offset(record) + 1 for at, record in first.last_records.items()}
        ends = {at: end for at, end in last.items() if end > noted[at] and at not in self._refreshed_at}
        cluster.fetch_ahead({partition: (end - 1, end) for partition, end in ends.items()})
        starts = Checkpoint({partition: end - 1 for partition, end in ends.items()}, first.ids).of_topics()
        found: dict[TopicPartition, str] = {}
        for topic, end in Checkpoint(ends, first.ids).of_topics().items():
            plan = cluster.plan(topic, start=starts[topic], end=end, partitions=[*end], on_data_loss="warn")
            found |= in_topic(topic, plan.end_offsets.last_records)
        self._refreshed_at |= dict.fromkeys(ends, now)
        return found

    def _check_none_removed(self, first: Offsets, last: Offsets) -> None:
        for partition in first:
            if partition not in last:
                self._loss(
                    f"{named(partition)} is no longer available (deleted, or removed from the subscription), the query "
                    f"has read up to offset {first[partition]}"
                )

    def _loss(self, what: str) -> None:
        if what not in self._reported:
            report_loss(what, self.read_options)
            self._reported.add(what)


def _offset(record: str) -> int:
    return int(record.partition("-")[0])


class UnlimitedStreamReader(StreamReader):
    """For Spark before 4.2, which has no rate limits: every batch reads all available records.

    These versions do not pass the start of the next batch to `latestOffset`. But they call `partitions` with the end of
    every batch, and after a restart with that of the last one, so the next batch begins at the last `end`.
    """

    def __init__(self, layout: Layout, read: ReadOptions, started: Moment | None = None) -> None:
        super().__init__(layout, read, started)
        self._planned = BEGINNING
        for option, value in (
            ("maxOffsetsPerTrigger", read.max_offsets_per_trigger),
            ("minOffsetsPerTrigger", read.min_offsets_per_trigger),
        ):
            if value is not None:
                raise OptionError(
                    f"option {option} needs Spark 4.2 or later",
                    hint="remove it to read all available records in each batch",
                )

    def latestOffset(self) -> dict[str, Any]:  # type: ignore[override]
        """Returns the end of the next batch."""
        return self._next(self._planned, limited=False)

    def partitions(self, start: dict[str, Any], end: dict[str, Any]) -> list[InputPartition]:
        """Returns the tasks of a batch."""
        self._planned = end
        return super().partitions(start, end)


class FailingStreamReader(SentToWorkers, DataSourceStreamReader):
    """Raises an error on the first call. Spark loses errors that are raised while it creates a stream reader."""

    def __init__(self, reason: SourceError) -> None:
        self.reason = reason

    def _fail(self, *_: Any, **__: Any) -> NoReturn:
        with without_traceback("planning the stream"):
            raise self.reason

    def latestOffset(self) -> NoReturn:  # type: ignore[override]
        """Has no parameters, so that every version of Spark calls it the same way."""
        self._fail()

    initialOffset = partitions = read = _fail


def new_stream_reader(layout: Layout, read: ReadOptions, started: Moment | None = None) -> StreamReader:
    """Creates the reader for the installed version of Spark."""
    try:
        from pyspark_headwater.limited_stream import LimitedStreamReader
    except ImportError:
        return UnlimitedStreamReader(layout, read, started)
    return LimitedStreamReader(layout, read, started)
