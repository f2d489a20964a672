"""A Delta table. deltalake reads its log and computes checkpoints; the entries of the log are written here.

deltalake 1.7 does reject the slower of two writers. But it never syncs an entry, and one that a power failure has cut
off makes the table unreadable. It also cannot commit files together with a property, and it drops the new columns of an
append; `test_lake_maintenance.py` shows both failures. An entry is a few lines of JSON, and creating it is the commit.

The offsets and last batches are `txn` actions, which survive checkpoints and `OPTIMIZE`. The rest of the state is a
table property. It rarely changes, which matters because such a change aborts the transactions of all other writers.
`RESTORE` resets the property but not the `txn` actions, so the offsets then come from the restored version.
"""

from __future__ import annotations

import json
import os
import re
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import date, datetime, timedelta
from posixpath import dirname
from typing import IO, Any
from urllib.parse import unquote

import pyarrow as pa
import pyarrow.compute as pc

from headwater._extras import require
from headwater._headwater import TableColumns, __version__
from headwater._runtime.waits import waiting
from headwater.errors import MisuseError, StorageError
from headwater.lake._arrow import bounds, table_schema
from headwater.lake._names import is_own_data_path, new_data_path
from headwater.lake._store import LocalStore, S3Store, Store, scratch_directory
from headwater.lake._table import KEPT_SECONDS, SLOW_SECONDS, STATE_PROPERTY, DataFile, NewFile, State, Table

deltalake = require("deltalake", "delta")

LOG = "_delta_log"
# The entries and the checkpoints in it.
LOG_FILE = re.compile(r"[0-9]{20}\.(json|checkpoint(\.[0-9]+\.[0-9]+)?\.parquet)")
CHECKPOINT_COMMITS = 100
ENGINE = "headwater/"
# A `txn` whose version is the number of rows after the last export.
ROWS_APPLICATION = "headwater:rows"
# The features of the protocol that this writer supports.
WRITER_FEATURES = {"appendOnly", "invariants", "timestampNtz"}

Action = dict[str, Any]


def _entry(version: int) -> str:
    return f"{LOG}/{version:020}.json"


def _application(state: State, partition: int) -> str:
    return f"headwater:{state.topic}:{state.topic_id}:{partition}"


def _packed(batch: str | None, offset: int) -> int:
    """Returns a last batch as the version of a `txn`: its distance from the offset, and its checksum. 0 is none."""
    first, _, checksum = (batch or f"{offset}-0").partition("-")
    distance = offset - int(first)
    return distance << 32 | int(checksum, 16) if 0 < distance < 1 << 31 else 0


def _schema(state: State) -> str:
    return str(deltalake.Schema.from_arrow(table_schema(state)).to_json())


