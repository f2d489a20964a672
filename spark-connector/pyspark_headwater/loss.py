"""Reports records that a query cannot read any more: as an error, or with `failOnDataLoss=false` as a warning."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from pyspark_headwater.cluster import Origin
from pyspark_headwater.errors import DataLossError, warn
from pyspark_headwater.offsets import AtOffsets, Bound, Offsets, named
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.planning import OffsetRange


def report_loss(what: str, read: ReadOptions) -> None:
    """Raises a `DataLossError` if `failOnDataLoss` is true, and warns otherwise."""
    if read.fail_on_data_loss:
        raise DataLossError(what, hint="`failOnDataLoss=false` reads the remaining records")
    warn(f"some data may have been lost: {what}", hint="`failOnDataLoss=true` stops the query instead")


def retained(parts: Collection[OffsetRange], cluster: Origin, read: ReadOptions) -> list[OffsetRange]:
    """Returns the parts of the ranges that still exist, and calls `report_loss` for the others."""
    existing = cluster.existing([(part.topic, part.partition) for part in parts])
    begins, ends = cluster.beginning(existing), cluster.end(existing)
    found = []
    for part in parts:
        name = f"{part.topic}-{part.partition}"
        if part.topic_id and cluster.topic_ids.get(part.topic) not in (None, part.topic_id):
            report_loss(f"the topic was recreated before the query read {part}", read)
            continue
        begin, end = (offsets.get((part.topic, part.partition), 0) for offsets in (begins, ends))
        if part.start < begin:
            lost = f"the records from offset {part.start} were deleted before they were read"
            report_loss(f"{name} now begins at offset {begin}, {lost}", read)
        if end < part.end:
            cause = "the log was truncated, or the topic was deleted or recreated"
            report_loss(f"{name} ends at offset {end}, but the query was planned up to {part.end}: {cause}", read)
        found.append(replace(part, start=max(part.start, begin), end=min(part.end, end)))
    return [part for part in found if part.size > 0]


def held(bound: Bound, offsets: Offsets, cluster: Origin, read: ReadOptions) -> Offsets:
    """Moves each offset that an option names to the nearest one that exists, and calls `report_loss` if it moves."""
    if not isinstance(bound, AtOffsets):
        return offsets
    begins, ends = cluster.beginning(offsets), cluster.end(offsets)
    nearest = {partition: min(max(offset, begins[partition]), ends[partition]) for partition, offset in offsets.items()}
    for partition, offset in sorted(offsets.items()):
        if offset != nearest[partition]:
            holds = f"it holds {begins[partition]} to {ends[partition]}"
            report_loss(f"option {bound.option}: {named(partition)} has no offset {offset}, {holds}", read)
    return nearest
