"""Finds the offsets that were the latest ones when `start()` of a query returned.

Problem: `start()` does not wait for a source. Spark then needs seconds to launch the Python process that plans the
stream, and the records of these seconds must be read.

Mechanism: `load()` notes the end offsets, and a query that starts soon afterwards begins there. Any other query begins
at the records of the last seconds, by their timestamps. That includes a DataFrame with `.schema(…)`, for which Spark
calls nothing of the source before `start()` has returned.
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

#: A query that Spark plans within this time after `load()` starts at the offsets of `load()`.
SOON_SECONDS = 20
#: The time that Spark may need from `start()` to its first call of the source.
LAUNCH_SECONDS = 5
#: A record that is further ahead of our clock shows that timestamps do not tell when a record was sent.
CLOCK_ERROR_SECONDS = 30
#: `load()` does not know yet whether it is for a stream, so it does not wait long for the cluster.
LOAD_TIMEOUT_MS = 5_000


@dataclass(frozen=True)
class Moment:
    """A time before `start()` of a query has returned, or at most `LAUNCH_SECONDS` after that."""

    #: Seconds since 1970.
    at: float = field(default_factory=time.time)
    #: The end offsets at this time or earlier, with the ids of their topics; None if they are unknown.
    ends: Offsets | None = None
    ids: Mapping[str, str | None] = field(default_factory=dict)
    #: Whether `ends` are those at this time.
    is_exact: bool = False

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
        ends = cluster.end(cluster.subscribed(read.subscription, gone=None))
        return cls(ends=ends, ids=cluster.topic_ids, is_exact=True)

    def for_query(self) -> Moment:
        """Returns the moment for a query that Spark is about to plan."""
        now = time.time()
        return self if now - self.at <= SOON_SECONDS else replace(self, at=now, is_exact=False)

    def latest(self, bound: Bound, partitions: Collection[TopicPartition], cluster: Cluster) -> Offsets:
        """Returns the offsets of those partitions that `bound` starts at their latest offset."""
        chosen = [partition for partition in partitions if _is_latest(bound, partition)]
        first, ends = cluster.beginning(chosen), cluster.end(chosen)
        for partition in chosen:
            if self.ends and self.ids.get(partition[0]) == cluster.topic_ids[partition[0]]:
                first[partition] = max(first[partition], self.ends.get(partition, 0))
        if not self.is_exact:
            recent = self._recent([partition for partition in chosen if first[partition] < ends[partition]], cluster)
            first = {partition: max(first[partition], recent.get(partition, ends[partition])) for partition in chosen}
        return {partition: min(first[partition], ends[partition]) for partition in chosen}

    def _recent(self, partitions: list[TopicPartition], cluster: Cluster) -> Offsets:
        """Returns the first record that may have been sent after `start()`, for the partitions that have one."""
        since_ms = int(1000 * (self.at - LAUNCH_SECONDS))
        future_ms = int(1000 * (time.time() + CLOCK_ERROR_SECONDS))
        found = cluster.at_times(dict.fromkeys(partitions, since_ms))
        recent = {partition: offset for partition, offset in found.items() if offset is not None}
        future = cluster.at_times(dict.fromkeys(recent, future_ms))
        if ahead := sorted(partition for partition, offset in future.items() if offset is not None):
            warn(
                f"{named(ahead[0])} has timestamps in the future, so the query may skip the records that were sent "
                "while it started",
                hint="set startingOffsets to the offsets from which it must read",
            )
        return {partition: offset for partition, offset in recent.items() if partition not in ahead}


def _uses_latest(bound: Bound) -> bool:
    return isinstance(bound, Latest) or (isinstance(bound, AtOffsets) and LATEST in bound.offsets.values())


def _is_latest(bound: Bound, partition: TopicPartition) -> bool:
    return isinstance(bound, Latest) or (isinstance(bound, AtOffsets) and bound.offsets[partition] == LATEST)
