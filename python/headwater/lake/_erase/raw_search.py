"""Searches bytes for a field with a value, where a filter cannot: in broken JSON, in text, or in another shape.

For `id = 7` in the bytes of a bad row:

    {"id": 7, "qt                 YES        the key and the value
    [{"ID": "7"}]                 YES        in a list, in any case, quoted or not
    {"after": {"id": 7}}          YES        in an envelope
    {"id": {"old": 7}}            YES        inside the value of the field
    {"id": 70, "qty": 7}          NO         the value belongs to another field
    {"id": "7 b"}                 NO         the value is only a part of the text
    {"id": 7                      UNCLEAR    the bytes may have been cut in the middle of 70
    {"seller": {"id": 7}}         UNCLEAR    it may be the id of someone else
    {"id": 8, "ID": 7}            UNCLEAR    the field itself has another value
    error 7 of 9                  UNCLEAR    nothing shows which field it is; an email address would be YES
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from enum import IntEnum

from headwater.lake._state.rules import ADDRESS

# The start of a list or an object, and anything up to its end. It only passes over whole strings.
_INSIDE_CONTAINER = rb'\s*[\[{](?:[^\]}"]|"[^"]*")*?'
# A bracket, a comma, or a string with its content and the colon after it. The bytes may end inside the string.
_TOKEN = re.compile(rb'[\[\]{},]|"((?:[^"\\]|\\.?)*+)"?(\s*:)?', re.DOTALL)
_ENVELOPES = (b"payload", b"after", b"before")
# Longer paths are cut, so that deeply nested bytes take little memory.
_DEPTH_MAX = 128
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

    def negated(self) -> Match:
        return Match(Match.YES - self)


# A value that is not at its field: by whether it is an email address, and whether the bytes have that field.
_ELSEWHERE = {
    (True, False): Match.YES,
    (True, True): Match.UNCLEAR,
    (False, False): Match.UNCLEAR,
    (False, True): Match.NO,
}


def has_field(raw: bytes, field: Sequence[str]) -> Match:
    """Returns whether `field` has a value that is not null."""
    return _find(raw, field, _any_key(field[-1:]) + _NOT_NULL)


def has_value(raw: bytes, field: Sequence[str], text: str) -> Match:
    """Returns whether `field` has the value `text`."""
    spellings = {text.encode(), json.dumps(text)[1:-1].encode()}
    if not any(each in raw for each in spellings):
        return Match.NO
    value = _any_of(list(spellings))
    own_key = _any_key(field[-1:])
    # The key of a parent also counts, because a row is often bad for having a value in place of an object.
    place = b"(?:" + _any_key(field) + b"|" + own_key + _INSIDE_CONTAINER + rb")[\s\[]*"
    # Quotes are escaped if the JSON is inside a string. The closing one is then escaped like the opening one.
    opened = place + rb'(?<!\\)(\\*)"' + value
    unquoted = place + _WORD_START + value + _WORD_END
    record = as_object(raw)
    whole = [opened + rb'\1"', *([unquoted + rb"\s*[,\]}]"] if text else [])]
    if found := max(_find(raw, field, pattern) for pattern in whole):
        return Match.UNCLEAR if _has_other_value(record, field, text) else found
    if record is not None or not text:
        return Match.NO
    if re.search(opened + rb"\\*\s*\Z", raw) or re.search(unquoted, raw):
        return Match.UNCLEAR
    if not re.search(_WORD_START + value + _WORD_END, raw):
        return Match.NO
    return _ELSEWHERE[bool(ADDRESS.fullmatch(text)), bool(re.search(own_key, raw))]


def as_object(raw: bytes) -> dict[str, object] | None:
    """Returns None unless the bytes are a JSON object."""
    with suppress(ValueError, RecursionError):
        if isinstance(found := json.loads(raw), dict):
            return found
    return None


def _find(raw: bytes, field: Sequence[str], pattern: bytes) -> Match:
    """Searches for a pattern that begins with a key. The result is unclear if that key is not on the path `field`."""
    compiled = re.compile(pattern)
    if not compiled.search(raw):
        return Match.NO
    names = [name.encode().lower() for name in field]
    is_in_place = any(_leads_to(path, names) and compiled.match(text, start) for path, text, start in _keys(raw, []))
    return Match.YES if is_in_place else Match.UNCLEAR


def _leads_to(path: list[bytes], field: list[bytes]) -> bool:
    """Returns whether a path is that of the field or of one of its parents, perhaps inside envelopes."""
    while path and path != field[: len(path)]:
        path = path[1:] if path[0] in _ENVELOPES else []
    return bool(path)


def _keys(text: bytes, parents: list[bytes]) -> Iterator[tuple[list[bytes], bytes, int]]:
    """Yields the path of each key in lower case, the JSON that has it, and its position there.

    The JSON may be broken, or inside a string. Lists are not part of a path.
    """
    containers: list[list[bytes]] = []
    path = parents
    for token in _TOKEN.finditer(text):
        if token[0] in (b"[", b"{"):
            containers.append(path)
        elif token[1] is None:
            if token[0] != b",":
                del containers[-1:]
            path = containers[-1] if containers else parents
        elif token[2] and containers:
            path = [*containers[-1][:_DEPTH_MAX], token[1].lower()]
            yield path, text, token.start()
        elif b'\\"' in token[1]:
            yield from _keys(re.sub(rb'\\(["\\])', rb"\1", token[1]), path)


def _has_other_value(record: object, field: Sequence[str], text: str) -> bool:
    """Returns whether a record has a text or a number other than `text` exactly at the path `field`."""
    for name in field:
        record = record.get(name) if isinstance(record, dict) else None
    return isinstance(record, str | int | float) and str(record) != text


def _any_of(texts: Sequence[bytes]) -> bytes:
    return b"(?:" + b"|".join(map(re.escape, texts)) + b")"


def _any_key(names: Sequence[str]) -> bytes:
    """Matches one of these JSON keys in any case, with its colon. Its quotes may be escaped."""
    return b'"(?i:' + _any_of([name.encode() for name in names]) + rb')[\\"]+\s*:'
