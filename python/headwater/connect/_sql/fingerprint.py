"""The fingerprint of a row, with which the audit finds missed rows.

It has three hashes: 8 bytes for the key, 4 for the increasing value, and 4 for all values. Nulls at the end of a row do
not count, so that an added column changes nothing.

In SQLite, these are BLAKE2b of Python's `repr` of the key as a tuple, and CRC-32 of `repr` of the value and of the row.
`sqlite_fingerprints` computes them in Rust.
"""

from __future__ import annotations

from collections.abc import Iterator

_KEY_BYTES = 8
_CHECKSUM_BYTES = 4
BYTES = _KEY_BYTES + 2 * _CHECKSUM_BYTES
# The first byte of the key's hash is the bucket.
BUCKETS = 256


def parts_in_postgres(increasing: str, key: str) -> list[tuple[str, int]]:
    """Returns SQL for the texts of the row `t`, each with the bytes of its SHA-256 that the fingerprint has.

    The arguments are quoted columns.
    """
    return [
        (f"row({key})::text", _KEY_BYTES),
        (f"row({increasing})::text", _CHECKSUM_BYTES),
        ("rtrim(row(t.*)::text, ',)')", _CHECKSUM_BYTES),
    ]


def in_postgres(increasing: str, key: str) -> str:
    """Returns SQL that hashes these parts in the server, to hexadecimal. That is slower, but sends no values."""
    parts = parts_in_postgres(increasing, key)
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
