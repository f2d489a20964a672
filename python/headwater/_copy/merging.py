"""Merges the partitions of a source by timestamp, for a copy whose records do not keep their partitions.

A key can be in several partitions, for example after its topic has gained some. Only the timestamps order these.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from headwater._copy.sources import Step
from headwater._headwater import TableRows, merge_records


def merged(partitions: Sequence[Iterator[Step]]) -> Iterator[Step]:
    """Yields the records of all partitions, each in its order.

    The next record only depends on the first unsent one of each partition, so a copy that continues keeps the order.
    """
    heads: dict[int, TableRows | None] = dict.fromkeys(range(len(partitions)))
    while True:
        for index in [index for index, rows in heads.items() if not rows]:
            for step in partitions[index]:
                if step.rows:
                    heads[index] = step.rows
                    break
                yield step
            else:
                del heads[index]
        if not heads:
            return
        rows, splits = merge_records([rows for rows in heads.values() if rows])
        position: dict[int, int] = {}
        for index, (taken, rest) in zip(list(heads), splits, strict=True):
            position |= Step.of(taken).position
            heads[index] = rest
        yield Step(rows, position)
