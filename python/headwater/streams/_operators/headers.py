"""The headers of input records, which go to the output with their rows.

They are not a hidden column, because each operator would copy it, and stores would keep it. A step holds them aside,
and finds them by the `ORIGIN` of a row. For a batch without headers, it holds nothing.
"""

from __future__ import annotations

import polars as pl

from headwater.streams._operators.rows import ORIGIN

HEADERS = "@@headers"
# The names of the headers that describe the encoding of a record's value, and of its key.
_OF_VALUE = r"headwater\.(types|binary)|__value_schema_id|apicurio\.value\..*"
_OF_KEY = r"__key_schema_id|apicurio\.key\..*"
_MEDIA_TYPE = r"(?i)^content-?type$"


class Headers:
    """The headers of the rows that have entered a step."""

    def __init__(self) -> None:
        self._frames: list[pl.DataFrame] = []

    def take(self, rows: pl.DataFrame) -> pl.DataFrame:
        """Moves the column `HEADERS` here, if the rows have it."""
        if HEADERS not in rows:
            return rows
        self._frames.append(rows.select(*ORIGIN, HEADERS))
        return rows.drop(HEADERS)

    def of(self, rows: pl.DataFrame) -> pl.Series | None:
        """Returns the headers of each row; None if the step has none."""
        if not self._frames:
            return None
        known = pl.concat(self._frames).unique(ORIGIN)
        return rows.select(ORIGIN).join(known, on=ORIGIN, how="left", maintain_order="left")[HEADERS]


def still_true(headers: pl.Series, *, is_json: bool, has_same_key: bool) -> pl.Expr:
    """Leaves out the headers that would make a reader decode the new record in the encoding of the old one."""
    name = pl.element().struct.field("key")
    value = pl.element().struct.field("value")
    outdated = _OF_VALUE if has_same_key else f"{_OF_VALUE}|{_OF_KEY}"
    fits = (value.bin.contains(b"json") | value.bin.starts_with(b"text/plain")).fill_null(False) & is_json
    is_outdated = name.str.contains(f"^({outdated})$") | (name.str.contains(_MEDIA_TYPE) & ~fits)
    return pl.lit(headers).fill_null([]).list.filter(~is_outdated)
