"""Resolves the `start`, `end` and `partitions` of a scan against its table and its topic."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets
from headwater._headwater import Loss, Plan
from headwater._runtime.checkpoints import accept
from headwater.errors import BrokerError, MisuseError, StorageError
from headwater.lake._messages import warn
from headwater.lake._readers.selection import EARLIEST, NO_END, Bound, Selection
from headwater.lake._readers.stored_files import StoredFiles
from headwater.lake._records.feed import Feed
from headwater.lake._records.plans import Plans, ends_of, start_offsets_of


@dataclass(frozen=True, kw_only=True, repr=False)
class DeletedTopicOptions(ReadOptions):
    """Makes a plan read a topic without records that ends at `table_end`. See `deleted_topic.rs` in the bindings."""

    table_end: Offsets


class Request(NamedTuple):
    """The rows that a scan selects, and which of them its topic still has."""

    plans: Plans
    selection: Selection
    # The first selected offset that the topic still holds, in each selected partition of the table.
    topic_starts: dict[int, int]
    # The selected records that the topic has deleted. They are only lost if the table lacks them.
    deletions: list[Loss]


def resolve(plans: Plans, partitions: Sequence[int] | None, stored: StoredFiles) -> Request:
    """Looks up the offsets of the topic, and reports if it no longer matches a checkpoint in the bounds."""
    state = stored.state
    plans, bounds = _pin_bounds(plans, stored)
    deletions = [loss for loss in bounds.losses if loss.kind == "deleted"]
    accept([loss for loss in bounds.losses if loss.kind != "deleted"], plans.options.on_data_loss)

    latest = ends_of(plans.plan(Feed(plans).reading(state)))
    given_start, given_end = bounds.offset_limits
    topic_starts, topic_ends = zip(*bounds.ranges.values(), strict=True)
    is_recreated = any(loss.kind == "recreated" for loss in bounds.losses)
    start = _offset_bound(given_start, EARLIEST, topic_starts, latest, is_recreated=is_recreated)
    end = _offset_bound(given_end, NO_END, topic_ends, latest, is_recreated=is_recreated)
    if unknown := {*(partitions or ()), *start.by_partition, *end.by_partition} - latest.keys():
        raise MisuseError(f"the table has no partition {min(unknown)}", hint=f"it has the partitions {sorted(latest)}")
    selection = Selection(state.record, partitions, start, end, bounds.times)
    selected = [at for at in state.offsets if at in bounds.ranges and selection.offsets(at)]
    return Request(plans, selection, {at: max(bounds.ranges[at][0], start.at(at)) for at in selected}, deletions)


def _offset_bound(
    given: int | str | Offsets | None,
    unset: Bound,
    in_topic: Sequence[int],
    latest: dict[int, int],
    *,
    is_recreated: bool,
) -> Bound:
    """Resolves a `start` or an `end` for the table. `in_topic` has its offset in each partition of the topic."""
    match given:
        case Offsets() if not (is_recreated and given.topic_id):
            # The topic moves an offset forward past deleted records, and back after a truncation. Only the second
            # applies to the table.
            offsets = {at: min(offset, in_topic[at]) for at, offset in given.items() if at < len(in_topic)}
            return Bound(unset.default, offsets)
        case "earliest":
            return EARLIEST
        case "latest":
            return Bound(unset.default, latest)
        case int() if given < 0:
            return Bound(unset.default, {at: max(end + given, 0) for at, end in latest.items()})
        case int():
            return Bound(given, {})
    return unset


def _pin_bounds(plans: Plans, stored: StoredFiles) -> tuple[Plans, Plan]:
    """Pins the records between the bounds. If the topic does not exist, the returned plans read an empty one."""
    state = stored.state
    bounds = plans.bounds()
    try:
        start_offsets_of(bounds)
    except (BrokerError, StorageError) as error:
        if error.code != "UNKNOWN_TOPIC_OR_PARTITION" or state.topic != plans.topic:
            raise
        warn(f"the topic `{state.topic}` does not exist, so this only has the rows of its table `{stored.table.name}`")
        options = DeletedTopicOptions(**vars(plans.options), table_end=state.position.checkpoint)
        plans = Plans(state.topic, plans.cluster, options)
        bounds = plans.bounds()
    return plans, bounds
