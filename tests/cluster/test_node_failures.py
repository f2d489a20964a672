"""A cluster of three nodes loses no acknowledged record when nodes fail, and its clients see no errors."""

from __future__ import annotations

import json
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from support.cluster import Cluster, Machine
from support.java import java
from support.load import PARTITIONS, Loads, headwater_producer, under_load
from support.server import HEADWATER, Server, free_port, headwater
from support.waiting import SECONDS_MAX, until

SESSION_TIMEOUT = "broker.session.timeout.ms=3000"
# A library that sets the wall clock of a process 10 minutes ahead.
CLOCK_AHEAD = """
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
  int result = syscall(SYS_clock_gettime, clock, now);
  if (result == 0 && clock == CLOCK_REALTIME) now->tv_sec += 600;
  return result;
}
"""


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster for one test. Afterwards its replicas must be equal."""
    with Cluster(tmp_path_factory.mktemp("cluster"), SESSION_TIMEOUT) as cluster:
        yield cluster
        cluster.stop_and_compare()


@pytest.fixture
def loads(cluster: Cluster) -> Iterator[Loads]:
    """Producers that write during the test. Afterwards all acknowledged records must exist."""
    cluster.create_topic("numbers", PARTITIONS)
    with under_load(cluster.bootstrap, "numbers") as loads:
        yield loads


def test_a_leader_is_killed(cluster: Cluster, loads: Loads) -> None:
    leader = cluster.leader("numbers", 0)
    leader.kill()
    loads.until_progress()
    leader.start()
    cluster.until_in_sync()


@pytest.mark.slow
def test_a_leader_returns_with_a_wiped_disk(cluster: Cluster, loads: Loads) -> None:
    leader = cluster.leader("numbers", 0)
    node_id = cluster.node_id(cluster.admin.list_topics(timeout=SECONDS_MAX), leader)
    leader.kill()
    cluster.until_fenced(leader)
    shutil.rmtree(leader.data)
    leader.start()
    cluster.until_in_sync()
    assert cluster.node_id(cluster.admin.list_topics(timeout=SECONDS_MAX), leader) == node_id
    loads.until_progress()


@pytest.mark.slow
def test_all_nodes_are_killed_at_once(cluster: Cluster, loads: Loads) -> None:
    cluster.kill()
    cluster.start()
    loads.until_progress()
    cluster.until_in_sync()


@pytest.mark.slow
def test_nodes_are_restarted_one_after_the_other(cluster: Cluster, loads: Loads) -> None:
    for node in cluster.nodes:
        assert node.stop() == 0
        node.start()
        cluster.until_in_sync()
    loads.until_progress()


@pytest.mark.slow
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_node_is_paused_for_longer_than_its_session(cluster: Cluster, loads: Loads, role: str) -> None:
    leader = cluster.leader("numbers", 0)
    node = leader if role == "leader" else next(node for node in cluster.nodes if node is not leader)
    node.pause()
    try:
        cluster.until_fenced(node)
    finally:
        node.resume()
    loads.until_progress()
    cluster.until_in_sync()


@pytest.mark.slow
@pytest.mark.unix("SIGSTOP")
def test_a_pause_of_all_nodes_fences_none(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.create_topic("numbers", PARTITIONS)
        with under_load(cluster.bootstrap, "numbers", [headwater_producer]) as loads:
            for node in cluster.nodes:
                node.pause()
            # Longer than a session.
            time.sleep(12)
            for node in cluster.nodes:
                node.resume()
            loads.until_progress()
        assert "broker fenced" not in cluster.log_text()


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_replicas_move_while_records_are_written(cluster: Cluster, loads: Loads, tmp_path: Path) -> None:
    metadata = cluster.metadata()
    assert metadata is not None
    leaders = [metadata.topics["numbers"].partitions[partition].leader for partition in range(PARTITIONS)]
    nodes = sorted(metadata.brokers)
    # Each partition moves to another node, and then gets all its replicas again.
    reassign(cluster, tmp_path, [[nodes[nodes.index(leader) - 1]] for leader in leaders])
    loads.until_progress()
    reassign(cluster, tmp_path, [nodes] * PARTITIONS)
    loads.until_progress()
    cluster.until_in_sync()


def reassign(cluster: Cluster, directory: Path, replicas: list[list[int]]) -> None:
    """Changes the replicas of each partition of "numbers" with Apache Kafka's tool."""
    partitions = [{"topic": "numbers", "partition": index, "replicas": ids} for index, ids in enumerate(replicas)]
    plan = directory / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
    command = ["org.apache.kafka.tools.reassign.ReassignPartitionsCommand", "--bootstrap-server", cluster.bootstrap]
    assert "Successfully started" in java(*command, "--reassignment-json-file", str(plan), "--execute")

    def is_complete() -> bool:
        return java(*command, "--reassignment-json-file", str(plan), "--verify").count("is completed") == PARTITIONS

    until(is_complete, f"the replicas have not moved; {cluster.log_text()}")


