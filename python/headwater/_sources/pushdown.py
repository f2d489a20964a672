"""Filter pushdown: finds the partitions, offsets and times at which a condition can be true."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import NamedTuple

from headwater._sources.names import RecordColumns

# Where we search for the bounds of a condition. The times, in ms, end in the year 2248 and so fit into nanoseconds.
OFFSETS = range(2**62)
TIMES = range(2**43)

# A first value and an exclusive end; None is no limit.
Interval = tuple[int | None, int | None]
# Gets a column and an inclusive range of its values: (x, x), (None, x) or (x, None). Returns whether a row with such a
# value can match, and True if in doubt.
Condition = Callable[[str, int | None, int | None], bool]


class Where(NamedTuple):
    """Selects records. The default selects all."""

    partitions: tuple[int, ...] | None = None
    offsets: Interval = (None, None)
    times: Interval = (None, None)
    # The keys as they are stored. None among them selects the records without a key.
    keys: frozenset[bytes | None] | None = None
    # Of the records that remain, this many with the largest timestamps, and all that tie with the last of these.
    newest: int | None = None


ALL: Where = Where()


def where_of(may_match: Condition, record: RecordColumns, columns: Sequence[str], partitions: Sequence[int]) -> Where:
    """Returns bounds around the records that can match."""
    where = ALL
    if record.partition in columns:
        where = Where(tuple(number for number in partitions if may_match(record.partition, number, number)))
    if record.offset in columns:
        where = where._replace(offsets=_search(may_match, record.offset, OFFSETS))
    if record.timestamp in columns:
        where = where._replace(times=_search(may_match, record.timestamp, TIMES))
    return where


def _search(may_match: Condition, column: str, values: range) -> Interval:
    first = end = None
    if not may_match(column, None, values[0]):
        first = bisect_left(values, True, key=lambda value: may_match(column, None, value))
    if not may_match(column, values[-1], None):
        end = bisect_left(values, True, key=lambda value: not may_match(column, value, None))
    return first, end


def overlap(one: range, other: range) -> range:
    return range(max(one.start, other.start), min(one.stop, other.stop))


def intersect(*intervals: Interval) -> Interval:
    firsts = [first for first, _ in intervals if first is not None]
    ends = [end for _, end in intervals if end is not None]
    return max(firsts, default=None), min(ends, default=None)
