"""A record that is read, filtered and sent on keeps its values, and text is compared as text."""

from __future__ import annotations

import json
import subprocess
import sys
from decimal import Decimal
from typing import Any

import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc
import pytest

pytestmark = [pytest.mark.strict_warnings, pytest.mark.filterwarnings("ignore:no type holds", "ignore:null fields are")]

EMPTY = [{"n": 1, "tags": {}, "inner": {"tags": {}}, "items": [{}]}, {}, None]
MIXED = [
    {"n": 1, "s": "http", "inner": {"s": {"a": 1}}, "items": ["80", 80]},
    {"n": 2, "s": ["http", "ssl"], "inner": {"s": "x"}, "items": [{"b": None}]},
    None,
]


def fill(broker: Any, topic: str, values: list[Any]) -> None:
    """Sends a record that the tests filter out, and then these values with their number as the key."""
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"n":0}', key="other", partition=0)
        for number, value in enumerate(values):
            text = value if value is None or isinstance(value, str) else json.dumps(value)
            producer.produce(topic, text, key=str(number), partition=0)


def filtered(broker: Any, topic: str, library: str, **options: Any) -> Any:
    scan = headwater.scan(topic, broker, **options)
    if library == "arrow":
        return scan.to_arrow().filter(pc.field("__offset") > 0)
    if library == "pandas":
        frame = scan.to_pandas()
        return frame[frame["__offset"] > 0]
    if library == "sql":
        return headwater.sql(f'FROM "{topic}" WHERE __offset > 0', broker, **options)
    return (scan.lazy() if library == "lazy" else scan.to_polars()).filter(pl.col("__offset") > 0)


def sent_on(broker: Any, topic: str, rows: Any, **options: Any) -> list[Any]:
    with headwater.Producer(broker) as producer:
        producer.send_arrow(f"{topic}-copy", rows, **options)
    copy = headwater.scan(f"{topic}-copy", broker, value_format="bytes").to_arrow().sort_by("key")
    return [value and json.loads(value, parse_float=Decimal) for value in copy["value"].to_pylist()]


@pytest.mark.parametrize(
    "library",
    ["arrow", "pandas", "sql", *(pytest.param(name, marks=pytest.mark.polars_2) for name in ("polars", "lazy"))],
)
def test_empty_objects_and_tombstones(broker: Any, topic: str, library: str) -> None:
    fill(broker, topic, EMPTY)
    assert sent_on(broker, topic, filtered(broker, topic, library)) == EMPTY


@pytest.mark.parametrize("library", ["arrow", "pandas"])
def test_mixed_values(broker: Any, topic: str, library: str) -> None:
    fill(broker, topic, MIXED)
    assert sent_on(broker, topic, filtered(broker, topic, library)) == MIXED


@pytest.mark.parametrize("library", ["arrow", "pandas"])
def test_long_numbers(broker: Any, topic: str, library: str) -> None:
    texts = ['{"s":[0.12345678901234567890123],"big":1' + "0" * 44 + "1}", '{"s":"x"}']
    fill(broker, topic, texts)
    expected = [json.loads(text, parse_float=Decimal) for text in texts]
    assert sent_on(broker, topic, filtered(broker, topic, library)) == expected


def test_sql_keeps_json_and_warns_of_its_methods(broker: Any, topic: str) -> None:
    fill(broker, topic, MIXED)
    with pytest.warns(RuntimeWarning, match=r"`pl\(\)`.* `s`, `inner`, `items` as text.*pass it the result"):
        result = filtered(broker, topic, "sql")
    assert sent_on(broker, topic, result) == MIXED
    assert headwater.sql(f'SELECT to_json(max(n)) FROM "{topic}"', broker).fetchall() == [("2",)]


@pytest.mark.filterwarnings("ignore:`items` becomes text")
@pytest.mark.parametrize("library", ["polars", "lazy"])
def test_polars_has_text_and_offers_the_bytes(broker: Any, topic: str, library: str) -> None:
    fill(broker, topic, MIXED)
    with pytest.warns(RuntimeWarning, match="reads `s`, `inner`, `items` as text.*`value=.__value.`"):
        rows = filtered(broker, topic, library, columns=["__fields", "__key", "__offset", "__value"])
    found = rows.lazy().filter(pl.col("s") == "http", pl.col("inner").struct["s"].str.json_path_match("$.a") == "1")
    assert found.collect()["n"].to_list() == [1]
    assert sent_on(broker, topic, rows, key="__key", value="__value") == MIXED


