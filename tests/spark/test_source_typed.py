"""`valueFormat=json`: typed columns with fields from an option, from a schema, or inferred."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from operator import itemgetter
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from pyspark.errors import AnalysisException, PythonException, StreamingQueryException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql.streaming.readwriter import DataStreamReader
from pyspark.sql.types import StructType
from pyspark_headwater.conversion import convert
from pyspark_headwater.errors import with_options
from support.spark.streams import Stream

Read = Callable[..., DataFrame]
VALUES = [
    {"carrier": f"c{number % 3}", "delay": number, "offset": -number, "tags": ["a"] * (number % 2)}
    for number in range(9)
]


@pytest.fixture
def read(spark: SparkSession, bootstrap: str, topic: str) -> Read:
    def read(schema: str | StructType | None = None, **options: str) -> DataFrame:
        reader = spark.read.format("headwater").option("kafka.bootstrap.servers", bootstrap).option("subscribe", topic)
        if schema is not None:
            reader = reader.schema(schema)
        return reader.options(valueFormat="json", **options).load()

    return read


@pytest.fixture(autouse=True)
def values(bootstrap: str, topic: str) -> None:
    produce(bootstrap, topic, [json.dumps(value) for value in VALUES])


def produce(bootstrap: str, topic: str, values: list[Any]) -> None:
    with headwater.Producer(bootstrap) as producer:
        for value in values:
            producer.produce(topic, value, key="k", partition=1)


@pytest.mark.every_spark
def test_a_schema_names_the_columns(read: Read) -> None:
    frame = read("__offset long, carrier string, delay int, offset long, tags array<string>")
    expected = [
        (number, value["carrier"], value["delay"], value["offset"], value["tags"])
        for number, value in enumerate(VALUES)
    ]
    assert [tuple(row) for row in frame.orderBy("__offset").collect()] == expected


def test_an_option_names_the_fields(read: Read) -> None:
    included = {"includeColumns": "__key", "includeMetadata": "true"}
    frame = read(valueSchema="carrier string, delay long, offset long, timestampType string", **included)
    assert frame.columns == [
        *("carrier", "delay", "offset", "timestampType", "__tombstone", "__key"),
        *("__topic", "__partition", "__offset", "__timestamp", "__timestampType"),
    ]
    row = frame.where("__offset = 4").collect()[0]
    assert (bytes(row["__key"]), row.carrier, row.delay, row.offset, row["__timestampType"]) == (b"k", "c1", 4, -4, 0)


def test_fields_are_inferred(read: Read) -> None:
    frame = read(includeHeaders="true")
    typed = "struct<carrier:string,delay:bigint,offset:bigint,tags:array<string>>"
    assert frame.drop("__key", "__headers").schema.simpleString() == typed
    assert frame.selectExpr("sum(delay)", "sum(size(tags))").collect()[0][:] == (36, 4)


@pytest.mark.every_spark
def test_fields_that_differ_from_columns_only_in_case(read: Read, bootstrap: str, topic: str, tmp_path: Path) -> None:
    value = {"Timestamp": "noon", "Partition": "sda7", "TimestampType": "x", "id": 1, "ID": 2, "leg": {"a": 3, "A": 4}}
    produce(bootstrap, topic, [json.dumps(value)])
    frame = read(includeMetadata="true").where("__offset = 9")
    names = ["Timestamp", "Partition", "TimestampType", "id_1", "ID_2", "leg"]
    frame.select("__partition", "__timestamp", "__timestamptype", *names).write.parquet(str(tmp_path / "out"))
    row = frame.sparkSession.read.parquet(str(tmp_path / "out")).collect()[0]
    assert (row["__partition"], row["__timestamptype"]) == (1, 0)
    assert [row[name] for name in names] == ["noon", "sda7", "x", 1, 2, (3, 4)]
    assert frame.select("leg.a_1", "leg.A_2").collect() == [(3, 4)]
    with pytest.raises(AnalysisException, match="ID_2"):
        frame.select("ID").collect()
    # In the user's schema, only the names of the record's columns are case-insensitive.
    row = read("__Offset long, Partition string, ID int").where("__offset = 9").collect()[0]
    assert tuple(row) == (9, "sda7", 2)


@pytest.mark.every_spark
def test_an_inferred_schema_can_be_reused(read: Read, bootstrap: str, topic: str) -> None:
    value = {"id": 1, "ID": 2, "topic": "b", "__topic": "a", "leg": [{"a": 3, "A": 4}]}
    produce(bootstrap, topic, [json.dumps(value)])
    frame = read(includeMetadata="true")
    again = read(frame.schema).where("__offset = 9")
    assert again.schema == frame.schema
    row = again.selectExpr("id_1", "ID_2", "topic", "__topic_", "leg[0].a_1", "leg[0].A_2").collect()
    assert tuple(row[0]) == (1, 2, "b", "a", 3, 4)


def test_times_and_maps_are_inferred(read: Read, bootstrap: str, topic: str) -> None:
    times = {"day": "2024-05-01", "at": "2024-05-01T09:00Z", "local": "2024-05-01 09:00"}
    times["fine"] = "2024-05-01T09:00:00.123456789Z"
    produce(bootstrap, topic, [json.dumps(times | {"cart": {f"sku{n}": n}}) for n in range(20)])
    frame = read().select(*times, "cart")
    kinds = ["date", "timestamp", "timestamp_ntz", "timestamp", "map<string,bigint>"]
    assert [kind for _, kind in frame.dtypes] == kinds
    columns = ["string(day)", "unix_seconds(at)", "hour(local)", "unix_micros(fine)"]
    found = frame.where("cart.sku7 = 7").selectExpr(*columns)
    assert found.collect() == [(times["day"], 1_714_554_000, 9, 1_714_554_000_123_456)]


def test_declared_nanoseconds_are_cut_with_a_warning() -> None:
    column = pa.field("at", pa.timestamp("us", "UTC"))
    with pytest.warns(RuntimeWarning, match="`at` loses its nanoseconds") as caught:
        cut = [convert(pa.array([nanos, None], pa.timestamp("ns", "UTC")), column) for nanos in (5000, 5999)]
    assert (cut, len(caught)) == ([pa.array([5, None], column.type)] * 2, 1)


def test_mixed_values_are_text_as_in_the_json_reader(
    spark: SparkSession, read: Read, bootstrap: str, topic: str
) -> None:
    values = [{"s": x, "p": {"a": x}, "list": [x]} for x in ("http", ["http", "ssl"], {"b": 1}, 5, "80")]
    lines = [json.dumps(value) for value in values]
    produce(bootstrap, topic, [*lines, None])
    ours = read()
    assert ours.where("__tombstone").count() == 1
    columns = ["s", "p.a", "list[0]", "s = 'http'", "get_json_object(p.a, '$.b')"]
    theirs = spark.read.json(spark.sparkContext.parallelize(lines, 1))
    rows = [
        sorted(frame.where("s is not null").selectExpr(*columns).collect(), key=itemgetter(0))
        for frame in (ours, theirs)
    ]
    assert (rows[0], len(rows[0])) == (rows[1], len(values))


def test_chosen_variants(read: Read, bootstrap: str, topic: str) -> None:
    values = [{"v": x, "p": {"a": x}, "list": [x], "cart": {}} for x in ({"b": 1}, 5, "x", None)]
    values += [{"cart": {f"sku{n}": [n] if n % 2 else "x"}} for n in range(300)]
    produce(bootstrap, topic, [json.dumps(value) for value in values])
    schema = "v variant, p struct<a: variant, ...>, list array<variant>, cart map<string, variant>, ..."
    frame = read(valueSchema=schema).select("v", "p", "list", "cart")
    kinds = ["variant", "struct<a:variant>", "array<variant>", "map<string,variant>"]
    assert [kind for _, kind in frame.dtypes] == kinds
    paths = [("v", "$.b"), ("p.a", "$.b"), ("list[0]", "$.b"), ("try_element_at(cart, 'sku7')", "$[0]")]
    sums = [f"sum(variant_get({column}, '{path}', 'int'))" for column, path in paths]
    assert frame.selectExpr(*sums, "count(v)").collect() == [(1, 1, 1, 7, 3)]


@pytest.fixture
def zoned(spark: SparkSession) -> Iterator[Callable[[str], None]]:
    """Sets the session's time zone for one test."""
    before = spark.conf.get("spark.sql.session.timeZone")
    yield lambda zone: spark.conf.set("spark.sql.session.timeZone", zone)
    spark.conf.set("spark.sql.session.timeZone", before)


