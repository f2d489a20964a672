"""Writes the next records of a topic to its table in one commit."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import date

from headwater._headwater import ExportPlan, TableRows
from headwater._runtime.dead_letters import BadRecord
from headwater.lake._commits import checks
from headwater.lake._commits.commit_warnings import CommitWarnings, warn_about_expired_rows
from headwater.lake._commits.counter import ProgressCounter
from headwater.lake._commits.pending import PendingCommit
from headwater.lake._commits.planner import Write
from headwater.lake._commits.positions import end_offsets
from headwater.lake._commits.row_filter import RowFilter, SendDeadLetters
from headwater.lake._options import Settings
from headwater.lake._progress import total_lag
from headwater.lake._records.bad_record_reports import check_fits
from headwater.lake._records.feed import Feed
from headwater.lake._rules.checks import check_columns
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.state import State
from headwater.lake._tables.commit import Commit, committing
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.folders import check_levels
from headwater.lake._tables.table import Table


class Writer:
    """Writes the commits of one run. `send_dead_letters` gets the bad records before the commit that skips them."""

    def __init__(
        self,
        settings: Settings,
        send_dead_letters: SendDeadLetters | None,
        counter: ProgressCounter,
        warnings: CommitWarnings,
    ) -> None:
        self._settings = settings
        self._send_dead_letters = send_dead_letters
        self._counter = counter
        self._warnings = warnings

    def commit(self, feed: Feed, table: Table, before: State, step: Write, *, first_day: date, location: str) -> None:
        """Commits the records from the offsets of `before` up to those of `step`, except those before `first_day`."""
        records, after = feed.read_next(table, before, step.ends)
        pending = PendingCommit(table, records, before, after)
        self._check(pending)
        outdated = pending.outdated_files()
        self._warnings.before_commit(pending, len(outdated))

        if after.is_current_state:
            commit, bad_rows = self._upsert(pending, outdated, is_last=step.is_last)
        else:
            commit = self._append(pending, outdated, first_day)
            bad_rows = commit.bad_rows

        offset_count = total_lag(before.offsets, after.offsets)
        self._counter.add_commit(commit, bad_rows, offset_count, end_offsets(feed.plans, after))
        self._warnings.after_commit(pending, bad_rows, len(outdated), location)
        warn_about_expired_rows(pending, commit.expired_rows, first_day)

    def _check(self, pending: PendingCommit) -> None:
        """Raises an error if the table cannot take the commit."""
        table = pending.table
        after = pending.after
        check_columns(table, after)
        if table.state and after.reading.rules.paths - table.state.reading.rules.paths:
            # Only rules need pyarrow.
            from headwater.lake._rules.rows import check_stored_rows

            check_stored_rows(table, pending.before, after)
        if not self._send_dead_letters:
            check_fits(pending.records, after)
        check_levels(after, is_new=table.state is None)
        if after.is_current_state:
            checks.check_key_fields(pending.before, after)
        if table.state is None and self._settings.retention_seconds is not None:
            checks.check_has_periods(table, after)

    def _append(self, pending: PendingCommit, outdated: list[DataFile], first_day: date) -> Commit:
        """Commits a row for each record."""
        row_filter = self._row_filter(pending)
        batches = _batches(pending.records, with_records=bool(self._send_dead_letters or pending.after.reading.rules))
        with committing(pending.table, pending.after, self._settings.encoding, first_day) as commit:
            for file in outdated:
                commit.rewrite([file])
            commit.append(self._counter.counted(row_filter.good_rows(batches)))
            commit.note_dead_letters(row_filter.dead_letters)
        return commit

    def _upsert(self, pending: PendingCommit, outdated: list[DataFile], *, is_last: bool) -> tuple[Commit, int]:
        """Commits the last row of each key. Also returns the number of bad records."""
        # Only the current state needs pyarrow.
        from headwater.lake._commits.current import changes_of, read_upsert

        batches = changes_of(pending.records, pending.after, has_dead_letters=self._send_dead_letters is not None)
        rows = self._counter.counted(self._row_filter(pending).good_rows(batches))
        upsert = read_upsert(pending.records, rows, pending.after, is_last=is_last)
        # Tombstones do not show the format.
        state = replace(upsert.state, is_provisional=pending.before.is_provisional and not upsert.has_values)
        if upsert.bad_rows:
            state = state.with_flaw(Flaw.BAD_ROWS)
        with committing(pending.table, state, self._settings.encoding) as commit:
            upsert.write(commit, pending.table.files(), outdated)
        return commit, upsert.bad_rows

    def _row_filter(self, pending: PendingCommit) -> RowFilter:
        return RowFilter(pending.records, pending.after, self._send if self._send_dead_letters else None)

    def _send(self, bad: list[BadRecord]) -> None:
        assert self._send_dead_letters is not None
        self._send_dead_letters(bad)
        self._counter.add_dead_letters(len(bad))


def _batches(records: ExportPlan, *, with_records: bool) -> Iterator[TableRows]:
    """Begins to read at the first `next`, so that its errors and waits are reported like the later ones."""
    yield from records.batches(with_records=with_records)
