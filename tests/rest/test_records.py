"""Searches, filters, formats and the states of transactions in the REST API."""

from __future__ import annotations

import datetime as dt
import io
import json
import struct
from decimal import Decimal

import fastavro
import headwater
import pyarrow as pa
import pytest
from google.protobuf.type_pb2 import Field
from support.rest import Rest
from support.server import QUICK_GROUPS
from support.waiting import until


@pytest.fixture(scope="module")
def broker():
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        yield broker


@pytest.fixture
def rest(broker):
    return Rest(broker.console().url)


def offsets(rest, topic, **parameters):
    return [record["offset"] for record in rest.records(topic, **parameters)]


def register(rest, subject, schema, kind="AVRO"):
    body = {"schema": schema if isinstance(schema, str) else json.dumps(schema), "schemaType": kind}
    return rest.call("POST", f"/subjects/{subject}/versions", body)["id"]


def encode(rest, broker, topic, value):
    """Returns the stored bytes after the schema id, and checks that their decoded form gives the same bytes."""
    for _ in range(2):
        rest.call("POST", f"topics/{topic}/records", {"value_format": "auto", "records": [{"value": value}]})
        value = rest.records(topic, decode="true")[-1]["decoded"]["value"]
    first, second = (record.value for record in headwater.Topic(topic, broker).tail(2))
    assert first == second
    return first[5:]


def rejection(rest, topic, value, value_format="auto"):
    before = offsets(rest, topic)
    body = {"value_format": value_format, "records": [{"value": None}, {"value": value}]}
    error = rest.fails(422, "POST", f"topics/{topic}/records", body)
    assert offsets(rest, topic) == before
    return f"{error['message']}; {error['hint']}"


def test_a_search_finds_the_text_and_not_its_escapes(rest):
    topic = rest.topic()
    in_header = {"value": None, "headers": {"to": json.dumps("München")}}
    rest.produce(topic, json.dumps(["München 😀"]), "München", in_header, r'["a\/b \"c\" \\u00e4 \ud800"]', r"C:\temp")
    cases = {"MÜNCHEN": [0, 1, 2], "😀": [0], "00fc": [], r"\u00fc": [0, 1, 2], 'a/b "c"': [3], "ä": [], "temp": [4]}
    assert {text: offsets(rest, topic, search=text) for text in cases} == cases


def test_filters(rest):
    topic = rest.topic()
    first = {"id": 2**53 + 1, "to": {"city": "München"}, "items": [{"n": 1}, {"n": 2.5}], "a b": True}
    second = {"id": 2**53, "to": {"city": "New York"}, "items": [{"n": "1"}], "ratio": float("nan")}
    rest.produce(topic, json.dumps(first), json.dumps(second), {"key": "a b", "value": "[" * 100_000}, None)
    cases = {
        f"id = {2**53 + 1}": [0],
        "to.city=München": [0],
        "to.city = 'New York' AND id > 9": [1],
        "to.city ~ MÜN": [0],
        "$.to.city = München": [0],
        "to ~ york": [1],
        "to.city != München": [1, 3],
        "to.city >= N": [1],
        "items.n = 1": [0, 1],
        "items.n = 1.0": [0],
        'items.n = "1"': [1],
        "items.1.n <= 10": [0],
        '"a b" = true': [0],
        "to != null": [0, 1],
        '__key = "a b"': [2],
        "__value = null": [3],
        "ratio != null": [],
    }
    assert {text: offsets(rest, topic, filter=text) for text in cases} == cases
    for text, count in [("to.citty = x", 1), ("to.city = x", 0)]:
        warnings = rest.call("GET", f"topics/{topic}/records", params={"filter": text})["warnings"]
        assert ["tests the field `to.citty`" in warning for warning in warnings] == [True] * count
    for invalid in [
        "id",
        "id =",
        "id = 1 or id = 2",
        "id = 1 and",
        'id = "',
        "id <> 1",
        "a[0] = 1",
        "a." * 9 + "a = 1",
    ]:
        rest.fails(400, "GET", f"topics/{topic}/records", params={"filter": invalid})
    assert list(rest.tail(topic, start="earliest", filter="to.city ~ york", limit=1))[1]["data"]["offset"] == 1


def test_other_spellings_and_json_within_json(rest):
    topic = rest.topic()
    first = {"p": 0.7, "ok": True, "tags": [], "after": json.dumps({"city": "München"})}
    rest.produce(topic, json.dumps(first), json.dumps({"p": 0.2, "ok": False, "tags": ["a"]}))
    assert offsets(rest, topic, search="München") == [0]
    for condition in ("p > .5", "ok = True", "tags.0 = null"):
        assert offsets(rest, topic, filter=condition) == [0], condition


