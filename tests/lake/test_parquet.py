"""Parquet export, read by four libraries, and cleanup after a killed or failed export."""

from __future__ import annotations

import errno
import math
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch
from urllib.request import urlopen

import duckdb
import headwater
import polars as pl
import pyarrow.dataset as ds
import pyarrow.parquet as pq
import pytest
from headwater._headwater import sync_path
from headwater.lake._stores.store import storage_errors
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str
COUNT = 3_000


@pytest.fixture(scope="module")
def filled(broker: headwater.Broker, shared_topic: Callable[[], str]) -> str:
    topic = shared_topic()
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [f"value {n}" for n in range(COUNT)], [f"{n}" for n in range(COUNT)])
    return topic


def test_all_libraries_read_the_same_records(target: Target, filled: str, tmp_path: Path) -> None:
    to = tmp_path / "out.parquet"
    report = headwater.export(filled, target, to)
    assert report.records == COUNT
    assert sorted(p.name for p in to.iterdir()) == ["_headwater", f"topic={filled}"]
    assert [file.stat().st_size for file in to.glob("*/*.parquet")] == [report.bytes_written]
    arrow = ds.dataset(to, partitioning="hive").to_table()
    polars = pl.scan_parquet(f"{to}/**/*.parquet", hive_partitioning=True).collect()
    duck = duckdb.sql(
        f"""select partition, "offset", key, value from read_parquet('{to}/*/*.parquet', hive_partitioning=true)"""
    )
    expected = {(r.partition, r.offset, r.key and r.key.decode(), r.value.decode()) for r in read(target, filled)}
    assert len(expected) == COUNT
    columns = ["partition", "offset", "key", "value"]
    assert set(zip(*(arrow.column(c).to_pylist() for c in columns), strict=True)) == expected
    assert set(polars.select(columns).rows()) == expected
    assert set(duck.fetchall()) == expected


def read(target: Target, topic: str) -> list[headwater.Record]:
    with headwater.Consumer(target, topic) as consumer:
        return [next(consumer) for _ in range(COUNT)]


def test_statistics_and_compression(broker: headwater.Broker, filled: str, tmp_path: Path) -> None:
    headwater.export(filled, broker, tmp_path, partitions=[0])
    group = pq.ParquetFile(next(tmp_path.glob("*/*.parquet"))).metadata.row_group(0)
    columns = {group.column(i).path_in_schema: group.column(i) for i in range(group.num_columns)}
    assert columns["offset"].statistics.min == 0
    assert columns["offset"].statistics.max == group.num_rows - 1
    assert columns["timestamp"].statistics.has_min_max
    assert columns["value"].compression == "ZSTD"


def test_old_readers_get_floats_right(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pl.DataFrame({"x": [1.0, math.nan], "list": [[0.5], []]}), value_format="avro")
    headwater.export(topic, broker, tmp_path / "table")
    with urlopen(f"{broker.console().url}/api/v1/topics/{topic}/records.parquet?value_format=avro") as response:
        (tmp_path / "download.parquet").write_bytes(response.read())
    files = list(tmp_path.rglob("*.parquet"))
    for file in files:
        # Each column has the default order in the footer, because Polars 1.35 rejects any other.
        assert file.read_bytes()[:-9].endswith(b"\x1c\0\0" * pq.read_metadata(file).num_columns)
    # DuckDB 1.5 would trust bounds, which leave out NaN.
    assert [duckdb.sql(f"SELECT count(*) FROM '{file}' WHERE x > 5").fetchall() for file in files].count([(1,)]) == 2
    assert pl.read_parquet(tmp_path / "download.parquet").height == 2


