"""A broker, its commands and its backups in folders with the files of others."""

from __future__ import annotations

import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import headwater
import pytest
from headwater.testing import wait_for_records
from support import server
from support.foreign_files import LITTER, WORK, ForeignFiles, content_of
from support.server import Server
from support.waiting import until
from support.wire import Connection

LIKE_OURS = (
    ".lock",
    ".temporary",
    ".address",
    ".reserve",
    ".incomplete/headwater-object-of-mine",
    ".headwater-removed-by-hand",
    "headwater-007.journal",
    "week-1.unrestored",
    "week-01/exercise.py",
    "orders-7/00000000000000000000.log",
    "orders-0.0123456789abcdef0123456789abcdef-delete/00000000000000000000.log",
    "plans-future/ideas.txt",
    "__cluster_metadata.old/notes.txt",
    "__cluster_metadata.new/notes.txt",
    "00000000000000000000.log.deleted",
    "0.snapshot",
    "latest.snapshot",
)
NAMES = (*LITTER, *WORK, *LIKE_OURS)
QUICK = {
    "log.retention.check.interval.ms": 100,
    "log.cleaner.backoff.ms": 100,
    "metadata.log.max.record.bytes.between.snapshots": 4096,
    "offsets.topic.num.partitions": 1,
}
SMALL = {"segment.bytes": 1 << 20, "min.cleanable.dirty.ratio": 0}
TOPICS = {
    "orders": {},
    "doomed": {},
    "trimmed": {**SMALL, "retention.bytes": 1 << 20},
    "compacted": {**SMALL, "cleanup.policy": "compact"},
}


def send(cluster: headwater.Broker | str, topic: str, count: int = 1, size: int = 1) -> None:
    with headwater.Producer(cluster) as producer:
        for _ in range(count):
            producer.produce(topic, b"x" * size, key="key")


def use(cluster: str, data: Path, number: int) -> None:
    """Makes the broker delete segments, compact, replace the snapshot of its metadata, and recreate a topic."""
    with headwater.Admin(cluster) as admin:
        send(cluster, "orders")
        for topic in ("trimmed", "compacted"):
            send(cluster, topic, 400, 10_000)
            until(lambda topic=topic: stored_bytes(data / f"{topic}-0") < 3 << 20)  # type: ignore[misc]
        for index in range(40):
            admin.alter_topic_config("orders", {"retention.bytes": 10**9 + 100 * number + index})
        send(cluster, "doomed")
        admin.delete_topics("doomed")
        admin.create_topic("doomed", partitions=1)
        assert admin.list_offsets([("doomed", 0)], at="latest")["doomed", 0] == 0
    assert len(wait_for_records("orders", cluster, number)) == number


def stored_bytes(folder: Path) -> int:
    try:
        return sum(path.stat().st_size for path in folder.glob("[0-9]" * 20 + ".log"))
    except FileNotFoundError:
        return 1 << 40


@pytest.mark.long
def test_starts_kills_deletions_and_commands(tmp_path: Path) -> None:
    foreign = ForeignFiles()
    data = tmp_path / "data"
    foreign.plant(data, NAMES)
    with headwater.Broker(data, config=QUICK) as broker, headwater.Admin(broker) as admin:
        for topic, config in TOPICS.items():
            admin.create_topic(topic, partitions=1, topic_config=config)
        use(str(broker.bootstrap_servers), data, 1)
    foreign.check()

    foreign.plant(data, NAMES)
    for copy in ("saved-0", "doomed-1"):
        shutil.copytree(data / "doomed-0", data / copy, symlinks=True)
        foreign.keep(data / copy)
    with Server(data, *(f"{key}={value}" for key, value in QUICK.items())) as process:
        use(process.bootstrap, data, 2)
        process.kill()
        process.start()
        use(process.bootstrap, data, 3)
        assert "WARN" not in process.log_text()
    foreign.check()

    server.headwater("verify", str(data))
    server.headwater("repair", str(data), "--yes")
    assert headwater.Topic("orders", data).count() == 3
    with pytest.raises(headwater.HeadwaterError, match="saved"):
        headwater.Topic("saved", data).count()
    with headwater.Broker(data) as broker:
        assert sorted(broker.topics) == sorted(TOPICS)
    foreign.check()


