"""Continues a table from its topic: finds where to read, reports lost records, and returns the next ones."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from headwater._headwater import ExportPlan, Loss
from headwater._runtime.checkpoints import accept, warn_of_loss
from headwater._runtime.waits import waiting
from headwater._sources.pushdown import overlap
from headwater.errors import MisuseError, OffsetError
from headwater.lake._records.bad_records import Destination, effective_bad_rows, with_filter_hints
from headwater.lake._records.column_warnings import warn_about_mixed_meanings
from headwater.lake._records.encoded_types import check_encoded_types
from headwater.lake._records.evolution import evolve_schema, wider_numbers, with_new_limits
from headwater.lake._records.inference import ERROR_COLUMNS, RecordTypes, next_records, types_of, with_ordering_columns
from headwater.lake._records.plans import Needs, Plans, ends_of, fetching, start_offsets_of
from headwater.lake._records.recognition import with_known_formats
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.reading import Reading
from headwater.lake._state.run_options import check_unchanged, continued_reading
from headwater.lake._state.state import Position, Schema, State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.stored_rows import inexact_fields
from headwater.lake._tables.table import Table

_NEW_TABLE_HINT = "an export to a new table starts again"


class Resumed(NamedTuple):
    state: State
    # The offset to read up to in each partition.
    ends: dict[int, int]


class NextRecords(NamedTuple):
    records: ExportPlan
    # The state of the table once it has these records.
    state: State


@dataclass(frozen=True)
class Feed:
    """Reads the topic of a table. It is stateless: call `resume`, and pass its result to `read_next`."""

    plans: Plans
    bad_records: Destination = Destination.QUERY
    # Reports a loss that `on_data_loss` accepts.
    warn_of_loss: Callable[[str], object] = warn_of_loss
    # Tells the user how to replace the table if its topic was recreated.
    restart_hint: str = _NEW_TABLE_HINT

    def reading(self, state: State) -> Reading:
        """Returns how the next records of a table are read. Raises a `MisuseError` if the options conflict with it."""
        check_topic(state, self.plans.topic)
        check_unchanged("current_state", state.is_current_state, self.plans.options.current_state)
        return continued_reading(state.reading, self.plans.given, is_provisional=state.is_provisional)

    def resume(
        self, state: State, table_gap: str | None, wanted: Callable[[int], range], *, checks_compaction: bool
    ) -> Resumed:
        """Finds where the table continues. Raises a `DataLossError` for a loss that `on_data_loss` does not accept.

        Args:
            table_gap: describes commits that the table itself has lost.
            wanted: returns the offsets of a partition that the caller will read.
            checks_compaction: whether compaction of unread records counts as a loss. One check per pass is enough.
        """
        state = replace(state, reading=self.reading(state))
        needs: Needs | None = None
        if checks_compaction and not state.is_new:
            needs = "state" if state.is_current_state else "history"
        plan = self.plans.plan(state.reading, state.position.checkpoint, needs=needs)
        state, losses = _skip_losses(state, plan, table_gap, wanted)
        self.accept(losses, state)

        ends = {partition: min(end, wanted(partition).stop) for partition, end in ends_of(plan).items()}
        if any(state.offsets[at] < end for at, end in ends.items()) or self.plans.given.formats.is_named:
            state = with_known_formats(self.plans, state, self.bad_records)
        return Resumed(replace(state, partitioning=state.partitioning.for_record(state.record)), ends)

    def read_next(self, table: Table, state: State, ends: dict[int, int]) -> NextRecords:
        """Returns the records from the offsets of `state` up to `ends`, with the columns that they need."""
        records, found, position = self._infer_next_records(state, ends)
        after = evolve_schema(state, table.schema, found)
        # Limits are rare, and only known once the types are. The table stores them, so later commits infer only once.
        inexact = inexact_fields(table, state, after, wider_numbers(state, after, found))
        if limited := with_new_limits(state, after, table.schema, found, inexact):
            records, found, position = self._infer_next_records(limited, ends)
            after = evolve_schema(limited, table.schema, found)
        warn_about_mixed_meanings(state, after, found)
        return NextRecords(records, replace(after, position=position))

    def _infer_next_records(self, state: State, ends: dict[int, int]) -> tuple[ExportPlan, RecordTypes, Position]:
        """Returns the next records, their types, and the position of the table after them."""
        records = self.pin_next_records(state, ends)
        position = _position_after(records, state)
        has_dead_letters = self.bad_records is Destination.DEAD_LETTERS
        inferring = waiting("the inference of the columns, which reads all new records", after=6 * SLOW_SECONDS)
        with inferring, with_filter_hints(state, self.bad_records):
            records = with_ordering_columns(records, state)
            if not has_dead_letters:
                # Decode while inferring. Dead letters could not use these rows, because they need the raw records.
                records.prepare()
            found = types_of(records, state, advances=position.offsets != state.offsets)
            check_encoded_types(self.plans, state, ends, found.inference)
        if has_dead_letters:
            found = replace(found, columns=found.columns.without(list(ERROR_COLUMNS)))
        return records, found, position

    def pin_next_records(self, state: State, ends: dict[int, int]) -> ExportPlan:
        """Returns the records from the offsets of `state` up to `ends`, and reports those deleted since `resume`."""
        bad_rows = effective_bad_rows(self.bad_records, state.reading, self.plans.given)
        records = next_records(self.plans, state, ends, bad_rows, self._on_data_loss(state))
        # The columns of a provisional table are only guesses, so they must not limit the types of the first records.
        stored = Schema() if state.is_provisional else state.schema
        records = records.for_table(stored.inference, stored.fields, state.fields.names, state.fixed_fields)
        if start_offsets_of(records).topic_id != state.position.topic_id:
            raise OffsetError(f"the topic `{state.topic}` was recreated while it was read", retriable=True)
        self.accept(records.losses, state)
        return records

    def accept(self, losses: Sequence[Loss], state: State | None = None) -> None:
        """Warns of the losses that `on_data_loss` accepts for a table with this state, or raises a `DataLossError`."""
        restart = self.restart_hint if state else None
        accept(losses, self._on_data_loss(state), self.warn_of_loss, restart=restart, arguments={"overwrite": None})

    def _on_data_loss(self, state: State | None) -> str:
        """Like a scan, a new table without a start takes the records that still exist."""
        given = self.plans.options.on_data_loss
        return "deleted" if given == "fail" and state and state.is_new and self.plans.starts_at_earliest else given


def _skip_losses(
    state: State, plan: ExportPlan, table_gap: str | None, wanted: Callable[[int], range]
) -> tuple[State, list[Loss]]:
    """Returns the state that continues after the losses and records them, and the losses to report."""
    offsets = start_offsets_of(plan)
    losses = [Loss("truncated", table_gap)] if table_gap else []
    for loss in plan.losses:
        match loss.deleted:
            case (partition, first, end) if not overlap(range(first, end), wanted(partition)):
                # Stay before the deleted records, so that a later run that wants them reports the loss.
                offsets[partition] = first
            case _:
                losses.append(loss)
    if any(loss.kind in ("recreated", "truncated") for loss in plan.losses):
        state = state.after_rollback()
    if state.is_new:
        state = replace(state, coverage=state.coverage.beginning_at(offsets))
    elif any(loss.kind != "compacted" for loss in losses):
        state = state.with_flaw(Flaw.SKIPPED_RECORDS)
    return replace(state, position=Position.of(offsets)), losses


def _position_after(records: ExportPlan, state: State) -> Position:
    # The next run detects a truncated topic by the last records. Fetch them before the others, to also cover this read.
    with fetching(records):
        last_records = records.end_offsets.last_records
    return replace(state.position, offsets=state.offsets | ends_of(records), last_records=last_records)


def check_topic(state: State, topic: str) -> None:
    if state.topic != topic:
        raise MisuseError(f"the table follows the topic `{state.topic}`, not `{topic}`", hint="export to a new table")
