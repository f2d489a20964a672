"""The interface between the exporter and the three table formats.

    Table.refresh ─► Table.begin ─► the exporter writes local files ─► Transaction.commit, or ConflictError

A commit is one conditional write of files and offsets, which fails if the table has changed since `refresh`. So a
crash, a lost response and a second exporter are all handled in the same way: load the table again.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field
from datetime import date
from itertools import chain
from pathlib import Path
from typing import IO, Any, ClassVar, Literal, NamedTuple, TypeVar

from headwater._headwater import TableColumns, TableRows
from headwater.errors import MisuseError, OffsetError
from headwater.lake._errors import ConflictError
from headwater.lake._state.failure import Failure
from headwater.lake._state.partitioning import Folder, FolderValue
from headwater.lake._state.state import State, only
from headwater.lake._stores.store import Store

_Result = TypeVar("_Result")
Format = Literal["parquet", "iceberg", "delta"]
# The values by which a table has divided its rows. Only the table interprets them.
Partition = tuple[Any, ...]

# The table property with the state.
STATE_PROPERTY = "headwater.state"
EPOCH = date(1970, 1, 1)
# A writer gives up after this many conflicts in a row.
CONFLICTS_MAX = 20
# How long Iceberg and Delta keep replaced files at least, for running queries, unless a property says so.
KEPT_SECONDS = 600


@dataclass(frozen=True)
class DataFile:
    """A file of a table. Only the table interprets `path`.

    `folder` has the exact value of its rows in each of `State.folder_columns`. For None, the file itself has the
    values, and they are null if it lacks the column.
    """

    path: str
    folder: Folder
    rows: int
    size: int
    partition: Partition = ()
    # The position of its first row among the rows of its folder; 0 in a table without `order_id`.
    first_row: int = field(default=0, compare=False)

    @property
    def positions(self) -> range:
        return range(self.first_row, self.first_row + self.rows)


@dataclass(frozen=True)
class NewFile:
    """A finished local file. It has new records, or rows of the files that it `replaces`.

    Several files replace the same ones if the table's partitioning has changed.
    """

    local: Path
    folder: Folder
    rows: int
    size: int
    replaces: Sequence[DataFile] = ()
    partition: Partition = ()


def replaced_files(files: Iterable[NewFile]) -> list[DataFile]:
    return list(dict.fromkeys(chain.from_iterable(file.replaces for file in files)))


class PartitionValues(NamedTuple):
    """The columns in which all rows of a file have the same value, which is not null. The file may lack them."""

    columns: TableColumns
    # The exact values by column. A date is text.
    values: dict[str, bool | int | str]


class Place(NamedTuple):
    """Rows can only share a file if they have the same place."""

    folder: Folder = ()
    partition: Partition = ()


class Partitioner:
    """Decides the place of rows. This one takes the values of some columns as their folder."""

    def __init__(self, key_columns: list[str]) -> None:
        # Rows have the same place if they are equal in these columns. Without any, the table is not partitioned.
        self.key_columns = key_columns

    def prepared(self, rows: TableRows) -> TableRows:
        """Checks that the table accepts the rows, and returns them with `key_columns`."""
        return rows

    def place(self, keys: Sequence[FolderValue]) -> Place:
        """Returns the place of the rows that have these values in `key_columns`."""
        return Place(tuple(keys))


class Transaction(ABC):
    """One change of the loaded version of a table. It ends with `commit` or `remove`, or is dropped without effect."""

    # The columns of its rows.
    columns: TableColumns
    # Those that its files must have. The others are known from the place of a file.
    file_columns: TableColumns
    partitioner: Partitioner

    @abstractmethod
    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        """Stores the state and the new list of files durably and atomically, or raises `ConflictError`.

        `state` only differs in its flaws from the one that began the transaction.
        """

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        """Like `commit`, but only takes files from the list, and does not delete them."""
        self.commit(state, [], files)

    def discard(self) -> None:
        """Deletes the files of a rejected commit, which may have rows that the other writer has erased.

        A repeated request can be rejected by its own first attempt, so the files that the table now lists stay.
        """
        return


class TableSchema:
    """What the loaded metadata of a table says about its columns. The defaults suit a Parquet directory."""

    # None if the table does not exist.
    state: State | None = None

    def adapted(self, state: State) -> State:
        """Returns a state with the names that the table already has for its new columns."""
        return state

    def declared_types(self, state: State) -> dict[str, str]:
        """Returns the types that someone else has given the new columns of a state, as `Schema.declared_types`."""
        return {}

    def retyped(self, state: State) -> list[str]:
        """Returns the columns whose type in the table's metadata a commit of `state` changes."""
        return []

    def has_other_type(self, column: str) -> bool:
        """Returns whether another program has given a column another type than it has in the state."""
        return False

    def column_names(self) -> list[str]:
        assert self.state is not None
        return self.state.all_columns.names

    def has_periods(self, state: State) -> bool:
        """Returns whether each period of `Partitioning.time_level` has separate files."""
        return state.partitioning.time_level is not None


