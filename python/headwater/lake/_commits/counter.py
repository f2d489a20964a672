"""Counts what one run of an export has read and committed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from headwater._clients.types import Offsets
from headwater._headwater import TableRows
from headwater.lake._progress import Progress
from headwater.lake._tables.commit import Commit


class ProgressCounter:
    """Replaces `progress` at each change, so that other threads can read it at any time."""

    def __init__(self, on_commit: Callable[[], object]) -> None:
        self.progress = Progress()
        self._on_commit = on_commit

    def note_position(self, ends: Offsets, lag: int) -> None:
        """Takes the position of a newly loaded table, and forgets the rows of an attempt that has failed."""
        self.progress = replace(self.progress, lag=lag, end_offsets=ends, uncommitted=0)

    def counted(self, batches: Iterator[TableRows]) -> Iterator[TableRows]:
        """Yields the batches, and counts their rows as uncommitted."""
        for rows in batches:
            self.progress = replace(self.progress, uncommitted=self.progress.uncommitted + len(rows))
            yield rows

    def add_dead_letters(self, count: int) -> None:
        self.progress = replace(self.progress, dead_letters=self.progress.dead_letters + count)

    def add_commit(self, commit: Commit, bad_rows: int, offset_count: int, ends: Offsets) -> None:
        """Counts the uncommitted rows as committed. The table has advanced by `offset_count`, up to `ends`."""
        added = [file for file in commit.files if not file.replaces]
        done = self.progress
        self.progress = replace(
            done,
            records=done.records + done.uncommitted - commit.expired_rows,
            bad_rows=done.bad_rows + bad_rows,
            commits=done.commits + 1,
            files=done.files + len(added),
            bytes_written=done.bytes_written + sum(file.size for file in added),
            lag=max((done.lag or 0) - offset_count, 0),
            end_offsets=ends,
            uncommitted=0,
        )
        self._on_commit()
