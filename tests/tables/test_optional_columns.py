"""The columns that a table has only on request: raw bytes, tombstones, schema ids and record types."""

import json
import pickle

import headwater
import pyarrow as pa
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

pytestmark = pytest.mark.strict_warnings

OPTIONAL = ["__key_bytes", "__value", "__tombstone", "__schema_id", "__type"]
PAID, REFUNDED = (
    {"type": "record", "name": name, "namespace": "shop", "fields": [{"name": "id", "type": "long"}]}
    for name in ("Paid", "Refunded")
)


@pytest.fixture(scope="module")
def broker():
    with headwater.Broker() as broker:
        yield broker


def frame(broker, subject, schema, kind="AVRO"):
    with SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        text = schema if kind == "PROTOBUF" else json.dumps(schema)
        return registry.register_schema(subject, Schema(text, kind)).to_bytes(5, "big")


def send(broker, topic, *values):
    with headwater.Producer(broker) as producer:
        for value in values:
            producer.produce(topic, value, key=b"7", partition=0)


def scan(broker, topic, **options):
    return pa.table(headwater.scan(topic, broker, **options)).to_pydict()


@pytest.mark.long
def test_records_of_different_types_are_different_rows(broker):
    values = [frame(broker, "paid", PAID) + b"\2", frame(broker, "refunded", REFUNDED) + b"\2", None]
    send(broker, "events", *values)
    rows = {"id": [1, 1, None], "__type": ["shop.Paid", "shop.Refunded", None]}
    assert scan(broker, "events", value_format="avro")["__type"] == rows["__type"]
    assert "__type" not in scan(broker, "events", value_format="avro", end=1)
    schema = pickle.loads(pickle.dumps(headwater.infer_schema("events", broker, value_format="avro")))
    assert schema.record_types == rows["__type"][:2]
    assert scan(broker, "events", value_format="avro", value_schema=schema, columns=["__fields"]) == rows

    rows |= {"__key": [7] * 3, "__key_bytes": [b"7"] * 3, "__value": values, "__tombstone": [False, False, True]}
    rows["__schema_id"] = [value and value[4] for value in values]
    options = {"value_format": "avro", "key_format": "json", "columns": ["__key", "__fields", *OPTIONAL]}
    assert scan(broker, "events", batch_size=2, **options) == rows
    with headwater.Consumer(broker, auto_offset_reset="earliest") as consumer:
        consumer.assign([("events", 0)])
        assert pa.table(consumer.poll_arrow(**options)).to_pydict() == rows


def test_the_type_in_each_format_needs_no_valid_fields(broker):
    messages = 'syntax = "proto3"; package shop; message A {} message B {}'
    types = {
        frame(broker, "union", ["null", PAID, REFUNDED]) + b"\4\2": "shop.Refunded",
        frame(broker, "messages", messages, "PROTOBUF") + b"\2\2": "shop.B",
        frame(broker, "titled", {"type": "object", "title": "Order"}, "JSON") + b"{}": "Order",
        b'{"schema": {"type": "struct", "name": "a.Value", "fields": []}, "payload": {}}': "a.Value",
        b"{}": None,
        b"\0\0\0\1\0unknown": None,
    }
    send(broker, "formats", *types)
    rows = scan(broker, "formats", bad_rows="column", columns=["__type", "__schema_id"])
    assert (rows["__type"], rows["__schema_id"][3:]) == (list(types.values()), [None, None, 256])


def test_a_field_with_the_name_of_an_optional_column_is_renamed(broker):
    send(broker, "names", b'{"__tombstone": "x"}', b"{}", None)
    flags = {"__tombstone": [False, False, True]}
    rows = scan(broker, "names", value_format="json", columns=["__fields", *flags])
    assert rows == flags | {"__tombstone_": ["x", None, None]}
    assert scan(broker, "names", value_format="bytes", columns=list(flags)) == flags
    with pytest.raises(ValueError, match="`__type` needs decoded values"):
        scan(broker, "names", value_format="bytes", columns=["__type"])


def test_a_poll_rejects_the_options_that_only_scans_have(broker: headwater.Broker) -> None:
    with headwater.Consumer(broker) as consumer:
        with pytest.raises(headwater.errors.MisuseError, match="unknown option `start`\nhint: it only applies to"):
            consumer.poll_arrow(0, start=5)
        with pytest.raises(headwater.errors.MisuseError, match="did you mean `max_records`"):
            consumer.poll_arrow(0, max_record=5)
