"""Decides what an export does next. It touches neither the topic nor the table; `transfer.py` carries out its steps.

    Started ─► Load ─► Loaded ─┬► Stop
                ▲              ├► Retype ───────────────────────────┐
                │              ├► FindCut ─► CutFound ─► Write ─────┤
                │              └► Write ────────────────────────────┤
                └── Committed, Retyped, TooLarge, Conflict ◄────────┘

A *round* lasts from `Started` to `Stop`. Its goal is the ends that the topic had at its first load, so a round ends
even if records keep arriving. The table is loaded again after every attempt, so a failed commit needs no undoing.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TypeAlias

from headwater.lake._tables.table import CONFLICTS_MAX

_Offsets: TypeAlias = dict[int, int]


@dataclass(frozen=True)
class Course:
    """What an export remembers from one step to the next."""

    # The most records in one commit.
    records_max: int
    # Whether that limit also applies to the first commit of a local table.
    limits_first_commit: bool = False
    must_retype: bool = False
    is_following: bool = False
    # Where the table continues, as of the last load.
    offsets: _Offsets = field(default_factory=dict)
    # None until the first load of a round.
    goal: _Offsets | None = None
    # The attempts that have failed since the table last advanced.
    failures: int = 0


@dataclass(frozen=True)
class Started:
    """A round begins."""

    is_following: bool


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
class CutFound:
    """The result of `FindCut`."""

    ends: _Offsets


@dataclass(frozen=True)
class Committed:
    """The table has the new records."""


@dataclass(frozen=True)
class Retyped:
    """The table has its new types."""


@dataclass(frozen=True)
class TooLarge:
    """The commit has needed too much memory. This many of its records would have fitted."""

    records: int


@dataclass(frozen=True)
class Conflict:
    """Another writer has committed first, or someone has deleted a file that the commit had to read."""

    error: Exception


Event: TypeAlias = Started | Loaded | CutFound | Committed | Retyped | TooLarge | Conflict


@dataclass(frozen=True)
class Load:
    """Loads the table and the ends of its topic. The first load of a round also checks the options."""

    is_first: bool = False


@dataclass(frozen=True)
class Retype:
    """Gives the table the types that hold its rows, and the records up to `ends`."""

    ends: _Offsets


@dataclass(frozen=True)
class FindCut:
    """Finds offsets up to `goal` that have the same time, and are at most `records_max` ahead of the table."""

    goal: _Offsets
    records_max: int


@dataclass(frozen=True)
class Write:
    """Commits the records up to `ends`. `is_last` says that no further commit of this run brings later ones."""

    ends: _Offsets
    is_last: bool


@dataclass(frozen=True)
class Fail:
    """Gives up after too many failed attempts."""

    error: Exception


@dataclass(frozen=True)
class Stop:
    """Ends the round, because the table has reached its goal."""


Step: TypeAlias = Load | Retype | FindCut | Write | Fail | Stop


def decide(course: Course, event: Event) -> tuple[Course, Step]:
    """Returns the course after an event, and the next step."""
    course = _after(course, event)
    return course, _next_step(course, event)


def _after(course: Course, event: Event) -> Course:
    match event:
        case Started():
            return replace(course, is_following=event.is_following, goal=None, failures=0)
        case Loaded():
            return _after_load(course, event)
        case Retyped():
            return replace(course, must_retype=False)
        case TooLarge():
            # The next records may be larger, so leave a margin.
            records_max = max(min(event.records, course.records_max) * 3 // 4, 1)
            return replace(course, records_max=records_max, limits_first_commit=True)
        case Conflict():
            return replace(course, failures=course.failures + 1)
        case _:
            return course


def _after_load(course: Course, table: Loaded) -> Course:
    goal = table.ends
    if course.goal is not None:
        # The topic may have been truncated since. A new partition waits for the next round.
        goal = {partition: min(end, course.goal.get(partition, 0)) for partition, end in table.ends.items()}
    return replace(
        course,
        offsets=table.offsets,
        goal=goal,
        must_retype=course.must_retype and table.has_types,
        failures=course.failures if table.offsets == course.offsets else 0,
    )


def _next_step(course: Course, event: Event) -> Step:
    match event:
        case Loaded():
            return _next_change(course, event)
        case CutFound():
            return _write(course, event.ends, course.records_max)
        case Conflict() if course.failures >= CONFLICTS_MAX:
            return Fail(event.error)
        case _:
            return Load(is_first=isinstance(event, Started))


def _next_change(course: Course, table: Loaded) -> Step:
    assert course.goal is not None
    if course.must_retype:
        return Retype(course.goal)
    lags = _lags(course.offsets, course.goal)
    lag = sum(lags.values())
    if lag == 0 and not table.needs_commit:
        return Stop()
    # A single commit makes a first export complete or absent, and infers its types from all records.
    if table.is_new_and_local and not (course.is_following or course.limits_first_commit):
        return _write(course, course.goal, lag)
    partitions_behind = sum(each > 0 for each in lags.values())
    if table.cuts_by_time and partitions_behind > 1 and lag > course.records_max:
        return FindCut(course.goal, course.records_max)
    return _write(course, course.goal, course.records_max)


def _write(course: Course, limits: _Offsets, records_max: int) -> Write:
    """Advances all partitions by the same share of their way to `limits`, so that a commit covers few days."""
    assert course.goal is not None
    lags = _lags(course.offsets, limits)
    lag_left = sum(lags.values())
    records_left = min(records_max, lag_left)
    ends = {}
    for partition, lag in lags.items():
        share = lag * records_left // lag_left if lag else 0
        ends[partition] = course.offsets[partition] + share
        lag_left -= lag
        records_left -= share
    has_more = course.is_following or any(_lags(ends, course.goal).values())
    return Write(ends, is_last=not has_more)


def _lags(offsets: _Offsets, ends: _Offsets) -> dict[int, int]:
    return {partition: max(ends[partition] - offset, 0) for partition, offset in offsets.items()}
