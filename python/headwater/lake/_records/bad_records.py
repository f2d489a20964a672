"""Decides what happens to a bad record, and tells the user the choices.

A record is bad if it cannot be decoded, or if it is a *misfit*: it has a value that fits no type of its column. By
default, a table stores an undecodable record as a row of nulls with its raw bytes, and stops at a misfit.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum, auto

from headwater._headwater import ExportPlan, Inference, TableColumns
from headwater.errors import CorruptRecordError, MisuseError
from headwater.lake._messages import warn
from headwater.lake._records.columns import ERROR_COLUMNS
from headwater.lake._records.engine_text import advice_for_exports, is_misfit, without_values
from headwater.lake._records.plans import fetching
from headwater.lake._records.schema_hints import KEY_TYPE_HINT, type_change_hint
from headwater.lake._state.reading import Reading, Unchosen
from headwater.lake._state.state import State

_ARGUMENTS = {"bad_rows": "column", **dict.fromkeys(["dead_letters", "value_schema", "key_schema", "columns"])}
_RETYPE_HINT = (
    "if a value only needs another type, an export with `retype=True` and that type in `value_schema` repairs its row; "
    "a record that cannot be decoded, such as a JSON array in a table of objects, stays bad"
)
# For objects whose top-level keys are data, such as ids.
_DATA_KEYS_HINT = (
    "; fields beyond the limit of 4,096 get no column, so name the real fields in `value_schema`, and add `__value` to "
    "`columns` for the others"
)


class Destination(Enum):
    """Where a bad record goes if it is not an error."""

    QUERY = auto()
    TABLE = auto()
    DEAD_LETTERS = auto()


def bad_rows_option(destination: Destination, reading: Reading, given: Reading) -> str | Unchosen | None:
    """Returns the engine's `bad_rows` for a table with this `reading`, in a run with the `given` options."""
    match destination:
        case Destination.QUERY:
            # A table with rules has no error column, so a row of nulls would be unexplained. The query must ask for it.
            return "fail" if reading.rules and given.bad_rows != "column" else reading.bad_rows
        case Destination.TABLE:
            # The raw bytes of the record would have the fields that the table leaves out.
            return "fail" if reading.leaves_out_fields else reading.bad_rows
        case Destination.DEAD_LETTERS:
            if selected := set(ERROR_COLUMNS).intersection(reading.columns or ()):
                problem = f"`dead_letters` replaces the column `{min(selected)}`"
                raise MisuseError(problem, arguments={"dead_letters": None})
            # The writer finds dead letters by their error column. Undecoded values have no such column, so a record
            # that the filter cannot read would be stored.
            return "fail" if reading.filter and not reading.has_fields else "column"


def check_fits(records: ExportPlan, state: State) -> None:
    """Raises a `CorruptRecordError` at the first misfit, unless the user has accepted misfits."""
    if problem := first_misfit(records, state):
        raise _error(problem, records, state, names_misfit=True)


def first_misfit(records: ExportPlan, state: State) -> str | None:
    """Describes the first value that does not fit its column, unless the user has accepted such values."""
    if state.reading.bad_rows is not Unchosen.BAD_ROWS:
        return None
    # Without these columns, the decoder itself stops at a bad record.
    if not (_may_have_misfits(records, state) and {*ERROR_COLUMNS} & {*TableColumns(records).names}):
        return None
    with fetching(records):
        for rows in records.batches(with_records=True):
            if misfit := rows.first_misfit():
                partition, offset, reason = misfit
                return f"{state.topic}-{partition}: the record at offset {offset} does not fit the table: {reason}"
    return None


def _may_have_misfits(records: ExportPlan, state: State) -> bool:
    # Inference does not look at the fields with chosen types.
    has_chosen_types = state.reading.value_schema or state.reading.key_schema or state.schema.declared_types
    return bool(has_chosen_types or (records.inference and records.inference.misfits))


