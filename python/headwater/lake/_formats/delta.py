"""A Delta table. deltalake reads its log and computes checkpoints; the entries of the log are written here.

deltalake 1.7 does reject the slower of two writers. But it never syncs an entry, and one that a power failure has cut
off makes the table unreadable. It also cannot commit files together with a property, and it drops the new columns of an
append; `test_lake_maintenance.py` shows both failures. An entry is a few lines of JSON, and creating it is the commit.

deltalake never accesses a bucket, where it would find its own endpoint and credentials. It reads a copy of the log.

The offsets and last records are `txn` actions, which survive checkpoints and `OPTIMIZE`. The rest of the state is a
table property. It rarely changes, which matters because such a change aborts the transactions of all other writers.
`RESTORE` resets the property but not the `txn` actions, so the offsets then come from the restored version.
"""

from __future__ import annotations

import json
import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import date, timedelta
from functools import partial
from itertools import count
from pathlib import Path
from posixpath import dirname
from typing import IO, Any
from urllib.parse import quote, unquote

import pyarrow as pa
import pyarrow.parquet as pq

from headwater._headwater import TableColumns, __version__
from headwater._process.extras import require
from headwater._runtime.waits import waiting
from headwater.errors import MisuseError, StorageError
from headwater.lake._formats.delta_actions import (
    STATISTICS_PROPERTY,
    Action,
    check_features,
    file_statistics,
    needed_protocol,
    packed_record,
    unpacked_record,
)
from headwater.lake._formats.delta_log import (
    DOWNLOADS_MAX,
    LOG,
    LOG_FILE,
    entry_path,
    expired_files,
    replace_files,
    since_checkpoint,
    without_files,
)
from headwater.lake._formats.layout import HAS_DELETES, PartitionField, SharedTable
from headwater.lake._formats.partitioner import SharedPartitioner
from headwater.lake._messages import log
from headwater.lake._state.partitioning import value_text
from headwater.lake._state.state import State
from headwater.lake._stores.file_names import is_own_data_path, new_data_path
from headwater.lake._stores.local import LocalStore
from headwater.lake._stores.scratch import scratch_directory
from headwater.lake._stores.store import SLOW_SECONDS, Store
from headwater.lake._tables.folders import check_empty_text
from headwater.lake._tables.table import (
    EPOCH,
    KEPT_SECONDS,
    STATE_PROPERTY,
    DataFile,
    NewFile,
    PartitionValues,
    Transaction,
    replaced_files,
)

deltalake = require("deltalake", "delta")

CHECKPOINT_COMMITS = 100
ENGINE = "headwater/"
PARQUET = {"provider": "parquet", "options": {}}
# A `txn` whose version is the number of rows after the last export.
ROWS_APPLICATION = "headwater:rows"


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def _application(state: State, partition: int) -> str:
    return f"headwater:{state.topic}:{state.position.topic_id}:{partition}"


