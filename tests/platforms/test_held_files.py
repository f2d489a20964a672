"""Another program keeps files open. With the rules of Windows, that must only delay their deletion or rename."""

from __future__ import annotations

import errno
import mmap
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import headwater
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater._process import platforms
from headwater.testing import wait_for_records
from support import TESTS
from support.server import HEADWATER, Server
from support.waiting import until

QUICK = ("log.retention.check.interval.ms=200", "log.cleaner.backoff.ms=200")
SMALL = {"segment.bytes": 1 << 20}
VALUE = b"x" * 10_000


@contextmanager
def held(folder: Path, *, maps: bool = False) -> Iterator[None]:
    """Opens all files below a folder, as `open` does in any notebook."""
    with ExitStack() as files:
        for path in list(folder.rglob("*")):
            # Folders, files that are gone, and empty files, which cannot be mapped.
            with suppress(OSError, ValueError):
                file = files.enter_context(path.open("rb"))
                if maps:
                    files.enter_context(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
        yield


def send(address: str, topic: str, count: int, key: str | None = None) -> None:
    with headwater.Producer(address) as producer:
        for _ in range(count):
            producer.produce(topic, VALUE, key=key)


def size(folder: Path) -> int:
    with suppress(OSError):
        return sum(path.stat().st_size for path in folder.glob("*.log"))
    return 1 << 40


WSL = pytest.mark.linux("LD_PRELOAD and /proc")


def as_in_wsl(folder: Path) -> list[str]:
    """Returns the start of a command whose process finds the rules of Windows on Linux."""
    source = TESTS / "support/programs/windows_rules.c"
    library = folder / "windows_rules.so"
    subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return ["env", f"LD_PRELOAD={library}"]


@pytest.fixture(params=["native", pytest.param("wsl", marks=WSL)])
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Server]:
    with Server(tmp_path / "data", *QUICK, run_with=as_in_wsl(tmp_path) if request.param == "wsl" else []) as server:
        yield server


@pytest.mark.long
def test_a_topic_is_deleted_and_created_again(server: Server) -> None:
    with headwater.Admin(server.bootstrap) as admin:
        admin.create_topic("orders", partitions=1)
        send(server.bootstrap, "orders", 3)
        with held(server.data):
            admin.delete_topics("orders")
            admin.create_topic("other", partitions=1)
            send(server.bootstrap, "other", 2)
        until(lambda: not list(server.data.glob("orders*")))
        admin.create_topic("orders", partitions=1)
    send(server.bootstrap, "orders", 1)
    assert [record.offset for record in wait_for_records("orders", server.bootstrap, 1)] == [0]
    assert len(wait_for_records("other", server.bootstrap, 2)) == 2


@pytest.mark.long
@pytest.mark.parametrize(
    "policy", [{"retention.bytes": 1 << 20}, {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0}], ids=str
)
def test_retention_and_compaction_catch_up(server: Server, policy: dict[str, object]) -> None:
    with headwater.Admin(server.bootstrap) as admin:
        admin.create_topic("events", partitions=1, topic_config=SMALL)
        send(server.bootstrap, "events", 500, key="k")
        with held(server.data):
            admin.alter_topic_config("events", policy)
            time.sleep(1)
            send(server.bootstrap, "events", 200, key="k")
        until(lambda: size(server.data / "events-0") < 3 << 20)
    with headwater.Consumer(server.bootstrap) as consumer:
        consumer.assign([("events", 0)])
        consumer.seek(("events", 0), 699)
        assert [record.value for record in consumer.poll(timeout=30)] == [VALUE]


@pytest.mark.long
def test_a_killed_server_recovers(server: Server) -> None:
    with headwater.Admin(server.bootstrap) as admin:
        admin.create_topic("events", partitions=1, topic_config=SMALL)
    send(server.bootstrap, "events", 300)
    with ExitStack() as files:
        files.enter_context(held(server.data, maps=True))
        server.kill()
        release = threading.Timer(3, files.close)
        release.start()
        server.start()
        release.join()
    assert len(wait_for_records("events", server.bootstrap, 300)) == 300


