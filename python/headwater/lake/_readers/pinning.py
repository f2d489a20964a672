"""Fixes the rows of a scan with `lake=`: the files of the table, and the head and the tail from its topic."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from headwater._headwater import ExportPlan, TableColumns
from headwater._runtime.checkpoints import warn_of_loss
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS, record_columns_of
from headwater._sources.pushdown import intersect, overlap
from headwater.errors import CorruptRecordError, MisuseError
from headwater.lake._errors import FileChangedError
from headwater.lake._readers.checks import Check
from headwater.lake._readers.request import Request, resolve
from headwater.lake._readers.selection import EARLIEST
from headwater.lake._readers.snapshot import Records, Snapshot, needed_fields
from headwater.lake._readers.stored_files import StoredFiles, TableHandle
from headwater.lake._records.bad_records import first_misfit, may_have_misfits
from headwater.lake._records.engine_text import without_values
from headwater.lake._records.feed import Feed
from headwater.lake._records.inference import ERROR_COLUMNS, nearby_rows
from headwater.lake._records.plans import Plans, fetching, start_offsets_of
from headwater.lake._rules.checks import check_columns
from headwater.lake._rules.rows import checked_rows
from headwater.lake._rules.schema import columns_after_rules
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.reading import Reading
from headwater.lake._state.rules import Rules
from headwater.lake._state.state import Position, State, select_columns
from headwater.lake._tables.table import CONFLICTS_MAX, Table

_BAD_ROWS_HINT = '`bad_rows="column"` returns null for such values; an export names the ways to store them'


def pin_snapshot(plans: Plans, partitions: Sequence[int] | None, check: Check) -> Snapshot:
    """Loads the table and pins its topic. Starts again if records move from the topic to the table meanwhile."""
    for _ in range(CONFLICTS_MAX):
        with suppress(FileChangedError):
            return _pin_once(plans, partitions, check)
    return _pin_once(plans, partitions, check)


def _pin_once(plans: Plans, partitions: Sequence[int] | None, check: Check) -> Snapshot:
    options = plans.options
    stored = StoredFiles.load(TableHandle(options.lake, options.catalog, options.storage_options))
    if stored.state.current:
        raise MisuseError(
            f"`lake` needs a table with the history of the topic, but `{stored.table.name}` has its current state",
            hint="read that table with DuckDB, Polars, pandas or Spark",
            arguments={"lake": None},
        )
    request = resolve(plans, partitions, stored)
    selection = request.selection
    stored = stored.without_missing(selection.among(stored.files, stored.state))
    stored = stored.with_estimated_first_offsets(request.topic_starts)
    with stored.rechecking_losses():
        head, tail, result_state = _pin_topic(request, stored)
        if _has_lost_records(request.plans, tail):
            stored.check_not_advanced()
        for records in (head, tail):
            if records and any(first < end for first, end in records.ranges.values()):
                _check_records(request.plans, stored.table, records, result_state)
    has_start = selection.start != EARLIEST or selection.times_ms[0] is not None
    snapshot = Snapshot(
        # An empty table gets the names of its record columns from the topic.
        selection=replace(selection, record=record_columns_of(tail)),
        # Narrowing drops the losses of a plan, which are already reported.
        head=Records(head.narrow(head.ranges), head.columns) if head else None,
        stored=stored,
        tail=Records(tail.narrow(tail.ranges), tail.columns),
        result_state=result_state,
        fields_text=_selectable_fields(result_state, tail).to_text(),
        lacks_beginning=not has_start and any(map(request.topic_starts.get, result_state.coverage.first_offsets or ())),
    )
    check(request, snapshot)
    return snapshot


def _pin_topic(request: Request, stored: StoredFiles) -> tuple[ExportPlan | None, ExportPlan, State]:
    """Returns the head, the tail, and the state that the table would have after an export of both."""

    def warn_unless_advanced(message: str) -> None:
        stored.check_not_advanced()
        warn_of_loss(message)

    table = stored.table
    feed = Feed(request.plans, warn_of_loss=warn_unless_advanced)
    resumed, ends = feed.resume(stored.state, table.gap, request.selection.offsets, checks_compaction=True)
    # Raises an error if the table lacks a column that the bounds need.
    needed_fields(resumed.columns, request.selection.columns)
    before_tail = _before_tail(request, resumed, ends)
    tail, after_tail = feed.read_next(table, before_tail, ends)
    ranges = _head_ranges(request, before_tail, ends)
    if not any(ranges.values()):
        return None, tail, after_tail

    # Read the head as if it were the table's next records. `resume` recognizes the formats if no record has yet.
    position = Position({at: offsets.start for at, offsets in ranges.items()}, after_tail.position.topic_id)
    before_head = replace(after_tail, position=position)
    head, state = feed.read_next(table, *feed.resume(before_head, None, ranges.__getitem__, checks_compaction=False))
    has_changed_columns = replace(state, position=after_tail.position, coverage=after_tail.coverage) != after_tail
    if has_changed_columns:
        tail, state = feed.read_next(table, replace(state, position=before_tail.position), ends)
    return head, tail, state


def _before_tail(request: Request, state: State, ends: dict[int, int]) -> State:
    """Returns a state whose next records are the selected ones after the table."""
    selection = request.selection
    start_ms, _ = selection.times_ms
    # The records after the end time of the table are not a part of it.
    _, end_ms = intersect(state.reading.rows.times, selection.times_ms)
    if start_ms is not None and end_ms is not None:
        start_ms = min(start_ms, end_ms)
    state = replace(state, reading=state.reading.with_times((start_ms, end_ms)))
    offsets = {at: min(max(offset, selection.offsets(at).start), ends[at]) for at, offset in state.offsets.items()}
    return replace(state, position=replace(state.position, offsets=offsets))


def _head_ranges(request: Request, state: State, ends: dict[int, int]) -> dict[int, range]:
    """Returns the selected offsets before the table that the topic holds. An empty range is at its partition's end."""
    # After a rollback, the first offsets may belong to other records.
    table_starts = {} if Flaw.REPEATED_OFFSETS in state.coverage.flaws else state.coverage.first_offsets or {}
    ranges = {
        at: overlap(range(start, table_starts.get(at, 0)), request.selection.offsets(at))
        for at, start in request.topic_starts.items()
    }
    return {at: ranges.get(at) or range(end, end) for at, end in ends.items()}


