"""A record that is too large is rejected before it is encoded or copied. Most of these would take terabytes."""

import asyncio
from dataclasses import dataclass
from typing import Annotated

import headwater
import numpy as np
import pyarrow as pa
import pydantic
import pytest
from headwater import aio
from headwater.errors import MisuseError

TEXT = "x" * 10**6
MESSAGE = r"has more than max.request.size=1048576 bytes\nhint: .*`max_request_size`"


@dataclass
class Pair:
    left: object
    right: object


class Node(pydantic.BaseModel):
    text: str = ""
    children: list["Node"] = []
    anything: object = None
    hidden: object = pydantic.Field(None, exclude=True)


def doubled(make):
    value = 1
    for _ in range(60):
        value = make(value, value)
    return value


def repeated(dtype):
    return np.broadcast_to(np.zeros(1, dtype), (10**6, 10**6))


RECORDS = {
    "strings": lambda: {"value": {"a": [TEXT] * 10**6}},
    "bytes": lambda: {"value": [TEXT.encode()] * 10**6},
    "names": lambda: {"value": [{TEXT: 1}] * 10**6},
    "converted names": lambda: {"value": {(TEXT,) * 10**6: 1}},
    "lists": lambda: {"value": doubled(lambda *both: list(both))},
    "dataclasses": lambda: {"value": doubled(Pair)},
    "models": lambda: {"value": Node(children=[Node(text=TEXT)] * 10**5)},
    "dicts in a model": lambda: {"value": [Node(anything=[{"a": TEXT}] * 10**6)]},
    "a root model": lambda: {"value": pydantic.RootModel[list[str]]([TEXT] * 10**6)},
    "floats": lambda: {"value": repeated("f")},
    "booleans": lambda: {"value": repeated("?")},
    "empty rows": lambda: {"value": np.zeros((10**12, 0), "?")},
    "memoryview": lambda: {"value": memoryview(repeated("B"))},
    "nested memoryview": lambda: {"value": [memoryview(repeated("B"))]},
    "key": lambda: {"key": [TEXT] * 10**6},
    "headers": lambda: {"headers": [("name", TEXT)] * 10**6},
}


@pytest.mark.parametrize("name", RECORDS)
def test_the_encoder_stops_at_the_limit(broker, name):
    with headwater.Producer(broker) as producer, pytest.raises(MisuseError, match=MESSAGE) as raised:
        producer.produce("large", **RECORDS[name]())
    assert raised.value.code == "MESSAGE_TOO_LARGE"


class Child(Node):
    parent: object = None


class Summary(Node):
    @pydantic.model_serializer(mode="wrap")
    def without_anything(self, handler):
        return handler(self.model_copy(update={"anything": None}))


def test_what_pydantic_leaves_out_does_not_count(broker, topic, read_all):
    family = Node()
    family.children = [Child(parent=[TEXT] * 10**6), Child(parent=family)]
    with headwater.Producer(broker) as producer:
        producer.produce_many(
            topic, [Node(hidden=[TEXT] * 10**6), Summary(anything=[TEXT] * 10**6), family], partition=0
        )
    empty = {"text": "", "children": [], "anything": None}
    assert [record.json() for record in read_all(broker, topic, 3)] == [empty, empty, empty | {"children": [empty] * 2}]


@dataclass
class Cached:
    cache: Annotated[object, pydantic.Field(exclude=True)]


def test_an_excluded_field_of_a_dataclass_in_a_model_does_not_count(broker, topic, read_all):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, pydantic.RootModel[list[Cached]]([Cached([TEXT] * 10**6)]))
    assert read_all(broker, topic, 1)[0].json() == [{}]


def test_each_call_has_the_limit(broker):
    value = [TEXT] * 10**6

    async def main():
        async with aio.Producer(broker) as producer:
            for call in (producer.produce, producer.send, producer.produce_many):
                with pytest.raises(MisuseError, match=MESSAGE):
                    await call("large", [value])

    asyncio.run(main())
    with headwater.Producer(broker, value_serializer=lambda _: memoryview(repeated("B"))) as producer:
        for call in (producer.send, producer.produce_many):
            with pytest.raises(MisuseError, match=MESSAGE):
                call("large", [value])


@pytest.mark.parametrize("kind", [pa.string(), pa.binary(), pa.binary(len(TEXT))], ids=str)
@pytest.mark.parametrize("value_format", ["json", "avro"])
def test_send_arrow_stops_at_a_row_that_repeats_a_value(broker, kind, value_format):
    repeats = pa.DictionaryArray.from_arrays(np.zeros(10**5, "int8"), pa.array([TEXT.encode()], kind))
    table = pa.table({"a": pa.ListArray.from_arrays([0, len(repeats)], repeats)})
    with headwater.Producer(broker) as producer, pytest.raises(MisuseError, match=r"(?s)row 0.*too many for a record"):
        producer.send_arrow("large", table, value_format=value_format)


@pytest.mark.parametrize("setting", ["max.request.size", "buffer.memory"])
def test_the_limit_follows_the_settings_and_counts_bytes_before_compression(broker, topic, read_all, setting):
    config = {setting: 2_000_000, "compression.type": "zstd"}
    with headwater.Producer(broker, config={"max.request.size": 9_000_000, **config}) as producer:
        producer.produce(topic, [TEXT, TEXT[200:]])
        with pytest.raises(MisuseError, match=f"more than {setting}=2000000"):
            producer.produce(topic, [TEXT, TEXT])
    assert read_all(broker, topic, 1)[0].json() == [TEXT, TEXT[200:]]
