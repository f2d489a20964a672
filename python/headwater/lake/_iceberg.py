"""An Iceberg table, in a catalog or in its own directory.

The state is a table property, because snapshots expire. Each snapshot also has its offsets, so an export continues
correctly after a rollback. A commit requires that the current snapshot is still the one that was loaded.

Streams read `append` snapshots and skip `replace` snapshots. So a commit with both rewritten files and new rows has two
snapshots, and the first one still has the old offsets. If a column gets another type, that is an `overwrite` snapshot,
which stops streams: the column has a new id, so they would read null.
"""

from __future__ import annotations

import copy
import json
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import timedelta
from itertools import pairwise
from typing import IO, Any, cast

import pyarrow as pa
import requests
from pyiceberg import exceptions, manifest
from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.conversions import to_bytes
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import assign_fresh_schema_ids
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import Transaction
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Operation, Snapshot, Summary, ancestors_of
from pyiceberg.table.update.snapshot import ExpireSnapshots, _OverwriteFiles
from pyiceberg.transforms import IdentityTransform
from pyiceberg.typedef import EMPTY_DICT, Record
from pyiceberg.utils.concurrent import ExecutorFactory

from headwater._headwater import TableColumns
from headwater._runtime.waits import waiting
from headwater.errors import ConfigError, HeadwaterError, MisuseError, StorageError
from headwater.lake._arrow import bounds, table_schema
from headwater.lake._columns import retyped
from headwater.lake._iceberg_catalog import DirectoryCatalog, SyncedFileIO
from headwater.lake._names import is_own_data_path, new_data_path
from headwater.lake._store import Store
from headwater.lake._table import (
    EPOCH,
    KEPT_SECONDS,
    SLOW_SECONDS,
    STATE_PROPERTY,
    ConflictError,
    DataFile,
    NewFile,
    State,
    Table,
)

POSITION_PROPERTY = "headwater.position"
OUTAGES = (
    exceptions.CommitStateUnknownException,
    exceptions.ServerError,
    exceptions.ServiceUnavailableError,
    requests.ConnectionError,
    requests.Timeout,
)


