"""Decides what happens to a bad record, and reports it. `hints.py` has the advice.

A record is bad if it cannot be decoded, or if it is a *misfit*: it has a value that fits no type of its column. By
default, a table stores an undecodable record as a row of nulls with its raw bytes, and stops at a misfit.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum

from headwater._headwater import ExportPlan, Inference, TableColumns
from headwater.errors import CorruptRecordError, MisuseError
from headwater.lake._messages import warn
from headwater.lake._records.engine_text import advice_for_exports, is_misfit, without_values
from headwater.lake._records.hints import KEY_TYPE_HINT, RETYPE_HINT, bad_record_hint, data_keys_hint, filter_hint
from headwater.lake._records.inference import ERROR_COLUMNS
from headwater.lake._records.plans import fetching
from headwater.lake._state.reading import BadRows, Reading
from headwater.lake._state.state import State
from headwater.lake._tables.stored_rows import raw_without_error

# The options that the hints name, which the command line spells as flags.
_ARGUMENTS = {"bad_rows": "column", **dict.fromkeys(["dead_letters", "value_schema", "key_schema", "columns"])}


class Destination(Enum):
    """Where a bad record goes if it is not an error."""

    QUERY = "query"
    TABLE = "table"
    DEAD_LETTERS = "dead letters"


def effective_bad_rows(destination: Destination, reading: Reading, given: Reading) -> BadRows:
    """Returns which bad records become rows, for a table with this `reading`, in a run with the `given` options."""
    match destination:
        case Destination.QUERY:
            # A table with rules has no error column, so a row of nulls would be unexplained. The query must ask for it.
            is_refused = reading.rules and given.rows.bad_rows is not BadRows.COLUMN
            return BadRows.FAIL if is_refused else reading.rows.bad_rows
        case Destination.TABLE:
            # The raw bytes of the record would have the fields that the table leaves out.
            return BadRows.FAIL if reading.leaves_out_fields else reading.rows.bad_rows
        case Destination.DEAD_LETTERS:
            if selected := set(ERROR_COLUMNS).intersection(reading.columns.chosen or ()):
                problem = f"`dead_letters` replaces the column `{min(selected)}`"
                raise MisuseError(problem, arguments={"dead_letters": None})
            # The writer finds dead letters by their error column. Undecoded values have no such column, so a record
            # that the filter cannot read would be stored.
            return BadRows.FAIL if reading.rows.filter and not reading.has_fields else BadRows.COLUMN


def first_misfit(records: ExportPlan, state: State) -> str | None:
    """Describes the first value that does not fit its column, unless the user has accepted such values."""
    if state.reading.rows.bad_rows is not BadRows.UNDECODABLE:
        return None
    # Without these columns, the decoder itself stops at a bad record.
    if not (may_have_misfits(records, state) and {*ERROR_COLUMNS} & {*TableColumns(records).names}):
        return None
    if reasons := raw_without_error(TableColumns(records)):
        records = records.select([*(records.selection or ()), *reasons])
    with fetching(records):
        for rows in records.batches(with_records=True):
            if misfit := rows.first_misfit():
                partition, offset, reason = misfit
                return f"{state.topic}-{partition}: the record at offset {offset} does not fit the table: {reason}"
    return None


def may_have_misfits(records: ExportPlan, state: State) -> bool:
    # Inference does not look at the fields with chosen types.
    formats = state.reading.formats
    has_chosen_types = formats.value_schema or formats.key_schema or state.schema.declared_types
    return bool(has_chosen_types or (records.inference and records.inference.misfits))


def check_fits(records: ExportPlan, state: State) -> None:
    """Raises a `CorruptRecordError` at the first misfit, unless the user has accepted misfits."""
    if problem := first_misfit(records, state):
        hint = bad_record_hint(problem, records.inference, state, suggests_type=True)
        raise CorruptRecordError(_without_private_values(problem, state), hint=hint, arguments=_ARGUMENTS)


@contextmanager
def with_export_hints(records: ExportPlan, state: State) -> Iterator[None]:
    """Adds the choices of an export to the error with which the decoder stops at a bad record."""
    try:
        with with_filter_hints(state, Destination.TABLE):
            yield
    except CorruptRecordError as error:
        # No option helps with a damaged batch. Errors of the current state and of the filter already have their hints.
        if not error.arguments or {"current_state", "filter"} & {*error.arguments}:
            raise
        suggests_type = is_misfit(error.message) and may_have_misfits(records, state)
        hint = bad_record_hint(error.message, records.inference, state, suggests_type=suggests_type)
        if advice := advice_for_exports(error):
            hint = f"{advice}; otherwise, {hint}"
        problem = _without_private_values(error.message, state)
        raise CorruptRecordError(problem, error.code, hint=hint, arguments=error.arguments | _ARGUMENTS) from None


@contextmanager
def with_filter_hints(state: State, destination: Destination) -> Iterator[None]:
    """Adds the choices of an export or a query to the error about a value that its filter cannot read."""
    try:
        yield
    except CorruptRecordError as error:
        if "filter" not in error.arguments:
            raise
        hint = filter_hint(error.hint, state, is_query=destination is Destination.QUERY)
        raise CorruptRecordError(error.message, error.code, hint=hint, arguments=error.arguments | _ARGUMENTS) from None


def _without_private_values(problem: str, state: State) -> str:
    # The quoted value may be an object with fields that the table leaves out.
    return without_values(problem) if state.reading.leaves_out_fields else problem


def warn_about_bad_rows(problem: str, inference: Inference | None, hint: str = RETYPE_HINT) -> None:
    warn(problem, hint=hint + data_keys_hint(inference), arguments={"value_schema": None, "columns": None})


def warn_about_misfits(state: State, records: ExportPlan, rows: int) -> None:
    """Reports the bad rows of a commit, unless inference or the user's `bad_rows` has already explained them."""
    if not (rows and records.inference):
        return
    fields = records.inference.misfits
    has_chosen_types = state.reading.formats.value_schema is not None or state.reading.formats.key_schema is not None
    if fields:
        names = ", ".join(f"`{name}`" for name in fields)
        problem = (
            f"rows that cannot be decoded or do not fit the table's columns: {rows:,}; the values of {names} that do "
            "not fit are null, and `__value_raw` or `__key_raw` has each record"
        )
        has_bad_keys = state.is_current_state and any(name.partition(".")[0] == state.record.key for name in fields)
        warn_about_bad_rows(problem, records.inference, KEY_TYPE_HINT if has_bad_keys else RETYPE_HINT)
    elif has_chosen_types and state.reading.rows.bad_rows is BadRows.UNSET:
        # Inference does not look at the fields with chosen types, so it has not counted their bad values.
        warn(
            f"rows that cannot be decoded or do not fit the chosen types: {rows:,}; `__value_error` or `__key_error` "
            "has their reasons",
            hint='`bad_rows="fail"` stops at such a record',
            arguments={"bad_rows": "fail"},
        )
