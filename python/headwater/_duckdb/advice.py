"""Advice for fields that lack the type that a statement expects: numbers as text, and times as numbers.

It looks at the first values of the fields that the statement names. It never changes a type itself.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from decimal import Decimal
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._duckdb.query import Path
from headwater._sources.names import RAW
from headwater._sources.source import Source

EXAMINED_ROWS = 1000
# A leading zero marks a code, which is no number.
_WHOLE = re.compile(r"[+-]?(0|[1-9]\d{0,17})")
_FRACTION = re.compile(r"[+-]?(0|[1-9]\d*)?(\.\d+)?([eE][+-]?\d+)?")
# The years 1980 to 2199 in seconds and in the finer units, for which `timestamp` needs no unit.
_EPOCHS = [(315_532_800 * 1000**power, 7_258_118_400 * 1000**power) for power in range(4)]
_WRONG_TYPES = r"(argument types|Cannot compare|Cannot mix|Unimplemented type for cast)"
# Skips to a type in the same line, or among the arguments of the functions that DuckDB lists below it.
_WITH = r"(.*|(?s:.*)\n\t[^>\n]*)"
_NUMBER = r"\b(BIGINT|INTEGER|DOUBLE|DECIMAL)"
_TIME = r"\b(TIMESTAMP|DATE|INTERVAL)"


def _type_of_text(values: list[Any]) -> str | None:
    if not all(isinstance(value, str) and _FRACTION.fullmatch(value) for value in values):
        return None
    return "long" if all(map(_WHOLE.fullmatch, values)) else "double"


def _type_of_numbers(values: list[Any]) -> str | None:
    def is_time(value: Any) -> bool:
        return isinstance(value, int | float | Decimal) and any(first <= value < end for first, end in _EPOCHS)

    return "timestamp" if all(map(is_time, values)) else None


class _Mismatch(NamedTuple):
    # Matches DuckDB's error.
    pattern: str
    # Returns the type to choose for a field with these values, if any.
    type_of: Callable[[list[Any]], str | None]
    problem: str


_MISMATCHES = (
    _Mismatch(
        rf"{_WRONG_TYPES}(?=.*VARCHAR){_WITH}({_NUMBER}|INTEGER_LITERAL)",
        _type_of_text,
        "numbers as text",
    ),
    _Mismatch(
        rf"{_WRONG_TYPES}(?=.*{_NUMBER}){_WITH}{_TIME}|string '\d+-\d+-\d+[^']*' to (INT|DOUBLE|DECIMAL)",
        _type_of_numbers,
        "times as numbers since 1970",
    ),
)


def hint_for_types(message: str, sources: Sequence[Source], names: Collection[str]) -> str | None:
    """Returns the option that prevents DuckDB's error `message`, in a statement with these `names`."""
    if len(sources) == 1 and (hint := _hint_for_format(message, sources[0], names)):
        return hint
    for mismatch in _MISMATCHES:
        if not re.search(mismatch.pattern, message):
            continue
        for source in sources:
            found = {path: mismatch.type_of(values) for path, values in _first_values(source, names) if values}
            if types := {path: kind for path, kind in found.items() if kind}:
                scope = "; to set it for only one topic, use `tables`" if len(sources) > 1 else ""
                return _hint(source, types, mismatch.problem) + scope
    return None


def _hint_for_format(message: str, source: Source, names: Collection[str]) -> str | None:
    """Returns how to get typed columns from values that are plain text or JSON arrays."""
    topic = source.plan.topic
    schema = pa.schema(source)
    if RAW.value not in schema.names or source.record.from_value(schema.names) != [RAW.value]:
        return None
    lacks_field = re.search(r'Referenced column "(?!__)', message)
    kind = schema.field(RAW.value).type
    if lacks_field and pa.types.is_list(kind):
        return f"the values of `{topic}` are arrays; `unnest(value, recursive := true)` gives a row for each element"
    needs_number = RAW.value in names and re.search(_MISMATCHES[0].pattern, message)
    if source.record == RAW and pa.types.is_string(kind) and (lacks_field or needs_number):
        return (
            f'the values of `{topic}` are plain text; `value_format="json"` reads numbers, and the format "csv" reads '
            "lines with the columns in `value_schema`"
        )
    return None


def _hint(source: Source, types: dict[Path, str], problem: str) -> str:
    fields = ", ".join(f"`{'.'.join(path)}`" for path in types)
    schema = _partial_schema(types)
    if source.plan.options.value_schema is None:
        remedy = f'`value_schema="{schema}"` converts them'
    else:
        remedy = f'to convert them, put "{schema.removesuffix(", ...")}" into `value_schema`'
    return f"`{source.plan.topic}` has {problem} in {fields}: {remedy}"


def _partial_schema(types: dict[Path, str]) -> str:
    fields = []
    for name in dict.fromkeys(path[0] for path in types):
        inner = {path[1:]: kind for path, kind in types.items() if path[0] == name}
        spelled = name if re.fullmatch(r"\w+", name) else "`" + name.replace("`", "``") + "`"
        kind = inner.get(()) or f"struct<{_partial_schema(inner)}>"
        fields.append(f"{spelled} {kind}")
    return ", ".join([*fields, "..."])


def _first_values(source: Source, names: Collection[str]) -> Iterator[tuple[Path, list[Any]]]:
    """Yields the named fields of text or numbers, with their first values that are not missing."""
    paths = [path for path, kind in _named_fields(source, names) if _is_text_or_number(kind)]
    if not paths:
        return
    columns = list(dict.fromkeys(path[0] for path in paths))
    first = next(source.narrow(columns).batches(EXAMINED_ROWS), None)
    if first is None:
        return
    rows = pa.record_batch(first).slice(0, EXAMINED_ROWS)
    for path in paths:
        name, *inner = path
        column = pc.struct_field(rows[name], inner) if inner else rows[name]
        yield path, [value for value in column.to_pylist() if value not in (None, "")]


def _is_text_or_number(kind: pa.DataType) -> bool:
    types = pa.types
    return bool(types.is_string(kind) or types.is_integer(kind) or types.is_floating(kind) or types.is_decimal(kind))


def _named_fields(source: Source, names: Collection[str]) -> Iterator[tuple[Path, pa.DataType]]:
    """Yields the fields of the values, also within structs, that have one of these names."""

    def within(path: Path, kind: pa.DataType) -> Iterator[tuple[Path, pa.DataType]]:
        if pa.types.is_struct(kind):
            for field in kind:
                yield from within((*path, field.name), field.type)
        elif path[-1].lower() in names:
            yield path, kind

    for field in pa.schema(source):
        if field.name not in source.record and not field.name.startswith("__"):
            yield from within((field.name,), field.type)
