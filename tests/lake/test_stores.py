"""One suite for every kind of store: exports in all formats, `lake=`, backups, kills, and two writers."""

from __future__ import annotations

import itertools
import os
import pickle
import random
import shutil
import subprocess
import sys
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

import deltalake
import headwater
import polars as pl
import pytest
from headwater import copies, lake
from headwater.lake._errors import ConflictError
from headwater.lake._formats.detection import open_table
from headwater.lake._stores import disk, local
from headwater.lake._stores.bucket import BucketStore
from headwater.lake._stores.urls import store_at
from support import TESTS
from support.lakes import FORMATS, Lake
from support.stores import KINDS, isolate

pytestmark = [pytest.mark.unix("mounts and signals"), pytest.mark.filterwarnings("ignore:.*cannot exclude")]

# These need no other program.
QUICK = ("without-links", "bare", "google")
# Only this process has their limits.
SIMULATED = ("without-links", "bare")
UNPROTECTED = ("bare", "rclone")
SLOW = [pytest.mark.slow, pytest.mark.external]
_numbers = itertools.count()


class Place(NamedTuple):
    kind: str
    location: str

    def new(self) -> str:
        return f"{self.location}/a folder/n{next(_numbers)}"


@pytest.fixture(scope="module", params=[pytest.param(kind, marks=[] if kind in QUICK else SLOW) for kind in KINDS])
def place(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    with pytest.MonkeyPatch.context() as patch:
        isolate(patch, tmp_path_factory.mktemp("home"))
        with KINDS[request.param](patch, tmp_path_factory.mktemp("store")) as location:
            yield Place(request.param, location)


@pytest.fixture(params=FORMATS)
def table(request: pytest.FixtureRequest, place: Place, new_lake: Callable[..., Lake]) -> Lake:
    created = new_lake(request.param)
    created.to = place.new().replace(" ", "-")
    return created


def numbers(table: Lake) -> list[int]:
    """Reads the table with the clients of other libraries. pyiceberg has none for Google's XML API."""
    if table.to.startswith(("/", "s3:")):
        return table.column()
    if table.format == "iceberg":
        opened = open_table(table.to, None, None)
        return sorted(n for file in opened.files() for n in pl.read_parquet(file.path, credential_provider=None)["n"])
    if table.format == "delta":
        rows = deltalake.QueryBuilder().register("t", deltalake.DeltaTable(table.to)).execute("SELECT n FROM t")
        return sorted(pl.DataFrame(rows)["n"])
    return sorted(pl.read_parquet(f"{table.to}/*/*.parquet", credential_provider=None)["n"])


def check(table: Lake) -> None:
    assert numbers(table) == table.scan()["n"].to_pylist() == list(range(table.sent))


def test_files(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    store = store_at(place.new())
    assert (store.names(""), store.paths(), store.read("file")) == ([], set(), None)
    store.claim("delta")
    store.write_if("file", b"one", None)
    with store.locked(recovering=""):
        store.write_if("file", b"two", b"one")
        for outdated in (None, b"one"):
            with pytest.raises(ConflictError):
                store.write_if("file", b"three", outdated)
    odd = "day=1/ä +%20#&"
    for source, target in [("file", odd), ("file", odd)]:
        store.move({target: source})
    store.write("empty", b"")
    assert store.paths() == {odd, "empty", "_headwater/format"}
    assert (store.names("", "d"), store.names("day=1", "ä"), store.names("day=1", "b")) == (["day=1"], [odd[6:]], [])
    assert (store.names("", "empty"), store.names("", "emptx")) == (["empty"], [])
    monkeypatch.setattr("headwater.lake._stores.bucket.READ_BYTES_MIN", 2)
    with store.open(odd) as file:
        assert (file.seek(0, os.SEEK_END), file.seek(0), file.read()) == (3, 0, b"two")
    assert store.read("empty") == b""
    for path in (odd, "empty"):
        store.delete(path)
        store.delete(path)
        assert store.read(path) is None
        with pytest.raises(ConflictError):
            store.write_if(path, b"three", b"two")


@pytest.mark.slow
def test_a_large_file(place: Place, tmp_path: Path) -> None:
    (local := tmp_path / "large").write_bytes(content := random.Random(0).randbytes((16 << 20) + 5))
    (store := store_at(place.new())).upload({"large": local})
    store.move({"moved": "large"})
    assert store.paths() == {"moved"}
    assert store.read("moved") == content


@pytest.mark.long
def test_export_scan_and_merge(table: Lake, place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._formats.delta.log.CHECKPOINT_COMMITS", 2)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for values in ([{}, {}], [{"x": 1}], [{"x": 1.5}]):
            table.send(values, days=[0, 1])
            assert table.export(partition_by="__timestamp").records == len(values)
        assert lake.merge(table.to) == 4
    messages = [str(each.message) for each in caught if "file" in str(each.message)]
    assert len(messages) == (place.kind in UNPROTECTED), messages
    assert all("cannot exclude a second writer" in message for message in messages)
    check(table)
    table.send(1)
    scan = pickle.loads(pickle.dumps(headwater.scan(table.topic, table.target, lake=table.to)))
    assert (scan.count(), lake.describe_table(table.to).files) == (5, 2)


@pytest.mark.long
def test_a_second_writer_continues_from_the_first(table: Lake) -> None:
    for _ in range(2):
        table.send(2)
        assert table.export(before_commit=table.export).records == 0
    check(table)


@pytest.mark.slow
def test_the_current_state_keeps_replaced_files_for_running_queries(table: Lake) -> None:
    files = set()
    for value in range(3):
        with headwater.Producer(table.target) as producer:
            producer.produce(table.topic, f'{{"n": {value}}}', key="k")
        table.export(current_state=True)
        files |= {file.path.removeprefix(f"{table.to}/") for file in open_table(table.to, None, None).files()}
        assert numbers(table) == [value]
    assert table.format == "parquet" or (len(files) == 3 and files <= store_at(table.to).paths())


def test_backup_and_restore(place: Place, directory: Lake) -> None:
    location = place.new()
    for _ in range(2):
        directory.send(2)
        notes = copies.backup(directory.target, location, topics=directory.topic).warnings
        assert sum("cannot exclude a second writer" in note for note in notes) == (place.kind == "rclone")
    assert copies.check_backup(location, full=True)
    assert headwater.scan(directory.topic, location).count() == 4
    copies.restore(location, directory.target, topics=directory.topic, prefix="restored-")
    assert headwater.scan(f"restored-{directory.topic}", directory.target).count() == 4


@pytest.mark.linux("LD_PRELOAD")
@pytest.mark.parametrize(
    ("missing", "text"), [("LOCKS", "cannot exclude a second writer"), ("RENAMES", "that can rename files")]
)
def test_a_backup_names_what_its_file_system_lacks(
    broker: Any, topic: str, tmp_path: Path, missing: str, text: str
) -> None:
    source = TESTS / "support/programs/missing_call.c"
    library = tmp_path / "missing_call.so"
    subprocess.run(
        ["cc", "-std=c23", "-shared", "-fPIC", f"-DWITHOUT_{missing}", "-o", library, source, "-ldl"], check=True
    )
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "a")
    command = [sys.executable, "-m", "headwater", "backup", str(tmp_path / "backup"), "-b", broker.bootstrap_servers]
    variables = os.environ | {"LD_PRELOAD": str(library)}
    done = subprocess.run([*command, topic], env=variables, capture_output=True, text=True, check=False)
    assert done.stderr.count(text) == 1, done.stderr
    assert (done.returncode == 0) == (missing == "LOCKS")
    assert done.returncode or headwater.scan(topic, tmp_path / "backup").count() == 1


class Killed(BaseException):
    pass


def kill_at(step: int, patch: pytest.MonkeyPatch) -> None:
    """Ends an export after so many changes of its store, or in the middle of one that is not atomic."""
    steps = itertools.count(1)

    def after(change: Callable[..., Any], is_change: Callable[..., bool] = lambda *_: True) -> Callable[..., Any]:
        def run(*arguments: Any) -> Any:
            result = change(*arguments)
            if is_change(*arguments) and next(steps) == step:
                raise Killed
            return result

        return run

    def write_halves(path: Path, content: bytes) -> None:
        for size in (len(content) // 2, len(content)):
            after(path.write_bytes)(content[:size])

    reads = ("download", "names", "paths")
    patch.setattr(BucketStore, "_call", after(BucketStore._call, lambda _, call, *__: call.__name__ not in reads))
    patch.setattr(disk, "rename", after(disk.rename))
    patch.setattr(os, "link", after(os.link))
    patch.setattr(local, "_write_in_place", write_halves)
    patch.setattr(shutil, "copyfile", lambda source, target: write_halves(target, source.read_bytes()))


def kill_at_each_step(table: Lake, *, is_new: bool) -> None:
    for step in itertools.count(1):
        table.to += "x" if is_new else ""
        table.send(2)
        with pytest.MonkeyPatch.context() as patch, suppress(Killed):
            kill_at(step, patch)
            table.export(merge=not is_new)
            break
        if lake.describe_table(table.to):
            assert table.scan()["n"].to_pylist() == list(range(table.sent))
        table.export()
        assert numbers(table) == list(range(table.sent))
    assert step > 2


@pytest.mark.slow
def test_killed_at_each_step(table: Lake) -> None:
    kill_at_each_step(table, is_new=True)
    kill_at_each_step(table, is_new=False)


def test_a_commit_that_is_cut_off_without_renames(new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch, KINDS["bare"](patch, tmp_path):
        (table := new_lake("delta")).send(2)
        table.export()
        table.send(2)
        with pytest.MonkeyPatch.context() as inner, pytest.raises(Killed):
            # Two steps each for the data file and for the copy of the entry.
            kill_at(5, inner) or table.export()
        assert not Path(table.to, f"_delta_log/{1:020}.json").read_bytes().endswith(b"\n")
        assert lake.describe_table(table.to).records == 4
        assert table.export().records == 0
        check(table)


def run_and_kill(command: list[str], count: int, chance: random.Random, sign: str) -> None:
    """Runs a command several times at once, and kills the processes soon after one has printed `sign`."""
    with ExitStack() as stack:
        reader, writer = os.pipe()
        log = stack.enter_context(os.fdopen(reader))
        command = [sys.executable, "-m", "headwater", *command]
        processes = [stack.enter_context(subprocess.Popen(command, stderr=writer)) for _ in range(count)]
        os.close(writer)
        for process in processes:
            stack.callback(process.kill)
        lines = []
        assert any(lines.append(line) or sign in line for line in log), lines
        for process in processes:
            time.sleep(chance.uniform(0, 0.3))
            process.kill()
        assert [process.wait() for process in processes] == [-9] * count, [*lines, log.read()]


@pytest.mark.slow
def test_two_exporters_are_killed(table: Lake, place: Place) -> None:
    if place.kind in SIMULATED:
        pytest.skip("other processes see an ordinary disk")
    chance = random.Random(table.format)
    command = ["export", table.topic, "-b", table.target, "--to", table.to, "--format", table.format]
    for _ in range(2):
        table.send(200)
        run_and_kill(
            [*command, "--follow", "--commit-interval", "0.01", "--commit-records", "10"], 2, chance, "exported"
        )
        assert table.scan()["n"].to_pylist() == list(range(table.sent))
    table.export(value_format="auto")
    check(table)


@pytest.mark.slow
def test_a_second_backup_ends_the_first(place: Place, directory: Lake) -> None:
    location = place.new()
    arguments = {"topics": directory.topic}
    first = copies.Backup(directory.target, location, interval="1h", **arguments)
    first.start()
    try:
        for run in (first.catch_up, lambda: copies.backup(directory.target, location, **arguments)):
            directory.send(2)
            run()
        directory.send(2)
        with pytest.raises(headwater.errors.StorageError, match="has taken over"):
            first.catch_up()
    finally:
        with suppress(headwater.errors.StorageError):
            first.stop()
    assert copies.backup(directory.target, location, **arguments).topics[0].records == 6
    assert copies.check_backup(location, full=True)
