"""Defines a dead letter: a bad record, with headers that say why it is bad and where it came from."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from headwater._headwater import Record
from headwater.errors import HeadwaterError

Headers = Sequence[tuple[str, str | bytes | None]]

# What a producer and a topic must allow besides key and value. Kafka's default limit is 1,000,000 bytes plus this.
OVERHEAD_BYTES = 48_588
REJECTED_HINT = "give the dead-letter topic a higher `max.message.bytes`, and `cleanup.policy=delete`"
_RECORD_ERRORS = ("MESSAGE_TOO_LARGE", "RECORD_LIST_TOO_LARGE", "INVALID_RECORD", "INVALID_TIMESTAMP")
_ERROR_LENGTH_MAX = 2000
_ORIGINAL_HEADERS_BYTES = 32 << 10
_HEADER_FRAMING_BYTES = 6


class BadRecord(NamedTuple):
    """A record, and the reason why it is bad.

    One that a source could not write has no partition and no offset. An aggregated row of a job has no topic either.
    """

    topic: str | None
    partition: int | None
    offset: int | None
    key: bytes | None
    value: bytes | None
    headers: Headers
    error: str


class DeadLetter(NamedTuple):
    """The arguments of `Producer.produce`."""

    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def place(record: Record | BadRecord) -> str:
    return f"topic `{record.topic}`, partition {record.partition}, offset {record.offset}"


def is_rejected_record(error: Exception) -> bool:
    """Returns whether a topic has rejected a record, so that sending it again cannot help."""
    return isinstance(error, HeadwaterError) and error.code in _RECORD_ERRORS


@contextmanager
def sending_dead_letters() -> Iterator[None]:
    """Explains why a topic rejects a dead letter. A compacted one takes none without a key."""
    try:
        yield
    except HeadwaterError as error:
        if error.code not in ("INVALID_RECORD", "MESSAGE_TOO_LARGE"):
            raise
        raise error.reworded(hint=REJECTED_HINT) from None


def dead_letter(record: BadRecord, bytes_max: int, missing: Collection[str] = ()) -> DeadLetter:
    """Returns the dead letter of a record, cut to `bytes_max` plus `OVERHEAD_BYTES`.

    A header names the parts that were cut, and those that the record is already `missing`.
    """
    key = record.key
    value = record.value
    size = len(key or b"") + len(value or b"")
    if size > bytes_max:
        key = None if key is None else key[: bytes_max // 2]
        value = None if value is None else value[: bytes_max // 2]
    headers = [(name, data.encode() if isinstance(data, str) else data) for name, data in record.headers]
    room = _ORIGINAL_HEADERS_BYTES + max(bytes_max - size, 0)
    if sum(len(name.encode()) + len(data or b"") + _HEADER_FRAMING_BYTES for name, data in headers) > room:
        headers = []
    is_cut = {"key": key != record.key, "value": value != record.value, "headers": len(headers) < len(record.headers)}
    added = {
        "error": record.error[:_ERROR_LENGTH_MAX],
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "truncated": ",".join(part for part in is_cut if is_cut[part] or part in missing) or None,
    }
    headers += [(f"headwater.{name}", str(data).encode()) for name, data in added.items() if data is not None]
    return DeadLetter(key, value, headers)
