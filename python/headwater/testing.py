"""Functions for tests, with any test framework. The fixtures and the marker are in `pytest_headwater`."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import ContextDecorator, contextmanager, suppress
from typing import Any

from headwater._arguments.durations import Duration, seconds
from headwater._arguments.mistakes import explained
from headwater._arguments.spelling import nearest
from headwater._clients.types import ClusterLike, Records
from headwater._faults.faults import OBSERVER_ID, Faults
from headwater._headwater import Admin, Consumer, Record
from headwater._process.platforms import real_clock
from headwater._runtime.clients import Clients
from headwater._scans.scan import check_topic_name
from headwater.errors import BrokerError, ClosedError, MisuseError, TimedOutError

__all__ = ["Faults", "fresh_topic", "wait_for_records"]

_RECORDS_SHOWN = 3
_POLL_SECONDS = 0.01
_REQUEST_SECONDS_MIN = 5


@explained
@contextmanager
def fresh_topic(
    cluster: ClusterLike,
    *,
    partitions: int | None = None,
    topic_config: Mapping[str, Any] | None = None,
    config: Mapping[str, Any] | None = None,
) -> Iterator[str]:
    """Creates a topic with a random name for a `with` block, and deletes it afterwards.

    >>> with headwater.testing.fresh_topic(broker, partitions=2) as topic:
    ...     len(broker.topics[topic].partitions)
    2

    Args:
        cluster: a `Broker`, or the address of any Kafka-compatible cluster.
        partitions: by default the broker's `num.partitions`.
        topic_config: settings of the topic. `retention.ms` is -1, so that records with old timestamps stay.
        config: client settings, such as those for TLS and SASL.
    """
    name = f"topic-{secrets.token_hex(6)}"
    with Clients(cluster, config).admin() as admin:
        admin.create_topic(name, partitions=partitions, topic_config={"retention.ms": -1, **(topic_config or {})})
    try:
        yield name
    finally:
        # The test may have deleted the topic, or stopped the broker.
        with suppress(BrokerError, ClosedError), Clients(cluster, config).admin() as admin:
            admin.delete_topics(name)


@explained
def wait_for_records(
    topic: str,
    cluster: ClusterLike,
    count: int = 1,
    *,
    where: Callable[[Record], object] | None = None,
    timeout: Duration = 10,
    config: Mapping[str, Any] | None = None,
) -> Records:
    """Waits until a topic has at least `count` records, and returns all that it has then, by partition and offset.

    >>> records = headwater.testing.wait_for_records("orders", broker, 3)
    >>> [record.offset for record in records]
    [0, 1, 2]

    So a comparison with the expected records also finds duplicates. Reads from the beginning, without a group, and
    leaves out the records of open and aborted transactions. It gets no `Faults`.

    Args:
        topic: it need not exist yet.
        cluster: a `Broker`, or the address of any Kafka-compatible cluster.
        count: 0 returns the records that are there.
        where: only records for which it returns true are counted and returned.
        timeout: seconds, text such as `"30s"`, or a `timedelta`.
        config: client settings, such as those for TLS and SASL.

    Raises:
        TimedOutError: there are too few records. The message says what was found, and the likely reason.
        ConnectionFailedError: the cluster cannot be reached.
    """
    __tracebackhide__ = True
    if isinstance(topic, ContextDecorator):
        raise MisuseError(
            f"`topic` expects the name of a topic, got {topic!r}", hint="write `with fresh_topic(broker) as topic:`"
        )
    check_topic_name("topic", topic, "wait_for_records(topic, broker)")
    if where is not None and not callable(where):
        raise MisuseError(f"`where` expects a function like `lambda record: record.key == b'a'`, got {where!r}")
    if count < 0:
        raise MisuseError(f"`count` expects a number ≥ 0, got {count}")
    limit = seconds("timeout", timeout)
    deadline = real_clock() + limit
    request_ms = round(1000 * max(limit, _REQUEST_SECONDS_MIN))
    clients = Clients(cluster, {"default_api_timeout_ms": request_ms, **(config or {}), "client_id": OBSERVER_ID})
    found: list[Record] = []
    last: deque[Record] = deque(maxlen=_RECORDS_SHOWN)
    read = 0
    with clients.consumer() as consumer:
        while True:
            is_last_attempt = real_clock() >= deadline
            for record in _read_to_end(consumer, topic, request_ms / 1000):
                read += 1
                last.append(record)
                if where is None or where(record):
                    found.append(record)
            if len(found) >= count:
                return Records(sorted(found, key=lambda record: (record.partition, record.offset)))
            if is_last_attempt:
                break
            time.sleep(_POLL_SECONDS)
    message = f"found {len(found)} of {count} records in `{topic}` after {limit:g} s"
    if read > len(found):
        message += f", and {read - len(found)} that `where` rejected"
    if last:
        message += ", the last ones read:" + "".join(f"\n  {record!r}" for record in last)
    with clients.admin() as admin:
        raise TimedOutError(message, retriable=True, hint=_likely_reason(admin, topic, read, count))


def _read_to_end(consumer: Consumer, topic: str, timeout: float) -> Iterator[Record]:
    """Yields the records from the consumer's position to the current end, also of new partitions."""
    partitions = [(topic, number) for number in consumer.partitions_for(topic) or []]
    if not partitions:
        return
    consumer.assign(partitions)
    deadline = real_clock() + timeout
    for partition, end in consumer.end_offsets(partitions).items():
        while (position := consumer.position(partition)) < end:
            if real_clock() > deadline:
                raise TimedOutError(
                    f"read only to offset {position} of {end} in {topic}-{partition.partition} within {timeout:g} s",
                    hint="allow more time, or check that the partition has a leader",
                )
            yield from consumer.poll(timeout=_POLL_SECONDS)


def _likely_reason(admin: Admin, topic: str, read: int, count: int) -> str:
    topics = admin.list_topics(internal=True)
    if topic not in topics:
        similar = f" (did you mean `{name}`?)" if (name := nearest(topic, topics)) else ""
        return f"the topic does not exist{similar}: check the name, and the address that the producer uses"
    partitions = [(topic, one.partition) for one in admin.describe_topic(topic).partitions]
    ends = admin.list_offsets(partitions)
    stable = admin.list_offsets(partitions, isolation_level="read_committed")
    if any((end or 0) < (ends[partition] or 0) for partition, end in stable.items()):
        return "an open transaction hides more records: commit it"
    if read >= count:
        return "compare `where` with these records, whose keys and values are bytes"
    if any(admin.list_offsets(partitions, at="earliest").values()):
        return "earlier records were deleted: those with old timestamps need `retention.ms=-1`"
    hidden = sum(end or 0 for end in ends.values()) - read
    if hidden > 0:
        return f"{hidden} more offsets hold aborted, compacted or late records, or the ends of transactions"
    hint = "check that the producer has run, writes to this topic, and was flushed"
    with suppress(RuntimeError):
        asyncio.get_running_loop()
        hint = "this call has blocked the event loop: use `await asyncio.to_thread(wait_for_records, ...)`"
    return hint
