"""The fingerprint of a row, with which the audit finds missed rows.

It has three hashes: 8 bytes for the key, 4 for the increasing value, and 4 for all values. Nulls at the end of a row do
not count, so that an added column changes nothing.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from hashlib import blake2b
from typing import Any
from zlib import crc32

_KEY_BYTES = 8
_CHECKSUM_BYTES = 4
BYTES = _KEY_BYTES + 2 * _CHECKSUM_BYTES
# The first byte of the key's hash is the bucket.
BUCKETS = 256
# Copying a hash is faster than creating one.
_KEY_HASH = blake2b(digest_size=_KEY_BYTES)
_pack = struct.Struct(f">{_KEY_BYTES}sII").pack


def of_row(order: tuple[Any, ...], values: tuple[Any, ...]) -> bytes:
    """Returns the fingerprint of a row of SQLite. `order` has its increasing value and its key."""
    if values[-1] is None:
        end = len(values)
        while end and values[end - 1] is None:
            end -= 1
        values = values[:end]
    key = _KEY_HASH.copy()
    key.update(repr(order[1:]).encode())
    return _pack(key.digest(), crc32(repr(order[0]).encode()), crc32(repr(values).encode()))


def in_postgres(increasing: str, key: str) -> str:
    """Returns SQL for the fingerprint of the row `t`, in hexadecimal. The arguments are quoted columns."""
    parts = [
        (f"row({key})::text", _KEY_BYTES),
        (f"row({increasing})::text", _CHECKSUM_BYTES),
        ("rtrim(row(t.*)::text, ',)')", _CHECKSUM_BYTES),
    ]
    hashes = (f"substr(sha256(convert_to({text}, 'UTF8')), 1, {length})" for text, length in parts)
    return f"encode({' || '.join(hashes)}, 'hex')"


def split(data: bytes | bytearray) -> Iterator[bytes]:
    """Yields each of these consecutive fingerprints."""
    data = bytes(data)
    return (data[at : at + BYTES] for at in range(0, len(data), BYTES))


def bucket(fingerprint: bytes) -> int:
    return fingerprint[0]


def key(fingerprint: bytes) -> bytes:
    return fingerprint[:_KEY_BYTES]


def version(fingerprint: bytes) -> bytes:
    """Returns the part for the key and the increasing value."""
    return fingerprint[: _KEY_BYTES + _CHECKSUM_BYTES]
