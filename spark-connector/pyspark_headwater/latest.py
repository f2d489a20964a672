"""Finds the offsets that were the latest ones when `start()` of a query returned.

Problem: `start()` does not wait for a source. Spark then needs seconds to launch the Python process that plans the
stream, and the records of these seconds must be read.

Mechanism: `load()` notes the end offsets, and a query that starts soon afterwards begins there. Any other query begins
at the records of the last seconds, by their timestamps. That includes a DataFrame with `.schema(…)`, for which Spark
calls nothing of the source before `start()` has returned. A broker does not tell when a record has arrived, and its
producer may have set any timestamp. So a query that skips records by their timestamps always says so.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from pyspark_headwater.cluster import Cluster, with_timeout
from pyspark_headwater.errors import import_headwater, warn
from pyspark_headwater.offsets import LATEST, AtOffsets, Bound, Latest, Offsets, named
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.subscription import TopicPartition

#: A query that Spark plans within this time after `load()` starts at the offsets of `load()`. It is also the most
#: that a query goes back by timestamps.
SOON_SECONDS = 20
#: The time that Spark may need from `start()` to its first call of the source.
LAUNCH_SECONDS = 10
#: A timestamp that is further off shows that timestamps do not tell when a record was sent.
CLOCK_ERROR_SECONDS = 30
#: A search from the end of a partition first reads this many offsets.
LAST_OFFSETS = 1_000
#: `load()` does not know yet whether it is for a stream, so it does not wait long for the cluster.
LOAD_TIMEOUT_MS = 5_000


@dataclass(frozen=True)
class Moment:
    """A time before `start()` of a query has returned."""

    #: Seconds since 1970.
    at: float = field(default_factory=lambda: time.time() - LAUNCH_SECONDS)
    #: When `load()` has found `ends`; None if they are unknown.
    loaded_at: float | None = None
    #: The end offsets, and the ids of their topics.
    ends: Offsets = field(default_factory=dict)
    ids: Mapping[str, str | None] = field(default_factory=dict)

    @classmethod
    def of_load(cls, read: ReadOptions) -> Moment:
        """Returns the present, with the end offsets if a stream with these options would need them."""
        if read.snapshot or not _uses_latest(read.start):
            return cls()
        try:
            cluster = Cluster(replace(read, settings=with_timeout(read.settings, LOAD_TIMEOUT_MS)), first=False)
        except import_headwater().HeadwaterError:
            # The query reports the error, if it lasts.
            return cls()
        now = time.time()
        partitions = cluster.subscribed(read.subscription, gone=None)
        return cls(at=now, loaded_at=now, ends=cluster.end(partitions), ids=cluster.topic_ids)

    def for_query(self) -> Moment:
        """Returns the moment for a query that Spark is about to plan."""
        return replace(self, at=max(self.at, time.time() - SOON_SECONDS))

    def latest(self, bound: Bound, partitions: Collection[TopicPartition], cluster: Cluster) -> Offsets:
        """Returns the offsets of those partitions that `bound` starts at their latest offset."""
        chosen = [partition for partition in partitions if _is_latest(bound, partition)]
        first = cluster.beginning(chosen)
        ends = cluster.end(chosen)
        is_same = {topic: self.ids.get(topic) == topic_id for topic, topic_id in cluster.topic_ids.items()}
        at_load = {at: self.ends[at] for at in chosen if at in self.ends and is_same[at[0]]}
        if deleted := [at for at, offset in at_load.items() if offset < first[at]]:
            at = min(deleted)
            warn(
                f"the query begins {named(at)} at offset {first[at]}, because the records from offset {at_load[at]}, "
                "which were sent after `load()`, have been deleted"
            )
        first |= {at: min(max(first[at], offset), ends[at]) for at, offset in at_load.items()}
        if self.at == self.loaded_at:
            return first
        with_records = {at: offset for at, offset in first.items() if offset < ends[at]}
        return first | self._by_time(with_records, cluster)

    def _by_time(self, first: Offsets, cluster: Cluster) -> Offsets:
        """Skips the records from `first` on that seem to be older than this moment."""
        ends = cluster.end(first)
        recent = _at_time(self.at, first, cluster)
        future = _at_time(time.time() + CLOCK_ERROR_SECONDS, first, cluster)
        misdated = {at for at in first if future[at] < ends[at]}
        if self.loaded_at is None:
            begins = {at: self._from_end(at, first[at], cluster) if at in misdated else recent[at] for at in first}
        else:
            # All these records were sent after `load()`.
            after_load = _at_time(self.loaded_at - CLOCK_ERROR_SECONDS, first, cluster)
            misdated |= {at for at in first if after_load[at] > first[at]}
            begins = {at: first[at] if at in misdated else max(first[at], recent[at]) for at in first}
            if misdated:
                warn(
                    f"the timestamps in {named(min(misdated))} do not tell when its records were sent, so the query "
                    f"also reads those of the {time.time() - self.loaded_at:.0f} s since `load()`",
                    hint="call `load()` again just before `start()`",
                )
        if skipping := [at for at in first if begins[at] > first[at]]:
            at = min(skipping)
            warn(
                f"startingOffsets=latest can only go by timestamps here, so the query begins {named(at)} at offset "
                f"{begins[at]}, and misses records before it if they were sent after `start()` with a time in the "
                f"future or before {time.strftime('%H:%M:%S', time.localtime(self.at))}",
                hint=f"to begin at exact offsets, call `start()` within {SOON_SECONDS} s after `load()`, and set the "
                "option valueSchema instead of `.schema(…)`",
            )
        return begins

    def _from_end(self, partition: TopicPartition, first: int, cluster: Cluster) -> int:
        """Returns the first of a partition's last records that seems to be sent since this moment, or else its end.

        The time index cannot find it: after a record from the future, it leads to that one for every earlier time.
        """
        topic, number = partition
        end = cluster.end([partition])[partition]
        since = f"@{int(1000 * self.at)}"
        until = f"@{int(1000 * (time.time() + CLOCK_ERROR_SECONDS))}"
        begin = end
        start = end
        count = LAST_OFFSETS
        # Each step goes twice as far back, until one finds nothing.
        while start > first:
            stop = start
            start = max(start - count, first)
            count *= 2
            bounds = {"start": ({number: start}, since), "end": ({number: stop}, until)}
            plan = cluster.plan(topic, partitions=[number], columns=["offset"], on_data_loss="warn", **bounds)
            batch = next((batch for batch in plan.batches() if len(batch)), None)
            if batch is None:
                break
            begin = batch.column(0)[0].as_py()
        return begin


def _at_time(seconds: float, partitions: Collection[TopicPartition], cluster: Cluster) -> Offsets:
    """Returns the first record of each partition with at least this timestamp, or else its end."""
    found = cluster.at_times(dict.fromkeys(partitions, int(1000 * seconds)))
    ends = cluster.end(partitions)
    offsets = {}
    for partition, end in ends.items():
        offset = found[partition]
        offsets[partition] = end if offset is None else min(offset, end)
    return offsets


def _uses_latest(bound: Bound) -> bool:
    return isinstance(bound, Latest) or (isinstance(bound, AtOffsets) and LATEST in bound.offsets.values())


def _is_latest(bound: Bound, partition: TopicPartition) -> bool:
    return isinstance(bound, Latest) or (isinstance(bound, AtOffsets) and bound.offsets[partition] == LATEST)
