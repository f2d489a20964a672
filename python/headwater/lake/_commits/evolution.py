"""Finds the columns that hold both the rows of a table and the next records of its `Feed`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from headwater._headwater import ExportPlan, Inference, Migration, Retyping, TableColumns, TableRows
from headwater._runtime.waits import waiting
from headwater.lake._commits.feed import ERROR_COLUMNS, Feed, ends_of
from headwater.lake._commits.kinds import kind_of
from headwater.lake._errors import warn
from headwater.lake._state.state import State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.columns import becoming_text, check_chosen_json, with_time_types
from headwater.lake._tables.data_files import inexact_columns
from headwater.lake._tables.table import Table


def read_next(feed: Feed, table: Table, state: State, ends: dict[int, int]) -> tuple[ExportPlan, State]:
    """Returns the records from the offsets of `state` up to `ends`, and the state of a table that has them."""
    records, after = _read(feed, table, state, ends)
    if declared := _declared_types(table, after, records):
        state = state.with_schema(declared_types=state.schema.declared_types | declared)
        records, after = _read(feed, table, state, ends)
    chosen = state.reading.value_schema
    if chosen and table.state and chosen != table.state.reading.value_schema:
        check_chosen_json(state.fields, after.fields)
    # Check the stored values, because the types do not tell whether a `double` holds all integers exactly, and
    # inference does not see the values of Avro.
    if records.inference and (inexact := inexact_columns(table, state, after)):
        state = state.with_schema(fixed_columns=(*state.schema.fixed_columns, *inexact))
        records, after = _read(feed, table, state, ends)
    return records, with_time_types(after, records)


def _read(feed: Feed, table: Table, state: State, ends: dict[int, int]) -> tuple[ExportPlan, State]:
    """One attempt of `read_next`, which repeats it if the table turns out to restrict the types."""
    if not state.reading.has_had_rows:
        state = state.with_schema(inference=None)
    records = feed.pin_next_records(state, ends)
    # Look up the last records before reading, so that a rollback during the read is noticed afterwards.
    with waiting(f"records of `{state.topic}`", after=SLOW_SECONDS):
        last_records = records.end_offsets.last_records

    with waiting("the inference of the columns, which reads all new records", after=6 * SLOW_SECONDS):
        records = kind_of(state).with_ordering_columns(records)
        if not feed.has_dead_letters:
            records.prepare()
        inference = _inference_after(state, records)

    position = replace(state.position, offsets=state.offsets | ends_of(records), last_records=last_records)
    has_new_offsets = position.offsets != state.offsets
    if not state.reading.has_had_rows:
        # Aborted transactions have offsets, but no rows.
        has_rows = has_new_offsets and not (records.inference and records.inference.records == 0)
        state = state.with_schema(columns=TableColumns(), original_columns=None, time_types={})
        state = state.with_reading(has_had_rows=has_rows)

    not_stored = _not_stored(state, records)
    if feed.has_dead_letters:
        not_stored += ERROR_COLUMNS
    migrated = Migration(state.schema.inference, inference).columns(state.fields)
    columns = migrated.widen(TableColumns(records).without(not_stored))
    schema = replace(state.schema, inference=inference)
    if has_new_offsets and "__type" not in columns.names:
        schema = replace(schema, record_type=_compare_record_types(state, records))
    after = replace(state, position=position, schema=schema).with_fields(columns)
    return records, table.adapted(after)


def plan_retyping(
    feed: Feed, table: Table, state: State, ends: dict[int, int], bad_rows: Callable[[], Iterator[TableRows]]
) -> tuple[State, Retyping]:
    """Returns the state whose types hold a table's rows, its `bad_rows`, and its next records up to `ends`, and the
    conversion to these types. Numbers and times only become text if that type is chosen.
    """
    kind = kind_of(state)

    def plan(kept: list[str]) -> tuple[State, Retyping]:
        """The `kept` columns only widen as in any export, unless their type is chosen."""
        records = feed.next_records(state, ends, bad_rows="column", on_data_loss="warn")
        records = records.for_table(state.schema.inference, state.fields, kept, state.fixed_fields)
        with waiting("the inference of the columns, which reads all bad rows", after=6 * SLOW_SECONDS):
            records = kind.with_ordering_columns(records.with_bad_rows(bad_rows()))
            after = state.with_schema(inference=_inference_after(state, records))
        retyping = records.retyping(state.fields, _not_stored(state, records), kind.has_keys)
        if texts := [name for name in becoming_text(state.fields, retyping.columns) if name not in kept]:
            return plan([*kept, *texts])
        return table.adapted(with_time_types(after.with_fields(retyping.columns), records)), retyping

    # With another type, a source of folders might no longer suit a folder, and a fixed column would round its numbers.
    # A converted key, such as "1.5" from `1.50`, might differ from the key of its next change.
    keys = [state.record.key] if kind.has_keys else []
    return plan([*state.partitioning.sources, *state.schema.fixed_columns, *keys])


def _compare_record_types(state: State, records: ExportPlan) -> str | None:
    """Returns the table's first record type, and warns of a second. The decoder compares those within `records`."""
    with waiting(f"records of `{state.topic}`", after=SLOW_SECONDS):
        new = records.first_record_type()
    known = state.schema.record_types
    types = known if new is None or new in known else [*known, new]
    if len(types) > 1:
        warn(
            f"the table has records of the types `{types[0]}` and `{types[1]}`",
            hint="to tell them apart, add `__type` to `columns`, and export to a new table",
            arguments={"columns": None},
        )
    return types[0] if types else None


def _inference_after(state: State, records: ExportPlan) -> Inference | None:
    """Returns the inference that a table stores once it has these records."""
    if not records.inference:
        return state.schema.inference
    inference = records.inference.without_counts()
    return inference.only_of(state.reading.columns or ()) if state.reading.leaves_out_fields else inference


def _not_stored(state: State, records: ExportPlan) -> list[str]:
    """Returns the columns of `records` that a table does not get. The first key or header adds its column."""
    kind = kind_of(state)
    names = list(kind.hidden_columns)
    if state.reading.columns is None and state.reading.value_format != "bytes":
        needs_keys = kind.has_keys or records.formats.key_format != "bytes"
        names += [getattr(state.record, name) for name in records.unused_columns if name != "key" or not needs_keys]
    return names


def _declared_types(table: Table, state: State, records: ExportPlan) -> dict[str, str]:
    """Returns the types that the table already has for new fields, if these would otherwise be inferred from JSON."""
    has_types = state.schema.is_from_records or state.reading.value_schema is not None
    if has_types or not (records.inference and records.value_schema):
        return {}
    fields = {*records.value_schema.names} - {*state.schema.declared_types}
    return {name: type for name, type in table.declared_types(state).items() if name in fields}
