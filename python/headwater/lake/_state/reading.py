"""How the records of a topic become the rows of a table, and which of these choices a later export may change."""

from __future__ import annotations

import json
import operator
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any, TypeAlias

from headwater._arguments.schemas import is_partial
from headwater._clients.read_options import CHANGES, NO_FORMAT, ReadOptions
from headwater._sources.names import ALL_FIELDS, DECODED, KEY_ERRORS, OPTIONAL_COLUMNS, RAW, VALUE_ERRORS, RecordColumns
from headwater.errors import MisuseError
from headwater.lake._state.document import Document, JsonObject
from headwater.lake._state.rules import Rules


class Pending(Enum):
    """Stands for an envelope that the first values will show."""

    ENVELOPE = "pending"


class Unchosen(Enum):
    """Stands for `bad_rows` in a table whose user has not set it. It only keeps the records that cannot be decoded."""

    BAD_ROWS = "undecodable"


class Stage(Enum):
    """How much the records of a table have decided. A table only moves forward, and usually skips `NO_VALUES`."""

    # The table has had no row. Its first records replace its formats and its columns.
    EMPTY = "empty"
    # It has only had tombstones. Its columns stay, and its first values show their format and their envelope.
    NO_VALUES = "no values"
    # Later records cannot change its formats.
    SETTLED = "settled"


# The engine's name for Debezium's envelope if the user has not chosen it. It stops at an event with an added field.
_RECOGNIZED = "recognized"
# The stored name of each envelope.
_ENVELOPES: dict[str | Pending | None, str] = {
    None: "absent",
    Pending.ENVELOPE: "unknown",
    "none": "ignored",
    "connect": "connect",
    "debezium": "debezium",
    _RECOGNIZED: "recognized_debezium",
    CHANGES: "per_record",
}

# The options that `Reading` has under the same name. Every other one reaches the engine as the current run passes it.
# These must match the first records of the table.
_FORMATS = ("value_format", "key_format", "envelope")
# Another value would mix two meanings in one table.
_FIXED = ("csv_delimiter", "partitions", "isolation_level", "filter")
# The table stores a new value with its next records.
_CHANGEABLE = ("value_schema", "key_schema", "bad_rows", "columns", "include_metadata")
STORED_OPTIONS = _FORMATS + _FIXED + _CHANGEABLE


class External(Enum):
    """Stands for a schema that has no JSON form, such as one of pyarrow. Every export must pass it again."""

    SCHEMA = "external"


# A pair has a schema file and the fields to read from it.
ChosenSchema: TypeAlias = str | dict[str, Any] | tuple[Any, ...] | External


