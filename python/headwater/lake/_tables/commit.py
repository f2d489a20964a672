"""Collects the files of one commit, checks them, and commits them. Callers use `committing`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import date, timedelta
from functools import cached_property
from itertools import chain

from headwater._headwater import TableRows
from headwater.errors import HeadwaterError, MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.dead_letters import Span
from headwater.lake._state.partitioning import Days
from headwater.lake._state.state import State
from headwater.lake._stores.scratch import Scratch, scratch_directory
from headwater.lake._tables.file_writer import Encoding, FileWriter, by_place
from headwater.lake._tables.files import DataFile, NewFile, Place, replaced_files
from headwater.lake._tables.folder_values import FolderValues
from headwater.lake._tables.folders import check_has_times, example_folder, names_reveal_types
from headwater.lake._tables.stored_rows import Readers, count_bad, with_table_columns
from headwater.lake._tables.table import EPOCH, Table

FILE_BYTES_MAX = 256 << 20
# Smaller files are merged. The current state has files of this size, because one changed row replaces its file.
SMALL_BYTES_MAX = FILE_BYTES_MAX // 4
# The most files by which a commit enlarges a table.
NEW_FILES_MAX = 50_000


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


def commit_nothing(table: Table) -> None:
    """Adds a version without changes, so that the unfinished commits of other writers fail with a conflict."""
    assert table.state is not None
    with committing(table, table.state, Encoding(1)):
        pass


class Commit:
    """The files of one commit. Callers only change it through its methods.

    Attributes:
        files: the files that `append` and `rewrite` have written.
        removed: the files that were passed to `remove`.
        expired_rows: the number of rows that `append` has left out, because their period ends before `first_day`.
        bad_rows: the number of appended rows with a bad key or value.
    """

    def __init__(self, table: Table, state: State, scratch: Scratch, encoding: Encoding, first_day: date) -> None:
        self.readers = Readers(table)
        self.files: list[NewFile] = []
        self.removed: list[DataFile] = []
        self.expired_rows = 0
        self.bad_rows = 0
        self._dead_letters: tuple[Span, ...] = ()
        self._has_ambiguous_strings = Flaw.AMBIGUOUS_STRINGS in state.coverage.flaws
        self._first_day = first_day
        self._table = table
        self._state = state
        self._scratch = scratch
        self._encoding = encoding
        self._transaction = table.begin(state)
        self._columns = self._transaction.columns.with_plain_types()
        self._file_columns = self._transaction.file_columns.with_plain_types()

    def rewrite(self, files: Sequence[DataFile]) -> None:
        """Replaces files of the same place with a single one that has the current columns."""
        batches = chain.from_iterable(self.readers.columns(file, self._columns, self._state) for file in files)
        # These rows usually have one place, so their row groups can stay open.
        written = self._write(self._writer(), batches, file_bytes_max=None)
        if not written:
            # In a directory, a file without rows shows the types of the levels, which may have changed.
            written = [self._writer().close(files[0].place) if self._table.lists_files else self._file_without_rows()]
        self.files += [replace(file, replaces=files) for file in written]

    def append(self, batches: Iterable[TableRows]) -> None:
        """Writes new rows to the files of their folders."""
        writer = self._writer(interleaves=bool(self._transaction.partitioner.key_columns))
        file_bytes_max = SMALL_BYTES_MAX if self._state.current else FILE_BYTES_MAX
        self.files += self._write(writer, self._rows_to_append(batches), file_bytes_max)
        if not (self.files or self._table.lists_files) and self._leaves_no_file():
            self.files.append(self._file_without_rows())

    def remove(self, files: Iterable[DataFile]) -> None:
        """Takes files out of the table. Call this before appending the rows that remain of them."""
        self.removed += files

    def note_dead_letters(self, spans: tuple[Span, ...]) -> None:
        """Stores the offsets of the records that went to the dead letters instead of the table."""
        self._dead_letters += spans

    def rebase(self, state: State) -> None:
        """Continues with the version that the table has loaded since. It must have the same columns."""
        self._state = state
        self._transaction = self._table.begin(state)

    def finish(self) -> None:
        """Commits the files that were written."""
        if self._table.state is None:
            check_has_times(self._state, [file.folder for file in self.files if file.rows])
        gone = [*replaced_files(self.files), *self.removed]
        _check_replaceable(self._table, gone)
        if self._folders_mislead_readers(gone):
            self.files.append(self._file_without_rows())
        try:
            self._transaction.commit(self.state_to_store(), self.files, self.removed)
        except ConflictError:
            with suppress(HeadwaterError, OSError):
                self._discard()
            raise

    def _folders_mislead_readers(self, gone: Sequence[DataFile]) -> bool:
        """Returns whether readers of a directory would guess wrong types from its folders after this commit."""
        if self._table.lists_files or not self._state.partitioning.levels:
            return False
        staying = {*self._table.files()} - {*gone}
        folders = {file.folder for file in staying} | {file.folder for file in self.files}
        return bool(folders) and not names_reveal_types(self._state, folders)

    def _discard(self) -> None:
        """Deletes the files of a rejected commit, which may have rows that the other writer has erased.

        A request that was sent twice can conflict with itself after it has succeeded. So keep the listed files.
        """
        if uploads := self._transaction.uploads:
            self._table.refresh()
            self._table.storage.delete(uploads, keeping=self._table.entries())

    def state_to_store(self) -> State:
        """Returns the state whose coverage includes what has happened to the new rows."""
        coverage = self._state.coverage.with_dead_letters(self._dead_letters)
        if self.expired_rows:
            coverage = coverage.with_deleted_rows(Days(date.min, self._first_day - timedelta(days=1)))
        if self.bad_rows:
            coverage = coverage.with_flaw(Flaw.BAD_ROWS)
        if self._has_ambiguous_strings:
            coverage = coverage.with_flaw(Flaw.AMBIGUOUS_STRINGS)
        return replace(self._state, coverage=coverage)

    def _rows_to_append(self, batches: Iterable[TableRows]) -> Iterator[TableRows]:
        """Counts new rows, and yields those that have not expired, with the columns for their folders."""
        level = self._state.partitioning.time_level
        for rows in batches:
            kept = rows
            if level and self._first_day > date.min:
                kept = rows.since(level.source, (level.start_of_period(self._first_day) - EPOCH).days)
                self.expired_rows += len(rows) - len(kept)
            self.bad_rows += count_bad(kept)
            self._has_ambiguous_strings = self._has_ambiguous_strings or kept.has_lookalikes()
            if kept:
                yield with_table_columns(kept, self._state, self._columns)

    def _leaves_no_file(self) -> bool:
        """Returns whether a directory needs a file from this commit: it loses all, or is new and not partitioned."""
        if self.removed:
            return len(self.removed) == len(self._table.files())
        return not (self._table.state or self._state.partitioning.levels)

    def _file_without_rows(self) -> NewFile:
        """Writes a file that only shows the readers of a directory its columns and the types of its folders."""
        return self._writer().close(Place(example_folder(self._state)))

    def _writer(self, *, interleaves: bool = False) -> FileWriter:
        return FileWriter(self._scratch, self._file_columns, self._encoding, interleaves=interleaves)

    def _write(self, writer: FileWriter, batches: Iterable[TableRows], file_bytes_max: int | None) -> list[NewFile]:
        partitioner = self._transaction.partitioner
        for places, groups in by_place((rows.convert(self._columns) for rows in batches), partitioner):
            if partitioner.key_columns:
                self._check_places(places, writer)
            for place, rows in zip(places, groups, strict=True):
                writer.write(place, rows, file_bytes_max)
        return writer.finish()

    def _check_places(self, places: Sequence[Place], writer: FileWriter) -> None:
        """Raises a `MisuseError` if the table cannot have these folders, before any of their rows is written."""
        for place in places:
            self._folder_values.add(place.folder)
        added = sum(not file.replaces for file in self.files) + writer.count_with(places)
        if added - len(self.removed) > NEW_FILES_MAX:
            raise MisuseError(
                f"the folders of `{self._table.name}` would get more than {NEW_FILES_MAX:,} new files in one commit",
                hint="choose fewer columns or a longer unit in `partition_by`; if the records are in the order of "
                "their folders, a lower `commit_records` also helps",
                arguments={"partition_by": None, "commit_records": None},
            )

    @cached_property
    def _folder_values(self) -> FolderValues:
        return FolderValues(self._state, self._table)


def _check_replaceable(table: Table, files: Sequence[DataFile]) -> None:
    for file in files:
        if reason := table.why_not_replaceable(file):
            raise MisuseError(
                f"cannot replace the file `{file.path}` of the table `{table.name}`: {reason}",
                hint="move such values to another table and drop their column, or avoid a change of types with "
                '`value_schema` and `bad_rows="column"`',
                arguments={"value_schema": None, "bad_rows": "column"},
            )
