"""The compacted topics in which runners keep owners, positions and status."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from typing import Any

from headwater._headwater import InferredSchema, Producer, infer_schema
from headwater._runtime.clients import Clients, Target
from headwater.connect._json import dumps
from headwater.errors import BrokerError, TimedOutError

OWNERS = "_connect-owners"
STATUS = "_connect-status"
CLOSE_SECONDS_MAX = 5
_READ_SECONDS_MAX = 60
# Small segments, because the active one is never compacted.
_COMPACTED = {"cleanup.policy": "compact", "segment.bytes": 1 << 20}


def positions_topic(name: str) -> str:
    """Each pipeline has its own, so that the open transaction of a killed pipeline blocks no other."""
    return f"_connect-positions-{name}"


def put(producer: Producer, topic: str, entries: Mapping[str, Any]) -> None:
    """Sends entries of a compacted topic; None removes one."""
    for key, value in entries.items():
        producer.produce(topic, None if value is None else dumps(value), key=key, partition=0)


class Cluster:
    """The clients of a runner, and access to its topics."""

    def __init__(self, target: Target, config: Mapping[str, Any] | None) -> None:
        self.clients = Clients(target, config)
        self.admin = self.clients.admin()

    def close(self) -> None:
        self.admin.close()

    def infer_schema(self, topic: str, **options: Any) -> InferredSchema:
        return infer_schema(topic, self.clients.target, config=self.clients.connection or None, **options)

    def create(self, topic: str, partitions: int | None = 1, config: Mapping[str, Any] = _COMPACTED) -> None:
        """Creates a topic unless it exists, in which case the right to create topics is not needed."""
        try:
            if not self.has(topic):
                self.admin.create_topic(topic, partitions=partitions, config=config)
        except BrokerError as error:
            if error.code != "TOPIC_ALREADY_EXISTS":
                raise

    def has(self, topic: str) -> bool:
        return topic in self.admin.list_topics(internal=True)

    def end(self, topic: str) -> int:
        """Returns the high watermark of a compacted topic."""
        return next(iter(self.admin.list_offsets([(topic, 0)]).values())) or 0

    def read(self, topic: str) -> dict[str, Any]:
        """Returns the entries of a compacted topic. Waits for transactions whose markers are still being written."""
        entries = {}
        end, deadline = self.end(topic), time.monotonic() + _READ_SECONDS_MAX
        with self.clients.consumer(fetch_max_wait_ms=50) as consumer:
            consumer.assign([(topic, 0)])
            while consumer.position((topic, 0)) < end:
                if time.monotonic() > deadline:
                    raise TimedOutError(f"cannot read `{topic}` to its end within {_READ_SECONDS_MAX} s")
                entries.update({record.key: record.value for record in consumer.poll(timeout=0.05)})
        return {key.decode(): json.loads(value) for key, value in entries.items() if value is not None}

    def write(self, topic: str, entries: Mapping[str, Any]) -> None:
        self.create(topic)
        with self.clients.producer() as producer:
            put(producer, topic, entries)

    def lag(self, topic: str, offsets: Mapping[str, int]) -> int | None:
        """Returns the number of offsets after `offsets`, or None if the topic does not exist."""
        if not self.has(topic):
            return None
        partitions = [(topic, each.partition) for each in self.admin.describe_topic(topic).partitions]
        starts, ends = self.admin.list_offsets(partitions, at="earliest"), self.admin.list_offsets(partitions)
        return sum(max(0, (ends[each] or 0) - offsets.get(str(each.partition), starts[each] or 0)) for each in ends)
