"""Carries binary columns from the SQL source and from jobs to the SQL sink.

JSON has only text for them. A job names the types of its columns in a header. The source has another header, which only
applies to its own record, because in SQLite any column can hold a BLOB in one row and text in the next.
"""

from __future__ import annotations

from base64 import b64decode
from functools import lru_cache

from headwater._headwater import InferredSchema, TableColumns
from headwater.connect._connector import BadRecordError
from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row
from headwater.errors import MisuseError

_HEADER = "headwater.binary"
_TYPES_HEADER = "headwater.types"


class _MarkedRow(str):
    names: list[str]


def mark_binary(row: str, names: list[str]) -> str:
    """Returns the JSON of a row, marked with the names of its binary fields for `binary_headers`."""
    if not names:
        return row
    marked = _MarkedRow(row)
    marked.names = names
    return marked


def has_binary(rows: list[str]) -> bool:
    return _MarkedRow in set(map(type, rows))


def binary_headers(row: str) -> list[tuple[str, str]] | None:
    return [(_HEADER, dumps(row.names))] if isinstance(row, _MarkedRow) else None


@lru_cache(maxsize=16)
def _binary_columns(types: bytes) -> tuple[str, ...]:
    """Like inference, ignores a header that it cannot parse."""
    try:
        columns = TableColumns(InferredSchema._parse(types.decode(errors="replace")))
    except MisuseError:
        return ()
    return tuple(path[0] for path, type in columns.types().items() if len(path) == 1 and type == "binary")


def restore_binary(row: Row) -> None:
    """Turns the fields that a header names into bytes."""
    for header, value in row.record.headers:
        if header not in (_HEADER, _TYPES_HEADER) or not value:
            continue
        try:
            names = loads(value.decode()) if header == _HEADER else _binary_columns(value)
            for name in names:
                text = row.fields.get(name)
                if text is not None and not isinstance(text, bytes):
                    row.fields[name] = b64decode(text, validate=True)
        except (ValueError, TypeError, ArithmeticError, LookupError, RecursionError):
            raise BadRecordError(f"the header `{header}` does not match the value") from None
