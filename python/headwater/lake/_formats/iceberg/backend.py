"""Where an Iceberg table keeps its metadata, and what decides between two commits: a catalog, or a directory."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, cast

from pyiceberg.io import FileIO
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import update
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.utils.concurrent import ExecutorFactory

from headwater.errors import StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg.catalogs import catalog_errors
from headwater.lake._formats.iceberg.files import local_path
from headwater.lake._formats.iceberg.updates import Updates, unchanged_head
from headwater.lake._state.failure import Failure
from headwater.lake._state.state import State
from headwater.lake._tables.files import DataFile, Storage


class Backend(ABC):
    """Holds no version of the table. Each method takes the one that it works on, and never changes it."""

    name: str
    # See `Table.scratch`.
    scratch: Path | None = None
    # Settings and credentials, whose secrets no error may show.
    _secrets: Sequence[Mapping[str, Any]] = ()

    @abstractmethod
    def load(self) -> PyIcebergTable | None:
        """Returns the newest version; None if the table does not exist."""

    @abstractmethod
    def create(self, state: State) -> PyIcebergTable:
        """Returns the empty table on which the first commit builds, unless another writer has created one first."""

    @abstractmethod
    def io(self) -> FileIO:
        """Returns the client for the files, with valid credentials."""

    @abstractmethod
    def storage(self, table: PyIcebergTable | None) -> Storage: ...

    @abstractmethod
    def failure(self, table: PyIcebergTable | None) -> Failure | None: ...

    @abstractmethod
    def set_failure(self, table: PyIcebergTable | None, failure: Failure | None) -> None: ...

    @abstractmethod
    def data_location(self, table: PyIcebergTable, path: str) -> str:
        """Returns the location for a new data file whose relative path begins with `data/`."""

    @abstractmethod
    def upload(self, files: Mapping[str, Path]) -> None:
        """Stores local files, each at a `data_location`."""

    @abstractmethod
    def deletable(self, table: PyIcebergTable, state: State) -> Callable[[str], bool] | None:
        """Returns a test for the data files that may be deleted with their snapshots; None to delete nothing."""

    @abstractmethod
    def own_data_files(self, table: PyIcebergTable) -> set[str]:
        """Returns the files besides manifests that exporters have written, listed or not, as `storage` names them."""

    @abstractmethod
    def purge_metadata(self, table: PyIcebergTable) -> None:
        """Removes the content of the earlier metadata files, which have the names of deleted fields."""

    @abstractmethod
    def _send(self, base: PyIcebergTable, updates: Updates, denied: str) -> PyIcebergTable:
        """Applies updates atomically, and returns the new version. `denied` is the hint if a right is missing."""

    def claim(self) -> None:
        """Reserves the location, before a transaction stores its first file."""
        return

    def recover(self) -> None:
        """See `Table.recover`."""
        return

    def commit(self, base: PyIcebergTable, updates: Updates) -> PyIcebergTable:
        """Returns the version after the updates. Raises `ConflictError` if `base` is no longer the newest snapshot."""
        denied = "ask for the right to change the table's snapshots and properties"
        if updates.of_type(update.SetCurrentSchemaUpdate):
            denied += " and its columns, or choose the columns that it has with `columns`"
        # A requirement on the head also protects the snapshots to which someone is rolling the table back.
        return self._send(base, updates + unchanged_head(base.metadata), denied)

    def with_credentials(self, table: PyIcebergTable, metadata: TableMetadata | None = None) -> PyIcebergTable:
        """Returns a copy of a version that has valid credentials, and optionally other metadata."""
        metadata = metadata or table.metadata
        return PyIcebergTable(table.name(), metadata, table.metadata_location, self.io(), table.catalog, table.config)

    def errors(
        self, action: str = "read", denied: str = "ask for the right to read it"
    ) -> AbstractContextManager[None]:
        return catalog_errors(f"{action} the table `{self.name}`", *self._secrets, denied=denied)

    @contextmanager
    def conflict_if_outdated(self, table: PyIcebergTable) -> Iterator[None]:
        """Turns a permanent error into a `ConflictError` if another writer has committed after this version.

        That writer may have deleted its manifests. And some catalogs call a commit invalid if another one, such as
        that of a branch, has taken its number.
        """
        try:
            yield
        except StorageError as error:
            newest = None if error.retriable else self.load()
            if newest and newest.metadata.last_updated_ms != table.metadata.last_updated_ms:
                raise ConflictError from None
            raise


class IcebergStorage(Storage):
    """Finds a file by its absolute location, which another program may have chosen outside the table."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def open(self, file: DataFile) -> IO[bytes]:
        with self._backend.errors(), suppress(FileNotFoundError):
            return cast("IO[bytes]", self._backend.io().new_input(file.path).open())
        raise FileNotFoundError(file.path)

    def local_path(self, file: DataFile) -> Path | None:
        return local_path(file.path)

    def delete(self, paths: Iterable[str], *, keeping: Iterable[DataFile] = ()) -> None:
        with self._backend.errors("delete files of"):
            for path in {*paths} - {file.path for file in keeping}:
                # A purge also deletes the uploads of the commit that it has made fail.
                with suppress(FileNotFoundError):
                    self._backend.io().delete(path)

    def possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        io = self._backend.io()
        with self._backend.errors():
            found = ExecutorFactory.get_or_create().map(lambda file: io.new_input(file.path).exists(), files)
            return [file for file, exists in zip(files, found, strict=True) if not exists]
