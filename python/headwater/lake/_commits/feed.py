"""The topic of a table: the options that it is read with, and the records that the table lacks."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from headwater._clients.types import Offsets
from headwater._headwater import (
    Inference,
    Loss,
    Migration,
    Plan,
    Retyping,
    SchemaCache,
    TableColumns,
    TableRows,
    has_registry_url,
    is_backup,
    pinned,
)
from headwater._process import user_warnings
from headwater._process.extras import require
from headwater._runtime.checkpoints import accept, check_on_data_loss, describe_expired_keys, warn_of_loss
from headwater._runtime.waits import waiting
from headwater._sources.formats import FORMAT_OPTIONS, resolve
from headwater._sources.names import (
    ACTION,
    ALL_FIELDS,
    DECODED,
    KEY_ERRORS,
    SOURCE_TIME,
    TOMBSTONE,
    VALUE_ERRORS,
    record_columns,
)
from headwater._sources.options import CHANGES, ReadOptions, check_key_schema, for_changes
from headwater.errors import MisuseError, OffsetError
from headwater.lake._errors import warn
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.columns import check_chosen_json, check_key_fields, with_time_types
from headwater.lake._tables.data_files import inexact_columns
from headwater.lake._tables.table import SCHEMAS, State, Table, listed, log, quoted

# Options that a later export may change. Any other change would mix two meanings in one table.
CHANGEABLE = (*SCHEMAS, "bad_rows", "columns", "include_metadata", "schema_registry")
ERROR_COLUMNS = VALUE_ERRORS + KEY_ERRORS
# Every row of the current state is an upsert.
NOT_IN_STATE = (ACTION, TOMBSTONE)
# Options that may hold secrets, or that do not affect the rows.
NOT_STORED = ("config", "batch_size", "threads")
# Options that each plan gets from the state of the table instead.
PER_RUN = ("start", "end", "on_data_loss")
# The stored `envelope` of a table that has had no values yet, so that its envelope is still unknown.
UNKNOWN_ENVELOPE = "auto"
# Stands in for an option that has no JSON form or is secret. Every later export must pass that option again.
REQUIRED = {"required": True}
# No real record has a later timestamp: the year 2109, in ms.
TIME_MS_MAX = 1 << 42


class Feed:
    """Reads the topic of a table. An export calls `begin` once, and then `resume` and `read` for each commit.

    Attributes:
        warn: reports an accepted loss.
        restart: the hint that says how the user replaces the table if its topic was recreated.
        has_dead_letters: whether bad records go to another topic instead of the table.
        schemas: a cache that all plans use in place of `schema_registry`.
        is_current: whether the table has only the last row of each key. `begin` takes this from an existing table.
    """

    def __init__(self, topic: str, cluster: Any, options: ReadOptions) -> None:
        """`start` and `end` of the options are ignored, because they are arguments of `begin`."""
        check_on_data_loss(options.on_data_loss)
        self.topic = topic
        self._origin = cluster
        self._storage_options = options.storage_options
        self._on_data_loss = options.on_data_loss
        self.on_unknown_order = options.on_unknown_order
        self._wants_current = options.current_state
        self.is_current = bool(options.current_state)
        self.has_dead_letters = False
        self.schemas: SchemaCache | None = None
        self.warn: Callable[[str], object] = warn_of_loss
        self.restart = "an export to a new table starts again"
        # If the origin is a backup, each run reads one snapshot of it.
        self._cluster = cluster
        self._starts_at_earliest = False
        self._has_reported_bytes = False
        given = options.for_plan()
        if not is_backup(cluster) and has_registry_url(cluster, options.config):
            # The table must remember that it needs a registry, also if the client settings name it.
            given.setdefault("schema_registry", None)
        # A table stores the formats that were resolved, so that later records cannot change them.
        self._named_formats = options.named_formats()
        self._given_options = {name: value for name, value in given.items() if name not in (*FORMAT_OPTIONS, *PER_RUN)}
        self._stored = {
            name: _stored(name, value) for name, value in self._given_options.items() if name not in NOT_STORED
        }

    def _plan(self, stored: dict[str, Any], **changes: Any) -> Plan:
        """Creates a plan from the `stored` options. Those of this run override them, and `changes` override both."""
        options = stored | self._given_options | changes
        if self.schemas:
            options["schema_registry"] = self.schemas
        for name in SCHEMAS:
            # JSON has turned the pair of a schema file and columns into a list.
            if type(options.get(name)) is list:
                options[name] = tuple(options[name])
        return Plan(self.topic, self._cluster, **options)

    def _pin(self, plan: Plan) -> Offsets:
        """Pins the offsets of a plan, and returns its start."""
        with waiting(f"the cluster to list the offsets of `{self.topic}`", after=SLOW_SECONDS):
            return plan.start_offsets

    def accept(self, losses: Sequence[Loss], state: State | None = None) -> None:
        """Warns of the losses of the table with this state, or raises a `DataLossError`."""
        restart = self.restart if state else None
        accept(losses, self._on_data_loss_for(state), self.warn, restart=restart, arguments={"overwrite": None})

    def _on_data_loss_for(self, state: State | None) -> str:
        """Returns `on_data_loss`. Like a scan, a new table without a start takes the records that still exist."""
        is_new = state is not None and not state.columns.names
        if is_new and self._starts_at_earliest and self._on_data_loss == "fail":
            return "deleted"
        return self._on_data_loss

    def begin(
        self, stored: State | None, start: Any, end: Any, partition_by: str | None, is_following: bool
    ) -> tuple[State, dict[int, int]]:
        """Resolves the positions of a run. Returns the state of a new table, and the offsets at which the run ends."""
        self._cluster = pinned(self._origin, self._storage_options)
        if stored:
            check_unchanged("current_state", stored.is_current or None, self._wants_current or None)
            check_unchanged("current_state", stored.is_current, self._wants_current)
            self.is_current = stored.is_current
        if self.is_current:
            require("pyarrow", "lake")
            check_key_schema(self._given_options.get("key_schema"))
        if stored:
            options = self._options(stored)
            is_provisional = False
        else:
            options, is_provisional = self._resolve(self._stored, start, end)
        plan = self._plan(options, start=start, end=end, on_data_loss="warn")
        times = plan.times
        self._starts_at_earliest = start in (None, "earliest")
        if self.is_current:
            _check_bounds_of_current_state(times[0], end)
        if stored:
            if plan.offset_limits[0] is not None:
                log.warning("ignoring the start, because the table continues from its own offsets")
            plan = self._plan(options, end=end, on_data_loss="warn")
        starts = self._pin(plan)
        ends = _ends(plan)
        self.accept(plan.losses)
        # An export that follows gets the records of open transactions later.
        if not is_following:
            for shortfall in plan.shortfalls:
                user_warnings.warn(shortfall)
        if stored and end is not None and any(stored.offsets.get(at, 0) > ends[at] for at in ends):
            log.warning("the table already has records after the end")
        if stored and not partition_by:
            partition_by = stored.partition_by
        state = State(
            topic=self.topic,
            topic_id=starts.topic_id,
            offsets=starts,
            times=times,
            partition_by=column_name(partition_by, options),
            options=options,
            columns=TableColumns(),
            inference=None,
            is_provisional=is_provisional,
            is_current=self.is_current,
        )
        return state, ends

    def _resolve(self, options: dict[str, Any], start: Any, end: Any) -> tuple[dict[str, Any], bool]:
        """Returns the options with the formats of these records, and whether they are provisional."""
        formats = {"value_format": "auto"} | options | self._named_formats
        if self.has_dead_letters and formats["value_format"] != "bytes":
            formats["bad_rows"] = "column"
        if self.is_current:
            formats = for_changes(formats)
        plan = self._plan(formats, start=start, end=end, on_data_loss="warn", columns=None)
        with waiting(f"the cluster to return the first records of `{self.topic}`", after=SLOW_SECONDS):
            found = resolve(plan)
        if found.description:
            log.info("reading %s as %s", self.topic, found.description)
        resolved = found.replace_in(options)
        if not found.is_final:
            # The first values will decide the envelope, even if the table has stored tombstones by then.
            resolved.setdefault("envelope", UNKNOWN_ENVELOPE)
        return resolved, not found.is_final

    def check_start(self, first: State) -> None:
        """Warns if a new table of the current state lacks records, although the user has not chosen a start."""
        if first.is_current and self._starts_at_earliest and any(first.offsets.values()):
            self.warn(describe_expired_keys(self.topic))

    def ends_at_same_time(self, state: State, goal: dict[int, int], records_max: int) -> dict[int, int]:
        """Returns offsets up to `goal` that cut all partitions at the same timestamp.

        They are at most `records_max` ahead of the table, unless more records than that have the first timestamp.
        """
        plan = self._plan(self._options(state), start=state.checkpoint, on_data_loss="warn").select([])
        unread = {at: (offset, max(goal[at], offset)) for at, offset in state.offsets.items()}
        # A binary search for the timestamp. A cut at `low_ms` has few enough records, and one at `high_ms` too many.
        low_ms = 0
        low_ends = state.offsets
        high_ms = TIME_MS_MAX
        high_ends = goal
        while high_ms - low_ms > 1:
            time_ms = (low_ms + high_ms) // 2
            with waiting(f"the cluster to list the offsets of `{self.topic}`", after=SLOW_SECONDS):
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
        return _ends(self._plan(self._options(state)))

    def end_offsets(self, state: State) -> Offsets:
        """Returns the first offset of each partition that the table lacks, also because of its end time."""
        if state.times[1] is None:
            return state.checkpoint
        later = self._pin(self._plan(state.options, start=_time(state.times[1])))
        offsets = {at: min(offset, later.get(at, offset)) for at, offset in state.offsets.items()}
        return Offsets(offsets, state.topic_id, state.last_records)

    def time_of_source(self, state: State) -> tuple[int, int] | None:
        """See `Plan.time_of_source`."""
        with waiting("the cluster to tell its time", after=SLOW_SECONDS):
            return self._plan(self._options(state)).time_of_source()

    def _options(self, state: State) -> dict[str, Any]:
        """Returns the options for the next records of a table. Raises a `MisuseError` if the given ones conflict."""
        if state.topic != self.topic:
            raise MisuseError(
                f"the table follows the topic `{state.topic}`, not `{self.topic}`", hint="export to a new table"
            )
        if not state.is_provisional:
            self._check_formats(state.options)
        for name, value in (state.options | self._stored).items():
            if value == REQUIRED and name not in self._given_options:
                raise MisuseError(
                    f"the table was exported with a `{name}` that it cannot store",
                    hint="pass it again",
                    arguments={name: None},
                )
            if name not in CHANGEABLE:
                check_unchanged(name, state.options.get(name), value)
        options = state.options | self._stored
        if self._named_formats.get("key_format") == "bytes":
            options["key_format"] = "bytes"
        # A table that recognizes the envelope of each record also accepts a named one.
        if state.options.get("envelope") == CHANGES and "envelope" in self._named_formats:
            options["envelope"] = self._named_formats["envelope"]
        return options

    def _check_formats(self, stored: dict[str, Any]) -> None:
        """Raises a `MisuseError` if the user asks for other formats than those of the table."""
        table_formats = {name: stored.get(name, "bytes") for name in ("value_format", "key_format")}
        table_formats["envelope"] = stored.get(
            "envelope", "none" if table_formats["value_format"] == "bytes" else "auto"
        )
        for name, given in self._named_formats.items():
            if name != "envelope" or stored.get(name) not in (UNKNOWN_ENVELOPE, CHANGES):
                check_unchanged(name, table_formats[name], given)
        for part in ("value", "key"):
            if table_formats[f"{part}_format"] == "bytes":
                check_unchanged(f"{part}_schema", None, self._given_options.get(f"{part}_schema"))

    def resume(
        self, state: State, table_gap: str | None, wanted: Callable[[int], range], *, checks_compaction: bool
    ) -> tuple[State, dict[int, int]]:
        """Returns the state to continue from, after the losses that the user accepts, and the offsets to read up to.

        `wanted` returns the offsets of a partition that this run reads.
        """
        options = self._options(state)
        needs = None
        if checks_compaction and state.columns.names:
            needs = "state" if state.is_current else "history"
        plan = self._plan(options, start=state.checkpoint, on_data_loss="warn", needs=needs)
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
        ends = {partition: min(end, wanted(partition).stop) for partition, end in _ends(plan).items()}
        has_new_records = any(offsets[at] < end for at, end in ends.items())
        has_unknown_formats = state.is_provisional or options.get("envelope") == UNKNOWN_ENVELOPE
        if has_unknown_formats and (has_new_records or self._named_formats):
            resolved, _ = self._resolve(options, offsets, None)
            # Stored rows keep their columns, so values that turn out to be bytes are bad.
            options = resolved if state.is_provisional else {"value_format": options["value_format"]} | resolved
        if self._named_formats.get("value_format") == "bytes":
            state = replace(state, has_chosen_bytes=True)
        if any(loss.kind in ("recreated", "truncated") for loss in plan.losses):
            state = replace(state, truncations=[])
        begins_late = not state.columns.names and any(offsets.values())
        if begins_late or any(loss.kind != "compacted" for loss in losses):
            state = replace(state, lacks_records=True)
        state = replace(
            state,
            topic_id=offsets.topic_id,
            offsets=dict(offsets),
            last_records=offsets.last_records,
            options=options,
            partition_by=column_name(state.partition_by, options),
        )
        return state, ends

    def read(self, table: Table, state: State, ends: dict[int, int]) -> tuple[Plan, State]:
        """Returns the records from the offsets of `state` up to `ends`, and the state of a table that has them."""
        records, after = self._read(table, state, ends)
        if declared := _declared_types(table, after, records):
            state = replace(state, declared_types=state.declared_types | declared)
            records, after = self._read(table, state, ends)
        chosen = state.options.get("value_schema")
        if chosen and table.state and chosen != table.state.options.get("value_schema"):
            check_chosen_json(state.fields, after.fields)
        # Types alone do not tell whether a `double` holds the stored integers, and Avro's are not seen by inference.
        if records.inference and (inexact := inexact_columns(table, state, after)):
            records, after = self._read(table, replace(state, fixed_columns=[*state.fixed_columns, *inexact]), ends)
        check_key_fields(table, state, records)
        return records, with_time_types(after, records)

    def _read(self, table: Table, state: State, ends: dict[int, int]) -> tuple[Plan, State]:
        """One attempt of `read`, which repeats it if the table turns out to restrict the types."""
        if state.is_provisional:
            state = replace(state, inference=None)
        records = self._pin_next_records(state, ends)
        # Before the records are read, so that a rollback during the read is noticed afterwards.
        with waiting(f"records of `{self.topic}`", after=SLOW_SECONDS):
            state = replace(state, last_records=records.end_offsets.last_records)

        with waiting("the inference of the columns, which reads all new records", after=6 * SLOW_SECONDS):
            if state.is_current:
                records = _with_source_time(records)
            if not self.has_dead_letters:
                records.prepare()
            inference = _inference_after(state, records)

        offsets = state.offsets | _ends(records)
        has_new_offsets = offsets != state.offsets
        if state.is_provisional:
            # Aborted transactions have offsets, but no rows.
            has_rows = has_new_offsets and not (records.inference and records.inference.records == 0)
            state = replace(state, columns=TableColumns(), original_columns=None, time_types={})
            state = replace(state, is_provisional=not has_rows)

        columns = self._widened_columns(state, inference, records)
        if "__type" in columns.names:
            _warn_about_new_type_column(state, inference)
        elif has_new_offsets:
            state = replace(state, record_type=self._compare_record_types(state.record_types, records))
        _warn_about_left_out_fields(columns, records)
        after = replace(state, offsets=offsets, inference=inference).with_fields(columns)
        return records, table.adapted(after)

    def _pin_next_records(self, state: State, ends: dict[int, int]) -> Plan:
        """Returns the records from the offsets of `state` up to `ends`, and reports their losses."""
        options = self._with_dead_letters(state) if self.has_dead_letters else state.options
        records = self._plan(options, **_next_records_options(state, ends), on_data_loss=self._on_data_loss_for(state))
        stored = TableColumns() if state.is_provisional else state.fields
        records = records.for_table(state.inference, stored, state.fields.names, state.fixed_columns)
        if self._pin(records).topic_id != state.topic_id:
            raise OffsetError(f"the topic `{self.topic}` was recreated while it was read", retriable=True)
        self.accept(records.losses, state)
        return records

    def _with_dead_letters(self, state: State) -> dict[str, Any]:
        """Returns the options of a table, changed so that bad records are marked instead of raising an error."""
        if not (state.is_decoded or state.is_current):
            warn("`dead_letters` has no effect, because the table has bytes", arguments={"dead_letters": None})
            return state.options
        if selected := set(ERROR_COLUMNS).intersection(state.options.get("columns", ())):
            raise MisuseError(f"`dead_letters` replaces the column `{min(selected)}`", arguments={"dead_letters": None})
        return state.options | {"bad_rows": "column"}

    def _widened_columns(self, state: State, inference: Inference | None, records: Plan) -> TableColumns:
        """Returns the columns that hold both the rows of a table and `records`."""
        not_stored = _not_stored(state, records)
        if self.has_dead_letters:
            not_stored += ERROR_COLUMNS
        migrated = Migration(state.inference, inference).columns(state.fields)
        return migrated.widen(TableColumns(records).without(not_stored))

    def retyping(
        self, table: Table, state: State, ends: dict[int, int], kept: Sequence[str], bad_rows: Iterator[TableRows]
    ) -> tuple[State, Retyping]:
        """Returns the state whose types hold a table's rows, its `bad_rows`, and its next records up to `ends`, and the
        conversion to these types.

        The `kept` columns only change as in any export.
        """
        records = self._plan(
            state.options, **_next_records_options(state, ends), bad_rows="column", on_data_loss="warn"
        )
        records = records.for_table(state.inference, state.fields, kept, state.fixed_columns)
        with waiting("the inference of the columns, which reads all bad rows", after=6 * SLOW_SECONDS):
            records = records.with_bad_rows(bad_rows)
            if state.is_current:
                records = _with_source_time(records)
            inference = _inference_after(state, records)
        check_key_fields(table, state, records)
        retyping = records.retyping(state.fields, _not_stored(state, records), state.is_current)
        after = replace(state, inference=inference).with_fields(retyping.columns)
        return table.adapted(with_time_types(after, records)), retyping

    def warn_if_decodable(self, state: State, ends: dict[int, int]) -> None:
        """Warns once if a table has bytes only because of its first records, and those up to `ends` have a format."""
        if state.options.get("value_format") or state.has_chosen_bytes or self._has_reported_bytes:
            return
        bounds = {"start": state.checkpoint, "end": Offsets(ends, state.topic_id)}
        plan = self._plan(state.options, **bounds, value_format="auto", columns=None, on_data_loss="warn")
        # Records whose format is ambiguous are no reason to leave bytes.
        with suppress(MisuseError), waiting(f"records of `{self.topic}`", after=SLOW_SECONDS):
            found = plan.recognize()
            self._has_reported_bytes = bool(found and found.has_values and found.value_format != "bytes")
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
        starts = self._pin(Plan(self.topic, self._cluster, config=self._given_options.get("config")))
        if (self.topic, starts.topic_id) != (table.state.topic, table.state.topic_id):
            return
        records_left = sum(max(offset - starts.get(at, 0), 0) for at, offset in table.state.offsets.items())
        rows = sum(file.rows for file in table.files()) - records_left
        if rows > 0:
            problem = (
                f"replacing the table `{table.name}` would lose at least {rows:,} of its rows, whose records the topic "
                "has deleted; `retype=True` changes its types and keeps them"
            )
            self.accept([Loss("deleted", problem)])

    def _compare_record_types(self, known: list[str], records: Plan) -> str | None:
        """Returns the table's first record type, and warns of a second. The decoder compares those within `records`."""
        with waiting(f"records of `{self.topic}`", after=SLOW_SECONDS):
            new = records.first_record_type()
        types = known if new is None or new in known else [*known, new]
        if len(types) > 1:
            warn(
                f"the table has records of the types `{types[0]}` and `{types[1]}`",
                hint="to tell them apart, add `__type` to `columns`, and export to a new table",
                arguments={"columns": None},
            )
        return types[0] if types else None


