"""A plain directory of Parquet files, whose readers take every `*.parquet` and know nothing of commits.

    _headwater/timestamp_day=…/table.parquet   the manifest: offsets, files, and what the last commit publishes
    _headwater/staged/7-…                      files of commit 7, under names that readers skip
    timestamp_day=2026-03-01/part-….parquet

Replacing the manifest is the commit. Only then do the files get their names, so readers never see an uncommitted
record. Any writer completes this step before it makes the next commit, and repeating it does no harm.

With `partition_by`, each level is a folder, and the files lack its column. The manifest has their exact values. Other
readers guess the type from all names, so beside folders such as `zip=01234`, there is `zip=_` with a file without rows.

A table without levels has the single folder `topic=NAME`, so that a merge can exchange a whole folder atomically. In a
decoded table, `topic` may be a field, so the folder is `record_topic=NAME`.

`overwrite` is a commit that replaces all files. If the new table has other folders, the manifest then moves.

Some commits take several steps, between which readers would miss rows or get them twice. Until the last step, each of
their folders has a file `unfinished-commit-7.parquet` that is not Parquet, so that such a query fails instead.

Only the files that a manifest lists are replaced or deleted, and the staged ones, whose names prove that they are ours.

Given a directory, Polars reads every file that is not empty, and rejects other formats. So the manifest is the footer
of a Parquet file without rows, which has the columns of the table and a folder like those of the other files.
"""

from __future__ import annotations

import os
import re
import secrets
import shutil
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from posixpath import basename, dirname
from stat import S_ISREG
from typing import IO, NamedTuple

from headwater._headwater import TableColumns, exchange_paths, manifest_file, manifest_text
from headwater._process.platforms import CAN_EXCHANGE_PATHS
from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.errors import unsupported_error
from headwater.lake._formats.parquet.manifest import Manifest, manifest_from_text, manifest_to_text
from headwater.lake._formats.storage import StoreStorage
from headwater.lake._messages import log
from headwater.lake._state.partitioning import Folder, folder_name, free_folder_column
from headwater.lake._state.state import State
from headwater.lake._stores.disk import rename, sync
from headwater.lake._stores.file_names import is_own_name, new_data_path, new_name
from headwater.lake._stores.local import LocalStore
from headwater.lake._stores.scratch import remove_unfinished, scratch_directory
from headwater.lake._stores.store import OWN_FOLDER, Store
from headwater.lake._tables.data_files import example_folder
from headwater.lake._tables.folders import check_empty_text
from headwater.lake._tables.table import (
    DataFile,
    NewFile,
    Partitioner,
    Storage,
    Table,
    TableSchema,
    Transaction,
    change_newest,
    replaced_files,
)

MANIFEST = "table.parquet"
# An empty file that shows which folder the manifest has or will have.
RESERVED = "reserved"
STAGED = f"{OWN_FOLDER}/staged"
BARRIER = re.compile(r"(?:[^/]+=[^/]+/)+unfinished-commit-([0-9]+)\.parquet")
BARRIER_TEXT = b"An export is replacing the files of this folder. If it was killed, run it again.\n"


class _Found(NamedTuple):
    state: State
    folder: str
    content: bytes
    manifest: Manifest


class _DirectorySchema(TableSchema):
    def adapted(self, state: State) -> State:
        if self.state:
            return state
        # DuckDB and Spark read the folders of a boolean as text. So these get a copy, and the files keep the field.
        types = state.fields.types()
        levels = list(state.partitioning.levels)
        for at, level in enumerate(levels):
            if types.get((level.source,)) == "boolean" and not level.added_column:
                column = free_folder_column(f"{level.source}_folder", state.all_columns.names)
                levels[at] = replace(level, added_column=column)
        return replace(state, partitioning=replace(state.partitioning, levels=tuple(levels)))


class _DirectoryStorage(StoreStorage):
    """Also finds the files that do not have their names yet."""

    def __init__(self, store: Store, manifest: Manifest) -> None:
        super().__init__(store)
        self._staged = manifest.staged

    def open(self, file: DataFile) -> IO[bytes]:
        with suppress(KeyError, FileNotFoundError):
            return self._store.open(self._staged[file.path])
        return super().open(file)

    def local_path(self, file: DataFile) -> Path | None:
        staged = self._staged.get(file.path)
        path = self._store.local_path(staged) if staged else None
        return path if path and path.exists() else super().local_path(file)


