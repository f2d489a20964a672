"""Exports, merges, retention and `overwrite` beside the files of others, and after kills."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import duckdb
import headwater
import pytest
from deltalake import DeltaTable
from headwater import lake
from headwater._headwater import exchange_paths
from headwater.errors import MisuseError
from headwater.lake._formats.detection import open_table
from headwater.testing import fresh_topic
from support.foreign_files import LITTER, ForeignFiles, content_of
from support.lakes import FORMATS, Lake, today

pytestmark = pytest.mark.filterwarnings("error::headwater.lake._errors.ExportWarning")


@pytest.fixture
def directory(broker: headwater.Broker, tmp_path: Path) -> Iterator[Lake]:
    with fresh_topic(broker, partitions=2) as topic:
        yield Lake(broker.bootstrap_servers, topic, str(tmp_path / "work" / "table"), "parquet")


@pytest.fixture(params=FORMATS)
def table(request: pytest.FixtureRequest, directory: Lake) -> Lake:
    directory.format = request.param
    return directory


def plant(foreign: ForeignFiles, table: Lake) -> None:
    """Fills the table and its parent."""
    foreign.plant(Path(table.to).parent)
    # deltalake itself cannot read a log with these.
    for name in ("caf\udce9.txt", "Icon\r", "link-1"):
        if (path := Path(table.to, "_delta_log", name)) in foreign:
            foreign.remove(path)


def stored(table: Lake, column: str = "n") -> list[object]:
    """Reads the files that the table lists."""
    paths = [str(Path(table.to, file.path)) for file in open_table(table.to, None, None).files()]
    rows = duckdb.execute(f"SELECT {column} FROM read_parquet(?, hive_partitioning=false) ORDER BY n", [paths])
    return [value for (value,) in rows.fetchall()]


def own_files(foreign: ForeignFiles, table: Lake) -> list[Path]:
    return [path for path in Path(table.to).parent.rglob("part-*") if path not in foreign]


@pytest.mark.long
@pytest.mark.parametrize("partition_by", [None, "__timestamp"])
def test_appends_new_columns_and_merges(table: Lake, monkeypatch: pytest.MonkeyPatch, partition_by: str | None) -> None:
    monkeypatch.setattr("headwater.lake._formats.delta.log.CHECKPOINT_COMMITS", 2)
    foreign = ForeignFiles()
    for amount in (1, 2, 0.5, 3):
        table.send([{"amount": amount}] * 2, days=[0, 1])
        table.export(partition_by=partition_by, merge=amount == 3)
        plant(foreign, table)
    assert stored(table, "amount") == table.scan()["amount"].to_pylist() == [1, 1, 2, 2, 0.5, 0.5, 3, 3]
    assert lake.describe_table(table.to).files == (2 if partition_by else 1)
    foreign.check()


def test_a_new_table_ignores_litter_but_not_the_work_of_the_user(table: Lake) -> None:
    foreign = ForeignFiles()
    root = Path(table.to)
    for name in (*LITTER, "week-1/exercise.py"):
        foreign.add(root, name)
    table.send(2)
    with pytest.raises(MisuseError, match="contains `week-1`"):
        table.export(overwrite=True)
    foreign.check()
    foreign.remove(root / "week-1")
    table.export()
    assert stored(table) == [0, 1]
    foreign.check()


@pytest.mark.long
def test_retention(table: Lake, tmp_path: Path) -> None:
    table.send(3, days=[-1000, -999, today()])
    table.export(partition_by="__timestamp")
    # The files of another export of the same topic have names of the same form.
    other = Lake(table.target, table.topic, str(tmp_path / "other"), table.format)
    other.export(partition_by="__timestamp")
    foreign = ForeignFiles()
    for file in Path(other.to).rglob("part-*"):
        foreign.keep(Path(shutil.copy(file, table.to / file.relative_to(other.to))))
    plant(foreign, table)
    table.export(retention="1d")
    assert stored(table) == [2]
    assert len(own_files(foreign, table)) == 1
    foreign.check()


@pytest.mark.long
def test_the_current_state(table: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._formats.delta.transaction.KEPT_SECONDS", 0)
    monkeypatch.setattr("headwater.lake._formats.iceberg.transaction.KEPT_SECONDS", 0)
    foreign = ForeignFiles()
    for n in range(5):
        with headwater.Producer(table.target) as producer:
            producer.produce(table.topic, f'{{"n": {n}, "at": "2026-03-0{n + 1}"}}', key="k")
        table.export(current_state=True, partition_by=None if table.format == "parquet" else "at")
        plant(foreign, table)
    assert stored(table) == [4]
    assert len(own_files(foreign, table)) <= 2
    foreign.check()


def test_delta_keeps_the_files_of_recent_versions(directory: Lake) -> None:
    directory.format = "delta"
    for n in range(3):
        with headwater.Producer(directory.target) as producer:
            producer.produce(directory.topic, f'{{"n": {n}}}', key="k")
        directory.export(current_state=True)
    assert all(Path(file).exists() for file in DeltaTable(directory.to, version=0).file_uris())


@pytest.mark.long
@pytest.mark.parametrize("before", [None, "__timestamp"])
@pytest.mark.parametrize("after", [None, "__timestamp"])
def test_overwrite(directory: Lake, before: str | None, after: str | None) -> None:
    directory.send(4, days=[0, 1])
    directory.export(partition_by=before)
    plant(foreign := ForeignFiles(), directory)
    # A notebook or a terminal may have it as its working directory.
    identity = Path(directory.to).stat()
    directory.export(overwrite=True, partition_by=after, end=1)
    assert stored(directory) == [0, 1]
    assert len(own_files(foreign, directory)) == lake.describe_table(directory.to).files
    directory.export()
    assert stored(directory) == [0, 1, 2, 3]
    assert os.path.samestat(identity, Path(directory.to).stat())
    foreign.check()


def test_a_copy_of_the_manifest_is_not_the_table(directory: Lake) -> None:
    directory.send(2)
    directory.export()
    (folder,) = Path(directory.to, "_headwater").glob("*=*")
    for number in range(8):
        shutil.copytree(folder, f"{folder} ({number})")
    directory.send(2)
    assert [directory.export().records for _ in range(2)] == [2, 0]
    assert stored(directory) == [0, 1, 2, 3]


@pytest.mark.linux("exchanging folders")
def test_a_file_that_is_saved_during_a_merge(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    def save_and_exchange(copy: Path, live: Path) -> None:
        (live / "new.txt").write_text("new")
        (live / "saving").write_text("second version")
        (live / "saving").replace(live / "notes.txt")
        exchange_paths(copy, live)

    directory.send(2)
    directory.export(commit_records=1)
    (folder,) = Path(directory.to).glob("*=*")
    for name in ("notes.txt", ".DS_Store"):
        (folder / name).write_text("first version")
    monkeypatch.setattr("headwater.lake._stores.local.exchange_paths", save_and_exchange)
    assert lake.merge(directory.to) == 2
    others = {name: content for name, content in content_of(folder).items() if not name.startswith("part-")}
    assert others == {"new.txt": b"new", "notes.txt": b"second version", ".DS_Store": b"first version"}


@pytest.mark.parametrize("step", ["file_writer.FileWriter.close", "local.LocalStore.move"])
def test_the_leftovers_of_a_killed_export(directory: Lake, step: str) -> None:
    code = f"""
import os, sys, headwater
from headwater.lake._tables import file_writer
from headwater.lake._stores import local
{step} = lambda *_: os._exit(9)
headwater.export(*sys.argv[1:])
"""
    directory.send(2)
    directory.export()
    directory.send(2)
    killed = subprocess.run([sys.executable, "-c", code, directory.topic, directory.target, directory.to], check=False)
    assert killed.returncode == 9
    own = Path(directory.to, "_headwater")
    left = [file for pattern in ("staged/*", ".headwater-unfinished-*/*") for file in own.glob(pattern)]
    assert left
    plant(foreign := ForeignFiles(), directory)
    directory.export()
    assert stored(directory) == [0, 1, 2, 3]
    assert not any(file.exists() for file in left)
    foreign.check()
