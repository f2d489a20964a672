"""Finds, replaces and moves the file that holds the manifest of a Parquet directory.

Given a directory, Polars reads every file that is not empty, and rejects other formats. So the manifest is the footer
of a Parquet file without rows, which has the columns of the table and a folder like those of the other files. That
folder depends on the partitioning, so the file must be searched for, and moves after an `overwrite` with other levels.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace

from headwater._headwater import manifest_file, manifest_text
from headwater.errors import StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.errors import unsupported_error
from headwater.lake._formats.parquet.layout import file_columns, folder_path
from headwater.lake._formats.parquet.manifest import Manifest, manifest_from_text, manifest_to_text
from headwater.lake._state.state import State
from headwater.lake._stores.store import OWN_FOLDER, Store
from headwater.lake._tables.folders import example_folder

MANIFEST = "table.parquet"
# An empty file that shows which folder the manifest has or will have.
RESERVED = "reserved"


@dataclass(frozen=True)
class ManifestFile:
    store: Store
    folder: str
    # None before the first commit.
    content: bytes | None
    manifest: Manifest = field(compare=False)

    @property
    def must_move(self) -> bool:
        return self.folder != _final_folder(self.manifest.state)

    def is_current(self) -> bool:
        return self.store.read(self.folder + MANIFEST) == self.content

    def replace_with(self, manifest: Manifest) -> None:
        """Raises `ConflictError` if the file has changed since it was read."""
        text = manifest_to_text(replace(manifest, folder_before_move=self.folder))
        content = manifest_file(file_columns(self.store.location, manifest.state), text)
        with self.store.locked(recovering=self.folder):
            self.store.write_if(self.folder + MANIFEST, content, self.content)

    def move(self) -> ManifestFile:
        """Moves the file to the folder for its partitioning."""
        target = _final_folder(self.manifest.state)
        self.store.write(target + RESERVED, b"")
        self.store.delete(self.folder + RESERVED)
        self.store.move({target + MANIFEST: self.folder + MANIFEST})
        # A rename does nothing if both names belong to the same file.
        self.store.delete(self.folder + MANIFEST)
        self.store.delete_if_empty(self.folder)
        return replace(self, folder=target)


def find_manifest(store: Store, known: ManifestFile | None = None) -> ManifestFile | None:
    """Returns the newest manifest. If that is still `known`, it is not parsed again, which is slow with many files."""
    # Search twice, because the first search can miss a manifest that is being moved.
    found = _manifests(store, known) or _manifests(store, known)
    # A power failure during the move can leave it in both folders. Prefer the old one, so `recover` repeats the move.
    return max(found, key=lambda each: (each.manifest.commit, each.must_move), default=None)


def reserve_manifest(store: Store, state: State) -> ManifestFile:
    """Returns what the first commit replaces. Keeps two exporters from creating the table with different levels."""
    folder = _final_folder(state)
    store.write(folder + RESERVED, b"")
    if [each for each, _ in _folders_with(store, RESERVED)] == [folder]:
        return ManifestFile(store, folder, None, Manifest(state))
    if find_manifest(store):
        raise ConflictError
    raise unsupported_error(store.location, "an export with another partitioning has started to create it")


def _manifests(store: Store, known: ManifestFile | None) -> list[ManifestFile]:
    """Returns the manifests, except for copies that someone has put into other folders."""
    found = []
    is_damaged = False
    for folder, content in _folders_with(store, MANIFEST):
        if known and known.content == content:
            manifest = known.manifest
        elif (text := manifest_text(content)) is not None:
            manifest = manifest_from_text(text)
        else:
            is_damaged = True
            continue
        if folder in (_final_folder(manifest.state), manifest.folder_before_move):
            found.append(ManifestFile(store, folder, content, manifest))
    if is_damaged and not found:
        raise StorageError(f"the manifest of `{store.location}` is damaged", hint="export to a new table")
    return found


def _folders_with(store: Store, name: str, parent: str = OWN_FOLDER) -> Iterator[tuple[str, bytes]]:
    """Yields the folders at any level below `parent` that have this file, and its content."""
    for folder in [f"{parent}/{each}" for each in store.names(parent) if "=" in each]:
        with suppress(NotADirectoryError):
            content = store.read(f"{folder}/{name}")
            if content is not None:
                yield f"{folder}/", content
            yield from _folders_with(store, name, folder)


def _final_folder(state: State) -> str:
    # Use example values instead of the folder for null, with which DuckDB 1.5 would read all days as text.
    return f"{OWN_FOLDER}/{folder_path(state, example_folder(state))}"
