"""The types of a table's columns, how they widen, and conversions that change no value."""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import types

from headwater.errors import MisuseError

DECIMAL_DIGITS_MAX = 38
# The latest time that 64 bits of microseconds hold.
MILLISECONDS_MAX = (2**63 - 1) // 1000

# Types that Iceberg, Delta or Spark lack, and what stores them.
SUBSTITUTES = {
    **dict.fromkeys((pa.int8(), pa.int16(), pa.uint8(), pa.uint16()), pa.int32()),
    **dict.fromkeys((pa.null(), pa.large_string(), pa.string_view()), pa.string()),
    **dict.fromkeys((pa.time32("s"), pa.time32("ms"), pa.time64("us"), pa.time64("ns")), pa.string()),
    **dict.fromkeys((pa.large_binary(), pa.binary_view()), pa.binary()),
    **dict.fromkeys((pa.uint32(), *map(pa.duration, ("s", "ms", "us", "ns"))), pa.int64()),
    pa.uint64(): pa.decimal128(20, 0),
    pa.date64(): pa.date32(),
}


def _list(element: pa.DataType) -> pa.DataType:
    return pa.list_(pa.field("element", element))


def _stored(type: pa.DataType) -> pa.DataType:
    """Returns the type that stores `type` in all three formats. All fields are optional."""
    if types.is_struct(type):
        return pa.struct((field.name, _stored(field.type)) for field in type)
    if types.is_map(type):
        return pa.map_(_stored(type.key_type), _stored(type.item_type))
    if types.is_list(type) or types.is_large_list(type):
        return _list(_stored(type.value_type))
    if types.is_timestamp(type):
        return pa.timestamp("us", type.tz and "UTC")
    if types.is_dictionary(type) or types.is_decimal256(type):
        return pa.string()
    return pa.binary() if types.is_fixed_size_binary(type) or type == pa.uuid() else SUBSTITUTES.get(type, type)


def widen(table: pa.Schema, records: pa.Schema) -> pa.Schema:
    """Returns the columns that hold the rows of a table and new records. New columns come last."""
    return pa.schema(_wider_fields(table, _stored(pa.struct(records)), ""))


def _wider_fields(old: Iterable[pa.Field], new: Iterable[pa.Field], parent: str) -> list[tuple[str, pa.DataType]]:
    fields = {field.name: field.type for field in old}
    for field in new:
        fields[field.name] = _wider(fields.get(field.name, field.type), field.type, parent + field.name)
    spellings: dict[str, str] = {}
    for name in fields:
        if (first := spellings.setdefault(name.lower(), name)) != name:
            raise MisuseError(
                f"the columns `{parent}{first}` and `{parent}{name}` differ only in case, so readers would confuse "
                f"them; name `{first}` first in value_schema"
            )
    return list(fields.items())


def _wider(old: pa.DataType, new: pa.DataType, name: str) -> pa.DataType:
    becomes_text = new == pa.string() and not types.is_nested(old) and old != pa.binary()
    # A field that was always null is a string. If it had values, `convert` fails for the files of the table.
    if becomes_text or old in (new, pa.string()):
        return new
    if types.is_struct(old) and types.is_struct(new):
        return pa.struct(_wider_fields(old, new, f"{name}."))
    if types.is_map(old) and types.is_map(new):
        return pa.map_(_wider(old.key_type, new.key_type, name), _wider(old.item_type, new.item_type, name))
    if types.is_list(old) and types.is_list(new):
        return _list(_wider(old.value_type, new.value_type, name))
    if types.is_decimal(old) and types.is_decimal(new):
        scale, whole = max(old.scale, new.scale), max(old.precision - old.scale, new.precision - new.scale)
        return pa.decimal128(min(whole + scale, DECIMAL_DIGITS_MAX), scale)
    if _is_number(old) and _is_number(new):
        return max(old, new, key=lambda type: (not types.is_integer(type), type.bit_width))
    raise _incompatible(name, old, new)


def _is_number(type: pa.DataType) -> bool:
    return bool(types.is_integer(type) or types.is_floating(type) or types.is_decimal(type))


def _incompatible(name: str, old: pa.DataType, new: pa.DataType) -> MisuseError:
    return MisuseError(
        f"column `{name}` cannot change from {old} to {new} without changing values; name all fields with their types "
        'in value_schema, and keep values that do not fit with bad_rows="column"'
    )


def _paths(type: pa.DataType, path: str = "") -> Iterator[tuple[str, pa.DataType]]:
    """Yields the fields of all levels."""
    for field in map(type.field, range(type.num_fields)):
        yield path + field.name, field.type
        yield from _paths(field.type, f"{path}{field.name}.")


def null_row_bytes(schema: pa.Schema) -> int:
    """Returns an upper bound for the memory of a row of nulls. The widest type is a decimal."""
    return sum(16 for _ in _paths(pa.struct(schema)))


