"""The topic of a table: the records that the table lacks, and the columns that hold them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from headwater._clients.types import ClusterOrFiles, Offsets
from headwater._headwater import (
    ExportPlan,
    Inference,
    Loss,
    Migration,
    Retyping,
    SchemaCache,
    TableColumns,
    TableRows,
    has_registry_url,
    is_backup,
    pinned,
)
from headwater._process import user_warnings
from headwater._runtime.checkpoints import accept, check_on_data_loss, warn_of_loss
from headwater._runtime.waits import waiting
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS
from headwater._sources.options import CHANGES, ReadOptions
from headwater.errors import MisuseError, OffsetError
from headwater.lake._commits.kinds import CommitKind, kind_of
from headwater.lake._errors import warn
from headwater.lake._formats.directory import can_replace
from headwater.lake._state.reading import UNKNOWN_ENVELOPE, Reading, check_unchanged
from headwater.lake._state.state import Current, Flaw, Partitioning, Position, State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.columns import check_chosen_json, with_time_types
from headwater.lake._tables.data_files import inexact_columns
from headwater.lake._tables.table import Table, log, quoted

ERROR_COLUMNS = VALUE_ERRORS + KEY_ERRORS
# No real record has a later timestamp: the year 2109, in ms.
TIME_MS_MAX = 1 << 42


class Feed:
    """Reads the topic of a table. An export calls `begin` once, and then `resume` and `read` for each commit.

    Args:
        schemas: a cache that all plans use in place of `schema_registry`.
        has_dead_letters: whether bad records go to another topic instead of the table.
        warn_of_loss: reports an accepted loss.
    """

    def __init__(
        self,
        topic: str,
        cluster: ClusterOrFiles,
        options: ReadOptions,
        *,
        schemas: SchemaCache | None = None,
        has_dead_letters: bool = False,
        warn_of_loss: Callable[[str], object] = warn_of_loss,
    ) -> None:
        check_on_data_loss(options.on_data_loss)
        self._topic = topic
        self._origin = cluster
        # `begin` replaces a backup with one snapshot of it.
        self._cluster = cluster
        self._options = options
        self._schemas = schemas
        self._has_dead_letters = has_dead_letters
        self._warn_of_loss = warn_of_loss
        # The client settings can also name a registry.
        has_registry = options.schema_registry is not None or (
            not is_backup(cluster) and has_registry_url(cluster, options.config)
        )
        self._given = Reading.of(options, needs_registry=has_registry)
        # How the user replaces the table if its topic was recreated.
        self._restart_hint = "an export to a new table starts again"
        self._has_reported_bytes = False

    def _plan(
        self,
        reading: Reading,
        start: Any = None,
        end: Any = None,
        *,
        on_data_loss: str = "warn",
        needs: str | None = None,
    ) -> ExportPlan:
        """Creates every plan. The options of the run add what a table does not store."""
        uses_registry = reading.is_decoded or reading.needs_registry
        registry = (self._schemas or self._options.schema_registry) if uses_registry else None
        run = replace(self._options, start=start, end=end, on_data_loss=on_data_loss, schema_registry=registry)
        options = reading.applied_to(run)
        return ExportPlan(self._topic, self._cluster, options, needs=needs, wraps_values=reading.wraps_values)

    def bounds(self) -> ExportPlan:
        """Returns the undecoded records between the `start` and the `end` of the options. No loss is an error."""
        return self._plan(Reading(), self._options.start, self._options.end)

    def _pin(self, plan: ExportPlan) -> Offsets:
        """Pins the offsets of a plan, and returns its start."""
        with waiting(f"the cluster to list the offsets of `{self._topic}`", after=SLOW_SECONDS):
            return plan.start_offsets

    def accept(self, losses: Sequence[Loss], state: State | None = None) -> None:
        """Warns of the losses of the table with this state, or raises a `DataLossError`."""
        restart = self._restart_hint if state else None
        accept(losses, self._on_data_loss(state), self._warn_of_loss, restart=restart, arguments={"overwrite": None})

    @property
    def _starts_at_earliest(self) -> bool:
        return self._options.start in (None, "earliest")

    def _on_data_loss(self, state: State | None) -> str:
        """Returns `on_data_loss`. Like a scan, a new table without a start takes the records that still exist."""
        is_new = state is not None and not state.columns.names
        if is_new and self._starts_at_earliest and self._options.on_data_loss == "fail":
            return "deleted"
        return self._options.on_data_loss

    def begin(self, table: Table, partition_by: str | None, *, is_following: bool) -> tuple[State, dict[int, int]]:
        """Resolves the positions of a run. Returns the state of a new table, and the offsets at which the run ends."""
        options = self._options
        stored = table.state
        self._cluster = pinned(self._origin, options.storage_options)
        if can_replace(table) and not is_following:
            self._restart_hint = "`overwrite=True` replaces the table"

        is_current = stored.current is not None if stored else options.current_state
        state = State(self._topic, Position(), self._given, Partitioning(), current=Current() if is_current else None)
        kind = kind_of(state)
        reading = self._reading(stored) if stored else self._recognized(self._given, kind, options.start, options.end)
        plan = self._plan(reading, options.start, options.end)
        reading = replace(reading, times=plan.times)
        kind.check_options(reading, options.end)
        if stored:
            if plan.offset_limits[0] is not None:
                log.warning("ignoring the start, because the table continues from its own offsets")
            plan = self._plan(reading, end=options.end)
            partition_by = partition_by or stored.partitioning.source

        starts = self._pin(plan)
        position = Position(dict(starts), starts.topic_id)
        self.accept(plan.losses)
        # An export that follows gets the records of open transactions later.
        if not is_following:
            for shortfall in plan.shortfalls:
                user_warnings.warn(shortfall)
        partitioning = Partitioning(reading.column_name(partition_by))
        return replace(state, position=position, reading=reading, partitioning=partitioning), _ends(plan)

    def _recognized(self, reading: Reading, kind: CommitKind, start: Any, end: Any) -> Reading:
        """Returns a reading with the formats of these records. It is provisional if they do not show them."""
        named = reading.with_formats_of(self._given)
        asked = replace(named, value_format=named.value_format or "auto", columns=None)
        if self._has_dead_letters and asked.has_fields:
            asked = replace(asked, bad_rows="column")
        if asked.envelope == CHANGES:
            # Whether it applies depends on the format, which the user may have named since.
            asked = replace(asked, envelope=None)
        plan = self._plan(asked, start, end)
        with waiting(f"the cluster to return the first records of `{self._topic}`", after=SLOW_SECONDS):
            found = kind.for_recognition(plan).recognize()
        if found.description:
            log.info("reading %s as %s", self._topic, found.description)

        envelope = None if found.envelope == "auto" else found.envelope
        if not found.is_final:
            # The first values will decide the envelope, even if the table has stored tombstones by then.
            envelope = envelope or UNKNOWN_ENVELOPE
        return replace(
            reading,
            value_format=_format_to_store(found.value_format, named.value_format),
            key_format=_format_to_store(found.key_format, named.key_format),
            envelope=envelope,
            wraps_values=found.wraps_values,
            is_provisional=not found.is_final,
        )

    def warn_of_late_start(self, first: State) -> None:
        """Warns if a new table lacks records that it needs, although the user has not chosen a start."""
        problem = kind_of(first).describe_late_start(self._topic)
        if problem and self._starts_at_earliest and any(first.offsets.values()):
            self._warn_of_loss(problem)

    def ends_at_same_time(self, state: State, goal: dict[int, int], records_max: int) -> dict[int, int]:
        """Returns offsets up to `goal` that cut all partitions at the same timestamp.

        They are at most `records_max` ahead of the table, unless more records than that have the first timestamp.
        """
        plan = self._plan(state.reading, state.position.checkpoint).select([])
        unread = {at: (offset, max(goal[at], offset)) for at, offset in state.offsets.items()}
        # A binary search for the timestamp. A cut at `low_ms` has few enough records, and one at `high_ms` too many.
        low_ms = 0
        low_ends = state.offsets
        high_ms = TIME_MS_MAX
        high_ends = goal
        while high_ms - low_ms > 1:
            time_ms = (low_ms + high_ms) // 2
            with waiting(f"the cluster to list the offsets of `{self._topic}`", after=SLOW_SECONDS):
                later = plan.narrow(unread, (time_ms, None)).ranges
            ends = {at: min(max(later[at][0], first), end) for at, (first, end) in unread.items()}
            count = sum(ends.values()) - sum(state.offsets.values())
            if count > records_max:
                high_ms = time_ms
                high_ends = ends
            elif 4 * count >= 3 * records_max:
                # A commit that is three quarters full is good enough.
                return ends
            else:
                low_ms = time_ms
                low_ends = ends
        return high_ends if low_ends == state.offsets else low_ends

    def ends(self, state: State) -> dict[int, int]:
        """Returns the current end of each partition of a table."""
        return _ends(self._plan(self._reading(state)))

    def end_offsets(self, state: State) -> Offsets:
        """Returns the first offset of each partition that the table lacks, also because of its end time."""
        end_ms = state.reading.times[1]
        if end_ms is None:
            return state.position.checkpoint
        later = self._pin(self._plan(state.reading, _time(end_ms)))
        offsets = {at: min(offset, later.get(at, offset)) for at, offset in state.offsets.items()}
        return replace(state.position, offsets=offsets).checkpoint

    def time_of_source(self, state: State) -> tuple[int, int] | None:
        """See `ExportPlan.time_of_source`."""
        with waiting("the cluster to tell its time", after=SLOW_SECONDS):
            return self._plan(state.reading).time_of_source()

    def _reading(self, state: State) -> Reading:
        """Returns how the next records of a table are read. Raises a `MisuseError` if the options conflict with it."""
        if state.topic != self._topic:
            raise MisuseError(
                f"the table follows the topic `{state.topic}`, not `{self._topic}`", hint="export to a new table"
            )
        if state.current:
            check_unchanged("current_state", True, self._options.current_state)
        elif self._options.current_state:
            check_unchanged("current_state", None, True)
        return state.reading.continued(self._given)

    def resume(
        self, state: State, table_gap: str | None, wanted: Callable[[int], range], *, checks_compaction: bool
    ) -> tuple[State, dict[int, int]]:
        """Returns the state to continue from, after the losses that the user accepts, and the offsets to read up to.

        `wanted` returns the offsets of a partition that this run reads.
        """
        kind = kind_of(state)
        reading = self._reading(state)
        is_new = not state.columns.names
        needs = kind.needs if checks_compaction and not is_new else None
        plan = self._plan(reading, state.position.checkpoint, needs=needs)
        offsets = self._pin(plan)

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
            state = kind.after_rollback(state)
        if (is_new and any(offsets.values())) or any(loss.kind != "compacted" for loss in losses):
            state = state.with_flaw(Flaw.SKIPPED_RECORDS)

        ends = {partition: min(end, wanted(partition).stop) for partition, end in _ends(plan).items()}
        has_new_records = any(offsets[at] < end for at, end in ends.items())
        if has_new_records or self._given.names_formats:
            reading = self._with_known_formats(reading, kind, offsets)
        partitioning = replace(state.partitioning, source=reading.column_name(state.partitioning.source))
        return replace(state, position=Position.of(offsets), reading=reading, partitioning=partitioning), ends

    def _with_known_formats(self, reading: Reading, kind: CommitKind, start: Offsets) -> Reading:
        """Recognizes what the earlier records of a table have not shown."""
        if reading.is_provisional:
            # Only the commit knows whether the table gets rows.
            return replace(self._recognized(reading, kind, start, None), is_provisional=True)
        if reading.envelope != UNKNOWN_ENVELOPE:
            return reading
        found = self._recognized(reading, kind, start, None)
        # Stored rows keep their columns, so values that turn out to be bytes are bad.
        return replace(found, value_format=found.value_format or reading.value_format, is_provisional=False)

    def read(self, table: Table, state: State, ends: dict[int, int]) -> tuple[ExportPlan, State]:
        """Returns the records from the offsets of `state` up to `ends`, and the state of a table that has them."""
        records, after = self._read(table, state, ends)
        if declared := _declared_types(table, after, records):
            state = replace(state, schema=replace(state.schema, declared_types=state.schema.declared_types | declared))
            records, after = self._read(table, state, ends)
        chosen = state.reading.value_schema
        if chosen and table.state and chosen != table.state.reading.value_schema:
            check_chosen_json(state.fields, after.fields)
        # Types alone do not tell whether a `double` holds the stored integers, and Avro's are not seen by inference.
        if records.inference and (inexact := inexact_columns(table, state, after)):
            state = replace(state, schema=replace(state.schema, fixed_columns=(*state.schema.fixed_columns, *inexact)))
            records, after = self._read(table, state, ends)
        return records, with_time_types(after, records)

    def _read(self, table: Table, state: State, ends: dict[int, int]) -> tuple[ExportPlan, State]:
        """One attempt of `read`, which repeats it if the table turns out to restrict the types."""
        if state.reading.is_provisional:
            state = replace(state, schema=replace(state.schema, inference=None))
        records = self._pin_next_records(state, ends)
        # Before the records are read, so that a rollback during the read is noticed afterwards.
        with waiting(f"records of `{self._topic}`", after=SLOW_SECONDS):
            last_records = records.end_offsets.last_records

        with waiting("the inference of the columns, which reads all new records", after=6 * SLOW_SECONDS):
            records = kind_of(state).with_ordering_columns(records)
            if not self._has_dead_letters:
                records.prepare()
            inference = _inference_after(state, records)

        position = replace(state.position, offsets=state.offsets | _ends(records), last_records=last_records)
        has_new_offsets = position.offsets != state.offsets
        if state.reading.is_provisional:
            # Aborted transactions have offsets, but no rows.
            has_rows = has_new_offsets and not (records.inference and records.inference.records == 0)
            schema = replace(state.schema, columns=TableColumns(), original_columns=None, time_types={})
            state = replace(state, schema=schema, reading=replace(state.reading, is_provisional=not has_rows))

        columns = self._widened_columns(state, inference, records)
        schema = replace(state.schema, inference=inference)
        if has_new_offsets and "__type" not in columns.names:
            schema = replace(schema, record_type=self._compare_record_types(state.schema.record_types, records))
        after = replace(state, position=position, schema=schema).with_fields(columns)
        return records, table.adapted(after)

    def _next_records(self, state: State, ends: dict[int, int], bad_rows: str | None, on_data_loss: str) -> ExportPlan:
        """Returns the records and the columns of a table, from its offsets up to `ends`."""
        reading = replace(state.reading, columns=tuple(kind_of(state).columns_to_read(state)), bad_rows=bad_rows)
        if state.schema.declared_types and reading.value_schema is None:
            fields = [f"{quoted(name)} {type}" for name, type in state.schema.declared_types.items()]
            reading = replace(reading, value_schema=", ".join([*fields, "..."]))
        since, until = map(_time, reading.times)
        start = (state.position.checkpoint, since)
        end = (Offsets(ends, state.position.topic_id), until)
        return self._plan(reading, start, end, on_data_loss=on_data_loss)

    def _pin_next_records(self, state: State, ends: dict[int, int]) -> ExportPlan:
        """Returns the records from the offsets of `state` up to `ends`, and reports their losses."""
        bad_rows = state.reading.bad_rows
        if self._has_dead_letters:
            _check_no_error_columns(state.reading)
            # Bad records must be marked, so that they can be sent.
            bad_rows = "column"
        records = self._next_records(state, ends, bad_rows, self._on_data_loss(state))
        stored = TableColumns() if state.reading.is_provisional else state.fields
        records = records.for_table(state.schema.inference, stored, state.fields.names, state.schema.fixed_columns)
        if self._pin(records).topic_id != state.position.topic_id:
            raise OffsetError(f"the topic `{self._topic}` was recreated while it was read", retriable=True)
        self.accept(records.losses, state)
        return records

    def _widened_columns(self, state: State, inference: Inference | None, records: ExportPlan) -> TableColumns:
        """Returns the columns that hold both the rows of a table and `records`."""
        not_stored = _not_stored(state, records)
        if self._has_dead_letters:
            not_stored += ERROR_COLUMNS
        migrated = Migration(state.schema.inference, inference).columns(state.fields)
        return migrated.widen(TableColumns(records).without(not_stored))

    def retyping(
        self, table: Table, state: State, ends: dict[int, int], kept: Sequence[str], bad_rows: Iterator[TableRows]
    ) -> tuple[State, Retyping]:
        """Returns the state whose types hold a table's rows, its `bad_rows`, and its next records up to `ends`, and the
        conversion to these types.

        The `kept` columns only change as in any export.
        """
        kind = kind_of(state)
        records = self._next_records(state, ends, bad_rows="column", on_data_loss="warn")
        records = records.for_table(state.schema.inference, state.fields, kept, state.schema.fixed_columns)
        with waiting("the inference of the columns, which reads all bad rows", after=6 * SLOW_SECONDS):
            records = kind.with_ordering_columns(records.with_bad_rows(bad_rows))
            schema = replace(state.schema, inference=_inference_after(state, records))
        retyping = records.retyping(state.fields, _not_stored(state, records), state.current is not None)
        after = replace(state, schema=schema).with_fields(retyping.columns)
        return table.adapted(with_time_types(after, records)), retyping

    def warn_if_decodable(self, state: State, ends: dict[int, int]) -> None:
        """Warns once if a table has bytes only because of its first records, and those up to `ends` have a format."""
        if state.reading.value_format or self._has_reported_bytes:
            return
        reading = replace(state.reading, value_format="auto", columns=None)
        plan = self._plan(reading, state.position.checkpoint, Offsets(ends, state.position.topic_id))
        # Records whose format is ambiguous are no reason to leave bytes.
        with suppress(MisuseError), waiting(f"records of `{self._topic}`", after=SLOW_SECONDS):
            found = plan.recognize()
            self._has_reported_bytes = found.is_final and found.value_format != "bytes"
        if self._has_reported_bytes:
            warn(
                "the table does not decode its values, because its first records had no known format, but the new "
                "ones could be decoded",
                hint='export to a new table for a column per field; `value_format="bytes"` ends this warning',
                arguments={"value_format": "bytes"},
            )

    def check_has_records(self, table: Table) -> None:
        """Raises a `DataLossError` if a table certainly has rows whose records the topic has deleted."""
        assert table.state is not None
        starts = self._pin(self._plan(Reading()))
        if (self._topic, starts.topic_id) != (table.state.topic, table.state.position.topic_id):
            return
        records_left = sum(max(offset - starts.get(at, 0), 0) for at, offset in table.state.offsets.items())
        rows = sum(file.rows for file in table.files()) - records_left
        if rows > 0:
            problem = (
                f"replacing the table `{table.name}` would lose at least {rows:,} of its rows, whose records the topic "
                "has deleted; `retype=True` changes its types and keeps them"
            )
            self.accept([Loss("deleted", problem)])

    def _compare_record_types(self, known: list[str], records: ExportPlan) -> str | None:
        """Returns the table's first record type, and warns of a second. The decoder compares those within `records`."""
        with waiting(f"records of `{self._topic}`", after=SLOW_SECONDS):
            new = records.first_record_type()
        types = known if new is None or new in known else [*known, new]
        if len(types) > 1:
            warn(
                f"the table has records of the types `{types[0]}` and `{types[1]}`",
                hint="to tell them apart, add `__type` to `columns`, and export to a new table",
                arguments={"columns": None},
            )
        return types[0] if types else None


