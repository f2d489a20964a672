"""The types that one commit writes to an Iceberg or Delta table, and how it changes the columns of the table."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from headwater.errors import MisuseError
from headwater.lake._formats.shared.nested_types import (
    FieldPath,
    children_of,
    may_hold,
    nested_kind,
    normalized,
    type_name,
    with_children,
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


@dataclass(frozen=True)
class Layout:
    # The columns that the export fills, with the types of the table.
    columns: pa.Schema
    # The columns that get another type, so that all files must be rewritten.
    retyped: set[str]
    # The fields that the export had added before it knew the records.
    dropped: set[FieldPath]
    # Whether no other program has added or moved a column.
    has_own_order: bool
    # The columns by which a table without a partitioning is partitioned from now on.
    new_partitioning: list[str]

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


class TypeFitter:
    """Compares the types of an export with those of its table. Collects `retyped` and `dropped` for a `Layout`."""

    def __init__(self, table_name: str, *, has_commit: bool) -> None:
        self.retyped: set[str] = set()
        self.dropped: set[FieldPath] = set()
        self._table_name = table_name
        self._has_commit = has_commit

    def type_to_write(
        self, path: FieldPath, own: pa.DataType, earlier: pa.DataType | None, stored: pa.DataType
    ) -> pa.DataType:
        """Returns the type in which values of the type `own` are written. The last commit had the type `earlier`."""
        if nested_kind(own) and nested_kind(own) == nested_kind(stored):
            before = children_of(earlier) if earlier is not None and nested_kind(earlier) == nested_kind(own) else {}
            known = children_of(stored)
            fields = children_of(own)
            self.dropped |= {(*path, name) for name in before.keys() - fields.keys()}
            for name, each in fields.items():
                if name in known:
                    old = before[name].type if name in before else None
                    type = self.type_to_write((*path, name), each.type, old, known[name].type)
                    fields[name] = each.with_type(type)
                elif name in before and path and self._has_commit:
                    raise lost_column_error(self._table_name, (*path, name))
            return with_children(own, fields)
        if normalized(own) == normalized(stored):
            return own
        # No other program has changed the type, so the export may.
        if (
            earlier is not None
            and nested_kind(earlier) == nested_kind(stored)
            and (nested_kind(stored) or normalized(earlier) == normalized(stored))
        ):
            self.retyped.add(path[0])
            return own
        if not may_hold(normalized(stored), normalized(own)):
            raise MisuseError(
                f"column `{'.'.join(path)}` of the table `{self._table_name}` has the type "
                f"{type_name(stored) or stored}, which cannot hold values of the type {type_name(own)}",
                hint="change its type in the table, choose that type with `value_schema`, or leave it out of `columns`",
                arguments={"value_schema": None, "columns": None},
            )
        return normalized(stored)


def lost_column_error(table_name: str, path: FieldPath) -> MisuseError:
    hint = "restore its name, or add it again"
    if len(path) == 1:
        hint += ", or leave it out of `columns`"
    return MisuseError(
        f"another program has dropped or renamed the column `{'.'.join(path)}` of the table `{table_name}`",
        hint=hint,
        arguments={"columns": None},
    )
