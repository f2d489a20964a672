"""An Iceberg table in a catalog, which decides about conflicts, the locations of files and their expiry."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from pyiceberg import exceptions
from pyiceberg.catalog import Catalog
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.io import FileIO
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import TableProperties, update
from pyiceberg.utils.concurrent import ExecutorFactory

from headwater.errors import MisuseError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg.catalogs import create_table, open_catalog
from headwater.lake._formats.iceberg.columns import new_table
from headwater.lake._formats.iceberg.glue import for_commits
from headwater.lake._formats.iceberg.table import IcebergStorage, IcebergTable
from headwater.lake._formats.iceberg.transaction import FORMAT_VERSION_MAX, IcebergTransaction
from headwater.lake._formats.iceberg.updates import Updates
from headwater.lake._formats.shared import STATE_PROPERTY
from headwater.lake._state.failure import Failure
from headwater.lake._state.state import State
from headwater.lake._stores.store import StorageOptions
from headwater.lake._tables.files import DataFile, Storage
from headwater.lake._tables.table import Transaction

# Credentials from a REST catalog expire, often without a stated time. Older ones are renewed before each file.
CREDENTIALS_SECONDS = 5.0
ERROR_PROPERTY = "headwater.error"


class _CatalogStorage(IcebergStorage):
    """Its paths are locations."""

    def __init__(self, table: IcebergTable) -> None:
        self._table = table

    def own_paths(self) -> set[str]:
        return set()

    def delete(self, paths: Iterable[str], *, keeping: Iterable[DataFile] = ()) -> None:
        with self._table.errors("delete files of"):
            for path in {*paths} - {file.path for file in keeping}:
                self._table.io().delete(path)

    def _possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        io = self._table.io()
        with self._table.errors():
            found = ExecutorFactory.get_or_create().map(lambda file: io.new_input(file.path).exists(), files)
            return [file for file, exists in zip(files, found, strict=True) if not exists]


class IcebergInCatalog(IcebergTable):
    def __init__(self, name: str, catalog: Catalog | str, storage_options: StorageOptions) -> None:
        self.name = name
        self._catalog = open_catalog(catalog, storage_options)
        self._settings = self._catalog.properties
        self._loaded_at = 0.0

    @property
    def storage(self) -> Storage:
        return _CatalogStorage(self)

    def _load(self) -> PyIcebergTable | None:
        self._loaded_at = time.monotonic()
        hint = "ask for the right to read it; some catalogs also deny a table that does not exist, so create it empty"
        with self.errors("load", hint), suppress(exceptions.NoSuchTableError, exceptions.NoSuchNamespaceError):
            return self._catalog.load_table(self.name)
        return None

    def io(self) -> FileIO:
        is_old = isinstance(self._catalog, RestCatalog) and time.monotonic() > self._loaded_at + CREDENTIALS_SECONDS
        if is_old and (newest := self._load()):
            self.loaded.io = newest.io
        return self.loaded.io

    def failure(self) -> Failure | None:
        text = self.loaded.properties.get(ERROR_PROPERTY) if self.version.table else None
        return Failure.from_text(text) if text else None

    def set_failure(self, failure: Failure | None) -> None:
        if self.version.table is None:
            return
        change: Any = update.RemovePropertiesUpdate(removals=[ERROR_PROPERTY])
        if failure:
            change = update.SetPropertiesUpdate(updates={ERROR_PROPERTY: failure.to_text()})
        self._send(self.loaded, Updates((change,)), "ask for the right to change the table's properties")

    def recover(self) -> None:
        """A commit is one request, so there is nothing to complete."""

    def begin(self, state: State, *, deletes_replaced: bool) -> Transaction:
        if self.version.table is None:
            self._create(state, deletes_replaced=deletes_replaced)
        return IcebergTransaction(self, state, deletes_replaced=deletes_replaced)

    def _create(self, state: State, *, deletes_replaced: bool) -> None:
        schema, spec = new_table(state)
        properties = {STATE_PROPERTY: state.to_text(), "format-version": str(FORMAT_VERSION_MAX)}
        if deletes_replaced:
            properties[TableProperties.METADATA_DELETE_AFTER_COMMIT_ENABLED] = "true"
        create_table(self._catalog, self.name, schema=schema, partition_spec=spec, properties=properties)
        self.refresh()
        if self.version.table is None:
            raise MisuseError(
                f"the name `{self.name}` is taken, but the catalog does not return it as an Iceberg table",
                hint="ask for the right to read it, or choose another name",
            )
        if self.state or self.loaded.properties.get(STATE_PROPERTY) != properties[STATE_PROPERTY]:
            # Someone else has created it first.
            raise ConflictError

    def data_location(self, path: str) -> str:
        return self.loaded.location_provider().new_data_location(path.removeprefix("data/"))

    def upload(self, files: Mapping[str, Path]) -> None:
        for location, local in files.items():
            # The name is unique, and looking for it first would need the right to list files.
            with local.open("rb") as source, self.io().new_output(location).create(overwrite=True) as target:
                shutil.copyfileobj(source, target)

    def deletable(self, *, deletes_replaced: bool) -> Callable[[str], bool] | None:
        # The maintenance of the catalog expires the snapshots of other tables.
        return (lambda _: True) if deletes_replaced else None

    def _send(self, table: PyIcebergTable, updates: Updates, denied: str) -> None:
        requirements = (*updates.requirements, update.AssertTableUUID(uuid=table.metadata.table_uuid))
        with self.unless_changed(), self.errors("commit to", denied):
            response = for_commits(self._catalog).commit_table(table, requirements, updates.changes)
            self._adopt(table, response.metadata, response.metadata_location)

    def _forget_metadata(self, table: PyIcebergTable) -> None:
        # A version only lists the last ones before it, so the oldest of these leads to the others.
        io = self.io()
        paths: list[str] = []
        metadata = table.metadata
        with suppress(FileNotFoundError):
            while earlier := [each.metadata_file for each in metadata.metadata_log]:
                paths = earlier + paths
                metadata = FromInputFile.table_metadata(io.new_input(earlier[0]))
        # The oldest one goes first, so that another attempt still finds the rest.
        for path in paths:
            with suppress(FileNotFoundError):
                io.delete(path)
