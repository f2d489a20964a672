"""No compatible change blocks an export or changes a stored value. Where a column can widen, many commits give the same
table as one commit and as a scan.

The cases follow the registry's rules in rust/headwater-schema/src/*/compare.rs. Each case is one field of a wide
schema, so a table covers all of them. Reversed, they are the changes that forward compatibility allows.
"""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import date
from decimal import Decimal
from typing import Any

import fastavro
import headwater
import pyarrow as pa
import pytest
import requests
from support.lakes import Lake, stored_bytes

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")


def field(name: str, kind: Any = "int", **more: Any) -> dict[str, Any]:
    return {"name": name, "type": kind, **more}


def record(*fields: Any, name: str = "In") -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields)}


def logical(kind: str, name: str, **more: Any) -> dict[str, Any]:
    return {"type": kind, "logicalType": name, **more}


def array(items: Any) -> dict[str, Any]:
    return {"type": "array", "items": items}


def mapping(values: Any) -> dict[str, Any]:
    return {"type": "map", "values": values}


def closed(**properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties, "additionalProperties": False}


OLD = record(field("a"))
NEW = record(field("a", "long"), field("c", default=7))
OTHER = record(field("z"), name="Other")
NEW_ROW = {"a": 2, "c": 3}
ENUM = {"type": "enum", "name": "E", "symbols": ["A", "B"]}
PRICE = logical("bytes", "decimal", precision=5, scale=2)
MILLIS = logical("long", "timestamp-millis")
DEFAULTS = [
    field("text", ["string", "null"], default="x"),
    field("bytes", "bytes", default="ÿ"),
    field("price", PRICE, default="d"),
    field("at", MILLIS, default=1),
    field("list", array(OTHER), default=[{"z": 1}]),
    field("union", ["int", "string"], default=1),
]
WITH_DEFAULTS = {"a": 2, "text": None, "bytes": b"", "price": Decimal(2), "at": 2, "list": [], "union": "u"}

# The old type, a value, the new type, and a value.
AVRO = {
    "int_to_long": ("int", 1, "long", 2**40),
    "int_to_float": ("int", 2**24 + 1, "float", 0.1),
    "long_to_double": ("long", 2**53 + 1, "double", 0.5),
    "float_to_double": ("float", 0.1, "double", 0.1),
    "string_to_bytes": ("string", "abcd", "bytes", b"\xff"),
    "null_to_optional": ("null", None, ["null", OLD], {"a": 1}),
    "optional": ("int", 1, ["null", "long"], None),
    "symbols": (ENUM, "B", ENUM | {"symbols": ["C", "A"], "default": "A"}, "C"),
    "more_digits": (PRICE, Decimal("1.50"), PRICE | {"precision": 30}, Decimal(10**20)),
    "bytes_to_decimal": ("bytes", b"\xff", PRICE, Decimal("1.50")),
    "int_to_date": ("int", 1, logical("int", "date"), 2),
    "int_to_time": ("int", 1, logical("int", "time-millis"), 2000),
    "long_to_timestamp": ("long", 1, MILLIS, 2500),
    "date_to_timestamp": (logical("int", "date"), 1, MILLIS, 2),
    "finer_timestamp": (MILLIS, 1, logical("long", "timestamp-micros"), 2),
    "local_timestamp": (MILLIS, 1, logical("long", "local-timestamp-millis"), 2),
    "float_to_union": ("float", 1e20, ["float", "string"], "a"),
    "boolean_to_union": ("boolean", True, ["boolean", "int"], 2),
    "bytes_to_union": ("bytes", b"\xff", ["bytes", "int"], 2),
    "string_to_union": ("string", "{}", ["string", OLD], {"a": 1}),
    "array_to_union": (array(OLD), [{"a": 1}], [array(OLD), "string"], "a"),
    "map_to_union": (mapping("double"), {"k": 1.0}, [mapping("double"), "int"], 2),
    "record_to_union": (OLD, {"a": 1}, [OTHER, NEW], {"z": 2}),
    "union_to_number": (["int", "long"], 1, "double", 0.5),
    "new_branch": (["int", OLD], {"a": 1}, ["long", NEW, "string"], "a"),
    "defaults": (OLD, {"a": 1}, record(field("a"), *DEFAULTS), WITH_DEFAULTS),
    "default_in_an_array": (array(OLD), [{"a": 1}, {"a": 2}], array(NEW), [NEW_ROW]),
    "default_in_a_map": (mapping(["null", OLD]), {"k": {"a": 1}, "l": None}, mapping(["null", NEW]), {"k": NEW_ROW}),
    "default_in_an_empty_record": (record(), {}, record(field("c", default=7)), {"c": 3}),
    "removed_field": (record(field("a"), field("b")), {"a": 1, "b": 2}, OLD, {"a": 3}),
}

