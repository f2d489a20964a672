"""Tells the user what a commit of records does that they may not expect."""

from __future__ import annotations

from datetime import date

from headwater._runtime.checkpoints import describe_expired_keys
from headwater.lake._commits.pending import PendingCommit
from headwater.lake._messages import listed, log, warn
from headwater.lake._records.bad_record_reports import warn_about_misfits
from headwater.lake._records.bad_records import Destination
from headwater.lake._records.column_warnings import warn_about_hidden_columns, warn_about_new_columns
from headwater.lake._records.feed import Feed
from headwater.lake._records.recognition import warn_if_decodable


class CommitWarnings:
    """Lives as long as one run of an export, because some warnings appear only once in it."""

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._has_reported_decodable = False
        self._has_reported_dead_letters = False

    def before_commit(self, pending: PendingCommit, outdated_count: int) -> None:
        stored = pending.table.state
        before = pending.before
        warn_about_new_columns(stored, before, pending.after)
        if stored is None:
            if before.is_current_state and self._feed.plans.starts_at_earliest and any(before.offsets.values()):
                self._feed.warn_of_loss(describe_expired_keys(before.topic))
        elif not (stored.is_provisional or before.reading.formats.value_format or self._has_reported_decodable):
            self._has_reported_decodable = warn_if_decodable(self._feed.plans, before, pending.after.offsets)
        self._warn_if_dead_letters_are_unused(pending)
        _log_new_columns(pending, outdated_count)

    def _warn_if_dead_letters_are_unused(self, pending: PendingCommit) -> None:
        # Bytes are never bad, unless a record needs a key.
        can_be_bad = pending.after.reading.is_decoded or pending.after.is_current_state
        if self._feed.bad_records is Destination.DEAD_LETTERS and not (can_be_bad or self._has_reported_dead_letters):
            self._has_reported_dead_letters = True
            warn("`dead_letters` has no effect, because the table has bytes", arguments={"dead_letters": None})

    def after_commit(self, pending: PendingCommit, bad_rows: int, outdated_count: int, location: str) -> None:
        """`location` is where readers will find the table."""
        warn_about_misfits(pending.after, pending.records, bad_rows)
        if pending.table.lists_files:
            if outdated_count and (dropped := pending.dropped_fields):
                log.warning("earlier versions of the table still have %s, until they expire", listed(dropped))
        elif pending.changed_columns:
            warn_about_hidden_columns(location, pending.after)


def warn_about_expired_rows(pending: PendingCommit, count: int, first_day: date) -> None:
    if count and (level := pending.after.partitioning.time_level):
        first_kept = level.start_of_period(first_day)
        warn(
            f"`retention` only keeps the days from {first_kept}; older records left out: {count:,}",
            arguments={"retention": None},
        )


def _log_new_columns(pending: PendingCommit, outdated_count: int) -> None:
    if not pending.changed_columns:
        return
    if pending.table.state:
        log.info("new or wider columns: %s; files to rewrite: %d", ", ".join(pending.changed_columns), outdated_count)
    elif pending.after.schema.inference and (schema := pending.records.value_schema) and schema.names:
        log.info("value schema: %s", schema)
