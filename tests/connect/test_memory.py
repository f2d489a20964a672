"""Sources hold a limited number of bytes, also where large rows follow small ones."""

import tracemalloc
from contextlib import closing

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater.connect import Context, FileSource, PostgresSource, SqlSource

SIZES = [1] * 20 + [40_000] * 480


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    for module in ("_sql.database", "_sql.postgres", "_files", "_postgres.source", "_sql.source"):
        monkeypatch.setattr(f"headwater.connect.{module}.BATCH_BYTES_MAX", 500_000)


def assert_bounded(source):
    count = 0
    tracemalloc.start()
    try:
        with closing(source.read(Context("memory", {}, print))) as batches:
            while not (batch := next(batches)).caught_up:
                count += len(batch.messages)
        assert count == len(SIZES)
        assert tracemalloc.get_traced_memory()[1] < sum(SIZES) / 2
    finally:
        tracemalloc.stop()


def fill(sql):
    sql(f"create table sizes as select * from (values {', '.join(map(str, enumerate(SIZES)))}) v")
    sql("create table t (id int primary key, note text)")
    sql(f"insert into t select column1, substr('{'x' * max(SIZES)}', 1, column2) from sizes")


def test_sql_source(sql):
    fill(sql)
    assert_bounded(SqlSource(url=sql.url, table="t", increasing="id", topic="t"))


def test_snapshot(pg):
    fill(pg)
    assert_bounded(PostgresSource(url=pg.url, tables=["t"]))


def test_parquet(tmp_path):
    pq.write_table(pa.table({"note": ["x" * size for size in SIZES]}), tmp_path / "a.parquet")
    assert_bounded(FileSource(path=tmp_path, topic="t", stable_for=0))
