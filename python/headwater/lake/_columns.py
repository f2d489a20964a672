"""Checks the columns of a table before a commit. `export/columns.rs` in `headwater-arrow` chooses their types."""

from __future__ import annotations

from headwater._headwater import TableColumns
from headwater._scan.names import renamings
from headwater.errors import MisuseError
from headwater.lake._table import State, listed, warn


def _changes(old: TableColumns, new: TableColumns) -> list[tuple[tuple[str, ...], str, str]]:
    """Returns the path, the old type and the new type of each field whose type differs."""
    after = new.types()
    return [(path, type, after[path]) for path, type in old.types().items() if after.get(path, type) != type]


def retyped(old: TableColumns, new: TableColumns) -> list[str]:
    """Returns the columns of `old` in which a type has changed. New nested fields do not count."""
    return sorted({path[0] for path, _, _ in _changes(old, new)})


def warn_about_new_text(before: State, after: State) -> None:
    for path, old, new in _changes(before.columns, after.columns):
        if new == "string":
            warn(f"column `{'.'.join(path)}` changes from {old} to string, so its values now compare as text")


def check_partitioning(state: State, *, is_new: bool) -> None:
    name, names = state.partition_by, state.fields.names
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


def warn_about_new_names(before: State, after: State) -> None:
    known = set(renamings(before.fields, before.columns))
    if new := [each for each in renamings(after.fields, after.columns) if each not in known]:
        warn(f"readers would confuse some names, so in the table, {listed(new)}")


def warn_about_hidden_columns(location: str, state: State) -> None:
    for name in state.columns.names:
        if name != state.record.topic and f"/{name.lower()}=" in location.lower():
            problem = f"a directory `{name}=…` hides the column `{name}` from readers with hive partitioning"
            warn(problem, hint="give the directory another name")
