"""The framings of other registries and of Avro itself are decoded, or named."""

from __future__ import annotations

import io
import json
import sqlite3
import uuid
import zlib
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import fastavro
import headwater
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import zstandard
from fastavro.schema import fingerprint, to_parsing_canonical_form
from headwater import connect, errors
from support import server
from support.catalogs import Moto
from support.protos import message_class
from support.stores import isolate
from support.tokens import Web

pytestmark = pytest.mark.strict_warnings

Framed = tuple[bytes, list[tuple[str, bytes]]]
VERSION = uuid.UUID("b7b4a7f0-9c96-4e4a-a687-fb5de9ef0c63")
ORDER = {
    "type": "record",
    "name": "Order",
    "namespace": "shop",
    "doc": "no part of the fingerprint",
    "fields": [{"name": "n", "type": "long"}, {"name": "note", "type": ["null", "string"], "default": None}],
}
ROWS = [{"n": 0, "note": None}, {"n": 7, "note": "long " * 50_000}]
PROTO = (
    'syntax = "proto3"; package p; message B { map<int32, int32> a = 1; message C { int64 n = 1; } } '
    "message A { string s = 1; }"
)


def avro(row: Any, schema: Any = ORDER) -> bytes:
    fastavro.schemaless_writer(encoded := io.BytesIO(), schema, row)
    return encoded.getvalue()


def glue(payload: bytes, version: uuid.UUID = VERSION, *, compressed: bool = False) -> bytes:
    return b"\3\5" + version.bytes + zlib.compress(payload) if compressed else b"\3\0" + version.bytes + payload


def single_object(payload: bytes, schema: Any = ORDER) -> bytes:
    return b"\xc3\1" + bytes.fromhex(fingerprint(to_parsing_canonical_form(schema), "CRC-64-AVRO")) + payload


def container(*rows: dict[str, Any], codec: str = "null", schema: Any = ORDER) -> bytes:
    fastavro.writer(file := io.BytesIO(), schema, rows, codec)
    return file.getvalue()


def zstandard_container(row: dict[str, Any]) -> bytes:
    """fastavro needs another library for this codec."""
    metadata = {"avro.schema": json.dumps(ORDER).encode(), "avro.codec": b"zstandard"}
    block = avro(1, "long") + avro(zstandard.compress(avro(row)), "bytes")
    return b"Obj\1" + avro(metadata, {"type": "map", "values": "bytes"}) + VERSION.bytes + block + VERSION.bytes


FRAMINGS: dict[str, tuple[str, Callable[[bytes], Framed]]] = {
    "glue": ("AWS Glue", lambda payload: (glue(payload), [])),
    "glue with zlib": ("AWS Glue", lambda payload: (glue(payload, compressed=True), [])),
    "apicurio": ("Apicurio", lambda payload: (b"\0" + (1).to_bytes(8) + payload, [])),
    "global id": ("Apicurio", lambda payload: (payload, [("apicurio.value.globalId", (1).to_bytes(8))])),
    "content id": ("Apicurio", lambda payload: (payload, [("apicurio.value.contentId", (1).to_bytes(8))])),
    "single object": ("single-object", lambda payload: (single_object(payload), [])),
    "azure": ("Azure", lambda payload: (payload, [("content-type", b"avro/binary+" + VERSION.hex.encode())])),
}


@pytest.fixture
def write(broker: Any, topic: str) -> Callable[..., None]:
    def write(*values: bytes | Framed) -> None:
        with headwater.Producer(broker) as producer:
            for each in values:
                value, headers = each if isinstance(each, tuple) else (each, [])
                producer.produce(topic, value, headers=headers, partition=0)

    return write


@pytest.fixture
def read(broker: Any, topic: str) -> Callable[..., list[dict[str, Any]]]:
    return lambda **options: headwater.scan(topic, broker, columns=["__fields"], **options).to_arrow().to_pylist()


def register(broker: Any, topic: str, table: pa.Table) -> bytes:
    """Returns the frame of a schema in the cluster's registry."""
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, table, value_format="avro")
    return headwater.scan(topic, broker, value_format="bytes").to_arrow()["value"][0].as_py()[:5]


