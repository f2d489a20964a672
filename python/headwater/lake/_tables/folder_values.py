"""Limits the values that get a folder: their number, their length, and names that a file system would confuse."""

from __future__ import annotations

from unicodedata import normalize

from headwater.errors import MisuseError
from headwater.lake._state.partitioning import NULL_FOLDER, Folder, folder_name, value_text
from headwater.lake._state.state import State
from headwater.lake._tables.table import Table

# The most values of one column in a table. Each commit writes a file for each of them. Periods are not counted.
VALUES_MAX = 1000
# The limit of most file systems.
NAME_BYTES_MAX = 255
_SHOWN_LENGTH_MAX = 60
_NEW_TABLE_HINT = "export to a new table without this column in `partition_by`"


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
