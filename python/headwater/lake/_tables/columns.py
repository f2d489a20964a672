"""Checks the columns of a table before a commit. `types/widening.rs` in `headwater-arrow` chooses their types."""

from __future__ import annotations

from dataclasses import replace

from headwater._arguments.schemas import is_partial
from headwater._headwater import Inference, Plan, TableColumns
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS, renamings
from headwater.errors import MisuseError
from headwater.lake._errors import warn
from headwater.lake._tables.table import SCHEMAS, State, Table, listed

_RETYPE_HINT = "an export with `retype=True` gives the table types that hold all values, and repairs these rows"
_NEW_TABLE_HINT = "the current state keeps the type of its keys, so export to a new table"
# If the top-level keys are data, no other type helps.
_DATA_KEYS_HINT = (
    "; fields beyond the limit of 4,096 get no column, so name the real fields in `value_schema`, and add `__value` to "
    "`columns` for the others"
)


def warn_about_bad_rows(problem: str, inference: Inference | None, hint: str = _RETYPE_HINT) -> None:
    if inference and inference.has_data_keys:
        hint += _DATA_KEYS_HINT
    warn(problem, hint=hint, arguments={"value_schema": None, "columns": None})


def changed_types(old: TableColumns, new: TableColumns) -> list[tuple[tuple[str, ...], str, str]]:
    """Returns the path, the old type and the new type of each field whose type differs."""
    after = new.types()
    return [(path, type, after[path]) for path, type in old.types().items() if after.get(path, type) != type]


def with_wider_numbers(old: TableColumns, new: TableColumns) -> list[str]:
    """Returns the columns in which numbers get a type that may not hold all of them."""
    changes = changed_types(old, new)
    return sorted({path[0] for path, type, _ in changes if type.startswith(("long", "double", "decimal"))})


def check_chosen_json(old: TableColumns, new: TableColumns) -> None:
    """Rejects a chosen `variant` for a column of text, whose stored strings have no quotes."""
    for path, _, type in changed_types(old, new):
        if type == "variant":
            raise MisuseError(
                f"column `{'.'.join(path)}` cannot change from string to variant without changing values",
                hint="keep it a `string`, or convert the stored values with `retype=True`",
            )


def check_key_fields(table: Table, state: State, records: Plan) -> None:
    """Rejects a `key_schema` with a new or renamed field, with which a key would no longer find its current row."""
    if not (state.is_current and table.state and "key_schema" in state.options):
        return
    new_fields = _types_by_name(TableColumns().widen(records)).keys() - _types_by_name(state.fields).keys()
    added = [f"`{name}`" for name in sorted(new_fields) if _is_in_key(name, state)]
    if added and any(file.rows for file in table.files()):
        raise MisuseError(
            f"`key_schema` adds {listed(added)}, so new records would not find the rows of their keys",
            hint="keep the names of the fields; if the producer has changed its keys, export to a new table",
            arguments={"key_schema": None},
        )


def check_key_type(stored: State, retyped: State) -> None:
    """Rejects a retype of the current state in which another `key_schema` would convert the stored keys."""
    has_other_schema = stored.options.get("key_schema") != retyped.options.get("key_schema")
    changed_columns = {path[0] for path, _, _ in changed_types(stored.fields, retyped.fields)}
    if stored.is_current and has_other_schema and stored.record.key in changed_columns:
        raise MisuseError(
            "`retype` cannot convert the keys of the current state, because new records might not find their rows",
            hint="a wider number needs no `retype`; for any other type of keys, export to a new table",
            arguments={"retype": None, "key_schema": None},
        )


def with_time_types(state: State, records: Plan) -> State:
    """Returns the state with the time types of `records`, and warns if the stored values were read in other ones."""
    columns = _types_by_name(state.fields)
    new = _types_by_name(TableColumns(records))
    time_types = {name: type for name, type in new.items() if "timestamp" in type or "duration" in type}
    for name, old in state.time_types.items():
        # Otherwise the records themselves say what their times mean.
        has_chosen_types = ("key_schema" if _is_in_key(name, state) else "value_schema") in state.options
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
    return replace(state, time_types=time_types)


def _is_in_key(name: str, state: State) -> bool:
    return name.partition(".")[0] == state.record.key


def _types_by_name(columns: TableColumns) -> dict[str, str]:
    return {".".join(path): type for path, type in columns.types().items()}


def warn_about_misfits(state: State, records: Plan, rows: int) -> None:
    """Reports the bad rows of a commit, unless inference or the user's `bad_rows` has already explained them."""
    if not (rows and records.inference):
        return
    fields = records.inference.misfits
    has_chosen_types = any(name in state.options for name in SCHEMAS)
    if fields:
        names = ", ".join(f"`{name}`" for name in fields)
        problem = (
            f"rows with values that do not fit the table's columns: {rows:,}; these values of {names} are null, and "
            "`__value_raw` or `__key_raw` has each record"
        )
        has_bad_keys = state.is_current and any(_is_in_key(name, state) for name in fields)
        warn_about_bad_rows(problem, records.inference, _NEW_TABLE_HINT if has_bad_keys else _RETYPE_HINT)
    elif has_chosen_types and "bad_rows" not in state.options:
        # Inference does not look at the fields with chosen types, so it has not counted their bad values.
        warn(
            f"rows that cannot be decoded or do not fit the chosen types: {rows:,}; `__value_error` or `__key_error` "
            "has their reasons",
            hint='`bad_rows="fail"` stops at such a record',
            arguments={"bad_rows": "fail"},
        )


