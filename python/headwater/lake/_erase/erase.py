"""Deletes the rows of a table that match a condition.

The files with such rows are written again without them, and the offsets stay. That can take longer than the time
between two commits of an export, so the new files are committed on top of whatever it has appended meanwhile.

JSON keys become field names, so the table's schema can contain an email address. Such a field is dropped in the same
commit if only the deleted rows had a value in it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from headwater._process.extras import require
from headwater._runtime.waits import interruptible, watched
from headwater.errors import MisuseError, StorageError
from headwater.lake._commits.retention import prune
from headwater.lake._errors import ConflictError
from headwater.lake._formats.detection import Location, open_existing
from headwater.lake._messages import log
from headwater.lake._rules.names import ADDRESS, address_fields
from headwater.lake._rules.schema import without_fields
from headwater.lake._state.state import State
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.commit import commit_nothing, committing
from headwater.lake._tables.file_writer import Encoding
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.stored_rows import Readers
from headwater.lake._tables.table import Table, change_newest, until_no_conflict

if TYPE_CHECKING:
    from headwater.lake._erase.matching import Matcher

_SHOWN_RECORDS = 5
_UNCLEAR_HINT = (
    'name a part of each: to erase it, use the filter `$ ~ "TEXT"` for a raw record, or else `FIELD ~ "TEXT"` or the '
    'whole path; to keep it, add `and $ != "TEXT"`'
)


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

    It also deletes a row whose raw bytes match the filter as in a scan. The filter is not stored, so `overwrite`, a
    rollback of the table, and records that are not yet exported can bring such rows back.

    Args:
        table, catalog, storage_options: as `to`, `catalog` and `storage_options` of `Exporter`.
        filter: conditions on fields as in `scan`, such as "email = ann@example.com". A hashed field takes its
            original value.
        dry_run: only count the rows.
        purge: also delete all earlier versions of an Iceberg or Delta table with their files, and the files that killed
            exports have left. Running queries can fail.

    Raises:
        MisuseError: the table does not exist, or lacks a column of the filter, or has records that may match.
            In the last case, the rows that clearly match are deleted first. `and $ != "TEXT"` accepts the others.
        StorageError: other writers have replaced the same files 20 times, or a purge cannot list the table's files.
    """
    require("pyarrow", "lake")
    if not isinstance(filter, str):
        raise MisuseError("`filter` expects conditions such as `id = 7`", arguments={"filter": None})

    def erase_all() -> Erasure:
        with interruptible(), storage_errors():
            opened, _ = open_existing(table, catalog, storage_options)
            eraser = _Eraser(opened, filter)
            found = until_no_conflict(opened, eraser.find) if dry_run else eraser.erase(purge=purge)
            rows = sum(found.rows.values())
            if found.unclear:
                raise MisuseError(
                    f"the rows that match {'would be' if dry_run else 'are'} erased ({rows:,}), but records remain "
                    f"({len(found.unclear):,}) that may match the filter: "
                    + ", ".join(map(repr, found.unclear[:_SHOWN_RECORDS])),
                    hint=_UNCLEAR_HINT,
                )
            if opened.state and not dry_run and ADDRESS.fullmatch(address := found.matcher.only_value):
                _check_address_is_gone(opened.state, address)
            return Erasure(rows, len(found.rows), has_history=opened.lists_files and (dry_run or not purge))

    return watched("erase", erase_all, log)


class _Found(NamedTuple):
    """What an erasure must change in one version of the table."""

    matcher: Matcher
    # The number of matching rows in each file that has any.
    rows: dict[DataFile, int]
    # The fields to drop: those named after an email address in which no remaining row has a value.
    fields: set[tuple[str, ...]]
    # The files to write again. Dropping a field needs all of them.
    files: list[DataFile]
    # The first bytes of each record that may match.
    unclear: list[bytes]


class _InFile(NamedTuple):
    rows: int
    # The fields named after an email address in which its remaining rows have values.
    used_fields: set[str]
    unclear: list[bytes]


