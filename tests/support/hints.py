"""Makes a reader stop on its data, and then follows the hint of its error."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import duckdb
import headwater
import polars as pl
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from headwater import connect, streams

from support.pipelines import Pipeline, SqliteFile

LIMIT = "headwater.decoded.bytes.max"
MAXWELL = {"database": "shop", "table": "t", "type": "insert", "data": {}}
Options = dict[str, Any]


def row(id: int, v: object, **more: object) -> tuple[Any, Any]:
    return str(id), {"id": id, "v": v, **more}


class Topic(Pipeline):
    """Has the row 1 when a reader first runs."""

    def __init__(self, pipeline: Pipeline, folder: Path, database: Any = None) -> None:
        super().__init__(pipeline.target, pipeline.name)
        self.folder = folder
        self.database = database or SqliteFile(folder / "db")
        self.admin = headwater.Admin(self.target)
        self.admin.create_topic(self.name, partitions=1, topic_config={"retention.ms": -1})
        self.send(row(1, 1))

    def send(self, *pairs: tuple[Any, Any], partition: int = 0) -> None:
        with headwater.Producer(self.target, compression_type="lz4", max_request_size=32 << 20) as producer:
            for pair in pairs:
                key, value = (json.dumps(part) if isinstance(part, dict) else part for part in pair)
                producer.produce(self.name, value, key=key, partition=partition, timestamp=1000)

    def register(self, subject: str, *fields: tuple[str, str]) -> bytes:
        """Registers an Avro record, and returns the bytes that name it."""
        record = {"type": "record", "name": "R", "fields": [{"name": name, "type": type} for name, type in fields]}
        with SchemaRegistryClient({"url": self.target.schema_registry_url}) as client:
            return client.register_schema(self.name + subject, Schema(json.dumps(record), "AVRO")).to_bytes(5, "big")

    def export(self, **options: Any) -> list[Any]:
        headwater.export(self.name, self.target, self.folder / "table", **options)
        rows = duckdb.sql(f"FROM '{self.folder}/table/**/*.parquet'").pl()
        if "value" in rows:
            rows = (
                rows["value"]
                .cast(pl.String)
                .str.json_decode(pl.Struct({"id": pl.Int64, "v": pl.Int64}))
                .struct.unnest()
            )
        return rows["id", "v"].rows()

    def job(
        self, build: Callable[..., Any] | None = None, *, resets: bool = False, output: Any = None, **options: Any
    ) -> list[Any]:
        job = streams.Job(self.name, self.target, **options)
        if resets:
            job.reset()
        (build or table)(job, self.name).to(f"{self.name}-out", **output or {})
        job.catch_up()
        results = headwater.scan(f"{self.name}-out", self.target, current_state=True, value_schema="id long, v double")
        return results.to_polars()["id", "v"].rows()

    def sink(self, *, resets: bool = False, config: Any = None, **options: Any) -> list[Any]:
        settings = {"url": self.database.url, "topic": self.name, "table": "t", "mode": "upsert", "key": ["id"]}
        sink = connect.SqlSink(**settings | options)
        if resets:
            self.reset(sink)
        connect.Runner({self.name: sink}, self.target, config=config).catch_up()
        return self.database("select id, v from t")


def table(job: streams.Job, topic: str, schema: str = "id long, v long", **options: Any) -> Any:
    return job.table(topic, schema, key="id", **options)


def stream(job: streams.Job, topic: str, schema: str = "id long, v long", **options: Any) -> Any:
    return job.stream(topic, schema, key="id", **options)


def sending(*pairs: tuple[Any, Any]) -> Callable[[Topic], None]:
    """A good row follows the records, so that the result shows whether the reader has continued."""
    return lambda topic: topic.send(*pairs, row(2, 2))


def delete_unread_records(topic: Topic) -> None:
    topic.send(row(9, 9), row(2, 2))
    topic.admin.delete_records({(topic.name, 0): 2})


def recreate(topic: Topic) -> None:
    topic.admin.delete_topics(topic.name)
    topic.admin.create_topic(topic.name, partitions=1, topic_config={"retention.ms": -1})
    topic.send(row(2, 2))


def grow(topic: Topic) -> None:
    topic.admin.create_partitions(topic.name, 2)
    topic.send(row(2, 2), partition=1)


def move_a_key(topic: Topic) -> None:
    grow(topic)
    topic.send(row(3, 0), partition=0)
    topic.send(row(3, 3), partition=1)


def limit_topic(suffix: str, bytes_max: int) -> Callable[[Topic], None]:
    return lambda topic: topic.admin.alter_topic_config(topic.name + suffix, {"max.message.bytes": bytes_max})


def rejecting_dead_letters(name: str, config: Options) -> Callable[[Topic], None]:
    """Sends a bad record that has no key, and creates a topic for dead letters."""

    def cause(topic: Topic) -> None:
        topic.admin.create_topic(name, partitions=1, topic_config=config)
        topic.send((None, "text"), row(2, 2))

    return cause


def configuring(name: str, config: Options) -> Callable[[Topic], None]:
    return lambda topic: topic.admin.alter_topic_config(name, config)


@dataclass
class Stop:
    """After a first run with `options`, `cause` makes the next one fail. The hint leads to `repair` and `fix`."""

    cause: Callable[[Topic], object]
    error: str
    hint: str
    fix: Options
    options: Options = field(default_factory=dict)
    rows: list[Any] = field(default_factory=lambda: [(1, 1), (2, 2)])
    # Options that only the run that fails has.
    mistake: Options = field(default_factory=dict)
    repair: Callable[[Topic], object] = lambda _: None
    has_first_run: bool = True


DEAD = {"dead_letters": "dead"}
STATE = {"current_state": True}
CHOSEN_STATE = STATE | {"value_schema": "id long, v long"}
KEEP = {"bad_rows": "column"}
BAD_ROW = [(1, 1), (2, 2), (None, None)]
LARGE = row(3, 3, text=" " * (3 << 20))
ALL_THREE = [(1, 1), (2, 2), (3, 3)]
ANY_READER = {
    "deleted records": Stop(
        delete_unread_records, "was deleted", 'on_data_loss="deleted"', {"on_data_loss": "deleted"}
    ),
    "a recreated topic": Stop(recreate, "was recreated", 'on_data_loss="recreated"', {"on_data_loss": "recreated"}),
    "records that are too large": Stop(
        sending(LARGE),
        "expand to more than",
        LIMIT,
        {"config": {LIMIT: 64 << 20}},
        rows=ALL_THREE,
        mistake={"config": {LIMIT: 1 << 20}},
    ),
}
NO_KEY = sending((None, {"id": 3, "v": 3}))
UNKNOWN_OPERATION = sending(row(3, 3, __op="x"))
MOVED = Stop(move_a_key, "have the same time", 'on_unknown_order="warn"', {"on_unknown_order": "warn"}, rows=ALL_THREE)


def rejected_dead_letters(reader: str) -> dict[str, Stop]:
    stops = {}
    for problem, setting, wrong, right in [
        ("small", "max.message.bytes", 100, 1 << 20),
        ("compacted", "cleanup.policy", "compact", "delete"),
    ]:
        name = f"{problem}-dead-letters-of-{reader}"
        stops[f"a {problem} topic for dead letters"] = Stop(
            rejecting_dead_letters(name, {setting: wrong}),
            name,
            setting,
            {"dead_letters": name},
            mistake={"dead_letters": name},
            repair=configuring(name, {setting: right}),
        )
    return stops


CHOSEN = {"value_schema": "id long, v long"}
RANDOM_TEXT = random.Random(0).randbytes(3000).hex()


def follow(topic: Topic, run: Callable[..., list[Any]], stop: Stop) -> None:
    with topic.admin:
        if stop.has_first_run:
            assert len(run(**stop.options)) == 1
        stop.cause(topic)
        with pytest.raises(headwater.HeadwaterError, match=stop.error) as raised:
            run(**stop.options | stop.mistake)
        assert stop.hint in str(raised.value), str(raised.value)
        stop.repair(topic)
        rows = sorted(run(**stop.options | stop.fix), key=str)
        assert rows == stop.rows, rows
