"""Sinks that get decoded rows. Fields have the same names and defaults as in a scan, but are Python values."""

from __future__ import annotations

from abc import ABC
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from headwater._clients.read_options import CHANGES, Envelope, ReadOptions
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
        source_ms: the database's time of a change event, in ms since 1970.
    """

    record: Record
    fields: dict[str, Any]
    types: Mapping[str, str]
    op: str | None = None
    unchanged: tuple[str, ...] = ()
    record_type: str | None = None
    source_ms: int | None = None

    @property
    def is_tombstone(self) -> bool:
        """Whether the record deletes its key, and has no fields."""
        return self.op == "d" and not self.fields


@dataclass(kw_only=True)
class RowSink(Sink, ABC):
    """A sink whose `write` gets a `Row` for each record. A record that cannot be decoded is a bad record.

    As in a scan, a renamed Avro or Protobuf field has the name that was the newest when the run first read its schema.

    Attributes:
        value_format: as in `headwater.scan`. "auto" uses the schema that a record names or contains, and else JSON.
        key_format: the same for keys. With "auto", a key without a schema is a JSON object, a JSON string or plain
            text. With "string", quotes and braces belong to the text.
        envelope: as in `headwater.scan`. "auto" opens the envelope that each value has. A sink that upserts also
            rejects change events of other formats than Debezium's.
        schema_registry: as in `headwater.scan`; None is the registry of the cluster.
    """

    value_format: Format | None = "auto"
    key_format: Format | Literal["string"] | None = "auto"
    envelope: Envelope | None = "auto"
    schema_registry: str | dict[str, Any] | None = field(default=None, repr=False)

    @property
    def _keeps_table(self) -> bool:
        """Whether records replace and delete rows."""
        return False

    def _create_decoder(self, consumer: Consumer, warn: Callable[[str], None]) -> None:
        """The runner calls this before `open`."""
        self._warn = warn
        envelope: str = self.envelope or "auto"
        options = ReadOptions(
            value_format=self.value_format or "auto",
            key_format=self.key_format or "auto",
            envelope=CHANGES if self._keeps_table and envelope == "auto" else envelope,
            schema_registry=self.schema_registry,
        )
        self._decoder = RowDecoder(consumer, self.topic, options)

    def parse(self, record: Record) -> Any:
        """Returns the `Row` of a record, or raises `BadRecordError`."""
        decoded = self._decoder.value(record, self._warn)
        if decoded is None:
            return Row(record, fields={}, types={}, op="d")
        if isinstance(decoded, str):
            raise BadRecordError(f"cannot read the value: {decoded}", hint=self._format_hint(record))
        self._inflated_bytes += decoded[1]
        return Row(record, *decoded[0])

    def parse_key(self, record: Record) -> Row:
        """Decodes the key, or raises `BadRecordError`. A single value, such as a text, is one field named ""."""
        decoded = self._decoder.key(record, self._warn)
        if decoded is None:
            return Row(record, fields={}, types={})
        if isinstance(decoded, str):
            raise BadRecordError(f"cannot read the key: {decoded}")
        self._inflated_bytes += decoded[1]
        return Row(record, *decoded[0])

    def _format_hint(self, record: Record) -> str | None:
        """Replaces the usual advice to set `dead_letters` if that would divert the whole topic."""
        if self.value_format == "json" and self._decoder.has_schema_id(record):
            return 'set `value_format = "auto"`'
        return None
