"""`retype` gives a table other types from its own files. The topics of these tests have deleted their records."""

from __future__ import annotations

import json
import warnings
from collections.abc import Callable, Iterable
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import deltalake
import headwater
import polars as pl
import psutil
import pyarrow as pa
import pytest
import requests
from headwater import lake
from headwater.errors import DataLossError, MisuseError
from headwater.lake._tables.commit import Commit
from support.lakes import Lake

pytestmark = [
    pytest.mark.strict_warnings,
    pytest.mark.filterwarnings("ignore:no type holds", "ignore:the table stores JSON", "ignore:Iceberg scan planning"),
]

X_AS_TEXT = "x string, ..."


def export_in_runs(table: Lake, *runs: Iterable[dict[str, Any]], **options: Any) -> None:
    with warnings.catch_warnings(action="ignore"):
        for values in runs:
            table.send(values)
            table.export(bad_rows="column", **options)


def expire(table: Lake) -> None:
    with headwater.Admin(table.target) as admin:
        ends = lake.describe_table(table.to).end_offsets
        admin.delete_records({(table.topic, partition): end for partition, end in ends.items()})


def fields(rows: pa.Table) -> list[dict[str, Any]]:
    return rows.sort_by("n").select([name for name in rows.column_names if not name.startswith("__")]).to_pylist()


def data_files(table: Lake) -> set[Path]:
    return set(Path(table.to).rglob("part-*"))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:some fields differ only in case")
def test_the_hint_leads_to_the_types_of_a_scan(anywhere: Lake) -> None:
    old = {"code": 404, "ok": True, "who": {"id": 1}, "tags": [1], "p": {"a": 1, "B": 2}, "same": 0.5}
    new = {"code": "n/a", "ok": "yes", "who": "ann", "tags": [2, "x"], "p": {"a": "x", "b": 3}, "same": 1.5}
    export_in_runs(anywhere, [old, {}])
    anywhere.send([new, old])
    with pytest.warns(RuntimeWarning) as caught:
        anywhere.export()
    assert any("`retype=True`" in str(each.message) for each in caught)
    # These arrive with the change of types.
    anywhere.send([{"n": 4, "same": None, "late": 1, "ok": 7}])
    expected = pa.table(headwater.scan(anywhere.topic, anywhere.target))
    before = anywhere.read().select(["__partition", "__offset", "__timestamp", "__headers"])
    expire(anywhere)

    texts = "code string, who variant, tags array<string>, p struct<a: string, ...>, ..."
    assert anywhere.export(retype=True, value_schema=texts).bad_rows == 0
    assert fields(anywhere.scan()) == fields(expected)
    rows = anywhere.read()
    assert rows["code"].to_pylist() == ["404", None, "n/a", "404", None]
    assert rows["p"][2].as_py() == {"a": "x", "B": None, "b_2": 3}
    assert rows["__value_raw"].null_count == rows["__value_error"].null_count == 5
    assert rows.select(before.column_names)[:4].to_pylist() == before.to_pylist()

    anywhere.send([old, new])
    assert anywhere.export().bad_rows == 0
    anywhere.check_complete()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*becomes text, in which a string", "ignore:among mixed values")
@pytest.mark.parametrize("seed", range(4))
def test_random_values_equal_a_scan_afterwards(directory: Lake, seed: int) -> None:
    def value(depth: int) -> Any:
        if depth and draw.random() < 0.4:
            # A table does not store the order of an object's keys, or its nulls.
            inner = {name: value(depth - 1) for name in "a" if draw.random() < 0.9}
            inner = {name: each for name, each in inner.items() if each is not None}
            return inner if draw.random() < 0.7 else list(inner.values())
        return draw.choice([None, True, False, "x"])

    def plain(cell: Any) -> Any:
        """Text columns do not tell `true` from `"true"`."""
        return json.dumps(cell, default=str, sort_keys=True).replace("\\", "").replace('"', "")

    draw = Random(seed)
    export_in_runs(directory, *([{name: value(3) for name in "uvwxyz"} for _ in range(2)] for _ in range(5)))
    with warnings.catch_warnings(action="ignore"):
        expected = pa.table(headwater.scan(directory.topic, directory.target))
    expire(directory)
    directory.export(retype=True)
    found = directory.scan()
    assert [found[name].type for name in "uvwxyz"] == [expected[name].type for name in "uvwxyz"]
    assert plain(fields(found)) == plain(fields(expected))


@pytest.mark.long
@pytest.mark.parametrize("width", [0, 30], ids=["numbers", "objects"])
def test_keys_that_are_data_leave_columns_for_other_fields(directory: Lake, width: int) -> None:
    def labels(first: int) -> dict[str, Any]:
        return {f"k{n}": {f"f{at}": n for at in range(width)} or n for n in range(first, first + 20)}

    count = 12 if width else 250
    values = [{"labels": labels(20 * n)} for n in range(count)]
    export_in_runs(directory, values[:1])
    directory.send([*values[1:], {"late": 1}])
    with pytest.warns(RuntimeWarning, match="(?s)`labels`.*retype"):
        directory.export()
    assert len(pl.read_parquet(directory.to)["labels"].struct.fields) == (20 if width else 200)
    assert directory.column("late")[-1] == 1
    expire(directory)
    directory.export(retype=True)
    assert [dict(entries) for entries in directory.column("labels")[:-1]] == [value["labels"] for value in values]


