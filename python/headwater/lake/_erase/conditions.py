"""Translates a condition on records into filters on the typed columns of a table, or refuses it. Needs pyarrow.

A row does not spell its values as its record did. So a condition is refused if its result would depend on the spelling,
or if it would match the rows that it cannot look into.
"""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterator
from typing import Any, NamedTuple

import pyarrow as pa

from headwater._headwater import FieldFilter
from headwater._sources.names import DECODED
from headwater.errors import MisuseError
from headwater.lake._rules.options import digest, given_secret
from headwater.lake._state.rules import field_names, filtered_field
from headwater.lake._state.state import State

_EQUAL = ("=", "==")
# Such an operand equals `7` or `true`, but has another hash. It can also mean a text, which a hash does not show.
_OTHER_SPELLING = re.compile(r"-?\d+\.0+|(?!true|false)(?i:true|false)")
# A filter compares these as instants, and a table stores microseconds.
_TIME = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d{1,6})?)?(Z|[+-]\d\d:\d\d)?")
# JSON has one spelling of such a text, and no number has it.
_PLAIN_WORD = re.compile(r"(?=.*[a-z]{2})[\w.@+-]+", re.ASCII)
_INNER_LIST = re.compile(rb"[\[,]\s*\[")


class Condition(NamedTuple):
    path: list[str]
    operator: str
    operand: str
    is_quoted: bool

    def __str__(self) -> str:
        path = ".".join(map(json.dumps, self.path))
        return f"{path} {self.operator} {json.dumps(self.operand) if self.is_quoted else self.operand}"

    @property
    def is_equality(self) -> bool:
        return self.operator in _EQUAL

    @property
    def is_null_test(self) -> bool:
        return self.operand == "null" and not self.is_quoted and self.operator in (*_EQUAL, "!=")

    @property
    def holds_if_missing(self) -> bool:
        """Whether a record without the field matches."""
        return self.is_equality if self.is_null_test else self.operator == "!="

    @property
    def searched(self) -> Condition:
        """What a search can find. That is the opposite if the condition `holds_if_missing`."""
        return self._replace(operator="=" if self.operator == "!=" else "!=") if self.holds_if_missing else self

    @property
    def is_on_key(self) -> bool:
        return self.path[0] == DECODED.key

    @property
    def field(self) -> list[str]:
        """The path among the columns, without the positions in lists. It is empty for the whole value."""
        return filtered_field(self.path)

    @property
    def excludes_text(self) -> bool:
        return not self.field and self.operator == "!=" and not self.is_null_test


class Place(NamedTuple):
    """Where a path ends among the columns."""

    # The path for a filter on a row. It begins with the name of a column.
    path: list[str]
    # The names that lead to the innermost column, and its type. For a list, that is the type of its elements.
    names: list[str]
    type: pa.DataType
    # Whether the path continues inside a value without columns: a map, a `variant` or an undecoded key.
    is_inside_value: bool

    @property
    def column(self) -> str:
        """The name of the innermost column, as a rule spells it."""
        return ".".join(self.names)


def parse(filter: str) -> list[Condition]:
    parsed = FieldFilter(filter)
    conditions = [Condition(*each) for each in parsed.conditions]
    on_fields = [each.path for each in conditions if each.path not in (["$"], [DECODED.value], [DECODED.key])]
    if on_fields != parsed.required_paths:
        raise MisuseError("an erasure has no optional fields", hint="omit the `?`, or put a name that has it in quotes")
    return conditions


def places_of(condition: Condition, state: State) -> list[Place]:
    """Returns the typed field that a condition names, and then those that only differ in case."""
    if not (condition.field and (state.reading.has_fields or condition.field[0].startswith("__"))):
        return []
    is_in_value = condition.path[0] in ("$", DECODED.value)
    first, *rest = condition.path[is_in_value:]
    if is_in_value and first.startswith("__"):
        hint = f"write `{first}` for the column with this name; a field of that name may have another column"
        raise MisuseError(f"`{'.'.join(condition.path)}` is ambiguous", hint=hint)
    path = [dict(zip(DECODED, state.record, strict=True)).get(first, first), *rest]
    folded = [name.casefold() for name in path]
    stored = [list(names) for names in dict(field_names(state.fields))]
    similar = [names for names in stored if names != path and [name.casefold() for name in names] == folded]
    return [place for each in (path, *similar) if (place := _place(each, state))]


