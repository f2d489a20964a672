"""Tables from the records of Confluent's serializers and of Debezium, and Avro for Confluent's deserializer."""

from __future__ import annotations

import datetime as dt
import json
import pickle
from decimal import Decimal
from urllib.parse import urljoin

import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from support import debezium, server
from support.protos import message_class

pytestmark = pytest.mark.strict_warnings

UTC = dt.UTC
PLACE = {"type": "record", "name": "Place", "fields": [{"name": "city", "type": "string"}]}
FIRST = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}
SECOND = FIRST | {"fields": [{"name": "to", "type": ["null", PLACE], "default": None}, {"name": "id", "type": "long"}]}
ORDERS = [{"id": 1, "to": None}, {"id": 2**40, "to": {"city": "Oslo"}}]


@pytest.fixture(scope="module")
def registry(broker):
    with SchemaRegistryClient({"url": broker.schema_registry_url}) as client:
        yield client


def send(broker, topic, value, key=None, **serializers):
    with headwater.Producer(broker, **serializers) as producer:
        producer.produce(topic, value, key=key, partition=0)


def rows(topic, target, columns=("__fields",), **options):
    return pa.table(headwater.scan(topic, target, columns=columns, **options)).to_pylist()


@pytest.fixture
def orders(broker, registry, topic):
    """Two versions of a schema; the second record has its ids in headers."""
    for schema, order, conf in zip(
        [FIRST, SECOND], ORDERS, [{}, {"schema.id.serializer": header_schema_id_serializer}], strict=True
    ):
        keys, values = (AvroSerializer(registry, json.dumps(one), conf=conf) for one in ("string", schema))
        send(broker, topic, order, "k", key_serializer=keys, value_serializer=values)
    return topic


@pytest.mark.long
def test_versions_become_one_table(target, orders):
    assert rows(orders, target, value_format="avro") == ORDERS
    assert rows(orders, target, ["__key", "to.city"], value_format="auto", key_format="avro") == [
        {"__key": "k", "to.city": city} for city in (None, "Oslo")
    ]
    assert rows(orders, target, value_format="avro", value_schema="id string") == [{"id": "1"}, {"id": str(2**40)}]
    with headwater.Consumer(target, [orders]) as consumer:
        polls = [consumer.poll_arrow(max_records=1, value_format="avro", columns=["__fields"]) for _ in ORDERS]
    assert [pa.table(poll).to_pylist() for poll in polls] == [ORDERS[:1], ORDERS[1:]]


def test_a_version_that_inference_has_not_seen_is_bad_if_it_widens_a_type(broker, registry, topic):
    send(broker, topic, ORDERS[0], value_serializer=AvroSerializer(registry, json.dumps(FIRST)))
    schema = pickle.loads(pickle.dumps(headwater.infer_schema(topic, broker, value_format="avro")))
    send(broker, topic, ORDERS[1], value_serializer=AvroSerializer(registry, json.dumps(SECOND)))
    with pytest.raises(pa.ArrowException, match="offset 1 is bad: field `id`: expected int, got long"):
        rows(topic, broker, value_format="avro", value_schema=schema)


def test_a_new_nested_field_of_a_version_is_left_out(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"to": [[{"city": "Oslo"}]]}), value_format="avro")
        producer.flush()
        schema = headwater.infer_schema(topic, broker, value_format="avro")
        producer.send_arrow(topic, pa.table({"to": [[{"zip": 1, "city": "Oslo"}]]}), value_format="avro")
    with pytest.warns(RuntimeWarning, match="the new field `to.zip` is left out"):
        assert rows(topic, broker, value_format="avro", value_schema=schema) == [{"to": [{"city": "Oslo"}]}] * 2


def test_an_export_widens_its_earlier_rows(broker, registry, topic, tmp_path):
    for run, schema in enumerate([FIRST, SECOND]):
        send(broker, topic, ORDERS[run], value_serializer=AvroSerializer(registry, json.dumps(schema)))
        headwater.export(topic, broker, tmp_path, value_format="avro")
    assert pq.read_table(tmp_path, columns=["id", "to"]).to_pylist() == ORDERS


def test_the_registry_of_another_cluster(broker, orders, tmp_path):
    with headwater.Broker(tmp_path / "other") as other:
        with headwater.Producer(other) as producer:
            producer.send_arrow(
                orders,
                headwater.scan(orders, broker, value_format="bytes"),
                value="value",
                headers="headers",
                partition="partition",
            )
        assert rows(orders, other, value_format="avro", schema_registry={"url": broker.schema_registry_url}) == ORDERS
        # An outage must not turn good records into bad rows.
        with pytest.raises(headwater.errors.ConnectionFailedError, match="cannot get schema"):
            rows(
                orders,
                other,
                value_format="avro",
                bad_rows="column",
                schema_registry=f"http://127.0.0.1:{server.free_port()}",
            )


