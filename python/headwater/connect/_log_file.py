"""Follows a log file and its rotated predecessors.

Names change with each rotation, inodes are reused, and `copytruncate` moves the content to another inode. So a file is
recognized by its first bytes, and the inode only decides between files that start alike. The live file must also still
have the bytes that were read last, because it can start alike after a truncation.

There can be more rotated files than the process may open, so a file is only open while it is read.
"""

from __future__ import annotations

import os
import re
import time
import zlib
from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from headwater._arguments.durations import Duration
from headwater._process.platforms import is_litter, open_shared, read_at
from headwater._runtime.redaction import rewritten
from headwater.connect._connector import Batch, Context, Message, Source, file_id

_HEAD_BYTES = 4096
_COMPRESSED = {".gz", ".bz2", ".xz", ".zst", ".zip", ".lz4"}
# What rotation appends to a name: a number or a time. Copies such as `app.log.1~` and `app.log.1 (1)` do not match.
_ROTATED = r"[._-][0-9][0-9TZ:._-]*(\.log|\.txt)?"
# Other endings, such as `.1.old`, can be those of a rotated file or of a copy. Only the user knows.
_PERHAPS_ROTATED = r"[._-]([0-9].*|old)"
# After this time without a write, a rotated file is complete even if it does not end with a line break.
_COMPLETE_SECONDS = 5


class _Mark(NamedTuple):
    """How far a file has been read."""

    inode: int
    offset: int
    checksum: int
    may_have_more: bool
    # The checksum of the bytes before `offset`.
    tail: int | None = None


class _RotatedError(Exception):
    """A name no longer belongs to the file that was listed."""


@contextmanager
def _opened(path: Path, inode: int | None = None) -> Iterator[int]:
    try:
        file = open_shared(path)
    except FileNotFoundError:
        raise _RotatedError from None
    with file:
        if inode not in (None, os.fstat(file.fileno()).st_ino):
            raise _RotatedError
        yield file.fileno()


def _before(descriptor: int, offset: int) -> bytes:
    length = min(offset, _HEAD_BYTES)
    return read_at(descriptor, length, offset - length)


@dataclass
class _File:
    path: Path
    stat: os.stat_result
    head: bytes
    is_live: bool
    offset: int = 0
    tail: int | None = None

    def fits(self, mark: _Mark) -> bool:
        if self.is_live and (self.stat.st_size < mark.offset or not mark.may_have_more):
            return False
        if self.offset or zlib.crc32(self.head[: mark.offset]) != mark.checksum:
            return False
        if not self.is_live or mark.tail is None:
            return True
        with _opened(self.path, self.stat.st_ino) as descriptor:
            tail = zlib.crc32(_before(descriptor, mark.offset))
            # If it was truncated just now, its copy may not be listed yet.
            if os.fstat(descriptor).st_size < self.stat.st_size or read_at(descriptor, len(self.head), 0) != self.head:
                raise _RotatedError
        return tail == mark.tail

    def may_be_copy_of(self, live: _File) -> bool:
        if not live.head.startswith(self.head):
            return False
        length = min(_HEAD_BYTES, self.stat.st_size)
        with _opened(self.path, self.stat.st_ino) as copy, _opened(live.path, live.stat.st_ino) as original:
            ours = read_at(copy, length, self.stat.st_size - length)
            theirs = read_at(original, length, self.stat.st_size - length)
            # If the live file was truncated just now, the next round decides.
            has_shrunk = os.fstat(original).st_size < live.stat.st_size
            return ours == theirs or has_shrunk or read_at(original, len(live.head), 0) != live.head

    def mark(self) -> _Mark:
        may_have_more = self.is_live or self.offset < self.stat.st_size
        return _Mark(self.stat.st_ino, self.offset, zlib.crc32(self.head[: self.offset]), may_have_more, self.tail)


