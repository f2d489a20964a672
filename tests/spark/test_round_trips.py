"""Every type keeps its values through every writer and reader, or is rejected. tests/tables has those without Spark."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyspark.errors import AnalysisException, PythonException
from pyspark.ml.linalg import Vectors
from pyspark.sql import DataFrame, SparkSession, types
from pyspark_headwater.conversion import headwater_field
from pyspark_headwater.errors import OptionError
from support.random_tables import SPARK_TYPES, TYPES, differences, random_table, value_schema
from support.spark.streams import finish

pytestmark = pytest.mark.every_spark

CASES = [
    pytest.param(seed, writer, value_format, marks=[] if (seed, value_format) == (0, quick) else [pytest.mark.slow])
    for seed in range(3)
    for writer, quick in (("spark", "json"), ("send_arrow", "avro"))
    for value_format in ("json", "avro")
]


@pytest.fixture(autouse=True)
def _in_tokyo(spark: SparkSession) -> Iterator[None]:
    """No value may depend on the session's time zone."""
    spark.conf.set("spark.sql.session.timeZone", "Asia/Tokyo")
    yield
    spark.conf.set("spark.sql.session.timeZone", "UTC")


def write_and_read(frame: DataFrame, bootstrap: str, topic: str, value_format: str) -> DataFrame:
    options = {"kafka.bootstrap.servers": bootstrap, "valueFormat": value_format}
    frame.coalesce(1).write.format("headwater").options(**options, topic=topic).mode("append").save()
    return frame.sparkSession.read.format("headwater").options(**options, subscribe=topic).schema(frame.schema).load()


@pytest.mark.parametrize(("seed", "writer", "value_format"), CASES)
def test_random_tables(
    *, spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path, seed: int, writer: str, value_format: Any
) -> None:
    table = random_table(seed, SPARK_TYPES if writer == "spark" else TYPES[value_format])
    read = {}
    if writer == "spark":
        pq.write_table(table, tmp_path / "table.parquet")
        frame = spark.read.parquet(str(tmp_path / "table.parquet"))
        read["its own schema"] = write_and_read(frame, bootstrap, topic, value_format).toArrow()
    else:
        with headwater.Producer(bootstrap) as producer:
            producer.send_arrow(topic, table, value_format=value_format)

    typed = {"value_format": value_format, "value_schema": value_schema(table) if value_format == "json" else None}
    scan = headwater.scan(topic, bootstrap, **typed)
    read["scan"] = pa.table(scan)
    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "startingOffsets": "earliest"}
    options |= {"valueFormat": value_format} | (
        {"valueSchema": str(scan.value_schema)} if value_format == "json" else {}
    )
    read["batch"] = spark.read.format("headwater").options(**options).load().toArrow()
    stream = spark.readStream.format("headwater").options(**options).load()
    finish(stream.writeStream.format("memory").queryName("round_trip").trigger(availableNow=True).start())
    read["stream"] = spark.table("round_trip").toArrow()
    headwater.export(topic, bootstrap, tmp_path / "export", progress=False, **typed)
    read["export"] = spark.read.parquet(str(tmp_path / "export")).toArrow()
    for reader, found in read.items():
        assert differences(table, found) == [], reader


