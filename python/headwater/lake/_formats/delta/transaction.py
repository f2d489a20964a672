"""One commit to a Delta table: checks that the table allows it, stores its files, and computes its entry in the log."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any
from urllib.parse import quote

import pyarrow as pa

from headwater._headwater import TableColumns, __version__
from headwater.errors import MisuseError
from headwater.lake._formats.delta import log as delta_log
from headwater.lake._formats.delta.actions import Action, Metadata
from headwater.lake._formats.delta.files import add_actions, deletion_vectors, expired_paths
from headwater.lake._formats.delta.log import DeltaLog, deltalake
from headwater.lake._formats.delta.position import position_actions
from headwater.lake._formats.delta.protocol import check_features, needed_protocol
from headwater.lake._formats.delta.statistics import STATISTICS_PROPERTY, file_statistics
from headwater.lake._formats.delta.version import ENGINE, PARQUET, Version
from headwater.lake._formats.errors import HAS_DELETES, unsupported_error
from headwater.lake._formats.shared import KEPT_SECONDS, STATE_PROPERTY
from headwater.lake._formats.shared.partition_fields import PartitionField
from headwater.lake._formats.shared.partitioner import SharedPartitioner
from headwater.lake._state.partitioning import value_text
from headwater.lake._state.state import State
from headwater.lake._stores.file_names import new_data_path
from headwater.lake._tables.files import DataFile, NewFile, replaced_files
from headwater.lake._tables.folders import check_empty_text
from headwater.lake._tables.table import EPOCH, Transaction


class DeltaTransaction(Transaction):
    """Writes one or two entries of the log. `on_commit` gets the version after each."""

    def __init__(self, log: DeltaLog, version: Version, state: State, on_commit: Callable[[Version], None]) -> None:
        _check_writable(version)
        self._log = log
        self._version = version
        self._on_commit = on_commit
        self._change = change = version.schema.change_for(state)
        self._partition_columns = names = change.new_partitioning or version.partition_columns
        # A field stays in the files, because its partition cannot tell empty text from null.
        left_out = {*names} & {*state.partitioning.added_columns}
        self._file_schema = pa.schema([each for each in change.columns if each.name not in left_out])
        self._types = {each.name: each.type for each in [*version.schema.columns, *change.columns]}
        self.columns = TableColumns(change.columns)
        self.file_columns = TableColumns(self._file_schema)
        fields = [PartitionField((name,), "identity", partial(_stored_value, state, name)) for name in names]
        self.partitioner = SharedPartitioner(version.schema, state, fields)

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        if state.current and self._is_set("delta.enableChangeDataFeed"):
            raise MisuseError(
                f"the change feed of `{self._log.name}` would report unchanged rows, because an export of the "
                "current state writes no change files",
                hint="unset its property `delta.enableChangeDataFeed`, and read the changes from the topic",
            )
        if removed and self._is_set("delta.appendOnly"):
            raise MisuseError(
                f"cannot remove files from the append-only table `{self._log.name}`",
                hint="unset its property `delta.appendOnly`",
            )
        before = self._version.schema.state
        rewritten = [file for file in files if file.replaces]
        is_merge = state == before and rewritten
        expired = expired_paths(self._log, self._version) if before and (state.is_current_state or is_merge) else ()
        if before and not (state.current or removed) and 0 < len(rewritten) < len(files):
            # All files of an entry must have the same `dataChange`, and streams must only get the new rows.
            self._write_entry(replace(state, position=before.position), rewritten, ())
            files = [file for file in files if not file.replaces]
        self._write_entry(state, files, removed)
        # Deleting is safe only now: another exporter that had just uploaded one of these files can no longer commit it.
        self._log.store.delete_all(expired)

    def _is_set(self, name: str) -> bool:
        return str(self._version.properties.get(name)).lower() == "true"

    def _write_entry(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile]) -> None:
        log = self._log
        log.store.claim("delta")
        before = self._version
        time_ms = delta_log.now_ms()
        dropped = [*replaced_files(files), *removed]
        metadata = self._next_metadata(before, state, time_ms)
        rows = before.rows + sum(file.rows for file in files) - sum(file.rows for file in dropped)
        protocol = needed_protocol(before.protocol, metadata)
        after = Version(log.name, before.number + 1, metadata, protocol, stored_state=state, rows=rows)
        has_folders = bool({*self._partition_columns} & {*state.folder_columns})
        added = {
            new_data_path(metadata["id"], state.folder_path(file.folder) if has_folders else ""): file for file in files
        }
        has_vectors = any(file.restriction == HAS_DELETES for file in removed)
        vectors = deletion_vectors(add_actions(log, before)) if has_vectors else {}
        # Streams skip an entry that changes no data.
        changes_data = bool(removed) or any(not file.replaces for file in files)
        actions = [
            {"commitInfo": _commit_info(before, state, files, removed, time_ms)},
            *_changed_definitions(before, after),
            *position_actions(state, rows, time_ms),
            *(self._add(path, file, after, changes_data, time_ms) for path, file in added.items()),
            *(self._remove(file, vectors.get(file.path), changes_data, time_ms) for file in dropped),
        ]
        self.uploads = [*self.uploads, *added]
        log.store.upload({path: file.local for path, file in added.items()})
        self._version = replace(after, entry=log.append(after.number, actions))
        self._on_commit(self._version)
        log.maintain(after.number, after.properties)

    def _add(self, path: str, file: NewFile, after: Version, changes_data: bool, time_ms: int) -> Action:
        # Escape the path, because the paths in the log are URLs.
        content = self._file(quote(path, safe="/="), file, changes_data)
        statistics = file_statistics(file, self._file_schema, after.properties)
        return {"add": content | {"stats": statistics, "modificationTime": time_ms}}

    def _remove(self, file: DataFile, vector: Action | None, changes_data: bool, time_ms: int) -> Action:
        # Without this flag, readers ignore the size and the partition, which the change feed needs.
        content = self._file(file.path, file, changes_data) | {"extendedFileMetadata": True}
        if vector:
            content["deletionVector"] = {name: value for name, value in vector.items() if value is not None}
        return {"remove": content | {"deletionTimestamp": time_ms}}

    def _file(self, path: str, file: DataFile | NewFile, changes_data: bool) -> Action:
        values = {
            name: None if value is None else value_text(plain_value(value, self._types[name]))
            for name, value in zip(self._partition_columns, file.place.partition, strict=True)
        }
        return {"path": path, "size": file.size, "partitionValues": values, "dataChange": changes_data}

    def _next_metadata(self, before: Version, state: State, time_ms: int) -> Metadata:
        """Returns the columns and the properties after a commit."""
        metadata = before.metadata or {"id": str(uuid.uuid4()), "createdTime": time_ms, "format": PARQUET}
        columns = ",".join(
            name for name in (state.record.offset, state.record.timestamp) if name in state.columns.names
        )
        # deltalake skips a file that lacks the bounds of a column for which it expects them.
        defaults = {STATISTICS_PROPERTY: columns} if columns else {"delta.dataSkippingNumIndexedCols": "0"}
        # Name no columns for statistics yet, because the first records can still drop them.
        if state.is_provisional:
            defaults = {}
        if state.is_current_state:
            defaults["delta.deletedFileRetentionDuration"] = f"interval {KEPT_SECONDS} seconds"
        # The property only names the partitions, so that it does not change with their offsets.
        partitions = replace(state.position, offsets=dict.fromkeys(state.offsets, 0), last_records={})
        stored = replace(state, position=partitions).to_text()
        metadata = metadata | {"configuration": defaults | metadata.get("configuration", {}) | {STATE_PROPERTY: stored}}
        old = json.loads(metadata.get("schemaString", "null"))
        wanted = json.loads(deltalake.Schema.from_arrow(self._change.columns).to_json())
        schema = self._change.merged(old, wanted)
        if schema != old:
            metadata["schemaString"] = json.dumps(schema, separators=(",", ":"))
        return metadata | {"partitionColumns": self._partition_columns}


def _check_writable(version: Version) -> None:
    check_features(version.table_name, version.protocol, version.metadata)
    for name in version.partition_columns:
        type = version.schema.columns.field(name).type
        if not (pa.types.is_integer(type) or type in (pa.string(), pa.date32(), pa.bool_())):
            reason = f"it is partitioned by `{name}`, which is not text, an integer, a date or a boolean"
            raise unsupported_error(version.table_name, reason)


def _changed_definitions(before: Version, after: Version) -> Iterator[Action]:
    if after.protocol != before.protocol:
        yield {"protocol": after.protocol}
    if after.metadata != before.metadata:
        yield {"metaData": after.metadata}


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


def _stored_value(state: State, column: str, value: Any) -> Any:
    """Returns the value of a partition. In the log, empty text means null."""
    if value == "":
        check_empty_text(state, column)
        return None
    return value


def plain_value(value: bool | int | str, type: pa.DataType) -> bool | int | str:
    """Returns the number of a date as text, and any other value unchanged."""
    return (EPOCH + timedelta(int(value))).isoformat() if type == pa.date32() else value
