"""Decides the columns of a commit. Every rule about them belongs here, and nothing here reads the topic or a file.

    state ─► `columns_to_read` ─► the engine infers ─► `RecordTypes` ─► `next_columns` ─► the next state, or an error

The engine only gives a stored column a type that keeps its values; see `types/widening.rs` in `headwater-arrow`. Two
further limits only show once the new types are known. If `restricted` finds one, the records are inferred once more.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from headwater._headwater import Inference, Migration, TableColumns
from headwater._process.extras import require
from headwater._sources.names import ACTION, ALL_FIELDS, DECODED, KEY_ERRORS, TOMBSTONE, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._messages import listed
from headwater.lake._state.rules import Rules, covers
from headwater.lake._state.state import State, only
from headwater.lake._tables.table import TableSchema

ERROR_COLUMNS = VALUE_ERRORS + KEY_ERRORS
_RAW_COLUMNS = (DECODED.value, "__key_bytes", *ERROR_COLUMNS)
# The column of the values that are not objects.
_WRAPPER = "value"
_ENVELOPE_PARTS = re.compile(r"^(payload\.)?(before\.|after\.)?")
_TEXT_TYPES = ("string", "variant")
_NEITHER_NUMBER_NOR_TIME = (*_TEXT_TYPES, "boolean", "binary", "struct", "array", "map")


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
    # Whether there are records. Aborted transactions have offsets, but none.
    has_rows: bool
    # The type of the first values, if `inference` does not have it.
    record_type: str | None = None


def columns_to_read(state: State) -> list[str]:
    """Returns the chosen columns, and those with which the records can be applied to a table."""
    record = state.record
    columns = _default_columns(state) if state.reading.columns is None else _chosen_columns(state)
    columns += state.reading.original_columns
    identity = [record.key, record.partition, record.offset]
    if state.has_keys:
        columns += [*identity, record.timestamp, ACTION]
    elif state.reading.has_fields and (state.reading.columns is None or {*identity} <= {*columns}):
        # In decoded rows, only `ACTION` marks a deletion. It is only useful beside the columns that identify a change.
        columns.append(ACTION)
    return list(dict.fromkeys(columns))


def _chosen_columns(state: State) -> list[str]:
    columns = list(state.reading.columns or ())
    if state.reading.leaves_out_fields:
        return [name for name in columns if name not in ERROR_COLUMNS]
    # Only the raw bytes of a bad row preserve the values that do not fit.
    return columns + [raw for error, raw in (VALUE_ERRORS, KEY_ERRORS) if error in columns]


def _default_columns(state: State) -> list[str]:
    """A table keeps the columns of the record that it has already."""
    reading = state.reading
    if not reading.is_decoded:
        return list(state.record)
    on_request = () if reading.include_metadata else (DECODED.topic, DECODED.timestamp_type)
    names = [name for name in DECODED if name not in on_request or name in state.fields.names]
    if not reading.has_fields:
        return names
    return [ALL_FIELDS, *(name for name in names if name != DECODED.value)]


def adapts_to_records(state: State) -> bool:
    """Returns whether a table only gets the columns for keys and headers once a record has some."""
    return state.reading.columns is None and state.reading.value_format != "bytes"


def hidden_columns(state: State, found: RecordTypes) -> list[str]:
    """Returns the columns that are read, but that a table does not get."""
    needs_keys = state.has_keys or found.has_decoded_keys
    unused = [getattr(state.record, name) for name in found.unused if name != "key" or not needs_keys]
    # Every row of a current state is an upsert.
    return [*unused, ACTION, TOMBSTONE] if state.has_keys else unused


def next_columns(state: State, table: TableSchema, found: RecordTypes, *, stores_bad_rows: bool) -> State:
    """Returns the state whose columns hold the rows of a table and new records, or raises a `MisuseError`."""
    if not state.reading.has_had_rows:
        state = state.with_schema(columns=TableColumns(), original_columns=None, inference=None, time_types={})
        state = state.with_reading(has_had_rows=found.has_rows)
    state = _without_dropped(state)
    stores_bad_rows = stores_bad_rows and not state.reading.rules
    hidden = [*hidden_columns(state, found), *(() if stores_bad_rows else ERROR_COLUMNS)]
    migrated = Migration(state.schema.inference, _inference_after(state, found)).columns(state.fields)
    fields = migrated.widen(with_rules(found.columns.without(hidden), state.reading.rules))
    _check_rules(state, table, fields)
    if found.has_rows and "__type" not in fields.names:
        state = state.with_schema(record_type=next(iter(state.schema.record_types), found.record_type))
    after = with_columns(state, table, found, fields)
    if table.state and state.reading.value_schema not in (None, table.state.reading.value_schema):
        _check_chosen_json(state.fields, after.fields)
    return after


def with_columns(state: State, table: TableSchema, found: RecordTypes, fields: TableColumns) -> State:
    """Returns the state of a table that has these fields, and has seen the records."""
    known = types_by_name(fields)
    new = types_by_name(with_rules(found.columns, state.reading.rules))
    time_types = {name: type for name, type in new.items() if "timestamp" in type or "duration" in type}
    time_types |= {name: type for name, type in state.schema.time_types.items() if name in known and name not in new}
    state = state.with_schema(inference=_inference_after(state, found), time_types=time_types)
    return table.adapted(state.with_fields(fields))


def restricted(state: State, after: State, table: TableSchema, found: RecordTypes, inexact: Sequence[str]) -> State:
    """Returns `state` with the limits that `after` has not kept.

    A JSON field gets the type of a column that another program has added for it. The `inexact` columns keep their
    types, because the new ones would round a stored number.
    """
    declared = state.schema.declared_types
    if not (after.schema.is_from_records or after.reading.value_schema is not None):
        new = {*found.value_fields} - {*declared}
        declared = declared | {name: type for name, type in table.declared_types(after).items() if name in new}
    return state.with_schema(declared_types=declared, fixed_columns=(*state.schema.fixed_columns, *inexact))


def with_rules(columns: TableColumns, rules: Rules) -> TableColumns:
    """Returns the columns without the dropped fields, and with text for the hashed ones."""
    if not rules:
        return columns
    require("pyarrow", "lake")
    from headwater.lake._records.masking import masked_columns

    return masked_columns(columns, rules)


def _without_dropped(state: State) -> State:
    """Removes the fields that a new rule drops from the stored columns."""
    schema = state.schema
    fields = with_rules(schema.fields, Rules(state.reading.rules.dropped))
    if fields.types() == schema.fields.types():
        return state
    if schema.original_columns and fields.types() != only(schema.fields, fields.names).types():
        raise MisuseError(
            "cannot drop a nested field from a table that has renamed columns",
            hint="drop the whole column, or export to a new table",
        )
    return state.with_schema(
        columns=schema.columns_of(fields) if schema.original_columns else fields,
        original_columns=schema.original_columns and fields,
        declared_types={name: type for name, type in schema.declared_types.items() if name in fields.names},
    )


def _check_rules(state: State, table: TableSchema, fields: TableColumns) -> None:
    """Rejects a table that would have a dropped or hashed value in another form."""
    rules = state.reading.rules
    if not rules:
        return
    arguments = dict.fromkeys(["drop", "hash", "columns", "original_values", "value_format", "exclude"])
    if state.reading.has_had_rows and not state.reading.has_fields:
        hint = "name their `value_format`, limit the rules to other topics with `TOPIC:`, or `exclude` this one"
        raise MisuseError(
            "`drop` and `hash` need values with fields, but these have none", hint=hint, arguments=arguments
        )
    if raw := [name for name in _RAW_COLUMNS if name in fields.names]:
        raise MisuseError(
            f"the table would still have the dropped or hashed fields in {listed([f'`{name}`' for name in raw])}",
            hint="leave these out of `columns`, and omit `original_values`; if they are stored, add them to `drop`",
            arguments=arguments,
        )
    identity = (
        DECODED.partition,
        DECODED.offset,
        DECODED.timestamp,
        ACTION,
        *([DECODED.key] if state.has_keys else []),
    )
    if needed := [name for name in identity if any(covers(name, rule) for rule in rules.paths)]:
        raise MisuseError(f"`drop` and `hash` do not apply to `{needed[0]}`", arguments=arguments)
    _check_spellings(state, fields)
    stored = table.state
    if stored and stored.reading.has_had_rows:
        new = rules.hashed - stored.reading.rules.hashed
        if clear := [rule for rule in new if any(covers(rule, path) for path in field_paths(state.fields))]:
            hint = "`drop` it, or export to a new table"
            raise MisuseError(f"the table already has `{min(clear)}` without a hash", hint=hint, arguments=arguments)


def _check_spellings(state: State, fields: TableColumns) -> None:
    """Rejects a new field that only escapes a rule by its case or by what wraps it, unless the user has named it."""
    reading = state.reading
    rules = reading.rules.paths
    is_wrapped = reading.wraps_values or reading.value_format == "string"
    # A whole value in one text may be an object with any fields.
    is_whole = is_wrapped and _WRAPPER in field_paths(fields, of_types=(*_TEXT_TYPES, "map"))

    def means(rule: str, path: str) -> bool:
        if is_whole and path == _WRAPPER:
            return not rule.startswith("__")
        names = {rule, f"{_WRAPPER}.{rule}" if is_wrapped else rule}
        if isinstance(reading.envelope, str) and reading.envelope != "none":
            names.add(_ENVELOPE_PARTS.sub("", rule))
        return path.casefold() in map(str.casefold, names)

    for path in sorted(field_paths(fields) - field_paths(state.fields) - {*(state.reading.columns or ())}):
        similar = [rule for rule in rules if means(rule, path)]
        if similar and not any(covers(rule, path) for rule in rules):
            raise MisuseError(
                f"the records also have `{path}`, to which the rule for `{min(similar)}` does not apply",
                hint="add it to `drop` or `hash`; to store it, name it in `columns`",
                arguments=dict.fromkeys(["drop", "hash", "columns"]),
            )


def _inference_after(state: State, found: RecordTypes) -> Inference | None:
    inference = found.inference or state.schema.inference
    if inference is None:
        return None
    # A hash is text whatever its value was, and the names inside a dropped field can be data.
    paths = state.reading.rules.paths
    inference = inference.without_counts().without([*([path] for path in paths), *(path.split(".") for path in paths)])
    return inference.only_of(state.reading.columns or ()) if state.reading.selects_fields else inference


def _check_chosen_json(old: TableColumns, new: TableColumns) -> None:
    """Rejects a chosen `variant` for a column of text, whose stored strings have no quotes."""
    for path, _, type in changed_types(old, new):
        if type == "variant":
            raise MisuseError(
                f"column `{'.'.join(path)}` cannot change from string to variant without changing values",
                hint="keep it a `string`, or convert the stored values with `retype=True`",
            )


def field_paths(columns: TableColumns, of_types: Sequence[str] | None = None) -> set[str]:
    """Returns the fields of all levels as rules name them."""
    types = columns.types()
    paths = [path for path, type in types.items() if of_types is None or type in of_types]
    return {".".join(name for at, name in enumerate(path) if types.get(path[:at]) != "array") for path in paths}


def types_by_name(columns: TableColumns) -> dict[str, str]:
    return {".".join(path): type for path, type in columns.types().items()}


def changed_types(old: TableColumns, new: TableColumns) -> list[tuple[tuple[str, ...], str, str]]:
    """Returns the path, the old type and the new type of each field whose type differs."""
    after = new.types()
    return [(path, type, after[path]) for path, type in old.types().items() if after.get(path, type) != type]


def with_wider_numbers(old: TableColumns, new: TableColumns) -> list[str]:
    """Returns the columns in which numbers get a type that may not hold all of them."""
    changes = changed_types(old, new)
    return sorted({path[0] for path, type, _ in changes if type.startswith(("long", "double", "decimal"))})


def becoming_text(old: TableColumns, new: TableColumns) -> list[str]:
    """Returns the fields whose numbers or times become text or JSON. A list or a map stands for the fields in it."""
    before = old.types()
    after = new.types()

    def new_type(path: tuple[str, ...]) -> str | None:
        found: tuple[str, ...] = ()
        for at, name in enumerate(path):
            if after.get(found) in _TEXT_TYPES:
                break
            is_key = after.get(found) == "map" and before[path[:at]] == "struct"
            found += ("entries", "value") if is_key else (name,)
        return after.get(found)

    def outermost(path: tuple[str, ...]) -> str:
        return next(".".join(path[:end]) for end in range(1, len(path) + 1) if before[path[:end]] != "struct")

    numbers_and_times = [path for path, type in before.items() if type not in _NEITHER_NUMBER_NOR_TIME]
    return sorted({outermost(path) for path in numbers_and_times if new_type(path) in _TEXT_TYPES})