@pytest.mark.parametrize("framing", FRAMINGS)
def test_a_framing_is_named_and_read_with_a_schema_file(framing: str, write: Any, read: Any, tmp_path: Path) -> None:
    name, frame = FRAMINGS[framing]
    write(*(frame(avro(row)) for row in ROWS))
    with pytest.raises(headwater.HeadwaterError, match=f"(?s){name}.*hint: .*`value_schema`"):
        read()
    with pytest.raises(headwater.HeadwaterError, match=f"(?s){name}.*`.avsc`"):
        read(value_format="avro", value_schema="n long")
    (file := tmp_path / "order.avsc").write_text(json.dumps(ORDER))
    assert read(value_schema=str(file)) == ROWS


@pytest.mark.parametrize("framing", ["glue", "glue with zlib", "apicurio", "global id"])
def test_json_needs_no_schema(framing: str, write: Any, read: Any) -> None:
    write(*(FRAMINGS[framing][1](json.dumps(row).encode()) for row in ROWS))
    assert read() == ROWS


def test_protobuf_messages_are_found_by_rank_or_name(write: Any, read: Any, tmp_path: Path) -> None:
    payload = message_class(tmp_path / "p.proto", PROTO, "p.B.C")(n=5).SerializeToString()
    # In order: p.A, p.B, p.B.AEntry, p.B.C.
    ranked = b"\3" + payload
    named = b"\3\n\1C" + payload
    write(glue(ranked), glue(ranked, compressed=True), b"\0" + (9).to_bytes(8) + named, b"\0\0\0\x7f\0" + named)
    write(FRAMINGS["global id"][1](payload), glue(b"\0\n\1x"))
    rows = read(value_schema=f"{tmp_path}/p.proto#B.C")
    assert rows == [{"n": 5, "s": None, "__type": "p.B.C"}] * 5 + [{"n": None, "s": "x", "__type": "p.A"}]


def test_container_files_bring_their_schema(write: Any, read: Any) -> None:
    write(*(container(ROWS[1], codec=codec) for codec in ("null", "deflate", "snappy")), zstandard_container(ROWS[1]))
    write(container({"n": 1}, schema={**ORDER, "fields": ORDER["fields"][:1]}))
    assert read() == [ROWS[1]] * 4 + [{"n": 1, "note": None}]
    write(container(*ROWS), container(), container(ROWS[0], codec="bzip2"), container(ROWS[0])[:-1])
    found = [row["__value_error"] for row in read(bad_rows="column")[5:]]
    for error, expected in zip(found, ["with 2 records", "with 0 records", "`bzip2`", "ends too early"], strict=True):
        assert expected in error


def test_a_fingerprint_must_be_that_of_the_file(write: Any, read: Any) -> None:
    kinds = [
        {"type": "array", "items": {"type": "enum", "name": "other.Kind", "symbols": ["A", "B"]}},
        {"type": "map", "values": ["null", "Order", {"type": "fixed", "name": "Id", "size": 2}, "other.Kind"]},
        {"type": "int", "logicalType": "date"},
    ]
    schema = {**ORDER, "fields": [{"name": f"f{at}", "type": kind} for at, kind in enumerate(kinds)]}
    write(single_object(b"\0\0\0", schema), single_object(b"\0\0\0"))
    good, bad = read(value_schema=(json.dumps(schema), "f2 date"), bad_rows="column")
    assert good["__value_error"] is None
    assert "not the given one" in bad["__value_error"]


def test_decompression_has_a_limit(write: Any, read: Any) -> None:
    write(glue(avro({"n": 1, "note": "x" * 300_000}), compressed=True), glue(avro(ROWS[0]), compressed=True)[:-6])
    rows = read(value_schema=json.dumps(ORDER), bad_rows="column", config={"headwater.decoded.bytes.max": 1 << 20})
    assert "headwater.decoded.bytes.max" in rows[0]["__value_error"]
    assert "cannot be decompressed" in rows[1]["__value_error"]


def test_batches_count_the_size_after_decompression(broker: Any, topic: str, write: Any, monkeypatch: Any) -> None:
    write(*(glue(json.dumps({"n": n, "s": "x" * 200_000}).encode(), compressed=True) for n in range(7)))
    batches: list[list[int]] = []

    class Collector(connect.RowSink):
        def write(self, rows: Any, position: Any) -> None:
            batches.append([row.fields["n"] for row in rows])
            assert position["offsets"]["0"] == batches[-1][-1] + 1

    monkeypatch.setattr("headwater.connect._runner.delivery.BATCH_BYTES_MAX", 500_000)
    connect.Runner({topic: Collector(topic=topic)}, broker).catch_up()
    assert batches == [[0, 1, 2], [3, 4, 5], [6]]
    for schema in (None, "s string"):
        scan = headwater.scan(topic, broker, value_schema=schema, config={"headwater.decoded.bytes.max": 1 << 20})
        assert max(map(len, pa.RecordBatchReader.from_stream(scan))) == 2


