"""An Iceberg table: its loaded version, on a `Backend` that is a catalog or a directory."""

from __future__ import annotations

from posixpath import basename

from pyiceberg.table import Table as PyIcebergTable

from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg.backend import Backend
from headwater.lake._formats.iceberg.own_files import MANIFEST_SUFFIX, delete_empty_folders, own_manifests
from headwater.lake._formats.iceberg.snapshots import delete_files, delete_unused_files, recent_snapshots
from headwater.lake._formats.iceberg.transaction import IcebergTransaction
from headwater.lake._formats.iceberg.updates import schema_removal, snapshot_removal
from headwater.lake._formats.iceberg.version import list_files, read_version
from headwater.lake._formats.shared import STATE_PROPERTY
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._formats.shared.table import SharedTable
from headwater.lake._messages import listed
from headwater.lake._state.failure import Failure
from headwater.lake._state.state import State
from headwater.lake._tables.files import DataFile, Storage
from headwater.lake._tables.table import Transaction


class IcebergTable(SharedTable):
    format = "iceberg"

    def __init__(self, backend: Backend) -> None:
        self.name = backend.name
        self.scratch = backend.scratch
        self._backend = backend
        self._version = read_version(self.name, None)

    def refresh(self) -> None:
        self._use(self._backend.load())

    def _use(self, table: PyIcebergTable | None) -> None:
        with self._backend.errors():
            self._version = read_version(self.name, table)

    @property
    def _loaded(self) -> PyIcebergTable:
        """The loaded version, which must exist, with valid credentials."""
        assert self._version.table is not None
        return self._backend.with_credentials(self._version.table)

    @property
    def schema(self) -> SharedSchema:
        return self._version.schema

    @property
    def gap(self) -> str | None:
        return self._version.gap

    @property
    def storage(self) -> Storage:
        return self._backend.storage(self._version.table)

    def committed_ms(self) -> int | None:
        snapshot = self._version.table.current_snapshot() if self._version.table else None
        return snapshot.timestamp_ms if snapshot else None

    def failure(self) -> Failure | None:
        return self._backend.failure(self._version.table)

    def set_failure(self, failure: Failure | None) -> None:
        self._backend.set_failure(self._version.table, failure)

    def entries(self) -> list[DataFile]:
        if self.state is None:
            return []
        table = self._loaded
        with self._backend.conflict_if_outdated(table), self._backend.errors():
            return list_files(table, self.schema)

    def recover(self) -> None:
        self._backend.recover()

    def begin(self, state: State) -> Transaction:
        if self._version.table is None:
            created = self._backend.create(state)
            self._use(created)
            if self.state or created.properties.get(STATE_PROPERTY) != state.to_text():
                # Another writer has created it first.
                raise ConflictError
        return IcebergTransaction(self._backend, self._version, state, self._use)

    def delete_history(self) -> None:
        table = self._loaded
        before = table.metadata
        if others := sorted(before.refs.keys() - {"main"}):
            raise MisuseError(
                f"the rows are erased, but the tags or branches {listed(others)} keep earlier versions",
                hint="drop them, and repeat this",
            )
        if earlier := [each.snapshot_id for each in before.snapshots if each.snapshot_id != before.current_snapshot_id]:
            table = self._backend.commit(table, snapshot_removal(earlier) + schema_removal(before))
            self._use(table)
        with self._backend.errors("delete files of"):
            # An interrupted purge has removed snapshots, but not all their files.
            delete_unused_files(table, [*before.snapshots, *recent_snapshots(table)], lambda _: True)
            self._backend.purge_metadata(table)

    def own_files(self) -> set[str]:
        table = self._loaded
        try:
            with self._backend.errors("list the files of"):
                return self._backend.own_data_files(table) | own_manifests(table)
        except StorageError as error:
            hint = "repeat this with the right to list the table's location, or run Iceberg's `remove_orphan_files`"
            raise StorageError(error.message, retriable=error.retriable, hint=hint) from None

    def delete_unlisted(self, paths: set[str]) -> None:
        table = self._loaded
        used = [table.metadata_location, *(file.path for file in self.entries())]
        with self._backend.conflict_if_outdated(table), self._backend.errors():
            for snapshot in table.snapshots():
                used += [snapshot.manifest_list, *(each.manifest_path for each in snapshot.manifests(table.io))]
        # Our names are unique, and the table may spell their locations in another way, such as `s3a://`.
        names = set(map(basename, used))
        unlisted = {path for path in paths if basename(path) not in names}
        manifests = {path for path in unlisted if path.endswith(MANIFEST_SUFFIX)}
        self.storage.delete(unlisted - manifests)
        delete_empty_folders(unlisted - manifests)
        with self._backend.errors("delete files of"):
            delete_files(table, manifests)
