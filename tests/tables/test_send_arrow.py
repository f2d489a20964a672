"""`Producer.send_arrow`: tables are sent as records and read back."""

from __future__ import annotations

import base64
import datetime as dt
import decimal
import json
import math
import re
import signal
import subprocess
import sys
import textwrap
import uuid
from collections.abc import Callable, Iterator
from typing import Any

import duckdb
import headwater
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc
import pytest

pytestmark = pytest.mark.strict_warnings

Read = Callable[..., list[headwater.Record]]
Target = headwater.Broker | str
HEADERS = pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())]))


def send(target: Target, topic: str | None, data: Any, **columns: Any) -> int:
    with headwater.Producer(target) as producer:
        return producer.send_arrow(topic, data, **columns)


def values(target: Target, topic: str, count: int, read_all: Read) -> list[Any]:
    """Returns the values of a topic as parsed JSON, ordered by key, and without the key's field `k`."""
    records = sorted(read_all(target, topic, count), key=lambda record: int(record.key))
    parsed = [record.value if record.value is None else json.loads(record.value) for record in records]
    return [{name: row[name] for name in row if name != "k"} if isinstance(row, dict) else row for row in parsed]


def keyed(**columns: pa.Array) -> pa.Table:
    """Returns a table with an additional column of ascending keys."""
    length = len(next(iter(columns.values())))
    return pa.table({"k": [f"{n}" for n in range(length)], **columns})


def every_column() -> pa.Table:
    return pa.table(
        {
            "k": pa.array([b"a", None, b"", b"\xff\x00"], pa.binary()),
            "v": pa.array([b"1", b"2", None, b""], pa.binary()),
            "h": pa.array([[("x", b"1"), ("x", None)], None, [], [("y", b"")]], HEADERS),
            "p": pa.array([2, 1, 0, 1], pa.int32()),
            "t": pa.array([1_000, 2_000, 3_000, 0], pa.timestamp("ms", "UTC")),
        }
    )


def test_all_columns_are_read_back(target: Target, topic: str) -> None:
    table = every_column()
    roles = {"key": "k", "value": "v", "headers": "h", "partition": "p", "timestamp": "t"}
    assert send(target, topic, table, **roles) == 4
    back = pa.table(headwater.scan(topic, target, value_format="bytes")).sort_by(
        [("partition", "ascending"), ("offset", "ascending")]
    )
    # By partition, then in the order of the table.
    order = [2, 1, 3, 0]
    for role, name in roles.items():
        expected = table.column(name).take(order).to_pylist()
        assert back.column(role).to_pylist() == [[] if role == "headers" and e is None else e for e in expected], role


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_columns_with_a_role_stay_in_the_value(broker: headwater.Broker, topic: str, value_format: str) -> None:
    rows = {
        "id": [7, 8],
        "at": pa.array([1_000_001, 2_000_000], pa.timestamp("us", "UTC")),
        "part": [2, 2],
        "tags": [[{"key": "a", "value": "1"}], []],
    }
    roles = {"key": "id", "timestamp": "at", "partition": "part", "headers": "tags"}
    send(broker, topic, pa.table(rows), value_format=value_format, **roles)
    assert broker.topics[topic].to_arrow(columns=["__fields"]) == pa.table(rows)
    records = [(each.key, each.timestamp, each.partition, each.headers) for each in broker.topics[topic].head()]
    assert records == [(b"7", 1_000, 2, [("a", b"1")]), (b"8", 2_000, 2, [])]


def test_a_key_column_does_not_replace_the_value_of_a_scan(broker: Any, topic: str, read_all: Read) -> None:
    send(broker, topic, pa.table({"id": [7], "__value": [b"as it was"]}), key="id")
    assert [(record.key, record.value) for record in read_all(broker, topic, 1)] == [(b"7", b"as it was")]


def test_a_scan_copies_a_topic(broker: headwater.Broker, topic: str) -> None:
    roles = {"key": "k", "value": "v", "headers": "h", "partition": "p", "timestamp": "t"}
    send(broker, topic, every_column(), **roles)
    copy = f"{topic}-copy"
    headwater.Admin(broker).create_topic(copy, partitions=3, topic_config={"retention.ms": "-1"})
    same = {role: role for role in roles}
    assert send(broker, copy, headwater.scan(topic, broker, value_format="bytes"), **same) == 4
    columns = [*roles, "offset"]
    assert pa.table(headwater.scan(copy, broker, value_format="bytes", columns=columns)) == pa.table(
        headwater.scan(topic, broker, value_format="bytes", columns=columns)
    )


