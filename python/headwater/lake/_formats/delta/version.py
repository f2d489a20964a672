"""Loads a version of a Delta table, with the state of its export.

The offsets and last records are `txn` actions, which survive checkpoints and `OPTIMIZE`. The rest of the state is a
table property. It rarely changes, which matters because such a change aborts the transactions of all other writers.
`RESTORE` resets the property but not the `txn` actions, so the offsets then come from the restored version.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import count
from typing import Any, cast
from urllib.parse import unquote

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.errors import MisuseError
from headwater.lake._formats.delta.actions import Action, Metadata, Protocol
from headwater.lake._formats.delta.log import DeltaLog, commit_info, deltalake
from headwater.lake._formats.delta.position import ROWS_APPLICATION, with_position
from headwater.lake._formats.errors import foreign_rows_error, gap_from_rows
from headwater.lake._formats.shared import STATE_PROPERTY
from headwater.lake._formats.shared.partition_fields import PartitionField
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._state.state import State

ENGINE = "headwater/"
PARQUET = {"provider": "parquet", "options": {}}


@dataclass(frozen=True)
class Version:
    """The defaults are those of a missing table."""

    table_name: str
    number: int = -1
    metadata: Metadata = field(default_factory=Metadata)
    protocol: Protocol = field(default_factory=Protocol)
    # Its entry in the log, which shows whether the table has been deleted and created again.
    entry: bytes | None = None
    # The state as the log has it. `schema.state` also reflects what other programs have done to the columns.
    stored_state: State | None = None
    rows: int = 0
    # See `Table.gap`.
    gap: str | None = None

    @cached_property
    def schema(self) -> SharedSchema:
        text = self.metadata.get("schemaString")
        columns = pa.schema(deltalake.Schema.from_json(text).to_arrow() if text and json.loads(text)["fields"] else [])
        fields = [PartitionField((name,), "identity", lambda value: value) for name in self.partition_columns]
        return SharedSchema.of(self.table_name, columns, fields, self.stored_state)

    @property
    def partition_columns(self) -> list[str]:
        return list(self.metadata.get("partitionColumns", ()))

    @property
    def properties(self) -> Mapping[str, str]:
        return dict(self.metadata.get("configuration", {}))


class VersionReader:
    def __init__(self, log: DeltaLog) -> None:
        self._log = log
        # The number of rows in the files without statistics, by their path.
        self._counted_rows: dict[str, int] = {}

    def newest(self, known: Version) -> Version:
        """Returns `known` itself after two small reads, if it is still the newest."""
        log = self._log
        is_same = known.stored_state and known.entry and log.entry(known.number) == known.entry
        if is_same and not log.entry(known.number + 1):
            return known
        if not log.names():
            return Version(log.name)
        if found := self._without_columns():
            return found
        with log.opened(None) as table:
            number = table.version()
            version = Version(log.name, number, _metadata(table), _protocol(table), log.entry(number))
            return self._with_state(version, table)

    def _without_columns(self) -> Version | None:
        """Loads a table that was created without columns, which deltalake cannot open. None if it is not one."""
        found: Action = {}
        for number in count():
            actions = self._log.actions(number)
            if actions is None:
                break
            for action in actions:
                found |= {name: action[name] for name in ("protocol", "metaData") if name in action}
            if "metaData" not in found or json.loads(found["metaData"]["schemaString"])["fields"]:
                return None
        return Version(self._log.name, number - 1, found["metaData"], found["protocol"]) if found else None

    def _with_state(self, version: Version, table: Any) -> Version:
        name = self._log.name
        added = pa.table(table.get_add_actions())
        has_vectors = "deletionVectors" in version.protocol.get("writerFeatures", ())
        if has_vectors and "deletion_vector" not in added.column_names:
            raise MisuseError(f"the table `{name}` has deletion vectors", hint="install deltalake 1.7 or later")
        if table.transaction_version(ROWS_APPLICATION) is None and STATE_PROPERTY not in version.properties:
            if len(added):
                raise foreign_rows_error(name)
            return version
        state = self._stored_state(version)
        rows = sum(self.row_counts(added))
        number, is_certain = self._version_with_offsets(version.number)
        with nullcontext(table) if number == version.number else self._log.opened(number) as exported:
            gap = None if is_certain else gap_from_rows(name, rows, exported.transaction_version(ROWS_APPLICATION))
            return replace(version, stored_state=with_position(name, state, exported), rows=rows, gap=gap)

    def _stored_state(self, version: Version) -> State:
        """Returns the newest stored state. Also searches the log, because some tools remove unknown properties."""
        stored = version.properties.get(STATE_PROPERTY)
        number = version.number - 1
        while stored is None and (actions := self._log.actions(number)):
            metadata = next((action["metaData"] for action in actions if "metaData" in action), None)
            if metadata is not None:
                stored = metadata["configuration"].get(STATE_PROPERTY)
            number -= 1
        if stored is None:
            raise foreign_rows_error(self._log.name)
        return State.from_text(stored)

    def row_counts(self, added: pa.Table) -> list[int]:
        """Returns the number of rows in each file. Other programs need not write it into the log."""
        pairs = list(zip(added["path"].to_pylist(), added["num_records"].to_pylist(), strict=True))
        known = self._counted_rows
        self._counted_rows = {path: known.get(path) or self._count(path) for path, rows in pairs if rows is None}
        return [self._counted_rows.get(path, rows) for path, rows in pairs]

    def _count(self, path: str) -> int:
        with suppress(FileNotFoundError, pa.ArrowInvalid), self._log.store.open(unquote(path)) as file:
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
            actions = self._log.actions(version)
            if actions is None:
                return newest, False
            info = commit_info(actions)
            if differing or info.get("operation") == "RESTORE":
                differing ^= _changed_files(actions)
                found = version - 1
            elif str(info.get("engineInfo")).startswith(ENGINE):
                return found, True
        return newest, False


def _metadata(table: Any) -> Metadata:
    metadata = table.metadata()
    return {
        "id": metadata.id,
        "name": metadata.name,
        "description": metadata.description,
        "createdTime": metadata.created_time,
        "format": PARQUET,
        "schemaString": table.schema().to_json(),
        "partitionColumns": metadata.partition_columns,
        "configuration": metadata.configuration,
    }


def _protocol(table: Any) -> Protocol:
    protocol = table.protocol()
    parts = {
        "minReaderVersion": protocol.min_reader_version,
        "minWriterVersion": protocol.min_writer_version,
        "readerFeatures": protocol.reader_features,
        "writerFeatures": protocol.writer_features,
    }
    return cast("Protocol", {name: value for name, value in parts.items() if value is not None})


def _changed_files(actions: list[Action]) -> set[tuple[str, str | None]]:
    """Returns the path and the deletion vector of each file that an entry adds or removes."""
    files = set()
    for action in actions:
        if file := action.get("add") or action.get("remove"):
            vector = file.get("deletionVector") or {}
            files.add((unquote(file["path"]), vector.get("pathOrInlineDv")))
    return files
