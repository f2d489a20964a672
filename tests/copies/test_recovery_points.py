"""An exactly-once pipeline of confluent-kafka continues after a disaster. The simulation covers faults."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import headwater
import pyarrow as pa
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from headwater import Admin, Broker, copies
from support.apache_kafka import Kafka
from support.server import QUICK_GROUPS
from support.server import headwater as command
from support.waiting import until

INPUTS = 20_000


@pytest.fixture(params=["headwater", pytest.param("kafka", marks=[pytest.mark.slow, pytest.mark.timeout(300)])])
def kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def source(kind: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    if kind == "headwater":
        with Broker(config=QUICK_GROUPS) as broker:
            yield broker.bootstrap_servers
    else:
        kafka = Kafka(tmp_path_factory.mktemp("kafka"), nodes=1)
        yield kafka.start()
        kafka.run("stop")


@pytest.fixture
def target() -> Iterator[str]:
    with Broker(config=QUICK_GROUPS) as broker:
        yield broker.bootstrap_servers


def process(bootstrap: str, batch: int, stop: threading.Event) -> None:
    """Writes one result for each input, from the group's offset on."""
    consumer = Consumer(
        {"bootstrap.servers": bootstrap, "group.id": "g", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    )
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "pipeline"})
    producer.init_transactions()
    consumer.assign([TopicPartition("inputs", 0)])
    position = 0
    while position < INPUTS and not stop.wait(0.02):
        if not (records := consumer.consume(batch, 0.2)):
            continue
        producer.begin_transaction()
        for record in records:
            assert record.error() is None
            producer.produce("results", b"x" * 200, key=record.key())
        position = records[-1].offset() + 1
        producer.send_offsets_to_transaction(
            [TopicPartition("inputs", 0, position)], consumer.consumer_group_metadata()
        )
        producer.commit_transaction()
    consumer.close()


def offset_of_group(bootstrap: str) -> int:
    with Admin(bootstrap) as admin:
        return sum(one.offset for one in admin.list_group_offsets("g").values() if one)


@contextmanager
def pipeline(bootstrap: str) -> Iterator[None]:
    with Admin(bootstrap) as admin:
        admin.create_topic("inputs", partitions=1)
        admin.create_topic("results", partitions=3)
    with headwater.Producer(bootstrap, compression_type="zstd") as producer:
        for number in range(INPUTS):
            producer.produce("inputs", b"", key=str(number))
    # Waits for the group's coordinator. After `assign`, librdkafka does not retry NOT_COORDINATOR (its issue 5586).
    assert offset_of_group(bootstrap) == 0
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        running = pool.submit(process, bootstrap, 10, stop)
        try:
            until(lambda: offset_of_group(bootstrap))
            yield
        finally:
            stop.set()
            running.result()


def repeats(bootstrap: str) -> int:
    """Completes the pipeline, checks that no result is missing, and returns how many are there twice."""
    assert offset_of_group(bootstrap) > 0
    process(bootstrap, INPUTS, threading.Event())
    counts = Counter(pa.table(headwater.scan("results", bootstrap, value_format="bytes"))["key"].to_pylist())
    assert len(counts) == INPUTS
    return counts.total() - INPUTS


@pytest.mark.long
def test_a_forced_promotion_of_a_throttled_mirror(kind: str, source: str, target: str) -> None:
    def is_beyond_a_point() -> bool:
        status = copies.mirror_status("*", target).get("results")
        return bool(status and status.recovery_point and status.recovery_point.beyond)

    with pipeline(source), headwater.copies.Mirror("*", target, source=source, groups="*", throttle="50KB"):
        until(is_beyond_a_point)
    assert (b", exact" in command("mirror", "status", "-b", target).stdout) == (kind == "headwater")
    if kind == "headwater":
        with pytest.raises(headwater.errors.BrokerError, match=r"""beyond=['"]discard.*beyond=['"]keep"""):
            copies.promote("*", target, force=True)
        result = command("mirror", "promote", "*", "--force", "--beyond", "discard", "-b", target)
        assert b"were discarded" in result.stderr
        assert repeats(target) == 0
    else:
        assert "may repeat results" in str(copies.promote("*", target, force=True).warnings)
        repeats(target)


def test_a_restore_to_a_time(kind: str, source: str, target: str, tmp_path: Path) -> None:
    with pipeline(source):
        headwater.copies.backup(source, tmp_path)
        offset = offset_of_group(source)
        until(lambda: offset_of_group(source) > offset + 20)
        moment = datetime.now(UTC)
        headwater.copies.backup(source, tmp_path)
    warnings = str(headwater.copies.restore(tmp_path, target, topics="*", at=moment).warnings)
    assert ("may repeat" in warnings) == (kind == "kafka")
    assert repeats(target) == 0 or kind == "kafka"
