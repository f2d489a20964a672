"""Reads the files that appear in a directory. The position has one entry per file."""

from __future__ import annotations

import os
import time
import zlib
from bisect import bisect_right
from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Literal

from headwater._arguments.durations import Duration, seconds
from headwater._files.csv_file import CsvFiles
from headwater._files.opening import PIECE_BYTES, SUFFIXES, suffix_of
from headwater._files.options import ColumnType, DateOrder, FileFormat, FileOptions
from headwater._files.reader import Reader
from headwater._headwater import FileRecords
from headwater._process.platforms import is_litter, open_shared, read_at
from headwater._runtime.redaction import rewritten
from headwater._runtime.waits import sleep, waiting
from headwater.connect._connector import BATCH_BYTES_MAX, Batch, Context, FileMessages, PipelineError, Source
from headwater.errors import ConfigError, MisuseError

# A transaction ends after this many rows or files, or `BATCH_BYTES_MAX`.
ROWS_MAX = 50_000
_FILES_MAX = 500
# The entry of the position that says whether the types of CSV are inferred. No file that is read has such a name.
_INFERS_TYPES = "_infers_types"


@dataclass(kw_only=True)
class FileSource(Source):
    """Sends each row of the files in a directory, exactly once. It reads them as `Producer.send_file` does.

    Names that start with `.` or `_` are ignored: write a file under such a name, and rename it when it is complete.
    So are the files that editors and file managers leave, such as `orders.csv~` and `Thumbs.db`.
    The header `file` of a record has the name of its file.

    Attributes:
        path: the directory.
        topic: the topic to write.
        pattern: selects the files; `**/*` includes subdirectories.
        format: None reads `.csv`, `.tsv`, `.json`, `.jsonl`, `.ndjson` and `.parquet`, also with `.gz` or `.zst`.
        key: the fields of the record key, which is a JSON object.
        types: as in `send_file`. Other CSV columns get their types from the rows of each file, so name those that
            could differ, such as postal codes.
        timestamp, encoding, delimiter, header_line, columns, decimal, date_order, null: as in `send_file`.
        stable_for: how long ago a file must have been modified before it is read.
    """

    path: str | os.PathLike[str]
    topic: str
    pattern: str = "*"
    format: FileFormat | None = None
    key: list[str] = field(default_factory=list)
    timestamp: str | None = None
    encoding: str | None = None
    delimiter: str | None = None
    header_line: int | None = None
    columns: list[str] | None = None
    types: dict[str, ColumnType] = field(default_factory=dict)
    decimal: Literal[".", ","] | None = None
    date_order: DateOrder | None = None
    null: str | None = None
    stable_for: Duration = "1s"

    lag_unit = "files"

    def identity(self) -> dict[str, Any]:
        return super().identity() | {"pattern": self.pattern}

    def _make_paths_absolute(self) -> None:
        self.path = rewritten(self.path, str(Path(self.path).absolute()))

    def check(self, context: Context) -> None:
        self._options()
        path = Path(self.path)
        if path.is_file() or (set(str(path)) & set("*?") and not path.exists()):
            raise ConfigError("`path` must be a directory", hint='select its files with `pattern`, such as "*.csv"')
        # `glob` treats a missing or unreadable directory as empty.
        os.scandir(self.path).close()

    def _options(self) -> FileOptions:
        try:
            return FileOptions(**{each.name: getattr(self, each.name) for each in fields(FileOptions)})
        except MisuseError as error:
            raise ConfigError(error.message) from None

    def read(self, context: Context) -> Generator[Batch, None, None]:
        known = dict(context.position)
        # A position without the entry has sent CSV as text. Other types would change the keys of its topic.
        infers_types = known.pop(_INFERS_TYPES, not known)
        options = self._options()
        if not infers_types:
            options = replace(options, types={"*": "text", **self.types})
        transaction = _Transaction({} if _INFERS_TYPES in context.position else {_INFERS_TYPES: infers_types})
        while True:
            versions = dict(self._list(context))
            listed_at = time.monotonic()
            # Forget no file if the directory is empty, because it may be a mount point whose files will come back.
            if versions and (removed := known.keys() - versions.keys()):
                transaction.position |= dict.fromkeys(removed)
                known = {name: entry for name, entry in known.items() if name in versions}
            changed = [name for name in sorted(versions) if known.get(name, {}).get("done") != versions[name]]
            csv_files = CsvFiles([Path(self.path, name).absolute() for name in changed], options, self.record_bytes_max)
            for index, name in enumerate(changed):
                lag = len(changed) - index
                if wait := self._seconds_until_stable(versions[name], listed_at):
                    yield transaction.end(lag)
                    with waiting("new files to stay unchanged for `stable_for`"):
                        sleep(wait)
                try:
                    with self._reader(name, options, csv_files) as reader:
                        for messages, entry in self._read_file(reader, name, versions[name], known.get(name), context):
                            yield from transaction.add(messages, name, entry, lag)
                            known[name] = entry
                except MisuseError as error:
                    # Not a dead letter, because the rows after it would be lost.
                    yield transaction.end(lag)
                    hint = error.hint or "repair or remove the file"
                    raise PipelineError(f"cannot read {error.message}", hint=hint) from None
            yield transaction.end(None, caught_up=True) if versions else Batch(caught_up=True)

    def _seconds_until_stable(self, version: list[int], listed_at: float) -> float:
        """A file from the future, as a file server with another clock has them, counts from when it was listed."""
        age = max(time.time() - version[1] / 1e9, time.monotonic() - listed_at)
        return max(seconds("stable_for", self.stable_for) - age, 0)

    def _list(self, context: Context) -> Iterator[tuple[str, list[int]]]:
        self.check(context)
        for path in Path(self.path).glob(self.pattern):
            name = path.relative_to(self.path)
            if not path.is_file() or any(part.startswith("_") or is_litter(part) for part in name.parts):
                continue
            text = name.as_posix().encode(errors="replace").decode()
            if text != name.as_posix():
                context.warn(f"ignoring `{text}`, whose name is not UTF-8: rename it")
            elif self.format or suffix_of(path) in SUFFIXES:
                yield name.as_posix(), _version(path)
            else:
                context.warn(f"ignoring files that do not end in {', '.join(SUFFIXES)}: set `format` or `pattern`")

    def _read_file(
        self, reader: Reader, name: str, version: list[int], known: dict[str, Any] | None, context: Context
    ) -> Iterator[tuple[FileMessages | None, dict[str, Any]]]:
        """Yields rows and the entry after them. Ends early if the file changes; the next round then finds it."""
        path = Path(self.path, name)
        if _version(path) != version:
            return
        rows = 0
        if known and _checksum(path, known["size"]) == known["checksum"]:
            rows = known["rows"]
            if known["size"] != version[0]:
                context.warn(f"`{name}` has grown since it was read, so row {rows} may have been incomplete")
        elif known:
            context.warn(f"`{name}` was replaced, and is read from its start")
        entry = {"size": version[0], "checksum": _checksum(path, version[0])}
        try:
            for records in _records_after(reader, rows):
                if _version(path) != version:
                    return
                rows = records.row(len(records) - 1)
                yield FileMessages(self.topic, name, records), {**entry, "rows": rows}
        except MisuseError:
            if _version(path) == version:
                raise
        if _version(path) == version:
            yield None, {**entry, "rows": rows, "done": version}

    def _reader(self, name: str, options: FileOptions, csv_files: CsvFiles) -> Reader:
        return Reader(
            [Path(self.path, name)],
            options,
            key=self.key,
            timestamp=self.timestamp,
            limit=(self.record_bytes_max, "record_bytes_max"),
            keeps_bad_rows=True,
            csv_files=csv_files,
            root=Path(self.path),
        )


