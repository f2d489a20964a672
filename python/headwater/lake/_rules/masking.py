"""Drops and hashes fields, also nested ones. Columns change like rows, by masking a batch that has none."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial

import pyarrow as pa

from headwater._headwater import TableColumns, TableRows
from headwater.errors import MisuseError
from headwater.lake._rules.hashes import hashed_fields
from headwater.lake._rules.names import new_addresses, unreachable_error
from headwater.lake._state.rules import Rules, field_paths

# Returns the new values of a field; None to remove it.
_Change = Callable[[pa.Array], "pa.Array | None"]
# The types whose values can hold a field that is not a column.
_OPAQUE_TYPES = ("string", "binary", "variant", "map")


def masked(rows: TableRows, rules: Rules, stored: TableColumns) -> TableRows:
    """Returns the rows for a table with the `stored` fields. Raises an error if a rule cannot be applied."""
    found = rows.columns
    # A later entry replaces an earlier one.
    changes = _unreachable(found, rules)
    for path, field in hashed_fields(found, rules, stored).items():
        changes[path] = partial(field.hashed, rules=rules)
    for path in [*filter(rules.drops, field_paths(found)), *new_addresses(rules, found, stored)]:
        changes[path] = _removed
    return _changed_rows(rows, changes)


def check_reachable(rows: TableRows, rules: Rules) -> None:
    """Raises the error of `masked` for a rule that names a field inside a value without columns."""
    _changed_rows(rows, _unreachable(rows.columns, rules))


def _unreachable(found: TableColumns, rules: Rules) -> dict[str, _Change]:
    entered = filter(rules.removes_part_of, field_paths(found, of_types=_OPAQUE_TYPES))
    return {path: partial(_if_empty, path=path) for path in entered if not rules.removes(path)}


def masked_columns(columns: TableColumns, rules: Rules, stored: TableColumns) -> TableColumns:
    """Returns the columns that `masked` gives rows with these."""
    objects = field_paths(columns, of_types=("struct", "map")) - field_paths(stored)
    if paths := [path for path in objects if rules.hashes(path)]:
        raise MisuseError(
            f"cannot hash `{min(paths)}`, because it has objects, whose keys would stay",
            hint=f"hash its fields, as in `{min(paths)}.FIELD`, or drop it",
            arguments={"hash": None},
        )
    return masked(no_rows(columns), rules, stored).columns if columns.names else columns


def columns_without(columns: TableColumns, paths: Iterable[str]) -> TableColumns:
    return _changed_rows(no_rows(columns), dict.fromkeys(paths, _removed)).columns


def no_rows(columns: TableColumns) -> TableRows:
    schema = pa.schema(columns)
    # Unlike a conversion of `[]`, this can create a nested `variant`.
    return TableRows(pa.record_batch([pa.nulls(0, field.type) for field in schema], schema=schema))


def _removed(_: pa.Array) -> None:
    return None


def _if_empty(array: pa.Array, path: str) -> pa.Array:
    """Stops at a field that a rule must enter, but that has no columns. Without values, its type is only a guess."""
    if any(array.to_pylist()):
        raise unreachable_error(path)
    return array


def _changed_rows(rows: TableRows, changes: Mapping[str, _Change]) -> TableRows:
    batch = pa.record_batch(rows)
    kept = _changed_fields(batch.schema, batch.columns, "", changes)
    if not kept:
        raise MisuseError("`drop` leaves no column", arguments={"drop": None})
    return TableRows(pa.record_batch(list(kept.values()), schema=pa.schema(list(kept))))


def _changed_fields(
    fields: Iterable[pa.Field], arrays: Iterable[pa.Array], parent: str, changes: Mapping[str, _Change]
) -> dict[pa.Field, pa.Array]:
    kept = {}
    for field, array in zip(fields, arrays, strict=True):
        path = parent + field.name
        new = changes[path](array) if path in changes else array
        if new is array and any(each.startswith(f"{path}.") for each in changes):
            new = _changed_inside(array, path, changes)
        if new is not None:
            kept[field if new is array else pa.field(field.name, new.type)] = new
    return kept


def _changed_inside(array: pa.Array, path: str, changes: Mapping[str, _Change]) -> pa.Array | None:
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