def column_name(partition_by: str | None, options: dict[str, Any]) -> str | None:
    """Returns the column that `partition_by` names. `__timestamp` is always the time of the record."""
    return record_columns(options).timestamp if partition_by == DECODED.timestamp else partition_by


def _check_bounds_of_current_state(start_ms: int | None, end: Any) -> None:
    if start_ms is not None:
        raise MisuseError(
            "a time as `start` would leave out late changes of the current state",
            hint="give offsets, such as the `end_offsets` of a scan that ends at this time",
            arguments={"start": None},
        )
    # A deletion could precede the end and its row follow it in another partition. The next run would add that row.
    if end not in (None, "latest"):
        raise MisuseError(
            "an export of the current state cannot have an `end`",
            hint="leave it out; for an earlier state, use a scan with `current_state=True` and this `end`",
            arguments={"end": None, "current_state": None},
        )


def _inference_after(state: State, records: Plan) -> Inference | None:
    """Returns the inference that a table stores once it has these records."""
    return records.inference.without_counts() if records.inference else state.inference


def _not_stored(state: State, records: Plan) -> list[str]:
    """Returns the columns of `records` that a table does not get. The first key or header adds its column."""
    names = list(NOT_IN_STATE) if state.is_current else []
    if not ("columns" in state.options or state.has_chosen_bytes):
        needs_keys = state.is_current or records.key_format != "bytes"
        names += [getattr(state.record, name) for name in records.unused_columns if name != "key" or not needs_keys]
    return names


