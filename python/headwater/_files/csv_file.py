"""Lets DuckDB split a CSV file into text fields.

DuckDB gets the whole dialect from us, and returns every row, with nulls for missing fields. Left to its sniffer, it
would drop rows: those that begin with `#`, and all above a row that has one field more.
"""

from __future__ import annotations

import glob
import os
import re
import shutil
import tempfile
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

from headwater._files.header import Header, find_header
from headwater._files.opening import PIECE_BYTES, codec_of, decoded, format_of
from headwater._files.options import FileOptions
from headwater._headwater import TableRows
from headwater._process.extras import require
from headwater._process.platforms import open_shared
from headwater.errors import HeadwaterError, MisuseError

_SEPARATORS = ",;\t|"
# The header is among this many rows.
_HEAD_ROWS = 50
_HEAD_CHARACTERS = 1 << 16
_TITLE_CHARACTERS = 4000
_TAIL_CHARACTERS = 200
_BATCH_ROWS_MAX = 16_384
# A query costs as much as splitting this many bytes, so up to `_SMALL_FILES_MAX` smaller files share one.
_SMALL_BYTES = 256 << 10
_SMALL_FILES_MAX = 100
_COLUMNS_MAX = 20_000
# A larger file gets a database of its own, with several threads and a limit on its memory.
_LARGE_CHARACTERS = 8 << 20
_THREADS = 2
_BUFFER_LINES = 4
_MEMORY_BUFFERS = 12
# No file needs more than this many times its size.
_MEMORY_FILES = 16
_CONFIG: dict[str, Any] = {"threads": 1, "autoinstall_known_extensions": False}
_QUOTE_HINT = 'a field with quotes must be enclosed in quotes, and have its own ones doubled: `"5"" disk"`'


class RestartError(Exception):
    """DuckDB needed other settings for this file. They are now set, and the file must be read again."""