@pytest.mark.slow
def test_a_topic_created_while_a_node_is_down_gets_all_replicas(cluster: Cluster) -> None:
    cluster.until_in_sync()
    node = cluster.nodes[0]
    node.kill()
    cluster.until_fenced(node)
    cluster.admin.create_topics([NewTopic("early", num_partitions=1)])["early"].result()
    node.start()
    metadata = cluster.metadata()
    cluster.admin.delete_topics(["early"])["early"].result()
    assert metadata is not None
    assert len(metadata.topics["early"].partitions[0].replicas) == len(cluster.nodes)


@pytest.mark.long
def test_a_group_keeps_its_offsets_when_its_coordinator_is_killed(cluster: Cluster) -> None:
    cluster.create_topic("grouped", PARTITIONS)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(30):
        producer.produce("grouped", str(number), partition=number % PARTITIONS)
    producer.flush()

    settings = {
        "bootstrap.servers": cluster.bootstrap,
        "group.id": "readers",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "log_level": 0,
    }
    partitions = [TopicPartition("grouped", partition) for partition in range(PARTITIONS)]
    consumer = Consumer(settings)
    consumer.subscribe(["grouped"])
    seen = read(consumer, 30)
    consumer.commit(asynchronous=False)
    killed = cluster.coordinator("__consumer_offsets", "readers")
    killed.kill()

    # The same member continues with the offsets from the new coordinator.
    for number in range(30, 60):
        producer.produce("grouped", str(number), partition=number % PARTITIONS)
    producer.flush()
    seen += read(consumer, 30)
    assert sorted(map(int, seen)) == list(range(60))
    assert [p.offset for p in consumer.committed(partitions, timeout=SECONDS_MAX)] == [10] * PARTITIONS
    consumer.commit(asynchronous=False)
    consumer.close()
    killed.start()
    cluster.until_in_sync()
    again = Consumer(settings)
    assert [p.offset for p in again.committed(partitions, timeout=SECONDS_MAX)] == [20] * PARTITIONS
    again.close()


def read(consumer: Consumer, count: int) -> list[bytes]:
    values: list[bytes] = []

    def has_all() -> bool:
        for message in consumer.consume(count - len(values), timeout=0.2):
            assert message.error() is None, message.error()
            values.append(message.value())
        return len(values) == count

    until(has_all, f"{count} records are missing")
    return values


@pytest.mark.long
def test_transactions_survive_their_coordinator(cluster: Cluster) -> None:
    cluster.create_topic("transactions", PARTITIONS)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "survivor", "log_level": 0})
    producer.init_transactions(SECONDS_MAX)
    expected = []
    for number, is_committed in enumerate([True, False]):
        producer.begin_transaction()
        values = [f"{number} {partition}".encode() for partition in range(PARTITIONS)]
        for partition, value in enumerate(values):
            producer.produce("transactions", value, partition=partition)
        producer.flush()
        killed = cluster.coordinator("__transaction_state", "survivor")
        killed.kill()
        if is_committed:
            producer.commit_transaction(SECONDS_MAX)
            expected += values
        else:
            producer.abort_transaction(SECONDS_MAX)
        killed.start()
        cluster.until_in_sync()
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition("transactions", partition, 0) for partition in range(PARTITIONS)])
    assert sorted(read(consumer, len(expected))) == sorted(expected)
    consumer.close()


def start_node(data: Path, address: str, join: str, *config: str) -> subprocess.Popen[str]:
    command = [*HEADWATER, "start", "--data", str(data), "--listen", address, "--join", join]
    for entry in config:
        command += ["-c", entry]
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)


@pytest.mark.long
def test_a_node_id_in_use_is_rejected(cluster: Cluster, tmp_path: Path) -> None:
    node = start_node(tmp_path, f"127.0.0.1:{free_port()}", cluster.bootstrap, "node.id=1")
    _, error = node.communicate(timeout=SECONDS_MAX)
    assert node.returncode == 1
    assert re.search(r"^error: .*node id 1 belongs to a running node at 127\.0\.0\.1:\d+", error, re.M), error