# The fields of a message, and its bytes.
A = "message A { int32 b = 1; }"
PROTOBUF = {
    "wider": ("int32 a = 1;", "0801", "int64 a = 1;", "08808080808020"),
    "unsigned": ("int64 a = 1;", "08ffffffffffffffffff01", "uint64 a = 1;", "08ffffffffffffffffff01"),
    "zigzag": ("sint32 a = 1;", "0801", "sint64 a = 1;", "0803"),
    "fixed": ("sfixed32 a = 1;", "0dffffffff", "fixed32 a = 1;", "0dffffffff"),
    "bool_to_number": ("bool a = 1;", "0801", "uint64 a = 1;", "0805"),
    "number_to_enum": ("int32 a = 1;", "0801", "enum E { X = 0; Y = 1; } E a = 1;", "0801"),
    "string_to_bytes": ("string a = 1;", "0a0178", "bytes a = 1;", "0a01ff"),
    "repeated_string": ("string a = 1;", "0a0178", "repeated bytes a = 1;", "0a01ff 0a00"),
    "repeated_empty_string": ("string a = 1;", "", "repeated string a = 1;", ""),
    "repeated_message": (f"{A} A a = 1;", "0a020801", f"{A.replace('32', '64')} repeated A a = 1;", "0a00 0a020802"),
    "repeated_absent_message": (f"{A} A a = 1;", "", f"{A} repeated A a = 1;", "0a00"),
    "repeated_empty_message": ("message A {} A a = 1;", "0a00", "message A {} repeated A a = 1;", "0a00 0a00"),
    "elements": ("repeated bool a = 1;", "0a020100", "repeated int32 a = 1;", "0a0105"),
    "values": ("map<int32, bool> a = 1;", "0a0408011001", "map<int64, int32> a = 1;", "0a0408011005"),
    "into_a_oneof": ("int32 a = 1;", "", "oneof o { int32 a = 1; string b = 2; }", "120178"),
    "reused_name": (f"{A} A a = 1;", "0a020801", f"{A} double a = 2;", ""),
}

INTEGER, NUMBER, STRING = ({"type": name} for name in ("integer", "number", "string"))
JSON_SCHEMA = {
    "integer_to_number": (INTEGER, 1, NUMBER, 0.5),
    "large_integer_to_number": (INTEGER, 2**53 + 1, NUMBER, 0.5),
    "nullable": (INTEGER, 1, {"type": ["integer", "null"]}, None),
    "second_type": (INTEGER, 1, {"type": ["integer", "string"]}, "a"),
    "any_type": ({"type": "boolean"}, True, {}, [1]),
    "no_date": (STRING | {"format": "date"}, "2026-03-01", STRING, "soon"),
    "no_timestamp": (STRING | {"format": "date-time"}, "2026-03-01T10:00:00Z", STRING, "soon"),
    "new_property": (closed(a=INTEGER), {"a": 1}, closed(a=NUMBER, b=STRING), {"b": "x"}),
    "object_or_text": (closed(a=INTEGER, b=STRING), {"a": 1}, {"oneOf": [closed(a=INTEGER, b=STRING), STRING]}, "a"),
    "one_or_many": (array(STRING), ["a"], {"anyOf": [array(STRING), STRING]}, "b"),
    "items": (array(INTEGER), [1], array({"type": ["integer", "boolean"]}), [True]),
    "object_to_map": (closed(a=INTEGER), {"a": 1}, {"type": "object", "additionalProperties": NUMBER}, {"b": 0.5}),
    "empty_to_map": (closed(), {}, {"type": "object", "additionalProperties": NUMBER}, {"b": 0.5}),
}

