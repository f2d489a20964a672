"""The topic of a table: where the table continues, what it has lost, and the records that it lacks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from headwater._clients.types import Offsets
from headwater._headwater import ExportPlan, Loss, TableColumns
from headwater._process import user_warnings
from headwater._runtime.checkpoints import accept, describe_expired_keys, warn_of_loss
from headwater._runtime.waits import waiting
from headwater._sources.names import ALL_FIELDS, SOURCE_TIME
from headwater.errors import MisuseError, OffsetError
from headwater.lake._messages import log, quoted
from headwater.lake._records import columns
from headwater.lake._records.bad_records import naming_filter_choices
from headwater.lake._records.column_warnings import warn_about_mixed_meanings
from headwater.lake._records.encoded_types import check_encoded_types
from headwater.lake._records.plans import Plans, at_time, ends_of, fetching, pin
from headwater.lake._records.recognition import recognized, with_known_formats
from headwater.lake._records.type_changes import with_wider_numbers
from headwater.lake._state.partitioning import Partitioning
from headwater.lake._state.reading import Reading, Unchosen, check_unchanged
from headwater.lake._state.state import Current, Flaw, Position, Schema, State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.stored_rows import inexact_fields
from headwater.lake._tables.table import Table


@dataclass
class Feed:
    """Reads the topic of a table. An export calls `begin` once, and then `resume` and `read_next` for each commit."""

    plans: Plans
    # Whether the records will be stored in the table.
    is_export: bool = False
    # Whether bad records go to another topic instead of the table.
    has_dead_letters: bool = False
    # Reports an accepted loss.
    warn_of_loss: Callable[[str], object] = warn_of_loss
    # How the user replaces the table if its topic was recreated.
    restart_hint: str = "an export to a new table starts again"

    def accept(self, losses: Sequence[Loss], state: State | None = None) -> None:
        """Warns of the losses of the table with this state, or raises a `DataLossError`."""
        restart = self.restart_hint if state else None
        accept(losses, self._on_data_loss(state), self.warn_of_loss, restart=restart, arguments={"overwrite": None})

    @property
    def _starts_at_earliest(self) -> bool:
        return self.plans.options.start in (None, "earliest")

    def _on_data_loss(self, state: State | None) -> str:
        """Returns `on_data_loss`. Like a scan, a new table without a start takes the records that still exist."""
        given = self.plans.options.on_data_loss
        is_new = state is not None and not state.columns.names
        return "deleted" if is_new and self._starts_at_earliest and given == "fail" else given

    def begin(
        self, stored: State | None, partitioning: Partitioning, *, is_following: bool
    ) -> tuple[State, dict[int, int]]:
        """Resolves the positions of a run. Returns the state of a new table, and the offsets at which the run ends."""
        plans = self.plans
        options = plans.options
        has_keys = stored.has_keys if stored else bool(options.current_state)
        if stored:
            reading = self.reading(stored)
        else:
            reading = replace(plans.given, bad_rows=plans.given.bad_rows or Unchosen.BAD_ROWS)
            expects_bad = self._expects_bad(reading)
            reading = recognized(plans, reading, options.start, options.end, has_keys=has_keys, expects_bad=expects_bad)
        plan = plans.plan(reading, options.start, options.end)
        reading = replace(reading, times=plan.times)
        if stored:
            if plan.offset_limits[0] is not None:
                log.warning("ignoring the start, because the table continues from its own offsets")
            plan = plans.plan(reading, end=options.end)
        starts = pin(plan)
        self.accept(plan.losses)
        # An export that follows gets the records of open transactions later.
        if not is_following:
            for shortfall in plan.shortfalls:
                user_warnings.warn(shortfall)
        position = Position(dict(starts), starts.topic_id)
        current = Current() if has_keys else None
        first = State(plans.topic, position, reading, partitioning.for_record(reading.record), current=current)
        return first, ends_of(plan)

    def warn_of_late_start(self, first: State) -> None:
        """Warns if a new table lacks records that it needs, although the user has not chosen a start."""
        if first.has_keys and self._starts_at_earliest and any(first.offsets.values()):
            self.warn_of_loss(describe_expired_keys(first.topic))

    def end_offsets(self, state: State) -> Offsets:
        """Returns the first offset of each partition that the table lacks, also because of its end time."""
        end_ms = state.reading.times[1]
        if end_ms is None:
            return state.position.checkpoint
        later = pin(self.plans.plan(state.reading, at_time(end_ms)))
        offsets = {at: min(offset, later.get(at, offset)) for at, offset in state.offsets.items()}
        return replace(state.position, offsets=offsets).checkpoint

    def reading(self, state: State) -> Reading:
        """Returns how the next records of a table are read. Raises a `MisuseError` if the options conflict with it."""
        check_topic(state, self.plans.topic)
        check_unchanged("current_state", state.has_keys, self.plans.options.current_state)
        return state.reading.continued(self.plans.given)

    def _expects_bad(self, reading: Reading) -> bool:
        """Returns whether any number of values may be undecodable, because they become dead letters."""
        return self.has_dead_letters and reading.with_formats_of(self.plans.given).value_format != "bytes"

    def resume(
        self, state: State, table_gap: str | None, wanted: Callable[[int], range], *, checks_compaction: bool
    ) -> tuple[State, dict[int, int]]:
        """Returns the state to continue from, after the losses that the user accepts, and the offsets to read up to.

        `wanted` returns the offsets of a partition that this run reads.
        """
        reading = self.reading(state)
        is_new = not state.columns.names
        needs = "state" if state.has_keys else "history"
        plan = self.plans.plan(
            reading, state.position.checkpoint, needs=needs if checks_compaction and not is_new else None
        )
        offsets = pin(plan)

        losses = [Loss("truncated", table_gap)] if table_gap else []
        for loss in plan.losses:
            match loss.deleted:
                case (partition, first, end) if not overlap(range(first, end), wanted(partition)):
                    # The run that wants these records will report them.
                    offsets[partition] = first
                case _:
                    losses.append(loss)
        self.accept(losses, state)
        if any(loss.kind in ("recreated", "truncated") for loss in plan.losses):
            state = state.after_rollback()
        if is_new:
            state = state.beginning_at(offsets)
        elif any(loss.kind != "compacted" for loss in losses):
            state = state.with_flaw(Flaw.SKIPPED_RECORDS)
        state = replace(state, position=Position.of(offsets), reading=reading)

        ends = {partition: min(end, wanted(partition).stop) for partition, end in ends_of(plan).items()}
        if any(offsets[at] < end for at, end in ends.items()) or self.plans.given.names_formats:
            reading = with_known_formats(self.plans, state, expects_bad=self._expects_bad(reading))
        return replace(state, reading=reading, partitioning=state.partitioning.for_record(reading.record)), ends

    def read_next(self, table: Table, state: State, ends: dict[int, int]) -> tuple[ExportPlan, State]:
        """Returns the records from the offsets of `state` up to `ends`, and the state of a table that has them."""
        records, found, after = self._infer(table, state, ends)
        # Check the stored values, because the types do not tell whether a `double` holds all integers exactly, and
        # inference does not see the values of Avro.
        wider = with_wider_numbers(state.fields, after.fields) if found.inference else []
        stricter = columns.restricted(state, after, table.schema, found, inexact_fields(table, state, after, wider))
        if stricter != state:
            records, found, after = self._infer(table, stricter, ends)
        warn_about_mixed_meanings(state, after, found)
        return records, after

    def _infer(self, table: Table, state: State, ends: dict[int, int]) -> tuple[ExportPlan, columns.RecordTypes, State]:
        records = self.pin_next_records(state, ends)
        # Look up the last records before reading, so that a rollback during the read is noticed afterwards.
        with fetching(records):
            last_records = records.end_offsets.last_records
        position = replace(state.position, offsets=state.offsets | ends_of(records), last_records=last_records)

        with (
            waiting("the inference of the columns, which reads all new records", after=6 * SLOW_SECONDS),
            naming_filter_choices(state),
        ):
            records = with_ordering_columns(records, state)
            if not self.has_dead_letters:
                records.prepare()
            found = types_of(records, state, has_offsets=position.offsets != state.offsets)
            self.check_encoded_types(state, ends, found)
        after = columns.next_columns(state, table.schema, found, stores_bad_rows=not self.has_dead_letters)
        return records, found, replace(after, position=position)

    def check_encoded_types(self, state: State, ends: dict[int, int], found: columns.RecordTypes) -> None:
        check_encoded_types(state, found.inference, lambda: self.next_records(state, ends, "column", "warn"))

    def next_records(
        self, state: State, ends: dict[int, int], bad_rows: str | Unchosen | None, on_data_loss: str
    ) -> ExportPlan:
        """Returns the records and the columns of a table, from its offsets up to `ends`."""
        reading = replace(state.reading, columns=tuple(columns.columns_to_read(state)), bad_rows=bad_rows)
        if state.schema.declared_types and reading.value_schema is None:
            fields = [f"{quoted(name)} {type}" for name, type in state.schema.declared_types.items()]
            reading = replace(reading, value_schema=", ".join([*fields, "..."]))
        start_ms, end_ms = reading.times
        start = (state.position.checkpoint, at_time(start_ms))
        end = (Offsets(ends, state.position.topic_id), at_time(end_ms))
        return self.plans.plan(reading, start, end, on_data_loss=on_data_loss)

    def pin_next_records(self, state: State, ends: dict[int, int]) -> ExportPlan:
        """Returns the records from the offsets of `state` up to `ends`, and reports their losses."""
        records = self.next_records(state, ends, self._bad_rows(state.reading), self._on_data_loss(state))
        # Until a table has had a row, its columns decide nothing.
        stored = state.schema if state.reading.has_had_rows else Schema()
        records = records.for_table(stored.inference, stored.fields, state.fields.names, state.fixed_fields)
        if pin(records).topic_id != state.position.topic_id:
            raise OffsetError(f"the topic `{state.topic}` was recreated while it was read", retriable=True)
        self.accept(records.losses, state)
        return records

    def _bad_rows(self, reading: Reading) -> str | Unchosen | None:
        """Returns what the engine must do with a bad record."""
        if self.has_dead_letters:
            if selected := set(columns.ERROR_COLUMNS).intersection(reading.columns or ()):
                problem = f"`dead_letters` replaces the column `{min(selected)}`"
                raise MisuseError(problem, arguments={"dead_letters": None})
            # Bad records must be marked, so that they can be sent. Among bytes, one that a filter cannot read is not.
            return "fail" if reading.filter and not reading.has_fields else "column"
        if self.is_export:
            return "fail" if reading.leaves_out_fields else reading.bad_rows
        # A table with rules has no column for the reason, so a query would get a row of nulls unasked.
        return "fail" if reading.rules and self.plans.given.bad_rows != "column" else reading.bad_rows


def check_topic(state: State, topic: str) -> None:
    if state.topic != topic:
        raise MisuseError(f"the table follows the topic `{state.topic}`, not `{topic}`", hint="export to a new table")


def types_of(records: ExportPlan, state: State, *, has_offsets: bool) -> columns.RecordTypes:
    """Infers the types of records. `has_offsets` says whether their ranges have any."""
    inference = records.inference
    found = TableColumns(records)
    return columns.RecordTypes(
        columns=found,
        inference=inference,
        value_fields=records.value_schema.names if inference and records.value_schema else (),
        unused=records.unused_columns if columns.adapts_to_records(state) else (),
        has_decoded_keys=records.formats.key_format != "bytes",
        has_rows=has_offsets and not (inference and inference.records == 0),
        record_type=records.first_record_type() if has_offsets and "__type" not in found.names else None,
    )


def with_ordering_columns(records: ExportPlan, state: State) -> ExportPlan:
    """Also selects the database's time for a current state, where it orders truncations. Only inference shows it."""
    selected = records.selection or []
    lacks_time = state.has_keys and not {ALL_FIELDS, SOURCE_TIME} & {*selected}
    if lacks_time and records.value_schema and SOURCE_TIME in records.value_schema.names:
        return records.select([*selected, SOURCE_TIME])
    return records


def overlap(one: range, other: range) -> range:
    return range(max(one.start, other.start), min(one.stop, other.stop))
