"""A table has what was sent: its fields, keys and headers if there are any, and text as strings."""

import json
import logging
import pickle
import sqlite3

import headwater
import pyarrow as pa
import pytest
from headwater.errors import CorruptRecordError, QueryError

pytestmark = pytest.mark.strict_warnings

METADATA = ["__topic", "__partition", "__offset", "__timestamp", "__timestamp_type"]
SCHEMAS = [{}, {"value_schema": "id long"}]


def send(broker, topic, keys, value=b'{"id":1}', **options):
    with headwater.Producer(broker) as producer:
        for key in keys:
            producer.produce(topic, value, key=key, partition=0, **options)


def read(broker, topic, **options):
    return headwater.scan(topic, broker, **options).to_arrow()


@pytest.mark.parametrize("options", SCHEMAS)
def test_a_table_has_keys_and_headers_once_a_record_has_them(broker, topic, options):
    send(broker, topic, [None, None])
    assert read(broker, topic, **options).column_names == ["id"]
    send(broker, topic, ["Tromsø"])
    assert read(broker, topic, **options).to_pydict() == {"id": [1, 1, 1], "__key": [None, None, "Tromsø"]}
    send(broker, topic, [None], headers={"trace": b"1"})
    assert read(broker, topic, **options).column_names == ["id", "__key", "__headers"]


@pytest.mark.parametrize(
    ("value", "read_options", "send_options"),
    [
        (b'{"id":1}', {}, {}),
        (b'{"id":1}', {"value_schema": "id long"}, {}),
        (b"[1,2]", {}, {"value": "value"}),
    ],
)
def test_rows_that_are_sent_on_keep_keys_and_deletions(*, broker, topic, value, read_options, send_options):
    send(broker, topic, ["a"], value)
    send(broker, topic, ["a"], None)
    with headwater.Producer(broker) as producer:
        producer.send_arrow(f"{topic}-copy", read(broker, topic, **read_options), **send_options)
    copy = read(broker, f"{topic}-copy", value_format="bytes", columns=["key", "value"])
    assert copy.to_pydict() == {"key": [b"a", b"a"], "value": [value, None]}


def test_the_usual_calls_of_pandas_and_polars_work(broker, topic):
    send(broker, topic, [None] * 4)
    frame = headwater.scan(topic, broker).to_pandas()
    assert len(frame.dropna()) == 4
    assert len(frame.drop_duplicates()) == 1
    database = sqlite3.connect(":memory:")
    assert frame.to_sql("rows", database) == 4
    database.close()
    assert headwater.scan(topic, broker).to_polars().write_csv() == "id\n1\n1\n1\n1\n"
    assert headwater.sql(f'SELECT DISTINCT * FROM "{topic}"', broker).fetchall() == [(1,)]


@pytest.mark.parametrize("state", [False, True])
def test_metadata_comes_by_name_or_with_one_option(broker, topic, state):
    send(broker, topic, ["a"])
    options = {"current_state": state}
    assert read(broker, topic, **options).column_names == ["id", "__key"]
    assert read(broker, topic, include_metadata=True, **options).column_names == ["id", "__key", *METADATA]
    assert read(broker, topic, columns=["id"], include_metadata=True, **options).column_names == ["id", *METADATA]
    named = read(broker, topic, columns=["__offset", "__headers", "__key"], **options)
    assert named.to_pylist() == [{"__offset": 0, "__headers": [], "__key": "a"}]


@pytest.mark.parametrize(
    ("key", "is_text"),
    [
        ("Tromsø 🌧".encode(), True),
        (b"a\tb\r\n", True),
        (b"", True),
        ((65).to_bytes(4, "big"), False),
        (b"\x7f", False),
        ("\x9b".encode(), False),
        ("Tromsø".encode("latin-1"), False),
    ],
)
def test_one_key_that_is_not_text_keeps_all_as_bytes(broker, topic, key, is_text):
    send(broker, topic, ["Oslo", key])
    expected = ["Oslo", key.decode()] if is_text else [b"Oslo", key]
    for options in (*SCHEMAS, {"columns": ["__key"]}):
        assert read(broker, topic, **options)["__key"].to_pylist() == expected


def test_plain_text_is_a_string_unless_bytes_are_chosen(broker, topic):
    send(broker, topic, ["Oslo"], "-3 °C")

    def first(**options):
        return read(broker, topic, columns=["key", "value"], **options).to_pylist()[0]

    assert first() == {"key": "Oslo", "value": "-3 °C"}
    assert first(key_format="bytes") == {"key": b"Oslo", "value": "-3 °C"}
    assert first(value_format="bytes") == {"key": b"Oslo", "value": "-3 °C".encode()}
    send(broker, topic, ["Oslo"], b"\x89PNG")
    assert first() == {"key": "Oslo", "value": "-3 °C".encode()}


def test_plain_text_has_keys_and_headers_once_a_record_has_them(broker, topic, tmp_path):
    send(broker, topic, [None], "hello")
    frame = headwater.scan(topic, broker).to_polars()
    assert frame.columns == ["value", "topic", "partition", "offset", "timestamp", "timestamp_type"]
    assert frame.drop_nulls().write_csv().splitlines()[1].startswith("hello,")
    assert headwater.sql(f'SELECT key, headers FROM "{topic}"', broker).fetchall() == [(None, [])]
    assert len(read(broker, topic, value_format="bytes").column_names) == 8
    with headwater.Producer(broker) as producer:
        producer.send_arrow(f"{topic}-copy", frame)
    assert broker.topics[f"{topic}-copy"].head()[0].value == b"hello"

    for key in (None, "Oslo"):
        send(broker, topic, [key], "hello")
        headwater.export(topic, broker, tmp_path)
        assert read(broker, topic, lake=tmp_path).column_names == read(broker, topic).column_names
        query = f'SELECT max(key), max(len(headers)) FROM "{topic}"'
        assert headwater.sql(query, broker, lake=tmp_path).fetchall() == [(key, 0)]


