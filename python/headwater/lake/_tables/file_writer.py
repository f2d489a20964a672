"""Divides rows into local Parquet files, in bounded memory. The rows stay in Rust."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from headwater._headwater import RowGroups, TableColumns, TableFile, TableRows
from headwater.lake._stores.scratch import Scratch
from headwater.lake._tables.files import NewFile, Place
from headwater.lake._tables.table import Partitioner

# Rows are collected up to this size and then sorted by place, so that only one file at a time has an open row group.
SORT_BYTES_MAX = 64 << 20
# These two limit the memory of unfinished files, whose footers describe each column of each row group. A `TableFile`
# needs no descriptor between its row groups.
UNFINISHED_FILES_MAX = 1000
UNFINISHED_CHUNKS_MAX = 100_000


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


class FileWriter:
    """Keeps one file open for each place, until `finish` or a limit closes it.

    With `interleaves`, rows of several places are expected, so that each write ends its row group.
    """

    def __init__(
        self, scratch: Scratch, columns: TableColumns, encoding: Encoding, *, interleaves: bool = False
    ) -> None:
        self._scratch = scratch
        self._columns = columns
        self._encoding = encoding
        self._interleaves = interleaves
        self._chunks_per_group = len(columns.types())
        self._finished: list[NewFile] = []
        self._open: dict[Place, _OpenFile] = {}
        # The sum of their chunks.
        self._open_chunks = 0

    def count_with(self, places: Iterable[Place]) -> int:
        """Returns how many files there will be at least after rows of these places."""
        return len(self._finished) + len({*self._open, *places})

    def write(self, place: Place, rows: TableRows, file_bytes_max: int | None) -> None:
        file = self._file(place)
        file.rows += len(rows)
        size = file.writer.write(rows.convert(self._columns))
        if self._interleaves or len(self._open) > 1:
            file.writer.end_row_group()
            file.chunks += self._chunks_per_group
            self._open_chunks += self._chunks_per_group
        if (file_bytes_max and size >= file_bytes_max) or self._open_chunks > UNFINISHED_CHUNKS_MAX:
            self.close(place)

    def close(self, place: Place) -> NewFile:
        """Finishes the open file of a place. If it has none, this writes a file without rows."""
        file = self._file(place)
        del self._open[place]
        self._open_chunks -= file.chunks
        self._finished.append(NewFile(file.path, place, file.rows, file.writer.finish()))
        return self._finished[-1]

    def finish(self) -> list[NewFile]:
        """Closes the open files, and returns all files."""
        for place in list(self._open):
            self.close(place)
        return self._finished

    def _file(self, place: Place) -> _OpenFile:
        if place not in self._open:
            if len(self._open) >= UNFINISHED_FILES_MAX:
                self.close(next(reversed(self._open)))
            path = self._scratch.new_path()
            self._open[place] = _OpenFile(path, TableFile(path, self._columns, *self._encoding))
        return self._open[place]


def by_place(
    batches: Iterable[TableRows], partitioner: Partitioner
) -> Iterator[tuple[list[Place], Iterator[TableRows]]]:
    """Sorts rows in portions. Yields the places of each portion, and the rows of each of these places."""
    prepared = map(partitioner.prepared, batches)
    if not partitioner.key_columns:
        yield from (([partitioner.place([])], iter([rows])) for rows in prepared)
        return
    for portion in _portions(prepared):
        groups = RowGroups(portion, partitioner.key_columns)
        numbers = range(len(groups))
        yield [partitioner.place(groups.values(number)) for number in numbers], map(groups.rows, numbers)


def _portions(batches: Iterator[TableRows]) -> Iterator[list[TableRows]]:
    """Yields the batches in lists of about `SORT_BYTES_MAX`."""
    for first in batches:
        portion = [first]
        size = first.nbytes
        while size < SORT_BYTES_MAX and (rows := next(batches, None)) is not None:
            portion.append(rows)
            size += rows.nbytes
        yield portion