@contextmanager
def naming_choices(records: ExportPlan, state: State) -> Iterator[None]:
    """Adds the choices of an export to the error with which the decoder stops at a bad record."""
    try:
        with naming_filter_choices(state, Destination.TABLE):
            yield
    except CorruptRecordError as error:
        # No option helps with a damaged batch. Errors of the current state and of the filter already have their hints.
        if not error.arguments or {"current_state", "filter"} & {*error.arguments}:
            raise
        own = _error(error.message, records, state, names_misfit=is_misfit(error.message))
        advice = advice_for_exports(error)
        hint = f"{advice}; otherwise, {own.hint}" if advice else own.hint
        raise CorruptRecordError(own.message, error.code, hint=hint, arguments=error.arguments | _ARGUMENTS) from None


@contextmanager
def naming_filter_choices(state: State, destination: Destination) -> Iterator[None]:
    """Adds the choices of an export or a query to the error about a value that its filter cannot read."""
    try:
        yield
    except CorruptRecordError as error:
        if "filter" not in error.arguments:
            raise
        choices = []
        if destination is Destination.QUERY:
            choices.append('`bad_rows="column"` returns a row for the record, although it may not match')
        else:
            if state.reading.has_fields:
                choices.append("`dead_letters` sends such records to a topic")
            if not state.reading.leaves_out_fields:
                choices.append('`bad_rows="column"` stores the record, although it may not match')
        hint = "; ".join([*choices, f"for a new table: {error.hint}"])
        raise CorruptRecordError(error.message, error.code, hint=hint, arguments=error.arguments | _ARGUMENTS) from None


def _error(problem: str, records: ExportPlan, state: State, *, names_misfit: bool) -> CorruptRecordError:
    """Returns the error for a bad record. Its hint offers dead letters, a row of nulls, and a type for a misfit."""
    choices = ["`dead_letters` sends such records to a topic"]
    if names_misfit and _may_have_misfits(records, state):
        choices.insert(0, type_change_hint(problem, records.inference.misfits if records.inference else [], state))
    keep = '`bad_rows="column"` stores null, and keeps the record in `__value_raw`'
    if state.reading.leaves_out_fields:
        # The quoted value may be an object with fields that the table leaves out.
        problem = without_values(problem)
        keep = (
            '`bad_rows="column"` needs `__value_raw` or `__key_raw` in `columns`, which store the fields that you have '
            "left out"
        )
    hint = "; ".join(choices if state.reading.rules else [*choices, keep])
    if records.inference and records.inference.has_data_keys:
        hint += _DATA_KEYS_HINT
    return CorruptRecordError(problem, hint=hint, arguments=_ARGUMENTS)


def warn_about_bad_rows(problem: str, inference: Inference | None, hint: str = _RETYPE_HINT) -> None:
    if inference and inference.has_data_keys:
        hint += _DATA_KEYS_HINT
    warn(problem, hint=hint, arguments={"value_schema": None, "columns": None})


def warn_about_misfits(state: State, records: ExportPlan, rows: int) -> None:
    """Reports the bad rows of a commit, unless inference or the user's `bad_rows` has already explained them."""
    if not (rows and records.inference):
        return
    fields = records.inference.misfits
    has_chosen_types = state.reading.value_schema is not None or state.reading.key_schema is not None
    if fields:
        names = ", ".join(f"`{name}`" for name in fields)
        problem = (
            f"rows that cannot be decoded or do not fit the table's columns: {rows:,}; the values of {names} that do "
            "not fit are null, and `__value_raw` or `__key_raw` has each record"
        )
        has_bad_keys = state.has_keys and any(name.partition(".")[0] == state.record.key for name in fields)
        warn_about_bad_rows(problem, records.inference, KEY_TYPE_HINT if has_bad_keys else _RETYPE_HINT)
    elif has_chosen_types and state.reading.bad_rows is None:
        # Inference does not look at the fields with chosen types, so it has not counted their bad values.
        warn(
            f"rows that cannot be decoded or do not fit the chosen types: {rows:,}; `__value_error` or `__key_error` "
            "has their reasons",
            hint='`bad_rows="fail"` stops at such a record',
            arguments={"bad_rows": "fail"},
        )
