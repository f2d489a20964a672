"""One commit to a Delta table: checks that the table allows it, stores its files, and computes its entry in the log."""

from __future__ import annotations

import json
import uuid
from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import pyarrow as pa

from headwater._headwater import TableColumns, __version__
from headwater.errors import MisuseError
from headwater.lake._formats.delta import log as delta_log
from headwater.lake._formats.delta.actions import (
    STATISTICS_PROPERTY,
    Action,
    check_features,
    file_statistics,
    needed_protocol,
    packed_record,
)
from headwater.lake._formats.delta.log import deltalake
from headwater.lake._formats.delta.version import ENGINE, PARQUET, ROWS_APPLICATION, Version, application
from headwater.lake._formats.errors import unsupported_error
from headwater.lake._formats.shared import KEPT_SECONDS, STATE_PROPERTY
from headwater.lake._formats.shared.partitioner import SharedPartitioner
from headwater.lake._formats.shared.partitioning import PartitionField
from headwater.lake._state.partitioning import value_text
from headwater.lake._state.state import State
from headwater.lake._stores.file_names import new_data_path
from headwater.lake._tables.files import DataFile, NewFile, replaced_files
from headwater.lake._tables.folders import check_empty_text
from headwater.lake._tables.table import EPOCH, Transaction

if TYPE_CHECKING:
    from headwater.lake._formats.delta.table import DeltaTable


class DeltaTransaction(Transaction):
    def __init__(self, table: DeltaTable, state: State, *, deletes_replaced: bool) -> None:
        check_features(table.name, table.version.protocol, table.version.metadata)
        for name in table.version.partition_columns:
            type = table.schema.columns.field(name).type
            if not (pa.types.is_integer(type) or type in (pa.string(), pa.date32(), pa.bool_())):
                reason = f"it is partitioned by `{name}`, which is not text, an integer, a date or a boolean"
                raise unsupported_error(table.name, reason)
        self._table = table
        self._deletes_replaced = deletes_replaced
        self._layout = layout = table.schema.layout(state)
        self._partition_columns = names = layout.new_partitioning or table.version.partition_columns
        # A field stays in the files, because its partition cannot tell empty text from null.
        left_out = {*names} & {*state.partitioning.added_columns}
        self._file_schema = pa.schema([each for each in layout.columns if each.name not in left_out])
        self._types = {each.name: each.type for each in [*table.schema.columns, *layout.columns]}
        self.columns = TableColumns(layout.columns)
        self.file_columns = TableColumns(self._file_schema)
        fields = [PartitionField((name,), "identity", partial(_stored_value, state, name)) for name in names]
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
        before = table.version
        time_ms = delta_log.now_ms()
        actions: list[Action] = [{"commitInfo": _commit_info(before, state, files, removed, time_ms)}]
        metadata = self._next_metadata(before, state, time_ms)
        protocol = needed_protocol(before.protocol, metadata)
        if protocol != before.protocol:
            actions.append({"protocol": protocol})
        if metadata != before.metadata:
            actions.append({"metaData": metadata})
        removals = [*replaced_files(files), *removed]
        rows = before.rows + sum(file.rows for file in files) - sum(old.rows for old in removals)
        actions += _transactions(state, rows, time_ms)

        # Streams skip an entry that changes no data.
        changes_data = bool(removed) or any(not file.replaces for file in files)
        has_folders = bool({*self._partition_columns} & {*state.folder_columns})
        uploads = {}
        for file in files:
            path = new_data_path(metadata["id"], state.folder_path(file.folder) if has_folders else "")
            uploads[path] = file.local
            # Escape the path, because the paths in the log are URLs.
            added = self._file(quote(path, safe="/="), file, changes_data)
            statistics = file_statistics(file, self._file_schema, metadata)
            actions.append({"add": added | {"stats": statistics, "modificationTime": time_ms}})
        vectors = table.deletion_vectors(removed)
        for old in removals:
            # Without this flag, readers ignore the size and the partition, which the change feed needs.
            gone = self._file(old.path, old, changes_data) | {"extendedFileMetadata": True}
            if vector := vectors.get(old.path):
                gone["deletionVector"] = {name: value for name, value in vector.items() if value is not None}
            actions.append({"remove": gone | {"deletionTimestamp": time_ms}})
        self.uploads = [*self.uploads, *uploads]
        table.store.upload(uploads)
        table.append(actions, Version(table.name, before.number + 1, metadata, protocol, stored_state=state, rows=rows))

    def _file(self, path: str, file: DataFile | NewFile, changes_data: bool) -> Action:
        values = {
            name: None if value is None else value_text(plain_value(value, self._types[name]))
            for name, value in zip(self._partition_columns, file.place.partition, strict=True)
        }
        return {"path": path, "size": file.size, "partitionValues": values, "dataChange": changes_data}

    def _next_metadata(self, before: Version, state: State, time_ms: int) -> Action:
        """Returns the columns and the properties after a commit."""
        metadata = before.metadata or {"id": str(uuid.uuid4()), "createdTime": time_ms, "format": PARQUET}
        columns = ",".join(
            name for name in (state.record.offset, state.record.timestamp) if name in state.columns.names
        )
        # deltalake skips a file that lacks the bounds of a column for which it expects them.
        defaults = {STATISTICS_PROPERTY: columns} if columns else {"delta.dataSkippingNumIndexedCols": "0"}
        # Name no columns for statistics yet, because the first records can still drop them.
        if not state.reading.has_had_rows:
            defaults = {}
        if self._deletes_replaced:
            defaults["delta.deletedFileRetentionDuration"] = f"interval {KEPT_SECONDS} seconds"
        partitions = replace(state.position, offsets=dict.fromkeys(state.offsets, 0), last_records={})
        stored = replace(state, position=partitions).to_text()
        metadata = metadata | {"configuration": defaults | metadata.get("configuration", {}) | {STATE_PROPERTY: stored}}
        old = json.loads(metadata.get("schemaString", "null"))
        wanted = json.loads(deltalake.Schema.from_arrow(self._layout.columns).to_json())
        schema = self._layout.merged(old, wanted)
        if schema != old:
            metadata["schemaString"] = json.dumps(schema, separators=(",", ":"))
        return metadata | {"partitionColumns": self._partition_columns}