def test_one_file_for_several_versions_causes_a_warning(write: Any, read: Any) -> None:
    write(glue(avro(ROWS[0])), glue(avro(ROWS[0]), compressed=True))
    assert read(value_schema=json.dumps(ORDER)) == [ROWS[0]] * 2
    write(glue(avro(ROWS[0]), uuid.UUID(int=1)))
    with pytest.warns(RuntimeWarning, match="name several schemas"):
        read(value_schema=json.dumps(ORDER))


def test_ids_of_other_registries_are_not_looked_up_in_ours(broker: Any, topic: str, write: Any, read: Any) -> None:
    frame = register(broker, f"{topic}-other", pa.table({"unrelated": [1]}))
    long_id = bytes(4) + frame[1:]
    write(b"\0" + long_id + b"\2\2", (b"\2\2", [("apicurio.value.globalId", long_id)]))
    with pytest.raises(headwater.HeadwaterError, match="Apicurio"):
        read()


def test_a_copied_header_does_not_hide_a_frame(broker: Any, topic: str, write: Any, read: Any) -> None:
    frame = register(broker, f"{topic}-other", pa.table({"n": [1]}))
    write(FRAMINGS["azure"][1](frame + b"\2\2"))
    assert read() == [{"n": 1}]


def test_the_id_zero_is_not_taken_for_a_long_id(write: Any, read: Any) -> None:
    row = {"n": 0, "note": "abc"}
    write(bytes(5) + avro(row))
    assert read(value_schema=json.dumps(ORDER)) == [row]


def test_a_value_that_may_be_a_number_causes_a_warning(broker: Any, topic: str, write: Any, read: Any) -> None:
    write(register(broker, f"{topic}-other", pa.table({"s": ["a"]})) + b"\2\2a")
    with pytest.warns(RuntimeWarning, match="values of 8 bytes .* use the format `long`"):
        assert read() == [{"s": "a"}]
    assert read(value_format="avro") == [{"s": "a"}]


def test_sinks_and_commands_decode_framings_too(broker: Any, topic: str, write: Any, tmp_path: Path) -> None:
    write(container({"n": 3, "note": "a"}, codec="deflate"), glue(b'{"n": 4, "note": "b"}', compressed=True))
    sink = connect.SqlSink(url=f"sqlite:///{tmp_path}/shop.db", topic=topic, table="t")
    connect.Runner({topic: sink}, broker).catch_up()
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        assert database.execute("select n, note from t order by n").fetchall() == [(3, "a"), (4, "b")]
    done = server.headwater("consume", topic, "--value-format", "auto", "-b", broker.bootstrap_servers)
    assert [json.loads(line)["n"] for line in done.stdout.splitlines()] == [3, 4]


@pytest.mark.parametrize("is_exported", [False, True])
@pytest.mark.parametrize(
    "framed",
    [lambda key, id: glue(key, uuid.UUID(int=id)), lambda key, id: b"\0" + id.to_bytes(8) + key],
    ids=["glue", "apicurio"],
)
def test_keys_of_several_versions(broker: Any, topic: str, tmp_path: Path, framed: Any, is_exported: bool) -> None:
    def state(name: str, **options: Any) -> list[int]:
        if not is_exported:
            return sorted(pa.table(headwater.scan(topic, broker, current_state=True, **options))["n"].to_pylist())
        headwater.export(topic, broker, tmp_path / name, current_state=True, **options)
        return sorted(pq.read_table(tmp_path / name)["n"].to_pylist())

    with headwater.Producer(broker) as producer:
        for n in range(2):
            producer.send(topic, json.dumps({"n": n}), key=framed(b'{"id": %d}' % n, 1), partition=0).result()
        assert state("bytes") == [0, 1]
        producer.send(topic, '{"n": 2}', key=framed(b'{"id": 0}', 2), partition=0).result()
    with pytest.warns(RuntimeWarning, match='several schemas .* `key_format="auto"`'):
        assert state("bytes") == [0, 1, 2]
    assert state("fields", key_format="auto") == [1, 2]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::DeprecationWarning")
