"""Every reader of tables has the same options, and returns the same rows for them.

The topics and the options are generated. A model says what a scan must return, and all other readers must agree.
"""

from __future__ import annotations

import dataclasses
import inspect
import itertools
import json
import random
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pyarrow as pa
import pytest
from headwater import connect, streams
from headwater._clients.read_options import ReadOptions, ScanOptions
from headwater._headwater import Plan
from headwater.errors import MisuseError
from support import option_lists
from support.server import HEADWATER, QUICK_GROUPS

pytestmark = pytest.mark.filterwarnings("ignore:records that cannot be decoded", "ignore:values that are not valid")

KINDS = ["json", "avro", "connect", "debezium", "debezium-in-connect", "flat", "test-messages", "text"]
EVENT_KINDS = {"debezium", "debezium-in-connect", "flat"}
RECORDS = 40
NUMBERS = itertools.count()
# Libraries and files differ in their types for times and headers.
UNCOMPARED = ("timestamp", "timestamp_type", "headers", "topic", "record_topic", "action")

Rows = list[dict[str, Any]]


@pytest.fixture(scope="module")
def headwater_broker_config() -> dict[str, object]:
    return dict(QUICK_GROUPS)


@dataclasses.dataclass
class Case:
    """A topic with one partition, and the changes that it holds: the operation and the row of each offset."""

    broker: headwater.Broker
    topic: str
    kind: str
    changes: list[tuple[str, dict[str, int]]]
    folder: Path

    def expected(self, *, current_state: bool, start: int = 0) -> list[tuple[int, int]]:
        """Returns the fields `id` and `n` of the good rows that a scan must return."""
        changes = [(operation, row) for operation, row in self.changes[start:] if row]
        if current_state:
            last = {row["id"]: (operation, row) for operation, row in changes}
            changes = [change for change in last.values() if change[0] != "d"]
        return sorted((row["id"], row["n"]) for _, row in changes)

    def new_path(self) -> Path:
        return self.folder / f"table-{next(NUMBERS)}"


def encoded(kind: str, operation: str, row: dict[str, int]) -> str:
    value: dict[str, Any] = row
    if kind == "text":
        return f"row {row['id']}"
    if kind == "flat":
        value = row | {"__deleted": str(operation == "d").lower()}
    elif kind in EVENT_KINDS:
        before, after = (row, None) if operation == "d" else (None, row)
        value = {"op": operation, "before": before, "after": after, "source": {"ts_ms": row["n"]}}
    return json.dumps({"schema": None, "payload": value} if "connect" in kind else value)


def written(broker: headwater.Broker, topic: str, kind: str, folder: Path) -> Case:
    choices = random.Random(kind)
    operations = "ccud" if kind in EVENT_KINDS else "c"
    changes = [(choices.choice(operations), {"id": choices.randrange(9), "n": n}) for n in range(RECORDS)]
    with headwater.Admin(broker) as admin:
        admin.create_topic(topic := f"{topic}-{kind}", partitions=1)
    with headwater.Producer(broker) as producer:
        if kind == "test-messages":
            producer.produce_many(topic, ["hello", "test", "asdf"], keys=["a", "b", "c"])
        if kind == "avro":
            producer.send_arrow(topic, pa.Table.from_pylist([row for _, row in changes]), key="id", value_format="avro")
        else:
            values = [encoded(kind, *change) for change in changes]
            producer.produce_many(topic, values, keys=[str(row["id"]) for _, row in changes])
    bad: list[tuple[str, dict[str, int]]] = [("c", {})] * 3 if kind == "test-messages" else []
    return Case(broker, topic, kind, bad + changes, folder)


def generated_options(kind: str, count: int) -> Iterator[dict[str, Any]]:
    """Yields no options, None for each of them, and then random combinations. `...` leaves an option out."""
    yield {}
    yield dict.fromkeys(["value_format", "envelope", "value_schema", "bad_rows", "columns", "start", "current_state"])
    choices = random.Random(kind)
    for _ in range(count):
        named = {"avro": "avro", "text": "bytes"}.get(kind, "json")
        options = {
            "value_format": choices.choice([..., None, "auto", named, named, "bytes"]),
            "envelope": choices.choice([..., ..., None, "auto", "none"]),
            "key_format": choices.choice([..., ..., None, "bytes", "string"]),
            "start": choices.choice([..., ..., None, 5]),
            "current_state": choices.choice([..., None, True, True]),
        }
        if options["value_format"] != "bytes" and kind != "text":
            options["bad_rows"] = choices.choice([..., None, "column"])
            if options["envelope"] != "none" and (kind != "test-messages" or options["bad_rows"] == "column"):
                options["value_schema"] = choices.choice([..., None, "id long, n long", "n long, ..."])
        yield {name: value for name, value in options.items() if value is not ...}


