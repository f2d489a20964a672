"""Files of the user and of other programs, which Headwater must neither change nor stumble over.

foreign = ForeignFiles()
foreign.plant(data)  # Into `data` and every folder below it.
...  # Use a feature.
foreign.plant(data)  # Also into the folders that are new.
foreign.check()
"""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path

# What file managers, editors and sync programs leave. A name with a slash is a folder with a file.
LITTER = (
    ".DS_Store",
    "Thumbs.db",
    "desktop.ini",
    ".directory",
    ".nfs000000000123456700000001",
    "~$budget.xlsx",
    ".~lock.budget.ods#",
    ".ipynb_checkpoints/analysis-checkpoint.ipynb",
    ".stfolder/marker",
    "@eaDir/SYNOINDEX_MEDIA_INFO",
)
# The user's own work, under names that resemble ours.
WORK = (
    "notes.txt",
    "Übung 1 [final].md",
    "0-readme",
    "2024.log",
    "draft.tmp",
    "old.deleted",
    "part-00000.parquet",
    "part-1700000000000000-0123456789ab.parquet",
    "date=2020-01-01/part-00000.parquet",
    "do-not-delete/thesis.tex",
    "week-1/exercise.py",
    "taxi-2024/trips.csv",
    "headwater-notes/todo.txt",
    ".headwater-unfinished-essay/essay.txt",
)
# Not every file system accepts these.
ODD = (os.fsdecode(b"caf\xe9.txt") if os.name == "posix" else "café.txt", "Icon\r")
# The names that programs give to a copy of a file or a folder.
COPIES = (
    "{stem} (1){suffix}",
    "{stem} (conflicted copy){suffix}",
    "{stem}.sync-conflict-20260101-120000-ABCDEFG{suffix}",
    "{stem}{suffix}.bak",
)
# The files that programs put beside a file. They have another content.
COMPANIONS = ("._{name}", ".{name}.swp", "{name}~")
# The number of entries in each folder that get copies: the first ones and the last ones.
COPIED_MAX = 4


class ForeignFiles:
    """Creates foreign files, and later checks that they are unchanged."""

    def __init__(self) -> None:
        self._expected: dict[Path, object] = {}
        self._planted: set[Path] = set()

    def __contains__(self, path: Path) -> bool:
        """Returns whether `path` is foreign, or inside a foreign folder."""
        return any(each in self._expected for each in (path, *path.parents))

    def plant(self, root: Path, names: Iterable[str] = (*LITTER, *WORK), *, copies: bool = True) -> None:
        """Fills `root`, which is created if needed, and each folder below it that is not foreign.

        Each folder gets `names`, the `ODD` names, and three symbolic links. With `copies`, some of its entries also
        get `COPIES` and `COMPANIONS`. A folder is only filled once, and an existing entry is never replaced.
        """
        root.mkdir(parents=True, exist_ok=True)
        names = list(names)
        # Deepest last, so that the copy of a folder does not contain what is planted in the original.
        for folder in [folder for folder in self._own_folders(root) if folder not in self._planted]:
            self._planted.add(folder)
            own = sorted(entry for entry in folder.iterdir() if entry not in self)
            for entry in {*own[: COPIED_MAX // 2], *own[-COPIED_MAX // 2 :]} if copies else ():
                self.copy(entry)
            for name in names:
                self.add(folder, name)
            for name in ODD:
                with contextlib.suppress(OSError):
                    self.add(folder, name)
            self._link(folder / "link-1", root.parent)
            self._link(folder / "link-to-nothing", Path("missing"))
            self._link(folder / "link-to-notes", Path("notes.txt"))

    def add(self, folder: Path, name: str, content: bytes | None = None) -> None:
        """Creates the file `name`, which may start with new folders, unless its first part exists."""
        first = folder / Path(name).parts[0]
        if not os.path.lexists(first):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(b"foreign: " + os.fsencode(name) if content is None else content)
            self.keep(first)

    def copy(self, original: Path) -> None:
        """Gives one of our files or folders its `COPIES` and `COMPANIONS`."""
        for pattern in COPIES:
            copy = original.with_name(pattern.format(stem=original.stem, suffix=original.suffix))
            if os.path.lexists(copy):
                continue
            if original.is_dir():
                shutil.copytree(original, copy, symlinks=True, copy_function=_copy_file)
                self.keep(copy)
                # One copy of a folder is enough, because it can be large.
                return
            if original.is_file():
                shutil.copy(original, copy)
                self.keep(copy)
        for pattern in COMPANIONS:
            self.add(original.parent, pattern.format(name=original.name))

    def keep(self, path: Path) -> None:
        """Declares an existing file or folder foreign, with its present content."""
        self._expected[path] = content_of(path)

    def remove(self, path: Path) -> None:
        """Deletes a foreign file or folder again."""
        del self._expected[path]
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()

    def check(self) -> None:
        """Fails if a foreign file is gone or has changed, or if a foreign folder has other entries."""
        assert self._expected, "nothing was planted"
        changed = [path for path, expected in self._expected.items() if content_of(path) != expected]
        shown = [f"{'changed' if os.path.lexists(path) else 'gone'}: {str(path)!a}" for path in sorted(changed)]
        assert not changed, "\n".join([f"{len(changed)} foreign files or folders differ", *shown[:20]])

    def _own_folders(self, folder: Path) -> Iterator[Path]:
        yield folder
        for entry in sorted(folder.iterdir()):
            if entry.is_dir() and not entry.is_symlink() and entry not in self:
                yield from self._own_folders(entry)

    def _link(self, link: Path, target: Path) -> None:
        # Windows needs a privilege for links.
        with contextlib.suppress(OSError):
            link.symlink_to(target)
            self.keep(link)


def content_of(path: Path) -> object:
    """Returns the bytes of a file, the target of a link, the entries of a folder by name, or None."""
    if path.is_symlink():
        return path.readlink()
    if path.is_dir():
        return {entry.name: content_of(entry) for entry in path.iterdir()}
    return path.read_bytes() if path.is_file() else None


def _copy_file(source: str, target: str) -> None:
    """Skips sockets and pipes, as file managers do."""
    if Path(source).is_file():
        shutil.copy(source, target)
