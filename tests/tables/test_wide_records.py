"""Numbers that only have more digits take a shortcut in inference, which must not change any type."""

import json
import random
import warnings
from decimal import Decimal

import headwater
import pyarrow as pa
import pytest

# No double keeps these digits, so the column becomes a decimal with the most places of all its numbers.
EXACT = "1234567890123456789.5"
LAYOUTS = {
    "field": ("{}", lambda type: type),
    "object": ('{{"a": 1, "b": {}}}', lambda type: type.field("b").type),
    "list": ("[0.5, {}]", lambda type: type.value_type),
}


def read(broker, topic, values, **options):
    with headwater.Producer(broker) as producer:
        for value in values:
            producer.produce(topic, value, partition=0)
    with warnings.catch_warnings(action="ignore"):
        return headwater.scan(topic, broker, value_format="json", **options).to_arrow()


@pytest.mark.parametrize("layout", LAYOUTS)
def test_each_column_gets_the_most_places_of_its_numbers(broker, topic, layout):
    form, inner = LAYOUTS[layout]
    draw = random.Random(0)
    rows = [[f"1.{'7' * draw.randint(1, 1 + column % 12)}" for column in range(60)] for _ in range(40)]
    rows = [["1.5"] * 60] * 50 + rows + [[EXACT] * 60]
    values = ["{" + ", ".join(f'"c{at}": {form.format(text)}' for at, text in enumerate(row)) + "}" for row in rows]
    table = read(broker, topic, values)
    for at, column in enumerate(zip(*rows, strict=True)):
        places = max(len(text.partition(".")[2]) for text in column)
        assert inner(table.schema.field(f"c{at}").type) == pa.decimal128(38, places)
    if layout == "field":
        assert table["c11"].to_pylist() == [Decimal(row[11]) for row in rows]


@pytest.mark.parametrize(("later", "places"), [("1.25", 2), ("1.12345", 5)])
def test_the_places_of_a_malformed_record_neither_count_nor_hide_later_ones(broker, topic, later, places):
    usual = ['{"x": 1.5, "y": 1}'] * 100
    values = [*usual, '{"x": 1.12345, "y": ', *usual, f'{{"x": {later}}}', *usual, f'{{"x": {EXACT}}}']
    table = read(broker, topic, values, bad_rows="column")
    assert table.schema.field("x").type == pa.decimal128(38, places)
    assert len(table) - table["__value_error"].null_count == 1


@pytest.mark.parametrize("twice", ['{"x": 1, "x": 1, "new": 1}', '{"o": {"x": 1, "x": 1}, "new": 1}'])
def test_a_known_field_that_occurs_twice_beside_a_new_one_is_bad(broker, topic, twice):
    table = read(broker, topic, [json.dumps({"x": 1, "o": {"x": 1}})] * 100 + [twice], bad_rows="column")
    assert table["__value_error"].is_valid().to_pylist() == [False] * 100 + [True]
