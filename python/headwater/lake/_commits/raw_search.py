"""Searches bytes for a field with a value, where a filter cannot: in broken JSON, in text, or in another shape.

For `id = 7` in the bytes of a bad row:

    {"id": 7, "qt             YES        the key and the value
    [{"ID": "7"}]             YES        at any depth, in any case, quoted or not
    {"id": {"old": 7}}        YES        inside the value of the field
    {"id": 70, "qty": 7}      NO         the value belongs to another field
    error 7 of 9              UNCLEAR    nothing shows which field it is; an email address would be YES
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from enum import IntEnum

from headwater.lake._state.rules import ADDRESS

# Between a key and its value: spaces, quotes, which may be escaped, and the start of a list.
_BEFORE_VALUE = rb'[\s\\"\[]*'
# The start of a list or an object, and anything up to its end.
_INSIDE_CONTAINER = rb"\s*[\[{][^\]}]*?"
_NOT_NULL = rb"(?!\s*null)"
# A value must not be part of a longer word, number or email address.
_WORD_START = rb"(?<![\w.@-])"
_WORD_END = rb"(?![\w@-]|\.\w)"


class Match(IntEnum):
    """A three-valued truth. The order makes `min` a logical "and", and `max` a logical "or"."""

    NO = 0
    UNCLEAR = 1
    YES = 2

    @staticmethod
    def of(holds: bool) -> Match:
        return Match.YES if holds else Match.NO


def has_field(raw: bytes, field: Sequence[str]) -> Match:
    """Returns whether the last name of `field` occurs as a key whose value is not null."""
    return Match.of(bool(re.search(_any_key(field[-1:]) + _NOT_NULL, raw)))


def has_value(raw: bytes, field: Sequence[str], text: str) -> Match:
    """Returns whether `field` has the value `text`."""
    spellings = {text.encode(), json.dumps(text)[1:-1].encode()}
    if not any(each in raw for each in spellings):
        return Match.NO
    value = _WORD_START + _any_of(list(spellings)) + _WORD_END
    own_key = _any_key(field[-1:])
    # The key of a parent also counts, because a row is often bad for having a value in place of an object.
    if re.search(_any_key(field) + _BEFORE_VALUE + value, raw) or re.search(own_key + _INSIDE_CONTAINER + value, raw):
        return Match.YES
    if is_object(raw) or not re.search(value, raw):
        return Match.NO
    if ADDRESS.fullmatch(text):
        return Match.YES
    return Match.NO if re.search(own_key, raw) else Match.UNCLEAR


def is_object(raw: bytes) -> bool:
    with suppress(ValueError, RecursionError):
        return isinstance(json.loads(raw), dict)
    return False


def _any_of(texts: Sequence[bytes]) -> bytes:
    return b"(?:" + b"|".join(map(re.escape, texts)) + b")"


def _any_key(names: Sequence[str]) -> bytes:
    """Matches one of these JSON keys in any case, with its colon. Its quotes may be escaped."""
    return b'"(?i:' + _any_of([name.encode() for name in names]) + rb')[\\"]+\s*:'
