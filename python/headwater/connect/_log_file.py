"""Follows a log file and its rotated predecessors.

Names change with each rotation, inodes are reused, and `copytruncate` moves the content to another inode. So a file is
recognized by its first bytes, and the inode only decides between files that start alike.
"""

from __future__ import annotations

import glob
import os
import time
import zlib
from collections.abc import Generator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from headwater._durations import Duration
from headwater._platform import open_shared, read_at
from headwater.connect._connector import Batch, Context, Message, Source, file_id

_HEAD_BYTES = 4096
_COMPRESSED = {".gz", ".bz2", ".xz", ".zst", ".zip", ".lz4"}
# After this time without a write, a rotated file is complete even if it does not end with a line break.
_COMPLETE_SECONDS = 5


class _Mark(NamedTuple):
    """How far a file has been read."""

    inode: int
    offset: int
    checksum: int
    may_have_more: bool


@dataclass
class _File:
    descriptor: int
    stat: os.stat_result
    head: bytes
    is_live: bool
    offset: int = 0

    def fits(self, mark: _Mark) -> bool:
        if self.is_live and (self.stat.st_size < mark.offset or not mark.may_have_more):
            return False
        return not self.offset and zlib.crc32(self.head[: mark.offset]) == mark.checksum

    def may_be_copy_of(self, live: _File) -> bool:
        if not live.head.startswith(self.head):
            return False
        length = min(_HEAD_BYTES, self.stat.st_size)
        ours, theirs = (read_at(file.descriptor, length, self.stat.st_size - length) for file in (self, live))
        # If the live file was truncated just now, the next round decides.
        has_shrunk = os.fstat(live.descriptor).st_size < live.stat.st_size
        return ours == theirs or has_shrunk or read_at(live.descriptor, len(live.head), 0) != live.head

    def mark(self) -> _Mark:
        may_have_more = self.is_live or self.offset < self.stat.st_size
        return _Mark(self.stat.st_ino, self.offset, zlib.crc32(self.head[: self.offset]), may_have_more)


@dataclass(kw_only=True)
class LogSource(Source):
    """Sends each line of a log file exactly once, also if it is rotated while the pipeline is stopped.

    The key is the name of the file, which keeps the lines in order. The first run also reads the rotated files.
    Compressed files are not read, so use `delaycompress` with logrotate.

    Attributes:
        path: the file, which need not exist yet.
        topic: the topic to write.
        rotated: the pattern of rotated files, relative to the directory. None finds names like `app.log.1` and
            `app.log-20260131`.
    """

    path: str | os.PathLike[str]
    topic: str
    rotated: str | None = None
    interval: Duration = "200ms"

    lag_unit = "bytes"

    def _storage(self) -> object:
        # The file itself changes with each rotation.
        return file_id(Path(self.path).parent)

    def check(self, context: Context) -> None:
        with ExitStack() as stack:
            self._open(stack)

    def read(self, context: Context) -> Generator[Batch, None, None]:
        marks = [_Mark(*mark) for mark in context.position.get("files", [])]
        name = Path(self.path).name
        while True:
            with ExitStack() as stack:
                files = self._open(stack)
                if not files:
                    context.warn(f"`{self.path}` did not exist; waiting for it")
                    yield Batch(caught_up=True)
                    continue
                files = _recognize(files, marks, context)
                for file in files:
                    while lines := self._lines(file, context):
                        marks = [each.mark() for each in files if each.offset]
                        lag = sum(max(0, each.stat.st_size - each.offset) for each in files)
                        yield Batch([Message(self.topic, line, name) for line in lines], {"files": marks}, lag=lag)
            earlier, marks = marks, [each.mark() for each in files if each.offset]
            yield Batch(position=None if marks == earlier else {"files": marks}, caught_up=True)

    def _list(self) -> dict[Path, int]:
        live = Path(self.path)
        os.scandir(live.parent).close()
        rotated = live.parent.glob(self.rotated or f"{glob.escape(live.name)}[._-][0-9]*")
        paths = [*sorted(rotated, reverse=True), live]
        return {path: path.stat().st_ino for path in paths if path.suffix not in _COMPRESSED and path.exists()}

    def _open(self, stack: ExitStack) -> list[_File]:
        """Opens all files, the oldest first. Starts again if they are rotated meanwhile."""
        while True:
            listed, files = self._list(), []
            # The live file first: if it is already truncated, its copy is complete.
            for path in reversed(listed):
                descriptor = stack.enter_context(open_shared(path)).fileno()
                stat = os.fstat(descriptor)
                files.append(_File(descriptor, stat, read_at(descriptor, _HEAD_BYTES, 0), path == Path(self.path)))
            if self._list() == listed:
                return sorted(reversed(files), key=lambda file: (file.is_live, file.stat.st_mtime_ns))
            stack.close()

    def _lines(self, file: _File, context: Context) -> list[bytes]:
        """Reads the next complete lines, and advances the offset of the file."""
        size_max = self.record_bytes_max - len(Path(self.path).name.encode())
        data = read_at(file.descriptor, max(0, min(size_max, file.stat.st_size - file.offset)), file.offset)
        if not data or read_at(file.descriptor, len(file.head), 0) != file.head:
            return []
        if b"\n" in data:
            data = data[: data.rindex(b"\n") + 1]
        elif len(data) == size_max:
            context.warn("a line is longer than `record_bytes_max`, and was split into several records")
        elif file.is_live or time.time() - file.stat.st_mtime < _COMPLETE_SECONDS:
            return []
        file.offset += len(data)
        return [line.removesuffix(b"\r") for line in data.removesuffix(b"\n").split(b"\n")]


def _recognize(files: list[_File], marks: list[_Mark], context: Context) -> list[_File]:
    """Sets the offsets of known files, and leaves out a copy of the live file until that is truncated."""
    inodes = {file.stat.st_ino: file for file in files}

    def certainty(mark: _Mark) -> tuple[int, bool]:
        return min(mark.offset, _HEAD_BYTES), mark.inode in inodes and inodes[mark.inode].fits(mark)

    # The mark of a removed file that held only a banner fits every file with that banner, so it must come last.
    for mark in sorted(marks, key=certainty, reverse=True):
        if fitting := [file for file in files if file.fits(mark)]:
            max(fitting, key=lambda file: file.stat.st_ino == mark.inode).offset = mark.offset
        elif mark.may_have_more:
            context.warn(f"a file was removed, compressed or truncated; any lines after byte {mark.offset} are missing")
    last = files[-1]
    return [file for file in files if file.offset or file is last or not (last.is_live and file.may_be_copy_of(last))]
