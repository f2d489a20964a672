"""Step 4 of a commit's schema: finds the inferred types that the table cannot take after all.

Both kinds of limits are only known once the types are, and are rare. So the records are first inferred without them,
and again if one applies. The table stores its limits, which later commits then have from the start.
"""

from __future__ import annotations

from dataclasses import replace

from headwater.lake._records.inference import RecordTypes
from headwater.lake._records.type_changes import with_wider_numbers
from headwater.lake._state.state import State
from headwater.lake._tables.stored_rows import inexact_fields
from headwater.lake._tables.table import Table, TableSchema


def with_new_limits(table: Table, before: State, after: State, found: RecordTypes) -> State | None:
    """Returns `before` with the limits that `after` does not respect; None if there are none."""
    # A wider type may round stored numbers, such as a large integer in a `double`. Only the files can tell.
    wider = with_wider_numbers(before.fields, after.fields) if found.inference else []
    inexact = inexact_fields(table, before, after, wider)
    declared = _types_of_added_columns(table.schema, before, after, found)
    if not (inexact or declared):
        return None
    schema = before.schema
    fixed = (*schema.fixed_columns, *inexact)
    return replace(before, schema=replace(schema, fixed_columns=fixed, declared_types=schema.declared_types | declared))


def _types_of_added_columns(table: TableSchema, before: State, after: State, found: RecordTypes) -> dict[str, str]:
    """Returns the types of the columns that another program has added for new JSON fields."""
    if after.schema.is_from_records or after.reading.formats.value_schema is not None:
        return {}
    new = {*found.value_fields} - {*before.schema.declared_types}
    return {name: type for name, type in table.declared_types(after).items() if name in new}
