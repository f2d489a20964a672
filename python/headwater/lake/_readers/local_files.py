"""Describes the rows of a table as local Parquet files, for an engine that reads them without our conversions."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from headwater._headwater import Migration, TableColumns
from headwater._sources.source import Source
from headwater.lake._readers.selection import Selection
from headwater.lake._readers.snapshot import Snapshot
from headwater.lake._state.state import State


class LocalFile(NamedTuple):
    path: Path
    size: int
    rows: int
    # As in `Constants`. The file may lack these columns.
    partition_values: dict[str, bool | int | str]

    def current_size(self) -> int | None:
        """Returns the size of the file that now has this path; None if there is none."""
        try:
            return self.path.stat().st_size
        except OSError:
            return None


@dataclass(frozen=True)
class LocalFiles:
    """The rows of a source: those of `files` that `selection` keeps, and those of `tail`.

    A file lacks the columns and the nested fields that were added after it was written. They are null.
    """

    files: list[LocalFile]
    selection: Selection
    tail: Source
    topic: str
    # Whether `__tombstone` follows from `__action`, because the files lack it.
    derives_tombstones: bool

    def smallest_first(self) -> LocalFiles:
        """Returns the files in an order in which a long query reads those first that an export will soon merge."""
        return replace(self, files=sorted(self.files, key=lambda file: file.size))

    def was_replaced(self) -> bool:
        """Returns whether an export has given a file other content, as it does if the columns change."""
        return any(file.current_size() not in (None, file.size) for file in self.files)

    def was_deleted(self) -> bool:
        return any(file.current_size() is None for file in self.files)


def has_other_values(columns: TableColumns, stored: State, target: State) -> bool:
    """Returns whether the files of the state `stored` have other names, types or values than columns of `target`."""
    if stored.schema.original_columns or target.schema.original_columns:
        return True
    if Migration(stored.schema.inference, target.schema.inference).affects(target.fields):
        return True
    stored_types = stored.fields.types()
    return any(stored_types.get(path, type) != type for path, type in columns.types().items())


def local_files(snapshot: Snapshot, columns: TableColumns) -> list[LocalFile] | None:
    """Returns None if these columns need a conversion, or a file is not local or has changed since it was listed."""
    # The files have a `variant` as text in which a string has no quotes.
    if has_other_values(columns, snapshot.stored.state, snapshot.widened) or "variant" in columns.types().values():
        return None
    table = snapshot.stored.table
    # DuckDB would convert these by other rules, such as with the time zone of its session.
    if any(map(table.schema.has_other_type, [*columns.names, *snapshot.selection.columns])):
        return None
    found = []
    for file in [each for each in snapshot.selected_files() if each.rows]:
        if (path := table.storage.local_path(file)) is None:
            return None
        local = LocalFile(path, file.size, file.rows, table.constants(file, snapshot.stored.state).values)
        if local.current_size() != file.size:
            return None
        found.append(local)
    return found
