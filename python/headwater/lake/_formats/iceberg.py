"""An Iceberg table, in a catalog or in its own directory.

The state is a table property, because snapshots expire. Each snapshot also has its offsets, so an export continues
correctly after a rollback. A commit requires that the current snapshot is still the one that was loaded.

A new table in a catalog is created empty. It has the state, but no position, which the first commit adds. So the next
export knows that it may replace these columns, and that no record has been exported.

Streams read `append` snapshots and skip `replace` snapshots. So a commit with both rewritten files and new rows has two
snapshots, and the first one still has the old offsets. If a column gets another type, that is an `overwrite` snapshot,
which stops streams: the column has a new id, so they would read null.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import IO, Any, cast

import pyarrow as pa
from pyiceberg import exceptions, manifest, partitioning, transforms
from pyiceberg.catalog import Catalog
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.io import FileIO
from pyiceberg.schema import assign_fresh_schema_ids
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import update
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Operation
from pyiceberg.utils.concurrent import ExecutorFactory

from headwater._headwater import TableColumns
from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.iceberg_catalogs import catalog_errors, create_table, open_catalog
from headwater.lake._formats.iceberg_columns import (
    change_columns,
    column_errors,
    partition_fields,
    specs_without_source,
    with_ids,
)
from headwater.lake._formats.iceberg_directory import DirectoryCatalog
from headwater.lake._formats.iceberg_snapshots import (
    POSITION_PROPERTY,
    Removal,
    count_rows,
    delete_unused_files,
    descends_from,
    expired_snapshots,
    history,
    manifest_entry,
)
from headwater.lake._formats.layout import (
    HAS_DELETES,
    SharedTable,
    with_distinct_paths,
)
from headwater.lake._formats.partitioner import SharedPartitioner
from headwater.lake._messages import listed, warn
from headwater.lake._state.document import Document, to_text
from headwater.lake._state.state import Position, State
from headwater.lake._stores.file_names import is_own_data_path, new_data_path
from headwater.lake._stores.store import StorageOptions, Store
from headwater.lake._tables.arrow import table_schema
from headwater.lake._tables.table import (
    KEPT_SECONDS,
    STATE_PROPERTY,
    DataFile,
    NewFile,
    Transaction,
    replaced_files,
)

# The newest format that pyiceberg writes.
FORMAT_VERSION_MAX = 2
# Credentials from a REST catalog expire, often without a stated time. Older ones are renewed before each file.
CREDENTIALS_SECONDS = 5.0
# Iceberg numbers the fields of a partitioning from here.
FIRST_PARTITION_ID = 1000
ERROR_PROPERTY = "headwater.error"


class IcebergTable(SharedTable):
    format = "iceberg"

    def __init__(self, name: str, catalog: Store | Catalog | str, storage_options: StorageOptions = None) -> None:
        super().__init__()
        self.name = name
        self._table: PyIcebergTable | None = None
        self._loaded_at = 0.0
        # How often a column has got a new id for another type.
        self.retypings = 0
        self.listed_files: dict[str, manifest.DataFile] = {}
        self.catalog: Catalog
        if isinstance(catalog, Store):
            self.scratch = catalog.scratch
            self.catalog = DirectoryCatalog(catalog, storage_options)
        else:
            self.catalog = open_catalog(catalog, storage_options)

    def errors(
        self, action: str = "read", denied: str = "ask for the right to read it"
    ) -> AbstractContextManager[None]:
        vended = self._table.io.properties if self._table else {}
        return catalog_errors(f"{action} the table `{self.name}`", self.catalog.properties, vended, denied=denied)

    @contextmanager
    def unless_changed(self) -> Iterator[None]:
        """Turns a lasting error into a `ConflictError` if another writer has committed since the last `refresh`.

        That writer may have deleted the manifests of the loaded version. And some catalogs call a commit invalid if
        another one, such as that of a branch, has taken its number.
        """
        assert self._table is not None
        loaded_ms = self._table.metadata.last_updated_ms
        try:
            yield
        except StorageError as error:
            newest = None if error.retriable else self.load()
            if newest and newest.metadata.last_updated_ms != loaded_ms:
                raise ConflictError from None
            raise

    def load(self) -> PyIcebergTable | None:
        catalog = self.catalog
        self._loaded_at = time.monotonic()
        hint = "ask for the right to read it; some catalogs also deny a table that does not exist, so create it empty"
        with self.errors("load", hint), suppress(exceptions.NoSuchTableError, exceptions.NoSuchNamespaceError):
            return catalog.load() if isinstance(catalog, DirectoryCatalog) else catalog.load_table(self.name)
        return None

    def io(self) -> FileIO:
        assert self._table is not None
        is_old = isinstance(self.catalog, RestCatalog) and time.monotonic() > self._loaded_at + CREDENTIALS_SECONDS
        if is_old and (newest := self.load()):
            self._table.io = newest.io
        return self._table.io

    def refresh(self) -> None:
        self._use(self.load())

    def _use(self, table: PyIcebergTable | None) -> None:
        self._table = table
        self.gap = None
        self.retypings = 0
        if table is None:
            self._set_definition(pa.schema([]), (), None, is_planned=False)
            return
        with self.errors():
            state, is_planned = self._read_state(table)
            fields = partition_fields(table.spec(), table.schema())
            self._set_definition(table.schema().as_arrow(), fields, state, is_planned=is_planned)

    def _read_state(self, table: PyIcebergTable) -> tuple[State | None, bool]:
        """Returns the stored state, and whether its first commit is still to come."""
        snapshots = history(table.metadata, table.current_snapshot())
        positions = (snapshot.summary[POSITION_PROPERTY] for snapshot in snapshots if snapshot.summary)
        in_history = next(filter(None, positions), None)
        properties = table.properties
        if not (in_history or POSITION_PROPERTY in properties or count_rows(table)):
            planned = State.from_text(properties[STATE_PROPERTY]) if STATE_PROPERTY in properties else None
            return planned, True
        properties = self._own_properties(table)
        state = State.from_text(properties[STATE_PROPERTY])
        last = Document.parse(properties[POSITION_PROPERTY], "position")
        current = Document.parse(in_history, "position") if in_history else last
        self.retypings = last.value("retypings", int)
        # A rollback keeps the newest columns, and the old files have no values for one whose type has changed.
        if current.value("retypings", int) != self.retypings:
            raise self.unsupported("it was rolled back to a snapshot in which a column had another type")
        if not (in_history or descends_from(table, last.value("snapshot_id", int))):
            self.check_rows(count_rows(table), current.value("rows", int))
        return replace(state, position=Position.from_json(current)), False

    def _own_properties(self, table: PyIcebergTable) -> dict[str, str]:
        """Returns the newest properties that include ours. Tools that manage tables remove those they do not know."""
        older = (table.io.new_input(each.metadata_file) for each in reversed(table.metadata.metadata_log))
        properties = table.properties
        with suppress(StopIteration, FileNotFoundError):
            while not {STATE_PROPERTY, POSITION_PROPERTY} <= properties.keys():
                properties = FromInputFile.table_metadata(next(older)).properties
            return properties
        raise self.foreign_rows_error()

    def recover(self) -> None:
        if isinstance(self.catalog, DirectoryCatalog):
            self.catalog.update_hint()

    def committed_ms(self) -> int | None:
        snapshot = self._table.current_snapshot() if self._table else None
        return snapshot.timestamp_ms if snapshot else None

    def error_text(self) -> str | None:
        if isinstance(self.catalog, DirectoryCatalog):
            return self.catalog.store.error()
        return self._table.properties.get(ERROR_PROPERTY) if self._table else None

    def set_error_text(self, text: str | None) -> None:
        if isinstance(self.catalog, DirectoryCatalog):
            self.catalog.store.set_error(text)
        elif self._table:
            with self.errors("commit to"), self._table.transaction() as transaction:
                if text:
                    transaction.set_properties({ERROR_PROPERTY: text})
                else:
                    transaction.remove_properties(ERROR_PROPERTY)

    def entries(self) -> list[DataFile]:
        table = self._table
        snapshot = table.current_snapshot() if self.state and table else None
        if not (self.state and table and snapshot):
            return []
        io = self.io()
        with self.unless_changed(), self.errors():
            found = []
            for each_manifest in snapshot.manifests(io):
                found += [entry.data_file for entry in each_manifest.fetch_manifest_entry(io)]
            self.listed_files = {
                file.file_path: file for file in found if file.content == manifest.DataFileContent.DATA
            }
            if any(file.content == manifest.DataFileContent.EQUALITY_DELETES for file in found):
                # pyiceberg cannot tell to which files they apply.
                with_deletes = list(self.listed_files)
            else:
                tasks = table.scan().plan_files() if len(found) > len(self.listed_files) else ()
                with_deletes = [task.file.file_path for task in tasks if task.delete_files]
        self._unreadable = dict.fromkeys(with_deletes, HAS_DELETES)
        fields = {id: partition_fields(spec, table.schema()) for id, spec in table.specs().items()}
        folders = {id: self.folder_finder(self.state, each) for id, each in fields.items()}
        files = []
        for path, file in self.listed_files.items():
            if file.file_format != manifest.FileFormat.PARQUET:
                self._unreadable[path] = "it is not in the format Parquet"
            values = tuple(file.partition[at] for at in range(len(file.partition)))
            # A file of an earlier partitioning must not be merged with a current one that has the same values.
            partition = values if file.spec_id == table.metadata.default_spec_id else (*values, f"spec {file.spec_id}")
            files.append(
                DataFile(path, folders[file.spec_id](values), file.record_count, file.file_size_in_bytes, partition)
            )
        return files

    def open(self, file: DataFile) -> IO[bytes]:
        with self.errors(), suppress(FileNotFoundError):
            return cast("IO[bytes]", self.io().new_input(file.path).open())
        raise FileNotFoundError(file.path)

    def local_path(self, file: DataFile) -> Path | None:
        path = Path(file.path.removeprefix("file://"))
        return path if path.is_absolute() else None

    def why_not_replaceable(self, file: DataFile) -> str | None:
        assert self._table is not None
        if self.listed_files[file.path].spec_id in specs_without_source(self._table):
            return "it is partitioned by a column that was dropped, so another program must rewrite it first"
        return super().why_not_replaceable(file)

    def is_own(self, path: str) -> bool:
        """Returns whether an export has written this data file to a directory."""
        assert self._table is not None
        return is_own_data_path(str(self._table.metadata.table_uuid), path.removeprefix(f"{self.name}/"))

    def stored_files(self) -> tuple[Store, list[str]] | None:
        # A tag or a second branch asks to keep the files of its snapshot.
        if not (self._table and isinstance(self.catalog, DirectoryCatalog)) or len(self._table.metadata.refs) > 1:
            return None
        store = self.catalog.store
        return store, list(filter(self.is_own, store.paths()))

    def path_in_store(self, file: DataFile) -> str:
        return file.path.removeprefix(f"{self.name}/")

    def delete_history(self) -> None:
        assert self._table is not None
        assert self.state is not None
        before = self._table.metadata
        if others := sorted(before.refs.keys() - {"main"}):
            raise MisuseError(
                f"the rows are erased, but the tags or branches {listed(others)} keep earlier versions",
                hint="drop them, and repeat this",
            )
        if earlier := [each.snapshot_id for each in before.snapshots if each.snapshot_id != before.current_snapshot_id]:
            _IcebergTransaction(self, self._table, self.state, deletes_replaced=False).remove_snapshots(earlier)
            with self.errors("delete files of"):
                delete_unused_files(self._table, before, lambda _: True)

    def _possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        if isinstance(self.catalog, DirectoryCatalog):
            paths = self.catalog.store.paths()
            return [file for file in files if self.path_in_store(file) not in paths]
        io = self.io()
        with self.errors():
            found = ExecutorFactory.get_or_create().map(lambda file: io.new_input(file.path).exists(), files)
            return [file for file, exists in zip(files, found, strict=True) if not exists]

    def begin(self, state: State, *, deletes_replaced: bool) -> Transaction:
        table = self._table or self._create(state, deletes_replaced=deletes_replaced)
        if table.format_version > FORMAT_VERSION_MAX:
            raise self.unsupported(f"pyiceberg cannot write version {table.format_version} of the format")
        if unknown := [each for each in table.spec().fields if isinstance(each.transform, transforms.UnknownTransform)]:
            raise self.unsupported(f"pyiceberg cannot compute its partition field `{unknown[0].name}`")
        # This is the default of Iceberg's other libraries. It is not stored.
        properties = {"commit.manifest-merge.enabled": "true"} | table.properties
        orphaned_specs = specs_without_source(table)
        snapshot = table.current_snapshot()
        if orphaned_specs and snapshot:
            with self.errors():
                if any(each.partition_spec_id in orphaned_specs for each in snapshot.manifests(self.io())):
                    properties["commit.manifest-merge.enabled"] = "false"
        table.metadata = table.metadata.model_copy(update={"properties": properties})
        return _IcebergTransaction(self, table, state, deletes_replaced=deletes_replaced)

    def _create(self, state: State, *, deletes_replaced: bool) -> PyIcebergTable:
        with column_errors():
            schema = assign_fresh_schema_ids(Catalog._convert_schema_if_needed(table_schema(state)))
        identity: Any = transforms.IdentityTransform()
        fields = [
            partitioning.PartitionField(schema.find_field(name).field_id, id, identity, name)
            for id, name in enumerate(state.folder_columns, FIRST_PARTITION_ID)
        ]
        spec = partitioning.PartitionSpec(*fields)
        properties = {STATE_PROPERTY: state.to_text()}
        if isinstance(self.catalog, DirectoryCatalog):
            self._use(self.catalog.stage(schema=schema, partition_spec=spec, properties=properties))
        else:
            properties["format-version"] = str(FORMAT_VERSION_MAX)
            if deletes_replaced:
                properties["write.metadata.delete-after-commit.enabled"] = "true"
            create_table(self.catalog, self.name, schema=schema, partition_spec=spec, properties=properties)
            self.refresh()
        if self._table is None:
            raise MisuseError(
                f"the name `{self.name}` is taken, but the catalog does not return it as an Iceberg table",
                hint="ask for the right to read it, or choose another name",
            )
        if self.state or self._table.properties.get(STATE_PROPERTY) != properties[STATE_PROPERTY]:
            # Someone else has created it first.
            raise ConflictError
        return self._table

    def adapted(self, state: State) -> State:
        # Iceberg finds fields by their paths with dots.
        return with_distinct_paths(super().adapted(state), self.stored_columns)


class _IcebergTransaction(Transaction):
    """Collects changes of the columns and new snapshots in a transaction of pyiceberg, and commits it once."""

    def __init__(self, table: IcebergTable, loaded: PyIcebergTable, state: State, *, deletes_replaced: bool) -> None:
        self._table = table
        self._catalog = table.catalog
        self._loaded = loaded
        self._transaction = loaded.transaction()
        self._deletes_replaced = deletes_replaced
        # The number of rows after the last snapshot.
        self._rows = 0
        self._uploads: set[str] = set()
        self._layout = table.layout(state)

        # A retyped column gets a new id. Readers then fail if an earlier partitioning has the old one as its source.
        earlier = [partition_fields(spec, loaded.schema()) for spec in loaded.specs().values()]
        table.check_not_retyped(self._layout, [each.source for each in chain.from_iterable(earlier) if each.source])
        with column_errors():
            change_columns(self._transaction, loaded.metadata, self._layout)
            if self._layout.new_partitioning:
                with self._transaction.update_spec() as spec:
                    for name in self._layout.new_partitioning:
                        spec.add_identity(name)
            metadata = self._transaction.table_metadata
        self.partitioner = SharedPartitioner(table, state, partition_fields(metadata.spec(), metadata.schema()))
        # From a struct instead of a list, pyarrow 18 would drop the ids inside maps.
        fields = list(with_ids(pa.struct(self._layout.columns), metadata.schema().as_struct()))
        self.columns = TableColumns(pa.schema(fields))
        self.file_columns = self.columns

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        rewritten = [file for file in files if file.replaces]
        added = [file for file in files if not file.replaces]
        has_moved = self._table.state is None or self._table.state.position != state.position
        with self._committing(state):
            if rewritten:
                assert self._table.state is not None
                operation = Operation.OVERWRITE if self._layout.retyped else Operation.REPLACE
                self._snapshot(
                    operation, self._table.state, [file for file in rewritten if file.rows], replaced_files(files)
                )
            if added or not rewritten or has_moved:
                self._snapshot(Operation.OVERWRITE if removed else Operation.APPEND, state, added, removed)

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        with self._committing(state):
            self._snapshot(Operation.DELETE, state, [], files)

    def discard(self) -> None:
        table = self._table
        table.refresh()
        with table.errors("delete files of"):
            for path in self._uploads - {file.path for file in table.entries()}:
                self._loaded.io.delete(path)

    @contextmanager
    def _committing(self, state: State) -> Iterator[None]:
        table = self._loaded
        transaction = self._transaction
        if isinstance(self._catalog, DirectoryCatalog):
            self._catalog.store.claim(self._table.format)
        # This renews the credentials if they are old.
        self._table.io()
        denied = "ask for the right to write to its location"
        with self._table.unless_changed(), self._table.errors("write the files of", denied):
            self._rows = count_rows(table)
            yield
            transaction.set_properties({STATE_PROPERTY: state.to_text()})
        before = table.metadata
        self._apply(transaction._updates, transaction._requirements)
        # A catalog leaves the expiry of other tables to its own maintenance, which a directory lacks.
        cleans_up = self._deletes_replaced or isinstance(self._catalog, DirectoryCatalog)
        if cleans_up and table.properties.get("gc.enabled", "true").lower() != "false":
            self._clean_up(before)

    def _apply(self, updates: tuple[Any, ...], requirements: tuple[Any, ...] = ()) -> None:
        """Makes one attempt to commit.

        pyiceberg's transaction would repeat a rejected commit on top of the other one, and so add the same records
        twice. It would also delete the manifests, although a library that repeats a request is rejected by its own
        first attempt.
        """
        table = self._loaded
        hint = "ask for the right to change the table's snapshots and properties"
        if any(isinstance(each, update.SetCurrentSchemaUpdate) for each in updates):
            hint += " and its columns, or choose the columns that it has with `columns`"
        # A directory reports each conflict itself, and may fail after its commit has succeeded.
        explained = nullcontext() if isinstance(self._catalog, DirectoryCatalog) else self._table.unless_changed()
        with explained, self._table.errors("commit to", hint):
            table._do_commit(updates, (*requirements, update.AssertTableUUID(uuid=table.metadata.table_uuid)))

    def remove_snapshots(self, ids: list[int]) -> None:
        # Require an unchanged head, because someone could be rolling the table back to one of them.
        head = {"ref": "main", "snapshot-id": self._loaded.metadata.current_snapshot_id}
        removal = update.RemoveSnapshotsUpdate.model_validate({"snapshot-ids": ids})
        self._apply((removal,), (update.AssertRefSnapshotId.model_validate(head),))

    def _clean_up(self, before: TableMetadata) -> None:
        """Removes old snapshots and their files, if the export may. The commit is complete without this."""
        table = self._loaded
        try:
            if self._deletes_replaced and (expired := expired_snapshots(table.metadata, KEPT_SECONDS)):
                self.remove_snapshots(expired)
            with self._table.errors("delete files of"):
                delete_unused_files(table, before, lambda path: self._deletes_replaced or self._table.is_own(path))
        except StorageError as error:
            if not error.retriable:
                hint = (
                    "expire its snapshots with another program; the table property `gc.enabled=false` ends this warning"
                )
                warn(f"replaced files stay in the table's location: {error.message}", hint=hint)

    def _snapshot(
        self, operation: Operation, state: State, added: Sequence[NewFile], removed: Sequence[DataFile]
    ) -> None:
        """Adds a snapshot to the transaction. Its rows end at the offsets of `state`."""
        transaction = self._transaction
        metadata = self._transaction.table_metadata
        entries = [self._uploaded(file, state, metadata) for file in added]
        self._uploads.update(entry.file_path for entry in entries)
        self._rows += sum(file.rows for file in added) - sum(file.rows for file in removed)
        has_new_ids = bool(self._layout.retyped and self._table.state and self._table.state.reading.has_had_rows)
        retypings = self._table.retypings + 1 if has_new_ids else self._table.retypings
        position = state.position.to_json() | {"retypings": retypings, "rows": self._rows}
        properties = {POSITION_PROPERTY: to_text(position)}
        # This renews the credentials, which may have become old during the uploads.
        self._table.io()
        writer: Any
        if removed:
            writer = Removal(operation, transaction, properties)
        else:
            writer = transaction.update_snapshot(properties).merge_append()
        with writer as snapshot:
            for old in removed:
                snapshot.delete_data_file(self._table.listed_files[old.path])
            for entry in entries:
                snapshot.append_data_file(entry)
        transaction.set_properties({POSITION_PROPERTY: to_text(position | {"snapshot_id": snapshot.snapshot_id})})

    def _uploaded(self, file: NewFile, state: State, metadata: TableMetadata) -> manifest.DataFile:
        """Stores a file, and returns its entry."""
        path = new_data_path(str(metadata.table_uuid), f"data/{state.folder_path(file.folder)}")
        if isinstance(self._catalog, DirectoryCatalog):
            entry = manifest_entry(file, f"{metadata.location}/{path}", self._layout.columns, metadata)
            self._catalog.store.upload(file.local, path)
            return entry
        location = self._loaded.location_provider().new_data_location(path.removeprefix("data/"))
        # The name is unique, and looking for it first would need the right to list files.
        with file.local.open("rb") as source, self._table.io().new_output(location).create(overwrite=True) as target:
            shutil.copyfileobj(source, target)
        return manifest_entry(file, location, self._layout.columns, metadata)
