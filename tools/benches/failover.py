"""Measures how long a producer waits for acknowledgements when nodes of a cluster fail.

The producers are librdkafka and the Java client, with their default settings and at the same time. Each sends a record
every few milliseconds to a partition whose leader fails. Its result is the longest time between two acknowledgements.
"""

from __future__ import annotations

import itertools
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Protocol

from confluent_kafka import ElectionType, KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient
from kafka import KafkaAdminClient

REPOSITORY = Path(__file__).parents[2]
JAVA_PRODUCER = [
    "java",
    "-cp",
    REPOSITORY / ".cache/apache-kafka/lib/*",
    REPOSITORY / "tests/support/programs/Lines.java",
]
VALUE = "x" * 100
SEND_INTERVAL = 0.005
#: Longer than the session timeout of a broker, which is 9 seconds by default.
PAUSE_SECONDS = 15
#: How long a cluster may take to recover before the measurement fails.
RECOVERY_SECONDS_MAX = 120


class Cluster(Protocol):
    bootstrap: str
    pids: list[int]

    def start(self) -> None: ...


class Load:
    """A producer that writes to one partition and records when its records are acknowledged."""

    def __init__(
        self, write: Callable[[Load, str, str, int], None], bootstrap: str, topic: str, partition: int
    ) -> None:
        self.acknowledged_at: list[float] = []
        self.errors: list[object] = []
        self.is_over = False
        self.thread = threading.Thread(target=write, args=(self, bootstrap, topic, partition))
        self.thread.start()

    def wait_for(self, moment: float) -> float:
        """Returns when the first record after a moment was acknowledged."""
        deadline = time.monotonic() + RECOVERY_SECONDS_MAX
        while not (self.acknowledged_at and self.acknowledged_at[-1] > moment):
            assert time.monotonic() < deadline, "no acknowledgements"
            time.sleep(0.005)
        return next(at for at in self.acknowledged_at if at > moment)

    def longest_gap(self, since: float, until: float) -> float:
        """Waits for an acknowledgement after `until`, and returns the longest gap that ends after `since`."""
        self.wait_for(until)
        return max(after - before for before, after in itertools.pairwise(self.acknowledged_at) if after > since)


def librdkafka(load: Load, bootstrap: str, topic: str, partition: int) -> None:
    def delivered(error: KafkaError | None, _: Message) -> None:
        if error is None:
            load.acknowledged_at.append(time.monotonic())
        else:
            load.errors.append(error)

    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 0})
    while not load.is_over:
        producer.produce(topic, VALUE, partition=partition, on_delivery=delivered)
        producer.poll(SEND_INTERVAL)
    producer.flush(RECOVERY_SECONDS_MAX)


def java(load: Load, bootstrap: str, topic: str, partition: int) -> None:
    process = subprocess.Popen(
        [*JAVA_PRODUCER, bootstrap, topic], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )

    def send() -> None:
        with process.stdin as lines:
            while not load.is_over:
                print(partition, VALUE, file=lines, flush=True)
                time.sleep(SEND_INTERVAL)

    threading.Thread(target=send).start()
    for line in process.stdout:
        if VALUE in line:
            load.acknowledged_at.append(time.monotonic())
    if process.wait() != 0:
        load.errors.append(f"the Java client exited with code {process.returncode}")


CLIENTS = {"librdkafka": librdkafka, "Java client": java}


@contextmanager
def under_load(bootstrap: str, topic: str, partition: int) -> Iterator[dict[str, Load]]:
    loads = {client: Load(write, bootstrap, topic, partition) for client, write in CLIENTS.items()}
    try:
        for load in loads.values():
            # A warm-up of one second after the first acknowledgement.
            load.wait_for(load.wait_for(0) + 1)
        yield loads
    finally:
        for load in loads.values():
            load.is_over = True
        for load in loads.values():
            load.thread.join()
    for load in loads.values():
        assert not load.errors, load.errors[:3]


