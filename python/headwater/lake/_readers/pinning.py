"""Finds the rows of a scan with `lake=`: the files of a table, and the records of its topic before and after them.

    topic    |======= head =======|                     |======= tail =======|
    table                         |======= files =======|
                            first offsets            position

The topic fills no other gap, because rows that have expired or were deleted must not return.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets
from headwater._display.notebook import note_once
from headwater._headwater import ExportPlan, Loss, TableColumns
from headwater._runtime.checkpoints import accept, warn_of_loss
from headwater._sources.names import MARKERS
from headwater._sources.pushdown import intersect
from headwater.errors import BrokerError, CorruptRecordError, MisuseError, StorageError
from headwater.lake._errors import FileChangedError
from headwater.lake._messages import warn
from headwater.lake._readers.pinned_files import lowest_values
from headwater.lake._readers.selection import Bound, Selection
from headwater.lake._readers.snapshot import Records, Snapshot, TableAddress, in_reading_order, needed_fields
from headwater.lake._records.bad_records import first_misfit, warn_about_bad_rows
from headwater.lake._records.columns import with_rules
from headwater.lake._records.feed import Feed, overlap
from headwater.lake._records.plans import Plans, ends_of
from headwater.lake._state.dead_letters import Span
from headwater.lake._state.rules import Rules
from headwater.lake._state.state import Flaw, Position, State
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.stored_rows import report_missing
from headwater.lake._tables.table import CONFLICTS_MAX


@dataclass(frozen=True, kw_only=True, repr=False)
class DeletedTopicOptions(ReadOptions):
    """Makes a plan read a topic without records that ends at `table_end`. See `deleted_topic.rs` in the bindings."""

    table_end: Offsets


def pin_rows(plans: Plans, partitions: Sequence[int] | None, *, for_copy: bool) -> Snapshot:
    """Loads the table, pins the topic, and reports what the rows lack.

    A copy needs every record and none of their fields. So for it, missing rows are a loss, and bad values are fine.
    """
    for _ in range(CONFLICTS_MAX):
        with suppress(FileChangedError):
            return _Pinning(plans, partitions, for_copy).snapshot()
    return _Pinning(plans, partitions, for_copy).snapshot()


class _Pinning:
    def __init__(self, plans: Plans, partitions: Sequence[int] | None, for_copy: bool) -> None:
        options = plans.options
        self._for_copy = for_copy
        self._address = TableAddress(options.lake, options.catalog, options.storage_options)
        self._table = table = self._address.table()
        assert table.state is not None
        self._stored = state = table.state
        if state.current:
            raise MisuseError(
                f"`lake` needs a table with the history of the topic, but `{table.name}` has its current state",
                hint="read that table with DuckDB, Polars, pandas or Spark",
                arguments={"lake": None},
            )
        # The table may have what the topic has deleted, so this plan does not fail at a loss.
        self._bounds = plans.bounds()
        try:
            _ = self._bounds.ranges
        except (BrokerError, StorageError) as error:
            if error.code != "UNKNOWN_TOPIC_OR_PARTITION" or state.topic != plans.topic:
                raise
            warn(f"the topic `{state.topic}` does not exist, so this only has the rows of its table `{table.name}`")
            deleted = DeletedTopicOptions(**vars(options), table_end=state.position.checkpoint)
            plans = Plans(state.topic, plans.cluster, deleted)
            self._bounds = plans.bounds()
        self._feed = Feed(plans, warn_of_loss=self._warn_of_loss)
        self._feed.accept([loss for loss in self._bounds.losses if loss.kind != "deleted"])
        self._selection = self._select(partitions)
        held = self._bounds.ranges
        wanted = {at: self._selection.offsets(at) for at in state.offsets if at in held}
        # The first offset that the scan can get from the topic, in each of its partitions that the table has.
        self._starts = {at: max(held[at][0], offsets.start) for at, offsets in wanted.items() if offsets}

    def _warn_of_loss(self, message: str) -> None:
        self._address.check_not_overtaken(self._stored)
        warn_of_loss(message)

    def snapshot(self) -> Snapshot:
        table = self._table
        state = self._stored
        selection = self._selection
        files = in_reading_order(table.files())
        if missing := self._missing(selection.among(files, state)):
            self._lacks(f"files of the table `{table.name}` are missing", lambda _: report_missing(table, [*missing]))
            files = [file for file in files if file not in missing]
            state = state.with_flaw(Flaw.DELETED_ROWS)
        elif Flaw.DELETED_ROWS in state.flaws and not selection.begins_in(files, state):
            self._lacks(f"rows of the table `{table.name}` have expired or were deleted, and this scan lacks them")
        self._check_start(state, files)
        state = self._with_first_offsets(state, files)
        self._report_left_out(state, files)
        with self._address.explaining_losses(self._stored):
            state, ends = self._feed.resume(state, table.gap, selection.offsets, checks_compaction=True)
            # Raises an error if the table lacks a column that the bounds need.
            needed_fields(state.columns, selection.columns)
            plans, whole = self._read_topic(state, ends)
            if not self._for_copy:
                self._check_values(state, whole, plans)
        if self._for_copy and whole.reading.rules:
            raise MisuseError(f"the table `{table.name}` drops or hashes fields, so it has no original records")
        if self._for_copy and Flaw.REPEATED_OFFSETS in whole.flaws:
            raise MisuseError(
                f"the topic of `{table.name}` was recreated or truncated, so its offsets do not order the records",
                hint="select and sort its rows with SQL, and send them with `send_arrow`",
            )

        *head, tail = map(Records.of, plans)
        fields = whole.fields
        if whole.reading.columns is None:
            record = whole.record
            constant = [name for name in (record.key, record.topic, record.headers) if name not in fields.names]
            of_record = TableColumns(tail.source.plan.select(constant))
            fields = with_rules(fields.widen(of_record), Rules(whole.reading.rules.dropped))
        has_start = bool(selection.start.offsets) or selection.start.time_ms is not None
        return Snapshot(
            address=self._address,
            selection=selection,
            files=files,
            stored=state,
            order_id=table.order_id,
            whole=whole,
            fields_text=fields.to_text(),
            head=head[0] if head else None,
            tail=tail,
            lacks_beginning=not has_start and any(self._starts.get(at) for at in state.first_offsets or ()),
        )

    def _lacks(self, problem: str, report: Callable[[str], object] = note_once) -> None:
        if self._for_copy:
            self._feed.accept([Loss("deleted", problem)])
        else:
            report(problem)

    def _check_values(self, state: State, whole: State, plans: list[ExportPlan]) -> None:
        """Stops at a record that would stop an export, and warns of stored values that differ from their records."""
        table = self._table
        for plan in plans:
            if problem := first_misfit(plan, whole):
                raise CorruptRecordError(
                    problem,
                    hint='`bad_rows="column"` returns null for such values; an export names the ways to store them',
                    arguments={"bad_rows": "column"},
                )
        if Flaw.BAD_ROWS in state.flaws or any(plan.inference and plan.inference.misfits for plan in plans):
            warn_about_bad_rows(
                f"values that cannot be decoded or do not fit the columns of `{table.name}` are null; `__value_error` "
                "has the reason, and `__value_raw` the record",
                whole.schema.inference,
            )
        if Flaw.LOOKALIKES in state.flaws and "variant" in state.columns.types().values():
            warn(
                f'among mixed values, the table `{table.name}` stores a string such as "80" or "true" like the number '
                "or the boolean, and this scan returns it as that",
                hint="compare such values as text, in SQL with `->>`",
            )

    def _select(self, partitions: Sequence[int] | None) -> Selection:
        ends = ends_of(self._feed.plans.plan(self._feed.reading(self._stored)))
        bounds = self._bounds
        start_limit, end_limit = bounds.offset_limits
        start_ms, end_ms = bounds.times
        topic_starts, topic_ends = zip(*bounds.ranges.values(), strict=True)
        start = Bound(self._resolved(start_limit, topic_starts, ends), start_ms)
        end = Bound(self._resolved(end_limit, topic_ends, ends), end_ms)
        if unknown := {*(partitions or ()), *start.named, *end.named} - ends.keys():
            raise MisuseError(
                f"the table has no partition {min(unknown)}", hint=f"it has the partitions {sorted(ends)}"
            )
        return Selection(start, end, partitions, self._stored.record)

    def _resolved(self, given: Any, held: Sequence[int], ends: dict[int, int]) -> int | dict[int, int] | None:
        """Returns the offsets of a bound. `held` are those of a scan of the topic alone, which skips deleted ones."""
        if isinstance(given, Offsets):
            if given.topic_id and any(loss.kind == "recreated" for loss in self._bounds.losses):
                return None
            return {at: min(offset, held[at]) for at, offset in given.items() if at < len(held)}
        if given == "latest":
            return ends
        if isinstance(given, int) and given < 0:
            return {at: max(end + given, 0) for at, end in ends.items()}
        return 0 if given == "earliest" else given

    def _check_start(self, state: State, files: list[DataFile]) -> None:
        """Raises a `DataLossError` if `start` names records that the topic has deleted and the table never had."""
        selection = self._selection
        firsts = {at: first for at, first in (state.first_offsets or {}).items() if selection.offsets(at)}
        expired: dict[int, Loss] = {}
        for loss in self._bounds.losses:
            if loss.deleted:
                at, start, _ = loss.deleted
                if start < firsts.get(at, 0):
                    self._feed.accept([loss])
            elif loss.kind == "deleted" and loss.partition in firsts:
                expired[loss.partition] = loss
        if self._for_copy and selection.start.time_ms is not None and not selection.start.offsets:
            # A scan only reports what a retention has deleted.
            for at, first in firsts.items():
                if self._starts.get(at, first) >= first:
                    problem = f"{state.topic}-{at}: the offsets before {first} were deleted, and may be in the range"
                    expired.setdefault(at, Loss("deleted", problem, at))
        since, _ = state.reading.times
        limit = selection.microseconds.start
        if not expired or (since is not None and since * 1000 <= limit):
            return
        oldest = lowest_values(self._address, state, files, state.record.timestamp, dict.fromkeys(expired, limit))
        if oldest is not None:
            self._feed.accept([loss for at, loss in expired.items() if at not in oldest or oldest[at] > limit])

    def _with_first_offsets(self, state: State, files: list[DataFile]) -> State:
        """Takes the first offsets from the rows, if an earlier format has not stored them."""
        if state.first_offsets is not None or Flaw.REPEATED_OFFSETS in state.flaws:
            return state
        starts = self._starts
        unclear = {at: start for at, start in starts.items() if start < state.offsets[at]}
        lowest = lowest_values(self._address, state, files, state.record.offset, unclear)
        if lowest is None:
            return state
        firsts = {at: min(offset, lowest.get(at, offset)) for at, offset in state.offsets.items()}
        if any(firsts[at] for at in starts) and not any(starts.values()):
            # The topic has deleted nothing, so the table has only begun late.
            state = replace(state, flaws=state.flaws - {Flaw.SKIPPED_RECORDS})
        return state.beginning_at(firsts)

    def _read_topic(self, state: State, ends: dict[int, int]) -> tuple[list[ExportPlan], State]:
        """Returns the head if there is one, the tail, and the state of a table that has both."""
        table = self._table
        wanted = self._selection.offsets
        since, _ = self._bounds.times
        # The records after the end time of the table are not a part of it.
        _, until = intersect(state.reading.times, self._bounds.times)
        state = state.with_reading(times=(since if since is None or until is None else min(since, until), until))
        firsts = {at: min(max(offset, wanted(at).start), ends[at]) for at, offset in state.offsets.items()}
        position = replace(state.position, offsets=firsts)
        tail, whole = self._feed.read_next(table, replace(state, position=position), ends)

        # After a rollback, the first offsets may belong to other records.
        table_starts = {} if Flaw.REPEATED_OFFSETS in state.flaws else state.first_offsets or {}
        gaps = {at: overlap(range(start, table_starts.get(at, 0)), wanted(at)) for at, start in self._starts.items()}
        gaps = {at: gaps.get(at) or range(end, end) for at, end in ends.items()}
        if not any(gaps.values()):
            return [tail], whole
        before_head = replace(whole, position=Position({at: gap.start for at, gap in gaps.items()}, position.topic_id))
        # This recognizes the formats if neither the table nor the tail has a record.
        before_head, head_ends = self._feed.resume(before_head, None, gaps.__getitem__, checks_compaction=False)
        head, with_head = self._feed.read_next(table, before_head, head_ends)
        if (with_head.schema, with_head.reading) != (whole.schema, whole.reading):
            tail, with_head = self._feed.read_next(table, replace(with_head, position=position), ends)
        return [head, tail], with_head

    def _report_left_out(self, state: State, files: list[DataFile]) -> None:
        """Reports if the scan asks for records that the exports have left out, because it leaves them out too."""
        name = self._table.name
        if self._for_copy and state.reading.filter:
            self._lacks(f"the table `{name}` only has the records that match `{state.reading.filter}`")
        if self._for_copy and Flaw.DEAD_LETTERS in state.flaws:
            problem = f"the table `{name}` lacks the records that its export has sent to the dead letters"
            if not state.dead_letters:
                self._lacks(problem)
            elif span := next(filter(self._selects, state.dead_letters), None):
                self._lacks(f"{problem}, such as offset {span.first_offset} of {state.topic}-{span.partition}")
        since, until = state.reading.times
        if since is not None and _has_all_offsets(state, files):
            # No late record was left out, so the head has all earlier ones.
            since = None
        lacks_times = intersect((since, until), self._bounds.times) != self._bounds.times
        lacks_partitions = self._selection.partitions is None and state.reading.partitions is not None
        if lacks_times or lacks_partitions:
            problem = f"the table `{name}` only has some times or partitions of its topic"
            hint = "pass the `start`, `end` and `partitions` of the export, or leave out `lake`"
            arguments = dict.fromkeys(["start", "end", "partitions", "lake"])
            report = partial(warn, hint=hint, arguments=arguments)
            self._lacks(f"{problem}, and this scan lacks the other records", report)
        elif Flaw.SKIPPED_RECORDS in state.flaws and state.reading.times[0] is None:
            self._lacks(f"the table `{name}` does not have all records of its topic, and this scan lacks them too")

    def _selects(self, span: Span) -> bool:
        offsets = overlap(range(span.first_offset, span.last_offset + 1), self._selection.offsets(span.partition))
        times = overlap(range(span.first_ms * 1000, span.last_ms * 1000 + 1), self._selection.microseconds)
        return bool(offsets and times)

    def _missing(self, files: list[DataFile]) -> set[DataFile]:
        """Returns the files that someone has deleted. A file that was merged just now is not one of them."""
        table = self._table
        missing = {file.path for file in table.storage.missing(files)}
        if not missing:
            return set()
        newest = self._address.newest()
        return set(newest.storage.missing([file for file in newest.files() if file.path in missing]))


def check_history(rows: Snapshot, on_data_loss: str) -> None:
    """Reports why the rows may give a wrong current state."""
    location = rows.address.location
    if Flaw.REPEATED_OFFSETS in rows.whole.flaws:
        raise MisuseError(
            f"the topic of `{location}` was recreated or truncated, so the offsets in the table do not tell "
            "which row of a key is the last",
            hint="leave out `lake` to get the current state of the records that the topic has now",
            arguments={"lake": None},
        )
    if Flaw.DELETED_ROWS in rows.whole.flaws:
        problem = f"rows of the table `{location}` have expired or were deleted, so keys may be missing or outdated"
        accept([Loss("deleted", problem)], on_data_loss)
    elif Flaw.SKIPPED_RECORDS in rows.whole.flaws or rows.lacks_beginning:
        warn_of_loss(f"the table `{location}` lacks records of its topic, so keys may be missing or outdated")
    markers = [name for name in MARKERS if name in rows.whole.fields.names]
    if markers and rows.whole.reading.envelope == "connect":
        warn(
            f"the table `{location}` has `{markers[0]}` as an ordinary field, so rows that it deletes stay",
            hint='export to a new table with `envelope="debezium"`',
        )


def _has_all_offsets(state: State, files: list[DataFile]) -> bool:
    """Returns whether a table certainly has a row for each offset from its first ones on."""
    if state.first_offsets is None:
        return False
    return sum(file.rows for file in files) == sum(state.offsets.values()) - sum(state.first_offsets.values())