def test_a_download_stops_at_a_misspelled_field_of_its_filter(rest):
    topic = rest.topic()
    path = f"topics/{topic}/records.jsonl"
    assert rest.send("GET", path, params={"filter": "citty = Rome"}).ok
    rest.produce(topic, '{"id": 1}', '{"id": 2, "city": "Rome"}')
    error = rest.fails(400, "GET", path, params={"filter": "citty = Rome"})
    assert "tests the field `citty`" in error["message"]
    assert "`citty?`" in error["hint"]
    for text, rows in [("city = Rome", 1), ("city = Oslo", 0), ("citty? = Rome", 0)]:
        response = rest.send("GET", path, params={"filter": text})
        assert (response.status_code, len(response.text.splitlines())) == (200, rows)


def test_a_filter_compares_instants_and_decodes(rest, broker):
    topic = rest.topic()
    rest.produce(topic, *(json.dumps({"at": at}) for at in ("2026-07-01T11:00:00+02:00", "2026-07-01T10:30:00Z")))
    assert offsets(rest, topic, filter="at < 2026-07-01T10:00Z") == [0]
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"n": [1, 2]}), value_format="avro")
    assert offsets(rest, topic, filter="n = 2") == [3]


def test_a_long_is_not_taken_for_a_schema_id(rest, broker):
    topic = rest.topic()
    like_avro = register(rest, "unrelated-key", '"string"') << 24 | int.from_bytes(b"\x04ab")
    numbers = [5, -1, 1_782_907_200_000, like_avro]
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ["x"] * 4, keys=[struct.pack(">q", number) for number in numbers])
    decoded = [record.get("decoded") for record in rest.records(topic, decode="true")]
    assert decoded[:2] == [None, None]
    assert all(one["key"] is None and "`long`" in one["error"] for one in decoded[2:])
    assert [int(record["decoded"]["key"]) for record in rest.records(topic, key_format="long")] == numbers
    assert offsets(rest, topic, key_format="long", filter="__key < 6") == [0, 1]
    assert "8 bytes" in rest.records(topic, key_format="int")[0]["decoded"]["error"]

    def scanned():
        options = {"key_format": "auto", "value_format": "string", "bad_rows": "column"}
        return pa.table(headwater.scan(topic, broker, **options)).to_pylist()[3]

    assert "`long`" in scanned()["__key_error"]
    register(rest, f"{topic}-key", '"string"')
    assert scanned()["__key"] == "ab"
    assert rest.records(topic, decode="true")[3]["decoded"]["key"] == '"ab"'


@pytest.mark.parametrize(
    ("name", "code", "number"),
    [("short", "h", -2), ("int", "i", 7), ("long", "q", 2**62 + 1), ("float", "f", 1.5), ("double", "d", 0.1)],
)
def test_numbers_are_written_and_scanned(rest, broker, name, code, number):
    topic = rest.topic()
    formats = {"key_format": name, "value_format": name}
    rest.call("POST", f"topics/{topic}/records", {"records": [{"key": number, "value": number}], **formats})
    assert headwater.Topic(topic, broker).head()[0].key == struct.pack(f">{code}", number)
    [row] = pa.table(headwater.scan(topic, broker, columns=["__key", "__fields"], **formats)).to_pylist()
    assert list(row.values()) == [number, number]
    assert name in rejection(rest, topic, "1e999", name)


def test_json_is_encoded_as_avro(rest, broker):
    topic = rest.topic()
    noon = dt.datetime(2026, 7, 1, 12, tzinfo=dt.UTC)
    # The type, the JSON, and what fastavro reads.
    fields = {
        "id": ("int", 7, 7),
        "city": (["null", "string"], {"string": "München"}, "München"),
        "either": (["null", "long", "string"], "7", "7"),
        "at": ({"type": "long", "logicalType": "timestamp-millis"}, "2026-07-01T14:00:00+02:00", noon),
        "day": ({"type": "int", "logicalType": "date"}, "2026-07-01", noon.date()),
        "time": ({"type": "long", "logicalType": "time-micros"}, "12:00:00", noon.time()),
        "price": ({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}, -1.5, Decimal("-1.5")),
        "size": ({"type": "enum", "name": "Size", "symbols": ["S", "M"]}, "M", "M"),
        "map": (
            {"type": "map", "values": {"type": "array", "items": "float"}},
            {"a": [1.5], "b": []},
            {"a": [1.5], "b": []},
        ),
        "raw": ({"type": "fixed", "name": "Raw", "size": 1}, "/w==", b"\xff"),
    }
    declared = [{"name": name, "type": field[0]} for name, field in fields.items()]
    schema = {"type": "record", "name": "Order", "fields": [*declared, {"name": "n", "type": "int", "default": 3}]}
    value, expected = ({name: field[index] for name, field in fields.items()} for index in (1, 2))
    assert f"no subject `{topic}-value`" in rejection(rest, topic, value)
    register(rest, f"{topic}-value", schema)
    assert fastavro.schemaless_reader(io.BytesIO(encode(rest, broker, topic, value)), schema) == expected | {"n": 3}
    for name, wrong in [
        ("id", 2**31),
        ("id", 1.5),
        ("price", 0.001),
        ("price", 100),
        ("size", "L"),
        ("typo", 1),
        ("at", "2026-07-01T12:00:00.0001Z"),
    ]:
        assert f"`{name}`" in rejection(rest, topic, value | {name: wrong})
    assert "`id` is missing" in rejection(rest, topic, {})
    assert "not `protobuf`" in rejection(rest, topic, value, "protobuf")


