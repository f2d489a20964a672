"""Parses version 1 of PostgreSQL's logical replication messages, in which transactions arrive whole and in order."""

from __future__ import annotations

import struct
from types import EllipsisType
from typing import NamedTuple

# The text of each column; None for null, and `...` for an unchanged TOAST value.
Values = list[str | EllipsisType | None]

_YEAR_2000_MICROS = 946_684_800 * 10**6
_uint32 = struct.Struct(">I").unpack_from
_TEXT, _NULL, _NEW = b"tnN"


class Column(NamedTuple):
    name: str
    type_oid: int
    modifier: int


class Relation(NamedTuple):
    """A table. `identity` has the columns of its replica identity, unless that is the whole row."""

    oid: int
    schema: str
    name: str
    columns: list[Column]
    identity: list[str]


def begin(data: bytes) -> tuple[int, int, int]:
    """Returns the LSN of the commit, its time in microseconds since 1970, and the transaction id."""
    lsn, micros, transaction = struct.unpack_from(">QqI", data, 1)
    return lsn, micros + _YEAR_2000_MICROS, transaction


def commit(data: bytes) -> int:
    """Returns the LSN after the commit."""
    return int.from_bytes(data[10:18], "big")


def table_id(data: bytes) -> bytes:
    """Returns the table of a relation, insert, update or delete."""
    return data[1:5]


def truncated(data: bytes) -> list[bytes]:
    """Returns the ids of the tables."""
    return [data[at : at + 4] for at in range(6, len(data), 4)]


def relation(data: bytes) -> Relation:
    schema, name, rest = data[5:].split(b"\0", 2)
    found = Relation(_uint32(data, 1)[0], schema.decode(), name.decode(), [], [])
    at = 3
    while at < len(rest):
        end = rest.index(0, at + 1)
        type_oid, modifier = struct.unpack_from(">Ii", rest, end + 1)
        found.columns.append(Column(rest[at + 1 : end].decode(), type_oid, modifier))
        # The byte before the name marks the columns of the identity. `f` means that it is the whole row.
        if rest[at] and not rest.startswith(b"f"):
            found.identity.append(found.columns[-1].name)
        at = end + 9
    return found


def change(data: bytes) -> tuple[Values | None, Values | None]:
    """Returns the old and the new row of an insert, update or delete."""
    first, at = _values(data, 6)
    if data[5] == _NEW:
        return None, first
    if at >= len(data):
        return first, None
    return first, _values(data, at + 1)[0]


def _values(data: bytes, at: int) -> tuple[Values, int]:
    values: Values = []
    count = data[at] << 8 | data[at + 1]
    at += 2
    for _ in range(count):
        if data[at] == _TEXT:
            start = at + 5
            at = start + _uint32(data, at + 1)[0]
            values.append(data[start:at].decode())
        else:
            values.append(None if data[at] == _NULL else ...)
            at += 1
    return values, at