def test_bad_records_affect_only_their_rows(broker, orders):
    send(broker, orders, b"\0\0\1\0\0\2")
    send(broker, orders, None, b"plain")
    with pytest.warns(RuntimeWarning, match="cannot be decoded: 2.*unknown schema id 65536"):
        found = rows(orders, broker, ["__key", "id"], value_format="avro", key_format="avro")
    assert [(row["id"], row["__value_raw"], row["__key_raw"]) for row in found] == [
        (1, None, None),
        (2**40, None, None),
        (None, b"\0\0\1\0\0\2", None),
        (None, None, b"plain"),
    ]
    assert (
        "the format `avro`, not `protobuf`"
        in rows(orders, broker, value_format="protobuf", bad_rows="column")[0]["__value_error"]
    )


def test_protobuf_with_message_indexes(broker, registry, topic, tmp_path):
    proto = 'syntax = "proto3"; message A {} message B { message C { int32 n = 1; string s = 2; } }'
    message = message_class(tmp_path / "b.proto", proto, "B.C")
    for conf in ({}, {"schema.id.serializer": header_schema_id_serializer}):
        send(broker, topic, message(n=-1), value_serializer=ProtobufSerializer(message, registry, conf))
    assert rows(topic, broker, value_format="protobuf") == [{"n": -1, "s": ""}] * 2


def test_json_schema_keeps_undeclared_fields_and_plain_json_gets_a_hint(broker, registry, topic):
    properties = {"n": {"type": "number"}, "day": {"type": "string", "format": "date"}, "absent": {"type": "integer"}}
    serializer = JSONSerializer(json.dumps({"title": "T", "type": "object", "properties": properties}), registry)
    send(broker, topic, {"n": 1, "day": "2024-02-29", "more": True}, value_serializer=serializer)
    assert (
        str(headwater.infer_schema(topic, broker, value_format="auto"))
        == "n double, day date, absent long, more boolean"
    )
    assert rows(topic, broker, ["day"], value_format="json-schema") == [{"day": dt.date(2024, 2, 29)}]
    with pytest.warns(RuntimeWarning, match="begins with the schema id"):
        assert "use the format `auto`" in rows(topic, broker, value_format="json")[0]["__value_error"]


@pytest.mark.parametrize("schemas", [True, False])
@pytest.mark.filterwarnings("ignore:the values of `amount` look like")
@pytest.mark.filterwarnings("ignore:.* looks like Debezium's decimals")
def test_debezium(broker, topic, schemas):
    for event in debezium.recorded(schemas=schemas):
        send(broker, topic, event["value"] and json.dumps(event["value"]), json.dumps(event["key"]))
    found = rows(topic, broker, ["__key.id", "__fields"], envelope="debezium", key_format="json", bad_rows="column")
    for row, event in zip(found, debezium.recorded(schemas=False), strict=True):
        assert row["__key.id"] == event["key"]["id"]
        value = event["value"]
        assert (row["id"], row["__op"], row["__source_ts_ms"]) == (
            (row["__key.id"], value["op"], value["source"]["ts_ms"]) if value else (None,) * 3
        )
        # Row 7 has infinite times.
        assert row["__value_error"] is None or row["id"] == 7
    assert 42 in [row["added"] for row in found]
    if schemas:
        moment = dt.datetime(2024, 2, 29, 13, 14, 15, 123456)
        expected = {
            "price": Decimal("12.34"),
            "amount": Decimal("-1234.56789"),
            "day": moment.date(),
            "clock": moment.time(),
            "moment": moment,
            "moment_ms": moment.replace(microsecond=123000),
            "instant": dt.datetime(2024, 2, 29, 11, 14, 15, 120000, UTC),
            "raw": b"\0\xff\x10",
            "numbers": [1, None, 3],
        }
        assert {name: found[0][name] for name in expected} == expected
        assert rows(topic, broker, ["after.price"], envelope="connect", end=1) == [{"after.price": Decimal("12.34")}]


