"""Versions that the registry accepts as compatible become one table, and values stay exact in both directions.

The tables of changes are in rust/headwater-arrow/tests/it/evolution.rs.
"""

from __future__ import annotations

import datetime as dt
import io
import json
import pickle
from decimal import Decimal

import fastavro
import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from headwater._scans.scan import source_of
from headwater._sources.source import TopicSource

pytestmark = [
    pytest.mark.strict_warnings,
    pytest.mark.filterwarnings("error::RuntimeWarning"),
]
UTC = dt.UTC


class Subject:
    """A topic and its schemas. The registry checks each version for backward compatibility."""

    def __init__(self, broker, producer, topic):
        self.broker = broker
        self.producer = producer
        self.topic = topic

    def call(self, method, path, **body):
        response = requests.request(method, f"{self.broker.schema_registry_url}/{path}", json=body or None, timeout=120)
        assert response.ok, response.text
        return response.json()

    def frame(self, schema, kind="AVRO", subject="value"):
        text = schema if kind == "PROTOBUF" else json.dumps(schema)
        answer = self.call("POST", f"subjects/{self.topic}-{subject}/versions", schema=text, schemaType=kind)
        return answer["id"].to_bytes(5, "big")

    def encoded(self, schema, value, subject="value"):
        fastavro.schemaless_writer(out := io.BytesIO(), schema, value)
        return self.frame(schema, subject=subject) + out.getvalue()

    def send(self, value, key=None):
        self.producer.produce(self.topic, value, key=key, partition=0)
        self.producer.flush()

    def avro(self, schema, value):
        self.send(self.encoded(schema, value))

    def protobuf(self, fields, value):
        self.send(self.frame(f'syntax = "proto3"; message M {{ {fields} }}', "PROTOBUF") + b"\0" + value)

    def write(self, table, value_format="avro"):
        table = table.append_column("__partition", [[0] * len(table)])
        self.producer.send_arrow(self.topic, table, partition="__partition", value_format=value_format)
        self.producer.flush()

    def scan(self, **options):
        return headwater.scan(self.topic, self.broker, **{"value_format": "auto", "columns": ["__fields"]} | options)

    def rows(self, **options):
        return pa.table(self.scan(**options)).to_pylist(maps_as_pydicts="strict")

    def versions(self):
        return len(self.call("GET", f"subjects/{self.topic}-value/versions"))


@pytest.fixture
def subject(broker, topic):
    with headwater.Producer(broker) as producer:
        yield Subject(broker, producer, topic)


def field(name, kind="int", **more):
    return {"name": name, "type": kind, **more}


def record(*fields, name="R", **more):
    return {"type": "record", "name": name, "fields": list(fields), **more}


def logical(kind, name, **more):
    return {"type": kind, "logicalType": name, **more}


def decimal(precision, scale):
    return logical("bytes", "decimal", precision=precision, scale=scale)


def enum(*symbols, **more):
    return {"type": "enum", "name": "E", "symbols": list(symbols), **more}


OLD = record(field("a"), name="In")
NEW = record(field("b", aliases=["a"]), field("c", default=7), name="In")
BEFORE = {"b": 1, "c": 7}
AFTER = {"b": 2, "c": 3}
CREATED, UPDATED, BILLED = (
    record(field("n"), name=name) for name in ("shop.Created", "shop.Updated", "billing.Created")
)


def test_an_avro_change(subject):
    subject.avro(record(field("x", OLD)), {"x": {"a": 1}})
    subject.avro(record(field("x", NEW)), {"x": AFTER})
    assert [row["x"] for row in subject.rows()] == [BEFORE, AFTER]
    assert subject.rows(value_schema=str(subject.scan().value_schema)) == subject.rows()


def test_a_protobuf_change(subject):
    subject.protobuf("int32 a = 1;", b"\x08\x01")
    subject.protobuf("int32 b = 1; int32 a = 2;", b"\x10\x02")
    expected = [{"b": 1, "a": None}, {"b": 0, "a": 2}]
    assert subject.rows() == expected
    with pytest.warns(RuntimeWarning, match="belongs to different fields"):
        assert subject.rows(value_schema=str(subject.scan().value_schema)) == expected


@pytest.mark.parametrize("fields", ["int32 b = 1; int32 a = 2;", "int32 a = 2;"])
def test_an_export_warns_if_a_chosen_name_gets_another_number(subject, tmp_path, fields):
    subject.protobuf("int32 a = 1;", b"\x08\x01")
    headwater.export(subject.topic, subject.broker, tmp_path / "out", value_format="protobuf", value_schema="a int")
    subject.protobuf(fields, b"\x10\x02")
    with pytest.warns(RuntimeWarning, match="`a` belongs to different fields"):
        headwater.export(subject.topic, subject.broker, tmp_path / "out")


