"""The export of one topic to one table, as the worker of an exporter or of a pipeline sees it.

The worker decides when a round begins, retries after errors, and reports the waits.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from headwater._clients.types import Offsets
from headwater._headwater import pinned
from headwater._runtime.checkpoints import warn_of_loss
from headwater._runtime.waits import interruptible
from headwater.lake._commits import checks
from headwater.lake._commits.commit_loop import CommitLoop, RoundOptions
from headwater.lake._commits.commit_warnings import CommitWarnings
from headwater.lake._commits.counter import ProgressCounter
from headwater.lake._commits.failures import FailureRecorder
from headwater.lake._commits.maintenance import Maintenance
from headwater.lake._commits.row_filter import SendDeadLetters
from headwater.lake._commits.writer import Writer
from headwater.lake._formats.detection import open_table
from headwater.lake._messages import log
from headwater.lake._options import Settings, WriteOptions
from headwater.lake._progress import Progress
from headwater.lake._records.bad_records import Destination
from headwater.lake._records.feed import Feed
from headwater.lake._records.plans import Plans, ends_of, start_offsets_of
from headwater.lake._rules.options import rules_of_topic
from headwater.lake._state.reading import Reading, Rows
from headwater.lake._state.run_options import with_changes
from headwater.lake._state.state import State
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.table import Table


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
        # The group with which the table holds the retention of its topic, once the worker has chosen one.
        self.retention_group: str | None = None
        bad_records = Destination.DEAD_LETTERS if send_dead_letters else Destination.TABLE
        self._feed = Feed(_plans_for(topic, settings), bad_records, warn_of_loss)
        self._counter = ProgressCounter(on_commit)
        self._maintenance = Maintenance(settings)
        self._failures = FailureRecorder(topic)
        writer = Writer(settings, send_dead_letters, self._counter, CommitWarnings(self._feed))
        self._loop = CommitLoop(settings, self._feed, writer, self._maintenance, self._counter)
        self._table: Table | None = None
        self._must_overwrite = settings.write.overwrite
        # The state after the last round that has reached its goal.
        self._caught_up: State | None = None

    def next_options(self) -> WriteOptions:
        """Returns the options that still apply. A table is only overwritten or retyped once."""
        return replace(self.settings.write, overwrite=self._must_overwrite, retype=self._loop.planner.must_retype)

    @property
    def progress(self) -> Progress:
        return self._counter.progress

    @property
    def records_max(self) -> int:
        """The most records in one commit."""
        return self._loop.planner.records_max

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
        if state and state.topic == self.topic:
            plan = plans.plan(Reading(rows=Rows(state.reading.rows.partitions)), state.position.checkpoint)
        else:
            plan = plans.plan(Reading(rows=Rows(plans.given.rows.partitions)), self.settings.read.start)
        return start_offsets_of(plan)

    def catch_up(self, *, is_following: bool) -> None:
        """Commits the records that exist now, and then maintains the table."""
        table = self.open()
        options = RoundOptions(table.name, self.retention_group, is_following)
        is_unattended = is_following or self.settings.is_one_of_many
        with self._failures.recording(table, is_unattended=is_unattended), interruptible(), storage_errors():
            if self._must_overwrite and table.state:
                state = self._overwrite(table, options)
            else:
                self._must_overwrite = False
                state = self._loop.run(table, options)
                if self._caught_up is None:
                    _report_unstored(table.state, state, self.progress.end_offsets)
            self._caught_up = state
            self._maintenance.run(table, state, is_following=is_following)

    def _overwrite(self, table: Table, options: RoundOptions) -> State:
        checks.check_keeps_rules(table, self._feed.plans.given)
        if self.settings.read.start is None:
            checks.check_has_records(self._feed, table)
        with table.overwriting() as new:
            state = self._loop.run(new, options)
        self._must_overwrite = False
        table.refresh()
        return state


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