def test_overwrite_replaces_only_an_export(broker: headwater.Broker, filled: str, tmp_path: Path) -> None:
    to = tmp_path / "out"
    headwater.export(filled, broker, to, partitions=[0], partition_by="timestamp")
    assert headwater.export(filled, broker, to, overwrite=True).records == COUNT
    with pytest.raises(headwater.errors.CorruptRecordError):
        headwater.export(filled, broker, to, overwrite=True, value_format="json", value_schema="n long")
    assert len(pl.read_parquet(to)) == COUNT
    assert list(tmp_path.iterdir()) == [to], "temporary files remain"
    (notes := to / f"topic={filled}" / "notes.txt").write_text("precious")
    for place, message in [(notes.parent, "contains"), (notes, "is a file")]:
        with pytest.raises(headwater.errors.MisuseError, match=message):
            headwater.export(filled, broker, place, overwrite=True)
    assert headwater.export(filled, broker, to, overwrite=True).records == COUNT
    assert notes.read_text() == "precious"


@pytest.mark.parametrize("path", ["notes.csv/table", "x" * 300], ids=["below a file", "too long"])
def test_an_unusable_path_is_a_storage_error(broker: headwater.Broker, filled: str, tmp_path: Path, path: str) -> None:
    (tmp_path / "notes.csv").touch()
    with pytest.raises(headwater.errors.StorageError, match=f"cannot access `.*{path[:9]}"):
        headwater.export(filled, broker, tmp_path / path)


def test_a_failed_sync_is_a_storage_error(
    broker: headwater.Broker, filled: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headwater.lake._stores.disk.sync_path", lambda _: sync_path(tmp_path / "missing"))
    with pytest.raises(headwater.errors.StorageError, match=r"cannot access `.*missing`") as raised:
        headwater.export(filled, broker, tmp_path / "table")
    assert isinstance(raised.value.__cause__, FileNotFoundError)


def test_a_lost_connection_is_not_blamed_on_a_file() -> None:
    with pytest.raises(headwater.errors.StorageError, match="a server of the export") as raised, storage_errors():
        raise ConnectionResetError(errno.ECONNRESET, "Connection reset by peer")
    assert raised.value.retriable


def test_a_full_disk_is_a_storage_error(broker: headwater.Broker, filled: str, tmp_path: Path) -> None:
    full = patch.object(Path, "write_bytes", side_effect=OSError(errno.ENOSPC, "No space left on device"))
    with full, pytest.raises(headwater.errors.StorageError, match="No space left"):
        headwater.export(filled, broker, tmp_path)


def test_an_empty_export_is_readable(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    headwater.export(topic, broker, tmp_path, value_format="bytes", columns=["value"])
    assert duckdb.sql(f"SELECT value FROM '{tmp_path}/*/*.parquet'").fetchall() == []
    assert pq.read_table(tmp_path)["value"].to_pylist() == pl.read_parquet(tmp_path)["value"].to_list() == []


@pytest.mark.long
def test_a_killed_export_leaves_no_incomplete_target(tmp_path: Path) -> None:
    data = tmp_path / "data"
    to = tmp_path / "out"
    with headwater.Broker(data, listen=None) as broker:
        headwater.Admin(broker).create_topic("large", partitions=2)
        with headwater.Producer(broker) as producer:
            producer.produce_many("large", [os.urandom(1_000) for _ in range(1_000)] * 100)
    before = sorted(data.rglob("*"))
    command = [sys.executable, "-m", "headwater", "export", "large", "--data", str(data), "--to", str(to)]
    command += ["--value-format", "bytes"]
    process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
    # Short pauses, so that the kill comes before the export has finished.
    until(
        lambda: any(p != data for p in tmp_path.iterdir()) or process.poll() is not None,
        between=lambda: time.sleep(0.005),
    )
    process.kill()
    process.wait()
    assert ds.dataset(to).count_rows() in (0, 100_000)
    subprocess.run(command, check=True)
    assert sorted(data.rglob("*")) == before
    assert list(tmp_path.rglob("*unfinished*")) == []
    assert ds.dataset(to, partitioning="hive").count_rows() == 100_000
