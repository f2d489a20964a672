"""Columns of keys and values with registered schemas: changes under a query, several topics, several record types."""

from __future__ import annotations

import datetime as dt
import io
import json
import struct
from collections.abc import Iterator
from typing import Any

import fastavro
import headwater
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from pyspark.sql.types import StructType
from pyspark_headwater.errors import OptionError, SourceError
from support.spark.without_jvm import Frame, source


class Shop:
    """A broker with Avro records."""

    def __init__(self, broker: headwater.Broker) -> None:
        self.broker = broker
        self.bootstrap = str(broker.bootstrap_servers)

    def avro(self, subject: str, name: str = "Row", **row: int) -> bytes:
        fields = [{"name": field, "type": ["null", "long"], "default": None} for field in row]
        schema = {"type": "record", "name": name, "namespace": "shop", "fields": fields}
        with SchemaRegistryClient({"url": self.broker.schema_registry_url}) as registry:
            number = registry.register_schema(subject, Schema(json.dumps(schema), "AVRO"))
        fastavro.schemaless_writer(body := io.BytesIO(), schema, row)
        return number.to_bytes(5, "big") + body.getvalue()

    def send(self, topic: str, value: bytes | str | None, key: bytes | str | None = None) -> None:
        with headwater.Producer(self.broker) as producer:
            producer.produce(topic, value, key=key, partition=0)

    def load(self, schema: StructType | None = None, **options: Any) -> Frame:
        return Frame(self.bootstrap, schema, **{"subscribe": "a", "valueFormat": "auto"} | options)


@pytest.fixture
def shop() -> Iterator[Shop]:
    with headwater.Broker() as broker:
        yield Shop(broker)


@pytest.mark.parametrize("key_format", ["avro", "json"])
@pytest.mark.parametrize("options", [{}, {"valueSchema": "n long"}])
def test_a_key_gains_a_field(shop: Shop, key_format: str, options: dict[str, str]) -> None:
    def send(**key: int) -> None:
        shop.send("a", '{"n": 1}', shop.avro("a-key", **key) if key_format == "avro" else json.dumps(key))

    send(id=1)
    strict, lenient = (shop.load(keyFormat=key_format, **options, **more) for more in ({}, {"badRows": "column"}))
    send(id=1, tenant=2)
    with pytest.raises(SourceError, match=r"tenant.*\nhint: .*`badRows=column`"):
        strict.rows("__key")
    assert ["tenant" in (error or "") for (error,) in lenient.rows("__key_error")] == [False, True]
    keys = shop.load(keyFormat=key_format, **options).rows("__key")
    assert keys == [({"id": 1, "tenant": None},), ({"id": 1, "tenant": 2},)]


@pytest.mark.parametrize(
    ("name", "code", "number"), [("int", ">i", -7), ("long", ">q", 2**62 + 1), ("double", ">d", 0.1)]
)
def test_numbers_of_kafkas_serializers(shop: Shop, name: str, code: str, number: float) -> None:
    shop.send("a", struct.pack(code, number), struct.pack(code, number))
    assert shop.load(keyFormat=name, valueFormat=name).rows("__key", "value") == [(number, number)]


def test_columns_do_not_depend_on_the_retained_records(shop: Shop) -> None:
    shop.send("a", shop.avro("a-value", x=1, y=2), shop.avro("a-key", id=1))
    shop.send("a", shop.avro("a-value", z=3, y=2), shop.avro("a-key", id=2))
    formats = {"keyFormat": "avro", "valueFormat": "avro"}
    schema = shop.load(**formats).schema
    assert schema.names == ["x", "y", "z", "__tombstone", "__key"]
    for offset in (1, 2):
        with headwater.Admin(shop.broker) as admin:
            admin.delete_records({("a", 0): offset})
        restarted = source(shop.bootstrap, subscribe="a", **formats)
        assert restarted.schema() == schema
        assert restarted.streamReader(schema).initialOffset()


def test_several_topics(shop: Shop) -> None:
    shop.send("a", '{"n": 1}', shop.avro("a-key", id=1))
    shop.send("b", '{"n": 2, "m": 3}', shop.avro("b-key", id=2, tenant=7))
    both = {"subscribe": "a,b", "keyFormat": "avro"}
    keys = [{"id": 1, "tenant": None}, {"id": 2, "tenant": 7}]
    assert shop.load(**both, valueSchema="n long").rows("__key", "n") == [(keys[0], 1), (keys[1], 2)]
    assert shop.load(**both).rows("__key", "m") == [(keys[0], None), (keys[1], 3)]
    for chosen in ("id long", "struct<id: long>"):
        assert shop.load(**both, keySchema=chosen).rows("__key") == [({"id": 1},), ({"id": 2},)]


