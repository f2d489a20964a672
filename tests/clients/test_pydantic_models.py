"""A Pydantic model is sent as its own JSON, by alias. Only plain decimals and infinities have our form."""

import dataclasses
import datetime as dt
import math
import warnings
from collections import deque
from collections.abc import Sequence
from decimal import Decimal
from typing import Annotated, Any, NamedTuple

import headwater
import numpy as np
import pandas as pd
import pydantic
import pytest
from headwater.errors import MisuseError
from pydantic import BaseModel, Field, PlainSerializer, computed_field, field_serializer, model_serializer
from pydantic.alias_generators import to_camel

pytestmark = pytest.mark.strict_warnings

PRICE = Decimal("1.50")
CARD = "4111111111111111"


@pytest.fixture
def sent(broker, topic):
    def sent(*values):
        with headwater.Producer(broker) as producer:
            producer.produce_many(topic, values, partition=0)
        return [record.value.decode() for record in headwater.Topic(topic, broker).tail(len(values))]

    return sent


def masked(card):
    return f"****{str(card)[-4:]}"


class Payment(BaseModel, alias_generator=to_camel, populate_by_name=True):
    card_number: str = CARD
    account: Annotated[Decimal, PlainSerializer(masked, when_used="json")] = Decimal(CARD)
    password: pydantic.SecretStr = pydantic.SecretStr("hunter2")
    internal: Decimal = Field(PRICE, exclude=True)
    note: bytes = b"hello"
    at: dt.datetime = dt.datetime.fromisoformat("2026-07-01T12:00:00+02:00")

    @field_serializer("card_number", when_used="json")
    def mask(self, card):
        return masked(card)


@pydantic.dataclasses.dataclass
class Card:
    number: Annotated[str, PlainSerializer(masked, when_used="json"), Field(serialization_alias="no")] = CARD
    limit: Decimal = PRICE


@dataclasses.dataclass
class NamedCard(Card):
    name: str = "a"


@dataclasses.dataclass
class Box:
    item: Any


def test_a_model_is_its_own_json_wherever_it_is(sent):
    own = Payment().model_dump_json(by_alias=True)
    assert own.startswith('{"cardNumber":"****1111","account":"****1111","password":"**********","note":"hello"')
    assert sent(Payment(), {"a": [Payment()]}, Box(Payment())) == [own, f'{{"a":[{own}]}}', f'{{"item":{own}}}']
    card = '"no":"****1111","limit":1.50'
    assert sent(Card(), [NamedCard()]) == [f"{{{card}}}", f'[{{{card},"name":"a"}}]']


def test_a_model_is_its_own_json_as_a_key(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "value", key=Card())
    assert headwater.Topic(topic, broker).head()[0].key == b'{"no":"****1111","limit":1.50}'


def test_json_encoders(sent):
    with warnings.catch_warnings(action="ignore"):

        class Encoded(BaseModel, json_encoders={Decimal: str, dt.date: dt.date.toordinal}):
            prices: list[Decimal]
            day: dt.date
            rate: float

    assert sent(Encoded(prices=[PRICE], day=dt.date.min, rate=math.inf)) == [
        '{"prices":["1.50"],"day":1,"rate":"Infinity"}'
    ]


class Pair(NamedTuple):
    name: str
    price: Decimal


class Tree(BaseModel):
    price: Decimal
    children: list["Tree"] = []


class Wrapped(BaseModel, extra="allow"):
    price: Annotated[Decimal, Field(serialization_alias='a "b"', deprecated=True)]

    @computed_field(alias="Total")
    def total(self) -> Decimal:
        return PRICE * 2

    @model_serializer(mode="wrap")
    def with_version(self, fields):
        return {"version": "1.50", **fields(self)}


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (Decimal, PRICE, "1.50"),
        (Decimal | None, Decimal("1E+3"), "1000"),
        (list[Decimal | str], ['a",]\\', PRICE, "1.50"], r'["a\",]\\",1.50,"1.50"]'),
        (dict[int, Sequence[Decimal]], {1: [], 2: [PRICE]}, '{"1":[],"2":[1.50]}'),
        (tuple[set[Decimal], deque[Decimal], Pair], ({PRICE}, [PRICE], ("a", PRICE)), '[[1.50],[1.50],["a",1.50]]'),
        (Any, {"a": Box(PRICE), "b": [None, -math.inf]}, '{"a":{"item":1.50},"b":[null,"-Infinity"]}'),
        (list[float], [1.0, math.inf, math.nan], '[1.0,"Infinity",null]'),
        (pydantic.RootModel[list[Decimal]], [PRICE], "[1.50]"),
        (Tree, {"price": 1, "children": [{"price": 2}]}, '{"price":1,"children":[{"price":2,"children":[]}]}'),
        (Wrapped, {"price": 1, "more": PRICE}, r'{"version":"1.50","a \"b\"":1,"more":1.50,"Total":3.00}'),
        (Annotated[Decimal, PlainSerializer(str)], PRICE, '"1.50"'),
        (list[Annotated[float, PlainSerializer(lambda _: None)]], [math.inf], "[null]"),
        (pydantic.create_model("Null", a=float, __config__={"ser_json_inf_nan": "null"}), {"a": "inf"}, '{"a":null}'),
        (Any, [np.array([1, 2]), np.float32(0.1), pd.NA], "[[1,2],0.1,null]"),
    ],
)
def test_decimals_and_infinity_keep_their_form_without_a_serializer(sent, kind, value, text):
    model = pydantic.create_model("Model", before=(str, "1.50"), field=(kind, ...))
    assert sent(model(field=value)) == [f'{{"before":"1.50","field":{text}}}']


@pytest.mark.parametrize("method", ["model_dump", "model_dump_json"])
@pytest.mark.parametrize("own", [{}, {"by_alias": True}])
def test_an_overridden_dump_still_hides_a_field(sent, method, own):
    def dump(self, **options):
        return getattr(BaseModel, method)(self, exclude={"secret"}, **own, **options)

    class Base(BaseModel):
        secret: str = "hunter2"
        price: Decimal = Field(PRICE, alias="Price")
        rate: float = math.inf

    assert sent(type("Hiding", (Base,), {method: dump})()) == ['{"Price":1.50,"rate":"Infinity"}']


def test_binary_data_needs_a_choice(sent):
    class Binary(Payment, ser_json_bytes="base64"):
        pass

    with pytest.raises(MisuseError, match=r"(?s)`value` has bytes that are not UTF-8.*ser_json_bytes"):
        sent(Payment(note=b"\xff"))
    assert '"note":"_w=="' in sent(Binary(note=b"\xff"))[0]


def test_a_missing_time_of_pandas_is_null(sent):
    class Visit(Payment):
        left_at: dt.datetime | None

    [text] = sent(Visit(left_at=pd.NaT))
    assert text.endswith('"leftAt":null}')
    assert CARD not in text

    class Tour(BaseModel):
        visits: list[Visit]
        breaks: dict[str, dt.datetime | None]

    [nested] = sent(Tour(visits=[Visit(left_at=pd.NaT)], breaks={"noon": pd.NaT}))
    assert nested == f'{{"visits":[{text}],"breaks":{{"noon":null}}}}'


def test_a_dump_that_would_skip_json_serializers_is_refused(sent):
    class Plain(Payment):
        def model_dump(self):
            return super().model_dump()

    with pytest.raises(MisuseError, match=r"`Plain\.model_dump` does not accept `mode`"):
        sent(Plain())
