"""Batches in Sail, with the client of Spark that has no JVM. `make run-sail` installs both."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import headwater
import pytest
from pysail.spark import SparkConnectServer
from pyspark.errors import PySparkException
from pyspark.sql import SparkSession
from pyspark_headwater import DefaultSource
from support.server import Server
from support.snippets import SAIL_PAGE, run_page


@pytest.fixture
def spark() -> Iterator[SparkSession]:
    server = SparkConnectServer()
    server.start()
    session = SparkSession.builder.remote("sc://{}:{}".format(*server.listening_address)).create()
    session.dataSource.register(DefaultSource)
    yield session
    session.stop()
    server.stop()


@pytest.fixture
def reader(spark: SparkSession, bootstrap: str, topic: str) -> Any:
    with headwater.Producer(bootstrap) as producer:
        for n in range(30):
            value = {"n": n, "id": 1, "ID": 2, "tags": ["a"], "ms": 1000, "at": dt.datetime(2026, 1, 1, 9)}
            producer.produce(topic, value, key=n, partition=n % 3, headers={"h": "1"})
    return spark.read.format("headwater").options(**{"kafka.bootstrap.servers": bootstrap, "subscribe": topic})


def test_the_guide(own_server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    run_page(SAIL_PAGE, own_server.bootstrap)


def test_records_have_the_columns_of_spark_sql_kafka(reader: Any, topic: str) -> None:
    rows = reader.load(includeHeaders=True).where("partition = 1 AND offset = 0").collect()
    assert [(row.key, row.topic, row.headers) for row in rows] == [(b"1", topic, [("h", b"1")])]


def test_inferred_and_partly_given_types(reader: Any) -> None:
    frame = reader.load(valueFormat="json", VALUESCHEMA="ms timestamp[ms], ...")
    assert frame.groupBy().sum("n").first() == (sum(range(30)),)
    assert frame.selectExpr("id_1", "ID_2", "tags", "unix_millis(ms)").distinct().collect() == [(1, 2, ["a"], 1000)]


def test_a_schema_of_the_user_and_its_time_zone(reader: Any) -> None:
    reader = reader.schema("n int, at timestamp").option("valueFormat", "json")
    with pytest.raises(PySparkException, match="timeZone"):
        reader.load().collect()
    seconds = reader.load(timeZone="Asia/Tokyo").selectExpr("unix_seconds(at)").distinct().collect()
    assert seconds == [(dt.datetime(2026, 1, 1, tzinfo=dt.UTC).timestamp(),)]


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_rows_are_written_with_their_keys(reader: Any, bootstrap: str, topic: str, value_format: str) -> None:
    options = {"kafka.bootstrap.servers": bootstrap, "topic": f"{topic}-copy", "valueFormat": value_format}
    rows = reader.load(valueFormat="json").select("n", "tags", "__key").where("n < 2")
    rows.write.format("headwater").mode("append").save(**options)
    copy = headwater.scan(f"{topic}-copy", bootstrap).to_arrow().sort_by("n")
    assert copy.to_pylist() == [{"n": n, "tags": ["a"], "__key": str(n)} for n in range(2)]
