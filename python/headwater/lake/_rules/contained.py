"""Finds values inside texts, in time that is linear in the size of both.

A value must begin and end with a word or a number of the text. Case, the escapes of URLs and JSON, spaces, dashes,
underscores, brackets and the country code of a phone number do not matter:

    Ann Lee            is in `?q=ann%20lee`       but not in `Ann Leeds`
    555 01 234         is in `tel:+47555-01234`   but not in `955501234` or `0.55501234`
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Iterator
from itertools import accumulate
from urllib.parse import unquote_to_bytes

# At least 7 characters with a digit, a space or an `@`, and no date. It fits phone numbers, full names and long ids.
LENGTH_MIN = 7
MARK = r"[\d @]"
_DISTINCTIVE = re.compile(rf"(?!\d{{4}}-\d\d-\d\d)(?=.*{MARK}).{{{LENGTH_MIN}}}".encode(), re.DOTALL)
# Round numbers, such as 1250000, have fewer different characters.
_CHARACTERS_MIN = 5
# So do some card numbers. A number of this length is only round if it has few digits between its outer zeros.
_LONG_NUMBER_DIGITS = 12
_ROUND_DIGITS_MAX = 4
# The values are indexed by this many of their first bytes. A shorter one must be the whole text or a `_WORD`.
PREFIX_BYTES = 4
# Searching a text once for each value is faster than an index, but only linear for a limited number of values.
_SEARCHES_MAX = 32
SEPARATOR = b"\0"

_IGNORED = b" \t\r\n-_+()[]"
# Consecutive `\u` escapes can be one character. JSON inside a string has several backslashes.
_JSON_ESCAPE = re.compile(rb"(?P<units>(?:\\++u[0-9a-fA-F]{4})+)|\\+(?P<space>[nrt])?")
# What may be a country code: each of three digits after a plus, or up to three before a number of ten digits.
# Without a boundary, a shorter number would be found in ids and timestamps by chance.
_COUNTRY_CODE = rb"(?:(?<=\+)|(?<=\+\d)|(?<=\+\d\d))\d(?=[\d ()-]{7})|(?<![\w.])\d{1,3}(?=\d{10}\b)"
# A word, a number or any other byte. A hash is one word, because its digits can equal a number by chance.
# A number ends before `.0`.
_TOKEN = re.compile(
    rb"%s|\b[0-9a-f]{12,}\b|[a-z]+|\d+(?=\.0(?![.\d]))|\d+(?:\.\d+)*|[^%s]" % (_COUNTRY_CODE, re.escape(_IGNORED))
)
# Letters and digits stay together, because random ids have many short numbers between their letters.
_WORD = re.compile(rb"[a-z\d\x80-\xff]+(?:\.\d+)*")


def is_distinctive(value: bytes) -> bool:
    """Returns whether a text is unlikely to have this value by chance."""
    if not _DISTINCTIVE.match(value):
        return False
    compact = _compact(value)
    if compact.isdigit() and len(compact) >= _LONG_NUMBER_DIGITS:
        return len(compact.strip(b"0")) > _ROUND_DIGITS_MAX
    return len(compact) >= PREFIX_BYTES and len(set(value)) >= _CHARACTERS_MIN


class ValueIndex:
    def __init__(self, values: Iterable[bytes]) -> None:
        self._values = set(map(_compact, values)) - {b""}
        self._short = {value for value in self._values if len(value) < PREFIX_BYTES}
        self._lengths_by_prefix: dict[bytes, set[int]] = {}
        for value in self._values - self._short:
            self._lengths_by_prefix.setdefault(value[:PREFIX_BYTES], set()).add(len(value))

    def is_any_in(self, text: bytes) -> bool:
        return any(self.found_in(text))

    def found_in(self, text: bytes) -> Iterator[bytes]:
        """Yields the values that a text has, without what does not matter."""
        if not self._values:
            return
        plain = folded(text)
        if self._short:
            yield from self._short.intersection([plain, *_WORD.findall(plain)])
        tokens = _TOKEN.findall(plain)
        compact = b"".join(tokens)
        edges = set(accumulate(map(len, tokens), initial=0))
        for start in edges:
            for length in self._lengths_by_prefix.get(compact[start : start + PREFIX_BYTES], ()):
                if start + length in edges and (value := compact[start : start + length]) in self._values:
                    yield value


def may_contain(texts: bytes, values: bytes) -> bool:
    """A fast test before `ValueIndex`, for texts and values that are each joined with `SEPARATOR`."""
    wanted = _compact(values).split(SEPARATOR)
    return len(wanted) > _SEARCHES_MAX or any(map(_compact(texts).__contains__, wanted))


def _compact(text: bytes) -> bytes:
    return folded(text).translate(None, _IGNORED)


def folded(text: bytes) -> bytes:
    """Returns a text in lower case and without escapes."""
    if b"%" in text:
        text = unquote_to_bytes(text)
    if b"\\" in text:
        text = _JSON_ESCAPE.sub(_unescaped, text)
    if text.isascii():
        return text.lower()
    decoded = unicodedata.normalize("NFKC", text.decode(errors="surrogateescape"))
    return decoded.casefold().encode(errors="surrogateescape")


def folded_text(text: str) -> str:
    return folded(text.encode()).decode(errors="replace")


def _unescaped(escape: re.Match[bytes]) -> bytes:
    if units := escape["units"]:
        return bytes.fromhex(units.translate(None, b"\\u").decode()).decode("utf-16-be", "replace").encode()
    return b" " if escape["space"] else b""
