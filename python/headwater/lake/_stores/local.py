"""A store in a directory.

A directory may be a mounted bucket or a memory card, so `LocalStore` uses the best that its file system has:

    to create a file once   a hard link, or else a lock around the check and the write
    to replace a file       a rename, or else a copy in `REDO` that stands in for the file while it is written
"""

from __future__ import annotations

import hashlib
import io
import os
import shutil
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path
from posixpath import basename
from stat import S_ISREG
from typing import IO

from headwater._headwater import exchange_paths, volume_kind
from headwater._process import platforms
from headwater._process.platforms import CAN_EXCHANGE_PATHS
from headwater.lake._errors import ConflictError
from headwater.lake._messages import log, warn
from headwater.lake._stores.disk import locked_directory, make_directories, rename, sync, try_rename, when_closed
from headwater.lake._stores.scratch import scratch_directory, scratch_file
from headwater.lake._stores.store import OWN_FOLDER, Store

# Holds the checksum, the path and the content of a write. It is valid if the checksum matches and the path exists.
REDO = f"{OWN_FOLDER}/redo"

# The tables about whose file system this process has warned.
_unprotected: set[str] = set()


class LocalStore(Store):
    """`is_private` says that no other writer knows the directory."""

    def __init__(self, root: Path, *, is_private: bool = False) -> None:
        self.root: Path = root
        self._is_private = is_private
        self.location = root.as_posix()
        self.scratch: Path = root / OWN_FOLDER
        self._redo = root / REDO
        self._holds_lock = False
        self._durable_folders: set[Path] = set()

    @cached_property
    def has_links(self) -> bool:
        """Whether the file system has hard links. Any error counts as no, because file systems differ in theirs."""
        with scratch_file(self.scratch) as file, scratch_file(self.scratch) as link:
            file.write_bytes(b"")
            try:
                os.link(file, link)
            except OSError:
                return False
        return True

    def _check_excludes_writers(self, format: str, content: bytes) -> None:
        # A commit to a Parquet directory replaces a file, which only a lock can make conditional.
        if self._is_private or self.location in _unprotected or (self.has_links and format != "parquet"):
            return
        volume = volume_kind(self.root)
        with locked_directory(self.scratch) as has_locks:
            if has_locks and (volume == "disk" or (volume is None and self.has_links)):
                return
        _unprotected.add(self.location)
        writer = "a second writer that uses another mount or machine" if has_locks else "a second writer"
        warn(
            f"the file system of `{self.location}` cannot exclude {writer}, which could lose or repeat records",
            hint="run only one export or merge of this table at a time; if it is in a bucket, its URL allows several",
        )

    def unfinished_write(self) -> tuple[str, bytes] | None:
        with suppress(FileNotFoundError, NotADirectoryError), platforms.open_shared(self._redo) as file:
            checksum, _, rest = file.read().partition(b"\n")
            path, _, content = rest.partition(b"\n")
            if checksum != _checksum(rest):
                return None
            name = path.decode()
            if _is_inside(name) and (self.root / name).exists():
                return name, content
        return None

    def recover(self, folder: str) -> None:
        if self._redo.exists():
            with self.locked():
                if unfinished := self.unfinished_write():
                    _write_in_place(self.root / unfinished[0], unfinished[1])
                self.delete(REDO)
        # The last writer may have been killed between a rename and its sync.
        with suppress(FileNotFoundError):
            sync(self.root / folder)

    def open(self, path: str) -> IO[bytes]:
        unfinished = self.unfinished_write()
        if unfinished and unfinished[0] == path:
            return io.BytesIO(unfinished[1])
        file = self.root / path
        return when_closed(lambda: platforms.open_shared(file), file)

    def names(self, folder: str, prefix: str = "") -> list[str]:
        with suppress(FileNotFoundError), os.scandir(self.root / folder) as entries:
            return [entry.name for entry in entries if entry.name.startswith(prefix)]
        return []

    def paths(self) -> set[str]:
        paths: set[str] = set()
        for folder, _, names in os.walk(self.root):
            prefix = "".join(f"{part}/" for part in Path(folder).parts[len(self.root.parts) :])
            paths.update(prefix + name for name in names)
        return paths

    def _make_folders(self, folders: Collection[Path]) -> None:
        make_directories(folders, self._durable_folders)
        if folders:
            self._durable_folders.update(folders, [self.root])

    @contextmanager
    def _temporary(self, content: bytes) -> Iterator[Path]:
        with scratch_file(self.scratch) as file:
            file.write_bytes(content)
            sync(file)
            yield file

    def write(self, path: str, content: bytes) -> None:
        # Avoid `write_file`: two writers would share its `PATH.tmp`, and a kill would leave that among the data files.
        target = self.root / path
        with self._temporary(content) as temporary:
            self._make_folders([target.parent])
            if try_rename(temporary, target):
                sync(target.parent)
                return
        with self.locked():
            entry = f"{path}\n".encode() + content
            _write_in_place(self._redo, _checksum(entry) + b"\n" + entry)
            _write_in_place(target, content)
            self.delete(REDO)

    def write_if(self, path: str, content: bytes, expected: bytes | None) -> None:
        if self.read(path) != expected:
            raise ConflictError
        target = self.root / path
        self._make_folders([target.parent])
        if expected is not None or not self.has_links:
            with self.locked():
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

    def upload(self, files: Mapping[str, Path]) -> None:
        folders = {(self.root / path).parent for path in files}
        self._make_folders(folders)
        for path, local in files.items():
            _put(local, self.root / path)
        for folder in folders:
            sync(folder)

    def move(self, sources: Mapping[str, str]) -> None:
        # Without locks, another writer may move the files or delete their folders meanwhile.
        targets = {self.root / path: self.root / source for path, source in sources.items()}
        folders = [*dict.fromkeys(target.parent for target in targets)]
        self._make_folders(folders)
        for target, source in targets.items():
            with suppress(FileNotFoundError):
                _put(source, target)
        # The new names must be durable before the old ones are durably gone.
        for folder in [*folders, *{source.parent for source in targets.values()}]:
            with suppress(FileNotFoundError):
                sync(folder)

    def try_exchange(self, folder: str, added: Mapping[str, str], deleted: Collection[str]) -> bool:
        try:
            return CAN_EXCHANGE_PATHS and self.has_links and self._exchange(folder, added, deleted)
        except OSError as error:
            log.info("replacing the files of `%s` one by one: %s", self.location, error)
            return False

    def _exchange(self, folder: str, added: Mapping[str, str], deleted: Collection[str]) -> bool:
        """Builds the next content of a folder from hard links, and exchanges the two. Only handles plain files."""
        live = self.root / folder
        entries = {f"{folder}/{name}": (live / name).lstat() for name in self.names(folder)}
        if not live.is_dir() or live.is_symlink() or not all(S_ISREG(entry.st_mode) for entry in entries.values()):
            return False
        # Build it beside the table. Inside, readers of `**/*.parquet` would find the files twice.
        with scratch_directory(self.root.parent) as scratch:
            copy = scratch.new_path()
            copy.mkdir()
            shutil.copymode(live, copy)
            sources = {path: path for path in entries if path not in deleted} | dict(added)
            for path, source in sources.items():
                os.link(self.root / source, copy / basename(path))
            sync(copy)
            exchange_paths(copy, live)
            # Another program may have saved a file in the meantime.
            for file in list(copy.iterdir()):
                known = entries.get(f"{folder}/{file.name}")
                if known is None or not os.path.samestat(known, file.lstat()):
                    rename(file, live / file.name)
                    sync(live)
            sync(live.parent)
        return True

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
    def locked(self, *, recovering: str = OWN_FOLDER) -> Iterator[None]:
        if self._holds_lock:
            yield
            return
        with locked_directory(self.scratch):
            self._holds_lock = True
            try:
                self.recover(recovering)
                if recovering != OWN_FOLDER:
                    sync(self.scratch)
                yield
            finally:
                self._holds_lock = False


def _put(source: Path, target: Path) -> None:
    """Gives a synced file another name, which the caller must sync."""
    if try_rename(source, target):
        return
    # If this is cut off, no commit lists the copy yet, or the next writer repeats the move.
    shutil.copyfile(source, target)
    sync(target)
    sync(target.parent)
    source.unlink()


def _checksum(content: bytes) -> bytes:
    return hashlib.sha256(content).hexdigest().encode()


def _is_inside(path: str) -> bool:
    return not Path(path).anchor and ".." not in Path(path).parts


def _write_in_place(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    sync(path)
    sync(path.parent)
