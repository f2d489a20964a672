"""Merges the small files of a table."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from datetime import date
from typing import Any

from headwater._runtime.waits import interruptible, watched
from headwater.lake._files import FILE_BYTES_MAX, SMALL_BYTES_MAX, Encoding, committing
from headwater.lake._formats import Location, open_existing
from headwater.lake._retention import prune
from headwater.lake._table import CONFLICTS_MAX, ConflictError, DataFile, MissingFileError, Table, log

# While following, only this many files with row counts of the same magnitude are merged. Merging each new file into
# the large one would rewrite the same rows at every commit.
SIMILAR_FILES_MIN = 10
# Limits the scratch space of one commit, and the work that a conflict wastes.
COMMIT_BYTES_MAX = 2 * FILE_BYTES_MAX


def merge(table: Location, *, catalog: Any = None, zstd_level: int = 1) -> int:
    """Merges the files under 64 MiB of each day into files of up to 256 MiB, and returns how many it has replaced.

    Needs no broker, and may run beside an exporter. Iceberg and Delta keep the old files for earlier versions.

    Args:
        table, catalog, zstd_level: as `to`, `catalog` and `zstd_level` of `Exporter`.

    Raises:
        MisuseError: the table does not exist.
        StorageError: other writers committed first 20 times; let the exporter merge, with `merge=True`.
    """

    def merge_all() -> int:
        with interruptible():
            opened, _ = open_existing(table, catalog)
            prune(opened)
            return merge_files(opened, Encoding(zstd_level), only_similar=False)

    return watched("merge", merge_all, log)


def merge_files(table: Table, encoding: Encoding, *, only_similar: bool) -> int:
    replaced = conflicts = 0
    while conflicts < CONFLICTS_MAX:
        table.refresh()
        table.recover()
        groups = list(_groups(table.files(), only_similar))
        if table.state is None or not groups:
            return replaced
        table.check_no_gap()
        try:
            with committing(table, table.state, encoding) as commit:
                while groups and sum(file.size for file in commit.files) < COMMIT_BYTES_MAX:
                    commit.rewrite(groups.pop())
            replaced += sum(len(file.replaces) for file in commit.files)
        except MissingFileError:
            if (conflicts := conflicts + 1) >= CONFLICTS_MAX:
                raise
            prune(table)
        except ConflictError:
            conflicts += 1
    raise ConflictError


def _groups(files: list[DataFile], only_similar: bool) -> Iterator[list[DataFile]]:
    """Yields the groups of files that each become one file."""
    candidates: dict[tuple[date | None, int], list[DataFile]] = defaultdict(list)
    for file in sorted(files, key=lambda file: file.path):
        if file.size < SMALL_BYTES_MAX:
            candidates[file.day, len(str(file.rows)) if only_similar else 0].append(file)
    for similar in candidates.values():
        if len(similar) >= (SIMILAR_FILES_MIN if only_similar else 2):
            size = 0
            yield [file for file in similar if (size := size + file.size) <= FILE_BYTES_MAX]
