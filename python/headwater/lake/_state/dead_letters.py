"""Where the records were that went to the dead letters, so that a copy knows which ranges of a table are complete."""

from __future__ import annotations

from collections.abc import Iterable
from heapq import nlargest
from itertools import pairwise
from typing import NamedTuple

from headwater.lake._state.document import Document

# Every commit stores the spans again. Beyond this number, the closest ones are joined.
SPANS_MAX = 100


class Span(NamedTuple):
    """The offsets and the timestamps of some dead letters of a partition. Both include their last value."""

    partition: int
    first_offset: int
    last_offset: int
    first_ms: int
    last_ms: int

    @staticmethod
    def of(partition: int, offset: int, ms: int) -> Span:
        return Span(partition, offset, offset, ms, ms)

    @staticmethod
    def from_json(stored: Document) -> Span:
        return Span(*(stored.value(name, int) for name in _STORED_NAMES))

    def to_json(self) -> dict[str, int]:
        return dict(zip(_STORED_NAMES, self, strict=True))

    def joined(self, later: Span) -> Span:
        return self._replace(
            last_offset=max(self.last_offset, later.last_offset),
            first_ms=min(self.first_ms, later.first_ms),
            last_ms=max(self.last_ms, later.last_ms),
        )


_STORED_NAMES = ("partition", "first_offset", "last_offset", "first_ms", "last_ms")


def covering(spans: Iterable[Span]) -> tuple[Span, ...]:
    """Returns at most `SPANS_MAX` spans that cover these, or else one for each partition."""
    ordered = sorted(spans)
    distances = {
        index: (abs(span.first_ms - before.last_ms), span.first_offset - before.last_offset)
        for index, (before, span) in enumerate(pairwise(ordered), 1)
        if span.partition == before.partition
    }
    partitions = len(ordered) - len(distances)
    apart = set(nlargest(SPANS_MAX - partitions, distances, key=distances.__getitem__))
    result: list[Span] = []
    for index, span in enumerate(ordered):
        result.append(result.pop().joined(span) if index in distances and index not in apart else span)
    return tuple(result)
