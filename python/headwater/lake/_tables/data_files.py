"""Writes the files of one commit in bounded memory. The rows stay in Rust."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import date, datetime, time
from functools import cached_property
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from headwater._headwater import RowGroups, TableFile, TableRows
from headwater.errors import HeadwaterError, MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._state.dead_letters import Span
from headwater.lake._state.partitioning import Folder, FolderValue
from headwater.lake._state.state import Flaw, State
from headwater.lake._stores.scratch import Scratch, scratch_directory
from headwater.lake._tables.folders import FolderValues, check_has_times, show_their_types
from headwater.lake._tables.stored_rows import Readers, for_table
from headwater.lake._tables.table import EPOCH, DataFile, NewFile, Place, Table, replaced_files

FILE_BYTES_MAX = 256 << 20
# Smaller files are merged. The current state has files of this size, because one changed row replaces its file.
SMALL_BYTES_MAX = FILE_BYTES_MAX // 4
# Rows are collected up to this size and then sorted by folder, so that only one file at a time has an open row group.
SORT_BYTES_MAX = 64 << 20
# These two limit the memory of unfinished files, whose footers describe each column of each row group. A `TableFile`
# needs no descriptor between its row groups.
UNFINISHED_FILES_MAX = 1000
UNFINISHED_CHUNKS_MAX = 100_000
# The most files by which a commit enlarges a table.
NEW_FILES_MAX = 50_000


def example_folder(state: State) -> Folder:
    """Returns a folder for a file without rows. Its values lead readers to the type of each level."""
    examples: dict[str, FolderValue] = {"string": "_", "boolean": False}
    types = state.fields.types()
    start = datetime.combine(EPOCH, time())
    return tuple(
        level.period_of(start) if level.unit else examples.get(types[level.source,], 0)
        for level in state.partitioning.levels
    )


class Encoding(NamedTuple):
    """How files are written. Without `threads`, all cores are used."""

    zstd_level: int
    threads: int | None = None


@dataclass
class _OpenFile:
    path: Path
    writer: TableFile
    rows: int = 0
    # The number of column chunks that count towards `UNFINISHED_CHUNKS_MAX`.
    chunks: int = 0


class Commit:
    """The files of one commit."""

    def __init__(self, table: Table, state: State, scratch: Scratch, encoding: Encoding, first_day: date) -> None:
        self.readers = Readers(table)
        self.files: list[NewFile] = []
        # The files with rows that were changed or deleted.
        self.removed: list[DataFile] = []
        # The number of new rows that were left out, because their period ends before `first_day`.
        self.expired_rows = 0
        # The number of new rows with a bad key or value.
        self.bad_rows = 0
        # The records that went to the dead letters instead.
        self.dead_letters: tuple[Span, ...] = ()
        self._has_lookalikes = Flaw.LOOKALIKES in state.flaws
        self._file_bytes_max = SMALL_BYTES_MAX if state.current else FILE_BYTES_MAX
        self._first_day = first_day
        self._table = table
        self._state = state
        self._scratch = scratch
        self._encoding = encoding
        self._transaction = table.begin(state, deletes_replaced=state.has_keys)
        self._columns = self._transaction.columns.with_plain_types()
        self._file_columns = self._transaction.file_columns.with_plain_types()
        self._chunks_per_group = len(self._file_columns.types())
        self._open: dict[Place, _OpenFile] = {}
        # The sum of their chunks.
        self._open_chunks = 0
        # The number of files that `rewrite` has written.
        self._rewritten = 0

    def rewrite(self, files: Sequence[DataFile]) -> None:
        """Replaces files of the same place with a single one that has the current columns."""
        first = len(self.files)
        batches = chain.from_iterable(self.readers.columns(file, self._columns, self._state) for file in files)
        self._write(batches, are_new=False)
        if len(self.files) == first:
            # The type of a level may have changed, and with it the folder for a file without rows.
            folder = files[0].folder if self._table.lists_files else example_folder(self._state)
            self._finish(Place(folder, files[0].partition))
        self.files[first:] = [replace(file, replaces=files) for file in self.files[first:]]
        self._rewritten += len(self.files) - first

    def append(self, batches: Iterable[TableRows]) -> None:
        """Writes new rows to the files of their folders."""
        self._write(self._unexpired(batches), are_new=True)
        if not (self.files or self._table.has_schema) and self._leaves_no_file():
            # Readers of a directory need at least one file, even if it has no rows.
            self._finish(Place(example_folder(self._state)))

    def rebase(self, state: State) -> None:
        """Continues with the version that the table has loaded since. It must have the same columns."""
        self._state = state
        self._transaction = self._table.begin(state, deletes_replaced=state.has_keys)

    def finish(self) -> None:
        """Commits the files that were written."""
        if self._table.state is None:
            check_has_times(self._state, [file.folder for file in self.files if file.rows])
        gone = [*replaced_files(self.files), *self.removed]
        _check_replaceable(self._table, gone)
        if self._state.partitioning.levels and not self._table.lists_files:
            staying = {*self._table.files()} - {*gone}
            folders = {file.folder for file in staying} | {file.folder for file in self.files}
            if folders and not show_their_types(self._state, folders):
                self._finish(Place(example_folder(self._state)))
        try:
            self._transaction.commit(self.state_to_store(), self.files, self.removed)
        except ConflictError:
            with suppress(HeadwaterError, OSError):
                self._discard()
            raise

    def _discard(self) -> None:
        """Deletes the files of a rejected commit, which may have rows that the other writer has erased.

        A repeated request can be rejected by its own first attempt, so the files that the table now lists stay.
        """
        if uploads := self._transaction.uploads:
            self._table.refresh()
            self._table.storage.delete(uploads, keeping=self._table.entries())

    def state_to_store(self) -> State:
        """Returns the state with the flaws of the new rows."""
        state = self._state
        if self.expired_rows:
            state = state.with_flaw(Flaw.DELETED_ROWS)
        if self.bad_rows:
            state = state.with_flaw(Flaw.BAD_ROWS)
        state = state.with_dead_letters(self.dead_letters)
        if self._has_lookalikes:
            state = state.with_flaw(Flaw.LOOKALIKES)
        return state

    def _unexpired(self, batches: Iterable[TableRows]) -> Iterator[TableRows]:
        """Counts new rows, and yields those that have not expired, with the columns for their folders."""
        level = self._state.partitioning.time_level
        for rows in batches:
            kept = rows
            if level and self._first_day > date.min:
                kept = rows.since(level.source, (level.start_of_period(self._first_day) - EPOCH).days)
                self.expired_rows += len(rows) - len(kept)
            self.bad_rows += kept.count_bad()
            self._has_lookalikes = self._has_lookalikes or kept.has_lookalikes()
            if kept:
                yield for_table(kept, self._state, self._columns)

    def _leaves_no_file(self) -> bool:
        if self.removed:
            return len(self.removed) == len(self._table.files())
        return not (self._table.state or self._state.partitioning.levels)

    @cached_property
    def _folder_values(self) -> FolderValues:
        def existing() -> Iterator[Folder]:
            yield from (file.folder for file in self._table.entries() if file.rows)

        return FolderValues(self._state, existing())

    def _by_place(self, batches: Iterable[TableRows]) -> Iterator[tuple[Place, TableRows]]:
        """Sorts the rows in portions. All places of a portion are checked before any of its rows is yielded."""
        partitioner = self._transaction.partitioner
        prepared = (partitioner.prepared(rows.convert(self._columns)) for rows in batches)
        if not partitioner.key_columns:
            yield from ((partitioner.place([]), rows) for rows in prepared)
            return
        for portion in _collected(prepared):
            groups = RowGroups(portion, partitioner.key_columns)
            places = []
            new_files = len(self.files) + len(self._open) - self._rewritten - len(self.removed)
            for group in range(len(groups)):
                place = partitioner.place(groups.values(group))
                self._folder_values.add(place.folder)
                if place not in self._open:
                    new_files += 1
                if new_files > NEW_FILES_MAX:
                    raise _too_many_files_error(self._table)
                places.append(place)
            for group, place in enumerate(places):
                yield place, groups.rows(group)

    def _write(self, batches: Iterable[TableRows], *, are_new: bool) -> None:
        """Writes rows, and finishes their files."""
        # Rewritten rows usually have one place, so their row groups can stay open.
        expects_others = are_new and self._transaction.partitioner.key_columns
        for place, rows in self._by_place(batches):
            file = self._file(place)
            file.rows += len(rows)
            size = file.writer.write(rows.convert(self._file_columns))
            if expects_others or len(self._open) > 1:
                file.writer.end_row_group()
                file.chunks += self._chunks_per_group
                self._open_chunks += self._chunks_per_group
            if (are_new and size >= self._file_bytes_max) or self._open_chunks > UNFINISHED_CHUNKS_MAX:
                self._finish(place)
        for place in list(self._open):
            self._finish(place)

    def _file(self, place: Place) -> _OpenFile:
        if place not in self._open:
            if len(self._open) >= UNFINISHED_FILES_MAX:
                self._finish(next(reversed(self._open)))
            path = self._scratch.new_path()
            self._open[place] = _OpenFile(path, TableFile(path, self._file_columns, *self._encoding))
        return self._open[place]

    def _finish(self, place: Place) -> None:
        file = self._file(place)
        del self._open[place]
        self._open_chunks -= file.chunks
        self.files.append(NewFile(file.path, place.folder, file.rows, file.writer.finish(), partition=place.partition))


def _too_many_files_error(table: Table) -> MisuseError:
    return MisuseError(
        f"the folders of `{table.name}` would get more than {NEW_FILES_MAX:,} new files in one commit",
        hint="choose fewer columns or a longer unit in `partition_by`; if the records are in the order of their "
        "folders, a lower `commit_records` also helps",
        arguments={"partition_by": None, "commit_records": None},
    )


@contextmanager
def committing(table: Table, state: State, encoding: Encoding, first_day: date = date.min) -> Iterator[Commit]:
    """Commits `state` and the files that the block writes, unless it raises."""
    with scratch_directory(table.scratch) as scratch:
        commit = Commit(table, state, scratch, encoding, first_day)
        try:
            with commit.readers:
                yield commit
            commit.finish()
        except (OSError, StorageError):
            if scratch.path.exists():
                raise
            # Someone has deleted the table, including the files of this commit.
            raise ConflictError from None


def _check_replaceable(table: Table, files: Sequence[DataFile]) -> None:
    for file in files:
        if reason := table.why_not_replaceable(file):
            raise MisuseError(
                f"cannot replace the file `{file.path}` of the table `{table.name}`: {reason}",
                hint="move such values to another table and drop their column, or avoid a change of types with "
                '`value_schema` and `bad_rows="column"`',
                arguments={"value_schema": None, "bad_rows": "column"},
            )


def _collected(batches: Iterable[TableRows]) -> Iterator[list[TableRows]]:
    """Yields the batches in portions of about `SORT_BYTES_MAX`."""
    remaining = iter(batches)
    for first in remaining:
        group = [first]
        size = first.nbytes
        while size < SORT_BYTES_MAX:
            rows = next(remaining, None)
            if rows is None:
                break
            group.append(rows)
            size += rows.nbytes
        yield group
