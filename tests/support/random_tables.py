"""Random tables of all types, and a comparison of their values with what any library has read."""

from __future__ import annotations

import datetime as dt
import math
import random
import struct
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import numpy as np
import pyarrow as pa

#: The types that Spark has too.
SPARK_TYPES = [
    *(pa.bool_(), pa.int8(), pa.int16(), pa.int32(), pa.int64(), pa.float32(), pa.float64()),
    *(pa.decimal128(5, 2), pa.decimal128(18, 0), pa.decimal128(38, 10), pa.decimal128(38, 38)),
    *(pa.string(), pa.binary(), pa.date32(), pa.timestamp("us", "UTC"), pa.timestamp("us")),
]
#: Types that `value_schema` does not accept, each with the type to ask for instead.
_READ_AS = {
    pa.float16(): pa.float32(),
    pa.date64(): pa.date32(),
    pa.binary(3): pa.binary(),
    pa.dictionary(pa.int32(), pa.string()): pa.string(),
    **dict.fromkeys([pa.time32("s"), pa.time32("ms"), pa.time64("ns")], pa.time64("us")),
}
_ALL_TYPES = [
    *SPARK_TYPES,
    *(pa.uint8(), pa.uint16(), pa.uint32(), pa.uint64(), pa.decimal256(50, 5), pa.time64("us")),
    *(pa.large_string(), pa.string_view(), pa.large_binary(), pa.binary_view()),
    *(pa.timestamp("s"), pa.timestamp("ms", "Asia/Tokyo"), pa.timestamp("ns", "UTC"), pa.timestamp("ns")),
    *_READ_AS,
]
#: The types that `send_arrow` writes, by format. Avro rejects a `uint64` that is too large for its `long`.
TYPES = {"json": _ALL_TYPES, "avro": [kind for kind in _ALL_TYPES if kind != pa.uint64()]}

_TEXTS = ["", "a", "null", "007", '{"a": 1}', 'é\n"\\\x00', "😀" * 20, "2026-01-01"]
_MICROSECONDS = {"s": 1_000_000, "ms": 1000, "us": 1, "ns": 1}
_EPOCH = dt.datetime(1970, 1, 1)


def random_table(seed: int, types: list[pa.DataType], rows: int = 12) -> pa.Table:
    """Returns a table with the row number `n`, a column of each type, and some nested columns."""
    chance = random.Random(seed)
    kinds = [*types, *(_nested(chance, types, depth=1 + number % 3) for number in range(9))]
    columns = {f"c{n}": pa.array([_value(chance, kind) for _ in range(rows)], kind) for n, kind in enumerate(kinds)}
    return pa.table({"n": range(rows), **columns})


def value_schema(table: pa.Table) -> pa.Schema:
    """Returns the `value_schema` that reads a table from JSON, which does not store types."""

    def readable(kind: pa.DataType) -> pa.DataType:
        if pa.types.is_struct(kind):
            return pa.struct([(field.name, readable(field.type)) for field in kind])
        if pa.types.is_map(kind):
            return pa.map_(pa.string(), readable(kind.item_type))
        return pa.list_(readable(kind.value_type)) if pa.types.is_list(kind) else _READ_AS.get(kind, kind)

    return pa.schema(readable(pa.struct(table.schema)))


def differences(written: pa.Table, read: pa.Table, *, nan_is_null: bool = False) -> list[str]:
    """Describes the first changed value of each column. A reader may use other types, as long as no value changes."""
    if read.num_rows != written.num_rows:
        return [f"{read.num_rows} rows instead of {written.num_rows}"]
    rows = sorted(read.select(written.column_names).to_pylist(), key=lambda row: row["n"])
    found = []
    for field in written.schema:
        for before, row in zip(written[field.name].to_pylist(), rows, strict=True):
            if _plain(before, field.type, nan_is_null) != _plain(row[field.name], field.type, nan_is_null):
                found.append(f"{field.name} {field.type}: {before!r} became {row[field.name]!r}")
                break
    return found


@dataclass(eq=False)
class _Wide:
    """A decimal that also equals the nearest double."""

    number: Decimal | float

    def __eq__(self, other: Any) -> bool:
        if not isinstance(other, _Wide):
            return False
        return (float(self.number) if isinstance(other.number, float) else self.number) == other.number

    __hash__ = None


