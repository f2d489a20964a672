"""The topic of a table: where the table continues, and the records that it lacks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from headwater._clients.read_options import CHANGES, ReadOptions
from headwater._clients.types import ClusterOrFiles, Offsets
from headwater._headwater import ExportPlan, Loss, SchemaCache, TableColumns, has_registry_url, is_backup, pinned
from headwater._process import user_warnings
from headwater._runtime.checkpoints import accept, check_on_data_loss, describe_expired_keys, warn_of_loss
from headwater._runtime.waits import waiting
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS
from headwater.errors import MisuseError, OffsetError
from headwater.lake._commits.kinds import CommitKind, chosen_kind, kind_of
from headwater.lake._errors import warn
from headwater.lake._state.partitioning import Level, Partitioning
from headwater.lake._state.reading import Pending, Reading, Stage, Unchosen, check_unchanged
from headwater.lake._state.state import Flaw, Position, State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.table import Table, log, quoted

ERROR_COLUMNS = VALUE_ERRORS + KEY_ERRORS
# No real record has a later timestamp: the year 2109, in ms.
TIME_MS_MAX = 1 << 42


class Feed:
    """Reads the topic of a table. An export calls `begin` once, and then `resume` for each commit.

    Args:
        schemas: a cache that all plans use in place of `schema_registry`.
        is_export: whether the records will be stored in the table.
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
        is_export: bool = False,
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
        self._is_export = is_export
        self.has_dead_letters = has_dead_letters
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

    def begin(self, table: Table, partition_by: Partitioning, *, is_following: bool) -> tuple[State, dict[int, int]]:
        """Resolves the positions of a run. Returns the state of a new table, and the offsets at which the run ends."""
        options = self._options
        stored = table.state
        self._cluster = pinned(self._origin, options.storage_options)
        if table.can_overwrite and not is_following:
            self._restart_hint = "to delete the old rows instead, export this topic with `overwrite=True`"

        kind = kind_of(stored) if stored else chosen_kind(options.current_state)
        if stored:
            reading = self._reading(stored)
        else:
            reading = replace(self._given, bad_rows=self._given.bad_rows or Unchosen.BAD_ROWS)
            reading = self._recognized(reading, kind, options.start, options.end)
        plan = self._plan(reading, options.start, options.end)
        reading = replace(reading, times=plan.times)
        kind.check_options(reading, stored.reading if stored else Reading(), options.end)
        if stored:
            if plan.offset_limits[0] is not None:
                log.warning("ignoring the start, because the table continues from its own offsets")
            plan = self._plan(reading, end=options.end)
            if not partition_by.levels:
                partition_by = Partitioning(tuple(Level(each.source, each.unit) for each in stored.partitioning.levels))

        starts = self._pin(plan)
        position = Position(dict(starts), starts.topic_id)
        self.accept(plan.losses)
        # An export that follows gets the records of open transactions later.
        if not is_following:
            for shortfall in plan.shortfalls:
                user_warnings.warn(shortfall)
        partitioning = partition_by.for_record(reading.record)
        return State(self._topic, position, reading, partitioning, current=kind.first_current), ends_of(plan)

    def _recognized(self, reading: Reading, kind: CommitKind, start: Any, end: Any) -> Reading:
        """Returns a reading with the formats of these records. Its stage is `EMPTY` if they do not show them."""
        named = reading.with_formats_of(self._given)
        asked = replace(named, value_format=named.value_format or "auto", columns=None)
        if self.has_dead_letters and asked.has_fields:
            asked = replace(asked, bad_rows="column")
        if asked.envelope == CHANGES:
            # Recognize this envelope again, because it depends on the format, which the user may have named since.
            asked = replace(asked, envelope=None)
        plan = self._plan(asked, start, end)
        with waiting(f"the cluster to return the first records of `{self._topic}`", after=SLOW_SECONDS):
            if kind.has_keys:
                plan = plan.changes()
            found = plan.recognize()
        if found.description:
            log.info("reading %s as %s", self._topic, found.description)

        envelope: str | Pending | None = None if found.envelope == "auto" else found.envelope
        if not found.is_final:
            # The first values will decide the envelope, even if the table has stored tombstones by then.
            envelope = envelope or Pending.ENVELOPE
        return replace(
            reading,
            value_format=_format_to_store(found.value_format, named.value_format),
            key_format=_format_to_store(found.key_format, named.key_format),
            envelope=envelope,
            wraps_values=found.wraps_values,
            has_had_rows=found.is_final,
        )

    def warn_of_late_start(self, first: State) -> None:
        """Warns if a new table lacks records that it needs, although the user has not chosen a start."""
        if kind_of(first).has_keys and self._starts_at_earliest and any(first.offsets.values()):
            self._warn_of_loss(describe_expired_keys(self._topic))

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
        return ends_of(self._plan(self._reading(state)))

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
        check_unchanged("current_state", kind_of(state).has_keys, self._options.current_state)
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
        if is_new:
            state = state.beginning_at(offsets)
        elif any(loss.kind != "compacted" for loss in losses):
            state = state.with_flaw(Flaw.SKIPPED_RECORDS)

        ends = {partition: min(end, wanted(partition).stop) for partition, end in ends_of(plan).items()}
        has_new_records = any(offsets[at] < end for at, end in ends.items())
        if has_new_records or self._given.names_formats:
            reading = self._with_known_formats(reading, kind, offsets)
        partitioning = state.partitioning.for_record(reading.record)
        return replace(state, position=Position.of(offsets), reading=reading, partitioning=partitioning), ends

    def _with_known_formats(self, reading: Reading, kind: CommitKind, start: Offsets) -> Reading:
        """Recognizes what the earlier records of a table have not shown."""
        match reading.stage:
            case Stage.EMPTY:
                # Keep `has_had_rows` off, because only the commit knows whether the table gets rows.
                return replace(self._recognized(reading, kind, start, None), has_had_rows=False)
            case Stage.NO_VALUES:
                found = self._recognized(reading, kind, start, None)
                # Stored rows keep their columns, so values that turn out to be bytes are bad.
                return replace(found, value_format=found.value_format or reading.value_format, has_had_rows=True)
            case Stage.SETTLED:
                return reading

    def next_records(
        self, state: State, ends: dict[int, int], bad_rows: str | Unchosen | None, on_data_loss: str
    ) -> ExportPlan:
        """Returns the records and the columns of a table, from its offsets up to `ends`."""
        reading = replace(state.reading, columns=tuple(kind_of(state).columns_to_read(state)), bad_rows=bad_rows)
        if state.schema.declared_types and reading.value_schema is None:
            fields = [f"{quoted(name)} {type}" for name, type in state.schema.declared_types.items()]
            reading = replace(reading, value_schema=", ".join([*fields, "..."]))
        start_ms, end_ms = reading.times
        start = (state.position.checkpoint, _time(start_ms))
        end = (Offsets(ends, state.position.topic_id), _time(end_ms))
        return self._plan(reading, start, end, on_data_loss=on_data_loss)

    def pin_next_records(self, state: State, ends: dict[int, int]) -> ExportPlan:
        """Returns the records from the offsets of `state` up to `ends`, and reports their losses."""
        bad_rows = state.reading.bad_rows
        if self.has_dead_letters:
            if selected := set(ERROR_COLUMNS).intersection(state.reading.columns or ()):
                problem = f"`dead_letters` replaces the column `{min(selected)}`"
                raise MisuseError(problem, arguments={"dead_letters": None})
            # Bad records must be marked, so that they can be sent.
            bad_rows = "column"
        elif self._is_export and state.reading.leaves_out_fields:
            bad_rows = "fail"
        records = self.next_records(state, ends, bad_rows, self._on_data_loss(state))
        stored = state.fields if state.reading.has_had_rows else TableColumns()
        records = records.for_table(state.schema.inference, stored, state.fields.names, state.fixed_fields)
        if self._pin(records).topic_id != state.position.topic_id:
            raise OffsetError(f"the topic `{self._topic}` was recreated while it was read", retriable=True)
        self.accept(records.losses, state)
        return records

    def warn_if_decodable(self, state: State, ends: dict[int, int]) -> None:
        """Warns once if a table has bytes only because of its first records, and those up to `ends` have a format."""
        if state.reading.value_format or self._has_reported_bytes:
            return
        reading = replace(state.reading, value_format="auto", columns=None)
        plan = self._plan(reading, state.position.checkpoint, Offsets(ends, state.position.topic_id))
        # An ambiguous format raises a `MisuseError`. Such records could not be decoded either, so do not warn.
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


def _format_to_store(found: str, named: str | None) -> str | None:
    """Returns the format that a table keeps. Only bytes that the user has asked for never become text."""
    return None if found == "bytes" and named != "bytes" else found


def ends_of(plan: ExportPlan) -> dict[int, int]:
    return {partition: end for partition, (_, end) in plan.ranges.items()}


def _time(time_ms: int | None) -> str | None:
    return None if time_ms is None else f"@{time_ms}"


def overlap(one: range, other: range) -> range:
    return range(max(one.start, other.start), min(one.stop, other.stop))
