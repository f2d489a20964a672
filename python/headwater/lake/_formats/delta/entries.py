"""Computes the next entry in the log of a Delta table. Nothing here changes the table."""

from __future__ import annotations

import json
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import pyarrow as pa

from headwater._headwater import __version__
from headwater.lake._formats.delta import log as delta_log
from headwater.lake._formats.delta.actions import (
    STATISTICS_PROPERTY,
    Action,
    file_statistics,
    needed_protocol,
    packed_record,
)
from headwater.lake._formats.delta.log import deltalake
from headwater.lake._formats.delta.version import ENGINE, PARQUET, ROWS_APPLICATION, Version, application
from headwater.lake._formats.shared import STATE_PROPERTY
from headwater.lake._state.partitioning import value_text
from headwater.lake._state.state import State
from headwater.lake._stores.file_names import new_data_path
from headwater.lake._tables.files import DataFile, NewFile, replaced_files
from headwater.lake._tables.table import EPOCH


class Entry(NamedTuple):
    actions: list[Action]
    # The local files that must be stored first, by their path.
    uploads: dict[str, Path]
    # The table afterwards.
    version: Version


class EntryBuilder:
    """Builds the entries of one transaction, which gives a table the columns of `state`.

    `kept_seconds` is how long a new table keeps replaced files; None for the default of Delta.
    """

    def __init__(self, version: Version, state: State, kept_seconds: int | None) -> None:
        self.layout = version.schema.layout(state)
        self.partition_columns = self.layout.new_partitioning or version.partition_columns
        # A field stays in the files, because its partition cannot tell empty text from null.
        left_out = {*self.partition_columns} & {*state.partitioning.added_columns}
        self.file_schema = pa.schema([each for each in self.layout.columns if each.name not in left_out])
        self._has_folders = bool({*self.partition_columns} & {*state.folder_columns})
        self._types = {each.name: each.type for each in [*version.schema.columns, *self.layout.columns]}
        self._kept_seconds = kept_seconds

    def entry(
        self,
        before: Version,
        state: State,
        files: Sequence[NewFile],
        removed: Sequence[DataFile],
        vectors: Mapping[str, Action],
    ) -> Entry:
        """`vectors` are the deletion vectors of the table, by the path of their file."""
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
        uploads = {}
        for file in files:
            path = new_data_path(metadata["id"], state.folder_path(file.folder) if self._has_folders else "")
            uploads[path] = file.local
            # Escape the path, because the paths in the log are URLs.
            added = self._file(quote(path, safe="/="), file, changes_data)
            statistics = file_statistics(file, self.file_schema, metadata)
            actions.append({"add": added | {"stats": statistics, "modificationTime": time_ms}})
        for old in removals:
            # Without this flag, readers ignore the size and the partition, which the change feed needs.
            gone = self._file(old.path, old, changes_data) | {"extendedFileMetadata": True}
            if vector := vectors.get(old.path):
                gone["deletionVector"] = {name: value for name, value in vector.items() if value is not None}
            actions.append({"remove": gone | {"deletionTimestamp": time_ms}})
        after = Version(before.table_name, before.number + 1, metadata, protocol, stored_state=state, rows=rows)
        return Entry(actions, uploads, after)

    def _file(self, path: str, file: DataFile | NewFile, changes_data: bool) -> Action:
        values = {
            name: None if value is None else value_text(plain_value(value, self._types[name]))
            for name, value in zip(self.partition_columns, file.place.partition, strict=True)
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
        if self._kept_seconds is not None:
            defaults["delta.deletedFileRetentionDuration"] = f"interval {self._kept_seconds} seconds"
        partitions = replace(state.position, offsets=dict.fromkeys(state.offsets, 0), last_records={})
        stored = replace(state, position=partitions).to_text()
        metadata = metadata | {"configuration": defaults | metadata.get("configuration", {}) | {STATE_PROPERTY: stored}}
        old = json.loads(metadata.get("schemaString", "null"))
        wanted = json.loads(deltalake.Schema.from_arrow(self.layout.columns).to_json())
        schema = self.layout.merged(old, wanted)
        if schema != old:
            metadata["schemaString"] = json.dumps(schema, separators=(",", ":"))
        return metadata | {"partitionColumns": self.partition_columns}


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


def plain_value(value: bool | int | str, type: pa.DataType) -> bool | int | str:
    """Returns the number of a date as text, and any other value unchanged."""
    return (EPOCH + timedelta(int(value))).isoformat() if type == pa.date32() else value
