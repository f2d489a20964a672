"""The interface between the exporter and the three table formats.

    Table.refresh ─► Table.begin ─► the exporter writes local files ─► Transaction.commit, or ConflictError

A commit is one conditional write of files and offsets, which fails if the table has changed since `refresh`. So a
crash, a lost response and a second exporter are all handled in the same way: load the table again.

A `Table` loads and changes versions. Its `schema` answers questions about columns, and its `storage` has the bytes.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import ClassVar, Literal, NamedTuple, TypeVar

from headwater._headwater import TableColumns, TableRows
from headwater.errors import MisuseError, OffsetError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._state.failure import Failure
from headwater.lake._state.partitioning import FolderValue
from headwater.lake._state.state import State, select_columns
from headwater.lake._tables.files import DataFile, NewFile, Place, Storage

_Result = TypeVar("_Result")
Format = Literal["parquet", "iceberg", "delta"]

EPOCH = date(1970, 1, 1)
# A writer gives up after this many conflicts in a row.
CONFLICTS_MAX = 20


class Constants(NamedTuple):
    """The columns in which all rows of a file have the same value, which is not null. The file may lack them."""

    columns: TableColumns
    # The exact values by column. A date is text.
    values: dict[str, bool | int | str]


@dataclass(frozen=True)
class TableSchema:
    """The columns of one version. The defaults suit a Parquet directory; Iceberg and Delta use `SharedSchema`."""

    # None if the table does not exist.
    state: State | None = None

    def with_names_and_partitioning(self, state: State) -> State:
        """Returns the state with the spelling and the partitioning that the table already has for its columns."""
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


class Partitioner:
    """Decides which rows may share a file. By default, the values of `key_columns` are their folder."""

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
    # Those of `columns` that its files store. The place of a file has the values of the others.
    file_columns: TableColumns
    partitioner: Partitioner
    # The paths of the files that it has put into `Table.storage`. After a conflict, the caller deletes them.
    uploads: Sequence[str] = ()

    @abstractmethod
    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        """Stores the state and the new list of files durably and atomically, or raises `ConflictError`.

        `state` must have the columns that the transaction began with.
        """

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        """Like `commit`, but only takes files from the table. Those that earlier versions list are not deleted."""
        self.commit(state, [], files)


class Table(ABC):
    """A table, which may not exist yet. Its methods describe the version that `refresh` has loaded."""

    format: ClassVar[Format]
    # Whether readers take the files and the columns from the table's metadata. Otherwise they take whatever its
    # folders have, so a new column changes all files.
    lists_files: ClassVar[bool] = True

    # The location or the name, for messages.
    name: str
    # A directory for unfinished files on the file system of the table; None for the temporary directory.
    scratch: Path | None = None
    # Whether `overwriting` works.
    can_overwrite = False

    # The loaded version

    @abstractmethod
    def refresh(self) -> None:
        """Loads the newest version. Changes nothing."""

    @property
    @abstractmethod
    def schema(self) -> TableSchema: ...

    @property
    def state(self) -> State | None:
        return self.schema.state

    @property
    def gap(self) -> str | None:
        """Why the table may lack rows below its offsets, as after a rollback. The next commit clears it."""
        return None

    def check_no_gap(self) -> None:
        """Raises an error if the table has a gap, so that no commit clears it before the user has accepted it."""
        if self.gap:
            hint = 'an export with `on_data_loss="truncated"` accepts this'
            raise OffsetError(self.gap, hint=hint, arguments={"on_data_loss": "truncated"})

    @property
    def order_id(self) -> str | None:
        """Two versions with the same id have each row at the same position of its folder.

        That is how a running scan finds the rows of a merged file. Iceberg and Delta keep such files, and have no id.
        """
        return None

    @abstractmethod
    def committed_ms(self) -> int | None:
        """Returns the time of the last commit, if it is known."""

    @abstractmethod
    def failure(self) -> Failure | None:
        """Returns what `set_failure` has stored."""

    # Its files

    @property
    @abstractmethod
    def storage(self) -> Storage: ...

    @abstractmethod
    def entries(self) -> list[DataFile]:
        """Returns all listed files, also those whose rows the exporter cannot read.

        Raises `ConflictError` if another writer has deleted the metadata of the loaded version.
        """

    def files(self) -> list[DataFile]:
        """Like `entries`, for a caller that needs the rows. Raises a `StorageError` if a file cannot be read."""
        files = self.entries()
        for file in files:
            if file.restriction and file.restriction.prevents_reading:
                raise StorageError(
                    f"cannot read the file `{file.path}` of the table `{self.name}`: {file.restriction.reason}",
                    hint="rewrite it with Iceberg's `rewrite_data_files`, or Delta's `REORG TABLE … APPLY (PURGE)`",
                )
        return files

    def constants(self, file: DataFile, state: State) -> Constants:
        """Returns the values that the table stores outside a file of `state`."""
        pairs = zip(state.folder_columns, file.folder, strict=True)
        values = {name: value for name, value in pairs if value is not None}
        return Constants(select_columns(state.all_columns, values) if values else TableColumns(), values)

    def why_not_replaceable(self, file: DataFile) -> str | None:
        """Returns why a file cannot be replaced without changing what other programs have written."""
        return None

    # Changes

    @abstractmethod
    def recover(self) -> None:
        """Completes the last commit, whose writer may have been killed."""

    @abstractmethod
    def begin(self, state: State) -> Transaction:
        """Begins a transaction that gives the table the columns of `state`.

        For a current state, its commit also deletes the files that earlier commits have replaced, once running
        queries have had time to finish.
        """

    @abstractmethod
    def set_failure(self, failure: Failure | None) -> None:
        """Stores why the export has stopped, where readers of the rows ignore it. May raise `ConflictError`."""

    def delete_history(self) -> None:
        """Deletes the files that only earlier versions list, whoever has written them. May raise `ConflictError`."""
        return

    def own_files(self) -> set[str]:
        """Returns the files with values of rows that exporters have written, also those that no version lists."""
        return self.storage.own_paths()

    def delete_unlisted(self, paths: set[str]) -> None:
        """Deletes those of `own_files` that the loaded version does not need. May raise `ConflictError`."""
        self.storage.delete(paths, keeping=self.entries())

    def overwriting(self) -> AbstractContextManager[Table]:
        """Yields a new table, which replaces this one unless the block raises."""
        message = "`overwrite` only replaces a Parquet directory on a local disk"
        raise MisuseError(message, hint="delete the table, or export to a new one", arguments={"overwrite": None})


def until_no_conflict(table: Table, attempt: Callable[[], _Result]) -> _Result:
    """Runs `attempt` on the loaded version. After a `ConflictError`, loads the newest version and tries again."""
    for _ in range(CONFLICTS_MAX - 1):
        with suppress(ConflictError):
            return attempt()
        table.refresh()
    return attempt()


def change_newest(table: Table, change: Callable[[], _Result]) -> _Result:
    """Like `until_no_conflict`, for a writer: starts at the newest version, and first completes its commit."""

    def attempt() -> _Result:
        table.recover()
        return change()

    table.refresh()
    return until_no_conflict(table, attempt)