@pytest.mark.parametrize(
    ("value", "failing", "hint", "working", "options"),
    [
        ("1.5", "avg(value)", 'value_format="json"', "avg(value)", {"value_format": "json"}),
        (
            "a,1.5",
            "avg(n)",
            '"csv".*`value_schema`',
            "avg(n)",
            {"value_format": "csv", "value_schema": "s string, n double"},
        ),
        ('[{"n":1.5}]', "n", r"unnest\(value, recursive := true\)", "unnest(value, recursive := true)", {}),
    ],
)
def test_a_query_of_values_without_fields_gets_a_hint(*, broker, topic, value, failing, hint, working, options):
    send(broker, topic, [None], value)
    with pytest.raises(QueryError, match=hint):
        headwater.sql(f'SELECT {failing} FROM "{topic}"', broker)
    assert headwater.sql(f'SELECT {working} FROM "{topic}"', broker, **options).fetchall() == [(1.5,)]


def test_parts_and_copies_of_a_scan_keep_its_types(broker, topic):
    send(broker, topic, ["Oslo"])
    with headwater.Producer(broker) as producer:
        producer.produce(topic, b'{"id":2}', key=b"\xff", partition=1)
    for options in SCHEMAS:
        parts = headwater.scan(topic, broker.bootstrap_servers, **options).split()
        schemas = {pa.schema(pickle.loads(pickle.dumps(part))) for part in parts}
        assert schemas == {pa.schema({"id": pa.int64(), "__key": pa.binary()})}


def test_a_sample_hides_no_key(broker, topic):
    send(broker, topic, [None])
    send(broker, topic, ["Oslo"])
    with pytest.warns(RuntimeWarning, match="lacks the column `__key`"):
        assert read(broker, topic, sample=1).column_names == ["id"]
    with headwater.Producer(broker) as producer:
        producer.send_arrow(f"{topic}-copy", headwater.scan(topic, broker, sample=1))
    assert {record.key for record in broker.topics[f"{topic}-copy"].head()} == {None, b"Oslo"}
    send(broker, topic, [b"\xff"])
    with pytest.raises(CorruptRecordError, match=r'the key at offset 2 is bad(.|\n)*key_format="bytes"'):
        read(broker, topic, start={0: 1}, sample=1)
    with pytest.raises(CorruptRecordError, match="the key at offset 2 is bad") as caught:
        headwater.sql(f'SELECT max(id), max(__key) FROM "{topic}"', broker, start={0: 1}, sample=1)
    assert "bad_rows" not in str(caught.value)
    with pytest.raises(CorruptRecordError, match="the key at offset 2 is bad"):
        headwater.scan(topic, broker, start={0: 1}, sample=1).lazy().select("__key").collect()
    assert read(broker, topic, start={0: 1}, sample=1, key_format="bytes")["__key"].to_pylist() == [b"Oslo", b"\xff"]


def test_the_header_with_the_types_of_a_job_adds_no_column(broker, topic):
    send(broker, topic, [None], headers={"headwater.types": "id long"})
    assert read(broker, topic).column_names == ["id"]


def test_a_remembered_inference_knows_the_keys(broker, topic):
    send(broker, topic, [b"\xff"])
    send(broker, topic, [None] * 1200, json.dumps({"id": 1, "text": "x" * 1000}))
    assert read(broker, topic).schema.field("__key").type == pa.binary()
    send(broker, topic, ["Oslo"])
    assert read(broker, topic).schema.field("__key").type == pa.binary()


def test_the_current_state_compares_text_keys_in_their_canonical_form(broker, topic):
    send(broker, topic, ['{"a": 1, "b": 2}', '{"b":2,"a":1}'])
    assert read(broker, topic, current_state=True).to_pylist() == [{"id": 1, "__key": '{"b":2,"a":1}'}]


def test_the_columns_of_a_poll_do_not_depend_on_its_records(broker, topic):
    with headwater.Consumer(broker, topic) as consumer:
        for key in (None, "Oslo"):
            send(broker, topic, [key])
            rows = pa.table(consumer.poll_arrow(timeout=60))
            assert rows.to_pylist() == [{"id": 1, "__key": key and key.encode(), "__headers": [], "__tombstone": False}]
        batch = consumer.poll_arrow(timeout=0, include_metadata=True)
        assert pa.schema(batch).names == ["id", "__key", *METADATA, "__headers", "__tombstone"]


def test_a_process_shows_one_note_for_a_topic_until_its_types_change(broker, topic, caplog, monkeypatch):
    monkeypatch.setattr(logging.getLogger("headwater.notes"), "handlers", [caplog.handler])
    send(broker, topic, ["Oslo"])
    for _ in range(2):
        read(broker, topic)
        read(broker, topic, value_format="json")
        headwater.sql(f'SELECT count(*), max(id), max(__key) FROM "{topic}"', broker).fetchall()
        with headwater.Consumer(broker, topic) as consumer:
            assert len(consumer.poll_arrow(timeout=60)) == 1
    send(broker, topic, ["Oslo"], b'{"id":1.5}')
    read(broker, topic)
    assert caplog.messages == [f"reading {topic} as JSON; value schema: id {type}" for type in ("long", "double")]
