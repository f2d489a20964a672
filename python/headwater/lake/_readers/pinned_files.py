"""Reads the rows of files that a scan has listed earlier, also if an export has merged them since.

A Parquet directory deletes merged files at once, but its rows keep their positions in their folder. So if a file is
gone, the scan continues at the same positions in the newest files:

    when the scan began   |  a  |  b  |  c  |
    now                   |  a  |     merged      |  d  |
    still to read               |===========|
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa

from headwater.lake._commits.feed import overlap
from headwater.lake._errors import FileChangedError
from headwater.lake._state.partitioning import Folder
from headwater.lake._tables.table import DataFile, Table


class _Part(NamedTuple):
    """Some rows of a file, by their positions in its folder."""

    file: DataFile
    positions: range


def read_pinned(
    table: Table,
    files: Sequence[DataFile],
    order_id: str | None,
    read: Callable[[Table, DataFile, range], Iterator[pa.RecordBatch]],
    open_newest: Callable[[], Table],
) -> Iterator[pa.RecordBatch]:
    """Yields the rows of `files`, which are in the order of their positions, and from a version with `order_id`.

    Raises:
        FileChangedError: a file is gone for another reason than a merge.
    """
    parts = deque(_Part(file, file.positions) for file in files)
    while parts:
        file, unread = parts.popleft()
        try:
            for rows in read(table, file, unread):
                unread = unread[len(rows) :]
                yield rows
        except FileNotFoundError:
            table = open_newest()
            # A file that is still listed has either been deleted by the user, or has just got its final name.
            is_deleted = file in table.files() and table.missing([file])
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