@pytest.mark.parametrize(("old", "text"), [("bool a = 1;", "true"), ("enum E { X = 0; Y = 1; } E a = 1;", "Y")])
def test_versions_without_a_common_type_warn(subject, old, text):
    subject.protobuf(old, b"\x08\x01")
    subject.protobuf("int32 a = 1;", b"\x08\x05")
    with pytest.warns(RuntimeWarning, match="`a` in .*, so they are read as text"):
        assert subject.rows() == [{"a": text}, {"a": "5"}]


def test_defaults_of_all_types(subject):
    cases = [
        ("string", "x", "x"),
        ("bytes", "ÿ", b"\xff"),
        ("double", "Infinity", float("inf")),
        (["boolean", "null"], True, True),
        (["int", "string"], 1, {"int": 1, "string": None}),
        (enum("A", "B"), "B", "B"),
        (decimal(4, 2), "\x01", Decimal("0.01")),
        (logical("long", "timestamp-millis"), 1000, dt.datetime(1970, 1, 1, 0, 0, 1, tzinfo=UTC)),
        ({"type": "map", "values": {"type": "array", "items": NEW}}, {"k": [{"b": 1}]}, {"k": [BEFORE]}),
    ]
    subject.avro(record(), {})
    subject.frame(record(*(field(f"f{n}", kind, default=default) for n, (kind, default, _) in enumerate(cases))))
    assert list(subject.rows()[0].values()) == [expected for *_, expected in cases]


@pytest.mark.long
def test_names_that_are_in_use_stay(subject):
    subject.avro(record(field("a")), {"a": 1})
    inferred = pickle.loads(pickle.dumps(subject.scan().value_schema))
    stored = source_of(subject.scan()).plan.inference
    with headwater.Consumer(subject.broker, [subject.topic]) as consumer:
        consumer.poll_arrow(value_format="avro")
        subject.frame(record(field("b", aliases=["a"])))
        subject.avro(record(field("c", aliases=["b"])), {"c": 2})
        assert pa.table(consumer.poll_arrow(value_format="avro", columns=["__fields"])).to_pylist() == [{"a": 2}]
    continued = TopicSource(source_of(subject.scan()).plan.after(stored))
    continued = headwater.Scan(continued, subject.topic, "continued")
    assert pa.table(continued).to_pylist() == subject.rows(value_schema=inferred) == [{"a": 1}, {"a": 2}]
    for name, schema in [("a", "a int"), ("b", "b int"), ("c", None)]:
        assert subject.rows(value_schema=schema) == [{name: 1}, {name: 2}]


def test_an_export_keeps_its_names_and_types(subject, tmp_path):
    subject.call("PUT", f"config/{subject.topic}-value", compatibility="NONE")
    for name, scale, price, branches in [("a", 2, "9.50", [CREATED]), ("b", 3, "10.250", [BILLED, CREATED])]:
        schema = record(field(name, decimal(38, scale), aliases=["a"]), field("u", [*branches, UPDATED]))
        subject.avro(schema, {name: Decimal(price), "u": ("shop.Updated", {"n": scale})})
        headwater.export(subject.topic, subject.broker, tmp_path / "out", value_format="avro")
    rows = pq.read_table(tmp_path / "out").sort_by("__offset").to_pylist()
    assert [(row["a"], row["u"]["Updated"]["n"]) for row in rows] == [(Decimal("9.5"), 2), (Decimal("10.25"), 3)]
    with pytest.warns(RuntimeWarning, match="value_schema has the field `price`"):
        headwater.export(
            subject.topic, subject.broker, tmp_path / "other", value_format="avro", value_schema="price int"
        )


def test_a_union_gains_a_branch_with_the_same_name(subject):
    subject.avro([CREATED, UPDATED], ("shop.Updated", {"n": 0}))
    for n, branch in enumerate([UPDATED, CREATED, BILLED], 1):
        subject.avro([BILLED, CREATED, UPDATED], (branch["name"], {"n": n}))
    assert [{name: one["n"] for name, one in row.items() if one} for row in subject.rows()] == [
        {"Updated": 0},
        {"Updated": 1},
        {"Created": 2},
        {"billing.Created": 3},
    ]
    assert subject.rows(value_schema="Created struct<n: int>", start=2) == [{"Created": {"n": 2}}, {"Created": None}]


