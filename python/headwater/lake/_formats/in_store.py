"""The error file and the data files of a table in a `Store`, which is any table outside a catalog."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import IO

from headwater.lake._state.failure import Failure
from headwater.lake._stores.file_names import is_own_data_path
from headwater.lake._stores.store import ERROR_FILE, Store
from headwater.lake._tables.files import DataFile, Storage


def read_failure(store: Store) -> Failure | None:
    content = store.read(ERROR_FILE)
    return Failure.from_text(content.decode()) if content else None


def write_failure(store: Store, failure: Failure | None) -> None:
    if failure:
        store.write(ERROR_FILE, failure.to_text().encode())
    else:
        store.delete(ERROR_FILE)


class StoreStorage(Storage):
    """The data files in a store.

    Args:
        table_id: the id that `new_data_path` was given; None if no unlisted file may be deleted.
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

    def possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        paths = self._store.paths()
        return [file for file in files if self._in_store(file.path) not in paths]
