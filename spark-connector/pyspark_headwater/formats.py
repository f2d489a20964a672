"""The options that say how keys and values are encoded."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

#: The formats that are also a type.
SIMPLE_FORMATS = ("string", "short", "int", "long", "float", "double")
FORMATS = ("json", "avro", "protobuf", "json-schema", "auto", *SIMPLE_FORMATS)
VALUE_FORMATS = (*FORMATS, "csv")
#: The columns that a typed read has on request. `includeMetadata` adds the first five.
METADATA_COLUMNS = ("__topic", "__partition", "__offset", "__timestamp", "__timestampType")
OPTIONAL_COLUMNS = (
    *METADATA_COLUMNS,
    *("__key", "__key_bytes", "__value", "__tombstone", "__action", "__schema_id", "__type"),
)


def key_type(schema: str) -> str:
    """Returns the type of the column `__key` for a type such as `long`, or for fields such as `id long`."""
    return f"struct<{schema}>" if re.match(r"\s*(`|\w+[\s:]+\w)", schema) else schema


@dataclass(frozen=True)
class Decoding:
    """What a scan needs besides the format and the fields of the values."""

    value_definition: str | None
    key_format: str | None
    key_definition: str | None
    envelope: str | None
    csv_delimiter: str | None
    registry: dict[str, str] | None = field(repr=False)  # may hold a password

    def arguments(self, value_format: str | None, fields: Any = None, keys: Any = None) -> dict[str, Any]:
        """Returns the keyword arguments of `headwater.scan`. It infers `fields` and `keys` if they are None."""
        return {
            "value_format": value_format,
            "value_schema": (self.value_definition, fields) if self.value_definition else fields,
            "key_format": self.key_format,
            "key_schema": (self.key_definition, keys) if self.key_definition else keys,
            "envelope": self.envelope,
            "csv_delimiter": self.csv_delimiter,
            "schema_registry": self.registry,
        }
