"""Turns a position such as -5 into offsets, for a copy, in which it counts records.

A scan counts offsets. Transaction markers, aborted records and compaction would then leave fewer records, or none.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, TypeGuard

from headwater._clients.read_options import ReadOptions
from headwater._headwater import Plan, TableRows

# Returns the records that the options select, with the columns `partition` and `offset`.
Read = Callable[[ReadOptions], Iterable[TableRows]]
Ranges = Mapping[int, tuple[int, int]]


def records_from_end(asked: Plan) -> int:
    """Returns how many of the last records the bounds of a plan count, or 0."""
    return max((-limit for limit in asked.offset_limits if _is_count(limit)), default=0)


def with_counted_bounds(options: ReadOptions, asked: Plan, held: Ranges, read: Read) -> ReadOptions:
    """Returns the options of `asked` with offsets in place of its counts. The source has the offsets `held`."""
    found = _last_offsets(records_from_end(asked), replace(options, filter=None), held, read)
    ends = {at: end for at, (_, end) in held.items()}

    def offsets(limit: Any) -> Any:
        if not _is_count(limit):
            return limit
        return {at: last[max(limit, -len(last))] if last else ends[at] for at, last in found.items()}

    start, end = map(offsets, asked.offset_limits)
    since, until = (None if ms is None else f"@{ms}" for ms in asked.times)
    return replace(options, start=(start, since), end=(ends if end in (None, "latest") else end, until))


def _is_count(limit: object) -> TypeGuard[int]:
    return isinstance(limit, int) and limit < 0


def _last_offsets(count: int, options: ReadOptions, held: Ranges, read: Read) -> dict[int, array[int]]:
    """Returns at least the last `count` offsets that have a record, or all, for each partition."""
    found = {at: array("q") for at in held}
    pending = {at: end for at, (first, end) in held.items() if first < end}
    window = count + count // 8 + 16
    while pending:
        is_whole = all(window >= end - held[at][0] for at, end in pending.items())
        found |= {at: array("q") for at in pending}
        for rows in read(replace(options, start=None if is_whole else -window, end=pending, partitions=[*pending])):
            columns = (map(int, filter(None, rows.json_texts(name))) for name in ("partition", "offset"))
            for at, offset in zip(*columns, strict=True):
                found[at].append(offset)
        pending = {} if is_whole else {at: end for at, end in pending.items() if len(found[at]) < count}
        window *= 4
    return {at: array("q", sorted(offsets)) for at, offsets in found.items()}
