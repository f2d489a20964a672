"""The situations in which a reader continues from its checkpoint, and the five readers that must agree about them.

A situation writes numbers, lets the readers run, changes the topic, and says what their next run must do.
"""

from __future__ import annotations

import io
import json
import logging
import shutil
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, redirect_stderr
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pyarrow.dataset as ds
import pytest
from headwater import connect, copies, streams

from support.pipelines import Pipeline, SqliteFile
from support.server import QUICK_GROUPS
from support.waiting import until

KINDS = ("deleted", "truncated", "recreated", "not-copied")
JSON = {"value_format": "json", "value_schema": "n long"}
SETTINGS = {**QUICK_GROUPS, "log.cleaner.backoff.ms": 50}
COMPACTED = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}


@dataclass
class World:
    """A topic and its readers. `stopped` stops the first cluster for a moment, and yields its data directory."""

    cluster: str
    topic: str
    folder: Path
    stopped: Callable[[World], AbstractContextManager[Path]]
    readers: Iterable[Reader]
    exits: ExitStack = field(default_factory=ExitStack)
    # What a reader keeps between its runs, unless it has its own storage.
    memory: dict[Reader, Any] = field(default_factory=dict)

    def admin(self, call: str, *arguments: Any, **options: Any) -> Any:
        with headwater.Admin(self.cluster) as admin:
            return getattr(admin, call)(*arguments, **options)

    def create(self, config: dict[str, Any] | None = None) -> None:
        self.admin("create_topic", self.topic, partitions=1, topic_config={"retention.ms": -1, **(config or {})})
        until(lambda: self.topic in self.admin("list_topics"))

    def delete(self) -> None:
        self.admin("delete_topics", self.topic)
        until(lambda: self.topic not in self.admin("list_topics"))

    def write(self, numbers: Iterable[int], partition: int = 0, **options: Any) -> None:
        with headwater.Producer(self.cluster) as producer:
            for number in numbers:
                producer.produce(self.topic, json.dumps({"n": number}), partition=partition, **options)

    def another_cluster(self) -> str:
        return self.exits.enter_context(headwater.Broker(config=SETTINGS)).bootstrap_servers

    def switch(self) -> None:
        """Moves the topic, and those of its readers, to a new cluster with a planned promotion."""
        old = self.cluster
        self.cluster = self.another_cluster()
        names = f"*{self.topic}*"
        headwater.copies.Mirror(names, self.cluster, source=old, groups=names).catch_up()
        copies.promote(names, self.cluster, source=old)

    def expect(self, numbers: Iterable[int], kind: str | None = None, message: str | None = None) -> None:
        """Checks that each reader stops at a loss of this kind until it accepts it, and then has these numbers."""
        for reader in self.readers:
            if kind in KINDS:
                others = ",".join(other for other in KINDS if other != kind)
                for option in ["fail"] if reader is spark else ["fail", others]:
                    way_on = "failOnDataLoss=false" if reader is spark else f'on_data_loss="(warn|[a-z,-]*{kind})'
                    with pytest.raises(Exception, match=f"{message}.*\nhint: .*{way_on}"):
                        reader(self, option)
            with _reports() as reports:
                assert sorted(reader(self, kind if kind in KINDS else "fail")) == sorted(numbers), reader.__name__
            if kind:
                assert message in reports.getvalue(), reader.__name__
                with _reports() as reports:
                    assert sorted(reader(self, "fail")) == sorted(numbers), reader.__name__
            assert f"{self.topic}-0:" not in reports.getvalue(), reader.__name__


@contextmanager
def _reports() -> Iterator[io.StringIO]:
    """Collects Python's warnings, our log, and Spark's."""
    text = io.StringIO()
    logger = logging.getLogger("headwater")
    with warnings.catch_warnings(record=True) as caught, redirect_stderr(text), ExitStack() as exits:
        warnings.simplefilter("always")
        logger.addHandler(handler := logging.StreamHandler(text))
        exits.callback(logger.removeHandler, handler)
        yield text
    text.writelines(str(each.message) for each in caught)


