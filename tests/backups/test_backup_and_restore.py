"""Backups and restores with real servers and stores. The copier's simulation has most of the corner cases."""

from __future__ import annotations

import json
import random
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import astuple
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from support.apache_kafka import Kafka
from support.cluster import Cluster
from support.server import HEADWATER, QUICK_GROUPS, Server, headwater_json
from support.server import headwater as command
from support.waiting import until

PARTITIONS = 3
COMPACTED = {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0}


@pytest.fixture
def source() -> Iterator[headwater.Broker]:
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        create(broker, "t")
        yield broker


@pytest.fixture
def target() -> Iterator[headwater.Broker]:
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        yield broker


def create(cluster: Any, topic: str, config: dict[str, Any] | None = None) -> None:
    with headwater.Admin(cluster) as admin:
        admin.create_topic(topic, partitions=PARTITIONS, topic_config=config)


def write(cluster: Any, *topics: str, seed: int = 0, size: int = 100) -> None:
    """Writes three transactions with 30 records for each topic, and aborts the second."""
    generator = random.Random(seed)
    with headwater.Producer(cluster, transactional_id="writer", compression_type="lz4") as producer:
        producer.init_transactions()
        for end in (producer.commit_transaction, producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            for topic in topics * 30:
                value = generator.randbytes(size) if generator.randrange(9) else None
                producer.produce(topic, value, key=str(generator.randrange(40)), headers=[("null", None)])
            producer.flush()
            end()
    with headwater.Admin(cluster) as admin:
        ends: Any = {(topic, partition): "latest" for topic in topics for partition in range(PARTITIONS)}
        until(lambda: admin.list_offsets(ends, isolation_level="read_committed") == admin.list_offsets(ends))


def rows(cluster: Any, topic: str, **options: Any) -> list[dict[str, Any]]:
    prefix = "__" if "value_format" in options else ""
    table = pa.table(headwater.scan(topic, cluster, include_metadata=True, **options)).drop_columns(f"{prefix}topic")
    return table.sort_by([(f"{prefix}partition", "ascending"), (f"{prefix}offset", "ascending")]).to_pylist()


def log(cluster: Any, topic: str = "t") -> list[list[dict[str, Any]]]:
    committed, everything = (rows(cluster, topic, isolation_level=f"read_{prefix}committed") for prefix in ("", "un"))
    assert 0 < len(committed) < len(everything)
    return [committed, everything]


def current(cluster: Any, topic: str) -> dict[bytes, Any]:
    """Returns the last record of each key that is not deleted."""
    return {key: row for key, row in {row["key"]: row for row in rows(cluster, topic)}.items() if row["value"]}


@contextmanager
def running(*arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([*HEADWATER, *arguments], stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


def warnings(restored: headwater.copies.Progress) -> tuple[str, ...]:
    """Returns the warnings without the one for a recovery point that is not exact."""
    return tuple(one for one in restored.warnings if not one.startswith("groups may repeat work"))


def stored_records(location: Path) -> int:
    has_begun = any(location.glob("manifests/*"))
    return sum(topic.records for topic in headwater.copies.describe_backup(location).topics) if has_begun else 0


@pytest.mark.long
def test_rounds_and_an_earlier_time(
    source: headwater.Broker, target: headwater.Broker, store: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = f"{request.getfixturevalue('s3') if store == 's3' else tmp_path}/rounds"
    write(source, "t")
    first = headwater.copies.backup(source, location)
    early = log(source)
    write(source, "t", size=500_000)
    second = headwater.copies.backup(source, location)
    assert (second.topics[0].records, second.warnings) == (180, ())
    assert second.objects >= 3
    assert headwater.copies.describe_backup(location, at=first.manifest) == first
    assert headwater.copies.check_backup(location, full=True) == headwater.copies.BackupCheck((), 0, second)

    assert headwater.copies.restore(location, target).records == 180
    assert log(target) == log(source)
    point = headwater.copies.restore(location, source, topics="t", at=first.time, prefix="early-").recovery_point
    assert point
    assert ((point.time_ms, point.exact), point.records_beyond, point.kept) == (
        astuple(first.recovery_point),
        90,
        False,
    )
    assert log(source, "early-t") == early


@pytest.mark.long
def test_a_secured_cluster_is_restored_without_its_credentials(tmp_path: Path, target: headwater.Broker) -> None:
    def administration(admin: headwater.Admin) -> list[object]:
        settings = admin.describe_broker_config()["message.max.bytes"], admin.describe_topic_config("t")["segment.ms"]
        return [*settings, admin.describe_acls(), admin.describe_client_quotas(), admin.list_group_offsets("a/b")]

    def level(broker: Any, *options: str) -> bytes:
        login = ["-b", broker.bootstrap_servers, "-F", broker.client_config_file]
        return command("schema", "compatibility", *options, *login).stdout

    location = tmp_path / "backup"
    with headwater.Broker(secure=True) as old, headwater.Admin(old) as admin:
        create(old, "t", {"segment.ms": 123456})
        with headwater.Producer(old) as producer:
            for topic, columns in [("other", {"x": [1]}), ("t", {"id": [1]}), ("t", {"id": [2], "city": ["Oslo"]})]:
                producer.send_arrow(topic, pa.table(columns), value_format="avro")
        level(old, "--set", "FULL")
        admin.set_scram_credentials("alice", "alice-secret")
        admin.create_acls([headwater.types.Acl("alice", "read", "topic", "t", "prefixed")])
        admin.alter_client_quotas({"user": "alice", "client-id": None}, {"producer_byte_rate": 5000})
        admin.alter_broker_config({"message.max.bytes": 2_000_000})
        admin.alter_group_offsets("a/b", {("t", 0): headwater.types.OffsetAndMetadata(0, metadata="note")})
        expected = administration(admin)
        records = rows(old, "t", value_format="avro")
        assert headwater.copies.backup(old, location).warnings == ()

        alice = old.client_settings("alice", "alice-secret")
        limited = headwater.copies.backup(str(old.bootstrap_servers), tmp_path / "alice", config=alice)
        assert [(topic.topic, topic.records) for topic in limited.topics] == [("t", 2)]
        assert all(part in str(limited.warnings) for part in ("ACLs", "quotas", "settings of `t`"))
    assert not any(b"alice-secret" in file.read_bytes() for file in tmp_path.rglob("*") if file.is_file())

    with headwater.Broker(secure=True) as new, headwater.Admin(new) as admin:
        headwater.copies.restore(location, new, topics="t", prefix="only-", groups=())
        assert (admin.describe_acls(), admin.list_group_offsets("a/b")) == ([], {})
        (warning,) = warnings(headwater.copies.restore(location, new))
        assert "users are missing: alice" in warning
        assert administration(admin) == expected
        assert rows(new, "t", value_format="avro") == records
        assert b"FULL" in level(new)
        with headwater.Producer(new) as producer:
            producer.send_arrow("t", pa.table({"id": [3], "zip": [1]}), value_format="avro")
    assert "cannot restore 1 ACL" in str(headwater.copies.restore(location, target).warnings)


@pytest.mark.long
def test_old_records_keep_a_schema_that_was_deleted(source: Any, target: headwater.Broker, tmp_path: Path) -> None:
    for columns in ({"id": [1]}, {"id": [2], "city": ["Oslo"]}):
        with headwater.Producer(source) as producer:
            producer.send_arrow("t", pa.table(columns), value_format="avro")
        headwater.copies.backup(source, tmp_path)
        for options in ([], ["--permanent"]):
            command("schema", "delete", "t-value", *options, "-b", source.bootstrap_servers)
    assert headwater.copies.backup(source, tmp_path).schemas == 2
    headwater.copies.restore(tmp_path, target, topics="t")
    for place in (tmp_path, target):
        assert sorted(row["id"] for row in rows(place, "t", value_format="avro")) == [1, 2]


@pytest.mark.long
def test_a_truncated_cluster_stops_its_backup_until_it_is_copied_again(tmp_path: Path) -> None:
    location = tmp_path / "backup"
    with headwater.Broker(tmp_path / "data") as broker:
        create(broker, "t")
        write(broker, "t")
    shutil.copytree(tmp_path / "data", tmp_path / "outdated")
    with headwater.Broker(tmp_path / "data") as broker:
        write(broker, "t", seed=1)
        before = headwater.copies.backup(broker, location)
        lost = log(broker)
    with headwater.Broker(tmp_path / "outdated") as broker:
        for seed in (2, 3, 4):
            with pytest.raises(headwater.errors.OffsetError, match=r"t-0: the source was truncated.*offset"):
                headwater.copies.backup(broker, location)
            write(broker, "t", seed=seed)
        assert not headwater.copies.check_backup(location)
        headwater.copies.backup(broker, location, recopy=True)
        assert headwater.copies.check_backup(location, full=True)
        assert log(location) == log(broker)
        headwater.copies.restore(location, broker, topics="t", at=before.manifest, rename={"t": "lost"})
        assert log(broker, "lost") == lost


def test_a_queue_continues_at_its_start(source: headwater.Broker, target: headwater.Broker, tmp_path: Path) -> None:
    with headwater.Producer(source) as producer:
        for value in "abc":
            producer.produce("t", value, partition=0)
    with headwater.Admin(source) as admin:
        admin.alter_group_config("workers", {"share.auto.offset.reset": "earliest"})
        with headwater.ShareConsumer(source, "t", group="workers") as consumer:
            next(iter(consumer))
        admin.alter_group_offsets("workers", {("t", 0): 2})
    headwater.copies.backup(source, tmp_path)
    assert warnings(headwater.copies.restore(tmp_path, target)) == (
        "the share group `workers` gets all records after its start offsets, even finished ones; "
        "its first redrive sends back all its dead letters, even those that were sent back before",
    )
    with headwater.Admin(target) as admin, headwater.ShareConsumer(target, "t", group="workers") as consumer:
        assert next(iter(consumer)).value == b"c"
        assert admin.describe_group_config("workers")["share.auto.offset.reset"].value == "earliest"


def test_a_backup_in_the_background(source: headwater.Broker, tmp_path: Path) -> None:
    with headwater.copies.Backup(source, tmp_path, interval="1h").start() as backup:
        backup.catch_up()
        write(source, "t")
        assert astuple(backup.catch_up())[:2] == ("running", 90)
    assert (backup.progress.state, stored_records(tmp_path)) == ("stopped", 90)


@pytest.mark.long
@pytest.mark.unix("signals")
def test_the_commands_continue_after_ctrl_c_and_report_damage(source: Any, target: Any, tmp_path: Path) -> None:
    write(source, "t")
    backup = ["backup", str(tmp_path), "-b", source.bootstrap_servers]
    with running(*backup, "--throttle", "1") as process:
        until(lambda: stored_records(tmp_path))
        process.send_signal(signal.SIGINT)
        assert process.wait() == 130
    first = stored_records(tmp_path)
    assert b"is incomplete" in command("backup", "describe", str(tmp_path)).stdout
    with running(*backup, "--follow", "--json") as process:
        until(lambda: headwater.copies.describe_backup(tmp_path).complete)
        process.terminate()
        assert (json.loads(process.communicate()[0])["records"], process.returncode) == (90 - first, 0)
    restored: Any = headwater_json("restore", str(tmp_path), "-b", target.bootstrap_servers)
    assert (restored["records"], restored["topics"][0]["state"]) == (90, "promoted")
    assert restored["recovery_point"]["records_beyond"] == 0
    assert log(target) == log(source)

    next(tmp_path.glob("data/*")).unlink()
    checked = command("backup", "check", str(tmp_path), "--json", check=False)
    assert checked.returncode == 1
    assert "is missing" in json.loads(checked.stdout)["problems"][0]
    assert command("backup", "list", check=False).returncode == 2


def test_mistaken_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    hints = {
        "backup orders ./bk": b"the location comes first",
        "backup chek bk": b"did you mean `headwater backup check`?",
        "mirror stauts": b"did you mean `headwater mirror status`?",
    }
    for line, hint in hints.items():
        assert hint in command(*line.split(), check=False).stderr
    assert not any(tmp_path.iterdir())


def test_mistakes(source: headwater.Broker, tmp_path: Path) -> None:
    with pytest.raises(headwater.errors.MisuseError, match="there is no backup"):
        headwater.copies.restore(tmp_path, source)
    with pytest.raises(headwater.errors.BrokerError, match="no topic `typo`") as unknown:
        headwater.copies.backup(source, tmp_path, topics="typo")
    assert unknown.value.code == "UNKNOWN_TOPIC_OR_PARTITION"
    assert not any(tmp_path.iterdir())
    headwater.copies.backup(source, tmp_path)
    cases: dict[str, dict[str, Any]] = {
        "no topic `typo`": {"topics": "typo"},
        "no topic to restore": {"topics": "typo*"},
        "is empty": {"topics": []},
        "keeps its names": {"prefix": "x"},
        "`keep` or `discard`": {"beyond": "all"},
        "belongs to no selected topic": {"topic_ids": "typo"},
        "no manifest 99": {"at": 99},
        "(?s)exists.*`prefix` or `rename`": {},
    }
    for message, options in cases.items():
        with pytest.raises(headwater.HeadwaterError, match=message):
            headwater.copies.restore(tmp_path, source, **options)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_apache_kafka_is_restored_from_s3(s3: str, target: headwater.Broker, tmp_path: Path) -> None:
    kafka = Kafka(tmp_path / "kafka", 1)
    location = f"{s3}/kafka"
    try:
        source = kafka.start()
        create(source, "t", {"message.timestamp.type": "LogAppendTime"})
        create(source, "keys", COMPACTED | {"delete.retention.ms": 100})
        write(source, "t", "keys")
        headwater.copies.backup(source, location, topics=["t", "keys"], on_data_loss="warn")
        for seed in (1, 2, 3):
            time.sleep(0.2)
            write(source, "t", "keys", seed=seed)
        until(lambda: len(rows(source, "keys")) < 120)
        with headwater.Admin(source) as admin:
            admin.alter_group_offsets("g", {("t", 0): 7})
            admin.alter_client_quotas({"user": "alice"}, {"consumer_byte_rate": 5000})
            # Kafka answers before its broker has applied the change.
            until(admin.describe_client_quotas)
            offsets = admin.list_group_offsets("g")
            quotas = admin.describe_client_quotas()
        assert "copied topic `keys` again" in str(
            headwater.copies.backup(source, location, on_data_loss="warn").warnings
        )
        expected = log(source), current(source, "keys")
    finally:
        kafka.run("stop")
    assert warnings(headwater.copies.restore(location, target)) == ()
    assert (log(target), current(target, "keys")) == expected
    with headwater.Admin(target) as admin:
        assert (admin.list_group_offsets("g"), admin.describe_client_quotas()) == (offsets, quotas)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_cluster_is_deleted_and_restored_after_random_kills(s3: str, tmp_path: Path) -> None:
    generator = random.Random(0)
    location = f"{s3}/kills"
    done = threading.Event()

    def disturb(nodes: list[Server], *arguments: str) -> None:
        for attempt in range(8):
            with running(*arguments) as process:
                time.sleep(generator.uniform(0.5, 3))
                if attempt % 3 == 1:
                    node = generator.choice(nodes)
                    node.kill()
                    node.start()
                assert process.poll() in (None, 0)

    def load(cluster: str) -> None:
        for seed in range(1000):
            write(cluster, "t", "keys", seed=seed, size=2000)
            if done.wait(0.3):
                return

    with Cluster(tmp_path / "old", "log.cleaner.backoff.ms=500") as old, ThreadPoolExecutor() as pool:
        create(old.bootstrap, "t")
        create(old.bootstrap, "keys", COMPACTED)
        loading = pool.submit(load, old.bootstrap)
        try:
            disturb(old.nodes, "backup", location, "--follow", "--interval", "200ms", "-b", old.bootstrap)
        finally:
            done.set()
        loading.result()
        assert headwater.copies.describe_backup(location).objects > 0
        stored = headwater.copies.backup(old.bootstrap, location)
        expected = log(old.bootstrap), current(old.bootstrap, "keys")
    shutil.rmtree(tmp_path / "old")
    assert astuple(headwater.copies.check_backup(location, full=True))[:2] == ((), 0)

    with Server(tmp_path / "new") as new:
        disturb([new], "restore", location, "--throttle", str(stored.size_bytes // 20), "-b", new.bootstrap)
        assert headwater.copies.restore(location, new.bootstrap).bytes < sum(
            topic.size_bytes for topic in stored.topics
        )
        assert (log(new.bootstrap), current(new.bootstrap, "keys")) == expected
