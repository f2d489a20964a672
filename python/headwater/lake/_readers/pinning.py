"""Fixes the rows of a scan with `lake=`: the files of the table, and the head and the tail from its topic."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from headwater._headwater import ExportPlan, TableColumns
from headwater._runtime.checkpoints import warn_of_loss
from headwater._sources.pushdown import intersect
from headwater.errors import CorruptRecordError, MisuseError
from headwater.lake._errors import FileChangedError
from headwater.lake._readers.overtaken import check_not_overtaken, unless_overtaken
from headwater.lake._readers.request import Request, resolve
from headwater.lake._readers.selection import EARLIEST, overlap
from headwater.lake._readers.snapshot import Records, Snapshot, needed_fields
from headwater.lake._readers.stored_files import StoredFiles, TableHandle
from headwater.lake._records.bad_records import first_misfit
from headwater.lake._records.columns import with_rules
from headwater.lake._records.feed import Feed
from headwater.lake._records.plans import Plans, pin
from headwater.lake._state.reading import Reading
from headwater.lake._state.rules import Rules
from headwater.lake._state.state import Flaw, Position, State
from headwater.lake._tables.table import CONFLICTS_MAX


def pin_snapshot(plans: Plans, partitions: Sequence[int] | None) -> tuple[Request, Snapshot]:
    """Loads the table and pins its topic. Starts again if an export overtakes that."""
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
    stored = stored._replace(state=_with_first_offsets(request, stored))
    with unless_overtaken(stored):
        head, tail, combined = _pin_topic(request, stored)
        for records in filter(None, (head, tail)):
            _check_values_fit(records, combined)
    selection = request.selection
    has_start = selection.start != EARLIEST or selection.times_ms[0] is not None
    return request, Snapshot(
        selection=selection,
        head=Records.of(head) if head else None,
        stored=stored,
        tail=Records.of(tail),
        combined=combined,
        fields_text=_selectable_fields(combined, tail).to_text(),
        lacks_beginning=not has_start and any(map(request.topic_starts.get, combined.first_offsets or ())),
    )


def _with_first_offsets(request: Request, stored: StoredFiles) -> State:
    """Takes the first offsets from the rows, if an earlier format has not stored them."""
    state = stored.state
    if state.first_offsets is not None or Flaw.REPEATED_OFFSETS in state.flaws:
        return state
    starts = request.topic_starts
    in_both = {at: start for at, start in starts.items() if start < state.offsets[at]}
    lowest = stored.lowest_values(state.record.offset, in_both)
    if lowest is None:
        return state
    firsts = {at: min(offset, lowest.get(at, offset)) for at, offset in state.offsets.items()}
    if any(firsts[at] for at in starts) and not any(starts.values()):
        # The topic has deleted nothing, so the table has only begun late.
        state = replace(state, flaws=state.flaws - {Flaw.SKIPPED_RECORDS})
    return state.beginning_at(firsts)


def _pin_topic(request: Request, stored: StoredFiles) -> tuple[ExportPlan | None, ExportPlan, State]:
    """Returns the head, the tail and the combined state. They get their columns as the commits of an export do."""

    def warn_unless_overtaken(message: str) -> None:
        check_not_overtaken(stored)
        warn_of_loss(message)

    selection = request.selection
    table = stored.table
    feed = Feed(request.plans, warn_of_loss=warn_unless_overtaken)
    state, ends = feed.resume(stored.state, table.gap, selection.offsets, checks_compaction=True)
    # Raises an error if the table lacks a column that the bounds need.
    needed_fields(state.columns, selection.columns)
    state = _at_tail(request, state, ends)
    tail, combined = feed.read_next(table, state, ends)

    head = None
    ranges = _head_ranges(request, state, ends)
    if any(ranges.values()):
        position = Position({at: offsets.start for at, offsets in ranges.items()}, state.position.topic_id)
        at_head = replace(combined, position=position)
        # This recognizes the formats if neither the table nor the tail has a record.
        at_head, head_ends = feed.resume(at_head, None, ranges.__getitem__, checks_compaction=False)
        without_head = combined
        head, combined = feed.read_next(table, at_head, head_ends)
        if (combined.schema, combined.reading) != (without_head.schema, without_head.reading):
            # The head has changed the columns, so the tail needs them too.
            tail, combined = feed.read_next(table, replace(combined, position=state.position), ends)

    if _has_lost_records(request.plans, tail):
        check_not_overtaken(stored)
    return head, tail, combined


def _at_tail(request: Request, state: State, ends: dict[int, int]) -> State:
    """Returns a state whose next records are the selected ones after the table."""
    selection = request.selection
    since, _ = selection.times_ms
    # The records after the end time of the table are not a part of it.
    _, until = intersect(state.reading.times, selection.times_ms)
    state = state.with_reading(times=(since if since is None or until is None else min(since, until), until))
    offsets = {at: min(max(offset, selection.offsets(at).start), ends[at]) for at, offset in state.offsets.items()}
    return replace(state, position=replace(state.position, offsets=offsets))


def _head_ranges(request: Request, state: State, ends: dict[int, int]) -> dict[int, range]:
    """Returns the selected offsets before the table that the topic holds. An empty range is at its partition's end."""
    # After a rollback, the first offsets may belong to other records.
    table_starts = {} if Flaw.REPEATED_OFFSETS in state.flaws else state.first_offsets or {}
    ranges = {
        at: overlap(range(start, table_starts.get(at, 0)), request.selection.offsets(at))
        for at, start in request.topic_starts.items()
    }
    return {at: ranges.get(at) or range(end, end) for at, end in ends.items()}


def _has_lost_records(plans: Plans, records: ExportPlan) -> bool:
    """Returns whether the topic has deleted pinned records. Inference may have skipped them, and lack their fields."""
    firsts = {at: first for at, (first, end) in records.ranges.items() if first < end}
    return bool(firsts) and any(start > firsts.get(at, start) for at, start in pin(plans.plan(Reading())).items())


def _check_values_fit(records: ExportPlan, state: State) -> None:
    """Stops at a record that would stop an export."""
    if problem := first_misfit(records, state):
        hint = '`bad_rows="column"` returns null for such values; an export names the ways to store them'
        raise CorruptRecordError(problem, hint=hint, arguments={"bad_rows": "column"})


def _selectable_fields(state: State, tail: ExportPlan) -> TableColumns:
    """Adds the columns of the record that a table leaves out if all its rows have the same value."""
    if state.reading.columns is not None:
        return state.fields
    record = state.record
    constant = [name for name in (record.key, record.topic, record.headers) if name not in state.fields.names]
    fields = state.fields.widen(TableColumns(tail.select(constant)))
    return with_rules(fields, Rules(state.reading.rules.dropped))