def test_keys_beside_a_selected_field_are_not_bad(directory: Lake) -> None:
    export_in_runs(directory, [{"labels": {"app": "a"}}], columns=["n", "labels.app"])
    directory.send({"labels": {"app": "b", f"k{n}": "c"}} for n in range(300))
    assert directory.export().bad_rows == 0


@pytest.mark.long
def test_chosen_types(local: Lake) -> None:
    value = {"count": "7", "at": 1772323200000, "price": 0.5, "local": "2026-03-01 10:00", "cart": {"a": 1}}
    export_in_runs(local, [value])
    expire(local)
    schema = "count long, at timestamp, price decimal(10, 2), local timestamp, cart map<string, long>, ..."
    local.send(1)
    with pytest.raises(MisuseError, match="`retype=True`"):
        local.export(value_schema=schema)
    local.export(retype=True, value_schema=schema)
    local.send([value | {"count": 8}])
    local.export()
    midnight = datetime(2026, 3, 1, tzinfo=UTC)
    row = {"at": midnight, "price": Decimal("0.50"), "local": midnight.replace(hour=10), "cart": [("a", 1)]}
    assert fields(local.scan())[::2] == [{"n": 0, "count": 7} | row, {"n": 2, "count": 8} | row]
    if local.format == "delta":
        assert deltalake.DeltaTable(local.to).protocol().reader_features == ["timestampNtz"]


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        ("text long, ...", 'the stored value "7 apples"'),
        ("price long, ...", "`price` cannot become long"),
        ("price decimal(10, 1), ...", "`price` cannot become decimal"),
        ("digits decimal(10, 1), ...", 'the stored value "0.25"'),
        ("json struct<a: long>, ...", "`json` cannot become struct"),
        ("p struct<a: long>, ...", "leave out the column `p.b`"),
        ("n long, text string, json variant", "leave out the column `price`"),
    ],
)
def test_no_stored_value_is_lost(directory: Lake, schema: str, message: str) -> None:
    both = {"a": 1, "b": 2}
    value = {"text": "7 apples", "price": 0.25, "digits": "0.25", "json": both, "p": both}
    export_in_runs(directory, [value], value_schema="json variant, ...")
    files = data_files(directory)
    with pytest.raises(MisuseError, match=f"(?s){message}.*value_schema"):
        directory.export(retype=True, value_schema=schema)
    assert data_files(directory) == files


def test_a_time_that_becomes_text_is_in_utc(directory: Lake) -> None:
    export_in_runs(directory, [{"at": "2026-03-01T12:00:00+02:00"}], [{"at": "never"}])
    directory.export(retype=True, value_schema="at string, ...")
    assert directory.column("at") == ["2026-03-01T10:00:00Z", "never"]


def test_the_column_of_the_days_keeps_its_type_unless_one_is_chosen(local: Lake) -> None:
    export_in_runs(local, [{"at": "2026-03-01T10:00:00Z"}], [{"at": 1772409600}], partition_by="at")
    expire(local)
    files = data_files(local)
    with pytest.warns(RuntimeWarning, match="(?s)still has bad rows.*value_schema"):
        local.export(retype=True)
    assert data_files(local) == files
    local.export(retype=True, value_schema="at timestamp, ...")
    assert local.column("at_day") == [date(2026, 3, 1), date(2026, 3, 2)]
    assert local.scan()["__value_raw"].null_count == 2


def test_rows_that_stay_bad_keep_their_bytes(directory: Lake) -> None:
    with headwater.Producer(directory.target) as producer:
        producer.produce(directory.topic, "not JSON")
        producer.produce(directory.topic, None, key="gone")
    export_in_runs(directory, [{"x": 1}], [{"x": "a"}])
    with pytest.warns(RuntimeWarning, match="still has bad rows"):
        directory.export(retype=True, value_schema=X_AS_TEXT)
    rows = set(pl.read_parquet(directory.to)["x", "__value_raw"].rows())
    assert rows == {("1", None), ("a", None), (None, b"not JSON"), (None, None)}


def test_the_hint_promises_no_repair_of_a_record_that_cannot_be_decoded(directory: Lake) -> None:
    export_in_runs(directory, [{"x": 1}])
    with headwater.Producer(directory.target) as producer:
        producer.produce(directory.topic, "[1, 2]")
    export_in_runs(directory, [])
    with pytest.warns(RuntimeWarning, match="(?s)cannot be decoded or do not fit.*JSON array .* stays bad"):
        directory.scan()
    with pytest.warns(RuntimeWarning, match="still has bad rows"):
        directory.export(retype=True)
    assert directory.column("__value_raw") == [None, b"[1, 2]"]


