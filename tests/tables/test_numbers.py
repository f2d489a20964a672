"""Numbers are numbers in every reader, also if their schema has no scale or too many digits."""

from __future__ import annotations

import base64
import json
import warnings
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import headwater
import polars as pl
import pyarrow as pa
import pytest
from headwater import streams

pytestmark = pytest.mark.strict_warnings

VARIABLE = {
    "type": "struct",
    "name": "io.debezium.data.VariableScaleDecimal",
    "fields": [{"field": "scale", "type": "int32"}, {"field": "value", "type": "bytes"}],
}


def send(broker: Any, topic: str, kind: str, *numbers: str) -> None:
    """Sends the numbers as the field `x`, and in the list `xs`."""
    with headwater.Producer(broker) as producer:
        for number in numbers:
            if kind == "avro":
                wide = pa.array([Decimal(number)], pa.decimal256(76, 30))
                table = pa.table({"x": wide, "xs": pa.ListArray.from_arrays([0, 1], wide)})
                producer.send_arrow(topic, table, value_format="avro")
                continue
            unscaled = int(number.replace(".", "")).to_bytes(32, "big", signed=True)
            value = {"scale": len(number.partition(".")[2]), "value": base64.b64encode(unscaled).decode()}
            fields = [VARIABLE | {"field": "x"}, {"field": "xs", "type": "array", "items": VARIABLE}]
            record = {"schema": {"type": "struct", "fields": fields}, "payload": {"x": value, "xs": [value]}}
            producer.produce(topic, json.dumps(record))


def extremes(broker: Any, topic: str, **options: Any) -> Any:
    return headwater.sql(f'SELECT min(x), max(xs[1]) FROM "{topic}"', broker, **options).fetchall()[0]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["connect", "avro"])
def test_the_values_choose_the_decimal(broker: Any, topic: str, tmp_path: Path, kind: str) -> None:
    third = "0.33333333333333333333"
    send(broker, topic, kind, "9.5", "100")
    assert str(headwater.infer_schema(topic, broker)) == "x decimal(38, 9), xs array<decimal(38, 9)>"
    headwater.export(topic, broker, tmp_path, progress=False)
    send(broker, topic, kind, third)
    expected = (Decimal(third), 100)
    assert extremes(broker, topic) == extremes(broker, topic, lake=tmp_path) == expected
    assert headwater.scan(topic, broker).to_polars()["x"].min() == Decimal(third)
    headwater.export(topic, broker, tmp_path, progress=False)
    assert duckdb.sql(f"SELECT min(x), max(xs[1]) FROM '{tmp_path}/*/*.parquet'").fetchall()[0] == expected


@pytest.mark.parametrize("kind", ["connect", "avro"])
def test_over_38_digits_are_exact_in_arrow_and_else_rounded(broker: Any, topic: str, tmp_path: Path, kind: str) -> None:
    large = 10**40 + 1
    send(broker, topic, kind, "9.5", str(large))
    scan = headwater.scan(topic, broker)
    assert sorted(scan.to_arrow()["x"].to_pylist()) == [Decimal("9.5"), large]
    readers = [
        lambda: extremes(broker, topic),
        lambda: tuple(scan.to_polars()["x"].sort()),
        lambda: headwater.export(topic, broker, tmp_path, progress=False) and extremes(broker, topic, lake=tmp_path),
    ]
    for read in readers:
        with pytest.warns(RuntimeWarning, match="rounded to `double`"):
            assert read() == (9.5, 1e40)


@pytest.mark.filterwarnings("ignore:.*do not fit the columns")
def test_a_number_that_a_table_cannot_hold_is_a_bad_row(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, "connect", "9.5")
    headwater.export(topic, broker, tmp_path, progress=False)
    send(broker, topic, "connect", str(10**40 + 1), "100")
    with pytest.warns(RuntimeWarning, match="do not fit the table's columns: 1"):
        headwater.export(topic, broker, tmp_path, bad_rows="column", progress=False)
    assert extremes(broker, topic, lake=tmp_path) == (Decimal("9.5"), 100)