def test_the_advice_for_a_pattern_without_topics_works(shop: Shop) -> None:
    options = {"subscribePattern": "^later", "valueFormat": "json", "keyFormat": "json"}
    for name, types in (("valueSchema", "n long"), ("keySchema", "long")):
        with pytest.raises(OptionError, match=f"hint: .* {name}"):
            Frame(shop.bootstrap, **options)
        options[name] = types
    frame = Frame(shop.bootstrap, **options)
    shop.send("later", '{"n": 1}', "7")
    assert frame.rows("__key", "n") == [(7, 1)]


def test_record_types_and_optional_columns(shop: Shop) -> None:
    paid, refunded = (shop.avro(f"shop.{name}", name, id=1) for name in ("Paid", "Refunded"))
    shop.send("a", paid, "k")
    early = shop.load()
    prepared = shop.load(includeColumns="__type")
    assert early.rows("id") == [(1,)]
    shop.send("a", refunded)
    shop.send("a", None)
    with pytest.raises(SourceError, match=r"`shop.Refunded`.*\nhint: .*includeColumns=__type"):
        early.rows("id")
    chosen = StructType().add("id", "long").add("__type", "string").add("__tombstone", "boolean")
    for frame in (prepared, shop.load(), shop.load(chosen), shop.load(valueSchema="id long", includeColumns="__type")):
        assert frame.rows("id", "__type") == [(1, "shop.Paid"), (1, "shop.Refunded"), (None, None)]
    names = ["__key_bytes", "__value", "__tombstone", "__schema_id"]
    frame = shop.load(includeColumns=", ".join(names))
    expected = [(b"k", paid, False, 1), (None, refunded, False, 2), (None, None, True, None)]
    assert frame.rows(*names) == expected
    assert shop.load(StructType([frame.schema[name] for name in names])).rows(*names) == expected


@pytest.mark.parametrize(
    "chosen", [{"valueSchema": "id long"}, {"schema": StructType().add("id", "long").add("__tombstone", "boolean")}]
)
def test_record_types_are_compared_across_tasks(shop: Shop, capsys: pytest.CaptureFixture[str], chosen: Any) -> None:
    shop.send("a", None)
    shop.send("a", shop.avro("shop.Paid", "Paid", id=1))
    assert shop.load(**chosen).rows("id") == [(None,), (1,)]
    assert "WARN" not in capsys.readouterr().err
    shop.send("a", shop.avro("shop.Refunded", "Refunded", id=1))
    frame = shop.load(**chosen, maxRecordsPerPartition="1")
    frame.tasks = frame.tasks[-1:] * 2
    assert frame.rows("id") == [(1,), (1,)]
    assert capsys.readouterr().err.count("the types `shop.Paid` and `shop.Refunded`") == 1


def test_a_field_with_the_name_of_an_optional_column(shop: Shop) -> None:
    shop.send("a", '{"__type": "own"}')
    frame = shop.load(includeColumns="__type")
    for read in (frame, shop.load(frame.schema)):
        assert read.rows("__type_", "__type") == [("own", None)]


@pytest.mark.parametrize("value_format", ["avro", "json"])
def test_a_new_field_is_reported_once(shop: Shop, capsys: pytest.CaptureFixture[str], value_format: str) -> None:
    def send(**value: int) -> None:
        shop.send("a", shop.avro("a-value", **value) if value_format == "avro" else json.dumps(value))

    send(n=1)
    frame = shop.load()
    send(n=2, coupon=7)
    for _ in range(2):
        assert frame.rows("n") == [(1,), (2,)]
    assert capsys.readouterr().err.count("WARN headwater: the new field `coupon` is left out") == 1
    assert shop.load().rows("coupon") == [(None,), (7,)]


def test_a_partial_schema_reads_its_times_in_the_zone_of_the_query(shop: Shop) -> None:
    shop.send("a", '{"n": 1, "at": "2026-01-01T09:00:00"}')
    frame = shop.load(valueSchema="at timestamp, ...", valueSample="1", timeZone="Asia/Tokyo")
    shop.send("a", '{"n": 2, "new": 3}')
    assert frame.rows("at", "n") == [(dt.datetime(2026, 1, 1, tzinfo=dt.UTC), 1), (None, 2)]