def _records_after(reader: Reader, rows: int) -> Iterator[FileRecords]:
    reader.survey(in_background=True)
    with closing(reader.batches(in_background=True)) as batches:
        for records in batches:
            start = bisect_right(range(len(records)), rows, key=records.row)
            while part := records.slice(start, ROWS_MAX, BATCH_BYTES_MAX):
                yield part
                start += len(part)


class _Transaction:
    """Lets small files share a transaction. Their entries are written at its end."""

    def __init__(self, position: dict[str, Any]) -> None:
        self.position = position
        self._rows = 0
        self._bytes = 0

    def add(self, messages: FileMessages | None, name: str, entry: dict[str, Any], lag: int) -> Iterator[Batch]:
        # A bad row may stop the pipeline, which must not undo the files before it.
        if messages and messages.problems and self._rows:
            yield self.end(lag)
        self.position[name] = entry
        if messages:
            self._rows += len(messages)
            self._bytes += messages.records.nbytes
        if self._rows >= ROWS_MAX or self._bytes >= BATCH_BYTES_MAX or len(self.position) >= _FILES_MAX:
            yield self.end(lag)._replace(messages=messages or ())
        elif messages:
            yield Batch(messages, lag=lag, commit=False)

    def end(self, lag: int | None, *, caught_up: bool = False) -> Batch:
        batch = Batch(position=self.position, caught_up=caught_up, lag=lag)
        self.position = {}
        self._rows = self._bytes = 0
        return batch


def _version(path: Path) -> list[int]:
    """Returns the size and the time of the last change; nothing if the file has been removed."""
    try:
        stat = path.stat()
    except FileNotFoundError:
        return [0, 0]
    return [stat.st_size, stat.st_mtime_ns]


def _checksum(path: Path, size: int) -> int:
    checksum = 0
    with open_shared(path) as file:
        for start in range(0, size, PIECE_BYTES):
            checksum = zlib.crc32(read_at(file.fileno(), min(PIECE_BYTES, size - start), start), checksum)
    return checksum
