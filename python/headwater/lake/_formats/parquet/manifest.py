"""The content of the manifest of a Parquet directory, and how a commit changes it. Nothing here accesses the table."""

from __future__ import annotations

import re
import secrets
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path

from headwater.lake._formats.parquet.layout import folder_path
from headwater.lake._state.document import Document, JsonObject, to_text
from headwater.lake._state.partitioning import Folder
from headwater.lake._state.state import State
from headwater.lake._stores.file_names import new_data_path, new_name
from headwater.lake._stores.store import OWN_FOLDER
from headwater.lake._tables.files import DataFile, NewFile, Place, replaced_files

STAGED = f"{OWN_FOLDER}/staged"
# An absolute path or a step upwards, also on Windows.
_OUTSIDE_TABLE = re.compile(r"^/|[\\:]|(^|/)\.[. ]*(/|$)")


@dataclass(frozen=True)
class Manifest:
    """The files after a commit, and how to publish them. The defaults describe a table without a commit."""

    state: State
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
    # The folder in which the manifest was written. It moves afterwards if the commit has changed the partitioning.
    folder_before_move: str = ""
    # The time of the commit.
    time_ms: int | None = None
    # The text of `Table.failure`. Polars would reject a separate file.
    error: str | None = None


def next_manifest(
    before: Manifest, state: State, files: Sequence[NewFile], removed: Sequence[DataFile], *, deletes_removed: bool
) -> tuple[Manifest, dict[str, Path]]:
    """Returns the manifest after a commit, and the local files that must first be staged, by their staged path."""
    number = before.commit + 1
    replaced = {old.path for old in replaced_files(files)}
    dropped = replaced | {file.path for file in removed}
    # A new file takes the slot of the first file that it replaces, or else comes last.
    slots = {path: [] if path in dropped else [file] for path, file in before.files.items()}
    staged: dict[str, str] = {}
    uploads: dict[str, Path] = {}
    for file in files:
        path = new_data_path("parquet", folder_path(state, file.folder))
        if len(file.replaces) == 1 and not _changes_folder(file) and file.replaces[0].path not in staged:
            # A file that only gets other columns keeps its name, which replaces it atomically in a bucket too.
            path = file.replaces[0].path
        slot = file.replaces[0].path if file.replaces else path
        slots.setdefault(slot, []).append(DataFile(path, file.place, file.rows, file.size))
        staged[path] = f"{STAGED}/{number}-{new_name(f'{STAGED}/{number}')}"
        uploads[staged[path]] = file.local
    keeps_order = before.order_id and not removed and all(map(_keeps_positions, files))
    manifest = Manifest(
        state=state,
        commit=number,
        files={file.path: file for slot in slots.values() for file in slot},
        order_id=before.order_id if keeps_order else secrets.token_hex(8),
        staged=staged,
        replaced=tuple(sorted(dropped if deletes_removed else replaced)),
        moves_rows=(deletes_removed and bool(removed)) or any(map(_changes_folder, files)),
        time_ms=time.time_ns() // 1_000_000,
        error=before.error,
    )
    return manifest, uploads


def _changes_folder(file: NewFile) -> bool:
    """Returns whether a file has rows from another folder. A new version of the schema can give old rows a value."""
    return any(old.folder != file.folder for old in file.replaces)


def _keeps_positions(file: NewFile) -> bool:
    """Returns whether a file only has new rows, or exactly the rows of adjacent files in its folder."""
    if not file.replaces:
        return True
    are_adjacent = all(one.positions.stop == other.first_row for one, other in pairwise(file.replaces))
    has_all_rows = file.rows == sum(old.rows for old in file.replaces)
    return are_adjacent and has_all_rows and not _changes_folder(file)


def manifest_to_text(manifest: Manifest) -> str:
    return to_text(
        {
            "commit": manifest.commit,
            "state": manifest.state.to_json(),
            "files": [_file_to_json(file) for file in manifest.files.values()],
            "order_id": manifest.order_id,
            "staged": manifest.staged,
            "replaced": manifest.replaced,
            "moves_rows": manifest.moves_rows,
            "first_folder": manifest.folder_before_move,
            "time_ms": manifest.time_ms,
            "error": manifest.error,
        }
    )


def manifest_from_text(text: str) -> Manifest:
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
        state=state,
        commit=stored.value("commit", int),
        files={file.path: file for file in files},
        order_id=stored.added("order_id", str),
        staged=stored.by_name("staged", str),
        replaced=stored.array("replaced", str),
        moves_rows=stored.value("moves_rows", bool),
        folder_before_move=stored.value("first_folder", str),
        time_ms=stored.added("time_ms", int),
        error=stored.added("error", str),
    )
    # An export deletes and replaces these paths, so a forged manifest must not name files outside the table.
    for name, paths in [
        ("files", manifest.files.keys()),
        ("staged", [*manifest.staged.keys(), *manifest.staged.values()]),
        ("replaced", manifest.replaced),
    ]:
        if any(map(_OUTSIDE_TABLE.search, paths)):
            raise stored.invalid(name)
    return manifest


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
    file = DataFile(stored.value("path", str), Place(folder), rows, stored.value("size", int), folder_rows[folder])
    folder_rows[folder] += rows
    return file
