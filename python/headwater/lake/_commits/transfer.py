"""Brings a table up to date: load its offsets, scan from there, write files, commit.

The caller is the worker of an exporter or of a pipeline, which retries after errors and reports the waits.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from datetime import date
from typing import Any

from headwater._arguments.schemas import is_partial
from headwater._clients.types import Offsets
from headwater._headwater import Migration, Plan, TableRows
from headwater._runtime.dead_letters import BadRecord
from headwater._runtime.waits import interruptible, sleep, waiting
from headwater._sources.names import VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._commits.feed import CHANGEABLE, Feed, check_unchanged, column_name
from headwater.lake._commits.merge import merge_files
from headwater.lake._commits.retention import Expiry, prune
from headwater.lake._commits.retype import retype
from headwater.lake._errors import ConflictError, MissingFileError, TooManyChangesError, warn
from headwater.lake._formats.detection import Location, open_table
from headwater.lake._formats.directory import ParquetDirectory, replacing
from headwater.lake._progress import Progress
from headwater.lake._stores.store import SLOW_SECONDS, StorageOptions
from headwater.lake._tables.columns import (
    check_partitioning,
    warn_about_added_columns,
    warn_about_hidden_columns,
    warn_about_json,
    warn_about_misfits,
    warn_about_new_names,
)
from headwater.lake._tables.data_files import Encoding, committing
from headwater.lake._tables.table import CONFLICTS_MAX, Format, State, Table, log

COMMIT_RECORDS = 2_000_000


@dataclass
class Settings:
    """The arguments of `Exporter`."""

    feed: Feed
    to: Location
    format: Format | None
    catalog: Any
    storage_options: StorageOptions = field(repr=False)
    partition_by: str | None
    start: Any
    end: Any
    overwrite: bool
    retype: bool
    commit_records: int | None
    merge: bool
    encoding: Encoding
    # In seconds.
    retention: float | None


class Transfer:
    """One run of an export. `send_dead_letters` gets the bad records before the commit that skips them."""

    def __init__(
        self,
        settings: Settings,
        send_dead_letters: Callable[[list[BadRecord]], object] | None,
        on_commit: Callable[[], object],
    ) -> None:
        self.progress = Progress()
        self._settings = settings
        self._feed = settings.feed
        self._send_dead_letters = send_dead_letters
        self._on_commit = on_commit
        self._feed.has_dead_letters = send_dead_letters is not None
        self._commit_records = int(settings.commit_records or COMMIT_RECORDS)
        self._table: Table | None = None
        # The state of a new table. It is looked up once, because positions such as "latest" move.
        self._initial_state: State | None = None
        # The offsets of `end`.
        self._ends: dict[int, int] = {}
        # Pruning lists all files, so it only happens once per run and day.
        self._pruned_for: date | None = None
        self._expiry = Expiry()
        self._has_caught_up = False

    def has_full_commit(self) -> bool:
        """Updates the lag, and returns whether it has reached `commit_records`."""
        assert self._table is not None
        with interruptible():
            self._load(self._table)
        return (self.progress.lag or 0) >= self._commit_records

    def catch_up(self, *, is_following: bool) -> None:
        """Commits the records that exist now."""
        settings = self._settings
        with interruptible():
            if self._table is None:
                self._table = open_table(settings.to, settings.format, settings.catalog, settings.storage_options)
            table = self._table
            if isinstance(table, ParquetDirectory) and table.scratch and not is_following:
                self._feed.restart = "`overwrite=True` replaces the table"
            if settings.overwrite and table.state:
                if settings.start is None:
                    self._feed.check_has_records(table)
                with replacing(table) as new:
                    self._commit_all(new, is_following)
                table.refresh()
            else:
                settings.overwrite = False
                self._commit_all(table, is_following)
            settings.overwrite = False
            if (day := self._expiry.first_day or date.today()) != self._pruned_for:
                prune(table, self._expiry.first_day)
                self._pruned_for = day
            if settings.merge or self._feed.is_current:
                merge_files(table, settings.encoding, only_similar=is_following or not settings.merge)

    def _resolve_bounds(self, table: Table, is_following: bool) -> None:
        settings = self._settings
        self._initial_state, ends = self._feed.begin(
            table.state, settings.start, settings.end, settings.partition_by, is_following
        )
        self._ends = {} if settings.end is None else ends

    def _commit_all(self, table: Table, is_following: bool) -> None:
        """Commits until the table has reached the ends that its topic had at the start of this call."""
        settings = self._settings
        if self._initial_state is None:
            self._resolve_bounds(table, is_following)
        state, goal = self._load(table, checks_compaction=True)
        _check_combination(table, state, settings)
        if settings.retention:
            self._expiry.update(settings.retention, self._feed.time_of_source(state))
        # A single commit makes a first export complete or absent, and infers its types from all records.
        is_single_commit = table.scratch and not (table.state or is_following or settings.commit_records)
        conflicts = 0
        while True:
            ends = self._next_ends(state, goal, bool(is_single_commit))
            # A table without records has no types to change.
            settings.retype = settings.retype and table.state is not None and not state.is_provisional
            if not (settings.retype or _needs_commit(table, state, ends)):
                break
            sleep(0)
            gap = table.gap
            try:
                if settings.retype:
                    retype(table, self._feed, state, goal, settings.encoding)
                    settings.retype = False
                else:
                    has_more = is_following or any(_lags(ends, goal).values())
                    self._commit(table, state, ends, is_last=not has_more)
            except TooManyChangesError as error:
                is_single_commit = False
                fitting_records = min(error.records, self._commit_records)
                self._commit_records = max(fitting_records * 3 // 4, 1)
            except (ConflictError, MissingFileError) as error:
                conflicts += 1
                if conflicts >= CONFLICTS_MAX:
                    raise
                if isinstance(error, MissingFileError):
                    # `_load` has already reported a gap that the user accepts.
                    prune(table, self._expiry.first_day, accepted_gap=gap)
                else:
                    log.warning("another writer has changed `%s`; continuing from its offsets", table.name)
            offsets_before = state.offsets
            state, ends = self._load(table)
            goal = {partition: min(end, goal.get(partition, 0)) for partition, end in ends.items()}
            has_advanced = state.offsets != offsets_before
            conflicts = 0 if has_advanced else conflicts
        # An overwrite that stores nothing raises an error instead.
        if not (self._has_caught_up or settings.overwrite):
            self._report_unstored(table, state)
        self._has_caught_up = True

    def _report_unstored(self, table: Table, state: State) -> None:
        """Reports what a run has not stored, because it had no records to commit.

        A run that follows its topic cannot leave this until it stops, because it may be killed.
        """
        if not table.state:
            log.warning(
                "the table does not exist yet, because its columns need a record or a value schema; "
                "to continue from here, start the next export at %s",
                self.progress.end_offsets.text,
            )
        elif any(table.state.options.get(name) != state.options.get(name) for name in CHANGEABLE):
            log.warning(
                "the table stores changed options with its next records; until then, repeat them in each export"
            )

    def _load(self, table: Table, *, checks_compaction: bool = False) -> tuple[State, dict[int, int]]:
        """Loads the table, and returns the state to continue from and the ends of the partitions."""
        assert self._initial_state is not None
        table.refresh()
        table.recover()
        state = table.state or self._initial_state
        check_unchanged("partition_by", state.partition_by, column_name(self._settings.partition_by, state.options))
        for name, stored, given in zip(("start", "end"), state.times, self._initial_state.times, strict=True):
            check_unchanged(name, stored, given)
        if state.times[1] is not None and self._initial_state.times[1] is None:
            raise MisuseError(
                "the table has left out the records after an end time, so it cannot get all records now",
                hint="pass the same `end` to add late records of its period, or export to a new table",
                arguments={"end": None},
            )
        state, ends = self._feed.resume(state, table.gap, self._wanted, checks_compaction=checks_compaction)
        lag = sum(max(end - state.offsets[partition], 0) for partition, end in ends.items())
        self.progress = replace(self.progress, lag=lag, end_offsets=self._feed.end_offsets(state), uncommitted=0)
        return state, ends

    def _wanted(self, partition: int) -> range:
        return range(self._ends.get(partition, sys.maxsize))

    def _next_ends(self, state: State, goal: dict[int, int], is_single_commit: bool) -> dict[int, int]:
        """Advances all partitions by the same share of their lag, so that a commit covers few days."""
        offsets = state.offsets
        lags = _lags(offsets, goal)
        behind = sum(lag > 0 for lag in lags.values())
        if state.is_current and behind > 1 and not is_single_commit and sum(lags.values()) > self._commit_records:
            # The table forgets deleted keys, so a deletion must not overtake an older row in another partition.
            lags = _lags(offsets, self._feed.ends_at_same_time(state, goal, self._commit_records))
        lag_left = sum(lags.values())
        records_left = lag_left if is_single_commit else min(self._commit_records, lag_left)
        ends = {}
        for partition, lag in lags.items():
            share = lag * records_left // lag_left if lag else 0
            ends[partition] = offsets[partition] + share
            lag_left -= lag
            records_left -= share
        return ends

    def _commit(self, table: Table, before: State, ends: dict[int, int], *, is_last: bool) -> None:
        records, state = self._feed.read(table, before, ends)
        check_partitioning(state, is_new=not table.state)
        warn_about_new_names(before, state)
        warn_about_json(before, state)
        if table.state and not table.state.is_provisional:
            warn_about_added_columns(table.state, state)
            self._feed.warn_if_decodable(before, ends)
        old = before.columns.types()
        changed = [f"{'.'.join(path)} {type}" for path, type in state.columns.types().items() if old.get(path) != type]
        needs_rewrite = table.retyped(state) if table.has_schema else changed
        has_new_values = Migration(before.inference, state.inference).affects(state.fields)
        outdated = table.files() if needs_rewrite or has_new_values else []
        if changed and table.state:
            log.info("new or wider columns: %s; files to rewrite: %d", ", ".join(changed), len(outdated))
        elif changed and state.inference and records.value_schema and records.value_schema.names:
            log.info("value schema: %s", records.value_schema)
        first_day = self._expiry.first_day or date.min
        upsert = None
        if state.is_current:
            from headwater.lake._commits.current import Upsert

            rows = self._good_rows(records, state)
            upsert = Upsert(table, state, records, self._feed.on_unknown_order, rows, is_last=is_last)
            # Tombstones do not show the format.
            state = replace(upsert.state, is_provisional=before.is_provisional and not upsert.has_values)
        if not table.state:
            self._feed.check_start(before)
        with committing(table, state, self._settings.encoding, first_day) as commit:
            if upsert:
                upsert.write(commit, outdated)
            else:
                for file in outdated:
                    commit.rewrite([file])
                commit.append(self._good_rows(records, state))
        added = [file for file in commit.files if not file.replaces]
        done = self.progress
        self.progress = replace(
            done,
            records=done.records + done.uncommitted - commit.expired_rows,
            bad_rows=done.bad_rows + commit.bad_rows,
            commits=done.commits + 1,
            files=done.files + len(added),
            bytes_written=done.bytes_written + sum(file.size for file in added),
            lag=max((done.lag or 0) - sum(state.offsets.values()) + sum(before.offsets.values()), 0),
            end_offsets=self._feed.end_offsets(state),
            uncommitted=0,
        )
        self._on_commit()
        warn_about_misfits(state, records, commit.bad_rows)
        if changed and isinstance(self._table, ParquetDirectory):
            warn_about_hidden_columns(self._table.name, state)
        if commit.expired_rows:
            problem = (
                f"`retention` only keeps the days from {first_day}; older records left out: {commit.expired_rows:,}"
            )
            warn(problem, arguments={"retention": None})

    def _good_rows(self, records: Plan, state: State) -> Iterator[TableRows]:
        topic = self._feed.topic
        reader = None
        has_dead_letters = self._send_dead_letters is not None
        keeps_bad = has_dead_letters or state.options.get("bad_rows") == "column"
        needs_records = has_dead_letters or (state.is_current and VALUE_ERRORS[1] in state.fields.names)
        while True:
            with waiting(f"records of `{topic}`", after=SLOW_SECONDS):
                reader = reader or records.batches(with_records=needs_records)
                if (rows := next(reader, None)) is None:
                    return
            if state.is_current:
                from headwater.lake._commits.current import with_bad_records

                rows = with_bad_records(rows, records, keeps_bad=keeps_bad)
            done = self.progress
            bad: list[Any] = []
            if self._send_dead_letters:
                rows, bad = rows.split_bad()
                if bad:
                    self._send_dead_letters([BadRecord(topic, *record) for record in bad])
            self.progress = replace(
                done, uncommitted=done.uncommitted + len(rows), dead_letters=done.dead_letters + len(bad)
            )
            if rows:
                yield rows


def _check_combination(table: Table, state: State, settings: Settings) -> None:
    if settings.retention and state.is_current:
        raise MisuseError(
            "`retention` would delete rows that are still current",
            arguments={"retention": None},
        )
    if state.is_current and state.partition_by and isinstance(table, ParquetDirectory):
        raise MisuseError(
            "a row of the current state can move to another day, and a query of a Parquet directory could then "
            "count it twice or not at all",
            hint='export to a new table without `partition_by`, or with `format="delta"` or `format="iceberg"`',
            arguments={"partition_by": None, "format": "delta"},
        )
    if settings.retention and not (table.has_days(state) if table.state else state.partition_by):
        raise MisuseError(
            "`retention` deletes whole days, but the table is not partitioned by day",
            hint="export to a new table with `partition_by`",
            arguments={"retention": None, "partition_by": None},
        )


def _lags(offsets: dict[int, int], ends: dict[int, int]) -> dict[int, int]:
    return {partition: max(ends[partition] - offset, 0) for partition, offset in offsets.items()}


def _needs_commit(table: Table, state: State, ends: dict[int, int]) -> bool:
    if stored := table.state:
        return bool(table.gap) or stored.checkpoint.text != Offsets(ends, state.topic_id, state.last_records).text
    # If the options name inferred fields, the table can only be created when a record has them.
    names_fields = "columns" in state.options or state.partition_by not in (None, state.record.timestamp)
    infers = state.is_decoded and is_partial(str(state.options.get("value_schema", "...")))
    return ends != state.offsets or not (names_fields and infers)