class DeltaTable(SharedTable):
    format = "delta"

    def __init__(self, store: Store) -> None:
        if unquote(store.location) != store.location:
            raise MisuseError(f"deltalake cannot read a table at `{store.location}`", hint="choose a path without `%`")
        super().__init__()
        self.name = store.location
        self.scratch = store.scratch
        self.store = store
        self._version = -1
        self.rows = 0
        # The log entry of `_version`. It differs if the table was deleted and created again.
        self._newest_entry: bytes | None = None
        # The number of rows in the files without statistics, by their path.
        self._counted_rows: dict[str, int] = {}
        self.metadata: Action = {}
        self.protocol: Action = {}
        # The deletion vectors, by the path of their file.
        self.vectors: dict[str, Action] = {}
        # The files of the log that were last copied.
        self._downloads: dict[str, bytes] = {}

    @contextmanager
    def _loaded(self, version: int | None) -> Iterator[Any]:
        """Yields a table that is only valid inside the block."""
        store = self.store
        is_readable = isinstance(store, LocalStore) and not store.unfinished_write()
        location = nullcontext(self.name) if is_readable else self._copy_of_log(version)
        with location as path, self._errors():
            yield deltalake.DeltaTable(path, version=version)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            with waiting(f"the log of `{self.name}`", after=SLOW_SECONDS):
                yield
        except (deltalake.exceptions.DeltaError, OSError) as error:
            raise StorageError(f"cannot read the Delta table `{self.name}`: {error}") from None

    @contextmanager
    def _copy_of_log(self, version: int | None) -> Iterator[Path]:
        """Yields a temporary table without data files, whose log has what a reader of this version needs."""

        def download(name: str) -> bytes:
            content = self._downloads.get(name) or self.store.read(f"{LOG}/{name}")
            if content is None:
                raise StorageError(f"`{name}` was removed from the log of `{self.name}` just now", retriable=True)
            return content

        names = since_checkpoint(self._log_files(), version)
        with waiting(f"the log of `{self.name}`", after=SLOW_SECONDS), ThreadPoolExecutor(DOWNLOADS_MAX) as pool:
            self._downloads = dict(zip(names, pool.map(download, names), strict=True))
        with scratch_directory(None) as scratch:
            copy = scratch.new_path()
            (copy / LOG).mkdir(parents=True)
            for name, content in self._downloads.items():
                (copy / LOG / name).write_bytes(content)
            yield copy

    def _log_files(self) -> list[str]:
        return list(filter(LOG_FILE.fullmatch, self.store.names(LOG, "0")))

    def refresh(self) -> None:
        read = self.store.read
        is_same = self.state and self._newest_entry and read(entry_path(self._version)) == self._newest_entry
        if is_same and not read(entry_path(self._version + 1)):
            return
        self.state = None
        self.gap = None
        self.rows = 0
        self._downloads = {}
        self._version = -1
        self.metadata = {}
        self.protocol = {}
        if not self._log_files() or self._load_without_columns():
            self._define(None)
            return
        with self._loaded(None) as table, ExitStack() as others:
            metadata = table.metadata()
            protocol = table.protocol()
            self._version = table.version()
            self.metadata = {
                "id": metadata.id,
                "name": metadata.name,
                "description": metadata.description,
                "createdTime": metadata.created_time,
                "format": PARQUET,
                "schemaString": table.schema().to_json(),
                "partitionColumns": metadata.partition_columns,
                "configuration": metadata.configuration,
            }
            parts = {
                "minReaderVersion": protocol.min_reader_version,
                "minWriterVersion": protocol.min_writer_version,
                "readerFeatures": protocol.reader_features,
                "writerFeatures": protocol.writer_features,
            }
            self.protocol = {name: value for name, value in parts.items() if value is not None}
            self._newest_entry = read(entry_path(self._version))
            self._define(self._read_state(table, others))

    def _load_without_columns(self) -> bool:
        """Loads a table that was created without columns, which deltalake cannot open. Returns whether it is one."""
        found: Action = {}
        for version in count():
            actions = self._actions(version)
            if actions is None:
                break
            for action in actions:
                found |= {name: action[name] for name in ("protocol", "metaData") if name in action}
            if "metaData" not in found or json.loads(found["metaData"]["schemaString"])["fields"]:
                return False
        if found:
            self._version = version - 1
            self.metadata = found["metaData"]
            self.protocol = found["protocol"]
        return bool(found)

    def _actions(self, version: int) -> list[Action] | None:
        entry = self.store.read(entry_path(version))
        if entry is None:
            return None
        try:
            return [json.loads(line) for line in entry.splitlines() if line]
        except ValueError:
            raise StorageError(
                f"cannot read the Delta table `{self.name}`: `{entry_path(version)}` is damaged"
            ) from None

    def _define(self, state: State | None) -> None:
        text = self.metadata.get("schemaString")
        has_columns = text and json.loads(text)["fields"]
        stored = pa.schema(deltalake.Schema.from_json(text).to_arrow() if has_columns else [])
        self._set_definition(stored, _fields(self.metadata.get("partitionColumns", ())), state, is_planned=False)

    def _stored_state(self) -> State:
        """Returns the newest stored state. Also searches the log, because some tools remove unknown properties."""
        stored = self.metadata["configuration"].get(STATE_PROPERTY)
        version = self._version - 1
        while stored is None and (actions := self._actions(version)):
            metadata = next((action["metaData"] for action in actions if "metaData" in action), None)
            if metadata is not None:
                stored = metadata["configuration"].get(STATE_PROPERTY)
            version -= 1
        if stored is None:
            raise self.foreign_rows_error()
        return State.from_text(stored)

    def _read_state(self, table: Any, others: ExitStack) -> State | None:
        added = pa.table(table.get_add_actions())
        if "deletionVectors" in self.protocol.get("writerFeatures", ()) and "deletion_vector" not in added.column_names:
            raise MisuseError(f"the table `{self.name}` has deletion vectors", hint="install deltalake 1.7 or later")
        if table.transaction_version(ROWS_APPLICATION) is None and STATE_PROPERTY not in self.metadata["configuration"]:
            if len(added):
                raise self.foreign_rows_error()
            return None
        state = self._stored_state()
        self.rows = sum(self._row_counts(added))
        version, is_certain = self._version_with_offsets(table.version())
        if version != table.version():
            table = others.enter_context(self._loaded(version))
        if not is_certain:
            self.check_rows(self.rows, table.transaction_version(ROWS_APPLICATION))
        offsets = {partition: table.transaction_version(_application(state, partition)) for partition in state.offsets}
        if None in offsets.values():
            raise self.unsupported("its offsets have been removed")
        records = {}
        for partition, offset in offsets.items():
            application = _application(state, partition)
            if packed := table.transaction_version(f"{application}:record"):
                trace = table.transaction_version(f"{application}:trace")
                records[partition] = unpacked_record(offset, packed, trace)
        return replace(state, position=replace(state.position, offsets=offsets, last_records=records))

    def _row_counts(self, added: pa.Table) -> list[int]:
        """Returns the number of rows in each file. Other programs need not write it into the log."""
        pairs = list(zip(added["path"].to_pylist(), added["num_records"].to_pylist(), strict=True))
        known = self._counted_rows
        self._counted_rows = {path: known.get(path) or self._count(path) for path, rows in pairs if rows is None}
        return [self._counted_rows.get(path, rows) for path, rows in pairs]

    def _count(self, path: str) -> int:
        with suppress(FileNotFoundError, pa.ArrowInvalid), self.store.open(unquote(path)) as file:
            return int(pq.read_metadata(file).num_rows)
        # A missing or damaged file must not count as empty, so that the reader of its rows reports it.
        return 1

    def _version_with_offsets(self, newest: int) -> tuple[int, bool]:
        """Returns the version whose offsets match the rows, and whether the log reaches back to its export.

        Each program describes the target of a `RESTORE` in its own way, and perhaps as a local time. So this undoes
        entries until the files are those after the `RESTORE` again.
        """
        found = newest
        differing: set[tuple[str, str | None]] = set()
        for version in range(newest, -1, -1):
            actions = self._actions(version)
            if actions is None:
                return newest, False
            commit_info: Action = next((action["commitInfo"] for action in actions if "commitInfo" in action), {})
            if differing or commit_info.get("operation") == "RESTORE":
                differing ^= _changed_files(actions)
                found = version - 1
            elif str(commit_info.get("engineInfo")).startswith(ENGINE):
                return found, True
        return newest, False

    def recover(self) -> None:
        self.store.recover()

    def committed_ms(self) -> int | None:
        actions = self._actions(self._version) or []
        return next((action["commitInfo"].get("timestamp") for action in actions if "commitInfo" in action), None)

    def error_text(self) -> str | None:
        return self.store.error()

    def set_error_text(self, text: str | None) -> None:
        self.store.set_error(text)

    def entries(self) -> list[DataFile]:
        if self.state is None:
            return []
        with self._loaded(self._version) as table:
            added = pa.table(table.get_add_actions())
        wanted = ("path", "partition", "size_bytes", "deletion_vector")
        rows = added.select([name for name in added.column_names if name in wanted]).to_pylist()
        vectors = ((row["path"], row.get("deletion_vector")) for row in rows)
        self.vectors = {path: vector for path, vector in vectors if vector and vector["pathOrInlineDv"]}
        self._unreadable = dict.fromkeys(self.vectors, HAS_DELETES)
        names = self.metadata["partitionColumns"]
        folder_of = self.folder_finder(self.state, self._partition_fields)
        files = []
        for row, row_count in zip(rows, self._row_counts(added), strict=True):
            partition = tuple(_number(row["partition"][name]) for name in names)
            files.append(DataFile(row["path"], folder_of(partition), row_count, row["size_bytes"], partition))
        return files

    def _known_values(self, file: DataFile) -> dict[str, bool | int | str]:
        """Returns the values of a file's partition that are not null, with dates as text."""
        pairs = zip(self.metadata["partitionColumns"], file.partition, strict=True)
        return {name: _plain(value, self.stored_columns.field(name).type) for name, value in pairs if value is not None}

    def why_not_replaceable(self, file: DataFile) -> str | None:
        assert self.state is not None
        if foreign := self._known_values(file).keys() - self.state.all_columns.names:
            return f"another program has given it a value of the partition column `{min(foreign)}`"
        return super().why_not_replaceable(file)

    def partition_values(self, file: DataFile, state: State) -> PartitionValues:
        """Returns the values of all partition columns, because other programs leave them out of their files."""
        values = self._known_values(file)
        return PartitionValues(TableColumns(pa.schema([self.stored_columns.field(name) for name in values])), values)

    def open(self, file: DataFile) -> IO[bytes]:
        return self.store.open(unquote(file.path))

    def local_path(self, file: DataFile) -> Path | None:
        return self.store.local_path(unquote(file.path))

    def begin(self, state: State, *, deletes_replaced: bool) -> Transaction:
        self._check_writable()
        return _DeltaTransaction(self, state, deletes_replaced=deletes_replaced)

    def _check_writable(self) -> None:
        check_features(self.name, self.protocol, self.metadata)
        for name in self.metadata.get("partitionColumns", ()):
            type = self.stored_columns.field(name).type
            if not (pa.types.is_integer(type) or type in (pa.string(), pa.date32(), pa.bool_())):
                raise self.unsupported(
                    f"it is partitioned by `{name}`, which is not text, an integer, a date or a boolean"
                )

    def stored_files(self) -> tuple[Store, list[str]]:
        return self.store, [path for path in self.store.paths() if is_own_data_path(self.metadata["id"], path)]

    def path_in_store(self, file: DataFile) -> str:
        return unquote(file.path)

    def delete_history(self) -> None:
        with self._loaded(self._version) as table:
            removed = table.vacuum(retention_hours=0, dry_run=True, enforce_retention_duration=False)
        # Whether `vacuum` decodes the paths of the log depends on its version.
        paths = {*removed, *map(unquote, removed)} & self.store.paths()
        self.store.delete_all(paths - set(map(self.path_in_store, self.entries())))
        if self.metadata["partitionColumns"]:
            self._forget_partitions()

    def _forget_partitions(self) -> None:
        """Removes the partitions that no longer exist from the log, because their names are values of deleted rows."""
        files = self.entries()
        paths = set(map(self.path_in_store, files))
        partitions = {
            frozenset((name, value_text(value)) for name, value in self._known_values(file).items()) for file in files
        }

        def is_gone(file: Action) -> bool:
            values = frozenset((name, text) for name, text in dict(file.get("partitionValues") or {}).items() if text)
            return values not in partitions and unquote(file["path"]) not in paths

        if without_files(self.store, self._version, is_gone):
            # New readers then start at a checkpoint, and do not read entries while they change.
            self._checkpoint()
            replace_files(self.store, without_files(self.store, self._version, is_gone))

    def _possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        paths = self.store.paths()
        # Another program may have added a file outside the store, by its URL.
        return [file for file in files if unquote(file.path) not in paths and ":/" not in unquote(file.path)]

    def unused_files(self) -> list[str]:
        """Returns our files that no version has listed during `delta.deletedFileRetentionDuration`."""
        with self._loaded(self._version) as table:
            # A full vacuum would list the directory, and fail at a file name that deltalake cannot encode.
            removed = table.vacuum(retention_hours=0, dry_run=True, enforce_retention_duration=False)
            recent = set(removed) - set(table.vacuum(dry_run=True))
        # Whether `vacuum` decodes the paths of the log depends on its version.
        listed = [file.path for file in self.entries()]
        used = recent | {unquote(path) for path in [*recent, *listed]}
        return [path for path in self.stored_files()[1] if path not in used]

    def append_entry(self, actions: list[Action], state: State, metadata: Action, protocol: Action, rows: int) -> None:
        """Commits the next entry of the log. The other arguments describe the table after it."""
        entry = "".join(f"{json.dumps(action)}\n" for action in actions).encode()
        self.store.write_if(entry_path(self._version + 1), entry, None)
        self._newest_entry = entry
        self._version += 1
        self.metadata = metadata
        self.protocol = protocol
        self._define(state)
        self.rows = rows
        self.gap = None
        if self._version and self._version % CHECKPOINT_COMMITS == 0:
            self._checkpoint()
            self._shorten_log()

    def _checkpoint(self) -> None:
        # Work in a copy of the log, because a checkpoint that a power failure has cut off makes the table unreadable.
        with self._copy_of_log(self._version) as copy:
            with self._errors():
                deltalake.DeltaTable(copy).create_checkpoint()
            # The sorting writes `_last_checkpoint` after the checkpoint that it names.
            for file in sorted((copy / LOG).iterdir()):
                if file.name not in self._downloads:
                    self.store.write(f"{LOG}/{file.name}", file.read_bytes())

    def _shorten_log(self) -> None:
        try:
            self.store.delete_all(expired_files(self.store, self.metadata["configuration"], _now_ms()))
        except OSError as error:
            # The commit has succeeded, and an export that only appends needs no permission to delete.
            log.warning("cannot delete the expired log entries of `%s`: %s", self.name, error)


