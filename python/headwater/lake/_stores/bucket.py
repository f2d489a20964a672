"""A store below a prefix of a bucket."""

from __future__ import annotations

import errno
import io
import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO, TypeVar, cast

from headwater._headwater import BucketClient
from headwater._runtime.waits import waiting
from headwater._runtime.worker import backoff_seconds
from headwater.errors import StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._stores.store import FORMAT_FILE, SLOW_SECONDS, StorageOptions, Store

# The least that one request to a bucket reads. It covers the footer of a large file, and the whole of a small one.
READ_BYTES_MIN = 1 << 20
# How often a request is repeated. With the pauses, that takes about six seconds.
RETRIES_MAX = 5
T = TypeVar("T")


class _RangedFile(io.IOBase):
    """Downloads the parts of a file that are read. `download` is like that of `BucketClient`."""

    def __init__(self, path: str, download: Callable[[str, int, int | None], tuple[bytes, int, str]]) -> None:
        self._path = path
        self._download = download
        self._position = 0
        self._block, self._size, self._tag = download(path, -READ_BYTES_MIN, None)
        self._block_start = self._size - len(self._block)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        origins = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._size}
        self._position = origins[whence] + offset
        return self._position

    def read(self, size: int = -1) -> bytes:
        start = self._position
        end = self._size if size < 0 else min(start + size, self._size)
        self._position = end
        is_in_block = self._block_start <= start and end <= self._block_start + len(self._block)
        if start < end and not is_in_block:
            block, _, tag = self._download(self._path, start, max(end, start + READ_BYTES_MIN))
            if tag != self._tag:
                raise FileNotFoundError(errno.ENOENT, "the object was replaced while it was read", self._path)
            self._block_start = start
            self._block = block
        return self._block[start - self._block_start : end - self._block_start]


class BucketStore(Store):
    """The only client of an object store. The libraries of the formats get its files, and so need no settings."""

    def __init__(self, location: str, storage_options: StorageOptions = None) -> None:
        self.location = location.rstrip("/")
        self._client = BucketClient(self.location, storage_options)

    def _call(self, request: Callable[..., T], path: str, *arguments: object) -> T:
        failures = 0
        with waiting(f"`{self.location}/{path}`", after=SLOW_SECONDS):
            while True:
                try:
                    return request(path, *arguments)
                except FileExistsError:
                    raise ConflictError from None
                except StorageError as error:
                    if not (error.retriable and failures < RETRIES_MAX):
                        raise
                time.sleep(backoff_seconds(failures))
                failures += 1

    def _download(self, path: str, start: int = 0, end: int | None = None) -> tuple[bytes, int, str]:
        return self._call(self._client.download, path, start, end)

    def open(self, path: str) -> IO[bytes]:
        return cast("IO[bytes]", _RangedFile(path, self._download))

    def read(self, path: str) -> bytes | None:
        with suppress(FileNotFoundError):
            return self._download(path)[0]
        return None

    def size(self, path: str) -> int:
        """Returns the size of a file, or raises `FileNotFoundError`."""
        return self._download(path, 0, 1)[1]

    def names(self, folder: str, prefix: str = "") -> list[str]:
        return self._call(self._client.names, folder, prefix)

    def paths(self, folder: str = "") -> set[str]:
        return set(self._call(self._client.paths, folder))

    def write(self, path: str, content: bytes) -> None:
        self._call(self._client.replace, path, content, None)

    def write_if(self, path: str, content: bytes, expected: bytes | None) -> None:
        if expected is None:
            self._call(self._client.create, path, content)
            return
        try:
            found, _, tag = self._download(path)
            # Send the request even if the content differs, so that `claim` can test whether the server rejects it.
            self._call(self._client.replace, path, content, tag if found == expected else self._client.unused_tag())
        except FileNotFoundError:
            raise ConflictError from None

    def _check_excludes_writers(self, format: str, content: bytes) -> None:
        for wrong in (None, b"another content"):
            with suppress(ConflictError):
                self.write_if(FORMAT_FILE, content, wrong)
                raise StorageError(
                    f"the server of `{self.location}` ignores conditional writes, so records could be exported twice",
                    hint="upgrade it, or use an Iceberg catalog; for Google Cloud Storage, write `gs://`",
                )

    def upload(self, files: Mapping[str, Path]) -> None:
        for path, local in files.items():
            self._call(self._client.upload, path, local)

    def move(self, sources: Mapping[str, str]) -> None:
        for path, source in sources.items():
            with suppress(FileNotFoundError):
                self._call(self._client.copy, source, path)
            self.delete(source)

    def delete(self, path: str) -> None:
        self._call(self._client.delete, path)