def test_pandas_has_objects(broker: Any, topic: str) -> None:
    fill(broker, topic, MIXED)
    frame = filtered(broker, topic, "pandas")
    assert frame[frame["s"] == "http"]["n"].tolist() == [1]
    assert (frame["s"].iloc[1], frame["inner"].iloc[0]) == (["http", "ssl"], {"s": {"a": 1}})


def test_a_changed_column_of_pandas_loses_no_field(broker: Any, topic: str) -> None:
    fill(broker, topic, MIXED[:2])
    frame = filtered(broker, topic, "pandas").assign(inner=[{"other": 1}, {"other": 2}])
    assert [value["inner"] for value in sent_on(broker, topic, frame)] == [{"other": 1}, {"other": 2}]


@pytest.mark.filterwarnings("error:null fields are")
@pytest.mark.parametrize("field", [None, {"a": None}, [{"a": None}]], ids=str)
def test_explicit_nulls_are_reported_and_can_be_kept(broker: Any, topic: str, field: Any) -> None:
    values = [{"n": 1, "x": json.loads(json.dumps(field).replace("null", "1"))}, None, {"n": 2, "x": field}]
    fill(broker, topic, values)
    rows = filtered(broker, topic, "arrow", columns=["__fields", "__key", "__offset", "__value", "__tombstone"])
    assert sent_on(broker, f"{topic}-full", rows[:2]) == values[:2]
    with pytest.warns(RuntimeWarning, match="null fields are left out, also.*`value=.__value.`"):
        assert sent_on(broker, f"{topic}-fields", rows) != values
    assert sent_on(broker, topic, rows, key="__key", value="__value") == values


@pytest.mark.filterwarnings("error:null fields are")
@pytest.mark.parametrize("library", ["arrow", "pandas", "sql", "polars"])
def test_absent_fields_and_times_in_utc_cause_no_warning(broker: Any, topic: str, library: str) -> None:
    values = [{"n": 1, "at": "2026-01-01T10:00:00Z"}, {"n": 2.5, "inner": {"a": 1}}, {"inner": {"b": 1}}]
    fill(broker, topic, values)
    assert sent_on(broker, topic, filtered(broker, topic, library)) == values


@pytest.mark.parametrize("library", ["arrow", "pandas", "sql", "polars"])
@pytest.mark.parametrize(
    ("more", "options", "message"),
    [
        ({}, {}, "^times are written in UTC"),
        ({}, {"value_schema": "n long, inner struct<at timestamp>"}, "^times are written in UTC"),
        ({"n": None}, {}, "^null fields are left out and times are written in UTC"),
    ],
    ids=["inferred", "chosen", "with a null"],
)
def test_another_zone_is_reported_once(
    broker: Any, topic: str, library: str, *, more: Any, options: Any, message: str
) -> None:
    fill(broker, topic, [{"n": 1, "inner": {"at": "2026-01-01T10:00:00+02:00"}} | more] * 3)
    with pytest.warns(RuntimeWarning, match=message) as caught:
        sent = sent_on(broker, topic, filtered(broker, topic, library, **options))
    assert (len(caught), sent[0]["inner"]) == (1, {"at": "2026-01-01T08:00:00Z"})


def texts_sent_on(broker: Any, topic: str, rows: Any) -> list[str]:
    sent_on(broker, topic, rows)
    copy = headwater.scan(f"{topic}-copy", broker, value_format="bytes").to_arrow().sort_by("key")
    return [value.decode() for value in copy["value"].to_pylist()]


@pytest.mark.filterwarnings("error:whole numbers")
@pytest.mark.parametrize("library", ["arrow", "pandas", "sql", "polars"])
@pytest.mark.parametrize(
    ("texts", "options"),
    [
        (['{"x":1}', '{"x":2.5}', '{"x":-12345678901}', '{"y":[0.5,100]}'], {}),
        (['{"x":1.0}', '{"x":2.5}'], {}),
        (['{"x":100}', '{"x":2.25}'], {"value_schema": "x decimal(9, 2)"}),
    ],
    ids=["integers", "fractions", "decimals"],
)
def test_whole_numbers_keep_their_form(broker: Any, topic: str, library: str, texts: list[str], options: Any) -> None:
    fill(broker, topic, texts * 2)
    assert texts_sent_on(broker, topic, filtered(broker, topic, library, **options)) == texts * 2


@pytest.mark.filterwarnings("error:whole numbers")
def test_both_forms_of_whole_numbers_are_reported(broker: Any, topic: str) -> None:
    fill(broker, topic, ['{"x":1}', '{"x":2.0}', '{"x":2.5}'])
    rows = filtered(broker, topic, "arrow")
    sent_on(broker, f"{topic}-fraction", rows[2:])
    with pytest.warns(RuntimeWarning, match="written like `1.0`, also where the original record had `1`"):
        assert texts_sent_on(broker, topic, rows) == ['{"x":1.0}', '{"x":2.0}', '{"x":2.5}']
    with pytest.warns(RuntimeWarning, match="written like `1.0`"):
        sent_on(broker, f"{topic}-unnamed", rows.drop_columns("__topic"))


