"""Pins a scan with `lake=`: what is stored, what is still in the topic, and which columns both get."""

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
from headwater.lake._readers.lakes import TableHandle
from headwater.lake._readers.request import Request, resolve
from headwater.lake._readers.selection import EARLIEST, Selection, non_empty
from headwater.lake._readers.snapshot import Records, Snapshot, needed_fields
from headwater.lake._readers.stored_files import StoredFiles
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


def pin_snapshot(plans: Plans, handle: TableHandle, partitions: Sequence[int] | None, check: Check) -> Snapshot:
    """Loads the table and pins its topic. Starts again if records move from the topic to the table meanwhile."""
    for _ in range(CONFLICTS_MAX):
        with suppress(FileChangedError):
            return _pin_once(plans, handle, partitions, check)
        handle = handle.unloaded()
    return _pin_once(plans, handle, partitions, check)


def _pin_once(plans: Plans, handle: TableHandle, partitions: Sequence[int] | None, check: Check) -> Snapshot:
    stored = StoredFiles.load(handle)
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
        head, tail, widened = _plan_head_and_tail(request, stored)
        if _has_lost_records(request.plans, tail):
            stored.check_not_advanced()
        for records in (head, tail):
            if records and non_empty(records.ranges):
                _check_records(request.plans, stored.table, records, widened)
    has_start = selection.start != EARLIEST or selection.times_ms[0] is not None
    both_begin_late = any(request.topic_starts.get(at) for at in stored.first_offsets or ())
    snapshot = Snapshot(
        # An empty table gets the names of its record columns from the topic.
        selection=replace(selection, record=record_columns_of(tail)),
        # Narrowing drops the losses of a plan, which are already reported.
        head=Records(head.narrow(head.ranges), head.columns) if head else None,
        stored=stored,
        tail=Records(tail.narrow(tail.ranges), tail.columns),
        widened=widened,
        fields_text=_selectable_fields(widened, tail).to_text(),
        lacks_beginning=both_begin_late and not has_start,
    )
    check(request, snapshot)
    return snapshot


def _plan_head_and_tail(request: Request, stored: StoredFiles) -> tuple[ExportPlan | None, ExportPlan, State]:
    """Also returns the widened state. A `Feed` widens the columns, so a row has the same types once it is exported."""

    def warn_unless_advanced(message: str) -> None:
        stored.check_not_advanced()
        warn_of_loss(message)

    table = stored.table
    selection = request.selection
    feed = Feed(request.plans, warn_of_loss=warn_unless_advanced)
    state, ends = feed.resume(stored.state, table.gap, selection.offsets, checks_compaction=True)
    # Raises an error if the table lacks a column that the bounds need.
    needed_fields(state.columns, selection.columns)
    state = _within_times(state, selection)
    tail_starts = {at: min(max(offset, selection.offsets(at).start), ends[at]) for at, offset in state.offsets.items()}
    tail_start = replace(state.position, offsets=tail_starts)
    tail, for_tail = feed.read_next(table, replace(state, position=tail_start), ends)

    # After a rollback, the first offsets may belong to other records.
    table_starts = {} if Flaw.REPEATED_OFFSETS in state.coverage.flaws else stored.first_offsets or {}
    ranges = _head_ranges(request, table_starts, ends)
    if not any(ranges.values()):
        return None, tail, for_tail
    head_start = Position({at: offsets.start for at, offsets in ranges.items()}, tail_start.topic_id)
    # This recognizes the formats if neither the table nor the tail has a record.
    at_head = feed.resume(replace(for_tail, position=head_start), None, ranges.__getitem__, checks_compaction=False)
    head, for_both = feed.read_next(table, *at_head)
    head_changes_columns = (for_both.reading, for_both.schema) != (for_tail.reading, for_tail.schema)
    if head_changes_columns:
        tail, for_both = feed.read_next(table, replace(for_both, position=tail_start), ends)
    return head, tail, for_both


def _within_times(state: State, selection: Selection) -> State:
    """Reads only the selected times. The records after the end time of the table are not a part of it."""
    start_ms, _ = selection.times_ms
    _, end_ms = intersect(state.reading.rows.times, selection.times_ms)
    if start_ms is not None and end_ms is not None:
        start_ms = min(start_ms, end_ms)
    return replace(state, reading=state.reading.with_times((start_ms, end_ms)))


def _head_ranges(request: Request, table_starts: dict[int, int], ends: dict[int, int]) -> dict[int, range]:
    """Returns the selected offsets before the table that the topic holds. An empty range is at its partition's end."""
    ranges = {
        at: overlap(range(start, table_starts.get(at, 0)), request.selection.offsets(at))
        for at, start in request.topic_starts.items()
    }
    return {at: ranges.get(at) or range(end, end) for at, end in ends.items()}


def _has_lost_records(plans: Plans, records: ExportPlan) -> bool:
    """Returns whether the topic has deleted pinned records. Inference may have skipped them, and lack their fields."""
    ranges = non_empty(records.ranges)
    topic_starts = start_offsets_of(plans.plan(Reading())) if ranges else {}
    return any(topic_starts.get(at, first) > first for at, (first, _) in ranges.items())


def _check_records(plans: Plans, table: Table, records: ExportPlan, state: State) -> None:
    """Stops where an export would. The result then does not depend on the columns that a query decodes."""
    if problem := first_misfit(records, state):
        raise CorruptRecordError(problem, hint=_BAD_ROWS_HINT, arguments={"bad_rows": "column"})
    may_be_bad = may_have_misfits(records, state) or (records.inference and records.inference.bad_records)
    decoder_raises = {*ERROR_COLUMNS}.isdisjoint(records.columns)
    if state.reading.rules:
        _check_rules(plans, table, records, state)
    elif may_be_bad and decoder_raises:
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
