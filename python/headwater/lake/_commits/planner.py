"""Decides what an export does next. It touches neither the topic nor the table; `commit_loop.py` runs its steps.

A *round* repeats: load the table, take the `next_step`. Its goal is the ends that the topic had at its first load, so
it ends even if records keep arriving. The table is loaded again after every attempt, so a failure needs no undoing.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import TypeAlias

from headwater.lake._tables.table import CONFLICTS_MAX

_Offsets: TypeAlias = dict[int, int]


@dataclass(frozen=True)
class Loaded:
    """What the table and its topic have now."""

    offsets: _Offsets
    ends: _Offsets
    # Whether the table has had records, and so has types to change.
    has_types: bool = False
    # Whether it needs a commit even without new records, for example to store an accepted loss.
    needs_commit: bool = False
    # Whether the table does not exist yet, and its files will be on a local disk.
    is_new_and_local: bool = False
    # Whether a commit must end at the same time in all partitions. A current state forgets deleted keys, so a
    # deletion must not overtake an older row in another partition.
    cuts_by_time: bool = False


@dataclass(frozen=True)
class Retype:
    """Gives the table the types that hold its rows, and the records up to `ends`."""

    ends: _Offsets


@dataclass(frozen=True)
class Write:
    """Commits the records up to `ends`. `is_last` says that no further commit of this run brings later ones."""

    ends: _Offsets
    is_last: bool


@dataclass(frozen=True)
class Planner:
    """What an export remembers from one step to the next."""

    # The most records in one commit.
    records_max: int
    # Whether that limit also applies to the first commit of a local table.
    limits_first_commit: bool = False
    must_retype: bool = False
    is_following: bool = False
    # Where the table continues, as of the last load.
    offsets: _Offsets = field(default_factory=dict)
    goal: _Offsets = field(default_factory=dict)
    # The attempts that have failed since the table last advanced.
    failures: int = 0

    def new_round(self, table: Loaded) -> Planner:
        return replace(self, goal=table.ends, failures=0).after_load(table)

    def after_load(self, table: Loaded) -> Planner:
        return replace(
            self,
            offsets=table.offsets,
            # The topic may have been truncated since. A new partition waits for the next round.
            goal={partition: min(end, self.goal.get(partition, 0)) for partition, end in table.ends.items()},
            must_retype=self.must_retype and table.has_types,
            failures=self.failures if table.offsets == self.offsets else 0,
        )

    def after_conflict(self, error: Exception) -> Planner:
        """Counts an attempt that another writer has spoiled. Raises its error if that happens too often in a row."""
        if self.failures + 1 >= CONFLICTS_MAX:
            raise error
        return replace(self, failures=self.failures + 1)

    def with_smaller_commits(self, records_that_fit: int) -> Planner:
        """Follows a commit that has needed too much memory. The next records may be larger, so it leaves a margin."""
        records_max = max(min(records_that_fit, self.records_max) * 3 // 4, 1)
        return replace(self, records_max=records_max, limits_first_commit=True)

    def next_step(self, table: Loaded, cut_by_time: Callable[[_Offsets, int], _Offsets]) -> Retype | Write | None:
        """Returns None at the goal. `cut_by_time` finds offsets of one time, given the goal and `records_max`."""
        if self.must_retype:
            return Retype(self.goal)
        lags = _lags(self.offsets, self.goal)
        lag = sum(lags.values())
        if lag == 0 and not table.needs_commit:
            return None
        # A single commit makes a first export complete or absent, and infers its types from all records.
        if table.is_new_and_local and not (self.is_following or self.limits_first_commit):
            return _write(self, self.goal, lag)
        partitions_behind = sum(each > 0 for each in lags.values())
        needs_cut = table.cuts_by_time and partitions_behind > 1 and lag > self.records_max
        return _write(self, cut_by_time(self.goal, self.records_max) if needs_cut else self.goal, self.records_max)


def _write(planner: Planner, limits: _Offsets, records_max: int) -> Write:
    """Advances all partitions by the same share of their way to `limits`, so that a commit covers few days."""
    lags = _lags(planner.offsets, limits)
    lag_left = sum(lags.values())
    records_left = min(records_max, lag_left)
    ends = {}
    for partition, lag in lags.items():
        share = lag * records_left // lag_left if lag else 0
        ends[partition] = planner.offsets[partition] + share
        lag_left -= lag
        records_left -= share
    has_more = planner.is_following or any(_lags(ends, planner.goal).values())
    return Write(ends, is_last=not has_more)


def _lags(offsets: _Offsets, ends: _Offsets) -> dict[int, int]:
    return {partition: max(ends[partition] - offset, 0) for partition, offset in offsets.items()}