class _Eraser:
    def __init__(self, table: Table, filter: str) -> None:
        self._table = table
        self._filter = filter
        # Files never change, so each is only searched once.
        self._searched: dict[DataFile, _InFile] = {}

    @property
    def _state(self) -> State:
        if self._table.state is None:
            raise MisuseError(f"the table `{self._table.name}` was deleted")
        return self._table.state

    def find(self) -> _Found:
        """Searches the loaded version."""
        from headwater.lake._erase.matching import Matcher

        matcher = Matcher(self._filter, self._state)
        addresses = address_fields(self._state.fields)
        files = self._table.files()
        for file in files:
            if file not in self._searched:
                self._searched[file] = self._search(file, matcher, {names[0] for names in addresses.values()})
        rows = {file: self._searched[file].rows for file in files if self._searched[file].rows}
        used = {path for file in files for path in self._searched[file].used_fields}
        fields = {names for path, names in addresses.items() if path not in used}
        unclear = [raw for file in files for raw in self._searched[file].unclear]
        return _Found(matcher, rows, fields, files if fields else list(rows), unclear)

    def _search(self, file: DataFile, matcher: Matcher, columns_with_addresses: set[str]) -> _InFile:
        from headwater.lake._rules.fields import fields_with_values

        count = 0
        used: set[str] = set()
        unclear: list[bytes] = []
        with Readers(self._table) as readers:
            for rows in readers.fields(file, self._state, matcher.columns | columns_with_addresses):
                others, raws = matcher.without_matches(rows)
                unclear += raws
                count += len(rows) - len(others)
                if columns_with_addresses:
                    used |= fields_with_values(others)
        return _InFile(count, used, unclear)

    def erase(self, *, purge: bool) -> _Found:
        table = self._table
        prune(table)
        found = change_newest(table, self._attempt)
        if purge:
            self._purge()
        elif self._state.partitioning.levels:
            remaining = until_no_conflict(table, table.files)
            if {file.folder for file in found.rows} - {file.folder for file in remaining}:
                change_newest(table, self._add_clean_version)
        return found

    def _attempt(self) -> _Found:
        """Rewrites the files with matches, and then those that an export has appended meanwhile.

        Raises `ConflictError` if another writer has done more than to append.
        """
        table = self._table
        found = self.find()
        if not found.files:
            return found
        table.check_no_gap()
        columns = self._state.columns
        fields = found.fields
        rewritten: set[DataFile] = set()
        with committing(table, without_fields(self._state, fields), Encoding(1)) as commit:
            while pending := [file for file in found.files if file not in rewritten]:
                commit.remove(pending)
                batches = (rows for file in pending for rows in commit.readers.fields(file, self._state))
                commit.append(others for others, _ in map(found.matcher.without_matches, batches))
                rewritten.update(pending)
                table.refresh()
                table.recover()
                table.check_no_gap()
                found = self.find()
                if self._state.columns != columns or found.fields != fields or not rewritten.issubset(found.files):
                    raise ConflictError
            commit.rebase(without_fields(self._state, fields).with_deleted_rows_in(file.folder for file in found.rows))
        return found

    def _purge(self) -> None:
        """Deletes the earlier versions, and the files that no version lists."""
        table = self._table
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

    def _delete_history(self) -> None:
        change_newest(self._table, self._add_clean_version)
        change_newest(self._table, self._table.delete_history)

    def _add_clean_version(self) -> None:
        """Adds a version without the folder names and statistics of removed files, which the last one still has."""
        self._table.check_no_gap()
        commit_nothing(self._table)


def _check_address_is_gone(state: State, address: str) -> None:
    """Raises a `MisuseError` if the table's metadata still has an erased email address."""
    from headwater.lake._erase.raw_search import mentions

    for names in address_fields(state.fields).values():
        if mentions(names[-1], address):
            path = ".".join(map(json.dumps, names))
            hint = f"erase these rows too, with `{path} != null`, or drop `{names[0]}` in an export"
            raise MisuseError(f"the rows are erased, but other rows have the field `{path}`", hint=hint)
    if mentions(json.dumps(state.to_json()["reading"]), address):
        problem = "the rows are erased, but the options of the table, such as its filter, have this address"
        raise MisuseError(problem, hint="export to a new table without it")
