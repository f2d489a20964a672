"""Spark reads the tables with the Java libraries of Iceberg and Delta."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import date
from pathlib import Path
from typing import TYPE_CHECKING, Any

import headwater
import pytest
from headwater.errors import StorageError
from support.lakes import AWKWARD_TEXTS, Lake, today

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

pytestmark = pytest.mark.slow

JARS = Path(__file__).parents[2] / ".cache" / "lake-jars"
# The newest Spark for which Iceberg has a data source; `make spark-versions` installs it and its JDK.
ICEBERG_SPARK = JARS.with_name("pyspark-4.1.4")
ICEBERG_JAVA = JARS.with_name("jdk-17") / "lib" / "jvm"
READ_ICEBERG = """
import sys
from pyspark.sql import SparkSession

settings = {"spark.driver.extraClassPath": sys.argv[1], "spark.driver.host": "127.0.0.1", "spark.ui.enabled": "false"}
with SparkSession.builder.master("local[1]").config(map=settings).getOrCreate() as spark:
    table = spark.read.format("iceberg").load(sys.argv[2]).where("record_timestamp_day = '2026-03-01'")
    print(*table.select("n", "amount", "tags").sort("n").toJSON().collect())
"""
READ_ICEBERG_FOLDERS = """
import json, sys
from pyspark.sql import SparkSession

settings = {"spark.driver.extraClassPath": sys.argv[1], "spark.driver.host": "127.0.0.1", "spark.ui.enabled": "false"}
with SparkSession.builder.master("local[1]").config(map=settings).getOrCreate() as spark:
    table = spark.read.format("iceberg").load(sys.argv[2]).where("record_timestamp_month = '2026-03'")
    print(json.dumps(table.sort("n").select("`städte`").collect()))
"""
# Continues a stream for each line of its input, and prints the new rows.
STREAM_ICEBERG = """
import json, sys
from pyspark.sql import SparkSession

settings = {"spark.driver.extraClassPath": sys.argv[1], "spark.driver.host": "127.0.0.1", "spark.ui.enabled": "false"}
settings["spark.driver.extraJavaOptions"] = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
with SparkSession.builder.master("local[1]").config(map=settings).getOrCreate() as spark:
    for line in sys.stdin:
        rows = []
        stream = spark.readStream.format("iceberg").load(sys.argv[2], **json.loads(line))
        writer = stream.select("n", "amount").writeStream.foreachBatch(lambda batch, _: rows.extend(batch.collect()))
        try:
            writer.trigger(availableNow=True).start(checkpointLocation="checkpoint").awaitTermination()
            print(json.dumps(sorted(rows)), flush=True)
        except Exception as error:
            print(json.dumps(str(error)), flush=True)
