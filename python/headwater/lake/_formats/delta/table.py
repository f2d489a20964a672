"""Lists the files of a Delta table, and makes its commits."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import date
from functools import partial
from typing import Any
from urllib.parse import unquote

import pyarrow as pa

from headwater._headwater import TableColumns
from headwater.errors import MisuseError
from headwater.lake._formats.delta.actions import Action, check_features
from headwater.lake._formats.delta.entries import EntryBuilder, plain_value
from headwater.lake._formats.delta.log import LOG, DeltaLog, commit_info
from headwater.lake._formats.delta.purge import Remaining, purge
from headwater.lake._formats.delta.version import Version, VersionReader
from headwater.lake._formats.errors import HAS_DELETES, unsupported_error
from headwater.lake._formats.in_store import StoreStorage, TableInStore
from headwater.lake._formats.shared import KEPT_SECONDS
from headwater.lake._formats.shared.partitioner import SharedPartitioner
from headwater.lake._formats.shared.partitioning import PartitionField
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._formats.shared.table import SharedTable
from headwater.lake._state.partitioning import value_text
from headwater.lake._state.state import State
from headwater.lake._stores.store import Store
from headwater.lake._tables.files import DataFile, NewFile, Obstacle, Storage
from headwater.lake._tables.folders import check_empty_text
from headwater.lake._tables.table import EPOCH, Constants, Transaction


class _DeltaStorage(StoreStorage):
    def _possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        # Another program may have added a file outside the store, by its URL.
        return [file for file in super()._possibly_missing(files) if ":/" not in unquote(file.path)]


class DeltaTable(TableInStore, SharedTable):
    format = "delta"

    def __init__(self, store: Store) -> None:
        if unquote(store.location) != store.location:
            raise MisuseError(f"deltalake cannot read a table at `{store.location}`", hint="choose a path without `%`")
        super().__init__(store)
        self.log = DeltaLog(store)
        self.version = Version(self.name)
        self._reader = VersionReader(self.log)

    def refresh(self) -> None:
        self.version = self._reader.newest(self.version)

    @property
    def schema(self) -> SharedSchema:
        return self.version.schema

    @property
    def gap(self) -> str | None:
        return self.version.gap

    @property
    def storage(self) -> Storage:
        return _DeltaStorage(self.store, self.version.metadata.get("id"), unquote)

    def _add_actions(self) -> pa.Table:
        with self.log.opened(self.version.number) as table:
            return pa.table(table.get_add_actions())

    def entries(self) -> list[DataFile]:
        if self.state is None:
            return []
        added = self._add_actions()
        vectors = _deletion_vectors(added)
        rows = added.select([name for name in added.column_names if name in ("path", "partition", "size_bytes")])
        names = self.version.partition_columns
        foreign = sorted({*names} - {*self.state.all_columns.names})
        place_of = self.schema.partitioning.place_finder(self.state)
        files = []
        for row, row_count in zip(rows.to_pylist(), self._reader.row_counts(added), strict=True):
            obstacle = None
            if row["path"] in vectors:
                obstacle = HAS_DELETES
            elif filled := [name for name in foreign if row["partition"][name] is not None]:
                obstacle = Obstacle(f"another program has given it a value of the partition column `{filled[0]}`")
            place = place_of(tuple(_number(row["partition"][name]) for name in names))
            files.append(DataFile(row["path"], place, row_count, row["size_bytes"], obstacle=obstacle))
        return files

    def constants(self, file: DataFile, state: State) -> Constants:
        """Returns the values of all partition columns, because other programs leave them out of their files."""
        values = self._known_values(file)
        return Constants(TableColumns(pa.schema([self.schema.columns.field(name) for name in values])), values)

    def _known_values(self, file: DataFile) -> dict[str, bool | int | str]:
        """Returns the values of a file's partition that are not null, with dates as text."""
        pairs = zip(self.version.partition_columns, file.place.partition, strict=True)
        columns = self.schema.columns
        return {name: plain_value(value, columns.field(name).type) for name, value in pairs if value is not None}

    def committed_ms(self) -> int | None:
        return commit_info(self.log.actions(self.version.number) or []).get("timestamp")

    def recover(self) -> None:
        self.store.recover(LOG)

    def begin(self, state: State, *, deletes_replaced: bool) -> Transaction:
        check_features(self.name, self.version.protocol, self.version.metadata)
        for name in self.version.partition_columns:
            type = self.schema.columns.field(name).type
            if not (pa.types.is_integer(type) or type in (pa.string(), pa.date32(), pa.bool_())):
                reason = f"it is partitioned by `{name}`, which is not text, an integer, a date or a boolean"
                raise unsupported_error(self.name, reason)
        return _DeltaTransaction(self, state, deletes_replaced=deletes_replaced)

    def deletion_vectors(self, files: Sequence[DataFile]) -> dict[str, Action]:
        """Returns the deletion vectors of at least these files, by their path."""
        return _deletion_vectors(self._add_actions()) if any(file.obstacle == HAS_DELETES for file in files) else {}

    def unused_paths(self) -> set[str]:
        """Returns our files that no version has listed during `delta.deletedFileRetentionDuration`."""
        with self.log.opened(self.version.number) as table:
            recent = _removed_files(table) - set(table.vacuum(dry_run=True))
        listed = {unquote(file.path) for file in self.entries()}
        return self.storage.own_paths() - _both_spellings(recent) - listed

    def delete_history(self) -> None:
        with self.log.opened(self.version.number) as table:
            removed = _removed_files(table)
        files = self.entries()
        self.storage.delete(_both_spellings(removed) & self.store.paths(), keeping=files)
        assert self.state is not None
        partitions = {
            frozenset((name, value_text(value)) for name, value in self._known_values(file).items()) for file in files
        }
        record = self.state.record
        paths = {unquote(file.path) for file in files}
        purge(self.log, self.version, Remaining(paths, partitions, {record.offset, record.timestamp}))


