"""What a task consists of, and the server, folder and inputs that it can use."""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import headwater
import numpy as np
import polars as pl
from support.server import Server

#: Does the timed work, with an unused name for its topics, groups and files. Returns its result, or a function that
#: fetches the result once the clock has stopped.
Side = Callable[[str], Any]

COLUMNS = ("id", "station", "meters", "fare")


class Sides(NamedTuple):
    ours: Side
    baseline: Side
    #: Runs before the clock starts, with the name that the side gets.
    before: Callable[[str], object] | None = None


class Task(NamedTuple):
    title: str
    baseline: str
    small: int
    large: int
    prepare: Callable[[Bench, int], Sides]


class Tasks(list[Task]):
    def add(self, title: str, baseline: str, small: int, large: int) -> Callable[[Any], Any]:
        """Returns a decorator for the function that prepares the input of a size, and returns both sides."""

        def register(prepare: Callable[[Bench, int], Sides]) -> Callable[[Bench, int], Sides]:
            self.append(Task(title, baseline, small, large, prepare))
            return prepare

        return register


class Bench:
    def __init__(self, server: Server, folder: Path, seed: int) -> None:
        self.server = server
        self.address = server.bootstrap
        self.folder = folder / "files"
        self.seed = seed
        self.admin = headwater.Admin(self.address)
        #: Closes what a task has opened.
        self.stack = ExitStack()
        self._numbers = itertools.count()

    @contextmanager
    def scope(self) -> Iterator[None]:
        """Removes the topics and files of one task at its end."""
        self.folder.mkdir()
        try:
            with self.stack:
                yield
        finally:
            self.admin.delete_topics([name for name in self.admin.list_topics() if name.startswith("bench")])
            shutil.rmtree(self.folder)

    def name(self, before: Callable[[str], object] | None = None) -> str:
        name = f"bench{next(self._numbers)}x"
        if before:
            before(name)
        return name

    def create(self, name: str, partitions: int = 3, **options: Any) -> None:
        self.admin.create_topic(name, partitions=partitions, **options)

    def topic(self, frame: pl.DataFrame, partitions: int = 3, **options: Any) -> str:
        """Returns a new topic with these rows."""
        name = self.name(lambda name: self.create(name, partitions))
        with headwater.Producer(self.address) as producer:
            producer.send_arrow(name, frame, **options)
        return name

    def lines(self, frame: pl.DataFrame) -> Path:
        """Returns a new file with these rows as JSON Lines."""
        path = self.folder / f"{self.name()}.jsonl"
        frame.write_ndjson(path)
        return path

    def read(self, topic: str, *columns: str) -> Callable[[], list[Any]]:
        """Returns the result of a side that has written to a topic."""
        return lambda: rows(headwater.scan(topic, self.address).to_polars(), *columns)

    def rides(self, count: int) -> pl.DataFrame:
        """Returns rides on rented bicycles, one per second."""
        random = np.random.default_rng(self.seed)
        return pl.DataFrame(
            {
                "id": np.arange(count),
                "ms": 1_750_000_000_000 + np.arange(count) * 1000,
                "station": pl.Series(random.zipf(1.3, count) % 400).cast(str) + " Åsen vei",
                "meters": random.integers(50, 20_000, count),
                "fare": random.integers(100, 5000, count) / 4,
                "is_member": random.random(count) < 0.7,
                "note": random.choice(np.array([None, 'flat "tyre"', "brakes\nsqueak", "ok"]), count).tolist(),
            },
            schema_overrides={"note": pl.String},
        )

    def nested_rides(self, count: int) -> pl.DataFrame:
        rider = pl.struct(name=pl.format("rider {}", pl.col("meters") % 999), is_member="is_member")
        stops = [pl.struct(meters=pl.col("meters") // part, latitude=59 + pl.col("fare") / 977) for part in (1, 2, 3)]
        return self.rides(count).with_columns(rider=rider, stops=pl.concat_list(stops))


def rows(table: Any, *columns: str) -> list[Any]:
    """Returns the sorted rows of some columns, which is how results are compared."""
    columns = columns or COLUMNS
    return pl.DataFrame(table).select(columns).sort(columns).rows()
