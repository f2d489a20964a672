"""Files below a directory or a prefix of a bucket. Every write is atomic, and durable when it returns.

A directory may be a mounted bucket or a memory card, so `LocalStore` uses the best that its file system has:

    to create a file once   a hard link, or else a lock around the check and the write
    to replace a file       a rename, or else a copy in `REDO` that stands in for the file while it is written
"""

from __future__ import annotations

import errno
import hashlib
import io
import os
import re
import shutil
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from functools import cached_property
from pathlib import Path
from posixpath import dirname
from typing import IO, Any, TypeAlias, TypeVar, cast
from urllib.parse import unquote

from headwater._headwater import BucketClient, FolderLock, is_bucket_url, sync_path, volume_kind
from headwater._process import platforms
from headwater._runtime.waits import sleep, wait_while, waiting
from headwater._runtime.worker import is_temporary
from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError, warn
from headwater.lake._stores.file_names import is_own_name, new_name

# A request to a cluster or a store is reported as a wait after this time.
SLOW_SECONDS = 5.0
# Readers of all three formats skip a folder whose name starts with an underscore.
OWN_FOLDER = "_headwater"
# Names the format of the table; empty for Parquet, because Polars only skips empty files.
FORMAT_FILE = f"{OWN_FOLDER}/format"
# Has a checksum, a path and a content. It is valid if the checksum matches and the path exists.
REDO = f"{OWN_FOLDER}/redo"
# The least that one request to a bucket reads. It covers the footer of a large file, and the whole of a small one.
READ_BYTES_MIN = 1 << 20
# Hadoop's URLs have a single slash, and so does any URL after `Path` has normalized it.
SCHEME = re.compile(r".*?://|[^/]+:(/|$)|s3:")
# The pauses between the attempts of a request to a bucket.
RETRY_SECONDS = (0.1, 0.5, 2, 4)
# How long to wait for another program to close a file, and how often to try again meanwhile.
HELD_SECONDS_MAX, HELD_RETRY_SECONDS = 60, 0.05
# Starts the name of a scratch directory.
UNFINISHED = ".headwater-unfinished-"
T = TypeVar("T")
StorageOptions: TypeAlias = Mapping[str, Any] | None

# The names of the scratch directories that this process uses.
_scratch_in_use: set[str] = set()
# The tables about whose file system this process has warned.
_unprotected: set[str] = set()


class Store(ABC):
    """Paths are relative to `location`, with slashes."""

    location: str
    scratch: Path | None = None
    _is_claimed = False

    @abstractmethod
    def open(self, path: str) -> IO[bytes]:
        """Opens a file for reading, or raises `FileNotFoundError`."""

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
    def upload(self, local: Path, path: str) -> None:
        """Stores a local file that has been synced. The local file may be gone afterwards."""

    @abstractmethod
    def move(self, source: str, path: str) -> None:
        """Moves a file, unless it is gone."""

    @abstractmethod
    def delete(self, path: str) -> None:
        """Deletes a file, unless it is gone."""

    @abstractmethod
    def delete_if_empty(self, folder: str) -> None:
        """Deletes a folder, unless it has files or is gone."""

    def locked(self, folder: str) -> AbstractContextManager[object]:
        """Excludes other writers, where the store has locks. Needed to replace a file of `folder` with `write_if`."""
        return nullcontext()

    @abstractmethod
    def recover(self) -> None:
        """Completes a write whose process was killed."""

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
        return None if content is None else content.decode() or "parquet"

    def claim(self, format: str) -> None:
        """Reserves the location for one format, and checks that the store rejects conflicting writes."""
        if self._is_claimed:
            return
        content = b"" if format == "parquet" else format.encode()
        with suppress(ConflictError):
            self.write_if(FORMAT_FILE, content, None)
        if self.read(FORMAT_FILE) != content:
            raise MisuseError(f"`{self.location}` holds a table of another format than {format}")
        for wrong in (None, b"another content"):
            with suppress(ConflictError):
                self.write_if(FORMAT_FILE, content, wrong)
                raise StorageError(
                    f"the server of `{self.location}` ignores conditional writes, so records could be exported twice",
                    hint="upgrade it, or use an Iceberg catalog; for Google Cloud Storage, write `gs://`",
                )
        self._is_claimed = True


