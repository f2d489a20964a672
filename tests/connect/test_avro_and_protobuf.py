"""Real Debezium events in Avro, in a scan and in the SQL sink, and the records of Confluent's serializers."""

import json
from datetime import datetime

import headwater
import pyarrow as pa
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from headwater.connect import SqlSink
from support import debezium
from support.debezium import avro
from support.pipelines import Pipeline, SqliteFile
from support.protos import message_class


def scanned(pipeline, records, format):
    pipeline.send(*records)
    options = {"value_format": format, "key_format": format, "envelope": "debezium", "bad_rows": "column"}
    table = pa.table(headwater.scan(pipeline.name, pipeline.target, columns=["__key", "__fields"], **options))
    varying = ["__source_ts_ms", "__value_error", "__value_raw"]
    # As text, because NaN differs from itself.
    rows = [
        {name: bool(each) if name in varying else repr(each) for name, each in row.items()} for row in table.to_pylist()
    ]
    return table.schema, rows


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize("is_live", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_scan_reads_debezium_in_avro_like_its_json(pipeline, broker, tmp_path, request, is_live):
    recording = avro.record(tmp_path, request.getfixturevalue("pg")) if is_live else None
    schema, rows = scanned(pipeline, avro.replay(broker, pipeline.name, recording), "avro")
    events = [(event["key"], event["value"]) for event in debezium.recorded(schemas=True)]
    expected_schema, expected = scanned(Pipeline(broker, f"{pipeline.name}-json"), events, "json")
    assert (schema, len(rows), rows[0]["price"]) == (expected_schema, debezium.RECORD_COUNT, "Decimal('12.34')")
    assert rows == expected


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_debezium_in_avro_rebuilds_the_table(pipeline, broker, sql, pg):
    for statement in (debezium.TABLE, *debezium.CHANGES):
        pg(statement)
    records = avro.replay(broker, pipeline.name)
    sink = SqlSink(url=sql.url, topic=pipeline.name, table="copy", mode="upsert", value_format="avro")
    for part in (records[:10], records[10:]):
        pipeline.send(*part)
        pipeline.run(sink)
    columns = "id, big, wide, flag, name, cast(price as text), cast(amount as text), cast(day as text), story, added"
    if sql is pg:
        columns += ", raw, clock, clock_ms, moment, moment_ms, instant, token, document, tree, numbers, words"
    assert sql(f"select {columns} from copy order by id") == pg(f"select {columns} from things order by id")


def test_protobuf_with_ids_in_headers_and_plain_avro_keys(pipeline, broker, pg, tmp_path):
    text = 'syntax = "proto3"; message M { int64 timestamp = 1; map<string, int32> tags = 2; }'
    message = message_class(tmp_path / "m.proto", text, "M")
    with headwater.Admin(broker) as admin, SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        admin.create_topic(pipeline.name, partitions=3)
        values = ProtobufSerializer(message, registry, {"schema.id.serializer": header_schema_id_serializer})
        keys = AvroSerializer(registry, json.dumps("long"))
        with headwater.Producer(broker, key_serializer=keys, value_serializer=values) as producer:
            for key, value in [(1, message(timestamp=5, tags={"a": 1})), (2, message()), (3, message()), (3, None)]:
                producer.produce(pipeline.name, value, key=key, partition=key % 3)
    formats = {"value_format": "protobuf", "key_format": "avro", "schema_registry": broker.schema_registry_url}
    pipeline.run(SqlSink(url=pg.url, topic=pipeline.name, table="t", mode="upsert", key=["id"], **formats))
    assert pg('select id, "timestamp", tags from t order by id') == [(1, 5, {"a": 1}), (2, 0, {})]


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_topic_that_moves_from_json_to_avro(pipeline, broker, pg):
    pipeline.send((None, {"n": 1}), (None, b"\0\0\0\x70\0unknown"))
    with headwater.Producer(broker) as producer:
        table = pa.table({"n": [2], "at": pa.array([1001], pa.timestamp("ns"))})
        producer.send_arrow(pipeline.name, table, value_format="avro")
    sink = SqlSink(url=pg.url, topic=pipeline.name, table="t", dead_letters=pipeline.dead)
    assert pipeline.run(sink).dead_letters == 1
    assert pg("select * from t") == [(1, None), (2, datetime(1970, 1, 1, microsecond=1))]


def test_fields_keep_names_that_a_scan_changes(pipeline, broker, pg):
    def table_of(row):
        return pa.table({f"{name}_" if name.startswith("__") else name: [value] for name, value in row.items()})

    first = {"n": 0, "__key": 1, "offset": 2}
    second = {"key": 3, "__value_error": 4, "__value_raw": 5, "N": 6} | first
    with headwater.Producer(broker) as producer:
        producer.send_arrow(pipeline.name, table_of(first), value_format="avro")
        producer.flush()
        with pipeline.start(SqlSink(url=pg.url, topic=pipeline.name, table="t", value_format="avro")) as runner:
            runner.catch_up()
            producer.send_arrow(pipeline.name, table_of(second), value_format="avro")
            producer.flush()
            runner.catch_up()
    assert pg("select json_strip_nulls(to_json(t)) from t") == [(first,), (second,)]


def test_json_schema_values_do_not_depend_on_other_records(pipeline, broker, pg):
    with SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        number = registry.register_schema(f"{pipeline.name}-value", Schema('{"type": "object"}', "JSON"))
    prefix = b"\0" + number.to_bytes(4, "big")
    rows = [{"n": 1, "doc": {"a": 1}}, {"n": 2, "doc": {"a": "x", "b": [1, "y"]}}, {"n": 2.5, "doc": {}}]
    records = [(prefix + b'"k%d"' % at, prefix + json.dumps(row).encode()) for at, row in enumerate(rows)]
    sink = SqlSink(url=pg.url, topic=pipeline.name, table="t", mode="upsert", key=["id"], value_format="json-schema")
    for start, end in ((0, 2), (2, 3)):
        pipeline.send(*records[start:end])
        pipeline.run(sink)
        expected = [(row | {"id": f"k{at}"},) for at, row in enumerate(rows[:end])]
        assert pg("select to_json(t) from t order by id") == expected


def framed(broker, subject, text, kind):
    with SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        return registry.register_schema(subject, Schema(text, kind)).to_bytes(5, "big")


@pytest.mark.long
@pytest.mark.parametrize("has_table", [False, True])
def test_renamed_avro_fields_keep_their_columns(pipeline, broker, sql, has_table):
    def frame(part, **aliases):
        fields = [{"name": name, "type": "int", "aliases": old} for name, old in aliases.items()]
        schema = {"type": "record", "name": part, "fields": fields}
        return framed(broker, f"{pipeline.name}-{part}", json.dumps(schema), "AVRO")

    sink = SqlSink(url=sql.url, topic=pipeline.name, table="t", mode="upsert")
    if has_table:
        sql("create table t (id int primary key, a int); insert into t values (1, 1)")
    else:
        pipeline.send((frame("key", id=[]) + b"\2", frame("value", id=[], a=[]) + b"\2\2"))
        pipeline.run(sink)
    key = frame("key", code=["id"])
    pipeline.send((key + b"\4", frame("value", code=["id"], b=["a"]) + b"\4\4"))
    assert pipeline.run(sink).warnings == []
    pipeline.send((key + b"\6", frame("value", code=[], c=["b"]) + b"\6\6"), (key + b"\2", None))
    assert pipeline.run(sink).warnings == []
    assert sql("select * from t order by id") == [(2, 2), (3, 3)]


def test_old_avro_records_get_the_defaults_of_the_newest_version(pipeline, broker, sql):
    def frame(*fields):
        schema = {"type": "record", "name": "R", "fields": [{"type": "int"} | field for field in fields]}
        return framed(broker, f"{pipeline.name}-value", json.dumps(schema), "AVRO")

    first = frame({"name": "a"})
    second = frame({"name": "b", "aliases": ["a"]})
    third = frame({"name": "c", "aliases": ["b"], "default": 9}, {"name": "n", "type": ["int", "null"], "default": 7})
    pipeline.send((None, first + b"\2"), (None, second + b"\4"), (None, third + b"\6\2"), (None, first + b"\x08"))
    assert pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t")).warnings == []
    assert sql("select * from t order by c") == [(1, 7), (2, 7), (3, None), (4, 7)]


@pytest.mark.long
@pytest.mark.parametrize("has_plain_row", [False, True])
def test_stored_rows_get_the_default_of_a_new_field(pipeline, broker, sql, has_plain_row):
    def frame(*fields):
        schema = {"type": "record", "name": "R", "fields": [{"name": "a", "type": "int"}, *fields]}
        return framed(broker, f"{pipeline.name}-value", json.dumps(schema), "AVRO")

    sink = SqlSink(url=sql.url, topic=pipeline.name, table="t")
    pipeline.send((None, frame() + b"\2"), *[(None, {"a": 0})] * has_plain_row)
    pipeline.run(sink)
    second = frame({"name": "n", "type": ["string", "null"], "default": "EUR"})
    # The second run must leave the null of the first one.
    for value in (b"\4\2", b"\6\0\2x"):
        pipeline.send((None, second + value))
        warnings = pipeline.run(sink).warnings
        assert any("lack the default of the new field `n`" in each for each in warnings) == (
            has_plain_row and value == b"\4\2"
        )
    first = None if has_plain_row else "EUR"
    assert sql("select * from t where a > 0 order by a") == [(1, first), (2, None), (3, "x")]


def test_a_new_default_inside_a_stored_document_is_reported(pipeline, broker, tmp_path):
    def frame(*fields):
        price = {"type": "record", "name": "Price", "fields": [{"name": "amount", "type": "int"}, *fields]}
        schema = {"type": "record", "name": "Order", "fields": [{"name": "price", "type": price}]}
        return framed(broker, f"{pipeline.name}-value", json.dumps(schema), "AVRO")

    sink = SqlSink(url=SqliteFile(tmp_path / "lite").url, topic=pipeline.name, table="t")
    pipeline.send((None, frame() + b"\2"))
    pipeline.run(sink)
    pipeline.send((None, frame({"name": "currency", "type": "string", "default": "EUR"}) + b"\2\2x"))
    assert "lack the default of the new field `price.currency`" in pipeline.run(sink).warnings[0]


def test_nested_fields_are_those_of_a_scan_and_keep_their_names(pipeline, broker, tmp_path):
    def frame(*fields):
        price = {"type": "record", "name": "Price", "fields": fields}
        schema = {"type": "record", "name": "Order", "fields": [{"name": "price", "type": price}]}
        return framed(broker, f"{pipeline.name}-value", json.dumps(schema), "AVRO")

    lite = SqliteFile(tmp_path / "lite")
    currency = {"name": "currency", "type": "string", "default": "EUR"}
    sink = SqlSink(url=lite.url, topic=pipeline.name, table="t")
    pipeline.send((None, frame({"name": "amt", "type": "int"}) + b"\x0a"))
    frame({"name": "amount", "type": "int", "aliases": ["amt"]}, currency)
    pipeline.run(sink)
    prices = pa.table(headwater.scan(pipeline.name, broker, value_format="avro"))["price"].to_pylist()
    assert prices == [{"amount": 5, "currency": "EUR"}]
    pipeline.send((None, frame({"name": "total", "type": "int", "aliases": ["amount"]}, currency) + b"\x0a\6EUR"))
    pipeline.run(sink)
    assert [json.loads(price) for (price,) in lite("select price from t")] == prices * 2


@pytest.mark.long
def test_protobuf_numbers_keep_their_columns(pipeline, broker, sql, caplog):
    versions = [("int32 a = 1;", "0801"), ("int32 b = 1;", "0802"), ("int32 a = 2; int32 b = 1;", "08031009")]
    for fields, value in [*versions, versions[0]]:
        frame = framed(broker, f"{pipeline.name}-value", f'syntax = "proto3"; message M {{ {fields} }}', "PROTOBUF")
        pipeline.send((None, frame + b"\0" + bytes.fromhex(value)))
        pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t"))
    assert sql("select * from t order by a") == [(1, None), (1, None), (2, None), (3, 9)]
    assert "`a` is stored in `a_2`" in caplog.text
