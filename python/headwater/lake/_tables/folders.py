"""Checks that `partition_by` suits the columns of a table, and that readers can tell the types of its folders."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from datetime import datetime, time

from headwater.errors import MisuseError
from headwater.lake._messages import warn
from headwater.lake._state.partitioning import (
    VALUE_TYPES,
    Folder,
    FolderValue,
    Level,
    is_time,
)
from headwater.lake._state.reading import BadRows
from headwater.lake._state.state import State
from headwater.lake._tables.table import EPOCH

# Text that begins with a letter, and that no reader takes for a boolean, a float or a date.
_ONLY_TEXT = re.compile(r"(?!(true|false|null|nan|inf|infinity|epoch|now|today|yesterday|tomorrow)\b)[^\W\d]", re.I)


def check_levels(state: State, *, is_new: bool) -> None:
    """Raises a `MisuseError` if the fields of a state cannot give it its folders."""
    names = list(map(str, state.partitioning.levels))
    types = state.fields.types()
    for level in state.partitioning.levels:
        if names.count(str(level)) > 1:
            raise MisuseError(f"`partition_by` has `{level}` twice", arguments={"partition_by": None})
        type = types.get((level.source,))
        if type is None:
            raise _unknown_column_error(state, level.source)
        # A new schema must not stop the export. Values that are no longer times become null, with a warning.
        if not (level.unit and state.schema.is_from_records and not is_new):
            _check_type(level, type)


def _unknown_column_error(state: State, name: str) -> MisuseError:
    hint = f"choose from {', '.join(state.fields.names)}"
    if tuple(name.split(".")) in state.fields.types():
        hint = f"make this nested field a column: name `__fields` and `{name}` in `columns`"
    elif "," in name:
        hint = "pass several columns as a list"
    elif re.fullmatch(r"\w+\(.*\)", name):
        hint = "the units of a time are `hour`, `day`, `month` and `year`"
    elif not state.reading.has_fields:
        hint += ", or set `value_format` to make the fields of the values columns"
    return MisuseError(
        f"cannot partition by the unknown column `{name}`", hint=hint, arguments={"value_format": None, "columns": None}
    )


def _check_type(level: Level, type: str) -> None:
    if level.unit:
        if is_time(level.source, type) or type == "string":
            return
        hint = "make it a `timestamp` with `value_schema`"
    elif type in VALUE_TYPES:
        return
    elif is_time(level.source, type):
        hint = f"it had no times when the table was created, so export to a new table by `day({level.source})`"
    else:
        hint = "folders need text, integers, booleans or times; choose such a type with `value_schema`"
    raise MisuseError(
        f"cannot partition by `{level}`, because `{level.source}` has the type {type}",
        hint=hint,
        arguments={"value_schema": None},
    )


def check_has_times(state: State, folders: Sequence[Folder]) -> None:
    """Raises a `MisuseError` if the first rows of a table would all be in the folder for missing times."""
    for at, level in enumerate(state.partitioning.levels):
        is_text = state.fields.types()[level.source,] == "string"
        if level.unit and is_text and folders and all(folder[at] is None for folder in folders):
            raise MisuseError(
                f"cannot partition by `{level}`, because no record has a valid time in `{level.source}`",
                hint="text must be in ISO 8601, such as `2026-03-01`; the time of the record is `__timestamp`",
            )


def check_empty_text(state: State, column: str) -> None:
    """Raises a `MisuseError` for empty text in a folder, unless the table stores null for values that do not fit."""
    problem = f"a folder cannot hold empty text, so other readers get null for it in `{column}`"
    if state.reading.rows.bad_rows in (BadRows.UNDECODABLE, BadRows.FAIL):
        raise MisuseError(
            problem,
            hint='`bad_rows="column"` accepts this; a new table with `format="iceberg"` keeps the difference',
            arguments={"bad_rows": "column", "format": "iceberg"},
        )
    warn(problem, hint="a scan with `lake` and an Iceberg table keep the difference", arguments={"lake": None})


def example_folder(state: State) -> Folder:
    """Returns a folder for a file without rows. Its values lead readers to the type of each level."""
    examples: dict[str, FolderValue] = {"string": "_", "boolean": False}
    types = state.fields.types()
    start = datetime.combine(EPOCH, time())
    return tuple(
        level.period_of(start) if level.unit else examples.get(types[level.source,], 0)
        for level in state.partitioning.levels
    )


def names_reveal_types(state: State, folders: Collection[Folder]) -> bool:
    """Returns whether readers that guess the type of each level from the names of these folders get it right.

    A single value that can only be text keeps the others from being read as numbers, times or booleans.
    """

    def shows_type(level: Level, value: FolderValue) -> bool:
        if isinstance(value, str) and not level.unit:
            return bool(_ONLY_TEXT.match(value))
        return value is not None

    levels = enumerate(state.partitioning.levels)
    return all(any(shows_type(level, folder[at]) for folder in folders) for at, level in levels)
