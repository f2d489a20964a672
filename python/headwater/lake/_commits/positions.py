"""Turns `start`, `end` and times into the offsets at which an export begins, cuts its commits, and ends."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import replace
from datetime import date
from typing import NamedTuple

from headwater._clients.types import Offsets
from headwater.lake._messages import log
from headwater.lake._progress import total_lag
from headwater.lake._records.feed import Feed
from headwater.lake._records.plans import Plans, at_time, ends_of, start_offsets_of
from headwater.lake._records.recognition import recognize
from headwater.lake._state.partitioning import Level, Partitioning
from headwater.lake._state.reading import BadRows
from headwater.lake._state.state import Current, Position, State

# No real record has a later timestamp: the year 2109, in ms.
TIME_MS_MAX = 1 << 42
# What a new table stores if its first export does not pass `bad_rows`.
DEFAULT_BAD_ROWS = BadRows.UNDECODABLE


class RunBounds(NamedTuple):
    """What the options of a run mean. They are resolved once, because positions such as "latest" move."""

    # The state that a new table would start with.
    initial: State
    # The offsets of `end`; empty without that option.
    ends: dict[int, int]
    # Warnings about records that cannot be read yet, such as those of open transactions.
    shortfalls: Sequence[str]

    def wanted(self, partition: int) -> range:
        return range(self.ends.get(partition, sys.maxsize))


class CommitBounds(NamedTuple):
    """Which records one commit takes."""

    # The stored state with the options of this run, or the initial state of a new table. The records begin there.
    before: State
    ends: dict[int, int]
    # Older records are left out.
    first_day: date
    # Whether no further commit of this run brings later records.
    is_last: bool


def resolve_bounds(feed: Feed, stored: State | None, partitioning: Partitioning) -> RunBounds:
    """Resolves the options of a run for a table with the `stored` state, or for a new one."""
    plans = feed.plans
    options = plans.options
    current = Current() if (stored.is_current_state if stored else options.current_state) else None
    if stored:
        if not partitioning.levels:
            partitioning = Partitioning(tuple(Level(each.source, each.unit) for each in stored.partitioning.levels))
        reading = feed.reading(stored)
        is_provisional = stored.is_provisional
    else:
        reading = plans.given
        if reading.rows.bad_rows is BadRows.UNSET:
            reading = reading.with_bad_rows(DEFAULT_BAD_ROWS)
        empty = State(plans.topic, Position(), reading, partitioning, current=current)
        formats, is_final = recognize(plans, empty, feed.bad_records, options.start, options.end)
        reading = replace(reading, formats=formats)
        is_provisional = not is_final
    plan = plans.plan(reading, options.start, options.end)
    reading = reading.with_times(plan.times)
    if stored:
        if plan.offset_limits[0] is not None:
            log.warning("ignoring the start, because the table continues from its own offsets")
        plan = plans.plan(reading, end=options.end)
    starts = start_offsets_of(plan)
    feed.accept(plan.losses)
    position = Position(dict(starts), starts.topic_id)
    partitioning = partitioning.for_record(reading.record)
    initial = State(plans.topic, position, reading, partitioning, current=current, is_provisional=is_provisional)
    return RunBounds(initial, {} if options.end is None else ends_of(plan), plan.shortfalls)


def end_offsets(plans: Plans, state: State) -> Offsets:
    """Returns the first offset of each partition that the table lacks, also because of its end time."""
    end_ms = state.reading.rows.times[1]
    if end_ms is None:
        return state.position.checkpoint
    later = start_offsets_of(plans.plan(state.reading, at_time(end_ms)))
    offsets = {partition: min(offset, later.get(partition, offset)) for partition, offset in state.offsets.items()}
    return replace(state.position, offsets=offsets).checkpoint


def commit_ends(plans: Plans, state: State, goal: dict[int, int], records_max: int) -> dict[int, int]:
    """Returns the offsets up to which the next commit reads."""
    lags = [goal[partition] - offset for partition, offset in state.offsets.items() if goal[partition] > offset]
    # A current state forgets deleted keys, so a deletion must not overtake an older row in another partition.
    if state.is_current_state and len(lags) > 1 and sum(lags) > records_max:
        goal = _ends_at_same_time(plans, state, goal, records_max)
    return advance_evenly(state.offsets, goal, records_max)


def advance_evenly(offsets: dict[int, int], goal: dict[int, int], records_max: int) -> dict[int, int]:
    """Advances all partitions by the same share of their way to `goal`, so that a commit covers few days."""
    lag_left = total_lag(offsets, goal)
    records_left = min(records_max, lag_left)
    ends = {}
    for partition, offset in offsets.items():
        lag = max(goal[partition] - offset, 0)
        share = lag * records_left // lag_left if lag else 0
        ends[partition] = offset + share
        lag_left -= lag
        records_left -= share
    return ends


def _ends_at_same_time(plans: Plans, state: State, goal: dict[int, int], records_max: int) -> dict[int, int]:
    """Returns offsets up to `goal` that cut all partitions at the same timestamp.

    They are at most `records_max` ahead of the table, unless more records than that have the first timestamp.
    """
    plan = plans.plan(state.reading, state.position.checkpoint).select([])
    unread = {partition: (offset, max(goal[partition], offset)) for partition, offset in state.offsets.items()}
    # A binary search for the timestamp. A cut at `low_ms` has few enough records, and one at `high_ms` too many.
    low_ms = 0
    low_ends = state.offsets
    high_ms = TIME_MS_MAX
    high_ends = goal
    while high_ms - low_ms > 1:
        time_ms = (low_ms + high_ms) // 2
        later = start_offsets_of(plan.narrow(unread, (time_ms, None)))
        ends = {partition: min(max(later[partition], first), end) for partition, (first, end) in unread.items()}
        count = sum(ends.values()) - sum(state.offsets.values())
        if count > records_max:
            high_ms = time_ms
            high_ends = ends
        elif 4 * count >= 3 * records_max:
            # A commit that is three quarters full is good enough.
            return ends
        else:
            low_ms = time_ms
            low_ends = ends
    return high_ends if low_ends == state.offsets else low_ends