def test_rows_of_an_exported_table_are_reported(broker: Any, topic: str, tmp_path: Any) -> None:
    fill(broker, topic, [{"n": None, "at": "2026-01-01T10:00:00+02:00"}])
    # This process must only decode the later record.
    export = ["export", topic, "-b", broker.bootstrap_servers, "--to", tmp_path]
    subprocess.run([sys.executable, "-m", "headwater", *export], check=True, capture_output=True)
    fill(broker, topic, [{"n": 1}])
    with pytest.warns(RuntimeWarning, match="null fields are left out and times are written in UTC"):
        sent_on(broker, topic, filtered(broker, topic, "arrow", lake=tmp_path))


def test_the_original_value_keeps_the_whole_record(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        for value in ['{"x": 1, "at": "2026-01-01T10:00:00+02:00"}', '{"x": 1.50, "at": null}', None]:
            producer.produce(topic, value, key="k", headers=[("trace", b"1")], partition=0)
        producer.flush()
        columns = ["__fields", "__key", "__value", "__headers", "__timestamp"]
        producer.send_arrow(f"{topic}-copy", headwater.scan(topic, broker, columns=columns), value="__value")
    parts = ["key", "value", "headers", "timestamp"]
    original, copy = (
        headwater.scan(name, broker, value_format="bytes", columns=parts).to_arrow()
        for name in (topic, f"{topic}-copy")
    )
    assert copy == original


def test_a_tombstone_without_its_column_is_reported(broker: Any, topic: str) -> None:
    fill(broker, topic, [{"n": 1}, None])
    with pytest.warns(RuntimeWarning, match="does not delete their key.*`__tombstone` in `columns`"):
        assert sent_on(broker, topic, filtered(broker, topic, "arrow", value_schema="n long")) == [{"n": 1}, {}]


def test_the_files_of_an_export_keep_tombstones(broker: Any, topic: str, tmp_path: Any) -> None:
    fill(broker, topic, [{}, None])
    headwater.export(topic, broker, tmp_path, progress=False)
    assert sent_on(
        broker, topic, duckdb.sql(f"FROM '{tmp_path}/*/*.parquet' WHERE __offset > 0").select("n, __key, __action")
    ) == [{}, None]


def test_tombstones_in_exported_files_without_their_action_are_reported(broker: Any, topic: str, tmp_path: Any) -> None:
    fill(broker, topic, [{"n": 1}, None])
    # This process must only decode the first record.
    export = ["export", topic, "-b", broker.bootstrap_servers, "--to", tmp_path]
    subprocess.run([sys.executable, "-m", "headwater", *export], check=True, capture_output=True)
    headwater.scan(topic, broker, end=1).to_arrow()
    rows = duckdb.sql(f"SELECT n, __key, __topic FROM '{tmp_path}/*/*.parquet' WHERE __offset > 0")
    with pytest.warns(RuntimeWarning, match="does not delete their key"):
        sent_on(broker, topic, rows)


def test_only_a_history_with_tombstones_has_their_column(broker: Any, topic: str) -> None:
    fill(broker, topic, [{"n": 1}])
    before = headwater.scan(topic, broker).columns
    fill(broker, topic, [None])
    assert headwater.scan(topic, broker).columns == [*before, "__tombstone"]
    assert headwater.scan(topic, broker, current_state=True).columns == before
    assert pa.table(headwater.scan(topic, broker, columns=["__fields"])).column_names == ["n"]


@pytest.mark.filterwarnings("ignore:.*1; the column `__value_error`")
def test_a_bad_row_that_ignores_changes_is_reported(broker: Any, topic: str) -> None:
    fill(broker, topic, ['{"n":1,"secret":1,"secret":2}'])
    rows = filtered(broker, topic, "arrow").drop_columns("secret")
    with pytest.warns(RuntimeWarning, match="bad rows are sent as the bytes in `__value_raw`.*drop that column"):
        assert sent_on(broker, topic, rows) == [{"n": 1, "secret": 2}]


def test_names_that_duckdb_would_confuse_are_reported(broker: Any, topic: str) -> None:
    fill(broker, topic, [{"userId": 1, "userID": 2}])
    with pytest.warns(RuntimeWarning, match="use `headwater.sql`, in which `userId` is `userId_1`"):
        duckdb.from_arrow(headwater.scan(topic, broker)).fetchall()
