"""Brings a table up to date: load its offsets, scan from there, write files, commit.

`course.py` chooses each step, and this module carries it out. The caller is the worker of an exporter or of a
pipeline, which retries after errors and reports the waits.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from datetime import date
from functools import partial

from headwater._clients.types import ClusterOrFiles, Offsets
from headwater._headwater import pinned
from headwater._process import user_warnings
from headwater._runtime.checkpoints import warn_of_loss
from headwater._runtime.dead_letters import BadRecord
from headwater._runtime.waits import interruptible, sleep, waiting
from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._commits import checks
from headwater.lake._commits.course import Course, Loaded, Retype, Write
from headwater.lake._commits.failures import note_failure
from headwater.lake._commits.merge import merge_files
from headwater.lake._commits.positions import RunBounds, end_offsets, ends_at_same_time, resolve_bounds
from headwater.lake._commits.retention import Expiry, prune
from headwater.lake._commits.retype import retype
from headwater.lake._commits.writer import Writer
from headwater.lake._errors import ConflictError, MissingFileError, TooManyChangesError
from headwater.lake._formats.detection import open_table
from headwater.lake._messages import log
from headwater.lake._options import Settings, WriteOptions
from headwater.lake._progress import Progress
from headwater.lake._records.bad_records import Destination
from headwater.lake._records.feed import NEW_TABLE_HINT, Feed
from headwater.lake._records.plans import Plans, ends_of, start_offsets_of
from headwater.lake._rules.options import rules_of_topic
from headwater.lake._state.reading import Reading
from headwater.lake._state.state import State
from headwater.lake._stores.store import SLOW_SECONDS, storage_errors
from headwater.lake._tables.table import Table

COMMIT_RECORDS = 2_000_000
_OVERWRITE_HINT = "to delete the old rows instead, export this topic with `overwrite=True`"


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
        send_dead_letters: Callable[[list[BadRecord]], object] | None,
        on_commit: Callable[[], object],
        warn_of_loss: Callable[[str], object] = warn_of_loss,
    ) -> None:
        self.topic = topic
        # The group with which the table holds the retention of its topic. None until `claim` has succeeded.
        self.hold: str | None = None
        self.settings = settings
        self._on_commit = on_commit
        self._warn_of_loss = warn_of_loss
        self._bad_records = Destination.DEAD_LETTERS if send_dead_letters else Destination.TABLE
        self._feed = self._new_feed(settings.cluster, NEW_TABLE_HINT)
        self._writer = Writer(settings, send_dead_letters)
        write = settings.write
        self._course = Course(
            records_max=int(write.commit_records or COMMIT_RECORDS),
            limits_first_commit=write.commit_records is not None,
            must_retype=write.retype,
        )
        self._must_overwrite = write.overwrite
        self._table: Table | None = None
        # None until the first round has resolved them.
        self._bounds: RunBounds | None = None
        # As of the last load: the state from which the next commit continues, and the gap that the user has accepted.
        self._state: State
        self._accepted_gap: str | None
        # Pruning lists all files, so it only happens once per run and day.
        self._pruned_for: date | None = None
        self._expiry = Expiry()
        # Whether a round of this run has merged files, and whether one has reached its goal.
        self._has_merged = False
        self._has_caught_up = False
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
        return replace(self.settings.write, overwrite=self._must_overwrite, retype=self._course.must_retype)

    @property
    def progress(self) -> Progress:
        return self._writer.progress

    @property
    def records_max(self) -> int:
        """The most records in one commit."""
        return self._course.records_max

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
        """Checks that the table reads the whole topic, and chooses its `hold`."""
        self.close()
        table = self.open()
        stored = table.state
        if stored and not (self._must_overwrite and table.can_overwrite):
            checks.check_can_hold(stored, self.topic)
        earlier = stored.group if stored and stored.topic == self.topic else None
        self.hold = self.settings.write.group or earlier or default_group
        if earlier not in (None, self.hold):
            log.warning(
                "the table no longer commits to the group `%s`, so remove that from `retention.groups`", earlier
            )

    def is_idle(self) -> bool:
        """Returns whether `catch_up` would have nothing to do. Only asks the cluster."""
        if not self._has_caught_up or self.settings.retention_seconds is not None:
            return False
        with interruptible():
            plan = self._plans.plan(self._state.reading, self._state.position.checkpoint)
            return start_offsets_of(plan) == self._state.offsets == ends_of(plan) and not plan.losses

    def catch_up(self, *, is_following: bool) -> None:
        """Commits the records that exist now."""
        self._course = replace(self._course, is_following=is_following)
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
            return start_offsets_of(
                self._plans.plan(Reading(partitions=state.reading.partitions), state.position.checkpoint)
            )
        return start_offsets_of(
            self._plans.plan(Reading(partitions=self._plans.given.partitions), self.settings.read.start)
        )

    def _catch_up(self, table: Table) -> None:
        if self._must_overwrite and table.state:
            self._overwrite(table)
        else:
            self._must_overwrite = False
            self._run_round(table)
            if not self._has_caught_up:
                self._report_unstored(table)
        self._has_caught_up = True
        self._maintain(table)

    def _overwrite(self, table: Table) -> None:
        checks.check_keeps_rules(table, self._plans.given)
        if self.settings.read.start is None:
            checks.check_has_records(self._feed, table)
        with table.overwriting() as new:
            self._run_round(new)
        self._must_overwrite = False
        table.refresh()

    def _maintain(self, table: Table) -> None:
        """Removes the expired periods, and merges small files."""
        settings = self.settings
        is_following = self._course.is_following
        day = self._expiry.first_day or date.today()
        if day != self._pruned_for:
            prune(table, self._expiry.first_day)
            self._pruned_for = day
        # A stream on a Parquet directory would get the rows of merged files again.
        merge = settings.write.merge
        if merge or self._state.current or (merge is None and is_following and table.lists_files):
            only_similar = is_following or not merge
            if merge_files(table, settings.encoding, only_similar=only_similar, has_warned=self._has_merged):
                self._has_merged = True

    def _run_round(self, table: Table) -> None:
        """Commits until the table has reached the ends that its topic has now."""
        loaded = self._begin_round(table)
        self._course = self._course.new_round(loaded)
        while step := self._course.next_step(loaded, partial(ends_at_same_time, self._plans, self._state)):
            self._attempt(table, step)
            loaded = self._load(table)
            self._course = self._course.after_load(loaded)

    def _attempt(self, table: Table, step: Write | Retype) -> None:
        # This ends the round if the export was stopped.
        sleep(0)
        try:
            if isinstance(step, Retype):
                retype(table, self._plans, self._state, step.ends, self.settings.encoding)
                self._course = replace(self._course, must_retype=False)
            else:
                first_day = self._expiry.first_day or date.min
                location = self.open().name
                self._writer.commit(self._feed, table, self._state, step, first_day=first_day, location=location)
                self._on_commit()
        except TooManyChangesError as error:
            self._course = self._course.with_smaller_commits(error.records)
        except MissingFileError as error:
            prune(table, self._expiry.first_day, accepted_gap=self._accepted_gap)
            self._course = self._course.after_conflict(error)
        except ConflictError as error:
            log.warning("another writer has changed `%s`; continuing from its offsets", table.name)
            self._course = self._course.after_conflict(error)

    def _begin_round(self, table: Table) -> Loaded:
        """Loads the table, and does what a round only needs once."""
        settings = self.settings
        self._bounds = self._bounds or self._begin_run(table)
        if self._bounds.initial.current:
            checks.check_current_state(table, self._bounds.initial, settings)
        loaded = self._load(table, checks_compaction=True)
        state = self._state
        if settings.retention_seconds is not None:
            # The units of a new table depend on the types of its first records.
            if table.state or not state.partitioning.levels:
                checks.check_has_periods(table, state)
            with waiting("the cluster to tell its time", after=SLOW_SECONDS):
                time_of_source = self._plans.plan(state.reading).time_of_source()
            self._expiry.update(settings.retention_seconds, time_of_source)
        return loaded

    def _begin_run(self, table: Table) -> RunBounds:
        settings = self.settings
        is_following = self._course.is_following
        restart_hint = _OVERWRITE_HINT if table.can_overwrite and not is_following else NEW_TABLE_HINT
        # All plans of a run read the same snapshot of a backup.
        self._feed = self._new_feed(pinned(settings.cluster, settings.read.storage_options), restart_hint)
        bounds = resolve_bounds(self._feed, table.state, settings.partitioning)
        # An export that follows gets the records of open transactions later.
        for shortfall in () if is_following else bounds.shortfalls:
            user_warnings.warn(shortfall)
        return bounds

    def _load(self, table: Table, *, checks_compaction: bool = False) -> Loaded:
        assert self._bounds is not None
        initial, run_ends, _ = self._bounds
        table.refresh()
        table.recover()
        stored = table.state
        state = stored or initial
        checks.check_same_rows(state, initial, self.settings.partitioning)
        state, ends = self._feed.resume(
            state, table.gap, lambda at: range(run_ends.get(at, sys.maxsize)), checks_compaction=checks_compaction
        )
        self._state = state = replace(state, group=self.hold or state.group)
        self._accepted_gap = table.gap
        lag = sum(max(end - state.offsets[partition], 0) for partition, end in ends.items())
        table_ends = end_offsets(self._plans, state)
        self._writer.progress = replace(self.progress, lag=lag, end_offsets=table_ends, uncommitted=0)
        return Loaded(
            offsets=state.offsets,
            ends=ends,
            has_types=stored is not None and state.reading.has_had_rows,
            needs_commit=_needs_commit(table, state),
            is_new_and_local=stored is None and table.scratch is not None,
            cuts_by_time=state.has_keys,
        )

    def _report_unstored(self, table: Table) -> None:
        """Reports what a run has not stored, because it had no records to commit.

        A run that follows its topic cannot leave this until it stops, because it may be killed.
        """
        if not table.state:
            log.warning(
                "the table does not exist yet, because its columns need a record or a value schema; "
                "to continue from here, start the next export at %s",
                self.progress.end_offsets.text,
            )
        elif table.state.reading.with_changes_of(self._state.reading) != table.state.reading:
            log.warning(
                "the table stores changed options with its next records; until then, repeat them in each export"
            )


def _needs_commit(table: Table, state: State) -> bool:
    """Returns whether a table needs a commit even if it gets no records."""
    if table.state:
        stored = table.state
        has_changed = (stored.position, stored.group) != (state.position, state.group)
        return bool(table.gap) or has_changed or stored.reading.rules != state.reading.rules
    # If the options name inferred fields, the table can only be created when a record has them.
    partitions_by_field = any(source != state.record.timestamp for source in state.partitioning.sources)
    names_fields = state.reading.columns is not None or partitions_by_field
    return not (state.reading.rules or (names_fields and state.reading.infers_fields))
