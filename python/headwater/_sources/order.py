"""The order of changes in several partitions, for the current state, its export, jobs and sinks.

Offsets order the changes of one partition. Between partitions, the database's time decides, and then the timestamp of
the record. That matters for a key that has moved, as after adding partitions, and for a truncation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple
from zlib import crc32

from headwater._headwater import murmur2
from headwater.errors import MisuseError

# How many moved keys of a batch are examined one by one, the ties first. Adding partitions moves many keys at once.
MOVES_CHECKED_MAX = 1000


class ChangeTime(NamedTuple):
    """The time that orders a change among those of other partitions. The later of two compares as greater."""

    # The database's time in ms if the change has it, or else `timestamp`.
    time: int
    # The timestamp of the record, in ms.
    timestamp: int
    partition: int

    @property
    def times(self) -> tuple[int, int]:
        return self.time, self.timestamp


class Move(NamedTuple):
    """The last changes of a key in two partitions. `key` is bytes if it is the record's key as it was sent."""

    key: object
    earlier: ChangeTime
    later: ChangeTime


class Truncation(NamedTuple):
    """An event that deletes the rows before its offset, and in other partitions those with earlier times."""

    partition: int
    offset: int
    time: int
    timestamp: int


def check_on_unknown_order(given: object) -> None:
    """Raises a `MisuseError` if this is not a value of the option."""
    if given not in ("fail", "warn"):
        raise MisuseError(
            f"`on_unknown_order` expects `fail` or `warn`, got {given!r}", arguments={"on_unknown_order": None}
        )


@dataclass(frozen=True)
class Order:
    """Reports where times have decided the order of changes, and where they cannot."""

    topic: str
    partition_count: int
    on_unknown_order: str
    warn: Callable[[str], object]

    def check_moves(self, moves: Iterable[Move]) -> None:
        """Reports keys that are in two partitions, and not deleted in both."""
        has_moves = False
        for key, earlier, later in moves:
            has_moves = True
            if earlier.times == later.times:
                reason = "their last records have the same time"
            elif isinstance(key, bytes) and self._moves_only(key, later.partition, earlier.partition):
                reason = f"its record in partition {later.partition} has the later time, but seems to be the older one"
            else:
                continue
            first, second = sorted((earlier.partition, later.partition))
            self._report_unknown_order(
                f"the key {key!r:.100} of `{self.topic}` is in the partitions {first} and {second}, and {reason}",
                "takes the record with the later time, or else that in the higher partition",
            )
            return
        if has_moves:
            self.warn(f"some keys of `{self.topic}` are in several partitions, so the times of their records decide")

    def report_tie(self, truncation: Truncation) -> None:
        """Reports a truncation that has the same times as a row of another partition."""
        self._report_unknown_order(
            f"{self.topic}-{truncation.partition}: the table was truncated at offset {truncation.offset}, and a row "
            "in another partition has the same time",
            "keeps such rows",
        )

    def _report_unknown_order(self, problem: str, effect: str) -> None:
        if self.on_unknown_order == "fail":
            raise MisuseError(
                problem,
                hint=f'`on_unknown_order="warn"` {effect}; to be sure of a row, send its current version again',
                arguments={"on_unknown_order": "warn"},
            )
        self.warn(f"the order of some changes in the partitions of `{self.topic}` is unknown, so rows may be outdated")

    def _moves_only(self, key: bytes, source: int, target: int) -> bool:
        """Returns whether adding partitions moves a key this way and never back, with Java's or librdkafka's hash."""
        hashes = (murmur2(key) & 0x7FFFFFFF, crc32(key))
        paths = [[value % count for count in range(1, self.partition_count + 1)] for value in hashes]

        def leads(start: int, end: int) -> bool:
            return any(start in path and end in path[path.index(start) :] for path in paths)

        return leads(source, target) and not leads(target, source)
