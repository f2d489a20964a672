"""The Spark source, beside spark-sql-kafka. All tasks share one session."""

from __future__ import annotations

import functools
from pathlib import Path
from typing import Any

from feature_tasks.task import Bench, Sides, Tasks

TASKS = Tasks()
KAFKA = "spark-sql-kafka"
SCHEMA = "id long, station string, meters long"


@functools.cache
def session(folder: Path) -> Any:
    from pyspark_headwater import DefaultSource
    from support.spark.session import local_session

    spark = local_session(folder / "spark", memory="2g")
    spark.dataSource.register(DefaultSource)
    return spark


@TASKS.add("Spark, a `GROUP BY` on JSON", KAFKA, 100, 1_000_000)
def read(bench: Bench, size: int) -> Sides:
    options = {"kafka.bootstrap.servers": bench.address, "subscribe": bench.topic(bench.rides(size))}
    spark = session(bench.folder.parent)

    def totals(rides: Any) -> list[Any]:
        return sorted(map(tuple, rides.groupBy("station").sum("meters").collect()))

    def baseline(_: str) -> list[Any]:
        records = spark.read.format("kafka").load(**options)
        return totals(records.selectExpr(f"inline(array(from_json(string(value), '{SCHEMA}')))"))

    return Sides(
        lambda _: totals(spark.read.format("headwater").schema(SCHEMA).load(valueFormat="json", **options)), baseline
    )


@TASKS.add("Spark, a write", KAFKA, 100, 1_000_000)
def write(bench: Bench, size: int) -> Sides:
    values = session(bench.folder.parent).range(size).selectExpr("to_json(struct(id)) AS value")

    def side(source: str, topic: str) -> object:
        values.write.format(source).mode("append").save(**{"kafka.bootstrap.servers": bench.address, "topic": topic})
        return bench.read(topic, "id")

    return Sides(functools.partial(side, "headwater"), functools.partial(side, "kafka"), bench.create)
