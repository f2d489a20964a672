"""One topic gives the same table in every reader, or each of them refuses it."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb
import headwater
import polars as pl
import pytest
from headwater import streams
from headwater.connect import SqlSink
from support.pipelines import Pipeline, SqliteFile
from support.stream_jobs import read_current

PLACEHOLDER = "__debezium_unavailable_value"
UUID_PLACEHOLDER = "b68a35a7-17ad-35b3-af2a-ae46edb4545a"
Rows = list[tuple[Any, Any]]


def event(op: str, id: object = None, v: object = None) -> tuple[Any, Any]:
    row = None if op == "t" else {"id": id, "v": v}
    value = {"op": op, "before": row if op == "d" else None, "after": None if op == "d" else row, "source": {}}
    return (None if op == "t" else {"id": id}), value


def connect_key(id: int, kind: str) -> dict[str, Any]:
    return {"schema": {"type": "struct", "fields": [{"field": "id", "type": kind}]}, "payload": {"id": id}}


def row(id: object, v: object, **more: object) -> dict[str, Any]:
    return {"id": id, "v": v, **more}


def left_out(value: object, placeholder: object) -> list[tuple[Any, Any]]:
    return [event("c", 1, value), event("c", 2, value), event("u", 1, placeholder), event("u", 1, placeholder)]


# The types of `id` and `v`, the records, and the rows that remain.
SITUATIONS: dict[str, tuple[str, str, list[tuple[Any, Any]], Rows]] = {
    "a text key": ("string", "long", [("a", row("a", 1)), ("b", row("b", 2)), ("a", None)], [("b", 2)]),
    "a JSON string": ("string", "long", [('"a"', row("a", 1)), ('"b"', row("b", 2)), ('"a"', None)], [("b", 2)]),
    "a boolean key": (
        "boolean",
        "long",
        [("true", row(True, 1)), ("false", row(False, 2)), ("true", None)],
        [(False, 2)],
    ),
    "spaces in a key": (
        "long",
        "long",
        [('{"id":1}', row(1, 1)), ('{"id":2}', row(2, 2)), ('{ "id": 1 }', None)],
        [(2, 2)],
    ),
    "a new schema of the key": (
        "long",
        "long",
        [(connect_key(1, "int32"), row(1, 1)), (connect_key(1, "int64"), row(1, 2))],
        [(1, 2)],
    ),
    "events without a schema": (
        "long",
        "long",
        [event("r", 1, 1), event("c", 2, 2), event("u", 2, 3), event("d", 1)],
        [(2, 3)],
    ),
    "a deletion without its row": (
        "long",
        "long",
        [event("c", 1, 1), event("c", 2, 2), ({"id": 1}, {"op": "d", "before": None, "after": None, "source": {}})],
        [(2, 2)],
    ),
    "flattened events": (
        "long",
        "long",
        [({"id": n}, row(n, n, __deleted=deleted)) for n, deleted in [(1, "false"), (2, "false"), (1, "true")]],
        [(2, 2)],
    ),
    "a flattened deletion among rows": (
        "long",
        "long",
        [("1", row(1, 1)), ("2", row(2, 2)), ("1", row(1, None, __op="d"))],
        [(2, 2)],
    ),
    "a truncation": ("long", "long", [event("c", 1, 1), event("c", 2, 2), event("t"), event("c", 2, 3)], [(2, 3)]),
    "unchanged text": ("long", "string", left_out("x", PLACEHOLDER), [(1, "x"), (2, "x")]),
    "unchanged bytes": (
        "long",
        "string",
        left_out("eA==", base64.b64encode(PLACEHOLDER.encode()).decode()),
        [(1, "eA=="), (2, "eA==")],
    ),
    "an unchanged array": ("long", "array<string>", left_out(["x"], [PLACEHOLDER]), [(1, ["x"]), (2, ["x"])]),
    "unchanged UUIDs": ("long", "array<string>", left_out(["x"], [UUID_PLACEHOLDER]), [(1, ["x"]), (2, ["x"])]),
    "unchanged numbers": ("long", "array<long>", left_out([7], list(PLACEHOLDER.encode())), [(1, [7]), (2, [7])]),
    "an unchanged value that is unknown": (
        "long",
        "string",
        [event("c", 2, "y"), event("c", 1, "x"), event("d", 1, "x"), event("u", 1, PLACEHOLDER)],
        [(1, None), (2, "y")],
    ),
    "an unchanged value after a truncation": (
        "long",
        "string",
        [event("c", 1, "x"), event("t"), event("u", 1, PLACEHOLDER), event("c", 2, "y")],
        [(1, None), (2, "y")],
    ),
}
UNKNOWN_FORMATS = {
    "Maxwell": {"database": "shop", "table": "t", "type": "delete", "ts": 1, "data": row(1, 1)},
    "Canal": {"data": [row("1", "1")], "database": "shop", "table": "t", "isDdl": False, "type": "DELETE"},
    "GoldenGate": {"table": "SHOP.T", "op_type": "D", "op_ts": "2026-01-01 00:00:00", "before": row(1, 1)},
    "CockroachDB": {"after": row(1, 1), "updated": "1.0"},
    "AWS DMS": {"data": row(1, 1), "metadata": {"record-type": "data", "operation": "delete"}},
    "Debezium for MongoDB": {"op": "c", "after": json.dumps(row(1, 1)), "source": {"collection": "t"}, "ts_ms": 1},
}


class Readers:
    """Each method brings its table up to date, and returns its rows."""

    def __init__(self, pipeline: Pipeline, folder: Path, id_type: str, v_type: str) -> None:
        self.pipeline, self.topic, self.broker, self.folder = pipeline, pipeline.name, pipeline.target, folder
        self.schema, self.has_lists = f"id {id_type}, v {v_type}", v_type.startswith("array")

    def scan(self) -> Rows:
        rows = headwater.scan(self.topic, self.broker, value_format="auto", current_state=True)
        return pl.DataFrame(rows)["id", "v"].rows()

    def sql(self) -> Rows:
        return headwater.sql(f"SELECT id, v FROM current_state('{self.topic}')", self.broker).fetchall()

    def export(self) -> Rows:
        headwater.export(self.topic, self.broker, self.folder / "lake", current_state=True)
        return duckdb.sql(f"SELECT id, v FROM '{self.folder}/lake/**/*.parquet'").fetchall()

    def lookup(self) -> Rows:
        return streams.Job(self.topic, self.broker).table(self.topic, self.schema, key="id").state().rows()

    def job(self) -> Rows:
        job = streams.Job(self.topic, self.broker)
        job.table(self.topic, self.schema, key="id").to(f"{self.topic}-out")
        job.catch_up()
        return read_current(self.broker, f"{self.topic}-out", self.schema).rows()

    def sink(self) -> Rows:
        file = SqliteFile(self.folder / "db")
        self.pipeline.run(SqlSink(url=file.url, topic=self.topic, table="t", mode="upsert", key=["id"]))
        return [(id, json.loads(v) if self.has_lists else v) for id, v in file("select id, v from t")]


ALL: list[Callable[[Readers], Rows]] = [
    getattr(Readers, name) for name in ("scan", "sql", "export", "lookup", "job", "sink")
]


@pytest.mark.filterwarnings("ignore:.*left out a large value")
@pytest.mark.parametrize("situation", SITUATIONS)
@pytest.mark.parametrize("is_stepwise", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_all_readers_agree(pipeline: Pipeline, tmp_path: Path, situation: str, is_stepwise: bool) -> None:
    *types, records, expected = SITUATIONS[situation]
    readers = Readers(pipeline, tmp_path, *types)
    for record in records:
        pipeline.send(record)
        # The readers that keep their table then find the earlier rows there.
        for read in [Readers.export, Readers.sink, *[Readers.job] * is_stepwise] if record is not records[-1] else ():
            read(readers)
    assert {read.__name__: sorted(read(readers)) for read in ALL} == {read.__name__: expected for read in ALL}


@pytest.mark.filterwarnings("ignore:.*left out a large value")
@pytest.mark.parametrize("situation", SITUATIONS)
def test_one_batch_gives_the_same_table(pipeline: Pipeline, tmp_path: Path, situation: str) -> None:
    *types, records, expected = SITUATIONS[situation]
    pipeline.send(*records)
    readers = Readers(pipeline, tmp_path, *types)
    assert sorted(readers.export()) == sorted(readers.sink()) == expected


@pytest.mark.parametrize("name", UNKNOWN_FORMATS)
def test_all_readers_refuse_other_change_formats(pipeline: Pipeline, tmp_path: Path, name: str) -> None:
    pipeline.send(({"id": 1}, UNKNOWN_FORMATS[name]))
    for read in ALL:
        with pytest.raises(Exception, match=f"of {name} that cannot be applied"):
            read(Readers(pipeline, tmp_path, "long", "long"))
    kept = headwater.scan(pipeline.name, pipeline.target, envelope="connect", current_state=True)
    assert kept.count() == 1


def test_a_key_that_does_not_name_its_row_deletes_it_or_fails(pipeline: Pipeline, tmp_path: Path) -> None:
    readers = Readers(pipeline, tmp_path, "string", "long")
    pipeline.send(("user:a", row("a", 1)))
    assert readers.sink() == readers.export() == [("a", 1)]
    pipeline.send(("user:a", None))
    assert readers.scan() == readers.export() == []
    with pytest.raises(Exception, match=r"may not find its row, because the key b'user:a' of .* was not its `id`"):
        readers.sink()
    with pytest.raises(streams.RecordError, match="is not its `id`"):
        readers.job()


@pytest.mark.parametrize(
    ("kind", "first", "second"),
    [
        ("boolean", True, False),
        ("decimal(5, 2)", "1.50", "2.00"),
        ("double", 1.5, 2.0),
        ("date", "2026-01-01", "2026-01-02"),
        ("timestamp", "2026-01-01T00:00:00Z", "2026-01-01T00:00:00.500Z"),
        ("string", '"a"', "a"),
    ],
)
@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_an_emptied_group_leaves_the_sink(pipeline: Pipeline, sql, *, kind, first, second, value_format) -> None:
    def count() -> int:
        job = streams.Job(pipeline.name, pipeline.target)
        groups = job.table(pipeline.name, f"k {kind}", key="id").key_by("k").agg(n=streams.count())
        groups.to(f"{pipeline.name}-out", value_format=value_format)
        job.catch_up()
        pipeline.run(SqlSink(url=sql.url, topic=f"{pipeline.name}-out", table="t", mode="upsert", key=["k"]))
        return len(sql("select * from t"))

    pipeline.send(("1", {"k": first}), ("2", {"k": second}))
    assert count() == 2
    pipeline.send(("1", None))
    assert count() == 1