def _has_lost_records(plans: Plans, records: ExportPlan) -> bool:
    """Returns whether the topic has deleted pinned records. Inference may have skipped them, and lack their fields."""
    firsts = {at: first for at, (first, end) in records.ranges.items() if first < end}
    topic_starts = start_offsets_of(plans.plan(Reading())) if firsts else {}
    return any(topic_starts.get(at, first) > first for at, first in firsts.items())


def _check_records(plans: Plans, table: Table, records: ExportPlan, state: State) -> None:
    """Stops where an export would. The result then does not depend on the columns that a query decodes."""
    if problem := first_misfit(records, state):
        raise CorruptRecordError(problem, hint=_BAD_ROWS_HINT, arguments={"bad_rows": "column"})
    may_be_bad = may_have_misfits(records, state) or (records.inference and records.inference.bad_records)
    if state.reading.rules:
        _check_rules(plans, table, records, state)
    elif may_be_bad and not {*ERROR_COLUMNS} & {*records.columns}:
        # Without these columns, the decoder raises an error at a bad record.
        with fetching(records):
            for _ in records.batches():
                pass


def _check_rules(plans: Plans, table: Table, records: ExportPlan, state: State) -> None:
    try:
        check_columns(table, state)
        with fetching(records):
            for rows in records.batches(with_records=True):
                checked_rows(rows, state, partial(nearby_rows, plans, state))
    except (CorruptRecordError, MisuseError) as error:
        # The hints name options of an export, which a scan does not have.
        if "bad_rows" in error.arguments:
            message = without_values(error.message)
            raise CorruptRecordError(message, hint=_BAD_ROWS_HINT, arguments=error.arguments) from None
        if error.arguments:
            hint = "an export stops at such records too, and names the choices; `start` or `end` can leave them out"
            raise type(error)(error.message, hint=hint, arguments={"start": None, "end": None}) from None
        raise


def _selectable_fields(state: State, tail: ExportPlan) -> TableColumns:
    """Adds the columns that only a scan has."""
    record = state.record
    fields = state.fields
    if state.reading.columns.chosen is None:
        # A table leaves these out if all its rows have the same value.
        absent = [name for name in (record.key, record.topic, record.headers) if name not in fields.names]
        only_drops = Rules(dropped=state.reading.rules.dropped)
        fields = columns_after_rules(fields.widen(TableColumns(tail.select(absent))), only_drops)
    if state.reading.rules:
        # The table has no bad rows, but a scan can ask for them. Their raw bytes would have the removed fields.
        fields = fields.widen(select_columns(TableColumns(tail), (VALUE_ERRORS[0], KEY_ERRORS[0])))
    return fields