@dataclass(kw_only=True)
class LogSource(Source):
    """Sends each line of a log file exactly once, also if it is rotated while the pipeline is stopped.

    The key is the name of the file, which keeps the lines in order. The first run also reads the rotated files.
    Compressed files are not read, so use `delaycompress` with logrotate.

    Attributes:
        path: the file, which need not exist yet.
        topic: the topic to write.
        rotated: the pattern of rotated files, relative to the directory. None finds names like `app.log.1` and
            `app.log-20260131`, and warns about similar ones that it skips, such as `app.log.1.old`.
    """

    path: str | os.PathLike[str]
    topic: str
    rotated: str | None = None
    interval: Duration = "200ms"

    lag_unit = "bytes"

    def _make_paths_absolute(self) -> None:
        self.path = rewritten(self.path, str(Path(self.path).absolute()))

    def _storage(self) -> object:
        # The file itself changes with each rotation.
        return file_id(Path(self.path).parent)

    def check(self, context: Context) -> None:
        with suppress(_RotatedError):
            self._files()

    def read(self, context: Context) -> Generator[Batch, None, None]:
        marks = [_Mark(*mark) for mark in context.position.get("files", [])]
        name = Path(self.path).name
        while True:
            if skipped := self._perhaps_rotated():
                context.warn(
                    f"skipping files such as `{min(skipped)}`; set `rotated` to the pattern of the rotated files"
                )
            # After a rotation, the next round finds the files under their new names.
            with suppress(_RotatedError):
                files = self._files()
                if not files:
                    context.warn(f"`{self.path}` did not exist; waiting for it")
                    yield Batch(caught_up=True)
                    continue
                files = _recognize(files, marks, context)
                unread = [file for file in files if file.offset < file.stat.st_size]
                for file in unread:
                    with _opened(file.path, file.stat.st_ino) as descriptor:
                        while lines := self._lines(file, descriptor, context):
                            marks = [each.mark() for each in files if each.offset]
                            lag = sum(max(0, each.stat.st_size - each.offset) for each in files)
                            yield Batch([Message(self.topic, line, name) for line in lines], {"files": marks}, lag=lag)
                earlier = marks
                marks = [each.mark() for each in files if each.offset]
                yield Batch(position=None if marks == earlier else {"files": marks}, caught_up=True)

    def _with_ending(self, pattern: str) -> set[Path]:
        """Returns the paths that consist of that of the log and an ending."""
        live = Path(self.path)
        name = re.compile(re.escape(live.name) + pattern)
        return {path for path in live.parent.iterdir() if name.fullmatch(path.name)}

    def _perhaps_rotated(self) -> list[str]:
        """Returns the names of the files that are not read, although they may have lines of the log."""
        if self.rotated:
            return []
        similar = self._with_ending(f"(?!{_ROTATED}$){_PERHAPS_ROTATED}")
        files = (path for path in similar if path.suffix not in _COMPRESSED and path.is_file())
        return [path.name for path in files if not is_litter(path.name.lstrip("."))]

    def _list(self) -> dict[Path, int]:
        live = Path(self.path)
        # Also fails if the directory is missing or unreadable, which `glob` treats as empty.
        rotated = self._with_ending(_ROTATED)
        if self.rotated:
            rotated = set(live.parent.glob(self.rotated))
        paths = [*sorted((path for path in rotated if path.is_file()), reverse=True), live]
        try:
            return {path: path.stat().st_ino for path in paths if path.suffix not in _COMPRESSED and path.exists()}
        except FileNotFoundError:
            raise _RotatedError from None

    def _files(self) -> list[_File]:
        """Returns all files, the oldest first."""
        listed = self._list()
        files = []
        # Open the live file first. If it is already truncated then, its copy is complete when we open that.
        for path in reversed(listed):
            with _opened(path) as descriptor:
                stat = os.fstat(descriptor)
                files.append(_File(path, stat, read_at(descriptor, _HEAD_BYTES, 0), path == Path(self.path)))
        if self._list() != listed:
            raise _RotatedError
        return sorted(reversed(files), key=lambda file: (file.is_live, file.stat.st_mtime_ns))

    def _lines(self, file: _File, descriptor: int, context: Context) -> list[bytes]:
        """Reads the next complete lines, and advances the offset of the file."""
        size_max = self.record_bytes_max - len(Path(self.path).name.encode())
        data = read_at(descriptor, max(0, min(size_max, file.stat.st_size - file.offset)), file.offset)
        before = _before(descriptor, file.offset)
        if not data or read_at(descriptor, len(file.head), 0) != file.head:
            return []
        if b"\n" in data:
            data = data[: data.rindex(b"\n") + 1]
        elif len(data) == size_max:
            context.warn("a line is longer than `record_bytes_max`, and was split into several records")
        elif file.is_live or time.time() - file.stat.st_mtime < _COMPLETE_SECONDS:
            return []
        file.offset += len(data)
        file.tail = zlib.crc32((before + data[-_HEAD_BYTES:])[-_HEAD_BYTES:])
        return [line.removesuffix(b"\r") for line in data.removesuffix(b"\n").split(b"\n")]


def _recognize(files: list[_File], marks: list[_Mark], context: Context) -> list[_File]:
    """Sets the offsets of known files, and leaves out a copy of the live file until that is truncated."""
    inodes = {file.stat.st_ino: file for file in files}

    def certainty(mark: _Mark) -> tuple[int, bool]:
        return min(mark.offset, _HEAD_BYTES), mark.inode in inodes and inodes[mark.inode].fits(mark)

    # The mark of a removed file that held only a banner fits every file with that banner, so it must come last.
    for mark in sorted(marks, key=certainty, reverse=True):
        if fitting := [file for file in files if file.fits(mark)]:
            file = max(fitting, key=lambda file: file.stat.st_ino == mark.inode)
            file.offset = mark.offset
            file.tail = mark.tail
        elif mark.may_have_more:
            context.warn(f"a file was removed, compressed or truncated; any lines after byte {mark.offset} are missing")
    last = files[-1]
    if not last.is_live:
        return files
    return [file for file in files if file.offset or file is last or not file.may_be_copy_of(last)]
