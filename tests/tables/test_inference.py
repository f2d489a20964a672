"""Inferred schemas lose and change no value: in scans, in polls, and across the exports of a topic."""

from __future__ import annotations

import datetime as dt
import json
import pickle
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pyarrow.dataset as ds
import pytest
from headwater import streams

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str
JSON: dict[str, Any] = {"value_format": "json", "columns": ["__fields"]}
UTC = dt.UTC


def fill(broker: headwater.Broker, topic: str, values: list[Any], day: int = 1) -> None:
    with headwater.Producer(broker) as producer:
        for value in values:
            text = json.dumps(value) if isinstance(value, dict) else value
            producer.produce(topic, text, partition=0, timestamp=dt.datetime(2026, 3, day, tzinfo=UTC))


def test_a_late_surprise(broker: headwater.Broker, topic: str) -> None:
    # rust/headwater-arrow/tests/it/bad_values.rs has more cases.
    usual = {"id": 1}
    late = {"id": 2, "coupon": "A"}
    problem = "field `coupon` is not in the inferred schema"
    fill(broker, topic, [usual] * 1_500)
    guess = pickle.loads(pickle.dumps(headwater.infer_schema(topic, broker)))
    fill(broker, topic, [late])
    table = broker.topics[topic].to_arrow
    assert table(**JSON).to_pylist()[-1] == late
    with pytest.raises(headwater.errors.CorruptRecordError, match=f"offset 1500 is bad: {problem}"):
        table(**JSON, sample=1_000)
    kept = table(**JSON, sample=1_000, bad_rows="column")
    assert kept["__value_error"].drop_null().to_pylist() == [problem]
    assert [json.loads(raw) for raw in kept["__value_raw"].drop_null().to_pylist()] == [late]
    with pytest.warns(RuntimeWarning, match="the new field `coupon` is left out"):
        assert table(**JSON, value_schema=guess).to_pylist()[-1] == {"id": 2}


def test_a_consumer_reports_a_new_field_once(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, [{"id": 0}])
    guess = headwater.infer_schema(topic, broker)
    fill(broker, topic, [{"id": n, "coupon": "A"} for n in (1, 2)])
    with headwater.Consumer(broker, topic) as consumer, pytest.warns(RuntimeWarning, match="`coupon`") as caught:
        polls = [consumer.poll_arrow(max_records=1, value_schema=guess, **JSON) for _ in range(3)]
    assert ([pa.table(poll).to_pylist() for poll in polls], len(caught)) == ([[{"id": n}] for n in range(3)], 1)


def test_an_inferred_string_holds_later_numbers_and_booleans(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, [{"request": {"limit": "10"}}])
    guess = headwater.infer_schema(topic, broker)
    fill(broker, topic, [{"request": {"limit": limit}} for limit in (100, True)])
    table = broker.topics[topic].to_arrow(value_format="json", value_schema=guess, columns=["request.limit"])
    assert sorted(table["request.limit"].to_pylist()) == ["10", "100", "true"]


def test_a_table_equals_that_of_duckdb(broker: headwater.Broker, target: Target, topic: str, tmp_path: Path) -> None:
    values: list[Any] = [{"id": n, "amount": 20, "score": None} for n in range(1_200)]
    values += [{"id": 1_200, "amount": 20.5, "score": 2}, {"id": 1_201, "score": 10, "tags": [{"name": "x"}]}]
    fill(broker, topic, values)
    (tmp_path / "values.json").write_text("\n".join(map(json.dumps, values)))
    expected = duckdb.sql(f"from read_json('{tmp_path}/values.json', sample_size=-1)")
    found = duckdb.from_arrow(headwater.Topic(topic, target).to_arrow(**JSON))
    assert (found.columns, found.types, found.fetchall()) == (expected.columns, expected.types, expected.fetchall())


def test_a_sample_only_guards_the_selected_fields(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, [{"id": 1, "name": "a"}, {"id": 2.0, "name": 7, "new": 1, "none": None}])
    table = broker.topics[topic].to_arrow
    assert table(value_format="json", sample=1, columns=["id"])["id"].to_pylist() == [1, 2]
    with pytest.raises(
        headwater.errors.CorruptRecordError, match="field `name`: expected string, got 7\nhint: `bad_rows"
    ):
        table(value_format="json", sample=1, columns=["name"])