def test_only_an_outage_of_glue_is_retried(write: Any, read: Any, tmp_path: Path, monkeypatch: Any) -> None:
    def fails(expected: type[Exception]) -> None:
        with pytest.raises(expected, match="AWS Glue") as caught:
            read(schema_registry="glue://eu-west-1")
        assert caught.value.retriable == (expected is errors.ConnectionFailedError)

    write(glue(avro(ROWS[0])))
    isolate(monkeypatch, tmp_path)
    monkeypatch.setattr("headwater._clouds.glue._has_answered", set())
    monkeypatch.setattr("botocore.endpoint.Endpoint._needs_retry", lambda *_, **__: False)
    with Web(lambda _: (200, {"DataFormat": "AVRO", "SchemaDefinition": json.dumps(ORDER)})) as web:
        monkeypatch.setenv("AWS_ENDPOINT_URL", web.url)
        fails(errors.AuthenticationError)
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
            monkeypatch.setenv(name, "test")
        assert read(schema_registry="glue://eu-west-1") == ROWS[:1]
        for code, expected in {
            "AccessDeniedException": errors.AuthorizationError,
            "UnrecognizedClientException": errors.AuthenticationError,
            "ThrottlingException": errors.ConnectionFailedError,
            "ExpiredTokenException": errors.ConnectionFailedError,
        }.items():
            web.answer = lambda _, code=code: (400, {"__type": code})
            fails(expected)


def test_glue_takes_only_a_region(write: Any, read: Any) -> None:
    write(glue(avro(ROWS[0])))
    with pytest.raises(headwater.HeadwaterError, match="takes only a region") as raised:
        read(schema_registry="glue://key:secret@eu-west-1")
    assert "secret" not in str(raised.value)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::DeprecationWarning")
def test_schemas_are_looked_up_in_glue(
    broker: Any, topic: str, write: Any, read: Any, *, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    import boto3

    wider = {**ORDER, "fields": [*ORDER["fields"], {"name": "more", "type": "int", "default": 9}]}
    with Moto() as moto:
        for name, value in moto.variables.items():
            monkeypatch.setenv(name, value)
        client = boto3.Session().client("glue", region_name="eu-west-1")

        def create(data_format: str, text: str) -> uuid.UUID:
            options = {"DataFormat": data_format, "SchemaDefinition": text, "Compatibility": "NONE"}
            created = client.create_schema(RegistryId={"RegistryName": "r"}, SchemaName=uuid.uuid4().hex, **options)
            return uuid.UUID(created["SchemaVersionId"])

        client.create_registry(RegistryName="r")
        write(
            glue(avro({"n": 1}), create("AVRO", json.dumps(ORDER))),
            glue(avro({"n": 2, "more": 3}, wider), create("AVRO", json.dumps(wider)), compressed=True),
            glue(b"\3\x08\3", create("PROTOBUF", PROTO), compressed=True),
            glue(b'{"n": 4}', create("JSON", '{"type": "object", "properties": {"n": {"type": "integer"}}}')),
        )
        options = {"schema_registry": "glue://eu-west-1"}
        assert [(row["n"], row["more"]) for row in read(**options)][1:] == [(2, 3), (3, None), (4, None)]
        assert headwater.export(topic, broker, tmp_path, **options).records == 4
        flags = ["--value-format", "auto", "--schema-registry", "glue://eu-west-1", "-b", broker.bootstrap_servers]
        lines = server.headwater("consume", topic, *flags).stdout.splitlines()
        assert [json.loads(line)["n"] for line in lines] == [1, 2, 3, 4]
        with pytest.raises(headwater.HeadwaterError, match="AWS Glue's registry, but their schema is unknown"):
            read(schema_registry="glue://us-east-1")
        with headwater.Producer(broker) as producer, pytest.raises(headwater.HeadwaterError, match="only be used to"):
            producer.send_arrow(topic, pa.table({"n": [1]}), value_format="avro", **options)
    # An outage must not turn good records into bad rows.
    with pytest.raises(headwater.HeadwaterError, match=r"(?s)AWS Glue: .*glue:GetSchemaVersion"):
        read(schema_registry="glue://eu-west-2", bad_rows="column")
