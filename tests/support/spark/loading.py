"""Checks `pyspark_headwater.load`, with the session of the tests in Spark 4, or as a program in Spark 3.5."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import headwater
import pyarrow as pa
import pytest
from pyspark.sql import SparkSession
from pyspark_headwater import load
from pyspark_headwater.errors import SourceError

ORDER = {"at": "2026-01-01T10:00:00Z", "to": {"city": "Oslo"}, "items": [{"n": 2}], "price": 1.5}


def check_load(spark: SparkSession) -> None:
    with headwater.Broker() as broker, headwater.Producer(broker) as producer:
        address = broker.bootstrap_servers
        headwater.Admin(broker).create_topic("orders", partitions=3)
        for n in range(30):
            value = json.dumps({"id": n, **ORDER, "mixed": [1, {"a": 1}][n % 2]})
            producer.produce("orders", value, key=str(n), partition=n % 3, headers={"h": "x"})
        producer.send_arrow("avro", pa.table({"id": [7], "day": [datetime(2026, 1, 2).date()]}), value_format="avro")
        producer.flush()

        raw = load(spark, address, subscribe="orders", includeHeaders=True, minPartitions=5)
        assert raw.columns == ["key", "value", "topic", "partition", "offset", "timestamp", "timestampType", "headers"]
        assert (raw.count(), raw.rdd.getNumPartitions(), raw.first().headers[0].key) == (30, 5, "h")

        orders = load(spark, address, subscribe="orders", valueFormat="json", includeMetadata=True)
        found = orders.where("id = 4").selectExpr("unix_seconds(at)", "to.city", "items[0].n", "price", "__offset")
        assert tuple(found.first()) == (datetime(2026, 1, 1, 10, tzinfo=UTC).timestamp(), "Oslo", 2, 1.5, 1)
        assert orders.where("id = 1").selectExpr("string(mixed)").first()[0] == '{"a":1}'
        producer.send("orders", '{"id": 30}', partition=0).result(30)
        assert orders.count() == 31

        chosen = load(spark, address, schema="id int, __partition int", subscribe="orders", VALUEFORMAT="json")
        assert tuple(chosen.where("id = 5").first()) == (5, 2)
        assert str(load(spark, address, subscribe="avro", valueFormat="avro").first().day) == "2026-01-02"
        with pytest.raises(SourceError, match="did you mean subscribe"):
            load(spark, address, subscribed="orders")


def main() -> None:
    spark = SparkSession.builder.master("local[2]").config("spark.ui.enabled", "false").getOrCreate()
    assert spark.version.startswith("3.5")
    check_load(spark)
