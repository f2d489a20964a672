"""Carries binary columns from the SQL source to the SQL sink.

JSON has only text for them, and in SQLite any column can hold a BLOB. So a header of each record names them.
"""

from __future__ import annotations

from base64 import b64decode

from headwater.connect._connector import BadRecordError
from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row

_HEADER = "headwater.binary"


class _MarkedRow(str):
    names: list[str]


def mark_binary(row: str, names: list[str]) -> str:
    """Returns the JSON of a row, marked with the names of its binary fields for `binary_headers`."""
    if not names:
        return row
    marked = _MarkedRow(row)
    marked.names = names
    return marked


def binary_headers(row: str) -> list[tuple[str, str]] | None:
    return [(_HEADER, dumps(row.names))] if isinstance(row, _MarkedRow) else None


def restore_binary(row: Row) -> None:
    """Turns the fields that the header names into bytes."""
    if (headers := row.record.headers) and (names := dict(headers).get(_HEADER)):
        try:
            row.fields |= {
                name: b64decode(text, validate=True)
                for name in loads(names.decode())
                if (text := row.fields.get(name)) is not None
            }
        except (ValueError, TypeError, ArithmeticError, LookupError, RecursionError):
            raise BadRecordError(f"the header `{_HEADER}` does not match the value") from None
