"""What the Iceberg tables in a catalog and in their own directory have in common.

The state is a table property, because snapshots expire. Each snapshot also has its offsets, so an export continues
correctly after a rollback. A commit requires that the current snapshot is still the one that was loaded.

A new table in a catalog is created empty. It has the state, but no position, which the first commit adds. So the next
export knows that it may replace these columns, and that no record has been exported.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import IO, Any, cast

from pyiceberg import manifest, partitioning, transforms
from pyiceberg.catalog import delete_files
from pyiceberg.io import FileIO
from pyiceberg.schema import Schema, assign_fresh_schema_ids
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import TableProperties, update
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.utils.properties import property_as_bool

from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.errors import HAS_DELETES, foreign_rows_error, gap_from_rows, unsupported_error
from headwater.lake._formats.iceberg.catalogs import catalog_errors
from headwater.lake._formats.iceberg.columns import (
    column_errors,
    partition_fields,
    specs_without_source,
    without_ids,
)
from headwater.lake._formats.iceberg.snapshots import (
    POSITION_PROPERTY,
    count_rows,
    delete_unused_files,
    descends_from,
    history,
    recent_snapshots,
)
from headwater.lake._formats.iceberg.updates import Updates, schema_removal, snapshot_removal, unchanged_head
from headwater.lake._formats.shared.schema import SharedSchema, with_distinct_paths
from headwater.lake._formats.shared.table import SharedTable
from headwater.lake._messages import listed
from headwater.lake._state.document import Document
from headwater.lake._state.state import Position, State
from headwater.lake._tables.arrow import table_schema
from headwater.lake._tables.table import (
    STATE_PROPERTY,
    DataFile,
)

# Iceberg numbers the fields of a partitioning from here.
FIRST_PARTITION_ID = 1000


class _IcebergSchema(SharedSchema):
    def adapted(self, state: State) -> State:
        # Iceberg finds fields by their paths with dots.
        return with_distinct_paths(super().adapted(state), self.columns)


class IcebergTable(SharedTable):
    """`settings` are those of its catalog. Errors do not show their secrets."""

    format = "iceberg"

    def __init__(self, name: str, settings: Mapping[str, Any]) -> None:
        super().__init__(name)
        self.loaded: PyIcebergTable | None = None
        # How often a column has got a new id for another type.
        self.retypings = 0
        self._settings = settings

    @abstractmethod
    def _load(self) -> PyIcebergTable | None:
        """Returns the newest version, without using it."""

    @abstractmethod
    def _send(self, table: PyIcebergTable, updates: Updates, denied: str) -> None:
        """Does the work of `commit`. `denied` is the hint if a right is missing."""

    @abstractmethod
    def _forget_metadata(self, table: PyIcebergTable) -> None:
        """Ends the earlier versions of the metadata, which have the names of deleted fields."""

    @abstractmethod
    def data_location(self, path: str) -> str:
        """Returns the location of a new file, whose path begins with `data/`."""

    @abstractmethod
    def upload(self, local: Path, location: str) -> None:
        """Stores a file at a `data_location`, which `storage` can also delete."""

    @abstractmethod
    def deletable(self, *, deletes_replaced: bool) -> Callable[[str], bool] | None:
        """Tells from its location whether a commit may delete a file of expired snapshots; None if it deletes none."""

    def claim(self) -> None:
        """Runs before a transaction stores its first file."""
        return

    def io(self) -> FileIO:
        assert self.loaded is not None
        return self.loaded.io

    def errors(
        self, action: str = "read", denied: str = "ask for the right to read it"
    ) -> AbstractContextManager[None]:
        vended = self.loaded.io.properties if self.loaded else {}
        return catalog_errors(f"{action} the table `{self.name}`", self._settings, vended, denied=denied)

    @contextmanager
    def unless_changed(self) -> Iterator[None]:
        """Turns a lasting error into a `ConflictError` if another writer has committed since the last `refresh`.

        That writer may have deleted the manifests of the loaded version. And some catalogs call a commit invalid if
        another one, such as that of a branch, has taken its number.
        """
        assert self.loaded is not None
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
        self.loaded = table
        self.gap = None
        self.retypings = 0
        if table is None:
            self._set_schema(_IcebergSchema.of(self.name))
            return
        with self.errors():
            state, is_planned = self._read_state(table)
            columns = table.schema()
            fields = partition_fields(table.spec(), columns)
            self._set_schema(_IcebergSchema.of(self.name, columns.as_arrow(), fields, state, is_planned=is_planned))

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
            raise unsupported_error(self.name, "it was rolled back to a snapshot in which a column had another type")
        if not (in_history or descends_from(table, last.value("snapshot_id", int))):
            self.gap = gap_from_rows(self.name, count_rows(table), current.value("rows", int))
        return replace(state, position=Position.from_json(current)), False

    def _own_properties(self, table: PyIcebergTable) -> dict[str, str]:
        """Returns the newest properties that include ours. Tools that manage tables remove those they do not know."""
        older = (table.io.new_input(each.metadata_file) for each in reversed(table.metadata.metadata_log))
        properties = table.properties
        with suppress(StopIteration, FileNotFoundError):
            while not {STATE_PROPERTY, POSITION_PROPERTY} <= properties.keys():
                properties = FromInputFile.table_metadata(next(older)).properties
            return properties
        raise foreign_rows_error(self.name)

    def committed_ms(self) -> int | None:
        snapshot = self.loaded.current_snapshot() if self.loaded else None
        return snapshot.timestamp_ms if snapshot else None

    def entries(self) -> list[DataFile]:
        table = self.loaded
        snapshot = table.current_snapshot() if self.state and table else None
        if not (self.state and table and snapshot):
            return []
        io = self.io()
        with self.unless_changed(), self.errors():
            found = [entry.data_file for each in snapshot.manifests(io) for entry in each.fetch_manifest_entry(io)]
            data = {file.file_path: file for file in found if file.content == manifest.DataFileContent.DATA}
            if any(file.content == manifest.DataFileContent.EQUALITY_DELETES for file in found):
                # pyiceberg cannot tell to which files they apply.
                with_deletes = set(data)
            else:
                tasks = table.scan().plan_files() if len(found) > len(data) else ()
                with_deletes = {task.file.file_path for task in tasks if task.delete_files}
        folders = {
            id: replace(self.schema.partitioning, fields=partition_fields(spec, table.schema())).folder_finder(
                self.state
            )
            for id, spec in table.specs().items()
        }
        unwritable = specs_without_source(table.metadata)
        files = []
        for path, stored in data.items():
            spec_id = stored.spec_id
            values = tuple(stored.partition[at] for at in range(len(stored.partition)))
            # A file of an earlier partitioning must not be merged with a current one that has the same values.
            partition = values if spec_id == table.metadata.default_spec_id else (*values, f"spec {spec_id}")
            file = DataFile(path, folders[spec_id](values), stored.record_count, stored.file_size_in_bytes, partition)
            if stored.file_format != manifest.FileFormat.PARQUET:
                file = replace(file, obstacle="it is not in the format Parquet", is_readable=False)
            elif path in with_deletes:
                file = replace(file, obstacle=HAS_DELETES, is_readable=False)
            elif spec_id in unwritable:
                obstacle = "it is partitioned by a column that was dropped, so another program must rewrite it first"
                file = replace(file, obstacle=obstacle)
            files.append(file)
        return files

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
        assert self.loaded is not None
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


def new_table(state: State) -> tuple[Schema, partitioning.PartitionSpec]:
    """Returns the columns and the partitioning with which an export creates a table."""
    with column_errors():
        schema = assign_fresh_schema_ids(without_ids(table_schema(state)))
    identity: Any = transforms.IdentityTransform()
    fields = [
        partitioning.PartitionField(schema.find_field(name).field_id, id, identity, name)
        for id, name in enumerate(state.folder_columns, FIRST_PARTITION_ID)
    ]
    return schema, partitioning.PartitionSpec(*fields)


def open_file(table: IcebergTable, file: DataFile) -> IO[bytes]:
    """Opens a file by its location, which another program may have chosen outside the table."""
    with table.errors(), suppress(FileNotFoundError):
        return cast("IO[bytes]", table.io().new_input(file.path).open())
    raise FileNotFoundError(file.path)


def local_path(file: DataFile) -> Path | None:
    path = Path(file.path.removeprefix("file://"))
    return path if path.is_absolute() else None
