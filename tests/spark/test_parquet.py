"""Spark reads exported Parquet files."""

from __future__ import annotations

from pathlib import Path

import headwater
import pytest
from pyspark.sql import SparkSession


def test_spark_reads_an_export(spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path) -> None:
    with headwater.Producer(bootstrap) as producer:
        for number in range(300):
            producer.produce(topic, f'{{"number": {number}}}', key=f"k{number % 7}", partition=number % 3)
    headwater.export(topic, bootstrap, tmp_path / "raw", value_format="bytes", progress=False)
    headwater.export(
        topic, bootstrap, tmp_path / "typed", progress=False, value_format="json", value_schema="number long"
    )
    raw = spark.read.parquet(str(tmp_path / "raw"))
    assert dict(raw.dtypes)["partition"] == "int"
    rows = raw.selectExpr("partition", "offset", "cast(key as string) key", "cast(value as string) value").collect()
    expected = {(n % 3, n // 3, f"k{n % 7}", f'{{"number": {n}}}') for n in range(300)}
    assert len(rows) == len(expected)
    assert {tuple(row) for row in rows} == expected
    typed = spark.read.parquet(str(tmp_path / "typed"))
    assert {tuple(row) for row in typed.select("__partition", "number").collect()} == {(n % 3, n) for n in range(300)}


@pytest.mark.filterwarnings("ignore:no type holds", "ignore:the table stores JSON")
def test_json_in_an_export_is_text(spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path) -> None:
    with headwater.Producer(bootstrap) as producer:
        producer.produce_many(topic, ['{"p": {"a": {"b": 1}}}', '{"p": {"a": "x"}}'])
    headwater.export(topic, bootstrap, tmp_path, progress=False)
    assert {row[0] for row in spark.read.parquet(str(tmp_path)).select("p.a").collect()} == {'{"b":1}', "x"}
