"""Reads the key columns of a stream or a table from the keys of its records."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import polars as pl

_JSON_FIELD = r'\s*"[^"]*"\s*:\s*("([^"\\]|\\.)*"|[^,"]*)\s*'


def is_key_type(dtype: Any) -> bool:
    """Returns whether `read_keys` can read this type."""
    return bool(dtype.is_integer() or dtype in (pl.String, pl.Boolean, pl.Date, pl.Datetime))


def read_keys(raw: pl.Series, types: Mapping[str, Any], *, is_exact: bool) -> dict[str, pl.Series]:
    """Reads JSON objects with these fields, or the text of a single one. Invalid values become null.

    With `is_exact`, an object with other fields is invalid.
    """
    try:
        text = raw.cast(pl.String)
    except pl.exceptions.PolarsError:
        text = pl.Series([_utf8(each) for each in raw], dtype=pl.String)
    if len(types) == 1 and not text.str.starts_with("{").any():
        return {name: _parsed(text, dtype) for name, dtype in types.items()}
    # Kafka Connect wraps keys with their schema.
    payload = pl.when(text.str.contains(r'^\{\s*"schema"')).then(text.str.json_path_match("$.payload"))
    text = pl.select(pl.coalesce(payload, text)).to_series()
    fits = text.str.contains(rf"^\{{{','.join([_JSON_FIELD] * len(types))}\}}$") if is_exact else True
    keys = {}
    for name, dtype in types.items():
        field = text.str.json_path_match(f"$['{name}']")
        has_field = text.str.contains(rf'^\{{(?s:.*,)?\s*"{pl.escape_regex(name)}"\s*:') | field.is_not_null()
        value = pl.when(~has_field).then(text if len(types) == 1 else None).when(fits).then(field)
        keys[name] = _parsed(pl.select(value).to_series(), dtype)
    return keys


def _utf8(data: bytes | None) -> str | None:
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return None


def _parsed(text: pl.Series, dtype: Any) -> pl.Series:
    value = pl.lit(text)
    if dtype == pl.Boolean:
        value = value.replace_strict({"true": True, "false": False}, default=None)
    elif dtype == pl.Date:
        # Debezium writes the days since 1970.
        value = pl.coalesce(value.str.to_date("%F", strict=False), value.cast(pl.Int32, strict=False).cast(pl.Date))
    elif dtype == pl.Datetime:
        forms = ("%FT%T%.f%#z", "%FT%T%.f")
        times = (value.str.to_datetime(form, time_unit=dtype.time_unit, strict=False) for form in forms)
        value = pl.coalesce(time.cast(pl.Int64) for time in times)
    return pl.select(value.cast(dtype, strict=False)).to_series()
