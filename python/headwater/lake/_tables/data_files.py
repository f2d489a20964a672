"""Reads the files of a table, and writes those of one commit, in bounded memory. The rows stay in Rust."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import date, timedelta
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

from headwater._headwater import Migration, TableColumns, TableFile, TableReader, TableRows
from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError, MissingFileError
from headwater.lake._state.state import Flaw, State
from headwater.lake._stores.local import Scratch, scratch_directory
from headwater.lake._tables.columns import with_wider_numbers
from headwater.lake._tables.table import EPOCH, DataFile, NewFile, Partition, Table, replaced_files

FILE_BYTES_MAX = 256 << 20
# Smaller files are merged. The current state has files of this size, because one changed row replaces its file.
SMALL_BYTES_MAX = FILE_BYTES_MAX // 4
# Rows are collected up to this size and then sorted by day, so that only one file at a time has an open row group.
SORT_BYTES_MAX = 64 << 20
# Limits the memory of their footers. A `TableFile` needs no descriptor between its row groups.
UNFINISHED_FILES_MAX = 400
READ_ROWS_MAX = 65_536
# Limits the memory of the nulls in a batch. They take no space in a file, but up to 16 bytes each in memory.
NULL_BYTES_MAX = 64 << 20


def read(table: Table, file: DataFile, columns: TableColumns, before: State, after: State) -> Iterator[TableRows]:
    """Yields the rows of a file of the state `before` with `columns`, which are some of those of `after`."""

    def read_range(start: int, end: int) -> bytes:
        source.seek(start)
        return source.read(end - start)

    def migrated(rows: TableRows) -> TableRows:
        fields = rows
        if before.schema.original_columns or day_column:
            fields = fields.convert(before.columns)
        if before.schema.original_columns:
            fields = fields.renamed(before.fields)
        changed = _named_for_table(migration.rows(fields), after)
        return with_column_of(changed, rows, day_column) if day_column else changed

    migration = Migration(before.schema.inference, after.schema.inference)
    is_outdated = migration.affects(after.fields)
    stored = before.columns if is_outdated else columns
    # A migration only knows the fields. If the table has lost its partitioning, only the file has the day.
    day_column = before.day_column if is_outdated and before.day_column in columns.names else None
    if day_column:
        from headwater.lake._tables.arrow import with_column_of, with_day_column

        stored = with_day_column(stored, day_column)
    field_count = max(len(columns.types()), len(stored.types()), 1)
    rows_max = min(READ_ROWS_MAX, 1 + NULL_BYTES_MAX // (16 * field_count))
    with table.open(file) as source:
        try:
            reader = TableReader(source.seek(0, os.SEEK_END), read_range, stored, rows_max)
            batches = (table.with_partition_values(file, rows) for rows in reader)
            for rows in map(migrated, batches) if is_outdated else batches:
                yield rows.convert(columns, (before.record.topic, before.topic))
        except StorageError as error:
            raise error.reworded(f"cannot read `{file.path}`: {error.message}") from None


def read_listed(table: Table, file: DataFile, columns: TableColumns, after: State) -> Iterator[TableRows]:
    """Like `read`, for a commit. Raises `ConflictError` if another writer has replaced the file, and `MissingFileError`
    if it is still listed.
    """
    assert table.state is not None
    try:
        yield from read(table, file, columns, table.state, after)
    except FileNotFoundError:
        table.refresh()
        if file not in table.entries():
            raise ConflictError from None
        raise MissingFileError(f"the table `{table.name}` lacks its file `{file.path}`") from None


def inexact_columns(table: Table, before: State, after: State) -> list[str]:
    """Returns the fields with a stored number that their new type would change. Reads only their columns."""
    in_table = dict(zip(after.fields.names, after.columns.names, strict=True))
    changed_names = []
    for name in with_wider_numbers(before.fields, after.fields):
        column = after.columns.without([other for other in after.columns.names if other != in_table[name]])
        try:
            for file in table.files():
                # The caller deals with a missing file when it reads the rows.
                with suppress(FileNotFoundError):
                    deque(read(table, file, column, before, after), maxlen=0)
        except MisuseError:
            changed_names.append(name)
    return changed_names


def _named_for_table(rows: TableRows, state: State) -> TableRows:
    return rows.convert(state.fields).renamed(state.columns) if state.schema.original_columns else rows


class Encoding(NamedTuple):
    """How files are written. Without `threads`, all cores are used."""

    zstd_level: int
    threads: int | None = None


# The day and the partition of a file.
_FileKey = tuple[date | None, Partition]


@dataclass
class _OpenFile:
    path: Path
    writer: TableFile
    rows: int = 0


class Commit:
    """The files of one commit."""

    def __init__(
        self, table: Table, state: State, scratch: Scratch, encoding: Encoding, first_day: date, *, replaces_files: bool
    ) -> None:
        self.files: list[NewFile] = []
        # The files with rows that were changed or deleted.
        self.removed: list[DataFile] = []
        # The number of new rows that were left out, because their day is before `first_day`.
        self.expired_rows = 0
        # The number of new rows with a bad key or value.
        self.bad_rows = 0
        self._has_lookalikes = Flaw.LOOKALIKES in state.flaws
        self._file_bytes_max = SMALL_BYTES_MAX if replaces_files else FILE_BYTES_MAX
        self._first_day = first_day
        self._table = table
        self._state = state
        self._scratch = scratch
        self._encoding = encoding
        self._transaction = table.begin(state, deletes_replaced=replaces_files)
        self._columns = self._transaction.columns.with_plain_types()
        self._open: dict[_FileKey, _OpenFile] = {}

    def rewrite(self, files: Sequence[DataFile]) -> None:
        """Replaces files of the same partition with a single one that has the current columns."""
        day = files[0].day
        first = len(self.files)
        batches = (rows for file in files for rows in read_listed(self._table, file, self._columns, self._state))
        self._write(day, batches)
        self._finish_all()
        if len(self.files) == first:
            self._finish((day, files[0].partition))
        self.files[first:] = [replace(file, replaces=files) for file in self.files[first:]]

    def append(self, batches: Iterable[TableRows]) -> None:
        """Writes new rows to the files of their days."""
        for day, group in groupby(self._unexpired(batches), key=lambda pair: pair[0]):
            self._write(day, (rows for _, rows in group), self._file_bytes_max)
        self._finish_all()
        if not (self.files or self._table.has_schema) and self._leaves_no_file():
            # Readers of a directory need at least one file, even if it has no rows. pyarrow also needs one day.
            self._finish((EPOCH if self._state.partitioning.source else None, ()))

    def finish(self) -> None:
        """Commits the files that were written."""
        _check_replaceable(self._table, [*replaced_files(self.files), *self.removed])
        self._transaction.commit(self.state_to_store(), self.files, self.removed)

    def state_to_store(self) -> State:
        """Returns the state with the flaws of the new rows."""
        state = self._state
        if self.expired_rows:
            state = state.with_flaw(Flaw.DELETED_ROWS)
        if self.bad_rows:
            state = state.with_flaw(Flaw.BAD_ROWS)
        if self._has_lookalikes:
            state = state.with_flaw(Flaw.LOOKALIKES)
        return state

    def _unexpired(self, batches: Iterable[TableRows]) -> Iterator[tuple[date | None, TableRows]]:
        """Counts new rows, and yields those that have not expired, with their day."""
        column = self._state.partitioning.source
        for day, rows in _by_day(batches, column) if column else ((None, rows) for rows in batches):
            if day and day < self._first_day:
                self.expired_rows += len(rows)
                continue
            self.bad_rows += rows.count_bad()
            self._has_lookalikes = self._has_lookalikes or rows.has_lookalikes()
            yield day, _named_for_table(rows, self._state)

    def _leaves_no_file(self) -> bool:
        if self.removed:
            return len(self.removed) == len(self._table.files())
        return not (self._table.state or self._state.partitioning.source)

    def _file(self, key: _FileKey) -> _OpenFile:
        if key not in self._open:
            if len(self._open) >= UNFINISHED_FILES_MAX:
                self._finish(next(reversed(self._open)))
            path = self._scratch.new_path()
            self._open[key] = _OpenFile(path, TableFile(path, self._columns, *self._encoding))
        return self._open[key]

    def _write(self, day: date | None, batches: Iterable[TableRows], bytes_max: int | None = None) -> None:
        """Writes rows of one day. With `bytes_max`, they are new ones, so rows of other days can follow."""
        constant = (str(self._state.day_column), (day - EPOCH).days) if day else None
        converted = (rows.convert(self._columns, constant) for rows in batches)
        for partition, rows in self._transaction.split(converted, day):
            file = self._file((day, partition))
            file.rows += len(rows)
            size = file.writer.write(rows.convert(self._columns))
            if bytes_max and size >= bytes_max:
                self._finish((day, partition))
            elif len(self._open) > 1 or (bytes_max and self._state.partitioning.source):
                file.writer.end_row_group()

    def _finish(self, key: _FileKey) -> None:
        file = self._file(key)
        del self._open[key]
        self.files.append(NewFile(file.path, key[0], file.rows, file.writer.finish(), partition=key[1]))

    def _finish_all(self) -> None:
        for key in list(self._open):
            self._finish(key)


@contextmanager
def committing(
    table: Table, state: State, encoding: Encoding, first_day: date = date.min, *, replaces_files: bool
) -> Iterator[Commit]:
    """Commits `state` and the files that the block writes, unless it raises. See `CommitKind.replaces_files`."""
    with scratch_directory(table.scratch) as scratch:
        commit = Commit(table, state, scratch, encoding, first_day, replaces_files=replaces_files)
        try:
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


def collected(batches: Iterable[TableRows]) -> Iterator[list[TableRows]]:
    """Yields the batches in groups of about `SORT_BYTES_MAX`."""
    remaining = iter(batches)
    for first in remaining:
        group = [first]
        size = first.nbytes
        while size < SORT_BYTES_MAX and (rows := next(remaining, None)) is not None:
            group.append(rows)
            size += rows.nbytes
        yield group


def _by_day(batches: Iterable[TableRows], column: str) -> Iterator[tuple[date | None, TableRows]]:
    for group in collected(batches):
        for days, rows in TableRows.split_by_day(group, column):
            yield None if days is None else EPOCH + timedelta(days), rows