def test_send_arrow_writes_what_confluent_reads(broker, registry, topic):
    row = {
        "n": -(2**63),
        "x": 0.1,
        "ok": True,
        "s": "ß",
        "b": b"\xff",
        "prices": [Decimal("-1.28"), Decimal("1.28"), None],
        "day": dt.date(1969, 1, 2),
        "at": dt.datetime(2024, 1, 2, 3, 4, 5, 6, UTC),
        "clock": dt.time(1, 2),
        "to": {"inner": {"a": 1}},
        "nothing": None,
    }
    table = pa.Table.from_pylist([row, row, {}]).append_column(
        "m", pa.array([{}, {"a": 1}, None], pa.map_(pa.string(), pa.int8()))
    )[1:]
    with headwater.Producer(broker) as producer:
        producer.send_arrow(
            topic, table.append_column("__partition", [[0, 0]]), partition="__partition", value_format="avro"
        )
        for wrong, reason in [({"n": ["text"]}, f"cannot register.*{topic}-value"), ({"a b": [1]}, "rename `a b`")]:
            with pytest.raises(headwater.errors.MisuseError, match=reason):
                producer.send_arrow(topic, pa.table(wrong), value_format="avro")
    with headwater.Consumer(broker, [topic], value_deserializer=AvroDeserializer(registry)) as consumer:
        assert [next(consumer).value for _ in range(2)] == table.to_pylist(maps_as_pydicts="strict")
    assert rows(topic, broker, value_format="avro") == table.to_pylist()


def test_a_deserializer_gets_the_headers(broker, registry, orders):
    with headwater.Consumer(broker, [orders], value_deserializer=AvroDeserializer(registry)) as consumer:
        assert [next(consumer).value for _ in ORDERS] == [{"id": 1}, ORDERS[1]]


def test_the_command_line(broker, orders, tmp_path):
    options = [orders, "-b", broker.bootstrap_servers, "--value-format", "avro", "--key-format", "auto"]
    printed = server.headwater("consume", *options, "--format", "[%k,%v]\\n").stdout
    assert list(map(json.loads, printed.splitlines())) == [["k", {"id": 1}], ["k", ORDERS[1]]]
    server.headwater("export", *options, "--to", str(tmp_path / "out"))
    assert pq.read_table(tmp_path / "out", columns=["id", "to"]).to_pylist() == ORDERS


def test_a_stopped_broker_has_its_schemas(tmp_path):
    with headwater.Broker(data := tmp_path / "data") as broker, headwater.Producer(broker) as producer:
        producer.send_arrow("t", pa.table({"id": [1]}), value_format="avro")
    server.headwater("export", "t", "--data", str(data), "--to", str(tmp_path / "out"), "--value-format", "avro")
    assert (
        rows("t", data, value_format="avro")
        == pq.read_table(tmp_path / "out", columns=["id"]).to_pylist()
        == [{"id": 1}]
    )


def test_the_rest_api(broker, orders):
    def get(path):
        return requests.get(urljoin(broker.schema_registry_url, f"/api/v1/topics/{orders}/{path}"), timeout=120)

    (record,) = get(f"records?decode=true&search={2**40}").json()["records"]
    assert json.loads(record["decoded"]["value"]) == ORDERS[1]
    assert r"{\"id\":1}" in get("tail?decode=true&start=earliest&limit=1").text
    assert list(map(json.loads, get("records.jsonl?value_format=avro&columns=__fields").text.splitlines())) == ORDERS


def test_a_registry_with_tls_and_login(broker, topic):
    with headwater.Broker(secure=True) as other:
        settings = other.client_settings()
        url = {"url": other.schema_registry_url}
        trust = {"ssl.ca.location": settings["ssl_cafile"]}
        login = {"basic.auth.user.info": f"admin:{settings['sasl_plain_password']}"}
        options = {"value_format": "avro", "schema_registry": url | trust | login}
        with headwater.Producer(broker) as producer:
            producer.send_arrow(topic, pa.table({"id": [1]}), **options)
        assert rows(topic, broker, **options) == [{"id": 1}]
        for wrong, reason in [(url | trust, "needs a valid login"), (url | login, "certificate")]:
            with pytest.raises(headwater.HeadwaterError, match=reason):
                rows(topic, broker, value_format="avro", schema_registry=wrong, bad_rows="column")


def test_a_protobuf_value_is_a_variant(broker, registry, topic, tmp_path):
    proto = 'syntax = "proto3"; import "google/protobuf/struct.proto"; message M { google.protobuf.Value v = 1; }'
    message = message_class(tmp_path / "m.proto", proto, "M")
    for value in ({"string_value": "http"}, {"struct_value": {}}):
        send(broker, topic, message(v=value), value_serializer=ProtobufSerializer(message, registry))
    assert sorted(headwater.scan(topic, broker).to_pandas()["v"], key=str) == ["http", {}]


