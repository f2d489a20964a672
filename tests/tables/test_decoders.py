"""The Avro and Protobuf decoders, compared with fastavro and protobuf on generated, damaged and hostile data."""

from __future__ import annotations

import datetime as dt
import io
import json
import random
import uuid
from decimal import Decimal

import fastavro
import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from support.protos import message_class

pytestmark = pytest.mark.strict_warnings

EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)


@pytest.fixture
def read(broker):
    def read(values, value_format, schema, **options):
        topic = uuid.uuid4().hex
        with headwater.Producer(broker) as producer:
            producer.produce_many(topic, values, partition=0)
        scan = headwater.scan(
            topic, broker, value_format=value_format, value_schema=schema, columns=["__fields"], **options
        )
        table = pa.table(scan)
        table.validate(full=True)
        return table.to_pylist(maps_as_pydicts="strict")

    return read


def signed(rng, bits):
    return rng.choice([0, -(2 ** (bits - 1)), 2 ** (bits - 1) - 1, rng.getrandbits(rng.randrange(1, bits))])


def text(rng):
    return "".join(rng.choices('aß"\\\0😀', k=rng.randrange(5)))


def record(name, /, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def avro_type(rng, depth):
    """Returns a random type, and a function that makes values of it."""
    name = f"n{rng.getrandbits(40)}"
    if depth == 0 or (depth < 3 and rng.random() < 0.2):
        fields = {f"f{index}": avro_type(rng, depth + 1) for index in range(3 if depth else 20)}
        return record(name, **{key: kind for key, (kind, _) in fields.items()}), lambda: {
            key: make() for key, (_, make) in fields.items()
        }
    if depth < 4 and rng.random() < 0.4:
        kind, make = avro_type(rng, depth + 1)
        return rng.choice(
            [
                ({"type": "array", "items": kind}, lambda: [make() for _ in range(rng.randrange(3))]),
                ({"type": "map", "values": kind}, lambda: {text(rng): make() for _ in range(rng.randrange(3))}),
                (kind if isinstance(kind, list) else rng.sample(["null", kind], 2), lambda: rng.choice([None, make()])),
            ]
        )

    def moment():
        return EPOCH + dt.timedelta(milliseconds=signed(rng, 42))

    decimal = {"logicalType": "decimal", "precision": 20, "scale": 3}
    return rng.choice(
        [
            ("boolean", lambda: rng.random() < 0.5),
            ("int", lambda: signed(rng, 32)),
            ("long", lambda: signed(rng, 64)),
            ("float", rng.random),
            ("double", rng.random),
            ("string", lambda: text(rng)),
            ("bytes", lambda: rng.randbytes(rng.randrange(4))),
            ({"type": "fixed", "name": name, "size": 3}, lambda: rng.randbytes(3)),
            ({"type": "enum", "name": name, "symbols": ["A", "B"]}, lambda: rng.choice("AB")),
            ({"type": "bytes", **decimal}, lambda: Decimal(signed(rng, 64)).scaleb(-3)),
            ({"type": "fixed", "name": name, "size": 9, **decimal}, lambda: Decimal(signed(rng, 64)).scaleb(-3)),
            ({"type": "int", "logicalType": "date"}, lambda: moment().date()),
            ({"type": "int", "logicalType": "time-millis"}, lambda: moment().time()),
            ({"type": "long", "logicalType": "timestamp-millis"}, moment),
            ({"type": "long", "logicalType": "local-timestamp-micros"}, lambda: moment().replace(tzinfo=None)),
        ]
    )


def avro(schema, value):
    fastavro.schemaless_writer(out := io.BytesIO(), schema, value)
    return out.getvalue()


def check_mutations(broker, topic, rng, values, **options):
    """Damages every second value. The others must stay as they are, and a bad one must keep its bytes."""
    mixed = []
    for value in values * 5:
        at = rng.randrange(len(value) + 1)
        mixed += [
            value,
            value[:at] + rng.choice([b"", b"\xff" * 9, rng.randbytes(1)]) + value[at + rng.choice([1, 1, 99]) :],
        ]
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, values * 5 + mixed, partition=0)
    table = pa.table(headwater.scan(topic, broker, columns=["__fields"], bad_rows="column", **options))
    table.validate(full=True)
    clean = table[: len(values) * 5]
    table = table[len(values) * 5 :]
    assert table[::2].equals(clean)
    raw = table["__value_raw"].to_pylist()
    assert any(raw)
    assert all(kept in (None, value) for kept, value in zip(raw, mixed, strict=True))


