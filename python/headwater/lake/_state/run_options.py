"""Combines the options of one run with those that its table stores.

    the run's ReadOptions ─► `reading_of` ─► given ─┐
                                  the stored Reading ┴► `continued_reading` ─► `engine_options` ─► ReadOptions

A run may leave out any stored option. If it passes one, that must match the table, unless `with_changes` allows a new
value. The options that a table does not store, such as the login, reach the engine as the run passes them.
"""

from __future__ import annotations

import json
import operator
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, TypeVar

from headwater._clients.read_options import CHANGES, NO_FORMAT, ReadOptions
from headwater.errors import MisuseError
from headwater.lake._state.reading import BadRows, ChosenSchema, Columns, Envelope, External, Formats, Reading, Rows
from headwater.lake._state.rules import Rules

_T = TypeVar("_T")

# The engine's option `envelope` for each envelope.
_ENVELOPE_OPTIONS = {
    Envelope.ABSENT: "auto",
    Envelope.UNKNOWN: "auto",
    Envelope.IGNORED: "none",
    Envelope.CONNECT: "connect",
    Envelope.DEBEZIUM: "debezium",
    Envelope.RECOGNIZED_DEBEZIUM: "recognized",
    Envelope.PER_RECORD: CHANGES,
}


def reading_of(options: ReadOptions, rules: Rules, *, needs_registry: bool, has_originals: bool) -> Reading:
    """Returns what a run asks for, in the form that a table stores. `start` and `end` are resolved later."""
    formats = Formats(
        value_format=None if options.value_format == "auto" else options.value_format,
        value_schema=_storable(options.value_schema),
        key_format=options.key_format,
        key_schema=_storable(options.key_schema),
        envelope=parse_envelope(options.envelope),
        csv_delimiter=options.csv_delimiter,
        needs_registry=needs_registry,
    )
    rows = Rows(
        partitions=_items("partitions", options.partitions, operator.index, "numbers"),
        isolation_level=options.isolation_level,
        filter=options.filter,
        bad_rows=_parse_bad_rows(options.bad_rows),
    )
    chosen = _items("columns", options.columns, str.__str__, "names")
    return Reading(formats, rows, Columns(chosen, options.include_metadata, has_originals), rules)


def engine_options(reading: Reading, run: ReadOptions) -> ReadOptions:
    """Returns the options of a run with the stored ones. The run supplies the schemas that a table cannot store."""
    formats = reading.formats
    rows = reading.rows
    return replace(
        run,
        value_format=formats.value_format or NO_FORMAT,
        value_schema=run.value_schema if formats.value_schema is External.SCHEMA else formats.value_schema,
        key_format=formats.key_format,
        key_schema=run.key_schema if formats.key_schema is External.SCHEMA else formats.key_schema,
        envelope=_ENVELOPE_OPTIONS[formats.envelope],
        csv_delimiter=formats.csv_delimiter,
        partitions=rows.partitions,
        isolation_level=rows.isolation_level,
        filter=rows.filter,
        bad_rows=rows.bad_rows.value if rows.bad_rows in (BadRows.FAIL, BadRows.COLUMN) else None,
        columns=reading.columns.chosen,
        include_metadata=reading.columns.include_metadata,
    )


def continued_reading(stored: Reading, given: Reading, *, is_provisional: bool) -> Reading:
    """Returns how a run with the `given` options reads the next records. Raises a `MisuseError` at a conflict."""
    if not is_provisional:
        _check_same_formats(stored, given.formats)
    _check_passed_again(stored.formats, given.formats)
    # Another value would mix two meanings in one table.
    check_unchanged("csv_delimiter", stored.formats.csv_delimiter, given.formats.csv_delimiter)
    check_unchanged("partitions", stored.rows.partitions, given.rows.partitions)
    check_unchanged("isolation_level", stored.rows.isolation_level, given.rows.isolation_level)
    check_unchanged("filter", stored.rows.filter, given.rows.filter)
    reading = with_changes(stored, given)
    return replace(reading, formats=_with_confirmed_formats(reading.formats, given.formats))


def with_changes(stored: Reading, given: Reading) -> Reading:
    """Takes over the options that may change. The table stores their new values with its next records."""
    formats = replace(
        stored.formats,
        value_schema=_given_or(given.formats.value_schema, stored.formats.value_schema),
        key_schema=_given_or(given.formats.key_schema, stored.formats.key_schema),
        needs_registry=given.formats.needs_registry or stored.formats.needs_registry,
    )
    columns = Columns(
        chosen=_given_or(given.columns.chosen, stored.columns.chosen),
        include_metadata=_given_or(given.columns.include_metadata, stored.columns.include_metadata),
        has_originals=given.columns.has_originals or stored.columns.has_originals,
    )
    reading = Reading(formats, stored.rows, columns, stored.rules.with_more(given.rules))
    return reading if given.rows.bad_rows is BadRows.UNSET else reading.with_bad_rows(given.rows.bad_rows)


