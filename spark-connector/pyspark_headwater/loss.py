"""Reports records that a query cannot read any more: as an error, or with `failOnDataLoss=false` as a warning."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from pyspark_headwater.cluster import Origin
from pyspark_headwater.errors import DataLossError, warn
from pyspark_headwater.offsets import AtOffsets, Bound, Offsets, named
from pyspark_headwater.options import ReadOptions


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


def held(bound: Bound, offsets: Offsets, cluster: Origin, read: ReadOptions) -> Offsets:
    """Moves each offset that an option names to the nearest one that exists, and calls `report_loss` if it moves."""
    if not isinstance(bound, AtOffsets):
        return offsets
    begins = cluster.beginning(offsets)
    ends = cluster.end(offsets)
    nearest = {partition: min(max(offset, begins[partition]), ends[partition]) for partition, offset in offsets.items()}
    for partition, offset in sorted(offsets.items()):
        if offset != nearest[partition]:
            holds = f"it holds {begins[partition]} to {ends[partition]}"
            report_loss(f"option {bound.option}: {named(partition)} has no offset {offset}, {holds}", read)
    return nearest
