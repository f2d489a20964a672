"""The options that a table stores, so that every export and query turns its records into rows in the same way.

`run_options.py` combines them with the options of a run. In all groups, None means that an option is not set.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any, TypeAlias

from headwater._arguments.schemas import is_partial
from headwater._sources.names import ALL_FIELDS, DECODED, KEY_ERRORS, OPTIONAL_COLUMNS, RAW, VALUE_ERRORS, RecordColumns
from headwater.lake._state.document import Document, JsonObject
from headwater.lake._state.rules import Rules


class Envelope(Enum):
    """What surrounds the fields in a value. The values of the members are stored."""

    # The user has chosen none, and the first values had none.
    ABSENT = "absent"
    # The table has not seen a value yet, at most tombstones. Its first values will decide.
    UNKNOWN = "unknown"
    # The user has chosen not to open one.
    IGNORED = "ignored"
    CONNECT = "connect"
    DEBEZIUM = "debezium"
    # Debezium's, although the user has not chosen it. An event with an added field then stops the export.
    RECOGNIZED_DEBEZIUM = "recognized_debezium"
    # In a current-state table, each record shows whether it is a change event.
    PER_RECORD = "per_record"


class BadRows(Enum):
    """Which bad records become rows with nulls and their raw bytes. The other ones are errors."""

    # No choice was made. A table keeps all bad records, as every table did up to format 4. It is stored as null.
    UNSET = "unset"
    # The default of a new table. It keeps those that cannot be decoded, and stops at a value that fits no column.
    UNDECODABLE = "undecodable"
    # The two values of the option `bad_rows`: keep none, and keep all.
    FAIL = "fail"
    COLUMN = "column"


class External(Enum):
    """Stands for a schema that has no JSON form, such as one of pyarrow. Every export must pass it again."""

    SCHEMA = "external"


# A pair has a schema file and the fields to read from it.
ChosenSchema: TypeAlias = str | dict[str, Any] | tuple[Any, ...] | External


@dataclass(frozen=True)
class Formats:
    """How keys and values are decoded: as the user has chosen, or as recognized in the first records of the table.

    Without a format, keys or values are text if the records allow that. With "bytes", they always stay bytes.
    """

    value_format: str | None = None
    value_schema: ChosenSchema | None = None
    key_format: str | None = None
    key_schema: ChosenSchema | None = None
    envelope: Envelope = Envelope.ABSENT
    # Whether JSON values that are not objects become the field `value`.
    wraps_values: bool = False
    # Whether the values of a JSON Schema stay as Kafka Connect has encoded them, as in all tables up to format 4.
    keeps_encodings: bool = False
    csv_delimiter: str | None = None
    # The URL of a registry may contain a password, so a table only stores that it needs one.
    needs_registry: bool = False

    @property
    def is_named(self) -> bool:
        """Whether a format or an envelope is set."""
        return bool(self.value_format or self.key_format or self.envelope is not Envelope.ABSENT)


@dataclass(frozen=True)
class Rows:
    """Which records become rows."""

    partitions: tuple[int, ...] | None = None
    isolation_level: str | None = None
    filter: str | None = None
    # The table only has records from the first time up to the second, in ms.
    times: tuple[int | None, int | None] = (None, None)
    bad_rows: BadRows = BadRows.UNSET


@dataclass(frozen=True)
class Columns:
    """Which parts of a record become columns."""

    # The option `columns`.
    chosen: tuple[str, ...] | None = None
    include_metadata: bool | None = None
    # The option `original_values`: whether a decoded table also has the bytes of its keys and values.
    has_originals: bool = False


@dataclass(frozen=True)
class Reading:
    """How the records of a topic become the rows of a table."""

    formats: Formats = Formats()
    rows: Rows = Rows()
    columns: Columns = Columns()
    rules: Rules = field(default_factory=Rules)

    @property
    def has_fields(self) -> bool:
        """Whether the values are decoded."""
        return self.formats.value_format not in (None, "bytes")

    @property
    def has_decoded_keys(self) -> bool:
        return self.formats.key_format not in (None, "bytes")

    @property
    def is_decoded(self) -> bool:
        """Whether the keys or the values are decoded."""
        return self.has_fields or self.has_decoded_keys or self.formats.envelope is not Envelope.ABSENT

    @property
    def record(self) -> RecordColumns:
        """The names of the columns for a record's key, offset and so on."""
        return DECODED if self.is_decoded else RAW

    @property
    def infers_fields(self) -> bool:
        schema = self.formats.value_schema
        return self.is_decoded and (schema is None or is_partial(str(schema)))

    @property
    def original_columns(self) -> list[str]:
        """The columns that `original_values` adds."""
        if not (self.columns.has_originals and self.is_decoded):
            return []
        return [DECODED.value, "__key_bytes"] if self.has_decoded_keys else [DECODED.value]

    @property
    def leaves_out_fields(self) -> bool:
        """Whether the bytes of a bad key or value would show fields that the table must not have."""
        return bool(self.rules) or self.selects_fields

    @property
    def selects_fields(self) -> bool:
        """Whether the option `columns` leaves out fields of the keys or values."""
        names = {*(self.columns.chosen or ()), *self.original_columns}
        of_key = {name for name in names if name.startswith(f"{DECODED.key}.")}
        of_value = names - of_key - {*OPTIONAL_COLUMNS, *KEY_ERRORS}
        has_whole_key = names & {DECODED.key, "__key_bytes", KEY_ERRORS[1]}
        has_whole_value = not self.has_fields or names & {ALL_FIELDS, DECODED.value, VALUE_ERRORS[1]}
        return bool((of_key and not has_whole_key) or (of_value and not has_whole_value))

    def with_columns(self, names: Iterable[str] | None) -> Reading:
        return replace(self, columns=replace(self.columns, chosen=None if names is None else tuple(names)))

    def with_bad_rows(self, bad_rows: BadRows) -> Reading:
        return replace(self, rows=replace(self.rows, bad_rows=bad_rows))

    def with_times(self, times: tuple[int | None, int | None]) -> Reading:
        return replace(self, rows=replace(self.rows, times=times))

    def to_json(self, *, is_provisional: bool) -> JsonObject:
        """Returns one flat object, in which the stored format also has `State.is_provisional`."""
        formats = self.formats
        rows = self.rows
        optional = {
            "encoded": formats.keeps_encodings,
            "originals": self.columns.has_originals,
            "filter": rows.filter,
            "rules": None if self.rules == Rules() else self.rules.to_json(),
        }
        return {
            "values": {"format": formats.value_format, "schema": _schema_to_json(formats.value_schema)},
            "keys": {"format": formats.key_format, "schema": _schema_to_json(formats.key_schema)},
            "envelope": formats.envelope.value,
            "wrapped": formats.wraps_values,
            "delimiter": formats.csv_delimiter,
            "registry": formats.needs_registry,
            "on_bad_row": None if rows.bad_rows is BadRows.UNSET else rows.bad_rows.value,
            "selection": self.columns.chosen,
            "metadata": self.columns.include_metadata,
            "partitions": rows.partitions,
            "isolation": rows.isolation_level,
            "start_ms": rows.times[0],
            "end_ms": rows.times[1],
            "provisional": is_provisional,
        } | {name: value for name, value in optional.items() if value}

    @staticmethod
    def from_json(stored: Document) -> Reading:
        values = stored.group("values")
        keys = stored.group("keys")
        formats = Formats(
            value_format=values.optional("format", str),
            value_schema=_schema_from_json(values),
            key_format=keys.optional("format", str),
            key_schema=_schema_from_json(keys),
            envelope=stored.parsed("envelope", Envelope),
            wraps_values=stored.value("wrapped", bool),
            keeps_encodings=bool(stored.added("encoded", bool)),
            csv_delimiter=stored.optional("delimiter", str),
            needs_registry=stored.value("registry", bool),
        )
        rows = Rows(
            partitions=stored.optional_array("partitions", int),
            isolation_level=stored.optional("isolation", str),
            filter=stored.added("filter", str),
            times=(stored.optional("start_ms", int), stored.optional("end_ms", int)),
            bad_rows=BadRows.UNSET if stored.is_null("on_bad_row") else stored.parsed("on_bad_row", BadRows),
        )
        columns = Columns(
            chosen=stored.optional_array("selection", str),
            include_metadata=stored.optional("metadata", bool),
            has_originals=bool(stored.added("originals", bool)),
        )
        rules = Rules.from_json(stored.group("rules")) if "rules" in stored.fields else Rules()
        return Reading(formats, rows, columns, rules)


def _schema_to_json(schema: ChosenSchema | None) -> JsonObject | None:
    match schema:
        case None:
            return None
        case str():
            return {"kind": "text", "content": schema}
        case dict():
            return {"kind": "object", "content": schema}
        case tuple():
            return {"kind": "pair", "content": schema}
        case External.SCHEMA:
            return {"kind": "external", "content": None}


def _schema_from_json(part: Document) -> ChosenSchema | None:
    if part.is_null("schema"):
        return None
    schema = part.group("schema")
    match schema.value("kind", str):
        case "text":
            return schema.value("content", str)
        case "object":
            return schema.value("content", dict)
        case "pair":
            return tuple(schema.value("content", list))
        case "external":
            return External.SCHEMA
    raise schema.invalid("kind")
