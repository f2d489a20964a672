"""Decides a commit's schema: from the stored state and the types of the new records to the next state, or an error.

These functions are pure: they read neither the topic nor a file. The engine only widens a stored column to a type that
keeps its values; see `types/widening.rs` in `headwater-arrow`.
"""

from __future__ import annotations

from dataclasses import replace

from headwater._headwater import Inference, Migration, TableColumns
from headwater._sources.names import ACTION, TOMBSTONE
from headwater.errors import MisuseError
from headwater.lake._records.inference import ERROR_COLUMNS, RecordTypes
from headwater.lake._rules.schema import columns_after_rules, inference_after_rules, without_dropped_fields
from headwater.lake._state.state import State, types_by_name
from headwater.lake._tables.table import TableSchema


def evolve_schema(state: State, table: TableSchema, found: RecordTypes) -> State:
    """Returns the state whose columns hold both the stored rows and the new records, or raises a `MisuseError`."""
    state = _without_guessed_columns(state, found)
    state = without_dropped_fields(state)
    fields = _widened_fields(state, found)
    _check_chosen_json(state, table, fields)
    state = _with_record_type(state, found, fields)
    return adopt_fields(state, table, found, fields)


def wider_numbers(before: State, after: State, found: RecordTypes) -> list[str]:
    """Returns the fields whose new type may round stored numbers, such as a large integer in a `double`."""
    changes = changed_types(before.fields, after.fields) if found.inference else []
    return sorted({path[0] for path, type, _ in changes if type.startswith(("long", "double", "decimal"))})


def with_new_limits(
    before: State, after: State, table: TableSchema, found: RecordTypes, inexact: list[str]
) -> State | None:
    """Returns `before` with limits for the types in `after` that the table cannot take; None if it takes all.

    `inexact` has those of `wider_numbers` in which the files have such a number.
    """
    schema = before.schema
    # Another program may have added a column for a new JSON field. Its type then applies.
    declared = {}
    if not after.schema.is_from_records and after.reading.formats.value_schema is None:
        new = {*found.value_fields} - {*schema.declared_types}
        declared = {name: type for name, type in table.declared_types(after).items() if name in new}
    if not (inexact or declared):
        return None
    fixed = (*schema.fixed_columns, *inexact)
    return replace(before, schema=replace(schema, fixed_columns=fixed, declared_types=schema.declared_types | declared))


def _without_guessed_columns(state: State, found: RecordTypes) -> State:
    """Clears the schema of a provisional table, so that its first records decide the columns."""
    if not state.is_provisional:
        return state
    cleared = replace(state.schema, columns=TableColumns(), original_columns=None, inference=None, time_types={})
    return replace(state, schema=cleared, is_provisional=not found.has_rows)


def _widened_fields(state: State, found: RecordTypes) -> TableColumns:
    rules = state.reading.rules
    # The raw bytes of a bad record would have the fields that the rules remove.
    hidden = [*hidden_columns(state, found), *(ERROR_COLUMNS if rules else ())]
    migrated = Migration(state.schema.inference, _inference_after(state, found)).columns(state.fields)
    return migrated.widen(columns_after_rules(found.columns.without(hidden), rules, state.fields))


def hidden_columns(state: State, found: RecordTypes) -> list[str]:
    """Returns the columns that are read, but that a table does not get."""
    needs_keys = state.is_current_state or found.has_decoded_keys
    unused = [getattr(state.record, name) for name in found.unused if name != "key" or not needs_keys]
    # Every row of a current state is an upsert.
    return [*unused, ACTION, TOMBSTONE] if state.is_current_state else unused


def _with_record_type(state: State, found: RecordTypes, fields: TableColumns) -> State:
    """Stores the record type of the first rows, unless each row has its own in the column `__type`."""
    if not found.has_rows or "__type" in fields.names:
        return state
    record_type = next(iter(state.schema.record_types), found.record_type)
    return replace(state, schema=replace(state.schema, record_type=record_type))


def adopt_fields(state: State, table: TableSchema, found: RecordTypes, fields: TableColumns) -> State:
    """Stores these fields and the inferred types in the state, under the names that suit the table."""
    time_types = _time_types_after(state, found, fields)
    state = replace(
        state, schema=replace(state.schema, inference=_inference_after(state, found), time_types=time_types)
    )
    return table.with_names_and_partitioning(state.with_fields(fields))


def _time_types_after(state: State, found: RecordTypes, fields: TableColumns) -> dict[str, str]:
    """Returns `Schema.time_types`. A field that the new records lack keeps its entry."""
    known = types_by_name(fields)
    new = types_by_name(columns_after_rules(found.columns, state.reading.rules, fields))
    times = {name: type for name, type in new.items() if "timestamp" in type or "duration" in type}
    return times | {name: type for name, type in state.schema.time_types.items() if name in known and name not in new}


def _inference_after(state: State, found: RecordTypes) -> Inference | None:
    """Returns the inference that the table stores, which only describes the fields that it may have."""
    inference = found.inference or state.schema.inference
    if inference is None:
        return None
    inference = inference_after_rules(inference.without_counts(), state, found.columns)
    return inference.only_of(state.reading.columns.chosen or ()) if state.reading.selects_fields else inference


def changed_types(old: TableColumns, new: TableColumns) -> list[tuple[tuple[str, ...], str, str]]:
    """Returns the path, the old type and the new type of each field whose type differs."""
    after = new.types()
    return [(path, type, after[path]) for path, type in old.types().items() if after.get(path, type) != type]


def _check_chosen_json(state: State, table: TableSchema, fields: TableColumns) -> None:
    """Rejects a new `value_schema` that has `variant` for a column of text, whose stored strings have no quotes."""
    chosen = state.reading.formats.value_schema
    if table.state is None or chosen in (None, table.state.reading.formats.value_schema):
        return
    for path, _, type in changed_types(state.fields, fields):
        if type == "variant":
            raise MisuseError(
                f"column `{'.'.join(path)}` cannot change from string to variant without changing values",
                hint="keep it a `string`, or convert the stored values with `retype=True`",
            )
