"""Step 1 of a commit's schema: decides which columns to ask the engine for."""

from __future__ import annotations

from headwater._sources.names import ACTION, ALL_FIELDS, DECODED, KEY_ERRORS, VALUE_ERRORS
from headwater.lake._state.state import State

ERROR_COLUMNS = VALUE_ERRORS + KEY_ERRORS


def columns_to_read(state: State) -> list[str]:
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


def omits_unused_columns(state: State) -> bool:
    """Returns whether a table only gets the columns for keys and headers once a record has some."""
    return state.reading.columns.chosen is None and state.reading.formats.value_format != "bytes"