def _warn_about_new_type_column(state: State, inference: Inference | None) -> None:
    """Warns if the user adds `__type` to a table with rows. If inference adds it, the migration fills the old rows."""
    is_inferred = inference is not None and len(inference.record_types) > 1
    if not is_inferred and "__type" not in state.columns.names and len(state.record_types) == 1:
        warn(f"the new column `__type` is null in earlier rows, whose record type is `{state.record_types[0]}`")


def _warn_about_left_out_fields(columns: TableColumns, records: Plan) -> None:
    filled = TableColumns().widen(records).types()
    names = [".".join(path) for path in columns.without(ERROR_COLUMNS).types() if path not in filled]
    if names:
        warn(f"the chosen schema or columns leave out fields of the table, so new rows lack {listed(names)}")


def _next_records_options(state: State, ends: dict[int, int]) -> dict[str, Any]:
    """Returns the options that select a table's records and columns, from its offsets up to `ends`."""
    since, until = map(_time, state.times)
    start = (state.checkpoint, since)
    end = (Offsets(ends, state.topic_id), until)
    options = {"start": start, "end": end, "columns": _columns_to_read(state)}
    if state.has_chosen_bytes:
        options["value_format"] = "bytes"
    if state.declared_types and "value_schema" not in state.options:
        fields = [f"{quoted(name)} {type}" for name, type in state.declared_types.items()]
        return options | {"value_schema": ", ".join([*fields, "..."])}
    return options


