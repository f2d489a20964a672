"""The hidden columns that travel with every row, and the encodings of times and keys.

A row's *clock* is the highest event time of its input partition up to that row. Operators decide by the clock alone
whether a row is late, so the decision depends neither on batches nor on other partitions. A *watermark* promises that
no later row has a lower clock. Operators use it to emit and to forget what can no longer change.
`CLOCK_OFFSET` is the offset of the record that set the clock, so that a warning about late rows can name it.
Watermarks follow the rows through repartition topics.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import polars as pl

from headwater._headwater import key_partitions
from headwater.errors import MisuseError

# Starts the name of every internal column. A single `@` is common in JSON, as in `@id`.
PREFIX = "@@"
TIME = "@@time"
CLOCK = "@@clock"
CLOCK_OFFSET = "@@clock offset"
KEY = "@@key"
# The id of the result that a row updates; null for events. See `updates.py`.
RESULT = "@@result"
ORIGIN = ("@@topic", "@@partition", "@@offset")
HIDDEN = pl.Schema(
    {
        TIME: pl.Int64,
        CLOCK: pl.Int64,
        CLOCK_OFFSET: pl.Int64,
        KEY: pl.Binary,
        RESULT: pl.String,
        "@@topic": pl.String,
        "@@partition": pl.Int32,
        "@@offset": pl.Int64,
    }
)
# Before and after all times in milliseconds, with room to add durations.
START = -(2**62)
END = 2**62

_TYPE_NAMES: dict[Any, str] = {
    **{getattr(pl, f"Int{bits}"): f"int{bits}" for bits in (8, 16, 32, 64, 128)},
    **{getattr(pl, f"UInt{bits}"): f"uint{bits}" for bits in (8, 16, 32, 64, 128)},
    **{getattr(pl, f"Float{bits}"): f"float{bits}" for bits in (16, 32, 64)},
    pl.Binary: "binary",
    pl.Boolean: "boolean",
    pl.Categorical: "category",
    pl.Date: "date",
    pl.Null: "null",
    pl.String: "string",
    pl.Time: "time",
}


def describe_columns(schema: Mapping[str, Any]) -> str:
    """Returns columns with our own names of their types. Jobs store this text, so it must not change with Polars."""
    return ", ".join(f"`{name}` {_type_name(dtype)}" for name, dtype in schema.items())


def is_map(dtype: Any) -> bool:
    """Returns whether a type is a map. Polars 1 has no such type, and reads maps as lists of structs."""
    return isinstance(dtype, getattr(pl, "Map", ()))


def _type_name(dtype: Any) -> str:
    match dtype:
        case pl.Struct():
            name = f"struct<{describe_columns(dtype.to_schema())}>"
        case pl.List():
            name = f"list<{_type_name(dtype.inner)}>"
        case pl.Array():
            name = f"array<{_type_name(dtype.inner)}, {dtype.size}>"
        case _ if is_map(dtype):
            name = f"map<{_type_name(dtype.key)}, {_type_name(dtype.value)}>"
        case pl.Datetime():
            name = f"timestamp({dtype.time_unit}, {dtype.time_zone or 'local'})"
        case pl.Duration():
            name = f"duration({dtype.time_unit})"
        case pl.Decimal():
            name = f"decimal({dtype.precision}, {dtype.scale})"
        case pl.Enum():
            name = f"enum{json.dumps(dtype.categories.to_list())}"
        case pl.Extension() if dtype.ext_name() == "arrow.json":
            name = "variant"
        case _ if dtype.base_type() in _TYPE_NAMES:
            name = _TYPE_NAMES[dtype.base_type()]
        case _:
            raise MisuseError(f"a job cannot store the type {dtype}", hint="cast the column, or drop it with `select`")
    return name


def column_names(given: str | Sequence[str] | None) -> tuple[str, ...]:
    """Reads an argument that names one column, several or none."""
    if given is None:
        return ()
    names = tuple(given) if isinstance(given, Sequence) and not isinstance(given, str) else (given,)
    if not all(isinstance(name, str) for name in names):
        raise MisuseError(f"expected names of columns, got `{given}`", hint="compute a column with `with_columns`")
    if len(set(names)) < len(names):
        raise MisuseError(f"{list(names)} names a column twice")
    return names


def require_columns(schema: pl.Schema, names: Iterable[str]) -> None:
    """Raises a `MisuseError` unless `schema` has all these columns."""
    for name in names:
        if not isinstance(name, str):
            raise MisuseError(f"expected the name of a column, got `{name}`", hint="compute it with `with_columns`")
        if name not in schema:
            raise MisuseError(f"unknown column `{name}`", hint=f"the columns are {', '.join(schema)}")


def require_sortable(schema: pl.Schema, names: Sequence[str]) -> None:
    """Raises a `MisuseError` unless rows can be ordered by these columns."""
    require_columns(schema, names)
    for name in names:
        if schema[name].is_nested():
            raise MisuseError(f"cannot order by `{name}` of the type {schema[name]}", hint="select one of its values")


def empty(schema: pl.Schema) -> pl.DataFrame:
    """Returns a batch without rows."""
    return pl.DataFrame(schema={**schema, **HIDDEN})


def storable(dtype: Any) -> Any:
    """Returns a type that holds all values of `dtype` and survives JSON unchanged."""
    if isinstance(dtype, pl.Struct):
        return pl.Struct({field.name: storable(field.dtype) for field in dtype.fields})
    if isinstance(dtype, pl.List | pl.Array):
        return pl.List(storable(dtype.inner))
    if is_map(dtype):
        return pl.List(pl.Struct({"key": storable(dtype.key), "value": storable(dtype.value)}))
    if dtype in (pl.Categorical, pl.Enum, pl.Null, pl.Int128):
        return pl.String
    return pl.Int64 if dtype.is_temporal() else dtype


def unsigned_zero(number: pl.Expr) -> pl.Expr:
    """Turns -0.0, which rounding gives, into 0.0. They are equal, but their encodings differ."""
    return pl.when(number == 0).then(number.abs()).otherwise(number)


def _encodable(value: pl.Expr, dtype: Any) -> pl.Expr:
    """Prepares a value for JSON: bytes become hex, and floats become their bits, so equal floats give equal text."""
    if isinstance(dtype, pl.Struct):
        fields = (_encodable(value.struct.field(each.name), each.dtype).alias(each.name) for each in dtype.fields)
        return pl.when(value.is_not_null()).then(pl.struct(fields))
    if isinstance(dtype, pl.List):
        return value.list.eval(_encodable(pl.element(), dtype.inner))
    if dtype == pl.Binary:
        return value.bin.encode("hex")
    if dtype.is_float():
        # NaN has many bit patterns, so replace them all with one.
        return unsigned_zero(value.cast(pl.Float64)).fill_nan(float("nan")).reinterpret(dtype=pl.Int64)
    return value


def identity(schema: pl.Schema, columns: Sequence[str], *more: pl.Expr) -> pl.Expr:
    """Returns text that is equal for equal values, whatever the names of their columns. Stored state depends on it."""
    types = {name: storable(schema[name]) for name in columns}
    parts = [*(_encodable(pl.col(name).cast(dtype), dtype) for name, dtype in types.items()), *more]
    if not parts:
        return pl.lit("{}")
    return pl.struct(part.alias(str(number)) for number, part in enumerate(parts)).struct.json_encode()


def _key_part(name: str, dtype: Any) -> pl.Expr:
    if isinstance(dtype, pl.Extension):
        return pl.col(name).ext.storage()
    if dtype == pl.Time:
        # A cast would drop the fraction of the second.
        return pl.col(name).dt.to_string("%T%.f")
    if not isinstance(dtype, pl.Datetime):
        return unsigned_zero(pl.col(name)) if dtype.is_float() else pl.col(name)
    form = "%FT%T%.fZ" if dtype.time_zone else "%FT%T%.f"
    return pl.col(name).cast(pl.Datetime(dtype.time_unit)).dt.to_string(form)


def record_key(schema: pl.Schema, columns: Sequence[str], *, is_result: bool = False) -> pl.Expr:
    """Returns the key of an output record: the text of one column, a JSON object of several, or `all` for none.

    A result always needs a key, which keeps its updates in order, so a single null becomes a JSON object too.
    """
    if not columns:
        return pl.lit(b"all").alias(KEY)
    parts = [_key_part(name, schema[name]) for name in columns]
    text = pl.struct(parts).struct.json_encode()
    if len(parts) == 1:
        text = parts[0].cast(pl.String)
        if storable(schema[columns[0]]) == pl.String:
            # Readers decode a key in quotes as a JSON string. Encode such a key as JSON, so that it keeps its quotes.
            in_quotes = pl.when(text.str.starts_with('"')).then(text).str.extract(r'^("[^\x00-\x1f]*")$')
            escaped = in_quotes.str.replace_all(r'["\\]', r"\$0")
            text = pl.coalesce(pl.concat_str(pl.lit('"'), escaped, pl.lit('"')), text)
        if is_result:
            text = text.fill_null(json.dumps({columns[0]: None}, separators=(",", ":")))
    elif floats := [name for name in columns if schema[name].is_float()]:
        # As numbers, NaN and the infinities would all become null.
        quoted = pl.struct(part.cast(pl.String) if part.meta.output_name() in floats else part for part in parts)
        is_special = pl.any_horizontal(~pl.col(floats).is_finite())
        text = pl.when(is_special).then(quoted.struct.json_encode()).otherwise(text)
    return text.cast(pl.Binary).alias(KEY)


def partitions_of(rows: pl.DataFrame, key: Sequence[str], count: int) -> pl.Series:
    """Returns the partition of each row's key. Text and integers go where Kafka's Java producer puts their text."""
    if count == 1 or not key:
        return pl.zeros(len(rows), pl.Int32, eager=True)
    dtype = rows.schema[key[0]]
    is_text = len(key) == 1 and (dtype.is_integer() or storable(dtype) == pl.String)
    encoded = record_key(rows.schema, key) if is_text else identity(rows.schema, key).cast(pl.Binary)
    return pl.DataFrame(key_partitions(rows.select(encoded), count)).to_series()