def comparable(table: Any) -> Rows:
    frame = pl.DataFrame(table)
    frame = frame.select(name for name in frame.columns if name.removeprefix("__") not in UNCOMPARED)
    # A consumer always has this column.
    if "__tombstone" in frame.columns and not frame["__tombstone"].any():
        frame = frame.drop("__tombstone")
    # A consumer keeps text as bytes.
    frame = frame.cast(
        {name: pl.Binary for name in ("key", "value", "__key", "__value") if frame.schema.get(name) == pl.String}
    )
    return frame.sort("__offset" if "__offset" in frame.columns else "offset").to_dicts()


def exported(case: Case, options: dict[str, Any]) -> pl.DataFrame:
    headwater.export(case.topic, case.broker, to := case.new_path(), **options)
    return pl.read_parquet(to)


def from_lake_sink(case: Case, options: dict[str, Any]) -> pl.DataFrame:
    sink = connect.LakeSink(topic=case.topic, to=(to := case.new_path()), **options)
    connect.Runner({f"{case.topic}-{to.name}": sink}, case.broker).catch_up()
    return pl.read_parquet(to)


def polled(case: Case, options: dict[str, Any]) -> Any:
    decoding = {name: value for name, value in options.items() if name not in ("start", "current_state")}
    with headwater.Consumer(case.broker) as consumer:
        consumer.assign([(case.topic, 0)])
        consumer.seek((case.topic, 0), options.get("start") or 0)
        return consumer.poll_arrow(timeout=60, **decoding)


def from_command(case: Case, options: dict[str, Any], *command: str) -> pl.DataFrame:
    given = {name.replace("_", "-"): value for name, value in options.items() if value is not None}
    flags = [f"--{name}" if value is True else f"--{name}={value}" for name, value in given.items()]
    to = f"{case.new_path()}.parquet"
    subprocess.run([*HEADWATER, *command, "--to", to, "-b", str(case.broker.bootstrap_servers), *flags], check=True)
    return pl.read_parquet(to)


def topic_of(case: Case) -> headwater.Topic:
    return headwater.Topic(case.topic, str(case.broker.bootstrap_servers))


READERS: dict[str, Callable[[Case, dict[str, Any]], Any]] = {
    "Scan.to_polars": lambda case, options: headwater.scan(case.topic, case.broker, **options).to_polars(),
    "Topic.to_arrow": lambda case, options: topic_of(case).to_arrow(**options),
    "Topic.to_pandas": lambda case, options: pa.table(topic_of(case).to_pandas(**options)),
    "Topic.lazy": lambda case, options: topic_of(case).lazy(**options).collect(),
    "sql": lambda case, options: headwater.sql(f'FROM "{case.topic}"', case.broker, **options).pl(),
    "export": exported,
    "LakeSink": from_lake_sink,
    "poll_arrow": polled,
}
COMMANDS: dict[str, Callable[[Case, dict[str, Any]], Any]] = {
    "headwater sql": lambda case, options: from_command(case, options, "sql", f'FROM "{case.topic}"'),
    "headwater export": lambda case, options: from_command(case, options, "export", case.topic),
}


def compare(case: Case, options: dict[str, Any], readers: dict[str, Callable[[Case, dict[str, Any]], Any]]) -> None:
    options = options | {"include_metadata": True}
    scan = headwater.scan(case.topic, case.broker, **options)
    rows = comparable(scan.to_arrow())
    is_state = bool(options.get("current_state"))
    is_decoded = case.kind != "text" and options.get("value_format") != "bytes"
    assert ("value" in rows[0] or "__value" in rows[0]) != is_decoded, options
    if is_decoded and options.get("envelope") != "none":
        found = sorted((row["id"], row["n"]) for row in rows if row["id"] is not None)
        assert found == case.expected(current_state=is_state, start=options.get("start") or 0), options
    assert topic_of(case).count(**options) == len(rows), options
    if is_decoded:
        assert headwater.infer_schema(case.topic, case.broker, **options) == scan.value_schema, options
    for name, read in readers.items():
        if not (is_state and name == "poll_arrow"):
            assert comparable(read(case, options)) == rows, (name, options)


