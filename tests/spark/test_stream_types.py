"""The types of a stream only change when its user changes them."""

from __future__ import annotations

import datetime as dt
import json
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from pyspark.errors import StreamingQueryException
from pyspark.sql import SparkSession
from pyspark_headwater.checkpoints import Checkpoint
from pyspark_headwater.errors import OptionError, SourceError
from support.distance import SMALL_BATCHES
from support.spark.streams import Stream, options_in
from support.spark.without_jvm import Query

JSON = {"valueFormat": "json", "startingOffsets": "earliest"}
INFERRED = JSON | {"schemaInference": "true"}


def send(bootstrap: Any, topic: str, *values: Any, key: Any = None) -> None:
    with headwater.Producer(bootstrap) as producer:
        for value in values:
            producer.produce(topic, value, key=key, partition=0)


def error_of(query: Query, kind: type[SourceError] = SourceError) -> str:
    with pytest.raises(kind) as error:
        query.run()
    return str(error.value)


@pytest.mark.parametrize(
    ("value", "options"),
    [
        ({"n": 1, "a b": [0.5], 'o"': {"at": dt.datetime(2026, 1, 1), "day": dt.date(2026, 1, 1), "no": None}}, {}),
        ({"at": 1_700_000_000_000, "n": 1}, {"valueSchema": "at timestamp[ms], ...", "timeZone": "UTC"}),
        ([{"id": 1}], {}),
        ({"n": 1}, {"valueSchema": "n long", "keyFormat": "json"}),
        ({"n": 1}, {"valueFormat": "auto", "keyFormat": "json"}),
    ],
)
def test_plain_json_needs_types_and_the_error_has_them(
    bootstrap: str, topic: str, value: Any, options: dict[str, str]
) -> None:
    send(bootstrap, topic, value, key={"id": 7})
    options = JSON | {"subscribe": topic} | options
    error = error_of(Query(bootstrap, **options), OptionError)
    pasted = options_in(error)
    assert pasted.pop("schemaInference") == "true"

    inferred = Query(bootstrap, **options, schemaInference="true", includeColumns="__key")
    given = Query(bootstrap, **options | pasted)
    assert given.schema == inferred.schema
    assert given.run() == inferred.run() != []


def test_a_value_that_does_not_fit_stops_the_stream_and_its_restart(bootstrap: str, topic: str) -> None:
    send(bootstrap, topic, {"id": 1, "price": 20})
    query = Query(bootstrap, subscribe=topic, **INFERRED)
    assert query.run() == [{"id": 1, "price": 20, "__tombstone": False}]
    finished = query.end
    send(bootstrap, topic, {"id": 2, "price": 19.5})

    running = error_of(query)
    assert f"a value in {topic}-0 from offset 1 to 2 would change the type of `price` from bigint to double" in running
    assert "The sink and the state keep the old type" in running
    assert options_in(running) == {"valueSchema": "id long, price double"}

    restarted = Query(bootstrap, subscribe=topic, **INFERRED).after(finished)
    assert options_in(error_of(restarted)) == options_in(running)
    with pytest.raises(SourceError, match="this restart would change the type of `price`"):
        restarted.planner.partitions(finished, query.end)

    for schema in ("id long, price double", "price double, ..."):
        changed = Query(bootstrap, subscribe=topic, valueSchema=schema, **INFERRED).after(finished)
        assert changed.run() == [{"id": 2, "price": 19.5, "__tombstone": False}]


def test_a_bad_record_at_load_hides_no_later_value(bootstrap: str, topic: str) -> None:
    send(bootstrap, topic, {"price": 20}, {"price": 21}, "no object", None)
    query = Query(bootstrap, subscribe=topic, **INFERRED)
    keeping = Query(bootstrap, subscribe=topic, badRows="column", **INFERRED)
    assert [row["price"] for row in query.run()] == [20, 21, None, None]
    send(bootstrap, topic, {"price": 19.5})
    pasted = options_in(error_of(query))
    assert pasted == {"valueSchema": "price double", "badRows": "column"}
    assert Query(bootstrap, subscribe=topic, **JSON, **pasted).schema.names == query.schema.names
    assert keeping.run()[-1]["__value_raw"] == b'{"price":19.5}'


def test_a_later_record_that_no_type_holds_is_a_bad_record(bootstrap: str, topic: str) -> None:
    send(bootstrap, topic, {"price": 20})
    query = Query(bootstrap, subscribe=topic, **INFERRED)
    send(bootstrap, topic, "no object")
    assert "`badRows=column`" in error_of(query)


def test_a_value_that_does_not_fit_a_given_type_gets_the_same_advice(bootstrap: str, topic: str) -> None:
    send(bootstrap, topic, {"price": 20}, {"price": 19.5})
    error = error_of(Query(bootstrap, subscribe=topic, valueSchema="price long", **JSON))
    assert "expected long, got 19.5" in error
    assert "change the schema. The sink and the state keep the old type" in error


def test_the_order_of_inferred_fields_does_not_depend_on_the_records(bootstrap: str, topic: str) -> None:
    route = {"to": "JFK", "from": "LAX"}
    send(bootstrap, topic, {"route": route, "legs": [route]}, key=route)
    query = Query(bootstrap, subscribe=topic, keyFormat="json", **INFERRED)
    struct = "struct<from:string,to:string>"
    assert (
        query.schema.simpleString() == f"struct<legs:array<{struct}>,route:{struct},__tombstone:boolean,__key:{struct}>"
    )
    assert query.run() == [{"legs": [route], "route": route, "__tombstone": False, "__key": route}]


