"""For each error with which a reader stops on its data, following the hint gives the right result.

`tests/spark/test_stream_stops.py` does the same for Spark, and `tests/checkpoints/` for rollbacks and copies.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from uuid import UUID

import duckdb
import headwater
import polars as pl
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from headwater import connect, streams
from support.damage import overwrite
from support.pipelines import Pipeline, SqliteFile
from support.server import QUICK_GROUPS

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore::headwater.errors.DataLossWarning")

LIMIT = "headwater.decoded.bytes.max"
MAXWELL = {"database": "shop", "table": "t", "type": "insert", "data": {}}
Options = dict[str, Any]


def row(id: int, v: object, **more: object) -> tuple[Any, Any]:
    return str(id), {"id": id, "v": v, **more}


class Topic(Pipeline):
    """Has the row 1 when a reader first runs."""

    def __init__(self, pipeline: Pipeline, folder: Path, database: Any = None) -> None:
        super().__init__(pipeline.target, pipeline.name)
        self.folder, self.database = folder, database or SqliteFile(folder / "db")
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
AS_TEXT = {"value_schema": "id long, v string"}
RETYPE = {"retype": True}
WITH_TIME = sending(row(3, 3, at=1_800_000_000, meta={"at": "2026-01-02"}))
EXPORT = ANY_READER | {
    **rejected_dead_letters("an-export"),
    "an unknown partition column": Stop(
        sending(),
        "unknown column `time`",
        "__timestamp",
        {"partition_by": "__timestamp"},
        {"partition_by": "time"},
        has_first_run=False,
    ),
    "a nested partition column": Stop(
        WITH_TIME,
        "unknown column `meta.at`",
        "name `__fields` and `meta.at` in `columns`",
        {"columns": ["__fields", "meta.at"]},
        {"partition_by": "meta.at"},
        ALL_THREE,
        has_first_run=False,
    ),
    "a partition column with numbers": Stop(
        WITH_TIME,
        "has the type long",
        "`timestamp` with `value_schema`",
        {"value_schema": "at timestamp, ..."},
        {"partition_by": "at"},
        ALL_THREE,
        has_first_run=False,
    ),
    "an incompatible type, kept": Stop(
        sending(row(3, "x")),
        "cannot change from long to string",
        "name the table's type in `value_schema`",
        CHOSEN | KEEP,
        rows=[(1, 1), (2, 2), (3, None)],
        mistake=AS_TEXT,
    ),
    "an incompatible type, converted": Stop(
        sending(row(3, "x")),
        "cannot change from long to string",
        "retype=True",
        AS_TEXT | RETYPE,
        rows=[(1, "1"), (2, "2"), (3, "x")],
        mistake=AS_TEXT,
    ),
    "an incompatible type of keys": Stop(
        sending(),
        "`__key` cannot change from long to string",
        "name the table's type in `key_schema`",
        KEEP,
        {"key_format": "json", "key_schema": "long"},
        mistake={"key_schema": "string"},
    ),
    "text that becomes JSON": Stop(
        sending(),
        "from string to variant",
        "retype=True",
        {"value_schema": "id long, v variant"} | RETYPE,
        AS_TEXT,
        [(1, "1"), (2, "2")],
        mistake={"value_schema": "id long, v variant"},
    ),
    "a type that does not hold a stored value": Stop(
        sending(),
        "cannot become boolean",
        "such as `string`",
        AS_TEXT | RETYPE,
        rows=[(1, "1"), (2, "2")],
        mistake={"value_schema": "id long, v boolean"} | RETYPE,
    ),
    "new types that leave out a column": Stop(
        sending(),
        "leave out the column `v`",
        "a final `...`",
        {"value_schema": "id long, ..."} | RETYPE,
        mistake={"value_schema": "id long"} | RETYPE,
    ),
    "replacing rows whose records are gone": Stop(
        lambda topic: (sending()(topic), topic.admin.delete_records({(topic.name, 0): 1})),
        "would lose at least 1",
        'on_data_loss="deleted"',
        {"overwrite": True, "on_data_loss": "deleted"},
        rows=[(2, 2)],
        mistake={"overwrite": True},
    ),
    "a recreated topic, replaced": Stop(
        recreate, "was recreated", "overwrite=True", {"overwrite": True}, rows=[(2, 2)]
    ),
    "a bad value": Stop(
        sending(("3", "text")), "is bad", 'bad_rows="column"', {"bad_rows": "column"}, {"bad_rows": "fail"}, BAD_ROW
    ),
    "a value of another type": Stop(
        sending(row(3, "x")),
        "expected long",
        'bad_rows="column"',
        {"bad_rows": "column"},
        {"value_schema": "id long, v long"},
        [(1, 1), (2, 2), (3, None)],
    ),
    "too many fields": Stop(
        sending(*(row(3, 3, **{f"f{part}_{n}": 1 for n in range(1000)}) for part in range(5))),
        "different fields",
        "value_schema",
        {"value_schema": "id long, v long"},
        STATE,
        ALL_THREE,
        has_first_run=False,
    ),
    "no key": Stop(NO_KEY, "has no key", "dead_letters", DEAD, STATE),
    "no key, kept": Stop(NO_KEY, "has no key", 'bad_rows="column"', {"bad_rows": "column"}, STATE, BAD_ROW),
    "no key, in bytes": Stop(NO_KEY, "has no key", "dead_letters", DEAD, STATE | {"value_format": "bytes"}),
    "a null in the envelope of a key": Stop(
        sending(({"schema": None, "payload": None}, {"id": 3, "v": 3})), "has no key", "dead_letters", DEAD, STATE
    ),
    "a bad key": Stop(
        sending(("{", {"id": 3, "v": 3})),
        "the key at offset 1 is bad",
        'bad_rows="column"',
        KEEP,
        CHOSEN_STATE | {"key_format": "json", "key_schema": "long"},
        BAD_ROW,
    ),
    "an unknown operation": Stop(UNKNOWN_OPERATION, "unknown format", 'bad_rows="column"', KEEP, CHOSEN_STATE, BAD_ROW),
    "events of another format": Stop(
        sending(row(3, 3, **MAXWELL)), "Maxwell", "envelope `none`", {"envelope": "none"}, CHOSEN_STATE, ALL_THREE
    ),
    "events without a source": Stop(
        lambda topic: topic.send(("2", {"op": "c", "after": {"id": 2, "v": 2}})),
        "perhaps a change event",
        "envelope `debezium`",
        {"envelope": "debezium"},
        CHOSEN_STATE,
    ),
    "a moved key": replace(MOVED, options=STATE),
    "a mix of formats": Stop(
        sending(("3", "text")),
        "cannot tell",
        'bad_rows="column"',
        {"bad_rows": "column"},
        {},
        BAD_ROW,
        has_first_run=False,
    ),
}


def fails_at_three(job: streams.Job, topic: str) -> Any:
    return stream(job, topic).with_columns(v=pl.col("v").replace_strict({1: 1, 2: 2}))


def with_text(job: streams.Job, topic: str) -> Any:
    return stream(job, topic, "id long, v long, text string")


def summed(*, repartitions: bool) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        rows = stream(job, topic)
        return (rows.key_by("id") if repartitions else rows).agg(v=streams.sum("v"))

    return build


def summed_rows(type: Any) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        rows = table(job, topic).select(pl.col("v").cast(type), id=pl.lit(0))
        return rows.key_by("id").agg(v=streams.sum("v"))

    return build


RANDOM_TEXT = random.Random(0).randbytes(3000).hex()
HUGE = sending(row(3, 3, text=" " * (9 << 20)))


def last_text(condition: pl.Expr | None = None) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        rows = with_text(job, topic) if condition is None else with_text(job, topic).filter(condition)
        return rows.agg(v=streams.last("v"), text=streams.last("text")).select("id", "v")

    return build


def joined_with_itself(job: streams.Job, topic: str) -> Any:
    rows = stream(job, topic)
    return rows.join(rows.select("id", other="v"), within="1s").select("id", "v")


def in_windows(every: str) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        windows = stream(job, topic).window("10s", every=every, emit="updates").agg(v=streams.max("v"))
        return windows.key_by("id").agg(v=streams.max("v"))

    return build


def timed(**options: Any) -> Callable[..., Any]:
    return lambda job, topic: stream(job, topic, time="v", **options).deduplicate("v", within="1s")


def joined_with_a_wider_topic(*, repartitions: bool) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        rows, others = stream(job, topic), stream(job, f"{topic}-wide", "id long, other long").key_by("id")
        return (rows.key_by("id") if repartitions else rows).join(others, within="1s").select("id", "v")

    return build


def create_wider_topic(topic: Topic) -> None:
    topic.admin.create_topic(f"{topic.name}-wide", partitions=2, topic_config={"retention.ms": -1})
    with headwater.Producer(topic.target) as producer:
        producer.produce(f"{topic.name}-wide", '{"id": 1, "other": 0}', key="1", timestamp=1000)


def write_to_the_changelog(topic: Topic) -> None:
    with headwater.Producer(topic.target) as producer:
        producer.produce(f"{topic.name}-changelog", "text", key="other", partition=0)
    sending()(topic)


def send_an_avro_key(topic: Topic) -> None:
    topic.send((topic.register("-key", ("id", "long")) + b"\x04", row(2, 2)[1]))


def halved(schema: Any = None) -> Callable[..., Any]:
    def halve(rows: pl.DataFrame) -> pl.DataFrame:
        return rows.with_columns(pl.col("v") / 2) if (rows["v"] > 1).any() else rows

    return lambda job, topic: stream(job, topic).map_batches(halve, schema)


JOB = ANY_READER | {
    "a function that changes its types": Stop(
        lambda topic: topic.send(row(3, 3)),
        "for an empty batch",
        "map_batches(function, schema=...)",
        {"build": halved({"id": pl.Int64, "v": pl.Float64})},
        {"build": halved()},
        [(1, 1), (3, 1.5)],
    ),
    "a fraction where a function has stated integers": Stop(
        lambda topic: topic.send(row(3, 3)),
        "has a fraction",
        "correct the job's schema",
        {"build": halved({"id": pl.Int64, "v": pl.Float64})},
        {"build": halved({"id": pl.Int64, "v": pl.Int64})},
        [(1, 1), (3, 1.5)],
    ),
    **rejected_dead_letters("a-job"),
    "a huge row of the state, filtered": Stop(
        HUGE,
        "cannot write the record",
        "`filter` such rows",
        {"build": last_text(pl.col("text").str.len_bytes().fill_null(0) < 1000)},
        {"build": last_text()},
    ),
    "a huge row of a table": Stop(
        HUGE,
        "cannot write the record",
        "out of the schema, and reset",
        {"build": table, "resets": True},
        {"build": lambda job, topic: table(job, topic, "id long, v long, text string").select("id", "v")},
        ALL_THREE,
    ),
    "too many results that the topic rejects": Stop(
        lambda topic: (limit_topic("-out", 1000)(topic), topic.send(*[row(2, 2, text=RANDOM_TEXT)] * 101)),
        "MESSAGE_TOO_LARGE",
        "change its settings",
        {},
        {"build": with_text} | DEAD,
        repair=limit_topic("-out", 1 << 20),
    ),
    "an output whose Avro schema does not fit": Stop(
        lambda topic: (topic.register("-out-value", ("id", "long"), ("v", "long")), sending()(topic)),
        "cannot take these columns",
        "`select`",
        {"build": stream},
        {
            "build": lambda job, topic: stream(job, topic).select("id", v=pl.col("v") > 0),
            "output": {"value_format": "avro"},
        },
        has_first_run=False,
    ),
    "too many pairs in a join": Stop(
        lambda topic: topic.send(*[row(2, 2)] * 50),
        "pairs of the key",
        "raise the limit",
        {"state_bytes_max": 1 << 30},
        {"build": joined_with_itself},
        mistake={"state_bytes_max": 50_000},
    ),
    "too many windows": Stop(
        sending(),
        "the windows of",
        "a longer `every`",
        {"build": in_windows("10s"), "resets": True},
        {"build": in_windows("100ms"), "state_bytes_max": 5000},
        has_first_run=False,
    ),
    "an event time in the future": Stop(
        sending(row(3, 10**12)), "ahead of the record's timestamp", "dead_letters", DEAD, {"build": timed()}
    ),
    "an event time out of range": Stop(
        sending(row(3, -(10**18))), "not in the years", "dead_letters", DEAD, {"build": timed()}
    ),
    "a key with a schema": Stop(
        send_an_avro_key,
        "the key is not text",
        'key_format="auto"',
        {"build": lambda job, topic: table(job, topic, key_format="auto")},
    ),
    "a key that is not the column": Stop(
        lambda topic: topic.send(("other", row(2, 2)[1])),
        "is not its `id`",
        "use `key_by`",
        {"build": lambda job, topic: job.stream(topic, "id long, v long").key_by("id"), "resets": True},
        {"build": stream},
    ),
    "topics with different partition counts": Stop(
        create_wider_topic,
        "not partitioned alike",
        "call `key_by`",
        {"build": joined_with_a_wider_topic(repartitions=True)},
        {"build": joined_with_a_wider_topic(repartitions=False)},
        [(1, 1)],
        has_first_run=False,
    ),
    "a foreign record in the state": Stop(write_to_the_changelog, "foreign records", "job.reset()", {"resets": True}),
    "a bad value": Stop(sending(("3", "text")), "not a JSON object", "dead_letters", DEAD),
    "no key": Stop(NO_KEY, "key is missing", "dead_letters", DEAD),
    "an unknown operation": Stop(UNKNOWN_OPERATION, "unknown format", "dead_letters", DEAD),
    "events of another format": Stop(
        sending(row(3, 3, **MAXWELL)),
        "Maxwell",
        "envelope `none`",
        {"build": lambda job, topic: table(job, topic, envelope="none")},
        rows=ALL_THREE,
    ),
    "a function that fails": Stop(sending(row(3, 3)), "raised", "dead_letters", DEAD, {"build": fails_at_three}),
    "no event time": Stop(
        sending(row(3, None)),
        "event time `v` is null",
        "dead_letters",
        DEAD,
        {"build": lambda job, topic: stream(job, topic, time="v")},
    ),
    "change events in a stream": Stop(
        sending(("1", {"op": "d", "before": {"id": 1}, "source": {}})),
        "has the changes of a database table",
        "job.table",
        {"build": table, "resets": True},
        {"build": stream},
        [(2, 2)],
        has_first_run=False,
    ),
    "a result that the topic rejects": Stop(
        lambda topic: (limit_topic("-out", 1000)(topic), sending(row(3, 3, text=RANDOM_TEXT))(topic)),
        "MESSAGE_TOO_LARGE",
        "dead_letters",
        DEAD,
        {"build": with_text},
    ),
    "too much state": Stop(
        sending(), "state_bytes_max", "raise the limit", {"state_bytes_max": 1 << 20}, mistake={"state_bytes_max": 1}
    ),
    "a sum that overflows": Stop(
        lambda topic: topic.send(row(1, 2**62), row(2, 2**62)),
        "cannot compute",
        "a float, and reset",
        {"build": summed_rows(pl.Float64), "resets": True},
        {"build": summed_rows(pl.Int64)},
        [(0, 2.0**63)],
    ),
    "added partitions": Stop(grow, "no longer fits its state", "job.reset()", {"resets": True}),
    "a key in another partition": Stop(
        grow,
        "not partitioned alike",
        "key_by('id')",
        {"build": summed(repartitions=True), "resets": True},
        {"build": summed(repartitions=False)},
        has_first_run=False,
    ),
    "a moved key": replace(MOVED, has_first_run=False),
    "retention before the first run": Stop(
        delete_unread_records,
        "may lack rows",
        'on_data_loss="deleted"',
        {"on_data_loss": "deleted"},
        rows=[(2, 2)],
        has_first_run=False,
    ),
}


def with_table(columns: str, *pairs: tuple[Any, Any]) -> Callable[[Topic], object]:
    return lambda topic: (topic.database(f"create table t ({columns})"), sending(*pairs)(topic))


def send_a_wrong_header(topic: Topic) -> None:
    with headwater.Producer(topic.target) as producer:
        headers = {"headwater.binary": '["v"]'}
        producer.produce(topic.name, json.dumps(row(3, 3)[1]), key="3", headers=headers, partition=0)
    sending()(topic)


APPEND = {"mode": "append", "key": []}
SINK = ANY_READER | {
    **rejected_dead_letters("a-sink"),
    "a header that does not match": Stop(send_a_wrong_header, "does not match the value", "dead_letters", DEAD),
    "a number that SQLite cannot hold": Stop(sending(row(2**70, 3)), "too large", "dead_letters", DEAD),
    "text that a key column would change": Stop(
        sending(("x", {"id": "007", "v": 3})), "would change the text", "dead_letters", DEAD
    ),
    "a key that is not a boolean": Stop(
        lambda topic: (
            with_table("id boolean primary key, v integer", ("maybe", {"v": 3}))(topic),
            topic.admin.delete_records({(topic.name, 0): 1}),
        ),
        "expects true or false",
        "dead_letters",
        DEAD,
        rows=[(2, 2)],
        has_first_run=False,
    ),
    "too many columns": Stop(
        sending(row(3, 3, **{f"f{n}": 1 for n in range(2001)})),
        "too many columns",
        "dead_letters",
        DEAD,
        has_first_run=False,
    ),
    "an unpaired surrogate": Stop(sending(row(3, "\ud83d")), "unpaired surrogate", "dead_letters", DEAD),
    "no field with a value": Stop(
        lambda topic: (topic.send(("2", {"id": None})), topic.admin.delete_records({(topic.name, 0): 1})),
        "no field with a value",
        "dead_letters",
        DEAD,
        APPEND,
        [(2, 2), (None, None)],
        repair=sending(),
        has_first_run=False,
    ),
    "no key, and no key columns": Stop(
        lambda topic: (topic.send((None, row(2, 2)[1])), topic.admin.delete_records({(topic.name, 0): 1})),
        "it has no key",
        "set `key`",
        {"key": ["id"]},
        {"key": []},
        [(2, 2)],
        has_first_run=False,
    ),
    "a value with a schema, read as JSON": Stop(
        lambda topic: topic.send(("2", topic.register("-value", ("id", "long"), ("v", "long")) + b"\x04\x04")),
        "cannot read the value",
        'value_format = "auto"',
        {"value_format": "auto"},
        {"value_format": "json"},
    ),
    "a lost position": Stop(
        lambda topic: (topic.database("delete from headwater_positions"), sending()(topic)),
        "has lost the position",
        "empty the table",
        {},
        APPEND,
        repair=lambda topic: topic.database("delete from t"),
    ),
    "a unique column, and added partitions": Stop(
        lambda topic: (topic.database("create unique index one on t (v)"), grow(topic)),
        "cannot hold",
        "an index that is not unique",
        {},
        repair=lambda topic: topic.database("drop index one; create index one on t (v)"),
    ),
    "a bad value": Stop(sending(("3", "text")), "cannot read the value", "dead_letters", DEAD),
    "a bad key": Stop(sending((b"\xff", None)), "cannot read the key", "dead_letters", DEAD),
    "no key": Stop(sending((None, {"v": 3})), "missing or null", "dead_letters", DEAD),
    "keys without fields": Stop(
        sending(), "the key has no fields", "set `key`", {"key": ["id"]}, {"key": []}, has_first_run=False
    ),
    "an unknown operation": Stop(UNKNOWN_OPERATION, "unknown format", "dead_letters", DEAD),
    "events of another format": Stop(
        sending(row(3, 3, **MAXWELL)), "Maxwell", "envelope `none`", {"envelope": "none"}, rows=ALL_THREE
    ),
    "a tombstone after another key": Stop(
        sending(("user:3", {"id": 3, "v": 3}), ("user:3", None)),
        "may not find its row",
        "dead_letters",
        DEAD,
        rows=ALL_THREE,
    ),
    "a name that no column can have": Stop(sending(row(3, 3, **{"x" * 70: 1})), "1 to 63 bytes", "dead_letters", DEAD),
    "names that differ in case": Stop(sending(row(3, 3, V=1)), "only in case", "dead_letters", DEAD),
    "a check of the table": Stop(
        with_table("id integer primary key, v integer check (v < 3)", row(3, 3)),
        "CHECK",
        "dead_letters",
        DEAD,
        has_first_run=False,
    ),
    "a conflict with another row": Stop(
        lambda topic: (topic.database("create unique index one on t (v)"), sending(row(3, 1))(topic)),
        "conflicts with another row",
        "an index that is not unique",
        {},
        rows=[(1, 1), (2, 2), (3, 1)],
        repair=lambda topic: topic.database("drop index one; create index one on t (v)"),
    ),
    "a duplicate among appended rows": Stop(
        with_table("id integer primary key, v integer", row(1, 5)),
        "UNIQUE",
        'mode = "upsert"',
        {"mode": "upsert", "key": ["id"]},
        {"mode": "append", "key": []},
        [(1, 5), (2, 2)],
        has_first_run=False,
    ),
    "a dropped table": Stop(
        lambda topic: (topic.database("drop table t"), sending()(topic)), "was dropped", "reset", {"resets": True}
    ),
    "a moved key": MOVED,
}


def in_own_table(columns: str, bad: tuple[Any, Any], error: str) -> Stop:
    return Stop(with_table(f"id int primary key, {columns}", bad), error, "dead_letters", DEAD, has_first_run=False)


def after_sql(sql: str, *pairs: tuple[Any, Any]) -> Callable[[Topic], object]:
    return lambda topic: (topic.database(sql), sending(*pairs)(topic))


REJECTING_TRIGGER = """create function reject() returns trigger language plpgsql as
    $$ begin if new.v = 3 then raise 'no threes'; end if; return new; end $$;
    create trigger reject before insert on t for each row execute function reject()"""
POSTGRES = {
    "a value of another type": in_own_table("v int", row(3, "x"), "invalid input syntax"),
    "a number out of range": in_own_table("v smallint", row(3, 70_000), "out of range"),
    "text that is too long": in_own_table("v int, code varchar(2)", row(3, 3, code="abc"), "too long"),
    "an invalid date": in_own_table("v int, day date", row(3, 3, day="2026-02-30"), "out of range"),
    "a null": in_own_table("v int not null", row(3, None), "not-null"),
    "a NUL in text": Stop(sending(row(3, 3, text="\0")), "Unicode escape", "dead_letters", DEAD),
    "the name of a system column": Stop(sending(row(3, 3, xmin=1)), "system column", "dead_letters", DEAD),
    "too many columns": SINK["too many columns"],
    "a value that is too large for an index": Stop(
        after_sql("alter table t add text text; create index on t (text)", row(3, 3, text=RANDOM_TEXT)),
        "index row",
        "dead_letters",
        DEAD,
    ),
    "no partition for a row": Stop(
        after_sql(
            "create table t (id int primary key, v int) partition by range (id);"
            "create table low partition of t for values from (0) to (3)",
            row(3, 3),
        ),
        "no partition",
        "dead_letters",
        DEAD,
        has_first_run=False,
    ),
    "a trigger that raises an error": Stop(after_sql(REJECTING_TRIGGER, row(3, 3)), "no threes", "dead_letters", DEAD),
    "a foreign key": Stop(
        after_sql("create table p (id numeric primary key); alter table t add foreign key (v) references p not valid"),
        "foreign key",
        "replica = true",
        {"replica": True},
    ),
    "an exclusion constraint": Stop(
        after_sql("alter table t add constraint one exclude (v with =)", row(3, 1)),
        "conflicts with another row",
        "make it `DEFERRABLE` and set `replica = true`",
        {"replica": True},
        rows=[(1, 1), (2, 2), (3, 1)],
        repair=lambda topic: topic.database("alter table t drop constraint one, add exclude (v with =) deferrable"),
    ),
}


def follow(topic: Topic, run: Callable[..., list[Any]], stop: Stop) -> None:
    with topic.admin:
        if stop.has_first_run:
            assert len(run(**stop.options)) == 1
        stop.cause(topic)
        with pytest.raises(headwater.HeadwaterError, match=stop.error) as raised:
            run(**stop.options | stop.mistake)
        assert stop.hint in str(raised.value)
        stop.repair(topic)
        assert sorted(run(**stop.options | stop.fix), key=str) == stop.rows


@pytest.mark.parametrize("stop", EXPORT)
def test_an_export(pipeline: Pipeline, tmp_path: Path, stop: str) -> None:
    topic = Topic(pipeline, tmp_path)
    follow(topic, topic.export, EXPORT[stop])


@pytest.mark.parametrize("stop", JOB)
def test_a_job(pipeline: Pipeline, tmp_path: Path, stop: str) -> None:
    topic = Topic(pipeline, tmp_path)
    follow(topic, topic.job, JOB[stop])


@pytest.mark.parametrize("stop", SINK)
def test_a_sink(pipeline: Pipeline, tmp_path: Path, stop: str) -> None:
    topic = Topic(pipeline, tmp_path)
    follow(topic, topic.sink, SINK[stop])


@pytest.mark.parametrize("stop", POSTGRES)
def test_a_sink_for_postgresql(pipeline: Pipeline, pg: Any, tmp_path: Path, stop: str) -> None:
    topic = Topic(pipeline, tmp_path, pg)
    follow(topic, topic.sink, POSTGRES[stop])


def test_a_view_of_a_column_that_must_widen(pipeline: Pipeline, pg: Any, tmp_path: Path) -> None:
    def cause(topic: Topic) -> None:
        topic.send(row(1, 1, at="2026-01-02"))
        topic.sink()
        after_sql("create view days as select at from t", row(3, 3, at="2026-01-02T03:04:05"))(topic)

    topic = Topic(pipeline, tmp_path, pg)
    stop = Stop(cause, "used by a view", "drop the view", {}, rows=ALL_THREE, repair=lambda _: pg("drop view days"))
    follow(topic, topic.sink, stop)


@pytest.mark.slow
@pytest.mark.parametrize(("finder", "is_embedded"), [("broker", False), ("broker", True), ("reader", False)])
def test_a_damaged_batch(tmp_path: Path, finder: str, is_embedded: bool) -> None:
    def start() -> headwater.Broker:
        config = {"headwater.verify.reads": finder == "broker", "headwater.log.scrub.bytes.per.second": 0}
        return headwater.Broker(data, config=QUICK_GROUPS | config)

    def target() -> Any:
        return broker if is_embedded else broker.bootstrap_servers

    data = tmp_path / "data"
    with start() as broker:
        topic = Topic(Pipeline(target(), "t"), tmp_path)
        readers = [topic.export, topic.job, topic.sink]
        with topic.admin, headwater.Producer(broker) as producer:
            assert [run() for run in readers] == [[(1, 1)]] * 3
            producer.send("t", '{"id": 3, "v": 3, "text": "intact"}', key="3").result()
        sending()(topic)
    # After a restart, the broker has no copy of the batch in its memory or its journal.
    with start() as broker:
        topic.target = target()
        overwrite(data / "t-0", b"intact", b"broken")
        for run in readers:
            with pytest.raises(headwater.HeadwaterError) as raised:
                run()
            assert "run `headwater repair`" in (raised.value.hint or ""), str(raised.value)
    subprocess.run([sys.executable, "-m", "headwater", "repair", data, "--yes"], check=True)
    with start() as broker:
        topic.target = target()
        assert [sorted(run()) for run in readers] == [[(1, 1), (2, 2)]] * 3


@pytest.mark.parametrize("reader", ["export", "job", "sink"])
def test_a_schema_of_another_registry(pipeline: Pipeline, tmp_path: Path, reader: str) -> None:
    def cause(topic: Topic) -> None:
        # The first ids of another registry also exist in that of the cluster.
        headers = {"__value_schema_id": b"\1" + UUID(registered.guid).bytes}
        with headwater.Producer(topic.target) as producer:
            producer.produce(topic.name, b"\x04\x04", key="2", headers=headers, partition=0)

    fields = [{"name": name, "type": "long"} for name in ("id", "v")]
    schema = Schema(json.dumps({"type": "record", "name": "Elsewhere", "fields": fields}), "AVRO")
    with headwater.Broker() as other, SchemaRegistryClient({"url": other.schema_registry_url}) as client:
        registered = client.register_schema_full_response("other-value", schema)
        registry = {"schema_registry": other.schema_registry_url}
        fix = {"build": lambda job, name: table(job, name, **registry)} if reader == "job" else registry
        options = CHOSEN | {"value_format": "auto"} if reader == "export" else {}
        topic = Topic(pipeline, tmp_path)
        follow(topic, getattr(topic, reader), Stop(cause, "unknown schema id", "give its URL", fix, options))