def _format_to_store(found: str, named: str | None) -> str | None:
    """Returns the format that a table keeps. Only bytes that the user has asked for never become text."""
    return None if found == "bytes" and named != "bytes" else found


def _check_no_error_columns(reading: Reading) -> None:
    if selected := set(ERROR_COLUMNS).intersection(reading.columns or ()):
        raise MisuseError(f"`dead_letters` replaces the column `{min(selected)}`", arguments={"dead_letters": None})


def _inference_after(state: State, records: ExportPlan) -> Inference | None:
    """Returns the inference that a table stores once it has these records."""
    return records.inference.without_counts() if records.inference else state.schema.inference


def _not_stored(state: State, records: ExportPlan) -> list[str]:
    """Returns the columns of `records` that a table does not get. The first key or header adds its column."""
    kind = kind_of(state)
    names = kind.hidden_columns()
    if state.reading.columns is None and state.reading.value_format != "bytes":
        needs_keys = bool(kind.key_columns(state)) or records.formats.key_format != "bytes"
        names += [getattr(state.record, name) for name in records.unused_columns if name != "key" or not needs_keys]
    return names


def _declared_types(table: Table, state: State, records: ExportPlan) -> dict[str, str]:
    """Returns the types that the table already has for new fields, if these would otherwise be inferred from JSON."""
    has_types = state.schema.is_from_records or state.reading.value_schema is not None
    if has_types or not (records.inference and records.value_schema):
        return {}
    fields = {*records.value_schema.names} - {*state.schema.declared_types}
    return {name: type for name, type in table.declared_types(state).items() if name in fields}


def _ends(plan: ExportPlan) -> dict[int, int]:
    return {partition: end for partition, (_, end) in plan.ranges.items()}


def _time(time_ms: int | None) -> str | None:
    return None if time_ms is None else f"@{time_ms}"


def overlap(one: range, other: range) -> range:
    return range(max(one.start, other.start), min(one.stop, other.stop))
