"""Infers the fields of a large topic from its first and last records, so that a small query stays fast.

The decoder checks each value against such a schema, and fails instead of rounding or dropping what does not fit. It
would only set such a field to null if the scan kept bad rows, so those scans infer from all records.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Mapping
from typing import Any

from headwater._headwater import Record, Scan, read_records, scan
from headwater._query.parts import Where, records_of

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


def peek(topic: str, target: Any, ranges: Ranges, options: Mapping[str, Any]) -> list[Record]:
    """Returns the first and last records of the longest partitions."""
    ranges = _longest(ranges, PARTITIONS_MAX)
    firsts = read_records(topic, target, ranges, PEEKED_RECORDS, _config(options))
    ends = {
        at: (max(firsts[at][-1].offset + 1, end - PEEKED_RECORDS), end) for at, (_, end) in ranges.items() if firsts[at]
    }
    lasts = read_records(topic, target, ends, PEEKED_RECORDS, _config(options))
    return [record for records in (*firsts.values(), *lasts.values()) for record in records]


def sampled(whole: Scan) -> Scan:
    """Returns the scan with a schema from a sample, or `whole` itself if a sample is not needed or not safe."""
    options = whole._options
    if whole._has_columns() or options["columns"] or options["sample"] or options["bad_rows"] == "column":
        return whole
    topic_id, extents, times = whole._records()
    ranges = {number: (first, end) for number, first, end, _ in extents}
    peeked = peek(whole._topic, whole._target, _longest(ranges, 1), options)
    size = RECORD_BYTES + sum(len(each.key or b"") + len(each.value or b"") for each in peeked) // max(len(peeked), 1)
    if size * sum(end - first for first, end in ranges.values()) <= SMALL_TOPIC_BYTES:
        return whole
    ranges = _longest(ranges, PARTITIONS_MAX)
    count = 1 + SAMPLE_BYTES // (2 * len(ranges) * size)
    firsts = [(at, first, min(first + count, end), end) for at, (first, end) in ranges.items()]
    lasts = [(at, max(done, end - count), end, end) for at, _, done, end in firsts]
    return _inferred(whole, None, [(topic_id, firsts, times), (topic_id, lasts, times)], _config(options))


def widened(whole: Scan, sample: Scan, selections: Iterable[Where]) -> Scan:
    """Returns the scan with a schema that also fits the selected records."""
    places = [records_of(whole, where) for where in selections]
    if whole._records() in places or (inference := sample._inference()) is None:
        return whole
    return _inferred(whole, inference[0], places, whole._options["config"])


def _inferred(whole: Scan, inference: str | None, places: list[Any], config: Any) -> Scan:
    # With `bad_rows`, inference counts bad records without a warning, which `whole` will give.
    reader = scan(whole._topic, whole._target, **whole._options | {"bad_rows": "fail", "config": config})
    for records in places:
        inference = reader._part(records, None, None)._infer_after(inference)
    if inference is None or (seen := json.loads(inference))["bad"]:
        return whole
    sample = whole._part(whole._records(), None, (inference, False))
    note(f"value schema of {whole._topic}, from a sample of {seen['records']} records: {sample.value_schema}")
    return sample