@pytest.mark.long
@pytest.mark.parametrize("count", [3, pytest.param(30, marks=pytest.mark.slow)])
@pytest.mark.parametrize("kind", KINDS)
def test_all_readers_agree(broker: headwater.Broker, topic: str, tmp_path: Path, kind: str, count: int) -> None:
    case = written(broker, topic, kind, tmp_path)
    for options in generated_options(kind, count):
        compare(case, options, READERS)


@pytest.mark.long
@pytest.mark.parametrize(
    "kind", [kind if kind == "debezium" else pytest.param(kind, marks=pytest.mark.slow) for kind in KINDS]
)
def test_the_commands_agree(broker: headwater.Broker, topic: str, tmp_path: Path, kind: str) -> None:
    case = written(broker, topic, kind, tmp_path)
    for options in [{}, *list(generated_options(kind, 2))[2:]]:
        compare(case, options, COMMANDS)


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"value_format": None, "envelope": None}, {"value_format": "json"}], ids=str)
@pytest.mark.parametrize("kind", ["connect", "debezium", "flat"])
def test_jobs_and_sinks_agree(broker: headwater.Broker, topic: str, tmp_path: Path, kind: str, options: Any) -> None:
    case = written(broker, topic, kind, tmp_path)
    job = streams.Job(topic, broker)
    job.table(case.topic, "id long, n long", key="id", **options).to(f"{topic}-table")
    job.catch_up()
    of_job = headwater.scan(f"{topic}-table", broker, current_state=True).to_polars()
    assert sorted(of_job["id", "n"].rows()) == case.expected(current_state=True)

    job = streams.Job(f"{topic}-stream", broker)
    changes = "all" if kind in EVENT_KINDS else None
    job.stream(case.topic, "id long, n long", changes=changes, **options).to(f"{topic}-events")
    job.catch_up()
    of_job = headwater.scan(f"{topic}-events", broker).to_polars()
    assert sorted(of_job["id", "n"].rows()) == case.expected(current_state=False)

    path = tmp_path / "sink.db"
    sink = connect.SqlSink(topic=case.topic, url=f"sqlite:///{path}", table="t", mode="upsert", key=["id"], **options)
    connect.Runner({topic: sink}, broker).catch_up()
    with closing(sqlite3.connect(path)) as database:
        assert sorted(database.execute("SELECT id, n FROM t")) == case.expected(current_state=True)


def test_the_lists_for_type_checkers_are_current() -> None:
    for path, text in option_lists.current_texts():
        assert path.read_text(encoding="utf-8") == text, f"`{path.name}` differs from `ReadOptions`; run `make fix`"


def test_a_plan_rejects_unknown_needs() -> None:
    with pytest.raises(MisuseError, match='`needs` expects "state" or "history", got "stat"'):
        Plan("orders", "localhost:9092", ReadOptions(), needs="stat")


def test_the_signatures_have_the_same_names_and_defaults() -> None:
    defaults = {field.name: field.default for field in dataclasses.fields(ReadOptions)}
    assert defaults.keys() == ScanOptions.__annotations__.keys()
    topic = headwater.Topic
    formats = {"value_format", "key_format", "envelope", "schema_registry"}
    of_exports = defaults.keys() - {"grace", "sample", "lake", "search", "search_in"}
    # A query has its own conditions.
    of_queries = defaults.keys() - {"filter", "search", "search_in"}
    expected: list[tuple[Any, Any]] = [
        *((call, defaults) for call in (headwater.scan, headwater.infer_schema)),
        *((call, of_queries) for call in (headwater.sql, headwater.watch_sql)),
        *((call, defaults) for call in (topic.scan, topic.count, topic.to_arrow, topic.to_pandas, topic.to_polars)),
        (topic.lazy, defaults),
        (headwater.export, of_exports),
        (headwater.lake.Exporter, of_exports),
        (connect.LakeSink, of_exports - {"end", "config"}),
        (
            headwater.Consumer.poll_arrow,
            formats | {"value_schema", "key_schema", "columns", "include_metadata", "bad_rows"},
        ),
        (streams.Job.stream, formats),
        (streams.Job.table, formats),
    ]
    for call, names in expected:
        parameters = inspect.signature(call).parameters
        assert {name: parameters[name].default for name in names} == {name: defaults[name] for name in names}, call
        assert all(each.kind is not each.VAR_KEYWORD for each in parameters.values()), call


