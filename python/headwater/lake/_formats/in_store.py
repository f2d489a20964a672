"""What the tables with their own directory or prefix have in common. That excludes only those in a catalog."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import IO

from headwater.lake._state.failure import Failure
from headwater.lake._stores.file_names import is_own_data_path
from headwater.lake._stores.store import ERROR_FILE, Store
from headwater.lake._tables.files import DataFile, Storage
from headwater.lake._tables.table import Table


class TableInStore(Table):
    def __init__(self, store: Store) -> None:
        self.store = store
        self.name = store.location
        self.scratch = store.scratch

    def failure(self) -> Failure | None:
        content = self.store.read(ERROR_FILE)
        return Failure.from_text(content.decode()) if content else None

    def set_failure(self, failure: Failure | None) -> None:
        if failure:
            self.store.write(ERROR_FILE, failure.to_text().encode())
        else:
            self.store.delete(ERROR_FILE)


class StoreStorage(Storage):
    """Its paths are those of the store.

    Args:
        table_id: what the names of our files are derived from; None if no unlisted file may be deleted.
        in_store: turns the path that the table lists into that of the store.
    """

    def __init__(self, store: Store, table_id: str | None = None, in_store: Callable[[str], str] = str) -> None:
        self._store = store
        self._table_id = table_id
        self._in_store = in_store

    def open(self, file: DataFile) -> IO[bytes]:
        return self._store.open(self._in_store(file.path))

    def local_path(self, file: DataFile) -> Path | None:
        return self._store.local_path(self._in_store(file.path))

    def own_paths(self) -> set[str]:
        if self._table_id is None:
            return set()
        return {path for path in self._store.paths() if is_own_data_path(self._table_id, path)}

    def delete(self, paths: Iterable[str], *, keeping: Iterable[DataFile] = ()) -> None:
        self._store.delete_all({*paths} - {self._in_store(file.path) for file in keeping})

    def _possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        paths = self._store.paths()
        return [file for file in files if self._in_store(file.path) not in paths]
