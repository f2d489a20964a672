"""The interface between the exporter and the three table formats.

    refresh ─► state ─► begin ─► the exporter writes local files ─► commit, or ConflictError

A commit is one conditional write of files and offsets, which fails if the table has changed since `refresh`. It is
never repeated. So a crash, a lost response and a second exporter are all handled in the same way: load the table again.
"""

from __future__ import annotations

import json
import logging
import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import date
from pathlib import Path
from typing import IO, Any, ClassVar, Literal

from headwater._clients.types import Offsets
from headwater._headwater import Inference, TableColumns, TableRows
from headwater._sources.names import DECODED, RecordColumns, record_columns
from headwater.errors import MisuseError, OffsetError, StorageError
from headwater.lake._stores.store import Store

log = logging.getLogger("headwater.lake")

Format = Literal["parquet", "iceberg", "delta"]
# The values by which a table has divided its rows. Only the table interprets them.
Partition = tuple[Any, ...]

# The version of the stored state; increased when its meaning changes.
STATE_VERSION = 3
# The table property with the state.
STATE_PROPERTY = "headwater.state"
# Readers turn this name of a folder into null.
NO_DAY = "__HIVE_DEFAULT_PARTITION__"
EPOCH = date(1970, 1, 1)
# A writer gives up after this many conflicts in a row.
CONFLICTS_MAX = 20
# The options that choose types.
SCHEMAS = ("value_schema", "key_schema")
LISTED_MAX = 8
# How long Iceberg and Delta keep the replaced files of a current state for running queries, unless a property says so.
KEPT_SECONDS = 600


def listed(items: list[str]) -> str:
    more = [f"and {len(items) - LISTED_MAX} more"] if len(items) > LISTED_MAX else []
    return "; ".join(items[:LISTED_MAX] + more)


def quoted(name: str) -> str:
    """Returns the name of a field in the syntax of a value schema."""
    return f"`{name.replace('`', '``')}`"


