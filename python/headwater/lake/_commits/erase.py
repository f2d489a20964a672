"""Deletes the rows of a table that match a condition.

The files with such rows are written again without them, and the offsets stay. That can take longer than the time
between two commits of an export, so the new files are committed on top of whatever it has appended meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from headwater._headwater import TableRows
from headwater._process.extras import require
from headwater._runtime.waits import interruptible, watched
from headwater.errors import MisuseError
from headwater.lake._commits.retention import prune
from headwater.lake._errors import ConflictError
from headwater.lake._formats.detection import Location, open_existing
from headwater.lake._messages import log
from headwater.lake._state.state import Flaw, State
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.data_files import Commit, Encoding, committing
from headwater.lake._tables.stored_rows import Readers
from headwater.lake._tables.table import DataFile, Table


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
        purge: also delete all earlier versions of an Iceberg or Delta table, and their files. Running queries can fail.

    Raises:
        MisuseError: the table does not exist, or lacks a column of the filter.
        StorageError: other writers have replaced the same files 20 times.
    """
    require("pyarrow", "lake")
    if not isinstance(filter, str):
        raise MisuseError("`filter` expects conditions such as `id = 7`", arguments={"filter": None})

    def erase_all() -> Erasure:
        with interruptible(), storage_errors():
            opened, _ = open_existing(table, catalog, storage_options)
            eraser = _Eraser(opened, filter)
            if dry_run:
                found = opened.read_newest(eraser.find)
            else:
                prune(opened)
                found = _erase_and_purge(opened, eraser) if purge else eraser.erase()
            has_history = opened.lists_files and (dry_run or not purge)
            return Erasure(sum(found.values()), len(found), has_history)

    return watched("erase", erase_all, log)


def _erase_and_purge(table: Table, eraser: _Eraser) -> dict[DataFile, int]:
    # A file that no version lists is left from a crash, or belongs to a commit that must fail after ours.
    stored = table.stored_files()
    found = eraser.erase(always=True)
    table.change_newest(table.delete_history)
    if stored:
        store, paths = stored
        store.delete_all({*paths} - set(map(table.path_in_store, table.entries())))
    return found


class _Eraser:
    def __init__(self, table: Table, filter: str) -> None:
        self._table = table
        self._filter = filter
        # The matching rows of each file that was searched, so that another attempt only reads the new files.
        self._counts: dict[DataFile, int] = {}

    @property
    def _state(self) -> State:
        if self._table.state is None:
            raise MisuseError(f"the table `{self._table.name}` was deleted")
        return self._table.state

    def find(self) -> dict[DataFile, int]:
        """Returns the files of the loaded version that have matching rows, and how many."""
        from headwater.lake._commits.matching import Matcher

        state = self._state
        matcher = Matcher(self._filter, state)
        files = self._table.files()
        for file in files:
            if file not in self._counts:
                with Readers(self._table) as readers:
                    batches = readers.fields(file, state, matcher.columns)
                    self._counts[file] = sum(matcher.matches(rows).true_count for rows in batches)
        return {file: self._counts[file] for file in files if self._counts[file]}

    def erase(self, *, always: bool = False) -> dict[DataFile, int]:
        """Deletes the matching rows. With `always`, it commits even if there are none."""
        found = self._table.change_newest(lambda: self._commit(always=always))
        if self._has_emptied_folder(found):
            # A version names the files that it has removed, and the name of a folder is a value of its rows.
            found |= self._table.change_newest(lambda: self._commit(always=True))
        return found

    def _has_emptied_folder(self, found: Mapping[DataFile, int]) -> bool:
        folders = {file.folder for file in found} - {file.folder for file in self._table.files()}
        return bool(folders and self._state.partitioning.levels)

    def _commit(self, *, always: bool) -> dict[DataFile, int]:
        table = self._table
        found = self.find()
        if not (found or always):
            return found
        table.check_no_gap()
        first = self._state
        with committing(table, first, Encoding(1)) as commit:
            while True:
                new = [file for file in found if file not in commit.removed]
                commit.removed += new
                commit.append(self._remaining(commit, new))
                table.refresh()
                table.recover()
                table.check_no_gap()
                found = self.find()
                if self._state.schema.columns != first.schema.columns or not {*commit.removed} <= found.keys():
                    raise ConflictError
                if len(found) == len(commit.removed):
                    break
            commit.rebase(self._state.with_flaw(Flaw.DELETED_ROWS) if found else self._state)
        return found

    def _remaining(self, commit: Commit, files: list[DataFile]) -> Iterator[TableRows]:
        import pyarrow as pa
        import pyarrow.compute as pc

        from headwater.lake._commits.matching import Matcher

        matcher = Matcher(self._filter, self._state)
        for file in files:
            for rows in commit.readers.fields(file, self._state):
                yield TableRows(pa.record_batch(rows).filter(pc.invert(matcher.matches(rows))))
