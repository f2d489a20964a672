"""Clients with default settings keep producing and consuming when a leader is killed.

The only changes to the defaults: producers choose the partition of each record, and new groups start at the first
record. What the defaults guarantee depends on the producer:

- kafka-python, the Java client, franz-go and Headwater are idempotent: each record is written once, in order.
- confluent-kafka and kcat use `acks=all`: no record is lost, but retries can duplicate and reorder records.
- aiokafka and sarama use `acks=1`: records that only the killed leader had are lost. sarama also drops records if the
  election takes longer than its retries. Both must continue by themselves, and lose nothing afterwards.

All consumers must read every record and commit their offsets to the new coordinator.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import headwater
import pytest
from support.cluster import Cluster
from support.load import (
    PARTITIONS,
    Position,
    aiokafka,
    check_acknowledged,
    confluent,
    headwater_producer,
    kafka_python,
    producing,
    read_all,
    under_load,
)
from support.programs import consumer_command, franz_go, java, kcat, running, sarama
from support.server import Server
from support.waiting import until

pytestmark = pytest.mark.external

TOPIC = "numbers"
ACKS_ALL = [kafka_python, java, franz_go, headwater_producer, confluent, kcat]
ACKS_ONE = [aiokafka, sarama]
CONSUMERS = ["kafka_python", "confluent", "aiokafka", "headwater", "kcat", "java", "franz_go", "sarama"]


class Member:
    """The only consumer of a group, whose name is chosen so that `coordinator` coordinates it."""

    def __init__(self, client: str, cluster: Cluster, coordinator: Server, stack: ExitStack) -> None:
        names = (f"{client}-{number}" for number in itertools.count())
        self.group = next(name for name in names if cluster.coordinator("__consumer_offsets", name) is coordinator)
        self.read: set[tuple[Position, bytes]] = set()
        command = consumer_command(client, cluster.bootstrap, TOPIC, self.group)
        self.process = stack.enter_context(running(command, self.add))

    def add(self, partition: int, offset: int, value: bytes) -> None:
        self.read.add(((partition, offset), value))

    def until_read(self, count: int) -> None:
        until(lambda: len(self.read) >= count or self.process.poll() is not None, f"{self.group} misses records")
        assert self.process.poll() is None, f"{self.group} has exited"

    def check(self, cluster: Cluster, records: dict[Position, bytes]) -> None:
        self.until_read(len(records))
        assert self.read == set(records.items()), self.group
        until(lambda: committed_count(cluster, self.group) == len(records), f"{self.group} does not commit")


def committed_count(cluster: Cluster, group: str) -> int:
    # Not with librdkafka's admin client, which fails if the coordinator is still loading.
    with headwater.Admin(cluster.bootstrap) as admin:
        return sum(committed.offset for committed in admin.list_group_offsets(group).values() if committed)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path) as cluster:
        # The first request for a group creates `__consumer_offsets`.
        committed_count(cluster, "unused")
        cluster.create_topic(TOPIC, PARTITIONS)
        yield cluster
        cluster.stop_and_compare()


@pytest.mark.timeout(300)
def test_the_leader_of_a_partition_of_all_groups_and_of_the_quorum_is_killed(cluster: Cluster) -> None:
    leader = cluster.quorum_leader()
    assert leader in [cluster.leader(TOPIC, partition) for partition in range(PARTITIONS)]
    with ExitStack() as stack:
        members = [Member(client, cluster, leader, stack) for client in CONSUMERS]
        with under_load(cluster.bootstrap, TOPIC, ACKS_ALL) as acks_all:
            with producing(cluster.bootstrap, TOPIC, ACKS_ONE) as acks_one:
                for member in members:
                    member.until_read(1)
                leader.kill()
                acks_one.until_progress()
                recovered_at = {load: load.sent for load in acks_one.all}
                acks_one.until_progress()
            # This also commits the last records with `acks=1`.
            acks_all.until_progress()
        records = read_all(cluster.bootstrap, TOPIC, acks_all)
        for load, number in recovered_at.items():
            check_acknowledged(records, load, first=number)
        for member in members:
            member.check(cluster, records)
