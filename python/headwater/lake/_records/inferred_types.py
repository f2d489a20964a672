"""Reads the JSON of an `Inference`, which "Inferred types" in `export-format.md` describes.

It says more than the columns do, for example whether a schema has declared a type, or only the values suggest it.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

from headwater._headwater import Inference
from headwater.lake._state.document import JsonObject


@dataclass(frozen=True)
class InferredType:
    # Such as "number", "text" or "list"; for a declared type, such as "date" or "decimal".
    kind: str
    is_declared: bool
    # Those of an object or a record.
    fields: dict[str, InferredType] | None
    # The type of the values in a list or a map.
    element: InferredType | None
    # Those of a declared decimal.
    precision: int | None
    scale: int | None

    @staticmethod
    def from_json(stored: JsonObject) -> InferredType:
        return InferredType(
            kind=stored.get("as") or stored["type"],
            is_declared="as" in stored,
            fields=_by_name(stored["fields"]) if "fields" in stored else None,
            element=InferredType.from_json(stored["of"]) if "of" in stored else None,
            precision=stored.get("precision"),
            scale=stored.get("scale"),
        )


class InferredTypes:
    """The types of all fields. They are only converted on request, because most commits just compare them."""

    def __init__(self, inference: Inference) -> None:
        self._json: JsonObject = json.loads(inference.to_text())

    def value_fields(self) -> dict[str, InferredType]:
        return _by_name(self._json["value_fields"])

    def key(self) -> InferredType | None:
        """Returns None unless the keys are decoded."""
        return next(map(InferredType.from_json, self._json["key_fields"]), None)

    def has_same_types(self, other: InferredTypes) -> bool:
        return all(self._json[part] == other._json[part] for part in ("value_fields", "key_fields"))

    def has_json_schema(self) -> bool:
        # Only the subjects of Avro and Protobuf number their record types, as `families`.
        return any(not subject.get("families") for subject in self._json["schemas"].values())


def _by_name(fields: list[JsonObject]) -> dict[str, InferredType]:
    return {field["name"]: InferredType.from_json(field) for field in fields}
