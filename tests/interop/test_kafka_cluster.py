"""The clients of Headwater survive failures of a cluster of Apache Kafka."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cluster import until
from headwater import Admin, BrokerError, Consumer
from load import PARTITIONS, headwater_producer, under_load
from server import free_port

KAFKA_SH = Path(__file__).parents[1] / "kafka" / "kafka.sh"
NODES = 3


class Kafka:
    """Three nodes of Apache Kafka with node ids from 1."""

    def __init__(self, data: Path) -> None:
        self.data = data
        first_port = str(free_port(10 * NODES))
        self.env = os.environ | {"KAFKA_DATA": str(data), "KAFKA_PORT": first_port, "KAFKA_QUICK": "1"}

    def run(self, *arguments: str) -> str:
        return subprocess.run(
            [KAFKA_SH, *arguments], env=self.env, stdout=subprocess.PIPE, text=True, check=True
        ).stdout

    def start(self) -> str:
        """Starts all stopped nodes and returns the addresses."""
        return self.run("start", str(NODES)).split()[-1]

    def kill(self, node_id: int) -> None:
        os.kill(int((self.data / f"node{node_id}" / "pid").read_text()), signal.SIGKILL)


@pytest.fixture
def kafka(tmp_path: Path) -> Iterator[Kafka]:
    kafka = Kafka(tmp_path / "kafka")
    yield kafka
    kafka.run("stop")


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_a_leader_is_killed(kafka: Kafka, fresh: Callable[[str], str]) -> None:
    bootstrap, topic = kafka.start(), fresh("numbers")
    admin = Admin(bootstrap)
    admin.create_topic(topic, partitions=PARTITIONS, replication_factor=NODES, config={"min.insync.replicas": 2})

    def are_in_sync() -> bool:
        try:
            return all(len(partition.isr) == NODES for partition in admin.describe_topic(topic).partitions)
        except BrokerError:
            # The node that answers may not know the new topic yet.
            return False

    until(are_in_sync, "replicas are not in sync")
    seen: list[bytes | None] = []
    with Consumer(bootstrap, topic, group_id=topic, auto_offset_reset="earliest") as consumer:

        def read_until(count: int) -> None:
            until(lambda: seen.extend(r.value for r in consumer.poll(timeout=0.2)) or len(seen) >= count, "no records")

        with under_load(bootstrap, topic, [headwater_producer]) as loads:
            read_until(100)
            leader = admin.describe_topic(topic).partitions[0].leader
            assert leader is not None
            kafka.kill(leader)
            loads.until_progress()
            read_until(len(seen) + 100)
            kafka.start()
            until(are_in_sync, "the killed node does not return")
            loads.until_progress()
        read_until(loads.all[0].sent)
    assert len(seen) == len(set(seen)) == loads.all[0].sent
