"""Streaming reads. Spark stores the end offsets of each batch in the checkpoint: `{"flights": {"0": 17}}`.

Problem: Spark does not store the start of the first batch but calls `initialOffset` again when it repeats that batch
after a crash, and "latest" would have moved by then. So `initialOffset` always returns the placeholder
`{"(start)": {}}`, and the end offsets of the first batch also contain its start offsets:
`{"(start)": {"flights": {"0": 9}}, "flights": {"0": 17}}`.

End offsets also have the ids of their topics under `(ids)`, and the last record batches under `(last batches)`, which
makes them a checkpoint of `headwater`. If a batch does not start where the last one has ended, because records were
lost or partitions added, it has a `(start)` too.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NoReturn

from pyspark.sql.datasource import DataSourceStreamReader, InputPartition

from pyspark_headwater.batches import read_task
from pyspark_headwater.cluster import Cluster, plan_of
from pyspark_headwater.errors import OptionError, SourceError, import_headwater, without_traceback
from pyspark_headwater.loss import held, report_loss, report_losses
from pyspark_headwater.offsets import (
    BATCHES,
    IDS,
    START,
    Offsets,
    check_partitions,
    from_checkpoint,
    named,
    resolve,
    to_checkpoint,
)
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.pickling import SentToWorkers
from pyspark_headwater.planning import Task, prorate, ranges, tasks
from pyspark_headwater.schema import Layout

if TYPE_CHECKING:
    import pyarrow as pa

#: The last record batch of each partition, by topic.
Batches = dict[str, dict[str, str]]
#: Placeholder for the start of every query.
BEGINNING: dict[str, Any] = {START: {}}
#: How often a query checks whether it has fallen behind compaction.
COMPACTION_CHECK_SECONDS = 600


class StreamReader(SentToWorkers, DataSourceStreamReader):
    """Plans and reads batches. The subclasses implement the methods that differ between Spark versions."""

    def __init__(self, layout: Layout, read: ReadOptions) -> None:
        self.read_options = read
        self.layout = layout
        self._cluster: Cluster | None = None
        #: The end offsets of a run with Trigger.AvailableNow; None with other triggers.
        self._target: Offsets | None = None
        self._latest_seen: Offsets | None = None
        self._last_batch_at: float | None = None
        #: When the query next looks for records that compaction has removed.
        self._compaction_due_at = -math.inf
        #: Spark can plan a batch several times. This keeps its warnings from being repeated.
        self._reported: set[str] = set()

    def initialOffset(self) -> dict[str, Any]:
        """Returns the placeholder for the start of the query."""
        return BEGINNING

    def partitions(self, start: dict[str, Any], end: dict[str, Any]) -> list[InputPartition]:
        """Returns the tasks of a batch. Deterministic, so that Spark can repeat a batch."""
        if start == end:
            return []
        read, ids = self.read_options, end.get(IDS, {})
        last, first = from_checkpoint(end), from_checkpoint(end.get(START, start))
        offset_ranges = [replace(part, topic_id=ids.get(part.topic)) for part in ranges(first, last)]
        size_max = read.max_records_per_partition
        return list(tasks(offset_ranges, count_min=read.min_partitions, size_max=size_max))

    def read(self, partition: InputPartition) -> Iterator[pa.RecordBatch]:
        """Reads the records of one task."""
        if isinstance(partition, Task):
            yield from read_task(partition, self.layout, self.read_options)

    def commit(self, end: dict[str, Any]) -> None:
        """Forgets the warnings of a finished batch. Spark itself stores the offsets."""
        self._reported.clear()

    def stop(self) -> None:
        """Closes the connections."""
        if self._cluster is not None:
            self._cluster.close()
            self._cluster = None

    # Planning the next batch.

    def _next(self, start: dict[str, Any], *, limited: bool) -> dict[str, Any]:
        """Returns the end of a batch that begins at `start`; `start` itself if there is nothing to read."""
        with without_traceback("fetching the latest offsets"):
            beginning = self._beginning() if start == BEGINNING else None
            first = from_checkpoint(start) if beginning is None else beginning
            if beginning is not None and self._target is not None:
                # Records and partitions may have been added since the target was fixed. The query starts after them.
                self._target |= {
                    partition: max(offset, self._target.get(partition, 0)) for partition, offset in beginning.items()
                }
            last = self._latest(first)
            ids = {topic: self._brokers().topic_ids[topic] for topic, _ in sorted(last)}
            self._check_none_removed(first, last)
            resumed, batches = self._resumed(first, start.get(IDS, ids), start.get(BATCHES, {}), last)
            # An open transaction or Trigger.AvailableNow can leave an end before the start.
            last = {partition: max(offset, resumed[partition]) for partition, offset in last.items()}
            if limited:
                last = self._limited(resumed, last)
            batches |= self._last_batches(resumed, last, ids, batches)
        end = {**to_checkpoint(last), IDS: ids, BATCHES: dict(sorted(batches.items()))}
        if beginning is not None or resumed != first or start.get(IDS, ids) != ids:
            return {START: to_checkpoint(resumed), **end}
        # Without new records, return exactly the same value, or Spark would run an empty batch.
        return start if last == first else end

    def _beginning(self) -> Offsets:
        read, cluster = self.read_options, self._brokers()
        partitions = cluster.subscribed(read.subscription)
        check_partitions(read.start, partitions)
        return held(read.start, resolve(read.start, partitions, cluster), cluster, read)

    def _latest(self, first: Offsets) -> Offsets:
        cluster = self._brokers()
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
        offsets_min, offsets_max = read.min_offsets_per_trigger, read.max_offsets_per_trigger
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

    def _resumed(
        self, first: Offsets, ids: dict[str, str | None], batches: Batches, last: Offsets
    ) -> tuple[Offsets, Batches]:
        """Returns where the query continues in the partitions of `last`, after reporting what it has lost."""
        cluster, resumed = self._brokers(), {partition: first.get(partition, 0) for partition in last}
        batches = {topic: batches[topic] for topic, _ in last if topic in batches}
        moved = [partition for partition, offset in resumed.items() if offset != last[partition]]
        # A plan opens its own connections, so a topic only gets one if something has happened.
        topics = {topic for topic, _ in last if ids.get(topic) not in (None, cluster.topic_ids[topic])}
        topics |= {topic for topic, _ in moved}
        if checks_compaction := bool(moved) and time.monotonic() > self._compaction_due_at:
            self._compaction_due_at = time.monotonic() + COMPACTION_CHECK_SECONDS
        for topic in sorted(topics):
            start = _checkpoint(topic, resumed, ids, batches)
            plan = plan_of(
                topic,
                self.read_options,
                start=start,
                partitions=[*start],
                on_data_loss="warn",
                check_compaction=checks_compaction,
            )
            report_losses([loss for loss in plan.losses if loss.message not in self._reported], self.read_options)
            self._reported |= {loss.message for loss in plan.losses}
            resumed |= {(topic, number): offset for number, offset in plan.start_offsets.items()}
            batches[topic] = _stored_batches(plan.start_offsets)
        return resumed, batches

    def _last_batches(self, first: Offsets, last: Offsets, ids: dict[str, str | None], earlier: Batches) -> Batches:
        """Returns the last batches before `last`, for the topics with new records."""
        found = {}
        for topic in {topic for (topic, number), offset in last.items() if offset != first[topic, number]}:
            start, end = _checkpoint(topic, first, ids, {}), _checkpoint(topic, last, ids, {})
            plan = plan_of(topic, self.read_options, start=start, end=end, partitions=[*start], on_data_loss="warn")
            found[topic] = dict(sorted((earlier.get(topic, {}) | _stored_batches(plan.end_offsets)).items()))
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

    def _brokers(self) -> Cluster:
        # Keep the connections: the process that plans a query runs as long as the query.
        if self._cluster is None:
            self._cluster = Cluster(self.read_options.bootstrap, self.read_options.settings)
        return self._cluster


def _checkpoint(topic: str, offsets: Offsets, ids: dict[str, str | None], batches: Batches) -> Any:
    """Returns the `headwater.types.Offsets` of one topic."""
    own = {number: offset for (name, number), offset in offsets.items() if name == topic}
    last_batches = {int(number): batch for number, batch in batches.get(topic, {}).items()}
    return import_headwater().types.Offsets(own, ids.get(topic), last_batches)


def _stored_batches(checkpoint: Any) -> dict[str, str]:
    return {str(number): batch for number, batch in checkpoint.last_batches.items()}


class UnlimitedStreamReader(StreamReader):
    """For Spark before 4.2, which has no rate limits: every batch reads all available records.

    These versions do not pass the start of the next batch to `latestOffset`. But they call `partitions` with the end of
    every batch, and after a restart with that of the last one, so the next batch begins at the last `end`.
    """

    def __init__(self, layout: Layout, read: ReadOptions) -> None:
        super().__init__(layout, read)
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


def new_stream_reader(layout: Layout, read: ReadOptions) -> StreamReader:
    """Creates the reader for the installed version of Spark."""
    try:
        from pyspark_headwater.limited_stream import LimitedStreamReader
    except ImportError:
        return UnlimitedStreamReader(layout, read)
    return LimitedStreamReader(layout, read)