def store_at(location: str, storage_options: StorageOptions = None) -> Store:
    if is_bucket_url(location):
        return BucketStore(location, storage_options)
    path = re.sub(r"^file:(//|(?=/))(.*)", lambda url: unquote(url[2]), location)
    if Path(path[1:]).drive:
        # As in `file:///C:/data`.
        path = path.removeprefix("/")
    if (scheme := None if Path(path).drive else SCHEME.match(path)) or not path:
        # The rest of a URL may contain credentials.
        shown = f"{scheme[0]}…" if scheme else location
        raise MisuseError(
            f"expected a local directory or a URL with s3://, gs://, az:// or abfss://, got `{shown}`",
            hint="pass a URL as text, and other storage as the path where it is mounted",
        )
    root = Path(os.path.expanduser(path)).resolve()  # noqa: PTH111 (`Path` rejects `~name`)
    # Windows drops a final dot or space from a name, but `resolve` only does so if the folder exists.
    store = LocalStore(Path(os.path.abspath(root)))  # noqa: PTH100
    if store.root.is_file():
        raise MisuseError(f"`{location}` is a file", hint="choose a new or empty directory for the table")
    return store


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


def when_closed(change: Callable[[], T], path: Path) -> T:
    """Runs `change`, and repeats it while the file system rejects it because another program has a file open."""
    deadline = time.monotonic() + HELD_SECONDS_MAX
    with waiting(f"another program to close `{path}`"):
        while True:
            try:
                return change()
            except OSError as error:
                if not platforms.is_held(error):
                    raise
                if time.monotonic() > deadline:
                    hint = "close the program that has it open, or check the permissions, and export again"
                    raise StorageError(f"cannot access `{path}`: {error.strerror}", hint=hint) from None
            sleep(HELD_RETRY_SECONDS)


def sync(path: Path) -> None:
    try:
        when_closed(lambda: sync_path(path), path)
    except OSError as error:
        # A network drive or a mounted bucket stores a file when it is closed, and a name at once.
        if not platforms.is_unsupported(error):
            raise


def rename(source: Path, target: Path) -> Path:
    """Renames a file or a directory, and replaces a file with the new name."""
    when_closed(lambda: source.replace(target), target if target.exists() else source)
    return target


def _try_rename(source: Path, target: Path) -> bool:
    """Returns False if the file system cannot rename this file."""
    try:
        rename(source, target)
    except OSError as error:
        if not (platforms.is_unsupported(error) or error.errno == errno.EXDEV):
            raise
        return False
    return True


def make_directory(path: Path) -> None:
    """Creates a directory and its parents durably."""
    if not path.is_dir():
        if path.parent == path:
            raise StorageError(f"the drive `{path}` does not exist")
        make_directory(path.parent)
        path.mkdir(exist_ok=True)
        sync(path.parent)


@contextmanager
def locked_directory(directory: Path, *, waits: bool = True) -> Iterator[bool]:
    """Holds the lock of a directory. Without `waits`, raises `BlockingIOError` if another writer has it.

    Yields False if the file system has no locks.
    """
    before = directory.stat()
    lock: FolderLock | None = None

    def is_taken() -> bool:
        nonlocal lock
        try:
            lock = FolderLock.try_acquire(directory)
        except OSError as error:
            # NFS only locks what is open for writing.
            if platforms.is_unsupported(error) or error.errno in (errno.ENOLCK, errno.EBADF):
                return False
            raise
        if lock is None and not waits:
            raise BlockingIOError(errno.EAGAIN, "the directory is locked", str(directory))
        return lock is None

    try:
        wait_while(is_taken, f"another exporter to finish its commit to `{directory.parent}`; it may be paused")
        if not os.path.samestat(before, directory.stat()) or (lock and not lock.is_at(directory)):
            # The directory was deleted and created again.
            raise ConflictError
        yield lock is not None
    finally:
        if lock:
            lock.release()


