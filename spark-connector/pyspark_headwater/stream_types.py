"""Stops a stream before inference changes the type of a column.

Spark infers the columns at each start. But a sink or a state keeps the first type: Delta then casts 19.5 to 19, and a
Parquet directory becomes unreadable. So the checkpoint stores the types, and only the user can change them.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

import pyarrow as pa
from pyspark.sql.types import ArrayType, DataType, MapType, StructType

from pyspark_headwater.conversion import spark_schema
from pyspark_headwater.errors import OptionError, SourceError
from pyspark_headwater.inference import Fields, in_stable_order
from pyspark_headwater.options import ReadOptions

OLD_TYPE_STAYS = (
    "The sink and the state keep the old type, so first widen the table, or start with a new table and a new checkpoint"
)
_KEY = "__key"


def check_inference_is_allowed(fields: Fields, read: ReadOptions) -> None:
    """Raises an `OptionError` if a stream has no fields, or infers them from plain JSON without `schemaInference`."""
    if not fields.values.names:
        raise OptionError(
            "the topic has no schema and no records to infer the fields from", hint="set the option valueSchema"
        )
    plain_parts = fields.plain_parts(read)
    if plain_parts and not read.schema_inference:
        options = _options(fields, read, plain_parts)
        if "timestamp_ntz" in options:
            options += " (for a watermark, write `timestamp` in place of `timestamp_ntz`)"
        raise OptionError(
            "a stream of plain JSON needs its types, because each start could infer other ones",
            hint=f'add {options}; in a notebook, .option("schemaInference", True) also works',
        )


def types_of(fields: Fields) -> dict[str, str]:
    """Returns Spark's type for each path, such as `price`, `tags[]` or `address.zip`."""
    columns = [(column.name, column.dataType) for column in spark_schema(pa.schema(fields.values))]
    if fields.keys is not None:
        columns.append((_KEY, spark_schema(pa.schema(fields.keys))[0].dataType))
    types: dict[str, str] = {}
    for path, kind in columns:
        types.update(_with_inner_types(path, kind))
    return types


def check_same_types(earlier: Mapping[str, str], fields: Fields, read: ReadOptions, cause: str) -> None:
    """Raises a `SourceError` if inference has given a path another type than it had `earlier`."""
    changed = {
        path: f"`{path}` from {earlier[path]} to {name}"
        for path, name in types_of(fields).items()
        if earlier.get(path, name) != name and _is_inferred(path, fields, read)
    }
    if changed:
        options = _options(fields, read, sorted({_part_of(path) for path in changed}))
        raise SourceError(
            f"{cause} would change the type of {', '.join(changed.values())}",
            hint=f"add {options}. {OLD_TYPE_STAYS}. If the old type holds all values, write that into the option",
        )


def _with_inner_types(path: str, kind: DataType) -> Iterator[tuple[str, str]]:
    if isinstance(kind, StructType):
        yield path, "struct"
        for field in kind:
            yield from _with_inner_types(f"{path}.{field.name}", field.dataType)
    elif isinstance(kind, ArrayType | MapType):
        yield path, kind.typeName()
        inner = kind.elementType if isinstance(kind, ArrayType) else kind.valueType
        yield from _with_inner_types(f"{path}[]", inner)
    else:
        yield path, kind.simpleString()


def _part_of(path: str) -> str:
    return "key" if path.replace("[]", "").partition(".")[0] == _KEY else "value"


def _is_inferred(path: str, fields: Fields, read: ReadOptions) -> bool:
    if _part_of(path) not in read.inferred_parts:
        return False
    names = path.replace("[]", "") + "."
    return not any(names.startswith(f"{chosen}.") for chosen in fields.inference.chosen_fields)


def _options(fields: Fields, read: ReadOptions, parts: list[str]) -> str:
    """Returns the code that gives the values or the keys their inferred types, and keeps the other columns."""
    fields = in_stable_order(fields, read)
    schemas = {"value": str(fields.values), "key": str(fields.keys).removeprefix("key ")}
    options = {f"{part}Schema": schemas[part] for part in parts}
    # Given types always add `__tombstone`.
    if needed := [name for name in fields.needed_columns(read) if name != "__tombstone"]:
        options["includeColumns"] = ",".join(dict.fromkeys([*needed, *read.include_columns]))
    if fields.has_bad_records and read.bad_rows is None:
        options["badRows"] = "column"
    return "".join(f'.option("{name}", {json.dumps(value, ensure_ascii=False)})' for name, value in options.items())