def _declared_types(table: Table, state: State, records: Plan) -> dict[str, str]:
    """Returns the types that the table already has for new fields, if these would otherwise be inferred from JSON."""
    if state.has_schemas or "value_schema" in state.options or not (records.inference and records.value_schema):
        return {}
    fields = {*records.value_schema.names} - {*state.declared_types}
    return {name: type for name, type in table.declared_types(state).items() if name in fields}


def _with_source_time(records: Plan) -> Plan:
    """Also selects the database's time if the records have it, because it orders truncations."""
    selected = records.selection or []
    lacks_time = not {ALL_FIELDS, SOURCE_TIME} & {*selected}
    if lacks_time and records.value_schema and SOURCE_TIME in records.value_schema.names:
        return records.select([*selected, SOURCE_TIME])
    return records


def _columns_to_read(state: State) -> list[str]:
    """Returns the chosen columns, and those with which the records can be applied to a table."""
    record = state.record
    chosen = state.options.get("columns")
    # Only the raw bytes of a bad row preserve the values that do not fit.
    for error, raw in (VALUE_ERRORS, KEY_ERRORS):
        if chosen and error in chosen and raw not in chosen:
            chosen = [*chosen, raw]
    has_fields = "value_format" in state.options
    defaults = _default_columns(state)
    identity = [record.key, record.partition, record.offset]
    if state.is_current:
        return list(dict.fromkeys([*(chosen or defaults), *identity, record.timestamp, ACTION]))
    # In decoded rows, only `ACTION` marks a deletion. It is only useful beside the columns that identify a change.
    if has_fields and (chosen is None or {*identity} <= {*chosen}):
        return list(dict.fromkeys([*(chosen or defaults), ACTION]))
    return defaults if chosen is None else list(chosen)