def test_a_topic_does_not_get_a_folder_of_the_user(tmp_path: Path) -> None:
    (foreign := ForeignFiles()).plant(tmp_path)
    with headwater.Broker(tmp_path) as broker, headwater.Admin(broker) as admin:
        with pytest.raises(headwater.HeadwaterError, match="week-1 already exists, and this broker has not created it"):
            admin.create_topic("week", partitions=3)
        admin.create_topic("week", partitions=1)
        with pytest.raises(headwater.HeadwaterError, match="week-1 already exists"):
            admin.create_partitions("week", 2)
        send(broker, "week")
    foreign.check()


def test_nor_does_a_topic_that_is_created_automatically(tmp_path: Path) -> None:
    (foreign := ForeignFiles()).add(tmp_path, "week-0/notes.txt")
    with headwater.Broker(tmp_path) as broker:
        with pytest.raises(headwater.HeadwaterError, match="a folder with the name of a partition"):
            send(broker, "week")
        assert broker.topics == []
    foreign.check()


@pytest.mark.long
@pytest.mark.timeout(600)  # Its 1,000 partitions take minutes on the file system of `make run-like-macos`.
def test_a_folder_that_another_request_is_creating_is_not_one_of_the_user(tmp_path: Path) -> None:
    # A request that also checks the folders of these topics reaches the new one while the other request creates it.
    blocked = [f"blocked{number}" for number in range(19)]
    for topic in blocked:
        (tmp_path / f"{topic}-0").mkdir()
        (tmp_path / f"{topic}-0" / "notes.txt").touch()

    def request(connection: Connection, topics: list[str]) -> None:
        named = [{"name": topic} for topic in topics]
        connection.write_frame(connection.encode("Metadata", 9, topics=named, allow_auto_topic_creation=True))

    with (
        headwater.Broker(tmp_path, config={"num.partitions": 50}) as broker,
        Connection(str(broker.bootstrap_servers)) as slow,
        Connection(str(broker.bootstrap_servers)) as quick,
    ):
        for topic in (f"new{number}" for number in range(20)):
            request(slow, [*blocked, topic])
            request(quick, [topic])
            for connection in (slow, quick):
                errors = {each["name"]: each["error_code"] for each in connection.receive("Metadata", 9)["topics"]}
                assert errors[topic] != "POLICY_VIOLATION"


def test_a_folder_of_the_user_is_found_while_other_files_disappear(tmp_path: Path) -> None:
    """This matters on file systems that list names without their types, as that of `make run-like-macos` does."""
    (tmp_path / "week-0").mkdir()
    (tmp_path / "week-0" / "notes.txt").touch()

    def save_drafts() -> None:
        for number in range(300):
            draft = tmp_path / f"draft{number}"
            draft.touch()
            draft.unlink()

    with headwater.Broker(tmp_path) as broker, headwater.Admin(broker) as admin, ThreadPoolExecutor() as pool:
        saving = pool.submit(save_drafts)
        while True:
            with pytest.raises(headwater.HeadwaterError, match="week-0 already exists"):
                admin.create_topic("week")
            if saving.done():
                break
        saving.result()


def test_a_topic_uses_an_empty_folder(tmp_path: Path) -> None:
    """On some mounted file systems, `rmtree` deletes the files and leaves their folders."""
    (tmp_path / "week-0").mkdir()
    for _ in range(2):
        with headwater.Broker(tmp_path) as broker, headwater.Admin(broker) as admin:
            admin.create_topic("week")
            with headwater.Producer(broker) as producer:
                assert producer.send("week", "first").result().offset == 0
        for file in [path for path in tmp_path.rglob("*") if path.is_file()]:
            file.unlink()


