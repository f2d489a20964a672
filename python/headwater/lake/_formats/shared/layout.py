"""What one commit writes to an Iceberg or Delta table. `schema.py` computes it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

from headwater.lake._formats.shared.nested_types import (
    FieldPath,
)

# A type as both formats write it in JSON.
JsonType = Any

# The keys of lists and maps in the JSON of Iceberg and of Delta.
_JSON_CHILDREN = {
    "element": "element",
    "elementType": "element",
    "key": "key",
    "keyType": "key",
    "value": "value",
    "valueType": "value",
}


@dataclass
class Layout:
    """What a commit writes, and how it changes the columns of the table."""

    # The columns that the export fills, with the types of the table.
    columns: pa.Schema = field(default_factory=lambda: pa.schema([]))
    # The columns that get another type, so that all files must be rewritten.
    retyped: set[str] = field(default_factory=set)
    # The fields that the export had added before it knew the records.
    dropped: set[FieldPath] = field(default_factory=set)
    # Whether no other program has added or moved a column.
    has_own_order: bool = True
    # The columns by which a table without a partitioning is partitioned from now on.
    new_partitioning: list[str] = field(default_factory=list)

    def merged(self, stored: JsonType, wanted: JsonType, path: FieldPath = ()) -> JsonType:
        """Returns a stored type with the fields and types of `wanted`. All else stays, such as comments."""
        if not (isinstance(stored, dict) and isinstance(wanted, dict) and stored["type"] == wanted["type"]):
            return wanted
        if stored["type"] != "struct":
            keys = stored.keys() & _JSON_CHILDREN
            return stored | {key: self.merged(stored[key], wanted[key], (*path, _JSON_CHILDREN[key])) for key in keys}
        fields = {each["name"]: each for each in stored["fields"] if (*path, each["name"]) not in self.dropped}
        for new in wanted["fields"]:
            old = fields.get(new["name"], new)
            if self.has_own_order and not path:
                # Remove the column, so that adding it again moves it to its place in `wanted`.
                fields.pop(new["name"], None)
            fields[new["name"]] = old | {"type": self.merged(old["type"], new["type"], (*path, new["name"]))}
        return stored | {"fields": list(fields.values())}
