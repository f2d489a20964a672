"""JSON values as typed columns of scans, polls and exports."""

from __future__ import annotations

import datetime as dt
import json
import re
import subprocess
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pyarrow.dataset as ds
import pytest
from support.server import HEADWATER

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str
UTC = dt.UTC
COUNT = 3_000
DDL = "carrier string, delay long, distance double, cancelled boolean, departure timestamp"


def flight(n: int) -> dict[str, Any]:
    departure = dt.datetime(2013, 1, 1, tzinfo=UTC) + dt.timedelta(minutes=n)
    event = {
        "carrier": ["UA", "DL", "Ä"][n % 3],
        "delay": n - 100,
        "distance": n / 4,
        "cancelled": n % 11 == 0,
        "departure": departure.isoformat(),
        "legs": [{"from": "JFK", "to": "LAX"}] * (n // 3 % 3),
    }
    if n % 13 == 0:
        del event["delay"]
    return event


@pytest.fixture(scope="module")
def flights(broker: headwater.Broker, shared_topic: Callable[[], str]) -> str:
    topic = shared_topic()
    with headwater.Producer(broker, compression_type="lz4", linger_ms=1) as producer:
        for n in range(COUNT):
            producer.produce(topic, json.dumps(flight(n)), key=f"{n}", partition=n % 3, timestamp=1_000_000 + n)
    return topic


def fill(broker: headwater.Broker, topic: str, values: list[bytes | str | None], partition: int = 0) -> None:
    with headwater.Producer(broker) as producer:
        for n, value in enumerate(values):
            producer.produce(topic, value, partition=partition, timestamp=1_000_000 + n)


def expected(fields: list[str]) -> list[dict[str, Any]]:
    rows = []
    for n in range(COUNT):
        event = flight(n)
        event["departure"] = dt.datetime.fromisoformat(event["departure"])
        rows.append({field: event.get(field) for field in fields})
    return rows


def by_time(table: pa.Table) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = table.sort_by("__timestamp").to_pylist()
    return rows


SCHEMAS = {
    "ddl": DDL,
    "struct": "struct<carrier: string, delay: bigint, distance: double, cancelled: bool, departure: timestamp>",
    "mapping": {
        "carrier": "string",
        "delay": "int64",
        "distance": "float64",
        "cancelled": pa.bool_(),
        "departure": "timestamp[us, tz=UTC]",
    },
    "arrow": pa.schema(
        [
            pa.field("carrier", pa.string(), nullable=False),
            ("delay", pa.int64()),
            ("distance", pa.float64()),
            ("cancelled", pa.bool_()),
            ("departure", pa.timestamp("us", "UTC")),
        ]
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("schema", SCHEMAS.values(), ids=SCHEMAS.keys())
def test_typed_columns_replace_the_value(target: Target, flights: str, schema: Any) -> None:
    table = pa.table(headwater.scan(flights, target, value_format="json", value_schema=schema, include_metadata=True))
    fields = ["carrier", "delay", "distance", "cancelled", "departure"]
    assert table.schema.names == [
        *fields,
        "__key",
        "__topic",
        "__partition",
        "__offset",
        "__timestamp",
        "__timestamp_type",
    ]
    assert [table.schema.field(name).type for name in fields] == [
        pa.string(),
        pa.int64(),
        pa.float64(),
        pa.bool_(),
        pa.timestamp("us", "UTC"),
    ]
    rows = by_time(table)
    assert [{name: row[name] for name in fields} for row in rows] == expected(fields)
    assert [row["__key"] for row in rows] == [f"{n}" for n in range(COUNT)]


def test_the_schema_is_inferred_and_printed_once(
    target: Target, flights: str, capsys: pytest.CaptureFixture[str]
) -> None:
    schema = headwater.infer_schema(flights, target)
    ddl = (
        "carrier string, distance double, cancelled boolean, departure timestamp, "
        "legs array<struct<from: string, to: string>>, delay long"
    )
    # The first record of the first partition has no delay, so the field comes last.
    assert str(schema) == ddl
    assert schema.names[-1] == "delay"
    assert (schema.records, schema.bad_records) == (COUNT, 0)
    assert schema == headwater.infer_schema(flights, target, sample=1000)
    assert re.search(">carrier</td><td[^>]*>string</td>", schema._repr_html_())
    assert "array&lt;struct" in schema._repr_html_()
    assert pa.schema(schema).field("delay").type == pa.int64()
    assert "value schema" not in capsys.readouterr().err

    scan = headwater.scan(flights, target, value_format="json", include_metadata=True)
    assert capsys.readouterr().err == ""
    rows = by_time(pa.table(scan))
    assert pa.table(scan).num_rows == COUNT
    printed = capsys.readouterr().err
    assert printed == f"headwater: reading {flights}; value schema: {schema}\n"
    assert [row["legs"] for row in rows] == [flight(n)["legs"] for n in range(COUNT)]
    for given in (schema, str(schema)):
        again = pa.table(headwater.scan(flights, target, value_schema=given, include_metadata=True))
        assert by_time(again) == rows
    assert capsys.readouterr().err == ""


def test_nested_types(broker: headwater.Broker, target: Target, topic: str) -> None:
    ddl = (
        "price decimal(10,2), day date, raw binary, tags array<string>, by_hour map<string, int>, "
        "plane struct<tail: string, seats: array<struct<row: int, letter: string>>>, anything string, at timestamp_ntz"
    )
    value = {
        "price": 12.345,
        "day": "2013-07-01",
        "raw": "aGVhZHdhdGVy",
        "tags": ["a", None, "ü"],
        "by_hour": {"7": 1, "8": 2.0},
        "plane": {"tail": "N1", "seats": [{"row": 1}, {"letter": "B", "extra": [[[]]]}]},
        "anything": {"x": [1, "\n", None, True]},
        "at": "2013-07-01T10:20:30.5",
        "unknown": {"deep": [1, 2, 3]},
    }
    fill(broker, topic, [json.dumps(value), "{}", json.dumps(dict.fromkeys(value))])
    with pytest.warns(RuntimeWarning, match="`price` lose digits"):
        table = pa.table(headwater.scan(topic, target, value_format="json", value_schema=ddl, columns=["__fields"]))
    first, empty, nulls = table.to_pylist()
    assert first == {
        "price": Decimal("12.35"),
        "day": dt.date(2013, 7, 1),
        "raw": b"headwater",
        "tags": ["a", None, "ü"],
        "by_hour": [("7", 1), ("8", 2)],
        "plane": {"tail": "N1", "seats": [{"row": 1, "letter": None}, {"row": None, "letter": "B"}]},
        "anything": '{"x":[1,"\\n",null,true]}',
        "at": dt.datetime(2013, 7, 1, 10, 20, 30, 500_000),
    }
    assert set(empty.values()) == set(nulls.values()) == {None}


def test_fields_keep_their_names(broker: headwater.Broker, target: Target, topic: str) -> None:
    fields = ["key", "value", "offset", "value_error", "__key", "__key_"]
    fill(broker, topic, [json.dumps({name: name.upper() for name in fields})])
    options: dict[str, Any] = {"value_format": "json", "value_schema": dict.fromkeys(fields, "string")}
    scan = headwater.scan(topic, target, bad_rows="column", include_metadata=True, **options)
    typed = [*fields[:4], "__key_", "__key__"]
    assert scan.columns[:7] == [*typed, "__value_error"]
    (row,) = pa.table(scan).to_pylist()
    assert [row[name] for name in typed] == [name.upper() for name in fields]
    assert (row["__offset"], row["__value_error"]) == (0, None)


def test_exported_names_are_unique_ignoring_case(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    """DuckDB and Spark ignore case and would confuse the fields `id` and `ID`."""
    value = {"Partition": "sda7", "Key": 1, "TOPIC": 2, "id": 3, "ID": 4, "inner": [{"a": 5, "A": 6, "partition": 7}]}
    fill(broker, topic, [json.dumps(value)], partition=2)
    scan = headwater.scan(topic, broker, value_format="json")
    names = ["Partition", "Key", "TOPIC", "id_1", "ID_2", "inner"]
    assert scan.columns[:6] == list(value)
    assert scan.value_schema is not None
    assert scan.value_schema.names == list(value)
    to = tmp_path / "out"
    with pytest.warns(RuntimeWarning, match="`ID` is `ID_2`"):
        headwater.export(topic, broker, to, value_format="json", progress=False)
    duck = duckdb.sql(f"from read_parquet('{to}/*/*.parquet', hive_partitioning=true)")
    assert len({name.lower() for name in duck.columns}) == len(duck.columns)
    assert duck.select("__partition", *names).fetchall() == [
        (2, "sda7", 1, 2, 3, 4, [{"a_1": 5, "A_2": 6, "partition": 7}])
    ]


def test_times_without_a_zone_use_the_zone_of_the_column(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, ['{"at": "2026-07-01T12:00:00"}', '{"at": "2026-07-01T12:00:00Z"}'])

    def hours(kind: pa.DataType) -> list[int | None]:
        schema = pa.schema([("at", kind)])
        options: dict[str, Any] = {"value_format": "json", "value_schema": schema, "bad_rows": "column"}
        column = pa.table(headwater.scan(topic, broker, **options))["at"]
        assert column.type == kind
        return [None if n is None else n // 3_600 % 24 for n in column.cast("int64").to_pylist()]

    assert hours(pa.timestamp("s", "UTC")) == [12, 12]
    assert hours(pa.timestamp("s", "Asia/Tokyo")) == [3, 12]
    assert hours(pa.timestamp("s", "Europe/Berlin")) == [10, 12]
    assert hours(pa.timestamp("s", "-05:30")) == [17, 12]
    assert hours(pa.timestamp("s")) == [12, None], "a local time column rejects times with a zone"
    with pytest.raises(headwater.errors.MisuseError, match="in a known time zone"):
        hours(pa.timestamp("s", "Mars/Olympus_Mons"))


GOOD = '{"carrier": "UA", "delay": 1}'
# rust/headwater-arrow/tests/it/bad_values.rs has more cases.
BAD = {
    "text for a number": '{"delay": "soon"}',
    "fraction": '{"delay": 1.5}',
    "depth bomb": '{"delay": ' + "[" * 100_000 + "]" * 100_000 + "}",
}


def test_errors_name_the_offset_of_a_bad_row(broker: headwater.Broker, target: Target, topic: str) -> None:
    bad = BAD["depth bomb"]
    fill(broker, topic, [GOOD, None, GOOD, bad, GOOD, bad], partition=2)
    scan = headwater.scan(topic, target, value_format="json", value_schema="carrier string, delay long")
    # Arrow's C interface only passes the text of an error.
    with pytest.raises(Exception, match=f"{topic}-2: the value at offset 3 is bad: ") as caught:
        pa.table(scan)
    assert len(str(caught.value)) < 700
    before = headwater.scan(topic, target, end=3, value_format="json", value_schema="carrier string, delay long")
    assert pa.table(before).column("delay").to_pylist() == [1, None, 1]


def test_bad_rows_as_a_column(broker: headwater.Broker, target: Target, topic: str) -> None:
    bad = list(BAD.values())
    values: list[str | bytes | None] = [None]
    for value in bad:
        values += [GOOD, value]
    fill(broker, topic, values)
    scan = headwater.scan(
        topic,
        target,
        value_schema="carrier string, delay long",
        bad_rows="column",
        include_metadata=True,
        value_format="json",
    )
    table = pa.table(scan)
    assert table.schema.names[:3] == ["carrier", "delay", "__value_error"]
    rows = table.select(["carrier", "delay", "__value_error", "__offset"]).to_pylist()
    assert rows[0] == {"carrier": None, "delay": None, "__value_error": None, "__offset": 0}
    assert rows[1::2] == [
        {"carrier": "UA", "delay": 1, "__value_error": None, "__offset": 1 + 2 * n} for n in range(len(bad))
    ]
    for name, row in zip(BAD, rows[2::2], strict=True):
        assert (row["carrier"], row["delay"]) == (None, None), name
        assert row["__value_error"], name
    reasons = dict(zip(BAD, (row["__value_error"] for row in rows[2::2]), strict=True))
    assert reasons["fraction"] == "field `delay`: expected long, got 1.5"
    assert reasons["text for a number"] == 'field `delay`: expected long, got "soon"'


#: Unusual values written by json.dumps, JSON.stringify and others, and invalid data in fields that are not selected.
UNUSUAL_VALUES = {
    "half an emoji": (json.dumps({"user": 7, "other": "nice \ud83d", "text": "x"}), "x"),
    "not a number": (json.dumps({"user": 7, "text": "x", "other": float("nan")}), "x"),
    "infinite": (json.dumps({"user": 7, "other": [float("inf"), float("-inf")], "text": "x"}), "x"),
    "beyond a double": ('{"other": 1e400, "user": 7, "text": "x"}', "x"),
    "huge": ('{"other": ' + "9" * 5_000 + ', "user": 7, "text": "x"}', "x"),
    "deep": ('{"other": ' + '{"a":' * 100_000 + "1" + "}" * 100_000 + ', "user": 7, "text": "x"}', "x"),
    "not json": ('{"other": nil, "user": 7, "text": "x"}', "x"),
    "twice": ('{"other": 1, "other": 2, "user": 7, "text": "x"}', "x"),
    "byte order mark": ('\ufeff{"user": 7, "text": "x"}', "x"),
}


@pytest.mark.parametrize("value", [{"text": "nice \ud83d"}, {"\ud83d": 1}, {"list": ["\ude00"]}], ids=range(3))
def test_half_an_emoji_is_a_bad_row(broker: headwater.Broker, topic: str, value: dict[str, Any]) -> None:
    texts = [json.dumps({"text": "x", "list": ["y"]}), json.dumps({"user": 7} | value)]
    fill(broker, topic, texts)
    with pytest.warns(RuntimeWarning, match="cannot be decoded"):
        rows = headwater.scan(topic, broker).to_arrow().to_pylist()
    assert [(row["user"], row["__value_raw"]) for row in rows] == [(None, None), (7, texts[1].encode())]


def test_unusual_values_are_accepted(broker: headwater.Broker, target: Target, topic: str) -> None:
    fill(broker, topic, [text for text, _ in UNUSUAL_VALUES.values()])
    scan = headwater.scan(
        topic, target, value_format="json", value_schema="user long, text string", columns=["__fields"]
    )
    rows = pa.table(scan).to_pylist()
    assert rows == [{"user": 7, "text": text} for _, text in UNUSUAL_VALUES.values()]


def test_non_finite_numbers_are_doubles(broker: headwater.Broker, target: Target, topic: str) -> None:
    numbers = [1.5, float("inf"), float("-inf")]
    fill(broker, topic, [json.dumps({"x": number}) for number in numbers])
    read = pa.table(headwater.scan(topic, target, value_format="json", columns=["x"])).column("x").to_pylist()
    assert repr(read) == repr(numbers)


def test_a_bad_field_does_not_affect_the_others(broker: headwater.Broker, target: Target, topic: str) -> None:
    fill(broker, topic, ['{"a": 1.5, "b": "kept", "c": {"d": "x", "e": 2}}', '{"a": 1, "b": "good", "c": {"d": 1}}'])
    schema = "a long, b string, c struct<d: int, e: int>"
    options: dict[str, Any] = {"value_format": "json", "value_schema": schema, "columns": ["__fields"]}
    bad, good = pa.table(headwater.scan(topic, target, bad_rows="column", **options)).to_pylist()
    reason = 'field `a`: expected long, got 1.5, field `c.d`: expected int, got "x"'
    assert bad.pop("__value_raw").startswith(b'{"a": 1.5')
    assert bad == {"a": None, "b": "kept", "c": {"d": None, "e": 2}, "__value_error": reason}
    assert good == {"a": 1, "b": "good", "c": {"d": 1, "e": None}, "__value_error": None, "__value_raw": None}
    with pytest.raises(Exception, match="offset 0 is bad: field `a`"):
        pa.table(headwater.scan(topic, target, **options))


def test_large_integers_keep_every_digit(broker: headwater.Broker, target: Target, topic: str, tmp_path: Path) -> None:
    numbers = [2**64 - 1, 0, 2**63]
    sent = pa.table({"id": pa.array(numbers, pa.uint64()), "nested": [[{"id": Decimal(n)}] for n in numbers]})
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, sent)
    assert str(headwater.infer_schema(topic, target)) == "id decimal(20, 0), nested array<struct<id: decimal(20, 0)>>"
    scan = headwater.scan(topic, target, value_format="json", columns=["__fields"])
    table = pa.table(scan).sort_by("id")
    assert table.column("id").to_pylist() == sorted(numbers)
    assert table.column("nested").to_pylist() == [[{"id": number}] for number in sorted(numbers)]
    assert table.column("id").cast(pa.uint64()).to_pylist() == sorted(numbers)
    given = headwater.scan(topic, target, value_format="json", value_schema="id uint64", columns=["id"])
    assert sorted(pa.table(given).column("id").to_pylist()) == sorted(numbers)

    assert int(pl.DataFrame(scan)["id"].max()) == 2**64 - 1
    assert table.to_pandas()["id"].max() == 2**64 - 1
    headwater.export(topic, target, tmp_path / "t", value_format="json", columns=["__fields"], progress=False)
    (found,) = duckdb.sql(f"SELECT max(id), max(nested[1].id) FROM '{tmp_path}/t/**/*.parquet'").fetchall()
    assert found == (2**64 - 1, 2**64 - 1)


def test_only_selected_fields_are_decoded(broker: headwater.Broker, target: Target, topic: str) -> None:
    fill(broker, topic, ['{"a": 1, "b": "x"}', '{"a": 2, "b": 3}', "not json"])
    options: dict[str, Any] = {"value_format": "json", "value_schema": "a long, b boolean", "end": 2}
    read = pa.table(headwater.scan(topic, target, columns=["__offset", "a"], **options))
    assert read.to_pylist() == [{"__offset": 0, "a": 1}, {"__offset": 1, "a": 2}]
    with pytest.raises(Exception, match="offset 0 is bad: field `b`: expected boolean"):
        pa.table(headwater.scan(topic, target, columns=["b"], **options))
    # Without typed columns, values are not parsed at all.
    options["end"] = None
    assert pa.table(headwater.scan(topic, target, columns=["__offset"], **options)).num_rows == 3
    with pytest.raises(Exception, match="offset 2 is bad: not a JSON object"):
        pa.table(headwater.scan(topic, target, columns=["a"], **options))
    errors = pa.table(headwater.scan(topic, target, columns=["__value_error"], bad_rows="column", **options))
    assert [bool(error) for error in errors.column("__value_error").to_pylist()] == [True, True, True]
    with pytest.raises(
        headwater.errors.MisuseError, match=r"unknown column `c`\nhint: available columns: a, b, __key, __topic"
    ):
        headwater.scan(topic, target, columns=["c"], **options).to_arrow()


def test_ranges_by_offset_and_time(target: Target, flights: str) -> None:
    options: dict[str, Any] = {"value_format": "json", "value_schema": "delay long", "columns": ["__offset", "delay"]}
    some = pa.table(headwater.scan(flights, target, start=10, end=13, partitions=[1], **options))
    assert some.to_pylist() == [{"__offset": o, "delay": flight(3 * o + 1).get("delay")} for o in (10, 11, 12)]
    start = dt.datetime.fromtimestamp(1_000 + 2.995, UTC)
    late = pa.table(headwater.scan(flights, target, start=start, batch_size=2, **options))
    assert sorted(late.column("delay").to_pylist()) == [2895, 2896, 2897, 2898, 2899]


def test_a_stopped_brokers_directory(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data", listen=None) as broker:
        headwater.Admin(broker).create_topic("t", partitions=1)
        fill(broker, "t", ['{"a": 1}', '{"a": 2}'])
    table = pa.table(headwater.scan("t", tmp_path / "data", value_format="json", value_schema="a int"))
    assert table.column("a").to_pylist() == [1, 2]
    assert str(headwater.infer_schema("t", tmp_path / "data")) == "a long"


def test_other_readers(flights: str, broker: headwater.Broker) -> None:
    scan = headwater.scan(flights, broker, value_format="json", value_schema=DDL, columns=["delay", "carrier"])
    frame = pl.DataFrame(scan)
    assert frame.schema == {"delay": pl.Int64, "carrier": pl.String}
    assert frame["delay"].sum() == sum(flight(n).get("delay", 0) for n in range(COUNT))


def test_microseconds_on_request(target: Target, flights: str) -> None:
    """The types that Spark requires: timestamps in microseconds, plain strings and binary."""
    columns = ["__key", "__topic", "__timestamp", "departure", "carrier"]
    requested_schema = pa.schema(
        [
            ("__key", pa.binary()),
            ("__topic", pa.string()),
            ("__timestamp", pa.timestamp("us", "UTC")),
            ("departure", pa.timestamp("us", "UTC")),
            ("carrier", pa.string()),
        ]
    )
    scan = headwater.scan(flights, target, value_format="json", value_schema=DDL, columns=columns, key_format="bytes")
    reader = pa.RecordBatchReader.from_stream(scan, schema=requested_schema)
    assert reader.schema.types == requested_schema.types
    table = reader.read_all()
    assert sorted(table.column("__timestamp").cast(pa.int64()).to_pylist()) == [
        1000 * (1_000_000 + n) for n in range(COUNT)
    ]


def test_requested_types_of_a_poll(target: Target, flights: str) -> None:
    requested_schema = pa.schema([("timestamp", pa.timestamp("us", "UTC")), ("topic", pa.large_string())])
    with headwater.Consumer(target, flights) as consumer:
        batch = consumer.poll_arrow(max_records=10, timeout=30, value_format="bytes", columns=["timestamp", "topic"])
        plain = pa.table(batch)
        reader = pa.RecordBatchReader.from_stream(batch, schema=requested_schema)
        assert reader.schema.types == requested_schema.types
        assert reader.read_all().column("timestamp").to_pylist() == plain.column("timestamp").to_pylist()


def test_polling_in_a_group(broker: headwater.Broker, target: Target, flights: str) -> None:
    options: dict[str, Any] = {"value_format": "json", "value_schema": DDL, "include_metadata": True}
    group = f"{flights}-{type(target).__name__}"
    with headwater.Consumer(target, [flights], group=group, auto_offset_reset="earliest") as consumer:
        rows: list[dict[str, Any]] = []
        while len(rows) < COUNT:
            batch = pa.table(consumer.poll_arrow(max_records=700, timeout=30, **options))
            assert batch.num_rows, f"{len(rows)} rows"
            rows += batch.to_pylist()
        consumer.commit()
    rows.sort(key=lambda row: row["__timestamp"])
    fields = ["carrier", "delay", "distance", "cancelled", "departure"]
    assert [{name: row[name] for name in fields} for row in rows] == expected(fields)


def test_a_failed_poll_returns_the_same_records_again(broker: headwater.Broker, target: Target, topic: str) -> None:
    fill(broker, topic, [GOOD, "bad", GOOD])
    options: dict[str, Any] = {"value_format": "json", "value_schema": "delay long", "columns": ["delay"]}
    with headwater.Consumer(target, topic) as consumer:
        for _ in range(2):
            with pytest.raises(headwater.errors.CorruptRecordError, match=f"{topic}-0: the value at offset 1 is bad"):
                consumer.poll_arrow(timeout=30, **options)
        columns = ["delay", "__value_error"]
        batch = consumer.poll_arrow(timeout=30, **{**options, "columns": columns}, bad_rows="column")
        assert pa.table(batch).column("delay").to_pylist() == [1, None, 1]


def test_polling_with_an_inferred_schema(broker: headwater.Broker, target: Target, topic: str) -> None:
    fill(broker, topic, ["{}", '{"a": 1}', '{"a": 2, "b": "x"}', '{"a": 3, "c": 1}'])
    with headwater.Consumer(target, topic) as consumer:
        first = pa.table(consumer.poll_arrow(max_records=3, timeout=30, columns=["__fields"], value_format="json"))
        assert first.to_pylist() == [{"a": None, "b": None}, {"a": 1, "b": None}, {"a": 2, "b": "x"}]
        rest = pa.table(consumer.poll_arrow(timeout=30, columns=["__fields"], value_format="json"))
        assert rest.to_pylist() == [{"a": 3, "b": None, "c": 1}]
        assert pa.table(consumer.poll_arrow(timeout=0, columns=["__fields"], value_format="json")).schema == rest.schema


def test_export_and_read_back(target: Target, flights: str, tmp_path: Path) -> None:
    to = tmp_path / "flights.parquet"
    report = headwater.export(flights, target, to, value_format="json", value_schema=DDL, progress=False)
    assert report.records == COUNT
    table = ds.dataset(to, partitioning="hive").to_table()
    fields = ["carrier", "delay", "distance", "cancelled", "departure"]
    assert table.schema.names[:6] == [*fields, "__key"]
    assert [{name: row[name] for name in fields} for row in by_time(table)] == expected(fields)
    inferred = tmp_path / "inferred.parquet"
    columns = ["legs", "__timestamp"]
    headwater.export(flights, target, inferred, value_format="json", columns=columns, progress=False)
    nested = ds.dataset(inferred).to_table()
    assert nested.schema.names == columns
    assert [row["legs"] for row in by_time(nested)] == [flight(n)["legs"] for n in range(COUNT)]


def test_export_of_bad_rows(broker: headwater.Broker, target: Target, topic: str, tmp_path: Path) -> None:
    fill(broker, topic, [GOOD, "bad", GOOD])
    to = tmp_path / "out.parquet"
    options: dict[str, Any] = {"value_format": "json", "value_schema": "delay long", "progress": False}
    with pytest.raises(headwater.errors.CorruptRecordError, match=f"{topic}-0: the value at offset 1 is bad"):
        headwater.export(topic, target, to, **options)
    assert list(tmp_path.iterdir()) == []
    headwater.export(topic, target, to, bad_rows="column", **options)
    table = ds.dataset(to).to_table()
    assert table.column("delay").to_pylist() == [1, None, 1]
    assert table.column("__value_error").is_null().to_pylist() == [True, False, True]


def test_settings_of_the_consumer(broker: headwater.Broker, flights: str) -> None:
    assert broker.bootstrap_servers is not None
    for config in ({"isolation_level": "read_committed"}, {"isolation.level": "read_committed", "client.id": "s"}):
        for target in (broker, broker.bootstrap_servers):
            assert pa.table(headwater.scan(flights, target, config=config, columns=["__offset"])).num_rows == COUNT
    with pytest.raises(headwater.errors.ConfigError, match=r"unknown setting isolation\.levle"):
        headwater.scan(flights, broker, config={"isolation.levle": "read_committed"})
    with pytest.raises(headwater.errors.MisuseError, match="a scan does not use a group"):
        headwater.scan(flights, broker, config={"group_id": "g"})
    with pytest.raises(headwater.errors.MisuseError, match="`config` expects a mapping"):
        headwater.scan(flights, broker, config=3)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"value_format": "bytes", "value_schema": "a long"}, "`value_schema` has no effect with `value_format="),
        ({"value_format": "bytes", "envelope": "debezium"}, "`envelope` has no effect with `value_format="),
        ({"envelope": "maxwell"}, '`envelope` expects "auto", "none", "connect" or "debezium"'),
        ({"columns": "carrier"}, "`columns` expects a list of names"),
        (
            {"value_format": "xml"},
            '`value_format` expects "bytes", "json", "avro", "protobuf", "json-schema", "auto", "csv", "string", '
            '"short", '
            '"int", "long", "float" or "double", got "xml"',
        ),
        ({"value_format": "json", "bad_rows": "skip"}, '`bad_rows` expects "fail" or "column", got "skip"'),
        ({"value_format": "json", "sample": 0}, "sample expects a number of records ≥ 1"),
        ({"value_format": "json", "value_schema": ""}, "the value schema has no fields"),
        ({"value_format": "json", "value_schema": "a"}, "expected a type name at the end"),
        ({"value_format": "json", "value_schema": "a number"}, "unknown type `number` at character 3"),
        ({"value_format": "json", "value_schema": "a int, a long"}, "names field `a` twice"),
        ({"value_format": "json", "value_schema": 3}, "value_schema expects a str"),
        ({"value_format": "json", "value_schema": {"a": 3}}, 'field "a": expects the name of a type as str, got int'),
        ({"value_format": "json", "value_schema": {"a": "x"}}, 'field "a": unknown type `x`'),
        (
            {"value_format": "json", "value_schema": pa.schema([("s", pa.struct([("t", pa.float16())]))])},
            r"field `s\.t` has type Float16, which cannot be read from JSON\nhint: expected boolean",
        ),
    ],
)
def test_invalid_options(broker: headwater.Broker, flights: str, options: dict[str, Any], message: str) -> None:
    with pytest.raises(headwater.errors.MisuseError, match=message):
        headwater.scan(flights, broker, **options)


def test_nothing_to_infer_from(broker: headwater.Broker, target: Target, topic: str) -> None:
    assert headwater.infer_schema(topic, target).names == []
    fill(broker, topic, ["text", None, "[1]", "{}", '{"a": 1}'])
    schema = headwater.infer_schema(topic, target, value_format="json")
    assert (str(schema), schema.records, schema.bad_records) == ("a long", 5, 2)


@pytest.mark.parametrize(
    ("kind", "exact", "cut"),
    [
        ("timestamp", "2026-01-01T00:00:00.123456000+01:00", "2026-01-01T00:00:00.1234567Z"),
        ("timestamp", 1767225600123456000, 1767225600123456789),
        ("timestamp", 1767225600123456, "1767225600123456789"),
        ("timestamp[ms, UTC]", 1767225600123, "2026-01-01T00:00:00.1234Z"),
        ("time", "12:00:00.123456", "12:00:00.123456789"),
    ],
)
@pytest.mark.filterwarnings("error")
def test_lost_digits_of_a_time_get_a_warning(broker, topic, kind, exact, cut):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, json.dumps({"exact": exact, "cut": cut}))
    with pytest.warns(RuntimeWarning, match="`cut` lose digits"):
        pa.table(headwater.scan(topic, broker, value_format="json", value_schema={"exact": kind, "cut": kind}))


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--value-format=bytes", "--envelope=connect"], "`--envelope` has no effect with `--value-format bytes`"),
        (["--schema-registry=http://127.0.0.1:1"], "a format with schemas, such as `--value-format auto`"),
    ],
)
def test_the_command_line_names_its_own_options(
    broker: headwater.Broker, topic: str, flags: list[str], message: str
) -> None:
    command = [*HEADWATER, "consume", topic, "-b", str(broker.bootstrap_servers), *flags]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr
