"""Decides what happens to a bad record. `bad_record_reports.py` tells the user.

A record is bad if it cannot be decoded, or if it is a *misfit*: it has a value that fits no type of its column. By
default, a table stores an undecodable record as a row of nulls with its raw bytes, and stops at a misfit.
"""

from __future__ import annotations

from enum import Enum

from headwater._headwater import ExportPlan, TableColumns
from headwater.errors import MisuseError
from headwater.lake._records.columns import ERROR_COLUMNS
from headwater.lake._records.plans import fetching
from headwater.lake._state.reading import BadRows, Reading
from headwater.lake._state.state import State
from headwater.lake._tables.stored_rows import raw_without_error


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
            return (
                BadRows.FAIL if reading.rules and given.rows.bad_rows is not BadRows.COLUMN else reading.rows.bad_rows
            )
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
    has_chosen_types = (
        state.reading.formats.value_schema or state.reading.formats.key_schema or state.schema.declared_types
    )
    return bool(has_chosen_types or (records.inference and records.inference.misfits))
