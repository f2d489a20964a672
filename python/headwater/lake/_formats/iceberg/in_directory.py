"""An Iceberg table that is only a directory, and needs no catalog.

The layout is that of Iceberg's Hadoop tables, which Spark, DuckDB and pyiceberg open by their path. Creating
`metadata/vN.metadata.json` is the commit, and `metadata/version-hint.text` tells readers the newest N.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from posixpath import basename

from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import update
from pyiceberg.table.metadata import TableMetadata, TableMetadataUtil, new_table_metadata
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER

from headwater.errors import MisuseError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg.columns import new_table
from headwater.lake._formats.iceberg.files import Buckets, TableFileIO
from headwater.lake._formats.iceberg.snapshots import expired_snapshots
from headwater.lake._formats.iceberg.table import IcebergStorage, IcebergTable
from headwater.lake._formats.iceberg.transaction import IcebergTransaction
from headwater.lake._formats.iceberg.updates import Updates, snapshot_removal
from headwater.lake._formats.in_store import StoreStorage, TableInStore
from headwater.lake._formats.shared import KEPT_SECONDS, STATE_PROPERTY
from headwater.lake._state.state import State
from headwater.lake._stores.bucket import BucketStore
from headwater.lake._stores.file_names import is_own_data_path
from headwater.lake._stores.store import StorageOptions, Store
from headwater.lake._tables.files import DataFile, Storage
from headwater.lake._tables.table import Transaction

HINT = "metadata/version-hint.text"
# Every version lists all snapshots, so an unlimited history would make each commit slower than the last. Further
# ones only stay for `KEPT_SECONDS`, or as long as the properties of the table say.
SNAPSHOTS_MAX = 100


class _DirectoryStorage(IcebergStorage, StoreStorage):
    def __init__(self, table: IcebergDirectory) -> None:
        # A tag or a second branch still needs files that the current snapshot lacks.
        may_delete = table.version.table is not None and len(table.loaded.metadata.refs) <= 1
        super().__init__(table.store, table.id if may_delete else None, table.in_store)
        self._table = table

    def delete(self, paths: Iterable[str], *, keeping: Iterable[DataFile] = ()) -> None:
        super().delete(map(self._in_store, paths), keeping=keeping)


class IcebergDirectory(TableInStore, IcebergTable):
    def __init__(self, store: Store, storage_options: StorageOptions) -> None:
        super().__init__(store)
        self._io = TableFileIO(Buckets(storage_options, store if isinstance(store, BucketStore) else None).properties())

    @property
    def storage(self) -> Storage:
        return _DirectoryStorage(self)

    @property
    def id(self) -> str:
        return str(self.loaded.metadata.table_uuid)

    def in_store(self, location: str) -> str:
        return location.removeprefix(f"{self.name}/")

    def _newest(self) -> int:
        return max(map(_version, self.store.names("metadata", "v")), default=0)

    def _table(self, metadata: TableMetadata, version: int) -> PyIcebergTable:
        location = f"{self.name}/{_file(version)}"
        return PyIcebergTable(("directory", "table"), metadata, location, self._io, NoopCatalog("directory"))

    def _load(self) -> PyIcebergTable | None:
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

    def begin(self, state: State, *, deletes_replaced: bool) -> Transaction:
        if self.version.table is None:
            # The first commit creates the table.
            properties = {STATE_PROPERTY: state.to_text()}
            self._use(self._table(new_table_metadata(*new_table(state), UNSORTED_SORT_ORDER, self.name, properties), 0))
        return IcebergTransaction(self, state, deletes_replaced=deletes_replaced)

    def claim(self) -> None:
        self.store.claim(self.format)

    def data_location(self, path: str) -> str:
        return f"{self.name}/{path}"

    def upload(self, files: Mapping[str, Path]) -> None:
        self.store.upload({self.in_store(location): local for location, local in files.items()})

    def deletable(self, *, deletes_replaced: bool) -> Callable[[str], bool]:
        return lambda location: deletes_replaced or is_own_data_path(self.id, self.in_store(location))

    def _send(self, table: PyIcebergTable, updates: Updates, denied: str) -> None:
        previous = _version(basename(table.metadata_location))
        version = previous + 1
        with self.errors("commit to", denied):
            changes = (updates + _expiry(table.metadata, updates)).changes
            location = table.metadata_location if previous else None
            metadata = update.update_table_metadata(table.metadata, changes, metadata_location=location)
            # The write fails after any other commit, so the requirements need no check.
            self.store.write_if(_file(version), metadata.model_dump_json().encode(), None)
            if self._newest() > previous + SNAPSHOTS_MAX:
                # We are so far behind that this version had already been deleted, so the write did not conflict.
                self.store.delete(_file(version))
                raise ConflictError
            self._update_hint()
            if version > SNAPSHOTS_MAX + 1:
                self.store.delete(_file(version - SNAPSHOTS_MAX - 1))
            self._adopt(table, metadata, f"{self.name}/{_file(version)}")

    def _forget_metadata(self, table: PyIcebergTable) -> None:
        # Deleting a file would let a slow writer commit its version again, which no reader would see.
        current = _version(basename(table.metadata_location))
        content = table.metadata.model_dump_json().encode()
        for version in map(_version, self.store.names("metadata", "v")):
            if 0 < version < current:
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