def test_json_numbers_without_an_exact_type_are_rounded(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ['{"x":9007199254740993}', '{"x":1e300}'], partition=0)
    with pytest.warns(RuntimeWarning, match="`x` in .*, so they are rounded to `double`"):
        assert headwater.scan(topic, broker).to_arrow()["x"].to_pylist() == [2.0**53, 1e300]


def test_decimals_without_their_schema_are_reported(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"x":{"scale":1,"value":"Xw=="}}')
    with pytest.warns(RuntimeWarning, match=r"`x` look like Debezium's decimals.*`decimal\(38, 9\)`"):
        headwater.scan(topic, broker).to_arrow()
    assert headwater.scan(topic, broker, value_schema="x decimal(38, 9), ...").to_arrow()["x"][0].as_py() == 9.5


def test_a_chosen_decimal_reports_lost_digits(broker: Any, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"a":1.230,"b":1.235,"c":"1.235"}')
    with pytest.warns(RuntimeWarning, match="lose digits") as caught:
        headwater.scan(topic, broker, value_schema=dict.fromkeys("abc", "decimal(5, 2)")).to_arrow()
    assert [str(each.message).split("`")[1] for each in caught] == ["b", "c"]


@pytest.mark.parametrize("value_format", ["auto", "json"])
def test_the_output_of_a_job_keeps_its_types(broker: Any, topic: str, tmp_path: Path, value_format: Any) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ['{"price":9.5,"data":"AP8="}', '{"price":100}'], partition=0)
    schema = "price decimal(10, 2), data binary, `odd ``name` long, day date, note string, prices array<decimal(5, 0)>"
    job = streams.Job(f"{topic}-job", broker)
    output = f"{topic}-out"
    job.stream(topic, schema).to(output)
    job.catch_up()
    scan = headwater.scan(output, broker, value_format=value_format)
    assert str(scan.value_schema) == schema
    expected = {"price": [Decimal("9.50"), Decimal(100)], "data": [b"\0\xff", None], "day": [None, None]}
    assert scan.to_arrow().select(list(expected)).to_pydict() == expected
    headwater.export(output, broker, tmp_path, progress=False)
    assert pl.read_parquet(f"{tmp_path}/*/*.parquet").select(list(expected)).to_dict(as_series=False) == expected


@pytest.mark.parametrize("header", [b"\xff", b"x nonsense", b"`\0` long", b"x " + b"array<" * 1000, b"..."])
def test_an_invalid_header_of_types_is_ignored(broker: Any, topic: str, header: bytes) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"x":1}', headers=[("headwater.types", header)])
    assert str(headwater.infer_schema(topic, broker)) == "x long"


@pytest.mark.parametrize("options", [{}, {"current_state": True}], ids=str)
@pytest.mark.parametrize(("encoded", "price"), [("BNI=", "12.34"), ("AYag", "1000.00")])
def test_base64_decimals_without_their_schema_are_reported(
    broker: Any, topic: str, options: Any, encoded: str, price: str
) -> None:
    row = {"price": encoded, "city": "Oslo", "currency": "USDT", "product": "iPad", "salt": "NaCl"}
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [json.dumps({"op": "c", "after": row, "source": {}})] * 3, keys=["1"] * 3)
    with pytest.warns(RuntimeWarning, match=r"`price` is read as text.*`decimal\(10, 2\)\[base64\]`") as caught:
        headwater.scan(topic, broker, **options).to_arrow()
    assert len({str(each.message) for each in caught}) == 1
    with warnings.catch_warnings(action="error"):
        rows = headwater.scan(topic, broker, value_schema="price decimal(10, 2)[base64], ...", **options).to_arrow()
    assert rows["price"][0].as_py() == Decimal(price)
