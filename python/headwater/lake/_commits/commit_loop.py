"""Carries out the steps of `planner.py`, until a table has the records that its topic had when the loop began.

    load the table ─► next step ─► commit, or learn from the failure ─► load the table ─► …

Every step begins with a new load, so a failed attempt needs no undoing, and another writer's commits are respected.
"""

from __future__ import annotations

import sys
from dataclasses import replace
from datetime import date
from functools import partial
from typing import NamedTuple

from headwater._process import user_warnings
from headwater._runtime.waits import sleep
from headwater.lake._commits import checks
from headwater.lake._commits.counter import ProgressCounter
from headwater.lake._commits.maintenance import Maintenance
from headwater.lake._commits.planner import Loaded, Planner, Retype, Write
from headwater.lake._commits.positions import RunBounds, end_offsets, ends_at_same_time, resolve_bounds
from headwater.lake._commits.retention import prune
from headwater.lake._commits.retype import retype
from headwater.lake._commits.writer import Writer
from headwater.lake._errors import ConflictError, MissingFileError, TooManyChangesError
from headwater.lake._messages import log
from headwater.lake._options import Settings
from headwater.lake._progress import total_lag
from headwater.lake._records.feed import Feed
from headwater.lake._state.state import State
from headwater.lake._tables.table import Table

COMMIT_RECORDS = 2_000_000
_OVERWRITE_HINT = "to delete the old rows instead, export this topic with `overwrite=True`"


class RoundOptions(NamedTuple):
    # Where readers will find the table. During an overwrite, the commits go to another place.
    location: str
    # The group that the table stores as the one that holds the retention of its topic.
    group: str | None
    is_following: bool


class _TableVersion(NamedTuple):
    """One load of the table and its topic."""

    # The state from which the next commit continues.
    state: State
    # The `Table.gap`, which the user has accepted.
    accepted_gap: str | None
    loaded: Loaded


class CommitLoop:
    """Lives as long as one run of an export, which calls `run` once for each round."""

    def __init__(
        self, settings: Settings, feed: Feed, writer: Writer, maintenance: Maintenance, counter: ProgressCounter
    ) -> None:
        write = settings.write
        self.planner = Planner(
            records_max=int(write.commit_records or COMMIT_RECORDS),
            limits_first_commit=write.commit_records is not None,
            must_retype=write.retype,
        )
        self._settings = settings
        self._feed = feed
        self._writer = writer
        self._maintenance = maintenance
        self._counter = counter
        # None until the first round has resolved them.
        self._bounds: RunBounds | None = None

    def run(self, table: Table, options: RoundOptions) -> State:
        """Returns the last state of the table."""
        plans = self._feed.plans
        self._bounds = bounds = self._bounds or self._begin_run(table, is_following=options.is_following)
        if bounds.initial.is_current_state:
            checks.check_current_state(table, bounds.initial, self._settings)
        version = self._load(table, bounds, options.group, checks_compaction=True)
        self._maintenance.update_first_day(table, version.state, plans)
        self.planner = replace(self.planner, is_following=options.is_following).new_round(version.loaded)
        while step := self.planner.next_step(version.loaded, partial(ends_at_same_time, plans, version.state)):
            self.planner = self._attempt(table, version, step, options.location)
            version = self._load(table, bounds, options.group, checks_compaction=False)
            self.planner = self.planner.after_load(version.loaded)
        return version.state

    def _begin_run(self, table: Table, *, is_following: bool) -> RunBounds:
        if table.can_overwrite and not is_following:
            self._feed = replace(self._feed, restart_hint=_OVERWRITE_HINT)
        bounds = resolve_bounds(self._feed, table.state, self._settings.partitioning)
        # An export that follows gets the records of open transactions later.
        for shortfall in () if is_following else bounds.shortfalls:
            user_warnings.warn(shortfall)
        return bounds

    def _load(self, table: Table, bounds: RunBounds, group: str | None, *, checks_compaction: bool) -> _TableVersion:
        """Loads the newest version of the table, finds the ends of its topic, and shows both in the progress."""
        table.refresh()
        table.recover()
        stored = table.state
        state = stored or bounds.initial
        checks.check_same_rows(state, bounds.initial, self._settings.partitioning)
        state, ends = self._feed.resume(
            state,
            table.gap,
            lambda partition: range(bounds.ends.get(partition, sys.maxsize)),
            checks_compaction=checks_compaction,
        )
        state = replace(state, group=group or state.group)
        self._counter.note_position(end_offsets(self._feed.plans, state), total_lag(state.offsets, ends))
        loaded = Loaded(
            offsets=state.offsets,
            ends=ends,
            has_types=stored is not None and not state.is_provisional,
            needs_commit=_needs_commit(table, state),
            is_new_and_local=stored is None and table.scratch is not None,
            cuts_by_time=state.is_current_state,
        )
        return _TableVersion(state, table.gap, loaded)

    def _attempt(self, table: Table, version: _TableVersion, step: Write | Retype, location: str) -> Planner:
        """Tries to commit a step. Returns the planner with what it has learned from that."""
        # This ends the round if the export was stopped.
        sleep(0)
        first_day = self._maintenance.first_day
        try:
            if isinstance(step, Retype):
                retype(table, self._feed.plans, version.state, step.ends, self._settings.encoding)
                return replace(self.planner, must_retype=False)
            self._writer.commit(
                self._feed, table, version.state, step, first_day=first_day or date.min, location=location
            )
        except TooManyChangesError as error:
            return self.planner.with_smaller_commits(error.records)
        except MissingFileError as error:
            prune(table, first_day, accepted_gap=version.accepted_gap)
            return self.planner.after_conflict(error)
        except ConflictError as error:
            log.warning("another writer has changed `%s`; continuing from its offsets", table.name)
            return self.planner.after_conflict(error)
        return self.planner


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