@pytest.mark.parametrize(
    ("option", "hint"),
    [("value_fromat", "did you mean `value_format`"), ("schema", "`value_schema`"), ("raw", '"bytes"')],
)
def test_an_unknown_option_is_explained(broker: headwater.Broker, topic: str, option: str, hint: str) -> None:
    for call in (headwater.scan, headwater.sql, headwater.infer_schema):
        with pytest.raises(MisuseError, match=f"(?s)unknown option `{option}`.*{hint}"):
            call(topic, broker, **{option: True})  # type: ignore[arg-type]


def test_a_consumer_reads_each_topic_in_its_own_format(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    cases = [written(broker, topic, kind, tmp_path) for kind in ("text", "debezium", "json")]
    rows: dict[str, Rows] = {case.topic: [] for case in cases}
    with headwater.Consumer(broker, list(rows)) as consumer:
        while sum(map(len, rows.values())) < len(cases) * RECORDS:
            for row in pa.table(consumer.poll_arrow(timeout=60, include_metadata=True)).to_pylist():
                rows[row.get("topic") or row["__topic"]].append(row)
    text, events, plain = rows.values()
    assert [row["offset"] for row in text if row["value"].startswith(b"row")] == list(range(RECORDS))
    assert [(row["__op"], row["n"]) for row in events] == [(op, row["n"]) for op, row in cases[1].changes]
    assert [row["n"] for row in plain] == list(range(RECORDS))


@pytest.mark.long
@pytest.mark.parametrize(
    ("values", "problem", "ways_on"),
    [
        (['{"n": 1}', "text"], "cannot tell the format", [{"bad_rows": "column"}, {"value_format": "bytes"}]),
        (['{"op": "c", "after": {"n": 1}}'], "cannot tell whether", [{"envelope": "debezium"}, {"envelope": "none"}]),
        ([b"\0\0\1\2\3abc"], "seem to name a schema", [{"value_format": "bytes"}]),
    ],
)
def test_the_hint_for_an_ambiguous_topic_works_everywhere(
    *, broker: headwater.Broker, topic: str, tmp_path: Path, values: Any, problem: str, ways_on: Any
) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, values, partition=0)
    case = Case(broker, topic, "ambiguous", [], tmp_path)
    assert topic_of(case).count() == len(values)
    for read in READERS.values():
        with pytest.raises(headwater.HeadwaterError, match=problem) as caught:
            read(case, {})
        for options in ways_on:
            ((name, value),) = options.items()
            assert name in str(caught.value)
            assert value in str(caught.value)
            assert len(read(case, options)) == len(values)


def test_test_messages_before_many_records_are_bad_rows(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ["hello", "test", "asdf", *['{"n": 1}'] * 10_000], partition=0)
    query = f'SELECT count(n), count(__value_error) FROM "{topic}"'
    assert headwater.sql(query, str(broker.bootstrap_servers)).fetchall() == [(10_000, 3)]
    for count in (1, 10):
        with headwater.Consumer(broker, topic) as consumer:
            batch = pa.table(consumer.poll_arrow(max_records=count, timeout=60, include_metadata=True))
            assert batch["__offset"].to_pylist() == list(range(count))


def test_records_that_are_only_tombstones_have_the_fields_of_their_topic(
    broker: headwater.Broker, topic: str, tmp_path: Path
) -> None:
    case = written(broker, topic, "debezium", tmp_path)
    with headwater.Producer(broker) as producer:
        producer.produce(case.topic, None, key="1")
    assert topic_of(case).to_arrow(start=RECORDS, columns=["id"]).to_pydict() == {"id": [None]}
    assert topic_of(case).count(start=RECORDS, current_state=True) == 0
    assert len(polled(case, {"start": RECORDS, "columns": ["id", "__op"]})) == 1


def test_the_state_in_sql_has_the_selected_columns(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    case = written(broker, topic, "debezium", tmp_path)
    rows = headwater.sql(f"FROM current_state('{case.topic}')", broker, columns=["id", "n"]).fetchall()
    assert sorted(rows) == case.expected(current_state=True)


@pytest.mark.parametrize("options", [{}, {"value_format": "bytes"}, {"value_schema": "id long"}], ids=str)
def test_a_scan_that_is_sent_on_keeps_its_tombstones(broker: headwater.Broker, topic: str, options: Any) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ['{"id":1}', '{"id":null}', None], keys=["1", "2", "1"], partition=0)
        producer.flush()
        producer.send_arrow(f"{topic}-copy", headwater.scan(topic, broker, **options))
    assert [record.value for record in broker.topics[f"{topic}-copy"].head()] == [b'{"id":1}', b'{"id":null}', None]
