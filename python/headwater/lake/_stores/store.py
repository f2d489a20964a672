"""Files below a directory or a prefix of a bucket. Every write is atomic, and durable when it returns."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from posixpath import dirname
from typing import IO, Any, TypeAlias

from headwater._runtime.waits import sleep
from headwater._runtime.worker import is_temporary
from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError

# A request to a cluster or a store is reported as a wait after this time.
SLOW_SECONDS = 5.0
# Readers of all three formats skip a folder whose name starts with an underscore.
OWN_FOLDER = "_headwater"
# Names the format of the table; empty for Parquet, because Polars only skips empty files.
FORMAT_FILE = f"{OWN_FOLDER}/format"
# Says why the export of the table has stopped.
ERROR_FILE = f"{OWN_FOLDER}/error"
StorageOptions: TypeAlias = Mapping[str, Any] | None


class Store(ABC):
    """Paths are relative to `location`, with slashes."""

    location: str
    # The directory on this machine, and the one in it for unfinished files; None in a bucket.
    root: Path | None = None
    scratch: Path | None = None
    _is_claimed = False

    @abstractmethod
    def open(self, path: str) -> IO[bytes]:
        """Opens a file for reading, or raises `FileNotFoundError`."""

    def local_path(self, path: str) -> Path | None:
        """Returns where a file is on this machine; None in a bucket."""
        return self.root / path if self.root else None

    def unfinished_write(self) -> tuple[str, bytes] | None:
        """Returns the path and the content of a file that may be only partly written."""
        return None

    @abstractmethod
    def names(self, folder: str, prefix: str = "") -> list[str]:
        """Returns the files and folders in `folder` whose names start with `prefix`."""

    @abstractmethod
    def paths(self) -> set[str]:
        """Returns the files in all folders."""

    @abstractmethod
    def write(self, path: str, content: bytes) -> None:
        """Creates or replaces a file."""

    @abstractmethod
    def write_if(self, path: str, content: bytes, expected: bytes | None) -> None:
        """Writes a file that has the `expected` content (None: is absent), or raises `ConflictError`."""

    @abstractmethod
    def upload(self, files: Mapping[str, Path]) -> None:
        """Stores synced local files at these paths, in any order. The local files may be gone afterwards."""

    @abstractmethod
    def move(self, sources: Mapping[str, str]) -> None:
        """Gives files these paths, in any order. Skips a source that is gone."""

    def try_exchange(self, folder: str, added: Mapping[str, str], deleted: Collection[str]) -> bool:
        """Adds and deletes files of a folder in one atomic step, or returns False. `added` is like in `move`."""
        return False

    @abstractmethod
    def delete(self, path: str) -> None:
        """Deletes a file, unless it is gone."""

    def delete_if_empty(self, folder: str) -> None:
        """Deletes a folder and its outer levels, unless they have files or are gone. A bucket has no empty folders."""
        return

    def locked(self, *, recovering: str = OWN_FOLDER) -> AbstractContextManager[object]:
        """Locks the whole store against other writers, if it has locks, and then runs `recover(recovering)`."""
        return nullcontext()

    def recover(self, folder: str) -> None:
        """Completes a write to a folder, whose process was killed. In a bucket, an object is never half written."""
        return

    def read(self, path: str) -> bytes | None:
        with suppress(FileNotFoundError), self.open(path) as file:
            return file.read()
        return None

    def delete_all(self, paths: Iterable[str]) -> None:
        """Deletes files, and the folders that become empty."""
        for path in sorted(paths):
            sleep(0)
            self.delete(path)
            self.delete_if_empty(dirname(path))

    def format(self) -> str | None:
        content = self.read(FORMAT_FILE)
        if content is None:
            return None
        return content.decode() or "parquet"

    def claim(self, format: str) -> None:
        """Reserves the location for one format, and checks that the store can exclude other writers."""
        # The table may have been deleted since the last commit.
        if not self._is_claimed or self.format() != format:
            content = b"" if format == "parquet" else format.encode()
            try:
                self.write_if(FORMAT_FILE, content, None)
            except ConflictError:
                if self.format() != format:
                    raise MisuseError(f"`{self.location}` holds a table of another format than {format}") from None
            self._check_excludes_writers(format, content)
            self._is_claimed = True

    @abstractmethod
    def _check_excludes_writers(self, format: str, content: bytes) -> None:
        """Warns or raises an error if two writers could both commit. `FORMAT_FILE` exists with this content."""


@contextmanager
def storage_errors() -> Iterator[None]:
    """Converts an error of the file system or the network to a `StorageError`."""
    try:
        yield
    except OSError as error:
        if error.strerror is None:
            raise
        if isinstance(error, ConnectionError) and not error.filename:
            subject = "a server of the export"
            hint = "check that its storage and its catalog can be reached"
        else:
            # An error of an open file, such as a write to a full disk, has no name.
            subject = f"`{error.filename}`" if error.filename else "a file of the export"
            hint = "check that the path is valid, that you may write there, and that the disk has space"
        message = f"cannot access {subject}: {error.strerror}"
        raise StorageError(message, retriable=is_temporary(error), hint=hint) from error
