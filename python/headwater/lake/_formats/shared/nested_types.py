"""Walks and compares the Arrow types of Iceberg and Delta tables, and writes them in the syntax of a value schema."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from headwater.lake._messages import quoted

# The names from a column down to a nested field. Lists have an `element`, and maps a `key` and a `value`.
FieldPath = tuple[str, ...]
_NUMBERS = {
    pa.int8(): "byte",
    pa.int16(): "short",
    pa.int32(): "int",
    pa.int64(): "long",
    pa.float32(): "float",
    pa.float64(): "double",
}
_OTHERS = {pa.string(): "string", pa.binary(): "binary", pa.bool_(): "boolean", pa.date32(): "date"}


def declared_type(path: FieldPath, own: pa.DataType, stored: pa.DataType, kinds: dict[FieldPath, str]) -> str | None:
    """Returns a stored type in the syntax of a value schema, for values whose inferred type is `own`."""
    if normalized(stored) == pa.string() and (nested_kind(own) or kinds.get(path) == "variant"):
        return "variant"
    if pa.types.is_timestamp(own) and own.tz and pa.types.is_timestamp(stored):
        # A column without a zone gets the time in UTC.
        return "timestamp"
    if not nested_kind(own) or nested_kind(own) != nested_kind(stored):
        return type_name(stored)
    known = {name.lower(): each.type for name, each in children_of(stored).items()}
    types = {
        name: declared_type((*path, name), each.type, known[name.lower()], kinds)
        for name, each in children_of(own).items()
        if name.lower() in known
    }
    return _nested_type_name(stored, types)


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


def may_hold(stored: pa.DataType, own: pa.DataType) -> bool:
    """Returns whether values can be converted in both directions. The conversion rejects each one that would change."""
    if type_name(stored) is None:
        return False
    if pa.types.is_timestamp(own):
        return bool(own.tz and pa.types.is_timestamp(stored))
    if own in _NUMBERS or pa.types.is_decimal(own):
        return (stored in _NUMBERS or pa.types.is_decimal(stored)) and (own, stored) != (pa.float64(), pa.float32())
    # A string is also the type of a field that was always null.
    return bool(own == pa.string() or (own, stored) == (pa.binary(), pa.string()))


def with_stored_spelling(own: pa.DataType, earlier: pa.DataType | None, stored: pa.DataType) -> pa.DataType:
    """Gives each new field the name of a stored one that differs only in case, which most readers ignore."""
    if not nested_kind(own) or nested_kind(own) != nested_kind(stored):
        return own
    fields = children_of(own)
    known = children_of(stored)
    before = {} if earlier is None else children_of(earlier)
    free = {name.lower(): name for name in known if name not in fields}
    for name, each in fields.items():
        spelling = name if name in known or name in before else free.get(name.lower(), name)
        if spelling in known:
            type = with_stored_spelling(each.type, before[name].type if name in before else None, known[spelling].type)
            renamed = each if spelling == name else each.with_name(spelling)
            fields[name] = renamed.with_type(type)
    return with_children(own, fields)


def as_struct(schema: pa.Schema) -> pa.DataType:
    return pa.struct(list(schema))


def nested_kind(type: pa.DataType) -> str | None:
    """Returns the name of a nested type, and None for any other."""
    if pa.types.is_struct(type):
        return "struct"
    if pa.types.is_map(type):
        return "map"
    return "array" if pa.types.is_nested(type) else None


def children_of(type: pa.DataType) -> dict[str, pa.Field]:
    if pa.types.is_struct(type):
        return {each.name: each for each in type}
    if pa.types.is_map(type):
        return {"key": type.key_field, "value": type.item_field}
    return {"element": type.value_field} if nested_kind(type) else {}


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


def has_required(stored: pa.Field) -> bool:
    children = children_of(stored.type)
    nested = [children["value"]] if pa.types.is_map(stored.type) else children.values()
    return not stored.nullable or any(map(has_required, nested))


def leaves(type: pa.DataType, path: FieldPath = ()) -> Iterator[tuple[FieldPath, bytes | None]]:
    """Yields the path and Iceberg's id of each field that is a column in Parquet, in their order there."""
    for name, each in children_of(type).items():
        if nested_kind(each.type):
            yield from leaves(each.type, (*path, name))
        else:
            yield (*path, name), (each.metadata or {}).get(b"PARQUET:field_id")
