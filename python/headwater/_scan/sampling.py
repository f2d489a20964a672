"""Infers the fields of a large topic from its first and last records, so that a small query stays fast.

The decoder checks all fields of each record against such a schema, and fails if one would have changed it. A scan that
keeps bad rows would not fail, so it infers from all records.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from typing import Any

from headwater._headwater import Inference, Plan, Record, TableColumns, read_records
from headwater._scan.pushdown import Where
from headwater._scan.source import Source, TopicSource

# Inference reads all of a topic up to about this size.
SMALL_TOPIC_BYTES = 16 << 20
SAMPLE_BYTES = 2 << 20
PARTITIONS_MAX = 8
# How many records `peek` reads at each end of a partition.
PEEKED_RECORDS = 10
# What a record costs besides its key and value.
RECORD_BYTES = 20
# A scan's usual settings would fetch megabytes ahead in each place.
SMALL_FETCHES = {"max_partition_fetch_bytes": 64 << 10, "headwater_queued_bytes_max": 128 << 10}

Ranges = dict[int, tuple[int, int]]


def note(text: str) -> None:
    if sys.stderr is not None:
        print(f"headwater: {text}", file=sys.stderr)


def _config(options: Mapping[str, Any]) -> dict[str, Any]:
    given = {name.replace(".", "_"): value for name, value in (options.get("config") or {}).items()}
    level = options.get("isolation_level")
    return SMALL_FETCHES | given | ({"isolation_level": level} if level else {})


def _longest(ranges: Ranges, count: int) -> Ranges:
    return dict(sorted(sorted(ranges.items(), key=lambda item: item[1][0] - item[1][1])[:count]))


def peek(topic: str, cluster: Any, ranges: Ranges, options: Mapping[str, Any]) -> list[Record]:
    """Returns the first and last records of the longest partitions."""
    ranges = _longest(ranges, PARTITIONS_MAX)
    firsts = read_records(topic, cluster, ranges, PEEKED_RECORDS, _config(options))
    ends = {
        at: (max(firsts[at][-1].offset + 1, end - PEEKED_RECORDS), end) for at, (_, end) in ranges.items() if firsts[at]
    }
    lasts = read_records(topic, cluster, ends, PEEKED_RECORDS, _config(options))
    return [record for records in (*firsts.values(), *lasts.values()) for record in records]


def sampled(whole: Source) -> Source:
    """Returns the source with a schema from a sample, or `whole` itself if a sample is not needed or not safe."""
    if not isinstance(whole, TopicSource):
        return whole
    plan = whole.plan
    options, ranges = plan.options, plan.ranges
    if plan.has_columns or options["columns"] or options.get("sample") or options.get("bad_rows") == "column":
        return whole
    # The decoder only sees the keys if they are selected.
    if options.get("key_format") and not options.get("key_schema"):
        return whole
    peeked = peek(plan.topic, plan.cluster, _longest(ranges, 1), options)
    size = RECORD_BYTES + sum(len(each.key or b"") + len(each.value or b"") for each in peeked) // max(len(peeked), 1)
    if size * sum(end - first for first, end in ranges.values()) <= SMALL_TOPIC_BYTES:
        return whole
    ranges = _longest(ranges, PARTITIONS_MAX)
    count = 1 + SAMPLE_BYTES // (2 * len(ranges) * size)
    firsts = {at: (first, min(first + count, end)) for at, (first, end) in ranges.items()}
    lasts = {at: (max(firsts[at][1], end - count), end) for at, (_, end) in ranges.items()}
    return _inferred(whole, None, [plan.select([]).narrow(each) for each in (firsts, lasts)], _config(options))


def widened(whole: Source, sample: Source, selections: Iterable[Where]) -> Source:
    """Returns the source with a schema that also fits the selected records."""
    parts = [sample.narrow(where=where).plan for where in selections]
    if any((part.ranges, part.times) == (whole.plan.ranges, whole.plan.times) for part in parts):
        return whole
    return _inferred(whole, sample.plan.inference, parts, whole.plan.options.get("config"))


def _inferred(whole: Source, inference: Inference | None, parts: list[Plan], config: Any) -> Source:
    plan = whole.plan
    # With `bad_rows`, inference counts bad records without a warning, which `whole` will give.
    options = plan.options | {"bad_rows": "fail", "on_data_loss": "warn", "config": config}
    for part in parts:
        since, until = (None if time_ms is None else f"@{time_ms}" for time_ms in part.times)
        if ends := {at: end for at, (first, end) in part.ranges.items() if first < end}:
            bounds = {"start": (part.start_offsets, since), "end": (ends, until), "partitions": list(ends)}
            inference = Plan(plan.topic, plan.cluster, **options, **bounds).after(inference, nanoseconds=True).inference
    if inference is None or inference.bad_records:
        return whole
    sample = plan.with_sample(inference).narrow(plan.ranges)
    types = TableColumns(sample.value_schema).types().values()
    # Without a field, no record would be decoded. And other records can show that a map of plain JSON is a struct.
    if not types or ("map" in types and not inference.record_types):
        return whole
    note(f"value schema of {plan.topic}, from a sample of {inference.records} records: {sample.value_schema}")
    return TopicSource(sample)
