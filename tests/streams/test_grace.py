"""With times from the values, only the user can say how late a record may be."""

from __future__ import annotations

import re
from typing import Any

import pytest
from headwater import streams
from headwater.errors import MisuseError
from headwater.streams._operators.task import JobPlan
from support.stream_inputs import keyed
from support.stream_jobs import EVENTS, events

N = {"n": streams.count()}
OPERATORS = {
    "tumbling": lambda rows, **grace: rows.window("1m", **grace).agg(**N),
    "hopping": lambda rows, **grace: rows.window("1m", every="10s", emit="updates", **grace).top(1, by="v"),
    "session": lambda rows, **grace: rows.session("1500ms", **grace).agg(**N),
    "join": lambda rows, **grace: rows.join(rows, within=("1s", "2m"), **grace),
}
any_operator = pytest.mark.parametrize("operator", OPERATORS.values(), ids=OPERATORS)


def definition(stream: streams.Stream) -> dict[str, str]:
    return {
        name: text for name, text in JobPlan(stream._node.lineage(), {"in": 1}).definition.items() if " " not in name
    }


@any_operator
def test_the_hint_names_the_grace_that_fits_a_state_without_one(operator: Any) -> None:
    with pytest.raises(MisuseError, match="needs a `grace`") as raised:
        operator(keyed())
    grace = re.findall(r'grace="(\w+)"', raised.value.hint)[-1]
    by_default = operator(streams.Job("test").stream("in", EVENTS, key="k"))
    assert definition(operator(keyed(), grace=grace)) == definition(by_default)


@any_operator
def test_other_steps_do_not_hide_the_time(operator: Any) -> None:
    job = streams.Job("test")
    plain = job.stream("plain", EVENTS, key="k")
    rows = plain.merge(job.stream("in", EVENTS, time="t")).key_by("k").deduplicate("v", within=None)
    with pytest.raises(MisuseError, match="needs a `grace`"):
        operator(rows.join(plain, within=None).select("k", "v"))


@any_operator
def test_results_need_no_grace(operator: Any) -> None:
    rows = keyed()
    operator(rows.window("1s", grace=0).agg(v=streams.sum("v")).select("k", "v"))
    operator(rows.join(rows, within="1s", grace=0).select("k", "v"))


def test_a_record_within_the_grace_counts() -> None:
    rows = events(("a", 61_000, 0), ("a", 59_000, 0))
    assert keyed().window("1m", grace="5s").agg(**N).test(rows)["n"].to_list() == [1, 1]


def test_deduplication_keeps_a_late_row_that_is_no_copy() -> None:
    rows = events(("a", 61_000, 0), ("b", 0, 0), ("b", 0, 0))
    assert keyed().deduplicate(within="1s").test(rows).equals(rows[:2])


@any_operator
def test_without_a_grace_a_late_timestamp_stops_the_job(operator: Any) -> None:
    rows = events(("a", 7_200_000, 0), ("a", 0, 0)).with_columns(__timestamp="t")

    def result(**options: Any) -> Any:
        return operator(streams.Job("test").stream("in", EVENTS, key="k"), **options)

    with pytest.raises(streams.RecordError, match=r"offset 1.* is 2:00:00 behind") as raised:
        result().test(rows)
    [grace] = re.findall(r'grace="(\w+)"', raised.value.hint)
    first_only = result().test(rows[:1])
    assert result(grace=grace).test(rows).equals(first_only)
    assert result(late="late").test(rows).equals(first_only)
    assert len(result(grace="3h").test(rows)) == 2 * len(first_only)
