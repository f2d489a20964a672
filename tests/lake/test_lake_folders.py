"""`partition_by`: folders for values and for periods, as other programs read them."""

from __future__ import annotations

import io
import warnings
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch

import fastavro
import headwater
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater.errors import MisuseError
from headwater.lake._tables import commit, file_writer, folder_values
from support.lakes import AWKWARD_TEXTS, Lake

NULL = "__HIVE_DEFAULT_PARTITION__"
FLIGHTS = [
    {"origin": "JFK", "time": "2013-01-31T23:59:59Z"},
    {"origin": "JFK", "time": "2013-01-31T23:00:00-01:00"},
    {"origin": "EWR", "time": "2013-02-28T12:00:00Z"},
    {"origin": None, "time": None},
]
BY_MONTH = ["origin", "month(time)"]


def data_files_of(table: Lake) -> list[Path]:
    return sorted(Path(table.to).rglob("part-*.parquet"))


def folders_of(table: Lake) -> set[str]:
    return {file.parent.relative_to(table.to).as_posix().removeprefix("data/") for file in data_files_of(table)}


def check_readers(table: Lake, column: str, expected: list[Any]) -> None:
    assert table.column(column) == expected
    if table.is_local:
        assert table.polars().sort("n").collect()[column].to_list() == expected
    if table.is_local and table.format == "parquet":
        assert pa.array(pd.read_parquet(table.to).sort_values("n")[column]).to_pylist() == expected


def test_a_value_and_a_month(local: Lake) -> None:
    local.send(FLIGHTS)
    local.export(partition_by=BY_MONTH)
    assert folders_of(local) == {
        "origin=JFK/time_month=2013-01",
        "origin=JFK/time_month=2013-02",
        "origin=EWR/time_month=2013-02",
        f"origin={NULL}/time_month={NULL}",
    }
    # A new column and a wider one rewrite the files.
    local.send([flight | {"delay": 1} for flight in FLIGHTS])
    local.export()
    local.send([flight | {"delay": 0.5} for flight in FLIGHTS])
    local.export(partition_by=BY_MONTH, merge=True)
    assert lake.describe_table(local.to).files == 4
    check_readers(local, "origin", ["JFK", "JFK", "EWR", None] * 3)
    check_readers(local, "time_month", ["2013-01", "2013-02", "2013-02", None] * 3)
    selected = local.polars().filter(origin="JFK", time_month="2013-02")
    assert sorted(selected.collect()["n"]) == [1, 5, 9]
    local.send(FLIGHTS[:1])
    assert local.scan().to_pylist() == pa.table(headwater.scan(local.topic, local.target)).sort_by("n").to_pylist()
    only_folders = headwater.scan(local.topic, local.target, lake=local.to, columns=["origin"])
    assert pa.table(only_folders)["origin"].to_pylist().count("JFK") == 7


def test_each_unit(local: Lake) -> None:
    local.send([{"at": "1969-12-31T23:30:00Z"}, {"at": "2024-02-29T09:00:00Z"}])
    local.export(partition_by=["year(at)", "month(at)", "at", "HOUR(at)"])
    assert folders_of(local) == {
        "at_year=1969/at_month=1969-12/at_day=1969-12-31/at_hour=1969-12-31-23",
        "at_year=2024/at_month=2024-02/at_day=2024-02-29/at_hour=2024-02-29-09",
    }
    check_readers(local, "at_year", [1969, 2024])
    check_readers(local, "at_day", [date(1969, 12, 31), date(2024, 2, 29)])
    check_readers(local, "at_hour", ["1969-12-31-23", "2024-02-29-09"])


def test_text_is_escaped(anywhere: Lake) -> None:
    for _ in range(2):
        anywhere.send({"city": text} for text in AWKWARD_TEXTS)
        anywhere.export(partition_by="city", merge=True)
    assert lake.describe_table(anywhere.to).files == len(AWKWARD_TEXTS)
    assert anywhere.scan()["city"].to_pylist() == AWKWARD_TEXTS * 2
    if anywhere.is_local or anywhere.format != "parquet":
        check_readers(anywhere, "city", AWKWARD_TEXTS * 2)
    if anywhere.is_local:
        assert len(folders_of(anywhere)) == len(AWKWARD_TEXTS)
        assert all(name.startswith("city=") and "/" not in name for name in folders_of(anywhere))


def test_integers_and_booleans(local: Lake) -> None:
    local.send([{"id": -1, "ok": True}, {"id": 2**62, "ok": False}, {}])
    local.export(partition_by=["id", "ok"])
    assert local.scan(columns=["n", "id", "ok"]).to_pydict() == {
        "n": [0, 1, 2],
        "id": [-1, 2**62, None],
        "ok": [True, False, None],
    }
    check_readers(local, "id", [-1, 2**62, None])
    assert local.polars().sort("n").collect()["ok"].to_list() == [True, False, None]