def test_json_is_encoded_as_protobuf(rest, broker):
    topic = rest.topic()
    schema = """syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto";
        message Option { string name = 1; }
        message Field { int32 number = 3; string name = 4; bool packed = 8; repeated Option options = 9; }
        message More { google.protobuf.Timestamp at = 1; map<int32, double> map = 2; repeated sint64 list = 3;
            google.protobuf.Struct json = 4; }"""
    register(rest, f"{topic}-value", schema, "PROTOBUF")
    field = {"number": -7, "name": "ü", "packed": False, "options": [{"name": "a"}, {}]}
    assert encode(rest, broker, topic, field) == b"\x02\x02" + Field(**field).SerializeToString()
    more = {"at": "2026-07-01T12:00:00.500Z", "map": {"0": 1.5}, "list": [0, -1], "json": {"a": [None, "b", True]}}
    encode(rest, broker, topic, more)
    assert json.loads(rest.records(topic, decode="true")[-1]["decoded"]["value"]) == more
    assert "@type" in rejection(rest, topic, {"name": "a"})
    assert encode(rest, broker, topic, {"@type": "Field", "name": "a"}) == b"\x02\x02\x22\x01a"


def test_json_is_checked_against_its_schema(rest, broker):
    topic = rest.topic()
    properties = {
        "id": {"type": "integer", "minimum": 1},
        "tags": {"items": {"pattern": "^a"}, "maxItems": 1},
        "next": {"oneOf": [{"type": "null"}, {"$ref": "#"}]},
        "loop": {"not": {"$ref": "#/properties/loop"}},
    }
    schema = {"type": "object", "properties": properties, "required": ["id"], "additionalProperties": False}
    register(rest, f"{topic}-value", schema, "JSON")
    value = {"id": 1, "tags": ["ab"], "next": {"id": 2}}
    assert json.loads(encode(rest, broker, topic, value)) == value
    for name, wrong in [("id", 0), ("id", "1"), ("tags", ["b"]), ("tags", ["a", "a"]), ("next", {}), ("typo", 1)]:
        assert f"`{name}`" in rejection(rest, topic, value | {name: wrong})
    assert "cannot check" in rejection(rest, topic, value | {"loop": 1})


@pytest.mark.parametrize("padding", [0, 600_000], ids=["near markers", "distant markers"])
def test_open_and_aborted_records_are_marked(rest, broker, padding):
    def abort_and_commit():
        for key, end in [("aborted", writer.abort_transaction), ("none", writer.commit_transaction)]:
            writer.begin_transaction()
            writer.send(topic, "find", key=key).result()
            for _ in range(2):
                writer.send(topic, b"." * padding).result()
            end()

    def is_marked(records):
        return len(records) == 6 and all(one.get("transaction", "none") == one["key"] for one in records)

    topic = rest.topic()
    options = {"isolation_level": "read_uncommitted", "search": "find"}
    writer, slow = (headwater.Producer(broker, transactional_id=name, transaction_timeout_ms=600_000) for name in "ab")
    with writer, slow, slow.transaction():
        writer.init_transactions()
        abort_and_commit()
        slow.send(topic, "find", key="open").result()
        abort_and_commit()
        rest.produce(topic, {"key": "none", "value": "find"})
        until(lambda: is_marked(rest.records(topic, **options)), "wrong marks in pages")
        until(
            lambda: is_marked(
                [event["data"] for event in rest.tail(topic, start="earliest", limit=6, **options)][1:-1]
            ),
            "wrong marks in a tail",
        )
