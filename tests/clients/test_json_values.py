"""`produce` sends Python objects as JSON, and `Record.json` parses them."""

from __future__ import annotations

import asyncio
import datetime as dt
import enum
import json
import math
import subprocess
import sys
from collections import OrderedDict, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from itertools import islice
from types import MappingProxyType
from typing import Any, ClassVar
from uuid import UUID
from zoneinfo import ZoneInfo

import headwater
import numpy as np
import pandas as pd
import pyarrow as pa
import pydantic
import pytest
from headwater import aio
from headwater.errors import MisuseError

pytestmark = pytest.mark.strict_warnings

Read = Callable[..., list[headwater.Record]]
Send = Callable[..., list[headwater.Record]]

NOON = dt.datetime(2026, 7, 1, 12)
OSLO = ZoneInfo("Europe/Oslo")
SCALARS = [
    *(7, -(2**63), True, 0.1, 1.0, -0.0, 1e16, 1e21, 1.5e-7, math.inf, -math.inf),
    *(NOON, NOON.replace(microsecond=120_000), NOON.replace(tzinfo=OSLO), dt.datetime(1, 1, 1, microsecond=1)),
    *(NOON.date(), dt.time(1, 2, 3, 4), dt.timedelta(days=4), dt.timedelta(microseconds=-1)),
    *(Decimal("1.50"), Decimal("-1E-10"), Decimal("12345678901234567890.123456789"), UUID(int=2**100)),
    *(np.int8(-3), np.uint64(2**64 - 1), np.float32(0.1), np.float16(0.1), np.float64(2.5), np.bool_(True)),
    *(np.datetime64("2026-07-01T12:00:00.000000001"), np.datetime64("1960-07-01T12:00:01"), np.timedelta64(5, "ns")),
]


@pytest.fixture
def send(broker: headwater.Broker, topic: str, read_all: Read) -> Send:
    def send(values: list[Any], keys: list[Any] | None = None) -> list[headwater.Record]:
        with headwater.Producer(broker) as producer:
            producer.produce_many(topic, values, keys, partition=0)
        return read_all(broker, topic, len(values))

    return send