def test_a_registered_json_schema_needs_no_option() -> None:
    schema = Schema(json.dumps({"type": "object", "properties": {"n": {"type": "integer"}}}), "JSON")
    with headwater.Broker() as broker, SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        send(broker, "t", registry.register_schema("t-value", schema).to_bytes(5, "big") + b'{"n": 1}')
        query = Query(str(broker.bootstrap_servers), subscribe="t", **JSON | {"valueFormat": "json-schema"})
        assert query.run() == [{"n": 1}]


@pytest.mark.parametrize(
    ("first", "later", "change"),
    [
        ({"a": [{"b c": 1}]}, {"a": [{"b c": 0.5}]}, "`a[].b c` from bigint to double"),
        ({"a": 0.5}, {"a": 1}, "`a` from double to bigint"),
        ({"a": None}, {"a": 1}, "`a` from string to bigint"),
        ({"a": {"b": 1}}, {"a": [1]}, "`a` from struct to array"),
    ],
)
def test_a_restart_remembers_types_whose_records_are_gone(
    *, bootstrap: str, topic: str, admin: headwater.Admin, first: Any, later: Any, change: str
) -> None:
    checkpoint = None
    for offset, value in enumerate([first, {"other": 1}]):
        admin.delete_records({(topic, 0): offset})
        send(bootstrap, topic, value)
        query = Query(bootstrap, subscribe=topic, **INFERRED).after(checkpoint)
        assert len(query.run()) == 1
        checkpoint = query.end
    send(bootstrap, topic, later)
    assert change in error_of(Query(bootstrap, subscribe=topic, **INFERRED).after(checkpoint))


def test_naming_one_type_does_not_free_the_others(bootstrap: str, topic: str) -> None:
    send(bootstrap, topic, {"a": 1, "b": 1}, key={"id": 1})
    options = {"subscribe": topic, "keyFormat": "json", **INFERRED}
    query = Query(bootstrap, **options)
    query.run()
    send(bootstrap, topic, {"a": 0.5, "b": 0.5}, key={"id": 0.5})
    error = error_of(Query(bootstrap, valueSchema="a double, ...", **options).after(query.end))
    assert "type of `b` from bigint to double, `__key.id` from bigint to double\n" in error
    assert options_in(error) == {"valueSchema": "a double, b double", "keySchema": "struct<id: double>"}


def test_the_types_of_a_registry_need_no_option_and_do_not_change(bootstrap: str, topic: str) -> None:
    def send_avro(**columns: pa.Array) -> None:
        with headwater.Producer(bootstrap) as producer:
            producer.send_arrow(topic, pa.table(columns), value_format="avro")

    options = {"subscribe": topic, "valueFormat": "avro", "startingOffsets": "earliest"}
    send_avro(n=pa.array([1], pa.int32()))
    first = Query(bootstrap, **options)
    first.run()
    send_avro(n=pa.array([2], pa.int32()), note=pa.array(["new"]))
    second = Query(bootstrap, **options).after(first.end)
    assert second.run() == [{"n": 2, "note": "new"}]
    finished = second.end

    send_avro(n=pa.array([2**40]), note=pa.array(["wide"]))
    for query in (second, Query(bootstrap, **options).after(finished)):
        error = error_of(query)
        assert "`n` from int to bigint" in error
    assert Query(bootstrap, **options, **options_in(error)).after(finished).run()[0]["n"] == 2**40


@pytest.mark.parametrize(
    "options",
    [
        {"valueSchema": "text string"},
        {"valueSchema": "text string", "keyFormat": "string"},
        {"valueFormat": "string"},
        {
            "valueFormat": "avro",
            "valueSchema": '{"type": "record", "name": "R", "fields": [{"name": "n", "type": "long"}]}',
        },
    ],
)
def test_given_types_need_no_pass_over_the_topic(distant: Any, topic: str, options: dict[str, str]) -> None:
    broker, relay = distant
    value = b"\2" if options.get("valueFormat") == "avro" else json.dumps({"text": "x"})
    with headwater.Producer(broker, **SMALL_BATCHES) as producer:
        for _ in range(2000):
            producer.produce(topic, value, key="k" * 10_000)
    relay.reset()
    query = Query(relay.address, subscribe=topic, **{"valueFormat": "json"} | options)
    assert query.run() == []
    assert relay.received_bytes < 2_000_000
    assert not Checkpoint.parse(query.end).types


@pytest.mark.every_spark
def test_the_hint_leads_to_the_right_sum(spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path) -> None:
    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, **INFERRED}
    stream = Stream(spark, tmp_path / "old", options)
    send(bootstrap, topic, {"price": 20})
    stream.run()
    send(bootstrap, topic, {"price": 19.5})
    with pytest.raises(StreamingQueryException, match="a new table and a new checkpoint") as error:
        stream.run()
    assert "Traceback" not in str(error.value)
    assert stream.rows().select("price").collect() == [(20,)]

    stream = Stream(spark, tmp_path / "new", options | options_in(str(error.value)))
    stream.run()
    assert stream.rows().groupBy().sum("price").first() == (39.5,)
