"""One topic gives the same table in every reader, or each of them refuses it."""

from __future__ import annotations

import base64
import json
import random
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any, Literal

import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater import streams
from headwater.connect import PostgresSource, SqlSink
from headwater.errors import DataLossError, DataLossWarning
from support.debezium import flattened
from support.pipelines import Pipeline, SqliteFile
from support.stream_jobs import read_current
from support.waiting import until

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


def in_connect(payload: dict[str, int] | None) -> dict[str, Any]:
    fields = [{"field": name, "type": "int64"} for name in ("id", "v")]
    return {"schema": {"type": "struct", "optional": True, "fields": fields}, "payload": payload}


def left_out(value: object, placeholder: object) -> list[tuple[Any, Any]]:
    return [event("c", 1, value), event("c", 2, value), event("u", 1, placeholder), event("u", 1, placeholder)]


# The types of `id` and `v`, the records, and the rows that remain.
SITUATIONS: dict[str, tuple[str, str, list[tuple[Any, Any]], Rows]] = {
    "a text key": ("string", "long", [("a", row("a", 1)), ("b", row("b", 2)), ("a", None)], [("b", 2)]),
    "a JSON string": ("string", "long", [('"a"', row("a", 1)), ('"b"', row("b", 2)), ('"a"', None)], [("b", 2)]),
    "the text null": ("long", "long", [("1", row(1, 1)), ("2", row(2, 2)), ("1", "null")], [(2, 2)]),
    "a null payload": (
        "long",
        "long",
        [("1", in_connect(row(1, 1))), ("2", in_connect(row(2, 2))), ("1", in_connect(None))],
        [(2, 2)],
    ),
    "a row whose field is null": ("long", "long", [("1", row(1, 1)), ("2", row(2, None))], [(1, 1), (2, None)]),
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
    "events among rows": (
        "long",
        "long",
        [({"id": 1}, row(1, 1)), event("c", 2, 2), event("d", 1), ({"id": 3}, row(3, 3))],
        [(2, 2), (3, 3)],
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
    "CloudEvents": {"specversion": "1.0", "iodebeziumop": "d", "data": {"before": row(1, 1), "after": None}},
    "CockroachDB": {"after": row(1, 1), "updated": "1.0"},
    "AWS DMS": {"data": row(1, 1), "metadata": {"record-type": "data", "operation": "delete"}},
    "MongoDB": {"operationType": "delete", "documentKey": {"_id": 1}},
    "wal2json": {"action": "D", "schema": "shop", "table": "t", "identity": [{"name": "id", "value": 1}]},
    "Datastream": {"payload": row(1, 1), "source_metadata": {"change_type": "DELETE"}},
    "DynamoDB": {"eventName": "REMOVE", "dynamodb": {"Keys": {"id": {"N": "1"}}}},
    "Qlik Replicate": {"data": row(1, 1), "headers": {"operation": "DELETE"}},
    "Salesforce": {"ChangeEventHeader": {"changeType": "DELETE"}},
    "an unknown format": {"type": "DELETE", "record": None, "old_record": row(1, 1)},
    "Debezium for MongoDB": {"op": "c", "after": json.dumps(row(1, 1)), "source": {"collection": "t"}, "ts_ms": 1},
}


class Readers:
    """Each method brings its table up to date, and returns its rows."""

    def __init__(self, pipeline: Pipeline, folder: Path, id_type: str, v_type: str, field: str = "v") -> None:
        self.pipeline = pipeline
        self.topic = pipeline.name
        self.broker = pipeline.target
        self.folder = folder
        self.schema = f"id {id_type}, {field} {v_type}"
        self.has_lists = v_type.startswith("array")
        self.field = field
        self.options: dict[str, Any] = {}

    def scan(self, **options: Any) -> Rows:
        rows = headwater.scan(self.topic, self.broker, current_state=True, **self.options, **options)
        return rows.to_polars()["id", self.field].rows()

    def chosen(self) -> Rows:
        return self.scan(value_schema=self.schema, columns=["id", self.field])

    def sql(self) -> Rows:
        query = f"SELECT id, {self.field} FROM current_state('{self.topic}')"
        return headwater.sql(query, self.broker, **self.options).fetchall()

    def export(self, **options: Any) -> Rows:
        headwater.export(self.topic, self.broker, self.folder / "lake", current_state=True, **self.options, **options)
        return duckdb.sql(f"SELECT id, {self.field} FROM '{self.folder}/lake/**/*.parquet'").fetchall()

    def lookup(self) -> Rows:
        return (
            streams.Job(self.topic, self.broker, **self.options).table(self.topic, self.schema, key="id").state().rows()
        )

    def job(self, **options: Any) -> Rows:
        job = streams.Job(self.topic, self.broker, **self.options, **options)
        job.table(self.topic, self.schema, key="id").to(f"{self.topic}-out")
        job.catch_up()
        return read_current(self.broker, f"{self.topic}-out", self.schema).rows()

    def sink(self) -> Rows:
        file = SqliteFile(self.folder / "db")
        sink = SqlSink(url=file.url, topic=self.topic, table="t", mode="upsert", key=["id"], **self.options)
        self.status = self.pipeline.run(sink)
        return [(id, json.loads(v) if self.has_lists else v) for id, v in file(f"select id, {self.field} from t")]


ALL: list[Callable[[Readers], Rows]] = [
    getattr(Readers, name) for name in ("scan", "chosen", "sql", "export", "lookup", "job", "sink")
]


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*left out a large value")
@pytest.mark.parametrize("situation", SITUATIONS)
def test_one_batch_gives_the_same_table(pipeline: Pipeline, tmp_path: Path, situation: str) -> None:
    *types, records, expected = SITUATIONS[situation]
    pipeline.send(*records)
    readers = Readers(pipeline, tmp_path, *types)
    assert sorted(readers.export()) == sorted(readers.sink()) == expected


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:records that cannot be decoded")
@pytest.mark.parametrize("name", UNKNOWN_FORMATS)
def test_all_readers_refuse_other_change_formats(pipeline: Pipeline, tmp_path: Path, name: str) -> None:
    pipeline.send(({"id": 1}, UNKNOWN_FORMATS[name]))
    for read in ALL:
        with pytest.raises(Exception, match=f"of {name} that cannot be applied"):
            read(Readers(pipeline, tmp_path, "long", "long"))
    kept = headwater.scan(pipeline.name, pipeline.target, envelope="connect", current_state=True)
    assert kept.count() == 1


@pytest.mark.filterwarnings("ignore:records that cannot be decoded")
def test_an_event_in_a_payload_needs_the_whole_envelope(pipeline: Pipeline, tmp_path: Path) -> None:
    key, value = event("c", 1, 1)
    pipeline.send((key, {"schema": None, "payload": value}))
    readers = Readers(pipeline, tmp_path, "long", "long")
    assert readers.scan() == [(1, 1)]
    pipeline.send((key, {"payload": value}))
    for read in (Readers.chosen, Readers.sink):
        with pytest.raises(headwater.HeadwaterError, match=r'inside the field `payload`; .*`"schema": null`'):
            read(readers)


@pytest.mark.filterwarnings("ignore:records that cannot be decoded")
def test_a_logical_message_is_no_row(pipeline: Pipeline, tmp_path: Path) -> None:
    message = {"op": "m", "source": {"connector": "postgresql"}, "message": {"prefix": "audit", "content": "AA=="}}
    pipeline.send(event("c", 1, 1), ({"prefix": "audit"}, message))
    readers = Readers(pipeline, tmp_path, "long", "long")
    for read in (Readers.chosen, Readers.sink):
        with pytest.raises(headwater.HeadwaterError, match="it is a logical message of Debezium"):
            read(readers)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:records that cannot be decoded")
def test_only_the_deletions_of_an_unnamed_format_are_bad(pipeline: Pipeline, tmp_path: Path) -> None:
    readers = Readers(pipeline, tmp_path, "long", "long")
    pipeline.send(*(({"id": n}, row(n, n, type="insert", data={"a": 1})) for n in range(3)))
    assert {len(read(readers)) for read in ALL} == {3}
    pipeline.send(({"id": 1}, row(1, 1, type="delete", data={"a": 1})))
    for read in (Readers.chosen, Readers.job, Readers.sink):
        with pytest.raises(headwater.HeadwaterError, match="of an unknown format that cannot be applied"):
            read(readers)


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_the_history_keeps_the_events_of_a_webhook_as_rows(
    pipeline: Pipeline, tmp_path: Path, value_format: Literal["json", "avro"]
) -> None:
    events = pa.Table.from_pylist([{"action": action, "data": {"id": 1}} for action in ("created", "deleted")])
    with headwater.Producer(pipeline.target) as producer:
        producer.send_arrow(pipeline.name, events, value_format=value_format)
    headwater.export(pipeline.name, pipeline.target, tmp_path / "history")
    rows = pq.read_table(list((tmp_path / "history").rglob("*.parquet")), columns=["action", "__action"])
    assert rows.sort_by("action").to_pydict() == {"action": ["created", "deleted"], "__action": ["upsert", "upsert"]}


@pytest.mark.long
@pytest.mark.parametrize("settings", flattened.SETTINGS)
def test_the_output_of_debeziums_transform(pipeline: Pipeline, tmp_path: Path, settings: str) -> None:
    pipeline.send(*flattened.replay(settings))
    readers = Readers(pipeline, tmp_path, "long", "string", field="name")
    expected = [(1, "with the old row"), (2, 'Zoë "a"\\\n'), (5, "long values are unchanged"), (6, None)]
    assert {read.__name__: sorted(read(readers)) for read in ALL} == {read.__name__: expected for read in ALL}
    for name, options in [("inferred", {}), ("chosen", {"value_schema": readers.schema})]:
        headwater.export(pipeline.name, pipeline.target, tmp_path / name, **options)
        assert sorted(readers.scan(lake=tmp_path / name)) == expected


@pytest.mark.slow
@pytest.mark.external
def test_the_recording_is_that_of_debeziums_transform(tmp_path: Path) -> None:
    assert flattened.record(tmp_path) == flattened.RECORDING.read_text()


@pytest.mark.parametrize("deletion", [row(1, None, __deleted="true"), event("d", 1)[1], "null"], ids=str)
def test_a_deletion_that_no_sample_has(pipeline: Pipeline, tmp_path: Path, deletion: Any) -> None:
    rows = [({"id": n}, row(n, n)) for n in range(60)]
    pipeline.send(*rows[:30], ({"id": 1}, deletion), *rows[30:])
    readers = Readers(pipeline, tmp_path, "long", "long")
    expected = [(n, n) for n in range(60) if n != 1]
    assert sorted(readers.scan()) == sorted(readers.chosen()) == expected
    assert sorted(readers.export(value_schema=readers.schema, columns=["id", "v"])) == expected
    assert headwater.scan(pipeline.name, pipeline.target, current_state=True).count() == 59
    for name, options in [("inferred", {}), ("chosen", {"value_schema": readers.schema})]:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "some values are change events")
            headwater.export(pipeline.name, pipeline.target, tmp_path / name, **options)
        if "op" not in deletion:
            assert sorted(readers.scan(lake=tmp_path / name)) == expected
            continue
        with pytest.raises(headwater.errors.CorruptRecordError, match=r"offset 30 .* not opened\n.*with `envelope="):
            readers.scan(lake=tmp_path / name)