TIMES = [
    *("2026-01-01T12:00:00", "2026-07-01 12:00:00.123456", "2026-01-01", "1850-01-01T00:00:00"),
    *("2026-01-01T12:00:00Z", "2026-01-01T12:00:00+09:00"),
    # Times that do not exist or exist twice because of daylight saving time, in Berlin and New York.
    *("2026-03-29T02:30:00", "2026-10-25T02:30:00", "2026-03-08T02:30:00", "2026-11-01T01:30:00"),
    *("2026-01-01T12:00", "2026-01-01 12:00:00 UTC"),
]


@pytest.mark.every_spark
def test_times_match_from_json(
    read: Read, spark: SparkSession, bootstrap: str, topic: str, zoned: Callable[[str], None]
) -> None:
    produce(bootstrap, topic, [json.dumps({"at": time, "legs": [{"at": time}]}) for time in TIMES])
    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic}
    schema = "at timestamp, legs array<struct<at: timestamp>>"
    ours = ["unix_micros(at) at", "unix_micros(legs[0].at) inner"]
    for zone in ("Asia/Tokyo", "Europe/Berlin", "America/New_York", "PST", "UTC+3", "-03:00:30"):
        zoned(zone)
        bytes_ = spark.read.format("headwater").options(**options).load().where("offset >= 9").orderBy("offset")
        theirs = bytes_.selectExpr(f"from_json(cast(value as string), '{schema}') v").select("v.*").selectExpr(*ours)
        expected = theirs.collect()
        assert None not in [row.at for row in expected]
        for frame in (read(f"{schema}, __offset long"), read(valueSchema=schema, includeColumns="__offset")):
            assert frame.where("__offset >= 9").orderBy("__offset").selectExpr(*ours).collect() == expected, zone


