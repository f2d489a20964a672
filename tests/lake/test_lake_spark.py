"""Spark reads the tables with the Java libraries of Iceberg and Delta."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from datetime import date
from pathlib import Path

import pytest
from lakes import Lake
from pyspark.sql import SparkSession

pytestmark = pytest.mark.slow

JARS = Path(__file__).parents[2] / ".cache" / "lake-jars"


@pytest.fixture(scope="module")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SparkSession]:
    fetch = ["mvn", "-q", "-B", "-f", Path(__file__).with_name("pom.xml"), "dependency:copy-dependencies"]
    groups = "-DincludeGroupIds=org.apache.iceberg,io.delta,io.unitycatalog"
    subprocess.run([*fetch, groups, f"-DoutputDirectory={JARS}"], check=True)
    settings = {
        "spark.driver.extraClassPath": f"{JARS}/*",
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
        "spark.driver.host": "127.0.0.1",
        "spark.ui.enabled": "false",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.warehouse.dir": str(tmp_path_factory.mktemp("warehouse")),
        "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
        "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
        "spark.databricks.delta.snapshotPartitions": "1",
    }
    with SparkSession.builder.master("local[1]").config(map=settings).getOrCreate() as session:
        yield session


def with_changes(local: Lake) -> str:
    local.send([{"amount": 20}] * 2, days=[0, 1])
    local.export(partition_by="timestamp")
    local.send([{"amount": 0.5}])
    local.export(merge=True)
    local.send([{"tags": ["new"]}])
    local.export()
    return local.to


@pytest.mark.parametrize("format", ["parquet", "delta"])
def test_spark_reads_a_table_that_has_changed(spark: SparkSession, new_lake: Callable[..., Lake], format: str) -> None:
    table = spark.read.format(format).load(with_changes(new_lake(format)))
    first, second = date(2026, 3, 1), date(2026, 3, 2)
    rows = table.select("n", "amount", "tags", "timestamp_day", table.headers[0].key).collect()
    expected = [(0, 20, None, first), (1, 20, None, second), (2, 0.5, None, first), (3, None, ["new"], first)]
    assert sorted(map(tuple, rows)) == [(*row, "h") for row in expected]
    assert [row.n for row in table.where("timestamp = '2026-03-02' AND amount > 1").collect()] == [1]


def test_the_java_library_reads_an_iceberg_table(spark: SparkSession, new_lake: Callable[..., Lake]) -> None:
    # Iceberg has no data source for this version of Spark yet.
    iceberg = spark._jvm.org.apache.iceberg
    table = iceberg.hadoop.HadoopTables().load(with_changes(new_lake("iceberg")))
    first_day = iceberg.expressions.Expressions.equal("timestamp_day", "2026-03-01")
    records = iceberg.data.IcebergGenerics.read(table).where(first_day).build().iterator()
    rows = [(row.getField("n"), row.getField("amount"), list(row.getField("tags") or ())) for row in records]
    assert sorted(rows) == [(0, 20, []), (2, 0.5, []), (3, None, ["new"])]