@pytest.mark.parametrize(
    "kind",
    [
        pa.binary(),
        pa.large_binary(),
        pa.binary_view(),
        pa.binary(1),
        pa.string(),
        pa.large_string(),
        pa.string_view(),
        pa.dictionary(pa.int8(), pa.string()),
        pa.dictionary(pa.uint32(), pa.large_binary()),
    ],
    ids=str,
)
def test_string_and_binary_types(broker: headwater.Broker, topic: str, read_all: Read, kind: pa.DataType) -> None:
    if pa.types.is_dictionary(kind):
        column = pa.array([b"a", b"b", None, b"a"], kind.value_type).dictionary_encode().cast(kind)
    else:
        column = pa.array([b"a", b"b", None, b"a"], kind)
    table = pa.table({"c": column, "partition": [0] * 4})
    # A slice starts in the middle of the buffers.
    assert send(broker, topic, table.slice(1), key="c", value="c", partition="partition") == 3
    assert [(r.key, r.value) for r in read_all(broker, topic, 3)] == [(b"b", b"b"), (None, None), (b"a", b"a")]


@pytest.mark.parametrize("kind", [f"{sign}int{bits}" for sign in ("", "u") for bits in (8, 16, 32, 64)])
def test_integer_types_for_partitions(broker: headwater.Broker, topic: str, read_all: Read, kind: str) -> None:
    partitions = pa.array([0, 1, 2, None, 2], kind)
    table = pa.table({"k": ["", "", "", "key-1", ""], "v": list("abcde"), "p": partitions})
    assert send(broker, topic, table, key="k", value="v", partition="p") == 5
    by_value = {r.value: r.partition for r in read_all(broker, topic, 5)}
    with headwater.Producer(broker) as producer:
        by_key = producer.send(topic, key="key-1").result(90).partition
    assert by_value == {b"a": 0, b"b": 1, b"c": 2, b"d": by_key, b"e": 2}


@pytest.mark.parametrize("zone", [None, "UTC", "Europe/Berlin", "+05:30"])
@pytest.mark.parametrize("unit", ["s", "ms", "us", "ns"])
def test_timestamp_units_and_zones(
    broker: headwater.Broker, topic: str, read_all: Read, unit: str, zone: str | None
) -> None:
    moments = pa.array([0, 86_400, 1_700_000_000], pa.timestamp("s", zone)).cast(pa.timestamp(unit, zone))
    send(broker, topic, pa.table({"t": moments, "p": [0, 0, 0]}), value="p", timestamp="t", partition="p")
    assert [r.timestamp for r in read_all(broker, topic, 3)] == [0, 86_400_000, 1_700_000_000_000]


