"""Tests a condition on raw bytes, also where a filter cannot: in broken JSON, in text, or in another shape.

Only decoded JSON can match: the bytes, JSON inside a string, or the complete beginning of JSON that was cut off. Other
text is unclear if it has the operand of `=` or `~`, or the field's name for `!= null`. For `<`, `<=`, `>` and `>=`, any
such text is unclear unless the field was decoded, and so is a match in the field's parent or member. For `id = 7`:

    [{"ID": "7"}]                 YES        in a list, in any case, quoted or not
    {"after": {"id": 7}}          YES        in an envelope
    {"id": {"old": 7}}            YES        inside the value of the field
    {"id": 7, "qt                 YES        in the complete beginning
    {"id": 70, "qty": 7}          NO         the value belongs to another field
    {"id": "7 b"}                 NO         the value is only a part of the text
    {"seller": {"id": 7}}         UNCLEAR    it may be the id of someone else
    {"id": 8, "ID": 7}            UNCLEAR    the field itself has another value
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
from itertools import compress, dropwhile
from typing import NamedTuple

from headwater._headwater import FieldFilter
from headwater.lake._erase.conditions import Condition
from headwater.lake._rules.contained import folded

_ENVELOPES = ("payload", "after", "before")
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

    def is_in(self, field: Sequence[str], if_related: Match = Match.YES) -> Match:
        """Returns whether it belongs to `field`. That is unclear for a field of the same name in another object."""
        names = [name.casefold() for name in self.path if name is not None]
        wanted = [name.casefold() for name in field]
        for path in (names, list(dropwhile(lambda name: name in _ENVELOPES and name != wanted[0], names))):
            # A parent also counts, because a row is often bad for having a value in place of an object.
            if path and path[: len(wanted)] == wanted[: len(path)]:
                return Match.YES if path == wanted else if_related
        return Match.UNCLEAR if wanted[-1] in names else Match.NO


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
    return [match or _search(condition, raw) if raw else match for match, raw in pairs]


def _search(condition: Condition, raw: bytes) -> Match:
    field = (condition.is_on_key and condition.field[1:]) or condition.field
    values = _values(raw.decode("utf-8-sig", "replace"))
    unknown = [str(_decode(each.as_json)) for each in values if not any(each.path)]
    if condition.is_null_test:
        named = [each for each in values if field[-1].casefold() in map(str.casefold, filter(None, each.path))]
        return max([_unclear_if_in(unknown, field[-1]), *(each.is_in(field) for each in named)])
    is_range = condition.operator[0] in "<>"
    is_quoted = condition.is_quoted and not (condition.is_equality and _LITERAL.fullmatch(condition.operand))
    # In a list, a filter does not take `true` for plain text.
    lists = [f"[{each.as_json}]".encode(errors="replace") for each in values]
    hits = set(compress(values, by_filter(condition._replace(path=["$"], is_quoted=is_quoted), lists)))
    if found := max((each.is_in(field, Match.UNCLEAR if is_range else Match.YES) for each in hits), default=Match.NO):
        return Match.UNCLEAR if any(each.path == tuple(field) for each in {*values} - hits) else found
    if is_range:
        is_decoded = any(each.is_in(field, Match.NO) == Match.YES for each in values)
        return Match.UNCLEAR if unknown and not is_decoded else Match.NO
    keys = [key for each in values if each.is_in(field) for key in each.path[len(field) :] if key and key not in field]
    return _unclear_if_in(unknown + keys, condition.operand, as_part=condition.operator == "~")


def _unclear_if_in(texts: list[str], word: str, *, as_part: bool = False) -> Match:
    return Match.UNCLEAR if word and any(mentions(text, word, as_part=as_part) for text in texts) else Match.NO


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
            has_json = isinstance(value, str) and '"' in value and ":" in value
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
