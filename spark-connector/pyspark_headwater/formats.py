"""The options that say how keys and values are encoded."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

__all__ = ["FORMATS", "Decoding", "is_definition"]

FORMATS = ("json", "avro", "protobuf", "json-schema", "auto")


def is_definition(schema: str) -> bool:
    """Returns whether a schema is the path or the text of an `.avsc` or `.proto` file, and not a list of fields."""
    return re.search(r'[{"]|\.(avsc|proto)\b', re.sub("`[^`]*`", "", schema)) is not None


@dataclass(frozen=True)
class Decoding:
    """What a scan needs besides the format and the fields of the values."""

    value_definition: str | None
    key_format: str | None
    key_definition: str | None
    envelope: str | None
    registry: str | None = field(repr=False)  # may hold a password

    def arguments(self, value_format: str | None, fields: Any = None, key_type: Any = None) -> dict[str, Any]:
        """Returns the keyword arguments of `headwater.scan`. It infers `fields` and `key_type` if they are None."""
        return {
            "value_format": value_format,
            "value_schema": (self.value_definition, fields) if self.value_definition else fields,
            "key_format": self.key_format,
            "key_schema": (self.key_definition, key_type) if self.key_definition else key_type,
            "envelope": self.envelope,
            "schema_registry": self.registry,
        }