def test_a_fraction_among_integers_is_a_bad_row(local: Lake) -> None:
    local.send([{"id": 1}])
    local.export(partition_by="id")
    local.send([{"id": 1.5}])
    with pytest.warns(RuntimeWarning, match="do not fit"):
        assert local.export(bad_rows="column").bad_rows == 1
    assert local.column("id") == [1, None]


def test_empty_text_stays_exact_in_a_scan(local: Lake) -> None:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for _ in range(2):
            local.send([{"city": ""}, {"city": None}, {"city": "Oslo"}])
            local.export(partition_by="city", merge=True, bad_rows="column")
    assert any("empty text" in str(each.message) for each in caught) == (local.format != "iceberg")
    assert local.scan()["city"].to_pylist() == ["", None, "Oslo"] * 2


def test_a_new_table_needs_a_valid_time(local: Lake) -> None:
    local.send([{"date": "2012/01/01"}])
    with pytest.warns(RuntimeWarning, match="not valid times"), pytest.raises(MisuseError, match="no record has a"):
        local.export(partition_by="month(date)")
    assert local.export().records == 1


def test_names_that_cannot_be_folders_get_a_copy(local: Lake) -> None:
    local.send([{"a/b c": "x", "größe": 1, "Kind": "y", "kind": "z"}])
    with pytest.warns(RuntimeWarning, match="confuse"):
        local.export(partition_by=["__partition", "a/b c", "größe", "kind"])
    assert folders_of(local) == {"record_partition=0/a_b_c=x/größe=1/kind_2=z"}
    check_readers(local, "a_b_c", ["x"])
    check_readers(local, "größe", [1])
    assert local.scan(columns=["n", "a/b c", "kind"]).to_pylist() == [{"n": 0, "a/b c": "x", "kind": "z"}]


@pytest.mark.parametrize(
    ("first", "second", "message"),
    [
        ("Oslo", "oslo", "cannot tell its values 'Oslo' and 'oslo' apart"),
        ("\u00e9", "e\u0301", "cannot tell its values"),
        ("Oslo", NULL, "the folder for null"),
        ("Oslo", "/" * 90, "exceed 255 bytes"),
    ],
    ids=["case", "normalization", "null", "length"],
)
@pytest.mark.long
def test_values_that_cannot_have_their_own_folder(local: Lake, first: str, second: str, message: str) -> None:
    local.send([{"city": first}, {"city": second}])
    with pytest.raises(MisuseError, match=message):
        local.export(partition_by="city")
    assert data_files_of(local) == []
    local.export(partition_by="city", end={0: 1, 1: 0})
    with pytest.raises(MisuseError, match=message):
        local.export()
    assert local.column("city") == [first]


def test_too_many_values_create_no_file(local: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_writer, "TableFile", None)
    local.send({"id": id} for id in range(folder_values.VALUES_MAX + 1))
    with pytest.raises(MisuseError, match="`id`: it has more than 1,000 values"):
        local.export(partition_by="id")


def test_the_values_of_earlier_commits_count(local: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_values, "VALUES_MAX", 2)
    for ids in ([1, 2], [2, 1, None]):
        local.send({"id": id} for id in ids)
        local.export(partition_by="id")
    local.send([{"id": 3}])
    with pytest.raises(MisuseError, match="more than 2 values"):
        local.export()


def test_too_many_folders_create_no_file(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commit, "NEW_FILES_MAX", 3)
    directory.send([{"code": 1}] * 4, days=range(4))
    with patch.object(file_writer, "TableFile", None), pytest.raises(MisuseError, match="more than 3 new files"):
        directory.export(partition_by="__timestamp")
    directory.export(partition_by="__timestamp", commit_records=2)
    # Files that replace others do not count.
    directory.export(retype=True, value_schema="code string, ...")
    assert directory.column("code") == ["1"] * 4


def test_unfinished_files_are_limited_by_their_row_groups(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_writer, "SORT_BYTES_MAX", 1)
    monkeypatch.setattr(file_writer, "UNFINISHED_CHUNKS_MAX", 30)
    directory.send({"id": n % 3} for n in range(60))
    directory.export(partition_by="id", batch_size=3)
    footers = list(map(pq.read_metadata, data_files_of(directory)))
    assert max(footer.num_row_groups for footer in footers) in range(2, 7)
    directory.check_complete()


@pytest.mark.parametrize(
    ("partition_by", "options", "message"),
    [
        ("price", {}, "has the type double"),
        ("tags", {}, "has the type array"),
        ("month(n)", {}, "(?s)has the type long.*`timestamp`"),
        ("week(at)", {}, "the units of a time are"),
        ("city,at", {}, "as a list"),
        (["at", "day(at)"], {}, "twice"),
        ("city", {"columns": ["city"]}, "a column besides"),
        ("city", {"retention": "1d"}, "not partitioned by a time"),
        (["at", "__timestamp"], {"retention": "1d"}, "needs one time"),
        ("city", {"current_state": True}, "count it twice"),
    ],
)
def test_mistakes(directory: Lake, partition_by: Any, options: dict[str, Any], message: str) -> None:
    directory.send([{"city": "Oslo", "at": "2026-03-01", "price": 0.5, "tags": [1]}])
    with pytest.raises(MisuseError, match=message):
        directory.export(partition_by=partition_by, **options)
    assert lake.describe_table(directory.to) is None