class _DeltaTransaction(Transaction):
    def __init__(self, table: DeltaTable, state: State, *, deletes_replaced: bool) -> None:
        self._table = table
        self._deletes_replaced = deletes_replaced
        kept_seconds = KEPT_SECONDS if deletes_replaced else None
        self._builder = EntryBuilder(table.version, state, kept_seconds)
        self.columns = TableColumns(self._builder.layout.columns)
        self.file_columns = TableColumns(self._builder.file_schema)
        fields = [
            PartitionField((name,), "identity", partial(_stored_value, state, name))
            for name in self._builder.partition_columns
        ]
        self.partitioner = SharedPartitioner(table.schema, state, fields)

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        if state.current and self._is_set("delta.enableChangeDataFeed"):
            raise MisuseError(
                f"the change feed of `{self._table.name}` would report unchanged rows, because an export of the "
                "current state writes no change files",
                hint="unset its property `delta.enableChangeDataFeed`, and read the changes from the topic",
            )
        if removed and self._is_set("delta.appendOnly"):
            raise MisuseError(
                f"cannot remove files from the append-only table `{self._table.name}`",
                hint="unset its property `delta.appendOnly`",
            )
        is_merge = state == self._table.state and any(file.replaces for file in files)
        unused = self._table.unused_paths() if (self._deletes_replaced or is_merge) and self._table.state else ()
        rewritten = [file for file in files if file.replaces]
        if self._table.state and not (state.current or removed) and 0 < len(rewritten) < len(files):
            # All files of an entry must have the same `dataChange`, and streams must only get the new rows.
            self._write_entry(replace(state, position=self._table.state.position), rewritten, ())
            files = [file for file in files if not file.replaces]
        self._write_entry(state, files, removed)
        # Deleting is safe only now: another exporter that had just uploaded one of these files can no longer commit it.
        self._table.storage.delete(unused)

    def _is_set(self, name: str) -> bool:
        return str(self._table.version.properties.get(name)).lower() == "true"

    def _write_entry(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile]) -> None:
        table = self._table
        table.store.claim(table.format)
        vectors = table.deletion_vectors(removed)
        actions, uploads, after = self._builder.entry(table.version, state, files, removed, vectors)
        self.uploads = [*self.uploads, *uploads]
        table.store.upload_all(uploads)
        table.version = replace(after, entry=table.log.append(after.number, actions))
        table.log.maintain(after.number, after.properties)


def _deletion_vectors(added: pa.Table) -> dict[str, Action]:
    if "deletion_vector" not in added.column_names:
        return {}
    pairs = zip(added["path"].to_pylist(), added["deletion_vector"].to_pylist(), strict=True)
    return {path: vector for path, vector in pairs if vector and vector["pathOrInlineDv"]}


def _removed_files(table: Any) -> set[str]:
    """Returns the files that only earlier versions list."""
    # A full vacuum would list the directory, and fail at a file name that deltalake cannot encode.
    return set(table.vacuum(retention_hours=0, dry_run=True, enforce_retention_duration=False))


def _both_spellings(paths: set[str]) -> set[str]:
    """Whether `vacuum` decodes the paths of the log depends on its version."""
    return {*paths, *map(unquote, paths)}


def _stored_value(state: State, column: str, value: Any) -> Any:
    """Returns the value of a partition. In the log, empty text means null."""
    if value == "":
        check_empty_text(state, column)
        return None
    return value


def _number(value: object) -> Any:
    """Returns a date as its number, and any other value unchanged."""
    return (value - EPOCH).days if type(value) is date else value
