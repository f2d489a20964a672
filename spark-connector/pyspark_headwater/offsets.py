"""Start and end of queries. A `Bound` is one of them as given in the options; `resolve` converts it to offsets."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypeAlias

from pyspark_headwater.errors import OptionError
from pyspark_headwater.subscription import TopicPartition

if TYPE_CHECKING:
    from pyspark_headwater.cluster import Origin

#: The offset of the next record of each partition.
Offsets: TypeAlias = dict[TopicPartition, int]

#: Special values in JSON offsets: the end of the partition and its first retained record.
LATEST = -1
EARLIEST = -2


@dataclass(frozen=True)
class Earliest:
    """The first retained record of every partition."""


@dataclass(frozen=True)
class Latest:
    """The end of every partition."""


@dataclass(frozen=True)
class AtOffsets:
    """Explicit offsets for every partition; may contain `LATEST` and `EARLIEST`."""

    option: str
    offsets: Mapping[TopicPartition, int]


@dataclass(frozen=True)
class AtTime:
    """The first record of each partition with at least this timestamp in milliseconds.

    If a partition has no such record, uses its end if `fallback` is set; otherwise it is an error.
    """

    option: str
    ms: int
    fallback: bool


@dataclass(frozen=True)
class AtTimes:
    """Like `AtTime`, with a separate timestamp for every partition."""

    option: str
    times: Mapping[TopicPartition, int]
    fallback: bool


Bound: TypeAlias = Earliest | Latest | AtOffsets | AtTime | AtTimes


def named(partition: TopicPartition) -> str:
    """Formats a partition as `flights-2`."""
    return f"{partition[0]}-{partition[1]}"


def partition_numbers(option: str, text: str, *, minimum: int) -> dict[TopicPartition, int]:
    """Parses `{"topic": {"0": 17}}`: a number for each partition.

    Args:
        minimum: the smallest number allowed.

    Raises:
        OptionError: the text has another form.
    """
    expected = f'option {option} expects numbers by topic and partition as JSON, such as {{"topic": {{"0": 17}}}}'
    try:
        topics = json.loads(text)
    except ValueError as error:
        raise OptionError(f'{expected}, got "{text}" ({error})') from None
    if not isinstance(topics, dict) or not all(isinstance(inner, dict) for inner in topics.values()):
        raise OptionError(f'{expected}, got "{text}"')
    numbers = {}
    for topic, partitions in topics.items():
        for partition, number in partitions.items():
            if not partition.isdecimal() or type(number) is not int or number < minimum:
                raise OptionError(f'{expected}, got "{partition}": {json.dumps(number)} for topic {topic}')
            numbers[topic, int(partition)] = number
    return numbers


def resolve(bound: Bound, partitions: Collection[TopicPartition], brokers: Origin) -> Offsets:
    """Returns the current offsets of a bound, in some of the partitions that `check_partitions` has accepted.

    Raises:
        OptionError: there is no record at or after the given time.
    """
    if isinstance(bound, Earliest):
        return brokers.beginning(partitions)
    if isinstance(bound, Latest):
        return brokers.end(partitions)
    if isinstance(bound, AtOffsets):
        return _resolve_special({partition: bound.offsets[partition] for partition in partitions}, brokers)
    if isinstance(bound, AtTime):
        times: Mapping[TopicPartition, int] = dict.fromkeys(partitions, bound.ms)
    else:
        times = {partition: bound.times[partition] for partition in partitions}
    found = brokers.at_times(times)
    late = [partition for partition, offset in found.items() if offset is None]
    if late and not bound.fallback:
        raise OptionError(
            f"option {bound.option}: {named(late[0])} has no record at or after {times[late[0]]} ms",
            hint="choose an earlier time, or set startingOffsetsByTimestampStrategy=latest to start at its end",
        )
    in_time = {partition: offset for partition, offset in found.items() if offset is not None}
    return brokers.end(late) | in_time


def times_between(start: Bound, end: Bound, partition: TopicPartition) -> tuple[int | None, int | None]:
    """Returns the first timestamp that a batch reads in a partition and the first that it leaves out, or None."""
    since_ms = time_of(start, partition)
    until_ms = time_of(end, partition)
    if until_ms is not None:
        until_ms = max(until_ms, since_ms or 0)
    return since_ms, until_ms


def time_of(bound: Bound, partition: TopicPartition) -> int | None:
    """Returns the time of a bound in a partition, in ms; None if it has none there."""
    if isinstance(bound, AtTime):
        return bound.ms
    return bound.times.get(partition) if isinstance(bound, AtTimes) else None


def _resolve_special(offsets: Mapping[TopicPartition, int], brokers: Origin) -> Offsets:
    first = [partition for partition, offset in offsets.items() if offset == EARLIEST]
    last = [partition for partition, offset in offsets.items() if offset == LATEST]
    return {**offsets, **brokers.beginning(first), **brokers.end(last)}


def check_partitions(bound: Bound, read: Iterable[TopicPartition]) -> None:
    """Raises an `OptionError` if a bound names partitions, but not exactly those that are read."""
    if not isinstance(bound, (AtOffsets, AtTimes)):
        return
    option = bound.option
    given = bound.offsets if isinstance(bound, AtOffsets) else bound.times
    missing = sorted(set(read) - set(given))
    unread = sorted(set(given) - set(read))
    if missing:
        raise OptionError(f"option {option} must name every partition that is read, {named(missing[0])} is missing")
    if unread:
        raise OptionError(f"option {option} names {named(unread[0])}, which is not among the partitions that are read")
