"""A record that is read, filtered and sent on keeps its values, and text is compared as text."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any

import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc
import pytest

pytestmark = [pytest.mark.strict_warnings, pytest.mark.filterwarnings("ignore:no type holds")]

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
        return scan.to_arrow().filter(pc.field("__key") != "other")
    if library == "pandas":
        frame = scan.to_pandas()
        return frame[frame["__key"] != "other"]
    if library == "sql":
        return headwater.sql(f'FROM "{topic}" WHERE __offset > 0', broker, **options)
    return (scan.lazy() if library == "lazy" else scan.to_polars()).filter(pl.col("__key") != "other")


def records_sent_on(broker: Any, topic: str, rows: Any, **options: Any) -> list[headwater.Record]:
    with headwater.Admin(broker) as admin:
        admin.create_topic(f"{topic}-copy", partitions=1, topic_config={"retention.ms": -1})
    with headwater.Producer(broker) as producer:
        producer.send_arrow(f"{topic}-copy", rows, **options)
    return sorted(broker.topics[f"{topic}-copy"].head(), key=lambda record: record.key)


def sent_on(broker: Any, topic: str, rows: Any, **options: Any) -> list[Any]:
    """Returns the values of the new records."""
    records = records_sent_on(broker, topic, rows, **options)
    return [record.value and json.loads(record.value, parse_float=Decimal) for record in records]


@pytest.mark.parametrize(
    "library",
    ["arrow", "pandas", "sql", *(pytest.param(name, marks=pytest.mark.polars_2) for name in ("polars", "lazy"))],
)
def test_empty_objects_and_tombstones(broker: Any, topic: str, library: str) -> None:
    fill(broker, topic, EMPTY)
    assert sent_on(broker, topic, filtered(broker, topic, library)) == [EMPTY[0], dict.fromkeys(EMPTY[0] or {}), None]


@pytest.mark.parametrize("library", ["arrow", "pandas"])
def test_mixed_values(broker: Any, topic: str, library: str) -> None:
    fill(broker, topic, MIXED)
    assert sent_on(broker, topic, filtered(broker, topic, library)) == MIXED


@pytest.mark.parametrize("library", ["arrow", "pandas"])
def test_long_numbers(broker: Any, topic: str, library: str) -> None:
    texts = ['{"s":[0.12345678901234567890123],"big":1' + "0" * 44 + "1}", '{"s":"x"}']
    fill(broker, topic, texts)
    expected = [{"n": None, "big": None} | json.loads(text, parse_float=Decimal) for text in texts]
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


@pytest.mark.parametrize("library", ["arrow", "pandas", "sql", "polars"])
def test_fields_are_encoded_from_their_columns(broker: Any, topic: str, library: str) -> None:
    fill(broker, topic, [{"n": 1, "x": 10, "at": "2026-01-01T10:00:00+02:00"}, {"n": 2, "x": 20.5}])
    assert [record.value for record in records_sent_on(broker, topic, filtered(broker, topic, library))] == [
        b'{"n":1,"x":10.0,"at":"2026-01-01T08:00:00Z"}',
        b'{"n":2,"x":20.5,"at":null}',
    ]


@pytest.mark.parametrize(
    "more", [{}, {"__key": ["k"]}, {"__key": [b"k"]}, {"__offset": [0], "__partition": [0]}], ids=str
)
def test_a_value_depends_only_on_the_fields(broker: Any, topic: str, more: Any) -> None:
    fill(broker, topic, [{"share": 10}, {"share": 20.5}])
    headwater.scan(topic, broker).to_arrow()
    rows = pa.table({"share": [1.0], "note": [None], "inner": [{"a": None}], **more})
    [record] = records_sent_on(broker, topic, rows)
    assert record.value == b'{"share":1.0,"note":null,"inner":{"a":null}}'


@pytest.mark.parametrize("has_timestamp", [False, True])
@pytest.mark.parametrize("way", ["scan", "pandas", "polars", "sql", "replay"])
def test_the_parts_of_a_record_are_kept(broker: Any, topic: str, way: str, *, has_timestamp: bool) -> None:
    fields = {"key": "field", "value": 1, "timestamp": 5, "headers": "none"}
    with headwater.Producer(broker) as producer:
        producer.produce(topic, fields, key="Tromsø", headers={"trace": b"\xff"}, timestamp=1_000)
        producer.produce(topic, None, key="Tromsø", timestamp=2_000)
    columns = ["__fields", "__key", "__headers", "__tombstone", *["__timestamp"] * has_timestamp]
    scan = headwater.scan(topic, broker, columns=columns)
    if way == "replay":
        headwater.replay(scan, broker, f"{topic}-copy", rate=1_000).wait()
        copy = broker.topics[f"{topic}-copy"].head()
    elif way == "sql":
        names = ", ".join([*fields, *columns[1:]])
        copy = records_sent_on(broker, topic, headwater.sql(f'SELECT {names} FROM "{topic}"', broker))
    else:
        copy = records_sent_on(broker, topic, scan if way == "scan" else getattr(scan, f"to_{way}")())
    assert [(record.key.decode(), record.json(), record.headers) for record in copy] == [
        ("Tromsø", fields, [("trace", b"\xff")]),
        ("Tromsø", None, []),
    ]
    assert [record.timestamp <= 2_000 for record in copy] == [has_timestamp] * 2


def test_only_a_raw_table_is_copied_as_records(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "text", key="k")
    raw = headwater.scan(topic, broker, value_format="bytes").to_polars().cast({"key": pl.String, "value": pl.String})
    assert [(record.key, record.value) for record in records_sent_on(broker, topic, raw)] == [(b"k", b"text")]
    fields = dict.fromkeys(raw.columns, 1) | {"value": "text"}
    assert [record.json() for record in records_sent_on(broker, f"{topic}-fields", pl.DataFrame([fields]))] == [fields]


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
        assert sent_on(broker, topic, filtered(broker, topic, "arrow", columns=["n", "__key"])) == [
            {"n": 1},
            {"n": None},
        ]


def test_the_files_of_an_export_keep_tombstones(broker: Any, topic: str, tmp_path: Any) -> None:
    fill(broker, topic, [{}, None])
    headwater.export(topic, broker, tmp_path, progress=False)
    assert sent_on(
        broker, topic, duckdb.sql(f"FROM '{tmp_path}/*/*.parquet' WHERE __offset > 0").select("n, __key, __action")
    ) == [{"n": None}, None]


def test_tombstones_in_exported_files_without_their_action_are_reported(broker: Any, topic: str, tmp_path: Any) -> None:
    fill(broker, topic, [{"n": 1}, None])
    headwater.export(topic, broker, tmp_path, progress=False)
    rows = duckdb.sql(f"SELECT n, __key FROM '{tmp_path}/*/*.parquet' WHERE __offset > 0")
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
