"""Lets a stored position continue in a clone, a mirror or a restored topic.

Exports, jobs, sinks and Spark store the id of a topic with their offsets, because a recreated topic has other records
at the same offsets. A copy also has another id, but it has the same records up to where it was promoted.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from headwater._headwater import Admin
from headwater.errors import OffsetError


class Origin(NamedTuple):
    """What a topic has copied.

    Attributes:
        topic_id: the id of its source.
        ends: the offset after the copied records of each partition. They still grow unless `is_promoted`.
        gaps: the partition, start and end of each loss that the copier has accepted.
        is_planned: whether a planned promotion has proved that no later record is missing.
    """

    topic_id: str
    ends: dict[int, int]
    gaps: list[tuple[int, int, int]]
    is_promoted: bool
    is_planned: bool


class Continued(NamedTuple):
    """A position in a copy. `losses` describe what the copy lacks: records that were read, and gaps ahead."""

    offsets: dict[int, int]
    losses: list[str]


def origin_of(admin: Admin, topic: str) -> Origin | None:
    """Returns None if the topic is no copy, as in any cluster of Apache Kafka."""
    return Origin(*found) if (found := admin._origin(topic)) else None


def continued(admin: Admin, topic: str, topic_id: str | None, offsets: Mapping[int, int]) -> Continued | None:
    """Moves offsets of the topic with the id `topic_id` to `topic`. Returns None if that is not its copy.

    Raises:
        OffsetError: a mirror has not reached the offsets yet. This is retriable.
    """
    if (origin := origin_of(admin, topic)) is None or origin.topic_id != topic_id:
        return None
    ahead = {at: (end, offset) for at, offset in offsets.items() if offset > (end := origin.ends.get(at, 0))}
    if ahead and not origin.is_promoted:
        at, (_, offset) = min(ahead.items())
        raise OffsetError(
            f"the mirror `{topic}-{at}` has not reached offset {offset}, up to which its source was read",
            hint="wait until it has caught up, or promote it",
            retriable=True,
        )
    losses = [
        f"{topic}-{at}: offsets {end} to {offset - 1} were read in the source, but this copy lacks them"
        for at, (end, offset) in ahead.items()
    ]
    losses += [
        f"{topic}-{at}: this copy has a gap at offsets {start} to {end - 1}, which were not read yet"
        for at, start, end in origin.gaps
        if offsets.get(at, end) < end
    ]
    return Continued({at: min(offset, origin.ends[at]) for at, offset in offsets.items() if at in origin.ends}, losses)
