"""Copies from Apache Kafka, checked with other clients."""

from __future__ import annotations

import os
import random
import struct
import subprocess
import time
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import headwater
import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from headwater import Admin, Broker, copies
from headwater.types import Acl, OffsetAndMetadata
from support.apache_kafka import Kafka
from support.cluster import Cluster
from support.programs import consumer_command, running
from support.secured_kafka import PASSWORD, kafka_with_acls
from support.server import HEADWATER, QUICK_GROUPS
from support.server import headwater as command
from support.snippets import ROOT, run_page
from support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

COMPACTED = {"cleanup.policy": "compact", "segment.ms": 200, "min.cleanable.dirty.ratio": 0}
SETTINGS = [f"{name}={value}" for name, value in QUICK_GROUPS.items()] + ["log.cleaner.backoff.ms=200"]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kafka]:
    kafka = Kafka(tmp_path_factory.mktemp("kafka"), nodes=1)
    kafka.env["KAFKA_SETTINGS"] = "\n".join(SETTINGS)
    yield kafka
    kafka.run("stop")


@pytest.fixture(scope="module")
def kafka(node: Kafka) -> str:
    return node.start()


@pytest.fixture
def target() -> Iterator[str]:
    with Broker(config=QUICK_GROUPS) as broker:
        yield broker.bootstrap_servers


def write(bootstrap: str, topic: str, count: int, **settings: Any) -> None:
    """Writes one batch."""
    with headwater.Producer(bootstrap, linger_ms=10_000, **settings) as producer:
        for number in range(count):
            producer.produce(topic, "value", key=str(number))


def read(bootstrap: str, topic: str, partition: int = 0, isolation: str = "read_committed") -> list[tuple[Any, ...]]:
    config = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    consumer = Consumer({"bootstrap.servers": bootstrap, "isolation.level": isolation, "check.crcs": True, **config})
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
    records = []
    while not (one := consumer.poll(120)).error():
        records.append((one.offset(), one.key(), one.value(), one.timestamp(), one.headers()))
    assert one.error().code() == KafkaError._PARTITION_EOF
    consumer.close()
    return records