@contextmanager
def on_headwater(folder: Path, readers: Iterable[Reader]) -> Iterator[World]:
    brokers = [headwater.Broker(folder / "data", config=SETTINGS)]

    @contextmanager
    def stopped(world: World) -> Iterator[Path]:
        brokers[-1].close()
        yield folder / "data"
        brokers.append(world.exits.enter_context(headwater.Broker(folder / "data", config=SETTINGS)))
        world.cluster = brokers[-1].bootstrap_servers

    world = World(brokers[0].bootstrap_servers, "numbers", folder, stopped, readers)
    with brokers[0], world.exits:
        yield world


# Each reader runs once with this `on_data_loss`, and returns the numbers of all its runs.
Reader = Callable[[World, str], list[int]]


def scan(world: World, on_data_loss: str) -> list[int]:
    start, numbers = world.memory.get(scan, (None, []))
    records = headwater.scan(world.topic, world.cluster, start=start, on_data_loss=on_data_loss, **JSON)
    world.memory[scan] = records.end_offsets.text, numbers + pa.table(records)["n"].to_pylist()
    return world.memory[scan][1]


def export(world: World, on_data_loss: str) -> list[int]:
    headwater.export(world.topic, world.cluster, world.folder / "table", on_data_loss=on_data_loss, **JSON)
    return [row["n"] for row in ds.dataset(world.folder / "table").to_table().to_pylist()]


def sink(world: World, on_data_loss: str) -> list[int]:
    database = SqliteFile(world.folder / "numbers.db")
    database("create table if not exists t (n integer)")
    connector = connect.SqlSink(url=database.url, topic=world.topic, table="t", on_data_loss=on_data_loss)
    Pipeline(world.cluster, world.topic).run(connector)
    return [number for (number,) in database("select n from t")]


def job(world: World, on_data_loss: str) -> list[int]:
    copier = streams.Job(f"{world.topic}-job", world.cluster, on_data_loss=on_data_loss)
    copier.stream(world.topic, "n long").to(output := f"{world.topic}-output")
    copier.catch_up()
    # A commit returns shortly before its records can be read as committed.
    records = headwater.scan(output, world.cluster, isolation_level="read_uncommitted", **JSON)
    return pa.table(records)["n"].to_pylist()


def spark(world: World, on_data_loss: str) -> list[int]:
    """Calls a stream reader as Spark does after a restart, but without a JVM."""
    from pyspark_headwater.options import ReadOptions, Use
    from pyspark_headwater.schema import Layout, fixed_schema
    from pyspark_headwater.stream import BEGINNING, UnlimitedStreamReader

    options = {"kafka.bootstrap.servers": world.cluster, "subscribe": world.topic, "startingOffsets": "earliest"}
    read = ReadOptions.parse(options | {"failOnDataLoss": str(on_data_loss == "fail")}, Use.STREAM)
    reader = UnlimitedStreamReader(Layout.of(fixed_schema(headers=False), read), read)
    before, start, numbers = world.memory.get(spark, (BEGINNING, BEGINNING, []))
    try:
        reader.partitions(before, start)
        end = json.loads(json.dumps(reader.latestOffset()))
        batches = [batch for task in reader.partitions(start, end) for batch in reader.read(task)]
    finally:
        reader.stop()
    numbers = numbers + [json.loads(value)["n"] for batch in batches for value in batch["value"].to_pylist()]
    world.memory[spark] = start, end, numbers
    return numbers


def _begin(world: World, count: int) -> None:
    world.create()
    world.write(range(count))
    world.expect(range(count))


def deleted_before_the_first_run_and_after_reading(world: World) -> None:
    world.create()
    world.write(range(4))
    world.admin("delete_records", {(world.topic, 0): 2})
    world.expect([2, 3])
    world.write([4])
    world.admin("delete_records", {(world.topic, 0): 4})
    world.expect([2, 3, 4])


def deleted_after_a_run_on_an_empty_topic(world: World) -> None:
    _begin(world, 0)
    world.write(range(10))
    world.admin("delete_records", {(world.topic, 0): 6})
    world.expect(range(6, 10), "deleted", f"{world.topic}-0: offsets 0 to 5 were deleted")


def deleted_in_an_added_partition(world: World) -> None:
    _begin(world, 2)
    world.admin("create_partitions", world.topic, 2)
    until(lambda: len(world.admin("describe_topic", world.topic).partitions) == 2)
    world.write(range(2, 6), partition=1)
    world.admin("delete_records", {(world.topic, 1): 3})
    world.expect([0, 1, 5], "deleted", f"{world.topic}-1: offsets 0 to 2 were deleted")