def test_a_replaced_branch_returns(subject, tmp_path):
    def send(n, *branches):
        subject.avro(record(field("x", [*branches, UPDATED])), {"x": (branches[0]["name"], {"n": n})})

    def filled(rows):
        return [(name, one["n"]) for row in rows for name, one in row["x"].items() if one]

    send(1, CREATED)
    send(2, BILLED)
    headwater.export(subject.topic, subject.broker, tmp_path / "out", value_format="avro")
    send(3, CREATED, BILLED)
    send(4, BILLED, CREATED)
    expected = [("Created", 1), ("billing.Created", 2), ("Created", 3), ("billing.Created", 4)]
    assert filled(subject.rows()) == expected
    with pytest.warns(RuntimeWarning, match="earlier rows have them in the same field"):
        headwater.export(subject.topic, subject.broker, tmp_path / "out")
    assert filled(pq.read_table(tmp_path / "out").sort_by("__offset").to_pylist())[2:] == expected[2:]


def test_a_replaced_type_returns_in_a_union(subject):
    for kind in (CREATED, BILLED, [CREATED, BILLED]):
        subject.avro(record(field("x", kind)), {"x": {"n": 1}})
    with pytest.warns(RuntimeWarning, match="earlier rows have them in the same field"):
        subject.rows()


@pytest.mark.long
def test_several_record_types_in_a_chosen_schema_get_a_warning(subject):
    options = {"value_format": "avro", "value_schema": "n int"}
    subject.send(subject.encoded(CREATED, {"n": 1}, "shop.Created"))
    with headwater.Consumer(subject.broker, [subject.topic]) as consumer:
        consumer.poll_arrow(**options)
        subject.send(subject.encoded(UPDATED, {"n": 1}, "shop.Updated"))
        for read in (consumer.poll_arrow, subject.rows):
            with pytest.warns(RuntimeWarning, match=r"other types besides `shop\.Created`"):
                read(**options)
    assert subject.rows(columns=["n", "__type"], **options) == subject.rows()


def test_nanoseconds_of_a_json_schema_get_a_warning(subject):
    frame = subject.frame({"type": "object", "properties": {"t": {"type": "string", "format": "date-time"}}}, "JSON")
    for fraction in (b"123456000", b"123456789"):
        subject.send(frame + b'{"t": "1970-01-01T00:00:00.%sZ"}' % fraction)
    exact = subject.rows(end=1)
    with pytest.warns(RuntimeWarning, match="`t` lose digits"):
        assert subject.rows() == exact * 2
    assert pa.table(subject.scan(value_schema="t timestamp[ns, UTC]"))["t"][1].value == 123456789


def test_other_record_types_share_no_aliases_or_defaults(subject):
    subject.send(subject.encoded(record(field("a"), name="Paid"), {"a": 1}, "Paid"))
    subject.send(subject.encoded(NEW, AFTER, "In"))
    assert subject.rows(columns=["a", "b", "c"]) == [{"a": 1, "b": None, "c": None}, {"a": None} | AFTER]


def test_avro_types_with_the_same_simple_name_are_unrelated(subject):
    for name, own in [("shop.Created", "a"), ("billing.Created", "b")]:
        subject.send(subject.encoded(record(field(own, default=7), name=name), {own: 1}, name))
    assert subject.rows(columns=["a", "b"]) == [{"a": 1, "b": None}, {"a": None, "b": 1}]


def test_messages_with_the_same_simple_name_are_unrelated(subject):
    text = """syntax = "proto3"; message Order { message Created { int32 price = 1; } }
        message User { message Created { int32 age = 1; } }"""
    for indexes in ("040000", "040200"):
        subject.send(subject.frame(text, "PROTOBUF") + bytes.fromhex(f"{indexes} 0801"))
    assert subject.rows(columns=["price", "age"]) == [{"price": 1, "age": None}, {"price": None, "age": 1}]


def test_a_type_moves_to_another_namespace_within_its_subject(subject):
    subject.avro(OLD, {"a": 1})
    subject.avro(NEW | {"name": "moved.In"}, AFTER)
    assert subject.rows(columns=["b", "c"]) == [BEFORE, AFTER]


