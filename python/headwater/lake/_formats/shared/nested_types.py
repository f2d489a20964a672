"""Walks and compares the Arrow types of Iceberg and Delta tables, and writes them in the syntax of a value schema."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from headwater.lake._messages import quoted

# The names from a column down to a nested field. Lists have an `element`, and maps a `key` and a `value`.
FieldPath = tuple[str, ...]
# The key of Iceberg's id in the metadata of a field.
FIELD_ID = b"PARQUET:field_id"
_NUMBERS = {
    pa.int8(): "byte",
    pa.int16(): "short",
    pa.int32(): "int",
    pa.int64(): "long",
    pa.float32(): "float",
    pa.float64(): "double",
}
_OTHERS = {pa.string(): "string", pa.binary(): "binary", pa.bool_(): "boolean", pa.date32(): "date"}


def declared_type(
    path: FieldPath, export_type: pa.DataType, table_type: pa.DataType, kinds: dict[FieldPath, str]
) -> str | None:
    """Returns the type in a value schema that makes the export write `table_type`; None if there is none.

    For example, objects need `variant` for a column of strings. `kinds` is `TableColumns.types` of the export.
    """
    if normalized(table_type) == pa.string() and (nested_kind(export_type) or kinds.get(path) == "variant"):
        return "variant"
    if pa.types.is_timestamp(export_type) and export_type.tz and pa.types.is_timestamp(table_type):
        # A column without a zone gets the time in UTC.
        return "timestamp"
    if not is_same_nesting(export_type, table_type):
        return type_name(table_type)
    in_table = {name.lower(): type for name, type in child_types(table_type).items()}
    types = {
        name: declared_type((*path, name), type, in_table[name.lower()], kinds)
        for name, type in child_types(export_type).items()
        if name.lower() in in_table
    }
    return _nested_type_name(table_type, types)


def type_name(type: pa.DataType) -> str | None:
    """Returns a type in the syntax of a value schema; None if exports cannot write it."""
    if nested_kind(type):
        return _nested_type_name(type, {name: type_name(each.type) for name, each in children_of(type).items()})
    if pa.types.is_decimal(type):
        return f"decimal({type.precision}, {type.scale})"
    if pa.types.is_timestamp(type) and type.unit == "us":
        return "timestamp" if type.tz else "timestamp_ntz"
    # Rule out extension types first, because they have no hash for the lookup.
    return None if isinstance(type, pa.BaseExtensionType) else (_NUMBERS | _OTHERS).get(normalized(type))


def _nested_type_name(type: pa.DataType, children: dict[str, str | None]) -> str | None:
    if not all(children.values()):
        return None
    if nested_kind(type) == "struct":
        fields = [f"{quoted(name)}: {each}" for name, each in children.items()]
        return f"struct<{', '.join([*fields, '...'])}>"
    return f"{nested_kind(type)}<{', '.join(map(str, children.values()))}>"


def may_hold(table_type: pa.DataType, export_type: pa.DataType) -> bool:
    """Returns whether values can be converted in both directions. The conversion rejects each one that would change."""
    if type_name(table_type) is None:
        return False
    if pa.types.is_timestamp(export_type):
        return bool(export_type.tz and pa.types.is_timestamp(table_type))
    if _is_number(export_type):
        return _is_number(table_type) and (export_type, table_type) != (pa.float64(), pa.float32())
    # A string is also the type of a field that was always null.
    return bool(export_type == pa.string() or (export_type, table_type) == (pa.binary(), pa.string()))


def _is_number(type: pa.DataType) -> bool:
    return type in _NUMBERS or pa.types.is_decimal(type)


def with_table_spelling(
    export_type: pa.DataType, previous_type: pa.DataType | None, table_type: pa.DataType
) -> pa.DataType:
    """Renames a new field `userid` to `userId` if the table has that, because most readers ignore case."""
    if not is_same_nesting(export_type, table_type):
        return export_type
    fields = children_of(export_type)
    in_table = child_types(table_type)
    previous = {} if previous_type is None else child_types(previous_type)
    unused = {name.lower(): name for name in in_table if name not in fields}
    for name, field in fields.items():
        spelling = name if name in in_table or name in previous else unused.get(name.lower(), name)
        if spelling in in_table:
            renamed = field if spelling == name else field.with_name(spelling)
            fields[name] = renamed.with_type(with_table_spelling(field.type, previous.get(name), in_table[spelling]))
    return with_children(export_type, fields)


def nested_kind(type: pa.DataType) -> str | None:
    """Returns the name of a nested type, and None for any other."""
    if pa.types.is_struct(type):
        return "struct"
    if pa.types.is_map(type):
        return "map"
    return "array" if pa.types.is_nested(type) else None


def is_same_nesting(one: pa.DataType | None, other: pa.DataType) -> bool:
    """Returns whether both are structs, both lists, or both maps."""
    return one is not None and nested_kind(one) is not None and nested_kind(one) == nested_kind(other)


def children_of(type: pa.DataType) -> dict[str, pa.Field]:
    if pa.types.is_struct(type):
        return {each.name: each for each in type}
    if pa.types.is_map(type):
        return {"key": type.key_field, "value": type.item_field}
    return {"element": type.value_field} if nested_kind(type) else {}


def child_types(type: pa.DataType) -> dict[str, pa.DataType]:
    return {name: field.type for name, field in children_of(type).items()}


def with_children(type: pa.DataType, fields: dict[str, pa.Field]) -> pa.DataType:
    if pa.types.is_struct(type):
        return pa.struct(list(fields.values()))
    return pa.map_(fields["key"], fields["value"]) if pa.types.is_map(type) else pa.list_(fields["element"])


def child_values(values: pa.Array, name: str) -> pa.Array:
    """Returns the values of a nested field, which are null if the array lacks it."""
    if name not in children_of(values.type):
        return pa.nulls(len(values))
    if pa.types.is_struct(values.type):
        return pc.struct_field(values, [values.type.get_field_index(name)])
    if pa.types.is_map(values.type):
        return values.keys if name == "key" else values.items
    return values.flatten()


def normalized(type: pa.DataType) -> pa.DataType:
    """Returns a type of the table in the form that exports write."""
    if nested_kind(type):
        fields = {}
        for name, each in children_of(type).items():
            is_map_key = pa.types.is_map(type) and name == "key"
            fields[name] = pa.field(name, normalized(each.type), nullable=not is_map_key)
        return with_children(type, fields)
    if pa.types.is_timestamp(type) and type.tz:
        return pa.timestamp(type.unit, "UTC")
    if type == pa.large_string():
        return pa.string()
    return pa.binary() if type == pa.large_binary() else type


def has_required(field: pa.Field) -> bool:
    children = children_of(field.type)
    nested = [children["value"]] if pa.types.is_map(field.type) else children.values()
    return not field.nullable or any(map(has_required, nested))


def leaves(type: pa.DataType, path: FieldPath = ()) -> Iterator[tuple[FieldPath, bytes | None]]:
    """Yields the path and Iceberg's id of each field that is a column in Parquet, in their order there."""
    for name, each in children_of(type).items():
        if nested_kind(each.type):
            yield from leaves(each.type, (*path, name))
        else:
            yield (*path, name), (each.metadata or {}).get(FIELD_ID)
