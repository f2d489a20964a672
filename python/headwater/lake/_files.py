"""Reads the files of a table, and writes those of one commit, in bounded memory."""

from __future__ import annotations

import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import date
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from headwater._headwater import TableFile
from headwater.errors import StorageError
from headwater.lake._columns import convert, null_row_bytes
from headwater.lake._days import by_day
from headwater.lake._store import scratch_directory
from headwater.lake._table import ConflictError, DataFile, NewFile, State, Table

FILE_BYTES_MAX = 256 << 20
# Rows are collected up to this size and then sorted by day, so that only one file at a time has an open row group.
SORT_BYTES_MAX = 64 << 20
OPEN_FILES_MAX = 400
READ_BYTES_MAX = 8 << 20
READ_ROWS_MAX = 65_536
# Nulls take no space in a file, so its sizes do not bound those that a read adds for newer columns.
NULL_BYTES_MAX = 64 << 20


def read(table: Table, file: DataFile, schema: pa.Schema) -> Iterator[pa.RecordBatch]:
    """Yields the rows of a file with the columns of `schema`."""
    assert table.state is not None
    constants = {"topic": table.state.topic, "partition": file.partition, table.state.day_column: file.day}
    rows_max = min(READ_ROWS_MAX, 1 + NULL_BYTES_MAX // max(null_row_bytes(schema), 1))
    with table.open(file) as source:
        # Without threads: those of pyarrow could still hold the Python file when the interpreter exits.
        parquet = pq.ParquetFile(source, pre_buffer=False, buffer_size=1 << 16)
        columns = [name for name in parquet.schema_arrow.names if name in schema.names]
        for index in range(parquet.num_row_groups):
            group = parquet.metadata.row_group(index)
            rows = min(rows_max, 1 + READ_BYTES_MAX * group.num_rows // max(group.total_byte_size, 1))
            for batch in parquet.iter_batches(rows, [index], columns, use_threads=False):
                yield convert(batch, schema, constants)


@dataclass
class _OpenFile:
    path: Path
    writer: TableFile
    rows: int = 0


class Commit:
    """The files of one commit."""

    def __init__(self, table: Table, state: State, directory: Path, zstd_level: int) -> None:
        self.files: list[NewFile] = []
        self._table, self._state, self._directory, self._zstd_level = table, state, directory, zstd_level
        self._schema = table.begin(state)
        self._open: dict[date | None, _OpenFile] = {}

    def rewrite(self, files: Sequence[DataFile]) -> None:
        """Replaces files of the same day with a single one that has the current columns."""
        day = files[0].day
        for file in files:
            try:
                for batch in read(self._table, file, self._schema):
                    self._write(day, batch)
            except FileNotFoundError:
                self._table.refresh()
                if file not in self._table.files():
                    raise ConflictError from None
                raise StorageError(f"the table `{self._table.name}` lacks its file `{file.path}`") from None
        self._finish(day, files)

    def append(self, batches: Iterable[pa.RecordBatch]) -> None:
        """Adds records."""
        column = self._state.partition_by
        parts = (part for rows in _joined(batches) for part in by_day(rows, column)) if column else None
        for day, rows in parts or ((None, batch) for batch in batches):
            if self._write(day, convert(rows, self._schema, {self._state.day_column: day})) >= FILE_BYTES_MAX:
                self._finish(day)
            elif column:
                self._open[day].writer.end_row_group()
        for day in list(self._open):
            self._finish(day)

    def _file(self, day: date | None) -> _OpenFile:
        if day not in self._open:
            if len(self._open) >= OPEN_FILES_MAX:
                self._finish(next(reversed(self._open)))
            path = self._directory / f"{time.time_ns() // 1000}-{uuid.uuid4().hex[:12]}"
            self._open[day] = _OpenFile(path, TableFile(path, self._schema, self._zstd_level))
        return self._open[day]

    def _write(self, day: date | None, rows: pa.RecordBatch) -> int:
        file = self._file(day)
        file.rows += len(rows)
        return file.writer.write(rows)

    def _finish(self, day: date | None, replaces: Sequence[DataFile] = ()) -> None:
        file = self._file(day)
        del self._open[day]
        self.files.append(NewFile(file.path, day, file.rows, file.writer.finish(), replaces))


@contextmanager
def committing(table: Table, state: State, zstd_level: int) -> Iterator[Commit]:
    """Commits `state` and the files that the block writes, unless it raises."""
    with scratch_directory(table.scratch) as directory:
        commit = Commit(table, state, directory, zstd_level)
        yield commit
        table.commit(state, commit.files)


def _joined(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    waiting, size = [], 0
    for batch in batches:
        waiting.append(batch)
        size += batch.nbytes
        if size >= SORT_BYTES_MAX:
            joined, waiting, size = pa.concat_batches(waiting), [], 0
            yield joined
    if waiting:
        yield pa.concat_batches(waiting)
