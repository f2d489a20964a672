"""Brings a table up to date: load its offsets, scan from there, write files, commit.

`planner.py` chooses each step, and this module carries it out. The caller is the worker of an exporter or of a
pipeline, which retries after errors and reports the waits.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from datetime import date
from functools import partial
from typing import NamedTuple

from headwater._clients.types import ClusterOrFiles, Offsets
from headwater._headwater import pinned
from headwater._process import user_warnings
from headwater._runtime.checkpoints import warn_of_loss
from headwater._runtime.waits import interruptible, sleep
from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._commits import checks
from headwater.lake._commits.failures import note_failure
from headwater.lake._commits.maintenance import Maintenance
from headwater.lake._commits.planner import Loaded, Planner, Retype, Write
from headwater.lake._commits.positions import RunBounds, end_offsets, ends_at_same_time, resolve_bounds
from headwater.lake._commits.retention import prune
from headwater.lake._commits.retype import retype
from headwater.lake._commits.row_filter import SendDeadLetters
from headwater.lake._commits.writer import Writer
from headwater.lake._errors import ConflictError, MissingFileError, TooManyChangesError
from headwater.lake._formats.detection import open_table
from headwater.lake._messages import log
from headwater.lake._options import Settings, WriteOptions
from headwater.lake._progress import Progress, total_lag
from headwater.lake._records.bad_records import Destination
from headwater.lake._records.feed import NEW_TABLE_HINT, Feed
from headwater.lake._records.plans import Plans, ends_of, start_offsets_of
from headwater.lake._rules.options import rules_of_topic
from headwater.lake._state.reading import Reading, Rows
from headwater.lake._state.run_options import with_changes
from headwater.lake._state.state import State
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.table import Table

COMMIT_RECORDS = 2_000_000
_OVERWRITE_HINT = "to delete the old rows instead, export this topic with `overwrite=True`"


class _TableVersion(NamedTuple):
    """One load of the table and its topic."""

    # The state from which the next commit continues.
    state: State
    # The `Table.gap`, which the user has accepted.
    accepted_gap: str | None
    loaded: Loaded


class Transfer:
    """One run of an export, for one topic. One thread at a time calls it.

    Each `catch_up` is a round. The first one resolves the bounds of the run. Every step loads the table again, so only
    the progress and what must happen once per run, such as `overwrite`, carry over to the next round.

    Args:
        send_dead_letters: gets the bad records before the commit that skips them.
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
        # The group with which the table holds the retention of its topic. None until `claim` has succeeded.
        self.retention_group: str | None = None
        self.settings = settings
        self._on_commit = on_commit
        self._warn_of_loss = warn_of_loss
        self._bad_records = Destination.DEAD_LETTERS if send_dead_letters else Destination.TABLE
        self._feed = self._new_feed(settings.cluster, NEW_TABLE_HINT)
        self._writer = Writer(settings, send_dead_letters)
        write = settings.write
        self._planner = Planner(
            records_max=int(write.commit_records or COMMIT_RECORDS),
            limits_first_commit=write.commit_records is not None,
            must_retype=write.retype,
        )
        self._must_overwrite = write.overwrite
        self._table: Table | None = None
        # None until the first round has resolved them.
        self._bounds: RunBounds | None = None
        self._maintenance = Maintenance(settings)
        # The state after the last round that has reached its goal.
        self._caught_up: State | None = None
        # Whether the table may store an error, which the next successful round removes.
        self._may_have_failure = True

    def _new_feed(self, cluster: ClusterOrFiles, restart_hint: str) -> Feed:
        settings = self.settings
        rules, filter = rules_of_topic(settings.rules, self.topic)
        plans = Plans(
            self.topic,
            cluster,
            replace(settings.read, filter=filter),
            settings.schemas,
            keeps_mixed=settings.is_one_of_many,
            rules=rules,
            has_originals=settings.write.original_values,
        )
        return Feed(plans, self._bad_records, self._warn_of_loss, restart_hint)

    @property
    def _plans(self) -> Plans:
        return self._feed.plans

    def next_options(self) -> WriteOptions:
        """Returns the options of the exporter's next run, which must not overwrite or retype the table again."""
        return replace(self.settings.write, overwrite=self._must_overwrite, retype=self._planner.must_retype)

    @property
    def progress(self) -> Progress:
        return self._writer.progress

    @property
    def records_max(self) -> int:
        """The most records in one commit."""
        return self._planner.records_max

    @property
    def stored_offsets(self) -> Offsets:
        """The offsets below which the table needs no record. Empty if they are unknown."""
        # During an overwrite, the progress is that of a table which a crash would discard.
        return Offsets() if self._must_overwrite else self.progress.end_offsets

    def open(self) -> Table:
        """Returns the table, which may not exist yet."""
        settings = self.settings
        read = settings.read
        if self._table is None:
            with interruptible(), storage_errors():
                self._table = open_table(settings.to, settings.write.format, read.catalog, read.storage_options)
        return self._table

    def close(self) -> None:
        """Frees the memory and the connections of the table. The next `catch_up` opens it again."""
        self._table = None

    def claim(self, default_group: str) -> None:
        """Checks that the table reads the whole topic, and chooses its `retention_group`."""
        self.close()
        table = self.open()
        stored = table.state
        if stored and not (self._must_overwrite and table.can_overwrite):
            checks.check_can_hold(stored, self.topic)
        earlier = stored.group if stored and stored.topic == self.topic else None
        self.retention_group = self.settings.write.group or earlier or default_group
        if earlier not in (None, self.retention_group):
            log.warning(
                "the table no longer commits to the group `%s`, so remove that from `retention.groups`", earlier
            )

    def is_idle(self) -> bool:
        """Returns whether `catch_up` would have nothing to do. Only asks the cluster."""
        state = self._caught_up
        if state is None or self.settings.retention_seconds is not None:
            return False
        with interruptible():
            plan = self._plans.plan(state.reading, state.position.checkpoint)
            return start_offsets_of(plan) == state.offsets == ends_of(plan) and not plan.losses

    def catch_up(self, *, is_following: bool) -> None:
        """Commits the records that exist now."""
        self._planner = replace(self._planner, is_following=is_following)
        table = self.open()
        try:
            with interruptible(), storage_errors():
                self._catch_up(table)
        except HeadwaterError as error:
            self._may_have_failure = True
            # Store the error for `status`. If a user sees it at once, a wrong argument or a new table needs no note.
            is_unattended = is_following or self.settings.is_one_of_many
            if not error.retriable and (is_unattended or (table.state and not isinstance(error, MisuseError))):
                note_failure(table, self.topic, error)
            raise
        if self._may_have_failure:
            self._may_have_failure = False
            note_failure(table, self.topic, None)

    def unread_offsets(self) -> Offsets:
        """Returns where the export would continue, also if it cannot load its table."""
        state = self._table.state if self._table else None
        if state and state.topic == self.topic:
            plan = self._plans.plan(Reading(rows=Rows(state.reading.rows.partitions)), state.position.checkpoint)
        else:
            plan = self._plans.plan(Reading(rows=Rows(self._plans.given.rows.partitions)), self.settings.read.start)
        return start_offsets_of(plan)

    def _catch_up(self, table: Table) -> None:
        if self._must_overwrite and table.state:
            state = self._overwrite(table)
        else:
            self._must_overwrite = False
            state = self._run_round(table)
            if self._caught_up is None:
                _report_unstored(table.state, state, self.progress.end_offsets)
        self._caught_up = state
        self._maintenance.run(table, state, is_following=self._planner.is_following)

    def _overwrite(self, table: Table) -> State:
        checks.check_keeps_rules(table, self._plans.given)
        if self.settings.read.start is None:
            checks.check_has_records(self._feed, table)
        with table.overwriting() as new:
            state = self._run_round(new)
        self._must_overwrite = False
        table.refresh()
        return state

    def _run_round(self, table: Table) -> State:
        """Commits until the table has reached the ends that its topic has now. Returns its last state."""
        self._bounds = bounds = self._bounds or self._begin_run(table)
        if bounds.initial.current:
            checks.check_current_state(table, bounds.initial, self.settings)
        version = self._load(table, bounds, checks_compaction=True)
        self._show_position(version)
        self._maintenance.update_first_day(table, version.state, self._plans)
        self._planner = self._planner.new_round(version.loaded)
        while step := self._planner.next_step(version.loaded, partial(ends_at_same_time, self._plans, version.state)):
            self._planner = self._attempt(table, version, step)
            version = self._load(table, bounds)
            self._show_position(version)
            self._planner = self._planner.after_load(version.loaded)
        return version.state

    def _attempt(self, table: Table, version: _TableVersion, step: Write | Retype) -> Planner:
        """Tries to commit a step. Returns the planner with what it has learned from that."""
        # This ends the round if the export was stopped.
        sleep(0)
        first_day = self._maintenance.first_day
        try:
            if isinstance(step, Retype):
                retype(table, self._plans, version.state, step.ends, self.settings.encoding)
                return replace(self._planner, must_retype=False)
            location = self.open().name
            self._writer.commit(
                self._feed, table, version.state, step, first_day=first_day or date.min, location=location
            )
            self._on_commit()
        except TooManyChangesError as error:
            return self._planner.with_smaller_commits(error.records)
        except MissingFileError as error:
            prune(table, first_day, accepted_gap=version.accepted_gap)
            return self._planner.after_conflict(error)
        except ConflictError as error:
            log.warning("another writer has changed `%s`; continuing from its offsets", table.name)
            return self._planner.after_conflict(error)
        return self._planner

    def _begin_run(self, table: Table) -> RunBounds:
        settings = self.settings
        is_following = self._planner.is_following
        restart_hint = _OVERWRITE_HINT if table.can_overwrite and not is_following else NEW_TABLE_HINT
        # All plans of a run read the same snapshot of a backup.
        self._feed = self._new_feed(pinned(settings.cluster, settings.read.storage_options), restart_hint)
        bounds = resolve_bounds(self._feed, table.state, settings.partitioning)
        # An export that follows gets the records of open transactions later.
        for shortfall in () if is_following else bounds.shortfalls:
            user_warnings.warn(shortfall)
        return bounds

    def _load(self, table: Table, bounds: RunBounds, *, checks_compaction: bool = False) -> _TableVersion:
        """Loads the newest version of the table, and finds the ends of its topic."""
        initial, run_ends, _ = bounds
        table.refresh()
        table.recover()
        stored = table.state
        state = stored or initial
        checks.check_same_rows(state, initial, self.settings.partitioning)
        state, ends = self._feed.resume(
            state,
            table.gap,
            lambda number: range(run_ends.get(number, sys.maxsize)),
            checks_compaction=checks_compaction,
        )
        state = replace(state, group=self.retention_group or state.group)
        loaded = Loaded(
            offsets=state.offsets,
            ends=ends,
            has_types=stored is not None and not state.is_provisional,
            needs_commit=_needs_commit(table, state),
            is_new_and_local=stored is None and table.scratch is not None,
            cuts_by_time=state.is_current_state,
        )
        return _TableVersion(state, table.gap, loaded)

    def _show_position(self, version: _TableVersion) -> None:
        lag = total_lag(version.state.offsets, version.loaded.ends)
        self._writer.note_position(end_offsets(self._plans, version.state), lag)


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


def _needs_commit(table: Table, state: State) -> bool:
    """Returns whether a table needs a commit even if it gets no records."""
    if table.state:
        stored = table.state
        has_changed = (stored.position, stored.group) != (state.position, state.group)
        return bool(table.gap) or has_changed or stored.reading.rules != state.reading.rules
    # If the options name inferred fields, the table can only be created when a record has them.
    partitions_by_field = any(source != state.record.timestamp for source in state.partitioning.sources)
    names_fields = state.reading.columns.chosen is not None or partitions_by_field
    return not (state.reading.rules or (names_fields and state.reading.infers_fields))
