"""Stops a table that has stored the encoded form of a field, once the field's schema gives it a type.

Kafka Connect writes a date as a number, and a decimal as base64. A table stores these encodings if it has read the
schema as a plain JSON Schema. Real dates and decimals in the same column would be null, or mean something else.
"""

from __future__ import annotations

import json
from typing import Any

from headwater._display import notebook
from headwater._headwater import Inference
from headwater.errors import MisuseError
from headwater.lake._records.hints import KEY_TYPE_HINT, schema_field
from headwater.lake._records.inference import next_records
from headwater.lake._records.plans import Plans
from headwater.lake._state.state import State

# A type in the JSON of an `Inference`; see "Inferred types" in `export-format.md`.
_Type = dict[str, Any]


def check_encoded_types(plans: Plans, state: State, ends: dict[int, int], found: Inference | None) -> None:
    """Raises a `MisuseError` if a column has encoded values, but new records have typed ones. `found` covers both."""
    if not (found and state.schema.inference and state.schema.inference.declared_parts):
        return
    stored = json.loads(state.schema.inference.to_text())
    # Only Avro and Protobuf schemas have `families`, and they never had these encodings.
    if all(subject.get("families") for subject in stored["schemas"].values()):
        return
    continued = json.loads(found.to_text())
    if not found.misfits and all(stored[part] == continued[part] for part in ("value_fields", "key_fields")):
        return
    # A type has changed or does not fit. Infer the new records alone, to see which types their schemas declare.
    with notebook.quiet():
        alone = next_records(plans, state, ends).inference
    if alone:
        _check_same_meaning(state, stored, json.loads(alone.to_text()))


def _check_same_meaning(state: State, stored: dict[str, list[_Type]], new: dict[str, list[_Type]]) -> None:
    values = _retyped_fields(stored["value_fields"], new["value_fields"])
    keys = _retyped_fields(stored["key_fields"], new["key_fields"])
    if not (values or keys):
        return
    choices = [f'`value_schema="{_schema_text(values)}, ..."`'] if values else []
    if keys:
        choices.append(f'`key_schema="{_key_type(state, stored["key_fields"][0], new["key_fields"][0])}"`')
    hint = f"run one export with `retype=True` and {' and '.join(choices)}"
    if state.reading.formats.value_schema is not None and values:
        hint += ", with your other types added"
    if keys and state.is_current_state:
        hint = KEY_TYPE_HINT
    raise MisuseError(
        f"the table has Kafka Connect's encoding of `{next(iter(values), state.record.key)}`, such as a number for a "
        "date or base64 for a decimal, but new records are read with their types",
        hint=hint,
        arguments=dict.fromkeys(["retype", "value_schema", "key_schema"]),
    )


def _retyped_fields(stored: list[_Type], new: list[_Type]) -> dict[str, str]:
    """Returns the `_common_type` of each field that needs one."""
    by_name = {each["name"]: each for each in new}
    types = {each["name"]: _common_type(each, by_name[each["name"]]) for each in stored if each["name"] in by_name}
    return {name: type for name, type in types.items() if type}


def _schema_text(members: dict[str, str]) -> str:
    return ", ".join(schema_field(name, type) for name, type in members.items())


def _key_type(state: State, stored: _Type, new: _Type) -> str | None:
    """Unlike a value schema, the type of a key must have all its fields."""
    if not ("fields" in stored and "fields" in new):
        return _common_type(stored, new)
    types = {path[1]: type for path, type in state.fields.types().items() if path[:-1] == (state.record.key,)}
    return f"struct<{_schema_text(types | _retyped_fields(stored['fields'], new['fields']))}>"


def _common_type(stored: _Type, new: _Type) -> str | None:
    """Returns the type that gives stored and new values one meaning; None if they have that anyway."""
    if "fields" in stored and "fields" in new:
        members = _retyped_fields(stored["fields"], new["fields"])
        return f"struct<{_schema_text(members)}, ...>" if members else None
    if "of" in stored and "of" in new:
        inner = _common_type(stored["of"], new["of"])
        return inner and (f"array<{inner}>" if new["type"] == "list" else f"map<string, {inner}>")
    return _common_scalar(stored, new)


def _common_scalar(stored: _Type, new: _Type) -> str | None:
    match stored.get("as", stored["type"]), new.get("as", new["type"]):
        case "number", "date" | "time" | "timestamp" if "as" in new:
            # The inferred type of a timestamp does not tell the unit of its numbers.
            return "long"
        case "string" | "text", "bytes":
            return "string"
        case "string" | "text", "decimal":
            return f"decimal({new['precision']}, {new['scale']})[base64]"
        case "record" | "object", "number" if {each["name"] for each in stored["fields"]} == {"scale", "value"}:
            # Debezium's `VariableScaleDecimal`. If a value needs more digits, `retype` says so.
            return "decimal(38, 18)"
    return None