class IcebergTable(Table):
    format = "iceberg"

    def __init__(self, name: str, catalog: Store | Catalog | str) -> None:
        self.name = name
        self._table: PyIcebergTable | None = None
        self._transaction: Transaction
        self._files: dict[str, manifest.DataFile] = {}
        if isinstance(catalog, Store):
            self.scratch = catalog.scratch
        self._catalog = DirectoryCatalog(catalog) if isinstance(catalog, Store) else _with_synced_files(catalog)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            with waiting(f"the table `{self.name}`", after=SLOW_SECONDS):
                yield
        except HeadwaterError:
            raise
        except (exceptions.CommitFailedException, exceptions.TableAlreadyExistsError):
            raise ConflictError from None
        except (*OUTAGES, exceptions.RESTError, OSError) as error:
            # pyarrow reports the errors of S3 only as text.
            is_outage = isinstance(error, OUTAGES) or "NETWORK_CONNECTION" in str(error)
            raise StorageError(f"cannot access the table `{self.name}`: {error}", retriable=is_outage) from None

    def refresh(self) -> None:
        catalog = self._catalog
        with self._errors():
            try:
                table = catalog.load() if isinstance(catalog, DirectoryCatalog) else catalog.load_table(self.name)
            except (exceptions.NoSuchTableError, exceptions.NoSuchNamespaceError):
                table = None
        self.gap = None
        self._table, self.state = table, self._read_state(table) if table else None

    def _read_state(self, table: PyIcebergTable) -> State:
        if STATE_PROPERTY not in table.properties:
            raise self.unsupported("another program has created it")
        history = ancestors_of(table.current_snapshot(), table.metadata)
        positions = (snapshot.summary[POSITION_PROPERTY] for snapshot in history if snapshot.summary)
        last, in_history = json.loads(table.properties[POSITION_PROPERTY]), next(filter(None, positions), None)
        if last["layout"] != [table.metadata.current_schema_id, table.metadata.default_spec_id]:
            raise self.unsupported("another program has changed its columns or its partitioning")
        position = json.loads(in_history) if in_history else last
        (schema_id, _), rows = position.pop("layout"), position.pop("rows")
        # A rollback keeps the newest columns, and the old files have no values for one whose type has changed.
        if set(table.schemas().get(schema_id, table.schema()).field_ids) - set(table.schema().field_ids):
            raise self.unsupported("it was rolled back to a snapshot in which a column had another type")
        if not in_history:
            self.check_rows(_rows(table.metadata), rows)
        return State.from_json(table.properties[STATE_PROPERTY], **position)

    def recover(self) -> None:
        if isinstance(self._catalog, DirectoryCatalog):
            self._catalog.update_hint()

    def files(self) -> list[DataFile]:
        with self._errors():
            tasks = list(self._table.scan().plan_files()) if self._table else []
        if any(task.delete_files for task in tasks):
            raise StorageError(
                f"the table `{self.name}` has delete files", hint="apply them with `rewrite_data_files` first"
            )
        return self._remember([task.file for task in tasks])

    def entries(self) -> list[DataFile]:
        if not (self._table and (snapshot := self._table.current_snapshot())):
            return []
        io = self._table.io
        with self._errors():
            files = [entry.data_file for each in snapshot.manifests(io) for entry in each.fetch_manifest_entry(io)]
        return self._remember([file for file in files if file.content == manifest.DataFileContent.DATA])

    def _remember(self, entries: list[manifest.DataFile]) -> list[DataFile]:
        """Converts entries of manifests, and keeps them for a commit that removes their files."""
        self._files = {entry.file_path: entry for entry in entries}
        files = []
        for path, file in self._files.items():
            days = file.partition[0] if len(file.partition) else None
            day = None if days is None else EPOCH + timedelta(days)
            files.append(DataFile(path, day, file.record_count, file.file_size_in_bytes))
        return files

    def open(self, file: DataFile) -> IO[bytes]:
        assert self._table is not None
        with self._errors(), suppress(FileNotFoundError):
            return cast("IO[bytes]", self._table.io.new_input(file.path).open())
        raise FileNotFoundError(file.path)

    def stored_files(self) -> tuple[Store, list[str]] | None:
        # A tag or a second branch asks to keep the files of its snapshot.
        if not (self._table and isinstance(self._catalog, DirectoryCatalog)) or len(self._table.metadata.refs) > 1:
            return None
        store, table_id = self._catalog.store, str(self._table.metadata.table_uuid)
        return store, [path for path in store.paths() if is_own_data_path(table_id, path)]

    def _unseen(self, files: Sequence[DataFile]) -> list[DataFile]:
        if isinstance(self._catalog, DirectoryCatalog):
            paths = self._catalog.store.paths()
            return [file for file in files if file.path.removeprefix(f"{self.name}/") not in paths]
        assert self._table is not None
        io = self._table.io
        with self._errors():
            found = ExecutorFactory.get_or_create().map(lambda file: io.new_input(file.path).exists(), files)
            return [file for file, exists in zip(files, found, strict=True) if not exists]

    def begin(self, state: State) -> TableColumns:
        with self._errors():
            try:
                self._transaction = self._change(self._table, state) if self._table else self._create(state)
            except ValueError as error:
                raise MisuseError(
                    f"Iceberg rejects the columns: {error}",
                    hint="choose others with `value_schema`",
                    arguments={"value_schema": None},
                ) from None
        columns = self._transaction.table_metadata.schema().as_struct()
        # From a struct instead of a list, pyarrow 18 would drop the ids inside maps.
        return TableColumns(pa.schema(list(_with_ids(pa.struct(table_schema(state)), columns))))

    def _create(self, state: State) -> Transaction:
        schema = assign_fresh_schema_ids(Catalog._convert_schema_if_needed(table_schema(state)))
        spec = PartitionSpec()
        if day := state.day_column:
            spec = PartitionSpec(PartitionField(schema.find_field(day).field_id, 1000, IdentityTransform(), day))
        properties = {"commit.manifest-merge.enabled": "true"}
        if isinstance(self._catalog, DirectoryCatalog):
            return self._catalog.stage(schema=schema, partition_spec=spec, properties=properties).transaction()
        properties |= {"write.metadata.delete-after-commit.enabled": "true"} if state.is_current else {}
        self._catalog.create_namespace_if_not_exists(Catalog.namespace_from(self.name))
        return self._catalog.create_table_transaction(self.name, schema, partition_spec=spec, properties=properties)

    def _change(self, table: PyIcebergTable, state: State) -> Transaction:
        assert self.state is not None
        # pyiceberg would repeat a rejected commit on top of the other one, and so add the same records twice.
        properties = table.properties | {"commit.retry.num-retries": "0"}
        table.metadata = table.metadata.model_copy(update={"properties": properties})
        transaction = table.transaction()
        if state.columns != self.state.columns:
            # Iceberg cannot change `long` to `double`, so the rewritten files get a new column with the old name.
            with transaction.update_schema() as update:
                for name in retyped(self.state.columns, state.columns):
                    update.delete_column((name,))
            with transaction.update_schema() as update:
                update.union_by_name(table_schema(state))
            if dropped := {*self.state.columns.names} - {*state.columns.names}:
                with transaction.update_schema() as update:
                    for name in dropped:
                        update.delete_column((name,))
            with transaction.update_schema() as update:
                for name in reversed(table_schema(state).names):
                    update.move_first((name,))
        return transaction

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        rewritten, added = [file for file in files if file.replaces], [file for file in files if not file.replaces]
        with self._committing(state):
            if rewritten:
                assert self.state is not None
                earlier = replace(self.state, columns=state.columns)
                has_new_ids = retyped(self.state.columns, state.columns)
                operation = Operation.OVERWRITE if has_new_ids else Operation.REPLACE
                self._snapshot(operation, earlier, rewritten, [old for file in files for old in file.replaces])
            if added or not rewritten or state != self.state:
                self._snapshot(Operation.OVERWRITE if removed else Operation.APPEND, state, added, removed)

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        self.begin(state)
        with self._committing(state):
            self._snapshot(Operation.DELETE, state, [], files)

    @contextmanager
    def _committing(self, state: State) -> Iterator[None]:
        if isinstance(self._catalog, DirectoryCatalog):
            self._catalog.store.claim(self.format)
        with self._errors():
            yield
            self._transaction.set_properties({STATE_PROPERTY: state.to_json()})
            before = self._table.metadata if self._table and state.is_current else None
            if before and (expired := _expired_snapshots(self._transaction.table_metadata)):
                ExpireSnapshots(self._transaction).by_ids(expired).commit()
            table = self._transaction.commit_transaction()
            if before:
                _delete_unused_files(table, before)

    def _snapshot(
        self, operation: Operation, state: State, added: Sequence[NewFile], removed: Sequence[DataFile]
    ) -> None:
        """Adds a snapshot to the transaction. Its rows end at the offsets of `state`."""
        transaction, metadata = self._transaction, self._transaction.table_metadata
        layout = [metadata.current_schema_id, metadata.default_spec_id]
        rows = _rows(metadata) + sum(file.rows for file in added) - sum(file.rows for file in removed)
        checkpoint = {"topic_id": state.topic_id, "offsets": state.offsets, "last_batches": state.last_batches}
        properties = {POSITION_PROPERTY: json.dumps({**checkpoint, "layout": layout, "rows": rows})}
        with (
            _Removal(operation, transaction, properties)
            if removed
            else transaction.update_snapshot(properties).merge_append()
        ) as snapshot:
            for old in removed:
                snapshot.delete_data_file(self._files[old.path])
            for file in added:
                path = new_data_path(str(metadata.table_uuid), f"data/{state.folder(file.day)}")
                snapshot.append_data_file(_entry(file, f"{metadata.location}/{path}", state, metadata))
                self._upload(file, metadata.location, path)
        transaction.set_properties(properties)

    def _upload(self, file: NewFile, location: str, path: str) -> None:
        if isinstance(self._catalog, DirectoryCatalog):
            self._catalog.store.upload(file.local, path)
            return
        # Upload with the credentials that the catalog has for this table.
        output = self._transaction._table.io.new_output(f"{location}/{path}")
        with file.local.open("rb") as source, output.create() as target:
            shutil.copyfileobj(source, target)