@pytest.mark.every_spark
def test_an_rdd_never_guesses_the_time_zone(
    read: Read, bootstrap: str, topic: str, zoned: Callable[[str], None]
) -> None:
    produce(bootstrap, topic, ['{"local": [{"at": "2026-07-01T12:00:00"}], "utc": "2026-07-01T03:00:00Z", "x": NaN}'])
    zoned("Asia/Tokyo")
    local = "local array<map<string, timestamp>>"
    noon = [("2026-07-01 12:00:00",)]
    frame = read(f"{local}, __value_error string").selectExpr("string(local[0].at)").dropna()
    assert frame.collect() == noon
    with pytest.raises(PythonException, match=r'has a time without a zone.*\nhint: add `.option\("timeZone"'):
        frame.rdd.collect()
    assert read(local, timeZone="JST").selectExpr("string(local[0].at)").dropna().rdd.collect() == noon
    assert read("utc timestamp, x double").selectExpr("string(utc)").dropna().rdd.collect() == noon


def test_timestamp_ntz_keeps_local_times(read: Read, bootstrap: str, topic: str, zoned: Callable[[str], None]) -> None:
    produce(bootstrap, topic, [json.dumps({"at": time}) for time in TIMES])
    zoned("Asia/Tokyo")
    for frame in (
        read("__offset long, at timestamp_ntz, __value_error string", badRows="column"),
        read(valueSchema="at timestamp_ntz", badRows="column", includeColumns="__offset"),
    ):
        rows = (
            frame.where("__offset >= 9")
            .orderBy("__offset")
            .selectExpr("cast(at as string) at", "__value_error")
            .collect()
        )
        assert rows[0].at == "2026-01-01 12:00:00"
        assert rows[6].at == "2026-03-29 02:30:00"
        # As in `from_json`.
        assert [row.at for row in rows[4:6]] == [None, None]
        assert all("timestamp_ntz" in row["__value_error"] for row in rows[4:6])


@pytest.mark.every_spark
def test_every_simple_type_of_spark(spark: SparkSession, read: Read, bootstrap: str, topic: str) -> None:
    types = {
        "b": "boolean",
        "i": "int",
        "l": "bigint",
        "d": "double",
        "s": "string",
        "t": "timestamp",
        "day": "date",
        "m": "decimal(10,2)",
        "inner": "struct<a:int,b:array<double>>",
    }
    value = (
        '{"b":true,"i":1,"l":9007199254740993,"d":0.5,"s":"é","t":"2024-02-29T12:00:00Z","day":"2024-02-29","m":12.34,'
    )
    produce(bootstrap, topic, [value + '"inner":{"a":1,"b":[1.5,null]}}', None])
    schema = ", ".join(f"{name} {kind}" for name, kind in types.items())
    frame = read(f"{schema}, __offset long, __tombstone boolean").where("__offset >= 9").orderBy("__offset")
    assert [field.dataType.simpleString() for field in frame.schema][:-2] == list(types.values())
    full, tombstone = frame.selectExpr("cast(t as string) at", "*").collect()
    assert full.at == "2024-02-29 12:00:00"
    assert (full.b, full.i, full.l, full.d, full.s, str(full.day), str(full.m)) == (
        *(True, 1, 9007199254740993, 0.5, "é", "2024-02-29", "12.34"),
    )
    assert (full.inner.a, full.inner.b) == (1, [1.5, None])
    assert [tombstone[name] for name in types] == [None] * len(types)


