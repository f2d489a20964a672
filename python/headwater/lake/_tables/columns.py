"""Checks the columns of a table before a commit. `types/widening.rs` in `headwater-arrow` chooses their types."""

from __future__ import annotations

from headwater._arguments.schemas import is_partial
from headwater._headwater import Inference, Plan, TableColumns
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS, renamings
from headwater.errors import MisuseError
from headwater.lake._errors import warn
from headwater.lake._state.state import State
from headwater.lake._tables.folders import check_levels
from headwater.lake._tables.table import listed

_TEXT_TYPES = ("string", "variant")
_NEITHER_NUMBER_NOR_TIME = (*_TEXT_TYPES, "boolean", "binary", "struct", "array", "map")
_RETYPE_HINT = (
    "if a value only needs another type, an export with `retype=True` and that type in `value_schema` repairs its row; "
    "a record that cannot be decoded, such as a JSON array in a table of objects, stays bad"
)
NEW_TABLE_HINT = "the current state keeps the type of its keys, so export to a new table"
# If the top-level keys are data, no other type helps.
DATA_KEYS_HINT = (
    "; fields beyond the limit of 4,096 get no column, so name the real fields in `value_schema`, and add `__value` to "
    "`columns` for the others"
)


def warn_about_bad_rows(problem: str, inference: Inference | None, hint: str = _RETYPE_HINT) -> None:
    if inference and inference.has_data_keys:
        hint += DATA_KEYS_HINT
    warn(problem, hint=hint, arguments={"value_schema": None, "columns": None})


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


def check_chosen_json(old: TableColumns, new: TableColumns) -> None:
    """Rejects a chosen `variant` for a column of text, whose stored strings have no quotes."""
    for path, _, type in changed_types(old, new):
        if type == "variant":
            raise MisuseError(
                f"column `{'.'.join(path)}` cannot change from string to variant without changing values",
                hint="keep it a `string`, or convert the stored values with `retype=True`",
            )


def with_time_types(state: State, records: Plan) -> State:
    """Returns the state with the time types of `records`, and warns if the stored values were read in other ones."""
    columns = _types_by_name(state.fields)
    new = _types_by_name(TableColumns(records))
    time_types = {name: type for name, type in new.items() if "timestamp" in type or "duration" in type}
    for name, old in state.schema.time_types.items():
        is_in_key = _column_of(name) == state.record.key
        # Only a chosen type can change what a time means. Without one, the records themselves say it.
        has_chosen_types = (state.reading.key_schema if is_in_key else state.reading.value_schema) is not None
        # A type without a unit or a zone is that of its column. If the column changes, its values are converted.
        is_converted = "[" not in old and columns.get(name) != old
        if name in columns and name not in new:
            time_types[name] = old
        elif new.get(name) != old and has_chosen_types and not is_converted:
            warn(
                f"the stored values of `{name}` were read as {old}, and keep that meaning; the new type only decides "
                "how new records and repaired bad rows are read",
                hint="if the earlier unit or zone was wrong, export to a new table",
            )
    return state.with_schema(time_types=time_types)


def _column_of(path: str) -> str:
    return path.partition(".")[0]


def _types_by_name(columns: TableColumns) -> dict[str, str]:
    return {".".join(path): type for path, type in columns.types().items()}


def warn_about_misfits(state: State, records: Plan, rows: int, *, has_keys: bool) -> None:
    """Reports the bad rows of a commit, unless inference or the user's `bad_rows` has already explained them."""
    if not (rows and records.inference):
        return
    fields = records.inference.misfits
    has_chosen_types = state.reading.value_schema is not None or state.reading.key_schema is not None
    if fields:
        names = ", ".join(f"`{name}`" for name in fields)
        problem = (
            f"rows that cannot be decoded or do not fit the table's columns: {rows:,}; the values of {names} that do "
            "not fit are null, and `__value_raw` or `__key_raw` has each record"
        )
        has_bad_keys = has_keys and state.record.key in map(_column_of, fields)
        warn_about_bad_rows(problem, records.inference, NEW_TABLE_HINT if has_bad_keys else _RETYPE_HINT)
    elif has_chosen_types and state.reading.bad_rows is None:
        # Inference does not look at the fields with chosen types, so it has not counted their bad values.
        warn(
            f"rows that cannot be decoded or do not fit the chosen types: {rows:,}; `__value_error` or `__key_error` "
            "has their reasons",
            hint='`bad_rows="fail"` stops at such a record',
            arguments={"bad_rows": "fail"},
        )


def check_new_columns(stored: State | None, before: State, after: State) -> None:
    """Checks a commit from `before` to `after`. Unlike `before`, `stored` still has the options of the last export."""
    check_levels(after, is_new=stored is None)
    _warn_about_new_names(before, after)
    _warn_about_json(before, after)
    if stored and stored.reading.has_had_rows:
        _warn_about_added_columns(stored, after)


def _warn_about_added_columns(stored: State, after: State) -> None:
    """Reports the new columns of a table whose options have left out fields so far."""
    old = stored.reading
    has_all_fields = old.columns is None and (
        stored.schema.is_from_records or is_partial(str(old.value_schema or "..."))
    )
    has_same_options = old.columns == after.reading.columns and old.value_schema == after.reading.value_schema
    if has_all_fields or has_same_options:
        return
    # These columns are right in earlier rows too: those had no errors, and a second record type fills their `__type`.
    complete = [*VALUE_ERRORS, *KEY_ERRORS]
    if len(after.schema.record_types) > 1:
        complete.append("__type")
    known = stored.fields.types()
    paths = after.fields.without(complete).types()
    added = [path for path in paths if path not in known and (len(path) == 1 or known.get(path[:-1]) == "struct")]
    if names := [f"`{'.'.join(path)}`" for path in added]:
        warn(
            f"the earlier rows were exported without {listed(names)}, so they have null even if their records do not",
            hint="to fill these columns, export to a new table while the topic has the records",
        )


def _warn_about_json(before: State, after: State) -> None:
    """Says how to query the new columns of the type `variant`, which files store as text."""
    known = before.columns.types()
    types = after.columns.types()
    paths = [path for path, type in types.items() if type == "variant" and known.get(path) != type]
    if not paths:
        return
    names = listed([f"`{'.'.join(path)}`" for path in paths])
    problem = f"the table stores JSON as text in which a string has no quotes: {names}"
    if nested := [path for path in paths if len(path) > 1]:
        problem += f"; a JSON path that starts at `{nested[0][0]}` cannot enter this text, and gives null"
    warn(
        problem,
        hint="compare it with text as usual; for a path inside it, write `TRY_CAST(FIELD AS JSON)->>'$.a'` in DuckDB, "
        "`get_json_object(FIELD, '$.a')` in Spark, or `.str.json_path_match('$.a')` in Polars",
    )


def _warn_about_new_names(before: State, after: State) -> None:
    known = set(renamings(before.fields, before.columns))
    if new := [each for each in renamings(after.fields, after.columns) if each not in known]:
        warn(f"readers would confuse some names, so in the table, {listed(new)}")


def warn_about_hidden_columns(location: str, state: State) -> None:
    for name in state.columns.names:
        if name != state.record.topic and f"/{name.lower()}=" in location.lower():
            problem = f"a directory `{name}=…` hides the column `{name}` from readers with hive partitioning"
            warn(problem, hint="give the directory another name")