def test_the_guide(kafka: str, target: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    run_page(ROOT / "docs/guides/move-from-kafka.md", target, second=kafka)


def test_rejected_settings_are_reported_and_kafka_is_no_target(kafka: str, target: str) -> None:
    config = {"remote.log.copy.disable": True, "local.retention.ms": 10**6, "retention.ms": 10**10}
    Admin(kafka).create_topic("settings", topic_config=config)
    write(kafka, "settings", 1)
    warnings = str(headwater.copies.clone("settings", target, source=kafka).warnings)
    copied = Admin(target).describe_topic_config("settings")
    for name, value in config.items():
        assert (name in warnings) != (name in copied and copied[name].value == str(value).lower())
    with pytest.raises(headwater.errors.MisuseError, match="swapped"):
        headwater.copies.clone("settings", kafka, source=target)


def test_a_queue_that_is_done_is_not_delivered_again(kafka: str, target: str) -> None:
    write(kafka, "done", 300)
    with headwater.ShareConsumer(kafka, "done", group="done") as worker:
        for record in worker.poll(max_records=300, timeout=120):
            worker.accept(record)
    until(lambda: Admin(kafka).lag("done").total == 0, "no lag")
    headwater.copies.clone("done", target, source=kafka, groups="done")
    assert [one.offset for one in Admin(target).list_group_offsets("done").values() if one] == [300]


def test_a_planned_promotion_waits_for_producers_and_transactions(kafka: str, target: str) -> None:
    write(kafka, "busy", 1)
    with headwater.copies.Mirror("busy", target, source=kafka) as mirror, ThreadPoolExecutor() as pool:
        mirror.catch_up()
        promotion = pool.submit(copies.promote, "busy", target, source=kafka)
        until(lambda: write(kafka, "busy", 1) or promotion.done())
        assert "still receives records" in str(promotion.exception())
        with headwater.Producer(kafka, transactional_id="busy") as producer, producer.transaction():
            producer.produce("busy", "open")
            producer.flush()
            with pytest.raises(headwater.errors.BrokerError, match="busy-0 has an open transaction"):
                copies.promote("busy", target, source=kafka)
        assert mirror.catch_up().state == "running"


def test_lost_records_tombstones_and_topics_stop_the_copy(kafka: str, target: str) -> None:
    admin = Admin(kafka)
    admin.create_topic("lost-tombstone", topic_config=COMPACTED | {"delete.retention.ms": 100})
    for topic in ("lost-tombstone", "lost-records", "lost-topic"):
        write(kafka, topic, 2)
    headwater.copies.Mirror("lost-*", target, source=kafka).catch_up()
    with headwater.Producer(kafka) as producer:
        producer.produce("lost-tombstone", None, key="1")
    until(lambda: write(kafka, "lost-tombstone", 1) or read(kafka, "lost-tombstone")[0][0] > 2)
    write(kafka, "lost-records", 5)
    admin.delete_records({("lost-records", 0): 4})
    for topic, message in {"lost-tombstone": "removed tombstones", "lost-records": "removed offsets 2 to 3"}.items():
        with pytest.raises(headwater.errors.OffsetError, match=message):
            headwater.copies.Mirror(topic, target, source=kafka).catch_up()
    with headwater.copies.Mirror("lost-*", target, source=kafka, on_data_loss="warn") as mirror:
        # The expired tombstone has also removed the last copied record, which looks like a rollback.
        rollback, *gaps = sorted(mirror.catch_up().warnings, key=lambda warning: "rolled back" not in warning)
        assert "a tombstone that has expired" in rollback
        assert len(gaps) == 2
        assert read(target, "lost-records") == read(kafka, "lost-records")
        admin.delete_topics("lost-topic")
        write(kafka, "lost-topic", 9)
        until(lambda: "lost-topic-0: the source topic was" in str(mirror.progress.stopped))
    assert len(read(target, "lost-topic")) == 2


def old_message(offset: int) -> bytes:
    body = struct.pack(">bbqii", 1, 0, int(time.time() * 1000), -1, 3) + b"old"
    return struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body


def test_logs_that_changed_during_a_restart(node: Kafka, kafka: str, target: str) -> None:
    def segment(topic: str, offset: int = 0) -> Path:
        return node.data / f"node1/logs/{topic}-0/{offset:020}.log"

    for topic in ("truncated", "truncated", "gap", "old", "moved"):
        write(kafka, topic, 3)
    headwater.copies.Mirror("truncated", target, source=kafka).catch_up()
    node.kill(1)
    os.truncate(segment("truncated"), segment("truncated").stat().st_size // 2)
    # KAFKA-17076: compaction has removed the last batch.
    segment("gap", 10).touch()
    segment("old").write_bytes(b"".join(map(old_message, range(3))))
    node.start()
    for topic in ("truncated", "truncated", "old", "moved"):
        write(kafka, topic, 3)

    with pytest.raises(headwater.errors.OffsetError, match=r"truncated-0: the source was truncated.* offsets 3 to 5"):
        headwater.copies.Mirror("truncated", target, source=kafka).catch_up()

    for end in (10, 11):
        assert headwater.copies.Mirror("gap", target, source=kafka).catch_up().topics[0].partitions[0].end == end
        write(kafka, "gap", 1)

    with pytest.raises(headwater.errors.OffsetError, match=r"old-0: cannot read offsets 0 to 2: .* Kafka 0\.11"):
        headwater.copies.clone("old", target, source=kafka)
    headwater.copies.clone("old", target, source=kafka, on_data_loss="warn")
    assert read(target, "old") == read(kafka, "old")[3:]

    # KIP-1279: with a committed epoch above the target's, a Java consumer refreshes its metadata forever.
    Admin(kafka).alter_group_offsets("moved", {("moved", 0): OffsetAndMetadata(4, leader_epoch=70, metadata="kept")})
    headwater.copies.clone("moved", target, source=kafka, groups="moved")
    assert list(Admin(target).list_group_offsets("moved").values()) == [OffsetAndMetadata(4, metadata="kept")]
    write(target, "moved", 1)
    offsets: list[int] = []
    with running(consumer_command("java", target, "moved", "moved"), lambda _, offset, __: offsets.append(offset)):
        until(lambda: 7 in offsets)
    assert offsets == [4, 5, 7]


def test_a_secured_source_and_a_secured_target_have_separate_logins(tmp_path: Path) -> None:
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.password": PASSWORD}
    with kafka_with_acls(tmp_path) as kafka, Broker(secure=True) as target:
        admin = Admin(kafka, config=login, sasl_username="admin")
        admin.set_scram_credentials("reader", PASSWORD)
        admin.create_acls(Acl("reader", "read", "topic", "orders"))
        for topic in ("orders", "secret"):
            write(kafka, topic, 3, config=login, sasl_username="admin")
        file = tmp_path / "source.properties"
        settings = login | {"sasl.username": "reader", "bootstrap.servers": kafka}
        file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        own = [f"-X{name}={value}" for name, value in target.client_settings().items()]
        done = command("clone", "*", "-g", "g", "--source-config-file", str(file), "-b", target.bootstrap_servers, *own)
        for expected in ("DescribeConfigs", "Describe on the group", "schemas are not copied", "copied 3 records"):
            assert expected in done.stderr.decode()


def write_transactions(producers: list[Producer], chance: random.Random) -> None:
    for producer in producers:
        producer.begin_transaction()
    for producer in producers * 2:
        for topic in ("killed-log", "killed-table") * 20:
            value = chance.choice([None, *[chance.randbytes(50)] * 4])
            producer.produce(topic, value, str(chance.randrange(300)), headers=[("a", None)])
        assert producer.flush(120) == 0
    for producer in producers:
        chance.choice([producer.commit_transaction, producer.abort_transaction])()


def test_random_kills_of_copiers_and_nodes_leave_an_exact_copy(kafka: str, tmp_path: Path) -> None:
    chance = random.Random(1)
    Admin(kafka).create_topic("killed-log", partitions=3)
    Admin(kafka).create_topic("killed-table", partitions=3, topic_config=COMPACTED)
    producers = [
        Producer({"bootstrap.servers": kafka, "transactional.id": codec, "compression.type": codec})
        for codec in ("lz4", "zstd")
    ]
    for producer in producers:
        producer.init_transactions()
    with Cluster(tmp_path, "log.cleaner.backoff.ms=1000") as cluster:
        target = cluster.bootstrap

        def copied() -> int:
            return sum(one.end or 0 for topic in copies.mirror_status("*", target).values() for one in topic.partitions)

        for _ in range(8):
            before = copied()
            with subprocess.Popen([*HEADWATER, "mirror", "killed-*", "--source", kafka, "-b", target]) as copier:
                try:
                    while copied() <= before and copier.poll() is None:
                        write_transactions(producers, chance)
                    if chance.random() < 0.5:
                        chance.choice(cluster.nodes).kill()
                    write_transactions(producers, chance)
                    assert copier.poll() is None
                finally:
                    copier.kill()
            cluster.start()
        # Kafka may compact the last record that was copied while no copier runs. Nothing else may be reported.
        for warning in copies.promote("killed-*", target, source=kafka, observe=1).warnings:
            assert warning.startswith("`killed-table` lacks the last record that was read; assuming that compaction")
        for partition in range(3):
            for isolation in ("read_committed", "read_uncommitted"):
                assert read(target, "killed-log", partition, isolation) == read(
                    kafka, "killed-log", partition, isolation
                )
            # Each side compacts on its own schedule, so only the newest record of each key is in both.
            ours, theirs = ({one[1]: one for one in read(side, "killed-table", partition)} for side in (target, kafka))
            assert ours == theirs != {}
        cluster.until_in_sync()
        cluster.stop_and_compare()


def test_a_range_is_sent_to_kafka_and_back(kafka: str, target: str) -> None:
    def rows(topic, cluster):
        columns = ["partition", "key", "value", "headers", "timestamp"]
        return headwater.scan(topic, cluster, value_format="bytes", columns=columns).to_arrow()

    def interrupt(_):
        raise InterruptedError

    with Admin(target) as admin, headwater.Producer(target) as producer:
        admin.create_topic("day", partitions=3)
        for n in range(20_000):
            value = bytes(300) if n % 9 else None
            producer.produce("day", value, key=n, headers=[("n", b"1")], partition=n % 3, timestamp=10**12 + n)
    with pytest.raises(headwater.errors.MisuseError, match="would delete records from 2001"):
        headwater.copy("day", kafka, "day", source=target)
    with Admin(kafka) as admin:
        admin.alter_topic_config("day", {"retention.ms": -1})
        until(lambda: admin.describe_topic_config("day")["retention.ms"].value == "-1")
    with pytest.raises(InterruptedError):
        headwater.copy("day", kafka, "day", source=target, progress=interrupt)
    result = headwater.copy("day", kafka, "day", source=target)
    assert 0 < result.earlier_records == 20_000 - result.records
    until(lambda: rows("day", kafka) == rows("day", target))
    assert headwater.copy("day", target, "back", source=kafka).records == 20_000
    assert rows("back", target) == rows("day", target)
