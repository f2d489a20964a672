"""Spark writes a topic and reads it again, also where its workers start without `fork`."""

from __future__ import annotations

import sys

import headwater
import pytest


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_spark_writes_and_reads(broker: headwater.Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    from pyspark.sql import SparkSession

    monkeypatch.setenv("PYSPARK_PYTHON", sys.executable)
    headwater.Admin(broker).create_topic("numbers", partitions=1)
    builder = SparkSession.builder.master("local[1]").config("spark.python.use.daemon", "false")
    with builder.config("spark.ui.enabled", "false").getOrCreate() as spark:
        options = {"kafka.bootstrap.servers": broker.bootstrap_servers}
        rows = spark.range(3).selectExpr("CAST(id AS STRING) AS value")
        rows.write.format("headwater").mode("append").options(**options, topic="numbers").save()
        read = spark.read.format("headwater").options(**options, subscribe="numbers").load()
        assert [bytes(row.value) for row in read.collect()] == [b"0", b"1", b"2"]
