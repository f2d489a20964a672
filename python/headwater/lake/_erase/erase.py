"""Deletes the rows of a table that match a condition.

The files with such rows are written again without them, and the offsets stay. That can take longer than the time
between two commits of an export, so the new files are committed on top of whatever it has appended meanwhile.

JSON keys become field names, so the table's schema can contain an email address. Such a field is dropped in the same
commit if only the deleted rows had a value in it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from headwater._headwater import FieldFilter, TableRows
from headwater._process.extras import require
from headwater._runtime.waits import interruptible, watched
from headwater.errors import MisuseError, StorageError
from headwater.lake._commits.retention import prune
from headwater.lake._erase.raw_search import mentions
from headwater.lake._errors import ConflictError
from headwater.lake._formats.detection import Location, open_existing
from headwater.lake._messages import log
from headwater.lake._rules.names import ADDRESS, address_fields
from headwater.lake._rules.schema import without_fields
from headwater.lake._state.state import State
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.commit import Commit, commit_nothing, committing
from headwater.lake._tables.file_writer import Encoding
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.stored_rows import Readers
from headwater.lake._tables.table import Table, change_newest, until_no_conflict

if TYPE_CHECKING:
    from headwater.lake._erase.matching import Matcher

_SHOWN_RECORDS = 5


@dataclass(frozen=True)
class Erasure:
    """What `erase` has deleted, or would delete.

    Attributes:
        rows: the rows that match.
        files: the number of files that have them.
        has_history: whether earlier versions of the table can still have such rows.
    """

    rows: int
    files: int
    has_history: bool


def erase(
    table: Location,
    filter: str,
    *,
    dry_run: bool = False,
    purge: bool = False,
    catalog: Any = None,
    storage_options: Mapping[str, Any] | None = None,
) -> Erasure:
    """Deletes the rows that match `filter` in one commit. Needs pyarrow but no broker, and may run beside an exporter.

    >>> _ = headwater.export("orders", broker, "orders")
    >>> headwater.lake.erase("orders", "__offset = 0").rows
    1

    It also deletes a row whose raw bytes have the values of the filter. The filter is not stored, so `overwrite`, a
    rollback of the table, and records that are not yet exported can bring such rows back.

    Args:
        table, catalog, storage_options: as `to`, `catalog` and `storage_options` of `Exporter`.
        filter: conditions on fields as in `scan`, such as "email = ann@example.com". A hashed field takes its
            original value.
        dry_run: only count the rows.
        purge: also delete all earlier versions of an Iceberg or Delta table with their files, and the files that killed
            exports have left. Running queries can fail.

    Raises:
        MisuseError: the table does not exist, or lacks a column of the filter, or has raw bytes that may match.
            In the last case, the rows that clearly match are deleted first.
        StorageError: other writers have replaced the same files 20 times, or a purge cannot list the table's files.
    """
    require("pyarrow", "lake")
    if not isinstance(filter, str):
        raise MisuseError("`filter` expects conditions such as `id = 7`", arguments={"filter": None})

    def erase_all() -> Erasure:
        with interruptible(), storage_errors():
            opened, _ = open_existing(table, catalog, storage_options)
            eraser = _Eraser(opened, filter)
            if dry_run:
                found = until_no_conflict(opened, eraser.find).rows
                eraser.check_none_is_unclear(f"the rows that match would be erased ({sum(found.values()):,})")
            else:
                prune(opened)
                found = eraser.erase_and_purge() if purge else eraser.erase()
                eraser.check_none_is_unclear(f"the rows that match are erased ({sum(found.values()):,})")
                eraser.check_address_is_gone()
            has_history = opened.lists_files and (dry_run or not purge)
            return Erasure(sum(found.values()), len(found), has_history)

    return watched("erase", erase_all, log)


class _Found(NamedTuple):
    """What an erasure must change in one version of the table."""

    # The number of matching rows in each file that has any.
    rows: dict[DataFile, int]
    # The fields to drop: those named after an email address in which no remaining row has a value.
    fields: set[tuple[str, ...]]
    # The files to write again. Dropping a field needs all of them.
    files: list[DataFile]


class _Searched(NamedTuple):
    """What one file has."""

    rows: int
    # The fields named after an email address in which its remaining rows have values.
    used_fields: set[str]
    # The first bytes of each raw record that may match.
    unclear: list[bytes]


class _Eraser:
    def __init__(self, table: Table, filter: str) -> None:
        self._table = table
        self._filter = filter
        # Files never change, so each is only searched once.
        self._searched: dict[DataFile, _Searched] = {}
        # The unclear records of the last search.
        self._unclear: list[bytes] = []

    @property
    def _state(self) -> State:
        if self._table.state is None:
            raise MisuseError(f"the table `{self._table.name}` was deleted")
        return self._table.state

    def _compile_filter(self) -> Matcher:
        from headwater.lake._erase.compiler import Compiler

        return Compiler(self._filter, self._state).matcher()

    def find(self) -> _Found:
        """Searches the loaded version."""
        matcher = self._compile_filter()
        addresses = address_fields(self._state.fields)
        files = self._table.files()
        for file in files:
            if file not in self._searched:
                self._searched[file] = self._search(file, matcher, {names[0] for names in addresses.values()})
        self._unclear = [raw for file in files for raw in self._searched[file].unclear]
        rows = {file: self._searched[file].rows for file in files if self._searched[file].rows}
        used = {path for file in files for path in self._searched[file].used_fields}
        fields = {names for path, names in addresses.items() if path not in used}
        return _Found(rows, fields, files if fields else list(rows))

    def _search(self, file: DataFile, matcher: Matcher, columns_with_addresses: set[str]) -> _Searched:
        from headwater.lake._rules.fields import fields_with_values

        count = 0
        used: set[str] = set()
        unclear: list[bytes] = []
        with Readers(self._table) as readers:
            for rows in readers.fields(file, self._state, {*matcher.columns, *columns_with_addresses}):
                others, raws = matcher.without_matches(rows)
                unclear += raws
                count += len(rows) - len(others)
                if columns_with_addresses:
                    used |= fields_with_values(others)
        return _Searched(count, used, unclear)

    def check_none_is_unclear(self, outcome: str) -> None:
        """Raises a `MisuseError` if a raw record may match.

        This comes after the commit, because a condition that excludes such a record can also exclude clear matches.
        """
        if self._unclear:
            shown = ", ".join(map(repr, self._unclear[:_SHOWN_RECORDS]))
            raise MisuseError(
                f"{outcome}, but raw records remain ({len(self._unclear):,}) that have a value of the filter, "
                f"though not as a field: {shown}",
                hint='to erase such records, name their text: `$ ~ "TEXT"`; to keep them, do nothing more',
            )

    def check_address_is_gone(self) -> None:
        """Raises a `MisuseError` if the metadata of the table still has the email address of the filter."""
        (_, operator, address, _), *others = FieldFilter(self._filter).conditions
        if others or operator not in ("=", "==") or not ADDRESS.fullmatch(address):
            return
        for names in address_fields(self._state.fields).values():
            if mentions(names[-1], address):
                path = ".".join(map(json.dumps, names))
                hint = f"erase these rows too, with `{path} != null`, or drop `{names[0]}` in an export"
                raise MisuseError(f"the rows are erased, but other rows have the field `{path}`", hint=hint)
        if mentions(json.dumps(self._state.to_json()["reading"]), address):
            problem = "the rows are erased, but the options of the table, such as its filter, have this address"
            raise MisuseError(problem, hint="export to a new table without it")

    def erase(self) -> dict[DataFile, int]:
        """Deletes the matching rows, and returns their number in each file."""
        found = change_newest(self._table, self._attempt)
        remaining = until_no_conflict(self._table, self._table.files)
        emptied_folders = {file.folder for file in found} - {file.folder for file in remaining}
        if emptied_folders and self._state.partitioning.levels:
            change_newest(self._table, self._add_clean_version)
        return found

    def erase_and_purge(self) -> dict[DataFile, int]:
        """Also deletes the earlier versions, and the files that none lists."""
        table = self._table
        found = change_newest(table, self._attempt)
        # List the files before an empty commit. Those that no version lists afterwards are either left from a crash, or
        # belong to another writer's commit, which ours has made fail. So they are safe to delete.
        try:
            stored = table.own_files()
        except StorageError as error:
            self._delete_history()
            done = "the rows are erased and the earlier versions deleted"
            raise error.reworded(f"{done}, but files of killed exports can still have them: {error.message}") from None
        self._delete_history()
        until_no_conflict(table, lambda: table.delete_unlisted(stored))
        return found

    def _delete_history(self) -> None:
        change_newest(self._table, self._add_clean_version)
        change_newest(self._table, self._table.delete_history)

    def _add_clean_version(self) -> None:
        """Adds a version without the folder names and statistics of removed files, which the last one still has."""
        self._table.check_no_gap()
        commit_nothing(self._table)

    def _attempt(self) -> dict[DataFile, int]:
        """Makes one attempt of `erase` on the loaded version. May raise `ConflictError`."""
        table = self._table
        found = self.find()
        if not found.files:
            return found.rows
        table.check_no_gap()
        with committing(table, without_fields(self._state, found.fields), Encoding(1)) as commit:
            found = self._rewrite_until_current(commit, found)
            after = without_fields(self._state, found.fields)
            commit.rebase(after.with_deleted_rows_in(file.folder for file in found.rows))
        return found.rows

    def _rewrite_until_current(self, commit: Commit, first: _Found) -> _Found:
        """Rewrites the found files, and then those that an export has appended meanwhile. Returns the last search.

        Raises `ConflictError` if another writer has done more than to append.
        """
        columns = self._state.columns
        found = first
        rewritten: set[DataFile] = set()
        while pending := [file for file in found.files if file not in rewritten]:
            commit.remove(pending)
            commit.append(self._remaining(commit, pending))
            rewritten.update(pending)
            self._table.refresh()
            self._table.recover()
            self._table.check_no_gap()
            found = self.find()
            has_same_columns = self._state.columns == columns and found.fields == first.fields
            if not (has_same_columns and rewritten.issubset(found.files)):
                raise ConflictError
        return found

    def _remaining(self, commit: Commit, files: list[DataFile]) -> Iterator[TableRows]:
        matcher = self._compile_filter()
        for file in files:
            for rows in commit.readers.fields(file, self._state):
                others, _ = matcher.without_matches(rows)
                yield others
