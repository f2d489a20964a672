"""The header that gives readers the types which a job's JSON does not show. `types/header.rs` reads it."""

from __future__ import annotations

from typing import Any

import polars as pl

from headwater.streams._operators.rows import is_map

HEADER = "headwater.types"
_DECIMAL_DIGITS_MAX = 38
_NAMES: dict[Any, str] = {pl.Binary: "binary", pl.Boolean: "boolean", pl.Date: "date"}


def type_header(rows: pl.DataFrame, schema: pl.Schema) -> pl.Expr | None:
    """Returns the headers of these rows; None if their values show all types. JSON leaves out the nulls."""
    hidden = {
        name: dtype
        for name, dtype in schema.items()
        if dtype.is_nested() or dtype in (pl.Decimal, pl.Binary) or rows[name].has_nulls()
    }
    if not hidden:
        return None
    return pl.concat_list(pl.struct(key=pl.lit(HEADER), value=pl.lit(_fields(hidden).encode())))


def _fields(schema: dict[str, Any]) -> str:
    return ", ".join(f"`{name.replace('`', '``')}` {_type(dtype)}" for name, dtype in schema.items())


def _type(dtype: Any) -> str:
    if isinstance(dtype, pl.Decimal):
        return f"decimal({dtype.precision or _DECIMAL_DIGITS_MAX}, {dtype.scale})"
    if isinstance(dtype, pl.Datetime):
        return "timestamp" if dtype.time_zone else "timestamp_ntz"
    if isinstance(dtype, pl.List | pl.Array):
        return f"array<{_type(dtype.inner)}>"
    if isinstance(dtype, pl.Struct) and dtype.fields:
        return f"struct<{_fields(dict(dtype.to_schema()))}>"
    if is_map(dtype):
        return f"map<string, {_type(dtype.value)}>"
    return _scalar_type(dtype)


def _scalar_type(dtype: Any) -> str:
    if dtype.is_integer():
        return "long"
    if dtype.is_float():
        return "double"
    return _NAMES.get(dtype.base_type(), "string")
