"""What pyiceberg lacks for a table that is only a directory: a catalog.

The layout is that of Iceberg's Hadoop tables, which Spark, DuckDB and pyiceberg open by their path. Creating
`metadata/vN.metadata.json` is the commit, and `metadata/version-hint.text` tells readers the newest N.
"""

from __future__ import annotations

import re
from typing import Any

from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.table import CommitTableResponse, Table
from pyiceberg.table.metadata import TableMetadata, TableMetadataUtil, new_table_metadata
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER
from pyiceberg.table.update import (
    AddSnapshotUpdate,
    RemoveSnapshotsUpdate,
    TableRequirement,
    TableUpdate,
    update_table_metadata,
)

from headwater.errors import MisuseError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg_files import Buckets, TableFileIO
from headwater.lake._formats.iceberg_snapshots import expired_snapshots
from headwater.lake._stores.bucket import BucketStore
from headwater.lake._stores.store import StorageOptions, Store
from headwater.lake._tables.table import KEPT_SECONDS

HINT = "metadata/version-hint.text"
# Every version lists all snapshots, so an unlimited history would make each commit slower than the last. Further
# ones only stay for `KEPT_SECONDS`, or as long as the properties of the table say.
SNAPSHOTS_MAX = 100


class DirectoryCatalog(NoopCatalog):
    """The catalog of the one table in a store."""

    def __init__(self, store: Store, storage_options: StorageOptions) -> None:
        super().__init__("directory")
        self.store = store
        self._io = TableFileIO(Buckets(storage_options, store if isinstance(store, BucketStore) else None).properties())
        # The version that the next commit follows.
        self._version = 0
        self._metadata: TableMetadata

    def _newest(self) -> int:
        matches = (re.fullmatch(r"v(\d+)\.metadata\.json", name) for name in self.store.names("metadata", "v"))
        return max((int(match[1]) for match in matches if match), default=0)

    def _location(self) -> str:
        return f"{self.store.location}/{_file(self._version)}"

    def _table(self) -> Table:
        return Table(("directory", "table"), self._metadata, self._location(), self._io, self)

    def load(self) -> Table | None:
        self._version = self._newest()
        if not self._version:
            return None
        with self.store.open(_file(self._version)) as file:
            self._metadata = TableMetadataUtil.parse_raw(file.read().decode())
        if self._metadata.location != self.store.location:
            raise MisuseError(
                f"the Iceberg table has absolute paths, and was created as `{self._metadata.location}`",
                hint="name it in exactly that form; if it was moved or copied, move it back",
            )
        return self._table()

    def stage(self, **definition: Any) -> Table:
        """Returns a table that its first commit creates."""
        self._metadata = new_table_metadata(sort_order=UNSORTED_SORT_ORDER, location=self.store.location, **definition)
        return self._table()

    def commit_table(
        self, table: Table, requirements: tuple[TableRequirement, ...], updates: tuple[TableUpdate, ...]
    ) -> CommitTableResponse:
        added = sum(isinstance(update, AddSnapshotUpdate) for update in updates)
        kept = max(SNAPSHOTS_MAX - added, 1)
        removed: set[int] = set()
        for update in updates:
            if isinstance(update, RemoveSnapshotsUpdate):
                removed.update(update.snapshot_ids)
        oldest = {snapshot.snapshot_id for snapshot in self._metadata.snapshots[:-kept]}
        if expired := oldest.intersection(expired_snapshots(self._metadata, KEPT_SECONDS)) - removed:
            updates += (RemoveSnapshotsUpdate.model_validate({"snapshot-ids": sorted(expired)}),)
        previous = self._location() if self._version else None
        metadata = update_table_metadata(self._metadata, updates, metadata_location=previous)
        # The write fails after any other commit, so the `requirements` need no check.
        self.store.write_if(_file(self._version + 1), metadata.model_dump_json().encode(), None)
        if self._newest() > self._version + SNAPSHOTS_MAX:
            # We are so far behind that this version had already been deleted, so the write did not conflict.
            self.store.delete(_file(self._version + 1))
            raise ConflictError
        self._version += 1
        self._metadata = metadata
        self.update_hint()
        if self._version > SNAPSHOTS_MAX + 1:
            self.store.delete(_file(self._version - SNAPSHOTS_MAX - 1))
        return CommitTableResponse.model_validate({"metadata": metadata, "metadata-location": self._location()})

    def update_hint(self) -> None:
        self.store.recover()
        # Looks again after writing, in case it has overwritten the hint of a newer commit.
        while (newest := self._newest()) and self.store.read(HINT) != b"%d" % newest:
            self.store.write(HINT, b"%d" % newest)


def _file(version: int) -> str:
    return f"metadata/v{version}.metadata.json"
