"""The cluster of docs/guides/stretch-cluster.md: one node in each of three sites, with round trips of 40 ms."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator

import pytest
from confluent_kafka import Producer
from support.cluster import Cluster, Machine
from support.machines import bytes_received, create_machines, cut, delayed
from support.server import HEADWATER, headwater

LINK_MS = 10
RECORDS = 300
VALUE = "x" * 10_000

CONFLUENT_KAFKA = """
import sys
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

bootstrap, rack, count = sys.argv[1:]
consumer = Consumer({"bootstrap.servers": bootstrap, "client.rack": rack, "group.id": "unused"})
consumer.assign([TopicPartition("orders", partition, OFFSET_BEGINNING) for partition in range(3)])
for _ in range(int(count)):
    print(consumer.poll(60).value().decode())
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    _, machines = create_machines(3)
    cluster = Cluster(tmp_path_factory.mktemp("sites"), machines=machines)
    for number, node in enumerate(cluster.nodes):
        node.config = (f"broker.rack=site-{number}",)
    with delayed(machines, LINK_MS), cluster:
        cluster.create_topic("orders", 3)
        for partition in range(3):
            lines = f"{VALUE}\n" * (RECORDS // 3)
            headwater("produce", "orders", "-p", str(partition), "-b", cluster.bootstrap, stdin=lines)
        yield cluster
        cluster.stop_and_compare()


def consume(client: str, machine: Machine, bootstrap: str, rack: str) -> None:
    command = {
        "headwater": [*HEADWATER, "consume", "orders", "-b", bootstrap, "-X", f"client.rack={rack}", "-n"],
        "confluent-kafka": [sys.executable, "-c", CONFLUENT_KAFKA, bootstrap, rack],
    }[client]
    done = subprocess.run([*machine.run_with, *command, str(RECORDS)], capture_output=True, text=True, check=False)
    assert done.stdout.count(VALUE) == RECORDS, done.stderr


@pytest.mark.parametrize("client", ["headwater", "confluent-kafka"])
def test_consumers_read_within_their_site(cluster: Cluster, client: str) -> None:
    machine = create_machines(3)[1][0]

    def share_from_other_sites(rack: str) -> float:
        before = bytes_received(machine)
        consume(client, machine, cluster.bootstrap, rack)
        return (bytes_received(machine) - before) / (RECORDS * len(VALUE))

    assert share_from_other_sites("") > 0.3
    assert share_from_other_sites("site-0") < 0.1


def test_a_write_waits_for_another_site(cluster: Cluster) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 0})
    for _ in range(5):
        began = time.monotonic()
        producer.produce("orders", b"small", partition=0)
        assert producer.flush(60) == 0
        # One link to the leader and two more to its followers, there and back.
        assert time.monotonic() - began > 6 * LINK_MS / 1000


@pytest.mark.slow
def test_the_other_sites_continue_without_one(cluster: Cluster) -> None:
    clients, machines = create_machines(3)
    others = ",".join(node.listen for node in cluster.nodes[1:])
    with cut(machines[0], [clients, *machines[1:]]):
        for partition in range(3):
            headwater("produce", "orders", "-p", str(partition), "-b", others, stdin="during the outage\n")
        read = headwater("consume", "orders", "-b", others, "-X", "client.rack=site-0").stdout
        assert (read.count(VALUE.encode()), read.count(b"during the outage")) == (RECORDS, 3)
    cluster.until_in_sync()
