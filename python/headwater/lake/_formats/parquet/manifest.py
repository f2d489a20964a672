"""The content of the manifest of a Parquet directory. `table.py` explains how it is used."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass, field

from headwater.lake._state.document import Document, JsonObject, to_text
from headwater.lake._state.partitioning import Folder
from headwater.lake._state.state import State
from headwater.lake._tables.table import DataFile

# An absolute path or a step upwards, also on Windows.
_OUTSIDE_TABLE = re.compile(r"^/|[\\:]|(^|/)\.[. ]*(/|$)")


@dataclass(frozen=True)
class Manifest:
    """The files after a commit, and what remains to be done for it. The default is that of a missing table."""

    # The number of the commit.
    commit: int = 0
    # By path, in the order of their rows.
    files: dict[str, DataFile] = field(default_factory=dict)
    # See `Table.order_id`.
    order_id: str | None = None
    # Where each new file is until it gets its path.
    staged: dict[str, str] = field(default_factory=dict)
    # The paths of the files that the commit replaces or deletes.
    replaced: tuple[str, ...] = ()
    # Whether rows can move between folders, so that readers must not see only some folders changed.
    moves_rows: bool = False
    # Where the manifest was written. It moves afterwards if the commit has changed the partitioning.
    first_folder: str = ""
    # The time of the commit.
    time_ms: int | None = None
    # See `Table.set_error_text`. Polars would reject a separate file.
    error: str | None = None


def manifest_to_text(manifest: Manifest, state: State) -> str:
    return to_text(
        {
            "commit": manifest.commit,
            "state": state.to_json(),
            "files": [_file_to_json(file) for file in manifest.files.values()],
            "order_id": manifest.order_id,
            "staged": manifest.staged,
            "replaced": manifest.replaced,
            "moves_rows": manifest.moves_rows,
            "first_folder": manifest.first_folder,
            "time_ms": manifest.time_ms,
            "error": manifest.error,
        }
    )


def manifest_from_text(text: str) -> tuple[Manifest, State]:
    stored = Document.parse(text, "manifest")
    # The state comes first, because it has the version. In format 3 it is text.
    if isinstance(stored.fields.get("state"), str):
        state = State.from_text(stored.value("state", str))
        stored = stored.with_fields(stored.fields | {"files": _files_of_format_3(stored, state)})
    else:
        state = State.from_json(stored.group("state"))
    folder_rows: Counter[Folder] = Counter()
    files = [_file_from_json(file, state, folder_rows) for file in stored.groups("files")]
    manifest = Manifest(
        commit=stored.value("commit", int),
        files={file.path: file for file in files},
        order_id=stored.added("order_id", str),
        staged=stored.by_name("staged", str),
        replaced=stored.array("replaced", str),
        moves_rows=stored.value("moves_rows", bool),
        first_folder=stored.value("first_folder", str),
        time_ms=stored.added("time_ms", int),
        error=stored.added("error", str),
    )
    # An export deletes and replaces these files, so whoever can write a manifest must not reach others through it.
    for name, paths in [
        ("files", manifest.files.keys()),
        ("staged", [*manifest.staged.keys(), *manifest.staged.values()]),
        ("replaced", manifest.replaced),
    ]:
        if any(map(_OUTSIDE_TABLE.search, paths)):
            raise stored.invalid(name)
    return manifest, state


def _files_of_format_3(stored: Document, state: State) -> list[JsonObject]:
    """Format 3 maps each path to the day, the rows and the size of its file."""
    files = []
    for path, entry in stored.by_name("files", list).items():
        try:
            day, rows, size = entry
        except ValueError:
            raise stored.invalid("files") from None
        files.append(
            {"path": path, "partition": [day] if state.partitioning.levels else [], "rows": rows, "size": size}
        )
    return files


def _file_to_json(file: DataFile) -> JsonObject:
    return {"path": file.path, "partition": file.folder, "rows": file.rows, "size": file.size}


def _file_from_json(stored: Document, state: State, folder_rows: Counter[Folder]) -> DataFile:
    """Adds the rows of the file to `folder_rows`, which has those of the files before it."""
    folder = tuple(stored.value("partition", list))
    has_plain_values = all(isinstance(value, bool | int | str | None) for value in folder)
    if len(folder) != len(state.partitioning.levels) or not has_plain_values:
        raise stored.invalid("partition")
    rows = stored.value("rows", int)
    file = DataFile(stored.value("path", str), folder, rows, stored.value("size", int), first_row=folder_rows[folder])
    folder_rows[folder] += rows
    return file
