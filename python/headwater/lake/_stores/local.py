"""A store in a directory, and scratch directories.

A directory may be a mounted bucket or a memory card, so `LocalStore` uses the best that its file system has:

    to create a file once   a hard link, or else a lock around the check and the write
    to replace a file       a rename, or else a copy in `REDO` that stands in for the file while it is written
"""

from __future__ import annotations

import errno
import hashlib
import io
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import IO, TypeVar

from headwater._headwater import FolderLock, sync_path, volume_kind
from headwater._process import platforms
from headwater._runtime.waits import sleep, wait_while, waiting
from headwater.errors import StorageError
from headwater.lake._errors import ConflictError, warn
from headwater.lake._stores.file_names import is_own_name, new_name
from headwater.lake._stores.store import OWN_FOLDER, Store

# Holds the checksum, the path and the content of a write. It is valid if the checksum matches and the path exists.
REDO = f"{OWN_FOLDER}/redo"
# How long to wait for another program to close a file, and how often to try again meanwhile.
HELD_SECONDS_MAX = 60
HELD_RETRY_SECONDS = 0.05
# Starts the name of a scratch directory.
UNFINISHED = ".headwater-unfinished-"
T = TypeVar("T")

# The names of the scratch directories that this process uses.
_scratch_in_use: set[str] = set()
# The tables about whose file system this process has warned.
_unprotected: set[str] = set()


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
    """Gives a synced file its name durably. Returns False if the file system cannot rename it."""
    make_directory(target.parent)
    try:
        rename(source, target)
    except OSError as error:
        if not (platforms.is_unsupported(error) or error.errno == errno.EXDEV):
            raise
        return False
    sync(target.parent)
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
            own_entries = [entry for entry in self.path.iterdir() if is_own_name(entry.name, self.path.name)]
            for entry in own_entries:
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
                # Without locks, only clean up inside a table, which has one writer. Other tables have their own.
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
            file = scratch.new_path()
            file.write_bytes(b"")
            try:
                os.link(file, scratch.new_path())
            except OSError:
                return False
        return True

    def _write_claim(self, format: str) -> None:
        super()._write_claim(format)
        # A commit to a Parquet directory replaces a file, which only a lock can make conditional.
        if self._is_private or self.location in _unprotected or (self.has_links and format != "parquet"):
            return
        volume = volume_kind(self.root)
        with locked_directory(self.root / OWN_FOLDER) as has_locks:
            if has_locks and (volume == "disk" or (volume is None and self.has_links)):
                return
        _unprotected.add(self.location)
        writer = "a second writer that uses another mount or machine" if has_locks else "a second writer"
        warn(
            f"the file system of `{self.location}` cannot exclude {writer}, which could lose or repeat records",
            hint="run only one export or merge of this table at a time; if it is in a bucket, its URL allows several",
        )

    def unfinished_write(self) -> tuple[str, bytes] | None:
        """Returns the path and the content of a file that may be only partly written."""
        with suppress(FileNotFoundError, NotADirectoryError), platforms.open_shared(self.root / REDO) as file:
            checksum, _, rest = file.read().partition(b"\n")
            path, _, content = rest.partition(b"\n")
            if checksum != _checksum(rest):
                return None
            name = path.decode()
            if _is_inside(name) and (self.root / name).exists():
                return name, content
        return None

    def recover(self) -> None:
        if (self.root / REDO).exists():
            with self.locked(OWN_FOLDER):
                if unfinished := self.unfinished_write():
                    _write_in_place(self.root / unfinished[0], unfinished[1])
                self.delete(REDO)

    def open(self, path: str) -> IO[bytes]:
        unfinished = self.unfinished_write()
        if unfinished and unfinished[0] == path:
            return io.BytesIO(unfinished[1])
        return when_closed(lambda: platforms.open_shared(self.root / path), self.root / path)

    def local_path(self, path: str) -> Path:
        return self.root / path

    def names(self, folder: str, prefix: str = "") -> list[str]:
        with suppress(FileNotFoundError), os.scandir(self.root / folder) as entries:
            return [entry.name for entry in entries if entry.name.startswith(prefix)]
        return []

    def paths(self) -> set[str]:
        paths: set[str] = set()
        for folder, _, names in os.walk(self.root):
            relative = Path(folder).relative_to(self.root)
            paths.update((relative / name).as_posix() for name in names)
        return paths

    @contextmanager
    def _temporary(self, content: bytes) -> Iterator[Path]:
        with scratch_directory(self.scratch) as scratch:
            file = scratch.new_path()
            file.write_bytes(content)
            sync(file)
            yield file

    def write(self, path: str, content: bytes) -> None:
        # Avoid `write_file`: two writers would share its `PATH.tmp`, and a kill would leave that among the data files.
        target = self.root / path
        with self._temporary(content) as temporary:
            if _try_rename(temporary, target):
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
        if _try_rename(local, target):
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
        if not folder:
            return
        with suppress(OSError):
            path = self.root / folder
            path.rmdir()
            while "=" in path.parent.name and path.parent != self.root:
                path = path.parent
                path.rmdir()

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
