"""Drops and hashes fields, also nested ones."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial

import pyarrow as pa

from headwater._headwater import TableColumns, TableRows
from headwater.errors import MisuseError
from headwater.lake._rules.hashes import hashed, hashed_fields
from headwater.lake._rules.names import new_addresses
from headwater.lake._state.rules import Rules, field_paths

# Returns the new values of each field that changes, by its path. None in place of a function removes the field.
_Changes = Mapping[str, Callable[[pa.Array], pa.Array] | None]


def masked(rows: TableRows, rules: Rules, stored: TableColumns) -> TableRows:
    """Returns the rows for a table with the `stored` fields. They must have passed `checked_rows`."""
    found = rows.columns
    lists = hashed_fields(found, rules, stored)
    hashes = {path: partial(hashed, rules=rules, is_list=is_list) for path, is_list in lists.items()}
    dropped = [*filter(rules.drops, field_paths(found)), *new_addresses(rules, found, stored)]
    return _changed_rows(rows, hashes | dict.fromkeys(dropped))


def columns_without(columns: TableColumns, paths: Iterable[str]) -> TableColumns:
    return _changed_rows(no_rows(columns), dict.fromkeys(paths)).columns


def no_rows(columns: TableColumns) -> TableRows:
    schema = pa.schema(columns)
    # Unlike a conversion of `[]`, this can create a nested `variant`.
    return TableRows(pa.record_batch([pa.nulls(0, field.type) for field in schema], schema=schema))


def _changed_rows(rows: TableRows, changes: _Changes) -> TableRows:
    batch = pa.record_batch(rows)
    kept = _changed_fields(batch.schema, batch.columns, "", changes)
    if not kept:
        raise MisuseError("`drop` leaves no column", arguments={"drop": None})
    return TableRows(pa.record_batch(list(kept.values()), schema=pa.schema(list(kept))))


def _changed_fields(
    fields: Iterable[pa.Field], arrays: Iterable[pa.Array], parent: str, changes: _Changes
) -> dict[pa.Field, pa.Array]:
    kept = {}
    for field, array in zip(fields, arrays, strict=True):
        path = parent + field.name
        new = array
        if path in changes:
            change = changes[path]
            new = change(array) if change else None
        elif any(each.startswith(f"{path}.") for each in changes):
            new = _changed_inside(array, path, changes)
        if new is not None:
            kept[field if new is array else pa.field(field.name, new.type)] = new
    return kept


def _changed_inside(array: pa.Array, path: str, changes: _Changes) -> pa.Array | None:
    """Returns None if no field remains."""
    type = array.type
    if pa.types.is_struct(type):
        kept = _changed_fields(type, array.flatten(), f"{path}.", changes)
        if not kept:
            return None
        return pa.StructArray.from_arrays(list(kept.values()), fields=list(kept), mask=array.is_null())
    if not pa.types.is_nested(type):
        return array
    # Copy the array, because the children of a slice still have the values outside it.
    lists = pa.concat_arrays([array])
    is_map = pa.types.is_map(type)
    items = _changed_inside(lists.items if is_map else lists.values, path, changes)
    if items is None:
        return None
    offsets = lists.offsets.cast(pa.int32())
    if is_map:
        return pa.MapArray.from_arrays(offsets, lists.keys, items, mask=lists.is_null())
    return pa.ListArray.from_arrays(offsets, items, mask=lists.is_null())
