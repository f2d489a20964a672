"""Converts the state of an earlier format to the current one, one format at a time.

The conversion only happens in memory. The next commit stores the result together with its files, like any other state,
so a kill leaves the table in either format.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from headwater.errors import StorageError
from headwater.lake._state.document import Document, JsonObject

# What format 3 has in place of an option that it cannot store.
_NOT_STORED = {"required": True}
_ENVELOPES = {None: "absent", "auto": "unknown", "none": "ignored", "changes": "per_record"}
_FLAWS = {
    "has_deleted_rows": "deleted_rows",
    "lacks_records": "skipped_records",
    "has_bad_rows": "bad_rows",
    "has_lookalikes": "ambiguous_strings",
}
_NUMBERS = {
    "integers": "are_integers",
    "longs": "fit_long",
    "doubles": "fit_double",
    "whole_digits": "whole_digits",
    "scale": "fraction_digits",
}
_TIMES = {"date": "date", "local": "local_time", "zoned": "zoned_time", "partly_zoned": "partly_zoned_time"}


def in_format(stored: Document, wanted: int) -> Document:
    """Returns a stored state in the format `wanted`, or raises a `StorageError` if no conversion leads there."""
    found = stored.value("version", int)
    if found != wanted and found not in _TO_NEXT_FORMAT:
        raise StorageError(
            f"the table has format {found}, but this version of Headwater reads formats {min(_TO_NEXT_FORMAT)} to "
            f"{wanted}",
            hint="use the version that wrote it, or a newer one" if found > wanted else "use the version that wrote it",
        )
    for version in range(found, wanted):
        stored = stored.with_fields(_TO_NEXT_FORMAT[version](stored))
    return stored


def _from_format_4(stored: Document) -> JsonObject:
    # This flaw is the only sign that the table may have begun late.
    may_be_late = "skipped_records" in stored.array("flaws", str)
    reading = stored.group("reading")
    formats = {reading.group(part).optional("format", str) for part in ("values", "keys")}
    # Its rows may have base64 for a decimal, or a number for a date. Typed values would not mean the same beside them.
    is_encoded = bool(formats & {"auto", "json-schema"}) and not reading.value("provisional", bool)
    return stored.fields | {
        "first_offsets": None if may_be_late else {},
        "reading": reading.fields | {"encoded": is_encoded},
    }


def _from_format_3(stored: Document) -> JsonObject:
    source = stored.optional("partition_by", str)
    folder_column = stored.value("folder_column", str)
    return {
        "topic": stored.value("topic", str),
        "position": {
            "topic_id": stored.optional("topic_id", str),
            "offsets": stored.value("offsets", dict),
            "last_records": stored.value("last_records", dict),
        },
        "reading": _reading(stored),
        "schema": {
            "columns": stored.value("columns", str),
            "fields": stored.optional("original_columns", str),
            "inferred": _converted(stored, "inference", _inference),
            "record_type": stored.optional("record_type", str),
            "fixed": stored.value("fixed_columns", list),
            "declared": stored.value("declared_types", dict),
            "lost": stored.value("lost_columns", list),
            "time_types": stored.value("time_types", dict),
        },
        "partitioning": {
            "levels": [{"source": source, "unit": "day", "column": folder_column}] if source else [],
            "topic_column": folder_column,
        },
        "flaws": [flaw for name, flaw in _FLAWS.items() if stored.value(name, bool)],
        "current_state": _current_state(stored) if stored.value("is_current", bool) else None,
    }


_TO_NEXT_FORMAT = {3: _from_format_3, 4: _from_format_4}


def _converted(stored: Document, name: str, convert: Callable[[Any], Any]) -> Any:
    """Converts a field whose parts `Document` cannot check."""
    try:
        return convert(stored.fields[name])
    except (AttributeError, KeyError, TypeError, ValueError):
        raise stored.invalid(name) from None


def _reading(stored: Document) -> JsonObject:
    options = stored.value("options", dict)
    envelope = stored.group("options").value("envelope", str) if "envelope" in options else None
    value_format = options.get("value_format", "bytes" if stored.value("has_chosen_bytes", bool) else None)
    times = _converted(stored, "times", lambda pair: dict(zip(("start_ms", "end_ms"), pair, strict=True)))
    return {
        "values": {"format": value_format, "schema": _chosen_schema(options.get("value_schema"))},
        "keys": {"format": options.get("key_format", "bytes"), "schema": _chosen_schema(options.get("key_schema"))},
        "envelope": _ENVELOPES.get(envelope, envelope),
        "wrapped": False,
        "delimiter": None,
        "registry": "schema_registry" in options,
        "on_bad_row": options.get("bad_rows"),
        "selection": options.get("columns"),
        "metadata": None,
        "partitions": options.get("partitions"),
        "isolation": options.get("isolation_level"),
        "provisional": stored.value("is_provisional", bool),
        **times,
    }


def _chosen_schema(schema: object) -> JsonObject | None:
    if schema is None:
        return None
    if schema == _NOT_STORED:
        return {"kind": "external", "content": None}
    kinds: dict[type, str] = {str: "text", dict: "object", list: "pair"}
    return {"kind": kinds.get(type(schema)), "content": schema}


def _current_state(stored: Document) -> JsonObject:
    def named(truncations: list[list[int]]) -> list[JsonObject]:
        names = ("partition", "offset", "time_ms", "timestamp_ms")
        return [dict(zip(names, each, strict=True)) for each in truncations]

    return {
        "truncations": _converted(stored, "truncations", named),
        "framed_keys": stored.optional("has_key_schemas", bool),
    }


def _inference(text: str | None) -> JsonObject | None:
    """Format 3 has this as JSON text, and leaves out the members that are empty or false."""
    if text is None:
        return None
    _, inferred = json.loads(text)
    return {
        "value_fields": _fields(inferred["fields"]),
        "key_fields": _fields(inferred.get("key", [])),
        "record_types": inferred.get("record_types", []),
        "schemas": inferred.get("lineages", {}),
        "seen": {
            "bad_records": inferred["bad"] > 0,
            "tombstones": inferred.get("has_tombstones", False),
            "untyped_values": inferred.get("has_untyped", False),
            "wrapped_values": False,
        },
    }


def _fields(pairs: Any) -> list[JsonObject]:
    return [{"name": name} | _type(shape) for name, shape in pairs]


def _type(shape: Any) -> JsonObject:
    """A shape is a name, or an object with one member."""
    if isinstance(shape, str):
        return {"type": "variant" if shape == "json" else shape}
    ((kind, content),) = shape.items()
    converted: JsonObject
    match kind:
        case "number":
            converted = {new: content[old] for old, new in _NUMBERS.items()}
        case "time":
            kind = _TIMES[content["kind"]]
            converted = {"needs_nanoseconds": content["needs_nanos"], "allows_nanoseconds": content["allows_nanos"]}
        case "list" | "map":
            converted = {"of": _type(content)}
        case "object":
            kind = "record"
            converted = {"fields": _fields(content)}
        case "undeclared":
            kind = "object"
            keys_max, names, shapes = content
            converted = {"fields": _fields(zip(names, shapes, strict=True)), "keys_max": keys_max}
        case "declared":
            converted = _declared(content)
        case "chosen":
            converted = dict(zip(("arrow_schema", "is_seen"), content, strict=True))
        case _:
            raise ValueError(kind)
    return {"type": kind} | converted


def _declared(scalar: Any) -> JsonObject:
    match scalar:
        case {"decimal": [precision, scale]}:
            return {"as": "decimal", "precision": precision, "scale": scale}
        case {"timestamp": {"nanos": has_nanoseconds, "utc": is_utc}}:
            return {"as": "timestamp", "has_nanoseconds": has_nanoseconds, "is_utc": is_utc}
    return {"as": "string" if scalar == "text" else scalar}
