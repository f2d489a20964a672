"""Converts types and Arrow arrays between Spark and Headwater.

Reads and writes use the same mapping, `headwater_field`, so a type that can be written can also be read. All other
types are rejected when the query is planned. A variant passes through Headwater as JSON text.
"""

from __future__ import annotations

import inspect
import warnings
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql.pandas.types import from_arrow_schema, to_arrow_schema, to_arrow_type
from pyspark.sql.types import (
    ArrayType,
    DataType,
    DayTimeIntervalType,
    MapType,
    StringType,
    StructField,
    StructType,
    UserDefinedType,
)

from pyspark_headwater.errors import OptionError, SourceError
from pyspark_headwater.spark_version import HAS_VARIANTS

if HAS_VARIANTS:
    from pyspark.sql.pandas.types import is_variant
    from pyspark.sql.types import VariantType

#: The metadata of a string field that contains JSON text.
_JSON = {b"ARROW:extension:name": b"arrow.json"}
#: The key in the metadata of such a field if the user has not chosen its type.
_INFERRED = b"headwater.inferred"
#: The Spark types for which Spark and Headwater use the same Arrow type.
_UNCHANGED = {
    *("boolean", "byte", "short", "integer", "long", "float", "double", "decimal"),
    *("string", "binary", "date", "timestamp", "timestamp_ntz", "void"),
}
#: The Spark type for an unsigned integer, by its number of bits.
_SIGNED = {8: pa.int16(), 16: pa.int32(), 32: pa.int64(), 64: pa.decimal128(20, 0)}


def arrow_schema(schema: StructType) -> pa.Schema:
    """Returns the schema of the batches that Spark expects."""
    # Spark 4.1 and later require the time zone; earlier versions always use UTC.
    zone: dict[str, Any] = {"timezone": "UTC"} if "timezone" in inspect.signature(to_arrow_schema).parameters else {}
    return to_arrow_schema(schema, **zone)


def spark_schema(schema: pa.Schema) -> StructType:
    """Returns the Spark types for columns of Headwater."""
    return from_arrow_schema(pa.schema(map(_supported, schema)), prefer_timestamp_ntz=True)


def _supported(column: pa.Field) -> pa.Field:
    """Replaces the types that Spark lacks."""
    kind = column.type
    if _is_json(column):
        is_variant_type = HAS_VARIANTS and not is_inferred_json(column)
        kind = to_arrow_type(VariantType()) if is_variant_type else pa.string()
    elif pa.types.is_struct(kind):
        kind = pa.struct(map(_supported, kind))
    elif pa.types.is_map(kind):
        kind = pa.map_(kind.key_field, _supported(kind.item_field))
    elif pa.types.is_list(kind):
        kind = pa.list_(_supported(kind.value_field))
    elif pa.types.is_unsigned_integer(kind):
        kind = _SIGNED[kind.bit_width]
    elif pa.types.is_string_view(kind):
        kind = pa.string()
    elif pa.types.is_binary_view(kind):
        kind = pa.binary()
    elif pa.types.is_time(kind):
        kind = pa.string()
    elif pa.types.is_decimal256(kind):
        kind = pa.float64()
    return column.with_type(kind)


def is_inferred_json(field: pa.Field) -> bool:
    """Returns whether a field, or one inside it, has mixed values. Like `spark.read.json`, we read them as text."""
    if _is_json(field):
        return _INFERRED in (field.metadata or {})
    return any(is_inferred_json(field.type.field(index)) for index in range(field.type.num_fields))


def headwater_field(column: StructField, written_as: str | None = None, around: str = "") -> pa.Field:
    """Returns the field with which Headwater reads or writes a Spark column.

    Args:
        written_as: the `valueFormat` of a write; None for a read.
        around: the path of the enclosing field, with a dot at its end.

    Raises:
        OptionError: the type is not supported.
    """
    kind = column.dataType
    path = around + column.name
    while isinstance(kind, UserDefinedType):
        kind = kind.sqlType()

    def inside(name: str, inner: DataType, nullable: bool) -> pa.Field:
        return headwater_field(StructField(name, inner, nullable), written_as, f"{path}.")

    if kind.typeName() == "variant" and written_as != "avro":
        return pa.field(column.name, pa.string(), column.nullable, _JSON)
    if isinstance(kind, StructType) and 0 < len(kind) == len(set(kind.names)):
        arrow = pa.struct([inside(field.name, field.dataType, field.nullable) for field in kind])
    elif isinstance(kind, ArrayType):
        arrow = pa.list_(inside("element", kind.elementType, kind.containsNull))
    elif isinstance(kind, MapType) and isinstance(kind.keyType, StringType):
        arrow = pa.map_(pa.string(), inside("value", kind.valueType, kind.valueContainsNull))
    elif kind.typeName() == "time" and getattr(kind, "precision", 0) <= 6:
        arrow = pa.time64("us")
    elif kind.typeName() == "void" and written_as is None:
        arrow = pa.string()  # accepts any value, so that `convert` can report it
    elif kind.typeName() in _UNCHANGED or (isinstance(kind, DayTimeIntervalType) and written_as != "avro"):
        arrow = arrow_schema(StructType([StructField("", kind)])).types[0]
    else:
        use = f"written as {written_as}" if written_as else "read"
        raise OptionError(
            f"column `{path}` has the type {kind.simpleString()}, which cannot be {use}", hint=_instead(kind)
        )
    return pa.field(column.name, arrow, column.nullable or pa.types.is_null(arrow))


