"""The planner decides which records an attempt reads, and when it needs more. These tests need no broker."""

from __future__ import annotations

from dataclasses import replace

import pytest
from headwater._duckdb.planner import Effort, Found, Need, Search, Selection, adjust, search, widen
from headwater._duckdb.query import Condition, Expression, Limit, Purpose
from headwater._sources.names import DECODED, RAW
from headwater._sources.pushdown import ALL, Where

FAILED = Effort(failure="a field is missing")
SOME_KEYS = Where(offsets=(5, None), keys=frozenset([b"a"]))


def limited(largest: str | None = None, compared: str | None = None) -> Need:
    """Returns the need of a limit, with a condition on the column `compared`."""
    conditions = (Condition((compared,), Expression(None), "="),) if compared else ()
    return Need(filters=(conditions,), limit=Limit((), (largest,) if largest else None))


def test_a_limit_can_only_take_the_largest_values_of_an_index() -> None:
    assert adjust(limited(), DECODED, Effort()).limit
    assert adjust(limited("__offset"), DECODED, Effort()).limit
    assert adjust(limited("timestamp"), RAW, Effort()).limit
    assert adjust(limited("timestamp"), DECODED, Effort()).limit is None


def test_a_failure_adds_all_columns_unless_no_field_is_used() -> None:
    field = Need(frozenset(["n"]), uses_all=False)
    offset = Need(frozenset(["__offset"]), uses_all=False)
    assert not adjust(field, DECODED, Effort()).uses_all
    assert adjust(field, DECODED, FAILED).uses_all
    assert not adjust(offset, DECODED, FAILED).uses_all


@pytest.mark.parametrize(
    ("need", "counts", "searches", "expected"),
    [
        (limited(), [5, 10], 0, Search("first", 15, 0)),
        (limited(), [2_000_000], 0, Search("first", 2_000_000, 0)),
        (limited("__timestamp"), [5], 0, Search("newest", 5, 0)),
        (limited("__timestamp"), [0], 0, Search("first", 0, 0)),
        (limited("__offset"), [5], 0, Search("largest offsets", 5, 0)),
        (limited(compared="__key"), [5, 10], 0, Search("first", 15, 5)),
        (limited(compared="__key"), [5], 1, Search("first", 30_000, 5)),
        (limited(compared="n"), [5], 0, Search("first", 1000, 5)),
        (limited(compared="n"), [5], 2, Search("first", 900_000, 5)),
        (limited(compared="n"), [5], 3, None),
    ],
)
def test_a_search_grows_until_it_reads_all_records(
    need: Need, counts: list[int], searches: int, expected: Search | None
) -> None:
    assert search(need, counts, DECODED, Effort(searches)) == expected


def test_keys_of_another_type_are_not_selected() -> None:
    found = Found(frozenset(), has_other_key_type=True)
    wider = widen(Selection(Need(), SOME_KEYS), found)
    assert wider == Selection(Need(), Where(offsets=(5, None)))
    assert widen(wider, found) is None


def test_a_missing_field_with_another_meaning_needs_all_records() -> None:
    need = replace(limited(), ambiguous_names=frozenset(["user"]))
    selection = Selection(need, SOME_KEYS)
    missing = Found(frozenset(["n"]))
    assert widen(selection, missing) == Selection(replace(need, limit=None), ALL, "user")
    assert widen(selection, Found(frozenset(["user"]))) is None
    assert widen(selection, missing._replace(is_whole=True)) is None
    assert widen(selection, missing._replace(is_inferred=False)) is None
    assert widen(Selection(replace(need, purpose=Purpose.DESCRIBE), ALL), missing) is None


def test_a_field_that_a_condition_has_taken_for_a_clock_needs_all_records() -> None:
    clock = frozenset(["current_date"])
    need = replace(limited(compared="__timestamp"), columns=clock)
    assert widen(Selection(need, SOME_KEYS), Found(clock)) == Selection(replace(need, limit=None), ALL, "current_date")
    assert widen(Selection(need, SOME_KEYS), Found(frozenset())) is None