def send_at(pipeline: Pipeline, *records: tuple[int | None, int, tuple[Any, Any]]) -> None:
    """Takes the partition, the timestamp, and the key and the value of each record."""
    with headwater.Producer(pipeline.target) as producer:
        for partition, timestamp, parts in records:
            key, value = (part and json.dumps(part) for part in parts)
            producer.produce(pipeline.name, value, key=key, partition=partition, timestamp=timestamp)


def create(pipeline: Pipeline, partitions: int) -> None:
    with headwater.Admin(pipeline.target) as admin:
        admin.create_topic(pipeline.name, partitions=partitions, topic_config={"retention.ms": -1})


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:some keys of", "ignore:.*left out a large value")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 12))])
def test_moved_keys_and_truncations_follow_the_times(
    pipeline: Pipeline, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr("headwater.streams._operators.inputs.PROGRESS_OFFSETS", 7)
    monkeypatch.setattr("headwater.connect.SqlSink._batch_records_max", 9)
    draw = random.Random(seed)
    table = {}
    time = 1000
    readers = Readers(pipeline, tmp_path, "long", "long")
    # Keys jump between all partitions here, which adding partitions would not explain.
    readers.options = {"on_unknown_order": "warn"}
    create(pipeline, 3)
    for _ in range(2):
        records = []
        for time in range(time + 1, time + 61):  # noqa: B020
            op = draw.choices(["u", "d", "tombstone", "t"], [30, 8, 8, 1])[0]
            id = draw.randrange(15)
            table = {} if op == "t" else table | {id: time if op == "u" else None}
            records.append((draw.randrange(3), time, ({"id": id}, None) if op == "tombstone" else event(op, id, time)))
        send_at(pipeline, *records)
        found = {read.__name__: read(readers) for read in (Readers.scan, Readers.lookup, Readers.sink)}
        found |= {"export": readers.export(commit_records=16), "job": readers.job(batch_size=11)}
        expected = sorted((id, v) for id, v in table.items() if v is not None)
        assert {name: sorted(rows) for name, rows in found.items()} == dict.fromkeys(found, expected)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:some keys of")
def test_an_older_change_that_arrives_later(pipeline: Pipeline, tmp_path: Path) -> None:
    def at(time: int, op: str, id: int | None = None, v: str | None = None) -> tuple[Any, Any]:
        key, value = event(op, id, v)
        return key, value | {"source": {"ts_ms": time}}

    readers = Readers(pipeline, tmp_path, "long", "string")
    create(pipeline, 2)
    steps = [
        ([(1, 100, at(10, "c", 1, "old")), (1, 101, at(30, "c", 2, "new"))], [(1, "old"), (2, "new")]),
        ([(0, 102, at(20, "t")), (0, 103, at(21, "c", 3, "large"))], [(2, "new"), (3, "large")]),
        ([(1, 104, at(15, "c", 4, "old")), (1, 105, at(40, "u", 3, PLACEHOLDER))], [(2, "new"), (3, "large")]),
    ]
    for records, expected in steps:
        send_at(pipeline, *records)
        assert {read.__name__: sorted(read(readers)) for read in ALL} == {read.__name__: expected for read in ALL}


@pytest.mark.long
@pytest.mark.parametrize(
    ("second", "problem", "expected"),
    [
        (event("u", 1, 2), "in the partitions 0 and 1, and their last records have the same time", [(1, 2)]),
        (event("t"), "a row in another partition has the same time", [(1, 1)]),
    ],
)
def test_equal_times_stop_every_reader_until_it_may_continue(
    pipeline: Pipeline, tmp_path: Path, *, second: Any, problem: str, expected: Rows
) -> None:
    readers = Readers(pipeline, tmp_path, "long", "long")
    create(pipeline, 2)
    send_at(pipeline, (0, 5, event("c", 1, 1)), (1, 5, second))
    for read in ALL:
        with pytest.raises(headwater.HeadwaterError, match=f'{problem}\nhint: `on_unknown_order="warn"`'):
            read(readers)
    readers.options = {"on_unknown_order": "warn"}
    with pytest.warns(RuntimeWarning, match="is unknown, so rows may be outdated"):
        assert {read.__name__: read(readers) for read in ALL} == {read.__name__: expected for read in ALL}
    assert "is unknown" in readers.status.warnings[-1]


@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_a_truncation_of_our_source_needs_no_option(pipeline: Pipeline, pg: Any, tmp_path: Path) -> None:
    def insert(first: int, v: int) -> str:
        return f"insert into t select n, {v} from generate_series({first}, {first} + 19) n"

    pg(f"create table t (id int primary key, v int); {insert(0, 0)}")
    readers = Readers(Pipeline(pipeline.target, f"{pipeline.name}-copy"), tmp_path, "long", "long")
    readers.topic = f"{pipeline.name}.public.t"
    for change in ("select 1", f"begin; {insert(20, 1)}; truncate t; {insert(10, 2)}; commit", "truncate t"):
        pg(change)
        pipeline.run(PostgresSource(url=pg.url, tables=["t"], partitions=3))
        expected = pg("select id, v from t order by id")
        assert {read.__name__: sorted(read(readers)) for read in ALL} == {read.__name__: expected for read in ALL}
        assert readers.status.warnings == []


@pytest.mark.long
def test_times_that_contradict_the_growth_of_a_topic(pipeline: Pipeline, tmp_path: Path) -> None:
    create(pipeline, 2)
    # With two partitions, both usual hashes put this key into the second one. So that record is the later one.
    send_at(pipeline, (0, 9, (1, row(1, 1))), (1, 5, (1, row(1, 2))))
    for read in ALL:
        with pytest.raises(headwater.HeadwaterError, match="partition 0 has the later time, but seems to be the older"):
            read(Readers(pipeline, tmp_path, "long", "long"))


def test_a_job_forgets_a_deletion_when_all_partitions_have_passed_it(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headwater.streams._operators.inputs.PROGRESS_OFFSETS", 5)
    # Otherwise the empty partition would count as idle, as in the next test.
    monkeypatch.setattr("headwater.streams._runner.session.Session._mark_idle_tables", lambda *_: None)
    create(pipeline, 2)
    job = streams.Job(pipeline.name, pipeline.target)
    job.table(pipeline.name, "id long", key="id").to(f"{pipeline.name}-out")
    send_at(pipeline, *((0, n, ({"id": n}, None)) for n in range(50)))
    remembered = job.catch_up().state_rows
    send_at(pipeline, *((n % 2, 100 + n, ({"id": 100 + n % 2}, None)) for n in range(10)))
    assert remembered >= 50
    assert job.catch_up().state_rows < 10


@pytest.mark.parametrize("is_lookup", [False, True])
def test_an_idle_partition_keeps_no_deletions(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch, is_lookup: bool
) -> None:
    monkeypatch.setattr("headwater.streams._operators.inputs.PROGRESS_OFFSETS", 5)
    monkeypatch.setattr("headwater.streams._runner.session._TABLE_READ_SECONDS", 0.05)
    create(pipeline, 2)
    job = streams.Job(pipeline.name, pipeline.target)
    events = Pipeline(pipeline.target, f"{pipeline.name}-events")
    rows = job.table(pipeline.name, "id long", key="id")
    if is_lookup:
        events.send(("1", {"id": 1}))
        rows = job.stream(events.name, "id long", key="id").join_table(rows)
    rows.to(f"{pipeline.name}-out")
    send_at(pipeline, *((0, n, ({"id": n}, None)) for n in range(99)), (0, 99, ({"id": 1}, {"id": 1})))
    with job.start():
        until(lambda: job.progress.written == 1 and job.progress.state_rows < 20, "the deletions to expire")


def test_every_reader_says_that_retention_has_removed_keys(
    pipeline: Pipeline, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    readers = Readers(pipeline, tmp_path, "long", "long")
    message = "may lack rows, because retention has deleted"
    pipeline.send(("1", row(1, 1)), ("2", row(2, 2)))
    with headwater.Admin(pipeline.target) as admin:
        admin.delete_records({(pipeline.name, 0): 1})
    for read in (Readers.scan, Readers.chosen, Readers.sql, Readers.export):
        with pytest.warns(DataLossWarning, match=message):
            assert read(readers) == [(2, 2)]
    headwater.export(pipeline.name, pipeline.target, tmp_path / "history")
    with pytest.warns(DataLossWarning, match="lacks records of its topic"):
        readers.scan(lake=tmp_path / "history")
    assert readers.lookup() == readers.sink() == [(2, 2)]
    assert message in caplog.text
    assert message in readers.status.warnings[0]
    with pytest.raises(DataLossError, match=message):
        readers.job()
    with warnings.catch_warnings(action="error"):
        assert readers.scan(start=1) == [(2, 2)]


def test_the_topic_of_a_table_is_compacted(pipeline: Pipeline, caplog: pytest.LogCaptureFixture) -> None:
    name = pipeline.name
    pipeline.send(("1", {"k": None, "at": 0}))
    job = streams.Job(name, pipeline.target)
    events = job.stream(name, "k string, at long", time="at")
    totals = events.key_by("k").agg(n=streams.count())
    outputs = {
        "table": totals,
        "existing": totals,
        "events": events,
        "windows": events.key_by("k").window("1h", grace="0s").agg(n=streams.count()),
        "merged": totals.merge(events.select("k", n=pl.lit(1, totals.schema["n"]))),
    }
    for suffix, output in outputs.items():
        output.to(f"{name}-{suffix}")
    with headwater.Admin(pipeline.target) as admin:
        admin.create_topic(f"{name}-existing", topic_config={"retention.ms": 86_400_000})
        job.catch_up()
        policies = {each: admin.describe_topic_config(f"{name}-{each}")["cleanup.policy"].value for each in outputs}
    assert policies == dict.fromkeys(outputs, "delete") | {"table": "compact"}
    assert f"retention will delete the rows of the table `{name}-existing`" in caplog.text


def test_keys_that_only_jobs_and_sinks_treat_as_one(pipeline: Pipeline, tmp_path: Path) -> None:
    readers = Readers(pipeline, tmp_path, "long", "long")
    pipeline.send(("7", row(7, 1)), ('"a"', row(8, 1)))
    with warnings.catch_warnings(action="error"):
        assert len(readers.scan()) == len(readers.export()) == 2
    pipeline.send(({"id": 7}, None))
    for read in (Readers.scan, Readers.export):
        with pytest.raises(headwater.errors.MisuseError, match="spells a key in several ways"):
            read(readers)
    assert len(headwater.scan(readers.topic, readers.broker, current_state=True, key_format="string").to_arrow()) == 2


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


@pytest.mark.slow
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