class DeltaTable(Table):
    format = "delta"

    def __init__(self, store: Store) -> None:
        if unquote(store.location) != store.location:
            raise MisuseError(f"deltalake cannot read a table at `{store.location}`", hint="choose a path without `%`")
        self.name, self.scratch, self._store = store.location, store.scratch, store
        self._version, self._rows = -1, 0
        self._metadata: Action = {}

    @contextmanager
    def _loaded(self, version: int | None) -> Iterator[Any]:
        is_remote = isinstance(self._store, S3Store)
        options = {}
        if isinstance(self._store, S3Store) and self._store.endpoint and self._store.endpoint.startswith("http://"):
            options = {"AWS_ALLOW_HTTP": "true", "AWS_ENDPOINT_URL": self._store.endpoint}
        try:
            with waiting(f"the log of `{self.name}`", after=SLOW_SECONDS):
                yield deltalake.DeltaTable(self.name, version=version, storage_options=options)
        except (deltalake.exceptions.DeltaError, OSError) as error:
            is_outage = is_remote and isinstance(error, OSError)
            raise StorageError(f"cannot read the Delta table `{self.name}`: {error}", retriable=is_outage) from None

    def _log_files(self) -> list[str]:
        return list(filter(LOG_FILE.fullmatch, self._store.names(LOG, "0")))

    def refresh(self) -> None:
        read = self._store.read
        if self.state and read(_entry(self._version)) and not read(_entry(self._version + 1)):
            return
        self.state, self.gap, self._rows = None, None, 0
        if not self._log_files():
            self._version, self._metadata = -1, {}
            return
        with self._loaded(None) as table:
            metadata = table.metadata()
            state = self._read_state(table)
            self.state, self._version = state, table.version()
        self._metadata = {
            "id": metadata.id,
            "name": metadata.name,
            "description": metadata.description,
            "createdTime": metadata.created_time,
            "configuration": metadata.configuration,
        }

    def _read_state(self, table: Any) -> State:
        protocol, stored = table.protocol(), table.metadata().configuration.get(STATE_PROPERTY)
        if stored is None:
            raise self.unsupported(f"it lacks the property `{STATE_PROPERTY}`")
        if protocol.min_writer_version not in (2, 7) or not WRITER_FEATURES.issuperset(protocol.writer_features or ()):
            raise self.unsupported(f"another program has enabled features that the exporter lacks ({protocol})")
        state = State.from_json(stored)
        if table.schema().to_json() != _schema(state):
            raise self.unsupported("another program has changed its columns")
        self._rows = pc.sum(pa.table(table.get_add_actions())["num_records"]).as_py() or 0
        version, is_certain = self._version_with_offsets(table.version())
        if version != table.version():
            with self._loaded(version) as restored:
                table = restored
        if not is_certain:
            self.check_rows(self._rows, table.transaction_version(ROWS_APPLICATION))
        offsets = {partition: table.transaction_version(_application(state, partition)) for partition in state.offsets}
        if None in offsets.values():
            raise self.unsupported("its offsets have been removed")
        packed = {at: table.transaction_version(f"{_application(state, at)}:batch") for at in offsets}
        batches = {at: f"{offsets[at] - (each >> 32)}-{each & 0xFFFF_FFFF:08x}" for at, each in packed.items() if each}
        return replace(state, offsets=offsets, last_batches=batches)

    def _version_with_offsets(self, newest: int) -> tuple[int, bool]:
        """Returns the version whose offsets match the rows, and whether the log reaches back to its export.

        Each program describes the target of a `RESTORE` in its own way, and perhaps as a local time. So this undoes
        entries until the files are those after the `RESTORE` again.
        """
        found = newest
        differing: set[str] = set()
        for version in range(newest, -1, -1):
            if (entry := self._store.read(_entry(version))) is None:
                return newest, False
            actions = [json.loads(line) for line in entry.splitlines() if line]
            about: Action = next((action["commitInfo"] for action in actions if "commitInfo" in action), {})
            if differing or about.get("operation") == "RESTORE":
                files = (action.get("add") or action.get("remove") for action in actions)
                differing ^= {unquote(file["path"]) for file in files if file}
                found = version - 1
            elif str(about.get("engineInfo")).startswith(ENGINE):
                return found, True
        return newest, False

    def recover(self) -> None:
        """Does nothing, because a Delta commit is never half done."""

    def files(self) -> list[DataFile]:
        if self.state is None:
            return []
        with self._loaded(self._version) as table:
            added = pa.table(table.get_add_actions(flatten=True))
        day = f"partition.{self.state.day_column}"
        added = added.select(
            [name for name in added.column_names if name in ("path", day, "num_records", "size_bytes")]
        )
        return [
            DataFile(row["path"], row.get(day), row["num_records"] or 0, row["size_bytes"]) for row in added.to_pylist()
        ]

    def open(self, file: DataFile) -> IO[bytes]:
        return self._store.open(unquote(file.path))

    def begin(self, state: State) -> TableColumns:
        return state.columns.without_json()

    def stored_files(self) -> tuple[Store, list[str]]:
        return self._store, [path for path in self._store.paths() if is_own_data_path(self._metadata["id"], path)]

    def _unseen(self, files: Sequence[DataFile]) -> list[DataFile]:
        paths = self._store.paths()
        # Another program may have added a file outside the store, by its URL.
        return [file for file in files if unquote(file.path) not in paths and ":/" not in unquote(file.path)]

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        self.commit(state, [], files)

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        if removed and self._metadata["configuration"].get("delta.appendOnly", "").lower() == "true":
            raise MisuseError(
                f"cannot remove files from the append-only table `{self.name}`",
                hint="unset its property `delta.appendOnly`",
            )
        unused = self._unused_files() if state.is_current and self.state else []
        self._commit(state, files, removed)
        # An exporter that had uploaded one of these before this commit can no longer commit it.
        for path in unused:
            self._store.delete(path)
            self._store.delete_if_empty(dirname(path))

    def _unused_files(self) -> list[str]:
        """Returns our files that no version has listed during `delta.deletedFileRetentionDuration`."""
        with self._loaded(self._version) as table:
            # A full vacuum would list the directory, and fail at a file name that deltalake cannot encode.
            removed = table.vacuum(retention_hours=0, dry_run=True, enforce_retention_duration=False)
            recent = set(removed) - set(table.vacuum(dry_run=True))
        used = set(map(unquote, [*recent, *(file.path for file in self.files())]))
        return [path for path in self.stored_files()[1] if path not in used]

    def _commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile]) -> None:
        self._store.claim(self.format)
        now_ms, is_merge = time.time_ns() // 1_000_000, state == self.state
        operation = ("MERGE" if files else "DELETE") if removed else "OPTIMIZE" if is_merge else "STREAMING UPDATE"
        about = {"timestamp": now_ms, "operation": operation, "engineInfo": ENGINE + __version__}
        actions: list[Action] = [{"commitInfo": about | {"operationParameters": {}}}]
        metadata = self._metadata or {"id": str(uuid.uuid4()), "createdTime": now_ms, "configuration": {}}
        stored = replace(state, offsets=dict.fromkeys(state.offsets, 0), last_batches={}).to_json()
        if metadata["configuration"].get(STATE_PROPERTY) != stored:
            columns = ",".join(_statistics_columns(state))
            skipping = (
                {"delta.dataSkippingStatsColumns": columns} if columns else {"delta.dataSkippingNumIndexedCols": "0"}
            )
            # The columns of a provisional table can still be dropped.
            skipping = {} if state.is_provisional else skipping
            kept = (
                {"delta.deletedFileRetentionDuration": f"interval {KEPT_SECONDS} seconds"} if state.is_current else {}
            )
            metadata = metadata | {
                "configuration": skipping | kept | metadata["configuration"] | {STATE_PROPERTY: stored}
            }
            actions += _definition(state, metadata, is_new=self._version < 0)
        for at, end in state.offsets.items():
            versions = {"": end, ":batch": _packed(state.last_batches.get(at), end)}
            actions += [
                {"txn": {"appId": _application(state, at) + name, "version": n}} for name, n in versions.items()
            ]
        rows = self._rows + sum(file.added_rows for file in files) - sum(file.rows for file in removed)
        actions.append({"txn": {"appId": ROWS_APPLICATION, "version": rows}})
        for file in files:
            path = new_data_path(metadata["id"], state.folder(file.day))
            # Streams skip the files that change no data.
            both = {"partitionValues": _partition(state, file.day), "dataChange": not file.replaces}
            added = {"path": path, "size": file.size, "stats": _statistics(file, state)}
            actions.append({"add": {**both, **added, "modificationTime": now_ms}})
            for old in file.replaces:
                actions.append({"remove": {**both, "path": old.path, "size": old.size, "deletionTimestamp": now_ms}})
            self._store.upload(file.local, path)
        for old in removed:
            entry = {"path": old.path, "size": old.size, "partitionValues": _partition(state, old.day)}
            actions.append({"remove": {**entry, "dataChange": True, "deletionTimestamp": now_ms}})
        lines = "".join(f"{json.dumps(action)}\n" for action in actions)
        self._store.write_if(_entry(self._version + 1), lines.encode(), None)
        self.state, self._version, self._metadata = state, self._version + 1, metadata
        self._rows, self.gap = rows, None
        if self._version and self._version % CHECKPOINT_COMMITS == 0:
            self._checkpoint()

    def _checkpoint(self) -> None:
        if not isinstance(self._store, LocalStore):
            with self._loaded(self._version) as table:
                table.create_checkpoint()
            return
        # Work in a copy of the log, because a checkpoint that a power failure has cut off makes the table unreadable.
        names = self._log_files()
        first = max((name for name in names if name.endswith(".checkpoint.parquet")), default="")
        names = [name for name in names if name >= first]
        with scratch_directory(self.scratch) as scratch:
            copy = scratch.new_path()
            (copy / LOG).mkdir(parents=True)
            for name in names:
                os.link(self._store.root / LOG / name, copy / LOG / name)
            deltalake.DeltaTable(copy).create_checkpoint()
            # The sorting writes `_last_checkpoint` after the checkpoint that it names.
            for file in sorted((copy / LOG).iterdir()):
                if file.name not in names:
                    self._store.write(f"{LOG}/{file.name}", file.read_bytes())