def test_values_that_are_not_objects_are_kept(broker: headwater.Broker, target: Target, topic: str) -> None:
    bad = [b"42", b"[1]", b'"text"', b"nul", b"\x00\xff", b'{"a": 1', b'{"a": 1, "a": 2}', b'{"a": nul}']
    bad += [b'{"\xff": 1}', b'{"a": 1, "b": "\xff"}', rb'{"a\u0000": 1}']
    fill(broker, topic, [{"a": 1, "b": "x"}, None, *bad])
    with pytest.warns(RuntimeWarning, match=f"not valid JSON objects: {len(bad)}; the column `__value_error`"):
        table = headwater.Topic(topic, target).to_arrow(**JSON)
    assert table.schema.names == ["a", "b", "__value_error", "__value_raw"]
    assert table["__value_raw"].to_pylist() == [None, None, *bad]
    assert table["__value_error"].null_count == 2
    with pytest.raises(headwater.errors.CorruptRecordError, match="offset 2 is bad"):
        headwater.Topic(topic, target).to_arrow(**JSON, bad_rows="fail")


def test_a_topic_without_objects(broker: headwater.Broker, topic: str) -> None:
    assert broker.topics[topic].to_polars(value_format="json").shape == (0, 7)
    fill(broker, topic, ["1", "{}"])
    with pytest.warns(RuntimeWarning, match="not valid JSON objects: 1"):
        assert broker.topics[topic].to_arrow(**JSON)["__value_raw"].to_pylist() == [b"1", None]


def test_an_empty_range_has_the_columns_of_the_topic(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, [{"a": 1}])
    table = broker.topics[topic].to_arrow(**JSON, start="2026-03-02")
    assert (table.num_rows, table.schema) == (0, pa.schema([("a", pa.int64())]))


def test_an_infinity_among_strings_gets_no_quotes(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, ['{"sex": "male"}', '{"sex": -Infinity}'])
    with pytest.warns(RuntimeWarning, match="read as text"):
        assert broker.topics[topic].to_arrow(**JSON)["sex"].to_pylist() == ["male", "-Infinity"]


@pytest.mark.parametrize(
    "schema",
    [None, "n long, x double, s string, b boolean, d date, l array<long>, o struct<a long>, m map<string, long>"],
)
@pytest.mark.parametrize("nan_first", [False, True])
def test_a_bare_nan_is_null(broker: headwater.Broker, topic: str, schema: str | None, nan_first: bool) -> None:
    # `json.dumps` writes this token for each missing value of pandas.
    full = {"n": 1, "x": 0.5, "s": "a", "b": True, "d": "2026-01-02", "l": [1], "o": {"a": 1}, "m": {"k": 1}}
    nan = float("nan")
    rows = [full, dict.fromkeys(full, nan), full | {"l": [nan, 2], "o": {"a": nan}, "m": {"k": nan}}]
    texts = [json.dumps(row) for row in (rows[::-1] if nan_first else rows)] * 2
    fill(broker, topic, texts)
    fill(broker, f"{topic}-nulls", [text.replace("NaN", "null") for text in texts])
    found, expected = (broker.topics[name].to_arrow(**JSON, value_schema=schema) for name in (topic, f"{topic}-nulls"))
    assert found.equals(expected)
    assert (found["n"].type, found["s"].null_count) == (pa.int64(), 2)


def test_only_the_string_nan_is_a_value(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, ['{"x": "NaN", "s": "NaN", "v": ["NaN", NaN]}', '{"x": NaN, "s": NaN, "v": NaN}'])
    table = broker.topics[topic].to_arrow(**JSON, value_schema="x double, s string, v variant")
    assert repr(table.to_pydict()) == repr({"x": [float("nan"), None], "s": ["NaN", None], "v": ['["NaN",null]', None]})


def test_numbers_keep_their_digits_and_text_is_reported(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, ['{"exact": 12345678901234567.89, "mixed": 2}', '{"exact": 0.5, "mixed": "n/a"}'])
    warning = f"no type holds all values of `mixed` in `{topic}`, so they are read as text"
    with pytest.warns(RuntimeWarning, match=warning):
        table = broker.topics[topic].to_arrow(**JSON)
    assert table.to_pydict() == {"exact": [Decimal("12345678901234567.89"), Decimal("0.5")], "mixed": ["2", "n/a"]}


def test_the_schema_of_polls_grows(
    broker: headwater.Broker, target: Target, topic: str, capsys: pytest.CaptureFixture[str]
) -> None:
    values = [{"a": 20, "b": None}, {"a": 21}, {"a": 20.5, "b": 10, "c": "x"}, {"b": 2}]
    fill(broker, topic, [*values, "junk"])
    with headwater.Consumer(target, topic) as consumer:
        batches = [pa.table(consumer.poll_arrow(max_records=1, timeout=30, **JSON)) for _ in values]
        with pytest.warns(RuntimeWarning, match="not valid JSON objects: 1"):
            assert pa.table(consumer.poll_arrow(timeout=30, **JSON))["__value_raw"].to_pylist() == [b"junk"]
    table = pa.concat_tables(batches, promote_options="permissive")
    assert table.to_pylist() == [dict.fromkeys("abc") | value for value in values]
    assert capsys.readouterr().err.splitlines() == [
        f"headwater: reading {topic}; value schema: a long, b void",
        f"headwater: reading {topic}; value schema: a double, b long, c string",
    ]


