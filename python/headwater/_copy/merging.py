"""Merges the partitions of a source by timestamp, for a copy whose records do not keep their partitions.

A key can be in several partitions, for example after its topic has gained some. Only the timestamps order these.
The order within each partition always holds, so a record with a late timestamp delays the older ones behind it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from headwater._copy.sources import Records, Step
from headwater._display import status_line
from headwater._headwater import KeyOrder, TableRows, merge_records
from headwater._process.user_warnings import warn
from headwater.errors import MisuseError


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


def check_key_order(topic: str, records: Records, partitions: int, on_unknown_order: str) -> None:
    """Stops before a merge that would put a record before an older one of its key from another partition."""
    order = KeyOrder(partitions)
    with status_line.task("checking the order of the keys") as show_wait:

        def batches(steps: Iterator[Step]) -> Iterator[TableRows]:
            for step in steps:
                show_wait()
                if step.rows:
                    yield step.rows

        if not any(map(order.is_at_risk, batches(records.steps()))):
            return
        reversal = next(filter(None, map(order.first_reversal, batches(merged(records.steps_by_partition())))), None)
    if reversal is None:
        return
    newer, older = (f"offset {offset} of {topic}-{partition}" for partition, offset in reversal)
    problem = (
        f"a key is in several partitions whose timestamps are out of order, so its record at {newer} would come before "
        f"its older one at {older}"
    )
    if on_unknown_order == "warn":
        warn(problem)
        return
    raise MisuseError(
        problem,
        hint=f"keep the partitions, with a target that has {partitions}; or accept this order with "
        '`on_unknown_order="warn"`',
        arguments={"on_unknown_order": "warn"},
    )
