"""Carries dates through pandas, which can only compare and compute with them as `datetime64`.

A date has the unit of seconds, which pandas itself chooses for dates, and our timestamps have a finer one. Unlike an
entry in `attrs`, the unit stays with its column through `rename`, `merge` and `groupby`.
"""

from __future__ import annotations

from typing import Any


def as_timestamps(table: Any) -> Any:
    """Returns an Arrow table with midnight instead of each date."""
    import pyarrow as pa

    for index, field in enumerate(table.schema):
        if pa.types.is_date(field.type):
            table = table.set_column(index, field.name, table[index].cast(pa.timestamp("s")))
        elif field.type == pa.timestamp("s"):
            table = table.set_column(index, field.name, table[index].cast(pa.timestamp("ms")))
    return table


def restored(table: Any) -> Any:
    """Gives the Arrow table of a frame its dates, except where the user has added a time or a zone."""
    import pyarrow as pa

    for index, field in enumerate(table.schema):
        if field.type == pa.timestamp("s"):
            days = table[index].cast(pa.date32(), safe=False)
            if days.cast(field.type).equals(table[index]):
                table = table.set_column(index, field.name, days)
    return table
