"""Reports records that a query cannot read any more: as an error, or with `failOnDataLoss=false` as a warning."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from pyspark_headwater.cluster import Origin
from pyspark_headwater.errors import DataLossError, warn
from pyspark_headwater.offsets import AtOffsets, Bound, Offsets, named, time_of
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.subscription import TopicPartition


def report_loss(what: str, read: ReadOptions) -> None:
    """Raises a `DataLossError` if `failOnDataLoss` is true, and warns otherwise."""
    if read.fail_on_data_loss:
        raise DataLossError(what, hint="`failOnDataLoss=false` reads the remaining records")
    warn(f"some data may have been lost: {what}", hint="`failOnDataLoss=true` stops the query instead")


def report_losses(losses: Iterable[Any], read: ReadOptions) -> None:
    """Reports the losses of a plan. A loss through compaction is never certain, so it is only a warning."""
    for loss in losses:
        if loss.kind == "compacted":
            warn(loss.message)
        else:
            report_loss(loss.message, read)


def report_expired_start(partitions: Collection[TopicPartition], cluster: Origin, read: ReadOptions) -> None:
    """Reports the partitions that have deleted records since the starting time, by the rule of `headwater.scan`."""
    groups: dict[tuple[str, int], list[int]] = {}
    for topic, number in partitions:
        if (time_ms := time_of(read.start, (topic, number))) is not None:
            groups.setdefault((topic, time_ms), []).append(number)
    for (topic, time_ms), numbers in groups.items():
        # This saves the requests of a plan.
        if any(cluster.beginning([(topic, number) for number in numbers]).values()):
            plan = cluster.plan(topic, partitions=numbers, start=f"@{time_ms}", on_data_loss="warn")
            report_losses(plan.losses, read)


def warn_of_open_transactions(ends: Mapping[TopicPartition, int | None], cluster: Origin) -> None:
    """Warns if a read ends before these offsets. `Origin.open_transactions` describes them."""
    for message in cluster.open_transactions(ends):
        warn(message, hint="read again when it has ended, or set `kafka.isolation.level=read_uncommitted`")


def held(bound: Bound, offsets: Offsets, cluster: Origin, read: ReadOptions) -> Offsets:
    """Moves each offset that an option names to the nearest one that exists, and calls `report_loss` if it moves."""
    if not isinstance(bound, AtOffsets):
        return offsets
    begins = cluster.beginning(offsets)
    ends = cluster.end(offsets)
    nearest = {partition: min(max(offset, begins[partition]), ends[partition]) for partition, offset in offsets.items()}
    for partition, offset in sorted(offsets.items()):
        if offset > ends[partition] and cluster.has_reached(partition, offset):
            nearest[partition] = offset
        elif offset != nearest[partition]:
            holds = f"it holds {begins[partition]} to {ends[partition]}"
            report_loss(f"option {bound.option}: {named(partition)} has no offset {offset}, {holds}", read)
    return nearest
