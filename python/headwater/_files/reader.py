"""Reads files of all formats as batches of records."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence

# Importing `ThreadPoolExecutor` itself would fail in an exit handler, which may import `headwater.aio`.
from concurrent import futures
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import IO, Self, TypeVar

from headwater._display import notebook, status_line
from headwater._files.csv_file import CsvFile, CsvFiles, RestartError
from headwater._files.header import Header
from headwater._files.opening import PIECE_BYTES, codec_of, decoded, decompressed, format_of, naming
from headwater._files.options import FileOptions
from headwater._headwater import CsvTypes, FileRecords, ParquetRows, RecordFields, TableRows, TextSplitter
from headwater._process.platforms import open_shared
from headwater._runtime.waits import sleep
from headwater.errors import MisuseError, StorageError

# The fields of CSV files stay in memory between the two passes, up to this size. Larger files are split twice.
KEPT_BYTES_MAX = 128 << 20
_PARQUET_ROWS_MAX = 4096
# Reading a batch takes about as long as encoding it, so more threads would wait.
_THREADS = 3
# Starting threads takes longer than reading this much.
_THREADED_BYTES_MIN = 256 << 10

T = TypeVar("T")


class Reader:
    """Reads some files, whose CSV columns of the same name get the same type. Call `survey` before `batches`.

    Args:
        key: the field whose text is the key, or the fields that form a JSON object.
        limit: the size of the largest record, and the setting that it comes from.
        keeps_bad_rows: whether batches contain bad rows, with their problem. Otherwise the first one is an error.
        csv_files: opens the CSV files, if these are part of a longer list.
        root: errors name the files relative to it.
    """

    def __init__(
        self,
        paths: Sequence[Path],
        options: FileOptions,
        *,
        key: str | list[str] | None,
        timestamp: str | None,
        limit: tuple[int, str],
        keeps_bad_rows: bool = False,
        csv_files: CsvFiles | None = None,
        root: Path | None = None,
    ) -> None:
        self.fields = RecordFields(key, timestamp, options.date_order, *limit)
        self._types = CsvTypes(dict(options.types or {}), options.decimal, options.null, self.fields)
        # A replay continues after the program has changed its directory.
        self._files = [(path.relative_to(root).as_posix() if root else str(path), path.absolute()) for path in paths]
        self._options = options
        self._csv_files = csv_files or CsvFiles([path for _, path in self._files], options, limit[0])
        self._keeps_bad_rows = keeps_bad_rows
        self._tables: dict[Path, CsvFile] = {}
        self._kept: dict[Path, list[TableRows]] = {}
        self._kept_bytes = 0

    def survey(self, *, in_background: bool = False) -> None:
        """Reads all rows of the CSV files, to choose their types.

        Args:
            in_background: use no other thread, and show no progress.
        """
        with closing(_Meter("inferring", self._files, is_hidden=in_background)) as meter:
            for name, path in self._files:
                with naming(name):
                    if path not in self._tables and (table := self._csv_files.open(path)):
                        self._tables[path] = table
                        self._survey_table(path, table, meter, 0 if in_background or meter.is_small else 1)
                        if table.titles:
                            notebook.note(f"`{name}`: skipping what is above the header: {' | '.join(table.titles)}")
                meter.end_file()
        self._check_types()

    def _survey_table(self, path: Path, table: CsvFile, meter: _Meter, threads: int) -> None:
        kept: list[TableRows] = []
        size = 0

        def add(rows: TableRows, rows_before: int) -> None:
            assert table.header
            problem = self._types.survey(table.header, rows)
            if problem and not self._keeps_bad_rows:
                raise MisuseError(
                    f"row {rows_before + problem[0] + 1}: {problem[1]}",
                    hint=f"repair the row; or if the columns are not {table.header.names!s:.200}, set `delimiter` or "
                    "`header_line`",
                    arguments={"delimiter": None, "header_line": None},
                )

        def tasks() -> Iterator[Callable[[], None]]:
            nonlocal size
            count = 0
            for rows in table.batches():
                size += rows.nbytes
                kept.append(rows)
                if self._kept_bytes + size > KEPT_BYTES_MAX:
                    kept.clear()
                yield partial(add, rows, count)
                count += len(rows)
                meter.show(count / table.rows_estimate)

        while True:
            kept.clear()
            size = 0
            try:
                deque(_in_order(tasks(), threads), 0)
                break
            except RestartError:
                continue
        if self._kept_bytes + size <= KEPT_BYTES_MAX:
            self._kept_bytes += size
            self._kept[path] = kept

    def _check_types(self) -> None:
        headers = {name: header for name, path in self._files if (header := self._header(path))}
        known = dict.fromkeys(column for header in headers.values() for column in header.names)
        for name, header in headers.items():
            with naming(name):
                for column in (self._options.types or {}).keys() - known.keys() - {"*"}:
                    raise MisuseError(
                        f"`types` names the unknown column `{column}`",
                        hint=f"the columns are {', '.join(known)}",
                        arguments={"types": None},
                    )
                self._types.check(header)

    def _header(self, path: Path) -> Header | None:
        return self._tables[path].header if path in self._tables else None

    def batches(self, *, in_background: bool = False) -> Generator[FileRecords, None, None]:
        """Yields the records of all files in order. No batch is empty."""
        with closing(_Meter("reading", self._files, is_hidden=in_background)) as meter:
            for name, path in self._files:
                tasks = self._tasks(path, meter.show)
                with naming(name), closing(tasks):
                    for records in _in_order(tasks, 0 if in_background or meter.is_small else _THREADS):
                        if not self._keeps_bad_rows:
                            for index, problem in records.problems().items():
                                raise problem.reworded(f"row {records.row(index)}: {problem.message}")
                        if len(records):
                            yield records
                meter.end_file()

    def _tasks(self, path: Path, show: Callable[[float], None]) -> Generator[Callable[[], FileRecords], None, None]:
        if path in self._tables:
            yield from self._table_tasks(path, show)
            return
        format = format_of(path, self._options)
        with open_shared(path) as file:
            if format == "parquet":
                yield from self._parquet_tasks(file, show)
                return
            size = max(os.fstat(file.fileno()).st_size, 1)
            splitter = TextSplitter(format, self.fields)
            for piece in _pieces(file, self._options.encoding):
                show(file.tell() / size)
                # Where a row ends depends on the rows before it, so this cannot run in parallel.
                yield partial(_done, splitter.feed(piece))
            yield partial(_done, splitter.feed(b""))

    def _table_tasks(self, path: Path, show: Callable[[float], None]) -> Iterator[Callable[[], FileRecords]]:
        table = self._tables[path]
        header = table.header
        count = 0
        try:
            for rows in self._kept[path] if path in self._kept else table.batches():
                if header is None or table.header != header:
                    raise RestartError
                yield partial(self._types.encode, header, rows, count)
                count += len(rows)
                show(count / table.rows_estimate)
        except RestartError:
            raise MisuseError("the file has changed while it was read") from None

    def _parquet_tasks(self, file: IO[bytes], show: Callable[[float], None]) -> Iterator[Callable[[], FileRecords]]:
        with ExitStack() as stack:
            if codec_of(file):
                with decompressed(file) as plain:
                    file = stack.enter_context(tempfile.TemporaryFile())
                    shutil.copyfileobj(plain, file)

            def read(start: int, end: int) -> bytes:
                file.seek(start)
                return file.read(end - start)

            count = 0
            try:
                batches = ParquetRows(file.seek(0, os.SEEK_END), read, _PARQUET_ROWS_MAX)
                for rows in batches:
                    yield partial(self.fields.encode, rows, count)
                    count += len(rows)
                    show(count / max(batches.total, 1))
            except StorageError as error:
                # It is about the content. `read` raises the errors of the disk itself.
                raise MisuseError(error.message) from None

    def close(self) -> None:
        for table in self._tables.values():
            table.close()
        self._kept.clear()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _done(records: FileRecords) -> FileRecords:
    return records


def _pieces(file: IO[bytes], encoding: str | None) -> Iterator[bytes]:
    """Yields the text of a file in UTF-8. Without `encoding` it is not decoded, so one bad byte is one bad row."""
    if encoding is None:
        with decompressed(file) as plain:
            yield from iter(partial(plain.read, PIECE_BYTES), b"")
    else:
        with decoded(file, encoding) as text:
            yield from map(str.encode, iter(partial(text.read, PIECE_BYTES), ""))


def _in_order(tasks: Iterator[Callable[[], T]], threads: int) -> Iterator[T]:
    """Runs tasks on other threads while this one fetches the next ones, and yields their results."""
    if not threads:
        for task in tasks:
            # Lets a pipeline stop.
            sleep(0)
            yield task()
        return
    running: deque[futures.Future[T]] = deque()
    with futures.ThreadPoolExecutor(threads, "headwater-files") as pool:
        for task in tasks:
            running.append(pool.submit(task))
            while running and (len(running) > threads + 1 or running[0].done()):
                yield running.popleft().result()
        while running:
            yield running.popleft().result()


class _Meter(status_line.Meter):
    """The progress of one pass over the files, by their sizes."""

    def __init__(self, activity: str, files: Sequence[tuple[str, Path]], *, is_hidden: bool) -> None:
        super().__init__(activity, files[0][0] + ("`, `…" if len(files) > 1 else ""))
        self._is_hidden |= is_hidden
        # That advice is about topics.
        self._has_advised = True
        self._sizes = deque(path.stat().st_size for _, path in files)
        self._total = sum(self._sizes)
        self._done = 0

    @property
    def is_small(self) -> bool:
        """Whether threads would slow down the current file."""
        return self._sizes[0] < _THREADED_BYTES_MIN

    def show(self, share_of_file: float) -> None:
        done = self._done + int(min(share_of_file, 1) * self._sizes[0])
        self.update(done, self._total, done)

    def end_file(self) -> None:
        self._done += self._sizes.popleft()
