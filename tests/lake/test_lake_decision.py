"""What an export does next, without a topic or a table."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
from headwater.lake._commits.decision import (
    Committed,
    Conflict,
    Course,
    CutFound,
    Event,
    Fail,
    FindCut,
    Load,
    Loaded,
    Retype,
    Retyped,
    Started,
    Step,
    Stop,
    TooLarge,
    Write,
    decide,
)
from headwater.lake._tables.table import CONFLICTS_MAX

COURSE = Course(records_max=8)
BEHIND = Loaded(offsets={0: 0, 1: 0}, ends={0: 30, 1: 10}, has_types=True)
NEW = replace(BEHIND, has_types=False, is_new_and_local=True)
DONE = replace(BEHIND, offsets=BEHIND.ends)
FIRST_PART = Write({0: 6, 1: 2}, is_last=False)
ERROR = RuntimeError()


def step_after(*events: Event, course: Course = COURSE, is_following: bool = False) -> Step:
    course, step = decide(course, Started(is_following))
    for event in events:
        course, step = decide(course, event)
    return step


def test_every_attempt_is_followed_by_a_load() -> None:
    assert step_after() == Load(is_first=True)
    for event in (Committed(), Retyped(), TooLarge(4), Conflict(ERROR)):
        assert step_after(BEHIND, event) == Load()


def test_partitions_advance_by_the_same_share() -> None:
    assert step_after(BEHIND) == FIRST_PART


def test_only_a_run_that_ends_has_a_last_commit() -> None:
    almost = replace(BEHIND, offsets={0: 29, 1: 10})
    assert step_after(almost) == Write(BEHIND.ends, is_last=True)
    assert step_after(almost, is_following=True) == Write(BEHIND.ends, is_last=False)


def test_a_table_at_its_goal_only_commits_for_another_reason() -> None:
    assert step_after(DONE) == Stop()
    assert step_after(replace(DONE, needs_commit=True)) == Write(DONE.offsets, is_last=True)


def test_an_end_before_the_offsets_moves_nothing_back() -> None:
    assert step_after(Loaded({0: 5, 1: 0}, {0: 2, 1: 1})) == Write({0: 5, 1: 1}, is_last=True)


def test_later_records_and_partitions_wait_for_the_next_round() -> None:
    grown = Loaded({0: 30, 1: 10, 2: 0}, {0: 31, 1: 10, 2: 1})
    assert step_after(BEHIND, Committed(), grown) == Stop()
    assert step_after(BEHIND, Committed(), grown, Started(False), grown) == Write(grown.ends, is_last=True)


def test_the_goal_follows_a_truncated_topic() -> None:
    assert step_after(BEHIND, Committed(), Loaded({0: 6, 1: 2}, {0: 7, 1: 2})) == Write({0: 7, 1: 2}, is_last=True)


def test_a_new_local_table_gets_all_records_at_once() -> None:
    assert step_after(NEW) == Write(NEW.ends, is_last=True)
    assert step_after(NEW, is_following=True) == FIRST_PART
    assert step_after(NEW, course=replace(COURSE, limits_first_commit=True)) == FIRST_PART


def test_a_commit_that_is_too_large_shrinks_for_good() -> None:
    assert step_after(NEW, TooLarge(6), NEW) == Write({0: 3, 1: 1}, is_last=False)
    assert step_after(NEW, TooLarge(6), Started(False), NEW) == Write({0: 3, 1: 1}, is_last=False)
    assert decide(COURSE, TooLarge(100))[0].records_max == 6
    assert decide(COURSE, TooLarge(0))[0].records_max == 1


def test_several_partitions_are_cut_at_the_same_time() -> None:
    table = replace(BEHIND, cuts_by_time=True)
    assert step_after(table) == FindCut(table.ends, 8)
    assert step_after(table, CutFound({0: 1, 1: 6})) == Write({0: 1, 1: 6}, is_last=False)
    # Many records can have the same time.
    assert step_after(table, CutFound({0: 0, 1: 10})) == Write({0: 0, 1: 8}, is_last=False)
    assert step_after(replace(table, offsets={0: 0, 1: 10})) == Write({0: 8, 1: 10}, is_last=False)
    assert step_after(replace(table, offsets={0: 29, 1: 9})) == Write(table.ends, is_last=True)


def test_a_retype_comes_first_and_is_repeated_until_it_succeeds() -> None:
    course = replace(COURSE, must_retype=True)
    assert step_after(DONE, course=course) == Retype(DONE.ends)
    assert step_after(BEHIND, Conflict(ERROR), BEHIND, course=course) == Retype(BEHIND.ends)
    assert step_after(BEHIND, Retyped(), BEHIND, course=course) == FIRST_PART


def test_a_table_that_began_without_types_is_not_retyped() -> None:
    assert step_after(NEW, Committed(), DONE, course=replace(COURSE, must_retype=True)) == Stop()


def test_an_export_only_gives_up_if_the_table_does_not_advance() -> None:
    failure = Conflict(ERROR)
    attempts = [BEHIND, failure] * (CONFLICTS_MAX - 1)
    assert step_after(*attempts, BEHIND, failure) == Fail(ERROR)
    assert step_after(*attempts, replace(BEHIND, offsets={0: 1, 1: 0}), failure) != Fail(ERROR)
    assert step_after(*attempts, Started(False), BEHIND, failure) != Fail(ERROR)


@pytest.mark.parametrize("seed", range(20))
def test_a_round_reaches_its_goal_in_commits_within_the_limit(seed: int) -> None:
    draw = Random(seed)
    goal = {partition: draw.randrange(50) for partition in range(draw.randint(1, 5))}
    offsets = dict.fromkeys(goal, 0)
    course, _ = decide(COURSE, Started(False))
    course, step = decide(course, Loaded(offsets, goal))
    while isinstance(step, Write):
        assert all(offsets[at] <= step.ends[at] <= goal[at] for at in goal)
        assert 0 < sum(step.ends.values()) - sum(offsets.values()) <= course.records_max
        assert step.is_last == (step.ends == goal)
        event = draw.choice([Committed(), Committed(), Conflict(ERROR), TooLarge(5)])
        if event == Committed():
            offsets = step.ends
        course, _ = decide(course, event)
        course, step = decide(course, Loaded(offsets, {at: end + 9 for at, end in goal.items()}))
    assert (step, offsets) == (Stop(), goal)