class ParquetDirectory(Table):
    format = "parquet"
    has_schema = False
    lists_files = False

    def __init__(self, store: Store) -> None:
        self.name = store.location
        self.scratch = store.scratch
        self.store = store
        self.schema = _DirectorySchema()
        self.can_overwrite = isinstance(store, LocalStore)
        self._stored: bytes | None = None
        self._manifest = Manifest()
        # The last manifest that was parsed, which takes long if it lists many files.
        self._parsed: _Found | None = None
        # Where the loaded manifest is.
        self._folder: str | None = None
        # The content of the last manifest whose commit `recover` has completed.
        self._recovered: bytes | None = None
        # A killed writer may have left barrier files.
        self._may_have_barriers = True

    def _folders_with(self, name: str, parent: str = OWN_FOLDER) -> Iterator[tuple[str, bytes]]:
        """Yields the folders at any level below `parent` that have this file, and its content."""
        folders = [f"{parent}/{each}" for each in self.store.names(parent) if "=" in each]
        for folder in folders:
            with suppress(NotADirectoryError):
                content = self.store.read(f"{folder}/{name}")
                if content is not None:
                    yield f"{folder}/", content
                yield from self._folders_with(name, folder)

    def refresh(self) -> None:
        self.schema = _DirectorySchema()
        self._folder = None
        self._stored = None
        self._manifest = Manifest()
        self.order_id = None
        # Search twice, because the first search can miss a manifest that is being moved.
        if found := self._manifests() or self._manifests():
            # A power failure during the move can leave it in both folders. `recover` then repeats the move.
            newest = max(found, key=lambda each: (each.manifest.commit, each.folder != _manifest_folder(each.state)))
            state, self._folder, self._stored, self._manifest = newest
            self.schema = _DirectorySchema(state)
            self.order_id = self._manifest.order_id

    def _manifests(self) -> list[_Found]:
        """Returns the manifests, except for copies in other folders."""
        found = []
        is_damaged = False
        for folder, stored in self._folders_with(MANIFEST):
            if self._parsed and (self._parsed.folder, self._parsed.content) == (folder, stored):
                found.append(self._parsed)
                continue
            text = manifest_text(stored)
            if text is None:
                is_damaged = True
                continue
            manifest, state = manifest_from_text(text)
            if folder in (_manifest_folder(state), manifest.first_folder):
                self._parsed = _Found(state, folder, stored, manifest)
                found.append(self._parsed)
        if is_damaged and not found:
            raise StorageError(f"the manifest of `{self.name}` is damaged", hint="export to a new table")
        return found

    @property
    def storage(self) -> Storage:
        return _DirectoryStorage(self.store, self._manifest)

    def entries(self) -> list[DataFile]:
        return list(self._manifest.files.values())

    def begin(self, state: State, *, deletes_replaced: bool) -> Transaction:
        return _DirectoryTransaction(self, state)

    def committed_ms(self) -> int | None:
        return self._manifest.time_ms

    def error_text(self) -> str | None:
        return self._manifest.error if self.state else self.store.error()

    def set_error_text(self, text: str | None) -> None:
        if self.state is None or self._folder is None:
            self.store.set_error(text)
            return
        manifest = manifest_to_text(replace(self._manifest, error=text), self.state)
        with self.store.locked(self._folder):
            self.store.write_if(
                self._folder + MANIFEST, manifest_file(self.file_columns(self.state), manifest), self._stored
            )

    def file_columns(self, state: State) -> TableColumns:
        # pyarrow rejects a column that is both in a file and in the name of its folder.
        columns = state.columns.without(state.folder_columns or [state.partitioning.topic_column])
        if not columns.names:
            raise unsupported_error(self.name, "its files need a column besides those of its folders")
        if not state.partitioning.levels:
            return columns
        return columns.with_metadata({"pandas": columns.pandas_types(state.all_columns.without(columns.names))})

    def hide(self, files: Sequence[DataFile]) -> None:
        """Deletes files that the next commit removes, because readers would still see them afterwards."""
        if not files:
            return
        assert self._folder is not None
        # Another writer may be moving a file into a folder that becomes empty here.
        with self.store.locked(self._folder):
            self.store.delete_all(file.path for file in files)

    def replace_manifest(
        self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile], *, deletes_removed: bool
    ) -> None:
        """Stages the files, commits, and publishes them."""
        self.store.claim(self.format)
        if self.state is None:
            self.store.set_error(None)
        folder = self._folder or self._reserve(_manifest_folder(state))
        number = self._manifest.commit + 1
        replaced = {old.path for old in replaced_files(files)}
        dropped = replaced | {file.path for file in removed}
        # A new file takes the place of the first file that it replaces, or else comes last.
        places = {path: [] if path in dropped else [entry] for path, entry in self._manifest.files.items()}
        keeps_order = not removed and all(map(_keeps_positions, files))
        staged: dict[str, str] = {}
        uploads: dict[str, Path] = {}
        moves_rows = deletes_removed and bool(removed)
        with self.store.locked(folder):
            if isinstance(self.store, LocalStore) and self.store.read(folder + MANIFEST) != self._stored:
                # Report the conflict before the files are moved, so that the caller still has them.
                raise ConflictError
            for file in files:
                path = new_data_path(self.format, _path_of(state, file.folder))
                if any(old.folder != file.folder for old in file.replaces):
                    # A new version of the schema has given old rows a value.
                    moves_rows = True
                # A file that only gets other columns keeps its name, which replaces it atomically in a bucket too.
                elif len(file.replaces) == 1 and file.replaces[0].path not in staged:
                    path = file.replaces[0].path
                place = file.replaces[0].path if file.replaces else path
                places.setdefault(place, []).append(DataFile(path, file.folder, file.rows, file.size))
                staged[path] = f"{STAGED}/{number}-{new_name(f'{STAGED}/{number}')}"
                uploads[staged[path]] = file.local
            self.store.upload_all(uploads)
            manifest = Manifest(
                commit=number,
                files={entry.path: entry for entries in places.values() for entry in entries},
                order_id=self.order_id if self.order_id and keeps_order else secrets.token_hex(8),
                staged=staged,
                replaced=tuple(sorted(dropped if deletes_removed else replaced)),
                moves_rows=moves_rows,
                first_folder=folder,
                time_ms=time.time_ns() // 1_000_000,
                error=self._manifest.error,
            )
            content = manifest_file(self.file_columns(state), manifest_to_text(manifest, state))
            self.store.write_if(folder + MANIFEST, content, self._stored)
            self.refresh()
            self.recover()

    def overwriting(self) -> AbstractContextManager[Table]:
        return self._new_table(self.store.root) if isinstance(self.store, LocalStore) else super().overwriting()

    @contextmanager
    def _new_table(self, beside: Path) -> Iterator[Table]:
        # Build it beside the table. Inside, readers of `**/*.parquet` would find the new files.
        with scratch_directory(beside.parent) as scratch:
            root = scratch.new_path() / "table"
            root.mkdir(parents=True)
            new = ParquetDirectory(LocalStore(root, is_private=True))
            yield new
            new.refresh()
            if (state := new.state) is None:
                raise MisuseError(
                    f"cannot replace `{self.name}`, because the new columns need a record or a value schema",
                    hint="export again when the topic has records",
                )
            files = [NewFile(root / file.path, file.folder, file.rows, file.size) for file in new.files()]
            change_newest(self, lambda: self.replace_manifest(state, files, self.files(), deletes_removed=True))

    def _reserve(self, folder: str) -> str:
        """Keeps two exporters from creating the table with different partitioning. Returns `folder`."""
        self.store.write(folder + RESERVED, b"")
        if [each for each, _ in self._folders_with(RESERVED)] == [folder]:
            return folder
        self.refresh()
        if self.state:
            raise ConflictError
        raise unsupported_error(self.name, "an export with another partitioning has started to create it")

    def _staged(self) -> dict[str, int]:
        """Returns the staged files, with the numbers of their commits."""
        numbers = {}
        for entry in self.store.names(STAGED):
            number, _, name = entry.partition("-")
            if is_own_name(name, f"{STAGED}/{number}"):
                numbers[f"{STAGED}/{number}-{name}"] = int(number)
        return numbers

    def recover(self) -> None:
        if self.state is None or self._folder is None or self._stored == self._recovered:
            return
        if isinstance(self.store, LocalStore):
            remove_unfinished(self.store.root / OWN_FOLDER)
        with self.store.locked(self._folder):
            numbers = self._staged()
            manifest_folder = _manifest_folder(self.state)
            has_work = numbers or self._folder != manifest_folder or self._may_have_barriers
            if has_work and self.store.read(self._folder + MANIFEST) != self._stored:
                # Another writer has already completed the loaded commit.
                return
            # Files with a higher number belong to a commit that another writer is preparing.
            unpublished = {staged for staged, number in numbers.items() if number <= self._manifest.commit}
            self._publish_all(unpublished)
            self._remove_barriers()
            for staged in unpublished:
                self.store.delete(staged)
            if self._folder != manifest_folder:
                self._move_manifest(self._folder, manifest_folder)
            self._recovered = self._stored

    def _publish_all(self, unpublished: set[str]) -> None:
        """Gives these staged files their names, and deletes the files that the loaded commit has replaced."""
        folders: dict[str, dict[str, str]] = defaultdict(dict)
        added: dict[str, str] = {}
        old = set(self._manifest.replaced)
        gone = old - self._manifest.files.keys()
        for path, staged in self._manifest.staged.items():
            if staged in unpublished:
                if gone or path in old:
                    folders[dirname(path)][path] = staged
                else:
                    added[path] = staged
        for folder in set(map(dirname, gone)) - set(map(dirname, self._manifest.staged)):
            if any(f"{folder}/{name}" in gone for name in self.store.names(folder)):
                folders[folder] = {}
        if self._manifest.moves_rows and len(folders) > 1:
            for folder in folders:
                self._add_barrier(folder)
        replaced: dict[str, set[str]] = defaultdict(set)
        for path in old:
            replaced[dirname(path)].add(path)
        # Readers take the columns from the first file, so replace that file last. Add new records after it,
        # because otherwise DuckDB would round their values to the old types.
        for folder in sorted(folders, reverse=True):
            self._publish(folder, folders[folder], replaced[folder])
            self.store.delete_if_empty(folder)
        if added:
            self.store.move_all(added)

    def _barrier(self, folder: str) -> str:
        return f"{folder}/unfinished-commit-{self._manifest.commit}.parquet"

    def _add_barrier(self, folder: str) -> None:
        self._may_have_barriers = True
        self.store.write(self._barrier(folder), BARRIER_TEXT)

    def _remove_barriers(self) -> None:
        """Removes the barrier files of the loaded commit, which must be complete, and of earlier ones."""
        if not self._may_have_barriers:
            return
        # Also check the folders of the commit by name, because a listing does not enter a folder that is a link.
        changed = [*self._manifest.replaced, *self._manifest.staged] if self._manifest.replaced else []
        paths = {self._barrier(dirname(path)) for path in changed}
        for path in sorted(paths | self.store.paths()):
            found = BARRIER.fullmatch(path)
            if found and int(found[1]) <= self._manifest.commit and self.store.read(path) == BARRIER_TEXT:
                self.store.delete(path)
                self.store.delete_if_empty(dirname(path))
        self._may_have_barriers = False

    def _move_manifest(self, source: str, folder: str) -> None:
        self.store.write(folder + RESERVED, b"")
        self.store.delete(source + RESERVED)
        self.store.move(source + MANIFEST, folder + MANIFEST)
        # A rename does nothing if both names belong to the same file.
        self.store.delete(source + MANIFEST)
        self.store.delete_if_empty(source)
        self._folder = folder

    def _publish(self, folder: str, staged: dict[str, str], replaced: set[str]) -> None:
        removed = {path for path in replaced if path not in self._manifest.files}
        if isinstance(self.store, LocalStore) and replaced and CAN_EXCHANGE_PATHS and self.store.has_links:
            try:
                if _exchange_folder(self.store, folder, staged, removed):
                    return
            except OSError as error:
                log.info("replacing the files of `%s` one by one: %s", self.name, error)
        if removed:
            self._add_barrier(folder)
        for path in removed:
            self.store.delete(path)
        for path in sorted(staged, reverse=True):
            self.store.move(staged[path], path)


