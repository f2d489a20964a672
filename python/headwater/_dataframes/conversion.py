"""Converts between Arrow and the DataFrames of pandas and Polars, where their own conversion would change a value."""

from __future__ import annotations

import json
import sys
from typing import Any
from uuid import UUID

from headwater._dataframes import dates, variants
from headwater.errors import MisuseError

# Fewer values are converted in less time than it takes to hand them to other threads.
_THREADED_VALUES_MIN = 20_000


def to_send(data: Any) -> tuple[Any, bool]:
    """Returns the data that `send_arrow` reads, and whether all of it is in memory."""
    if _is(data, "headwater._scans.scan", "Scan"):
        return data._for_sending(), False
    if _is(data, "pandas", "DataFrame"):
        return _from_pandas(data), True
    # A Series of objects can have rows.
    if _is(data, "pandas", "Series") and data.dtype.kind in "biufmM":
        raise MisuseError("`data` expects a table, got a Series", hint="call `.reset_index()` on it")
    if _is(data, "duckdb", "DuckDBPyRelation"):
        return variants.from_duckdb(data), False
    if _is(data, "polars", "LazyFrame"):
        data = data.collect()
    if _is(data, "polars", "DataFrame"):
        return _without_sliced_structs(_without_objects(data)), True
    return data, _is(data, "pyarrow", "Table") or _is(data, "headwater._headwater", "ArrowBatch")


def _is(data: object, module: str, name: str) -> bool:
    return isinstance(data, getattr(sys.modules.get(module), name, ()))


def _from_pandas(frame: Any) -> Any:
    import pandas as pd
    import pyarrow as pa

    named = [name for name in frame.index.names if name is not None]
    try:
        in_both = [name for name in named if name in frame.columns]
        copies = [name for name in in_both if frame.index.get_level_values(name).equals(pd.Index(frame[name]))]
        if copies:
            frame = frame.reset_index(copies, drop=True)
        frame = _without_masks(frame)
        with_json = variants.take_columns(frame)
        # By default, pyarrow leaves out an index of consecutive numbers, even if it has a name.
        table = pa.Table.from_pandas(frame, preserve_index=True if named else None)
    except (pa.ArrowException, ValueError, TypeError, OverflowError) as error:
        reason = "; ".join(map(str, error.args))
        raise MisuseError(
            f"cannot convert the DataFrame to Arrow: {reason}", hint="give each column one type"
        ) from error
    for field, column in with_json:
        table = table.set_column(table.column_names.index(field.name), field, column)
    for index, field in enumerate(table.schema):
        # Arrow's import would drop the extension type of a dictionary's values, such as the intervals of `pandas.cut`.
        if pa.types.is_dictionary(field.type) and isinstance(field.type.value_type, pa.BaseExtensionType):
            chunks = [chunk.dictionary.take(chunk.indices) for chunk in table[index].chunks]
            table = table.set_column(index, field.name, pa.chunked_array(chunks, field.type.value_type))
    return dates.restored(table)


def _without_masks(frame: Any) -> Any:
    """Converts NumPy's masked arrays to lists. DuckDB returns them for lists with nulls, and pyarrow ignores masks."""
    import numpy as np

    def plain(value: Any) -> Any:
        return [plain(item) for item in value.tolist()] if isinstance(value, np.ndarray) else value

    def has_mask(value: Any) -> bool:
        is_nested = isinstance(value, np.ndarray) and value.dtype == object
        return isinstance(value, np.ma.MaskedArray) or (is_nested and any(map(has_mask, value)))

    frame = frame.copy(deep=False)
    for index, (_, column) in enumerate(frame.items()):
        if column.dtype == object and any(map(has_mask, column)):
            frame.isetitem(index, column.map(plain))
    return frame


def _without_objects(frame: Any) -> Any:
    """Converts columns of UUIDs to text. Polars would export the addresses of Python objects."""
    import polars as pl

    objects = [name for name, kind in frame.schema.items() if kind == pl.Object]
    for name in objects:
        values = frame[name].to_list()
        if not all(value is None or isinstance(value, UUID) for value in values):
            raise MisuseError(f"column `{name}` has Python objects", hint="convert it to a type of Polars")
        texts = [None if value is None else str(value) for value in values]
        frame = frame.with_columns(pl.Series(name, texts, pl.String))
    return frame


def _without_sliced_structs(frame: Any) -> Any:
    """Copies nested columns. Before version 2.1, Polars exports a slice of structs with nulls as invalid Arrow."""
    import polars as pl

    if not pl.__version__.startswith(("1.", "2.0.")):
        return frame
    rows = pl.int_range(len(frame), eager=True)
    return frame.with_columns(column.gather(rows) for column in frame if column.dtype.is_nested())


def to_pandas(table: Any) -> Any:
    """Converts a `pyarrow.Table`. Columns that NumPy and Python objects cannot hold keep their Arrow type."""
    import pandas as pd
    import pyarrow as pa

    nullable = []
    exact = {}
    for index, (field, column) in enumerate(zip(table.schema, table.columns, strict=True)):
        nested = _nested_types(field.type)
        if variants.has_json(field):
            exact[index] = pd.Series(variants.to_objects(column, field), dtype=object)
        elif pa.types.is_integer(field.type) and column.null_count:
            dtype = str(field.type).replace("int", "Int").replace("uI", "UI")
            nullable.append({"name": field.name, "pandas_type": "object", "numpy_type": dtype, "metadata": None})
        elif _needs_arrow_type(field.type, nested):
            exact[index] = pd.arrays.ArrowExtensionArray(column)
        elif any(pa.types.is_temporal(kind) or kind in (pa.string_view(), pa.binary_view()) for kind in nested):
            # pyarrow would turn lists into NumPy arrays, which have no time zones and no views.
            exact[index] = pd.Series(column.to_pylist(), dtype=object)
    plain = [index for index in range(table.num_columns) if index not in exact]
    others = dates.as_timestamps(table.select(plain))
    described = others.replace_schema_metadata({"pandas": json.dumps({"index_columns": [], "columns": nullable})})
    # The option keeps the integers inside structs and lists exact.
    frame = described.to_pandas(
        integer_object_nulls=True, use_threads=len(described) * len(plain) >= _THREADED_VALUES_MIN
    )
    if exact:
        # Add the columns together, because each `insert` would take time for all of them.
        frame.columns = plain
        frame = pd.concat([frame, pd.DataFrame(exact, copy=False)], axis=1).sort_index(axis=1)
        frame.columns = table.column_names
    variants.remember_types(frame, table.schema)
    return frame


def _needs_arrow_type(kind: Any, nested: list[Any]) -> bool:
    """Returns whether pyarrow would fail to find this type again if its values became Python objects."""
    import pyarrow as pa

    if any(isinstance(each, pa.BaseExtensionType | pa.MapType) for each in (kind, *nested)):
        return True
    return any(each == pa.uint64() or getattr(each, "unit", None) == "ns" for each in nested)


def _nested_types(kind: Any) -> list[Any]:
    types = []
    for index in range(kind.num_fields):
        inner = kind.field(index).type
        types += [inner, *_nested_types(inner)]
    return types
