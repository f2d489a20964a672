"""Exporters are killed and lose power: at each step of a commit, and at random as real processes."""

from __future__ import annotations

import itertools
import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater.errors import StorageError
from headwater.lake._stores.bucket import BucketStore
from headwater.lake._stores.local import LocalStore
from headwater.lake._tables.file_writer import FileWriter
from support.lakes import FORMATS, Lake, today

Image = frozenset[tuple[Path, bytes]]


class Disk:
    """Records what a crash before each fsync could leave of a directory: a file has only its synced content, and
    directories have either their current names or only the synced ones."""

    def __init__(self, root: Path, descriptors: ExitStack) -> None:
        self.root = root
        self.descriptors = descriptors
        self.synced: dict[int, bytes | dict[str, int]] = {}
        self.images: dict[Image, None] = {}
        for path in (root, *root.rglob("*")):
            self.sync(path)

    def sync(self, path: Path) -> None:
        # An open file keeps its inode number from being reused.
        self.descriptors.callback(os.close, os.open(path, os.O_RDONLY))
        names = {child.name: child.stat().st_ino for child in path.iterdir()} if path.is_dir() else None
        self.synced[path.stat().st_ino] = path.read_bytes() if names is None else names

    def durable(self, path: Path, inode: int) -> list[tuple[Path, bytes]]:
        content = self.synced.get(inode, {})
        if isinstance(content, bytes):
            return [(path, content)]
        return [file for name, child in content.items() for file in self.durable(path / name, child)]

    def crash(self) -> Image:
        named = [(path, self.synced.get(path.stat().st_ino, b"")) for path in self.root.rglob("*") if path.is_file()]
        for files in (named, self.durable(self.root, self.root.stat().st_ino)):
            image = frozenset(file for file in files if "headwater-unfinished" not in str(file[0]))
            self.images[image] = None
        return image

    def watch(self, patch: pytest.MonkeyPatch) -> None:
        finish = FileWriter.close

        def fsync(path: Path) -> None:
            self.crash()
            self.sync(path)

        def finish_and_sync(*arguments: Any) -> Any:
            file = finish(*arguments)
            # Rust has synced it.
            self.sync(file.local)
            return file

        patch.setattr("headwater.lake._stores.disk.sync_path", fsync)
        patch.setattr(FileWriter, "close", finish_and_sync)

    def restore(self, image: Image) -> None:
        shutil.rmtree(self.root)
        self.root.mkdir()
        for path, content in image:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


def check_after_crash(table: Lake, earlier: list[int]) -> list[int]:
    """Readers see no record twice, and all that they saw before. Together with the log, nothing is missing."""
    numbers = table.column()
    assert numbers == sorted({*numbers, *earlier})
    assert table.scan()["n"].to_pylist() == list(range(table.sent))
    return numbers


def visible_rows(table: Lake, column: str) -> list[Any] | None:
    """Returns the values that a reader finds, or None if it fails at an unfinished commit of a Parquet directory."""
    if table.format != "parquet":
        return table.column(column)
    try:
        rows = duckdb.sql(f"SELECT {column} FROM '{table.to}/*/*.parquet' ORDER BY n").fetchall()
    except duckdb.InvalidInputException as error:
        if "unfinished-commit" not in str(error):
            raise
        for read in (pq.read_table, lambda to: pl.read_parquet(f"{to}/*/*.parquet")):
            with pytest.raises((pa.ArrowInvalid, pl.exceptions.PolarsError)):
                read(table.to)
        return None
    return [value for (value,) in rows]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*do not fit")