def test_a_second_record_type_after_inference_gets_a_warning(subject, tmp_path):
    subject.send(subject.encoded(CREATED, {"n": 1}, "shop.Created"))
    schema = subject.scan().value_schema
    headwater.export(subject.topic, subject.broker, tmp_path / "out", value_format="avro")
    subject.send(subject.encoded(UPDATED, {"n": 1}, "shop.Updated"))
    for options in ({"value_schema": schema}, {"sample": 1}):
        with pytest.warns(RuntimeWarning, match=r"others have the type `shop\.Updated`"):
            subject.rows(**options)
        assert subject.rows(columns=["n", "__type"], **options) == subject.rows()
    headwater.export(subject.topic, subject.broker, tmp_path / "out")
    assert sorted(pq.read_table(tmp_path / "out")["__type"].to_pylist()) == ["shop.Created", "shop.Updated"]


def test_an_export_without_columns_says_where_to_continue(subject, tmp_path, caplog):
    subject.send(b'{"at": "2026-01-01"}')
    options = {"value_format": "json", "partition_by": "at", "start": "latest"}
    headwater.export(subject.topic, subject.broker, tmp_path / "out", **options)
    assert "start the next export at 0:1" in caplog.text


def test_records_in_a_union_that_is_json_keep_their_names(subject):
    subject.avro(record(field("x", "string")), {"x": "a"})
    for name in ("shop.Created", "shop.Updated"):
        subject.avro(record(field("x", ["string", CREATED, UPDATED])), {"x": (name, {"n": 1})})
    with pytest.warns(RuntimeWarning, match="read as JSON"):
        assert [row["x"] for row in subject.rows()] == ['"a"', '{"Created":{"n":1}}', '{"Updated":{"n":1}}']


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (logical("long", "timestamp-millis"), dt.datetime(2026, 1, 1)),
        (["null", logical("long", "timestamp-millis")], 1000),
        (logical("int", "date"), dt.datetime(2026, 1, 1, tzinfo=UTC)),
        ("long", dt.datetime(2026, 1, 1, tzinfo=UTC)),
        (decimal(5, 2), "1.5"),
    ],
)
def test_a_column_does_not_change_the_meaning_of_a_registered_field(subject, kind, value):
    subject.frame(record(field("x", kind)))
    with pytest.raises(headwater.errors.MisuseError, match="`x`: the registered field holds"):
        subject.write(pa.table({"x": [value]}))
    assert subject.versions() == 1


def test_a_decimal_with_a_larger_scale_stays_a_decimal(subject):
    subject.call("PUT", f"config/{subject.topic}-value", compatibility="NONE")
    for scale, value in [(2, "9.50"), (3, "10.255"), (2, "9" * 36)]:
        subject.avro(record(field("x", decimal(38, scale))), {"x": Decimal(value)})
    assert str(subject.scan().value_schema) == "x decimal(38, 3)"
    assert subject.rows(end=2) == [{"x": Decimal("9.5")}, {"x": Decimal("10.255")}]
    with pytest.raises(pa.ArrowException, match="offset 2 is bad"):
        subject.rows()
    with pytest.warns(RuntimeWarning, match="`x` lose digits"):
        subject.rows(value_schema="x decimal(38, 2)")


@pytest.mark.parametrize(
    ("kind", "versions"),
    [
        ("AVRO", [record(field("z")), record(field("a", default=0), field("z"))]),
        ("PROTOBUF", ['syntax = "proto3"; message Part {} message M { Part z = 1; int32 a = 2; }']),
        ("JSON", [{"type": "object", "properties": {"z": {"type": "integer"}, "a": {"type": "string"}}}]),
    ],
)
def test_an_empty_topic_has_the_columns_of_its_subject(subject, kind, versions):
    subject.send(None)
    for version in versions:
        subject.frame(version, kind)
        subject.frame(version, kind, "key")
    for start in (None, 1):
        scan = subject.scan(key_format="auto", columns=["__key", "__fields"], start=start)
        assert scan.columns == ["__key", "z", "a"]
        assert [one.name for one in pa.schema(scan.key_schema).field("key").type] == ["z", "a"]


def test_a_key_that_gains_a_field_is_not_cut(subject):
    options = {"key_format": "avro", "columns": ["__key"]}
    subject.send(None, subject.encoded(record(field("id")), {"id": 1}, "key"))
    schema = pickle.loads(pickle.dumps(subject.scan(**options).key_schema))
    subject.send(None, subject.encoded(record(field("id"), field("tenant", default=0)), {"id": 1, "tenant": 2}, "key"))
    with pytest.raises(pa.ArrowException, match=r"key at offset 1 is bad.*tenant"):
        subject.rows(key_schema=schema, **options)
    assert [row["__key"]["tenant"] for row in subject.rows(**options)] == [0, 2]


