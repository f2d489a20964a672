"""Drops and hashes fields by the `Rules` of a table. Only a table with rules imports this, and needs pyarrow."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableColumns, TableRows
from headwater.errors import MisuseError
from headwater.lake._state.rules import Rules, covers, digest, unreachable_error

# Stands for a value that a change event leaves unchanged. The current state replaces it with the stored hash.
PLACEHOLDER = "__debezium_unavailable_value"


def masked(rows: TableRows, rules: Rules) -> TableRows:
    """Returns the rows as the table may store them. Raises a `MisuseError` if a rule cannot reach its field."""
    batch = pa.record_batch(rows)
    kept = _members(batch.schema, batch.columns, "", rules)
    if not kept:
        raise MisuseError("`drop` leaves no column", arguments={"drop": None})
    return TableRows(pa.record_batch(list(kept.values()), schema=pa.schema(list(kept))))


def masked_columns(columns: TableColumns, rules: Rules) -> TableColumns:
    """Returns the columns that `masked` gives rows with these."""
    if not columns.names:
        return columns
    return masked(_no_rows(columns), rules).columns


def overlaid(rows: TableRows, changed: TableRows) -> TableRows:
    """Replaces and adds the columns of `changed`. That keeps the hashes, which cannot be converted with the others."""
    batches = [pa.record_batch(rows), pa.record_batch(changed)]
    fields = {field.name: field for batch in batches for field in batch.schema}
    arrays = {name: batch[name] for batch in batches for name in batch.column_names}
    return TableRows(pa.record_batch(list(arrays.values()), schema=pa.schema(list(fields.values()))))


def overlaid_columns(columns: TableColumns, changed: TableColumns) -> TableColumns:
    return overlaid(_no_rows(columns), _no_rows(changed)).columns


def _no_rows(columns: TableColumns) -> TableRows:
    schema = pa.schema(columns)
    # Unlike a conversion of `[]`, this can create a nested `variant`.
    return TableRows(pa.record_batch([pa.nulls(0, field.type) for field in schema], schema=schema))


def _members(fields: Any, arrays: list[pa.Array], parent: str, rules: Rules) -> dict[pa.Field, pa.Array]:
    kept = {}
    for field, array in zip(fields, arrays, strict=True):
        path = parent + field.name
        if not any(covers(rule, path) or covers(path, rule) for rule in rules.paths):
            kept[field] = array
        elif (new := _values(array, path, rules)) is not None:
            kept[field if new is array else pa.field(field.name, new.type)] = new
    return kept


def _values(array: pa.Array, path: str, rules: Rules) -> pa.Array | None:
    """Returns None if nothing remains of a field."""
    type = array.type
    if any(covers(rule, path) for rule in rules.dropped):
        return None
    if pa.types.is_struct(type):
        kept = _members(type, array.flatten(), f"{path}.", rules)
        return (
            pa.StructArray.from_arrays(list(kept.values()), fields=list(kept), mask=array.is_null()) if kept else None
        )
    if pa.types.is_list(type) or pa.types.is_large_list(type):
        # A copy has no offset, and none of the values that a slice hides.
        lists = pa.concat_arrays([array])
        values = _values(lists.values, path, rules)
        if values is None:
            return None
        item = type.value_field if values.type == type.value_type else pa.field(type.value_field.name, values.type)
        return pa.ListArray.from_arrays(lists.offsets.cast(pa.int32()), values, pa.list_(item), mask=lists.is_null())
    if any(covers(rule, path) for rule in rules.hashed):
        return _hashed(array, path, rules)
    if _may_have_fields(array):
        raise unreachable_error(path)
    return array


def _may_have_fields(array: pa.Array) -> bool:
    if pa.types.is_map(array.type):
        return any(array.to_pylist())
    values = array.storage if isinstance(array, pa.ExtensionArray) else array
    is_text = values.type in (pa.string(), pa.large_string(), pa.binary(), pa.large_binary())
    return is_text and pc.match_substring(values, "{").true_count > 0


def _hashed(array: pa.Array, path: str, rules: Rules) -> pa.Array:
    if array.null_count == len(array):
        return pa.nulls(len(array), pa.string())
    if pa.types.is_nested(array.type) or isinstance(array, pa.ExtensionArray):
        raise _unhashable_error(path)
    secret = rules.secret()

    def hash_of(value: object) -> str:
        return PLACEHOLDER if value == PLACEHOLDER else digest(secret, _canonical(value, path))

    distinct = pc.dictionary_encode(array)
    return pa.array(map(hash_of, distinct.dictionary.to_pylist()), pa.string()).take(distinct.indices)


def _canonical(value: object, path: str) -> bytes:
    """Returns a value as its JSON spells it, so that its hash does not depend on the type that a commit infers."""
    if isinstance(value, bytes):
        return value
    text = str(value).lower() if isinstance(value, bool) else str(value)
    is_exact = isinstance(value, str | int) or (isinstance(value, Decimal) and text.lstrip("-").isdecimal())
    if not (is_exact or re.fullmatch(r"\d{4}-\d\d-\d\d", text)):
        raise _unhashable_error(path)
    return text.encode()


def _unhashable_error(path: str) -> MisuseError:
    return MisuseError(
        f"cannot hash `{path}`, which has other values than text, integers, booleans, dates or bytes",
        hint="make it a `string` with `value_schema`, or drop it",
        arguments={"value_schema": None},
    )
