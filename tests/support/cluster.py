"""A cluster of real `headwater start` processes on this machine."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ClusterMetadata, NewTopic

from support.server import Server, free_port, headwater
from support.waiting import SECONDS_MAX, until


def all_at_once(calls: Iterable[Callable[[], object]]) -> None:
    """Runs the calls in parallel and raises the first exception."""
    calls = list(calls)
    # One thread each, because the nodes of a cluster wait for each other when they start.
    with ThreadPoolExecutor(max(len(calls), 1)) as pool:
        for done in [pool.submit(call) for call in calls]:
            done.result()


def java_hash(text: str) -> int:
    """Returns Java's string hash, which maps groups and transactional ids to partitions of internal topics."""
    value = 0
    for character in text:
        value = (31 * value + ord(character)) & 0x7FFFFFFF
    return value


class Machine(NamedTuple):
    """Where a node runs: its IP address, and a command that starts programs there."""

    address: str = "127.0.0.1"
    run_with: Sequence[str] = ()


class Cluster:
    """Nodes that are all started with the same list of addresses."""

    def __init__(self, directory: Path, *config: str, machines: Sequence[Machine] = (Machine(),) * 3) -> None:
        addresses = [f"{machine.address}:{free_port()}" for machine in machines]
        self.bootstrap = ",".join(addresses)
        self.nodes = [
            Server(
                directory / f"node-{number}", *config, listen=address, join=self.bootstrap, run_with=machine.run_with
            )
            for number, (address, machine) in enumerate(zip(addresses, machines, strict=True))
        ]

    def __enter__(self) -> Cluster:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        """Starts all stopped nodes."""
        all_at_once(node.start for node in self.nodes if node.process is None)

    def stop(self) -> None:
        all_at_once(node.stop for node in self.nodes if node.process is not None)

    def kill(self) -> None:
        all_at_once(node.kill for node in self.nodes if node.process is not None)

    def stop_and_compare(self) -> None:
        """Stops all nodes and checks that their directories are intact and their replicas equal."""
        self.start()
        self.until_in_sync()
        self.stop()
        headwater("verify", *(str(node.data) for node in self.nodes))

    @property
    def admin(self) -> AdminClient:
        """A new client for the running nodes. An older one may still wait for a stopped node."""
        running = ",".join(node.listen for node in self.nodes if node.is_running)
        # Keep a reference: the client's futures fail when it is dropped.
        self._admin = AdminClient({"bootstrap.servers": running, "log_level": 0})
        return self._admin

    def create_topic(self, name: str, partitions: int) -> None:
        self.admin.create_topics([NewTopic(name, num_partitions=partitions)])[name].result()
        self.until_in_sync()

    def metadata(self) -> ClusterMetadata | None:
        """Returns the metadata from one of the running nodes; `None` if it does not respond."""
        try:
            return self.admin.list_topics(timeout=5)
        except KafkaException:
            return None

    def leader(self, topic: str, partition: int, *, other_than: Server | None = None) -> Server:
        """Waits until a partition has a leader and returns its node."""
        found: list[Server] = []

        def is_led() -> bool:
            metadata = self.metadata()
            if metadata is not None and topic in metadata.topics:
                leader = metadata.topics[topic].partitions[partition].leader
                found.extend(node for node in self.nodes if self.node_id(metadata, node) == leader)
            return bool(found) and found[-1] is not other_than

        until(is_led, f"{topic}-{partition} has no leader; {self.log_text()}")
        return found[-1]

    def coordinator(self, internal_topic: str, name: str) -> Server:
        """Returns the coordinator of a group or a transactional id."""
        return self.leader(internal_topic, java_hash(name) % 50)

    def quorum_leader(self) -> Server:
        metadata = self.admin.list_topics(timeout=SECONDS_MAX)
        return next(node for node in self.nodes if self.node_id(metadata, node) == metadata.controller_id)

    @staticmethod
    def node_id(metadata: ClusterMetadata, node: Server) -> int | None:
        """Returns the id of a node; `None` while it is fenced."""
        return next((b.id for b in metadata.brokers.values() if f"{b.host}:{b.port}" == node.listen), None)

    def until_fenced(self, node: Server) -> None:
        """Waits until a node is fenced and others lead its partitions."""

        def is_fenced() -> bool:
            metadata = self.metadata()
            return metadata is not None and self.node_id(metadata, node) is None

        until(is_fenced, f"{node.listen} is not fenced; {self.log_text()}")

    def until_in_sync(self) -> None:
        """Waits until every replica of every partition is in sync."""

        def is_in_sync() -> bool:
            metadata = self.metadata()
            return metadata is not None and all(
                partition.leader >= 0 and len(partition.isrs) == len(partition.replicas) == len(self.nodes)
                for topic in metadata.topics.values()
                for partition in topic.partitions.values()
            )

        until(is_in_sync, f"replicas are not in sync; {self.log_text()}")

    def log_text(self) -> str:
        return "\n".join(f"log of {node.listen}:\n{node.log_text()}" for node in self.nodes)