def test_power_fails_while_the_types_change(local: Lake, tmp_path: Path) -> None:
    for values in ([{"x": 1}, {"x": 2}], [{"x": "a"}]):
        local.send(values, days=[0, 1])
        local.export(partition_by="__timestamp", bad_rows="column")
    with ExitStack() as descriptors, pytest.MonkeyPatch.context() as patch:
        disk = Disk(tmp_path, descriptors)
        disk.watch(patch)
        local.export(retype=True, value_schema="x string, ...")
    disk.crash()
    old = [1, 2, None]
    new = ["1", "2", "a"]
    seen = []
    for image in disk.images:
        disk.restore(image)
        seen.append(visible_rows(local, "x"))
        assert seen[-1] in (old, None, new)
        assert local.scan()["x"].to_pylist() in (old, new)
        local.export(retype=True, value_schema="x string, ...")
        assert visible_rows(local, "x") == new
    assert old in seen
    assert new in seen


@pytest.mark.parametrize("options", [{"merge": True}, {"current_state": True}], ids=str)
def test_readers_miss_no_row_without_an_atomic_exchange(
    directory: Lake, monkeypatch: pytest.MonkeyPatch, options: dict[str, bool]
) -> None:
    def send() -> None:
        with headwater.Producer(directory.target) as producer:
            producer.produce(directory.topic, '{"n": 1}', key="a")

    send()
    directory.export(**options)
    send()
    seen = []
    monkeypatch.setattr("headwater.lake._stores.local.CAN_EXCHANGE_PATHS", False)
    monkeypatch.setattr("headwater.lake._stores.disk.sync_path", lambda _: seen.append(visible_rows(directory, "n")))
    directory.export(**options)
    counts = [len(rows) for rows in seen if rows is not None]
    assert (None in seen, counts, counts[0]) == (True, sorted(counts), 1)
    assert seen[-1] == ([1, 1] if "merge" in options else [1])


def test_a_folder_that_is_a_link_is_readable_after_a_merge(directory: Lake, tmp_path: Path) -> None:
    directory.send(1)
    directory.export()
    folder = next(Path(directory.to).glob("*=*"))
    folder.symlink_to(folder.rename(tmp_path / "elsewhere"))
    directory.send(1)
    directory.export(merge=True)
    assert visible_rows(directory, "n") == [0, 1]


@pytest.mark.long
def test_power_fails_at_each_step(local: Lake, tmp_path: Path) -> None:
    local.send([{"amount": 1}] * 2)
    local.export()
    local.send([{"amount": 0.5}] * 2)
    with ExitStack() as descriptors, pytest.MonkeyPatch.context() as patch:
        patch.setattr("headwater.lake._formats.delta.log.CHECKPOINT_COMMITS", 2)
        disk = Disk(tmp_path, descriptors)
        disk.watch(patch)
        local.export(merge=True)
    disk.restore(disk.crash())
    assert local.column() == [0, 1, 2, 3]
    assert len(disk.images) > 5
    for image in disk.images:
        disk.restore(image)
        check_after_crash(local, [0, 1])
        local.export()
        assert local.column("amount") == [1, 1, 0.5, 0.5]


@pytest.mark.long
def test_power_fails_while_days_expire(local: Lake, tmp_path: Path) -> None:
    local.send(3, days=[-1000, -999, today()])
    local.export(partition_by="__timestamp")
    with ExitStack() as descriptors, pytest.MonkeyPatch.context() as patch:
        disk = Disk(tmp_path, descriptors)
        disk.watch(patch)
        local.export(retention="1d")
    assert len(disk.images) > 3
    for image in disk.images:
        disk.restore(image)
        assert local.column() in ([0, 1, 2], [1, 2], [2])
        local.export(retention="1d")
        assert local.column() == local.scan()["n"].to_pylist() == [2]
        assert len(list(Path(local.to).rglob("part-*"))) == 1