# The cases in which the type of a scan would change the stored values, in at least one direction.
NOT_WIDER = {
    *(name for name in AVRO if name.endswith("_to_union") and name != "record_to_union"),
    *("long_to_double", "bytes_to_decimal", "int_to_date", "int_to_time", "long_to_timestamp", "date_to_timestamp"),
    "local_timestamp",
    *("bool_to_number", "number_to_enum", "elements", "values", "reused_name"),
    *("second_type", "any_type", "no_date", "no_timestamp", "object_or_text", "one_or_many", "items"),
    "object_to_map",
}
Choice = Callable[[str], bool]


class Subject:
    """The topic of a table, and its schemas. The registry checks each version."""

    def __init__(self, broker: headwater.Broker, table: Lake, producer: headwater.Producer) -> None:
        self.url = broker.schema_registry_url
        self.table = table
        self.producer = producer

    def allow(self, compatibility: str) -> None:
        url = f"{self.url}/config/{self.table.topic}-value"
        requests.put(url, json={"compatibility": compatibility}, timeout=120).raise_for_status()

    def frame(self, kind: str, text: str, subject: str = "value") -> bytes:
        url = f"{self.url}/subjects/{self.table.topic}-{subject}/versions"
        response = requests.post(url, json={"schema": text, "schemaType": kind}, timeout=120)
        assert response.ok, response.text
        return response.json()["id"].to_bytes(5, "big")

    def avro(self, *fields: Any, name: str = "Row", subject: str = "value", **values: Any) -> bytes:
        schema = record(field("n"), *fields, name=name)
        fastavro.schemaless_writer(out := io.BytesIO(), schema, {"n": self.table.sent} | values)
        return self.frame("AVRO", json.dumps(schema), subject) + out.getvalue()

    def all_avro(self, at: int, is_chosen: Choice) -> bytes:
        cases = {name: AVRO[name] for name in filter(is_chosen, AVRO)}
        fields = (field(name, record(field("x", case[at]), name=f"{name}.Case")) for name, case in cases.items())
        return self.avro(*fields, **{name: {"x": case[at + 1]} for name, case in cases.items()})

    def all_protobuf(self, at: int, is_chosen: Choice) -> bytes:
        fields = "int32 n = 1;"
        value = bytes([0, 8, self.table.sent])
        for number, name in enumerate(filter(is_chosen, PROTOBUF), 16):
            case = PROTOBUF[name]
            fields += f"message M{number} {{ {case[at]} }} M{number} {name} = {number};"
            inner = bytes.fromhex(case[at + 1])
            value += bytes([number << 3 & 127 | 130, number >> 4, len(inner)]) + inner
        return self.frame("PROTOBUF", f'syntax = "proto3"; message Row {{ {fields} }}') + value

    def all_json(self, at: int, is_chosen: Choice) -> bytes:
        cases = {name: JSON_SCHEMA[name] for name in filter(is_chosen, JSON_SCHEMA)}
        schema = closed(n=INTEGER, **{name: case[at] for name, case in cases.items()})
        value = {"n": self.table.sent} | {name: case[at + 1] for name, case in cases.items()}
        return self.frame("JSON", json.dumps(schema)) + json.dumps(value).encode()

    def add(self, value: bytes | None, key: bytes | None = None, **options: Any) -> None:
        """Sends a record and commits it. A scan of the table and the topic already has the same rows before that."""
        self.producer.produce(self.table.topic, value, key=key, partition=0)
        self.producer.flush()
        before = self.table.scan() if self.table.sent else None
        self.table.sent += 1
        self.table.export(value_format="auto", **options)
        if before is not None:
            assert before.to_pydict() == self.table.scan().to_pydict()

    def check(self, **options: Any) -> dict[str, list[Any]]:
        """Compares the table with one from a single commit and with a scan, and returns its columns."""
        table = self.table
        options = {"value_format": "auto", **options}
        at_once = replace(table, to=f"{table.to}-at-once")
        at_once.export(**options)
        assert table.read().to_pydict() == at_once.read().to_pydict()
        rows = table.scan()
        assert set(rows.schema) == set(at_once.scan().schema)
        scanned = pa.table(headwater.scan(table.topic, table.target, **options))
        assert rows.to_pydict() == scanned.sort_by("n").to_pydict()
        return rows.to_pydict()