@dataclass(frozen=True)
class Reading:
    """The options of `scan` that choose the records and the columns of a table. None means that one is not set.

    A table stores the formats that were recognized in its first records, so that later records cannot change them.
    Without a format, keys or values are text if the records allow that. With "bytes", they always stay bytes.
    """

    value_format: str | None = None
    value_schema: ChosenSchema | None = None
    key_format: str | None = None
    key_schema: ChosenSchema | None = None
    envelope: str | Pending | None = None
    # Whether JSON values that are not objects become the field `value`.
    wraps_values: bool = False
    # Whether the values of a JSON Schema stay as Kafka Connect has encoded them, as in all tables up to format 4.
    keeps_encodings: bool = False
    csv_delimiter: str | None = None
    # The URL of a registry may contain a password, so a table only stores that it needs one.
    needs_registry: bool = False
    # A stored None also keeps the values that do not fit, as all tables did up to format 4.
    bad_rows: str | Unchosen | None = None
    columns: tuple[str, ...] | None = None
    include_metadata: bool | None = None
    # Whether a decoded table also has the bytes of its keys and values.
    has_originals: bool = False
    partitions: tuple[int, ...] | None = None
    isolation_level: str | None = None
    filter: str | None = None
    rules: Rules = field(default_factory=Rules)
    # The table only has records from the first time up to the second, in ms.
    times: tuple[int | None, int | None] = (None, None)
    # Whether the table has ever had a row; see `stage`.
    has_had_rows: bool = True

    @staticmethod
    def of(options: ReadOptions, *, needs_registry: bool) -> Reading:
        """Returns what the options of a run ask for, without their times."""
        stored = {name: _stored_form(name, getattr(options, name)) for name in STORED_OPTIONS}
        return Reading(**stored, needs_registry=needs_registry)

    def applied_to(self, options: ReadOptions) -> ReadOptions:
        """Returns the options of a run with the stored ones. The run keeps the schemas that a table cannot store."""
        stored = {name: getattr(self, name) for name in STORED_OPTIONS}
        stored["value_format"] = self.value_format or NO_FORMAT
        stored["envelope"] = self.envelope if isinstance(self.envelope, str) else "auto"
        stored["bad_rows"] = self.bad_rows if isinstance(self.bad_rows, str) else None
        return replace(options, **{name: value for name, value in stored.items() if value is not External.SCHEMA})

    @property
    def stage(self) -> Stage:
        if not self.has_had_rows:
            return Stage.EMPTY
        return Stage.NO_VALUES if self.envelope is Pending.ENVELOPE else Stage.SETTLED

    @property
    def has_fields(self) -> bool:
        """Whether the values are decoded."""
        return self.value_format not in (None, "bytes")

    @property
    def is_decoded(self) -> bool:
        """Whether the keys or the values are decoded."""
        return self.has_fields or self.key_format not in (None, "bytes") or self.envelope is not None

    @property
    def infers_fields(self) -> bool:
        return self.is_decoded and (self.value_schema is None or is_partial(str(self.value_schema)))

    @property
    def original_columns(self) -> list[str]:
        """The columns that `original_values` adds."""
        if not (self.has_originals and self.is_decoded):
            return []
        return [DECODED.value] if self.key_format in (None, "bytes") else [DECODED.value, "__key_bytes"]

    @property
    def leaves_out_fields(self) -> bool:
        """Whether the bytes of a bad key or value would show fields that the table must not have."""
        return bool(self.rules) or self.selects_fields

    @property
    def selects_fields(self) -> bool:
        """Whether `columns` leaves out fields of the keys or values."""
        names = {*(self.columns or ()), *self.original_columns}
        of_key = {name for name in names if name.startswith(f"{DECODED.key}.")}
        of_value = names - of_key - {*OPTIONAL_COLUMNS, *KEY_ERRORS}
        has_whole_key = names & {DECODED.key, "__key_bytes", KEY_ERRORS[1]}
        has_whole_value = not self.has_fields or names & {ALL_FIELDS, DECODED.value, VALUE_ERRORS[1]}
        return bool((of_key and not has_whole_key) or (of_value and not has_whole_value))

    @property
    def names_formats(self) -> bool:
        return bool(self.value_format or self.key_format or self.envelope)

    @property
    def record(self) -> RecordColumns:
        return DECODED if self.is_decoded else RAW

    def _taking(self, given: Reading, names: Iterable[str]) -> Reading:
        chosen = {name: getattr(given, name) for name in names}
        return replace(self, **{name: value for name, value in chosen.items() if value is not None})

    def with_formats_of(self, given: Reading) -> Reading:
        return self._taking(given, _FORMATS)

    def with_changes_of(self, given: Reading) -> Reading:
        return replace(
            self._taking(given, _CHANGEABLE),
            needs_registry=given.needs_registry or self.needs_registry,
            has_originals=given.has_originals or self.has_originals,
            rules=self.rules.with_more(given.rules),
        )

    def continued(self, given: Reading) -> Reading:
        """Returns how a run with the `given` options reads the next records. Raises a `MisuseError` at a conflict."""
        if self.has_had_rows:
            self._check_formats(given)
        self._check_passed_again(given)
        for name in _FIXED:
            check_unchanged(name, getattr(self, name), getattr(given, name))

        reading = self.with_changes_of(given)
        if given.value_format == "bytes":
            reading = replace(reading, value_format="bytes")
        if given.key_format == "bytes":
            reading = replace(reading, key_format="bytes")
        # A named envelope replaces one that is recognized.
        if self.envelope in (CHANGES, _RECOGNIZED) and given.envelope:
            reading = replace(reading, envelope=given.envelope)
        return reading

    def _check_formats(self, given: Reading) -> None:
        key_format = self.key_format or "bytes"
        check_unchanged("value_format", self.value_format or "bytes", given.value_format)
        check_unchanged("key_format", key_format, given.key_format)
        if self.envelope not in (Pending.ENVELOPE, CHANGES):
            default_envelope = "auto" if self.has_fields else "none"
            envelope = "debezium" if self.envelope == _RECOGNIZED else self.envelope
            check_unchanged("envelope", envelope or default_envelope, given.envelope)
        if not self.has_fields:
            check_unchanged("value_schema", None, given.value_schema)
        if key_format == "bytes":
            check_unchanged("key_schema", None, given.key_schema)

    def _check_passed_again(self, given: Reading) -> None:
        for name, is_missing in [
            ("value_schema", self.value_schema is External.SCHEMA and given.value_schema is None),
            ("key_schema", self.key_schema is External.SCHEMA and given.key_schema is None),
            ("schema_registry", self.needs_registry and not given.needs_registry),
        ]:
            if is_missing:
                raise MisuseError(
                    f"the table was exported with a `{name}` that it cannot store",
                    hint="pass it again",
                    arguments={name: None},
                )

    def to_json(self) -> JsonObject:
        rules = None if self.rules == Rules() else self.rules.to_json()
        added = {
            "encoded": self.keeps_encodings,
            "originals": self.has_originals,
            "filter": self.filter,
            "rules": rules,
        }
        return {
            "values": {"format": self.value_format, "schema": _schema_to_json(self.value_schema)},
            "keys": {"format": self.key_format, "schema": _schema_to_json(self.key_schema)},
            "envelope": _ENVELOPES[self.envelope],
            "wrapped": self.wraps_values,
            "delimiter": self.csv_delimiter,
            "registry": self.needs_registry,
            "on_bad_row": self.bad_rows.value if isinstance(self.bad_rows, Unchosen) else self.bad_rows,
            "selection": self.columns,
            "metadata": self.include_metadata,
            "partitions": self.partitions,
            "isolation": self.isolation_level,
            "start_ms": self.times[0],
            "end_ms": self.times[1],
            "provisional": not self.has_had_rows,
        } | {name: value for name, value in added.items() if value}

    @staticmethod
    def from_json(stored: Document) -> Reading:
        values = stored.group("values")
        keys = stored.group("keys")
        envelopes = {name: envelope for envelope, name in _ENVELOPES.items()}
        envelope_name = stored.value("envelope", str)
        if envelope_name not in envelopes:
            raise stored.invalid("envelope")
        bad_rows = stored.optional("on_bad_row", str)
        return Reading(
            value_format=values.optional("format", str),
            value_schema=_schema_from_json(values),
            key_format=keys.optional("format", str),
            key_schema=_schema_from_json(keys),
            envelope=envelopes[envelope_name],
            wraps_values=stored.value("wrapped", bool),
            keeps_encodings=bool(stored.added("encoded", bool)),
            csv_delimiter=stored.optional("delimiter", str),
            needs_registry=stored.value("registry", bool),
            bad_rows=Unchosen.BAD_ROWS if bad_rows == Unchosen.BAD_ROWS.value else bad_rows,
            columns=stored.optional_array("selection", str),
            include_metadata=stored.optional("metadata", bool),
            has_originals=bool(stored.added("originals", bool)),
            partitions=stored.optional_array("partitions", int),
            isolation_level=stored.optional("isolation", str),
            filter=stored.added("filter", str),
            rules=Rules.from_json(stored.group("rules")) if "rules" in stored.fields else Rules(),
            times=(stored.optional("start_ms", int), stored.optional("end_ms", int)),
            has_had_rows=not stored.value("provisional", bool),
        )


