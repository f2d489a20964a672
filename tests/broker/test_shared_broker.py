"""A second `Broker` or `Cluster` on a directory that this process already uses, as when a notebook cell runs again."""

from __future__ import annotations

import shutil
from pathlib import Path

import headwater
import pytest

pytestmark = pytest.mark.strict_warnings


def is_running(broker: headwater.Broker) -> bool:
    return "stopped" not in repr(broker)


def test_a_cell_runs_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    broker = headwater.Broker("./data")
    address = broker.bootstrap_servers
    producer = headwater.Producer(broker)
    (tmp_path / "link").symlink_to("data")
    for number, path in enumerate(["./data", tmp_path / "data", "link"], start=1):
        broker = headwater.Broker(path)
        producer.send("t", b"v").result(30)
        assert (broker.bootstrap_servers, broker.topics["t"].count()) == (address, number)
    producer.close()
    del broker
    # The directory can only be read once its broker has stopped.
    assert headwater.Topic("t", tmp_path / "data").count() == 3


def test_a_with_block_leaves_the_broker_to_its_other_user(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path) as outer:
        with headwater.Broker(tmp_path) as inner:
            headwater.Admin(inner).create_topic("inner")
        headwater.Admin(outer).create_topic("outer")
        assert outer.topics == ["inner", "outer"]
    assert not is_running(outer)


def test_stop_applies_to_all_users(tmp_path: Path) -> None:
    first = headwater.Broker(tmp_path)
    second = headwater.Broker(tmp_path)
    second.close()
    with pytest.raises(headwater.errors.ClosedError, match="stopped"):
        headwater.Admin(first)
    with headwater.Broker(tmp_path) as third:
        first.close()
        del first, second
        assert is_running(third)


@pytest.mark.parametrize("other", [{"listen": None}, {"config": {"num.partitions": 2}}])
def test_other_arguments_are_rejected(tmp_path: Path, other: dict[str, object]) -> None:
    with headwater.Broker(tmp_path) as first:
        with pytest.raises(headwater.errors.StorageError, match=r"another listen or config\nhint: call close\(\)"):
            headwater.Broker(tmp_path, **other)  # type: ignore[arg-type]
        assert is_running(first)


def test_a_cell_that_removes_the_directory_starts_afresh(tmp_path: Path) -> None:
    old = headwater.Broker(tmp_path / "data")
    headwater.Producer(old).send("old", b"v").result(30)
    shutil.rmtree(tmp_path / "data")
    with headwater.Broker(tmp_path / "data") as new:
        assert (new.topics, is_running(old)) == ([], False)
        assert headwater.Producer(new).send("old", b"v").result(30).offset == 0


def test_the_working_directory_may_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with headwater.Broker("data") as broker:
        monkeypatch.chdir(tmp_path / "data")
        headwater.Producer(broker).send("t", b"v").result(30)
    assert headwater.Topic("t", tmp_path / "data").count() == 1


@pytest.mark.long
@pytest.mark.linux("Cluster.isolate")
def test_a_cluster(tmp_path: Path) -> None:
    with headwater.Cluster(3, tmp_path) as first:
        headwater.Admin(first.bootstrap_servers).create_topic("t", replication_factor=3)
        with pytest.raises(headwater.errors.StorageError, match=r"call close\(\)"):
            headwater.Cluster(4, tmp_path)
        untouched = first.nodes[0].pid
        first.isolate(0)
        first.pause(1)
        first.kill(2)
        with headwater.Cluster(3, tmp_path) as second:
            assert second.bootstrap_servers == first.bootstrap_servers
            assert headwater.Producer(second.nodes[2].address).send("t", b"v").result(60).offset == 0
        assert [node.state for node in first.nodes] == ["running"] * 3
        assert first.nodes[0].pid == untouched
    assert repr(first) == repr(second) == "Cluster(3 nodes, stopped)"


def test_a_cluster_whose_directory_was_deleted(tmp_path: Path) -> None:
    first = headwater.Cluster(1, tmp_path / "data")
    headwater.Admin(first.bootstrap_servers).create_topic("t")
    shutil.rmtree(tmp_path / "data")
    with headwater.Cluster(1, tmp_path / "data") as second:
        assert second.status().partitions == []
        assert "stopped" in repr(first)
