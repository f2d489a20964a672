"""Recognizes the format and the envelope of a topic, for SQL, lazy frames and `envelope="auto"`.

This module picks the first and last records, and reports the result. The rules are in Rust, beside the decoder.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from headwater._headwater import Plan, Recognition
from headwater._scan.sampling import note, peek
from headwater.errors import MisuseError

# How many records are searched for a value if those at the ends have none.
SEARCHED_RECORDS = 10_000
# Small, because DuckDB does not pass on a limit: it stops asking for batches.
BATCH_SIZE = 8192


class Formats(NamedTuple):
    value_format: str | None
    envelope: str | None


def recognized(topic: str, cluster: Any, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options of a query's scan. Recognizes the formats, unless the options or their `lake` have them."""
    options = {"batch_size": BATCH_SIZE, **options}
    if not options.keys() & {"value_format", "envelope"} and options.get("lake") is None:
        options |= recognize(topic, cluster, options)._asdict()
    may_have_schemas = any(options.get(name) for name in ("envelope", "key_format", "lake"))
    if options.get("value_format") in (None, "json") and not may_have_schemas:
        # The registry is meant for the other topics of the query.
        options.pop("schema_registry", None)
    return options


def recognize(topic: str, cluster: Any, options: Mapping[str, Any], *, needs_values: bool = False) -> Formats:
    """Returns and prints the formats of the records that the `options` of a scan select."""

    def only(*names: str) -> dict[str, Any]:
        return {name: options[name] for name in ("isolation_level", "config", *names) if options.get(name) is not None}

    # The subject of an empty topic can have a schema, and values can lie between tombstones.
    whole = Plan(topic, cluster, value_format="auto", sample=SEARCHED_RECORDS, **only("schema_registry"))
    ranges = Plan(topic, cluster, **only("start", "end", "partitions", "on_data_loss")).ranges
    if all(first == end for first, end in ranges.values()):
        ranges = whole.ranges
    must_decode = any(options.get(name) for name in ("value_schema", "bad_rows", "envelope"))
    found = whole.recognize(peek(topic, cluster, ranges, options), must_decode=must_decode)
    if needs_values and not found.has_values:
        raise MisuseError(
            f"cannot recognize the envelope of `{topic}`, because it has no values yet",
            hint='use `envelope="debezium"` for change events, and otherwise `value_format="auto"`',
            arguments={"envelope": "debezium", "value_format": "auto"},
        )
    if found.ambiguity:
        raise _ambiguous(topic, found)
    note(f"reading {topic} as {found.description}")
    return Formats(found.value_format, found.envelope)


def _ambiguous(topic: str, found: Recognition) -> MisuseError:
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
    return MisuseError(
        f"cannot tell whether `{topic}` has Debezium's change events: {reason}",
        hint='`envelope="debezium"` reads the changed rows, and `value_format="auto"` the values as they are',
        arguments={"envelope": "debezium", "value_format": "auto"},
    )