class Scratch:
    """A directory for unfinished files."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def new_path(self) -> Path:
        """Returns a path for a file or a folder, which is removed with the directory."""
        return self.path / new_name(self.path.name)

    def remove(self) -> None:
        """Removes what `new_path` has named, and then the directory unless it has other files."""
        with suppress(OSError):
            for entry in [entry for entry in self.path.iterdir() if is_own_name(entry.name, self.path.name)]:
                if entry.is_dir():
                    shutil.rmtree(entry, ignore_errors=True)
                else:
                    with suppress(OSError):
                        entry.unlink()
            self.path.rmdir()


def remove_unfinished(parent: Path) -> None:
    """Removes the scratch directories of killed processes, which hold no lock."""
    for other in parent.glob(f"{UNFINISHED}*"):
        is_own = is_own_name(other.name.removeprefix(UNFINISHED), UNFINISHED) and not other.is_symlink()
        if is_own and other.name not in _scratch_in_use:
            with suppress(OSError, ConflictError), locked_directory(other, waits=False) as is_locked:
                # Without locks, a table has only one writer, but its neighbors have their own.
                if is_locked or parent.name == OWN_FOLDER:
                    Scratch(other).remove()


@contextmanager
def _new_locked_directory(parent: Path) -> Iterator[Path]:
    """Locks a directory under its final name, because a mounted bucket cannot rename one."""
    with ExitStack() as stack:
        while True:
            path = parent / f"{UNFINISHED}{new_name(UNFINISHED)}"
            _scratch_in_use.add(path.name)
            stack.callback(_scratch_in_use.discard, path.name)
            path.mkdir(mode=0o700)
            # Until it is locked, another process can take it for that of a killed one.
            with suppress(FileNotFoundError, ConflictError):
                stack.enter_context(locked_directory(path))
                break
        yield path


@contextmanager
def scratch_directory(parent: Path | None) -> Iterator[Scratch]:
    """Yields a new scratch directory, and removes those of killed processes."""
    parent = parent or Path(tempfile.gettempdir())
    created = [folder for folder in (parent, *parent.parents) if not folder.exists()]
    make_directory(parent)
    remove_unfinished(parent)
    with _new_locked_directory(parent) as path:
        scratch = Scratch(path)
        try:
            yield scratch
        finally:
            scratch.remove()
            # A first export that fails leaves no empty folders.
            with suppress(OSError):
                for folder in created:
                    folder.rmdir()


class LocalStore(Store):
    """`is_private` says that no other writer knows the directory."""

    def __init__(self, root: Path, *, is_private: bool = False) -> None:
        self.root = root
        self._is_private = is_private
        self.location = root.as_posix()
        self.scratch = root / OWN_FOLDER
        self._holds_lock = False

    @cached_property
    def has_links(self) -> bool:
        """Whether the file system has hard links. Those without report many different errors."""
        with scratch_directory(self.scratch) as scratch:
            (file := scratch.new_path()).write_bytes(b"")
            try:
                os.link(file, scratch.new_path())
            except OSError:
                return False
        return True

    def claim(self, format: str) -> None:
        if self._is_claimed:
            return
        super().claim(format)
        # A commit to a Parquet directory replaces a file, which only a lock can make conditional.
        if self._is_private or self.location in _unprotected or (self.has_links and format != "parquet"):
            return
        volume = volume_kind(self.root)
        with locked_directory(self.root / OWN_FOLDER) as has_locks:
            if has_locks and (volume == "disk" or (volume is None and self.has_links)):
                return
        _unprotected.add(self.location)
        warn(
            f"the file system of `{self.location}` cannot exclude a second writer"
            f"{' that uses another mount or machine' if has_locks else ''}, which could lose or repeat records",
            hint="run only one export or merge of this table at a time; if it is in a bucket, its URL allows several",
        )

    def unfinished_write(self) -> tuple[str, bytes] | None:
        """Returns the path and the content of a file that may be only partly written."""
        with suppress(FileNotFoundError, NotADirectoryError), platforms.open_shared(self.root / REDO) as file:
            checksum, _, rest = file.read().partition(b"\n")
            path, _, content = rest.partition(b"\n")
            if checksum == _checksum(rest) and _is_inside(name := path.decode()) and (self.root / name).exists():
                return name, content
        return None

    def recover(self) -> None:
        if (self.root / REDO).exists():
            with self.locked(OWN_FOLDER):
                self._redo()

    def _redo(self) -> None:
        if unfinished := self.unfinished_write():
            _write_in_place(self.root / unfinished[0], unfinished[1])
        self.delete(REDO)

    def open(self, path: str) -> IO[bytes]:
        if (unfinished := self.unfinished_write()) and unfinished[0] == path:
            return io.BytesIO(unfinished[1])
        return when_closed(lambda: platforms.open_shared(self.root / path), self.root / path)

    def names(self, folder: str, prefix: str = "") -> list[str]:
        with suppress(FileNotFoundError), os.scandir(self.root / folder) as entries:
            return [entry.name for entry in entries if entry.name.startswith(prefix)]
        return []

    def paths(self) -> set[str]:
        folders = ((Path(folder).relative_to(self.root), names) for folder, _, names in os.walk(self.root))
        return {(folder / name).as_posix() for folder, names in folders for name in names}

    @contextmanager
    def _temporary(self, content: bytes) -> Iterator[Path]:
        with scratch_directory(self.scratch) as scratch:
            (file := scratch.new_path()).write_bytes(content)
            sync(file)
            yield file

    def write(self, path: str, content: bytes) -> None:
        target = self.root / path
        make_directory(target.parent)
        with self._temporary(content) as temporary:
            if _try_rename(temporary, target):
                sync(target.parent)
                return
        with self.locked(OWN_FOLDER):
            entry = f"{path}\n".encode() + content
            _write_in_place(self.root / REDO, _checksum(entry) + b"\n" + entry)
            _write_in_place(target, content)
            self.delete(REDO)

    def write_if(self, path: str, content: bytes, expected: bytes | None) -> None:
        if self.read(path) != expected:
            raise ConflictError
        target = self.root / path
        make_directory(target.parent)
        if expected is not None or not self.has_links:
            with self.locked(OWN_FOLDER):
                if self.read(path) != expected:
                    raise ConflictError
                self.write(path, content)
            return
        with self._temporary(content) as temporary:
            try:
                os.link(temporary, target)
            except FileExistsError:
                raise ConflictError from None
        sync(target.parent)

    def upload(self, local: Path, path: str) -> None:
        target = self.root / path
        make_directory(target.parent)
        if _try_rename(local, target):
            sync(target.parent)
            return
        # If this is cut off, no commit lists the copy yet, or the next writer repeats the move.
        shutil.copyfile(local, target)
        sync(target)
        sync(target.parent)
        local.unlink()

    def move(self, source: str, path: str) -> None:
        with suppress(FileNotFoundError):
            self.upload(self.root / source, path)
            sync((self.root / source).parent)

    def delete(self, path: str) -> None:
        with suppress(FileNotFoundError):
            when_closed((self.root / path).unlink, self.root / path)
            sync((self.root / path).parent)

    def delete_if_empty(self, folder: str) -> None:
        with suppress(OSError):
            (self.root / folder).rmdir()

    @contextmanager
    def locked(self, folder: str) -> Iterator[None]:
        if self._holds_lock:
            yield
            return
        with locked_directory(self.root / OWN_FOLDER):
            self._holds_lock = True
            try:
                self.recover()
                # The last holder may have been killed between a rename and its sync.
                sync(self.root / OWN_FOLDER)
                with suppress(FileNotFoundError):
                    sync(self.root / folder)
                yield
            finally:
                self._holds_lock = False


def _checksum(content: bytes) -> bytes:
    return hashlib.sha256(content).hexdigest().encode()


def _is_inside(path: str) -> bool:
    return not Path(path).anchor and ".." not in Path(path).parts


def _write_in_place(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    sync(path)
    sync(path.parent)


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
        self._position = offset + (0, self._position, self._size)[whence]
        return self._position

    def read(self, size: int = -1) -> bytes:
        start = self._position
        end = self._position = self._size if size < 0 else min(start + size, self._size)
        if start < end and not self._block_start <= start < end <= self._block_start + len(self._block):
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
        pauses = list(RETRY_SECONDS)
        with waiting(f"`{self.location}/{path}`", after=SLOW_SECONDS):
            while True:
                try:
                    return request(path, *arguments)
                except FileExistsError:
                    raise ConflictError from None
                except StorageError as error:
                    if not (error.retriable and pauses):
                        raise
                time.sleep(pauses.pop(0))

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

    def paths(self) -> set[str]:
        return set(self._call(self._client.paths, ""))

    def write(self, path: str, content: bytes) -> None:
        self._call(self._client.replace, path, content, None)

    def write_if(self, path: str, content: bytes, expected: bytes | None) -> None:
        if expected is None:
            self._call(self._client.create, path, content)
            return
        found, _, tag = self._download(path)
        # Send the request even if the content differs, so that `claim` can test whether the server rejects it.
        self._call(self._client.replace, path, content, tag if found == expected else self._client.unused_tag())

    def upload(self, local: Path, path: str) -> None:
        self._call(self._client.upload, path, local)

    def move(self, source: str, path: str) -> None:
        with suppress(FileNotFoundError):
            self._call(self._client.copy, source, path)
        self.delete(source)

    def delete(self, path: str) -> None:
        self._call(self._client.delete, path)

    def delete_if_empty(self, folder: str) -> None:
        """Does nothing, because readers of a bucket see no empty folders."""

    def recover(self) -> None:
        """Does nothing, because an object is never half written."""