@dataclass(frozen=True)
class State:
    """Everything that a later export needs to continue a table."""

    topic: str
    topic_id: str | None
    # The next offset of each partition.
    offsets: dict[int, int]
    # The table only has records from the first time up to the second, in ms.
    times: tuple[int | None, int | None]
    partition_by: str | None
    # The options of `scan` that select records and columns.
    options: dict[str, Any]
    # The columns, without `day_column`.
    columns: TableColumns
    # What inference has seen so far.
    inference: Inference | None
    # The type of the first records, if the fields are chosen and the table has no column `__type`.
    record_type: str | None = None
    # Whether rows have expired, or their files were deleted.
    has_deleted_rows: bool = False
    # Whether a row has null for a value that does not fit its column.
    has_bad_rows: bool = False
    # Whether a `variant` has a string such as "80", which the files cannot tell from another value.
    has_lookalikes: bool = False
    # The columns with numbers that a wider type would round.
    fixed_columns: list[str] = field(default_factory=list)
    # Whether the table has never had a record to recognize. The first ones then replace its formats and columns.
    is_provisional: bool = False
    # Whether the user has asked for bytes. Otherwise a raw table has them because its first records had no format.
    has_chosen_bytes: bool = False
    # The column that readers make of the names of folders. It has the day, or else the topic.
    folder_column: str = ""
    # `fields`, if they differ from `columns`.
    original_columns: TableColumns | None = None
    # See `Offsets.last_records`.
    last_records: dict[int, str] = field(default_factory=dict)
    # Whether the table has only the last row of each key.
    is_current: bool = False
    # The last `Truncation` of each partition, as a list. Older rows may still follow in other partitions.
    truncations: list[list[Any]] = field(default_factory=list)
    # See `Changes.has_key_schemas`.
    has_key_schemas: bool | None = None
    # Whether the table began after the first record of its topic, or has continued after a loss.
    lacks_records: bool = False
    # Whether small files were ever merged.
    is_merged: bool = False
    # The types of the JSON fields whose columns someone else has added, in the syntax of a value schema.
    declared_types: dict[str, str] = field(default_factory=dict)
    # The columns that someone else has dropped or renamed. The export never adds them again.
    lost_columns: list[str] = field(default_factory=list)
    # The type in which each timestamp and duration was last read. `columns` have neither its unit nor its zone.
    time_types: dict[str, str] = field(default_factory=dict)

    @property
    def fields(self) -> TableColumns:
        """The columns under the names that they have in a scan, which may differ only in case."""
        return self.original_columns or self.columns

    def with_fields(self, fields: TableColumns) -> State:
        """Returns the state with wider `fields`. Existing columns keep their names."""
        folder = self.folder_column or self._free_folder_column(fields)
        columns = fields.distinct(self.columns, folder if self.is_decoded else None)
        return replace(
            self, columns=columns, folder_column=folder, original_columns=None if fields == columns else fields
        )

    def columns_of(self, fields: TableColumns) -> TableColumns:
        """Returns the columns that hold some of `fields`."""
        pairs = zip(self.fields.names, self.columns.names, strict=True)
        wanted = set(fields.names)
        return self.columns.without([column for name, column in pairs if name not in wanted])

    def _free_folder_column(self, fields: TableColumns) -> str:
        name = f"{self.partition_by}_day" if self.partition_by else self.record.topic
        # Readers skip a folder that begins with an underscore.
        name = re.sub(r"[^A-Za-z0-9]", "_", re.sub("^__", "record_", name)).lstrip("_")
        while self.is_decoded and name.lower() in map(str.lower, fields.names):
            name += "_"
        return name

    @property
    def record(self) -> RecordColumns:
        return record_columns(self.options)

    @property
    def checkpoint(self) -> Offsets:
        return Offsets(self.offsets, self.topic_id, self.last_records)

    @property
    def day_column(self) -> str | None:
        return self.folder_column if self.partition_by else None

    @property
    def record_types(self) -> list[str]:
        """The record types that the rows are known to have."""
        if self.record_type:
            return [self.record_type]
        return self.inference.record_types if self.inference else []

    @property
    def has_schemas(self) -> bool:
        """Whether the columns follow the schemas of the records."""
        return bool(self.inference and self.inference.has_schemas)

    @property
    def is_decoded(self) -> bool:
        return self.record == DECODED

    def folder(self, day: date | None) -> str:
        """Returns the folder of a day with a final slash; nothing if the table is not partitioned."""
        return f"{self.day_column}={day or NO_DAY}/" if self.day_column else ""

    def __reduce__(self) -> tuple[Any, ...]:
        return State.from_json, (self.to_json(),)

    def to_json(self) -> str:
        texts: dict[str, object] = {
            "columns": self.columns.to_text(),
            "inference": self.inference and self.inference.to_text(),
        }
        texts["original_columns"] = self.original_columns and self.original_columns.to_text()
        return json.dumps({**vars(self), **texts, "version": STATE_VERSION}, sort_keys=True)

    @staticmethod
    def from_json(text: str, **changes: Any) -> State:
        fields = json.loads(text) | changes
        if (version := fields.pop("version")) != STATE_VERSION:
            raise StorageError(
                f"the table has format {version}, but this version of Headwater reads format {STATE_VERSION}",
                hint="use the version that wrote it, or a newer one",
            )
        for name in ("offsets", "last_records"):
            fields[name] = {int(partition): value for partition, value in fields.get(name, {}).items()}
        fields["columns"] = TableColumns(fields["columns"])
        fields["times"] = tuple(fields["times"])
        fields["inference"] = fields["inference"] and Inference(fields["inference"])
        fields["original_columns"] = fields["original_columns"] and TableColumns(fields["original_columns"])
        return State(**fields)


@dataclass(frozen=True)
class DataFile:
    """A file of a table. Only the table interprets `path`."""

    path: str
    day: date | None
    rows: int
    size: int
    partition: Partition = ()


