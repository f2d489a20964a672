"""Searches bytes for a field with a value, where a filter cannot: in broken JSON, in text, or in another shape.

Only decoded JSON can match: the bytes, JSON inside a string, or the complete beginning of JSON that was cut off. Bytes
that are not JSON are also searched as text, which makes them unclear if they mention the value. For `id = 7`:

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
from itertools import dropwhile
from typing import NamedTuple

from headwater.lake._rules.contained import folded

_ENVELOPES = ("payload", "after", "before")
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
    content: str | Decimal

    def is_in(self, field: Sequence[str]) -> Match:
        """Returns whether it belongs to `field`. That is unclear for a field of the same name in another object."""
        names = [name.casefold() for name in self.path if name is not None]
        wanted = [name.casefold() for name in field]
        for path in (names, list(dropwhile(lambda name: name in _ENVELOPES and name != wanted[0], names))):
            # A parent also counts, because a row is often bad for having a value in place of an object.
            if path and path[: len(wanted)] == wanted[: len(path)]:
                return Match.YES
        return Match.UNCLEAR if wanted[-1] in names else Match.NO


def mentions(text: str, word: str) -> bool:
    """Returns whether a text has a word, in any case and with any escapes."""
    plain = folded(text.encode(errors="replace"))
    wanted = folded(word.encode())
    # Binary formats and UTF-16 have no boundaries between words.
    if b"\0" in plain:
        return wanted in plain.replace(b"\0", b"")
    # It must not be part of a longer word, number or email address.
    return bool(re.search(rb"(?<![\w.@-])%s(?![\w@-]|\.\w)" % re.escape(wanted), plain))


def search(raw: bytes | None, field: Sequence[str], text: str | None) -> Match:
    """Returns whether `field` has the value `text`, or without a text, any value but null."""
    values = _values(raw.decode("utf-8-sig", "replace")) if raw else []
    if text is None:
        name = field[-1].casefold()
        named = [each for each in values if name in map(str.casefold, filter(None, each.path))]
        return max([_in_unknown_text(values, name), *(each.is_in(field) for each in named)])
    spellings: list[object] = [text]
    with suppress(*_NOT_DECODABLE):
        if isinstance(number := _decode(text), Decimal):
            spellings.append(number)
    found = max((each.is_in(field) for each in values if each.content in spellings), default=Match.NO)
    if not found:
        is_key_in_field = any(text in each.path and each.is_in(field) for each in values)
        return Match.UNCLEAR if is_key_in_field else _in_unknown_text(values, text)
    has_other_value = any(each.path == tuple(field) and each.content not in spellings for each in values)
    return Match.UNCLEAR if has_other_value else found


def _in_unknown_text(values: list[_Value], word: str) -> Match:
    texts = [str(each.content) for each in values if not any(each.path)]
    return Match.UNCLEAR if word and any(mentions(text, word) for text in texts) else Match.NO


def _decode(text: str) -> object:
    """An object becomes a tuple of pairs, which keeps repeated keys."""
    return json.loads(text, object_pairs_hook=tuple, parse_int=Decimal, parse_float=Decimal, parse_constant=str)


def _values(text: str, path: _Path = ()) -> list[_Value]:
    with suppress(*_NOT_DECODABLE):
        return list(_flattened(_decode(text), path))
    values = [_Value((), text)]
    with suppress(*_NOT_DECODABLE):
        values += list(_flattened(_decode(_complete_beginning(text)), path))
    return values


def _flattened(value: object, path: _Path) -> Iterator[_Value]:
    match value:
        case bool() | []:
            yield _Value(path, json.dumps(value))
        case tuple():
            for key, member in value:
                yield from _flattened(member, (*path, key))
        case list():
            for element in value:
                yield from _flattened(element, (*path, None))
        case str() if '"' in value and ":" in value:
            yield from _values(value, (*path, None))
            if any(path):
                yield _Value(path, value)
        case str() | Decimal():
            yield _Value(path, value)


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
