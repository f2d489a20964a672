"""What the formats report about a table that they cannot continue."""

from __future__ import annotations

from headwater.errors import MisuseError
from headwater.lake._formats.shared import STATE_PROPERTY
from headwater.lake._tables.files import Restriction

HAS_DELETES = Restriction("another program has marked some of its rows as deleted", prevents_reading=True)


def unsupported_error(table_name: str, reason: str) -> MisuseError:
    return MisuseError(f"cannot use the table `{table_name}`: {reason}", hint="export to a new table")


def foreign_rows_error(table_name: str) -> MisuseError:
    return MisuseError(
        f"the table `{table_name}` has rows, but lacks the property `{STATE_PROPERTY}` of an export",
        hint="export to a new or empty table",
    )


def gap_from_rows(table_name: str, found: int, committed: int) -> str | None:
    """Returns a `Table.gap` if the number of rows has changed. Without a history, only that shows a rollback."""
    if found == committed:
        return None
    return (
        f"the table `{table_name}` has {found} rows instead of {committed}, and its history has expired, so it "
        "may have been rolled back to unknown offsets"
    )
