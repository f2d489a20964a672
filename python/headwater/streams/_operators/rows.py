"""The hidden columns that travel with every row, and the encodings of times and keys.

A row's *clock* is the highest event time of its input partition up to that row. Operators decide by the clock alone
whether a row is late, so the decision depends neither on batches nor on other partitions. A *watermark* promises that
no later row has a lower clock. Operators use it to emit and to forget what can no longer change.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from datetime import timedelta
from typing import Any

import polars as pl

from headwater._headwater import murmur2
from headwater.errors import MisuseError

Duration = str | timedelta

# Starts the name of every internal column. A single `@` is common in JSON, as in `@id`.
PREFIX = "@@"
TIME, CLOCK, KEY = "@@time", "@@clock", "@@key"
ORIGIN = ("@@topic", "@@partition", "@@offset")
HIDDEN = pl.Schema(
    zip((TIME, CLOCK, KEY, *ORIGIN), (pl.Int64, pl.Int64, pl.Binary, pl.String, pl.Int32, pl.Int64), strict=True)
)
# Before and after all times in milliseconds, with room to add durations.
START, END = -(2**62), 2**62

_UNIT_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_DURATION_PART = r"(\d+)(ms|s|m|h|d)"


def milliseconds(name: str, duration: Duration, least: int = 0) -> int:
    """Converts the argument `name`."""
    if isinstance(duration, timedelta):
        result = duration // timedelta(milliseconds=1)
    elif isinstance(duration, str) and re.fullmatch(f"({_DURATION_PART})+", duration):
        result = sum(int(count) * _UNIT_MS[unit] for count, unit in re.findall(_DURATION_PART, duration))
    else:
        raise MisuseError(f"`{name}` expects a timedelta or text like `500ms`, `10s`, `1h30m`, `7d`, got {duration!r}")
    if result < least:
        raise MisuseError(f"`{name}` must be at least {least} ms, got {duration!r}")
    return result


def require_columns(schema: pl.Schema, names: Iterable[str]) -> None:
    """Raises a `MisuseError` unless `schema` has all these columns."""
    for name in names:
        if not isinstance(name, str):
            raise MisuseError(f"expected the name of a column, got `{name}`\nhint: compute it with `with_columns`")
        if name not in schema:
            raise MisuseError(f"unknown column `{name}`; the columns are {', '.join(schema)}")


def empty(schema: pl.Schema) -> pl.DataFrame:
    """Returns a batch without rows."""
    return pl.DataFrame(schema={**schema, **HIDDEN})


def storable(dtype: Any) -> Any:
    """Returns a type that holds all values of `dtype` and survives JSON unchanged."""
    if isinstance(dtype, pl.Struct):
        return pl.Struct({field.name: storable(field.dtype) for field in dtype.fields})
    if isinstance(dtype, pl.List | pl.Array):
        return pl.List(storable(dtype.inner))
    if isinstance(dtype, pl.Map):
        return pl.List(pl.Struct({"key": storable(dtype.key), "value": storable(dtype.value)}))
    if dtype in (pl.Categorical, pl.Enum, pl.Null, pl.Int128):
        return pl.String
    return pl.Int64 if dtype.is_temporal() else dtype


def unsigned_zero(number: pl.Expr) -> pl.Expr:
    """Turns -0.0, which rounding gives, into 0.0. They are equal, but their texts differ."""
    return pl.when(number == 0).then(number.abs()).otherwise(number)


def _encodable(value: pl.Expr, dtype: Any) -> pl.Expr:
    """Polars' JSON has no bytes, and turns NaN and infinity into null."""
    if isinstance(dtype, pl.Struct):
        fields = (_encodable(value.struct.field(each.name), each.dtype).alias(each.name) for each in dtype.fields)
        return pl.when(value.is_not_null()).then(pl.struct(fields))
    if isinstance(dtype, pl.List):
        return value.list.eval(_encodable(pl.element(), dtype.inner))
    if dtype == pl.Binary:
        return value.bin.encode("hex")
    return unsigned_zero(value).cast(pl.String) if dtype.is_float() else value


def identity(schema: pl.Schema, columns: Sequence[str], *more: pl.Expr) -> pl.Expr:
    """Returns text that is equal for equal values, whatever the names of their columns. Stored state depends on it."""
    types = {name: storable(schema[name]) for name in columns}
    parts = [*(_encodable(pl.col(name).cast(dtype), dtype) for name, dtype in types.items()), *more]
    return pl.struct(part.alias(str(number)) for number, part in enumerate(parts)).struct.json_encode()


def record_key(columns: Sequence[str]) -> pl.Expr:
    """Returns the key of an output record: the text of one column, or a JSON object of several."""
    text = pl.col(columns[0]).cast(pl.String) if len(columns) == 1 else pl.struct(columns).struct.json_encode()
    return text.cast(pl.Binary).alias(KEY)


def partitions_of(rows: pl.DataFrame, key: Sequence[str], count: int) -> pl.Series:
    """Returns the partition of each row's key. For one column, it is the one that Kafka's Java producer chooses."""
    if count == 1:
        return pl.zeros(len(rows), pl.Int32, eager=True)
    encoded = record_key(key) if len(key) == 1 else identity(rows.schema, key).cast(pl.Binary)
    keys = rows.select(encoded.fill_null(b"")).to_series()
    distinct = keys.unique()
    chosen = [(murmur2(each) & 0x7FFF_FFFF) % count for each in distinct.to_list()]
    return pl.Series(keys.replace_strict(distinct, pl.Series(chosen, dtype=pl.Int32)))
