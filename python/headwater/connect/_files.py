"""Reads the files that appear in a directory. The position has one entry per file."""

from __future__ import annotations

import csv
import io
import os
import zlib
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO, Literal

from headwater._arguments.durations import Duration, seconds
from headwater._process.extras import require
from headwater._process.platforms import is_litter, open_shared, read_at
from headwater._runtime.redaction import rewritten
from headwater._runtime.waits import sleep, waiting
from headwater.connect._connector import (
    BATCH_BYTES_MAX,
    BATCH_RECORDS_MAX,
    Batch,
    Context,
    Message,
    PipelineError,
    Source,
)
from headwater.connect._json import document, dumps, loads, to_bytes
from headwater.errors import ConfigError

_FORMATS = {".csv": "csv", ".jsonl": "jsonl", ".ndjson": "jsonl", ".parquet": "parquet"}
# Read few rows at a time, because rows can be far larger than the file's metadata suggests.
_PARQUET_ROWS_MAX = 64
_PARQUET_BUFFER_BYTES = 64 << 10
_TYPES: dict[str, Callable[[str], object]] = {"int": int, "float": float, "json": loads}
_HINTS: dict[type, str] = {
    UnicodeDecodeError: 'save the file as UTF-8; in Excel, choose "CSV UTF-8"',
    csv.Error: "check `delimiter`, or repair or remove the file",
}