def export_day(broker: headwater.Broker, topic: str, to: Path, day: int, **options: Any) -> headwater.lake.Progress:
    start = dt.date(2026, 3, day)
    bounds: dict[str, Any] = {"start": start, "end": start + dt.timedelta(days=1)}
    return headwater.export(topic, broker, to, **bounds, value_format="json", progress=False, **options)


def amounts(folder: Path) -> list[Any]:
    return [row[0] for row in duckdb.sql(f"select amount from '{folder}/**/*.parquet' order by __offset").fetchall()]


def test_the_days_of_a_table_are_widened(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    days: list[list[Any]] = [
        [],
        [{"amount": 20, "score": None, "legs": [{"to": "A"}], "extra": {"x": None}, "key": 1}],
        [{"amount": 0.4, "score": 2, "legs": [{"miles": 1}], "extra": {"x": 1}}, {"amount": 19.99, "value_key": 2}],
        [],
        [{"score": 10, "coupon": "A"}],
    ]
    for day, values in enumerate(days, start=1):
        fill(broker, topic, values, day)
        headwater.export(topic, broker, tmp_path, value_format="json", partition_by="__timestamp")
    fill(broker, topic, ["junk"], 6)
    with pytest.warns(RuntimeWarning, match="not valid JSON objects: 1"):
        headwater.export(topic, broker, tmp_path, value_format="json", partition_by="__timestamp")
    headwater.export(topic, broker, tmp_path, value_format="json", partition_by="__timestamp")

    with pytest.warns(RuntimeWarning, match="not valid JSON objects: 1"):
        expected = broker.topics[topic].to_arrow(
            columns=["__fields", "__partition", "__offset", "__timestamp"], value_format="json"
        )
    names = expected.schema.names
    files = f"{tmp_path}/**/*.parquet"
    assert (
        ds.dataset(tmp_path).to_table().drop_columns("__action").sort_by("__offset").to_pylist() == expected.to_pylist()
    )
    assert pl.read_parquet(files).sort("__offset").select(names).rows() == pl.DataFrame(expected).rows()
    assert amounts(tmp_path) == [20, 0.4, 19.99, None, None]
    assert duckdb.sql(f"select max(score), max(coupon) from '{files}'").fetchall() == [(10, "A")]


@pytest.mark.parametrize("layout", ["march-{}", "day={}", "month={0}/day={0}"])
def test_an_export_never_changes_another(broker: headwater.Broker, topic: str, tmp_path: Path, layout: str) -> None:
    fill(broker, topic, [{"amount": 20}], day=1)
    export_day(broker, topic, tmp_path / layout.format(1), 1)
    before = {file: file.read_bytes() for file in tmp_path.rglob("*.parquet")}
    fill(broker, topic, [{"amount": 1, "coupon": "A"}], day=2)
    export_day(broker, topic, tmp_path / layout.format(2), 2)
    fill(broker, topic, [{"amount": 19.99}], day=3)
    for overwrite in (False, True):
        export_day(broker, topic, tmp_path / layout.format(3), 3, overwrite=overwrite)
    assert {file: file.read_bytes() for file in before} == before


def test_a_directory_that_hides_a_column_is_reported(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    fill(broker, topic, [{"amount": 20, "Day": "Monday"}])
    with pytest.warns(RuntimeWarning, match="a directory `Day=…` hides the column `Day`"):
        export_day(broker, topic, tmp_path / "hidden" / "day=1", 1)


def test_a_topic_of_the_same_name_changes_no_export(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    fill(broker, topic, [{"amount": 20, "Day": "Monday"}])
    export_day(broker, topic, tmp_path / "run=1", 1)
    before = {file: file.read_bytes() for file in tmp_path.glob("run=1/**/*.parquet")}
    with headwater.Broker(listen=None) as other:
        headwater.Admin(other).create_topic(topic, topic_config={"retention.ms": -1})
        fill(other, topic, [{"amount": 0.5, "Day": "Friday"}])
        export_day(other, topic, tmp_path / "run=2", 1)
    assert {file: file.read_bytes() for file in tmp_path.glob("run=1/**/*.parquet")} == before


def test_selected_columns_still_show_bad_values(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, [{"a": 1}, {"a": 1.5}])
    table = broker.topics[topic].to_arrow(value_format="json", sample=1, columns=["a"], bad_rows="column")
    assert table.drop_columns("__value_error").to_pydict() == {"a": [1, None], "__value_raw": [None, b'{"a": 1.5}']}


def test_pandas_keeps_nested_integers(broker: headwater.Broker, topic: str) -> None:
    large = 2**53 + 1
    fill(broker, topic, [{"row": {"id": large}, "ids": [large, None]}, {"row": {"id": None}}])
    frame = broker.topics[topic].to_pandas(**JSON)
    assert (str(frame["row"][0]["id"]), str(frame["ids"][0][0])) == (str(large), str(large))


MOMENT = dt.datetime(2026, 1, 2, 3, 4, 5, 678_000, tzinfo=UTC)
SECOND = MOMENT.replace(microsecond=0)
FORMS = [
    ("timestamp", "1767323045", SECOND),
    ("timestamp", "1767323045.678", MOMENT),
    ("timestamp", "1767323045678", MOMENT),
    ("timestamp", '"1767323045678"', MOMENT),
    ("timestamp", "1.767323045678e15", MOMENT),
    ("timestamp", "1767323045678000000", MOMENT),
    ("timestamp", "0", dt.datetime(1970, 1, 1, tzinfo=UTC)),
    ("timestamp_ntz", "1767323045678", MOMENT.replace(tzinfo=None)),
    # Numbers whose unit is unclear: a birthday and the last day of 9999 in ms, and a date in digits.
    ("timestamp", "86400000", None),
    ("timestamp", "253402214400000", None),
    ("timestamp", "20260102", None),
    ("timestamp[s, UTC]", "1767323045", SECOND),
    ("timestamp[s, UTC]", "1767323045678", None),
    ("timestamp[ms, UTC]", "-86400000", dt.datetime(1969, 12, 31, tzinfo=UTC)),
    ("timestamp[us, UTC]", "86400000000", dt.datetime(1970, 1, 2, tzinfo=UTC)),
    ("array<timestamp[us, UTC]>", "[86400000000]", [dt.datetime(1970, 1, 2, tzinfo=UTC)]),
    ("date", "20487", dt.date(2026, 2, 3)),
    ("date", "-1", dt.date(1969, 12, 31)),
    ("date", "1767312000000", dt.date(2026, 1, 2)),
    ("date", "1767323045678", None),
    ("date", "20260102", None),
    ("decimal(10, 2)", '"12.34"', Decimal("12.34")),
    ("decimal(10, 2)", '{"scale": 1, "value": "/w=="}', Decimal("-0.1")),
    ("decimal(10, 2)", '"BNI="', None),
    ("decimal(10, 2)[base64]", '"BNI="', Decimal("12.34")),
    ("decimal(10, 2)[base64]", '"1234"', Decimal("-26588.24")),
    ("decimal(3, 2)[base64]", '"BNI="', None),
]


def test_forms_of_times_and_decimals(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    fill(broker, topic, ["{" + ", ".join(f'"f{n}": {text}' for n, (_, text, _) in enumerate(FORMS)) + "}"])
    schema = ", ".join(f"f{n} {kind}" for n, (kind, _, _) in enumerate(FORMS))
    options: dict[str, Any] = {**JSON, "value_schema": schema, "bad_rows": "column"}
    scan = headwater.scan(topic, broker, **options)
    headwater.export(topic, broker, tmp_path / "out", progress=False, **options)
    again = headwater.scan(topic, broker, **options | {"value_schema": str(scan.value_schema)})
    for table in (pa.table(scan), pa.table(again), ds.dataset(tmp_path / "out").to_table()):
        (row,) = table.to_pylist()
        assert [(kind, text, row[f"f{n}"]) for n, (kind, text, _) in enumerate(FORMS)] == FORMS
        assert "expected timestamp, got 86400000 (name the unit of the number in the type" in row["__value_error"]


@pytest.mark.long
@pytest.mark.parametrize("schema", ["price decimal(5, 2), ...", {"price": pa.decimal128(5, 2), ...: ...}])
@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_a_schema_can_fix_only_some_fields(broker: Any, topic: str, schema: Any, value_format: Any) -> None:
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"n": [1], "price": [1.5]}), value_format=value_format)
    address = broker.bootstrap_servers
    options = {"value_format": value_format, "value_schema": schema}
    scan = headwater.scan(topic, address, **options)
    with headwater.Consumer(broker, topic) as consumer:
        tables = [scan, pickle.loads(pickle.dumps(scan)), consumer.poll_arrow(**options)]
    tables += [headwater.scan(topic, address, sample=1, **options)]
    tables += [headwater.scan(topic, address, value_format=value_format, value_schema=scan.value_schema)]
    tables += [headwater.sql(f'FROM "{topic}"', broker, value_schema=schema).to_arrow_table()]
    expected = pa.table({"price": pa.array([Decimal("1.50")], pa.decimal128(5, 2)), "n": [1]})
    assert [pa.table(table).select([0, 1]) for table in tables] == [expected] * len(tables)


def test_the_fields_inside_a_fixed_one_do_not_count(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, [{"n": 1, "any": {f"k{n}": n for n in range(5_000)}}, {"any": "text"}, {"price": "free"}])
    scan = headwater.scan(topic, broker, **JSON, value_schema="any variant, price long, ...")
    assert str(scan.value_schema) == "any variant, price long, n long"
    with pytest.raises(pa.ArrowException, match="offset 2 is bad: field `price`"):
        pa.table(scan)


def test_a_partial_schema_is_only_for_the_values_of_tables(broker: headwater.Broker, topic: str) -> None:
    with pytest.raises(headwater.errors.MisuseError, match="not allowed here"):
        headwater.scan(topic, broker, key_format="json", key_schema="struct<id long, ...>")
    with pytest.raises(headwater.errors.MisuseError, match="a job needs a fixed schema"):
        streams.Job("partial", broker).stream(topic, "id long, ...")


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_an_export_remembers_a_partial_schema(broker: Any, topic: str, tmp_path: Path, value_format: Any) -> None:
    for row, options in (({"price": 1}, {"value_schema": "price double, ..."}), ({"price": 2, "new": 3}, {})):
        with headwater.Producer(broker) as producer:
            producer.send_arrow(topic, pa.Table.from_pylist([row]), value_format=value_format)
        headwater.export(topic, broker, tmp_path, progress=False, **options)
    table = pa.table(headwater.scan(topic, broker, lake=tmp_path, columns=["__fields"])).sort_by("price")
    assert table == pa.table({"price": [1.0, 2.0], "new": [None, 3]})


def test_an_exported_column_keeps_a_type_that_is_no_longer_fixed(broker: Any, topic: str, tmp_path: Path) -> None:
    for n, schema in enumerate(["a int, s struct<x float, ...>, ...", "b double, ...", "b double, ..."]):
        with headwater.Producer(broker) as producer:
            producer.send_arrow(topic, pa.Table.from_pylist([{"a": n, "b": n, "s": {"x": n}}]))
        headwater.export(topic, broker, tmp_path, value_schema=schema, progress=False)
    table = pa.table(headwater.scan(topic, broker, lake=tmp_path, columns=["a", "s.x"])).sort_by("a")
    assert table == pa.table({"a": pa.array(range(3), pa.int32()), "s.x": pa.array(range(3), pa.float32())})


def test_another_fixed_type_changes_no_exported_value(broker: Any, topic: str, tmp_path: Path) -> None:
    for n, schema in enumerate(["a double, ...", "b double, ..."]):
        with headwater.Producer(broker) as producer:
            producer.send_arrow(topic, pa.table({"a": [n], "b": [n]}), value_format="avro")
        headwater.export(topic, broker, tmp_path, value_schema=schema, progress=False)
    table = pa.table(headwater.scan(topic, broker, lake=tmp_path, columns=["__fields"])).sort_by("a")
    assert table == pa.table({"a": [0.0, 1.0], "b": [0.0, 1.0]})


def test_durations_that_are_read_as_text_cause_a_warning(broker: headwater.Broker, topic: str) -> None:
    waits = [dt.timedelta(days=4), dt.timedelta(hours=-10), None]
    rows = [{"wait": wait, "legs": [{"wait": wait}], "code": "PT1", "country": "PT"} for wait in waits]
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.Table.from_pylist(rows))
        producer.produce(topic, '{"wait": "P4DT0H0M0S"}')  # as pandas writes it
    with pytest.warns(RuntimeWarning, match="looks like durations, but is read and sorted as text") as caught:
        pa.table(headwater.scan(topic, broker, **JSON))
    assert [str(warning.message).split()[0] for warning in caught] == ["`wait`", "`legs.wait`"]
    chosen = "wait duration[us], legs array<struct<wait: string>>, ..."
    assert set(pa.table(headwater.scan(topic, broker, value_schema=chosen, **JSON))["wait"].to_pylist()) == set(waits)
