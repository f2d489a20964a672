"""Full disks: a cluster continues without the node, `doctor` reports it, and the reserve lets the node free space.

These tests are here because they mount file systems, which needs the namespaces of `tools/scripts/network-tests`.
"""

from __future__ import annotations

import re
import shutil
import sys
from contextlib import closing
from pathlib import Path
from subprocess import PIPE, Popen

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import NewTopic
from headwater import HeadwaterError, Producer
from support.cluster import Cluster
from support.load import PARTITIONS, under_load
from support.machines import run
from support.server import Server, headwater
from support.waiting import until

DISK_BYTES = 64 << 20
RESERVE_BYTES = DISK_BYTES // 8


@pytest.mark.slow
def test_the_disk_of_one_node_is_full(tmp_path: Path) -> None:
    run("ip link set lo up")
    cluster = Cluster(tmp_path, "broker.session.timeout.ms=3000")
    for node in cluster.nodes:
        node.data.mkdir()
        run(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {node.data}")

    def isr_sizes() -> set[int]:
        metadata = cluster.metadata()
        return {len(p.isrs) for p in metadata.topics["numbers"].partitions.values()} if metadata else set()

    with cluster:
        cluster.create_topic("numbers", PARTITIONS)
        with under_load(cluster.bootstrap, "numbers") as loads:
            # This node also leads one partition, and follows in the others.
            node = cluster.quorum_leader()
            filler = node.data / "filler"
            with pytest.raises(OSError, match="No space left"):
                filler.write_bytes(bytes(DISK_BYTES))
            until(lambda: isr_sizes() == {2}, "the node does not leave the ISR")
            # The metadata of this topic does not fit into the last block of the metadata log.
            cluster.admin.create_topics([NewTopic("later", 100)])["later"].result()
            loads.until_progress()
            filler.unlink()
            cluster.until_in_sync()
            loads.until_progress()
        cluster.stop_and_compare()


def commits(consumer: Consumer) -> bool:
    """Returns False while the offsets topic is being created. librdkafka retries a commit only twice."""
    try:
        (committed,) = consumer.commit(offsets=[TopicPartition("events", 0, 1)], asynchronous=False)
    except KafkaException as error:
        if error.args[0].code() != KafkaError.NOT_COORDINATOR:
            raise
        return False
    return committed.error is None


@pytest.mark.parametrize("event", ["nothing", "another program", "a restart"])
def test_a_lower_retention_frees_a_full_disk(tmp_path: Path, event: str) -> None:
    def write(count: int) -> None:
        with Producer(server.bootstrap, retries=0, enable_idempotence=False) as producer:
            for _ in range(count):
                producer.send("events", bytes(200_000)).result(60)

    def fill(name: str) -> None:
        with pytest.raises(OSError, match="No space left"):
            (tmp_path / name).write_bytes(bytes(DISK_BYTES))

    run("ip link set lo up")
    run(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {tmp_path}")
    with Server(tmp_path / "data", "log.flush.offset.checkpoint.interval.ms=200") as server:
        spare = server.data / "headwater-spare-space"
        until(lambda: spare.exists() and spare.stat().st_size == DISK_BYTES // 32, "there is no spare file")
        with pytest.raises(HeadwaterError, match=r"out of disk space .*\nhint: .* lower `retention\.ms`"):
            write(1000)
        assert RESERVE_BYTES / 2 < shutil.disk_usage(tmp_path).free < RESERVE_BYTES
        if event != "nothing":
            fill("first")
        if event == "a restart":
            server.kill()
            fill("second")
            server.start()
        with closing(Consumer({"bootstrap.servers": server.bootstrap, "group.id": "group"})) as consumer:
            until(lambda: commits(consumer), "no commit succeeds")
        headwater("config", "alter", "--topic", "events", "--config", "retention.ms=1", "--bootstrap", server.bootstrap)
        until(lambda: shutil.disk_usage(tmp_path).free > DISK_BYTES / 2, "no space is freed")
        write(10)


@pytest.mark.parametrize("then", ["close", pytest.param("continue", marks=pytest.mark.slow)])
def test_a_large_write_names_the_full_disk(tmp_path: Path, then: str) -> None:
    """Every timeout is longer than that of the test."""
    run("ip link set lo up")
    run(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {tmp_path}")
    filler = tmp_path / "filler"
    filler.write_bytes(bytes(DISK_BYTES * 3 // 4))
    patience = {"max.block.ms": 3_600_000, "delivery.timeout.ms": 3_600_000, "buffer.memory": 4 << 20}
    with Server(tmp_path / "data") as server:
        producer = Producer(server.bootstrap, config=patience)
        with pytest.raises(HeadwaterError, match="out of disk space") as raised:
            producer.produce_many("events", [bytes(100_000)] * 1000)
        assert raised.value.code == "KAFKA_STORAGE_ERROR"
        if then == "close":
            with pytest.raises(HeadwaterError, match="out of disk space"):
                producer.close(timeout="1h")
        else:
            filler.unlink()
            until(lambda: producer.buffered_bytes == 0, "the buffered records are not retried")
            producer.close()


def test_a_write_that_fits_the_buffer_names_the_full_disk_while_it_waits(tmp_path: Path) -> None:
    run("ip link set lo up")
    run(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {tmp_path}")
    filler = tmp_path / "filler"
    program = """
import sys, headwater
producer = headwater.Producer(sys.argv[1], delivery_timeout_ms=3_600_000)
print(producer.send("events", bytes(500_000)).result().offset)
"""
    with Server(tmp_path / "data") as server:
        headwater("topic", "create", "events", "--partitions", "1", "--bootstrap", server.bootstrap)
        filler.write_bytes(bytes(shutil.disk_usage(tmp_path).free - RESERVE_BYTES // 2))
        until(lambda: headwater("cluster", "status", "-b", server.bootstrap, check=False).returncode == 4, "a verdict")
        with Popen([sys.executable, "-c", program, server.bootstrap], stdout=PIPE, stderr=PIPE, text=True) as writer:
            try:
                assert re.search(r"retrying.*out of disk space", writer.stderr.readline())
            finally:
                filler.unlink()
            assert writer.communicate()[0] == "0\n"


@pytest.mark.slow
def test_the_command_names_the_full_disk(tmp_path: Path) -> None:
    run("ip link set lo up")
    run(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {tmp_path}")
    patience = ["-X", "max.block.ms=3600000", "-X", "delivery.timeout.ms=3600000"]
    with Server(tmp_path / "data") as server:
        lines = (b"x" * 10_000 + b"\n") * 15_000
        done = headwater("produce", "events", "-b", server.bootstrap, *patience, stdin=lines, check=False)
    assert done.returncode == 1
    assert re.search(rb"error: .*out of disk space", done.stderr), done.stderr


def test_doctor_reports_a_disk_that_fills_up(tmp_path: Path) -> None:
    def doctor() -> tuple[int, str]:
        done = headwater("doctor", "--bootstrap", server.bootstrap, check=False)
        return done.returncode, done.stdout.decode()

    run("ip link set lo up")
    run(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {tmp_path}")
    with Server(tmp_path / "data", "log.flush.offset.checkpoint.interval.ms=86400000") as server:
        headwater("topic", "create", "events", "--bootstrap", server.bootstrap)
        assert doctor()[0] == 0
        filler = tmp_path / "filler"
        for left, code, state in [(2 << 20, 3, "is almost full"), (0, 4, "is full")]:
            filler.unlink(missing_ok=True)
            filler.write_bytes(bytes(shutil.disk_usage(tmp_path).free - RESERVE_BYTES - left))
            found = doctor()
            assert (found[0], state in found[1]) == (code, True), found
        until(lambda: headwater("cluster", "status", "-b", server.bootstrap, check=False).returncode == 4, "a verdict")
        assert "hint: free some space" in doctor()[1]
        filler.unlink()
        until(lambda: doctor()[0] == 0, doctor)
        headwater("produce", "events", "--bootstrap", server.bootstrap, stdin="again")