@pytest.fixture
def subject(request: pytest.FixtureRequest, broker: headwater.Broker, new_lake: Any) -> Iterator[Subject]:
    with headwater.Producer(broker) as producer:
        yield Subject(broker, new_lake(getattr(request, "param", "parquet")), producer)


all_formats = pytest.mark.parametrize("subject", ["parquet", "iceberg", "delta"], indirect=True)


@pytest.mark.long
@all_formats
@pytest.mark.parametrize(("compatibility", "order"), [("BACKWARD", (0, 2)), ("FORWARD", (2, 0))])
@pytest.mark.parametrize("encode", [Subject.all_avro, Subject.all_protobuf, Subject.all_json])
def test_compatible_changes(subject: Subject, encode: Any, compatibility: str, order: tuple[int, int]) -> None:
    subject.allow(compatibility)
    for at in order:
        subject.add(encode(subject, at, lambda name: name not in NOT_WIDER))
    subject.check()


@pytest.mark.long
@pytest.mark.parametrize(("compatibility", "order"), [("BACKWARD", (0, 2)), ("FORWARD", (2, 0))])
@pytest.mark.parametrize("encode", [Subject.all_avro, Subject.all_protobuf, Subject.all_json])
def test_other_changes_keep_the_columns(subject: Subject, encode: Any, compatibility: str, order: Any) -> None:
    subject.allow(compatibility)
    subject.add(encode(subject, order[0], NOT_WIDER.__contains__), bad_rows="column")
    (before,) = subject.table.scan().to_pylist()
    subject.add(value := encode(subject, order[1], NOT_WIDER.__contains__))
    first, second = subject.table.scan().to_pylist()
    if encode is Subject.all_json and compatibility == "BACKWARD":
        before["object_to_map"]["b"] = None
    assert first == before | {"__value_error": None, "__value_raw": None}
    assert (second["n"], second["__value_raw"]) == (1, value)


@pytest.mark.long
@all_formats
def test_only_the_values_of_a_new_version_that_do_not_fit_are_bad(subject: Subject) -> None:
    large = 2**53 + 1
    money = PRICE | {"precision": 50}
    for kinds, values in [
        (("int", "long", PRICE), (1, large, Decimal(1))),
        ((["int", "string"], "double", money), (2, 3.0, Decimal(10**20))),
        ((["int", "string"], "double", money), ("3", 0.5, Decimal(10**45))),
    ]:
        subject.add(subject.avro(*map(field, "xyz", kinds), **dict(zip("xyz", values, strict=True))), bad_rows="column")
    rows = subject.table.read().to_pydict()
    assert (rows["x"], rows["y"], rows["z"]) == ([1, 2, None], [large, 3, None], [1, 10**20, None])
    assert [raw is not None for raw in rows["__value_raw"]] == [False, False, True]


@pytest.mark.long
@all_formats
def test_a_later_default_changes_no_earlier_row(subject: Subject) -> None:
    subject.add(subject.avro())
    subject.add(None)
    subject.add(subject.avro(field("c", ["int", "null"], default=1), c=None))
    subject.add(subject.avro(field("c", ["int", "null"], default=2), c=5))
    subject.add(subject.avro(field("d", default=0)))
    # The tombstone is sorted last.
    assert subject.check()["c"] == [1, None, 5, 2, None]


def test_only_rows_of_the_same_record_type_get_a_default(subject: Subject) -> None:
    subject.add(subject.avro(name="Paid", subject="Paid"))
    subject.add(subject.avro(field("c"), name="Sent", subject="Sent", c=1))
    subject.add(subject.avro(field("c", default=7), field("d", default=8), name="Paid", subject="Paid", c=2))
    rows = subject.check()
    assert (rows["__type"], rows["c"], rows["d"]) == (["Paid", "Sent", "Paid"], [7, 1, 2], [8, None, 8])