@dataclass(frozen=True)
class NewFile:
    """A finished local file. It has new records, or rows of the files that it `replaces`.

    Several files replace the same ones if the table's partitioning has changed.
    """

    local: Path
    day: date | None
    rows: int
    size: int
    replaces: Sequence[DataFile] = ()
    partition: Partition = ()


def replaced_files(files: Iterable[NewFile]) -> list[DataFile]:
    return list(dict.fromkeys(old for file in files for old in file.replaces))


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
    def begin(self, state: State) -> TableColumns:
        """Prepares a commit of `state`, and returns the columns that its files must have."""

    @abstractmethod
    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        """Stores the state and the new list of files durably and atomically, or raises `ConflictError`.

        A table with the current state also deletes the files that it has not listed for `KEPT_SECONDS`.
        """

    @abstractmethod
    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        """Commits `state` and a list of files without these, or raises `ConflictError`. Deletes no file."""

    def adapted(self, state: State) -> State:
        """Returns a state with the names that the table already has for its new columns."""
        return state

    def declared_types(self, state: State) -> dict[str, str]:
        """Returns the types that someone else has given the new columns of a state, as `State.declared_types`."""
        return {}

    def retyped(self, state: State) -> list[str]:
        """Returns the columns whose type in the table's metadata a commit of `state` changes."""
        return []

    def column_names(self) -> list[str]:
        assert self.state is not None
        return self.state.columns.names + ([self.state.day_column] if self.state.day_column else [])

    def has_days(self, state: State) -> bool:
        """Returns whether each day of `partition_by` has separate files."""
        return state.partition_by is not None

    def split(self, batches: Iterable[TableRows], day: date | None) -> Iterator[tuple[Partition, TableRows]]:
        """Divides the rows of a day by the partitioning, and checks them. They have the columns from `begin`."""
        return (((), rows) for rows in batches)

    def with_partition_values(self, file: DataFile, rows: TableRows) -> TableRows:
        """Adds the partition values, which the table stores outside a file, to the rows of that file."""
        return rows

    def why_not_replaceable(self, file: DataFile) -> str | None:
        """Returns why a file from `entries` cannot be replaced without changing what other programs have written."""
        return None

    def stored_files(self) -> tuple[Store, list[str]] | None:
        """Returns the store and the paths of all data files that exporters have added to it, also unlisted ones.

        None if the table leaves no files behind, or if another program decides when they may be deleted.
        """
        return None

    @abstractmethod
    def _possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        """Returns the files that may be missing, with few requests."""

    def entries(self) -> list[DataFile]:
        """Like `files`, but also works if the exporter cannot read their rows."""
        return self.files()

    def missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        """Returns the files that do not exist. A listing alone could overlook one that a writer is moving."""
        missing = []
        for file in self._possibly_missing(files):
            try:
                self.open(file).close()
            except FileNotFoundError:
                missing.append(file)
        return missing

    def check_no_gap(self) -> None:
        """Raises an error if the table has a gap. A commit would clear it, although the user has not accepted it."""
        if self.gap:
            hint = 'an export with `on_data_loss="truncated"` accepts this'
            raise OffsetError(self.gap, hint=hint, arguments={"on_data_loss": "truncated"})

    def check_rows(self, found: int, committed: int) -> None:
        """Sets `gap` if the number of rows has changed. Without a history, that is the only sign of a rollback."""
        if found != committed:
            self.gap = (
                f"the table `{self.name}` has {found} rows instead of {committed}, and its history has expired, so it "
                "may have been rolled back to unknown offsets"
            )

    def foreign_rows_error(self) -> MisuseError:
        return MisuseError(
            f"the table `{self.name}` has rows, but lacks the property `{STATE_PROPERTY}` of an export",
            hint="export to a new or empty table",
        )

    def unsupported(self, reason: str) -> MisuseError:
        return MisuseError(f"cannot use the table `{self.name}`: {reason}", hint="export to a new table")
