"""Creates internal topics, and reads compacted ones to their end."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, TypeVar

from headwater._headwater import Admin, Consumer
from headwater._runtime.hosted import DAY_MS, REJECTED_SETTINGS, topic_configs
from headwater.errors import BrokerError

# The settings of a topic that holds a table. Every change stays for Kafka's usual 7 days, and the last one of each row
# stays for good. Tombstones stay for 10 years, because a reader that has missed one would keep the deleted row.
TABLE_CONFIG: Mapping[str, Any] = {
    "cleanup.policy": "compact",
    "min.compaction.lag.ms": 7 * DAY_MS,
    "delete.retention.ms": 3650 * DAY_MS,
}
_POLL_SECONDS = 0.02
# The names that pipelines, `headwater copy` and jobs give to their own topics.
_OF_PIPELINE = re.compile(r"(_|headwater-)connect-.+\.(position|status)|headwater-copies")
_OF_JOB = re.compile(r"(.+)-(changelog|task-assignment|definition|repartition-.+)")
Batch = TypeVar("Batch")


def without_private_topics(topics: Collection[str]) -> list[str]:
    """Leaves out the topics with the state of jobs, pipelines and copies. Each job has a topic for its tasks."""
    names = set(topics)

    def is_private(topic: str) -> bool:
        of_job = _OF_JOB.fullmatch(topic)
        return bool(_OF_PIPELINE.fullmatch(topic) or (of_job and f"{of_job[1]}-task-assignment" in names))

    return [topic for topic in topics if not is_private(topic)]


def ensure_topic(
    admin: Admin,
    topic: str,
    partitions: int | None,
    config: Mapping[str, Any] | None,
    *,
    chosen: Mapping[str, Any] | None = None,
    replicas: int | None = None,
) -> None:
    """Creates a topic unless it exists, in which case the permission to create topics is not needed.

    Our `config` yields to the limits of a hosted cluster. The settings that the user has `chosen` never change.
    """
    if topic in admin.list_topics(internal=True):
        return
    attempts = list(topic_configs(config or {}))
    for ours in attempts:
        settings = {**ours, **(chosen or {})}
        try:
            admin.create_topic(
                topic, partitions=partitions, replication_factor=replicas, topic_config=settings, exist_ok=True
            )
        except BrokerError as error:
            if error.code in REJECTED_SETTINGS and ours is not attempts[-1]:
                continue
            raise
        return


def read_to_end(admin: Admin, consumer: Consumer, poll: Callable[..., Batch]) -> Iterator[tuple[Batch, dict[int, int]]]:
    """Reads the assigned partitions of one topic to their end. `poll` is `poll` or `poll_arrow` of the consumer.

    An open transaction of a previous owner may still commit. So this waits until the last stable offset has passed the
    current end of the log, and reads up to that offset, because the end of the log can be inside a transaction.

    Yields each batch with the end offset of each partition; ignore records from there on. Batches are empty while it
    waits, so that the caller can stop, report the wait, or take part in a rebalance.
    """
    ends = {each: end or 0 for each, end in admin.list_offsets(consumer.assignment()).items()}
    unstable = set(ends)
    is_first = True
    while (is_behind := any(consumer.position(each) < end for each, end in ends.items())) or unstable:
        # Without records to read, only wait once an open transaction is known.
        batch = poll(timeout=0 if is_first and not is_behind else _POLL_SECONDS)
        is_first = False
        # Update the ends after the poll. Otherwise the caller could ignore a record that a later end includes.
        if unstable:
            for each, stable in admin.list_offsets(unstable, isolation_level="read_committed").items():
                if stable is not None and stable >= ends[each]:
                    ends[each] = stable
                    unstable.remove(each)
        yield batch, {each.partition: end for each, end in ends.items()}
