"""The interface between the exporter and the three table formats.

    refresh ─► state ─► begin ─► the exporter writes local files ─► commit, or ConflictError

A commit stores files and offsets together, and only if the table has not changed since `refresh`. It is never
repeated: after any failure, the exporter starts again from the offsets that the table has.
"""

from __future__ import annotations

import base64
import json
import re
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import IO, Any, ClassVar, Literal

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.errors import MisuseError, StorageError

Format = Literal["parquet", "iceberg", "delta"]

# The version of the stored state; increased when its meaning changes.
STATE_VERSION = 1
# The table property with the state.
STATE_PROPERTY = "headwater.state"
# Readers turn this name of a folder into null.
NO_DAY = "__HIVE_DEFAULT_PARTITION__"


class ConflictError(StorageError):
    """Another writer has changed the table."""

    def __init__(self) -> None:
        super().__init__("another writer has changed the table; try again", retriable=True)


@dataclass(frozen=True)
class State:
    """Everything that a later export needs to continue a table."""

    topic: str
    topic_id: str | None
    # The next offset of each partition.
    offsets: dict[int, int]
    partition_by: str | None
    # The options of `scan` that select records and columns.
    options: dict[str, Any]
    # The columns, without `day_column`.
    schema: pa.Schema
    # What inference has seen so far.
    inference: str | None

    @property
    def day_column(self) -> str | None:
        """A name that needs no escaping in a path, and that does not hide its folders from readers."""
        return self.partition_by and re.sub(r"[^A-Za-z0-9]", "_", self.partition_by).lstrip("_") + "_day"

    @property
    def table_schema(self) -> pa.Schema:
        return self.schema.append(pa.field(self.day_column, pa.date32())) if self.day_column else self.schema

    def folder(self, day: date | None) -> str:
        """Returns the folder of a day with a final slash; nothing if the table is not partitioned."""
        return f"{self.day_column}={day or NO_DAY}/" if self.day_column else ""

    def to_json(self) -> str:
        schema = base64.b64encode(self.schema.serialize()).decode()
        return json.dumps({**vars(self), "schema": schema, "version": STATE_VERSION}, sort_keys=True)

    @staticmethod
    def from_json(text: str, **changes: Any) -> State:
        fields = json.loads(text) | changes
        if fields.pop("version") != STATE_VERSION:
            raise StorageError("the table was written by a newer version of Headwater; upgrade this one")
        fields["offsets"] = {int(partition): offset for partition, offset in fields["offsets"].items()}
        fields["schema"] = pa.ipc.read_schema(pa.py_buffer(base64.b64decode(fields["schema"])))
        return State(**fields)


@dataclass(frozen=True)
class DataFile:
    """A file of a table. Only the table interprets `path`."""

    path: str
    day: date | None
    rows: int
    size: int
    # Set if the file lacks this column, as in a single export.
    partition: int | None = None


@dataclass(frozen=True)
class NewFile:
    """A finished local file with a unique name. It has new records, or the rows of the files that it `replaces`."""

    local: Path
    day: date | None
    rows: int
    size: int
    replaces: Sequence[DataFile] = ()

    @property
    def name(self) -> str:
        return f"part-{self.local.name}.parquet"

    @property
    def added_rows(self) -> int:
        return self.rows - sum(old.rows for old in self.replaces)

    def bounds(self, schema: pa.Schema) -> Iterator[tuple[pa.Field, int, int, int]]:
        """Yields the minimum, the maximum and the number of nulls of the integer, date and timestamp columns."""
        footer = pq.read_metadata(self.local)
        for index, column in enumerate(footer.schema):
            if column.path != column.name:
                continue
            field = schema.field(column.name)
            groups = [footer.row_group(group).column(index).statistics for group in range(footer.num_row_groups)]
            is_ordered = pa.types.is_integer(field.type) or pa.types.is_temporal(field.type)
            if is_ordered and groups and all(group is not None and group.has_min_max for group in groups):
                low, high = min(group.min_raw for group in groups), max(group.max_raw for group in groups)
                yield field, low, high, sum(group.null_count for group in groups)


class Table(ABC):
    """A table, which may not exist yet."""

    format: ClassVar[Format]
    # Whether readers take the columns from the table's metadata, so that a new column needs no change of old files.
    has_schema: ClassVar[bool] = True

    # The location or the name, for messages.
    name: str
    # As of the last `refresh`; None if the table does not exist.
    state: State | None = None
    # Says why the table may lack rows from before its offsets. The next commit clears it.
    gap: str | None = None
    # A directory for unfinished files on the file system of the table; None for the temporary directory.
    scratch: Path | None = None

    @abstractmethod
    def refresh(self) -> None:
        """Loads the newest version. Changes nothing."""

    @abstractmethod
    def recover(self) -> None:
        """Completes the last commit, whose writer may have been killed."""

    @abstractmethod
    def files(self) -> list[DataFile]:
        """Returns the files of the loaded version."""

    @abstractmethod
    def open(self, file: DataFile) -> IO[bytes]:
        """Opens a file for reading."""

    @abstractmethod
    def begin(self, state: State) -> pa.Schema:
        """Prepares a commit of `state`, and returns the schema that its files must have."""

    @abstractmethod
    def commit(self, state: State, files: Sequence[NewFile]) -> None:
        """Stores both durably and atomically, or raises `ConflictError`."""

    def make_writable(self, zstd_level: int) -> bool:
        """Prepares the table for its first `begin`. Returns whether this has changed and reloaded it."""
        return False

    def check_rows(self, found: int, committed: int) -> None:
        """Notices a rollback that the history no longer shows."""
        if found != committed:
            self.gap = (
                f"the table `{self.name}` has {found} rows instead of {committed}, and its history has expired, so it "
                "may have been rolled back to unknown offsets"
            )

    def unsupported(self, reason: str) -> MisuseError:
        return MisuseError(f"cannot use the table `{self.name}`: {reason}; export to a new table")
