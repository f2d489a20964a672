"""Expresses the records that a read selects as options of `headwater.scan`, so that both follow the same rules.

Spark does not say whether `load()` is for a batch or a stream, and a restarted stream ignores its starting options. So
an offset or a time that does not fit the topics is no error here. The query reports it if it matters.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

from pyspark_headwater.cluster import Origin
from pyspark_headwater.offsets import AtOffsets, Bound, Offsets, times_between
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.subscription import TopicPartition


def selections(
    read: ReadOptions, partitions: Collection[TopicPartition], origin: Origin
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields a topic and the options for each scan. A topic needs several if its partitions have different times."""
    first = _named_offsets(read.start, partitions, origin)
    last = _named_offsets(read.end, partitions, origin)
    last = {at: max(offset, first.get(at, 0)) for at, offset in last.items()}
    groups: dict[tuple[str, tuple[int | None, int | None]], list[int]] = {}
    for topic, number in partitions:
        times = times_between(read.start, read.end, (topic, number))
        groups.setdefault((topic, times), []).append(number)
    for (topic, times), numbers in groups.items():
        options: dict[str, Any] = {"partitions": numbers, "on_data_loss": "warn"}
        for side, offsets, time_ms in zip(("start", "end"), (first, last), times, strict=True):
            own = {number: offsets[topic, number] for number in numbers if (topic, number) in offsets}
            options[side] = (own or None, None if time_ms is None else f"@{time_ms}")
        if read.grace_ms is not None:
            options["grace"] = f"{read.grace_ms}ms"
        yield topic, options


def _named_offsets(bound: Bound, partitions: Collection[TopicPartition], origin: Origin) -> Offsets:
    """Returns the existing offsets that are nearest to those of an option.

    `latest` is no limit, not even as a start: the present records then stand in for those that a stream will read.
    """
    given = bound.offsets if isinstance(bound, AtOffsets) else {}
    named = [at for at in partitions if given.get(at, -1) >= 0]
    begins = origin.beginning(named)
    ends = origin.end(named)
    return {at: min(max(given[at], begins[at]), ends[at]) for at in named}