def warn_about_added_columns(stored: State, after: State) -> None:
    """Reports the new columns of a table whose options have left out fields so far."""
    options = stored.options
    has_chosen_fields = not (stored.has_schemas or is_partial(str(options.get("value_schema", "..."))))
    has_other_options = any(options.get(name) != after.options.get(name) for name in ("columns", "value_schema"))
    if not (has_other_options and (has_chosen_fields or "columns" in options)):
        return
    known = stored.fields.types()
    # `__type` has its own rules.
    paths = after.fields.without([*VALUE_ERRORS, *KEY_ERRORS, "__type"]).types()
    added = [path for path in paths if path not in known and (len(path) == 1 or known.get(path[:-1]) == "struct")]
    if names := [f"`{'.'.join(path)}`" for path in added]:
        warn(
            f"the earlier rows were exported without {listed(names)}, so they have null even if their records do not",
            hint="to fill these columns, export to a new table while the topic has the records",
        )


def check_partitioning(state: State, *, is_new: bool) -> None:
    name = state.partition_by
    names = state.fields.names
    if name is None:
        return
    if name not in names:
        hint = f"choose a column with times from {', '.join(names)}"
        if tuple(name.split(".")) in state.fields.types():
            hint = f"make this nested field a column: name `__fields` and `{name}` in `columns`"
        elif not state.options.get("value_format"):
            hint += ", or set `value_format` to make the fields of the values columns"
        raise MisuseError(
            f"cannot partition by the unknown column `{name}`",
            hint=hint,
            arguments={"value_format": None, "columns": None},
        )
    if state.has_schemas and not is_new:
        # A new version must not stop the export. Values that are no longer times get no day, with a warning.
        return
    type = state.fields.types()[name,]
    if type not in ("timestamp", "timestamp_ntz", "date", "string") and not (type == "long" and name.endswith("_ms")):
        raise MisuseError(
            f"cannot partition by `{name}`, which has the type {type}",
            hint="make it a `timestamp` with `value_schema`",
            arguments={"value_schema": None},
        )


def warn_about_json(before: State, after: State) -> None:
    """Says how to query the new columns of the type `variant`, which files store as text."""
    known = before.columns.types()
    types = after.columns.types()
    paths = [path for path, type in types.items() if type == "variant" and known.get(path) != type]
    if not paths:
        return
    duckdb = _expression(paths[0], types, '"', 1)
    spark = _expression(paths[0], types, "`", 0)
    names = listed([f"`{'.'.join(path)}`" for path in paths])
    problem = f"the table stores JSON as text in which a string has no quotes: {names}"
    if nested := [path for path in paths if len(path) > 1]:
        problem += f"; a JSON path that starts at `{nested[0][0]}` cannot enter this text, and gives null"
    warn(
        problem,
        hint=f"compare it with text as usual; for a path inside it, write `TRY_CAST({duckdb} AS JSON)->>'$.a'` in "
        f"DuckDB, `get_json_object({spark}, '$.a')` in Spark, `.str.json_path_match('$.a')` in Polars, and in pandas "
        "`.map(json.loads)` for the values that begin with `{` or `[`",
    )


def _expression(path: tuple[str, ...], types: dict[tuple[str, ...], str], quote: str, first_index: int) -> str:
    """Returns SQL for a field. It takes the first item of an array, and the key `KEY` of a map."""
    text = ""
    for end, name in enumerate(path):
        parent = types.get(path[:end])
        grandparent = types.get(path[: max(end - 1, 0)])
        if parent == "array":
            text += f"[{first_index}]"
        elif parent == "map":
            text += "['KEY']"
        # The entries of a map are a level of the path, but not of SQL.
        elif grandparent != "map":
            text += f"{'.' if text else ''}{quote}{name.replace(quote, quote * 2)}{quote}"
    return text


def warn_about_new_names(before: State, after: State) -> None:
    known = set(renamings(before.fields, before.columns))
    if new := [each for each in renamings(after.fields, after.columns) if each not in known]:
        warn(f"readers would confuse some names, so in the table, {listed(new)}")


def warn_about_hidden_columns(location: str, state: State) -> None:
    for name in state.columns.names:
        if name != state.record.topic and f"/{name.lower()}=" in location.lower():
            problem = f"a directory `{name}=…` hides the column `{name}` from readers with hive partitioning"
            warn(problem, hint="give the directory another name")
