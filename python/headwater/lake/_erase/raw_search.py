"""Finds what a filter cannot judge: broken JSON, text, and a field in another shape.

Only the filter of a scan says yes, also to the complete beginning of JSON that was cut off. The search says unclear if
a value near the field matches, or if other text has the operand of `=` or `~`, or the field's name for `!= null`. For
`<`, `<=`, `>` and `>=`, any such text is unclear unless the field was decoded. For `id = 7`:

    [{"id": "7"}]                 YES        as in a scan
    {"id": 7, "qt                 YES        in the complete beginning
    {"id": 70, "qty": 7}          NO         the value belongs to another field
    {"id": "7 b"}                 NO         the value is only a part of the text
    {"id": {"visits": 7}}         UNCLEAR    the value is only inside the field
    {"seller": {"ID": 7}}         UNCLEAR    it may be the id of someone else
    {"id": 7                      UNCLEAR    the bytes may have been cut in the middle of 70
    error 7 of 9                  UNCLEAR    nothing shows which field it is
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import IntEnum
from typing import NamedTuple

from headwater._headwater import FieldFilter
from headwater.lake._erase.conditions import Condition
from headwater.lake._rules.contained import folded

_LITERAL = re.compile(r"true|false|-?(0|[1-9]\d*)(\.\d+)?", re.ASCII)
# Invalid JSON, a number with too large an exponent, and too many levels.
_NOT_DECODABLE = (ValueError, ArithmeticError, RecursionError)
# A bracket, a comma, or a string with the colon before it. The text may end inside the string.
_TOKEN = re.compile(r'[\[\]{},]|(?P<colon>:\s*)?"(?:[^"\\]|\\.)*+(?P<closed>")?', re.DOTALL)

# The keys that lead to a value. None stands for a list, or for a string with JSON.
_Path = tuple[str | None, ...]


class Match(IntEnum):
    """A three-valued truth. The order makes `min` a logical "and", and `max` a logical "or"."""

    NO = 0
    UNCLEAR = 1
    YES = 2

    @staticmethod
    def of(holds: bool) -> Match:
        return Match.YES if holds else Match.NO

    def negated(self) -> Match:
        return Match(Match.YES - self)


class _Value(NamedTuple):
    """A value that is not null and has no others inside. Without a key in its path, it is unknown text."""

    path: _Path
    as_json: str

    @property
    def names(self) -> list[str]:
        return [name.casefold() for name in self.path if name is not None]

    def is_near(self, field: Sequence[str]) -> bool:
        """Returns whether it is inside a field of that name in any object, or stands in place of a parent."""
        wanted = [name.casefold() for name in field]
        return wanted[-1] in self.names or any(name in wanted for name in self.names[-1:])


def mentions(text: str, word: str, *, as_part: bool = False) -> bool:
    """Returns whether a text has a word, in any case and with any escapes."""
    plain = folded(text.encode(errors="replace"))
    wanted = folded(word.encode())
    # Binary formats and UTF-16 have no boundaries between words.
    if as_part or b"\0" in plain:
        return wanted in plain.replace(b"\0", b"")
    # It must not be part of a longer word, number or email address.
    return bool(re.search(rb"(?<![\w.@-])%s(?![\w@-]|\.\w)" % re.escape(wanted), plain))


def by_filter(condition: Condition, raws: Sequence[bytes | None]) -> list[Match]:
    return list(map(Match.of, FieldFilter(str(condition)).matches(raws, raws)))


def by_search(condition: Condition, raws: Sequence[bytes | None]) -> list[Match]:
    pairs = zip(by_filter(condition, raws), raws, strict=True)
    return [match or _search(condition, raw.decode("utf-8-sig", "replace")) if raw else match for match, raw in pairs]


def _search(condition: Condition, text: str) -> Match:
    try:
        _decode(text)
    except _NOT_DECODABLE:
        if text.lstrip().startswith(("{", "[")) and any(by_filter(condition, [_complete_beginning(text).encode()])):
            return Match.YES
    return _unclear_if_any(condition, _values(text))


def in_column(condition: Condition, names: list[str], row: bytes | None) -> Match:
    """Searches one field in the JSON of a row. It never says yes."""
    if not row or (condition.operator[0] in "=~" and not mentions(row.decode(), condition.operand, as_part=True)):
        return Match.NO
    members = _members(_decode(row.decode()), names)
    return _unclear_if_any(condition, [value for each in members for value in _flattened(each, tuple(names))])


def _members(value: object, names: list[str]) -> list[object]:
    match value, names:
        case list(elements), [_, *_]:
            return [found for each in elements for found in _members(each, names)]
        case tuple(pairs), [name, *rest]:
            return _members(dict(pairs).get(name), rest)
    return [value]


def _unclear_if_any(condition: Condition, values: list[_Value]) -> Match:
    return Match.UNCLEAR if _may_match(condition, values) else Match.NO


def _may_match(condition: Condition, values: list[_Value]) -> bool:
    field = (condition.is_on_key and condition.field[1:]) or condition.field
    unknown = [str(_decode(each.as_json)) for each in values if not any(each.path)]
    near = [each for each in values if each.is_near(field)]
    if condition.is_null_test:
        name = field[-1]
        return any(name.casefold() in each.names for each in near) or any(mentions(text, name) for text in unknown)
    is_quoted = condition.is_quoted and not (condition.is_equality and _LITERAL.fullmatch(condition.operand))
    # In a list, a filter does not take `true` for plain text.
    lists = [f"[{each.as_json}]".encode(errors="replace") for each in near]
    if any(by_filter(condition._replace(path=["$"], is_quoted=is_quoted), lists)):
        return True
    if condition.operator[0] in "<>":
        return bool(unknown) and [name.casefold() for name in field] not in (each.names for each in near)
    keys = [key for each in near for key in each.path[len(field) :] if key and key not in field]
    as_part = condition.operator == "~"
    return bool(condition.operand) and any(
        mentions(each, condition.operand, as_part=as_part) for each in unknown + keys
    )


def _decode(text: str) -> object:
    """An object becomes a tuple of pairs, which keeps repeated keys."""
    return json.loads(text, object_pairs_hook=tuple, parse_int=Decimal, parse_float=Decimal, parse_constant=str)


def _values(text: str, path: _Path = ()) -> list[_Value]:
    with suppress(*_NOT_DECODABLE):
        return list(_flattened(_decode(text), path))
    values = [_Value((), json.dumps(text))]
    with suppress(*_NOT_DECODABLE):
        values += list(_flattened(_decode(_complete_beginning(text)), path))
    return values


def _flattened(value: object, path: _Path) -> Iterator[_Value]:
    match value:
        case tuple() if value:
            for key, member in value:
                yield from _flattened(member, (*path, key))
        case list() if value:
            for element in value:
                yield from _flattened(element, (*path, None))
        case Decimal():
            yield _Value(path, str(value))
        case str() | bool() | []:
            has_json = isinstance(value, str) and '"' in value and (":" in value or value.startswith("["))
            yield from _values(str(value), (*path, None)) if has_json else ()
            if any(path) or not has_json:
                yield _Value(path, json.dumps(value, ensure_ascii=False))


def _complete_beginning(text: str) -> str:
    """Cuts JSON after its last value that is certainly whole, and closes the brackets that are open there."""
    closers: list[str] = []
    end = depth = 0
    for token in _TOKEN.finditer(text):
        if token[0] in ("{", "["):
            closers.append("}" if token[0] == "{" else "]")
            continue
        if token[0] in ("}", "]"):
            del closers[-1:]
        is_string_value = token["closed"] and (token["colon"] or closers[-1:] == ["]"])
        if is_string_value or token[0] in ("}", "]", ","):
            end = token.end()
            depth = len(closers)
    return text[:end].removesuffix(",") + "".join(reversed(closers[:depth]))