def compacted(world: World) -> None:
    world.create(COMPACTED | {"delete.retention.ms": 0})
    world.write([0], key="first", timestamp=1)
    world.expect([0])
    for number, key in [(1, "a"), (2, "a"), (3, "b")]:
        world.write([number], key=key, timestamp=10 * number)
    until(lambda: headwater.scan(world.topic, world.cluster).count() == 3)
    world.expect([0, 2, 3], "compacted", f"{world.topic}-0: compaction may have removed tombstones")


@contextmanager
def _undone(world: World) -> Iterator[None]:
    """Returns the log to its present state at the end of the block."""
    # Only this partition goes back, because a job has its checkpoint in the same cluster.
    with world.stopped(world) as data:
        shutil.copytree(log := next(data.rglob(f"{world.topic}-0")), world.folder / "snapshot")
        flushed = {file: file.read_bytes() for file in log.parent.glob("re*-offset-checkpoint")}
    yield
    with world.stopped(world):
        shutil.rmtree(log)
        shutil.copytree(world.folder / "snapshot", log)
        for file, content in flushed.items():
            file.write_bytes(content)


def roll_back(world: World) -> None:
    """Lets the readers have 12 records, and then returns the log to 10."""
    _begin(world, 10)
    with _undone(world):
        world.write([10, 11])
        world.expect(range(12))


def write_keys(world: World, first: int, keys: str, *, kept: int | None = None) -> None:
    """Writes a number with each key, and waits until compaction has left `kept` records in the topic."""
    for number, key in enumerate(keys, first):
        world.write([number], key=key)
    until(lambda: kept is None or headwater.scan(world.topic, world.cluster).count() == kept)


def compacted_after_a_rollback_and_without(world: World) -> None:
    world.create(COMPACTED)
    with _undone(world):
        write_keys(world, 0, "a")
        world.expect([0])
    write_keys(world, 1, "bbc", kept=2)
    world.expect([0, 2, 3], "compacted", f"{world.topic}-0: the log may have been rolled back")
    write_keys(world, 4, "cd", kept=3)
    world.expect([0, 2, 3, 4, 5])


def truncated(world: World) -> None:
    roll_back(world)
    world.expect(range(12), "truncated", f"{world.topic}-0: offsets 10 to 11 were lost")
    world.write([12])
    world.expect(range(13))


def rolled_back_and_grown(world: World) -> None:
    roll_back(world)
    world.write(range(20, 25))
    world.expect([*range(12), 22, 23, 24], "truncated", "replaced when the log was rolled back")


def recreated(world: World) -> None:
    _begin(world, 2)
    world.delete()
    world.create()
    world.write(range(2, 5))
    world.expect(range(5), "recreated", f"topic {world.topic} was recreated")


def cloned(world: World) -> None:
    # A clone can split the transactions of a job, which `test_positions_in_copies.py` covers.
    world.readers = [reader for reader in world.readers if reader is not job]
    _begin(world, 10)
    world.write([10, 11])
    source = world.cluster
    world.cluster = world.another_cluster()
    headwater.copies.clone(world.topic, world.cluster, source=source)
    world.expect(range(12))


def moved_twice(world: World) -> None:
    _begin(world, 2)
    for number in (2, 3):
        world.write([number])
        world.switch()
    world.write([4])
    world.expect(range(5))


def missing_in_a_restored_topic(world: World) -> None:
    _begin(world, 2)
    headwater.copies.backup(world.cluster, world.folder / "backup", topics=world.topic)
    world.write([2, 3])
    world.expect(range(4))
    # Only Headwater can restore a backup.
    source = world.cluster
    world.cluster = world.another_cluster()
    headwater.copies.clone(f"*{world.topic}*", world.cluster, source=source)
    world.delete()
    headwater.copies.restore(world.folder / "backup", world.cluster, topics=world.topic)
    world.write(range(4, 9))
    world.expect(range(9), "not-copied", f"{world.topic}-0: offsets 2 to 3 were read in the source")


SITUATIONS = [
    deleted_before_the_first_run_and_after_reading,
    deleted_after_a_run_on_an_empty_topic,
    deleted_in_an_added_partition,
    compacted,
    truncated,
    rolled_back_and_grown,
    recreated,
    cloned,
    moved_twice,
    missing_in_a_restored_topic,
    compacted_after_a_rollback_and_without,
]
