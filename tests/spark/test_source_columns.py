"""Which columns of the record a typed read has, and what a write makes of them. Without a JVM."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import headwater
import pyarrow as pa
import pytest
from pyspark.sql.types import StructType
from pyspark_headwater.errors import SourceError
from support.spark.rows import scan_rows
from support.spark.without_jvm import Frame, Query, write

JSON = {"valueFormat": "json", "startingOffsets": "earliest"}
METADATA = ["__topic", "__partition", "__offset", "__timestamp", "__timestampType"]
HEADERS = [{"key": "h", "value": b"1"}]
AVRO_FILE = '{"type": "record", "name": "Row", "fields": [{"name": "value", "type": "string"}]}'

inferred_or_chosen = pytest.mark.parametrize("types", [{}, {"valueSchema": "n long"}], ids=["inferred", "chosen"])


def send(bootstrap: str, topic: str, value: Any, **parts: Any) -> None:
    with headwater.Producer(bootstrap) as producer:
        producer.produce(topic, value, partition=1, timestamp=1000, **parts)


@inferred_or_chosen
@pytest.mark.parametrize("key", [None, b"Oslo", b"\xff"])
def test_only_inference_adds_the_column_of_keys(
    bootstrap: str, topic: str, types: dict[str, str], key: bytes | None
) -> None:
    send(bootstrap, topic, {"n": 1}, key=key, headers={"h": "1"} if key else None)
    frame = Frame(bootstrap, subscribe=topic, **JSON, **types)
    if key is None or types:
        assert frame.schema.names == (["n", "__tombstone"] if types else ["n"])
        assert None not in frame.rows(*frame.schema.names)[0], "`dropna()` would drop this row"
        frame = Frame(bootstrap, subscribe=topic, includeColumns="__key", **JSON, **types)
    assert frame.schema.names == (["n", "__tombstone", "__key"] if types else ["n", "__key"])
    assert frame.rows("n", "__key") == [(1, key)]


@pytest.mark.parametrize(
    ("format", "encoded", "decoded"),
    [("string", b"a", "a"), ("short", b"\0\7", 7), ("long", bytes(8), 0), ("float", bytes(4), 0.0)],
)
def test_a_simple_format_is_the_type_before_any_key_or_value(
    bootstrap: str, topic: str, format: str, encoded: bytes, decoded: Any
) -> None:
    send(bootstrap, topic, None)
    frame = Frame(bootstrap, subscribe=topic, valueFormat=format, keyFormat=format)
    assert [frame.schema[name].dataType.typeName() for name in ("value", "__key")] == [format] * 2
    send(bootstrap, topic, encoded, key=encoded)
    assert frame.rows("value", "__key") == [(None, None), (decoded, decoded)]


@pytest.mark.parametrize(
    ("options", "encoded"),
    [({"valueFormat": "string"}, b"a"), ({"valueFormat": "avro", "valueSchema": AVRO_FILE}, b"\2a")],
    ids=["simple format", "schema file"],
)
@pytest.mark.parametrize("key", [None, b"Oslo"])
def test_types_from_the_options_give_the_same_columns_for_any_records(
    bootstrap: str, topic: str, options: dict[str, str], encoded: bytes, key: bytes | None
) -> None:
    send(bootstrap, topic, encoded, key=key)
    frame = Frame(bootstrap, subscribe=topic, **options)
    assert frame.schema.names == ["value", "__tombstone"]
    assert frame.rows(*frame.schema.names) == [("a", False)]
    assert Frame(bootstrap, subscribe=topic, includeColumns="__key", **options).rows("__key") == [(key,)]


def test_registered_types_without_keys_give_only_the_fields(bootstrap: str, topic: str) -> None:
    with headwater.Producer(bootstrap) as producer:
        producer.send_arrow(topic, pa.table({"n": [1]}), value_format="avro")
    assert Frame(bootstrap, subscribe=topic, valueFormat="avro").schema.names == ["n"]


def test_a_stream_of_registered_types_has_keys_and_later_tombstones(bootstrap: str, topic: str) -> None:
    with headwater.Producer(bootstrap) as producer:
        producer.send_arrow(topic, pa.table({"n": [1], "__key": ["a"]}), value_format="avro")
    query = Query(bootstrap, subscribe=topic, valueFormat="avro", startingOffsets="earliest")
    assert query.run() == [{"n": 1, "__key": b"a", "__tombstone": False}]
    send(bootstrap, topic, None, key="a")
    assert query.run() == [{"n": None, "__key": b"a", "__tombstone": True}]


@inferred_or_chosen
def test_one_option_adds_all_metadata(bootstrap: str, topic: str, types: dict[str, str]) -> None:
    send(bootstrap, topic, {"n": 1}, key="a")
    options = {"subscribe": topic, **JSON, **types}
    frame = Frame(bootstrap, includeMetadata="true", includeHeaders="true", includeColumns="__offset", **options)
    default = ["n", "__tombstone"] if types else ["n", "__key"]
    assert frame.schema.names == [*default, *METADATA, "__headers"]
    assert frame.rows(*METADATA) == [(topic, 1, 0, datetime.fromtimestamp(1, UTC), 0)]
    assert Frame(bootstrap, includeMetadata="false", **options).schema.names == default


@pytest.mark.parametrize("spelling", ["__timestampType", "__timestamptype", "__TIMESTAMPTYPE"])
def test_metadata_can_be_named_in_any_case(bootstrap: str, topic: str, spelling: str) -> None:
    send(bootstrap, topic, {"n": 1})
    frame = Frame(bootstrap, subscribe=topic, includeColumns=f"{spelling}, __Partition", **JSON)
    assert frame.schema.names == ["n", "__partition", "__timestampType"]
    assert frame.rows("__partition", "__timestampType") == [(1, 0)]


def test_a_schema_overrides_the_options(bootstrap: str, topic: str, capsys: pytest.CaptureFixture[str]) -> None:
    send(bootstrap, topic, {"n": 1})
    schema = StructType().add("n", "long").add("__timestampType", "integer")
    Frame(bootstrap, schema, subscribe=topic, includeColumns="__timestamptype", **JSON)
    assert "overrides" not in capsys.readouterr().err
    frame = Frame(bootstrap, schema, subscribe=topic, includeMetadata="true", **JSON)
    assert "overrides includeColumns, includeMetadata" in capsys.readouterr().err
    assert frame.rows("n", "__timestampType") == [(1, 0)]


@inferred_or_chosen
def test_a_read_reports_the_keys_that_it_leaves_out(
    bootstrap: str, topic: str, types: dict[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    send(bootstrap, topic, {"n": 1})
    frame = Frame(bootstrap, subscribe=topic, **JSON, **types)
    assert frame.rows("n") == [(1,)]
    assert "__key" not in capsys.readouterr().err
    send(bootstrap, topic, {"n": 2}, key="Oslo")
    assert frame.rows("n") == [(1,), (2,)]
    assert "set `includeColumns=__key`" in capsys.readouterr().err


@pytest.mark.parametrize("types", [{"schemaInference": "true"}, {"valueSchema": "n long"}], ids=["inferred", "chosen"])
def test_the_first_key_of_a_stream_comes_later(bootstrap: str, topic: str, types: dict[str, str]) -> None:
    send(bootstrap, topic, {"n": 1})
    query = Query(bootstrap, subscribe=topic, includeColumns="__key", includeHeaders="true", **JSON, **types)
    assert query.run() == [{"n": 1, "__key": None, "__headers": None, "__tombstone": False}]
    send(bootstrap, topic, {"n": 2}, key="Oslo", headers={"h": "1"})
    assert query.run() == [{"n": 2, "__key": b"Oslo", "__headers": HEADERS, "__tombstone": False}]
    send(bootstrap, topic, {"n": 3}, key=b"\xff")
    assert query.run() == [{"n": 3, "__key": b"\xff", "__headers": None, "__tombstone": False}]


@pytest.mark.parametrize("has_metadata", [False, True])
def test_a_stream_passes_on_keys_headers_and_later_tombstones(
    bootstrap: str, topic: str, admin: headwater.Admin, has_metadata: bool
) -> None:
    admin.create_topic(copy := f"{topic}-copy", partitions=1, topic_config={"retention.ms": -1})
    send(bootstrap, topic, {"n": 1}, key="a", headers={"h": "1"})
    included = {"includeColumns": "__key", "includeHeaders": "true", "includeMetadata": str(has_metadata)}
    query = Query(bootstrap, subscribe=topic, valueSchema="n long", **included, **JSON)
    send(bootstrap, topic, {}, key="b")
    send(bootstrap, topic, None, key="a")
    write(bootstrap, query.schema, query.run(), topic=copy, valueFormat="json")
    rows = scan_rows(bootstrap, copy)
    assert [(row.key, row.value, row.headers) for row in rows] == [
        (b"a", b'{"n":1}', (("h", b"1"),)),
        (b"b", b'{"n":null}', ()),
        (b"a", None, ()),
    ]
    assert [row.timestamp_ms == 1000 for row in rows] == [has_metadata] * 3


@pytest.mark.parametrize(
    "types", [{"valueSchema": "n long"}, {"valueFormat": "string"}, {"schemaInference": "true"}, {}], ids=str
)
def test_a_tombstone_never_loses_its_key(bootstrap: str, topic: str, types: dict[str, str]) -> None:
    send(bootstrap, topic, {"n": 1})
    options = {"subscribe": topic, **JSON, **types}
    default, keeping, skipping = (
        Frame(bootstrap, **options, includeColumns=names) for names in ("", "__key,__tombstone", "__tombstone")
    )
    send(bootstrap, topic, None, key="a")
    with pytest.raises(SourceError, match=rf"(?s){topic}-1 has a tombstone at offset 1.*=__key,__tombstone.*to skip"):
        default.rows()
    assert keeping.rows("__key", "__tombstone") == [(None, False), (b"a", True)]
    assert skipping.rows("__tombstone") == [(False,), (True,)]


def test_a_schema_without_the_column_of_tombstones_stops_at_one(bootstrap: str, topic: str) -> None:
    send(bootstrap, topic, {}, key="a")
    schema = StructType().add("n", "long").add("__key", "binary")
    query = Query(bootstrap, schema, subscribe=topic, **JSON)
    assert query.run() == [{"n": None, "__key": b"a"}]
    send(bootstrap, topic, None, key="a")
    with pytest.raises(SourceError, match=r"(?s)tombstone at offset 1.*`__key binary, __tombstone boolean` to the"):
        query.run()
    frame = Frame(bootstrap, schema.add("__tombstone", "boolean"), subscribe=topic, **JSON)
    assert frame.rows("__key", "__tombstone") == [(b"a", False), (b"a", True)]
    assert len(Frame(bootstrap, StructType().add("__offset", "long"), subscribe=topic, **JSON).rows("__offset")) == 2