# A damaged value can begin like the id of a schema.
@pytest.mark.long
@pytest.mark.filterwarnings("ignore:the values name several schemas", "ignore:the first bytes of some values")
@pytest.mark.parametrize("seed", range(8))
def test_avro_equals_fastavro(read, broker, topic, seed):
    rng = random.Random(seed)
    schema, make = avro_type(rng, 0)
    values = [avro(schema, make()) for _ in range(50)]
    assert read(values, "avro", schema) == [fastavro.schemaless_reader(io.BytesIO(one), schema) for one in values]
    check_mutations(broker, topic, rng, values, value_format="avro", value_schema=schema)


@pytest.mark.parametrize("seed", range(3))
def test_avro_versions_in_one_topic_equal_fastavro(broker, topic, seed):
    """The old version lacks some fields and calls another one differently. Both have a union of all their types."""
    rng = random.Random(seed)
    parts = {f"Part{index}": avro_type(rng, 1) for index in range(4)}
    union = [record(name, inner=kind) for name, (kind, _) in parts.items()]
    defaults = [("long", 7), ("double", 0.1), ("boolean", True), ("string", "ß"), (["null", "int"], None)]
    added = [{"name": f"d{index}", "type": kind, "default": value} for index, (kind, value) in enumerate(defaults)]
    old = record("R", either=union, was="int")
    new = record("R", either=union)
    new["fields"] = [*added, {"name": "now", "type": "long", "aliases": ["was"]}, *new["fields"]]
    with SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        ids = [registry.register_schema(f"{topic}-value", Schema(json.dumps(one), "AVRO")) for one in (old, new)]
    values = []
    expected = []
    for n in range(60):
        (number, writer) = rng.choice(list(zip(ids, (old, new), strict=True)))
        name = rng.choice(list(parts))
        row = {"either": (name, {"inner": parts[name][1]()}), "was": n, "now": -n, "d0": n, "d2": False, "d4": n}
        values.append(b"\0" + number.to_bytes(4, "big") + avro(writer, row))
        row = fastavro.schemaless_reader(io.BytesIO(values[-1][5:]), writer, new)
        expected.append(row | {"either": dict.fromkeys(parts) | {name: row["either"]}})
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, values, partition=0)
    table = pa.table(headwater.scan(topic, broker, columns=["__fields"]))
    assert table.to_pylist(maps_as_pydicts="strict") == expected


def test_avro_unions_uuids_and_recursion(read):
    token = uuid.UUID(int=2**100 + 5)
    schema = record(
        "R",
        u=["int", "null", "string"],
        id={"type": "fixed", "name": "U", "size": 16, "logicalType": "uuid"},
        next=["null", "R"],
    )
    inner = {"u": None, "id": token.bytes, "next": None}
    (row,) = read([avro(schema, inner | {"u": "x", "next": inner})], "avro", schema)
    assert json.loads(row.pop("next")) == inner | {"id": str(token)}
    assert row == {"u": {"int": None, "string": "x"}, "id": str(token)}


@pytest.mark.parametrize(
    ("kind", "value", "reason"),
    [
        ({"type": "array", "items": "null"}, avro("long", 200_000_000) + b"\0", "too many values"),
        ("string", avro("long", 2**62), "ends too early"),
        ("bytes", avro("long", -1), "negative"),
        (["null", "R"], b"\2" * 100_000, "nested too deeply"),
        ("R", b"", "nested too deeply"),
        ("int", b"\2\2", "bytes are left"),
    ],
    ids=range(6),
)
def test_hostile_avro_values(read, kind, value, reason):
    assert reason in read([value], "avro", record("R", a=kind), bad_rows="column")[0]["__value_error"]


def test_a_schema_of_exponential_size(read):
    schema = record("R0", a="null")
    for level in range(28):
        schema = record(f"R{level + 1}", a=schema, b=f"R{level}")
    with pytest.raises(headwater.errors.CorruptRecordError, match="more than 4096"):
        read([b""], "avro", schema)
    assert "too many values" in read([b""], "avro", (schema, "a string"), bad_rows="column")[0]["__value_error"]


SCALARS = {
    **dict.fromkeys(["int32", "sint32", "sfixed32"], lambda rng: signed(rng, 32)),
    **dict.fromkeys(["int64", "sint64", "sfixed64"], lambda rng: signed(rng, 64)),
    **dict.fromkeys(["uint32", "fixed32"], lambda rng: signed(rng, 32) % 2**32),
    **dict.fromkeys(["uint64", "fixed64"], lambda rng: signed(rng, 64) % 2**64),
    **dict.fromkeys(["float", "double"], random.Random.random),
    "bool": lambda rng: rng.random() < 0.5,
    "string": text,
    "bytes": lambda rng: rng.randbytes(2),
    "Color": lambda rng: rng.randrange(2),
}


