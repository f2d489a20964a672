"""Other programs read the values that were sent from our Parquet files, without any option."""

from __future__ import annotations

import io
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import duckdb
import headwater
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
import requests
from headwater.errors import MisuseError
from support import server
from support.lakes import Lake

ID = 1234567890123456789


def values(column: pd.Series) -> list[Any]:
    return pa.array(column).to_pylist()


def check_readers(table: Lake, column: str, expected: list[Any], levels: int = 1) -> None:
    pattern = f"{table.to}/{'*/' * levels}*.parquet"
    found = [
        [value for (value,) in duckdb.sql(f"SELECT {column} FROM '{pattern}' ORDER BY n").fetchall()],
        pl.read_parquet(pattern, hive_partitioning=True).sort("n")[column].to_list(),
        pl.read_parquet(table.to).sort("n")[column].to_list(),
        values(pd.read_parquet(table.to).sort_values("n")[column]),
        table.scan()[column].to_pylist(),
    ]
    # `1 == True`, so compare the text.
    assert list(map(repr, found)) == [repr(expected)] * len(found)


@pytest.mark.parametrize("partition_by", [None, "__timestamp"])
def test_pandas_reads_a_long_id_beside_a_null(directory: Lake, partition_by: str | None) -> None:
    def check() -> None:
        frame = pd.read_parquet(directory.to).sort_values("n")
        assert values(frame["id"])[:2] == [ID, None]
        assert frame.dtypes[["id", "ok", "__offset"]].astype(str).tolist() == ["Int64", "boolean", "int64"]

    for value in ({"id": ID, "ok": True}, {}):
        directory.send([value])
        directory.export(partition_by=partition_by)
    check()
    directory.export(merge=True)
    check()
    directory.send([{"new": 1}])
    directory.export()
    check()


def test_pandas_reads_the_files_of_each_format(local: Lake) -> None:
    local.send([{"id": ID}, {}])
    local.export()
    (file,) = Path(local.to).rglob("part-*.parquet")
    assert values(pd.read_parquet(file)["id"]) in ([ID, None], [None, ID])


def test_pandas_reads_a_download(directory: Lake, broker: headwater.Broker) -> None:
    directory.send([{"id": ID}, {}])
    url = f"{broker.console().url}/api/v1/topics/{directory.topic}/records.parquet"
    answer = requests.get(url, params={"value_format": "json"})
    assert values(pd.read_parquet(io.BytesIO(answer.content)).sort_values("n")["id"]) == [ID, None]


@pytest.mark.long
def test_pandas_reads_the_result_of_the_sql_command(directory: Lake, tmp_path: Path) -> None:
    directory.send([{"it's": ID}, {}])
    query = f'FROM "{directory.topic}" ORDER BY n'
    server.headwater("sql", query, "--to", str(tmp_path / "rows.parquet"), "-b", directory.target)
    assert values(pd.read_parquet(tmp_path / "rows.parquet")["it's"]) == [ID, None]


@pytest.mark.parametrize(
    "texts",
    [["01234", "1234", None], ["1.50"], ["0x1F"], ["True"], ["2024-1-1"], ["10:00"], ["epoch"], ["NaN"], [None]],
    ids=str,
)
def test_text_in_folders_stays_text(directory: Lake, texts: list[str | None]) -> None:
    directory.send({"code": text} for text in texts)
    directory.export(partition_by="code", value_schema="n long, code string")
    check_readers(directory, "code", texts)


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_it_stays_text_while_the_table_changes(directory: Lake) -> None:
    row = {"zip": "01234", "at": datetime.now(UTC).isoformat()}
    runs = [
        ({}, {"partition_by": ["at", "zip"]}),
        ({"new": 1}, {"merge": True, "retention": "30d"}),
        ({}, {"retype": True, "value_schema": "new double, ..."}),
        ({}, {"overwrite": True, "partition_by": ["zip", "at"]}),
    ]
    for more, options in runs:
        directory.send([row | more])
        directory.export(**options)
        check_readers(directory, "zip", ["01234"] * directory.sent, levels=2)
        assert len(list(Path(directory.to).glob("[!_]*/*/*.parquet"))) <= directory.sent + 1


def test_plain_text_needs_no_other_folder(directory: Lake) -> None:
    directory.send({"carrier": text} for text in ("9E", "UA"))
    directory.export(partition_by="carrier")
    assert {path.name for path in Path(directory.to).glob("*=*")} == {"carrier=9E", "carrier=UA"}


def test_booleans_stay_booleans(directory: Lake) -> None:
    for flags in ([True, None], [False]):
        directory.send({"ok": flag} for flag in flags)
        directory.export(partition_by="ok")
    check_readers(directory, "ok", [True, None, False])


def test_empty_text_is_refused_where_it_would_become_null(local: Lake) -> None:
    local.send([{"city": ""}])
    if local.format == "iceberg":
        local.export(partition_by="city")
        assert local.column("city") == [""]
        return
    with pytest.raises(MisuseError, match=r'(?s)empty text.*bad_rows="column"'):
        local.export(partition_by="city")
