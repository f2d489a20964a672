"""Stops a table that has stored the encoded form of a field, once the field's schema gives it a type.

Kafka Connect writes a date as a number, and a decimal as base64. A table stores these encodings if it has read the
schema as a plain JSON Schema. Real dates and decimals in the same column would be null, or mean something else.

This reads the JSON of an `Inference`, which "Inferred types" in `export-format.md` describes.
"""

from __future__ import annotations

import json

from headwater._display import notebook
from headwater._headwater import Inference
from headwater.errors import MisuseError
from headwater.lake._records.hints import KEY_TYPE_HINT, schema_field
from headwater.lake._records.inference import next_records
from headwater.lake._records.plans import Plans
from headwater.lake._state.document import JsonObject
from headwater.lake._state.state import State


def check_encoded_types(plans: Plans, state: State, ends: dict[int, int], found: Inference | None) -> None:
    """Raises a `MisuseError` if a column has encoded values, but new records have typed ones. `found` covers both."""
    if not (found and state.schema.inference and state.schema.inference.declared_parts):
        return
    stored = json.loads(state.schema.inference.to_text())
    # Only the subjects of Avro and Protobuf number their record types, as `families`.
    if all(subject.get("families") for subject in stored["schemas"].values()):
        return
    both = json.loads(found.to_text())
    if not found.misfits and all(stored[part] == both[part] for part in ("value_fields", "key_fields")):
        return
    # A type has changed or does not fit. Infer the new records alone, to see which types their schemas declare.
    with notebook.quiet():
        alone = next_records(plans, state, ends).inference
    if alone:
        _check_same_meaning(state, stored, json.loads(alone.to_text()))


def _check_same_meaning(state: State, stored: JsonObject, new: JsonObject) -> None:
    values = _retyped_fields(stored["value_fields"], new["value_fields"])
    has_keys = stored["key_fields"] and new["key_fields"]
    key = _retyped_key(state, stored["key_fields"][0], new["key_fields"][0]) if has_keys else None
    if not (values or key):
        return
    choices = [f'`value_schema="{_schema_text(values)}, ..."`'] if values else []
    if key:
        choices.append(f'`key_schema="{key}"`')
    hint = f"run one export with `retype=True` and {' and '.join(choices)}"
    if state.reading.formats.value_schema is not None and values:
        hint += ", with your other types added"
    if key and state.is_current_state:
        hint = KEY_TYPE_HINT
    raise MisuseError(
        f"the table has Kafka Connect's encoding of `{next(iter(values), state.record.key)}`, such as a number for a "
        "date or base64 for a decimal, but new records are read with their types",
        hint=hint,
        arguments=dict.fromkeys(["retype", "value_schema", "key_schema"]),
    )


def _retyped_fields(stored: list[JsonObject], new: list[JsonObject]) -> dict[str, str]:
    """Returns the `_common_type` of each field that needs one."""
    by_name = {field["name"]: field for field in new}
    types = {field["name"]: _common_type(field, by_name[field["name"]]) for field in stored if field["name"] in by_name}
    return {name: type for name, type in types.items() if type}


def _retyped_key(state: State, stored: JsonObject, new: JsonObject) -> str | None:
    """Returns the `_common_type` of the keys. Unlike a value schema, it must also name the unchanged fields."""
    common = _common_type(stored, new)
    if not (common and "fields" in stored and "fields" in new):
        return common
    types = {path[1]: type for path, type in state.fields.types().items() if path[:-1] == (state.record.key,)}
    return f"struct<{_schema_text(types | _retyped_fields(stored['fields'], new['fields']))}>"


def _schema_text(members: dict[str, str]) -> str:
    return ", ".join(schema_field(name, type) for name, type in members.items())


def _common_type(stored: JsonObject, new: JsonObject) -> str | None:
    """Returns the type that gives stored and new values one meaning; None if they have that anyway."""
    if "fields" in stored and "fields" in new:
        members = _retyped_fields(stored["fields"], new["fields"])
        return f"struct<{_schema_text(members)}, ...>" if members else None
    if "of" in stored and "of" in new:
        inner = _common_type(stored["of"], new["of"])
        return inner and (f"array<{inner}>" if _kind(new) == "list" else f"map<string, {inner}>")
    return _common_scalar(stored, new)


def _common_scalar(stored: JsonObject, new: JsonObject) -> str | None:
    """Lists each encoding of Kafka Connect: the kind that was stored, and the kind that new records have."""
    members = {field["name"] for field in stored.get("fields", ())}
    match _kind(stored), _kind(new):
        case "number", "date" | "time" | "timestamp" if "as" in new:
            # The inferred type of a timestamp does not tell the unit of its numbers.
            return "long"
        case "string" | "text", "bytes":
            return "string"
        case "string" | "text", "decimal":
            return f"decimal({new['precision']}, {new['scale']})[base64]"
        case "record" | "object", "number" if members == {"scale", "value"}:
            # Debezium's `VariableScaleDecimal`. If a value needs more digits, `retype` says so.
            return "decimal(38, 18)"
    return None


def _kind(inferred: JsonObject) -> str:
    """Returns the type that a schema has declared, such as "date", or else that of the values, such as "number"."""
    return str(inferred.get("as") or inferred["type"])
