"""The two compacted topics of each pipeline. They hold all its state, so a runner has no files and no port.

`_connect-NAME.position` is written in transactions. `_connect-NAME.status` has the owner and its reports, and no
transactions, so it can be read while a killed runner's transaction is open. Pipelines share no topic, so an ACL on a
prefix such as `_connect-sales-` separates teams. A header marks our records, and all others are ignored and reported.
On Event Hubs, the names start with `headwater-connect-`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from headwater._clients.types import ClusterLike
from headwater._headwater import Producer, Record
from headwater._runtime.clients import Clients
from headwater._runtime.hosted import is_event_hubs
from headwater._runtime.topics import ensure_topic, read_to_end
from headwater._runtime.waits import sleep, waiting
from headwater.connect._json import dumps
from headwater.errors import AuthorizationError, BrokerError

CLOSE_SECONDS_MAX = 5
CLUSTER = "an answer from the cluster"
_HEADER = ("headwater.connect", b"1")
# Small segments, because the active one is never compacted.
_COMPACTED = {"cleanup.policy": "compact", "segment.bytes": 1 << 20}


def put(producer: Producer, topic: str, entries: Mapping[str, Any]) -> None:
    """Sends entries of a compacted topic; None removes one."""
    for key, value in entries.items():
        producer.produce(topic, None if value is None else dumps(value), key=key, partition=0, headers=[_HEADER])


class Entries(dict[str, Any]):
    """The content of a compacted topic.

    Attributes:
        overwritten: the entries whose key a later foreign record has. Write them again, or compaction removes them.
    """

    def __init__(self) -> None:
        self.overwritten: dict[str, Any] = {}

    def add(self, record: Record) -> bool:
        """Returns False for a foreign record."""
        key = (record.key or b"").decode(errors="replace")
        if record.key is not None and _HEADER in record.headers:
            with suppress(ValueError, RecursionError):
                if record.value is None:
                    self.pop(key, None)
                else:
                    self[key] = json.loads(record.value)
                self.overwritten.pop(key, None)
                return True
        if key in self:
            self.overwritten[key] = self[key]
        return False


class Cluster:
    """The clients of a pipeline, and access to its topics."""

    def __init__(self, cluster: ClusterLike, config: Mapping[str, Any] | None) -> None:
        self.clients = Clients(cluster, config)
        self.admin = self.clients.admin()

    def close(self) -> None:
        self.admin.close()

    @cached_property
    def prefix(self) -> str:
        """The start of the names of our topics. The name of an event hub must start with a letter or a digit."""
        # Another cluster can have an address like that of Event Hubs, and must keep its positions.
        if is_event_hubs(self.clients.cluster) and not any(each.startswith("_connect-") for each in self.topics()):
            return "headwater-connect-"
        return "_connect-"

    def position_topic(self, name: str) -> str:
        return f"{self.prefix}{name}.position"

    def status_topic(self, name: str) -> str:
        return f"{self.prefix}{name}.status"

    def create(
        self,
        topic: str,
        partitions: int | None = 1,
        config: Mapping[str, Any] = _COMPACTED,
        chosen: Mapping[str, Any] | None = None,
    ) -> None:
        with waiting(CLUSTER):
            ensure_topic(self.admin, topic, partitions, config, chosen=chosen)

    def topics(self) -> list[str]:
        with waiting(CLUSTER):
            return list(self.admin.list_topics(internal=True))

    def has(self, topic: str) -> bool:
        return topic in self.topics()

    def pipelines(self) -> list[str]:
        """Returns the names of the pipelines whose status topic the user may see."""
        matches = (re.fullmatch(rf"{self.prefix}(.+)\.status", topic) for topic in self.topics())
        return sorted(found[1] for found in matches if found)

    def end(self, topic: str) -> int:
        """Returns the high watermark of a compacted topic."""
        with waiting(CLUSTER):
            (end,) = self.admin.list_offsets([(topic, 0)]).values()
        return end or 0

    def has_records(self, topic: str) -> bool:
        """Returns whether a topic has a committed record; False if the user may not read it."""
        with suppress(AuthorizationError), waiting(CLUSTER):
            if not self.lag(topic, {}):
                return False
            with self.clients.consumer(fetch_max_wait_ms=50) as consumer:
                consumer.assign([(topic, each.partition) for each in self.admin.describe_topic(topic).partitions])
                for records, _ in read_to_end(self.admin, consumer, consumer.poll):
                    sleep(0)
                    if records:
                        return True
        return False

    def read(self, topic: str, warn: Callable[[str], object]) -> Entries:
        """Returns the entries of a compacted topic, which must exist."""
        entries = Entries()
        foreign = None
        what = f"the end of `{topic}`, which may have an open transaction"
        with self.clients.consumer(fetch_max_wait_ms=50) as consumer, waiting(what):
            consumer.assign([(topic, 0)])
            for records, ends in read_to_end(self.admin, consumer, consumer.poll):
                sleep(0)
                for record in records:
                    if record.offset >= ends[0]:
                        continue
                    is_ours = entries.add(record)
                    if not is_ours and foreign is None:
                        foreign = record.offset
        if foreign is not None:
            warn(f"ignoring records that another program wrote to `{topic}`, the first at offset {foreign}")
        return entries

    def write(self, topic: str, entries: Mapping[str, Any]) -> None:
        with waiting(CLUSTER), self.clients.producer() as producer:
            put(producer, topic, entries)

    def lag(self, topic: str, offsets: Mapping[str, int]) -> int | None:
        """Returns the number of offsets after `offsets`, or None if the user sees no such topic."""
        # A sink asks every second, so this must not list the topics of the whole cluster.
        try:
            with waiting(CLUSTER):
                partitions = [(topic, each.partition) for each in self.admin.describe_topic(topic).partitions]
        except BrokerError as error:
            if error.code in ("UNKNOWN_TOPIC_OR_PARTITION", "TOPIC_AUTHORIZATION_FAILED"):
                return None
            raise
        starts = self.admin.list_offsets(partitions, at="earliest")
        ends = self.admin.list_offsets(partitions)
        total = 0
        for each, end in ends.items():
            position = offsets.get(str(each.partition), starts[each] or 0)
            total += max(0, (end or 0) - position)
        return total
