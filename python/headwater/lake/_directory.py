"""A plain directory of Parquet files, whose readers take every `*.parquet` and know nothing of commits.

    _headwater/timestamp_day=…/table.parquet   the manifest: offsets, files, and what the last commit publishes
    _headwater/staged/7-…                      files of commit 7, under names that readers skip
    timestamp_day=2026-03-01/part-….parquet

Replacing the manifest is the commit. Only then do the files get their names, so readers never see an uncommitted
record. Any writer completes this step before it makes the next commit, and repeating it does no harm.

A table without days has the single folder `topic=NAME`, so that a merge can exchange a whole folder atomically. In a
decoded table, `topic` may be a field, so the folder is `record_topic=NAME`.

Given a directory, Polars reads every file that is not empty, and rejects other formats. So the manifest is the footer
of a Parquet file without rows, which has the columns of the table and a folder like those of the other files.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import date
from posixpath import basename, dirname
from typing import IO, Any

from headwater._headwater import TableColumns, exchange_paths, manifest_file, manifest_text
from headwater._platform import CAN_EXCHANGE_PATHS
from headwater.errors import MisuseError, StorageError
from headwater.lake._store import OWN_FOLDER, LocalStore, Store, remove_unfinished, scratch_directory, sync
from headwater.lake._table import OWN_NAME, ConflictError, DataFile, NewFile, State, Table, warn

MANIFEST = "table.parquet"
OWN_FILE = re.compile(f"[^/]+=[^/]+/{OWN_NAME}")
STAGED = f"{OWN_FOLDER}/staged"


class ParquetDirectory(Table):
    format = "parquet"
    has_schema = False

    def __init__(self, store: Store) -> None:
        self.name, self.scratch, self._store = store.location, store.scratch, store
        self._stored: bytes | None = None
        self._manifest: dict[str, Any] = {}

    def _manifest_folders(self) -> list[str]:
        return [f"{OWN_FOLDER}/{name}/" for name in self._store.names(OWN_FOLDER) if "=" in name]

    def refresh(self) -> None:
        manifests = (self._store.read(folder + MANIFEST) for folder in self._manifest_folders())
        self._stored, self._manifest = next(filter(None, manifests), None), {"commit": 0, "files": {}}
        if self._stored:
            if (text := manifest_text(self._stored)) is None:
                raise StorageError(f"the manifest of `{self.name}` is damaged", hint="export to a new table")
            self._manifest = json.loads(text)
        self.state = State.from_json(self._manifest["state"]) if self._stored else None

    def files(self) -> list[DataFile]:
        files = self._manifest["files"].items()
        return [DataFile(path, day and date.fromisoformat(day), rows, size) for path, (day, rows, size) in files]

    def open(self, file: DataFile) -> IO[bytes]:
        with suppress(KeyError, FileNotFoundError):
            return self._store.open(self._manifest["staged"][file.path])
        return self._store.open(file.path)

    def begin(self, state: State) -> TableColumns:
        if not state.columns.without([state.folder_column]).names:
            raise self.unsupported("its files need a column besides `topic`")
        if not state.day_column:
            # pyarrow rejects a column that is both in a file and in the name of its folder.
            return state.columns.without([state.folder_column])
        # Without this type, pandas makes categories of the folder names, and fails if one of them is null.
        day = dict.fromkeys(("name", "field_name"), state.day_column)
        column = {**day, "pandas_type": "date", "numpy_type": "date32[day][pyarrow]", "metadata": None}
        return state.columns.with_metadata({"pandas": json.dumps({"index_columns": [], "columns": [column]})})

    def own_store(self) -> Store:
        return self._store

    def _unseen(self, files: Sequence[DataFile]) -> list[DataFile]:
        paths = self._store.paths()
        return [file for file in files if file.path not in paths]

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        self.commit(state, [], files)

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        self._store.claim(self.format)
        if self._stored is None:
            self._reserve(_manifest_folder(state))
        number = self._manifest["commit"] + 1
        replaced = {old.path for file in files for old in file.replaces}
        dropped = replaced | {file.path for file in removed}
        listed = {path: entry for path, entry in self._manifest["files"].items() if path not in dropped}
        staged = {}
        with self._store.locked(_manifest_folder(state)):
            for file in files:
                path = _folder(state, file.day) + file.name
                # A file that only gets other columns keeps its name, which replaces it atomically on S3 too.
                path = file.replaces[0].path if len(file.replaces) == 1 else path
                listed[path] = (file.day and file.day.isoformat(), file.rows, file.size)
                staged[path] = f"{STAGED}/{number}-{file.local.name}"
                self._store.upload(file.local, staged[path])
            manifest = {"commit": number, "state": state.to_json(), "files": listed}
            manifest |= {"staged": staged, "replaced": sorted(dropped if state.is_current else replaced)}
            content = manifest_file(self.begin(state), json.dumps(manifest))
            self._store.write_if(_manifest_folder(state) + MANIFEST, content, self._stored)
        self.refresh()
        self.recover()

    def _reserve(self, folder: str) -> None:
        """Keeps two exporters from creating the table with different partitioning."""
        self._store.write(f"{folder}reserved", b"")
        if self._manifest_folders() == [folder]:
            return
        self.refresh()
        raise (
            ConflictError
            if self.state
            else self.unsupported("an export with another partitioning has started to create it")
        )

    def recover(self) -> None:
        if self.state is None:
            return
        if isinstance(self._store, LocalStore):
            remove_unfinished(self._store.root / OWN_FOLDER)
        with self._store.locked(_manifest_folder(self.state)):
            # Files with a higher number belong to a commit that another writer is preparing.
            names = self._store.names(STAGED)
            if names and self._store.read(_manifest_folder(self.state) + MANIFEST) != self._stored:
                # A later commit, or `overwrite`, has already completed the loaded one.
                return
            left = {f"{STAGED}/{name}" for name in names if int(name.split("-")[0]) <= self._manifest["commit"]}
            folders: dict[str, dict[str, str]] = defaultdict(dict)
            added: dict[str, str] = {}
            old = set(self._manifest["replaced"])
            gone = old - self._manifest["files"].keys()
            for path, staged in self._manifest["staged"].items():
                if staged in left:
                    (folders[dirname(path)] if gone or path in old else added)[path] = staged
            for folder in {dirname(path) for path in old} if self.state.is_current else ():
                if any(f"{folder}/{name}" in gone for name in self._store.names(folder)):
                    folders.setdefault(folder, {})
            # Readers take the columns from the first file, so replace that file last. Add new records after it,
            # because otherwise DuckDB would round their values to the old types.
            for folder in sorted(folders, reverse=True):
                self._publish(folder, folders[folder])
                self._store.delete_if_empty(folder)
            for path, staged in added.items():
                self._store.move(staged, path)
            for staged in left:
                self._store.delete(staged)

    def _publish(self, folder: str, staged: dict[str, str]) -> None:
        replaced = {path for path in self._manifest["replaced"] if dirname(path) == folder}
        removed = {path for path in replaced if path not in self._manifest["files"]}
        if isinstance(self._store, LocalStore) and replaced and CAN_EXCHANGE_PATHS:
            try:
                _exchange_folder(self._store, folder, staged, removed)
                return
            except OSError as error:
                warn(f"cannot replace the files of `{self.name}` atomically ({error}); replacing them one by one")
        # In this order, readers miss rows for a moment, but never see one twice.
        for path in removed:
            self._store.delete(path)
        for path in sorted(staged, reverse=True):
            self._store.move(staged[path], path)


@contextmanager
def replacing(table: Table) -> Iterator[Table]:
    """Yields a new table in a hidden directory, which replaces `table` unless the block raises."""
    if not isinstance(table, ParquetDirectory) or not isinstance(store := table._store, LocalStore):
        message = "`overwrite` only replaces a Parquet directory on a local disk"
        raise MisuseError(message, hint="delete the table, or export to a new one", arguments={"overwrite": None})

    def check_has_only_own_files() -> None:
        for path in (file.relative_to(store.root) for file in store.root.rglob("*") if not file.is_dir()):
            if path.parts[0] != OWN_FOLDER and not OWN_FILE.fullmatch(path.as_posix()):
                raise MisuseError(
                    f"`{table.name}` contains `{path.as_posix()}`, which no export has written", hint="move it away"
                )

    check_has_only_own_files()
    with scratch_directory(store.root.parent) as scratch:
        (new := scratch / "table").mkdir()
        shutil.copymode(store.root, new)
        yield ParquetDirectory(LocalStore(new))
        with store.locked(""):
            check_has_only_own_files()
            store.replace_with(new)


def _folder(state: State, day: date | None) -> str:
    # Windows drops a dot at the end of a name. Readers decode the escape.
    return state.folder(day) or f"{state.folder_column}={re.sub(r'[.]$', '%2E', state.topic)}/"


def _manifest_folder(state: State) -> str:
    return f"{OWN_FOLDER}/{_folder(state, None)}"


def _exchange_folder(store: LocalStore, folder: str, staged: dict[str, str], removed: set[str]) -> None:
    """Builds the next content of a folder from hard links, and exchanges the two."""
    copy = store.beside("merge")
    kept = {f"{folder}/{name}" for name in store.names(folder)} - removed
    shutil.rmtree(copy, ignore_errors=True)
    try:
        copy.mkdir()
        shutil.copymode(store.root / folder, copy)
        for path, source in ({path: path for path in kept} | staged).items():
            os.link(store.root / source, copy / basename(path))
        sync(copy)
        exchange_paths(copy, store.root / folder)
        sync(store.root)
    finally:
        shutil.rmtree(copy, ignore_errors=True)
