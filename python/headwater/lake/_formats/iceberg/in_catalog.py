"""An Iceberg table in a catalog, which decides about conflicts, the locations of files and their expiry."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from pyiceberg import catalog as catalogs
from pyiceberg import exceptions
from pyiceberg.catalog import Catalog
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.io import FileIO
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import TableProperties, update
from pyiceberg.utils.properties import property_as_bool

from headwater.errors import MisuseError
from headwater.lake._formats.iceberg.backend import Backend, IcebergStorage
from headwater.lake._formats.iceberg.catalogs import create_table, open_catalog
from headwater.lake._formats.iceberg.columns import new_table
from headwater.lake._formats.iceberg.glue import for_commits
from headwater.lake._formats.iceberg.own_files import own_data_files, unlisted_metadata_files
from headwater.lake._formats.iceberg.snapshots import delete_files
from headwater.lake._formats.iceberg.transaction import FORMAT_VERSION_MAX
from headwater.lake._formats.iceberg.updates import Updates
from headwater.lake._formats.shared import STATE_PROPERTY
from headwater.lake._state.failure import Failure
from headwater.lake._state.state import State
from headwater.lake._stores.store import StorageOptions
from headwater.lake._tables.files import Storage

# Credentials from a REST catalog expire, often without a stated time. Older ones are renewed before each file.
CREDENTIALS_SECONDS = 5.0
ERROR_PROPERTY = "headwater.error"


class CatalogBackend(Backend):
    # The client of the version that was last loaded.
    _io: FileIO

    def __init__(self, name: str, catalog: Catalog | str, storage_options: StorageOptions) -> None:
        self.name = name
        self._catalog = open_catalog(catalog, storage_options)
        self._secrets = [self._catalog.properties]
        self._loaded_at = 0.0

    def load(self) -> PyIcebergTable | None:
        self._loaded_at = time.monotonic()
        hint = "ask for the right to read it; some catalogs also deny a table that does not exist, so create it empty"
        with self.errors("load", hint), suppress(exceptions.NoSuchTableError, exceptions.NoSuchNamespaceError):
            table = self._catalog.load_table(self.name)
            self._io = table.io
            self._secrets = [self._catalog.properties, table.io.properties]
            return table
        return None

    def create(self, state: State) -> PyIcebergTable:
        schema, spec = new_table(state)
        properties = {STATE_PROPERTY: state.to_text(), "format-version": str(FORMAT_VERSION_MAX)}
        if state.is_current_state:
            properties[TableProperties.METADATA_DELETE_AFTER_COMMIT_ENABLED] = "true"
        create_table(self._catalog, self.name, schema=schema, partition_spec=spec, properties=properties)
        if table := self.load():
            return table
        raise MisuseError(
            f"the name `{self.name}` is taken, but the catalog does not return it as an Iceberg table",
            hint="ask for the right to read it, or choose another name",
        )

    def io(self) -> FileIO:
        if isinstance(self._catalog, RestCatalog) and time.monotonic() > self._loaded_at + CREDENTIALS_SECONDS:
            self.load()
        return self._io

    def storage(self, table: PyIcebergTable | None) -> Storage:
        return IcebergStorage(self)

    def failure(self, table: PyIcebergTable | None) -> Failure | None:
        text = table.properties.get(ERROR_PROPERTY) if table else None
        return Failure.from_text(text) if text else None

    def set_failure(self, table: PyIcebergTable | None, failure: Failure | None) -> None:
        if table is None:
            return
        change: Any = update.RemovePropertiesUpdate(removals=[ERROR_PROPERTY])
        if failure:
            change = update.SetPropertiesUpdate(updates={ERROR_PROPERTY: failure.to_text()})
        self._send(table, Updates((change,)), "ask for the right to change the table's properties")

    def data_location(self, table: PyIcebergTable, path: str) -> str:
        return table.location_provider().new_data_location(path.removeprefix("data/"))

    def upload(self, files: Mapping[str, Path]) -> None:
        for location, local in files.items():
            # The name is unique, and looking for it first would need the right to list files.
            with local.open("rb") as source, self.io().new_output(location).create(overwrite=True) as target:
                shutil.copyfileobj(source, target)

    def deletable(self, table: PyIcebergTable, state: State) -> Callable[[str], bool] | None:
        # Otherwise, expiry is left to the maintenance of the catalog.
        return (lambda _: True) if state.is_current_state else None

    def _send(self, base: PyIcebergTable, updates: Updates, denied: str) -> PyIcebergTable:
        requirements = (*updates.requirements, update.AssertTableUUID(uuid=base.metadata.table_uuid))
        with self.conflict_if_outdated(base), self.errors("commit to", denied):
            response = for_commits(self._catalog).commit_table(base, requirements, updates.changes)
            metadata = response.metadata
            if property_as_bool(metadata.properties, TableProperties.METADATA_DELETE_AFTER_COMMIT_ENABLED, False):
                before = {each.metadata_file for each in base.metadata.metadata_log}
                dropped = before - {each.metadata_file for each in metadata.metadata_log}
                catalogs.delete_files(base.io, dropped, "metadata")
        return PyIcebergTable(base.name(), metadata, response.metadata_location, base.io, base.catalog, base.config)

    def own_data_files(self, table: PyIcebergTable) -> set[str]:
        return own_data_files(table) | unlisted_metadata_files(table)

    def purge_metadata(self, table: PyIcebergTable) -> None:
        # A version only lists the last ones before it, so the oldest of these leads to the others.
        table = self.with_credentials(table)
        paths: list[str] = []
        metadata = table.metadata
        with suppress(FileNotFoundError):
            while earlier := [each.metadata_file for each in metadata.metadata_log]:
                paths = earlier + paths
                metadata = FromInputFile.table_metadata(table.io.new_input(earlier[0]))
        # The oldest one goes first, so that another attempt still finds the rest.
        delete_files(table, paths)
