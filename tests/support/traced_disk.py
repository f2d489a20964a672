"""Runs a program under strace, and replays its system calls on a model of what a power failure would keep.

The model promises no more than POSIX: a sync of a file keeps its content, and a sync of a directory keeps its entries.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

_WRITES = ("write", "writev", "pwrite64", "pwritev", "ftruncate", "sendto", "sendmsg")
_TRACED = rf"/^(open|mkdir|rename|link|unlink|rmdir|f(data)?sync|{'|'.join(_WRITES)})(at2?)?$"
_TEXT = r'"((?:[^"\\]|\\.)*)"'


class Call(NamedTuple):
    """A successful system call. Its `name` is `write` for all kinds of writes, and otherwise lacks a final `at`."""

    name: str
    paths: list[Path]
    arguments: str

    @property
    def written(self) -> bytes:
        """The first bytes of a write."""
        return "".join(re.findall(_TEXT, self.arguments)).encode().decode("unicode_escape").encode("latin-1")


def traced(command: list[str], log: Path) -> Iterator[Call]:
    """Yields the calls of all threads, in the order in which they have returned."""
    options = ["-fy", "--seccomp-bpf", "-s", "200", "-e", f"trace={_TRACED}", "-o", log]
    subprocess.run(["strace", *options, *command], check=True)
    begun: dict[str, str] = {}
    for line in log.read_text().splitlines():
        thread, text = line.split(maxsplit=1)
        if text.endswith(" <unfinished ...>"):
            begun[thread] = text.removesuffix(" <unfinished ...>")
            continue
        if text.startswith("<..."):
            text = begun.pop(thread) + text.partition("resumed>")[2]
        if found := re.fullmatch(r"(\w+?)(?:at2?)?\((.*)\) += \d.*", text):
            name, arguments = found.groups()
            if name in _WRITES or "sync" in name:
                file = Path(re.findall("<(.*?)>", arguments)[0])
                yield Call("write" if name in _WRITES else "sync", [file], arguments)
            else:
                pairs = re.findall(f"(?:<(.*?)>, )?{_TEXT}", arguments)
                yield Call(name, [Path(folder, path) for folder, path in pairs], arguments)


@dataclass(eq=False)
class _Node:
    is_file: bool
    has_unsynced_writes: bool = False
    entries: dict[str, _Node] = field(default_factory=dict)
    synced_entries: dict[str, _Node] = field(default_factory=dict)


class TracedDisk:
    """The content of `root`, which is empty at first."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._top = _Node(is_file=False)

    def _node(self, path: Path) -> _Node:
        return self._top if path == self.root else self._node(path.parent).entries[path.name]

    def apply(self, call: Call) -> None:
        if not (call.paths and all(path.is_relative_to(self.root) for path in call.paths)):
            return
        first = call.paths[0]
        last = call.paths[-1]
        match call.name:
            case "open" if "O_CREAT" in call.arguments:
                file = self._node(first.parent).entries.setdefault(first.name, _Node(is_file=True))
                file.has_unsynced_writes = True
            case "mkdir":
                self._node(first.parent).entries[first.name] = _Node(is_file=False)
            case "write":
                self._node(first).has_unsynced_writes = True
            case "sync":
                node = self._node(first)
                node.has_unsynced_writes = False
                node.synced_entries = dict(node.entries)
            case "link":
                self._node(last.parent).entries[last.name] = self._node(first)
            case "rename":
                moved = self._node(first.parent).entries.pop(first.name)
                if "RENAME_EXCHANGE" in call.arguments:
                    self._node(first.parent).entries[first.name] = self._node(last)
                self._node(last.parent).entries[last.name] = moved
            case "unlink" | "rmdir":
                del self._node(first.parent).entries[first.name]

    def files(self, folder: Path) -> Iterator[Path]:
        for name, node in self._node(folder).entries.items():
            yield from [folder / name] if node.is_file else self.files(folder / name)

    def is_synced(self, file: Path) -> bool:
        return not self._node(file).has_unsynced_writes

    def is_durable(self, path: Path) -> bool:
        """Returns whether a power failure keeps the content of a path, and each entry on the way to it."""
        if path == self.root:
            return True
        has_entry = self._node(path.parent).synced_entries.get(path.name) is self._node(path)
        return has_entry and self.is_synced(path) and self.is_durable(path.parent)