def as_row(message):
    def single(field, value):
        if field.enum_type:
            return field.enum_type.values_by_number[value].name
        if not field.message_type:
            return value
        if field.message_type.name == "Timestamp":
            return value.ToDatetime(dt.UTC)
        return value.value if field.message_type.file.name.endswith("wrappers.proto") else as_row(value)

    row = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if hasattr(value, "items"):
            of_values = field.message_type.fields_by_name["value"]
            keys = {key: key if isinstance(key, str) else json.dumps(key) for key in value}
            row[field.name] = {name: single(of_values, value[key]) for key, name in keys.items()}
        elif field.is_repeated:
            row[field.name] = [single(field, item) for item in value]
        else:
            row[field.name] = None if field.has_presence and not message.HasField(field.name) else single(field, value)
    return row


@pytest.mark.long
@pytest.mark.parametrize(("syntax", "label"), [("proto3", ""), ("proto3", "optional"), ("proto2", "optional")])
def test_protobuf_equals_protobuf(read, broker, topic, tmp_path, *, syntax, label):
    rng = random.Random(1)
    fields = "".join(
        f"{label} {kind} one_{kind} = {n}; repeated {kind} many_{kind} = {n * 100};"
        for n, kind in enumerate(SCALARS, 1)
    )
    (tmp_path / "inner.proto").write_text(
        f'syntax = "{syntax}"; enum Color {{ RED = 0; BLUE = 1; }} message Inner {{ {fields} }}'
    )
    proto = """syntax = "proto3"; import "inner.proto"; message Other {}
        message Outer { Inner one = 1; repeated Inner many = 2; map<sint32, Inner> named = 3;
            oneof either { string word = 4; Inner chosen = 5; } }"""
    outer = message_class(tmp_path / "outer.proto", proto, "Outer")

    def inner():
        ones = {f"one_{kind}": make(rng) for kind, make in SCALARS.items() if rng.random() < 0.5}
        return ones | {f"many_{kind}": [make(rng) for _ in range(rng.randrange(3))] for kind, make in SCALARS.items()}

    def piece():
        choices = [
            {"one": inner()},
            {"many": [inner()]},
            {"named": {-rng.randrange(2): inner()}},
            {"word": "w"},
            {"chosen": inner()},
        ]
        return outer(**rng.choice(choices)).SerializeToString()

    unknown = b"\x78\x05\x7b\x08\x01\x7c"
    values = [unknown.join(piece() for _ in range(rng.randrange(6))) for _ in range(80)]
    schema = f"{tmp_path}/outer.proto#Outer"
    assert read(values, "protobuf", schema) == [as_row(outer.FromString(one)) for one in values]
    check_mutations(broker, topic, rng, values, value_format="protobuf", value_schema=schema)


WELL_KNOWN = {
    "google.protobuf.Timestamp": lambda rng: {"seconds": signed(rng, 32), "nanos": 1000 * rng.randrange(10**6)},
    "google.protobuf.UInt64Value": lambda rng: {"value": SCALARS["uint64"](rng)},
    "google.protobuf.StringValue": lambda rng: {"value": text(rng)},
}


def proto_message(rng, name, depth):
    """Returns the text of a random message, and a function that makes the arguments of its class."""
    lines = []
    members = []
    makers = {}
    for number in rng.sample([*range(1, 20), 300, 70_000], 3 if depth else 16):
        if depth < 2 and rng.random() < 0.3:
            kind = f"M{number}"
            inner, make = proto_message(rng, kind, depth + 1)
            lines.append(inner)
        else:
            kind, make = rng.choice([*SCALARS.items(), *list(WELL_KNOWN.items()) * 2])
        key = rng.choice(["string", "bool", "sint32", "uint64"])
        label = rng.choice(["", "optional", "repeated", "map", "oneof"])
        declared = {"map": f"map<{key}, {kind}>", "oneof": kind}.get(label, f"{label} {kind}")
        (members if label == "oneof" else lines).append(f"{declared} f{number} = {number};")
        makers[f"f{number}"] = {
            "repeated": lambda rng, make=make: [make(rng) for _ in range(rng.randrange(3))],
            "map": lambda rng, make=make, key=key: {SCALARS[key](rng): make(rng) for _ in range(rng.randrange(3))},
        }.get(label, make)
    oneof = f"oneof either {{ {' '.join(members)} }}" * bool(members)
    return f"message {name} {{ {' '.join(lines)} {oneof} }}", lambda rng: {
        field: make(rng) for field, make in makers.items() if rng.random() < 0.7
    }


# A damaged timestamp can have nanoseconds.
@pytest.mark.long
@pytest.mark.filterwarnings("ignore:values of .* lose digits", "ignore:the first bytes of some values")
@pytest.mark.parametrize("seed", range(4))
def test_generated_messages_equal_protobuf(read, broker, topic, tmp_path, seed):
    rng = random.Random(seed)
    declaration, make = proto_message(rng, "Outer", 0)
    imports = 'import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";'
    proto = f'syntax = "proto3"; {imports} {declaration} enum Color {{ RED = 0; BLUE = 1; }}'
    outer = message_class(tmp_path / "outer.proto", proto, "Outer")
    # Messages that follow each other are merged.
    values = [b"".join(outer(**make(rng)).SerializeToString() for _ in range(1 + n % 3)) for n in range(45)]
    assert read(values, "protobuf", proto) == [as_row(outer.FromString(one)) for one in values]
    check_mutations(broker, topic, rng, values, value_format="protobuf", value_schema=proto)