class _Removal(_OverwriteFiles):
    """Writes a snapshot that removes files. pyiceberg would call each one an `overwrite`, which stops streams."""

    def __init__(self, operation: Operation, transaction: Transaction, properties: dict[str, str]) -> None:
        super().__init__(Operation.OVERWRITE, transaction, transaction._table.io, snapshot_properties=properties)
        self._stored_operation = operation

    def _existing_manifests(self) -> list[manifest.ManifestFile]:
        # pyiceberg would keep those that only record removals forever.
        return [each for each in super()._existing_manifests() if each.has_added_files() or each.has_existing_files()]

    def _summary(self, snapshot_properties: dict[str, str] = EMPTY_DICT) -> Summary:
        return Summary(self._stored_operation, **super()._summary(snapshot_properties).additional_properties)


def _expired_snapshots(metadata: TableMetadata) -> list[int]:
    """Returns the snapshots that were replaced longer ago than the table keeps them."""
    kept_ms = int(metadata.properties.get("history.expire.max-snapshot-age-ms", 1000 * KEPT_SECONDS))
    named, limit = {reference.snapshot_id for reference in metadata.refs.values()}, time.time() * 1000 - kept_ms
    pairs = pairwise(metadata.snapshots)
    return [one.snapshot_id for one, later in pairs if later.timestamp_ms < limit and one.snapshot_id not in named]