@pytest.mark.long
@pytest.mark.parametrize("overwrite", [False, True])
def test_an_export_waits_for_its_readers(broker: headwater.Broker, topic: str, tmp_path: Path, overwrite: bool) -> None:
    table = tmp_path / "table"
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"n": 1}')
        producer.flush()
        lake.Exporter(topic, broker, table).catch_up()
        producer.produce(topic, '{"n": 2.5}')
    with ExitStack() as files:
        files.enter_context(held(table))
        release = threading.Timer(2, files.close)
        release.start()
        headwater.export(topic, broker, table, overwrite=overwrite)
        release.join()
    assert sorted(pq.read_table(table)["n"].to_pylist()) == [1, 2.5]


@pytest.mark.long
@WSL
def test_an_export_in_wsl_waits_for_its_readers(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    table = tmp_path / "table"
    for value in ('{"n": 1}', '{"n": 2}'):
        lake.Exporter(topic, broker, table, value_format="json", value_schema="n long").catch_up()
        with headwater.Producer(broker) as producer:
            producer.produce(topic, value)
    export = ["export", topic, "--to", str(table), "-b", str(broker.bootstrap_servers)]
    with held(table):
        process = subprocess.Popen([*as_in_wsl(tmp_path), *HEADWATER, *export], stderr=subprocess.PIPE, text=True)
        assert process.stderr is not None
        shown = ""
        while "another program to close" not in shown:
            line = process.stderr.readline()
            assert line, shown
            shown += line
    process.communicate()
    assert process.returncode == 0
    assert sorted(pq.read_table(table)["n"].to_pylist()) == [1, 2]


@pytest.mark.parametrize("name", ["con.x", "nul", "t" * 249], ids=["con.x", "nul", "long"])
def test_any_name_of_a_topic_works(tmp_path: Path, name: str) -> None:
    with headwater.Broker(tmp_path) as broker, headwater.Producer(broker) as producer:
        producer.produce(name, "value")
    with headwater.Broker(tmp_path) as broker, headwater.Admin(broker) as admin:
        assert [record.value for record in wait_for_records(name, broker, 1)] == [b"value"]
        admin.delete_topics(name)


def test_urls_of_files_and_a_topic_that_ends_with_a_dot(broker: headwater.Broker, tmp_path: Path) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce("dot.", '{"n": 1}')
    table = tmp_path / "my täble"
    backup = tmp_path / "my bäckup"
    headwater.export("dot.", broker, table.as_uri())
    headwater.copies.backup(broker, backup.as_uri(), topics=["dot."])
    [row] = pq.read_table(table).to_pylist()
    assert (row["n"], "dot." in row.values()) == (1, True)
    assert headwater.Topic("dot.", backup).count() == 1


def test_an_export_expands_the_home_folder(
    broker: headwater.Broker, topic: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The shells of Windows pass `~` to the command, and Polars and DuckDB expand it when they read the table.
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path))
    with headwater.Producer(broker) as producer:
        producer.produce(topic, b"value")
    headwater.export(topic, broker, "~/table")
    assert pq.read_table(tmp_path / "table").num_rows == 1


@pytest.mark.parametrize("name", ["table.", "table "], ids=["dot", "space"])
def test_a_folder_may_end_with_what_windows_drops(
    broker: headwater.Broker, topic: str, tmp_path: Path, name: str
) -> None:
    send(broker.bootstrap_servers, topic, 1)
    headwater.export(topic, broker, tmp_path / name, value_format="bytes")
    [table] = tmp_path.iterdir()
    assert pq.read_table(table)["value"].to_pylist() == [VALUE]


@pytest.mark.unix("these error codes")
@pytest.mark.parametrize("code", [errno.EACCES, errno.EPERM, errno.ETXTBSY])
def test_a_refused_call_means_a_held_file_only_if_it_is_permitted(tmp_path: Path, code: int) -> None:
    assert platforms.is_held(OSError(code, "refused", tmp_path / "file"))
    assert not platforms.is_held(OSError(code, "refused", tmp_path / "missing" / "file"))
    assert not platforms.is_held(OSError(errno.ENOSPC, "full", tmp_path / "file"))
