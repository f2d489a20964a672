"""Continues a table from its topic: finds where to read, reports lost records, and returns the next ones."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from headwater._headwater import ExportPlan, Loss
from headwater._runtime.checkpoints import accept, warn_of_loss
from headwater._runtime.waits import waiting
from headwater.errors import MisuseError, OffsetError
from headwater.lake._records import columns
from headwater.lake._records.bad_records import Destination, bad_rows_option, naming_filter_choices
from headwater.lake._records.column_warnings import warn_about_mixed_meanings
from headwater.lake._records.columns import RecordTypes
from headwater.lake._records.encoded_types import check_encoded_types
from headwater.lake._records.inference import next_records, types_of, with_new_rows, with_ordering_columns
from headwater.lake._records.plans import Plans, ends_of, fetching, pin
from headwater.lake._records.recognition import with_known_formats
from headwater.lake._records.type_changes import with_wider_numbers
from headwater.lake._state.reading import Reading, check_unchanged
from headwater.lake._state.state import Flaw, Position, Schema, State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.stored_rows import inexact_fields
from headwater.lake._tables.table import Table

NEW_TABLE_HINT = "an export to a new table starts again"


@dataclass(frozen=True)
class Feed:
    """Reads the topic of a table. It remembers nothing: call `resume`, and pass its result to `read_next`."""

    plans: Plans
    bad_records: Destination = Destination.QUERY
    # Reports a loss that `on_data_loss` accepts.
    warn_of_loss: Callable[[str], object] = warn_of_loss
    # Tells the user how to replace the table if its topic was recreated.
    restart_hint: str = NEW_TABLE_HINT

    def reading(self, state: State) -> Reading:
        """Returns how the next records of a table are read. Raises a `MisuseError` if the options conflict with it."""
        check_topic(state, self.plans.topic)
        check_unchanged("current_state", state.has_keys, self.plans.options.current_state)
        return state.reading.continued(self.plans.given)

    def resume(
        self, state: State, table_gap: str | None, wanted: Callable[[int], range], *, checks_compaction: bool
    ) -> tuple[State, dict[int, int]]:
        """Returns the state to continue from, and the offsets to read up to. Stops at a loss that is not accepted.

        Args:
            table_gap: describes commits that the table itself has lost.
            wanted: returns the offsets of a partition that the caller will read.
            checks_compaction: whether compaction of unread records counts as a loss. One check per pass is enough.
        """
        state = replace(state, reading=self.reading(state))
        needs = None
        if checks_compaction and not _is_new(state):
            needs = "state" if state.has_keys else "history"
        plan = self.plans.plan(state.reading, state.position.checkpoint, needs=needs)
        state = self._after_losses(state, plan, table_gap, wanted)

        ends = {partition: min(end, wanted(partition).stop) for partition, end in ends_of(plan).items()}
        if any(state.offsets[at] < end for at, end in ends.items()) or self.plans.given.names_formats:
            state = replace(state, reading=with_known_formats(self.plans, state, self.bad_records))
        return replace(state, partitioning=state.partitioning.for_record(state.record)), ends

    def _after_losses(
        self, state: State, plan: ExportPlan, table_gap: str | None, wanted: Callable[[int], range]
    ) -> State:
        """Reports the losses of a plan, moves the position past them, and notes them in the state."""
        offsets = pin(plan)
        losses = [Loss("truncated", table_gap)] if table_gap else []
        for loss in plan.losses:
            match loss.deleted:
                case (partition, first, end) if max(first, wanted(partition).start) >= min(end, wanted(partition).stop):
                    # Stay before the deleted records, so that a later run that wants them reports the loss.
                    offsets[partition] = first
                case _:
                    losses.append(loss)
        self.accept(losses, state)
        if any(loss.kind in ("recreated", "truncated") for loss in plan.losses):
            state = state.after_rollback()
        if _is_new(state):
            state = state.beginning_at(offsets)
        elif any(loss.kind != "compacted" for loss in losses):
            state = state.with_flaw(Flaw.SKIPPED_RECORDS)
        return replace(state, position=Position.of(offsets))

    def read_next(self, table: Table, state: State, ends: dict[int, int]) -> tuple[ExportPlan, State]:
        """Returns the records from the offsets of `state` up to `ends`, and the state of a table that has them."""
        records, found, after = self._infer(table, state, ends)
        # A wider type may round stored numbers, such as a large integer in a `double`. Only the files can tell.
        wider = with_wider_numbers(state.fields, after.fields) if found.inference else []
        stricter = columns.restricted(state, after, table.schema, found, inexact_fields(table, state, after, wider))
        if stricter != state:
            records, found, after = self._infer(table, stricter, ends)
        warn_about_mixed_meanings(state, after, found)
        return records, after

    def _infer(self, table: Table, state: State, ends: dict[int, int]) -> tuple[ExportPlan, RecordTypes, State]:
        records = self.pin_next_records(state, ends)
        # The next run detects a truncated topic by these records. Fetch them first, to also cover this read.
        with fetching(records):
            last_records = records.end_offsets.last_records
        position = replace(state.position, offsets=state.offsets | ends_of(records), last_records=last_records)

        inferring = waiting("the inference of the columns, which reads all new records", after=6 * SLOW_SECONDS)
        with inferring, naming_filter_choices(state):
            records = with_ordering_columns(records, state)
            if self.bad_records is not Destination.DEAD_LETTERS:
                # Decode while inferring. Dead letters could not use these rows, because they need the raw records.
                records.prepare()
            found = types_of(records, state)
            if position.offsets != state.offsets:
                found = with_new_rows(found, records)
            check_encoded_types(self.plans, state, ends, found.inference)
        if self.bad_records is Destination.DEAD_LETTERS:
            found = replace(found, columns=found.columns.without(list(columns.ERROR_COLUMNS)))
        return records, found, replace(columns.next_columns(state, table.schema, found), position=position)

    def pin_next_records(self, state: State, ends: dict[int, int]) -> ExportPlan:
        """Returns the records from the offsets of `state` up to `ends`, and reports those deleted since `resume`."""
        bad_rows = bad_rows_option(self.bad_records, state.reading, self.plans.given)
        records = next_records(self.plans, state, ends, bad_rows, self._on_data_loss(state))
        # The columns of a table without rows are only guesses, so they must not limit the types of the first records.
        stored = state.schema if state.reading.has_had_rows else Schema()
        records = records.for_table(stored.inference, stored.fields, state.fields.names, state.fixed_fields)
        if pin(records).topic_id != state.position.topic_id:
            raise OffsetError(f"the topic `{state.topic}` was recreated while it was read", retriable=True)
        self.accept(records.losses, state)
        return records

    def accept(self, losses: Sequence[Loss], state: State | None = None) -> None:
        """Warns of the losses that `on_data_loss` accepts for a table with this state, or raises a `DataLossError`."""
        restart = self.restart_hint if state else None
        accept(losses, self._on_data_loss(state), self.warn_of_loss, restart=restart, arguments={"overwrite": None})

    def _on_data_loss(self, state: State | None) -> str:
        """Returns `on_data_loss`. Like a scan, a new table without a start takes the records that still exist."""
        given = self.plans.options.on_data_loss
        return "deleted" if given == "fail" and state and _is_new(state) and self.plans.starts_at_earliest else given


def _is_new(state: State) -> bool:
    """Returns whether a table has had no commit yet."""
    return not state.columns.names


def check_topic(state: State, topic: str) -> None:
    if state.topic != topic:
        raise MisuseError(f"the table follows the topic `{state.topic}`, not `{topic}`", hint="export to a new table")
