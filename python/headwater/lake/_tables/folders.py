"""Checks `partition_by`, and the values that get a folder."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from datetime import datetime, time
from unicodedata import normalize

from headwater.errors import MisuseError
from headwater.lake._messages import warn
from headwater.lake._state.partitioning import (
    NULL_FOLDER,
    VALUE_TYPES,
    Folder,
    FolderValue,
    Level,
    folder_name,
    is_time,
    value_text,
)
from headwater.lake._state.reading import BadRows
from headwater.lake._state.state import State
from headwater.lake._tables.table import EPOCH, Table

# The most values of one column in a table. Each commit writes a file for each of them. Periods are not counted.
VALUES_MAX = 1000
# The limit of most file systems.
NAME_BYTES_MAX = 255
_SHOWN_LENGTH_MAX = 60
# Text that begins with a letter, and that no reader takes for a boolean, a float or a date.
_ONLY_TEXT = re.compile(r"(?!(true|false|null|nan|inf|infinity|epoch|now|today|yesterday|tomorrow)\b)[^\W\d]", re.I)
_NEW_TABLE_HINT = "export to a new table without this column in `partition_by`"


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


def show_their_types(state: State, folders: Collection[Folder]) -> bool:
    """Returns whether readers that guess the type of each level from the names of these folders get it right.

    A single value that can only be text keeps the others from being read as numbers, times or booleans.
    """

    def shows_type(level: Level, value: FolderValue) -> bool:
        if isinstance(value, str) and not level.unit:
            return bool(_ONLY_TEXT.match(value))
        return value is not None

    levels = enumerate(state.partitioning.levels)
    return all(any(shows_type(level, folder[at]) for folder in folders) for at, level in levels)


class FolderValues:
    """The values for which a table has folders.

    The rules are the same for all formats and stores, so that a table can be copied to any file system.
    """

    def __init__(self, state: State, table: Table) -> None:
        levels = state.partitioning.levels
        columns = state.folder_columns
        self._by_level = {at: _Values(level.source, columns[at]) for at, level in enumerate(levels) if not level.unit}
        # Listing the files is slow, and periods need no check.
        files = table.entries() if self._by_level else []
        for folder in (file.folder for file in files if file.rows):
            for at, values in self._by_level.items():
                if (value := folder[at]) is not None:
                    values.remember(value_text(value))

    def add(self, folder: Folder) -> None:
        """Raises a `MisuseError` if the table cannot have this folder."""
        for at, values in self._by_level.items():
            if (value := folder[at]) is not None:
                values.add(value_text(value))


class _Values:
    """The values of one level, as text."""

    def __init__(self, source: str, column: str) -> None:
        self._source = source
        self._column = column
        self._texts: set[str] = set()
        self._by_folded: dict[str, str] = {}

    def remember(self, text: str) -> None:
        if text not in self._texts:
            self._texts.add(text)
            self._by_folded[_folded(text)] = text

    def add(self, text: str) -> None:
        if text in self._texts:
            return
        if len(self._texts) >= VALUES_MAX:
            raise self._error(
                f"it has more than {VALUES_MAX:,} values, and each would get its own files",
                f"{_NEW_TABLE_HINT}; if it holds times, give it a unit, as in `day({self._source})`",
            )
        if len(folder_name(self._column, text).encode()) > NAME_BYTES_MAX:
            raise self._error(f"the name of the folder for {_shown(text)} would exceed {NAME_BYTES_MAX} bytes")
        if _folded(text) == _folded(NULL_FOLDER):
            raise self._error(f"its value {_shown(text)} is the name of the folder for null")
        other = self._by_folded.get(_folded(text))
        if other is not None:
            raise self._error(f"some file systems cannot tell its values {_shown(other)} and {_shown(text)} apart")
        self.remember(text)

    def _error(self, problem: str, hint: str = _NEW_TABLE_HINT) -> MisuseError:
        return MisuseError(
            f"cannot partition by `{self._source}`: {problem}",
            hint=hint,
            arguments={"partition_by": None},
        )


def _folded(text: str) -> str:
    """Returns what macOS and Windows compare: a name without its case, and with one form for each accent."""
    return normalize("NFD", normalize("NFD", text).casefold())


def _shown(text: str) -> str:
    """Quotes a value. Its escapes show differences that are invisible."""
    quoted = ascii(text[:_SHOWN_LENGTH_MAX])
    return f"{quoted}…" if len(text) > _SHOWN_LENGTH_MAX else quoted