def _instead(kind: DataType) -> str:
    return {
        "variant": "convert it with `to_json`, or set `valueFormat=json`",
        "struct": "give the struct at least one field, and each field its own name",
        "map": "use strings as keys, or an array of structs as from `map_entries`",
        "geometry": "use binary, as from `st_asbinary`",
        "geography": "use binary, as from `st_asbinary`",
    }.get(kind.typeName(), "use a string, and `cast` it")


def convert(array: pa.Array, to: pa.Field, around: str = "", parent_nulls: int = 0) -> pa.Array:
    """Converts a column in either direction. Nested fields match by position, and unchanged buffers are not copied.

    Args:
        parent_nulls: how many values are null because the enclosing struct is null.

    Raises:
        SourceError: the field cannot hold a value.
    """
    kind = to.type
    path = around + to.name
    if not to.nullable and array.null_count > parent_nulls:
        raise SourceError(f"column `{path}` is not nullable, but a record has no value for it", hint="make it nullable")
    if array.type == kind:
        return array
    if _is_json(to):
        array = _variants_to_json(array)
    elif HAS_VARIANTS and pa.types.is_struct(kind) and is_variant(kind):
        array = _variants_from_json(array, kind)
    elif pa.types.is_struct(kind):
        pairs = zip(array.flatten(), kind, strict=True)
        children = [convert(child, field, f"{path}.", array.null_count) for child, field in pairs]
        mask = array.is_null() if array.null_count else None
        array = pa.StructArray.from_arrays(children, fields=list(kind), mask=mask)
    elif pa.types.is_list(kind) or pa.types.is_map(kind):
        items = convert(array.values, kind.field(0), f"{path}.")
        array = pa.Array.from_buffers(kind, len(array), array.buffers()[:2], offset=array.offset, children=[items])
    elif pa.types.is_null(kind):
        if array.null_count < len(array):
            raise SourceError(f"column `{path}` has the type void, but a record has a value", hint="give it a type")
        array = pa.nulls(len(array))
    elif pa.types.is_timestamp(array.type) and array.type.unit == "ns":
        exact = array
        array = pc.cast(array, options=pc.CastOptions(kind, allow_time_truncate=True))
        if array.cast(exact.type) != exact:
            warnings.warn(f"Spark has microseconds, so `{path}` loses its nanoseconds", RuntimeWarning, stacklevel=1)
    elif pa.types.is_decimal256(array.type) and pa.types.is_floating(kind):
        warnings.warn(
            f"Spark's decimals have 38 digits, so `{path}` is rounded to double", RuntimeWarning, stacklevel=1
        )
        array = array.cast(pa.string()).cast(kind)
    else:
        array = array.cast(kind)
    return array


def _is_json(field: pa.Field) -> bool:
    # pyarrow 19 and later turn the metadata of an imported field into an extension type.
    return getattr(field.type, "extension_name", "") == "arrow.json" or _JSON.items() <= (field.metadata or {}).items()


def _variants_from_json(texts: pa.Array, kind: pa.StructType) -> pa.Array:
    from headwater._integration import variants_from_json

    plain = texts.storage if isinstance(texts, pa.ExtensionArray) else texts
    batch = pa.record_batch({"json": plain.cast(pa.string())})
    parts = pa.record_batch(variants_from_json(batch))
    children = [parts.column(field.name).cast(field.type) for field in kind]
    return pa.StructArray.from_arrays(children, fields=list(kind), mask=plain.is_null())


def _variants_to_json(variants: pa.StructArray) -> pa.Array:
    from headwater._integration import variants_to_json

    parts = {field.name: part.cast(pa.binary()) for field, part in zip(variants.type, variants.flatten(), strict=True)}
    return pa.record_batch(variants_to_json(pa.record_batch(parts))).column("json")


def without_inferred_json(batch: pa.RecordBatch) -> pa.RecordBatch:
    """Turns the inferred JSON of a batch into text in which a string has no quotes."""
    from headwater._integration import converted, with_leaves

    if not any(map(is_inferred_json, batch.schema)):
        return batch
    return converted(batch, pa.schema(with_leaves(field, _as_text) for field in batch.schema))


def _as_text(field: pa.Field) -> pa.Field:
    return pa.field(field.name, pa.string()) if is_inferred_json(field) else field