def test_an_index_that_serializers_disagree_on_is_reported(broker, registry, topic, tmp_path):
    proto = """syntax = "proto3";
        message M { map<string, int32> counts = 1; message A { int32 a = 1; } message B { int32 b = 1; } }"""
    message = message_class(tmp_path / "m.proto", proto, "M.A")
    send(broker, topic, message(a=1), value_serializer=ProtobufSerializer(message, registry))
    with pytest.warns(RuntimeWarning, match="read as `M.A`, but Java's serializer gives `M.B` the same index"):
        assert rows(topic, broker) == [{"a": 1}]


def test_change_events_in_avro(broker, registry, topic):
    def record(name, **types):
        return {"type": "record", "name": name, "fields": [{"name": key, "type": one} for key, one in types.items()]}

    price = {"type": "bytes", "logicalType": "decimal", "precision": 64, "scale": 2}
    price |= {"connect.name": "org.apache.kafka.connect.data.Decimal", "connect.parameters": {"scale": "2"}}
    amount = record("Amount", scale="int", value="bytes") | {"connect.name": "io.debezium.data.VariableScaleDecimal"}
    at = {"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"}
    value = record("Value", price=price, amount=["null", amount], at=[at, "null"])
    schema = record(
        "Event", before=["null", value], after=["null", "Value"], source=record("S", ts_ms="long"), op="string"
    )
    row = {"price": Decimal("-1.28"), "amount": {"scale": 3, "value": b"\xff"}, "at": 5}
    for change in ({"op": "c", "after": row}, {"op": "d", "before": row}):
        send(
            broker,
            topic,
            change | {"source": {"ts_ms": 7}},
            value_serializer=AvroSerializer(registry, json.dumps(schema)),
        )
    row |= {"amount": Decimal("-0.001"), "at": dt.datetime(1970, 1, 1, microsecond=5), "__source_ts_ms": 7}
    assert rows(topic, broker, value_format="avro", envelope="debezium") == [row | {"__op": op} for op in "cd"]


@pytest.mark.long
@pytest.mark.parametrize("value_format", ["protobuf", "json-schema"])
def test_all_readers_decode(broker, registry, topic, tmp_path, value_format):
    row = {"n": 3, "tags": ["a"]}
    if value_format == "protobuf":
        proto = """syntax = "proto3"; import "google/protobuf/empty.proto";
            message M { int32 n = 1; repeated string tags = 2; google.protobuf.Empty ping = 3; }"""
        message = message_class(tmp_path / "m.proto", proto, "M")
        send(broker, topic, message(**row, ping={}), value_serializer=ProtobufSerializer(message, registry))
    else:
        schema = {"title": "M", "type": "object", "properties": {"n": {"type": "integer"}, "ping": {"type": "object"}}}
        send(broker, topic, row | {"ping": {}}, value_serializer=JSONSerializer(json.dumps(schema), registry))
    with headwater.Consumer(broker, [topic]) as consumer:
        assert pa.table(consumer.poll_arrow(value_format=value_format)).select(list(row)).to_pylist() == [row]
    options = [topic, "-b", broker.bootstrap_servers, "--value-format", value_format]
    assert json.loads(server.headwater("consume", *options).stdout) == row | {"ping": {}}
    server.headwater("export", *options, "--to", str(tmp_path / "out"))
    assert pq.read_table(tmp_path / "out", columns=list(row)).to_pylist() == [row]


def test_an_invalid_time_affects_only_its_field(broker, registry, topic):
    schema = {"title": "T", "type": "object", "properties": {"at": {"type": "string", "format": "date-time"}}}
    send(broker, topic, {"at": "soon", "n": 1}, value_serializer=JSONSerializer(json.dumps(schema), registry))
    with pytest.warns(RuntimeWarning, match="timestamp is not valid"):
        (row,) = rows(topic, broker, value_format="auto")
    assert (row["at"], row["n"]) == (None, 1)


def test_consume_shows_an_infinite_date_as_it_is_stored(broker, registry, topic):
    schema = FIRST | {"fields": [{"name": "day", "type": {"type": "int", "logicalType": "date"}}]}
    send(broker, topic, {"day": 2**31 - 1}, value_serializer=AvroSerializer(registry, json.dumps(schema)))
    printed = server.headwater("consume", topic, "-b", broker.bootstrap_servers, "--value-format", "avro")
    assert json.loads(printed.stdout) == {"day": 2**31 - 1}


def test_send_arrow_reports_an_outage_of_the_registry(broker, topic):
    url = f"http://127.0.0.1:{server.free_port()}"
    with (
        headwater.Producer(broker) as producer,
        pytest.raises(headwater.errors.ConnectionFailedError, match="register"),
    ):
        producer.send_arrow(topic, pa.table({"id": [1]}), value_format="avro", schema_registry=url)
