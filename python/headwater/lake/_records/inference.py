"""Plans the next records of a table with the columns that it needs, and lets the engine infer their types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from headwater._clients.types import Offsets
from headwater._display import notebook
from headwater._headwater import ExportPlan, Inference, TableColumns, TableRows
from headwater._sources.names import ACTION, ALL_FIELDS, DECODED, KEY_ERRORS, SOURCE_TIME, VALUE_ERRORS
from headwater.lake._messages import quoted
from headwater.lake._records.plans import Plans, at_time, fetching
from headwater.lake._state.reading import BadRows, Reading
from headwater.lake._state.state import Position, State

ERROR_COLUMNS = VALUE_ERRORS + KEY_ERRORS


@dataclass(frozen=True)
class RecordTypes:
    """What the engine has found in the records of one commit."""

    columns: TableColumns
    # None if nothing was inferred.
    inference: Inference | None
    # The inferred fields of the values.
    value_fields: Sequence[str]
    # Those of `key` and `headers` that no record has, if the table omits unused columns.
    unused: Sequence[str]
    has_decoded_keys: bool
    # Whether the table gets rows. The offsets of an aborted transaction bring none.
    has_rows: bool
    # The type of the first values, if `inference` does not have it.
    record_type: str | None


def next_records(
    plans: Plans,
    state: State,
    ends: dict[int, int],
    bad_rows: BadRows = BadRows.COLUMN,
    on_data_loss: str = "warn",
) -> ExportPlan:
    """Returns the records from the offsets of `state` up to `ends`. By default, no bad or lost record is an error."""
    reading = state.reading.with_columns(_columns_to_read(state)).with_bad_rows(bad_rows)
    if state.schema.declared_types and reading.formats.value_schema is None:
        fields = [f"{quoted(name)} {type}" for name, type in state.schema.declared_types.items()]
        reading = replace(reading, formats=replace(reading.formats, value_schema=", ".join([*fields, "..."])))
    start_ms, end_ms = reading.rows.times
    start = (state.position.checkpoint, at_time(start_ms))
    end = (Offsets(ends, state.position.topic_id), at_time(end_ms))
    return plans.plan(reading, start, end, on_data_loss=on_data_loss)


def _columns_to_read(state: State) -> list[str]:
    """Returns the columns that the user has chosen, and those that the export itself needs."""
    record = state.record
    columns = _default_columns(state) if state.reading.columns.chosen is None else _chosen_columns(state)
    columns += state.reading.original_columns
    identity = [record.key, record.partition, record.offset]
    if state.is_current_state:
        columns += [*identity, record.timestamp, ACTION]
    elif state.reading.has_fields and (state.reading.columns.chosen is None or {*identity} <= {*columns}):
        # `ACTION` marks deletions, so that a query can compute the current state. That also needs the `identity`.
        columns.append(ACTION)
    return list(dict.fromkeys(columns))


def _chosen_columns(state: State) -> list[str]:
    columns = list(state.reading.columns.chosen or ())
    if state.reading.leaves_out_fields:
        return [name for name in columns if name not in ERROR_COLUMNS]
    # Only the raw bytes of a bad row preserve the values that do not fit.
    return columns + [raw for error, raw in (VALUE_ERRORS, KEY_ERRORS) if error in columns]


def _default_columns(state: State) -> list[str]:
    """Returns the columns without the option `columns`. A metadata column that a table has once had stays."""
    reading = state.reading
    if not reading.is_decoded:
        return list(state.record)
    on_request = () if reading.columns.include_metadata else (DECODED.topic, DECODED.timestamp_type)
    names = [name for name in DECODED if name not in on_request or name in state.fields.names]
    if not reading.has_fields:
        return names
    return [ALL_FIELDS, *(name for name in names if name != DECODED.value)]


def nearby_rows(plans: Plans, state: State, count: int) -> list[TableRows]:
    """Reads about `count` records before the offsets of `state`, and as many after them."""
    held = plans.plan(Reading()).ranges
    reach = max(count // len(state.offsets), 10)
    starts = {at: max(offset - reach, held[at][0]) for at, offset in state.offsets.items() if at in held}
    ends = {at: min(start + 2 * reach, held[at][1]) for at, start in starts.items()}
    records = next_records(plans, replace(state, position=Position(starts, state.position.topic_id)), ends)
    with notebook.quiet(), fetching(records):
        return list(records.batches())


def with_ordering_columns(records: ExportPlan, state: State) -> ExportPlan:
    """Also selects the database's time of change events. A current state needs it to apply truncations."""
    selected = records.selection or []
    lacks_time = state.is_current_state and not {ALL_FIELDS, SOURCE_TIME} & {*selected}
    if lacks_time and records.value_schema and SOURCE_TIME in records.value_schema.names:
        return records.select([*selected, SOURCE_TIME])
    return records


def types_of(records: ExportPlan, state: State, *, advances: bool = False) -> RecordTypes:
    """Infers the types of the records, which may read all of them. Only a table that `advances` can get rows."""
    inference = records.inference
    columns = TableColumns(records)
    # By default, a table only gets the columns for keys and headers once a record has some.
    omits_unused = state.reading.columns.chosen is None and state.reading.formats.value_format != "bytes"
    return RecordTypes(
        columns=columns,
        inference=inference,
        value_fields=records.value_schema.names if inference and records.value_schema else (),
        unused=records.unused_columns if omits_unused else (),
        has_decoded_keys=records.formats.key_format != "bytes",
        has_rows=advances and not (inference and inference.records == 0),
        record_type=records.first_record_type() if advances and "__type" not in columns.names else None,
    )
