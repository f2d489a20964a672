"""Sinks that get decoded rows. The decoders are those of `scan`, but each record keeps its own fields and types."""

from __future__ import annotations

from abc import ABC
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from headwater._headwater import Consumer, Record, RowDecoder
from headwater.connect._connector import BadRecordError, Sink

Format = Literal["auto", "json", "avro", "protobuf", "json-schema"]


@dataclass(slots=True)
class Row:
    """The decoded value of a record.

    Attributes:
        record: the record, with its position, headers and bytes.
        fields: the values by name: None, `bool`, `int`, `float`, `Decimal`, `str`, `bytes`, lists and dicts. Dates and
            times are ISO 8601 text. For a change event, this is the row after the change, or before a deletion.
        types: PostgreSQL's name for the type of each field that the record's schema declares.
        op: the operation of a change event: "r" (snapshot), "c", "u", "d" or "t" (truncate). A tombstone has "d" and no
            fields. Other records have None.
        unchanged: the fields that are None only because the event leaves out their large, unchanged values.
        record_type: the full name of the record type, as in the column `__type` of a scan.
    """

    record: Record
    fields: dict[str, Any]
    types: Mapping[str, str]
    op: str | None = None
    unchanged: tuple[str, ...] = ()
    record_type: str | None = None
    # For Avro and Protobuf, a JSON list with the name, the key and the aliases of each field. See `_sql/renames.py`.
    _identities: str | None = field(default=None, repr=False)


@dataclass(kw_only=True)
class RowSink(Sink, ABC):
    """A sink whose `write` gets a `Row` for each record. A record that cannot be decoded is a bad record.

    Attributes:
        value_format: as in `headwater.scan`. "auto" uses the schema that a record names or contains, and else JSON.
        key_format: the same for keys. With "auto", a key without a schema is a JSON object or plain text.
        envelope: "debezium" reads every value as a change event, and "connect" none. By default, a value is a change
            event only if its schema is that of Debezium's envelope.
        schema_registry: as in `headwater.scan`; None is the registry of the cluster.
    """

    value_format: Format = "auto"
    key_format: Format = "auto"
    envelope: Literal["connect", "debezium"] | None = None
    schema_registry: str | dict[str, Any] | None = field(default=None, repr=False)

    def _create_decoder(self, consumer: Consumer) -> None:
        self._decoder = RowDecoder(consumer, self.value_format, self.key_format, self.envelope, self.schema_registry)

    def parse(self, record: Record) -> Any:
        """Returns the `Row` of a record, or raises `BadRecordError`."""
        decoded = self._decoder.value(record)
        if isinstance(decoded, str):
            # This replaces the advice to set `dead_letters`, which would divert the whole topic.
            hint = (
                'set `value_format = "auto"`'
                if self.value_format == "json" and (record.value or b"")[:1] == b"\0"
                else None
            )
            raise BadRecordError(f"cannot read the value: {decoded}", hint=hint)
        return Row(record, *decoded) if decoded else Row(record, {}, {}, "d")

    def parse_key(self, record: Record) -> Row:
        """Decodes the key, or raises `BadRecordError`. A single value, such as a text, is one field named ""."""
        decoded = self._decoder.key(record)
        if isinstance(decoded, str):
            raise BadRecordError(f"cannot read the key: {decoded}")
        return Row(record, *decoded) if decoded else Row(record, {}, {})
