"""The columns of DataFrames, and the conversion of Headwater's Arrow batches to them.

Spark only accepts batches whose Arrow schema matches the DataFrame exactly: plain binary, timestamps in microseconds,
all columns nullable. Buffers are passed on without a copy wherever the types match.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, cast

import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql.pandas.types import from_arrow_schema, to_arrow_schema
from pyspark.sql.types import (
    ArrayType,
    BinaryType,
    DataType,
    IntegerType,
    LongType,
    MapType,
    StringType,
    StructField,
    StructType,
    TimestampType,
)

from pyspark_headwater.errors import OptionError
from pyspark_headwater.zones import driver_zone, in_zone, session_zone

if TYPE_CHECKING:
    from pyspark_headwater.options import ReadOptions

__all__ = ["HEADERS", "Layout", "fixed_schema", "typed_schema"]

HEADERS = ArrayType(StructType([StructField("key", StringType()), StructField("value", BinaryType())]))

#: The columns of spark-sql-kafka, in its order, and their names in `headwater.scan`.
_RECORD: dict[str, tuple[str, DataType]] = {
    "key": ("key", BinaryType()),
    "value": ("value", BinaryType()),
    "topic": ("topic", StringType()),
    "partition": ("partition", IntegerType()),
    "offset": ("offset", LongType()),
    "timestamp": ("timestamp", TimestampType()),
    "timestampType": ("timestamp_type", IntegerType()),
    "headers": ("headers", HEADERS),
}
#: The columns that report bad values.
_BAD_ROWS: dict[str, DataType] = {"value_error": StringType(), "value_raw": BinaryType()}
_BAD_KEYS: dict[str, DataType] = {"key_error": StringType(), "key_raw": BinaryType()}
#: Column names of `headwater.scan`. It adds the prefix `value_` to fields of the value with one of these names.
_RESERVED = {name for name, _ in _RECORD.values()} | _BAD_ROWS.keys() | _BAD_KEYS.keys()
#: Key in the metadata of a column, or of a field inside it: its name in the JSON objects, if that does not follow from
#: the column name. This way the inferred schema of one query can be passed to another.
_JSON_NAME = "headwater.json.name"
#: The columns by lower-case name, because Spark compares names without case.
_BY_LOWER_NAME = {name.lower(): column for name, column in _RECORD.items()}


def fixed_schema(*, headers: bool) -> StructType:
    """Returns the columns of a read without `valueFormat`."""
    return StructType([StructField(name, kind) for name, (_, kind) in _RECORD.items() if headers or name != "headers"])


def typed_schema(values: pa.Schema, fields: Any, read: ReadOptions, keys: pa.Schema) -> StructType:
    """Returns the columns of a read with `valueFormat` and without a schema from the user.

    Args:
        values: the columns that `headwater.scan` creates from the values.
        fields: the `headwater.InferredSchema` of the same columns, named as in the JSON objects.
        keys: the columns that it creates from the keys.
    """
    found = []
    for record_column in fixed_schema(headers=read.include_headers):
        if record_column.name == "value":
            columns = _spark(values)
            for column, field in zip(columns, _spark(pa.schema(fields)), strict=True):
                name = _rename_timestamp_type(column.name, columns.names)
                found.append(_with_json_names(StructField(name, column.dataType), field, _default_json_name(name)))
        elif record_column.name == "key":
            found += _spark(keys).fields
        else:
            found.append(record_column)
    if read.bad_rows == "column" or (read.bad_rows is None and (fields.bad_records or len(keys) > 1)):
        found += [StructField(name, kind) for name, kind in _BAD_ROWS.items()]
    return StructType(found)


def _rename_timestamp_type(name: str, names: list[str]) -> str:
    """Renames a field called `timestampType`. A scan does not, because its own column is called `timestamp_type`."""
    if name.lower() == "timestamptype":
        taken = {other.lower() for other in names}
        while name.lower() in taken:
            name = f"value_{name}"
    return name


def _default_json_name(column: str) -> str:
    """Returns the field that a column reads, unless its metadata names another one."""
    plain = column.removeprefix("value_")
    return plain if plain.lower() in _BY_LOWER_NAME or plain.lower() in _RESERVED else column


def _with_json_names(column: StructField, field: StructField, default: str) -> StructField:
    """Returns a column that remembers the name of `field`, from which it was renamed, and of the fields inside."""
    kind = _map_fields(column.dataType, field.dataType, lambda a, b: _with_json_names(a, b, a.name))
    return StructField(column.name, kind, metadata=None if field.name == default else {_JSON_NAME: field.name})


def _json_field(column: StructField, default: str) -> StructField:
    """Returns the field that a column reads, named as in the JSON objects."""
    kind = _map_fields(column.dataType, column.dataType, lambda a, _: _json_field(a, a.name))
    return StructField(column.metadata.get(_JSON_NAME, default), kind)


def _map_fields(kind: Any, other: Any, change: Callable[[StructField, StructField], StructField]) -> DataType:
    """Applies `change` to the fields of a struct, also inside lists and maps, and the same fields of `other`."""
    if isinstance(kind, ArrayType):
        return ArrayType(_map_fields(kind.elementType, other.elementType, change))
    if isinstance(kind, MapType):
        return MapType(kind.keyType, _map_fields(kind.valueType, other.valueType, change))
    if isinstance(kind, StructType):
        return StructType([change(a, b) for a, b in zip(kind, other, strict=True)])
    return cast(DataType, kind)


@dataclass(frozen=True)
class Layout:
    """Maps the columns of `headwater.scan` to those of a DataFrame."""

    #: The schema of the batches that Spark expects.
    arrow: pa.Schema
    #: For each column of `arrow`: its name in `headwater.scan`, or the index of its field in `values`.
    sources: tuple[str | int, ...]
    #: The fields of the values, named as in the JSON objects; None if the values are not decoded.
    values: pa.Schema | None
    #: How `headwater.scan` treats bad values.
    bad_rows: str = "fail"
    #: Whether `values` comes from Spark's types, and not from the option `valueSchema` or from inference.
    has_spark_types: bool = True
    #: The `headwater.InferredSchema` of inferred fields, with which a scan reports values that do not fit them.
    inferred: Any = None
    #: The session's time zone, unless it is configured.
    default_zone: str = field(default_factory=driver_zone)

    @classmethod
    def of(cls, schema: StructType, read: ReadOptions, known: Any = None) -> Layout:
        """Returns the layout of a DataFrame.

        Args:
            known: the `headwater.InferredSchema` that `schema` was made from, if any.

        Raises:
            OptionError: the user's schema has columns that do not exist, or none for bad values.
        """
        if read.value_format is None:
            fixed = fixed_schema(headers=read.include_headers)
            if [(field.name, field.dataType) for field in schema] != [(field.name, field.dataType) for field in fixed]:
                raise OptionError(
                    "a schema can only be given with the option valueFormat=json; without it the columns are fixed"
                )
            return cls(_arrow(schema), tuple(_RECORD[name][0] for name in schema.names), None)
        sources: list[str | int] = []
        fields: list[StructField] = []
        for column in schema:
            if read.decoding.key_format and column.name.lower() in ("key", *_BAD_KEYS):
                sources.append(column.name.lower())
            elif column.name.lower() in _BY_LOWER_NAME:
                sources.append(_record_column(column))
            elif column.name.lower() in _BAD_ROWS and read.bad_rows != "fail":
                sources.append(column.name.lower())
            else:
                sources.append(len(fields))
                fields.append(_json_field(column, _default_json_name(column.name)))
        has_reports = any(name in sources for name in _BAD_ROWS)
        if read.bad_rows == "column" and not has_reports:
            raise OptionError(
                "option badRows=column needs a place for the bad values: add `value_error string, value_raw binary` to "
                "the schema"
            )
        bad_rows = read.bad_rows or ("column" if has_reports else "fail")
        if bad_rows == "column" and read.decoding.key_format and "key" in sources and "key_error" not in sources:
            raise OptionError("bad keys need a place too: add `key_error string, key_raw binary` to the schema")
        if known is not None:
            inferred = known if read.value_schema is None else None
            return cls(_arrow(schema), tuple(sources), pa.schema(known), bad_rows, False, inferred)
        values = _arrow(StructType(fields)) if fields or has_reports else None
        return cls(_arrow(schema), tuple(sources), values, bad_rows)

    @property
    def columns(self) -> list[str]:
        """The columns to request from `headwater.scan`. Includes partition and offset, to continue after a gap."""
        names = [name for name in self.sources if isinstance(name, str) and name not in _BAD_ROWS]
        names += [name for name in ("partition", "offset") if name not in names]
        # `value` selects all fields in order, followed by the columns for bad values.
        return names if self.values is None else [*names, "value"]

    def value_schema(self) -> Any:
        """Returns the fields to decode, with timestamps in the session's time zone. For use in tasks."""
        if self.inferred is not None or self.values is None:
            return self.inferred
        zone = session_zone(self.default_zone)
        return pa.schema([field.with_type(in_zone(field.type, zone)) for field in self.values])

    def to_spark(self, batch: pa.RecordBatch) -> pa.RecordBatch:
        """Converts a batch from `headwater.scan` to the schema that Spark expects."""
        first_field = len(self.columns) - 1
        arrays = []
        for column, kind in zip(self.sources, self.arrow.types, strict=True):
            if isinstance(column, int):
                array = batch.column(first_field + column)
                # Spark's own types only differ in names of nested fields and in time zones, so the data stays.
                arrays.append(array.view(kind) if self.has_spark_types else _cast(array, kind))
            elif column == "headers":
                arrays.append(_headers(batch.column(column), kind))
            else:
                arrays.append(_cast(batch.column(column), kind))
        return pa.RecordBatch.from_arrays(arrays, schema=self.arrow)


