"""What the Iceberg tables in a catalog and in their own directory have in common.

A commit requires that the current snapshot is still the one that was loaded.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, cast

from pyiceberg.catalog import delete_files
from pyiceberg.io import FileIO
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import TableProperties, update
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.utils.properties import property_as_bool

from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg.catalogs import catalog_errors
from headwater.lake._formats.iceberg.snapshots import delete_unused_files, recent_snapshots
from headwater.lake._formats.iceberg.updates import Updates, schema_removal, snapshot_removal, unchanged_head
from headwater.lake._formats.iceberg.version import IcebergSchema, Version, list_files, read_version
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._formats.shared.table import SharedTable
from headwater.lake._messages import listed
from headwater.lake._tables.files import DataFile, Storage


class IcebergTable(SharedTable):
    format = "iceberg"
    version = Version(None, IcebergSchema.of(""))
    # The settings of its catalog, whose secrets no error may show.
    _settings: Mapping[str, Any] = {}

    @abstractmethod
    def _load(self) -> PyIcebergTable | None:
        """Returns the newest version, but does not make it the loaded one."""

    @abstractmethod
    def _send(self, table: PyIcebergTable, updates: Updates, denied: str) -> None:
        """Does the work of `commit`. `denied` is the hint if a right is missing."""

    @abstractmethod
    def _forget_metadata(self, table: PyIcebergTable) -> None:
        """Removes the content of the earlier versions of the metadata, which have the names of deleted fields."""

    @abstractmethod
    def data_location(self, path: str) -> str:
        """Returns the location of a new file, whose path begins with `data/`."""

    @abstractmethod
    def upload(self, files: Mapping[str, Path]) -> None:
        """Stores local files, each at a `data_location`."""

    @abstractmethod
    def deletable(self, *, deletes_replaced: bool) -> Callable[[str], bool] | None:
        """Returns which locations a commit may delete after their snapshots have expired; None if it deletes none."""

    def claim(self) -> None:
        """Runs before a transaction stores its first file."""
        return

    @property
    def schema(self) -> SharedSchema:
        return self.version.schema

    @property
    def gap(self) -> str | None:
        return self.version.gap

    @property
    def loaded(self) -> PyIcebergTable:
        """The table, which must exist."""
        assert self.version.table is not None
        return self.version.table

    def io(self) -> FileIO:
        """Returns the client for the files, with valid credentials."""
        return self.loaded.io

    def errors(
        self, action: str = "read", denied: str = "ask for the right to read it"
    ) -> AbstractContextManager[None]:
        vended = self.loaded.io.properties if self.version.table else {}
        return catalog_errors(f"{action} the table `{self.name}`", self._settings, vended, denied=denied)

    @contextmanager
    def unless_changed(self) -> Iterator[None]:
        """Turns a lasting error into a `ConflictError` if another writer has committed since the last `refresh`.

        That writer may have deleted the manifests of the loaded version. And some catalogs call a commit invalid if
        another one, such as that of a branch, has taken its number.
        """
        loaded_ms = self.loaded.metadata.last_updated_ms
        try:
            yield
        except StorageError as error:
            newest = None if error.retriable else self._load()
            if newest and newest.metadata.last_updated_ms != loaded_ms:
                raise ConflictError from None
            raise

    def refresh(self) -> None:
        self._use(self._load())

    def _use(self, table: PyIcebergTable | None) -> None:
        # Set the table first, because `errors` needs its credentials to hide them.
        self.version = Version(table, IcebergSchema.of(self.name))
        if table:
            with self.errors():
                self.version = read_version(self.name, table)

    def committed_ms(self) -> int | None:
        snapshot = self.loaded.current_snapshot() if self.version.table else None
        return snapshot.timestamp_ms if snapshot else None

    def entries(self) -> list[DataFile]:
        if self.state is None:
            return []
        io = self.io()
        with self.unless_changed(), self.errors():
            return list_files(self.loaded, io, self.schema)

    def commit(self, table: PyIcebergTable, updates: Updates) -> None:
        """Makes one attempt to commit on top of a loaded version, and gives `table` the new metadata."""
        denied = "ask for the right to change the table's snapshots and properties"
        if updates.of_type(update.SetCurrentSchemaUpdate):
            denied += " and its columns, or choose the columns that it has with `columns`"
        # A requirement on the head also protects the snapshots to which someone is rolling the table back.
        self._send(table, updates + unchanged_head(table.metadata), denied)

    def _adopt(self, table: PyIcebergTable, metadata: TableMetadata, location: str) -> None:
        """Takes the result of a commit, and deletes the earlier metadata if the table asks for that."""
        if property_as_bool(metadata.properties, TableProperties.METADATA_DELETE_AFTER_COMMIT_ENABLED, False):
            before = {each.metadata_file for each in table.metadata.metadata_log}
            delete_files(table.io, before - {each.metadata_file for each in metadata.metadata_log}, "metadata")
        table.metadata = metadata
        table.metadata_location = location

    def delete_history(self) -> None:
        before = self.loaded.metadata
        if others := sorted(before.refs.keys() - {"main"}):
            raise MisuseError(
                f"the rows are erased, but the tags or branches {listed(others)} keep earlier versions",
                hint="drop them, and repeat this",
            )
        if earlier := [each.snapshot_id for each in before.snapshots if each.snapshot_id != before.current_snapshot_id]:
            self.commit(self.loaded, snapshot_removal(earlier) + schema_removal(before))
        with self.errors("delete files of"):
            # An interrupted purge has removed snapshots, but not all their files.
            delete_unused_files(self.loaded, [*before.snapshots, *recent_snapshots(self.loaded)], lambda _: True)
            self._forget_metadata(self.loaded)


class IcebergStorage(Storage):
    """Finds a file by its location, which another program may have chosen outside the table."""

    _table: IcebergTable

    def open(self, file: DataFile) -> IO[bytes]:
        with self._table.errors(), suppress(FileNotFoundError):
            return cast("IO[bytes]", self._table.io().new_input(file.path).open())
        raise FileNotFoundError(file.path)

    def local_path(self, file: DataFile) -> Path | None:
        path = Path(file.path.removeprefix("file://"))
        return path if path.is_absolute() else None
