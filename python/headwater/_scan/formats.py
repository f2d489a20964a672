"""Recognizes the format and the envelope of a topic, for SQL, lazy frames and `envelope="auto"`.

It looks at the first and last records. The decoder checks all others: one that does not fit the choice is bad.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from headwater._headwater import InferredSchema, Plan, Record
from headwater._scan.sampling import note, peek
from headwater.errors import MisuseError

# Up to this share of other values are bad records. More make a topic ambiguous.
BAD_SHARE_MAX = 0.1
# How many records are searched for a value if those at the ends have none.
SEARCHED_RECORDS = 10_000
SCHEMA_IDS_MAX = 16
# Small, because DuckDB does not pass on a limit: it stops asking for batches.
BATCH_SIZE = 8192
REGISTRY_FORMATS = {"avro": "Avro", "protobuf": "Protobuf", "json-schema": "JSON with a JSON Schema"}
JSON, CONNECT, BYTES, UNKNOWN_ID = "JSON", "Kafka Connect's JSON", "bytes", "an unknown schema id"
# The length of a schema id, with its first byte.
FRAME_BYTES = {b"\0": 5, b"\1": 17}


class Formats(NamedTuple):
    value_format: str | None
    envelope: str | None


class _Kind(NamedTuple):
    """What one value is. `is_event` is None if it only resembles a change event."""

    name: str
    is_event: bool | None = False


def infer(topic: str, cluster: Any, **options: Any) -> InferredSchema:
    """Returns the fields of the values, without printing them."""
    schema = Plan(topic, cluster, **options).value_schema
    assert schema is not None
    return schema


def recognized(topic: str, target: Any, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options of a query's scan. Recognizes the formats, unless the options or their `lake` have them."""
    options = {"batch_size": BATCH_SIZE, **options}
    if not options.keys() & {"value_format", "envelope"} and options.get("lake") is None:
        options |= recognize(topic, target, options)._asdict()
    may_have_schemas = any(options.get(name) for name in ("envelope", "key_format", "lake"))
    if options.get("value_format") in (None, "json") and not may_have_schemas:
        # The registry is meant for the other topics of the query.
        options.pop("schema_registry", None)
    return options


def recognize(topic: str, target: Any, options: Mapping[str, Any], *, needs_values: bool = False) -> Formats:
    """Returns and prints the formats of the records that the `options` of a scan select."""
    kinds = _kinds(topic, target, options)
    if not kinds and needs_values:
        raise MisuseError(
            f"cannot recognize the envelope of `{topic}`, because it has no values yet",
            hint='use `envelope="debezium"` for change events, and otherwise `value_format="auto"`',
            arguments={"envelope": "debezium", "value_format": "auto"},
        )
    good = [kind for kind in kinds if kind.name not in (BYTES, UNKNOWN_ID)]
    must_decode = any(options.get(name) for name in ("value_schema", "bad_rows", "envelope"))
    if len(kinds) - len(good) > BAD_SHARE_MAX * len(kinds) and not must_decode:
        _check_bytes(topic, kinds)
        note(f"reading {topic} as bytes, because its values are not JSON objects and name no schema")
        return Formats(None, None)
    events = {kind.is_event for kind in good}
    if None in events or len(events) > 1:
        raise MisuseError(
            f"cannot tell whether `{topic}` has Debezium's change events: "
            + ("its values have only some of their fields" if None in events else "only some of its values are events"),
            hint='`envelope="debezium"` reads the changed rows, and `value_format="auto"` the values as they are',
            arguments={"envelope": "debezium", "value_format": "auto"},
        )
    names = " and ".join(sorted({kind.name for kind in good})) or "the format of each value"
    note(f"reading {topic} as " + (f"Debezium's change events in {names}" if True in events else names))
    # Not the format that we have seen: records in the middle of the topic may have another one.
    return Formats("auto", "debezium" if True in events else None)


def _check_bytes(topic: str, kinds: list[_Kind]) -> None:
    names = {kind.name for kind in kinds}
    if UNKNOWN_ID in names:
        raise MisuseError(
            f"values of `{topic}` seem to name a schema, but the registry does not have it",
            hint="give the URL of their registry as `schema_registry`, or read bytes with `value_format=None`",
            arguments={"schema_registry": None},
        )
    if names != {BYTES}:
        raise MisuseError(
            f"cannot tell the format of `{topic}`: some values are {min(names - {BYTES})}, and others are not",
            hint='`value_format="auto"` decodes them and marks the others as bad, and `value_format=None` reads bytes',
            arguments={"value_format": "auto"},
        )


def _kinds(topic: str, target: Any, options: Mapping[str, Any]) -> list[_Kind]:
    def only(*names: str) -> dict[str, Any]:
        return {name: options[name] for name in ("isolation_level", "config", *names) if options.get(name) is not None}

    ranges = Plan(topic, target, **only("start", "end", "partitions", "on_data_loss")).ranges
    if all(first == end for first, end in ranges.values()):
        ranges = Plan(topic, target, **only()).ranges
    kinds = []
    by_id: dict[bytes, _Kind] = {}
    for record in peek(topic, target, ranges, options):
        if record.value is None:
            continue
        framed = dict(record.headers).get("__value_schema_id") or record.value
        if len(framed) < (length := FRAME_BYTES.get(framed[:1], len(framed) + 1)):
            kinds.append(_plain_kind(record.value))
            continue
        if (frame := framed[:length]) not in by_id and len(by_id) < SCHEMA_IDS_MAX:
            by_id[frame] = _registered_kind(record, target, only("schema_registry"))
        kinds += [by_id[frame]] if frame in by_id else []
    if kinds:
        return kinds
    # The subject of an empty topic can have a schema, and values can lie between tombstones.
    schema = infer(topic, target, value_format="auto", sample=SEARCHED_RECORDS, **only("schema_registry"))
    if schema.names:
        return [_Kind("the format of each value", _is_event(schema.names))]
    return [_Kind(BYTES)] if schema.bad_records else []


def _registered_kind(record: Record, target: Any, options: dict[str, Any]) -> _Kind:
    place: dict[str, Any] = {
        "partitions": [record.partition],
        "start": record.offset,
        "end": record.offset + 1,
        "on_data_loss": "warn",
    }
    for value_format, name in REGISTRY_FORMATS.items():
        schema = infer(record.topic, target, **options | place | {"value_format": value_format})
        if not schema.bad_records:
            return _Kind(name, _is_event(schema.names))
    return _Kind(UNKNOWN_ID)


def _plain_kind(value: bytes) -> _Kind:
    try:
        fields, name = json.loads(value.decode(), parse_int=float), JSON
    except (ValueError, RecursionError):
        return _Kind(BYTES)
    if not isinstance(fields, dict):
        return _Kind(BYTES)
    if fields.keys() == {"schema", "payload"} and isinstance(fields["schema"], dict | None):
        fields, name = fields["payload"] if isinstance(fields["payload"], dict) else {}, CONNECT
    is_event = _is_event(fields)
    if is_event is False or not all(isinstance(fields.get(row), dict | None) for row in ("before", "after")):
        # Debezium's event for a truncation can lack both rows.
        return _Kind(name, fields.get("op") == "t" and isinstance(fields.get("source"), dict))
    return _Kind(name, (isinstance(fields.get("source"), dict) and fields["op"] in list("cudrt")) or None)


def _is_event(names: Collection[str]) -> bool | None:
    if "op" not in names or not ("before" in names or "after" in names):
        return False
    return "source" in names or None