def _spark(schema: pa.Schema) -> StructType:
    return from_arrow_schema(pa.schema(map(_supported, schema)), prefer_timestamp_ntz=True)


def _supported(column: pa.Field) -> pa.Field:
    """Replaces the types that Spark lacks with strings: times of day, and decimals of more than 38 digits."""
    kind = column.type
    if pa.types.is_struct(kind):
        kind = pa.struct(map(_supported, kind))
    elif pa.types.is_map(kind):
        kind = pa.map_(kind.key_field, _supported(kind.item_field))
    elif pa.types.is_list(kind):
        kind = pa.list_(_supported(kind.value_field))
    elif pa.types.is_time(kind) or (pa.types.is_decimal(kind) and kind.precision > 38):
        kind = pa.string()
    return column.with_type(kind)


def _arrow(schema: StructType) -> pa.Schema:
    # Spark 4.1 and later require the time zone; earlier versions always use UTC.
    zone: dict[str, Any] = {"timezone": "UTC"} if "timezone" in inspect.signature(to_arrow_schema).parameters else {}
    return to_arrow_schema(schema, **zone)


def _record_column(field: StructField) -> str:
    scan_name, kind = _BY_LOWER_NAME[field.name.lower()]
    if scan_name == "value":
        raise OptionError(
            "valueFormat=json replaces the `value` column with its fields: remove value from the schema, or use the "
            "name value_value to select a field called value"
        )
    if field.dataType != kind:
        raise OptionError(
            f"column `{field.name}` of the schema is a record column with the type {kind.simpleString()}: use the "
            f"name value_{field.name} to select a field of the value called {field.name}"
        )
    return scan_name


def _cast(array: pa.Array, kind: pa.DataType) -> pa.Array:
    return array if array.type == kind else pc.cast(array, options=pc.CastOptions(kind, allow_time_truncate=True))


def _headers(array: pa.ListArray, kind: pa.ListType) -> pa.Array:
    # Records without headers have null instead of an empty list, as in spark-sql-kafka.
    pairs = array.values
    pairs = pa.StructArray.from_arrays([pairs.field(0), pairs.field(1)], fields=list(kind.value_type))
    return pa.ListArray.from_arrays(array.offsets, pairs, type=kind, mask=pc.equal(pc.list_value_length(array), 0))