def test_avro_and_keys(directory: Lake, broker: headwater.Broker) -> None:
    requests.put(f"{broker.console().url}/config/{directory.topic}-value", json={"compatibility": "NONE"})
    for n, value in enumerate([1, "a"]):
        with headwater.Producer(broker) as producer, warnings.catch_warnings(action="ignore"):
            rows = pa.table({"n": [n], "x": [value], "bytes": [b"\xff"], "__key": [json.dumps({"id": value})]})
            producer.send_arrow(directory.topic, rows, value_format="avro")
            producer.flush()
            directory.export(value_format="avro", key_format="json", bad_rows="column")
    assert (directory.column("x"), directory.column("__key")) == ([1, None], [{"id": 1}, {"id": None}])
    expire(directory)
    directory.export(value_format="avro", retype=True, value_schema=X_AS_TEXT, key_schema="struct<id: string>")
    assert (directory.column("x"), directory.column("__key")) == (["1", "a"], [{"id": "1"}, {"id": "a"}])
    assert directory.column("bytes") == [b"\xff"] * 2


def test_a_new_version_gives_old_rows_its_default(directory: Lake, broker: headwater.Broker) -> None:
    old = [{"name": "n", "type": "long"}]
    for n, declared in enumerate([old, [*old, {"name": "x", "type": "long", "default": 7}]]):
        schema = json.dumps({"type": "record", "name": "Row", "fields": declared})
        requests.post(f"{broker.console().url}/subjects/{directory.topic}-value/versions", json={"schema": schema})
        with headwater.Producer(broker) as producer:
            producer.send_arrow(
                directory.topic, pa.table({each["name"]: [n] for each in declared}), value_format="avro"
            )
        directory.export(value_format="avro", retype=True)
    assert directory.column("x") == [7, 1]


@pytest.mark.long
def test_the_current_state_keeps_the_values_that_an_event_left_out(local: Lake) -> None:
    def export(op: str, n: int, **row: Any) -> None:
        event = {"op": op, "before": None, "after": {"n": n, **row}, "source": {"ts_ms": 1}}
        with headwater.Producer(local.target) as producer:
            producer.produce(local.topic, json.dumps(event), key=str(n))
        export_in_runs(local, [], current_state=True, columns=["n", "x", "large", "__value_error", "__value_raw"])

    export("c", 1, x=1, large="one")
    export("c", 2, x=2, large="two")
    export("u", 1, x="a", large="__debezium_unavailable_value")
    expire(local)
    local.export(retype=True, value_schema=X_AS_TEXT)
    assert (local.column("x"), local.column("large")) == (["a", "2"], ["one", "two"])
    export("u", 2, x="b", large="new")
    assert local.column("x") == ["a", "b"]


@pytest.mark.long
def test_another_exporter_commits_first(local: Lake) -> None:
    export_in_runs(local, [{"x": 1}], [{"x": "a"}])
    local.export(before_commit=lambda: export_in_runs(local, [{"x": "b"}]), retype=True, value_schema=X_AS_TEXT)
    assert local.column("x") == ["1", "a", "b"]


def test_nothing_is_rewritten_without_a_reason(local: Lake) -> None:
    local.export(retype=True)
    local.send([{"x": 1}])
    local.export(retype=True)
    with patch.object(Commit, "append", side_effect=AssertionError):
        local.export(retype=True)
    assert local.column("x") == [1]


def test_a_change_of_type_stops_the_streams_of_an_iceberg_table(new_lake: Callable[..., Lake]) -> None:
    table = new_lake("iceberg")
    export_in_runs(table, [{"x": 1}], [{"x": 0.5}], [{"x": "a"}])
    export_in_runs(table, [], retype=True, value_schema=X_AS_TEXT)
    operations = [snapshot.summary.operation.value for snapshot in table.iceberg().snapshots()]
    assert operations == ["append", "overwrite", "append", "append", "overwrite"]


def test_overwrite_does_not_lose_expired_records_unasked(directory: Lake) -> None:
    export_in_runs(directory, [{"x": 1}] * 3)
    expire(directory)
    directory.send(1)
    with pytest.raises(DataLossError, match=r'(?s)at least 3 of its rows.*retype.*on_data_loss="deleted"'):
        directory.export(overwrite=True)
    assert directory.column() == [0, 1, 2]
    with pytest.warns(RuntimeWarning, match="at least 3"):
        directory.export(overwrite=True, on_data_loss="deleted")
    assert directory.column() == [3]


def test_a_table_of_bytes_has_no_types_to_change(directory: Lake) -> None:
    export_in_runs(directory, [{}], value_format="bytes")
    with pytest.raises(MisuseError, match="has bytes"):
        directory.export(value_format="bytes", retype=True)


@pytest.mark.linux("the list of open files")
@pytest.mark.parametrize(("value", "kind"), [("x", "long"), (1500, "duration[ns]")])
def test_the_error_of_a_retype_keeps_no_file_open(directory: Lake, value: object, kind: str) -> None:
    directory.send([{"v": value}])
    directory.export()
    with pytest.raises(MisuseError) as raised:
        directory.export(value_schema=f"v {kind}, ...", retype=True)
    assert [file.path for file in psutil.Process().open_files() if directory.to in file.path] == [], raised.value