class Table(TableSchema, ABC):
    """A table, which may not exist yet."""

    format: ClassVar[Format]
    # Whether readers take the columns from the table's metadata, so that a new column needs no change of old files.
    has_schema: ClassVar[bool] = True
    # Whether readers take the files from the table's metadata. Otherwise they take whatever its folders have.
    lists_files: ClassVar[bool] = True

    # The location or the name, for messages.
    name: str
    # Says why the table may lack rows from before its offsets. The next commit clears it.
    gap: str | None = None
    # Two versions with the same id have each row at the same position of its folder. That is how a running scan finds
    # the rows of a merged file. Iceberg and Delta need no order, because they keep such files.
    order_id: str | None = None
    # A directory for unfinished files on the file system of the table; None for the temporary directory.
    scratch: Path | None = None
    # Whether `overwriting` works.
    can_overwrite = False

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
    def local_path(self, file: DataFile) -> Path | None:
        """Returns the file that `open` would open; None if it is not on this machine."""

    @abstractmethod
    def begin(self, state: State, *, deletes_replaced: bool) -> Transaction:
        """Begins a transaction that gives the table the columns of `state`.

        With `deletes_replaced`, its commit also deletes the files that the table has not listed for `KEPT_SECONDS`.
        """

    @abstractmethod
    def committed_ms(self) -> int | None:
        """Returns the time of the loaded commit, if it is known."""

    @abstractmethod
    def error_text(self) -> str | None:
        """Returns what `set_error_text` has stored."""

    @abstractmethod
    def set_error_text(self, text: str | None) -> None:
        """Stores a text beside the loaded version, where readers of the rows ignore it. May raise `ConflictError`."""

    def failure(self) -> Failure | None:
        text = self.error_text()
        return Failure.from_text(text) if text else None

    def read_newest(self, read: Callable[[], _Result]) -> _Result:
        """Runs `read`, and repeats it if another writer has replaced a file. That has loaded the newest version."""
        for _ in range(CONFLICTS_MAX):
            with suppress(ConflictError):
                return read()
        raise ConflictError

    def change_newest(self, change: Callable[[], _Result]) -> _Result:
        """Loads the newest version and runs `change`. Repeats both after a `ConflictError`."""
        for _ in range(CONFLICTS_MAX):
            self.refresh()
            self.recover()
            with suppress(ConflictError):
                return change()
        raise ConflictError

    def hide(self, files: Sequence[DataFile]) -> None:
        """Deletes files before `Transaction.remove`, if readers would still see them afterwards."""
        return

    def overwriting(self) -> AbstractContextManager[Table]:
        """Yields a new table, which replaces this one unless the block raises."""
        message = "`overwrite` only replaces a Parquet directory on a local disk"
        raise MisuseError(message, hint="delete the table, or export to a new one", arguments={"overwrite": None})

    def partition_values(self, file: DataFile, state: State) -> PartitionValues:
        """Returns the values that the table stores outside a file of `state`."""
        pairs = zip(state.folder_columns, file.folder, strict=True)
        values = {name: value for name, value in pairs if value is not None}
        if not values:
            return PartitionValues(TableColumns(), {})
        return PartitionValues(only(state.all_columns, values), values)

    def why_not_replaceable(self, file: DataFile) -> str | None:
        """Returns why a file from `entries` cannot be replaced without changing what other programs have written."""
        return None

    def stored_files(self) -> tuple[Store, list[str]] | None:
        """Returns the store and the paths of all data files that exporters have added to it, also unlisted ones.

        None if the table leaves no files behind, or if another program decides when they may be deleted.
        """
        return None

    def path_in_store(self, file: DataFile) -> str:
        """Returns the path that a file has in `stored_files`."""
        return file.path

    def delete_history(self) -> None:
        """Deletes the files that only earlier versions list, whoever has written them. May raise `ConflictError`."""
        return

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