@pytest.mark.long
@pytest.mark.parametrize("case", ["create", "overwrite", "overwrite without an exchange", "overwrite with days"])
def test_a_power_failure_leaves_the_old_or_the_new_table(directory: Lake, tmp_path: Path, case: str) -> None:
    directory.send(4)
    old = None if case == "create" else directory.export(end=1).records
    with ExitStack() as descriptors, pytest.MonkeyPatch.context() as patch:
        if "without" in case:
            patch.setattr("headwater.lake._stores.local.CAN_EXCHANGE_PATHS", False)
        disk = Disk(tmp_path, descriptors)
        disk.watch(patch)
        directory.export(overwrite=True, partition_by="__timestamp" if "days" in case else None)
    disk.restore(disk.crash())
    directory.check_complete()
    counts = set()
    for image in disk.images:
        disk.restore(image)
        counts.add(getattr(lake.describe_table(directory.to), "records", None))
        if old:
            assert visible_rows(directory, "n") in (None, [0, 1], [0, 1, 2, 3])
        directory.export()
        assert directory.column() == [0, 1, 2, 3]
        assert len(list(Path(directory.to).rglob("table.parquet"))) == 1
    assert counts == {old, 4}


def test_a_new_folder_costs_one_sync(new_lake: Callable[..., Lake], monkeypatch: pytest.MonkeyPatch) -> None:
    def syncs(days: int) -> int:
        table = new_lake()
        table.send(days, days=range(days))
        synced: list[Path] = []
        monkeypatch.setattr("headwater.lake._stores.disk.sync_path", synced.append)
        table.export(partition_by="__timestamp")
        return len(synced)

    few = syncs(1)
    assert few <= 21
    assert syncs(6) == few + 5


