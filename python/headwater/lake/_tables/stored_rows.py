"""Reads the files of a table in bounded memory, and reports the missing ones. The rows stay in Rust."""

from __future__ import annotations

import os
from collections.abc import Collection, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import IO

from headwater._display import html
from headwater._headwater import Migration, TableColumns, TableReader, TableRows
from headwater._runtime.checkpoints import warn_of_loss
from headwater._runtime.waits import sleep
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS
from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError, MissingFileError
from headwater.lake._messages import listed
from headwater.lake._state.state import State, select_columns
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.table import Table

READ_ROWS_MAX = 65_536
# Limits the memory of the nulls in a batch. They take no space in a file, but up to 16 bytes each in memory.
NULL_BYTES_MAX = 64 << 20


def read(
    table: Table, file: DataFile, columns: TableColumns, before: State, after: State, *, positions: range | None = None
) -> Generator[TableRows]:
    """Yields the rows of a file, converted to `columns`.

    Args:
        columns: some of the columns of `after`.
        before, after: the state that lists the file, and the same or a later one.
        positions: those of `file.positions` to read; by default, all.
    """
    migration = Migration(before.schema.inference, after.schema.inference)
    # If a newer schema changes the values, the migration needs all stored columns.
    needs_migration = migration.affects(after.fields)
    stored = before.columns if needs_migration else columns
    known = table.constants(file, before)
    constant_columns = select_columns(known.columns, stored.names)
    constants = [known.values[name] for name in constant_columns.names]
    field_count = max(len(columns.types()), len(stored.types()), 1)
    rows_max = min(READ_ROWS_MAX, 1 + NULL_BYTES_MAX // (16 * field_count))
    indexes = None if positions is None else (positions.start - file.first_row, positions.stop - file.first_row)
    with table.storage.open(file) as source:
        try:
            reader = TableReader(source.seek(0, os.SEEK_END), partial(_read_range, source), stored, rows_max, indexes)
            for batch in reader:
                rows = batch.with_constants(constant_columns, constants)
                if needs_migration:
                    rows = with_table_columns(migration.rows(_with_record_fields(rows, before)), after, columns)
                yield rows.convert(columns, (before.record.topic, before.topic))
        except StorageError as error:
            raise error.reworded(f"cannot read `{file.path}`: {error.message}") from None


def _read_range(source: IO[bytes], start: int, end: int) -> bytes:
    source.seek(start)
    return source.read(end - start)


class Readers(ExitStack):
    """Reads files of the loaded version in order to change the table, and closes them all at the end of its block.

    Otherwise the traceback of an error would keep a file open, and Windows would not let the next attempt delete it.
    """

    def __init__(self, table: Table) -> None:
        super().__init__()
        self._table = table

    def columns(self, file: DataFile, columns: TableColumns, after: State) -> Iterator[TableRows]:
        """Like `read`. Raises `ConflictError` if another writer has replaced the file, or else `MissingFileError`."""
        table = self._table
        assert table.state is not None
        try:
            for rows in self.enter_context(closing(read(table, file, columns, table.state, after))):
                sleep(0)
                yield rows
        except FileNotFoundError:
            table.refresh()
            if file not in table.entries():
                raise ConflictError from None
            raise MissingFileError(f"the table `{table.name}` lacks its file `{file.path}`") from None

    def fields(self, file: DataFile, state: State, names: Collection[str] | None = None) -> Iterator[TableRows]:
        """Yields the rows with the names and types of `state.fields`, or with some of these."""
        fields = state.fields if names is None else select_columns(state.fields, names)
        return (rows.renamed(fields) for rows in self.columns(file, state.schema.columns_of(fields), state))


def count_bad(rows: TableRows) -> int:
    """Counts the rows with an error, or with raw bytes if `columns` leaves out their error."""
    for error, raw in raw_without_error(rows.columns).items():
        rows = rows.with_level(error, raw, None)
    return rows.count_bad()


def raw_without_error(columns: TableColumns) -> dict[str, str]:
    """Returns the columns with the bytes of bad records whose column for the reason is missing, by its name."""
    names = columns.names
    return {error: raw for error, raw in (KEY_ERRORS, VALUE_ERRORS) if raw in names and error not in names}


def count_bad_rows(table: Table, file: DataFile, state: State) -> int:
    errors = {KEY_ERRORS[0], VALUE_ERRORS[0]} & {*state.fields.names}
    names = {*errors, *raw_without_error(state.fields).values()}
    with Readers(table) as readers:
        return sum(map(count_bad, readers.fields(file, state, names))) if names else 0


def inexact_fields(table: Table, before: State, after: State, names: Iterable[str]) -> list[str]:
    """Returns those of the fields with a stored number that their new type would change. Reads only their columns."""
    inexact = []
    for name in names:
        try:
            for file in table.files():
                # The caller deals with a missing file when it reads the rows.
                with suppress(FileNotFoundError):
                    # Reading converts each value, and fails if that changes it.
                    for _ in read(table, file, select_columns(after.columns, [after.column_of(name)]), before, after):
                        pass
        except MisuseError:
            inexact.append(name)
    return inexact


def _with_record_fields(rows: TableRows, state: State) -> TableRows:
    """Undoes `with_table_columns`."""
    if state.schema.original_columns or state.partitioning.levels:
        rows = rows.convert(state.columns)
    return rows.renamed(state.fields) if state.schema.original_columns else rows


def with_table_columns(rows: TableRows, state: State, wanted: TableColumns) -> TableRows:
    """Gives fields the names of their columns, and computes the `wanted` ones of the columns for folders."""
    if state.schema.original_columns:
        rows = rows.convert(state.fields).renamed(state.columns)
    for level in state.partitioning.levels:
        if level.added_column and level.added_column in wanted.names:
            rows = rows.with_level(level.added_column, state.column_of(level.source), level.unit)
    return rows


def report_missing(table: Table, files: Sequence[DataFile]) -> None:
    warn_of_loss(f"files of the table `{table.name}` were deleted; continuing without {describe_files(table, files)}")


def describe_files(table: Table, files: Sequence[DataFile]) -> str:
    rows = sum(file.rows for file in files)
    assert table.state is not None
    places = sorted({table.state.folder_path(file.folder).removesuffix("/") or file.path for file in files})
    return f"{html.counted(rows, 'row')} ({listed(places)})"