def _default_columns(state: State) -> list[str]:
    """Returns the columns to read without `columns`. A table keeps those of the record that it has already."""
    if not state.is_decoded:
        return list(state.record)
    on_request = () if state.options.get("include_metadata") else (DECODED.topic, DECODED.timestamp_type)
    names = [name for name in DECODED if name not in on_request or name in state.fields.names]
    if "value_format" not in state.options:
        return names
    return [ALL_FIELDS, *(name for name in names if name != DECODED.value)]


def _stored(name: str, value: object) -> Any:
    # The registry's URL may hold a password, so we only store that one is needed. Otherwise a later export would use
    # the wrong registry.
    try:
        return REQUIRED if name == "schema_registry" else json.loads(json.dumps(value))
    except TypeError:
        return REQUIRED


def _ends(plan: Plan) -> dict[int, int]:
    return {partition: end for partition, (_, end) in plan.ranges.items()}


def _time(time_ms: object) -> str | None:
    return None if time_ms is None else f"@{time_ms}"


def overlap(one: range, other: range) -> range:
    return range(max(one.start, other.start), min(one.stop, other.stop))


def check_unchanged(name: str, stored: object, given: object) -> None:
    if given is not None and given != stored:
        change = "another time as" if name in ("start", "end") else f"{stored!r} instead of {given!r} as"
        raise MisuseError(
            f"the table was created {'without' if stored is None else f'with {change}'} `{name}`",
            hint="leave the option out, or export to a new table; `overwrite` replaces a local Parquet directory",
            arguments={name: None, "overwrite": None},
        )