class _DirectoryTransaction(Transaction):
    def __init__(self, table: ParquetDirectory, state: State) -> None:
        self._table = table
        self.file_columns = table.file_columns(state)
        self.columns = state.all_columns if state.partitioning.levels else self.file_columns
        self.partitioner = Partitioner(state.folder_columns)

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        for at, column in enumerate(state.folder_columns):
            if any(file.folder[at] == "" for file in files):
                check_empty_text(state, column)
        self._table.replace_manifest(state, files, removed, deletes_removed=True)

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        self._table.hide(files)
        self._table.replace_manifest(state, [], files, deletes_removed=False)


def _keeps_positions(file: NewFile) -> bool:
    """Returns whether a file only has new rows, or exactly the rows of adjacent files in its folder."""
    if not file.replaces:
        return True
    are_adjacent = all(one.positions.stop == other.first_row for one, other in pairwise(file.replaces))
    has_all_rows = file.rows == sum(old.rows for old in file.replaces)
    return are_adjacent and has_all_rows and all(old.folder == file.folder for old in file.replaces)


def _path_of(state: State, folder: Folder) -> str:
    return state.folder_path(folder) or f"{folder_name(state.partitioning.topic_column, state.topic)}/"


def _manifest_folder(state: State) -> str:
    # Use example values instead of the folder for null, with which DuckDB 1.5 would read all days as text.
    return f"{OWN_FOLDER}/{_path_of(state, example_folder(state))}"


def _exchange_folder(store: LocalStore, folder: str, staged: dict[str, str], removed: set[str]) -> bool:
    """Builds the next content of a folder from hard links, and exchanges the two.

    Returns False, and changes nothing, if the folder is a symbolic link or has other entries than plain files.
    """
    live = store.root / folder
    entries = {f"{folder}/{name}": (live / name).lstat() for name in store.names(folder)}
    if not live.is_dir() or live.is_symlink() or not all(S_ISREG(entry.st_mode) for entry in entries.values()):
        return False
    # Build it beside the table. Inside, readers of `**/*.parquet` would find the files twice.
    with scratch_directory(store.root.parent) as scratch:
        copy = scratch.new_path()
        copy.mkdir()
        shutil.copymode(live, copy)
        sources = {path: path for path in entries.keys() - removed} | staged
        for path, source in sources.items():
            os.link(store.root / source, copy / basename(path))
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