class CsvFile:
    """One file. `header` is set by the first batch, and stays None if the file is empty."""

    def __init__(self, path: Path, options: FileOptions, *, is_tsv: bool, row_bytes_max: int) -> None:
        self.header: Header | None = None
        # The rows with text above the header.
        self.titles: list[str] = []
        self._path = path.absolute()
        self._options = options
        self._copies = ExitStack()
        self._line_bytes_max = max(2_000_000, 2 * row_bytes_max)
        self._buffer_bytes = _BUFFER_LINES * self._line_bytes_max
        self._memory_bytes = _MEMORY_BUFFERS * self._buffer_bytes
        self._quote = '"'
        # All rows, if `CsvFiles` has split them together with those of other files.
        self._split: list[Any] | None = None
        try:
            head = self._inspect()
            self._head = head[:_TITLE_CHARACTERS]
            if options.encoding:
                self._copy(options.encoding, newline="")
            lines = [line for line in re.split("[\r\n]", head, maxsplit=2000) if line.strip()][:_HEAD_ROWS]
            self._is_empty = not lines
            self._separator = options.delimiter or ("\t" if is_tsv else self._find_separator(lines))
        except BaseException:
            self.close()
            raise
        self._width = max(lines[0].count(self._separator) + 1 if lines else 1, len(options.columns or ()))
        line_length = len(head) / max(head.count("\n"), head.count("\r"), 1)
        self._batch_rows = max(_HEAD_ROWS, min(_BATCH_ROWS_MAX, int(PIECE_BYTES / max(line_length, 1))))
        self._is_large = self._characters > _LARGE_CHARACTERS
        # With padding, several threads cannot read line breaks within quotes.
        self._is_parallel = self._is_large and not self._may_end_in_quotes
        self.rows_estimate = self._characters / max(line_length, 1)

    def _inspect(self) -> str:
        """Reads the whole file once, which also checks its encoding and its compression. Returns its start."""
        with open_shared(self._path) as file:
            self._codec = codec_of(file) or "none"
            with decoded(file, self._options.encoding) as text:
                head = piece = text.read(_HEAD_CHARACTERS)
                self._characters = quotes = 0
                self._tail = ""
                while piece:
                    self._characters += len(piece)
                    quotes += piece.count('"')
                    self._tail = (self._tail + piece[-_TAIL_CHARACTERS:])[-_TAIL_CHARACTERS:]
                    piece = text.read(PIECE_BYTES)
                self._has_mixed_line_ends = isinstance(text.newlines, tuple)
        self._may_end_in_quotes = quotes % 2 == 1
        return head.removeprefix("\ufeff")

    def _copy(self, encoding: str | None, *, newline: str | None) -> None:
        """Continues with a temporary copy in UTF-8."""
        copy = Path(self._copies.enter_context(tempfile.TemporaryDirectory(prefix="headwater-")), "copy.csv")
        with (
            open_shared(self._path) as file,
            decoded(file, encoding, newline) as text,
            copy.open("w", encoding="utf-8", newline="") as target,
        ):
            shutil.copyfileobj(text, target)
        self._path = copy
        self._codec = "none"

    def _find_separator(self, lines: list[str]) -> str:
        """Asks DuckDB, unless the first lines leave only one candidate."""
        common = [each for each in _SEPARATORS if 2 * sum(each in line for line in lines) > len(lines)]
        first = [each for each in _SEPARATORS if lines and each in lines[0]]
        if len(first) == 1 and (set(common) <= set(first) or first[0] in lines[1]):
            return first[0]
        if not first and not common:
            return ","
        # DuckDB would split `1,5;2,5` at the commas.
        if ";" in common and all(";" in line for line in lines[1:] if "," in line):
            return ";"
        settings = "all_varchar=true, null_padding=true, strict_mode=false, sample_size=200"
        with _connected() as connection:
            query = f"SELECT Delimiter FROM sniff_csv({_pattern(self._path)}, {self._dialect()}, {settings})"
            found = connection.sql(query).fetchall()[0][0]
        if found in (common or first):
            return str(found)
        raise MisuseError(
            "cannot tell what separates the fields", hint="name it with `delimiter`", arguments={"delimiter": None}
        )

    def _dialect(self) -> str:
        """Returns the arguments that DuckDB's sniffer and its reader share."""
        # With any `skip`, the sniffer no longer looks below a title.
        skip = f", skip={self._options.header_line - 1}" if self._options.header_line else ""
        return (
            f"compression='{self._codec}', header=false, comment='', "
            f"quote='{self._quote}', escape='{self._quote}', max_line_size={self._line_bytes_max}{skip}"
        )

    def _settings(self, *, is_strict: bool = True) -> str:
        columns = ", ".join(f"c{index}: 'VARCHAR'" for index in range(self._width))
        # No field is a bare line end, so an empty one stays empty.
        return (
            f"{self._dialect()}, delim={_literal(self._separator)}, columns={{{columns}}}, "
            "auto_detect=false, hive_partitioning=false, nullstr='\n', allow_quoted_nulls=false, "
            f"null_padding=true, parallel={self._is_parallel}, buffer_size={self._buffer_bytes}, "
            f"strict_mode={is_strict}"
        )

    def _query(self, *, is_strict: bool = True) -> str:
        return f"FROM read_csv({_pattern(self._path)}, {self._settings(is_strict=is_strict)})"

    def _connect(self) -> AbstractContextManager[Any]:
        return _connected(self._adapt, self._memory_bytes if self._is_large else None)

    def batches(self) -> Iterator[TableRows]:
        """Yields the rows below the header.

        Raises:
            RestartError: only until the file has been read to its end once.
        """
        if self._is_empty:
            return
        self._check_last_quote()
        is_first = True
        batch = None
        for batch in self._all_rows() if self._split is None else self._split:
            start = self._read_header(batch) if is_first else 0
            if start is not None:
                is_first = False
                yield TableRows(batch.slice(start))
        self._split = None
        if is_first and (line := self._options.header_line):
            raise MisuseError(
                f"`header_line` is {line}, but the file has no text from that line on", arguments={"header_line": None}
            )
        # An inch mark elsewhere makes the number of quotes even.
        self._may_end_in_quotes = bool(batch) and not self._ends_with(batch)
        self._check_last_quote()

    def _ends_with(self, batch: Any) -> bool:
        """Returns whether the last row has the letters and digits with which the file ends."""
        row = "".join(column[-1].as_py() or "" for column in batch.columns)
        row, tail = (re.sub(r"\W", "", text) for text in (row, self._tail))
        return tail.endswith(row) or row.endswith(tail)

    def _all_rows(self) -> Iterator[Any]:
        with self._connect() as connection, connection.sql(self._query()).to_arrow_reader(self._batch_rows) as reader:
            yield from reader

    def _read_header(self, batch: Any) -> int | None:
        """Returns the index of the first row of data; None if the batch begins with too many empty rows."""
        columns = [column.to_pylist() for column in batch.slice(0, _HEAD_ROWS).columns]
        rows = [[field for field in row if field is not None] for row in zip(*columns, strict=True)]
        if not any(field.strip() for row in rows for field in row):
            if len(batch) > _HEAD_ROWS:
                raise MisuseError(
                    "the first rows are empty",
                    hint="give the line that has the names with `header_line`",
                    arguments={"header_line": None},
                )
            return None
        self.header, start = find_header(rows, self._head, self._separator, self._options)
        self.titles = list(filter(None, (" ".join(row).strip() for row in rows[: max(start - 1, 0)])))
        return start

    def _check_last_quote(self) -> None:
        """With padding, the strict parser drops all that follows a quote that is never closed. The other keeps it."""
        if not (self._quote and self._may_end_in_quotes):
            return
        if self._is_parallel:
            self._adapt("unterminated quote")
        queries = [f"SELECT count(COLUMNS(*)) {self._query(is_strict=is_strict)}" for is_strict in (True, False)]
        with self._connect() as connection:
            strict, lenient = (connection.sql(query).fetchall() for query in queries)
        if strict != lenient:
            self._adapt("unterminated quote")
            raise MisuseError("a quote is never closed", hint=_QUOTE_HINT)
        self._may_end_in_quotes = False

    def _adapt(self, problem: str) -> None:
        """Raises `RestartError` if other settings avoid this error of DuckDB."""
        found = re.search(r"^Expected Number of Columns: \d+ Found: (\d+)", problem, re.M)
        if found and self._width < int(found[1]) <= _COLUMNS_MAX:
            # DuckDB only counts up to the first field that is too many.
            self._width = max(int(found[1]), self._width + min(self._width + 4, 64))
        elif "Out of Memory" in problem and self._is_large and self._memory_bytes < _MEMORY_FILES * self._characters:
            # DuckDB holds the text of 2,048 rows at a time, however long they are.
            self._memory_bytes *= 2
        elif self._is_parallel:
            self._is_parallel = False
        elif "unterminated quote" in problem and self._separator == "\t" and self._quote:
            # Many programs write tabs without any quoting, so a field can begin with a quote.
            self._quote = ""
        elif self._has_mixed_line_ends:
            self._has_mixed_line_ends = False
            self._copy(None, newline=None)
        else:
            return
        raise RestartError

    def close(self) -> None:
        self._copies.close()