def test_a_reader_finds_a_manifest_that_an_overwrite_moves(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    def list_and_overwrite(store: LocalStore, folder: str) -> list[str]:
        names = original(store, folder)
        if folder == "_headwater":
            monkeypatch.undo()
            directory.export(overwrite=True, partition_by="__timestamp")
        return names

    directory.send(4)
    directory.export(end=1)
    original = LocalStore.names
    monkeypatch.setattr(LocalStore, "names", list_and_overwrite)
    assert lake.describe_table(directory.to).records == 4


def test_readers_round_no_value_while_a_column_widens(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    def read_as_after_a_kill(_: Path) -> None:
        seen.update(amount for (amount,) in duckdb.sql(f"SELECT amount FROM '{directory.to}/*/*.parquet'").fetchall())
        assert seen <= {1, 19.99}
        assert set(pq.read_table(directory.to)["amount"].to_pylist()) <= seen

    seen: set[float] = set()
    directory.send([{"amount": 1}] * 2, days=[0, 1])
    directory.export(partition_by="__timestamp")
    directory.send([{"amount": 19.99}] * 2, days=[1, 2])
    monkeypatch.setattr("headwater.lake._stores.disk.sync_path", read_as_after_a_kill)
    directory.export()
    assert seen == {1, 19.99}


class Killed(BaseException):
    pass


def test_power_fails_after_a_kill_before_the_manifest_was_synced(directory: Lake, tmp_path: Path) -> None:
    replace = Path.replace

    def replace_and_die(source: Path, target: Path) -> None:
        replace(source, target)
        if target.name == "table.parquet":
            raise Killed

    directory.send(2)
    directory.export()
    directory.send(2)
    with ExitStack() as descriptors, pytest.MonkeyPatch.context() as patch:
        disk = Disk(tmp_path, descriptors)
        disk.watch(patch)
        patch.setattr(Path, "replace", replace_and_die)
        with pytest.raises(Killed):
            directory.export()
        assert directory.export().records == 0
    disk.restore(disk.crash())
    directory.export()
    directory.check_complete()


@contextmanager
def killed_after_writes(count: int) -> Iterator[None]:
    """Ends the block after this many writes to a bucket."""
    call = BucketStore._call

    def call_and_die(store: BucketStore, request: Any, *arguments: Any) -> object:
        nonlocal count
        response = call(store, request, *arguments)
        if request.__name__ not in ("download", "names", "paths") and (count := count - 1) == 0:
            raise Killed
        return response

    with pytest.MonkeyPatch.context() as patch, suppress(Killed):
        patch.setattr(BucketStore, "_call", call_and_die)
        yield


@pytest.mark.slow
@pytest.mark.parametrize("format", FORMATS)
def test_killed_after_each_write_to_s3(new_lake: Callable[..., Lake], format: str) -> None:
    table = new_lake(format, "s3")
    table.send(2)
    exporter = table.exporter(partition_by="__timestamp")
    exporter.catch_up()

    for step in itertools.count(1):
        earlier = list(range(table.sent))
        table.send(2, days=[0, 1])
        with killed_after_writes(step):
            exporter.catch_up()
            break
        check_after_crash(table, earlier)
        exporter.catch_up()
    assert step > 3
    table.check_complete()


@pytest.mark.parametrize("ignored", ["replace", "create"])
@pytest.mark.external
def test_a_server_without_conditional_writes_is_refused(
    new_lake: Callable[..., Lake], monkeypatch: pytest.MonkeyPatch, ignored: str
) -> None:
    call = BucketStore._call

    def unconditional(store: BucketStore, request: Any, *arguments: Any) -> object:
        if request.__name__ == ignored:
            return call(store, request.__self__.replace, *arguments[:2], None)
        return call(store, request, *arguments)

    monkeypatch.setattr(BucketStore, "_call", unconditional)
    with pytest.raises(StorageError, match="ignores conditional writes"):
        new_lake("parquet", "s3").export()


def kill_two_exporters(table: Lake, rounds: int) -> None:
    chance = random.Random(table.format)
    seen = []
    command = [sys.executable, "-m", "headwater", "export", table.topic, "-b", table.target, "--to", table.to]
    command += ["--follow", "--commit-interval", "0.01", "--commit-records", "20"]
    # S3 cannot replace several plain files at once.
    command += ["--merge"] if table.is_local or table.format != "parquet" else []
    table.send(2)
    table.export(partition_by="__timestamp")
    for _ in range(rounds):
        table.send(150, days=[0, 1])
        with ExitStack() as stack:
            reader, writer = os.pipe()
            log = stack.enter_context(os.fdopen(reader))
            exporters = [stack.enter_context(subprocess.Popen(command, stderr=writer)) for _ in range(2)]
            os.close(writer)
            for exporter in exporters:
                stack.callback(exporter.kill)
            assert any("exported" in line for line in log)
            for exporter in exporters:
                time.sleep(chance.uniform(0, 0.2))
                exporter.kill()
            assert [exporter.wait() for exporter in exporters] == [-9, -9], log.read()
        seen = check_after_crash(table, seen)
    table.send(2)
    table.export(merge=True)
    table.check_complete()
    assert lake.describe_table(table.to).files == 2
    assert {path.name for path in Path(table.to).glob("_headwater/*/*")} <= {"table.parquet", "reserved"}


@pytest.mark.long
def test_random_kills(directory: Lake) -> None:
    kill_two_exporters(directory, rounds=2)


@pytest.mark.slow
def test_random_kills_everywhere(anywhere: Lake) -> None:
    kill_two_exporters(anywhere, rounds=3)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*do not fit")
@pytest.mark.parametrize("format", FORMATS)
def test_retype_is_killed_after_each_write_to_s3(new_lake: Callable[..., Lake], format: str) -> None:
    for step in itertools.count(1):
        table = new_lake(format, "s3")
        for value in (1, "a"):
            table.send([{"x": value}], days=[0, 1])
            table.export(partition_by="__timestamp", bad_rows="column")
        with killed_after_writes(step):
            table.export(retype=True, value_schema="x string, ...")
            break
        if not any("unfinished-commit" in path for path in BucketStore(table.to).paths()):
            assert table.column("x") in ([1, None], ["1", "a"])
        table.export(retype=True, value_schema="x string, ...")
        assert table.column("x") == ["1", "a"]
    assert step > 3