def test_inference_reads_only_the_ids(subject):
    subject.send(subject.encoded(OLD, {"a": 1}) + b"damage")
    assert subject.scan().value_schema.bad_records == 0
    with pytest.raises(pa.ArrowException, match=r"(?s)offset 0 is bad.*another `value_format`"):
        subject.rows()
    assert "bytes are left" in subject.rows(bad_rows="column")[0]["__value_error"]


def test_protobuf_with_extreme_floats(subject):
    numbers = ["3.4028235e38", "-1.7976931348623157e308", "1e-45", "1e19", "-inf", "nan", "5"]
    fields = "".join(f"optional double f{n} = {n} [default = {number}];" for n, number in enumerate(numbers, 3))
    text = f"""syntax = "proto2"; import "google/protobuf/descriptor.proto";
        message M {{ optional float x = 1 [default = 3.4028235e38, (max) = 1e30]; optional int32 n = 2; {fields} }}
        extend google.protobuf.FieldOptions {{ optional float max = 5000; }}"""
    subject.send(subject.frame(text, "PROTOBUF") + b"\0\x10\x01")
    assert subject.rows(columns=["n"]) == [{"n": 1}]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "kind", "stored", "texts"),
    [
        ("MicroTime", "long", 86400 * 10**6, ["00:00:00.000001", "24:00:00"]),
        ("Time", "int", -3_600_500, ["00:00:00.001", "-01:00:00.500"]),
        ("Date", "int", 2**31 - 1, ["1970-01-02", "infinity"]),
        ("Date", "int", 2_932_897, ["1970-01-02", "+10000-01-01"]),
        ("Timestamp", "long", -9223372036832400000, ["1970-01-01T00:00:00.001", "-infinity"]),
        ("NanoTimestamp", "long", 9223372036825200000, ["1970-01-01T00:00:00.000000001", "infinity"]),
    ],
)
def test_times_out_of_range(subject, name, kind, stored, texts):
    for value in (1, stored):
        subject.avro(record(field("x", {"type": kind, "connect.name": f"io.debezium.time.{name}"})), {"x": value})
    with pytest.warns(RuntimeWarning, match="read as text"):
        assert subject.rows() == subject.rows(value_schema="x string") == [{"x": text} for text in texts]
    assert subject.rows(value_schema="x long") == [{"x": 1}, {"x": stored}]
    if name == "MicroTime":
        assert subject.rows(value_schema="x duration[us]") == [{"x": dt.timedelta(0, 0, 1)}, {"x": dt.timedelta(1)}]
    assert texts[1] in subject.rows(bad_rows="column")[1]["__value_error"]
    with pytest.warns(RuntimeWarning, match="read as text"):
        _ = source_of(subject.scan()).plan.after(source_of(subject.scan(end=1)).plan.inference).columns


def test_nanoseconds_are_not_cut_silently(subject):
    text = 'syntax = "proto3"; import "google/protobuf/timestamp.proto"; message M { google.protobuf.Timestamp t = 1; }'
    subject.send(subject.frame(text, "PROTOBUF") + bytes.fromhex("00 0a0408011005"))
    with pytest.warns(RuntimeWarning, match="`t` lose digits"):
        subject.rows()
    assert pa.table(subject.scan(value_schema="t timestamp[ns, UTC]"))["t"][0].value == 10**9 + 5
    assert subject.rows(value_schema="t string") == [{"t": "1970-01-01T00:00:01.000000005Z"}]


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_a_misspelled_field_gets_a_warning(subject, value_format):
    subject.write(pa.table({"amount": [1] * 100, "to": [[{"city": "Oslo"}]] * 100}), value_format)
    for schema, text in [
        ("amuont long", "(?s)`amuont`.*did you mean `amount`"),
        ("to array<struct<City: string>>", "(?s)`to.City`.*did you mean `city`"),
        ("price long", "other fields are `amount`, `to`"),
    ]:
        with pytest.warns(RuntimeWarning, match=text):
            subject.rows(value_schema=schema)
    subject.rows(value_schema="amount long, to string, comes_later long")
    with headwater.Consumer(subject.broker, [subject.topic]) as consumer:
        with pytest.warns(RuntimeWarning, match="did you mean"):
            consumer.poll_arrow(max_records=1, value_format="auto", value_schema="amout long")
        consumer.poll_arrow(max_records=1, value_format="auto", value_schema="amout long")