@dataclass(kw_only=True)
class FileSource(Source):
    """Sends each row of the CSV, JSON Lines and Parquet files in a directory as JSON, exactly once.

    Names that start with `.` or `_` are ignored: write a file under such a name, and rename it when it is complete.
    So are the files that editors and file managers leave, such as `orders.csv~` and `Thumbs.db`.
    The header `file` of a record has the name of its file.

    Attributes:
        path: the directory.
        topic: the topic to write.
        pattern: selects the files; `**/*` includes subdirectories.
        format: None chooses by the suffix: `.csv`, `.jsonl`, `.ndjson` or `.parquet`.
        key: the columns of the record key, which is a JSON object.
        delimiter: separates the fields of CSV files, which must be UTF-8 and have a header line.
        types: types of CSV columns, in which an empty field is null. Other columns stay text.
        stable_for: how long a file must be unchanged before it is read.
    """

    path: str | os.PathLike[str]
    topic: str
    pattern: str = "*"
    format: Literal["csv", "jsonl", "parquet"] | None = None
    key: list[str] = field(default_factory=list)
    delimiter: str = ","
    types: dict[str, Literal["int", "float", "json"]] = field(default_factory=dict)
    stable_for: Duration = "1s"

    lag_unit = "files"

    def identity(self) -> dict[str, Any]:
        return super().identity() | {"pattern": self.pattern}

    def _make_paths_absolute(self) -> None:
        self.path = rewritten(self.path, str(Path(self.path).absolute()))

    def check(self, context: Context) -> None:
        path = Path(self.path)
        if path.is_file() or (set(str(path)) & set("*?") and not path.exists()):
            raise ConfigError("`path` must be a directory", hint='select its files with `pattern`, such as "*.csv"')
        # `glob` treats a missing or unreadable directory as empty.
        os.scandir(self.path).close()

    def read(self, context: Context) -> Generator[Batch, None, None]:
        known = dict(context.position)
        while True:
            versions = dict(self._list(context))
            # Forget no file if the directory is empty, because it may be a mount point whose files will come back.
            if versions and (removed := known.keys() - versions.keys()):
                yield Batch(position=dict.fromkeys(removed))
                known = {name: entry for name, entry in known.items() if name in versions}
            changed = [name for name in sorted(versions) if known.get(name, {}).get("done") != versions[name]]
            if changed:
                yield Batch(lag=len(changed))
                with waiting("new files to stay unchanged for `stable_for`"):
                    sleep(seconds("stable_for", self.stable_for))
            for index, name in enumerate(changed):
                with open_shared(Path(self.path, name)) as file:
                    if _version(os.fstat(file.fileno())) == versions[name]:
                        for messages, entry in self._read_file(file, name, known.get(name), context):
                            yield Batch(messages, {name: entry}, lag=len(changed) - index)
                            known[name] = entry
            yield Batch(caught_up=True)

    def _list(self, context: Context) -> Iterator[tuple[str, list[int]]]:
        self.check(context)
        for path in Path(self.path).glob(self.pattern):
            name = path.relative_to(self.path)
            if not path.is_file() or any(part.startswith("_") or is_litter(part) for part in name.parts):
                continue
            text = name.as_posix().encode(errors="replace").decode()
            if text != name.as_posix():
                context.warn(f"ignoring `{text}`, whose name is not UTF-8: rename it")
            elif self.format or path.suffix.lower() in _FORMATS:
                yield name.as_posix(), _version(path.stat())
            else:
                context.warn(f"ignoring files that do not end in {', '.join(_FORMATS)}: set `format` or `pattern`")

    def _read_file(
        self, file: BinaryIO, name: str, known: dict[str, Any] | None, context: Context
    ) -> Iterator[tuple[list[Message], dict[str, Any]]]:
        version = _version(os.fstat(file.fileno()))
        rows = 0
        if known and _checksum(file, known["size"]) == known["checksum"]:
            rows = known["rows"]
            if known["size"] != version[0]:
                context.warn(f"`{name}` has grown since it was read, so row {rows} may have been incomplete")
        elif known:
            context.warn(f"`{name}` was replaced, and is read from its start")
        entry = {"size": version[0], "checksum": _checksum(file, version[0])}
        messages = []
        size = 0
        for message in islice(self._messages(file, name, context), rows, None):
            rows += 1
            error = f"`{name}`, row {rows}: {message.error}" if message.error else message.error
            messages.append(Message(self.topic, message.value, message.key, [("file", name)], error=error))
            size += len(message.value)
            if len(messages) >= BATCH_RECORDS_MAX or size >= BATCH_BYTES_MAX:
                yield messages, {**entry, "rows": rows}
                messages = []
                size = 0
        yield messages, {**entry, "rows": rows, "done": version}

    def _messages(self, file: BinaryIO, name: str, context: Context) -> Iterator[Message]:
        readers: dict[str, Callable[[BinaryIO], Iterator[Message]]] = {
            "csv": lambda file: self._csv(file, context),
            "jsonl": self._json_lines,
            "parquet": self._parquet,
        }
        file.seek(0)
        try:
            read = readers[self.format or _FORMATS[Path(name).suffix.lower()]]
            yield from read(file)
        except (ValueError, csv.Error) as error:
            # Not a dead letter, because the rows after it would be lost.
            hint = _HINTS.get(type(error), "repair or remove the file")
            raise PipelineError(f"cannot read `{name}`: {error}", hint=hint) from None

    def _message(self, row: Any, value: str | bytes) -> Message:
        if missing := [name for name in self.key if not isinstance(row, dict) or name not in row]:
            return Message(self.topic, value, error=f"the key column `{missing[0]}` is missing")
        key = {name: row[name] for name in self.key}
        return Message(self.topic, value, to_bytes(key or None))

    def _json_lines(self, file: BinaryIO) -> Iterator[Message]:
        while line := file.readline(self.record_bytes_max + 1):
            rest = line
            while len(rest) > self.record_bytes_max and not rest.endswith(b"\n"):
                rest = file.readline(self.record_bytes_max + 1)
            try:
                if rest is not line:
                    yield Message(self.topic, line, error="the line is longer than `record_bytes_max`")
                elif text := line.decode("utf-8-sig").strip():
                    yield self._message(loads(text), text)
            except (ValueError, ArithmeticError, RecursionError) as error:
                yield Message(self.topic, line, error=f"invalid JSON: {error}")

    def _csv(self, file: BinaryIO, context: Context) -> Iterator[Message]:
        csv.field_size_limit(max(csv.field_size_limit(), self.record_bytes_max))
        with io.TextIOWrapper(file, "utf-8-sig", newline="") as text:
            lines = filter(None, csv.reader(text, delimiter=self.delimiter, strict=True))
            names = next(lines, list(self.types))
            if len(names) == 1 and set(names[0]) & set(",;\t"):
                context.warn(f"reading {names[0][:100]!r} as a single column: set `delimiter` to split it")
            if len(set(names)) < len(names) or self.types.keys() - set(names):
                raise ValueError(f"the header {names} repeats a name, or lacks a column of `types`")
            for fields in lines:
                try:
                    if len(fields) != len(names):
                        raise ValueError(f"expected {len(names)} fields, found {len(fields)}")
                    row: dict[str, Any] = dict(zip(names, fields, strict=True))
                    for name, kind in self.types.items():
                        row[name] = _TYPES[kind](row[name]) if row[name] else None
                    yield self._message(row, dumps(row))
                except ValueError as error:
                    yield Message(self.topic, dumps(fields), error=str(error))

    def _parquet(self, file: BinaryIO) -> Iterator[Message]:
        reader = require("pyarrow.parquet", "arrow").ParquetFile(
            file, buffer_size=_PARQUET_BUFFER_BYTES, pre_buffer=False
        )
        for index in range(reader.num_row_groups):
            group = reader.metadata.row_group(index)
            fitting_rows = 1 + BATCH_BYTES_MAX * group.num_rows // max(1, group.total_byte_size)
            count = min(_PARQUET_ROWS_MAX, fitting_rows)
            for batch in reader.iter_batches(count, [index], use_threads=False):
                yield from (self._message(row, document(row)) for row in batch.to_pylist())


def _version(stat: os.stat_result) -> list[int]:
    return [stat.st_size, stat.st_mtime_ns]


def _checksum(file: BinaryIO, size: int) -> int:
    checksum = 0
    for start in range(0, size, BATCH_BYTES_MAX):
        data = read_at(file.fileno(), min(BATCH_BYTES_MAX, size - start), start)
        checksum = zlib.crc32(data, checksum)
    return checksum
