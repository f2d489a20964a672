"""Defines a dead letter: a bad record, with headers that say why it is bad and where it came from."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from headwater._headwater import Producer, Record

# The header for each field of `BadRecord`. Jobs build them from columns, without a Python object for each record.
HEADERS = {name: f"headwater.{name}" for name in ("error", "topic", "partition", "offset")}
# What a producer and a topic must allow besides key and value. Kafka's default limit is 1,000,000 bytes plus this.
OVERHEAD_BYTES = 48_588
_TRUNCATED = "headwater.truncated"
_ERROR_LENGTH_MAX = 2000
_ORIGINAL_HEADERS_BYTES = 32 << 10
_HEADER_FRAMING_BYTES = 6


class BadRecord(NamedTuple):
    """A record, and the reason why it is bad. One that a source could not write has no partition and no offset."""

    topic: str
    partition: int | None
    offset: int | None
    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, str | bytes | None]]
    error: str


def place(record: Record | BadRecord) -> str:
    return f"topic `{record.topic}`, partition {record.partition}, offset {record.offset}"


def send_dead_letter(producer: Producer, topic: str, record: BadRecord, bytes_max: int) -> None:
    """Sends a record to `topic`. Cuts it to `bytes_max` plus `OVERHEAD_BYTES`, and says so in a header."""
    fields = record._asdict() | {"error": record.error[:_ERROR_LENGTH_MAX]}
    added = [(header, str(fields[name])) for name, header in HEADERS.items() if fields[name] is not None]
    key, value, original = record.key, record.value, record.headers
    if (size := len(key or b"") + len(value or b"")) > bytes_max:
        key, value = key and key[: bytes_max // 2], value and value[: bytes_max // 2]
        added.append((_TRUNCATED, str(size)))
    room = _ORIGINAL_HEADERS_BYTES + max(bytes_max - size, 0)
    if sum(len(name.encode()) + len(data or b"") + _HEADER_FRAMING_BYTES for name, data in original) > room:
        original = [(_TRUNCATED, "headers")]
    producer.produce(topic, value, key=key, headers=[*original, *added])
