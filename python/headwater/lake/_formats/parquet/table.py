"""The steps of a commit to a Parquet directory: stage the files, replace the manifest, and publish the files.

Every writer completes the last step before it makes the next commit. `overwrite` is a commit that replaces all files.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import IO

from headwater.errors import MisuseError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.in_store import StoreStorage, read_failure, write_failure
from headwater.lake._formats.parquet.layout import DirectorySchema, file_columns
from headwater.lake._formats.parquet.manifest import Manifest, next_manifest
from headwater.lake._formats.parquet.manifest_file import ManifestFile, find_manifest, reserve_manifest
from headwater.lake._formats.parquet.publishing import publish, staged_files
from headwater.lake._state.failure import Failure
from headwater.lake._state.state import State
from headwater.lake._stores.local import LocalStore
from headwater.lake._stores.scratch import remove_unfinished, scratch_directory
from headwater.lake._stores.store import Store
from headwater.lake._tables.files import DataFile, NewFile, Storage
from headwater.lake._tables.folders import check_empty_text
from headwater.lake._tables.table import Partitioner, Table, Transaction, change_newest


class ParquetDirectory(Table):
    format = "parquet"
    lists_files = False

    def __init__(self, store: Store) -> None:
        self.store = store
        self.name = store.location
        self.scratch = store.scratch
        self.can_overwrite = store.root is not None
        # None if the table does not exist.
        self._loaded: ManifestFile | None = None
        # The last one whose files `recover` has published; None at first, and after an attempt that has failed.
        self._published: ManifestFile | None = None

    def refresh(self) -> None:
        self._loaded = find_manifest(self.store, self._loaded)

    @property
    def _manifest(self) -> Manifest | None:
        return self._loaded.manifest if self._loaded else None

    @property
    def schema(self) -> DirectorySchema:
        return DirectorySchema(self._manifest.state if self._manifest else None)

    @property
    def order_id(self) -> str | None:
        return self._manifest.order_id if self._manifest else None

    @property
    def storage(self) -> Storage:
        return _DirectoryStorage(self.store, self._manifest.staged if self._manifest else {})

    def entries(self) -> list[DataFile]:
        return list(self._manifest.files.values()) if self._manifest else []

    def committed_ms(self) -> int | None:
        return self._manifest.time_ms if self._manifest else None

    def failure(self) -> Failure | None:
        if self._manifest is None:
            return read_failure(self.store)
        return Failure.from_text(self._manifest.error) if self._manifest.error else None

    def set_failure(self, failure: Failure | None) -> None:
        if self._loaded is None:
            write_failure(self.store, failure)
        else:
            self._loaded.replace_with(replace(self._loaded.manifest, error=failure.to_text() if failure else None))

    def begin(self, state: State) -> Transaction:
        return _DirectoryTransaction(self, state)

    def commit(
        self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile], *, deletes_removed: bool = True
    ) -> None:
        self.store.claim(self.format)
        if self._loaded is None:
            # From now on, the manifest has the failure.
            self.set_failure(None)
        before = self._loaded or reserve_manifest(self.store, state)
        manifest, uploads = next_manifest(before.manifest, state, files, removed, deletes_removed=deletes_removed)
        with self.store.locked(recovering=before.folder):
            if self.store.root and not before.is_current():
                # On a disk, `upload` moves the files. Report the conflict first, so that the caller still has them.
                raise ConflictError
            self.store.upload(uploads)
            before.replace_with(manifest)
            self.refresh()
            self.recover()

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        """Deletes files before it commits their removal, because readers would still see them afterwards."""
        assert self._loaded is not None
        # Another writer may be moving a file into a folder that becomes empty here.
        with self.store.locked(recovering=self._loaded.folder):
            self.store.delete_all(file.path for file in files)
        self.commit(state, [], files, deletes_removed=False)

    def recover(self) -> None:
        loaded = self._loaded
        if loaded is None or loaded == self._published:
            return
        if self.scratch:
            remove_unfinished(self.scratch)
        with self.store.locked(recovering=loaded.folder):
            # Without locks, the check of the manifest only covers the files that were listed before it.
            staged = staged_files(self.store, loaded.manifest.commit)
            if not loaded.is_current():
                # Another writer has already completed the loaded commit.
                return
            searches_barriers = self._published is None and loaded.manifest.commit > 1
            self._published = None
            publish(self.store, loaded.manifest, staged, searches_barriers=searches_barriers)
            self._published = self._loaded = loaded.move() if loaded.must_move else loaded

    def overwriting(self) -> AbstractContextManager[Table]:
        return self._new_table(self.store.root.parent) if self.store.root else super().overwriting()

    @contextmanager
    def _new_table(self, parent: Path) -> Iterator[Table]:
        # Build it beside the table. Inside, readers of `**/*.parquet` would find the new files.
        with scratch_directory(parent) as scratch:
            root = scratch.new_path() / "table"
            root.mkdir(parents=True)
            new = ParquetDirectory(LocalStore(root, is_private=True))
            # Messages name the location where readers will find it.
            new.name = self.name
            yield new
            new.refresh()
            if (state := new.state) is None:
                raise MisuseError(
                    f"cannot replace `{self.name}`, because the new columns need a record or a value schema",
                    hint="export again when the topic has records",
                )
            files = [NewFile(root / file.path, file.place, file.rows, file.size) for file in new.files()]
            change_newest(self, lambda: self.commit(state, files, self.files()))


class _DirectoryTransaction(Transaction):
    def __init__(self, table: ParquetDirectory, state: State) -> None:
        self._table = table
        self.file_columns = file_columns(table.name, state)
        self.columns = state.all_columns if state.partitioning.levels else self.file_columns
        self.partitioner = Partitioner(state.folder_columns)

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        for index, column in enumerate(state.folder_columns):
            if any(file.folder[index] == "" for file in files):
                check_empty_text(state, column)
        self._table.commit(state, files, removed)

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        self._table.remove(state, files)


class _DirectoryStorage(StoreStorage):
    """Also finds the files that do not have their names yet."""

    def __init__(self, store: Store, staged: dict[str, str]) -> None:
        super().__init__(store)
        self._staged = staged

    def open(self, file: DataFile) -> IO[bytes]:
        with suppress(KeyError, FileNotFoundError):
            return self._store.open(self._staged[file.path])
        return super().open(file)

    def local_path(self, file: DataFile) -> Path | None:
        staged = self._staged.get(file.path)
        path = self._store.local_path(staged) if staged else None
        return path if path and path.exists() else super().local_path(file)