def _place(path: list[str], state: State) -> Place | None:
    type = pa.struct(pa.schema(state.fields))
    names: list[str] = []
    is_inside_map = False
    for name in path:
        if pa.types.is_list(type) and name.isdecimal():
            type = type.value_type
            continue
        type = _element_type(type)
        is_undecoded_key = names == [state.record.key] and type in (pa.string(), pa.binary())
        if is_undecoded_key or isinstance(type, pa.BaseExtensionType):
            return Place(path, names, type, is_inside_value=True)
        if pa.types.is_map(type):
            is_inside_map = True
            type = type.item_type
        elif pa.types.is_struct(type) and type.get_field_index(name) >= 0:
            names.append(name)
            type = type[name].type
        else:
            return None
    return Place(path, names, _element_type(type), is_inside_value=is_inside_map)


def _element_type(type: pa.DataType) -> pa.DataType:
    return _element_type(type.value_type) if pa.types.is_list(type) else type


def on_rows(condition: Condition, place: Place) -> Condition:
    """Returns the condition for the JSON of a row and for its key."""
    return condition._replace(path=[DECODED.key, *place.path[1:]] if condition.is_on_key else ["$", *place.path])


def as_stored(condition: Condition, place: Place, state: State) -> list[Condition]:
    """Converts the operand to each form in which a filter may see it: bytes as Base64, and hashes."""
    rules = state.reading.rules
    is_hashed = rules.hashes(place.column)
    if is_hashed and place.is_inside_value:
        raise MisuseError(f"`{'.'.join(place.path)}` is inside a hashed value", hint="compare the whole value")
    if condition.is_null_test:
        return [condition]
    has_bytes = place.type == pa.binary() and place.column != state.record.key
    if not (is_hashed or has_bytes):
        _check_spelling(condition, place, state)
        return [condition]
    if not condition.is_equality:
        problem = "is hashed" if is_hashed else "has bytes"
        raise MisuseError(f"`{place.column}` {problem}, so only `=` and `!=` can compare it")
    value = condition.operand.encode()
    if has_bytes:
        return [condition._replace(operand=b64encode(value).decode(), is_quoted=True)]
    if not condition.is_quoted and _OTHER_SPELLING.fullmatch(condition.operand):
        usual = condition.operand.lower().partition(".")[0]
        raise MisuseError(f"`{place.column}` is hashed", hint=f"write `{usual}`, or put a text in quotes")
    # A key can be a JSON string, and is then hashed with its quotes.
    values = [value, b'"%s"' % value] if place.column == DECODED.key else [value]
    secret = given_secret(rules.fingerprint)
    return [condition._replace(operand=digest(secret, each), is_quoted=True) for each in values]


def _check_spelling(condition: Condition, place: Place, state: State) -> None:
    is_word_in_variant = isinstance(place.type, pa.BaseExtensionType) and _PLAIN_WORD.fullmatch(condition.operand)
    if condition.operator == "~" and place.type not in (pa.string(), pa.binary()) and not is_word_in_variant:
        raise MisuseError(f"`~` only searches text, and `{place.column}` has another type", hint="compare it with `=`")
    # No record spells its own timestamp, so a day can be compared with the text of that.
    is_parsed_time = pa.types.is_timestamp(place.type) and place.column != state.record.timestamp
    if is_parsed_time and not _TIME.fullmatch(condition.operand):
        hint = "compare it with a time such as `2026-07-01T00:00Z`, with at most microseconds"
        raise MisuseError(f"`{place.column}` is stored as a time", hint=hint)


def check_lists(condition: Condition, place: Place, text: bytes | None) -> None:
    """Raises a `MisuseError` if the JSON of a row or a key has a list in which a filter cannot see the field."""
    # `!= null` also holds for an empty list, and then confirms the spelling of no field.
    needs_elements = place.is_inside_value and condition.operator == "!="
    if not text or not (_INNER_LIST.search(text) or (needs_elements and b"[" in text)):
        return
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        return
    for elements, rest in _searched_lists(value, on_rows(condition, place).path[1:]):
        if any(isinstance(each, list) for each in elements) and (rest or not condition.is_null_test):
            problem = "a list inside a list, which a filter does not search"
        elif needs_elements and rest and not elements:
            problem = "an empty list, for which `!=` holds with any spelling of the field"
        else:
            continue
        hint = "name the position in the outer list, as in `items.0.sku`"
        raise MisuseError(f"`{'.'.join(condition.path)}` leads to {problem}", hint=hint)


def _searched_lists(value: Any, path: list[str]) -> Iterator[tuple[list[Any], list[str]]]:
    """Yields each list for which a path has no position, with the rest of the path."""
    match value, path:
        case dict(), [name, *rest]:
            yield from _searched_lists(value.get(name), rest)
        case list(), [position, *rest] if position.isdecimal():
            if int(position) < len(value):
                yield from _searched_lists(value[int(position)], rest)
        case list(), _:
            yield value, path
            for element in value:
                yield from _searched_lists(element, path)