def with_named_formats(stored: Formats, given: Formats) -> Formats:
    """Replaces the formats and the envelope with those that the run names."""
    return replace(
        stored,
        value_format=_given_or(given.value_format, stored.value_format),
        key_format=_given_or(given.key_format, stored.key_format),
        envelope=stored.envelope if given.envelope is Envelope.ABSENT else given.envelope,
    )


def _with_confirmed_formats(formats: Formats, given: Formats) -> Formats:
    """Turns what was only recognized into the user's choice, if the run names it."""
    if given.value_format == "bytes":
        formats = replace(formats, value_format="bytes")
    if given.key_format == "bytes":
        formats = replace(formats, key_format="bytes")
    is_recognized = formats.envelope in (Envelope.PER_RECORD, Envelope.RECOGNIZED_DEBEZIUM)
    if is_recognized and given.envelope is not Envelope.ABSENT:
        formats = replace(formats, envelope=given.envelope)
    return formats


def _check_same_formats(stored: Reading, given: Formats) -> None:
    formats = stored.formats
    check_unchanged("value_format", formats.value_format or "bytes", given.value_format)
    check_unchanged("key_format", formats.key_format or "bytes", given.key_format)
    if given.envelope is not Envelope.ABSENT and (required := _required_envelope(stored)):
        check_unchanged("envelope", required, _ENVELOPE_OPTIONS[given.envelope])
    if not stored.has_fields:
        check_unchanged("value_schema", None, given.value_schema)
    if not stored.has_decoded_keys:
        check_unchanged("key_schema", None, given.key_schema)


def _required_envelope(stored: Reading) -> str | None:
    """Returns the only value of the option `envelope` that suits a table; None if any does."""
    match stored.formats.envelope:
        case Envelope.UNKNOWN | Envelope.PER_RECORD:
            return None
        case Envelope.RECOGNIZED_DEBEZIUM:
            return "debezium"
        case Envelope.ABSENT if not stored.has_fields:
            return "none"
        case envelope:
            return _ENVELOPE_OPTIONS[envelope]


def _check_passed_again(stored: Formats, given: Formats) -> None:
    for name, is_missing in [
        ("value_schema", stored.value_schema is External.SCHEMA and given.value_schema is None),
        ("key_schema", stored.key_schema is External.SCHEMA and given.key_schema is None),
        ("schema_registry", stored.needs_registry and not given.needs_registry),
    ]:
        if is_missing:
            raise MisuseError(
                f"the table was exported with a `{name}` that it cannot store",
                hint="pass it again",
                arguments={name: None},
            )


def check_unchanged(name: str, stored: object, given: object) -> None:
    """Raises a `MisuseError` if a run passes an option, and the table has another value for it."""
    if given is not None and given != stored:
        change = "another time as" if name in ("start", "end") else f"{stored!r} instead of {given!r} as"
        how = "without" if stored is None or stored is False else f"with {change}"
        raise MisuseError(
            f"the table was created {how} `{name}`",
            hint="leave the option out, or export to a new table; `overwrite` replaces a local Parquet directory",
            arguments={name: None, "overwrite": None},
        )


def _given_or(given: _T | None, stored: _T) -> _T:
    return stored if given is None else given


def parse_envelope(option: object) -> Envelope:
    """Returns the envelope that the user or the engine has named. "auto" is `ABSENT`."""
    for envelope, name in _ENVELOPE_OPTIONS.items():
        if option == name:
            return envelope
    raise _invalid("envelope", '"auto", "none", "connect" or "debezium"', option)


def _parse_bad_rows(option: object) -> BadRows:
    if option not in (None, "fail", "column"):
        raise _invalid("bad_rows", '"fail" or "column"', option)
    return BadRows.UNSET if option is None else BadRows(option)


def _items(name: str, given: Iterable[Any] | None, convert: Callable[[Any], _T], kind: str) -> tuple[_T, ...] | None:
    try:
        return None if given is None else tuple(map(convert, given))
    except TypeError:
        raise _invalid(name, f"a list of {kind}", given) from None


def _invalid(name: str, expected: str, given: object) -> MisuseError:
    shown = f'"{given}"' if isinstance(given, str) else repr(given)
    return MisuseError(f"`{name}` expects {expected}, got {shown}", arguments={name: None})


def _storable(schema: object) -> ChosenSchema | None:
    """Returns a schema in the form that it has after it was stored."""
    try:
        plain = json.loads(json.dumps(schema))
    except TypeError:
        return External.SCHEMA
    if isinstance(plain, list):
        return tuple(plain)
    return plain if isinstance(plain, str | dict | None) else External.SCHEMA