"""


@pytest.fixture(scope="module", autouse=True)
def jars() -> None:
    fetch = ["mvn", "-q", "-B", "-f", Path(__file__).with_name("pom.xml"), "dependency:copy-dependencies"]
    groups = "-DincludeGroupIds=org.apache.iceberg,io.delta,io.unitycatalog"
    subprocess.run([*fetch, groups, f"-DoutputDirectory={JARS}"], check=True)


@pytest.fixture(scope="module")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SparkSession]:
    # `make test` collects this file without pyspark.
    from pyspark.sql import SparkSession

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
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYSPARK_PYTHON", sys.executable)
        with SparkSession.builder.master("local[1]").config(map=settings).getOrCreate() as session:
            yield session


def with_changes(local: Lake) -> str:
    local.send([{"amount": 20}] * 2, days=[0, 1])
    local.export(partition_by="__timestamp")
    local.send([{"amount": 0.5}])
    local.export(merge=True)
    local.send([{"tags": ["new"]}])
    local.export()
    return local.to


@pytest.mark.parametrize("format", ["parquet", "delta"])
def test_spark_reads_a_table_that_has_changed(spark: SparkSession, new_lake: Callable[..., Lake], format: str) -> None:
    table = spark.read.format(format).load(with_changes(new_lake(format)))
    first = date(2026, 3, 1)
    second = date(2026, 3, 2)
    rows = table.select("n", "amount", "tags", "record_timestamp_day", table["__headers"][0].key).collect()
    expected = [(0, 20, None, first), (1, 20, None, second), (2, 0.5, None, first), (3, None, ["new"], first)]
    assert sorted(map(tuple, rows)) == [(*row, "h") for row in expected]
    assert [row.n for row in table.where("__timestamp = '2026-03-02' AND amount > 1").collect()] == [1]


@pytest.mark.parametrize("format", ["parquet", "delta"])
def test_spark_reads_folders(spark: SparkSession, new_lake: Callable[..., Lake], format: str) -> None:
    local = new_lake(format)
    cities = [*AWKWARD_TEXTS, None]
    for _ in range(2):
        local.send({"city": city} for city in cities)
        local.export(partition_by=["city", "month(__timestamp)", "hour(__timestamp)"], merge=True)
    table = spark.read.format(format).load(local.to)
    rows = table.orderBy("n").select("city", "record_timestamp_month", "record_timestamp_hour").collect()
    assert list(map(tuple, rows)) == [(city, "2026-03", "2026-03-01-00") for city in cities * 2]
    assert table.where("city = 'a/b'").count() == 2


def test_spark_keeps_leading_zeros(spark: SparkSession, new_lake: Callable[..., Lake]) -> None:
    local = new_lake("parquet")
    local.send([{"code": "007"}, {}])
    local.export(partition_by="code")
    rows = spark.read.parquet(local.to).orderBy("n").collect()
    assert [row.code for row in rows] == ["007", None]


def test_spark_restores_and_compacts_a_delta_table(spark: SparkSession, new_lake: Callable[..., Lake]) -> None:
    delta = new_lake("delta")
    # The wider type takes two versions: one for the rewritten files, and one for the new row.
    spark.sql(f"RESTORE delta.`{with_changes(delta)}` TO VERSION AS OF 2")
    spark.sql(f"OPTIMIZE delta.`{delta.to}`")
    assert delta.scan(end=date(2026, 3, 2))["n"].to_pylist() == [0, 2, 3]
    assert delta.export(merge=True).records == 1
    delta.check_complete()


def iceberg_spark(script: str, table: str, directory: Path) -> dict[str, Any]:
    """Returns the arguments of a process that runs `script`."""
    assert ICEBERG_SPARK.exists(), "run `make spark-versions`"
    command = [sys.executable, "-c", script, next(JARS.glob("iceberg-*")), table]
    variables = os.environ | {"PYTHONPATH": str(ICEBERG_SPARK), "SPARK_HOME": str(ICEBERG_SPARK / "pyspark")}
    variables["JAVA_HOME"] = str(ICEBERG_JAVA)
    return {"args": command, "env": variables, "cwd": directory, "text": True}


def test_spark_reads_an_iceberg_table(new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    output = subprocess.check_output(**iceberg_spark(READ_ICEBERG, with_changes(new_lake("iceberg")), tmp_path))
    rows = map(json.loads, output.split())
    assert list(rows) == [{"n": 0, "amount": 20}, {"n": 2, "amount": 0.5}, {"n": 3, "tags": ["new"]}]


def test_spark_reads_the_folders_of_an_iceberg_table(new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    table = new_lake("iceberg")
    cities = [*AWKWARD_TEXTS, "", None]
    table.send({"städte": city} for city in cities)
    table.export(partition_by=["städte", "month(__timestamp)"])
    output = subprocess.check_output(**iceberg_spark(READ_ICEBERG_FOLDERS, table.to, tmp_path))
    assert json.loads(output) == [[city] for city in cities]


def test_spark_streams_from_an_iceberg_table(new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    def new_rows(options: dict[str, str]) -> Any:
        print(json.dumps(options), file=process.stdin, flush=True)
        return json.loads(process.stdout.readline())

    table = new_lake("iceberg")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(**iceberg_spark(STREAM_ICEBERG, table.to, tmp_path), **pipes) as process:
        options: dict[str, str] = {}
        for n, amount in enumerate([20, 30, 0.5, 7]):
            table.send([{"amount": amount}])
            table.export(partition_by="__timestamp", merge=True)
            if amount == 0.5:
                assert "overwrite snapshot" in new_rows(options)
                # Each later run with `availableNow` passes this snapshot again.
                options["streaming-skip-overwrite-snapshots"] = "true"
            assert new_rows(options) == [[n, amount]]
        table.send([{"amount": 8}], days=[today()])
        table.export(retention="1d")
        assert table.column() == [4]
        assert new_rows(options | {"streaming-skip-delete-snapshots": "true"}) == [[4, 8]]


def test_spark_streams_from_a_delta_table(spark: SparkSession, new_lake: Callable[..., Lake], tmp_path: Path) -> None:
    table = new_lake("delta")
    rows = []
    table.send([{"amount": 0.5}, {"amount": 1}])
    table.export(partition_by="__timestamp", commit_records=1)
    stream = spark.readStream.format("delta").load(table.to, ignoreDeletes=True)
    writer = stream.writeStream.foreachBatch(lambda batch, _: rows.extend(batch.collect())).trigger(availableNow=True)
    writer.start(checkpointLocation=str(tmp_path / "checkpoint")).awaitTermination()
    table.send([{"amount": 7}] * 2, days=[today()])
    table.export(retention="1d", merge=True, commit_records=1)
    writer.start(checkpointLocation=str(tmp_path / "checkpoint")).awaitTermination()
    assert sorted((row.n, row.amount) for row in rows) == [(0, 0.5), (1, 1), (2, 7), (3, 7)]


def test_a_stream_into_delta_stops_until_the_table_is_widened(
    spark: SparkSession, broker: headwater.Broker, topic: str, tmp_path: Path
) -> None:
    from pyspark.errors import StreamingQueryException
    from support.spark.streams import options_in

    def run(**types: str) -> None:
        options = {"kafka.bootstrap.servers": broker.bootstrap_servers, "subscribe": topic, "valueFormat": "json"}
        frame = spark.readStream.format("headwater").load(**options, startingOffsets="earliest", **types)
        writer = frame.writeStream.format("delta").option("checkpointLocation", str(tmp_path / "checkpoint"))
        writer.trigger(availableNow=True).start(table).awaitTermination()

    table = str(tmp_path / "table")
    with headwater.Producer(broker) as producer:
        producer.send(topic, {"price": 20}).result(60)
        run(schemaInference="true")
        producer.send(topic, {"price": 19.5}).result(60)
    with pytest.raises(StreamingQueryException, match="widen the table") as error:
        run(schemaInference="true")

    stored = spark.read.format("delta").load(table)
    wider = stored.withColumn("price", stored.price.cast("double"))
    wider.write.format("delta").mode("overwrite").save(table, overwriteSchema=True)
    run(**options_in(str(error.value)))
    assert spark.read.format("delta").load(table).groupBy().sum("price").first() == (39.5,)


def test_spark_governs_a_delta_table(spark: SparkSession, new_lake: Callable[..., Lake]) -> None:
    delta = new_lake("delta")
    name = f"delta.`{delta.to}`"

    def add() -> None:
        delta.send({"amount": 0.5, "region": region, "at": "2026-03-01T12:00:00Z"} for region in ("eu", "eu", "us"))
        delta.export(merge=True)
        spark.sql(f"REFRESH TABLE {name}")

    columns = "(n int NOT NULL, amount decimal(10, 2) COMMENT 'in euros', region string, at timestamp)"
    spark.sql(f"CREATE TABLE {name} {columns} USING delta PARTITIONED BY (region)")
    add()
    spark.sql(f"ALTER TABLE {name} SET TBLPROPERTIES ('delta.enableDeletionVectors' = 'true')")
    spark.sql(f"ALTER TABLE {name} ADD COLUMNS (note string)")
    spark.sql(f"DELETE FROM {name} WHERE n = 0")
    add()
    with pytest.raises(StorageError, match="marked some of its rows as deleted"):
        delta.scan()
    spark.sql(f"OPTIMIZE {name}")
    add()
    rows = spark.sql(f"SELECT n, string(amount) FROM {name} WHERE region = 'eu' AND at > '2026-03-01'").collect()
    assert sorted(map(tuple, rows)) == [(n, "0.50") for n in (1, 3, 4, 6, 7)]
    assert delta.scan()["region"].to_pylist() == (["eu", "eu", "us"] * 3)[1:]
