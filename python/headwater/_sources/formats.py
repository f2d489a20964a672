"""Recognizes the format and the envelope of a topic, for SQL, lazy frames, exports and `envelope="auto"`.

Rust reads the first and last records, and has the rules. This module reports the result.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from headwater._headwater import Plan, Recognition
from headwater._notebook import note
from headwater.errors import MisuseError

# How many records are searched for a value if those at the ends have none.
SEARCHED_RECORDS = 10_000
FORMAT_OPTIONS = ("value_format", "envelope")
_FORMATS_WITH_FIELDS = ("auto", "json", "avro", "protobuf", "json-schema")


class Formats(NamedTuple):
    # `value_format` and `envelope`.
    options: dict[str, str | None]
    # False if the topic has no values or schema yet, so that the options are only a default.
    has_values: bool


def needs_recognition(options: Mapping[str, Any]) -> bool:
    """Returns whether the options of a query or an export leave the formats open. `value_format=None` means bytes."""
    return options.get("envelope") == "auto" or options.keys().isdisjoint(FORMAT_OPTIONS)


def recognized(topic: str, cluster: Any, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options of a query's scan. Recognizes the formats, unless the options or their `lake` have them."""
    options = dict(options)
    if needs_recognition(options) and options.get("lake") is None:
        options |= recognize(topic, cluster, options).options
    may_have_schemas = any(options.get(name) for name in ("envelope", "key_format", "lake"))
    if options.get("value_format") in (None, "json") and not may_have_schemas:
        # The registry is meant for the other topics of the query.
        options.pop("schema_registry", None)
    return options


def recognize(topic: str, cluster: Any, options: Mapping[str, Any], report: Callable[[str], object] = note) -> Formats:
    """Returns and reports the formats of the records that the `options` of a scan select."""

    def only(*names: str) -> dict[str, Any]:
        return {name: options[name] for name in ("isolation_level", "config", *names) if options.get(name) is not None}

    # The subject of an empty topic can have a schema, and values can lie between tombstones.
    whole = Plan(topic, cluster, value_format="auto", sample=SEARCHED_RECORDS, **only("schema_registry"))
    records = Plan(topic, cluster, **only("start", "end", "partitions", "on_data_loss"))
    if all(first == end for first, end in records.ranges.values()):
        records = whole
    is_for_state = bool(options.get("current_state"))
    must_decode = any(options.get(name) for name in ("value_schema", "bad_rows", "envelope"))
    found = whole.recognize(records, must_decode=must_decode)
    if found.ambiguity:
        raise _ambiguous(topic, found, is_for_state=is_for_state)
    if found.change_format and is_for_state:
        raise unknown_changes(topic, found.change_format)
    report(f"reading {topic} as {found.description}")
    value_format = options.get("value_format") or found.value_format
    return Formats({"value_format": value_format, "envelope": found.envelope}, found.has_values)


def needs_envelope(options: Mapping[str, Any]) -> bool:
    """Returns whether the current state must look for change events, although the options have a format."""
    return options.get("envelope") is None and options.get("value_format") in _FORMATS_WITH_FIELDS


def unknown_changes(topic: str, name: str) -> MisuseError:
    remedy = (
        '`envelope="debezium"` opens those with rows as objects' if name == "Debezium" else "convert them to Debezium's"
    )
    return MisuseError(
        f"the values of `{topic}` are change events of {name} that cannot be applied, so deleted rows would stay",
        hint=f'{remedy}; `envelope="connect"` keeps the last event of each key as its row',
        arguments={"envelope": None},
    )


def _ambiguous(topic: str, found: Recognition, *, is_for_state: bool) -> MisuseError:
    if found.ambiguity == "unknown_schema":
        return MisuseError(
            f"values of `{topic}` seem to name a schema, but the registry does not have it",
            hint="give the URL of their registry as `schema_registry`, or read bytes with `value_format=None`",
            arguments={"schema_registry": None},
        )
    if found.ambiguity == "mixed_formats":
        return MisuseError(
            f"cannot tell the format of `{topic}`: some values are {found.description}, and others are not",
            hint='`value_format="auto"` decodes them and marks the others as bad, and `value_format=None` reads bytes',
            arguments={"value_format": "auto"},
        )
    is_partial = found.ambiguity == "partial_events"
    reason = "its values have only some of their fields" if is_partial else "only some of its values are events"
    as_they_are = 'envelope="connect"' if is_for_state else 'value_format="auto"'
    return MisuseError(
        f"cannot tell whether `{topic}` has Debezium's change events: {reason}",
        hint=f'`envelope="debezium"` reads the changed rows, and `{as_they_are}` the values as they are',
        arguments={"envelope": "debezium", "value_format": "auto"},
    )
