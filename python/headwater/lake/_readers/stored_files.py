"""The files of one version of a table. Their rows can still be read after an export has merged them.

A Parquet directory deletes merged files at once, but its rows keep their positions in their folder. So if a file is
gone, the read continues at the same positions in the newest files:

    when the scan began   |  a  |  b  |  c  |
    now                   |  a  |     merged      |  d  |
    still to read               |===========|
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from posixpath import dirname
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import TableColumns
from headwater._sources.pushdown import overlap
from headwater.errors import DataLossError
from headwater.lake._errors import FileChangedError
from headwater.lake._readers.lakes import TableHandle
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.partitioning import Folder
from headwater.lake._state.state import State, select_columns
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.stored_rows import read
from headwater.lake._tables.table import Table, until_no_conflict


class StoredFiles(NamedTuple):
    """Files in the order of their positions, with the state and the `Table.order_id` stored in their version."""

    handle: TableHandle
    state: State
    order_id: str | None
    files: Sequence[DataFile]
    # The files that the version lists but someone has deleted. They are not among `files`.
    missing: Sequence[DataFile] = ()
    # An earlier format stores no first offsets, and has `Flaw.SKIPPED_RECORDS` even if the table has only begun late.
    estimated_first_offsets: dict[int, int] | None = None
    has_only_begun_late: bool = False

    @staticmethod
    def load(handle: TableHandle) -> StoredFiles:
        table = handle.table
        files = until_no_conflict(table, table.files)
        files.sort(key=lambda file: (dirname(file.path), file.first_row, file.path))
        assert table.state is not None
        return StoredFiles(handle, table.state, table.order_id, files)

    @property
    def table(self) -> Table:
        return self.handle.table

    @property
    def first_offsets(self) -> dict[int, int] | None:
        """Where the rows begin in the partitions in which that is not 0; None if it is unknown."""
        stored = self.state.coverage.first_offsets
        return self.estimated_first_offsets if stored is None else stored

    @property
    def has_deleted_rows(self) -> bool:
        return bool(self.missing) or Flaw.DELETED_ROWS in self.state.coverage.flaws

    def newest(self) -> StoredFiles:
        """Loads the table again."""
        return StoredFiles.load(self.handle.unloaded())

    def check_not_advanced(self) -> None:
        """Raises a `FileChangedError` if an export has advanced since these files were listed."""
        if self.newest().state.offsets != self.state.offsets:
            raise moved_error() from None

    @contextmanager
    def rechecking_losses(self) -> Iterator[None]:
        """Replaces a `DataLossError` with a `FileChangedError` if the table may have the records by now."""
        try:
            yield
        except DataLossError:
            self.check_not_advanced()
            raise

    def with_estimated_first_offsets(self, topic_starts: dict[int, int]) -> StoredFiles:
        """Takes the first offsets from the rows, if an earlier format has not stored them."""
        state = self.state
        if state.coverage.first_offsets is not None or Flaw.REPEATED_OFFSETS in state.coverage.flaws:
            return self
        starts_inside_table = {at: start for at, start in topic_starts.items() if start < state.offsets[at]}
        lowest = self.lowest_values(state.record.offset, starts_inside_table)
        if lowest is None:
            return self
        firsts = {at: min(offset, lowest.get(at, offset)) for at, offset in state.offsets.items()}
        begins_late = any(firsts[at] for at in topic_starts)
        topic_has_all_records = not any(topic_starts.values())
        return self._replace(
            estimated_first_offsets={at: first for at, first in firsts.items() if first},
            has_only_begun_late=begins_late and topic_has_all_records,
        )

    def without_missing(self, needed: Sequence[DataFile]) -> StoredFiles:
        """Moves the `needed` files that were deleted to `missing`. A file that was just merged is not missing."""
        absent = {file.path for file in self.table.storage.missing(needed)}
        if not absent:
            return self
        newest = self.newest()
        missing = set(newest.table.storage.missing([file for file in newest.files if file.path in absent]))
        return self._replace(files=[file for file in self.files if file not in missing], missing=[*missing])

    def read(self, fields: TableColumns, target: State) -> Iterator[pa.RecordBatch]:
        """Yields all rows, converted to some `fields` of the `target` state.

        Raises:
            FileChangedError: a file is gone for another reason than a merge.
        """
        table = self.table
        columns = target.schema.columns_of(fields)
        parts = deque(_Part(file, file.positions) for file in self.files)
        while parts:
            file, unread = parts.popleft()
            try:
                for rows in read(table, file, columns, self.state, target, positions=unread):
                    unread = unread[len(rows) :]
                    yield pa.record_batch(rows.renamed(fields))
            except FileNotFoundError:
                newest = self.newest()
                table = newest.table
                # A file that is still listed has either been deleted by the user, or has just got its final name.
                is_deleted = file in newest.files and table.storage.missing([file])
                has_same_positions = self.order_id is not None and table.order_id == self.order_id
                if is_deleted or not has_same_positions:
                    message = f"`{file.path}` was deleted or replaced after the scan began"
                    raise FileChangedError(message, hint="scan again") from None
                parts = deque(_in_files(newest.files, [_Part(file, unread), *parts]))

    def lowest_values(self, column: str, limits: dict[int, int]) -> dict[int, int] | None:
        """Returns the lowest offset or timestamp of each partition with rows; None if the rows cannot show it.

        The search ends once each partition of `limits` has a value at or below its limit, usually in the first file.
        """
        state = self.state
        partition = state.record.partition
        if self.has_deleted_rows or not {partition, column} <= {*state.columns.names}:
            return None
        lowest: dict[int, int] = {}
        batches = self.read(select_columns(state.fields, (partition, column)), state)
        with suppress(FileChangedError):
            for rows in batches if limits else ():
                lowest = lowered(lowest, rows[partition], rows[column])
                if all(at in lowest and lowest[at] <= limit for at, limit in limits.items()):
                    break
            return lowest
        return None


def moved_error() -> FileChangedError:
    return FileChangedError("records have moved from the topic to its table after the scan began", hint="scan again")


def lowered(lowest: dict[int, int], partitions: pa.Array, values: pa.Array) -> dict[int, int]:
    """Returns the lowest value of each partition, among `lowest` and these rows."""
    rows = pa.table({"at": partitions, "value": values.cast(pa.int64())}).drop_null()
    found = rows.group_by("at").aggregate([("value", "min")]).to_pydict()
    pairs = zip(found["at"], found["value_min"], strict=True)
    return lowest | {at: min(value, lowest.get(at, value)) for at, value in pairs}


class _Part(NamedTuple):
    """Some rows of a file, by their positions in its folder."""

    file: DataFile
    positions: range


def _in_files(files: Sequence[DataFile], parts: Iterable[_Part]) -> Iterator[_Part]:
    """Yields the same rows as parts of `files`. Joins adjacent parts, so that a merged file is read only once."""
    joined: dict[Folder, list[range]] = defaultdict(list)
    for file, positions in parts:
        ranges = joined[file.folder]
        is_adjacent = ranges and ranges[-1].stop == positions.start
        ranges.append(range(ranges.pop().start, positions.stop) if is_adjacent else positions)
    for file in files:
        for positions in joined[file.folder]:
            if shared := overlap(positions, file.positions):
                yield _Part(file, shared)