def test_milliseconds_and_now(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    before = dt.datetime.now().timestamp() * 1_000
    table = pa.table({"t": pa.array([5, None], pa.int64()), "p": [0, 0]})
    send(broker, topic, table, value="p", timestamp="t", partition="p")
    set_by_us, now = (r.timestamp for r in read_all(broker, topic, 2))
    assert set_by_us == 5
    assert before - 1 <= now <= dt.datetime.now().timestamp() * 1_000 + 1


def test_columns_with_only_nulls(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    """Polars exports such columns with a buffer that the specification does not allow."""
    frame = pl.DataFrame(
        {
            "k": ["0", "1", "2"],
            "n": [None, None, None],
            "list": [[None], [], None],
            "inner": [{"a": None, "b": 1}, None, {"a": None, "b": 2}],
        }
    )
    assert send(broker, topic, frame, key="k") == 3
    assert values(broker, topic, 3, read_all) == frame.drop("k").to_dicts()
    # Slices start in the middle, and keys and values can be null too.
    assert send(broker, topic, frame.slice(1), key="n", value="n") == 2
    assert [(r.key, r.value) for r in read_all(broker, topic, 5)].count((None, None)) == 2


def test_headers_of_a_map(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    headers = pa.array([[("a", b"1"), ("b", None)], None, []], pa.map_(pa.string(), pa.binary()))
    text = pa.array([[("a", "1")], [("b", None)], []], pa.map_(pa.string(), pa.string()))
    table = pa.table({"h": headers, "text": text, "v": ["0", "1", "2"], "p": [0] * 3})
    send(broker, topic, table, value="v", headers="h", partition="p")
    send(broker, topic, table.slice(1), value="v", headers="text", partition="p")
    assert [r.headers for r in read_all(broker, topic, 5)] == [
        [("a", b"1"), ("b", None)],
        [],
        [],
        [("b", None)],
        [],
    ]


def test_headers_of_other_lists(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    pair = pa.struct([("value", pa.large_string()), ("key", pa.dictionary(pa.int32(), pa.string()))])
    for number, kind in enumerate([pa.list_(pair), pa.large_list(pair), pa.list_(pair, 1)]):
        plain = pa.array([[{"key": "a", "value": "1"}], [{"key": "b", "value": None}]], kind)
        table = pa.table({"h": plain, "v": [f"{number}", f"{number}"], "p": [number, number]})
        send(broker, topic, table.slice(1), value="v", headers="h", partition="p")
    assert [r.headers for r in read_all(broker, topic, 3)] == [[("b", None)]] * 3


class OnlyAnArray:
    """An object that only has `__arrow_c_array__`."""

    def __init__(self, batch: pa.RecordBatch) -> None:
        self.batch = batch

    def __arrow_c_array__(self, requested_schema: object = None) -> object:
        return self.batch.__arrow_c_array__(requested_schema)


def test_tables_of_every_library(target: Target, topic: str, read_all: Read) -> None:
    table = pa.table({"k": [f"{n}" for n in range(6)], "v": list("abcdef"), "n": [1, None, 3, 4, None, 6]})
    halves = pa.concat_tables([table.slice(0, 2), table.slice(2)])
    assert halves.column("v").num_chunks == 2
    batch = table.to_batches()[0]
    many: list[Any] = [
        table,
        halves,
        batch,
        OnlyAnArray(batch),
        halves.to_reader(1),
        pl.DataFrame(halves),
        pd.DataFrame({"k": table["k"].to_pylist(), "v": table["v"].to_pylist()}),
        pa.Table.from_pandas(pd.DataFrame({"k": table["k"].to_pylist(), "v": pd.Categorical(list("abcdef"))})),
    ]
    with headwater.Producer(target) as producer:
        for data in many:
            assert producer.send_arrow(topic, data, key="k", value="v") == 6
    found = sorted((r.key, r.value) for r in read_all(target, topic, 6 * len(many)))
    assert found == sorted([(k.encode(), v.encode()) for k, v in zip("012345", "abcdef", strict=True)] * len(many))


def test_empty_tables(broker: headwater.Broker, topic: str) -> None:
    table = every_column()
    assert send(broker, topic, table.slice(0, 0), value="v") == 0
    assert send(broker, topic, table.schema.empty_table(), key="k") == 0
    assert send(broker, topic, headwater.Topic(topic, broker).to_pandas()) == 0
    assert send(broker, topic, pa.RecordBatchReader.from_batches(table.schema, []), value="v") == 0
    with headwater.Consumer(broker) as consumer:
        ends = consumer.end_offsets([headwater.TopicPartition(topic, p) for p in range(3)])
    assert set(ends.values()) == {0}


def test_rows_as_json(target: Target, topic: str, read_all: Read) -> None:
    table = keyed(
        i=pa.array([1, -2, None], pa.int64()),
        f=pa.array([0.1, 1e300, -0.0], pa.float64()),
        g=pa.array([1.5, None, 2.0], pa.float32()),
        b=pa.array([True, False, None]),
        s=pa.array(['"quoted" \\ \n\t\x01', "žluťoučký 🐎", ""]),
        e=pa.array(["x", None, "x"]).dictionary_encode(),
        l=pa.array([[1, None], [], None], pa.list_(pa.int8())),
        o=pa.array([{"a": 1, "b": {"c": ["x"]}}, {"a": None, "b": None}, None]),
        u=pa.array([2**64 - 1, 0, None], pa.uint64()),
        n=pa.nulls(3),
    )
    assert send(target, topic, table, key="k") == 3
    assert values(target, topic, 3, read_all) == table.drop_columns("k").to_pylist()


def test_json_is_one_line_in_the_order_of_the_columns(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    table = pa.table({"z": [1], "a": ["x"], "p": [0], "m": pa.array([None], pa.int8()), "l": [[1, 2]]})
    send(broker, topic, table, partition="p")
    assert read_all(broker, topic, 1)[0].value == b'{"z":1,"a":"x","p":0,"m":null,"l":[1,2]}'


def test_times_decimals_bytes_and_maps_in_json(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    moment = dt.datetime(2026, 3, 4, 5, 6, 7, 89_000)
    table = keyed(
        date=pa.array([dt.date(2026, 3, 4)]),
        date64=pa.array([dt.date(2026, 3, 4)], pa.date64()),
        time=pa.array([dt.time(5, 6, 7)], pa.time32("s")),
        micros=pa.array([dt.time(5, 6, 7, 8)], pa.time64("us")),
        local=pa.array([moment], pa.timestamp("us")),
        second=pa.array([moment], pa.timestamp("us")).cast(pa.timestamp("s"), safe=False),
        utc=pa.array([moment], pa.timestamp("ms", "UTC")),
        zone=pa.array([moment], pa.timestamp("ns", "Europe/Berlin")),
        decimal=pa.array([decimal.Decimal("-12345678901234567890.10")], pa.decimal128(38, 2)),
        small=pa.array([decimal.Decimal("0.05")], pa.decimal128(5, 2)),
        data=pa.array([b"\x00\xff?"]),
        fixed=pa.array([b"ab"], pa.binary(2)),
        views=pa.array([b""], pa.binary_view()),
        map=pa.array([[("a", 1), ("b", None)]], pa.map_(pa.string(), pa.int32())),
        list=pa.array([[b"x", None]], pa.list_(pa.binary())),
        days=pa.array([[dt.date(1970, 1, 1)]]),
    )
    send(broker, topic, table, key="k")
    text = read_all(broker, topic, 1)[0].value.decode()
    assert '"decimal":-12345678901234567890.10,"small":0.05' in text
    row = json.loads(text)
    del row["k"], row["decimal"], row["small"]
    assert row == {
        "date": "2026-03-04",
        "date64": "2026-03-04",
        "time": "05:06:07",
        "micros": "05:06:07.000008",
        "local": "2026-03-04T05:06:07.089",
        "second": "2026-03-04T05:06:07",
        "utc": "2026-03-04T05:06:07.089Z",
        "zone": "2026-03-04T05:06:07.089Z",
        "data": base64.b64encode(b"\x00\xff?").decode(),
        "fixed": "YWI=",
        "views": "",
        "map": {"a": 1, "b": None},
        "list": ["eA==", None],
        "days": ["1970-01-01"],
    }


def test_non_finite_numbers_in_json(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    odd = [math.nan, math.inf, -math.inf, 1.5]
    send(broker, topic, keyed(x=pa.array(odd), y=pa.array(odd, pa.float32())), key="k")
    assert values(broker, topic, 4, read_all) == [
        {"x": "NaN", "y": "NaN"},
        {"x": "Infinity", "y": "Infinity"},
        {"x": "-Infinity", "y": "-Infinity"},
        {"x": 1.5, "y": 1.5},
    ]


def test_a_value_of_any_type(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    table = keyed(
        struct=pa.array([{"a": 1}, None, {"a": None}]),
        number=pa.array([1.5, None, 2.0]),
        list=pa.array([["x"], None, []]),
        text=pa.array(["plain", None, '"']),
        entry=pa.DictionaryArray.from_arrays(pa.array([0, 1, None], pa.int8()), pa.array(["x", None])),
        nothing=pa.nulls(3),
    )
    expected: dict[str, list[Any]] = {
        "struct": [{"a": 1}, None, {"a": None}],
        "number": [1.5, None, 2.0],
        "list": [["x"], None, []],
        "text": ["plain", None, '"'],
        "entry": ["x", None, None],
        "nothing": [None, None, None],
    }
    admin = headwater.Admin(broker)
    for column, rows in expected.items():
        admin.create_topic(f"{topic}-{column}", partitions=1)
        send(broker, f"{topic}-{column}", table, key="k", value=column, value_format="json")
        assert values(broker, f"{topic}-{column}", 3, read_all) == rows, column
    # Without value_format, text is sent unchanged.
    send(broker, topic, table, key="k", value="text")
    assert sorted(r.value or b"" for r in read_all(broker, topic, 3)) == [b"", b'"', b"plain"]


def test_keys_map_to_the_same_partitions_as_in_produce(target: Target, topic: str, read_all: Read) -> None:
    keys = [f"key-{n}" for n in range(500)]
    send(target, topic, pa.table({"k": keys, "v": keys}), key="k", value="v")
    by_table = {r.key: r.partition for r in read_all(target, topic, 500)}
    with headwater.Producer(target) as producer:
        sent = {key.encode(): producer.send(topic, key=key) for key in keys}
        producer.flush()
    assert by_table == {key: delivery.result(90).partition for key, delivery in sent.items()}
    assert set(by_table.values()) == {0, 1, 2}


def test_rows_name_their_topics(target: Target, broker: headwater.Broker, topic: str, read_all: Read) -> None:
    names = [f"{topic}-{letter}" for letter in "abc"]
    for name in names:
        headwater.Admin(broker).create_topic(name, partitions=1)
    column = pa.array([names[n % 3] for n in range(300)])
    for kind in (column, column.cast(pa.large_string()), column.dictionary_encode()):
        assert send(target, None, pa.table({"topic": kind, "v": [f"{n}" for n in range(300)]}), value="v") == 300
    for number, name in enumerate(names):
        assert [int(r.value) for r in read_all(target, name, 300)] == list(range(number, 300, 3)) * 3
    # With a topic name, the column `topic` is an ordinary column.
    send(target, topic, pa.table({"topic": ["elsewhere"]}))
    assert json.loads(read_all(target, topic, 1)[0].value) == {"topic": "elsewhere"}


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"key": "kye"}, r"key: there is no column `kye`\nhint: the data has `k`, `v`, `h`, `p`, `t`"),
        ({"value": "x"}, r"value: there is no column `x`"),
        ({"key": "h"}, r"key: column `h` has type List.*, expected a string, binary, number, boolean, date or time"),
        ({"headers": "k"}, r"headers: column `k` has type Binary, expected list<struct<key: string, value: binary>>"),
        ({"partition": "t"}, r"partition: column `t` has type Timestamp.*, expected an integer type"),
        ({"timestamp": "p"}, r"timestamp: column `p` has type Int32, expected a timestamp or date type, or int64"),
        ({"value_format": "xml"}, 'value_format expects "json", "avro" or None, got "xml"'),
    ],
)
def test_wrong_columns(broker: headwater.Broker, topic: str, columns: dict[str, Any], message: str) -> None:
    with pytest.raises(headwater.errors.MisuseError, match=message):
        send(broker, topic, every_column(), **columns)


def test_wrong_tables(broker: headwater.Broker, topic: str) -> None:
    twice = pa.Table.from_arrays([pa.array(["a"]), pa.array(["b"])], names=["k", "k"])
    with pytest.raises(headwater.errors.MisuseError, match="key: the data has more than one column `k`"):
        send(broker, topic, twice, key="k")
    with pytest.raises(headwater.errors.MisuseError, match="value: the data has more than one column `k`"):
        send(broker, topic, twice)
    with pytest.raises(
        headwater.errors.MisuseError, match="no column is left for the value\nhint: the data only has `__key`"
    ):
        send(broker, topic, pa.table({"__key": ["a"]}))
    with pytest.raises(
        headwater.errors.MisuseError,
        match=r"topic is None, and the data has no column `__topic`\nhint: name a topic.*it has `k`",
    ):
        send(broker, None, pa.table({"k": ["a"]}))
    with pytest.raises(
        headwater.errors.MisuseError, match="topic: column `__topic` has type Binary, expected a string type"
    ):
        send(broker, None, pa.table({"__topic": [b"a"]}))
    numbers = pa.array([[(1, "a")]], pa.map_(pa.int32(), pa.string()))
    with pytest.raises(
        headwater.errors.MisuseError, match=r"column `m` cannot be written as JSON: the keys of a map must be"
    ):
        send(broker, topic, pa.table({"m": numbers}))
    for data, reason in (
        ({"k": ["a"]}, "dict has neither"),
        (pa.array([1]), "Int64"),
        (pl.Series([1]), "Series is not a stream"),
    ):
        with pytest.raises(headwater.errors.MisuseError, match=f"data expects a table.*{reason}"):
            send(broker, topic, data)


SECOND_FAILS: dict[str, tuple[pa.Table, dict[str, str], str]] = {
    "topic": (
        pa.table({"topic": pa.array([None, None], pa.string()), "v": ["a", "b"]}),
        {},
        "the topic column is null, expected a topic name",
    ),
    "partition": (
        pa.table({"p": pa.array([0, 3], pa.int8()), "v": ["a", "b"]}),
        {"partition": "p"},
        "has 3 partitions, there is no partition 3",
    ),
    "negative partition": (
        pa.table({"p": pa.array([0, -1], pa.int8()), "v": ["a", "b"]}),
        {"partition": "p"},
        "column `p` is -1, expected a partition number, or null",
    ),
    "huge partition": (
        pa.table({"p": pa.array([0, 2**64 - 1], pa.uint64()), "v": ["a", "b"]}),
        {"partition": "p"},
        "expected a partition number, or null",
    ),
    "timestamp": (
        pa.table({"t": pa.array([1, -5], pa.timestamp("us")), "v": ["a", "b"]}),
        {"timestamp": "t"},
        "column `t` is -5 µs, expected a time in 1970 or later, or null",
    ),
    "huge timestamp": (
        pa.table({"t": pa.array([1, 2**62], pa.timestamp("s")), "v": ["a", "b"]}),
        {"timestamp": "t"},
        "expected a time in 1970 or later, or null",
    ),
    "header": (
        pa.table({"h": pa.array([[], [(None, b"x")]], HEADERS), "v": ["a", "b"]}),
        {"headers": "h"},
        "column `h` has a header whose key is null, expected a string",
    ),
    "size": (
        pa.table({"v": ["a", "b" * 2_000_000]}),
        {},
        r"bytes, more than max.request.size=1048576",
    ),
    "calendar": (
        pa.table({"v": pa.array([{"when": 0}, {"when": 2**62}], pa.struct([("when", pa.timestamp("s"))]))}),
        {},
        "column `when` is 4611686018427387904, out of range for Timestamp",
    ),
}


@pytest.mark.parametrize("case", SECOND_FAILS)
def test_errors_name_the_row(broker: headwater.Broker, topic: str, read_all: Read, case: str) -> None:
    table, columns, message = SECOND_FAILS[case]
    by_row = "topic" in table.schema.names
    if by_row:
        table = table.set_column(0, "topic", pa.array([topic, None]))
    # Only the producer knows the partitions and the largest record.
    count, sent = (1, "the row before it was sent") if case in ("partition", "size") else (0, "nothing was sent")
    with headwater.Producer(broker) as producer:
        with pytest.raises(headwater.errors.MisuseError, match=rf"^row 1: .*{message}.* \({sent}\)(\nhint: |$)"):
            producer.send_arrow(None if by_row else topic, table, value="v", **columns)
        producer.produce(topic, "after", partition=0)
    assert headwater.scan(topic, broker).count() == count + 1
    assert b"after" in [record.value for record in read_all(broker, topic, count + 1)]


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_a_table_is_checked_as_a_whole_and_a_stream_by_batch(broker: Any, topic: str, value_format: Any) -> None:
    table = pa.Table.from_batches(pa.table({"day": pa.array([0, 1, 2, 2**30], pa.date32())}).to_batches(2))
    for data, sent, count in (
        (table, "nothing was sent", 0),
        (pl.from_arrow(table, rechunk=False), "nothing was sent", 0),
        (table.to_reader(), "the first 2 rows were sent", 2),
    ):
        with pytest.raises(headwater.errors.MisuseError, match=rf"^row 3: .*out of range.* \({sent}\)"):
            send(broker, topic, data, value_format=value_format)
        assert headwater.scan(topic, broker).count() == count


def test_rows_are_counted_over_batches(broker: headwater.Broker, topic: str) -> None:
    table = pa.table({"v": ["x"] * 25_000, "p": pa.array([0] * 24_321 + [9] + [0] * 678)})
    with headwater.Producer(broker) as producer:
        with pytest.raises(
            headwater.errors.MisuseError, match=r"^row 24321: .*\(the 24321 rows before it were sent\)(\nhint: |$)"
        ):
            producer.send_arrow(topic, table.to_reader(1_000), value="v", partition="p")
        producer.flush()
    assert pa.table(headwater.scan(topic, broker, value_format="bytes", columns=["offset"])).num_rows == 24_321


class Stream:
    """Hides everything of a reader but Arrow's C interface, which passes errors as text."""

    def __init__(self, reader: pa.RecordBatchReader) -> None:
        self.__arrow_c_stream__ = reader.__arrow_c_stream__


@pytest.mark.parametrize(
    ("error", "wrap", "raised", "message"),
    [
        (OSError("the disk is gone"), lambda reader: reader, OSError, "^the disk is gone"),
        (
            OSError("the disk is gone"),
            Stream,
            headwater.errors.MisuseError,
            r"^cannot read the data at row 10: .*the disk is gone\. \(the 10 rows before it were sent\)(\nhint: |$)",
        ),
        (KeyboardInterrupt(), Stream, KeyboardInterrupt, "^$"),
    ],
    ids=["reader", "stream", "ctrl-c"],
)
def test_data_that_ends_in_an_error(
    broker: headwater.Broker, topic: str, error: BaseException, *, wrap: Any, raised: type[BaseException], message: str
) -> None:
    table = pa.table({"v": ["x"] * 10})

    def batches() -> Iterator[pa.RecordBatch]:
        yield table.to_batches()[0]
        raise error

    reader = pa.RecordBatchReader.from_batches(table.schema, batches())
    with headwater.Producer(broker) as producer, pytest.raises(raised, match=message):
        producer.send_arrow(topic, wrap(reader), value="v")
    assert pa.table(headwater.scan(topic, broker, value_format="bytes", columns=["offset"])).num_rows == 10


def test_an_unknown_topic(broker: headwater.Broker) -> None:
    with (
        headwater.Producer(broker) as producer,
        pytest.raises(headwater.HeadwaterError, match=r"^row 0: .* \(nothing was sent\)(\nhint: |$)"),
    ):
        producer.send_arrow("no such topic", pa.table({"v": ["x"]}), value="v")
    with pytest.raises(headwater.errors.ClosedError):
        producer.send_arrow("t", pa.table({"v": ["x"]}), value="v")


def test_serializers_are_not_applied(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    def fail(_: Any) -> bytes:
        raise AssertionError

    with headwater.Producer(broker, key_serializer=fail, value_serializer=fail) as producer:
        producer.send_arrow(topic, pa.table({"k": ["a"], "v": ["b"]}), key="k", value="v")
    assert [(r.key, r.value) for r in read_all(broker, topic, 1)] == [(b"a", b"b")]


@pytest.mark.long
def test_more_than_the_buffer_holds(target: Target, topic: str) -> None:
    rows = 200_000
    table = pa.table({"k": pc.cast(pa.array(range(rows)), pa.string()), "v": ["x" * 100] * rows})
    with headwater.Producer(target, buffer_memory=65_536, batch_size=8_192) as producer:
        assert producer.send_arrow(topic, table, key="k", value="v") == rows
        assert producer.buffered_bytes <= 65_536
    keys = pa.table(headwater.scan(topic, target, value_format="bytes", columns=["key"]))["key"]
    assert pc.count_distinct(keys).as_py() == rows == len(keys)


def test_an_unreachable_broker(topic: str) -> None:
    with headwater.Producer("127.0.0.1:1", max_block_ms=100) as producer:
        with pytest.raises(headwater.HeadwaterError, match=r"^row 0: .* \(nothing was sent\)(\nhint: |$)") as caught:
            producer.send_arrow(topic, pa.table({"v": ["x"]}), value="v")
        assert caught.value.retriable


def test_callbacks_run_during_the_call(broker: headwater.Broker, topic: str) -> None:
    reports: list[object] = []
    with headwater.Producer(broker, buffer_memory=65_536, batch_size=8_192, linger_ms=0) as producer:
        producer.produce(topic, b"first", on_delivery=lambda error, metadata: reports.append(error))
        producer.send_arrow(topic, pa.table({"v": ["x" * 100] * 5_000}), value="v")
        assert reports == [None]


def test_an_exception_of_a_callback_ends_the_call(broker: headwater.Broker, topic: str) -> None:
    def fail(error: object, metadata: object) -> None:
        raise ZeroDivisionError

    with headwater.Producer(broker, buffer_memory=65_536, batch_size=8_192, linger_ms=0) as producer:
        producer.produce(topic, b"first", on_delivery=fail)
        with pytest.raises(ZeroDivisionError) as caught:
            producer.send_arrow(topic, pa.table({"v": ["x" * 100] * 5_000}), value="v")
    (note,) = getattr(caught.value, "__notes__", ["row 1 (the row before it was sent)"])
    assert re.fullmatch(r"row \d+ \((the (\d+ rows|row) before it (were|was) sent|nothing was sent)\)", note)


def test_sending_from_a_callback_runs_no_other_callbacks(broker: headwater.Broker, topic: str) -> None:
    events: list[str] = []

    def send_table(error: object, metadata: object) -> None:
        producer.produce(topic, b"second", on_delivery=lambda error, metadata: events.append("second"))
        producer.send_arrow(topic, pa.table({"v": ["x" * 100] * 5_000}), value="v")
        events.append("first")

    with headwater.Producer(broker, buffer_memory=65_536, batch_size=8_192, linger_ms=0) as producer:
        producer.produce(topic, b"first", on_delivery=send_table)
        producer.flush()
    assert events == ["first", "second"]


def interrupted(code: str) -> subprocess.CompletedProcess[str]:
    """Runs code and interrupts it when it prints `ready`."""
    process = subprocess.Popen(
        [sys.executable, "-W", "ignore", "-c", textwrap.dedent(code)], stdout=subprocess.PIPE, text=True
    )
    assert process.stdout is not None
    assert process.stdout.readline().strip() == "ready"
    process.send_signal(signal.SIGINT)
    output, _ = process.communicate(timeout=60)
    return subprocess.CompletedProcess(process.args, process.returncode, output)


def test_ctrl_c_while_the_buffer_is_full() -> None:
    done = interrupted(
        """
        import headwater, pyarrow as pa, socket
        # Accepts connections but never responds.
        silent = socket.create_server(("127.0.0.1", 0))
        producer = headwater.Producer(f"127.0.0.1:{silent.getsockname()[1]}", max_block_ms=600_000)
        try:
            print("ready", flush=True)
            producer.send_arrow("t", pa.table({"v": ["x"]}), value="v")
        except KeyboardInterrupt:
            print("interrupted")
        """
    )
    assert done.stdout == "interrupted\n"


def test_ctrl_c_while_sending() -> None:
    done = interrupted(
        """
        import headwater, pyarrow as pa
        batch = pa.record_batch({"v": ["x" * 10] * 1_000})
        def endless():
            for number in range(1 << 62):
                if number == 10:
                    print("ready", flush=True)
                yield batch
        with headwater.Broker(listen=None) as broker:
            headwater.Admin(broker).create_topic("t", topic_config={"retention.bytes": "1000000"})
            with headwater.Producer(broker) as producer:
                try:
                    producer.send_arrow("t", pa.RecordBatchReader.from_batches(batch.schema, endless()), value="v")
                except KeyboardInterrupt:
                    print("interrupted")
        """
    )
    assert done.stdout == "interrupted\n"


@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_a_decoded_table_is_sent_as_it_was_read(broker: headwater.Broker, topic: str, value_format: Any) -> None:
    fields = {"key": 1, "value": 2, "topic": "sports", "timestamp": 3, "__offset": 4}
    with headwater.Producer(broker) as producer:
        producer.produce(topic, json.dumps(fields), key="k", partition=1, headers=[("h", b"v")])
    table = pa.table(headwater.scan(topic, broker, value_format="json", include_metadata=True))
    send(broker, None, table, partition="__partition", value_format=value_format)
    (row,) = table.to_pylist()
    assert pa.table(headwater.scan(topic, broker, include_metadata=True)).to_pylist() == [row, row | {"__offset": 1}]


def records(broker: headwater.Broker, topic: str) -> list[tuple[Any, ...]]:
    found = headwater.Topic(topic, broker).head(100)
    return sorted(((each.timestamp, each.key, each.value, each.headers) for each in found), key=lambda each: each[0])


@pytest.mark.parametrize("method", ["to_arrow", "to_pandas", "to_polars", "scan", "lazy"])
@pytest.mark.parametrize("headers", [[], [("h", None), ("h", b"\xff")]], ids=str)
@pytest.mark.parametrize(
    ("value", "options"),
    [
        ('{"n":1}', {"include_metadata": True}),
        ("text", {}),
        ('{"n": 1}', {"value_format": "bytes", "key_format": "string", "include_metadata": True}),
        ('{"n":1}', {"columns": ["__fields", "__key", "__timestamp", "__headers", "__tombstone"]}),
        ('{"n":1}', {"key_format": "json", "columns": ["n", "__key", "__key_bytes", "__timestamp", "__headers"]}),
    ],
    ids=["decoded", "raw", "decoded keys", "tombstones", "key bytes"],
)
def test_what_was_read_goes_to_a_topic_with_fewer_partitions(
    *, broker: headwater.Broker, topic: str, method: str, headers: Any, value: str, options: dict[str, Any]
) -> None:
    copy = f"{topic}-copy"
    with headwater.Admin(broker) as admin, headwater.Producer(broker) as producer:
        admin.create_topic(copy, partitions=1, topic_config={"retention.ms": "-1"})
        for n in range(3):
            is_tombstone = n == 1 and "__tombstone" in options.get("columns", ())
            producer.produce(
                topic, None if is_tombstone else value, key=f"{n}", partition=n, headers=headers, timestamp=n
            )
    send(broker, copy, getattr(headwater.Topic(topic, broker), method)(**options))
    assert records(broker, copy) == records(broker, topic)


@pytest.mark.parametrize("method", ["to_arrow", "to_pandas", "to_polars"])
def test_bad_rows_are_sent_as_they_were_read(broker: headwater.Broker, topic: str, method: str) -> None:
    with headwater.Producer(broker) as producer:
        for key, value in [(b"a", '{"a":1,"b":2}'), (b"\xff", '{"a": "x", "b": 3}'), (b"c", "garbage")]:
            producer.produce(topic, value, key=key, partition=0)
    options = {"value_format": "json", "value_schema": "a long, b long", "key_format": "string", "bad_rows": "column"}
    rows = getattr(headwater.Topic(topic, broker), method)(**options, include_metadata=True)
    with pytest.warns(RuntimeWarning, match="bad rows are sent as the bytes"):
        send(broker, f"{topic}-copy", rows)
    assert records(broker, f"{topic}-copy") == records(broker, topic)


def test_nulls_in_the_lists_of_duckdb_stay_null(broker: headwater.Broker, topic: str) -> None:
    send(broker, topic, duckdb.sql("SELECT [1, null] a, [[true, null], [false]] b, [[1], null] c").df())
    [record] = headwater.Topic(topic, broker).head()
    assert record.value == b'{"a":[1,null],"b":[[true,null],[false]],"c":[[1],null]}'


DAYS = pd.to_datetime(["2026-03-01"])


@pytest.mark.parametrize(
    ("index", "fields"),
    [
        (pd.RangeIndex(1), {}),
        (pd.Index([7]), {}),
        (pd.RangeIndex(1, name="id"), {"id": 0}),
        (pd.Index([1], name="n"), {}),
        (pd.Index([2], name="n"), {"index": 2}),
        (pd.Index(["a"]), {"index": "a"}),
        (DAYS, {"index": "2026-03-01T00:00:00"}),
        (DAYS.tz_localize("Asia/Tokyo"), {"index": "2026-02-28T15:00:00Z"}),
        (pd.MultiIndex.from_arrays([["a"], [7], [0.5]], names=["x", None, None]), {"x": "a", "level_2": 0.5}),
    ],
)
def test_an_index_is_sent_unless_it_numbers_the_rows(broker: Any, topic: str, index: Any, fields: Any) -> None:
    send(broker, topic, pd.DataFrame({"n": [1]}, index=index))
    assert json.loads(records(broker, topic)[0][2]) == {"n": 1, **fields}


def test_an_index_and_a_uuid_can_be_parts_of_the_record(broker: headwater.Broker, topic: str) -> None:
    key = uuid.UUID(int=255)
    ids = pd.arrays.ArrowExtensionArray(pa.array([key.bytes], pa.uuid()))
    send(broker, topic, pd.DataFrame({"id": ids, "n": [1]}, index=DAYS), key="id", timestamp="index")
    value = f'{{"id":"{key}","n":1,"index":"2026-03-01T00:00:00"}}'.encode()
    assert records(broker, topic) == [(1_772_323_200_000, str(key).encode(), value, [])]


def test_null_columns_come_back_in_their_order(broker: headwater.Broker, topic: str) -> None:
    rows = {"a": [None, 1], "b": [2, 3], "c": [None, None]}
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table(rows), key="b")
        with pytest.raises(headwater.errors.MisuseError, match="`send_arrow` sends each row"):
            producer.produce_many(topic, pa.table(rows))
    back = headwater.scan(topic, broker, columns=["__fields"]).to_arrow()
    assert list(back.sort_by("b").to_pydict().items()) == list(rows.items())


def test_a_key_of_digits_is_not_silently_read_as_a_binary_number(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"id": [1545]}), key="id")
    with pytest.warns(RuntimeWarning, match='`key_format="json"` reads such text'):
        headwater.scan(topic, broker, key_format="int").to_arrow()
    assert headwater.scan(topic, broker, key_format="json").to_arrow()["__key"].to_pylist() == [1545]