def _partition(state: State, day: date | None) -> dict[str, str | None]:
    return {state.day_column: day.isoformat() if day else None} if state.day_column else {}


def _definition(state: State, metadata: Action, *, is_new: bool) -> list[Action]:
    """Returns the actions that set the columns and the properties."""
    schema = _schema(state)
    # A table keeps a feature that its columns no longer need.
    protocol: list[Action] = [{"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}] if is_new else []
    if '"timestamp_ntz"' in schema:
        features = {"readerFeatures": ["timestampNtz"], "writerFeatures": sorted(WRITER_FEATURES)}
        protocol = [{"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, **features}}]
    columns = {"schemaString": schema, "partitionColumns": [state.day_column] if state.day_column else []}
    return [*protocol, {"metaData": metadata | columns | {"format": {"provider": "parquet", "options": {}}}}]


def _statistics_columns(state: State) -> list[str]:
    """Returns the columns that have bounds in every file.

    The table must name them: deltalake skips a file that lacks the bounds of a column for which it expects them.
    """
    return [name for name in (state.record.offset, state.record.timestamp) if name in state.columns.names]


def _statistics(file: NewFile, state: State) -> str:
    schema, columns = table_schema(state), _statistics_columns(state)
    lows, highs, nulls = {}, {}, {}
    for field, low, high, null_count in bounds(file, schema):
        if field.name in columns:
            lows[field.name], highs[field.name] = _bound(low, field.type), _bound(high, field.type)
            nulls[field.name] = null_count
    return json.dumps({"numRecords": file.rows, "minValues": lows, "maxValues": highs, "nullCount": nulls})


def _bound(raw: int, type: pa.DataType) -> int | str:
    if not pa.types.is_timestamp(type):
        return raw
    # The text form only has the years 1 to 9999.
    epoch = datetime(1970, 1, 1)
    moment = epoch + min(max(timedelta(microseconds=raw), datetime.min - epoch), datetime.max - epoch)
    return moment.isoformat(timespec="milliseconds") + "Z"
