"""Parts of a scan: fewer records and columns, with the same offsets and types, in this process or another one."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from headwater._headwater import Broker, Scan, offsets_at, scan
from headwater.errors import MisuseError

RECORD_COLUMNS = ("topic", "partition", "offset", "timestamp", "timestamp_type", "headers")
KEY_COLUMNS = ("key", "key_error", "key_raw")
# Where we search for the bounds of a condition. The times, in ms, end in the year 2248 and so fit into nanoseconds.
OFFSETS, TIMES = range(2**62), range(2**43)

# A first value and an exclusive end; None is no limit.
Interval = tuple[int | None, int | None]
# Whether a row can match if a column equals (x, x), is at most (None, x) or at least (x, None) x. True if in doubt.
Condition = Callable[[str, int | None, int | None], bool]


class Where(NamedTuple):
    """Selects records. The default selects all."""

    partitions: Sequence[int] | None = None
    offsets: Interval = (None, None)
    times: Interval = (None, None)


ALL = Where()


def where_of(whole: Scan, may_match: Condition) -> Where:
    """Returns bounds around the records that can match."""
    where = ALL
    if "partition" in whole.columns:
        where = Where([number for number in partitions(whole) if may_match("partition", number, number)])
    if "offset" in whole.columns:
        where = where._replace(offsets=_search(may_match, "offset", OFFSETS))
    if "timestamp" in whole.columns:
        where = where._replace(times=_search(may_match, "timestamp", TIMES))
    return where


def _search(may_match: Condition, column: str, values: range) -> Interval:
    first = end = None
    if not may_match(column, None, values[0]):
        first = bisect_left(values, True, key=lambda value: may_match(column, None, value))
    if not may_match(column, values[-1], None):
        end = bisect_left(values, True, key=lambda value: not may_match(column, value, None))
    return first, end


def intersect(*intervals: Interval) -> Interval:
    firsts, ends = ([value for value in side if value is not None] for side in zip(*intervals, strict=True))
    return max(firsts, default=None), min(ends, default=None)


def partitions(whole: Scan) -> list[int]:
    return whole._delegate.partitions() if whole._delegate else [number for number, *_ in whole._records()[1]]


def narrow(whole: Scan, columns: Sequence[str] | None = None, where: Where = ALL) -> Scan:
    """Returns a scan that has at least these columns and records of `whole`."""
    if whole._delegate:
        return whole._delegating(whole._delegate.narrow(columns, where))
    return whole._part(records_of(whole, where), _to_decode(whole, columns), whole._inference())


def records_of(whole: Scan, where: Where) -> Any:
    """Returns the first argument of `Scan._part`."""
    topic_id, ranges, own_times = whole._records()
    ranges = [each for each in ranges if where.partitions is None or each[0] in where.partitions]
    times = intersect(own_times, where.times)
    by_time: dict[int, int] = {}
    if ranges and times[0] != own_times[0]:
        options = {name: whole._options[name] for name in ("isolation_level", "config")}
        numbers = [number for number, *_ in ranges]
        by_time = offsets_at(whole._topic, whole._target, f"@{times[0]}", partitions=numbers, **options)
        # The time index has forgotten deleted records. Reading them fails, which is better than leaving them out.
        retained = offsets_at(whole._topic, whole._target, None, partitions=numbers, **options)
        by_time = {at: by_time[at] for at, first, *_ in ranges if not first < by_time[at] <= retained[at]}
    narrowed = []
    for number, first, end, end_offset in ranges:
        stop = end if where.offsets[1] is None else min(end, where.offsets[1])
        start = max(first, where.offsets[0] or 0, by_time.get(number, 0))
        narrowed.append((number, min(start, stop), stop, min(end_offset, stop)))
    return topic_id, narrowed, times


def value_fields(whole: Scan) -> list[str]:
    return [name for name in whole.columns if name not in (*RECORD_COLUMNS, *KEY_COLUMNS, "__type")]


def _to_decode(whole: Scan, columns: Sequence[str] | None) -> list[str] | None:
    own: list[str] | None = whole._options["columns"]
    # A row's errors are those of all its fields.
    if columns is None or {"value_error", "value_raw"} & {*columns}:
        return own
    fields = set(whole.columns) - {*RECORD_COLUMNS, *KEY_COLUMNS}
    if fields <= {*columns}:
        # Unlike a list of all fields, `value` notices a field that inference has not seen.
        return own or [*(name for name in columns if name not in fields), "value"]
    # A bad key can be the reason why the scan keeps bad rows.
    return list(dict.fromkeys([*columns, "key"] if "key_error" in whole.columns else columns))


def batches(part: Scan, expected_rows: int | None = None) -> Iterator[Any]:
    """Yields Arrow batches. Unlike Arrow's C stream, it raises our exceptions.

    It first reads only `expected_rows` offsets. They can have fewer rows, so the others follow on demand.
    """
    if part._delegate:
        try:
            yield from part._delegate.batches()
        finally:
            # Its traceback refers to the scan, which the garbage collector cannot look into.
            part._delegate.failure = None
        return
    topic_id, ranges, times = part._records()
    pieces = [[each for each in ranges if each[1] < each[2]]]
    if expected_rows is not None and pieces[0]:
        (number, first, end, _), *others = pieces[0]
        middle = min(first + expected_rows, end)
        pieces = [[(number, first, middle, middle)], [(number, middle, end, end), *others]]
    for piece in filter(None, pieces):
        yield from part._part((topic_id, piece, times), part._options["columns"], part._inference())._rows(False)


def split(whole: Scan) -> list[Scan]:
    if whole._delegate and not whole._delegate.can_split:
        raise MisuseError(
            "the current state cannot be split, because one partition does not show whether a key has moved",
            hint="if no key has, create a scan with `partitions=[N]` for each partition",
        )
    return [narrow(whole, where=Where([number])) for number in partitions(whole)]


def reduce(whole: Scan) -> tuple[Callable[..., Scan], tuple[Any, ...]]:
    if isinstance(whole._target, Broker):
        raise MisuseError(
            "a scan of a `Broker` cannot be pickled, because the broker belongs to this process",
            hint="scan its address, `broker.bootstrap_servers`",
        )
    if whole._delegate:
        return _restore_delegating, (whole._topic, whole._target, whole._delegate)
    return _restore, (whole._topic, whole._target, whole._options, whole._records(), whole._inference())


def _restore(topic: str, target: Any, options: dict[str, Any], records: Any, inference: Any) -> Scan:
    return scan(topic, target, **options)._part(records, options["columns"], inference)


def _restore_delegating(topic: str, target: Any, delegate: object) -> Scan:
    return scan(topic, target)._delegating(delegate)
