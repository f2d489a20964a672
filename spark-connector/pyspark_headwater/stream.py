"""Streaming reads. Spark stores the end offsets of each batch in the checkpoint: `{"flights": {"0": 17}}`.

Problem: Spark does not store the start of the first batch but calls `initialOffset` again when it repeats that batch
after a crash, and "latest" would have moved by then. So `initialOffset` always returns the placeholder
`{"(start)": {}}`, and the end offsets of the first batch also contain its start offsets:
`{"(start)": {"flights": {"0": 9}}, "flights": {"0": 17}}`.

End offsets also have the ids of their topics, under `(ids)`. A topic with a new id is new to the query, unless it is a
copy of the old one.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NoReturn

from pyspark.sql.datasource import DataSourceStreamReader, InputPartition

from pyspark_headwater.batches import read_task
from pyspark_headwater.cluster import Cluster
from pyspark_headwater.errors import OptionError, SourceError, without_traceback
from pyspark_headwater.loss import held, report_loss, retained
from pyspark_headwater.offsets import (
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

#: Placeholder for the start of every query.
BEGINNING: dict[str, Any] = {START: {}}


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
        #: Spark plans each batch several times. These two keep its warnings from being repeated.
        self._checked_end: dict[str, Any] | None = None
        self._reported: set[str] = set()

    def initialOffset(self) -> dict[str, Any]:
        """Returns the placeholder for the start of the query."""
        return BEGINNING

    def partitions(self, start: dict[str, Any], end: dict[str, Any]) -> list[InputPartition]:
        """Returns the tasks of a batch. Deterministic, so that Spark can repeat a batch."""
        if start == end:
            return []
        read = self.read_options
        with without_traceback("planning a batch"):
            first, last = from_checkpoint(start), from_checkpoint(end)
            if start == BEGINNING:
                first = from_checkpoint(end[START])
            ids = end.get(IDS, {})
            first = self._with_added(self._without_recreated(first, start, ids), last)
            self._check_none_removed(first, last)
            last, ids = self._in_copies(last, ids)
            offset_ranges = [replace(part, topic_id=ids.get(part.topic)) for part in ranges(first, last)]
            if not read.fail_on_data_loss and end != self._checked_end:
                # The tasks warn too, but in the logs of the executors, where few users look.
                retained(offset_ranges, self._brokers(), read)
                self._checked_end = end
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
            kept = self._without_recreated(first, start, ids)
            self._check_none_removed(kept, last)
            if limited:
                last = self._limited(kept, last)
        end = {**to_checkpoint(last), IDS: ids}
        if beginning is not None:
            return {START: to_checkpoint(beginning), **end}
        # Without new records, return exactly the same value, or Spark would run an empty batch.
        return start if last == first == kept else end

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
        first = self._with_added(first, last)
        if offsets_min is not None and self._target is None and self._too_early(first, last, offsets_min):
            return {partition: offset for partition, offset in first.items() if partition in last}
        if not read.fail_on_data_loss:
            # Deleted offsets do not count, or a large gap would take many empty batches, each with a warning.
            first = {
                partition: max(begin, first[partition]) for partition, begin in self._brokers().beginning(last).items()
            }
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

    def _without_recreated(self, first: Offsets, start: dict[str, Any], ids: dict[str, str | None]) -> Offsets:
        """Removes the offsets of the topics whose id has changed since the checkpoint `start`."""
        for topic, old in start.get(IDS, {}).items():
            if not old or ids.get(topic) in (None, old):
                continue
            if (moved := self._in_copy(topic, old, first)) is not None:
                first = moved
            else:
                self._loss(
                    f"topic {topic} was recreated or is in another cluster (id {ids[topic]}, was {old}), so any "
                    f"records of the old one from the offsets {start[topic]} on are missing"
                )
                first = {partition: offset for partition, offset in first.items() if partition[0] != topic}
        return first

    def _in_copies(self, last: Offsets, ids: dict[str, str | None]) -> tuple[Offsets, dict[str, str | None]]:
        """Moves the end of a batch that was planned before its topics were replaced by their copies."""
        cluster, ids = self._brokers(), dict(ids)
        for topic, planned in ids.items():
            if topic not in cluster.topic_ids:
                cluster.partitions_of(topic)
            current = cluster.topic_ids.get(topic)
            if (
                planned
                and current not in (None, planned)
                and (moved := self._in_copy(topic, planned, last)) is not None
            ):
                last, ids[topic] = moved, current
        return last, ids

    def _in_copy(self, topic: str, topic_id: str, offsets: Offsets) -> Offsets | None:
        if (copy := self._brokers().continued(topic, topic_id, offsets)) is None:
            return None
        offsets, losses = copy
        for loss in losses:
            self._loss(loss)
        return offsets

    def _with_added(self, first: Offsets, last: Offsets) -> Offsets:
        """Adds the start offsets of new partitions to `first`."""
        added = [partition for partition in last if partition not in first]
        if not added:
            return first
        begins = self._brokers().beginning(added)
        for partition, offset in begins.items():
            if offset > 0:
                self._loss(f"{named(partition)} is new to the query and begins at offset {offset}, not 0")
        return {**first, **begins}

    def _check_none_removed(self, first: Offsets, last: Offsets) -> None:
        for partition in first:
            if partition not in last:
                self._loss(
                    f"{named(partition)} is no longer available (deleted, or removed from the subscription), the query "
                    f"has read up to offset {first[partition]}"
                )
            elif (end := last[partition]) < first[partition]:
                self._loss(f"{named(partition)} ends at offset {end}, but the query has read up to {first[partition]}")

    def _loss(self, what: str) -> None:
        if what not in self._reported:
            report_loss(what, self.read_options)
            self._reported.add(what)

    def _brokers(self) -> Cluster:
        # Keep the connections: the process that plans a query runs as long as the query.
        if self._cluster is None:
            self._cluster = Cluster(self.read_options.bootstrap, self.read_options.settings)
        return self._cluster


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