def test_variants_are_json(spark: SparkSession, bootstrap: str, topic: str) -> None:
    texts = ['{"a":1}', '"1"', "1", '[true,null,{"é":"\\n"}]', "1234567890123456789012345678.0123456789"]
    frame = spark.createDataFrame(list(enumerate([*texts, None])), "n int, text string")
    frame = frame.selectExpr("n", "parse_json(text) v").selectExpr(
        "*", "if(n = 1, null, struct(array(v) l, map('k', v) m)) s"
    )
    back = write_and_read(frame, bootstrap, topic, "json")
    values = sorted(pa.table(headwater.scan(topic, bootstrap, value_format="bytes"))["value"].to_pylist())
    assert values[0] == b'{"n":0,"v":{"a":1},"s":{"l":[{"a":1}],"m":{"k":{"a":1}}}}'
    assert [json.loads(value).get("v") for value in values] == [*map(json.loads, texts), None]
    before, after = (sorted(rows.selectExpr("to_json(struct(*))").collect()) for rows in (frame, back))
    assert after == before
    with pytest.raises(AnalysisException, match=r"`v` has the type variant, .* as avro\nhint: .*`to_json`"):
        write_and_read(frame, bootstrap, topic, "avro")


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_fields_keep_their_names(spark: SparkSession, bootstrap: str, topic: str, value_format: str) -> None:
    columns = "'a' sensor, timestamp'2024-03-01' timestamp, 42 offset, 'sports' topic, 21.5D value, 1 key, 9 partition"
    frame = spark.sql(f"select {columns}, 'h' headers, 7 __offset_")
    assert write_and_read(frame, bootstrap, topic, value_format).collect() == frame.collect()


def test_a_variant_as_the_whole_value(spark: SparkSession, bootstrap: str, topic: str) -> None:
    fields = "double('nan') a, X'01' b, timestamp'2026-07-01 12:00:00' c"
    frame = spark.sql(f"select to_variant_object(struct({fields})) __value")
    options = {"kafka.bootstrap.servers": bootstrap, "valueFormat": "json", "topic": topic}
    frame.write.format("headwater").options(**options).mode("append").save()
    values = pa.table(headwater.scan(topic, bootstrap, value_format="bytes"))["value"].to_pylist()
    assert values == [b'{"a":"NaN","b":"AQ==","c":"2026-07-01T03:00:00Z"}']


@pytest.mark.parametrize("value_format", ["json", pytest.param("avro", marks=pytest.mark.slow)])
def test_types_that_arrow_lacks(spark: SparkSession, bootstrap: str, topic: str, value_format: str) -> None:
    columns = ["null nothing", "array(null) nothings", "'a' collate utf8_lcase text", "cast('a' as char(2)) padded"]
    if value_format == "json":
        columns += ["interval '-400 02:03:04.000005' day to second span", "array(interval 1 day) spans"]
    if hasattr(types, "TimeType"):
        spark.conf.set("spark.sql.timeType.enabled", "true")
        columns += ["array(time'23:59:59.999999') times"]
    vectors = [(1, Vectors.dense(1.5, 2)), (2, Vectors.sparse(9, [3], [1]))]
    frame = spark.createDataFrame(vectors, ["n", "vector"]).selectExpr("*", *columns)
    assert sorted(write_and_read(frame, bootstrap, topic, value_format).collect()) == frame.collect()


@pytest.mark.parametrize("value_format", [None, "json", "avro"])
@pytest.mark.parametrize(
    "kind",
    [
        *(types.YearMonthIntervalType(), types.CalendarIntervalType()),
        *(types.MapType(types.LongType(), types.LongType()), types.StructType()),
        types.StructType().add("a", "long").add("a", "long"),
        *(getattr(types, name)(4326) for name in ("GeometryType", "GeographyType") if hasattr(types, name)),
    ],
    ids=str,
)
def test_other_types_are_rejected(kind: types.DataType, value_format: str | None) -> None:
    column = types.StructField("a", types.ArrayType(types.StructType().add("b", kind)))
    with pytest.raises(OptionError, match=r"column `a.element.b` has the type .*\nhint: "):
        headwater_field(column, value_format)


def test_a_missing_field_that_is_not_nullable(spark: SparkSession, bootstrap: str, topic: str) -> None:
    with headwater.Producer(bootstrap) as producer:
        producer.produce(topic, '{"s": {}}')
    with pytest.raises(PythonException, match=r"column `s\.a` is not nullable"):
        write_and_read(spark.sql("select struct(1 a) s"), bootstrap, topic, "json").collect()