class CsvFiles:
    """Opens the CSV files among `paths`, mostly in this order, and reads ahead where they are small."""

    def __init__(self, paths: Sequence[Path], options: FileOptions, row_bytes_max: int) -> None:
        self._paths = paths
        self._indexes = {path: index for index, path in enumerate(paths)}
        self._options = options
        self._row_bytes_max = row_bytes_max
        self._ahead: dict[Path, CsvFile] = {}
        # The files before this index have been considered.
        self._end = 0

    def open(self, path: Path) -> CsvFile | None:
        """Returns None if the file has another format."""
        index = self._indexes[path]
        # With an encoding, each file has a temporary copy.
        if index >= self._end and index + 1 < len(self._paths) and not self._options.encoding:
            self._end = index + _SMALL_FILES_MAX
            self._read_ahead(self._paths[index : self._end])
        return self._ahead.pop(path, None) or self._open(path)

    def _open(self, path: Path) -> CsvFile | None:
        format = format_of(path, self._options)
        if format not in ("csv", "tsv"):
            return None
        return CsvFile(path, self._options, is_tsv=format == "tsv", row_bytes_max=self._row_bytes_max)

    def _read_ahead(self, paths: Sequence[Path]) -> None:
        """Ignores errors, because a file reports its own when its turn comes."""
        self._ahead = {}
        alike: dict[str, list[CsvFile]] = defaultdict(list)
        for path in paths:
            with suppress(HeadwaterError, OSError):
                if path.stat().st_size <= _SMALL_BYTES and (file := self._open(path)):
                    self._ahead[path] = file
                    if file._characters <= _SMALL_BYTES and not file._may_end_in_quotes:
                        alike[file._settings()].append(file)
        for settings, files in alike.items():
            patterns = ", ".join(_pattern(file._path) for file in files)
            with suppress(MisuseError), _connected() as connection:
                table = connection.sql(f"SELECT *, file_index FROM read_csv([{patterns}], {settings})").to_arrow_table()
                indexes = table["file_index"].to_pylist()
                table = table.drop_columns("file_index").combine_chunks()
                for index, file in enumerate(files):
                    start = bisect_left(indexes, index)
                    file._split = table.slice(start, bisect_left(indexes, index + 1) - start).to_batches()


