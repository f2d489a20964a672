"""One export for many topics."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pytest
from headwater import lake
from headwater._process.platforms import open_files
from headwater.errors import BrokerError, DataLossError, MisuseError
from headwater.lake._commits.transfer import Transfer
from headwater.lake._formats.locations import table_of_topic
from headwater.lake._workers.worker import IDLE_TABLES_MAX, ROUNDS_MAX
from pyiceberg.catalog.sql import SqlCatalog
from support.server import QUICK_GROUPS, open_files_limit
from support.waiting import until


@pytest.fixture
def broker() -> Iterator[headwater.Broker]:
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        yield broker


def send(cluster: Any, *topics: str, value: object = None) -> None:
    with headwater.Producer(cluster) as producer:
        for topic in topics:
            producer.produce(topic, value or {"source": topic})


def sources(folder: Path, topic: str) -> list[str]:
    return pl.read_parquet(table_of_topic(folder, topic, in_catalog=False))["source"].to_list()


def command(address: str, *arguments: object) -> list[str]:
    return [sys.executable, "-m", "headwater", "export", "-b", address, *map(str, arguments)]


def test_each_selected_topic_gets_its_table(target: Any, tmp_path: Path) -> None:
    selected = ["logs", "shop.Orders", "shop.orders", "shop.orders.json"]
    send(target, *selected, "shop.tmp", "shopping")
    done = headwater.export(["shop.*", "logs"], target, tmp_path, exclude="*.tmp")
    assert (list(done.topics), done.records, done.lag) == (selected, 4, 0)
    assert str(done) == "exported 4 records of 4 topics, 0.0 MB, lag 0"
    assert "shop.Orders" in done._repr_html_()
    assert [sources(tmp_path, topic) for topic in selected] == [[topic] for topic in selected]

    send(target, "logs")
    again = headwater.export(["shop.*", "logs"], target, tmp_path, exclude="*.tmp")
    assert [each.records for each in again.topics.values()] == [1, 0, 0, 0]


def test_a_namespace_of_a_catalog(broker: headwater.Broker, tmp_path: Path) -> None:
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=str(tmp_path))
    topics = ["shop.orders", "shop__orders", "shop-orders", "Shop.Orders"]
    send(broker, *topics)
    headwater.export("*", broker, "raw", catalog=catalog)
    for topic in topics:
        table = catalog.load_table(table_of_topic("raw", topic, in_catalog=True))
        assert table.scan().to_arrow()["source"].to_pylist() == [topic]


@pytest.mark.parametrize("format", ["parquet", "delta"])
def test_a_bucket(broker: headwater.Broker, s3: str, format: Any) -> None:
    send(broker, "a.b", "C")
    headwater.export("*", broker, f"{s3}/{format}/", format=format)
    for topic in ("a.b", "C"):
        table = lake.describe_table(table_of_topic(f"{s3}/{format}", topic, in_catalog=False))
        assert (table.topic, table.format, table.records) == (topic, format, 1)


def test_a_backup_and_a_stopped_broker(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data") as broker:
        send(broker, "a", "b")
        headwater.copies.backup(broker, tmp_path / "backup")
    for source in ("data", "backup"):
        assert headwater.export("*", tmp_path / source, tmp_path / f"from-{source}").records == 2


def test_patterns_skip_internal_topics_and_the_own_dead_letters(broker: headwater.Broker, tmp_path: Path) -> None:
    send(broker, "a")
    headwater.Admin(broker).create_topic("_schemas", topic_config={"cleanup.policy": "compact"})
    headwater.export("*", broker, tmp_path, dead_letters="bad", group="lake")
    send(broker, "a", value=b"{")
    assert headwater.export("*", broker, tmp_path, dead_letters="bad").dead_letters == 1
    assert list(headwater.export("*", broker, tmp_path, dead_letters="bad").topics) == ["a"]


def test_a_failing_topic_does_not_stop_the_others(broker: headwater.Broker, tmp_path: Path) -> None:
    send(broker, "a", "b", "c")
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "notes.txt").touch()
    exporter = lake.Exporter(["*", "missing"], broker, tmp_path)
    with pytest.raises(MisuseError, match=r"cannot export 2 of 4 topics \(a; missing\): `a`: .*notes.txt`\nhint: "):
        exporter.catch_up()
    states = {name: (each.state, each.records) for name, each in exporter.progress.topics.items()}
    assert states == {"a": ("failed", 0), "b": ("stopped", 1), "c": ("stopped", 1), "missing": ("failed", 0)}
    assert str(exporter.progress).endswith("2 topics failed")

    (tmp_path / "a" / "notes.txt").unlink()
    with pytest.raises(BrokerError, match=r"1 of 4 topics \(missing\)"):
        exporter.catch_up()
    assert sources(tmp_path, "a") == ["a"]


def test_following_picks_up_new_topics_and_outlasts_failures(
    broker: headwater.Broker, tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headwater.lake._workers.topic.FAILED_RETRY_SECONDS", 0.05)
    (tmp_path / "shop.a").touch()
    with lake.Exporter("shop.*", broker.bootstrap_servers, tmp_path, commit_interval=0.05) as exporter:
        until(lambda: "no topic matches `shop.*`" in caplog.text)
        send(broker, "shop.a", "shop.b", "other")
        until(lambda: exporter.progress.records == 1 and "1 topic failed" in str(exporter.progress))
        assert "is a file" in exporter.progress.topics["shop.a"].error
        send(broker, "shop.b")
        until(lambda: exporter.progress.records == 2)
        (tmp_path / "shop.a").unlink()
        until(lambda: exporter.progress.records == 3)
        assert caplog.text.count("shop.a: failed") == 1

        headwater.Admin(broker).delete_topics("shop.b")
        until(lambda: list(exporter.progress.topics) == ["shop.a"])
        assert exporter.progress.records == 3
        send(broker, "shop.b")
        with pytest.raises(DataLossError, match=r"`shop.b`: .*recreated"):
            exporter.catch_up()
    assert sources(tmp_path, "shop.b") == ["shop.b"] * 2


@pytest.mark.long
def test_a_topic_without_a_leader_does_not_delay_the_others(tmp_path: Path) -> None:
    with headwater.Cluster(3) as cluster, headwater.Admin(cluster.bootstrap_servers) as admin:
        offline = [f"offline-{number}" for number in range(ROUNDS_MAX + 1)]
        for topic in [*offline, "online"]:
            admin.create_topic(topic, assignment={0: [0 if topic == "online" else 2]})
        send(cluster.bootstrap_servers, *offline, "online")
        cluster.kill(2)
        until(lambda: admin.describe_topic(offline[0]).partitions[0].leader is None)
        patient = {"default.api.timeout.ms": 1_000_000}
        with lake.Exporter("*", cluster.bootstrap_servers, tmp_path, config=patient) as exporter:
            until(lambda: exporter.progress.records == 1 and "5 topics retrying" in str(exporter.progress))
            cluster.restart(2)
            assert exporter.catch_up().records == 6


def test_a_full_commit_does_not_wait_for_the_interval(
    broker: headwater.Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headwater.lake._workers.worker.LOOKUP_SECONDS_MAX", 0.05)
    send(broker, "a", "b")
    with lake.Exporter("*", broker, tmp_path, commit_interval="1h", commit_records=2) as exporter:
        exporter.catch_up()
        send(broker, "a", "b", "b")
        until(lambda: (exporter.progress.records, exporter.progress.lag) == (4, 1), lambda: exporter.progress)


def test_messages_name_their_topic(broker: headwater.Broker, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    send(broker, "a", value=b"\xff")
    with pytest.warns(RuntimeWarning, match="^a: `dead_letters` has no effect"):
        headwater.export("*", broker, tmp_path, dead_letters="bad")
    send(broker, "b")
    with caplog.at_level("INFO", "headwater.lake"):
        headwater.export("*", broker, tmp_path)
    assert "b: value schema: source string" in caplog.messages


def test_mistakes(broker: headwater.Broker, tmp_path: Path) -> None:
    send(broker, "a")
    cases: dict[str, dict[str, Any]] = {
        "`overwrite` only applies to one topic": {"overwrite": True},
        "`retype` only applies to one topic": {"retype": True},
        "must be times": {"start": "latest"},
        "`end` must be times": {"end": 5},
        "`format` expects": {"format": "orc"},
        "`exclude` has the wrong type": {"exclude": [1]},
    }
    for message, options in cases.items():
        with pytest.raises(MisuseError, match=message):
            headwater.export("*", broker, tmp_path, **options)
    with pytest.raises(MisuseError, match="at least one name"):
        headwater.export([], broker, tmp_path)
    with pytest.raises(MisuseError, match="needs a pattern or several topics"):
        headwater.export("a", broker, tmp_path, exclude="b")
    assert headwater.export("*", broker, tmp_path, start="2020-01-01", end="2200-01-01").records == 1
    with pytest.raises(MisuseError, match="is a table, but many topics need a folder"):
        headwater.export("*", broker, tmp_path / "a")


def test_the_command(broker: headwater.Broker, tmp_path: Path) -> None:
    send(broker, "a", "b", "c")
    export = command(broker.bootstrap_servers, "*", "--exclude", "c", "--to", tmp_path)
    first = subprocess.run(export, capture_output=True, text=True, check=True)
    assert "b: exported 1 record, 0.0 MB, lag 0\nexported 2 records of 2 topics" in first.stderr

    send(broker, "a", "b")
    headwater.Admin(broker).delete_records("a")
    second = subprocess.run([*export, "--json"], capture_output=True, text=True, check=False)
    topics = json.loads(second.stdout)["topics"]
    assert (second.returncode, topics["b"]["records"], topics["b"]["error"]) == (1, 1, None)
    assert "deleted" in topics["a"]["error"]
    assert "cannot export 1 of 2 topics (a)" in json.loads(second.stderr.splitlines()[-1])["error"]
    assert second.stderr.count("`--on-data-loss deleted`") == 2


def test_quiet_topics_need_no_round_and_no_open_table(
    broker: headwater.Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rounds: list[Transfer] = []
    catch_up = Transfer.catch_up
    monkeypatch.setattr(Transfer, "catch_up", lambda self, **rest: (rounds.append(self), catch_up(self, **rest)))
    count = IDLE_TABLES_MAX + 4
    send(broker, *(f"t{number}" for number in range(count)))
    before = threading.active_count()
    with lake.Exporter("*", broker, tmp_path, commit_interval=0.01) as exporter:
        for more in (1, 2, 3):
            until(lambda: exporter.progress.records == count + more - 1)  # noqa: B023
            send(broker, "t0")
        until(lambda: exporter.progress.records == count + 3)
        # The thread that decides, and the one that watches its waits.
        until(lambda: threading.active_count() <= before + 2)
        assert sum(transfer._table is not None for transfer in set(rounds)) == IDLE_TABLES_MAX
    assert len(rounds) == count + 3


@pytest.mark.slow
@pytest.mark.linux("/proc")
def test_threads_connections_files_and_memory_are_bounded(broker: headwater.Broker, tmp_path: Path) -> None:
    def peaks(topics: int) -> dict[str, int]:
        send(broker, *(f"of-{topics}.{number}" for number in range(topics)))
        export = command(broker.bootstrap_servers, f"of-{topics}.*", "--to", tmp_path, "--threads", 2, "--follow")
        found = {"threads": 0, "sockets": 0}
        with (
            (tmp_path / "log").open("w") as log,
            subprocess.Popen([*open_files_limit(64), *export], stderr=log) as process,
        ):
            try:
                while f"exported {topics} records" not in (tmp_path / "log").read_text():
                    assert process.poll() is None
                    assert "failed" not in (tmp_path / "log").read_text()
                    status = dict(
                        line.split(":") for line in Path(f"/proc/{process.pid}/status").read_text().splitlines()
                    )
                    sockets = sum(name.startswith("socket:") for name in open_files(process.pid))
                    found["threads"] = max(found["threads"], int(status["Threads"]))
                    found["sockets"] = max(found["sockets"], sockets)
                    found["megabytes"] = int(status["VmHWM"].split()[0]) // 1000
                    time.sleep(0.02)
            finally:
                process.send_signal(signal.SIGTERM)
        assert process.returncode == 0
        return found

    few = peaks(20)
    many = peaks(200)
    # Sampling can miss the short-lived threads of the smaller export.
    assert many["threads"] <= few["threads"] + 4 * ROUNDS_MAX
    assert many["sockets"] <= few["sockets"] + ROUNDS_MAX
    assert many["megabytes"] < min(300, few["megabytes"] + 50)
