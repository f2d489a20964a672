"""Gives the keys of a picture short labels and colors, so that no key seems to be in a partition that lacks it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from itertools import takewhile

from headwater._display import html

LABEL_CHARACTERS = 6
# Okabe and Ito's colors, which stay distinct with the common kinds of color blindness, and a violet. The last two
# resemble the first two.
COLORS = (
    "230,159,0",
    "86,180,233",
    "0,158,115",
    "240,228,66",
    "204,121,167",
    "130,80,223",
    "213,94,0",
    "0,114,178",
)
COLORED_KEYS_MAX = 1000


class Colors:
    """Gives each key its own color while there are enough, and then repeats a color only within its partition.

    A key keeps the color that it has got in its first partition.
    """

    def __init__(self, partitions: Sequence[int]) -> None:
        self.partitions = partitions
        # By the hash of a key.
        self._given: dict[int, str] = {}
        self._counts = Counter[int]()
        self._own = {partition: [COLORS[row % len(COLORS)]] for row, partition in enumerate(partitions)}
        self._unused = list(COLORS[len(partitions) :])

    def of(self, key: bytes, partition: int) -> str:
        if color := self._given.get(hash(key)):
            return color
        own = self._own[partition]
        if self._counts[partition] == len(own) and self._unused:
            own.append(self._unused.pop(0))
        if len(self._given) >= COLORED_KEYS_MAX:
            return own[hash(key) % len(own)]
        color = own[self._counts[partition] % len(own)]
        self._given[hash(key)] = color
        self._counts[partition] += 1
        return color


def labels(keys: Iterable[bytes]) -> dict[bytes, str]:
    """Returns a different label for each key: its start, or else the part in which it differs from similar keys."""
    by_start = defaultdict[str, list[bytes]](list)
    for key in sorted(set(keys)):
        by_start[html.shortened(text_of(key), LABEL_CHARACTERS)].append(key)
    found = {group[0]: start for start, group in by_start.items() if len(group) == 1}
    similar = {start: group for start, group in by_start.items() if len(group) > 1}
    for start, group in similar.items():
        # The first letter tells `customer-1` from `supplier-1`.
        lead = f"{start[:1]}…" if len(similar) > 1 else "…"
        parts = _differences([text_of(key) for key in group], LABEL_CHARACTERS - len(lead))
        found |= {key: lead + part for key, part in zip(group, parts, strict=True)}
    uses = Counter(found.values())
    ambiguous = [key for key, label in found.items() if uses[label] > 1]
    return found | {key: f"{found[key][:3]}#{number}" for number, key in enumerate(ambiguous, 1)}


def text_of(key: bytes) -> str:
    return html.text_of(key)[0]


def _shared_length(texts: list[str]) -> int:
    """Returns the length of the start that all texts have in common."""
    pairs = zip(min(texts), max(texts), strict=False)
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], pairs))


def _differences(texts: list[str], width: int) -> list[str]:
    """Removes the start and the end that all texts share, and keeps at most `width` characters of the rest."""
    first = texts[0]
    start = _shared_length(texts)
    end = _shared_length([text[start:][::-1] for text in texts])
    longest = max(map(len, texts))
    # Keep numbers whole if there is room: `customer-10` and `customer-20` become 10 and 20, not 1 and 2.
    while end and first[-end].isdigit() and longest - start - end < width:
        end -= 1
    while start and first[start - 1].isdigit() and longest - start - end < width:
        start -= 1
    rests = [text[start : len(text) - end] for text in texts]
    heads = [html.shortened(rest, width) for rest in rests]
    tails = [html.shortened(rest[-width:], width) for rest in rests]
    return max(heads, tails, key=lambda parts: len(set(parts)))
