"""Brings a table up to date: load its offsets, scan from there, write files, commit.

`decision.py` chooses each step, and this module carries it out. The caller is the worker of an exporter or of a
pipeline, which retries after errors and reports the waits.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import date
from typing import Any, assert_never

from headwater._clients.types import Offsets
from headwater._headwater import ExportPlan, Migration, TableRows, pinned
from headwater._runtime.checkpoints import warn_of_loss
from headwater._runtime.dead_letters import BadRecord
from headwater._runtime.waits import interruptible, sleep, waiting
from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._commits import checks, decision
from headwater.lake._commits.failures import note_failure
from headwater.lake._commits.merge import merge_files
from headwater.lake._commits.retention import Expiry, prune
from headwater.lake._commits.retype import retype
from headwater.lake._errors import ConflictError, MissingFileError, TooManyChangesError
from headwater.lake._formats.detection import open_table
from headwater.lake._messages import listed, log, warn
from headwater.lake._options import Settings, WriteOptions
from headwater.lake._progress import Progress
from headwater.lake._records.bad_records import check_fits, naming_choices, warn_about_misfits
from headwater.lake._records.column_warnings import warn_about_hidden_columns, warn_about_new_columns
from headwater.lake._records.columns import field_paths
from headwater.lake._records.feed import Feed, apply_rules
from headwater.lake._records.plans import Plans, ends_of, fetching, pin
from headwater.lake._records.recognition import warn_if_decodable
from headwater.lake._rule_options import rules_of_topic
from headwater.lake._state.partitioning import Level, Partitioning
from headwater.lake._state.reading import Reading
from headwater.lake._state.state import State
from headwater.lake._stores.store import SLOW_SECONDS, storage_errors
from headwater.lake._tables.data_files import Commit, committing
from headwater.lake._tables.folders import check_levels
from headwater.lake._tables.table import DataFile, Table

COMMIT_RECORDS = 2_000_000


class Transfer:
    """One run of an export.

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
        self.progress = Progress()
        # The group with which the table holds the retention of its topic. None until `claim` has succeeded.
        self.hold: str | None = None
        self.settings = settings
        self._send_dead_letters = send_dead_letters
        self._on_commit = on_commit
        rules, filter = rules_of_topic(settings.rules, topic)
        read = replace(settings.read, filter=filter)
        self._plans = Plans(topic, settings.cluster, read, settings.schemas, keeps_mixed=settings.is_one_of_many)
        self._plans.given = replace(self._plans.given, has_originals=settings.write.original_values, rules=rules)
        self._feed = Feed(
            self._plans, is_export=True, has_dead_letters=send_dead_letters is not None, warn_of_loss=warn_of_loss
        )
        write = settings.write
        self._course = decision.Course(
            records_max=int(write.commit_records or COMMIT_RECORDS),
            limits_first_commit=write.commit_records is not None,
            must_retype=write.retype,
        )
        self._must_overwrite = write.overwrite
        self._table: Table | None = None
        # The state of a new table. It is looked up once, because positions such as "latest" move.
        self._initial_state: State | None = None
        # The offsets of `end`.
        self._ends: dict[int, int] = {}
        # As of the last load: the state from which the next commit continues, and the gap that the user has accepted.
        self._state: State
        self._accepted_gap: str | None
        # Pruning lists all files, so it only happens once per run and day.
        self._pruned_for: date | None = None
        self._expiry = Expiry()
        self._has_merged = False
        self._has_reported_dead_letters = False
        self._has_reported_bytes = False
        self._has_caught_up = False
        self._may_have_failure = True

    def next_options(self) -> WriteOptions:
        """Returns the options of the exporter's next run, which must not overwrite or retype the table again."""
        return replace(self.settings.write, overwrite=self._must_overwrite, retype=self._course.must_retype)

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
            return pin(plan) == self._state.offsets == ends_of(plan) and not plan.losses

    def catch_up(self, *, is_following: bool) -> None:
        """Commits the records that exist now."""
        table = self.open()
        try:
            with interruptible(), storage_errors():
                self._catch_up(table, is_following)
        except HeadwaterError as error:
            self._may_have_failure = True
            # Whoever waits for one table sees the error. Their mistake, or a table that does not exist, needs no note.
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
            return pin(self._plans.plan(Reading(partitions=state.reading.partitions), state.position.checkpoint))
        return pin(self._plans.plan(Reading(partitions=self._plans.given.partitions), self.settings.read.start))

    def _catch_up(self, table: Table, is_following: bool) -> None:
        if self._must_overwrite and table.state:
            self._overwrite(table, is_following)
        else:
            self._must_overwrite = False
            self._run_round(table, is_following)
            if not self._has_caught_up:
                self._report_unstored(table)
        self._has_caught_up = True
        self._maintain(table, is_following)

    def _overwrite(self, table: Table, is_following: bool) -> None:
        if self.settings.read.start is None:
            checks.check_has_records(self._feed, table)
        with table.overwriting() as new:
            self._run_round(new, is_following)
        self._must_overwrite = False
        table.refresh()

    def _maintain(self, table: Table, is_following: bool) -> None:
        """Removes the expired periods, and merges small files."""
        settings = self.settings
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

    def _run_round(self, table: Table, is_following: bool) -> None:
        """Commits until the table has reached the ends that its topic has now."""
        event: decision.Event | None = decision.Started(is_following)
        while event is not None:
            self._course, step = decision.decide(self._course, event)
            event = self._carry_out(table, step)

    def _carry_out(self, table: Table, step: decision.Step) -> decision.Event | None:
        """Returns what has come of a step; None at the end of the round."""
        match step:
            case decision.Load():
                return self._begin_round(table) if step.is_first else self._load(table)
            case decision.FindCut():
                return decision.CutFound(self._plans.ends_at_same_time(self._state, step.goal, step.records_max))
            case decision.Write() | decision.Retype():
                return self._attempt(table, step)
            case decision.Fail():
                raise step.error
            case decision.Stop():
                return None
            case _:
                assert_never(step)

    def _attempt(self, table: Table, step: decision.Write | decision.Retype) -> decision.Event:
        sleep(0)
        try:
            if isinstance(step, decision.Retype):
                retype(table, self._feed, self._state, step.ends, self.settings.encoding)
                return decision.Retyped()
            self._write(table, self._state, step)
            return decision.Committed()
        except TooManyChangesError as error:
            return decision.TooLarge(error.records)
        except MissingFileError as error:
            prune(table, self._expiry.first_day, accepted_gap=self._accepted_gap)
            return decision.Conflict(error)
        except ConflictError as error:
            log.warning("another writer has changed `%s`; continuing from its offsets", table.name)
            return decision.Conflict(error)

    def _begin_round(self, table: Table) -> decision.Loaded:
        """Loads the table, and does what a round only needs once."""
        settings = self.settings
        if self._initial_state is None:
            self._initial_state = self._begin_run(table)
        if self._initial_state.current:
            checks.check_current_state(table, self._initial_state, settings)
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

    def _begin_run(self, table: Table) -> State:
        """Resolves the positions of the run, and returns the state of a new table."""
        settings = self.settings
        stored = table.state
        is_following = self._course.is_following
        # All plans of a run read the same snapshot of a backup.
        self._plans.cluster = pinned(settings.cluster, settings.read.storage_options)
        if table.can_overwrite and not is_following:
            self._feed.restart_hint = "to delete the old rows instead, export this topic with `overwrite=True`"
        partitioning = settings.partitioning
        if stored and not partitioning.levels:
            partitioning = Partitioning(tuple(Level(each.source, each.unit) for each in stored.partitioning.levels))
        first, ends = self._feed.begin(stored, partitioning, is_following=is_following)
        self._ends = {} if settings.read.end is None else ends
        return first

    def _load(self, table: Table, *, checks_compaction: bool = False) -> decision.Loaded:
        assert self._initial_state is not None
        table.refresh()
        table.recover()
        stored = table.state
        state = stored or self._initial_state
        checks.check_same_rows(state, self._initial_state, self.settings.partitioning)
        state, ends = self._feed.resume(state, table.gap, self._wanted, checks_compaction=checks_compaction)
        self._state = state = replace(state, group=self.hold or state.group)
        self._accepted_gap = table.gap
        lag = sum(max(end - state.offsets[partition], 0) for partition, end in ends.items())
        self.progress = replace(self.progress, lag=lag, end_offsets=self._feed.end_offsets(state), uncommitted=0)
        return decision.Loaded(
            offsets=state.offsets,
            ends=ends,
            has_types=stored is not None and state.reading.has_had_rows,
            needs_commit=_needs_commit(table, state),
            is_new_and_local=stored is None and table.scratch is not None,
            cuts_by_time=state.has_keys,
        )

    def _wanted(self, partition: int) -> range:
        return range(self._ends.get(partition, sys.maxsize))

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

    def _write(self, table: Table, before: State, step: decision.Write) -> None:
        records, after = self._feed.read_next(table, before, step.ends)
        self._check_commit(table, records, before, after)
        changed = _changed_columns(before, after)
        outdated = _outdated_files(table, before, after, changed)
        if changed and table.state:
            log.info("new or wider columns: %s; files to rewrite: %d", ", ".join(changed), len(outdated))
        elif changed and after.schema.inference and records.value_schema and records.value_schema.names:
            log.info("value schema: %s", records.value_schema)

        encoding = self.settings.encoding
        first_day = self._expiry.first_day or date.min
        has_dead_letters = self._feed.has_dead_letters
        if after.current:
            # Only the current state needs pyarrow.
            from headwater.lake._commits.current import Upsert, changes_of

            rows = self._good_rows(changes_of(records, after, has_dead_letters=has_dead_letters), records, after)
            upsert = Upsert(table, records, rows, after, is_last=step.is_last)
            # Tombstones do not show the format.
            state = upsert.state.with_reading(has_had_rows=before.reading.has_had_rows or upsert.has_values)
            with committing(table, state, encoding) as commit:
                upsert.write(commit, outdated)
        else:
            with committing(table, after, encoding, first_day) as commit:
                for file in outdated:
                    commit.rewrite([file])
                commit.append(self._good_rows(_batches(records, with_records=has_dead_letters), records, after))
        self._count(commit, before, after)
        self._on_commit()

        warn_about_misfits(after, records, commit.bad_rows)
        if table.lists_files and outdated and (dropped := _dropped_fields(before, after)):
            log.warning("earlier versions of the table still have %s, until they expire", listed(dropped))
        if changed and self._table and not self._table.lists_files:
            warn_about_hidden_columns(self._table.name, after)
        if commit.expired_rows and (level := after.partitioning.time_level):
            first_day = level.start_of_period(first_day)
            warn(
                f"`retention` only keeps the days from {first_day}; older records left out: {commit.expired_rows:,}",
                arguments={"retention": None},
            )

    def _check_commit(self, table: Table, records: ExportPlan, before: State, after: State) -> None:
        """Stops a commit that the table cannot take, and warns of what the user may not expect."""
        if not self._send_dead_letters:
            check_fits(records, after)
        check_levels(after, is_new=table.state is None)
        warn_about_new_columns(table.state, before, after)
        if after.current:
            checks.check_key_fields(before, after)
        if not table.state:
            if self.settings.retention_seconds is not None:
                checks.check_has_periods(table, after)
            self._feed.warn_of_late_start(before)
        elif table.state.reading.has_had_rows and not (before.reading.value_format or self._has_reported_bytes):
            self._has_reported_bytes = warn_if_decodable(self._plans, before, after.offsets)
        # Bytes are never bad, unless a record needs a key.
        can_be_bad = after.reading.is_decoded or after.has_keys
        if self._send_dead_letters and not (can_be_bad or self._has_reported_dead_letters):
            self._has_reported_dead_letters = True
            warn("`dead_letters` has no effect, because the table has bytes", arguments={"dead_letters": None})

    def _count(self, commit: Commit, before: State, after: State) -> None:
        added = [file for file in commit.files if not file.replaces]
        advance = sum(after.offsets.values()) - sum(before.offsets.values())
        done = self.progress
        self.progress = replace(
            done,
            records=done.records + done.uncommitted - commit.expired_rows,
            bad_rows=done.bad_rows + commit.bad_rows,
            commits=done.commits + 1,
            files=done.files + len(added),
            bytes_written=done.bytes_written + sum(file.size for file in added),
            lag=max((done.lag or 0) - advance, 0),
            end_offsets=self._feed.end_offsets(after),
            uncommitted=0,
        )

    def _good_rows(self, batches: Iterator[TableRows], records: ExportPlan, state: State) -> Iterator[TableRows]:
        """Yields and counts the rows for the table, and sends the dead letters."""
        while True:
            with fetching(records), naming_choices(records, state):
                rows = next(batches, None)
            if rows is None:
                return
            bad: list[Any] = []
            if self._send_dead_letters:
                rows, bad = rows.split_bad()
                if bad:
                    self._send_dead_letters([BadRecord(state.topic, *record) for record in bad])
            done = self.progress
            self.progress = replace(
                done, uncommitted=done.uncommitted + len(rows), dead_letters=done.dead_letters + len(bad)
            )
            if rows:
                yield apply_rules(rows, state.reading.rules)


def _batches(records: ExportPlan, *, with_records: bool) -> Iterator[TableRows]:
    """Begins to read at the first `next`, so that its errors and waits are reported like the later ones."""
    yield from records.batches(with_records=with_records)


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


def _changed_columns(before: State, after: State) -> list[str]:
    """Describes the fields that are new or have another type."""
    old = before.columns.types()
    return [f"{'.'.join(path)} {type}" for path, type in after.columns.types().items() if old.get(path) != type]


def _dropped_fields(before: State, after: State) -> list[str]:
    dropped = after.reading.rules.dropped
    return sorted(dropped & field_paths(before.fields)) if dropped else []


def _outdated_files(table: Table, before: State, after: State, changed: list[str]) -> list[DataFile]:
    """Returns the files that a commit of `after` must write again."""
    has_other_types = table.retyped(after) if table.has_schema else changed
    has_new_values = Migration(before.schema.inference, after.schema.inference).affects(after.fields)
    has_dropped_fields = before.reading.has_had_rows and _dropped_fields(before, after)
    return table.files() if has_other_types or has_new_values or has_dropped_fields else []
