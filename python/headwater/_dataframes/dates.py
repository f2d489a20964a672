"""Carries dates through pandas, which can only compare and compute with them as `datetime64`."""

from __future__ import annotations

from typing import Any

# The key in `DataFrame.attrs`, which pandas passes on to the results of filters and selections.
_ATTRIBUTE = "headwater.dates"


def as_timestamps(table: Any) -> Any:
    """Returns an Arrow table with midnight instead of each date, in the unit that DuckDB chooses."""
    import pyarrow as pa

    for index, field in enumerate(table.schema):
        if pa.types.is_date(field.type):
            table = table.set_column(index, field.name, table[index].cast(pa.timestamp("us")))
    return table


def remember(frame: Any, schema: Any) -> None:
    """Stores in a frame of pandas which columns are dates."""
    import pyarrow as pa

    if names := [field.name for field in schema if pa.types.is_date(field.type)]:
        frame.attrs[_ATTRIBUTE] = names


def restored(table: Any, frame: Any) -> Any:
    """Gives the Arrow table of a frame its remembered dates, except where the user has added a time or a zone."""
    import pyarrow as pa

    names = frame.attrs.get(_ATTRIBUTE, ())
    for index, field in enumerate(table.schema):
        if field.name in names and pa.types.is_timestamp(field.type) and field.type.tz is None:
            days = table[index].cast(pa.date32())
            if days.cast(field.type, safe=False).equals(table[index]):
                table = table.set_column(index, field.name, days)
    return table
