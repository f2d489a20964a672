"""Directories for unfinished files. Each is locked while in use, so an unlocked one is left from a killed process."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path

from headwater.lake._errors import ConflictError
from headwater.lake._stores.disk import locked_directory, make_directory
from headwater.lake._stores.file_names import is_own_name, new_name
from headwater.lake._stores.store import OWN_FOLDER

# Starts the name of a scratch directory.
UNFINISHED = ".headwater-unfinished-"
# The names of the scratch directories that this process uses.
_scratch_in_use: set[str] = set()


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
                # Without locks, it could be in use, unless it is inside the table, which then has only one writer.
                if is_locked or parent.name == OWN_FOLDER:
                    Scratch(other).remove()


# The innermost scratch directory of this thread that is not in the temporary directory.
_innermost: ContextVar[Scratch | None] = ContextVar("scratch", default=None)


@contextmanager
def scratch_file(parent: Path) -> Iterator[Path]:
    """Yields the path for one file. During a commit, it is in the scratch directory of that commit."""
    outer = _innermost.get()
    if outer and outer.path.parent == parent:
        yield outer.new_path()
    else:
        with scratch_directory(parent) as scratch:
            yield scratch.new_path()


@contextmanager
def scratch_directory(parent: Path | None) -> Iterator[Scratch]:
    """Yields a new scratch directory, and removes those of killed processes."""
    is_temporary = parent is None
    parent = parent or Path(tempfile.gettempdir())
    created = [folder for folder in (parent, *parent.parents) if not folder.exists()]
    if created:
        make_directory(parent)
    remove_unfinished(parent)
    with ExitStack() as stack:
        # Lock it under its final name, because a mounted bucket cannot rename a directory.
        while True:
            path = parent / f"{UNFINISHED}{new_name(UNFINISHED)}"
            _scratch_in_use.add(path.name)
            stack.callback(_scratch_in_use.discard, path.name)
            path.mkdir(mode=0o700)
            # Until it is locked, another process may remove it as a leftover. Then try a new name.
            with suppress(FileNotFoundError, ConflictError):
                stack.enter_context(locked_directory(path))
                break
        scratch = Scratch(path)
        if not is_temporary:
            stack.callback(_innermost.reset, _innermost.set(scratch))
        try:
            yield scratch
        finally:
            scratch.remove()
            # A first export that fails leaves no empty folders.
            with suppress(OSError):
                for folder in created:
                    folder.rmdir()
