"""A Delta table: its loaded version, and the files that this lists."""

from __future__ import annotations

from datetime import date
from typing import Any
from urllib.parse import unquote

import pyarrow as pa

from headwater._headwater import TableColumns
from headwater.errors import MisuseError
from headwater.lake._formats.delta.files import DeltaStorage, add_actions, deletion_vectors, removed_paths
from headwater.lake._formats.delta.log import LOG, DeltaLog, commit_info
from headwater.lake._formats.delta.purge import Remaining, purge
from headwater.lake._formats.delta.transaction import DeltaTransaction, plain_value
from headwater.lake._formats.delta.version import Version, VersionReader
from headwater.lake._formats.errors import HAS_DELETES
from headwater.lake._formats.in_store import read_failure, write_failure
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._formats.shared.table import SharedTable
from headwater.lake._state.failure import Failure
from headwater.lake._state.partitioning import value_text
from headwater.lake._state.state import State
from headwater.lake._stores.store import Store
from headwater.lake._tables.files import DataFile, Restriction, Storage
from headwater.lake._tables.table import EPOCH, Constants, Transaction


class DeltaTable(SharedTable):
    format = "delta"

    def __init__(self, store: Store) -> None:
        if unquote(store.location) != store.location:
            raise MisuseError(f"deltalake cannot read a table at `{store.location}`", hint="choose a path without `%`")
        self.store = store
        self.name = store.location
        self.scratch = store.scratch
        self.log = DeltaLog(store)
        self.version = Version(self.name)
        self._reader = VersionReader(self.log)

    def refresh(self) -> None:
        self.version = self._reader.newest(self.version)

    def _use(self, version: Version) -> None:
        self.version = version

    @property
    def schema(self) -> SharedSchema:
        return self.version.schema

    @property
    def gap(self) -> str | None:
        return self.version.gap

    @property
    def storage(self) -> Storage:
        return DeltaStorage(self.log, self.version)

    def entries(self) -> list[DataFile]:
        if self.state is None:
            return []
        added = add_actions(self.log, self.version)
        vectors = deletion_vectors(added)
        rows = added.select([name for name in added.column_names if name in ("path", "partition", "size_bytes")])
        names = self.version.partition_columns
        foreign = sorted({*names} - {*self.state.all_columns.names})
        place_of = self.schema.partitioning.place_finder(self.state)
        files = []
        for row, row_count in zip(rows.to_pylist(), self._reader.row_counts(added), strict=True):
            restriction = None
            if row["path"] in vectors:
                restriction = HAS_DELETES
            elif filled := [name for name in foreign if row["partition"][name] is not None]:
                restriction = Restriction(f"another program has given it a value of the partition column `{filled[0]}`")
            place = place_of(tuple(_number(row["partition"][name]) for name in names))
            files.append(DataFile(row["path"], place, row_count, row["size_bytes"], restriction=restriction))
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

    def failure(self) -> Failure | None:
        return read_failure(self.store)

    def set_failure(self, failure: Failure | None) -> None:
        write_failure(self.store, failure)

    def begin(self, state: State) -> Transaction:
        return DeltaTransaction(self.log, self.version, state, self._use)

    def delete_history(self) -> None:
        files = self.entries()
        self.storage.delete(removed_paths(self.log, self.version) & self.store.paths(), keeping=files)
        assert self.state is not None
        partitions = {
            frozenset((name, value_text(value)) for name, value in self._known_values(file).items()) for file in files
        }
        record = self.state.record
        paths = {unquote(file.path) for file in files}
        purge(self.log, self.version, Remaining(paths, partitions, {record.offset, record.timestamp}))


def _number(value: object) -> Any:
    """Returns a date as its number, and any other value unchanged."""
    return (value - EPOCH).days if type(value) is date else value
