"""An Iceberg table that is only a directory, and needs no catalog.

The layout is that of Iceberg's Hadoop tables, which Spark, DuckDB and pyiceberg open by their path. Creating
`metadata/vN.metadata.json` is the commit, and `metadata/version-hint.text` tells readers the newest N.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from posixpath import basename

from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.io import FileIO
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import update
from pyiceberg.table.metadata import TableMetadata, TableMetadataUtil, new_table_metadata
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER

from headwater.errors import MisuseError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg.backend import Backend, IcebergStorage
from headwater.lake._formats.iceberg.columns import new_table
from headwater.lake._formats.iceberg.files import Buckets, TableFileIO
from headwater.lake._formats.iceberg.snapshots import expired_snapshots
from headwater.lake._formats.iceberg.updates import Updates, snapshot_removal
from headwater.lake._formats.in_store import StoreStorage, read_failure, write_failure
from headwater.lake._formats.shared import KEPT_SECONDS, STATE_PROPERTY
from headwater.lake._state.failure import Failure
from headwater.lake._state.state import State
from headwater.lake._stores.bucket import BucketStore
from headwater.lake._stores.file_names import is_own_data_path
from headwater.lake._stores.store import StorageOptions, Store
from headwater.lake._tables.files import DataFile, Storage

HINT = "metadata/version-hint.text"
# Every version lists all snapshots, so an unlimited history would make each commit slower than the last. Further
# ones only stay for `KEPT_SECONDS`, or as long as the properties of the table say.
SNAPSHOTS_MAX = 100


class _DirectoryStorage(IcebergStorage):
    """Lists and deletes files through the store, which takes fewer requests and also finds unlisted ones."""

    def __init__(self, backend: DirectoryBackend, table_id: str | None) -> None:
        super().__init__(backend)
        self._in_store = backend.in_store
        self._files = StoreStorage(backend.store, table_id, backend.in_store)

    def own_paths(self) -> set[str]:
        return self._files.own_paths()

    def delete(self, paths: Iterable[str], *, keeping: Iterable[DataFile] = ()) -> None:
        self._files.delete(map(self._in_store, paths), keeping=keeping)

    def possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        return self._files.possibly_missing(files)


class DirectoryBackend(Backend):
    def __init__(self, store: Store, storage_options: StorageOptions) -> None:
        self.store = store
        self.name = store.location
        self.scratch = store.scratch
        self._io = TableFileIO(Buckets(storage_options, store if isinstance(store, BucketStore) else None).properties())

    def io(self) -> FileIO:
        return self._io

    def storage(self, table: PyIcebergTable | None) -> Storage:
        # A tag or a second branch still needs files that the current snapshot lacks.
        table_id = str(table.metadata.table_uuid) if table and len(table.metadata.refs) <= 1 else None
        return _DirectoryStorage(self, table_id)

    def failure(self, table: PyIcebergTable | None) -> Failure | None:
        return read_failure(self.store)

    def set_failure(self, table: PyIcebergTable | None, failure: Failure | None) -> None:
        write_failure(self.store, failure)

    def in_store(self, location: str) -> str:
        return location.removeprefix(f"{self.name}/")

    def _versions(self) -> set[int]:
        return set(map(_version, self.store.names("metadata", "v"))) - {0}

    def _newest(self) -> int:
        return max(self._versions(), default=0)

    def _table(self, metadata: TableMetadata, version: int) -> PyIcebergTable:
        location = f"{self.name}/{_file(version)}"
        return PyIcebergTable(("directory", "table"), metadata, location, self._io, NoopCatalog("directory"))

    def load(self) -> PyIcebergTable | None:
        with self.errors("load"):
            version = self._newest()
            if not version:
                return None
            with self.store.open(_file(version)) as file:
                metadata = TableMetadataUtil.parse_raw(file.read().decode())
        if metadata.location != self.name:
            raise MisuseError(
                f"the Iceberg table has absolute paths, and was created as `{metadata.location}`",
                hint="name it in exactly that form; if it was moved or copied, move it back",
            )
        return self._table(metadata, version)

    def recover(self) -> None:
        self.store.recover("metadata")
        self._update_hint()

    def _update_hint(self) -> None:
        # Look again after writing, in case it has overwritten the hint of a newer commit.
        while (newest := self._newest()) and self.store.read(HINT) != b"%d" % newest:
            self.store.write(HINT, b"%d" % newest)

    def create(self, state: State) -> PyIcebergTable:
        # Version 0 only exists in memory. The first commit writes version 1.
        properties = {STATE_PROPERTY: state.to_text()}
        return self._table(new_table_metadata(*new_table(state), UNSORTED_SORT_ORDER, self.name, properties), 0)

    def claim(self) -> None:
        self.store.claim("iceberg")

    def data_location(self, table: PyIcebergTable, path: str) -> str:
        return f"{self.name}/{path}"

    def upload(self, files: Mapping[str, Path]) -> None:
        self.store.upload({self.in_store(location): local for location, local in files.items()})

    def deletable(self, table: PyIcebergTable, state: State) -> Callable[[str], bool]:
        table_id = str(table.metadata.table_uuid)
        return lambda location: state.is_current_state or is_own_data_path(table_id, self.in_store(location))

    def _send(self, base: PyIcebergTable, updates: Updates, denied: str) -> PyIcebergTable:
        previous = _version(basename(base.metadata_location))
        version = previous + 1
        with self.errors("commit to", denied):
            changes = (updates + _expiry(base.metadata, updates)).changes
            location = base.metadata_location if previous else None
            metadata = update.update_table_metadata(base.metadata, changes, metadata_location=location)
            # The write fails after any other commit, so the requirements need no check.
            self.store.write_if(_file(version), metadata.model_dump_json().encode(), None)
            if self._may_be_reused(version):
                self.store.delete(_file(version))
                raise ConflictError
            self._update_hint()
            if version > SNAPSHOTS_MAX + 1:
                self.store.delete(_file(version - SNAPSHOTS_MAX - 1))
            return self._table(metadata, version)

    def _may_be_reused(self, version: int) -> bool:
        """Returns whether a version may have been deleted before we wrote it, so that the write did not conflict.

        The oldest versions are deleted first. We keep `SNAPSHOTS_MAX` of them, whatever the properties of the table
        say, but another program may keep fewer.
        """
        stored = self._versions()
        newest = max(stored, default=0)
        lacks_base = version > 1 and version - 1 not in stored
        return newest >= version + SNAPSHOTS_MAX or (newest > version and lacks_base)

    def own_data_files(self, table: PyIcebergTable) -> set[str]:
        return self.storage(table).own_paths()

    def purge_metadata(self, table: PyIcebergTable) -> None:
        # Deleting a file would let a slow writer commit its version again, which no reader would see.
        current = _version(basename(table.metadata_location))
        content = table.metadata.model_dump_json().encode()
        for version in self._versions():
            if version < current:
                self.store.write(_file(version), content)


def _expiry(metadata: TableMetadata, updates: Updates) -> Updates:
    """Removes the expired snapshots that would exceed `SNAPSHOTS_MAX` after these updates."""
    kept = max(SNAPSHOTS_MAX - len(updates.of_type(update.AddSnapshotUpdate)), 1)
    oldest = {snapshot.snapshot_id for snapshot in metadata.snapshots[:-kept]}
    for removal in updates.of_type(update.RemoveSnapshotsUpdate):
        oldest.difference_update(removal.snapshot_ids)
    expired = oldest.intersection(expired_snapshots(metadata, KEPT_SECONDS))
    return snapshot_removal(expired) if expired else Updates()


def _file(version: int) -> str:
    return f"metadata/v{version}.metadata.json"


def _version(name: str) -> int:
    """Returns 0 for the name of another file."""
    found = re.fullmatch(r"v(\d+)\.metadata\.json", name)
    return int(found[1]) if found else 0