def test_values_are_spelled_as_by_send_arrow(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    others = ['a "quote", \\, \n, \x01 and ø 😀', b"\x00\xff", bytearray(b"ab"), [1.5, None], {"inner": None}]
    arrays = [np.array([1, 2]), np.array([0.1], "float32"), np.array(["2026-07-01T12:00:00.000000001"], "M8[ns]")]
    row = {f"c{number}": value for number, value in enumerate([*SCALARS, *others, *arrays])}
    table = pa.Table.from_pylist([row])
    times = {
        "nanos": pd.Timestamp("2026-07-01 12:00:00.000000001", tz=OSLO),
        "micros": pd.Timestamp("2026-07-01 12:00:00.5", tz=OSLO),
        "naive": pd.Timestamp("2026-07-01"),
        "span": pd.Timedelta(1_000_000_001),
    }
    with headwater.Producer(broker) as producer:
        for value, rows in [(row, table), (times, pd.DataFrame([times]))]:
            producer.produce(topic, value, key="same")
            producer.send_arrow(topic, pa.table(rows).append_column("__key", [["same"]]))
    values = [record.value for record in read_all(broker, topic, 4)]
    assert values[0::2] == values[1::2]


def test_keys_are_spelled_as_by_send_arrow(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    with headwater.Producer(broker) as producer:
        for key in SCALARS:
            producer.produce(topic, "", key=key, partition=0)
            producer.send_arrow(topic, pa.table({"k": [key], "p": [0]}), key="k", partition="p")
    keys = [record.key for record in read_all(broker, topic, 2 * len(SCALARS))]
    assert keys[0::2] == keys[1::2]
    assert keys[0] == b"7"


def test_missing_values_are_null(send: Send) -> None:
    missing = [None, math.nan, np.float32("nan"), np.float64("nan"), Decimal("NaN"), pd.NA, pd.NaT, np.ma.masked]
    missing += [np.datetime64("NaT", "ns"), np.timedelta64("NaT", "s")]
    records = send([{"x": each} for each in missing], missing)
    assert {(record.key, record.value) for record in records} == {(None, b'{"x":null}')}


def test_only_none_is_a_tombstone(send: Send) -> None:
    records = send([None, {}, [], 0, False, 21.5, "text"])
    assert [record.value for record in records] == [None, b"{}", b"[]", b"0", b"false", b"21.5", b"text"]
    for missing in (math.nan, pd.NA, pd.NaT):
        with pytest.raises(headwater.errors.MisuseError, match="would delete its key"):
            send([missing])


class Size(enum.Enum):
    LARGE = "L"


@dataclass(slots=True)
class Line:
    unit: ClassVar[str] = "kg"
    size: Size
    at: dt.datetime


class Order(pydantic.BaseModel):
    price: Decimal
    tip: float
    at: dt.datetime
    receipt: pydantic.HttpUrl
    lines: list[Line]


def test_objects_and_containers(send: Send) -> None:
    line = Line(Size.LARGE, NOON)
    line_text = '{"size":"L","at":"2026-07-01T12:00:00"}'
    at = NOON.replace(tzinfo=OSLO)
    url = pydantic.HttpUrl("http://a/")
    reordered = OrderedDict(a=1, b=2)
    reordered.move_to_end("a")
    cases = [
        (line, line_text),
        (
            Order(price=Decimal("1.50"), tip=math.nan, at=at, receipt=url, lines=[line]),
            f'{{"price":1.50,"tip":null,"at":"{at.isoformat()}","receipt":"http://a/","lines":[{line_text}]}}',
        ),
        (next(pd.DataFrame({"a": [1]}).itertuples(index=False)), '{"a":1}'),
        (reordered, '{"b":2,"a":1}'),
        ([defaultdict(int, a=1), MappingProxyType({"b": (1, {2})})], '[{"a":1},{"b":[1,[2]]}]'),
        ({1: 1, 2.5: 2, None: 3, NOON.date(): 4, np.str_("s"): 5}, '{"1":1,"2.5":2,"null":3,"2026-07-01":4,"s":5}'),
        ([np.array([[1.0, math.nan]]), np.array(0.1, "float32")], "[[[1.0,null]],0.1]"),
        ([10**30, Decimal("1E+3"), Decimal("1E+999999")], f"[{10**30},1000,1e+999999]"),
    ]
    assert [record.value.decode() for record in send([value for value, _ in cases])] == [text for _, text in cases]


def test_more_classes_than_are_remembered(send: Send) -> None:
    values = [make_dataclass("Row", [f"f{number}"])(number) for number in range(200)]
    assert [record.json() for record in send(values)] == [{f"f{number}": number} for number in range(200)]


def endless() -> list[Any]:
    items: list[Any] = []
    items.append(items)
    return items


def changing() -> dict[str, Any]:
    class Growing(list[Any]):
        def __iter__(self) -> Any:
            outer["new"] = 1
            return iter(())

    outer: dict[str, Any] = {"a": Growing(), "b": 1}
    return outer


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({"a": [1, Line(Size.LARGE, 1j)]}, "`value['a'][1].at` has the type `complex`"),  # type: ignore[arg-type]
        ({object(): 1}, "`value.keys()` has the type `object`"),
        (Line, "`value` has the type `type`"),
        (pd.Series({"a": 1}), "`to_dict()` converts one row"),
        (endless(), "`value[0][0][0][0][0][0][0][0]…` is nested more than 128 levels deep"),
        ({1: "a", "1": "b"}, 'two keys that both become "1"'),
        ({None: "a", math.nan: "b"}, 'two keys that both become "null"'),
        (changing(), "changed while it was written"),
        ([dt.time(1, tzinfo=dt.UTC)], "`value[0]` is a time of day with a time zone"),
        ([dt.datetime(1, 1, 1, tzinfo=OSLO)], "`value[0]` is outside the years 1 to 9999"),
        ([np.datetime64("12000-01-01")], "`value[0]` has an unsupported unit or is out of range"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_an_error_names_the_part_of_the_value(send: Send, value: Any, message: str) -> None:
    with pytest.raises(MisuseError) as raised:
        send([value])
    assert message in str(raised.value)


def test_an_error_of_python_gets_the_path_as_a_note(send: Send) -> None:
    with pytest.raises(UnicodeEncodeError) as raised:
        send([{"name": "\ud800"}])
    assert "`value['name']`" in raised.value.__notes__[0]


def test_a_data_set_with_missing_values_comes_back(broker: headwater.Broker, topic: str, send: Send) -> None:
    frame = pd.DataFrame({"mpg": [44.5, None, 18.0], "sex": ["male", "female", None]})
    send(frame.to_dict("records"))
    pd.testing.assert_frame_equal(headwater.scan(topic, broker, columns=["mpg", "sex"]).to_pandas(), frame)


def test_asyncio_and_share_groups(broker: headwater.Broker, topic: str) -> None:
    async def produce() -> None:
        async with aio.Producer(broker) as producer:
            await producer.produce(topic, {"n": 1}, key=1)
            await (await producer.send(topic, {"n": 2}, key=1))

    asyncio.run(produce())
    values = []
    with headwater.ShareConsumer(broker, topic, group=topic) as consumer:
        for record in islice(consumer, 2):
            values.append(record.json())
            consumer.accept(record)
    assert values == [{"n": 1}, {"n": 2}]


def test_no_library_is_imported(broker: headwater.Broker, topic: str) -> None:
    program = f"""
import datetime, sys, headwater
with headwater.Producer({broker.bootstrap_servers!r}) as producer:
    producer.produce({topic!r}, {{"at": datetime.datetime.now(), "items": (1, 2)}})
assert not {{"numpy", "pandas", "pydantic", "pyarrow"}} & set(sys.modules)
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_json_parses_a_value(send: Send) -> None:
    written = json.dumps({"a": math.nan, "b": "NaN", "c": -math.inf, "d": 10**30, "e": "ø"})
    expected = {"a": None, "b": "NaN", "c": -math.inf, "d": 10**30, "e": "ø"}
    assert [record.json() for record in send([written, None, "\ufeff[1]"])] == [expected, None, [1]]


@pytest.mark.parametrize(
    ("value", "message"),
    [
        (b"hello", "offset 5 of orders-0 is not JSON: Expecting value.*\nhint: `record.value`"),
        (b"", "is not JSON"),
        (b'"\xff"', "is not JSON: 'utf-8' codec"),
        (b"[" * 200_000, "is not JSON"),
        (b"\x00\x00\x00\x00\x01\x02", "starts with a schema id"),
        ({"a": 1}, "already deserialized, to a `dict`"),
    ],
    ids=["text", "empty", "binary", "deep", "avro", "deserialized"],
)
def test_json_says_why_it_fails(value: Any, message: str) -> None:
    with pytest.raises(MisuseError, match=message):
        headwater.Record("orders", 0, 5, value=value).json()
