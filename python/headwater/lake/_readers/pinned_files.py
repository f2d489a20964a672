"""Reads the rows of files that a scan has listed earlier, also if an export has merged them since.

A Parquet directory deletes merged files at once, but its rows keep their positions in their folder. So if a file is
gone, the scan continues at the same positions in the newest files:

    when the scan began   |  a  |  b  |  c  |
    now                   |  a  |     merged      |  d  |
    still to read               |===========|
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa

from headwater._headwater import TableColumns
from headwater.lake._errors import FileChangedError
from headwater.lake._readers.snapshot import TableAddress
from headwater.lake._records.feed import overlap
from headwater.lake._state.partitioning import Folder
from headwater.lake._state.state import Flaw, State, only
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.stored_rows import read


class _Part(NamedTuple):
    """Some rows of a file, by their positions in its folder."""

    file: DataFile
    positions: range


def read_pinned(
    address: TableAddress,
    files: Sequence[DataFile],
    order_id: str | None,
    fields: TableColumns,
    *,
    stored: State,
    whole: State,
) -> Iterator[pa.RecordBatch]:
    """Yields the rows of `files`, which are in the order of their positions, and from a version with `order_id`.

    `stored` is the state of the files, and `fields` are some of those of `whole`.

    Raises:
        FileChangedError: a file is gone for another reason than a merge.
    """
    table = address.table()
    columns = whole.schema.columns_of(fields)
    parts = deque(_Part(file, file.positions) for file in files)
    while parts:
        file, unread = parts.popleft()
        try:
            for rows in read(table, file, columns, stored, whole, positions=unread):
                unread = unread[len(rows) :]
                yield pa.record_batch(rows.renamed(fields))
        except FileNotFoundError:
            table = address.newest()
            # A file that is still listed has either been deleted by the user, or has just got its final name.
            is_deleted = file in table.files() and table.storage.missing([file])
            if is_deleted or order_id is None or table.order_id != order_id:
                message = f"`{file.path}` was deleted or replaced after the scan began"
                raise FileChangedError(message, hint="scan again") from None
            parts = deque(_in_files(table.files(), [_Part(file, unread), *parts]))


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


def lowest_values(
    address: TableAddress, state: State, files: Sequence[DataFile], column: str, low_enough: dict[int, int]
) -> dict[int, int] | None:
    """Returns the lowest offset or timestamp of each partition with rows; None if the rows cannot show it.

    The search ends early when the partitions of `low_enough` have reached these values, usually in the first file.
    """
    partition = state.record.partition
    if Flaw.DELETED_ROWS in state.flaws or not {partition, column} <= {*state.columns.names}:
        return None
    lowest: dict[int, int] = {}
    batches = read_pinned(
        address, files, address.table().order_id, only(state.fields, (partition, column)), stored=state, whole=state
    )
    while any(at not in lowest or lowest[at] > limit for at, limit in low_enough.items()):
        try:
            rows = next(batches, None)
        except FileChangedError:
            return None
        if rows is None:
            break
        values = pa.table({"at": rows[partition], "value": rows[column].cast(pa.int64())}).drop_null()
        for found in values.group_by("at").aggregate([("value", "min")]).to_pylist():
            lowest[found["at"]] = min(found["value_min"], lowest.get(found["at"], found["value_min"]))
    return lowest
