"""Exports, backups and sinks show their position in a group, and retention can wait for that group."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater import connect, copies, lake
from headwater._headwater import ReaderGroup
from headwater.errors import CorruptRecordError, MisuseError
from headwater.types import Acl
from support.apache_kafka import Kafka
from support.server import QUICK_GROUPS
from support.server import headwater as command
from support.waiting import until

# Reads the topic `t` of a cluster into a folder.
Reader = Callable[..., object]


def export(cluster: Any, folder: Path, **options: Any) -> None:
    headwater.export("t", cluster, folder / "table", **options)


def export_many(cluster: Any, folder: Path, **options: Any) -> None:
    headwater.export("t*", cluster, folder / "lake", **options)


def backup(cluster: Any, folder: Path, **options: Any) -> None:
    copies.backup(cluster, folder / "backup", topics="t*", **options)


def sql_sink(cluster: Any, folder: Path, **options: Any) -> None:
    sink = connect.SqlSink(topic="t", url=f"sqlite:///{folder}/t.db", table="t", **options)
    connect.Runner({"sql": sink}, cluster).catch_up()


def lake_sink(cluster: Any, folder: Path, **options: Any) -> None:
    connect.Runner({"lake": connect.LakeSink(topic="t", to=folder / "sink", **options)}, cluster).catch_up()


HOLDERS = [export, export_many, backup]
READERS = [*HOLDERS, sql_sink, lake_sink]


@pytest.fixture
def broker() -> Iterator[headwater.Broker]:
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        headwater.Admin(broker).create_topic("t", partitions=3)
        yield broker


def send(cluster: Any, count: int, topic: str = "t", **settings: Any) -> None:
    with headwater.Producer(cluster, **settings) as producer:
        for number in range(count):
            producer.produce(topic, {"n": number}, partition=0)


def committed(cluster: Any, group: str) -> dict[int, int]:
    return {at.partition: each.offset for at, each in headwater.Admin(cluster).list_group_offsets(group).items()}


def holders(cluster: Any, topic: str = "t") -> list[str]:
    listed = headwater.Admin(cluster).describe_topic_config(topic)["retention.groups"].value
    return sorted(filter(None, (listed or "").split(",")))


def warnings(caplog: pytest.LogCaptureFixture, text: str) -> list[str]:
    return [
        each.getMessage() for each in caplog.records if each.levelno >= logging.WARNING and text in each.getMessage()
    ]


@pytest.mark.parametrize("read", READERS)
def test_no_lag_remains_after_markers_or_in_quiet_partitions(
    broker: headwater.Broker, read: Reader, tmp_path: Path
) -> None:
    admin = headwater.Admin(broker)
    with headwater.Producer(broker) as producer:
        producer.produce("t", {"n": 0}, partition=1)
    admin.delete_records("t")
    with headwater.Producer(broker, transactional_id="writer") as producer:
        with producer.transaction():
            producer.produce("t", {"n": 1}, partition=0)
        until(lambda: admin.list_offsets([("t", 0)], isolation_level="read_committed") == {("t", 0): 2})
        read(broker, tmp_path, group="g")
        assert committed(broker, "g") == {0: 2, 1: 1, 2: 0}

        # Nothing but an aborted record, its marker, and an empty partition.
        with pytest.raises(ZeroDivisionError), producer.transaction():  # noqa: PT012
            producer.send("t", {"n": 2}, partition=0).result()
            raise ZeroDivisionError
    until(lambda: admin.list_offsets([("t", 0)], isolation_level="read_committed") == {("t", 0): 4})
    admin.create_partitions("t", 4)
    read(broker, tmp_path, group="g")
    assert committed(broker, "g") == {0: 4, 1: 1, 2: 0, 3: 0}
    assert admin.lag("g").total == 0


@pytest.mark.parametrize("read", READERS)
def test_a_failed_commit_is_reported_once_and_stops_nothing(
    broker: headwater.Broker, read: Reader, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    send(broker, 3)
    options = {"commit_records": 1} if read in (export, export_many, lake_sink) else {}
    with headwater.Consumer(
        broker, "t", group="busy", enable_auto_commit=False, auto_offset_reset="earliest"
    ) as member:
        until(lambda: member.poll(timeout=0.1))
        read(broker, tmp_path, group="busy", **options)
    (warning,) = warnings(caplog, "continuing without committing offsets to the group `busy`")
    assert "no consumers" in warning
    assert committed(broker, "busy") == {}
    # The reader has its own position, and shows it even without new records.
    read(broker, tmp_path, group="busy")
    assert committed(broker, "busy")[0] == 3


@pytest.mark.parametrize("read", [export, export_many, lake_sink])
def test_the_group_stops_at_the_last_commit_of_the_table(
    broker: headwater.Broker, read: Reader, tmp_path: Path
) -> None:
    send(broker, 2)
    with headwater.Producer(broker) as producer:
        producer.produce("t", {"n": "text"}, partition=0)
    with pytest.raises((CorruptRecordError, connect.PipelineError)):
        read(broker, tmp_path, group="g", commit_records=1, value_format="json", value_schema="n long")
    assert committed(broker, "g")[0] == 2


def test_an_unfinished_overwrite_commits_nothing(
    broker: headwater.Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    send(broker, 1)
    export(broker, tmp_path, group="g")
    send(broker, 2)
    with monkeypatch.context() as patch:
        patch.setattr("headwater.lake._formats.parquet.table.change_newest", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            export(broker, tmp_path, group="g", overwrite=True)
    assert committed(broker, "g")[0] == 1
    export(broker, tmp_path, group="g", overwrite=True)
    assert committed(broker, "g")[0] == 3


def test_offsets_of_a_deleted_topic_are_not_committed_for_its_successor(broker: headwater.Broker) -> None:
    admin = headwater.Admin(broker)
    old_id = admin.describe_topic("t").topic_id
    admin.delete_topics("t")
    admin.create_topic("t")
    group = ReaderGroup("g", broker, None)
    assert group.commit({"t": (old_id, {0: 5})}, False) == []
    assert committed(broker, "g") == {}
    group.commit({"t": (admin.describe_topic("t").topic_id, {0: 5})}, False)
    assert committed(broker, "g") == {0: 5}


@pytest.mark.parametrize("read", HOLDERS)
def test_each_target_holds_with_its_own_stable_group(
    broker: headwater.Broker,
    read: Reader,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    send(broker, 2)
    read(broker, tmp_path, hold_retention=True)
    (group,) = holders(broker)
    assert committed(broker, group)[0] == 2

    monkeypatch.chdir(tmp_path)
    read(broker, Path(), hold_retention=True)
    assert holders(broker) == [group]
    (note,) = warnings(caplog, f"the retention of 1 topic now waits for the group `{group}`")
    assert ("A later topic is only protected once" in note) == (read is not export)

    read(broker, tmp_path / "other", hold_retention=True)
    read(broker, tmp_path, hold_retention=True, group="named")
    assert len(holders(broker)) == 3
    assert {group, "named"} < set(holders(broker))


@pytest.mark.parametrize("read", HOLDERS)
def test_the_default_of_the_cluster_is_kept(read: Reader, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with headwater.Broker(config=QUICK_GROUPS) as broker, headwater.Admin(broker) as admin:
        admin.alter_broker_config({"log.retention.groups": "lake"})
        send(broker, 1)
        read(broker, tmp_path, hold_retention=True, group="lake")
        assert warnings(caplog, "retention") == []
        read(broker, tmp_path, hold_retention=True, group="second")
        assert holders(broker) == ["lake", "second"]


@pytest.mark.parametrize(
    "follow", [partial(lake.Exporter, "*", commit_interval=0.05), partial(copies.Backup, interval=0.05)]
)
def test_later_and_recreated_topics_are_held(broker: headwater.Broker, follow: Any, tmp_path: Path) -> None:
    admin = headwater.Admin(broker)
    with follow(broker, tmp_path, group="g", hold_retention=True):
        until(lambda: holders(broker) == ["g"])
        for _ in range(2):
            admin.create_topic("later")
            until(lambda: holders(broker, "later") == ["g"])
            admin.delete_topics("later")


@pytest.mark.parametrize("read", HOLDERS)
def test_a_user_who_may_not_change_the_topic_is_warned(
    read: Reader, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with headwater.Broker(secure=True, config=QUICK_GROUPS) as broker, headwater.Admin(broker) as admin:
        send(broker, 2)
        admin.set_scram_credentials("reader", "s3cret")
        admin.create_acls([Acl("reader", "read", "topic", "t"), Acl("reader", "read", "group", "g")])
        login = broker.client_settings("reader", "s3cret")
        read(broker.bootstrap_servers, tmp_path, config=login, group="g", hold_retention=True)
        (warning,) = warnings(caplog, "records of `t` can still expire")
        assert "AlterConfigs" in warning
        assert (holders(broker), warnings(caplog, "now waits"), committed(broker, "g")) == ([], [], {0: 2})


def test_mistakes_hold_nothing(broker: headwater.Broker, tmp_path: Path) -> None:
    for read in HOLDERS:
        for message, options in {"must not be empty": {"group": ""}, "a comma": {"group": "a,b"}}.items():
            with pytest.raises(MisuseError, match=f"`group` .*{message}"):
                read(broker, tmp_path, hold_retention=True, **options)
    for options in ({"end": 5}, {"partitions": [0]}):
        with pytest.raises(MisuseError, match="forever"):
            export(broker, tmp_path, hold_retention=True, **options)
    with pytest.raises(MisuseError, match="needs a running broker"):
        export(tmp_path / "data", tmp_path, group="g")
    (tmp_path / "table").touch()
    with pytest.raises(MisuseError, match="is a file"):
        export(broker, tmp_path, hold_retention=True)
    assert holders(broker) == []


def test_the_backup_command(broker: headwater.Broker, tmp_path: Path) -> None:
    send(broker, 2)
    for location in (tmp_path, f"{tmp_path}/./"):
        command("backup", str(location), "--hold-retention", "-b", broker.bootstrap_servers)
    (group,) = holders(broker)
    assert committed(broker, group)[0] == 2


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_apache_kafka_shows_the_lag_but_cannot_hold(
    tmp_path: Path, request: pytest.FixtureRequest, caplog: pytest.LogCaptureFixture
) -> None:
    kafka = Kafka(tmp_path / "kafka", 1)
    request.addfinalizer(lambda: kafka.run("stop"))
    address = kafka.start()
    headwater.Admin(address).create_topic("t", partitions=2)
    send(address, 3)
    for read in READERS:
        caplog.clear()
        read(address, tmp_path, group=read.__name__, **({"hold_retention": True} if read in HOLDERS else {}))
        assert committed(address, read.__name__) == {0: 3, 1: 0}
        assert len(warnings(caplog, "this cluster cannot make retention wait")) == (read in HOLDERS)