def test_a_table_keeps_its_levels(directory: Lake) -> None:
    directory.send(FLIGHTS)
    directory.export(partition_by=["origin", "time"])
    directory.export(partition_by=["origin", "day(time)"])
    for other in ("origin", ["time", "origin"], BY_MONTH):
        with pytest.raises(MisuseError, match=r"created with 'origin,day\(time\)'"):
            directory.export(partition_by=other)
    directory.export(partition_by="origin", overwrite=True)
    assert {path.name for path in Path(directory.to).rglob("*=*")} == {
        f"origin={name}" for name in ("JFK", "EWR", NULL, "_")
    }
    directory.check_complete()


@pytest.mark.parametrize("unit", ["hour", "month", "year"])
@pytest.mark.long
def test_retention_removes_whole_periods(local: Lake, unit: str) -> None:
    limit = datetime.now(UTC) - timedelta(days=10)
    # The start of the period that has the limit stays, even if the export only runs on the next day.
    kept = {"hour": limit + timedelta(days=1), "month": limit.replace(day=1), "year": limit.replace(month=1, day=1)}
    rows = [{"city": "Rome", "at": "2001-01-01T00:00:00Z"}, {"city": "Oslo", "at": kept[unit].isoformat()}]
    local.send(rows)
    local.export(partition_by=["city", f"{unit}(at)"])
    local.send(rows)
    with pytest.warns(RuntimeWarning, match="left out: 1"):
        local.export(retention=datetime.now(UTC) - limit + timedelta(hours=1))
    assert local.column() == [1, 3]
    assert not list(Path(local.to).rglob("city=Rome"))


def test_a_scan_finds_the_end_of_a_month(directory: Lake) -> None:
    directory.send(3, days=[0, 30, 31])
    directory.export(partition_by="month(__timestamp)")
    assert directory.scan(start="2026-03-31", end="2026-04-01")["n"].to_pylist() == [1]


@pytest.mark.long
def test_retype_keeps_the_folders(local: Lake) -> None:
    for code in (404, "timeout"):
        local.send([{"city": "a/b", "code": code}, {"city": "Oslo", "code": 200}])
        with warnings.catch_warnings(action="ignore"):
            local.export(partition_by="city", bad_rows="column")
    local.export(retype=True, value_schema="code string, ...")
    check_readers(local, "city", ["a/b", "Oslo"] * 2)
    check_readers(local, "code", ["404", "200", "timeout", "200"])


def test_retype_of_the_column_of_the_folders(local: Lake) -> None:
    for code in (404, "timeout"):
        local.send([{"code": code}])
        with warnings.catch_warnings(action="ignore"):
            local.export(partition_by="code", bad_rows="column")
    if local.format != "parquet":
        with pytest.raises(MisuseError, match="is partitioned by it"):
            local.export(retype=True, value_schema="code string, ...")
        return
    local.export(retype=True, value_schema="code string, ...")
    assert folders_of(local) == {"code=404", "code=timeout"}
    check_readers(local, "code", ["404", "timeout"])


def test_a_column_of_nulls_gets_its_type(directory: Lake) -> None:
    for id in (None, 7):
        directory.send([{"id": id}])
        directory.export(partition_by="id")
    check_readers(directory, "id", [None, 7])
    assert directory.scan()["id"].to_pylist() == [None, 7]


def test_an_avro_default_fills_the_rows_of_each_folder(local: Lake) -> None:
    fields: list[dict[str, Any]] = [{"name": "n", "type": "long"}, {"name": "city", "type": "string"}]
    for n, more in enumerate([[], [{"name": "count", "type": "long", "default": 7}]]):
        schema = {"type": "record", "name": "Row", "fields": fields + more}
        fastavro.writer(file := io.BytesIO(), schema, [{"n": n, "city": f"c/{n}"}])
        with headwater.Producer(local.target) as producer:
            producer.produce(local.topic, file.getvalue())
        local.export(value_format="avro", partition_by=["city", "year(__timestamp)"])
    check_readers(local, "city", ["c/0", "c/1"])
    check_readers(local, "count", [7, 7])


@pytest.mark.parametrize("format", ["iceberg", "delta"])
def test_a_row_of_the_current_state_moves_to_its_folder(broker: Any, topic: str, tmp_path: Path, format: str) -> None:
    table = Lake(broker, topic, str(tmp_path / "table"), format)
    for changes in ([(0, "a/b"), (1, "a/b")], [(0, "Oslo")], [(2, "c d")]):
        with headwater.Producer(broker) as producer:
            for n, city in changes:
                producer.produce(topic, {"n": n, "city": city}, key=str(n))
        table.export(current_state=True, partition_by="city")
    check_readers(table, "city", ["Oslo", "a/b", "c d"])
