"""Choice of the partition that a record is sent to."""

import random
import threading
from abc import ABC, abstractmethod
from typing import Any, TypeAlias

from headwater._headwater import murmur2 as _murmur2
from headwater.kafka.cluster import ClusterMetadata

Data: TypeAlias = bytes | None


class Partitioner(ABC):
    """Chooses the partition of a record that was sent without one."""

    @abstractmethod
    def partition(
        self, topic: str, key: Any, serialized_key: Data, value: Any, serialized_value: Data, cluster: ClusterMetadata
    ) -> int | None:
        """Returns one of `cluster.partitions_for_topic(topic)`; raises `ValueError` if the topic is unknown."""


class DefaultPartitioner(Partitioner):
    """Chooses by the murmur2 hash of the key, as Kafka's Java client does; at random without a key."""

    def partition(
        self, topic: str, key: Any, serialized_key: Data, value: Any, serialized_value: Data, cluster: ClusterMetadata
    ) -> int | None:
        """Returns a partition of the topic."""
        known = cluster.partitions_for_topic(topic)
        if known is None:
            raise ValueError(f"topic {topic} is not known to this producer")
        partitions = sorted(known)
        if serialized_key is None:
            return self._choose(topic, partitions)
        return partitions[(murmur2(serialized_key) & 0x7FFFFFFF) % len(partitions)]

    def _choose(self, topic: str, partitions: list[int]) -> int:
        return random.choice(partitions)


class StickyPartitioner(DefaultPartitioner):
    """Like the default, but records without a key stay with one partition of their topic until `on_new_batch`.

    `KafkaProducer` leaves the choice to Headwater's producer if it is given exactly this class, because only that one
    knows when a batch is full. A subclass is called for every record, and changes the partition when it calls
    `on_new_batch` itself.
    """

    def __init__(self) -> None:
        self._chosen: dict[str, int] = {}
        self._lock = threading.Lock()

    def _choose(self, topic: str, partitions: list[int]) -> int:
        with self._lock:
            chosen = self._chosen.get(topic)
            if chosen not in partitions:
                chosen = self._chosen[topic] = random.choice(partitions)
            return chosen

    def on_new_batch(self, topic: str, cluster: ClusterMetadata, prev_partition: int) -> None:
        """Changes to another partition, unless that has already happened."""
        partitions = cluster.partitions_for_topic(topic)
        with self._lock:
            if partitions and self._chosen.get(topic) == prev_partition:
                others = sorted(partitions - {prev_partition})
                self._chosen[topic] = random.choice(others or sorted(partitions))


def murmur2(data: bytes | bytearray | memoryview) -> int:
    """Returns the hash that Kafka's Java client uses for keys, as an unsigned 32-bit number."""
    return _murmur2(bytes(data))