def check_unchanged(name: str, stored: object, given: object) -> None:
    if given is not None and given != stored:
        change = "another time as" if name in ("start", "end") else f"{stored!r} instead of {given!r} as"
        how = "without" if stored is None or stored is False else f"with {change}"
        raise MisuseError(
            f"the table was created {how} `{name}`",
            hint="leave the option out, or export to a new table; `overwrite` replaces a local Parquet directory",
            arguments={name: None, "overwrite": None},
        )


def _stored_form(name: str, given: Any) -> Any:
    if given is None:
        return None
    match name:
        case "value_format" | "envelope" if given == "auto":
            return None
        case "value_schema" | "key_schema":
            return _storable(given)
        case "columns":
            return _items(name, given, str.__str__, "names")
        case "partitions":
            return _items(name, given, operator.index, "numbers")
    return given


def _items(name: str, given: Iterable[Any], convert: Callable[[Any], object], kind: str) -> tuple[object, ...]:
    try:
        return tuple(map(convert, given))
    except TypeError:
        raise MisuseError(f"`{name}` expects a list of {kind}, got {given!r}", arguments={name: None}) from None


def _storable(schema: object) -> ChosenSchema:
    """Returns a schema in the form that it has after it was stored."""
    try:
        plain = json.loads(json.dumps(schema))
    except TypeError:
        return External.SCHEMA
    if isinstance(plain, list):
        return tuple(plain)
    return plain if isinstance(plain, str | dict) else External.SCHEMA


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
