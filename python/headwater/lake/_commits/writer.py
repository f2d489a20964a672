"""Writes the next records of a topic to its table in one commit, and counts them.

plan the records and their columns ─► check ─► find the files to rewrite ─► append or upsert ─► count ─► warn
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from headwater._clients.types import Offsets
from headwater._headwater import ExportPlan, Migration, TableRows
from headwater._runtime.checkpoints import describe_expired_keys
from headwater._runtime.dead_letters import BadRecord
from headwater.lake._commits import checks
from headwater.lake._commits.positions import CommitBounds, end_offsets
from headwater.lake._commits.row_filter import RowFilter, SendDeadLetters
from headwater.lake._messages import listed, log, warn
from headwater.lake._options import Settings
from headwater.lake._progress import Progress, total_lag
from headwater.lake._records.bad_records import check_fits, warn_about_misfits
from headwater.lake._records.column_warnings import warn_about_hidden_columns, warn_about_new_columns
from headwater.lake._records.feed import Feed
from headwater.lake._records.recognition import warn_if_decodable
from headwater.lake._rules.checks import check_columns
from headwater.lake._state.rules import covers, field_paths
from headwater.lake._state.state import State
from headwater.lake._tables.commit import Commit, committing
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.folders import check_levels
from headwater.lake._tables.table import Table


class Writer:
    """Writes the commits of one run. `Transfer` describes the arguments."""

    def __init__(
        self, settings: Settings, send_dead_letters: SendDeadLetters | None, on_commit: Callable[[], object]
    ) -> None:
        # Replaced at each change, so that other threads can read it at any time.
        self.progress = Progress()
        self._settings = settings
        self._send_dead_letters = send_dead_letters
        self._on_commit = on_commit
        # These two warnings appear once in a run.
        self._has_warned_of_decodable = False
        self._has_warned_of_dead_letters = False

    def note_position(self, ends: Offsets, lag: int) -> None:
        """Takes the position of a newly loaded table, and forgets the rows of an attempt that has failed."""
        self.progress = replace(self.progress, lag=lag, end_offsets=ends, uncommitted=0)

    def commit(self, feed: Feed, table: Table, bounds: CommitBounds) -> None:
        before = bounds.before
        records, after = feed.read_next(table, before, bounds.ends)
        self._check(table, records, before, after)
        outdated = _outdated_files(table, before, after)
        self._warn_before_commit(feed, table.state, before, after)
        changed = _changed_columns(before, after)
        if changed and table.state:
            log.info("new or wider columns: %s; files to rewrite: %d", ", ".join(changed), len(outdated))
        elif changed and after.schema.inference and (schema := records.value_schema) and schema.names:
            log.info("value schema: %s", schema)

        row_filter = RowFilter(feed.plans, records, after, self._send if self._send_dead_letters else None)
        rows = self._counted(row_filter.good_rows())
        if after.is_current_state:
            # Only the current state needs pyarrow.
            from headwater.lake._commits.current import read_changes

            upsert = read_changes(records, rows, after, bounds)
            with committing(table, upsert.state, self._settings.encoding) as commit:
                upsert.write(commit, table.files(), outdated)
            bad_rows = upsert.bad_rows
        else:
            with committing(table, after, self._settings.encoding, bounds.first_day) as commit:
                for file in outdated:
                    commit.rewrite([file])
                commit.append(rows)
                commit.note_dead_letters(row_filter.dead_letters)
            bad_rows = commit.bad_rows
        self._count(commit, bad_rows, total_lag(before.offsets, after.offsets), end_offsets(feed.plans, after))

        warn_about_misfits(after, records, bad_rows)
        if table.lists_files and outdated and (dropped := _dropped_fields(before, after)):
            log.warning("earlier versions of the table still have %s, until they expire", listed(dropped))
        if changed and not table.lists_files:
            warn_about_hidden_columns(table.name, after)
        if commit.expired_rows and (level := after.partitioning.time_level):
            problem = f"`retention` only keeps the days from {level.start_of_period(bounds.first_day)}"
            warn(f"{problem}; older records left out: {commit.expired_rows:,}", arguments={"retention": None})

    def _check(self, table: Table, records: ExportPlan, before: State, after: State) -> None:
        """Raises an error if the table cannot take the commit."""
        check_columns(table, after)
        if table.state and after.reading.rules.paths - table.state.reading.rules.paths:
            # Only rules need pyarrow.
            from headwater.lake._rules.rows import check_stored_rows

            check_stored_rows(table, before, after)
        if not self._send_dead_letters:
            check_fits(records, after)
        check_levels(after, is_new=table.state is None)
        if after.is_current_state:
            checks.check_key_fields(before, after)
        if table.state is None and self._settings.retention_seconds is not None:
            checks.check_has_periods(table, after)

    def _warn_before_commit(self, feed: Feed, stored: State | None, before: State, after: State) -> None:
        warn_about_new_columns(stored, before, after)
        if stored is None:
            if before.is_current_state and feed.plans.starts_at_earliest and any(before.offsets.values()):
                feed.warn_of_loss(describe_expired_keys(before.topic))
        elif not (stored.is_provisional or before.reading.formats.value_format or self._has_warned_of_decodable):
            self._has_warned_of_decodable = warn_if_decodable(feed.plans, before, after.offsets)
        # Bytes are never bad, unless a record needs a key.
        can_be_bad = after.reading.is_decoded or after.is_current_state
        if self._send_dead_letters and not (can_be_bad or self._has_warned_of_dead_letters):
            self._has_warned_of_dead_letters = True
            warn("`dead_letters` has no effect, because the table has bytes", arguments={"dead_letters": None})

    def _send(self, bad: list[BadRecord]) -> None:
        assert self._send_dead_letters is not None
        self._send_dead_letters(bad)
        self.progress = replace(self.progress, dead_letters=self.progress.dead_letters + len(bad))

    def _counted(self, batches: Iterator[TableRows]) -> Iterator[TableRows]:
        """Yields the batches, and counts their rows as uncommitted."""
        for rows in batches:
            self.progress = replace(self.progress, uncommitted=self.progress.uncommitted + len(rows))
            yield rows

    def _count(self, commit: Commit, bad_rows: int, offset_count: int, ends: Offsets) -> None:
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


def _changed_columns(before: State, after: State) -> list[str]:
    """Describes the fields that are new or have another type."""
    old = before.columns.types()
    return [f"{'.'.join(path)} {type}" for path, type in after.columns.types().items() if old.get(path) != type]


def _dropped_fields(before: State, after: State) -> list[str]:
    """Returns the rules that remove stored fields."""
    rules = sorted(after.reading.rules.dropped)
    return [rule for rule in rules if any(covers(rule, path) for path in field_paths(before.fields))]


def _outdated_files(table: Table, before: State, after: State) -> list[DataFile]:
    """Returns the files that a commit must write again: all or none."""
    has_other_types = table.schema.retyped(after) if table.lists_files else _changed_columns(before, after)
    has_new_values = Migration(before.schema.inference, after.schema.inference).affects(after.fields)
    has_dropped_fields = _dropped_fields(before, after) and not before.is_provisional
    return table.files() if has_other_types or has_new_values or has_dropped_fields else []