@contextmanager
def _connected(adapt: Callable[[str], None] | None = None, memory_bytes: int | None = None) -> Iterator[Any]:
    """Yields a connection, and converts its errors, which can also arrive through pyarrow.

    Without `parallel`, DuckDB keeps all that it has read, up to `memory_bytes`. It then drops the text of a plain file,
    and moves that of a compressed one to a temporary folder.
    """
    duckdb = require("duckdb", "sql")
    pyarrow = require("pyarrow", "sql")
    try:
        with ExitStack() as stack:
            if memory_bytes is None:
                connection = _shared_database(os.getpid()).cursor()
            else:
                folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="headwater-"))
                limits = {"threads": _THREADS, "memory_limit": f"{memory_bytes}B", "temp_directory": folder}
                connection = duckdb.connect(config=_CONFIG | limits)
                connection.execute("SET enable_progress_bar = false")
            yield stack.enter_context(closing(connection))
    except HeadwaterError:
        raise
    except (duckdb.Error, pyarrow.ArrowException, OSError) as error:
        if isinstance(error, duckdb.InterruptException) or isinstance(error.__cause__, KeyboardInterrupt):
            raise KeyboardInterrupt from None
        if adapt:
            adapt(str(error))
        raise _explained(str(error)) from None
    except RuntimeError as error:
        # DuckDB handles a Ctrl-C during a query itself, and drops the `KeyboardInterrupt`.
        if str(error) == "Query interrupted":
            raise KeyboardInterrupt from None
        raise


@cache
def _shared_database(_process: int) -> Any:
    """Opens one database for each process, because that takes longer than reading a small file."""
    return require("duckdb", "sql").connect(config=_CONFIG)


def _pattern(path: Path) -> str:
    return _literal(glob.escape(str(path)))


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def _explained(problem: str) -> MisuseError:
    """Leaves out the advice of DuckDB, which names its own options."""
    line = re.search(r"CSV Error on Line: (\d+)\nOriginal Line: (.*)", problem)
    place = f"line {line[1]}, `{line[2][:100]}`: " if line else ""
    if "unterminated quote" in problem or "invalid state" in problem:
        return MisuseError(f"{place}a quote is misplaced, or never closed", hint=_QUOTE_HINT)
    if "Maximum line size" in problem:
        return MisuseError(f"{place}the row is larger than a record can be, or has a quote that is never closed")
    return MisuseError(f"{place}{problem.partition('Possible')[0].strip()[:300]}")
