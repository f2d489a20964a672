"""Carries the type `variant` through pandas and DuckDB, which would otherwise send its values as strings.

A field is marked as JSON in its metadata, because pyarrow 18 has no such type.
"""

from __future__ import annotations

import base64
import json
import math
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from headwater._headwater import TableColumns, TableRows

_JSON = {b"ARROW:extension:name": b"arrow.json"}
# The key in `DataFrame.attrs`, which pandas passes on to the results of filters and selections.
_ATTRIBUTE = "headwater.variants"


def _is_json(field: Any) -> bool:
    return getattr(field.type, "extension_name", "") == "arrow.json" or _JSON.items() <= (field.metadata or {}).items()


def has_json(field: Any) -> bool:
    """Returns whether an Arrow field, or one inside it, holds JSON text."""
    return _is_json(field) or any(has_json(field.type.field(at)) for at in range(field.type.num_fields))


def _with_children(field: Any, change: Callable[[int, Any], Any]) -> Any:
    """Replaces the fields of a struct, the item of a list, or the value of a map. `change` also gets their index."""
    import pyarrow as pa

    kind = field.type
    if pa.types.is_struct(kind):
        kind = pa.struct([change(index, inner) for index, inner in enumerate(kind)])
    elif pa.types.is_map(kind):
        kind = pa.map_(kind.key_field, change(1, kind.item_field))
    elif pa.types.is_list(kind):
        kind = pa.list_(change(0, kind.value_field))
    elif pa.types.is_large_list(kind):
        kind = pa.large_list(change(0, kind.value_field))
    elif pa.types.is_fixed_size_list(kind):
        kind = pa.list_(change(0, kind.value_field), kind.list_size)
    return field.with_type(kind)


def with_leaves(field: Any, change: Callable[[Any], Any]) -> Any:
    """Applies `change` to a field that has none inside it, or else to all such fields inside it."""
    if not field.type.num_fields:
        return change(field)
    return _with_children(field, lambda _, inner: with_leaves(inner, change))


def converted(rows: Any, schema: Any) -> Any:
    """Returns a record batch with this schema. Where JSON becomes a string, its strings lose their quotes."""
    import pyarrow as pa

    return pa.record_batch(TableRows(rows).convert(TableColumns(schema)))


def _marked(field: Any) -> Any:
    """Returns the field with marked strings instead of the JSON type."""
    if _is_json(field):
        return field.with_type(getattr(field.type, "storage_type", field.type)).with_metadata(_JSON)
    return _with_children(field, lambda _, inner: _marked(inner))


def from_duckdb(relation: Any) -> Any:
    """Returns the rows of a relation as an Arrow stream that knows its JSON. DuckDB exports that as plain strings."""
    if not any("JSON" in str(kind) for kind in relation.types):
        return relation
    import pyarrow as pa

    def marked(field: Any, kind: Any) -> Any:
        if str(kind) == "JSON":
            return _marked(field.with_metadata(_JSON))
        return _with_children(field, lambda index, inner: marked(inner, kind.children[index][1]))

    rows = pa.RecordBatchReader.from_stream(relation)
    schema = pa.schema(map(marked, rows.schema, relation.types))

    def with_schema(batch: Any) -> Any:
        columns = [column.view(kind) for column, kind in zip(batch.columns, schema.types, strict=True)]
        return pa.record_batch(columns, schema)

    return pa.RecordBatchReader.from_batches(schema, map(with_schema, rows))


def _map_json(value: Any, field: Any, change: Callable[[Any], Any]) -> Any:
    """Applies `change` to the JSON inside a Python value. Raises a `TypeError` if the value has another structure."""
    import pyarrow as pa

    kind = field.type
    if value is None or not (kind.num_fields or _is_json(field)):
        return value
    if _is_json(field):
        return change(value)
    if pa.types.is_map(kind):
        return {key: _map_json(item, kind.item_field, change) for key, item in dict(value).items()}
    if pa.types.is_struct(kind):
        if not isinstance(value, dict) or any(kind.get_field_index(name) < 0 for name in value):
            raise TypeError("not this struct")
        return {name: _map_json(item, kind.field(name), change) for name, item in value.items()}
    if not isinstance(value, list):
        raise TypeError("not a list")
    return [_map_json(item, kind.value_field, change) for item in value]


def _fraction(text: str) -> float | Decimal:
    number = float(text)
    return number if repr(number) == text or Decimal(repr(number)) == Decimal(text) else Decimal(text)


# Unlike `json.loads`, it keeps all digits of numbers.
loads = json.JSONDecoder(parse_float=_fraction).decode


def _dumps(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ",".join(f"{json.dumps(str(name))}:{_dumps(item)}" for name, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(_dumps, value)) + "]"
    return str(value) if isinstance(value, Decimal) else json.dumps(value)


def to_objects(column: Any, field: Any) -> list[Any]:
    """Returns the values of an Arrow column as Python objects, with their JSON parsed."""
    return [_map_json(value, field, loads) for value in column.to_pylist()]


def remember_types(frame: Any, schema: Any) -> None:
    """Stores the types of the columns with JSON in a frame of pandas, as text that `to_parquet` can write."""
    import pyarrow as pa

    if fields := [_marked(field) for field in schema if has_json(field)]:
        frame.attrs[_ATTRIBUTE] = base64.b64encode(pa.schema(fields).serialize()).decode()


def take_columns(frame: Any) -> list[tuple[Any, Any]]:
    """Returns the Arrow fields and arrays of the columns that `remember_types` knows, and clears them in the frame.

    A column is left to pyarrow if its values no longer have the remembered structure.
    """
    import pandas as pd
    import pyarrow as pa

    stored = frame.attrs.get(_ATTRIBUTE)
    if stored is None or not frame.columns.is_unique:
        return []
    taken = []
    schema = pa.ipc.read_schema(pa.py_buffer(base64.b64decode(stored)))
    for field in map(_marked, schema):
        if field.name not in frame.columns or frame[field.name].dtype != object:
            continue
        values = [
            None if value is pd.NA or (isinstance(value, float) and math.isnan(value)) else value
            for value in frame[field.name]
        ]
        try:
            texts = [_map_json(value, field, _dumps) for value in values]
            taken.append((field, pa.array(texts, field.type)))
        except (TypeError, ValueError, OverflowError):
            continue
        frame[field.name] = None
    return taken