def unfilled(table: pa.Schema, records: pa.Schema) -> list[str]:
    """Returns the fields of a table that the records lack."""
    filled = dict(_paths(_stored(pa.struct(records))))
    return [path for path, _ in _paths(pa.struct(table)) if path not in filled]


def check_no_new_text(old: pa.Schema, new: pa.Schema) -> None:
    after = dict(_paths(pa.struct(new)))
    for path, type in dict(_paths(pa.struct(old))).items():
        if type != pa.string() and after[path] == pa.string():
            raise _incompatible(path, type, pa.string())


def retyped(old: pa.Schema, new: pa.Schema) -> list[str]:
    """Returns the columns of `old` in which a type has changed. New nested fields do not count."""

    def differs(before: pa.DataType, after: pa.DataType) -> bool:
        if before.id != after.id or not types.is_nested(before):
            return bool(before != after)
        return any(differs(before.field(at).type, after.field(at).type) for at in range(before.num_fields))

    return [field.name for field in old if differs(field.type, new.field(field.name).type)]


def convert(batch: pa.RecordBatch, schema: pa.Schema, constants: Mapping[Any, object]) -> pa.RecordBatch:
    """Returns the rows with the columns of `schema`. One that the batch lacks has its constant, or is null."""
    found, arrays = dict(zip(batch.schema.names, batch.columns, strict=True)), []
    for field in schema:
        if field.name not in found:
            arrays.append(pa.repeat(pa.scalar(constants.get(field.name), field.type), len(batch)))
            continue
        try:
            arrays.append(_converted(found[field.name], field.type, field.name))
        except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
            raise _incompatible(field.name, found[field.name].type, field.type) from error
    return pa.RecordBatch.from_arrays(arrays, schema=schema)


def _converted(array: pa.Array, type: pa.DataType, name: str) -> pa.Array:
    if array.type == type:
        return array
    if array.null_count == len(array):
        return pa.nulls(len(array), type)
    if types.is_nested(type):
        return _converted_nested(array, type, name)
    # Inference keeps "NaN" as text until it has seen a number.
    if array.type == pa.string() and type != pa.binary() and not _has_only(array, "NaN", "Infinity", "-Infinity"):
        raise _incompatible(name, array.type, type)
    if types.is_timestamp(array.type):
        if type == pa.string():
            return pc.replace_substring(array.cast(type), " ", "T")
        array = _fitting_microseconds(array, name)
    if types.is_integer(array.type) and types.is_floating(type):
        # A checked cast also rejects the large integers that a double holds exactly.
        floats = array.cast(type, safe=False)
        array = floats if floats.cast(array.type) == array else array
    if types.is_decimal(type):
        # Through text, because a direct cast changes the last digits of a double.
        array = array.cast(pa.string())
    return array.cast(type)


def _fitting_microseconds(times: pa.Array, name: str) -> pa.Array:
    if times.type.unit == "ns":
        fitting, loss = pc.floor_temporal(times, unit="microsecond"), "its nanoseconds"
    elif times.type.unit == "ms":
        # Some producers give nanoseconds as the time of a record.
        fits = pc.less_equal(pc.abs(times.cast(pa.int64())), MILLISECONDS_MAX)
        fitting, loss = pc.if_else(fits, times, None), "times that are over 292,000 years away, which become null"
    else:
        return times
    if fitting != times:
        warnings.warn(f"tables store microseconds, so `{name}` loses {loss}", RuntimeWarning, stacklevel=1)
    return fitting


def _converted_nested(array: pa.Array, type: pa.DataType, name: str) -> pa.Array:
    nulls = array.is_null() if array.null_count else None
    if array.type == pa.string() and not (types.is_struct(type) and _has_only(array, "{}")):
        raise _incompatible(name, array.type, type)
    if types.is_struct(type):
        # Inference keeps an empty object as text until it has seen a field.
        found = {array.type.field(at).name: array.field(at) for at in range(array.type.num_fields)}
        absent = pa.nulls(len(array))
        children = [_converted(found.get(field.name, absent), field.type, f"{name}.{field.name}") for field in type]
        return pa.StructArray.from_arrays(children, fields=list(type), mask=nulls)
    # pyarrow does not accept a slice of offsets together with a mask.
    offsets = pa.concat_arrays([array.offsets.cast(pa.int32())])
    if types.is_map(type):
        keys, items = _converted(array.keys, type.key_type, name), _converted(array.items, type.item_type, name)
        return pa.MapArray.from_arrays(offsets, keys, items, type, mask=nulls)
    return pa.ListArray.from_arrays(offsets, _converted(array.values, type.value_type, name), type, mask=nulls)


def _has_only(array: pa.Array, *texts: str) -> bool:
    return bool(pc.all(pc.is_in(array.drop_null(), pa.array(texts))).as_py())
