"""Merges the small files of a table.

In a Parquet directory, only adjacent files are merged, so that each row keeps its position. See `Table.order_id`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import accumulate, groupby
from typing import Any

from headwater._runtime.waits import interruptible, watched
from headwater.lake._commits.retention import prune
from headwater.lake._errors import ConflictError, MissingFileError
from headwater.lake._formats.detection import Location, open_existing
from headwater.lake._messages import log
from headwater.lake._options import check_zstd_level
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.commit import FILE_BYTES_MAX, SMALL_BYTES_MAX, committing
from headwater.lake._tables.file_writer import Encoding
from headwater.lake._tables.files import DataFile, Place, replaced_files
from headwater.lake._tables.table import Table, change_newest

# While following, a merge needs this many files, with `GROWTH_MIN` times the rows of the largest. Merging each new file
# into the large one would rewrite the same rows at every commit.
SIMILAR_FILES_MIN = 10
GROWTH_MIN = 2
# Limits the scratch space of one commit, and the work that a conflict wastes.
COMMIT_BYTES_MAX = 2 * FILE_BYTES_MAX
_REPEATED_IN_STREAMS = (
    "a stream that reads the files of `%s`, such as Spark's `readStream`, gets the rows of merged files again; "
    "stream from an Iceberg or Delta table instead"
)


def merge(
    table: Location, *, catalog: Any = None, storage_options: Mapping[str, Any] | None = None, zstd_level: int = 1
) -> int:
    """Merges consecutive files under 64 MiB into files of up to 256 MiB, and returns how many it has replaced.

    Needs no broker, and may run beside an exporter. Iceberg and Delta keep the old files until their versions expire.

    Args:
        table: as `to` of `Exporter`.
        catalog, storage_options, zstd_level: as in `Exporter`.

    Raises:
        MisuseError: the table does not exist.
        StorageError: other writers committed first 20 times; let the exporter merge, with `merge=True`.
    """
    check_zstd_level(zstd_level)

    def merge_all() -> int:
        with interruptible(), storage_errors():
            opened, _ = open_existing(table, catalog, storage_options)
            prune(opened)
            return merge_files(opened, Encoding(zstd_level), only_similar=False)

    return watched("merge", merge_all, log)


def merge_files(table: Table, encoding: Encoding, *, only_similar: bool, has_warned: bool = False) -> int:
    """Returns the number of replaced files. `has_warned` says that this run has merged before."""
    replaced = 0
    while merged := change_newest(table, partial(_merge_once, table, encoding, only_similar=only_similar)):
        # If every commit replaces files, a file stream already repeats rows without a merge.
        if not (table.lists_files or replaced or has_warned or (table.state and table.state.current)):
            log.warning(_REPEATED_IN_STREAMS, table.name)
        replaced += merged
    return replaced


def _merge_once(table: Table, encoding: Encoding, *, only_similar: bool) -> int:
    groups = list(_groups(table, only_similar))
    if table.state is None or not groups:
        return 0
    table.check_no_gap()
    try:
        with committing(table, table.state, encoding) as commit:
            while groups and sum(file.size for file in commit.files) < COMMIT_BYTES_MAX:
                commit.rewrite(groups.pop())
    except MissingFileError:
        prune(table)
        raise ConflictError from None
    return len(replaced_files(commit.files))


def _groups(table: Table, only_similar: bool) -> Iterator[list[DataFile]]:
    """Yields the groups of files that each become one file."""
    places: dict[Place, list[DataFile]] = defaultdict(list)
    files = table.entries()
    if table.lists_files:
        # These tables can merge any files. With the largest first, files of similar size become neighbors.
        files = sorted(files, key=lambda file: -file.rows)
    for file in files:
        places[file.place].append(file)
    files_min = SIMILAR_FILES_MIN if only_similar else 2
    for neighbors in places.values():
        for small in _small_neighbors(neighbors):
            if len(small) < files_min:
                continue
            group = [file for file in small if not table.why_not_replaceable(file)]
            if only_similar:
                group = _similar_tail(group)
            if len(group) < files_min:
                continue
            if table.lists_files:
                group.sort(key=lambda file: file.path)
            total_sizes = accumulate(file.size for file in group)
            yield [file for file, total in zip(group, total_sizes, strict=True) if total <= FILE_BYTES_MAX]


def _small_neighbors(files: list[DataFile]) -> list[list[DataFile]]:
    """Returns the small files, divided wherever a large one is between them."""
    runs = groupby(files, lambda file: file.size < SMALL_BYTES_MAX)
    return [list(run) for is_small, run in runs if is_small]


def _similar_tail(files: list[DataFile]) -> list[DataFile]:
    """Returns the longest tail of `files` that has at least `GROWTH_MIN` times the rows of its largest file."""
    rows = [file.rows for file in reversed(files)]
    sums = zip(accumulate(rows), accumulate(rows, max), strict=True)
    count = max((length for length, (total, largest) in enumerate(sums, 1) if total >= GROWTH_MIN * largest), default=0)
    return files[len(files) - count :]
