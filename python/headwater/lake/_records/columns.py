"""Decides the columns of a commit. These functions are pure: they read neither the topic nor a file.

    state ─► `columns_to_read` ─► the engine infers ─► `RecordTypes` ─► `evolve_schema` ─► the next state, or an error

The engine only widens a stored column to a type that keeps its values; see `types/widening.rs` in `headwater-arrow`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from headwater._headwater import Inference, Migration, TableColumns
from headwater._sources.names import ACTION, ALL_FIELDS, DECODED, KEY_ERRORS, TOMBSTONE, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._records.type_changes import changed_types
from headwater.lake._rules.schema import columns_after_rules, inference_after_rules, without_dropped_fields
from headwater.lake._state.state import State, types_by_name
from headwater.lake._tables.table import TableSchema

ERROR_COLUMNS = VALUE_ERRORS + KEY_ERRORS


@dataclass(frozen=True)
class RecordTypes:
    """What the engine has found in the records of one commit."""

    columns: TableColumns
    # None if nothing was inferred.
    inference: Inference | None
    # The inferred fields of the values.
    value_fields: Sequence[str]
    # Those of `key` and `headers` that no record has, if the table `adapts_to_records`.
    unused: Sequence[str]
    has_decoded_keys: bool
    # Whether the table gets rows. The offsets of an aborted transaction bring none.
    has_rows: bool
    # The type of the first values, if `inference` does not have it.
    record_type: str | None


def columns_to_read(state: State) -> list[str]:
    """Returns the columns that the user has chosen, and those that the export itself needs."""
    record = state.record
    columns = _default_columns(state) if state.reading.columns.chosen is None else _chosen_columns(state)
    columns += state.reading.original_columns
    identity = [record.key, record.partition, record.offset]
    if state.is_current_state:
        columns += [*identity, record.timestamp, ACTION]
    elif state.reading.has_fields and (state.reading.columns.chosen is None or {*identity} <= {*columns}):
        # `ACTION` marks deletions, so that a query can compute the current state. That also needs the `identity`.
        columns.append(ACTION)
    return list(dict.fromkeys(columns))


def _chosen_columns(state: State) -> list[str]:
    columns = list(state.reading.columns.chosen or ())
    if state.reading.leaves_out_fields:
        return [name for name in columns if name not in ERROR_COLUMNS]
    # Only the raw bytes of a bad row preserve the values that do not fit.
    return columns + [raw for error, raw in (VALUE_ERRORS, KEY_ERRORS) if error in columns]


def _default_columns(state: State) -> list[str]:
    """Returns the columns without the option `columns`. A metadata column that a table has once had stays."""
    reading = state.reading
    if not reading.is_decoded:
        return list(state.record)
    on_request = () if reading.columns.include_metadata else (DECODED.topic, DECODED.timestamp_type)
    names = [name for name in DECODED if name not in on_request or name in state.fields.names]
    if not reading.has_fields:
        return names
    return [ALL_FIELDS, *(name for name in names if name != DECODED.value)]


def adapts_to_records(state: State) -> bool:
    """Returns whether a table only gets the columns for keys and headers once a record has some."""
    return state.reading.columns.chosen is None and state.reading.formats.value_format != "bytes"


def hidden_columns(state: State, found: RecordTypes) -> list[str]:
    """Returns the columns that are read, but that a table does not get."""
    needs_keys = state.is_current_state or found.has_decoded_keys
    unused = [getattr(state.record, name) for name in found.unused if name != "key" or not needs_keys]
    # Every row of a current state is an upsert.
    return [*unused, ACTION, TOMBSTONE] if state.is_current_state else unused


def evolve_schema(state: State, table: TableSchema, found: RecordTypes) -> State:
    """Returns the state whose columns hold both the stored rows and the new records, or raises a `MisuseError`."""
    before = without_dropped_fields(_without_guessed_columns(state, found))
    fields = _widened_fields(before, found)
    after = adopt_fields(_with_record_type(before, found, fields), table, found, fields)
    if table.state and state.reading.formats.value_schema not in (None, table.state.reading.formats.value_schema):
        _check_chosen_json(before.fields, after.fields)
    return after


def _without_guessed_columns(state: State, found: RecordTypes) -> State:
    """Clears the schema of a table that has never had a row, so that its first records decide the columns."""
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


def _with_record_type(state: State, found: RecordTypes, fields: TableColumns) -> State:
    """Stores the record type of the first rows, unless each row has its own in the column `__type`."""
    if not found.has_rows or "__type" in fields.names:
        return state
    record_type = next(iter(state.schema.record_types), found.record_type)
    return replace(state, schema=replace(state.schema, record_type=record_type))


def adopt_fields(state: State, table: TableSchema, found: RecordTypes, fields: TableColumns) -> State:
    """Stores these fields and the inferred types in the state, adapted to what the table's format supports."""
    known = types_by_name(fields)
    new = types_by_name(columns_after_rules(found.columns, state.reading.rules, fields))
    time_types = {name: type for name, type in new.items() if "timestamp" in type or "duration" in type}
    time_types |= {name: type for name, type in state.schema.time_types.items() if name in known and name not in new}
    state = replace(
        state, schema=replace(state.schema, inference=_inference_after(state, found), time_types=time_types)
    )
    return table.with_names_and_partitioning(state.with_fields(fields))


def types_of_added_columns(state: State, after: State, table: TableSchema, found: RecordTypes) -> dict[str, str]:
    """Returns the types of the columns that another program has added for new JSON fields."""
    if after.schema.is_from_records or after.reading.formats.value_schema is not None:
        return {}
    new = {*found.value_fields} - {*state.schema.declared_types}
    return {name: type for name, type in table.declared_types(after).items() if name in new}


def _inference_after(state: State, found: RecordTypes) -> Inference | None:
    """Returns the inference that the table stores, which only describes the fields that it may have."""
    inference = found.inference or state.schema.inference
    if inference is None:
        return None
    inference = inference_after_rules(inference.without_counts(), state, found.columns)
    return inference.only_of(state.reading.columns.chosen or ()) if state.reading.selects_fields else inference


def _check_chosen_json(old: TableColumns, new: TableColumns) -> None:
    """Rejects a chosen `variant` for a column of text, whose stored strings have no quotes."""
    for path, _, type in changed_types(old, new):
        if type == "variant":
            raise MisuseError(
                f"column `{'.'.join(path)}` cannot change from string to variant without changing values",
                hint="keep it a `string`, or convert the stored values with `retype=True`",
            )
