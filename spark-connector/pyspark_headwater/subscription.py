"""The topics and partitions of a query: exactly one of `subscribe`, `subscribePattern` and `assign`."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypeAlias

from pyspark_headwater.errors import OptionError

#: A topic and the number of one of its partitions.
TopicPartition: TypeAlias = tuple[str, int]


@dataclass(frozen=True)
class Topics:
    """All partitions of these topics, including ones added later."""

    names: tuple[str, ...]


@dataclass(frozen=True)
class Pattern:
    """All partitions of topics whose name contains a match, including ones created later. Excludes internal topics."""

    text: str
    regex: re.Pattern[str]


@dataclass(frozen=True)
class Assigned:
    """Exactly these partitions."""

    partitions: tuple[TopicPartition, ...]

    def by_topic(self) -> dict[str, list[int]]:
        """Returns the partition numbers of each topic."""
        numbers: dict[str, list[int]] = {}
        for topic, number in self.partitions:
            numbers.setdefault(topic, []).append(number)
        return numbers


Subscription: TypeAlias = Topics | Pattern | Assigned

_KINDS = ("subscribe", "subscribePattern", "assign")


def subscription(options: Mapping[str, str]) -> Subscription:
    """Parses the subscription of a query.

    Raises:
        OptionError: there is not exactly one, or it is malformed.
    """
    given = [kind for kind in _KINDS if kind in options]
    if len(given) != 1:
        found = " and ".join(given) or "none"
        raise OptionError(f"exactly one of the options subscribe, subscribePattern and assign is expected, got {found}")
    text = options[given[0]].strip()
    if given == ["subscribe"]:
        names = [name.strip() for name in text.split(",")]
        unique = tuple(dict.fromkeys(name for name in names if name))
        if not unique:
            raise OptionError(f'option subscribe expects topics separated by commas, got "{text}"')
        return Topics(unique)
    if given == ["subscribePattern"]:
        return Pattern(text, _java_regex(text))
    return Assigned(_assigned(text))


def _assigned(text: str) -> tuple[TopicPartition, ...]:
    expected = 'option assign expects {"topic": [0, 1]}, partitions by topic as JSON'
    try:
        topics = json.loads(text)
    except ValueError as error:
        raise OptionError(f'{expected}, got "{text}" ({error})') from None
    if not isinstance(topics, dict):
        raise OptionError(f'{expected}, got "{text}"')
    found = []
    for topic, partitions in topics.items():
        is_valid = isinstance(partitions, list) and all(type(each) is int and each >= 0 for each in partitions)
        if not is_valid:
            raise OptionError(f"{expected}, got {json.dumps(partitions)} for topic {topic}")
        found += [(topic, partition) for partition in partitions]
    if not found:
        raise OptionError(f'{expected}, got "{text}" without any partition')
    return tuple(sorted(set(found)))


# The POSIX classes of Java's \p{...}, ASCII only as in Java. Python's `re` does not support other properties.
_CLASSES = {
    "Lower": "a-z",
    "Upper": "A-Z",
    "ASCII": r"\x00-\x7f",
    "Alpha": "a-zA-Z",
    "Digit": "0-9",
    "Alnum": "a-zA-Z0-9",
    "Punct": r"!-/:-@\[-`{-~",
    "Graph": "!-~",
    "Print": " -~",
    "Blank": r" \t",
    "XDigit": "0-9a-fA-F",
    "Space": r" \t\n\x0b\f\r",
}
_TOKEN = re.compile(
    r"\\Q(?P<quoted>.*?)(?:\\E|$)|\\(?P<sign>[pP])\{(?:Is)?(?P<name>\w+)\}|(?P<end>\\[zZ])|(?P<escape>\\.)"
    r"|(?P<group>\(\?<(?=[A-Za-z]))|(?P<bracket>[\[\]])|(?P<both>&&)|.",
    re.DOTALL,
)


def _java_regex(text: str) -> re.Pattern[str]:
    """Converts a Java regular expression to a Python one.

    Most of the syntax is the same. Translates `\\Q…\\E`, POSIX classes such as `\\p{Alpha}`, the end of the input and
    named groups. Rejects intersections and unions of character classes, which Python does not support.
    """
    if not text:
        raise OptionError("option subscribePattern expects a regular expression, got an empty one")
    parts = []
    in_class = False
    for token in _TOKEN.finditer(text):
        found = token.group()
        if token["quoted"] is not None:
            found = re.escape(token["quoted"])
        elif token["name"]:
            found = _posix_class(text, token["sign"], token["name"], in_class)
        elif token["end"]:
            found = r"\Z"
        elif token["group"]:
            found = "(?P<"
        elif in_class and (token["both"] or found == "["):
            raise OptionError(
                f'option subscribePattern: "{text}" combines character classes, which is not supported',
                hint="use one class",
            )
        elif token["bracket"]:
            in_class = found == "["
        parts.append(found)
    try:
        return re.compile("".join(parts))
    except re.error as error:
        raise OptionError(f'option subscribePattern: invalid regular expression "{text}" ({error})') from None


def _posix_class(text: str, sign: str, name: str, in_class: bool) -> str:
    letters = _CLASSES.get(name)
    if letters is None or (sign == "P" and in_class):
        raise OptionError(f'option subscribePattern: "{text}" uses \\{sign}{{{name}}}, which is not supported')
    if in_class:
        return letters
    return f"[^{letters}]" if sign == "P" else f"[{letters}]"
