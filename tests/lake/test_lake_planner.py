"""What an export does next, without a topic or a table."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
from headwater.lake._commits.planner import Loaded, Planner, Retype, Write
from headwater.lake._tables.table import CONFLICTS_MAX

PLANNER = Planner(records_max=8)
FOLLOWING = replace(PLANNER, is_following=True)
BEHIND = Loaded(offsets={0: 0, 1: 0}, ends={0: 30, 1: 10}, has_types=True)
NEW = replace(BEHIND, has_types=False, is_new_and_local=True)
DONE = replace(BEHIND, offsets=BEHIND.ends)
FIRST_PART = Write({0: 6, 1: 2}, is_last=False)
ERROR = RuntimeError()


def step_at(
    first: Loaded, *later: Loaded, planner: Planner = PLANNER, cut: dict[int, int] | None = None
) -> Retype | Write | None:
    """Returns the step after these loads of one round. A cut by time is only expected with `cut`."""

    def cut_by_time(goal: dict[int, int], records_max: int) -> dict[int, int]:
        assert cut
        assert (goal, records_max) == (first.ends, planner.records_max)
        return cut

    planner = planner.new_round(first)
    for table in later:
        planner = planner.after_load(table)
    return planner.next_step([first, *later][-1], cut_by_time)


def test_partitions_advance_by_the_same_share() -> None:
    assert step_at(BEHIND) == FIRST_PART


def test_only_a_run_that_ends_has_a_last_commit() -> None:
    almost = replace(BEHIND, offsets={0: 29, 1: 10})
    assert step_at(almost) == Write(BEHIND.ends, is_last=True)
    assert step_at(almost, planner=FOLLOWING) == Write(BEHIND.ends, is_last=False)


def test_a_table_at_its_goal_only_commits_for_another_reason() -> None:
    assert step_at(DONE) is None
    assert step_at(replace(DONE, needs_commit=True)) == Write(DONE.offsets, is_last=True)


def test_an_end_before_the_offsets_moves_nothing_back() -> None:
    assert step_at(Loaded({0: 5, 1: 0}, {0: 2, 1: 1})) == Write({0: 5, 1: 1}, is_last=True)


def test_later_records_and_partitions_wait_for_the_next_round() -> None:
    grown = Loaded({0: 30, 1: 10, 2: 0}, {0: 31, 1: 10, 2: 1})
    assert step_at(BEHIND, grown) is None
    assert step_at(grown, planner=PLANNER.new_round(BEHIND).after_load(grown)) == Write(grown.ends, is_last=True)


def test_the_goal_follows_a_truncated_topic() -> None:
    assert step_at(BEHIND, Loaded({0: 6, 1: 2}, {0: 7, 1: 2})) == Write({0: 7, 1: 2}, is_last=True)


def test_a_new_local_table_gets_all_records_at_once() -> None:
    assert step_at(NEW) == Write(NEW.ends, is_last=True)
    assert step_at(NEW, planner=FOLLOWING) == FIRST_PART
    assert step_at(NEW, planner=replace(PLANNER, limits_first_commit=True)) == FIRST_PART


def test_a_commit_that_is_too_large_shrinks_for_good() -> None:
    assert step_at(NEW, planner=PLANNER.new_round(NEW).with_smaller_commits(6)) == Write({0: 3, 1: 1}, is_last=False)
    assert PLANNER.with_smaller_commits(100).records_max == 6
    assert PLANNER.with_smaller_commits(0).records_max == 1


def test_several_partitions_are_cut_at_the_same_time() -> None:
    table = replace(BEHIND, cuts_by_time=True)
    assert step_at(table, cut={0: 1, 1: 6}) == Write({0: 1, 1: 6}, is_last=False)
    # Many records can have the same time.
    assert step_at(table, cut={0: 0, 1: 10}) == Write({0: 0, 1: 8}, is_last=False)
    assert step_at(replace(table, offsets={0: 0, 1: 10})) == Write({0: 8, 1: 10}, is_last=False)
    assert step_at(replace(table, offsets={0: 29, 1: 9})) == Write(table.ends, is_last=True)


def test_a_retype_comes_first_and_is_repeated_until_it_succeeds() -> None:
    planner = replace(PLANNER, must_retype=True)
    assert step_at(DONE, planner=planner) == Retype(DONE.ends)
    assert step_at(BEHIND, BEHIND, planner=planner.after_conflict(ERROR)) == Retype(BEHIND.ends)


def test_a_table_that_began_without_types_is_not_retyped() -> None:
    assert step_at(NEW, DONE, planner=replace(PLANNER, must_retype=True)) is None


def test_an_export_only_gives_up_if_the_table_does_not_advance() -> None:
    planner = PLANNER.new_round(BEHIND)
    for _ in range(CONFLICTS_MAX - 1):
        planner = planner.after_conflict(ERROR).after_load(BEHIND)
    with pytest.raises(RuntimeError):
        planner.after_conflict(ERROR)
    assert planner.after_load(replace(BEHIND, offsets={0: 1, 1: 0})).after_conflict(ERROR).failures == 1
    assert planner.new_round(BEHIND).after_conflict(ERROR).failures == 1


@pytest.mark.parametrize("seed", range(20))
def test_a_round_reaches_its_goal_in_commits_within_the_limit(seed: int) -> None:
    draw = Random(seed)
    goal = {partition: draw.randrange(50) for partition in range(draw.randint(1, 5))}
    offsets = dict.fromkeys(goal, 0)
    table = Loaded(offsets, goal)
    planner = PLANNER.new_round(table)
    while step := planner.next_step(table, pytest.fail):
        assert isinstance(step, Write)
        assert all(offsets[at] <= step.ends[at] <= goal[at] for at in goal)
        assert 0 < sum(step.ends.values()) - sum(offsets.values()) <= planner.records_max
        assert step.is_last == (step.ends == goal)
        if draw.random() < 0.5:
            offsets = step.ends
        else:
            planner = draw.choice([planner.after_conflict(ERROR), planner.with_smaller_commits(5)])
        table = Loaded(offsets, {at: end + 9 for at, end in goal.items()})
        planner = planner.after_load(table)
    assert offsets == goal
