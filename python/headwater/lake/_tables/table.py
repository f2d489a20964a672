"""The interface between the exporter and the three table formats.

    Table.refresh ─► Table.begin ─► the exporter writes local files ─► Transaction.commit, or ConflictError

A commit is one conditional write of files and offsets, which fails if the table has changed since `refresh`. So a
crash, a lost response and a second exporter are all handled in the same way: load the table again.

A `Table` loads and changes versions. Its `schema` answers questions about columns, and its `storage` has the bytes.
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
from headwater.errors import MisuseError, OffsetError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._state.failure import Failure
from headwater.lake._state.partitioning import Folder, FolderValue
from headwater.lake._state.state import State, only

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
    # Why the table's metadata forbids replacing the file. Unless it `is_readable`, that also hides its rows.
    obstacle: str | None = field(default=None, compare=False)
    is_readable: bool = field(default=True, compare=False)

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
    # The paths in `Table.storage` of the files that it has stored, and that stay there if its commit is rejected.
    uploads: Sequence[str] = ()

    @abstractmethod
    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        """Stores the state and the new list of files durably and atomically, or raises `ConflictError`.

        `state` only differs in its flaws from the one that began the transaction.
        """

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        """Like `commit`, but only takes files from the table. Those that earlier versions list are not deleted."""
        self.commit(state, [], files)


@dataclass(frozen=True)
class TableSchema:
    """What one version of a table says about its columns. The defaults suit a table whose metadata has none."""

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


class Storage(ABC):
    """Where the data files of a table are. Only the storage interprets its paths."""

    @abstractmethod
    def open(self, file: DataFile) -> IO[bytes]:
        """Opens a file for reading."""

    @abstractmethod
    def local_path(self, file: DataFile) -> Path | None:
        """Returns the file that `open` would open; None if it is not on this machine."""

    @abstractmethod
    def own_paths(self) -> set[str]:
        """Returns the data files that exporters have added, also those that no version lists.

        Empty if the table leaves no files behind, or if another program decides when they may be deleted.
        """

    @abstractmethod
    def delete(self, paths: Iterable[str], *, keeping: Iterable[DataFile] = ()) -> None:
        """Deletes the files at these paths, except for some."""

    @abstractmethod
    def _possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        """Returns the files that may be missing, with few requests."""

    def missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        """Returns the files that do not exist. A listing alone could overlook one that a writer is moving."""
        missing = []
        for file in self._possibly_missing(files):
            try:
                self.open(file).close()
            except FileNotFoundError:
                missing.append(file)
        return missing


class Table(ABC):
    """A table, which may not exist yet. It answers for the version that `refresh` has loaded."""

    format: ClassVar[Format]
    # Whether readers take the columns from the table's metadata, so that a new column needs no change of old files.
    has_schema: ClassVar[bool] = True
    # Whether readers take the files from the table's metadata. Otherwise they take whatever its folders have.
    lists_files: ClassVar[bool] = True

    # The location or the name, for messages.
    name: str
    schema: TableSchema
    # Says why the table may lack rows from before its offsets. The next commit clears it.
    gap: str | None = None
    # Two versions with the same id have each row at the same position of its folder. That is how a running scan finds
    # the rows of a merged file. Iceberg and Delta need no order, because they keep such files.
    order_id: str | None = None
    # A directory for unfinished files on the file system of the table; None for the temporary directory.
    scratch: Path | None = None
    # Whether `overwriting` works.
    can_overwrite = False

    @property
    def state(self) -> State | None:
        return self.schema.state

    @property
    @abstractmethod
    def storage(self) -> Storage: ...

    # Reading

    @abstractmethod
    def refresh(self) -> None:
        """Loads the newest version. Changes nothing."""

    @abstractmethod
    def entries(self) -> list[DataFile]:
        """Returns the files, also those whose rows the exporter cannot read."""

    def files(self) -> list[DataFile]:
        """Returns the files, for a caller that needs their rows."""
        files = self.entries()
        if unreadable := next((file for file in files if not file.is_readable), None):
            raise StorageError(
                f"cannot read the file `{unreadable.path}` of the table `{self.name}`: {unreadable.obstacle}",
                hint="rewrite it with Iceberg's `rewrite_data_files`, or Delta's `REORG TABLE … APPLY (PURGE)`",
            )
        return files

    def partition_values(self, file: DataFile, state: State) -> PartitionValues:
        """Returns the values that the table stores outside a file of `state`."""
        pairs = zip(state.folder_columns, file.folder, strict=True)
        values = {name: value for name, value in pairs if value is not None}
        if not values:
            return PartitionValues(TableColumns(), {})
        return PartitionValues(only(state.all_columns, values), values)

    @abstractmethod
    def committed_ms(self) -> int | None:
        """Returns the time of the last commit, if it is known."""

    @abstractmethod
    def error_text(self) -> str | None:
        """Returns what `set_error_text` has stored."""

    def failure(self) -> Failure | None:
        text = self.error_text()
        return Failure.from_text(text) if text else None

    # Changing

    @abstractmethod
    def recover(self) -> None:
        """Completes the last commit, whose writer may have been killed."""

    @abstractmethod
    def begin(self, state: State, *, deletes_replaced: bool) -> Transaction:
        """Begins a transaction that gives the table the columns of `state`.

        With `deletes_replaced`, its commit also deletes the files that the table has not listed for `KEPT_SECONDS`.
        """

    @abstractmethod
    def set_error_text(self, text: str | None) -> None:
        """Stores a text where readers of the rows ignore it. May raise `ConflictError`."""

    def why_not_replaceable(self, file: DataFile) -> str | None:
        """Returns why a file cannot be replaced without changing what other programs have written."""
        return file.obstacle

    def check_no_gap(self) -> None:
        """Raises an error if the table has a gap. A commit would clear it, although the user has not accepted it."""
        if self.gap:
            hint = 'an export with `on_data_loss="truncated"` accepts this'
            raise OffsetError(self.gap, hint=hint, arguments={"on_data_loss": "truncated"})

    def delete_history(self) -> None:
        """Deletes the files that only earlier versions list, whoever has written them. May raise `ConflictError`."""
        return

    def overwriting(self) -> AbstractContextManager[Table]:
        """Yields a new table, which replaces this one unless the block raises."""
        message = "`overwrite` only replaces a Parquet directory on a local disk"
        raise MisuseError(message, hint="delete the table, or export to a new one", arguments={"overwrite": None})


def until_no_conflict(attempt: Callable[[], _Result]) -> _Result:
    """Repeats `attempt` after a `ConflictError`. A reader that raises one has already loaded the newest version."""
    for _ in range(CONFLICTS_MAX):
        with suppress(ConflictError):
            return attempt()
    raise ConflictError


def change_newest(table: Table, change: Callable[[], _Result]) -> _Result:
    """Loads the newest version and runs `change`. Repeats both after a `ConflictError`."""
    for _ in range(CONFLICTS_MAX):
        table.refresh()
        table.recover()
        with suppress(ConflictError):
            return change()
    raise ConflictError