@pytest.mark.every_spark
def test_bad_rows_fail_or_are_reported_in_a_column(read: Read, bootstrap: str, topic: str) -> None:
    produce(bootstrap, topic, ["not json", '{"delay": "late"}'])
    with pytest.raises(PythonException) as error:
        read("delay long").collect()
    assert f"{topic}-1" in str(error.value)
    assert "offset 9" in str(error.value)
    assert "Traceback" not in str(error.value)
    assert "\nhint: `badRows=column` keeps" in str(error.value)
    rows = (
        read("__offset long, delay long, __value_error string", badRows="column")
        .where("__offset >= 8")
        .orderBy("__offset")
        .collect()
    )
    assert [(row["__offset"], row.delay) for row in rows] == [(8, 8), (9, None), (10, None)]
    assert rows[0]["__value_error"] is None
    assert all(row["__value_error"] for row in rows[1:])


def test_unusual_values_match_from_json(spark: SparkSession, read: Read, bootstrap: str, topic: str) -> None:
    odd = [
        '{"d": 1e400, "l": -0}',
        '{"d": NaN, "s": {"x": NaN}}',
        '{"d": -Infinity, "l": Infinity, "s": "kept"}',
        '{"l": 18446744073709551615, "m": 18446744073709551615}',
        '{"a": [1, "x"], "inner": {"a": "x", "b": 2}}',
        '{"l": 1.5, "unknown": [1e999]}',
        '{"l": 1, "s": "cut',
    ]
    produce(bootstrap, topic, odd)
    schema = "l long, d double, s string, a array<int>, inner struct<a: int, b: int>, m decimal(20, 0)"
    ours = (
        read(f"__offset long, {schema}, __value_error string", badRows="column")
        .where("__offset >= 9")
        .orderBy("__offset")
    )
    rows = ours.drop("__offset", "__value_error").collect()
    # from_json turns a number that is too large into infinity. We report it as a bad value, and read `NaN` as null.
    nulls = [(text.replace("1e400", "null").replace("NaN", "null"),) for text in odd]
    texts = spark.createDataFrame(nulls, "value string")
    assert repr(rows) == repr(texts.selectExpr(f"from_json(value, '{schema}') v").select("v.*").collect())
    assert [row["__value_error"] is None for row in ours.collect()] == [False, True, False, False, False, False, False]


def test_large_integers_are_inferred_as_by_spark(read: Read, bootstrap: str, topic: str) -> None:
    produce(bootstrap, topic, ['{"large": 18446744073709551615}', '{"large": 1}'])
    frame = read()
    assert frame.schema["large"].dataType.simpleString() == "decimal(20,0)"
    assert frame.selectExpr("cast(max(large) as string)").collect()[0][0] == "18446744073709551615"


@pytest.mark.parametrize(
    ("schema", "options", "message"),
    [
        ("__offset string", {}, "column `__offset` of the schema is a record column with the type bigint"),
        ("a long", {"badRows": "column"}, "add `__value_error string, __value_raw binary` to the schema"),
        (None, {"valueSchema": "a lung"}, "lung"),
    ],
)
def test_invalid_schemas(read: Read, schema: str | None, options: dict[str, str], message: str) -> None:
    with pytest.raises(AnalysisException, match=message):
        read(schema, **options).collect()


def test_a_schema_needs_the_format(spark: SparkSession, bootstrap: str, topic: str) -> None:
    reader = spark.read.format("headwater").option("kafka.bootstrap.servers", bootstrap).option("subscribe", topic)
    with pytest.raises(AnalysisException, match="a schema can only be given with the option valueFormat=json"):
        reader.schema("a long").load().collect()


@pytest.mark.every_spark
def test_a_stream_of_typed_columns(
    spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path, zoned: Callable[[str], None]
) -> None:
    class Typed(Stream):
        def source(self, **options: str) -> DataFrame:
            schema = "carrier string, delay long, at timestamp"
            reader: DataStreamReader = self.spark.readStream.format("headwater").schema(schema)
            return reader.options(**self.options, **options).load()

    zoned("Asia/Tokyo")
    produce(bootstrap, topic, ['{"carrier": "z", "at": "2026-01-01T12:00:00"}'])

    options = {
        "kafka.bootstrap.servers": bootstrap,
        "subscribe": topic,
        "startingOffsets": "earliest",
        "valueFormat": "json",
    }
    stream = Typed(spark, tmp_path, options)
    stream.run()
    *rows, last = sorted(
        tuple(row) for row in stream.rows().selectExpr("carrier", "delay", "unix_seconds(at)").collect()
    )
    assert rows == sorted((value["carrier"], value["delay"], None) for value in VALUES)
    assert last == ("z", None, 1_767_236_400)


