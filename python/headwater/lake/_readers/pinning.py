"""Fixes the rows of a scan with `lake=`: the files of the table, and the head and the tail from its topic."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from headwater._headwater import ExportPlan, TableColumns
from headwater._runtime.checkpoints import warn_of_loss
from headwater._sources.pushdown import intersect, overlap
from headwater.errors import CorruptRecordError, MisuseError
from headwater.lake._errors import FileChangedError
from headwater.lake._readers.request import Request, resolve
from headwater.lake._readers.selection import EARLIEST
from headwater.lake._readers.snapshot import Records, Snapshot, needed_fields
from headwater.lake._readers.stored_files import StoredFiles, TableHandle
from headwater.lake._readers.tail import check_not_advanced, rechecking_losses
from headwater.lake._records.bad_records import first_misfit
from headwater.lake._records.feed import Feed, NextRecords
from headwater.lake._records.plans import Plans, start_offsets_of
from headwater.lake._rules.schema import columns_after_rules
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.reading import Reading
from headwater.lake._state.rules import Rules
from headwater.lake._state.state import Position, State
from headwater.lake._tables.table import CONFLICTS_MAX, Table


def pin_snapshot(plans: Plans, partitions: Sequence[int] | None) -> tuple[Request, Snapshot]:
    """Loads the table and pins its topic. Starts again if records move from the topic to the table meanwhile."""
    for _ in range(CONFLICTS_MAX):
        with suppress(FileChangedError):
            return _pin_once(plans, partitions)
    return _pin_once(plans, partitions)


def _pin_once(plans: Plans, partitions: Sequence[int] | None) -> tuple[Request, Snapshot]:
    options = plans.options
    stored = StoredFiles.load(TableHandle(options.lake, options.catalog, options.storage_options))
    if stored.state.current:
        raise MisuseError(
            f"`lake` needs a table with the history of the topic, but `{stored.table.name}` has its current state",
            hint="read that table with DuckDB, Polars, pandas or Spark",
            arguments={"lake": None},
        )
    request = resolve(plans, partitions, stored)
    stored = stored.without_missing(request.selection.among(stored.files, stored.state))
    stored = stored.with_estimated_first_offsets(request.topic_starts)
    with rechecking_losses(stored):
        head, tail, result_state = _pin_topic(request, stored)
        if _has_lost_records(request.plans, tail):
            check_not_advanced(stored)
        for records in filter(None, (head, tail)):
            _check_values_fit(records, result_state)
    selection = request.selection
    has_start = selection.start != EARLIEST or selection.times_ms[0] is not None
    return request, Snapshot(
        selection=selection,
        head=Records.of(head) if head else None,
        stored=stored,
        tail=Records.of(tail),
        result_state=result_state,
        fields_text=_selectable_fields(result_state, tail).to_text(),
        lacks_beginning=not has_start and any(map(request.topic_starts.get, result_state.coverage.first_offsets or ())),
    )


class _TopicRecords(NamedTuple):
    head: ExportPlan | None
    tail: ExportPlan
    # The state of the table after an export of both.
    state: State


def _pin_topic(request: Request, stored: StoredFiles) -> _TopicRecords:
    """Pins the head and the tail, and infers their columns in the same way as an export."""

    def warn_unless_advanced(message: str) -> None:
        check_not_advanced(stored)
        warn_of_loss(message)

    table = stored.table
    feed = Feed(request.plans, warn_of_loss=warn_unless_advanced)
    resumed, ends = feed.resume(stored.state, table.gap, request.selection.offsets, checks_compaction=True)
    # Raises an error if the table lacks a column that the bounds need.
    needed_fields(resumed.columns, request.selection.columns)
    before_tail = _before_tail(request, resumed, ends)
    tail = feed.read_next(table, before_tail, ends)
    head = _pin_head(feed, table, tail.state, _head_ranges(request, before_tail, ends))
    if head is None:
        return _TopicRecords(None, tail.records, tail.state)
    if _reads_alike(head.state, tail.state):
        return _TopicRecords(head.records, tail.records, head.state)
    # The head has changed the columns, so the tail needs them too.
    tail = feed.read_next(table, replace(head.state, position=before_tail.position), ends)
    return _TopicRecords(head.records, tail.records, tail.state)


def _reads_alike(one: State, other: State) -> bool:
    return (one.schema, one.reading, one.is_provisional) == (other.schema, other.reading, other.is_provisional)


def _pin_head(feed: Feed, table: Table, state: State, ranges: dict[int, range]) -> NextRecords | None:
    """Reads the ranges as if they were the next records of a table with this state. Returns None if all are empty."""
    if not any(ranges.values()):
        return None
    position = Position({at: offsets.start for at, offsets in ranges.items()}, state.position.topic_id)
    # This recognizes the formats if neither the table nor the tail has a record.
    resumed, ends = feed.resume(replace(state, position=position), None, ranges.__getitem__, checks_compaction=False)
    return feed.read_next(table, resumed, ends)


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


def _check_values_fit(records: ExportPlan, state: State) -> None:
    """Raises a `CorruptRecordError` for a value that does not fit its column, as an export would."""
    if problem := first_misfit(records, state):
        hint = '`bad_rows="column"` returns null for such values; an export names the ways to store them'
        raise CorruptRecordError(problem, hint=hint, arguments={"bad_rows": "column"})


def _selectable_fields(state: State, tail: ExportPlan) -> TableColumns:
    """Adds the columns of the record that a table leaves out if all its rows have the same value."""
    if state.reading.columns.chosen is not None:
        return state.fields
    record = state.record
    constant = [name for name in (record.key, record.topic, record.headers) if name not in state.fields.names]
    fields = state.fields.widen(TableColumns(tail.select(constant)))
    return columns_after_rules(fields, Rules(state.reading.rules.dropped))
