"""Finds the types of keys and values for a DataFrame without `.schema(…)`, in the records that its options select.

Spark does not say whether `load()` is for a batch or a stream, and a restarted stream ignores its starting options. So
an offset or a time that does not fit the topics is no error here. The query reports it if it matters.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from pyspark_headwater.cluster import Origin, open_origin, plan_of
from pyspark_headwater.errors import OptionError
from pyspark_headwater.offsets import AtOffsets, AtTimes, Bound, batch_end, times_between
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.subscription import Assigned, TopicPartition


@dataclass(frozen=True)
class Fields:
    """The schemas behind the columns of a DataFrame, which Spark's types cannot fully express."""

    #: The `headwater.types.InferredSchema` of the values, with the names that the records use.
    values: Any
    #: The same for the keys, with the one field `key`; None without `keyFormat`.
    keys: Any
    #: The columns that `headwater.scan` makes of them: `__key`, and one for each field of the values.
    columns: pa.Schema

    @property
    def has_bad_records(self) -> bool:
        """Whether inference found a key or a value that cannot be decoded."""
        return any(schema is not None and schema.bad_records for schema in (self.values, self.keys))


def find_fields(read: ReadOptions) -> Fields:
    """Returns the types in `valueSchema` and `keySchema`, and infers the missing ones."""
    from headwater._integration import common_schemas

    options = read.decoding.arguments(read.value_format, read.value_schema, read.key_schema)
    options |= {"columns": ["__key", "__fields"], "sample": read.value_sample, "bad_rows": read.bad_rows}
    options |= {"threads": read.threads, "on_data_loss": "warn"}
    if read.infers_values or (read.decoding.key_format and read.key_schema is None):
        origin = open_origin(read)
        plans = [origin.plan(topic, **selection, **options) for topic, selection in _selections(read, origin)]
        # A plan falls back on a sample of its topic if neither it nor an earlier one has found a record.
        plans.sort(key=lambda plan: all(first == end for first, end in plan.ranges.values()))
    else:
        # A scan with known types does not look at its topic.
        plans = [plan_of("-", read, **options)]
    if not plans:
        raise OptionError(
            "no topic matches subscribePattern, so the types cannot be inferred",
            hint=f"list all types in the option {'valueSchema' if read.infers_values else 'keySchema'}",
        )
    values, keys, columns = common_schemas(*plans)
    assert values is not None, "a query with fields has a `valueFormat`"
    return Fields(values, keys, pa.schema(list(columns)[: 1 + len(values.names)]))


def _selections(read: ReadOptions, origin: Origin) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields topics with the options of `headwater.scan` that select the same records as `read`."""
    partitions = origin.subscribed(read.subscription)
    first, last = _named_offsets(read.start, partitions, origin), _named_offsets(read.end, partitions, origin)
    if read.grace_ms is not None:
        timed = [at for at in partitions if not isinstance(read.end, AtTimes) or at in read.end.times]
        last = batch_end(read.end, read.grace_ms, timed, origin)
    last = {at: max(offset, first.get(at, 0)) for at, offset in last.items()}
    # A scan has one range of times for all its partitions.
    groups: dict[tuple[str, tuple[int | None, int | None]], list[int]] = {}
    for topic, number in partitions:
        groups.setdefault((topic, times_between(read.start, read.end, (topic, number))), []).append(number)
    for (topic, times), numbers in groups.items():
        is_whole = not isinstance(read.subscription, Assigned) and len(numbers) == len(
            origin.partitions_of(topic) or ()
        )
        selection: dict[str, Any] = {"partitions": None if is_whole else numbers}
        for side, offsets, time_ms in zip(("start", "end"), (first, last), times, strict=True):
            own = {number: offsets[topic, number] for number in numbers if (topic, number) in offsets}
            selection[side] = (own or None, None if time_ms is None else f"@{time_ms}")
        yield topic, selection


def _named_offsets(bound: Bound, partitions: list[TopicPartition], origin: Origin) -> dict[TopicPartition, int]:
    """Returns the existing offsets that are nearest to those of an option.

    `latest` is no limit, not even as a start: the present records then stand in for those that a stream will read.
    """
    given = bound.offsets if isinstance(bound, AtOffsets) else {}
    named = [at for at in partitions if given.get(at, -1) >= 0]
    begins, ends = origin.beginning(named), origin.end(named)
    return {at: min(max(given[at], begins[at]), ends[at]) for at in named}
