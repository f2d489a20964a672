"""A plain directory of Parquet files, whose readers take every `*.parquet` and know nothing of commits.

    _headwater/timestamp_day=…/table.parquet   the manifest: offsets, files, and what the last commit publishes
    _headwater/staged/7-…                      files of commit 7, under names that readers skip
    timestamp_day=2026-03-01/part-….parquet

Replacing the manifest is the commit. Only then do the files get their names, so readers never see an uncommitted
record. Any writer completes this step before it makes the next commit, and repeating it does no harm.

A table without days has the single folder `topic=NAME`, so that a merge can exchange a whole folder atomically.

Given a directory, Polars reads every file that is not empty, and rejects other formats. So the manifest is the footer
of a Parquet file without rows, which has the columns of the table and a folder like those of the other files.
"""

from __future__ import annotations

import json
import os
import shutil
import warnings
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from datetime import date
from posixpath import basename, dirname
from typing import IO, Any

import pyarrow as pa
import pyarrow.parquet as pq

from headwater._durable import sync
from headwater._headwater import exchange_paths
from headwater.lake._store import OWN_FOLDER, LocalStore, Store, remove_unfinished
from headwater.lake._table import ConflictError, DataFile, NewFile, State, Table

MANIFEST = "table.parquet"
MANIFEST_KEY = b"headwater.table"
REPLACED_EXPORT = "single"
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
            self._manifest = json.loads(pq.read_metadata(pa.BufferReader(self._stored)).metadata[MANIFEST_KEY])
        self.state = State.from_json(self._manifest["state"]) if self._stored else None

    def files(self) -> list[DataFile]:
        files = self._manifest["files"].items()
        return [DataFile(path, day and date.fromisoformat(day), rows, size) for path, (day, rows, size) in files]

    def open(self, file: DataFile) -> IO[bytes]:
        with suppress(KeyError, FileNotFoundError):
            return self._store.open(self._manifest["staged"][file.path])
        return self._store.open(file.path)

    def begin(self, state: State) -> pa.Schema:
        if state.schema.names == ["topic"]:
            raise self.unsupported("its files need a column besides `topic`")
        # pyarrow rejects a column that is both in a file and in the name of its folder.
        return pa.schema(field for field in state.schema if state.partition_by or field.name != "topic")

    def commit(self, state: State, files: Sequence[NewFile]) -> None:
        self._store.claim(self.format)
        if self._stored is None:
            self._reserve(_manifest_folder(state))
        number = self._manifest["commit"] + 1
        replaced = {old.path for file in files for old in file.replaces}
        listed = {path: entry for path, entry in self._manifest["files"].items() if path not in replaced}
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
            manifest |= {"staged": staged, "replaced": sorted(replaced)}
            self._write_manifest(state, manifest)
        self.refresh()
        self.recover()

    def _reserve(self, folder: str) -> None:
        """Of two exporters that create the table with different folders, at least one sees that of the other."""
        self._store.write(f"{folder}reserved", b"")
        if self._manifest_folders() == [folder]:
            return
        self.refresh()
        raise ConflictError if self.state else self.unsupported("an export with other partitions has begun it")

    def _write_manifest(self, state: State, manifest: dict[str, Any]) -> None:
        content = pa.BufferOutputStream()
        with pq.ParquetWriter(content, self.begin(state)) as writer:
            writer.add_key_value_metadata({MANIFEST_KEY: json.dumps(manifest)})
        self._store.write_if(_manifest_folder(state) + MANIFEST, content.getvalue().to_pybytes(), self._stored)

    def recover(self) -> None:
        if self.state is None:
            return
        if isinstance(self._store, LocalStore):
            remove_unfinished(self._store.root / OWN_FOLDER)
            if (replaced := self._store.beside(REPLACED_EXPORT)).exists():
                # Its writer may have been killed between the exchange and the sync.
                sync(replaced.parent)
                shutil.rmtree(replaced, ignore_errors=True)
        with self._store.locked(_manifest_folder(self.state)):
            # Files with a higher number belong to a commit that another writer is preparing.
            names = self._store.names(STAGED)
            left = {f"{STAGED}/{name}" for name in names if int(name.split("-")[0]) <= self._manifest["commit"]}
            folders: dict[str, dict[str, str]] = defaultdict(dict)
            added: dict[str, str] = {}
            old = set(self._manifest["replaced"])
            is_merge = not old <= self._manifest["files"].keys()
            for path, staged in self._manifest["staged"].items():
                if staged in left:
                    (folders[dirname(path)] if is_merge or path in old else added)[path] = staged
            # Readers take the columns from the first file, so it gets new columns last. New records come after that,
            # because DuckDB would round their values to the old types.
            for folder in sorted(folders, reverse=True):
                self._publish(folder, folders[folder])
            for path, staged in added.items():
                self._store.move(staged, path)
            for staged in left:
                self._store.delete(staged)

    def _publish(self, folder: str, staged: dict[str, str]) -> None:
        replaced = {path for path in self._manifest["replaced"] if dirname(path) == folder}
        removed = {path for path in replaced if path not in self._manifest["files"]}
        if isinstance(self._store, LocalStore):
            try:
                _exchange_folder(self._store, folder, staged, removed)
                return
            except OSError as error:
                message = f"cannot replace the files of `{self.name}` atomically ({error}); replacing them one by one"
                warnings.warn(message, RuntimeWarning, stacklevel=1)
        # In this order, readers miss rows for a moment, but never see one twice.
        for path in removed:
            self._store.delete(path)
        for path in sorted(staged, reverse=True):
            self._store.move(staged[path], path)


def _folder(state: State, day: date | None) -> str:
    return state.folder(day) or f"topic={state.topic}/"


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