def test_other_branches_get_no_default(subject: Subject) -> None:
    for kind, value in [(OLD, {"a": 1}), ([OLD, OTHER], {"z": 1}), ([NEW, OTHER], NEW_ROW)]:
        subject.add(subject.avro(field("x", kind), x=value))
    assert [x["c"] for x in subject.check()["x"]] == [7, None, 3]


def test_rows_of_an_unknown_type_get_no_default(subject: Subject) -> None:
    subject.add(b'{"n": 0}')
    subject.add(subject.avro())
    with pytest.warns(RuntimeWarning, match="stay null in earlier rows"):
        subject.add(subject.avro(field("c", default=7)))
    assert subject.table.column("c") == [None, None, 7]


def test_rows_that_look_like_tombstones_get_no_default(subject: Subject) -> None:
    subject.add(subject.avro(), columns=["__fields", "__offset"])
    subject.add(None, b"key")
    with pytest.warns(RuntimeWarning, match="all null get no defaults"):
        subject.add(subject.avro(field("c", default=7)))


def test_keys_and_selected_fields(subject: Subject) -> None:
    options = {"key_format": "avro", "columns": ["__key", "n", "x.a"]}
    for kind, more in [("int", []), ("long", [field("tenant", default=1)])]:
        value = subject.avro(field("x", record(field("a", kind))), x={"a": 1})
        subject.add(value, subject.avro(*more, subject="key"), **options)
    subject.check(**options)


def test_names_that_differ_only_in_case(subject: Subject) -> None:
    subject.add(subject.avro(field("id", OLD), field("ID", OTHER), id={"a": 1}, ID={"z": 1}))
    subject.add(subject.avro(field("id", NEW), field("Id", default=7), id=NEW_ROW))
    assert subject.check()["Id"] == [7, 7]


def test_a_later_date_is_out_of_range(subject: Subject) -> None:
    for days in (1, 2**31 - 1):
        subject.add(subject.avro(field("x", {"type": "int", "connect.name": "io.debezium.time.Date"}), x=days))
    assert subject.table.column("x") == [date(1970, 1, 2), None]
    assert "got infinity" in subject.table.column("__value_error")[1]


def test_the_column_of_the_days_changes_its_type(subject: Subject) -> None:
    for kind in ("long", "double"):
        subject.add(subject.avro(field("at_ms", kind), at_ms=1), partition_by="at_ms")
    assert list(map(str, subject.table.column("at_ms_day"))) == ["1970-01-01"] * 2


def send(subject: Subject, value: bytes) -> None:
    subject.producer.send(subject.table.topic, value, partition=0).result()
    subject.table.sent += 1


def test_the_names_of_left_out_fields_are_not_stored(subject: Subject) -> None:
    fields = [field("x", record(field("a"), field("inner_secret", default=1))), field("outer_secret", default=7)]
    for _ in range(2):
        send(subject, subject.avro(*fields, x={"a": 1, "inner_secret": 2}, outer_secret=3))
        subject.table.export(value_format="avro", columns=["n", "x.a"])
        assert b"_secret" not in stored_bytes(subject.table.to)
    # The earlier rows had a value, so they do not get the default.
    send(subject, subject.avro(*fields, x={"a": 1, "inner_secret": 2}, outer_secret=3))
    subject.table.export(value_format="avro", columns=["n", "x.a", "outer_secret"])
    assert subject.table.column("outer_secret") == [None, None, 3]


def test_a_left_out_field_never_fills_a_column_of_its_earlier_name(subject: Subject) -> None:
    subject.allow("NONE")
    message = 'syntax = "proto3"; message Row {{ int32 n = 1; int32 {} = 2; {} }}'
    old = subject.frame("PROTOBUF", message.format("code", ""))
    new = subject.frame("PROTOBUF", message.format("secret", "int32 code = 3;"))
    for value in (new + b"\x00\x08\x00\x10\x63\x18\x05", old + b"\x00\x08\x01\x10\x63"):
        send(subject, value)
        subject.table.export(value_format="protobuf", columns=["n", "code"])
        assert b"secret" not in stored_bytes(subject.table.to)
    assert 0x63 not in subject.table.column("code")