class _DeltaTransaction(Transaction):
    """Builds one entry of the log."""

    def __init__(self, table: DeltaTable, state: State, *, deletes_replaced: bool) -> None:
        self._table = table
        self._deletes_replaced = deletes_replaced
        self._uploads: set[str] = set()
        self._layout = table.layout(state)
        self._partition_columns = self._layout.new_partitioning or table.metadata.get("partitionColumns", [])
        self._has_folders = bool({*self._partition_columns} & {*state.folder_columns})
        # A field stays in the files, because its partition cannot tell empty text from null.
        left_out = {*self._partition_columns} & {*state.partitioning.added_columns}
        self._file_schema = pa.schema([each for each in self._layout.columns if each.name not in left_out])
        self.columns = TableColumns(self._layout.columns)
        self.file_columns = TableColumns(self._file_schema)
        self.partitioner = SharedPartitioner(table, state, _fields(self._partition_columns, state))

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
        unused = self._table.unused_files() if (self._deletes_replaced or is_merge) and self._table.state else []
        rewritten = [file for file in files if file.replaces]
        if self._table.state and not (state.current or removed) and 0 < len(rewritten) < len(files):
            # All files of an entry must have the same `dataChange`, and streams must only get the new rows.
            self._write_entry(replace(state, position=self._table.state.position), rewritten, ())
            files = [file for file in files if not file.replaces]
        self._write_entry(state, files, removed)
        # Deleting is safe only now: another exporter that had just uploaded one of these files can no longer commit it.
        for path in unused:
            self._table.store.delete(path)
            self._table.store.delete_if_empty(dirname(path))

    def discard(self) -> None:
        table = self._table
        table.refresh()
        table.store.delete_all(self._uploads - set(map(table.path_in_store, table.entries())))

    def _is_set(self, name: str) -> bool:
        return str(self._table.metadata.get("configuration", {}).get(name)).lower() == "true"

    def _write_entry(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile]) -> None:
        self._table.store.claim(self._table.format)
        now_ms = _now_ms()
        # Streams skip an entry that changes no data.
        changes_data = bool(removed) or any(not file.replaces for file in files)
        if removed:
            operation = "MERGE" if files else "DELETE"
        else:
            operation = "OPTIMIZE" if state == self._table.state else "STREAMING UPDATE"
        commit_info: Action = {"timestamp": now_ms, "operation": operation, "engineInfo": ENGINE + __version__}
        # Another program's `DELETE` or `MERGE` does not conflict with a commit that only adds rows and has read none.
        is_blind_append = not (state.current or removed or any(file.replaces for file in files))
        commit_info |= {"operationParameters": {}, "isBlindAppend": is_blind_append}
        actions: list[Action] = [{"commitInfo": commit_info}]
        metadata = self._next_metadata(state, now_ms)
        protocol = needed_protocol(self._table.protocol, metadata)
        if protocol != self._table.protocol:
            actions.append({"protocol": protocol})
        if metadata != self._table.metadata:
            actions.append({"metaData": metadata})
        removals = [*replaced_files(files), *removed]
        rows = self._table.rows + sum(file.rows for file in files) - sum(old.rows for old in removals)
        versions = {ROWS_APPLICATION: rows}
        for at, end in state.offsets.items():
            parts = {"": end} | packed_record(state.position.last_records.get(at), end)
            versions |= {_application(state, at) + suffix: number for suffix, number in parts.items()}
        # With `delta.setTransactionRetentionDuration`, Spark discards a `txn` without a time at once.
        actions += [{"txn": {"appId": name, "version": n, "lastUpdated": now_ms}} for name, n in versions.items()]
        for file in files:
            folder = state.folder_path(file.folder) if self._has_folders else ""
            path = new_data_path(metadata["id"], folder)
            statistics = file_statistics(file, self._file_schema, metadata)
            # Escape the path, because the paths in the log are URLs.
            added = {"path": quote(path, safe="/="), "size": file.size, "stats": statistics}
            added |= {"partitionValues": self._partition_values(file), "dataChange": changes_data}
            actions.append({"add": {**added, "modificationTime": now_ms}})
            self._table.store.upload(file.local, path)
            self._uploads.add(path)
        for old in removals:
            entry = {"path": old.path, "size": old.size, "partitionValues": self._partition_values(old)}
            # Without this flag, readers ignore the size and the partition, which the change feed needs.
            entry["extendedFileMetadata"] = True
            if vector := self._table.vectors.get(old.path):
                entry["deletionVector"] = {name: value for name, value in vector.items() if value is not None}
            actions.append({"remove": {**entry, "dataChange": changes_data, "deletionTimestamp": now_ms}})
        self._table.append_entry(actions, state, metadata, protocol, rows)

    def _next_metadata(self, state: State, now_ms: int) -> Action:
        """Returns the columns and the properties after a commit."""
        metadata = self._table.metadata or {"id": str(uuid.uuid4()), "createdTime": now_ms, "format": PARQUET}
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
        layout = self._layout
        old = json.loads(metadata.get("schemaString", "null"))
        wanted = json.loads(deltalake.Schema.from_arrow(layout.columns).to_json())
        schema = layout.merged(old, wanted)
        if schema != old:
            metadata["schemaString"] = json.dumps(schema, separators=(",", ":"))
        return metadata | {"partitionColumns": self._partition_columns}

    def _partition_values(self, file: DataFile | NewFile) -> dict[str, str | None]:
        types = {each.name: each.type for each in [*self._table.stored_columns, *self._layout.columns]}
        pairs = zip(self._partition_columns, file.partition, strict=True)
        return {name: None if value is None else value_text(_plain(value, types[name])) for name, value in pairs}


def _changed_files(actions: list[Action]) -> set[tuple[str, str | None]]:
    """Returns the path and the deletion vector of each file that an entry adds or removes."""
    files = set()
    for action in actions:
        if file := action.get("add") or action.get("remove"):
            vector = file.get("deletionVector") or {}
            files.add((unquote(file["path"]), vector.get("pathOrInlineDv")))
    return files


def _fields(partition_columns: Iterable[str], state: State | None = None) -> list[PartitionField]:
    """Only the fields that divide new rows need a `state`."""
    return [PartitionField((name,), "identity", partial(_stored_value, state, name)) for name in partition_columns]


def _stored_value(state: State | None, column: str, value: Any) -> Any:
    """Returns the value of a partition. In the log, empty text means null."""
    if value == "" and state:
        check_empty_text(state, column)
        return None
    return value


def _plain(value: bool | int | str, type: pa.DataType) -> bool | int | str:
    """Returns the number of a date as text, and any other value unchanged."""
    return (EPOCH + timedelta(int(value))).isoformat() if type == pa.date32() else value


def _number(value: object) -> Any:
    """Returns a date as its number, and any other value unchanged."""
    return (value - EPOCH).days if type(value) is date else value
