"""A scan as a Polars `DataFrame` or `LazyFrame`.

Polars has no public syntax tree, so we recognize an expression by rebuilding it from its inputs and comparing the two.
Polars then evaluates each comparison for single offsets and times, so units, time zones and rounding are always its
own.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator
from functools import partial
from typing import Any

from headwater._display import status_line
from headwater._headwater import TableColumns, TableRows
from headwater._process.extras import require
from headwater._process.user_warnings import warn
from headwater._sources.names import RecordColumns, columns_with
from headwater._sources.pushdown import ALL, Condition, where_of
from headwater._sources.source import Source

pl = require("polars", "polars")

KEEP_RECORDS = (
    'to send records unchanged, read them with `columns=["__fields", "__key", "__value", "__headers", "__timestamp"]`, '
    'and pass `value="__value"` to `send_arrow`'
)
# The comparisons of `is_between` with its two limits.
BETWEEN = {
    "both": (operator.ge, operator.le),
    "left": (operator.ge, operator.lt),
    "right": (operator.gt, operator.le),
    "none": (operator.gt, operator.lt),
}


class _Retyped:
    """A batch with other types that have the same layout in memory."""

    def __init__(self, batch: Any, columns: TableColumns) -> None:
        self._batch = batch
        self._columns = columns

    def __arrow_c_array__(self, requested_schema: object = None) -> tuple[object, object]:
        return self._columns.__arrow_c_schema__(), self._batch.__arrow_c_array__()[1]


def _usable(columns: TableColumns) -> TableColumns:
    """Turns JSON into text, as `polars.read_ndjson` does. Polars cannot even compare its extension type for JSON."""
    return columns.with_plain_types().without_wide_decimals()


def _columns(source: Source) -> TableColumns:
    columns = _usable(TableColumns(source))
    # Polars 1 reads maps as lists. Some of its versions turn a null map into an empty list.
    return columns if hasattr(pl, "Map") else columns.without_maps()


def _frames(source: Source, expected_rows: int | None = None) -> Iterator[Any]:
    own = TableColumns(source)
    columns = _columns(source)
    usable = _usable(own)
    for batch in source.batches(expected_rows):
        rows = batch if usable == own else TableRows(batch).convert(usable)
        yield pl.DataFrame(_Retyped(rows, columns))


def _schema(source: Source) -> Any:
    source.pin()
    _warn_of_lost_types(TableColumns(source))
    return pl.Schema(_columns(source))


def _warn_of_lost_types(columns: TableColumns) -> None:
    lost = {"variant": "has no usable type for JSON, so it reads {} as text"}
    if not hasattr(pl, "Map"):
        lost["map"] = "1 has no maps, so it reads {} as lists of keys and values"
    for kind, problem in lost.items():
        if names := columns_with(columns, kind):
            warn(f"Polars {problem.format(names)}, and `send_arrow` would send the values in that form; {KEEP_RECORDS}")


def data_frame(source: Source) -> Any:
    with status_line.task("reading"):
        source.prepare(keeps_all=True)
        schema = _schema(source)
        return pl.concat(list(_frames(source)) or [pl.DataFrame(schema=schema)])


def lazy_frame(source: Source) -> Any:
    schema = _schema(source)
    plugins = require("polars.io.plugins", "polars")
    return plugins.register_io_source(partial(_read, source, schema), schema=schema)


def _read(
    source: Source, schema: Any, columns: list[str] | None, predicate: Any, limit: int | None, *_: Any
) -> Iterator[Any]:
    columns = schema.names() if columns is None else columns
    needed = columns
    where = ALL
    if predicate is not None:
        needed = list(dict.fromkeys([*columns, *predicate.meta.root_names()]))
        # Polars passes both for `head().filter()`, where the limit counts the rows before the condition.
        if limit is None:
            where = where_of(_condition(predicate, schema, source.record), source.record, source.columns, source.pin())
            if source.plan.formats.key_format in ("bytes", "string"):
                where = where._replace(keys=_keys(predicate, source.record.key))
    if limit == 0:
        return
    for frame in _frames(source.narrow(needed, where), limit):
        rows = frame
        if limit is not None:
            rows = frame.head(limit)
            limit -= rows.height
        if predicate is not None:
            rows = rows.filter(predicate)
        yield rows[columns]
        if limit == 0:
            return


def _keys(predicate: Any, column: str) -> frozenset[bytes | None] | None:
    """Returns the stored keys of the rows that can match; None if any key can."""
    key = pl.col(column)
    inputs = predicate.meta.pop()[::-1]
    if predicate.meta.eq(key.is_null()):
        return frozenset([None])
    if len(inputs) != 2 or column not in predicate.meta.root_names():
        return None
    left, right = inputs
    if predicate.meta.eq(left & right):
        known = [keys for keys in (_keys(left, column), _keys(right, column)) if keys is not None]
        return frozenset.intersection(*known) if known else None
    if predicate.meta.eq(left | right):
        one = _keys(left, column)
        other = _keys(right, column)
        return None if one is None or other is None else one | other
    return _compared_keys(predicate, key, right if left.meta.eq(key) else left)


def _compared_keys(predicate: Any, key: Any, constant: Any) -> frozenset[bytes | None] | None:
    forms = (key == constant, constant == key, key.is_in(constant))
    if constant.meta.root_names() or not any(map(predicate.meta.eq, forms)):
        return None
    values = pl.select(constant).to_series()
    values = values.explode() if values.dtype == pl.List else values
    return frozenset(values.cast(pl.Binary).drop_nulls()) if values.dtype in (pl.Binary, pl.String) else None


def _always(*_: object) -> bool:
    return True


def _condition(predicate: Any, schema: Any, record: RecordColumns) -> Condition:
    names = set(predicate.meta.root_names())
    if names == {record.partition}:
        return lambda column, low, _: column != record.partition or _holds(predicate, schema, column, low)
    if names.isdisjoint((record.partition, record.offset, record.timestamp)):
        return _always
    inputs = predicate.meta.pop()[::-1]
    simpler = _as_comparisons(predicate, inputs, record)
    if simpler is not None:
        return _condition(simpler, schema, record)
    if len(inputs) != 2:
        return _always
    for join, combine in ((operator.and_, all), (operator.or_, any)):
        if predicate.meta.eq(join(*inputs)):
            return partial(_combined, combine, [_condition(each, schema, record) for each in inputs])
    return _comparison(predicate, schema, record, *inputs)


def _combined(combine: Any, conditions: list[Condition], *question: Any) -> bool:
    return bool(combine(condition(*question) for condition in conditions))


def _as_comparisons(predicate: Any, inputs: list[Any], record: RecordColumns) -> Any:
    """Returns a lower and an upper limit that follow from the predicate, or None."""
    if not inputs or not any(_is_monotonic(each, record) for each in inputs[:2]):
        return None
    value, *others = inputs
    if len(others) == 1 and predicate.meta.eq(value == others[0]):
        return (value >= others[0]) & (value <= others[0])
    if len(others) == 1 and predicate.meta.eq(value.is_in(others[0])) and not others[0].meta.root_names():
        items = pl.select(others[0]).to_series()
        items = pl.lit(items[0] if items.dtype == pl.List else items)
        return (value >= items.min()) & (value <= items.max())
    for closed, (above, below) in BETWEEN.items():
        if len(others) == 2 and predicate.meta.eq(value.is_between(*others, closed=closed)):
            return above(value, others[0]) & below(value, others[1])
    return None


def _comparison(predicate: Any, schema: Any, record: RecordColumns, left: Any, right: Any) -> Condition:
    is_greater = predicate.meta.eq(left > right) or predicate.meta.eq(left >= right)
    if not (is_greater or predicate.meta.eq(left < right) or predicate.meta.eq(left <= right)):
        return _always
    if not left.meta.root_names():
        left, right = right, left
        is_greater = not is_greater
    if right.meta.root_names() or not _is_monotonic(left, record):
        return _always
    (name,) = left.meta.root_names()
    return lambda column, low, high: column != name or _holds(predicate, schema, name, high if is_greater else low)


def _is_monotonic(value: Any, record: RecordColumns) -> bool:
    """Returns whether an expression grows with the offset or the timestamp."""
    time = pl.col(record.timestamp)
    forms = [pl.col(record.offset), time, time.dt.date(), time.dt.cast_time_unit("us")]
    for unit in ("ms", "us"):
        forms += [time.cast(pl.Datetime(unit, "UTC"), strict=strict) for strict in (True, False)]
    return any(value.meta.eq(form) for form in forms)


def _holds(predicate: Any, schema: Any, column: str, value: int | None) -> bool:
    if value is None:
        return True
    dtype = pl.Datetime("ms", "UTC") if schema[column] == pl.Datetime else pl.Int64
    row = pl.Series(column, [value], dtype).cast(schema[column]).to_frame()
    return bool(row.select(predicate).to_series().any())
