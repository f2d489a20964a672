"""A read-process-write job with confluent-kafka continues through failures, and copies each record exactly once."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import headwater
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from support.cluster import Cluster
from support.waiting import SECONDS_MAX, until

PARTITIONS = 3
NAME = "copier"
# Without the workarounds for librdkafka, the job hangs after one kill in four.
KILLS = 10


class Job:
    """The job, and a producer that feeds it."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.written = self.copied = self.transactions = 0
        self._input_ends = threading.Event()
        program = Path(__file__).with_name("copy_once.py")
        command = [sys.executable, program, cluster.bootstrap, "source", "target", NAME]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self._threads = [threading.Thread(target=work) for work in (self._feed, self._count)]
        for thread in self._threads:
            thread.start()

    def _feed(self) -> None:
        with headwater.Producer(self.cluster.bootstrap) as producer:
            while not self._input_ends.wait(0.05):
                producer.produce("source", str(self.written), partition=self.written % PARTITIONS)
                self.written += 1

    def _count(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.copied += int(line)
            self.transactions += 1

    def until_progress(self) -> None:
        target = self.transactions + 3
        until(lambda: self.transactions >= target or self.process.poll() is not None, "the job hangs")
        assert self.process.poll() is None, "the job has failed"

    def close(self) -> None:
        self._input_ends.set()
        self.process.kill()
        self.process.wait()
        for thread in self._threads:
            thread.join()

    def check(self) -> None:
        """Checks that the target has each record once, in order."""
        self._input_ends.set()
        self._threads[0].join()
        until(lambda: self.copied >= self.written, "the job does not catch up")
        found: list[headwater.Record] = []
        with headwater.Consumer(
            self.cluster.bootstrap, "target", isolation_level="read_committed", auto_offset_reset="earliest"
        ) as consumer:
            until(lambda: found.extend(consumer.poll(timeout=0.2)) or len(found) >= self.copied, "records are missing")
        for partition in range(PARTITIONS):
            numbers = [int(record.value) for record in found if record.partition == partition]
            assert numbers == list(range(partition, self.written, PARTITIONS))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path) as cluster:
        cluster.create_topic("source", PARTITIONS)
        cluster.create_topic("target", PARTITIONS)
        yield cluster
        cluster.stop_and_compare()


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_coordinator_of_the_group_is_killed_and_leaders_are_paused(cluster: Cluster) -> None:
    with closing(Job(cluster)) as job:
        job.until_progress()
        for _ in range(KILLS):
            cluster.until_in_sync()
            coordinator = cluster.coordinator("__consumer_offsets", NAME)
            coordinator.kill()
            job.until_progress()
            coordinator.start()
        for topic, partition in [("source", 0), ("target", 1)]:
            cluster.until_in_sync()
            leader = cluster.leader(topic, partition)
            leader.pause()
            try:
                cluster.until_fenced(leader)
            finally:
                leader.resume()
            job.until_progress()
        job.check()


@pytest.mark.slow
def test_the_coordinator_of_the_group_leaves_the_metadata_of_an_idle_producer(cluster: Cluster) -> None:
    common = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
    producer = Producer(common | {"transactional.id": NAME})
    producer.init_transactions(SECONDS_MAX)
    consumer = Consumer(common | {"group.id": NAME})
    group = consumer.consumer_group_metadata()
    consumer.close()

    def commit(offset: int) -> None:
        producer.begin_transaction()
        producer.produce("target", b"copy")
        producer.send_offsets_to_transaction([TopicPartition("source", 0, offset)], group)
        producer.commit_transaction()

    commit(1)
    cluster.until_in_sync()
    coordinator = cluster.coordinator("__consumer_offsets", NAME)
    coordinator.stop()
    # The coordinator of the transaction only helps a producer once it knows that a broker has left.
    admins = [AdminClient(common | {"bootstrap.servers": n.listen}) for n in cluster.nodes if n is not coordinator]
    clients = [*admins, producer]
    until(
        lambda: all(len(client.list_topics(timeout=SECONDS_MAX).brokers) == 2 for client in clients),
        "the broker stays listed",
    )
    commit_later = threading.Thread(target=commit, args=[2], daemon=True)
    commit_later.start()
    commit_later.join(SECONDS_MAX)
    assert not commit_later.is_alive(), "the producer hangs"
    with headwater.Admin(cluster.bootstrap) as admin:
        assert [found.offset for found in admin.list_group_offsets(NAME).values() if found] == [2]