def _delete_unused_files(table: PyIcebergTable, before: TableMetadata) -> None:
    """Deletes the files that only those snapshots list which the last commit has removed."""

    def paths(snapshots: list[Snapshot]) -> set[str]:
        manifests = {each.manifest_path: each for snapshot in snapshots for each in snapshot.manifests(table.io)}
        data = (
            entry.data_file.file_path for each in manifests.values() for entry in each.fetch_manifest_entry(table.io)
        )
        return {*data, *manifests, *(snapshot.manifest_list for snapshot in snapshots)}

    kept = {snapshot.snapshot_id: snapshot for snapshot in table.metadata.snapshots}
    removed = [snapshot for snapshot in before.snapshots if snapshot.snapshot_id not in kept]
    if removed and table.properties.get("gc.enabled", "true").lower() != "false":
        # Any other snapshot has only the files of its parent, and newer ones.
        roots = [
            each for each in kept.values() if each.parent_snapshot_id not in kept or each == table.current_snapshot()
        ]
        # Another exporter may be deleting the same files.
        with suppress(FileNotFoundError):
            for path in paths(removed) - paths(roots):
                with suppress(FileNotFoundError):
                    table.io.delete(path)


def _rows(metadata: TableMetadata) -> int:
    snapshot = metadata.current_snapshot()
    return int(snapshot.summary["total-records"] or 0) if snapshot and snapshot.summary else 0


def _with_synced_files(catalog: Catalog | str) -> Catalog:
    try:
        own = load_catalog(catalog) if isinstance(catalog, str) else copy.copy(catalog)
    except (ValueError, exceptions.NotInstalledError) as error:
        raise ConfigError(f"cannot load the Iceberg catalog `{catalog}`: {error}") from None
    if own.properties.get("warehouse", "").startswith(("file:", "/", ".")):
        own.properties = own.properties | {"py-io-impl": f"{SyncedFileIO.__module__}.{SyncedFileIO.__name__}"}
    return own


def _with_ids(type: pa.DataType, iceberg: Any) -> pa.DataType:
    """Adds the ids by which Iceberg's readers find the fields in a file."""

    def marked(field: pa.Field, known: Any) -> pa.Field:
        field = field.with_type(_with_ids(field.type, known.field_type))
        return field.with_metadata({"PARQUET:field_id": str(known.field_id)})

    if pa.types.is_struct(type):
        known = {field.name: field for field in iceberg.fields}
        return pa.struct(marked(field, known[field.name]) for field in type)
    if pa.types.is_map(type):
        return pa.map_(marked(type.key_field, iceberg.key_field), marked(type.item_field, iceberg.value_field))
    return pa.list_(marked(type.value_field, iceberg.element_field)) if pa.types.is_list(type) else type


def _entry(file: NewFile, path: str, state: State, metadata: Any) -> manifest.DataFile:
    """Returns the entry of a file in a manifest."""
    lows, highs, nulls = {}, {}, {}
    for field, low, high, null_count in bounds(file, table_schema(state)):
        column = metadata.schema().find_field(field.name)
        lows[column.field_id] = to_bytes(column.field_type, low)
        highs[column.field_id] = to_bytes(column.field_type, high)
        nulls[column.field_id] = null_count
    return manifest.DataFile.from_args(
        content=manifest.DataFileContent.DATA,
        file_path=path,
        file_format=manifest.FileFormat.PARQUET,
        partition=Record(file.day and (file.day - EPOCH).days) if state.day_column else Record(),
        record_count=file.rows,
        file_size_in_bytes=file.size,
        value_counts=dict.fromkeys(nulls, file.rows),
        null_value_counts=nulls,
        lower_bounds=lows,
        upper_bounds=highs,
        spec_id=metadata.default_spec_id,
    )
