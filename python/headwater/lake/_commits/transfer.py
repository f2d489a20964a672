"""The export of one topic to one table. The worker of an exporter or a pipeline begins its rounds, and retries them.

    a round:   load the table ─► commit ─► load the table ─► … ─► maintain the table

The goal of a round is the ends that the topic had at its first load, so it ends even if records keep arriving. The
table is loaded again after every attempt, so a failed one needs no undoing, and other writers' commits are respected.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import date

from headwater._clients.types import Offsets
from headwater._headwater import pinned
from headwater._process import user_warnings
from headwater._runtime.checkpoints import warn_of_loss
from headwater._runtime.waits import interruptible, sleep
from headwater.lake._commits import checks
from headwater.lake._commits.failures import clear_failure, recording_failures
from headwater.lake._commits.maintenance import Maintenance
from headwater.lake._commits.positions import CommitBounds, RunBounds, commit_ends, end_offsets, resolve_bounds
from headwater.lake._commits.retention import prune
from headwater.lake._commits.retype import retype
from headwater.lake._commits.row_filter import SendDeadLetters
from headwater.lake._commits.writer import Writer
from headwater.lake._errors import ConflictError, MissingFileError, TooManyChangesError
from headwater.lake._formats.detection import open_table
from headwater.lake._messages import log
from headwater.lake._options import Settings
from headwater.lake._progress import Progress, total_lag
from headwater.lake._records.bad_records import Destination
from headwater.lake._records.feed import Feed, Resumed
from headwater.lake._records.plans import Plans, ends_of, start_offsets_of
from headwater.lake._rules.options import rules_of_topic
from headwater.lake._state.reading import Reading, Rows
from headwater.lake._state.run_options import with_changes
from headwater.lake._state.state import State
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.table import CONFLICTS_MAX, Table

COMMIT_RECORDS = 2_000_000
_OVERWRITE_HINT = "to delete the old rows instead, export this topic with `overwrite=True`"


class Transfer:
    """One run of an export, for one topic. Each `catch_up` is a round. One thread at a time calls it.

    Args:
        send_dead_letters: gets the bad records before the commit that skips them.
        on_commit: is called after each commit of records.
        warn_of_loss: reports a loss that the user accepts.
    """

    def __init__(
        self,
        topic: str,
        settings: Settings,
        send_dead_letters: SendDeadLetters | None,
        on_commit: Callable[[], object],
        warn_of_loss: Callable[[str], object] = warn_of_loss,
    ) -> None:
        self.topic = topic
        self.settings = settings
        # The options that still apply, also to the exporter's next run. A table is only overwritten or retyped once.
        self.options = settings.write
        # The group with which the table holds the retention of its topic, once `claim` has chosen one.
        self.retention_group: str | None = None
        bad_records = Destination.DEAD_LETTERS if send_dead_letters else Destination.TABLE
        self._feed = Feed(_plans_for(topic, settings), bad_records, warn_of_loss)
        self._writer = Writer(settings, send_dead_letters, on_commit)
        self._maintenance = Maintenance(settings)
        self._table: Table | None = None
        # The user's limit for a commit, or a lower one after a commit has needed too much memory.
        self._commit_records = settings.write.commit_records
        # None until the first round has resolved them.
        self._bounds: RunBounds | None = None
        # The state after the last round that has reached its goal.
        self._caught_up: State | None = None

    @property
    def progress(self) -> Progress:
        return self._writer.progress

    @property
    def records_max(self) -> int:
        """The most records in one commit."""
        return int(self._commit_records or COMMIT_RECORDS)

    @property
    def stored_offsets(self) -> Offsets:
        """The offsets below which the table needs no record. Empty if they are unknown."""
        # During an overwrite, the progress is that of a table which a crash would discard.
        return Offsets() if self.options.overwrite else self.progress.end_offsets

    def open(self) -> Table:
        """Returns the table, which may not exist yet."""
        read = self.settings.read
        if self._table is None:
            with interruptible(), storage_errors():
                self._table = open_table(self.settings.to, self.options.format, read.catalog, read.storage_options)
        return self._table

    def close(self) -> None:
        """Frees the memory and the connections of the table. The next `catch_up` opens it again."""
        self._table = None

    def is_idle(self) -> bool:
        """Returns whether `catch_up` would have nothing to do. Only asks the cluster."""
        state = self._caught_up
        if state is None or self.settings.retention_seconds is not None:
            return False
        with interruptible():
            plan = self._feed.plans.plan(state.reading, state.position.checkpoint)
            return start_offsets_of(plan) == state.offsets == ends_of(plan) and not plan.losses

    def unread_offsets(self) -> Offsets:
        """Returns where the export would continue, also if it cannot load its table."""
        plans = self._feed.plans
        state = self._table.state if self._table else None
        if not state or state.topic != self.topic:
            return start_offsets_of(plans.plan(Reading(rows=Rows(plans.given.rows.partitions)), plans.options.start))
        reading = Reading(rows=Rows(state.reading.rows.partitions))
        return start_offsets_of(plans.plan(reading, state.position.checkpoint))

    def claim(self, default_group: str, *, is_following: bool) -> None:
        """Chooses the `retention_group`: the user's, or else the table's own, or else the default."""
        # Load the newest version.
        self.close()
        table = self.open()
        stored = table.state
        with self._recording_failures(table, is_following):
            if stored and not (self.options.overwrite and table.can_overwrite):
                checks.check_can_hold(stored, self.topic)
        old = stored.group if stored and stored.topic == self.topic else None
        self.retention_group = self.options.group or old or default_group
        if old not in (None, self.retention_group):
            log.warning("the table no longer commits to the group `%s`, so remove that from `retention.groups`", old)

    def catch_up(self, *, is_following: bool) -> None:
        """Commits the records that exist now, and then maintains the table."""
        table = self.open()
        with self._recording_failures(table, is_following), interruptible(), storage_errors():
            if self.options.overwrite and table.state:
                state = self._overwrite(table, is_following)
            else:
                self.options = replace(self.options, overwrite=False)
                state = self._commit_until_goal(table, is_following)
                if self._caught_up is None:
                    _report_unstored(table.state, state, self.progress.end_offsets)
            self._caught_up = state
            self._maintenance.end_round(table, state, is_following=is_following)
        clear_failure(table, self._feed.plans, state)

    def _recording_failures(self, table: Table, is_following: bool) -> AbstractContextManager[None]:
        return recording_failures(table, self.topic, is_unattended=is_following or self.settings.is_one_of_many)

    def _overwrite(self, table: Table, is_following: bool) -> State:
        checks.check_keeps_rules(table, self._feed.plans.given)
        if self.settings.read.start is None:
            checks.check_has_records(self._feed, table)
        with table.overwriting() as new:
            state = self._commit_until_goal(new, is_following)
        self.options = replace(self.options, overwrite=False)
        table.refresh()
        return state

    def _commit_until_goal(self, table: Table, is_following: bool) -> State:
        """Returns the last state of the table."""
        self._bounds = bounds = self._bounds or self._begin_run(table, is_following)
        if bounds.initial.is_current_state:
            checks.check_current_state(table, bounds.initial, self.settings)
        state, goal = self._load(table, bounds, checks_compaction=True)
        self._maintenance.begin_round(table, state, self._feed.plans)
        # The attempts that have failed since the table last advanced.
        conflicts = 0
        while self.options.retype or total_lag(state.offsets, goal) or _needs_commit(table, state):
            # This ends the round if the export was stopped.
            sleep(0)
            accepted_gap = table.gap
            try:
                self._commit(table, state, goal, is_following)
            except TooManyChangesError as error:
                # The next records may be larger, so leave a margin.
                self._commit_records = max(min(error.records, self.records_max) * 3 // 4, 1)
            except (ConflictError, MissingFileError) as error:
                if isinstance(error, MissingFileError):
                    prune(table, self._maintenance.first_day, accepted_gap=accepted_gap)
                else:
                    log.warning("another writer has changed `%s`; continuing from its offsets", table.name)
                conflicts += 1
                if conflicts >= CONFLICTS_MAX:
                    raise
            offsets = state.offsets
            state, ends = self._load(table, bounds, checks_compaction=False)
            # The topic may have been truncated since. A new partition waits for the next round.
            goal = {partition: min(end, goal.get(partition, 0)) for partition, end in ends.items()}
            if state.offsets != offsets:
                conflicts = 0
        return state

    def _begin_run(self, table: Table, is_following: bool) -> RunBounds:
        if table.can_overwrite and not is_following:
            self._feed = replace(self._feed, restart_hint=_OVERWRITE_HINT)
        bounds = resolve_bounds(self._feed, table.state, self.settings.partitioning)
        # An export that follows gets the records of open transactions later.
        for shortfall in () if is_following else bounds.shortfalls:
            user_warnings.warn(shortfall)
        return bounds

    def _load(self, table: Table, bounds: RunBounds, *, checks_compaction: bool) -> Resumed:
        """Loads the newest version of the table, finds the ends of its topic, and shows both in the progress."""
        table.refresh()
        table.recover()
        state = table.state or bounds.initial
        checks.check_same_rows(state, bounds.initial, self.settings.partitioning)
        state, ends = self._feed.resume(state, table.gap, bounds.wanted, checks_compaction=checks_compaction)
        self._writer.note_position(end_offsets(self._feed.plans, state), total_lag(state.offsets, ends))
        if table.state is None or state.is_provisional:
            # Without records, the table has no types to change.
            self.options = replace(self.options, retype=False)
        return Resumed(replace(state, group=self.retention_group or state.group), ends)

    def _commit(self, table: Table, state: State, goal: dict[int, int], is_following: bool) -> None:
        """Commits the new types if the run asks for them, and otherwise the next records."""
        if self.options.retype:
            retype(table, self._feed.plans, state, goal, self.settings.encoding)
            self.options = replace(self.options, retype=False)
            return
        # A single commit makes a first local export complete or absent, and infers its types from all records.
        takes_all = table.state is None and table.scratch and not (is_following or self._commit_records)
        ends = commit_ends(self._feed.plans, state, goal, sys.maxsize if takes_all else self.records_max)
        is_last = not (is_following or total_lag(ends, goal))
        self._writer.commit(
            self._feed, table, CommitBounds(state, ends, self._maintenance.first_day or date.min, is_last)
        )


def _needs_commit(table: Table, state: State) -> bool:
    """Returns whether a table needs a commit even if it gets no records."""
    if stored := table.state:
        has_changed = (stored.position, stored.group) != (state.position, state.group)
        return bool(table.gap) or has_changed or stored.reading.rules != state.reading.rules
    # If the options name inferred fields, the table can only be created when a record has them.
    partitions_by_field = any(source != state.record.timestamp for source in state.partitioning.sources)
    names_fields = state.reading.columns.chosen is not None or partitions_by_field
    return not (state.reading.rules or (names_fields and state.reading.infers_fields))


def _plans_for(topic: str, settings: Settings) -> Plans:
    rules, filter = rules_of_topic(settings.rules, topic)
    return Plans(
        topic,
        # All plans of a run share their connections, or read the same snapshot of a backup.
        pinned(settings.cluster, settings.read.storage_options),
        replace(settings.read, filter=filter),
        settings.schemas,
        keeps_mixed=settings.is_one_of_many,
        rules=rules,
        has_originals=settings.write.original_values,
    )


def _report_unstored(stored: State | None, state: State, ends: Offsets) -> None:
    """Warns if the table lacks a part of `state`, because the first round had no records to commit.

    A run that follows its topic cannot leave this until it stops, because it may be killed.
    """
    if not stored:
        log.warning(
            "the table does not exist yet, because its columns need a record or a value schema; "
            "to continue from here, start the next export at %s",
            ends.text,
        )
    elif with_changes(stored.reading, state.reading) != stored.reading:
        log.warning("the table stores changed options with its next records; until then, repeat them in each export")