def _plain(value: Any, kind: pa.DataType, nan_is_null: bool) -> Any:
    if value is None or (nan_is_null and pa.types.is_floating(kind) and math.isnan(value)):
        return None
    if pa.types.is_struct(kind):
        value = [_plain(value[field.name], field.type, nan_is_null) for field in kind]
    elif pa.types.is_map(kind):
        pairs = (pair.values() if isinstance(pair, dict) else pair for pair in value)
        value = {key: _plain(item, kind.item_type, nan_is_null) for key, item in pairs}
    elif pa.types.is_list(kind):
        value = [_plain(item, kind.value_type, nan_is_null) for item in value]
    elif pa.types.is_floating(kind):
        value = repr(float(value))  # distinguishes -0.0 from 0.0, and makes NaN equal to itself
    # Spark and exports have text for times of day, and doubles for decimals with more than 38 digits.
    elif pa.types.is_time(kind) and isinstance(value, str):
        value = dt.time.fromisoformat(value)
    elif pa.types.is_decimal256(kind):
        value = _Wide(value)
    elif isinstance(value, dt.datetime) and value.tzinfo:
        value = value.astimezone(dt.UTC)
    return value


def _nested(chance: random.Random, types: list[pa.DataType], depth: int) -> pa.DataType:
    if depth == 0:
        return chance.choice(types)
    inner = _nested(chance, types, depth - 1)
    pair = pa.struct([("key", chance.choice(types)), ("b", inner)])
    return chance.choice([pa.list_(inner), pa.map_(pa.string(), inner), pair])


def _value(chance: random.Random, kind: pa.DataType) -> Any:
    if chance.random() < 0.15:
        return None
    if pa.types.is_struct(kind):
        return {field.name: _value(chance, field.type) for field in kind}
    if pa.types.is_map(kind):
        return [(key, _value(chance, kind.item_type)) for key in chance.sample(_TEXTS, chance.randrange(3))]
    if pa.types.is_list(kind):
        return [_value(chance, kind.value_type) for _ in range(chance.randrange(3))]
    return _time(chance, kind) if pa.types.is_temporal(kind) else _simple(chance, kind)


def _between(chance: random.Random, low: int, high: int) -> int:
    """Returns a number, often one of the limits."""
    return chance.choice([low, high, 0, max(low, -1), chance.randint(low, high), chance.randint(low, high)])


def _simple(chance: random.Random, kind: pa.DataType) -> Any:
    if pa.types.is_boolean(kind):
        return chance.random() < 0.5
    if pa.types.is_integer(kind):
        low = -(2 ** (kind.bit_width - 1)) if pa.types.is_signed_integer(kind) else 0
        return _between(chance, low, low + 2**kind.bit_width - 1)
    if pa.types.is_floating(kind):
        (number,) = struct.unpack({2: "e", 4: "f", 8: "d"}[kind.byte_width], chance.randbytes(kind.byte_width))
        number = chance.choice([number, number, number, 0.1, -0.0, math.nan, math.inf, -math.inf])
        # pyarrow 18 does not convert a `float` to this type.
        return np.float16(number) if kind == pa.float16() else number
    if pa.types.is_decimal(kind):
        return Decimal(f"{_between(chance, 1 - 10**kind.precision, 10**kind.precision - 1)}e-{kind.scale}")
    if "binary" in str(kind):
        return chance.randbytes(3 if pa.types.is_fixed_size_binary(kind) else chance.choice([0, 1, 2, 20]))
    return chance.choice(_TEXTS)


def _time(chance: random.Random, kind: pa.DataType) -> Any:
    """Returns a date or a time. It has no nanoseconds, which Spark and exports do not keep."""
    if pa.types.is_date(kind):
        return _EPOCH.date() + dt.timedelta(days=_between(chance, -719_162, 2_932_896))
    step = dt.timedelta(microseconds=_MICROSECONDS[kind.unit])
    if pa.types.is_time(kind):
        return (_EPOCH + step * _between(chance, 0, dt.timedelta(days=1) // step - 1)).time()
    first, last = (1678, 2261) if kind.unit == "ns" else (1, 9999)
    limits = [(day - _EPOCH) // step for day in (dt.datetime(first, 1, 2), dt.datetime(last, 12, 31))]
    return _EPOCH + step * _between(chance, *limits)