@pytest.mark.long
def test_an_unreachable_advertised_address_is_rejected(cluster: Cluster, tmp_path: Path) -> None:
    node = start_node(tmp_path, "127.0.0.1:0", cluster.bootstrap, "advertised.listeners=PLAINTEXT://127.0.0.1:1")
    _, error = node.communicate(timeout=SECONDS_MAX)
    assert node.returncode == 1
    assert re.search(r"^error: .*cannot reach this node at 127\.0\.0\.1:1,.*`--advertise`", error, re.M), error


def test_a_directory_of_a_newer_version_is_rejected_and_unchanged(tmp_path: Path) -> None:
    def files() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file() and path.name != ".lock"}

    with Server(tmp_path):
        pass
    properties = tmp_path / "meta.properties"
    properties.write_text(properties.read_text().replace("version=1", "version=2"))
    before = files()
    done = headwater("start", "--data", str(tmp_path), "--listen", "127.0.0.1:0", check=False)
    assert done.returncode == 1
    assert re.search(rb"^error: .*meta\.properties.*version 2", done.stderr, re.M), done.stderr
    assert files() == before


def test_an_unreachable_node_is_logged_once(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.create_topic("numbers", PARTITIONS)
        leader = cluster.quorum_leader()
        node_id = cluster.node_id(cluster.admin.list_topics(timeout=SECONDS_MAX), leader)
        for node in cluster.nodes:
            node.log.clear()
        leader.kill()
        # Both other nodes retry many times during the election.
        cluster.until_fenced(leader)
    pattern = rf"node is unreachable, retrying.*node {node_id}\b"
    counts = [len(re.findall(pattern, node.log_text())) for node in cluster.nodes if node is not leader]
    assert counts == [1, 1], cluster.log_text()


def test_nodes_of_a_new_cluster_need_the_same_list(tmp_path: Path) -> None:
    one, two, three = sorted(f"127.0.0.1:{free_port()}" for _ in range(3))
    nodes = [
        start_node(tmp_path / "one", one, f"{one},{two}"),
        start_node(tmp_path / "two", two, f"{one},{two},{three}"),
    ]
    # The first node that detects the difference exits; the other may keep waiting.
    until(lambda: any(node.poll() is not None for node in nodes), "no node has detected that the lists differ")
    ended = next(node for node in nodes if node.poll() is not None)
    for node in nodes:
        if node is not ended:
            node.kill()
    errors = [node.communicate()[1] for node in nodes]
    error = errors[nodes.index(ended)]
    assert ended.returncode == 1
    assert "need the same list of addresses" in error
    assert f"{one},{two}" in error
    assert f"{one},{two},{three}" in error


@pytest.mark.long
def test_a_new_cluster_waits_for_every_address(tmp_path: Path) -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", free_port()))
        silent.listen()
        missing = f"127.0.0.1:{silent.getsockname()[1]}"
        own = f"127.0.0.1:{free_port()}"
        node = start_node(tmp_path, own, f"{own},{missing}")
        try:
            assert node.stderr is not None
            # Skip warnings of the Python interpreter.
            assert any(
                "waiting for other nodes" in line and f"missing={missing}" in line
                for line in iter(node.stderr.readline, "")
            )
            assert node.poll() is None
        finally:
            node.terminate()
            node.communicate(timeout=SECONDS_MAX)


@pytest.mark.long
def test_a_directory_of_another_cluster_does_not_join(cluster: Cluster, tmp_path: Path) -> None:
    with Server(tmp_path):
        pass
    node = Server(tmp_path, join=cluster.bootstrap)
    try:
        node.start()
    except AssertionError:
        # The node may fail to start.
        pass
    finally:
        node.stop()
    assert "move the directory of that one aside and start it with `--join`" in node.log_text()


@pytest.mark.long
def test_all_nodes_stop_at_once(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.create_topic("numbers", PARTITIONS)
        cluster.stop()
        cluster.start()
        cluster.until_in_sync()
        # A node that misses the result of the election waits for 15 seconds, until its first command has timed out.
        assert not re.search(r"waited_s=(1[2-9]|[2-9]\d)", cluster.log_text())


@pytest.mark.linux("LD_PRELOAD")
def test_a_wrong_clock_is_reported(tmp_path: Path) -> None:
    library = tmp_path / "clock_ahead.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-x", "c", "-o", library, "-"], input=CLOCK_AHEAD, text=True, check=True)
    wrong = Machine(run_with=("env", f"LD_PRELOAD={library}"))
    with Cluster(tmp_path, machines=[wrong, Machine(), Machine()]) as cluster:
        until(lambda: "the clock is 10 minutes ahead" in cluster.log_text(), "the difference is not reported")
