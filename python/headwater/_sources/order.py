"""Orders the changes of several partitions for the current state, its export, jobs and sinks, and reports any doubt.

Rust has the rule (`ordering/` in `headwater-arrow`). A reader passes it an Arrow table, or a dict of lists, with these
columns:

- `partition`, `offset` and `timestamp`: those of the record. The offset is null if the reader has already stored the
  change.
- `time`: the database's time in ms if the change has it, or else `timestamp`.
- `is_deletion`: whether the change deletes its row.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from headwater._headwater import PlainColumn, order_changes, survive_truncations
from headwater.errors import MisuseError


class Truncation(NamedTuple):
    """An event that deletes the rows before its offset, and in other partitions those with earlier times."""

    partition: int
    offset: int
    time: int
    timestamp: int


@dataclass(frozen=True)
class Order:
    """The order of the changes in one topic."""

    topic: str
    partition_count: int
    on_unknown_order: str
    warn: Callable[[str], object]

    def survivors(self, changes: object, truncations: Sequence[Truncation]) -> PlainColumn:
        """Marks the changes that come after all truncations."""
        survives, tie = survive_truncations(changes, truncations)
        if tie is not None:
            truncation = truncations[tie]
            self._report_unknown_order(
                f"{self.topic}-{truncation.partition}: the table was truncated at offset {truncation.offset}, and a "
                "row in another partition has the same time",
                "keeps such rows",
            )
        return survives

    def sequence(self, changes: object, key_at: Callable[[int], object]) -> PlainColumn:
        """Returns the indexes of the changes to apply, so that the latest of each key is its last.

        Leaves out the stored changes, and those that are older than a stored one.

        Args:
            changes: also has the columns `key`, a number below the number of changes that is equal for those of one
                row, and `sent_key`, which is ignored unless it has the bytes that the producer has sent.
            key_at: returns the key of the change with an index, for an error.
        """
        indexes, move = order_changes(changes, self.partition_count)
        if move is None:
            return indexes
        index, earlier, later, verdict = move
        if verdict == "ordered":
            self.warn(f"some keys of `{self.topic}` are in several partitions, so the times of their records decide")
            return indexes
        if verdict == "tie":
            reason = "their last records have the same time"
        else:
            reason = f"its record in partition {later} has the later time, but seems to be the older one"
        first, second = sorted((earlier, later))
        self._report_unknown_order(
            f"the key {key_at(index)!r:.100} of `{self.topic}` is in the partitions {first} and {second}, and {reason}",
            "takes the record with the later time, or else that in the higher partition",
        )
        return indexes

    def _report_unknown_order(self, problem: str, effect: str) -> None:
        if self.on_unknown_order == "fail":
            raise MisuseError(
                problem,
                hint=f'`on_unknown_order="warn"` {effect}; to be sure of a row, send its current version again',
                arguments={"on_unknown_order": "warn"},
            )
        self.warn(f"the order of some changes in the partitions of `{self.topic}` is unknown, so rows may be outdated")