@pytest.mark.every_spark
def test_inference_matches_read_json(spark: SparkSession, read: Read, bootstrap: str, topic: str) -> None:
    late = [{"amount": 20, "score": None}] * 1_100 + [{"amount": 20.5, "score": 2, "coupon": "A"}, {"score": 10}]
    texts = [json.dumps(value) for value in late]
    produce(bootstrap, topic, [*texts, "42"])
    totals = ["sum(amount)", "max(score)", "max(coupon)"]
    frame = read()
    theirs = spark.read.json(spark.sparkContext.parallelize(texts, 1))
    assert frame.selectExpr(*totals, "max(string(__value_raw))").first() == (*theirs.selectExpr(*totals).first(), "42")


@pytest.mark.every_spark
def test_a_stream_continues_after_a_new_field_and_reports_another_type(
    spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path
) -> None:
    class Inferring(Stream):
        def source(self, **options: str) -> DataFrame:
            frame = self.spark.readStream.format("headwater").options(**self.options, **options).load()
            produce(bootstrap, topic, ['{"delay": 99, "new": 1}', '{"delay": "late"}'][: 2 if options else 1])
            return frame

    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "startingOffsets": "earliest"}
    stream = Inferring(spark, tmp_path, options | {"valueFormat": "json", "schemaInference": "true"})
    stream.run()
    assert stream.rows().where("delay = 99").count() == 1
    with pytest.raises(StreamingQueryException, match="would change the type of `delay` from bigint to string"):
        stream.run(valueSample="9")
    stream.run(badRows="column", valueSample="9")
    kept = stream.rows().where("__value_error is not null").selectExpr("string(__value_raw)").collect()
    # Spark 4.0 only repeats the failed batch; later versions also read the record of the second run.
    assert min(row[0] for row in kept) == '{"delay": "late"}'


def test_the_option_declares_units_and_encodings(read: Read, bootstrap: str, topic: str) -> None:
    produce(bootstrap, topic, ['{"at": 1767323045678, "born": [-1000], "day": 20487, "price": "BNI="}'])
    schema = "at timestamp, born array<timestamp[ms, UTC]>, day date, price decimal(10, 2)[base64]"
    frame = read(valueSchema=schema, includeColumns="__offset").where("__offset = 9")
    found = frame.selectExpr("unix_millis(at)", "unix_millis(born[0])", "string(day)", "string(price)").first()
    assert found == (1767323045678, -1000, "2026-02-03", "12.34")


@pytest.mark.parametrize(
    ("texts", "options", "expected"),
    [
        (["a;b", "x;1"], {"valueFormat": "csv", "valueSchema": "a string, b long", "csvDelimiter": ";"}, [("x", 1)]),
        (['[{"a": 1}]', "[]"], {"valueFormat": "auto"}, [([(1,)],), ([],)]),
        (["21.5"], {"valueFormat": "json", "valueSchema": "value double"}, [(21.5,)]),
        ([json.dumps('{"a": "9", "b": NaN}')], {"valueFormat": "json", "valueSchema": "a int, b float"}, [(9, None)]),
    ],
)
def test_values_that_are_not_typed_objects(
    spark: SparkSession, bootstrap: str, topic: str, *, texts: list[str], options: dict[str, str], expected: list[Any]
) -> None:
    with headwater.Producer(bootstrap) as producer:
        producer.produce_many(f"{topic}-other", texts)
    reader = spark.read.format("headwater").option("kafka.bootstrap.servers", bootstrap)
    frame = reader.options(subscribe=f"{topic}-other", **options).load()
    assert frame.select([name for name in frame.columns if not name.startswith("__")]).collect() == expected


def test_hints_name_the_options_of_spark(read: Read) -> None:
    with pytest.raises(PythonException, match="hint: choose another type in `valueSchema`"):
        read(valueSchema="carrier long").collect()


def test_warnings_name_the_options_of_spark() -> None:
    text = 'value_schema lacks `columns`; add `__value` to `columns`, drop `key_format`, or set `value_format="csv"`'
    assert with_options(text) == (
        "valueSchema lacks `columns`; add `__value` to `includeColumns`, drop `keyFormat`, or set `valueFormat=csv`"
    )
