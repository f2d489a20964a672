"""Runs pipelines in tests, and reads both of their ends."""

from __future__ import annotations

import copy
import json
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import headwater
from headwater import connect


class SqliteFile:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.url = f"sqlite:///{path}"

    def __call__(self, sql: str) -> list[tuple[Any, ...]]:
        with closing(sqlite3.connect(self.path, timeout=60)) as connection, connection:
            return [row for statement in sql.split(";") for row in connection.execute(statement)]


class Pipeline:
    """A name for a pipeline and for its topic."""

    def __init__(self, target: Any, name: str) -> None:
        self.target = target
        self.name = name
        self.dead = f"{name}-dead"

    def run(self, connector: connect.Connector, suffix: str = "") -> connect.Status:
        name = self.name + suffix
        return connect.Runner({name: connector}, self.target).catch_up()[name]

    def start(self, connector: connect.Connector) -> connect.Runner:
        return connect.Runner({self.name: connector}, self.target).start()

    def open(self, sink):
        """Opens a sink as a runner does, so that a test can call its `write`."""
        with headwater.Consumer(self.target) as consumer:
            sink._create_decoder(consumer, print)
        sink.open(connect.Context(self.name, {}, print))

    def check(self, connector: connect.Connector) -> str | None:
        return connect.check({self.name: connector}, self.target)[self.name]

    def reset(self, connector: connect.Connector) -> None:
        connect.reset({self.name: connector}, self.target)

    def send(self, *pairs: tuple[Any, Any]) -> None:
        with headwater.Producer(self.target) as producer:
            for pair in pairs:
                key, value = (json.dumps(part) if isinstance(part, dict) else part for part in pair)
                producer.produce(self.name, value, key=key, partition=0)

    def records(self, topic: str = "") -> list[headwater.Record]:
        partition = (topic or self.name, 0)
        records = []
        with headwater.Admin(self.target) as admin:
            end = admin.list_offsets([partition])[partition]
        with headwater.Consumer(self.target, isolation_level="read_committed") as consumer:
            consumer.assign([partition])
            while consumer.position(partition) < end:
                records += consumer.poll(max_records=10_000, timeout=0.05)
        return records

    def values(self, topic: str = "") -> list[Any]:
        return [json.loads(record.value or "null") for record in self.records(topic)]


def interrupted(source: connect.Source, *numbers: int) -> connect.Source:
    """Returns a source that has an outage after the batches with these numbers, not counting empty ones."""
    count = 0

    def read(context: connect.Context):
        nonlocal count
        with closing(source.read(context)) as batches:
            for batch in batches:
                yield batch
                count += bool(batch.messages)
                if batch.messages and count in numbers:
                    raise ConnectionError("interrupted by the test")

    changed = copy.copy(source)
    changed.read = read
    return changed
