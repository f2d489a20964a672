"""Tells the user what a change of the columns means for the readers of a table."""

from __future__ import annotations

from headwater._arguments.schemas import is_partial
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS, renamings
from headwater.lake._messages import listed, warn
from headwater.lake._records.inference import RecordTypes
from headwater.lake._state.state import State, types_by_name


def warn_about_mixed_meanings(before: State, after: State, found: RecordTypes) -> None:
    """Warns if the new rows have another record type than the stored ones, or their times another unit or zone."""
    if before.is_provisional:
        return
    record_types = list(dict.fromkeys(filter(None, [*before.schema.record_types, found.record_type])))
    if found.has_rows and len(record_types) > 1 and "__type" not in after.fields.names:
        warn(
            f"the table has records of the types `{record_types[0]}` and `{record_types[1]}`",
            hint="to tell them apart, add `__type` to `columns`, and export to a new table",
            arguments={"columns": None},
        )
    columns = types_by_name(after.fields)
    formats = after.reading.formats
    for name, old in before.schema.time_types.items():
        is_in_key = name.partition(".")[0] == after.record.key
        # Only a chosen type can change what a time means. Without one, the records themselves say it.
        has_chosen_types = (formats.key_schema if is_in_key else formats.value_schema) is not None
        # A type without a unit or a zone is that of its column. If the column changes, its values are converted.
        is_converted = "[" not in old and columns.get(name) != old
        if after.schema.time_types.get(name) != old and has_chosen_types and not is_converted:
            warn(
                f"the stored values of `{name}` were read as {old}, and keep that meaning; the new type only decides "
                "how new records and repaired bad rows are read",
                hint="if the earlier unit or zone was wrong, export to a new table",
            )


def warn_about_new_columns(stored: State | None, before: State, after: State) -> None:
    """Warns of the columns that a commit adds. `before` is the `stored` state with the options of this run."""
    _warn_about_new_names(before, after)
    _warn_about_json(before, after)
    if stored and not stored.is_provisional:
        _warn_about_added_columns(stored, after)


def _warn_about_added_columns(stored: State, after: State) -> None:
    """Reports the new columns of a table whose options have left out fields so far."""
    old = stored.reading
    new = after.reading
    has_all_fields = old.columns.chosen is None and (
        stored.schema.is_from_records or is_partial(str(old.formats.value_schema or "..."))
    )
    has_same_options = old.columns.chosen == new.columns.chosen and old.formats.value_schema == new.formats.value_schema
    if has_all_fields or has_same_options:
        return
    # No warning for these: null is the right error of an earlier row, and the rewrite fills in its `__type`.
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
