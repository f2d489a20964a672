"""The clients of Headwater survive failures of a cluster of Apache Kafka."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from headwater import Admin, Consumer
from headwater.errors import BrokerError
from support.apache_kafka import Kafka
from support.load import PARTITIONS, headwater_producer, under_load
from support.status import DEGRADED, HEALTHY, UNAVAILABLE, until_status
from support.waiting import until

NODES = 3


@pytest.fixture
def kafka(tmp_path: Path) -> Iterator[Kafka]:
    kafka = Kafka(tmp_path / "kafka", NODES)
    yield kafka
    kafka.run("stop")


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_a_leader_is_killed(kafka: Kafka, fresh: Callable[[str], str]) -> None:
    bootstrap = kafka.start()
    topic = fresh("numbers")
    admin = Admin(bootstrap)
    admin.create_topic(topic, partitions=PARTITIONS, replication_factor=NODES, topic_config={"min.insync.replicas": 2})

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


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_cluster_status_follows_failures(kafka: Kafka) -> None:
    bootstrap = kafka.start()
    Admin(bootstrap).create_topic("numbers", partitions=3, replication_factor=NODES)
    assert "leader" in until_status(bootstrap, HEALTHY, "healthy: 3 nodes, 3 partitions")
    kafka.kill(1)
    until_status(bootstrap, DEGRADED, "degraded: node 1 is unreachable")
    kafka.kill(2)
    until_status(bootstrap, UNAVAILABLE, "unavailable: the metadata quorum has no leader")