def _commit_info(
    before: Version, state: State, files: Sequence[NewFile], removed: Sequence[DataFile], time_ms: int
) -> Action:
    if removed:
        operation = "MERGE" if files else "DELETE"
    else:
        operation = "OPTIMIZE" if state == before.schema.state else "STREAMING UPDATE"
    return {
        "timestamp": time_ms,
        "operation": operation,
        "engineInfo": ENGINE + __version__,
        "operationParameters": {},
        # Another program's `DELETE` or `MERGE` does not conflict with a commit that only adds rows and has read none.
        "isBlindAppend": not (state.current or removed or any(file.replaces for file in files)),
    }


def _transactions(state: State, rows: int, time_ms: int) -> list[Action]:
    versions = {ROWS_APPLICATION: rows}
    for at, end in state.offsets.items():
        parts = {"": end} | packed_record(state.position.last_records.get(at), end)
        versions |= {application(state, at) + suffix: number for suffix, number in parts.items()}
    # With `delta.setTransactionRetentionDuration`, Spark discards a `txn` without a time at once.
    return [{"txn": {"appId": name, "version": number, "lastUpdated": time_ms}} for name, number in versions.items()]


def _stored_value(state: State, column: str, value: Any) -> Any:
    """Returns the value of a partition. In the log, empty text means null."""
    if value == "":
        check_empty_text(state, column)
        return None
    return value


def plain_value(value: bool | int | str, type: pa.DataType) -> bool | int | str:
    """Returns the number of a date as text, and any other value unchanged."""
    return (EPOCH + timedelta(int(value))).isoformat() if type == pa.date32() else value
