"""The order in which the steps check and change rows."""

from __future__ import annotations

from collections.abc import Callable

from headwater._headwater import TableRows
from headwater.lake._rules import bad_rows, copies, masking
from headwater.lake._state.state import State
from headwater.lake._tables.stored_rows import Readers
from headwater.lake._tables.table import Table


def apply_rules(rows: TableRows, state: State, without_bad: Callable[[TableRows], TableRows] | None) -> TableRows:
    """Returns what a table may store of new rows. A bad row is an error, unless `without_bad` takes it out."""
    if without_bad:
        rows = without_bad(bad_rows.with_bad_rows_marked(rows, state))
    else:
        bad_rows.check_no_bad_rows(rows, state)
    if not rows:
        return rows
    copies.check_no_copies(rows, state)
    return masking.masked(rows, state.reading.rules, state.fields)


def check_stored_rows(table: Table, before: State, after: State) -> None:
    """Raises a `MisuseError` if the stored rows would keep a value that a new rule removes."""
    for file in table.files():
        with Readers(table) as readers:
            for rows in readers.fields(file, before):
                masking.check_reachable(rows, after.reading.rules)
                copies.check_no_copies(rows, after)
                bad_rows.check_no_stored_keys(rows, after)
