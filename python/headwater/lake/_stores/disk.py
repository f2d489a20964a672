"""Syncs, renames and locks local files, also where another program has them open or the file system lacks a call."""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

from headwater._headwater import FolderLock, sync_path
from headwater._process import platforms
from headwater._runtime.waits import sleep, wait_while, waiting
from headwater.errors import StorageError
from headwater.lake._errors import ConflictError

# How long to wait for another program to close a file, and how often to try again meanwhile.
HELD_SECONDS_MAX = 60
HELD_RETRY_SECONDS = 0.05
T = TypeVar("T")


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


def rename(source: Path, target: Path) -> None:
    """Renames a file or a directory, and replaces a file with the new name."""
    when_closed(lambda: source.replace(target), target if target.exists() else source)


def try_rename(source: Path, target: Path) -> bool:
    """Gives a synced file its name. Returns False if the file system cannot rename it."""
    try:
        rename(source, target)
    except OSError as error:
        if not (platforms.is_unsupported(error) or error.errno == errno.EXDEV):
            raise
        return False
    return True


def make_directory(path: Path) -> None:
    make_directories([path])


def make_directories(paths: Collection[Path], durable: Collection[Path] = ()) -> None:
    """Creates directories and their parents durably, with one sync for all that have the same parent.

    An existing directory is synced too, because its creator may have been killed before it could do that. Those further
    up need no sync: each is durable before it gets a child. Neither do those that are known to be `durable`.
    """
    paths = [path for path in paths if not (path in durable and path.is_dir())]
    missing = [path for path in paths if not path.is_dir()]
    parents = {path.parent for path in missing}
    if drive := next((path for path in missing if path.parent == path), None):
        raise StorageError(f"the drive `{drive}` does not exist")
    if parents:
        make_directories(parents, durable)
    for path in missing:
        path.mkdir(exist_ok=True)
    for parent in parents:
        sync(parent)
    for parent in {path.parent for path in paths} - parents:
        # It may be outside the table, and unreadable or on a read-only file system.
        with suppress(OSError):
            sync_path(parent)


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