def test_a_saved_partition_that_is_put_back_stays(tmp_path: Path) -> None:
    foreign = ForeignFiles()
    data = tmp_path / "data"
    with headwater.Broker(data) as broker:
        send(broker, "orders")
    shutil.copytree(data / "orders-0", tmp_path / "saved")
    with headwater.Broker(data) as broker:
        headwater.Admin(broker).delete_topics("orders")
    foreign.keep((tmp_path / "saved").rename(data / "orders-0"))
    for _ in range(2):
        headwater.Broker(data).close()
    foreign.check()


def test_a_saved_partition_that_replaces_the_one_of_a_newer_topic_is_kept(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with headwater.Broker(data) as broker:
        send(broker, "orders")
    shutil.copytree(data / "orders-0", tmp_path / "saved")
    expected = content_of(tmp_path / "saved")
    with headwater.Broker(data) as broker:
        headwater.Admin(broker).delete_topics("orders")
        send(broker, "orders")
    shutil.rmtree(data / "orders-0")
    (tmp_path / "saved").rename(data / "orders-0")
    for _ in range(2):
        headwater.Broker(data).close()
    assert [content_of(folder) for folder in data.glob("orders-0.*-stray")] == [expected]


@pytest.mark.unix("named pipes")
def test_a_named_pipe_does_not_block_the_start(tmp_path: Path) -> None:
    (pipe := tmp_path / "week-0" / "partition.metadata").parent.mkdir()
    os.mkfifo(pipe)
    with headwater.Broker(tmp_path) as broker, pytest.raises(headwater.HeadwaterError, match="week-0 already exists"):
        headwater.Admin(broker).create_topic("week")
    assert pipe.is_fifo()


@pytest.mark.unix("deleting open files")
def test_a_broker_stops_using_a_directory_that_was_emptied(tmp_path: Path) -> None:
    timeouts = {"request.timeout.ms": 500, "delivery.timeout.ms": 1000}
    with headwater.Broker(tmp_path) as old:
        send(old, "orders")
        for path in tmp_path.glob("[!.]*"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        with pytest.raises(headwater.HeadwaterError), headwater.Producer(old, config=timeouts) as producer:
            producer.produce("orders", "lost")
        with headwater.Broker(tmp_path) as new:
            assert new.topics == []
            send(new, "payments")
    with headwater.Broker(tmp_path) as broker:
        assert broker.topics == ["payments"]


@pytest.mark.long
@pytest.mark.unix("moving a directory with open files")
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_running_broker_leaves_a_new_directory_at_its_path_alone(tmp_path: Path, is_deleted: bool) -> None:
    foreign = ForeignFiles()
    data = tmp_path / "data"
    with headwater.Broker(tmp_path / "new") as broker:
        send(broker, "orders", 2)
    quick = {"request.timeout.ms": 1000, "default.api.timeout.ms": 2000}
    with Server(data) as old:
        send(old.bootstrap, "orders")
        data.rename(tmp_path / "moved")
        if is_deleted:
            shutil.rmtree(tmp_path / "moved", ignore_errors=True)
        foreign.keep((tmp_path / "new").rename(data))
        with (
            pytest.raises(headwater.HeadwaterError),
            headwater.Producer(
                old.bootstrap, linger_ms=0, request_timeout_ms=1000, delivery_timeout_ms=2000
            ) as producer,
        ):
            producer.produce("orders", "lost")
        with suppress(headwater.HeadwaterError):
            headwater.Admin(old.bootstrap, config=quick).delete_topics("orders")
        until(lambda: "was deleted, moved or replaced" in old.log_text())
    foreign.check()


def test_a_backup_and_its_restore(tmp_path: Path) -> None:
    foreign = ForeignFiles()
    location = tmp_path / "backup"
    foreign.add(location / "data", "0000000001-trips.csv")
    with headwater.Broker() as broker:
        for _ in range(5):
            foreign.plant(location, NAMES)
            send(broker, "orders")
            headwater.copies.backup(broker, location, retention="1h", progress=False)
    if hasattr(os, "mkfifo"):
        os.mkfifo(location / "manifests" / "pipe")
    assert not headwater.copies.check_backup(location, full=True, progress=False).problems
    with headwater.Broker() as broker:
        headwater.copies.restore(location, broker, progress=False)
        assert headwater.Topic("orders", broker).count() == 5
    foreign.check()
