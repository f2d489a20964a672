"""Avro through the sink and the source."""

from __future__ import annotations

import datetime as dt
from decimal import Decimal

import headwater
import pyarrow as pa
from pyspark.sql import SparkSession


def test_two_versions_and_decoded_keys(spark: SparkSession, bootstrap: str, topic: str) -> None:
    options = {"kafka.bootstrap.servers": bootstrap, "valueFormat": "avro"}
    frame = spark.sql("""select '{"id":7}' __key, 1 n, 1.50 price, map('a', 1) tags""")
    frame.write.format("headwater").options(topic=topic, **options).mode("append").save()
    with headwater.Producer(bootstrap) as producer:
        producer.send_arrow(topic, pa.table({"n": [2], "clock": [dt.time(1, 2)]}), value_format="avro")
    read = spark.read.format("headwater").options(subscribe=topic, keyFormat="json", **options).load()
    found = sorted(map(tuple, read.select("n", "__key.id", "price", "tags", "clock").collect()))
    assert found == [(1, 7, Decimal("1.50"), {"a": 1}, None), (2, None, None, None, "01:02:00.000000")]


def test_rows_that_fit_use_the_registered_schema(spark: SparkSession, bootstrap: str, topic: str) -> None:
    options = {"kafka.bootstrap.servers": bootstrap, "valueFormat": "avro"}
    frame = spark.sql("select * from values (1), (null) as rows(id)")
    for rows in (frame, frame.fillna(0)):
        rows.write.format("headwater").options(topic=topic, **options).mode("append").save()
    read = spark.read.format("headwater").options(subscribe=topic, includeColumns="__schema_id", **options).load()
    found = read.orderBy("id").collect()
    assert [row.id for row in found] == [None, 0, 1, 1]
    assert len({row["__schema_id"] for row in found}) == 1