def is_running(pid: int) -> bool:
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    # A killed process keeps its ports and locks until its last thread has ended.
    return not ("State:\tZ" in status and "Threads:\t1\n" in status)


def kill(pids: list[int]) -> None:
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    while any(map(is_running, pids)):
        time.sleep(0.001)


def quorum_leader(cluster: Cluster) -> int:
    """Returns the id of the node that leads the metadata quorum. Apache Kafka's Metadata response names any broker."""
    with closing(KafkaAdminClient(bootstrap_servers=cluster.bootstrap)) as admin:
        return admin.describe_metadata_quorum()["topics"][0]["partitions"][0]["leader_id"]


def choose_partition(cluster: Cluster, topic: str, *, leads_quorum: bool) -> tuple[int, int]:
    """Returns a partition and the process id of its leader, once all replicas are in sync."""
    ports = [int(address.rpartition(":")[2]) for address in cluster.bootstrap.split(",")]
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    deadline = time.monotonic() + RECOVERY_SECONDS_MAX
    while time.monotonic() < deadline:
        time.sleep(0.2)
        try:
            # A restarted node leads no partition without this.
            admin.elect_leaders(ElectionType.PREFERRED).result()
            metadata = admin.list_topics(timeout=5)
        except KafkaException:
            continue
        partitions = metadata.topics[topic].partitions.values()
        if all(len(p.isrs) == len(metadata.brokers) == len(ports) and p.leader == p.replicas[0] for p in partitions):
            node_id = quorum_leader(cluster)
            for partition in partitions:
                if (partition.leader == node_id) == leads_quorum:
                    return partition.id, cluster.pids[ports.index(metadata.brokers[partition.leader].port)]
    raise AssertionError(f"the replicas of {topic} are not in sync")


def kill_leader(cluster: Cluster, topic: str, *, leads_quorum: bool) -> dict[str, float]:
    partition, pid = choose_partition(cluster, topic, leads_quorum=leads_quorum)
    with under_load(cluster.bootstrap, topic, partition) as loads:
        began = time.monotonic()
        kill([pid])
        pauses = {client: load.longest_gap(began, began + 3) for client, load in loads.items()}
    cluster.start()
    return pauses


def pause_leader(cluster: Cluster, topic: str) -> dict[str, float]:
    partition, pid = choose_partition(cluster, topic, leads_quorum=False)
    with under_load(cluster.bootstrap, topic, partition) as loads:
        began = time.monotonic()
        os.kill(pid, signal.SIGSTOP)
        try:
            time.sleep(PAUSE_SECONDS)
        finally:
            os.kill(pid, signal.SIGCONT)
        return {client: load.longest_gap(began, began + PAUSE_SECONDS) for client, load in loads.items()}


def kill_all(cluster: Cluster, topic: str) -> dict[str, float]:
    """Returns how long after the restart of all nodes the first record is acknowledged.

    Apache Kafka reports its nodes as started before the partition has a leader.
    """
    partition, _ = choose_partition(cluster, topic, leads_quorum=False)
    with under_load(cluster.bootstrap, topic, partition) as loads:
        kill(cluster.pids)
        killed = time.monotonic()
        cluster.start()
        returned = time.monotonic()
        # Ignores acknowledgements that were still on their way when the nodes were killed.
        return {client: max(0.0, load.wait_for(killed + 0.2) - returned) for client, load in loads.items()}


#: Each function returns the seconds without acknowledgements, by client.
FAILURES: dict[str, Callable[[Cluster, str], dict[str, float]]] = {
    "`kill -9` of a leader": partial(kill_leader, leads_quorum=False),
    "`kill -9` of a leader that also leads the quorum": partial(kill_leader, leads_quorum=True),
    f"leader paused for {PAUSE_SECONDS} s": pause_leader,
    "`kill -9` of all nodes": kill_all,
}
