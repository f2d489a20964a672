"""How one round of an export divides its records into commits, and when it ends."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from typing import Any
from unittest.mock import patch

import headwater
import pytest
from headwater.lake._commits import transfer
from headwater.lake._commits.positions import CommitBounds, advance_evenly
from headwater.lake._commits.writer import Writer
from headwater.lake._errors import ConflictError, TooManyChangesError
from headwater.lake._tables.table import CONFLICTS_MAX
from support.lakes import Lake


@contextmanager
def failing_commits(*errors: Exception | None) -> Iterator[list[tuple[int, bool]]]:
    """Gives each attempt the next of these results. Yields the number of records and `is_last` of each commit."""
    commit = Writer.commit
    results = iter(errors)
    commits = []

    def attempt(writer: Writer, feed: Any, table: Any, bounds: CommitBounds) -> None:
        if error := next(results, None):
            raise error
        commits.append((sum(bounds.ends.values()) - sum(bounds.before.offsets.values()), bounds.is_last))
        commit(writer, feed, table, bounds)

    with patch.object(Writer, "commit", attempt):
        yield commits


def test_partitions_advance_by_the_same_share() -> None:
    assert advance_evenly({0: 0, 1: 0}, {0: 30, 1: 10}, 8) == {0: 6, 1: 2}


def test_an_end_before_the_offsets_moves_nothing_back() -> None:
    assert advance_evenly({0: 5, 1: 0}, {0: 2, 1: 1}, 8) == {0: 5, 1: 1}


@pytest.mark.parametrize("seed", range(20))
def test_full_commits_reach_the_goal(seed: int) -> None:
    draw = Random(seed)
    goal = {partition: draw.randrange(50) for partition in range(draw.randint(1, 5))}
    offsets = dict.fromkeys(goal, 0)
    while offsets != goal:
        ends = advance_evenly(offsets, goal, 8)
        assert all(offsets[at] <= ends[at] <= goal[at] for at in goal)
        assert ends == goal or sum(ends.values()) - sum(offsets.values()) == 8
        offsets = ends


def test_later_records_and_partitions_wait_for_the_next_round(directory: Lake) -> None:
    def grow() -> None:
        headwater.Admin(directory.target).create_partitions(directory.topic, 3)
        with headwater.Producer(directory.target) as producer:
            for partition in (0, 2):
                producer.produce(directory.topic, '{"n": 9}', partition=partition)

    directory.send(4)
    done = directory.export(before_commit=grow, commit_records=2)
    assert (done.records, done.lag) == (4, 2)
    assert directory.export().records == 2


def test_a_commit_that_is_too_large_shrinks_for_the_rest_of_the_run(directory: Lake) -> None:
    directory.send(10)
    with failing_commits(TooManyChangesError(6), None, TooManyChangesError(100), None, TooManyChangesError(0)) as done:
        directory.export()
    assert done == [(4, False), (3, False), (1, False), (1, False), (1, True)]


def test_an_export_only_gives_up_if_the_table_does_not_advance(directory: Lake) -> None:
    conflicts = [ConflictError()] * (CONFLICTS_MAX - 1)
    directory.send(2)
    with failing_commits(*conflicts, None, *conflicts):
        assert directory.export(commit_records=1).records == 2
    directory.send(1)
    run = transfer.Transfer(directory.topic, directory.exporter()._settings, None, lambda: None)
    with failing_commits(*conflicts, ConflictError()), pytest.raises(ConflictError):
        run.catch_up(is_following=False)


def test_a_retype_is_repeated_until_it_succeeds_and_needs_types(directory: Lake) -> None:
    directory.send(2)
    with patch.object(transfer, "retype", side_effect=[ConflictError(), None]) as retype:
        directory.export(retype=True)
        assert retype.call_count == 0
        directory.export(retype=True)
        assert retype.call_count == 2
