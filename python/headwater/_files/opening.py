"""Finds files and their formats, and decompresses them."""

from __future__ import annotations

import errno
import glob
import gzip
import io
import os
import re
import sys
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Any

from headwater._files.options import FileFormat, FileOptions, Paths
from headwater._process.extras import require
from headwater._process.platforms import open_shared
from headwater.errors import HeadwaterError, MisuseError

PIECE_BYTES = 1 << 20
_HEAD_BYTES = 1 << 16
_HEAD_LINES = 5
SUFFIXES: dict[str, FileFormat] = {
    ".csv": "csv",
    ".tsv": "tsv",
    ".json": "json",
    ".jsonl": "jsonl",
    ".ndjson": "jsonl",
    ".parquet": "parquet",
}
_COMPRESSED = re.compile(r"\.(gz|gzip|zst|zstd)$")
_CODECS = {b"\x1f\x8b\x08": "gzip", b"\x28\xb5\x2f\xfd": "zstd"}
_UNSUPPORTED = {
    **dict.fromkeys([".xlsx", ".xls", ".ods"], 'save the sheet as CSV; in Excel, choose "CSV UTF-8"'),
    **dict.fromkeys([".zip", ".tar", ".tgz", ".7z", ".bz2", ".xz"], "unpack it first"),
    **dict.fromkeys([".avro", ".orc", ".arrow", ".feather"], "read it as a DataFrame, and use `send_arrow`"),
}


def is_paths(given: object) -> bool:
    """Returns whether this is a path, or a list of them."""
    items = given if isinstance(given, list | tuple) and given else [given]
    return all(isinstance(item, str | os.PathLike) for item in items)


def find(given: Paths) -> list[Path]:
    """Returns the files in the given order. The matches of a pattern are sorted by name."""
    if isinstance(given, list | tuple) and not given:
        raise MisuseError("`files` is an empty list")
    if not is_paths(given):
        raise MisuseError(
            f"`files` expects a path, a pattern or a list of them, got {type(given).__name__}",
            hint="the topic comes first, then the file; `send_arrow` sends a DataFrame",
        )
    paths = []
    for name in [given] if isinstance(given, str | os.PathLike) else given:
        if "://" in str(name):
            raise MisuseError(f"`{name}` is not a local file", hint="download it first")
        path = Path(name).expanduser()
        if path.is_dir():
            raise MisuseError(f"`{name}` is a directory", hint=f"select its files, as in `{path / '*.csv'}`")
        if path.exists() and not path.is_file():
            raise MisuseError(f"`{name}` is a pipe or a device", hint="save its content as a file")
        # `Path.glob` takes no absolute patterns, and also finds hidden files.
        matches = [path] if path.exists() else map(Path, sorted(glob.glob(str(path), recursive=True)))  # noqa: PTH207
        found = [match for match in matches if match.is_file()]
        if not found:
            raise FileNotFoundError(errno.ENOENT, "No such file", str(name))
        paths += found
    return paths


def suffix_of(path: Path) -> str:
    """Returns the suffix before that of the compression."""
    return Path(_COMPRESSED.sub("", path.name.lower())).suffix


def format_of(path: Path, options: FileOptions) -> FileFormat:
    suffix = suffix_of(path)
    if known := options.format or SUFFIXES.get(suffix):
        return known
    if suffix in _UNSUPPORTED:
        raise MisuseError(f"cannot read files that end in `{suffix}`", hint=_UNSUPPORTED[suffix])
    with open_shared(path) as file:
        if file.read(5) == b"PAR1\x15":
            return "parquet"
    if options.expects_table:
        return "csv"
    # Excel saves "Text (Tab delimited)" with this suffix.
    if suffix == ".txt" and _has_columns(path, options.encoding):
        raise MisuseError(
            "the first lines have the same number of tabs, so this may be a table",
            hint='choose `format="tsv"` for rows with fields, or `format="text"` for lines',
            arguments={"format": None},
        )
    return "text"


def _has_columns(path: Path, encoding: str | None) -> bool:
    with open_shared(path) as file, decompressed(file) as plain:
        head = plain.read(_HEAD_BYTES).decode(encoding or "utf-8", "replace")
    lines = [line for line in head.splitlines() if line.strip()][:_HEAD_LINES]
    return len(lines) > 1 and "\t" in lines[0].strip() and len({line.count("\t") for line in lines}) == 1


def codec_of(file: IO[bytes]) -> str | None:
    start = file.read(4)
    file.seek(0)
    return next((codec for magic, codec in _CODECS.items() if start.startswith(magic)), None)


@contextmanager
def decompressed(file: IO[bytes]) -> Iterator[IO[bytes]]:
    """Yields the plain bytes of a file. Errors of the decompression in the block become a `MisuseError`."""
    codec = codec_of(file)
    if codec is None:
        yield file
        return
    damaged: tuple[type[Exception], ...]
    plain: Any
    if codec == "gzip":
        damaged = (EOFError, gzip.BadGzipFile, zlib.error)
        plain = gzip.GzipFile(fileobj=file)
    elif sys.version_info >= (3, 14):
        from compression import zstd

        damaged = (EOFError, zstd.ZstdError)
        plain = zstd.ZstdFile(file)
    else:
        damaged = (OSError,)
        plain = require("pyarrow", "arrow").CompressedInputStream(file, "zstd")
    try:
        with plain:
            yield plain
    except damaged as error:
        raise MisuseError(f"the {codec} data is damaged or cut off: {error}") from None


@contextmanager
def decoded(file: IO[bytes], encoding: str | None, newline: str | None = "") -> Iterator[io.TextIOWrapper[Any]]:
    """Yields the text of a file, which may be compressed."""
    with ExitStack() as stack:
        plain: Any = stack.enter_context(decompressed(file))
        try:
            yield stack.enter_context(io.TextIOWrapper(plain, encoding or "utf-8", newline=newline))
        except UnicodeError:
            raise MisuseError(
                f"the text is not {encoding or 'UTF-8'}",
                hint='name its encoding, such as `encoding="cp1252"` or `encoding="utf-16"`; or save it as UTF-8, '
                'which in Excel is "CSV UTF-8"',
                arguments={"encoding": None},
            ) from None


@contextmanager
def naming(name: object) -> Iterator[None]:
    """Adds the name of a file to the errors of the block."""
    try:
        yield
    except HeadwaterError as error:
        joint = ", " if error.message.startswith("row ") else ": "
        raise error.reworded(f"`{name}`{joint}{error.message}") from None
