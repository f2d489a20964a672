"""The columns of DataFrames, and the conversion of Headwater's Arrow batches to them.

Spark only accepts batches whose Arrow schema matches the DataFrame exactly: plain binary, timestamps in microseconds,
all columns nullable. Buffers are passed on without a copy wherever the types match.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, cast
from uuid import UUID, uuid4

import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql.types import (
    ArrayType,
    BinaryType,
    BooleanType,
    DataType,
    IntegerType,
    LongType,
    MapType,
    StringType,
    StructField,
    StructType,
    TimestampType,
)

from pyspark_headwater.conversion import (
    arrow_schema,
    convert,
    headwater_field,
    is_inferred_json,
    spark_schema,
    without_inferred_json,
)
from pyspark_headwater.errors import OptionError, warn
from pyspark_headwater.formats import METADATA_COLUMNS
from pyspark_headwater.zones import driver_zone, in_zone

if TYPE_CHECKING:
    from pyspark_headwater.inference import Fields
    from pyspark_headwater.options import ReadOptions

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
#: The columns that a typed read has on request.
_OPTIONAL: dict[str, DataType] = {
    "__key_bytes": BinaryType(),
    "__value": BinaryType(),
    "__tombstone": BooleanType(),
    "__action": StringType(),
    "__schema_id": IntegerType(),
    "__type": StringType(),
}
#: The columns that report bad values.
_BAD_ROWS: dict[str, DataType] = {"__value_error": StringType(), "__value_raw": BinaryType()}
_BAD_KEYS: dict[str, DataType] = {"__key_error": StringType(), "__key_raw": BinaryType()}
#: Key in the metadata of a column, or of a field inside it: its name in the JSON objects, if that does not follow from
#: the column name. This way the inferred schema of one query can be passed to another.
_JSON_NAME = "headwater.json.name"
#: The columns by lower-case name, because Spark compares names without case.
_BY_LOWER_NAME = {f"__{name.lower()}": (f"__{source}", kind) for name, (source, kind) in _RECORD.items()}
_BY_LOWER_NAME |= {name: (name, kind) for name, kind in _OPTIONAL.items()}


def fixed_schema(*, headers: bool) -> StructType:
    """Returns the columns of a read without `valueFormat`."""
    return StructType([StructField(name, kind) for name, (_, kind) in _RECORD.items() if headers or name != "headers"])


def typed_schema(fields: Fields, read: ReadOptions) -> StructType:
    """Returns the columns of a read with `valueFormat` and without a schema from the user."""
    keeps_bad_rows = read.bad_rows == "column" or (read.bad_rows is None and fields.has_bad_records)
    key, *columns = spark_schema(distinct(fields.columns))
    pairs = zip(columns, spark_schema(pa.schema(fields.values)), strict=True)
    found = [_with_json_names(column, original, _default_json_name(column.name)) for column, original in pairs]
    if mixed := [each.name for each in pa.schema(fields.values) if is_inferred_json(each)]:
        warn(
            f"the mixed values of {', '.join(f'`{name}`' for name in mixed)} are text, as in `spark.read.json`, and a "
            f'write would make strings of them; to keep them, set valueSchema to "`{mixed[0]}` variant, ..."'
        )
    optional = dict.fromkeys([*fields.needed_columns(read), *read.include_columns])
    found += [StructField(name, _OPTIONAL[name]) for name in optional if name in _OPTIONAL]
    if fields.keys is not None:
        found.append(_with_json_names(key, spark_schema(pa.schema(fields.keys))[0], "key"))
    elif "__key" in optional:
        found.append(key)
    if keeps_bad_rows and fields.keys is not None:
        found += [StructField(name, kind) for name, kind in _BAD_KEYS.items()]
    record = [name for name in METADATA_COLUMNS if name in optional]
    if read.include_headers:
        record.append("__headers")
    found += [StructField(name, _BY_LOWER_NAME[name.lower()][1]) for name in record]
    if keeps_bad_rows:
        found += [StructField(name, kind) for name, kind in _BAD_ROWS.items()]
    return StructType(found)


def distinct(schema: pa.Schema) -> pa.Schema:
    """Numbers the fields that differ only in case, and warns of their new names."""
    from headwater._integration import distinct_columns

    columns, renamed = distinct_columns(schema)
    if renamed:
        warn(f"Spark ignores case, so {', '.join(renamed)}")
    return columns


def _default_json_name(column: str) -> str:
    """Returns the field that a column reads, unless its metadata names another one."""
    is_reserved = column.lower().rstrip("_") in (*_BY_LOWER_NAME, *_BAD_ROWS, *_BAD_KEYS, "__fields")
    return column.removesuffix("_") if is_reserved else column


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


class Tombstones(Enum):
    """The tombstones that a DataFrame can have. `tombstones.py` stops at the others."""

    ALL = auto()
    KEYLESS = auto()
    NONE = auto()

    @classmethod
    def of(cls, sources: Sequence[str | int], chosen: Collection[str | int]) -> Tombstones:
        """Returns those that the columns `sources` show, of which the user has named `chosen`."""
        markers = {"__tombstone", "__action", "__value"}
        has_fields = any(isinstance(source, int) for source in sources)
        if not has_fields or not markers.isdisjoint(chosen):
            return cls.ALL
        if markers.isdisjoint(sources):
            return cls.NONE
        return cls.ALL if "__key" in sources or "__key_bytes" in sources else cls.KEYLESS


@dataclass(frozen=True)
class Layout:
    """Maps the columns of `headwater.scan` to those of a DataFrame."""

    #: The schema of the batches that Spark expects.
    arrow: pa.Schema
    #: For each column of `arrow`: its name in `headwater.scan`, or the index of its field in `values`.
    sources: tuple[str | int, ...]
    #: The fields of the values, named as in the records; None if they are not decoded. Chosen fields are a `pa.Schema`.
    #: Inferred ones are a `headwater.types.InferredSchema`, with which a scan reports the values that do not fit.
    values: Any = None
    #: The same for the keys, with the one field `key`.
    keys: Any = None
    #: How `headwater.scan` treats bad values.
    bad_rows: str = "fail"
    #: The only record type that inference found, unless the DataFrame has the column `__type`.
    only_type: str | None = None
    #: Whether records have types that the DataFrame does not show, so that `record_types.py` must compare them.
    compares_types: bool = False
    #: Whether the default columns lack `__key`, so that a key needs a warning.
    omits_keys: bool = False
    tombstones: Tombstones = Tombstones.ALL
    #: Whether the columns come from `.schema(…)`.
    has_own_schema: bool = False
    #: The fields of a stream whose types are inferred, and so must be kept from changing.
    stream_fields: Fields | None = None
    plan_id: UUID = field(default_factory=uuid4)
    #: The session's time zone, unless it is configured.
    default_zone: str = field(default_factory=driver_zone)

    @classmethod
    def of(cls, schema: StructType, read: ReadOptions, known: Fields | None = None) -> Layout:
        """Returns the layout of a DataFrame.

        Args:
            known: the fields that `schema` was made from, if any.

        Raises:
            OptionError: the user's schema has columns that do not exist, or none for bad values.
        """
        if read.value_format is None:
            fixed = fixed_schema(headers=read.include_headers)
            if [(field.name, field.dataType) for field in schema] != [(field.name, field.dataType) for field in fixed]:
                raise OptionError("a schema can only be given with the option valueFormat=json or another format")
            return cls(arrow_schema(schema), tuple(_RECORD[name][0] for name in schema.names))
        sources: list[str | int] = []
        fields: list[StructField] = []
        for column in schema:
            if read.decoding.key_format and column.name.lower() in ("__key", *_BAD_KEYS):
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
                "option badRows=column needs columns for the bad values",
                hint="add `__value_error string, __value_raw binary` to the schema",
            )
        bad_rows = read.bad_rows or ("column" if has_reports else "fail")
        if bad_rows == "column" and read.decoding.key_format and "__key" in sources and "__key_error" not in sources:
            raise OptionError(
                "the schema has no columns for bad keys",
                hint="add `__key_error string, __key_raw binary` to the schema",
            )
        only_type = None
        if known is None:
            lacks_included = {name.lower() for name in read.include_columns} - {name.lower() for name in schema.names}
            if read.value_schema or read.key_schema or read.value_sample or lacks_included:
                warn(
                    "`.schema(…)` overrides includeColumns, includeMetadata, valueSample, and the types in valueSchema "
                    "and keySchema",
                    hint="name the columns in the schema, as in `__tombstone boolean`" if lacks_included else None,
                )
            values = pa.schema(map(headwater_field, fields)) if fields or has_reports else None
            decodes_keys = read.decoding.key_format and "__key" in sources
            keys = _key_schema(schema[sources.index("__key")]) if decodes_keys else None
        else:
            values = known.values if read.infers_values else pa.schema(known.values)
            keys = known.keys if read.key_schema is None else pa.schema(known.keys)
            only_type = None if "__type" in sources else next(iter(known.values.record_types), None)
        is_plain_json = read.value_format == "json" and read.decoding.envelope in (None, "none")
        has_types = not (is_plain_json or read.value_format == "csv" or read.decoding.value_definition)
        compares_types = bool(only_type or (has_types and isinstance(values, pa.Schema) and "__type" not in sources))
        omits_keys = known is not None and "__key" not in sources and "__key_bytes" not in sources
        return cls(
            arrow=arrow_schema(schema),
            sources=tuple(sources),
            values=values,
            keys=keys,
            bad_rows=bad_rows,
            only_type=only_type,
            compares_types=compares_types,
            omits_keys=omits_keys,
            tombstones=Tombstones.of(sources, sources if known is None else read.include_columns),
            has_own_schema=known is None,
        )

    @property
    def columns(self) -> list[str]:
        """The columns to request from `headwater.scan`. Includes partition and offset, to read a batch again."""
        names = [name for name in self.sources if isinstance(name, str) and name not in _BAD_ROWS]
        is_typed = self.values is not None or self.keys is not None
        names += [name for name in ("__partition", "__offset") if name not in names and is_typed]
        if self.compares_types:
            names.append("__type")
        if self.omits_keys:
            names.append("__key")
        if self.tombstones is Tombstones.NONE:
            names.append("__tombstone")
        # `__fields` selects all fields in order, followed by the columns for bad values.
        return names if self.values is None else [*names, "__fields"]

    @property
    def uses_zone(self) -> bool:
        """Whether a column reads times without a zone in the zone of the session."""
        return self.schemas("UTC") != self.schemas("+01:00")

    def schemas(self, zone: str) -> tuple[Any, Any]:
        """Returns `value_schema` and `key_schema` for `headwater.scan`, with the chosen timestamps in `zone`."""
        from headwater import _integration

        values = self.values
        keys = self.keys
        if isinstance(values, pa.Schema):
            values = pa.schema(in_zone(pa.struct(values), zone))
        elif values is not None:
            values = _integration.in_zone(values, zone)
        if isinstance(keys, pa.Schema):
            keys = in_zone(keys.types[0], zone)
        return values, keys

    def to_spark(self, batch: pa.RecordBatch) -> pa.RecordBatch:
        """Converts a batch from `headwater.scan` to the schema that Spark expects."""
        batch = without_inferred_json(batch)
        first_field = len(self.columns) - 1
        arrays = []
        for source, column in zip(self.sources, self.arrow, strict=True):
            array = batch.column(first_field + source if isinstance(source, int) else source)
            is_headers = source in ("headers", "__headers")
            arrays.append(to_headers(array, column.type) if is_headers else convert(array, column))
        return pa.RecordBatch.from_arrays(arrays, schema=self.arrow)


def _key_schema(column: StructField) -> pa.Schema:
    if column.dataType.typeName() == "variant":
        raise OptionError("column `__key` cannot be a variant", hint="read it as a string, and use `parse_json`")
    return pa.schema([headwater_field(_json_field(column, "key"))])


def _record_column(field: StructField) -> str:
    scan_name, kind = _BY_LOWER_NAME[field.name.lower()]
    if field.dataType != kind:
        raise OptionError(
            f"column `{field.name}` of the schema is a record column with the type {kind.simpleString()}",
            hint=f"use the name {field.name}_ to select a field of the value called {field.name}",
        )
    return scan_name


def to_headers(array: pa.ListArray, kind: pa.ListType) -> pa.Array:
    """Converts headers. Records without any have null instead of an empty list, as in spark-sql-kafka."""
    pairs = array.values
    pairs = pa.StructArray.from_arrays([pairs.field(0), pairs.field(1)], fields=list(kind.value_type))
    return pa.ListArray.from_arrays(array.offsets, pairs, type=kind, mask=pc.equal(pc.list_value_length(array), 0))