def test_a_protobuf_value_that_is_replaced_must_be_valid(read):
    proto = 'syntax = "proto3"; message M { string a = 1; oneof either { string b = 2; int32 c = 3; } }'
    rows = read([b"\x0a\x01\xff\x0a\x01a", b"\x12\x01\xff\x18\x01"], "protobuf", proto, bad_rows="column")
    assert ["not UTF-8" in row["__value_error"] for row in rows] == [True, True]


def test_well_known_types_and_deep_nesting(read, tmp_path):
    imports = "".join(f'import "google/protobuf/{name}.proto";' for name in ("timestamp", "wrappers", "struct"))
    proto = f"""syntax = "proto3"; {imports} message M {{ M next = 1; google.protobuf.Timestamp at = 2;
        google.protobuf.Int32Value count = 3; google.protobuf.Struct extra = 4; }}"""
    message = message_class(tmp_path / "m.proto", proto, "M")(at={"seconds": -1, "nanos": 5000}, count={"value": 0})
    message.extra.update({"a": [1.5, None, "x"]})
    deep = b""
    for _ in range(2000):
        deep = bytes([10, len(deep) & 127 | 128, len(deep) >> 7]) + deep
    good, bad = read([message.SerializeToString(), deep], "protobuf", proto, bad_rows="column")
    assert (good["at"], good["count"], good["extra"]) == (EPOCH + dt.timedelta(0, -1, 5), 0, '{"a":[1.5,null,"x"]}')
    assert "nested too deeply" in bad["__value_error"]


def test_a_frame_that_also_reads_as_fields(read):
    schema = record("R", a="int", b="int", c="int", d="int", s="string")
    rows = [{"a": 1, "b": 2, "c": 3, "d": 4, "s": "x" * length} for length in (1, 58)]
    # As fields, this frame is four zeros and the length of the second record.
    with pytest.warns(RuntimeWarning, match="can be fields or a schema id, and are read as an id"):
        assert read([b"\0\0\0\0\x7e" + avro(schema, row) for row in rows], "avro", schema) == rows
    (alone,) = read([b"\0\0\0\0\x7e" + avro(schema, rows[1])], "avro", schema, bad_rows="column")
    assert "can be fields or the schema id 126" in alone["__value_error"]
    with pytest.warns(RuntimeWarning, match="are read as fields"):
        plain = read([avro(schema, rows[0]), b"\0\0\0\0\x7e" + avro(schema, rows[1])], "avro", schema)
    assert [row["a"] for row in plain] == [1, 0]


# A null of one byte takes 32 kB in a table.
WIDE = "a array<struct<" + ", ".join(f"f{index}: decimal(38, 0)" for index in range(2000)) + ">>, n long"
NULLS = record("R", a={"type": "array", "items": "null"}, n="long")


def test_a_row_cannot_be_far_larger_than_its_record(read):
    values = [avro(NULLS, {"a": [None] * count, "n": count}) for count in (1, 500, 2)]
    rows = read(values, "avro", (NULLS, WIDE), bad_rows="column")
    assert [(row["a"], row["n"]) for row in rows] == [([None], 1), (None, 500), ([None] * 2, 2)]
    assert "far larger than the record" in rows[1]["__value_error"]


@pytest.mark.long
def test_large_rows_are_spread_over_batches(broker, topic):
    with headwater.Producer(broker) as producer:
        for n in range(7):
            producer.produce(topic, json.dumps({"a": [None] * 750, "n": n}), key=str(n), partition=0)
    options = {"value_format": "json", "value_schema": WIDE, "key_format": "json", "include_metadata": True}
    with headwater.Consumer(broker, [topic]) as consumer:
        for source in (headwater.scan(topic, broker, **options), consumer.poll_arrow(**options)):
            table = pa.table(source)
            for name in ("__key", "n", "__offset"):
                assert [chunk.to_pylist() for chunk in table[name].chunks] == [[0, 1, 2], [3, 4, 5], [6]]


@pytest.mark.long
def test_an_export_limits_the_decoded_size_of_row_groups(broker, topic, tmp_path):
    with headwater.Producer(broker, compression_type="zstd") as producer:
        producer.produce_many(topic, [bytes(500_000)] * 800, partition=0)
    headwater.export(topic, broker, tmp_path / "out", value_format="bytes")
    assert pq.read_metadata(next(tmp_path.glob("out/*/*.parquet"))).num_row_groups in range(2, 20)
