"""The day of each row, by which a table is partitioned."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import suppress
from datetime import date

import pyarrow as pa
import pyarrow.compute as pc

from headwater.errors import MisuseError
from headwater.lake._table import State

# The types that text is read as: ISO 8601 with or without a zone. Only nanoseconds accept nine digits, and only
# microseconds reach the year 9999.
TEXT_TYPES = [pa.timestamp(unit, zone) for unit in ("us", "ns") for zone in ("UTC", None)]


def check_partitioning(state: State) -> None:
    name, names = state.partition_by, state.schema.names
    if name is None:
        return
    if name not in names:
        raise MisuseError(f"cannot partition by the unknown column `{name}`; available columns: {', '.join(names)}")
    if str(state.day_column).lower() in map(str.lower, names):
        raise MisuseError(f"partitioning adds the column `{state.day_column}`, but the records have one with this name")
    type = state.schema.field(name).type
    is_milliseconds = type == pa.int64() and name.endswith("_ms")
    if not (pa.types.is_temporal(type) or type == pa.string() or is_milliseconds):
        raise MisuseError(f"cannot partition by `{name}`, which is {type}; make it a `timestamp` with value_schema")


def by_day(rows: pa.RecordBatch, column: str) -> Iterator[tuple[date | None, pa.RecordBatch]]:
    """Splits rows by their day in UTC, and keeps their order within a day."""
    days = _days(rows[column])
    if days.null_count > rows[column].null_count:
        message = f"some values of `{column}` are not valid times; their rows are in the partition without a day"
        warnings.warn(message, RuntimeWarning, stacklevel=1)
    order, first = pc.sort_indices(days), 0
    for run in days.take(order).value_counts().to_pylist():
        yield run["values"], rows.take(order.slice(first, run["counts"]))
        first += run["counts"]


def _days(times: pa.Array) -> pa.Array:
    if pa.types.is_integer(times.type):
        times = times.cast(pa.int64()).cast(pa.timestamp("ms"))
    days = _parsed(times) if times.type == pa.string() else times.cast(pa.date32(), safe=False)
    return pc.if_else(pc.and_(pc.greater_equal(days, date.min), pc.less_equal(days, date.max)), days, None)


def _parsed(texts: pa.Array) -> pa.Array:
    for type in TEXT_TYPES:
        with suppress(pa.ArrowInvalid):
            return texts.cast(type).cast(pa.date32(), safe=False)
    if len(texts) == 1 or not pc.any(pc.match_substring_regex(texts, r"^\d{4}-\d\d-\d\d")).as_py():
        return pa.nulls(len(texts), pa.date32())
    # One invalid text fails the whole cast.
    return pa.concat_arrays([_parsed(texts[: len(texts) // 2]), _parsed(texts[len(texts) // 2 :])])
