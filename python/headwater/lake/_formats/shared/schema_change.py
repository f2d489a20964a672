"""Decides which types a commit writes to an Iceberg or Delta table, and how it changes the columns of the table.

Each field has up to three types: `export_type` for the records of this commit, `previous_type` from the export's last
commit, and `table_type` in the metadata. If the last two differ, another program has changed the column.

    export   previous   table     result
    long     -          -         add the column
    long     any        long      write long
    double   long       long      write double, and rewrite all files (`retyped`)
    long     long       double    write double, since the table's type can hold the values
    double   double     boolean   error: the table's type cannot hold the values
    long     long       -         error: another program has dropped the field
    -        long       long      drop the field (`dropped`)

Structs, lists and maps are compared field by field.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

import pyarrow as pa

from headwater.errors import MisuseError
from headwater.lake._formats.shared.nested_types import (
    FieldPath,
    child_types,
    children_of,
    is_same_nesting,
    may_hold,
    normalized,
    type_name,
    with_children,
)

# A type as both formats write it in JSON.
JsonType = Any

# The keys of lists and maps in the JSON of Iceberg and of Delta.
_JSON_CHILDREN = {"element", "elementType", "key", "keyType", "value", "valueType"}


@dataclass(frozen=True)
class SchemaChange:
    # The columns that the export fills, with the types of the table.
    columns: pa.Schema
    # The columns that get another type, so that all files must be rewritten.
    retyped: set[str]
    # The fields that the export has added earlier and no longer has.
    dropped: set[FieldPath]
    # Whether no other program has added or moved a column.
    has_own_order: bool
    # The columns by which a table without a partitioning is partitioned from now on.
    new_partitioning: list[str]

    def merged(self, stored: JsonType, wanted: JsonType, path: FieldPath = ()) -> JsonType:
        """Returns the JSON of a table's type with the fields and types of `wanted`. Comments and ids are kept."""
        if not (isinstance(stored, dict) and isinstance(wanted, dict) and stored["type"] == wanted["type"]):
            return wanted
        if stored["type"] != "struct":
            paths = {key: (*path, key.removesuffix("Type")) for key in stored.keys() & _JSON_CHILDREN}
            return stored | {key: self.merged(stored[key], wanted[key], paths[key]) for key in paths}
        fields = {each["name"]: each for each in stored["fields"] if (*path, each["name"]) not in self.dropped}
        for new in wanted["fields"]:
            old = fields.get(new["name"], new)
            if self.has_own_order and not path:
                # Remove the column, so that adding it again moves it to its place in `wanted`.
                fields.pop(new["name"], None)
            fields[new["name"]] = old | {"type": self.merged(old["type"], new["type"], (*path, new["name"]))}
        return stored | {"fields": list(fields.values())}


class FittedType(NamedTuple):
    """The type to write, and what it needs of `SchemaChange`."""

    type: pa.DataType
    retyped: set[str]
    dropped: set[FieldPath]


@dataclass(frozen=True)
class TypeFitter:
    """Applies the table at the top of this file."""

    table_name: str
    has_commit: bool

    def fit(
        self, path: FieldPath, export_type: pa.DataType, previous_type: pa.DataType | None, table_type: pa.DataType
    ) -> FittedType:
        if is_same_nesting(export_type, table_type):
            return self._fit_children(path, export_type, previous_type, table_type)
        if normalized(export_type) == normalized(table_type):
            return FittedType(export_type, set(), set())
        # The export may only change a type that it has chosen itself.
        if previous_type is not None and (
            is_same_nesting(previous_type, table_type) or normalized(previous_type) == normalized(table_type)
        ):
            return FittedType(export_type, {path[0]}, set())
        if may_hold(normalized(table_type), normalized(export_type)):
            return FittedType(normalized(table_type), set(), set())
        raise MisuseError(
            f"column `{'.'.join(path)}` of the table `{self.table_name}` has the type "
            f"{type_name(table_type) or table_type}, which cannot hold values of the type {type_name(export_type)}",
            hint="change its type in the table, choose that type with `value_schema`, or leave it out of `columns`",
            arguments={"value_schema": None, "columns": None},
        )

    def _fit_children(
        self, path: FieldPath, export_type: pa.DataType, previous_type: pa.DataType | None, table_type: pa.DataType
    ) -> FittedType:
        fields = children_of(export_type)
        in_table = child_types(table_type)
        previous = child_types(previous_type) if is_same_nesting(previous_type, export_type) else {}
        retyped: set[str] = set()
        dropped = {(*path, name) for name in previous.keys() - fields.keys()}
        for name, field in fields.items():
            if name in in_table:
                child = self.fit((*path, name), field.type, previous.get(name), in_table[name])
                fields[name] = field.with_type(child.type)
                retyped |= child.retyped
                dropped |= child.dropped
            elif name in previous and path and self.has_commit:
                # `SharedSchema.with_names_and_partitioning` reports a whole column.
                raise lost_column_error(self.table_name, (*path, name))
        return FittedType(with_children(export_type, fields), retyped, dropped)


def lost_column_error(table_name: str, path: FieldPath) -> MisuseError:
    hint = "restore its name, or add it again"
    if len(path) == 1:
        hint += ", or leave it out of `columns`"
    return MisuseError(
        f"another program has dropped or renamed the column `{'.'.join(path)}` of the table `{table_name}`",
        hint=hint,
        arguments={"columns": None},
    )