@pytest.mark.parametrize("first", [True, False])
def test_nullability_needs_no_new_version(subject, first):
    for nullable in (first, not first):
        subject.write(pa.table({"id": [1]}, pa.schema([pa.field("id", pa.int32(), nullable)])))
    assert subject.versions() == 1
    subject.write(pa.table({"id": [2, None, 2**40]}))
    assert [row["id"] for row in subject.rows()] == [1, 1, 2, None, 2**40]


def test_a_renamed_column_of_a_scan_is_written_to_its_field(subject):
    subject.avro(record(field("timestamp"), field("key")), {"timestamp": 1, "key": 2})
    subject.write(pa.table(subject.scan()))
    assert subject.rows() == [{"timestamp": 1, "key": 2}] * 2


def test_rows_are_written_with_the_registered_schema(subject):
    fixed = logical("fixed", "decimal", precision=9, scale=3, size=5) | {"name": "Price"}
    types = {"n": "long", "x": "double", "state": enum("A", "B"), "price": fixed, "to": [NEW, "null"]}
    types |= {"at": logical("long", "timestamp-millis")}
    schema = record(
        *(field(*pair) for pair in types.items()), field("u", ["int", "string"], default=1), name="shop.Order"
    )
    subject.frame(schema)
    row = {"at": dt.datetime(2024, 1, 2, tzinfo=UTC), "price": Decimal("-1.5"), "state": "B", "x": 3, "to": {"a": 1}}
    subject.write(pa.Table.from_pylist([row]).append_column("n", pa.array([1], pa.int8())))
    subject.write(table := pa.table(subject.scan()))
    assert subject.versions() == 1
    for stored in subject.rows(value_format="bytes"):
        assert fastavro.schemaless_reader(io.BytesIO(stored["value"][5:]), schema) == row | {
            "n": 1,
            "to": BEFORE,
            "u": 1,
        }
    table = table.drop_columns("u")
    subject.write(table.append_column(pa.field("more", pa.int64(), nullable=False), [[5]]))
    assert [one["more"] for one in subject.rows()] == [None, None, 5]
    with pytest.raises(headwater.errors.MisuseError, match="`at`: the value has more digits"):
        subject.write(table.drop_columns("at").append_column("at", [[row["at"].replace(microsecond=1)]]))
    assert subject.versions() == 2


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_arrow_types_make_the_round_trip(subject, value_format):
    kinds = [pa.int8(), pa.uint32(), pa.uint64(), pa.float32(), pa.decimal32(9, 2), pa.decimal256(50, 9), pa.date32()]
    kinds += [pa.time32("s"), pa.time32("ms"), pa.timestamp("s"), pa.timestamp("ns", "Asia/Tokyo")]
    columns = [pa.array([127, None], kind) for kind in kinds]
    columns += [pa.array([1000, None], pa.time64("ns")), pa.array([[b"\xff"], []], pa.large_list(pa.binary_view()))]
    if value_format == "json":
        columns += [pa.array([-(2**63), 0], pa.duration(unit)) for unit in ("s", "ms", "ns")]
        columns += [pa.array(['{"a":1}', '"x"'], pa.json_()), pa.array([1, None], pa.time64("ns"))]
        columns += [pa.ListArray.from_arrays([0, 2, 2], pa.array(["1", "{}"], pa.json_()))]
    subject.write(table := pa.table({f"c{n}": column for n, column in enumerate(columns)}), value_format)
    for schema in (table.schema, str(subject.scan(value_schema=table.schema).value_schema)):
        assert pa.table(subject.scan(value_schema=schema)).equals(table)


def test_values_that_would_change_are_rejected(subject):
    both = [
        pa.array([2**31 - 1], pa.date32()),
        pa.array([10**12], pa.timestamp("s")),
        pa.array([86400], pa.time32("s")),
        pa.array([(1, 2, 3)], pa.month_day_nano_interval()),
        pa.array([[("k", 1), ("k", 2)]], pa.map_(pa.string(), pa.int8())),
        pa.StructArray.from_arrays([[1], [2]], ["a", "a"]),
        pa.array([0], pa.decimal128(5, -2)),
    ]
    only_avro = [pa.array([1], pa.time64("ns")), pa.array([2**63], pa.uint64()), pa.array([1], pa.duration("s"))]
    for value_format, columns in [("json", [*both, pa.array(["{"], pa.json_())]), ("avro", both + only_avro)]:
        for column in columns:
            with pytest.raises(headwater.errors.MisuseError):
                subject.write(pa.table({"x": column}), value_format)
