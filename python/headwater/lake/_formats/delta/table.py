"""Loads a Delta table, lists its files, and finds those that it no longer needs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import date
from typing import Any
from urllib.parse import unquote

import pyarrow as pa

from headwater._headwater import TableColumns
from headwater.errors import MisuseError
from headwater.lake._formats.delta.actions import Action
from headwater.lake._formats.delta.log import LOG, DeltaLog, commit_info
from headwater.lake._formats.delta.purge import Remaining, purge
from headwater.lake._formats.delta.transaction import DeltaTransaction, plain_value
from headwater.lake._formats.delta.version import Version, VersionReader
from headwater.lake._formats.errors import HAS_DELETES
from headwater.lake._formats.in_store import StoreStorage, TableInStore
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._formats.shared.table import SharedTable
from headwater.lake._state.partitioning import value_text
from headwater.lake._state.state import State
from headwater.lake._stores.store import Store
from headwater.lake._tables.files import DataFile, Obstacle, Storage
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
        return DeltaTransaction(self, state, deletes_replaced=deletes_replaced)

    def deletion_vectors(self, files: Sequence[DataFile]) -> dict[str, Action]:
        """Returns the deletion vectors of at least these files, by their path."""
        return _deletion_vectors(self._add_actions()) if any(file.obstacle == HAS_DELETES for file in files) else {}

    def append(self, actions: list[Action], after: Version) -> None:
        """Commits the entry that leads to a version, or raises `ConflictError`."""
        self.version = replace(after, entry=self.log.append(after.number, actions))
        self.log.maintain(after.number, after.properties)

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


def _number(value: object) -> Any:
    """Returns a date as its number, and any other value unchanged."""
    return (value - EPOCH).days if type(value) is date else value
