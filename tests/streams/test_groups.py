"""Rankings, sessions, calendar windows and aggregates of updates, compared with plain loops over the whole input."""

from __future__ import annotations

import random
import shutil
from collections import Counter, defaultdict
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import polars as pl
import pytest
from headwater import streams
from headwater.streams import _zones as zones
from headwater.streams._operators import windows
from support.stream_inputs import DATA, both, keyed, v, with_clock
from support.stream_jobs import assert_same_rows, events

any_batches = pytest.mark.parametrize("batch_size", [13, pytest.param(1000, marks=pytest.mark.slow)])
AS_NUMBERS = pl.selectors.datetime().cast(pl.Int64)
# In the order that breaks ties, and with few different values.
ROWS = sorted(((k, t, x and x % 5, c) for k, t, x, c in with_clock("fast") + with_clock("slow")), key=lambda r: r[1])


def merged(batch_size: int) -> streams.Stream:
    slow, fast = both(batch_size)
    return slow.merge(fast).with_columns(v % 5).key_by("k")


def current(stream: streams.Stream, data: Any = DATA) -> Counter[tuple]:
    return Counter(stream.test(data, current=True).with_columns(AS_NUMBERS).rows())


def grouped(kind: str, emit: str, batch_size: int) -> tuple[Any, dict[tuple, list[tuple]]]:
    """Returns what has `agg` and `top`, and the times and values of each of its groups."""
    stream = merged(batch_size)
    groups = defaultdict(list)
    for k, t, value, clock in ROWS:
        if kind == "key":
            groups[k,].append((t, value))
        elif kind == "hopping":
            for start in range(t - 59, t + 1):
                if start % 25 == 3 and start + 65 > clock:
                    groups[k, start, start + 60].append((t, value))
        elif t + 25 >= clock:
            session = next((each for each in groups if each[0] == k and t <= each[2]), (k, t))
            groups[k, session[1], t + 12] = [*groups.pop(session, []), (t, value)]
    hopping = stream.window("60ms", every="25ms", offset="3ms", grace="5ms", emit=emit)
    return {"key": stream, "hopping": hopping, "session": stream.session("12ms", grace="25ms", emit=emit)}[kind], groups


any_groups = pytest.mark.parametrize(
    ("kind", "emit"),
    [("key", "updates"), ("hopping", "final"), ("hopping", "updates"), ("session", "final"), ("session", "updates")],
)


@pytest.mark.long
@any_batches
@any_groups
@pytest.mark.parametrize(("sign", "ties"), [(-1, False), (1, True)])
def test_top(batch_size: int, kind: str, emit: str, sign: int, ties: bool) -> None:
    windows, groups = grouped(kind, emit, batch_size)
    expected = []
    for group, rows in groups.items():
        rows.sort(key=lambda row: (row[1] is None, sign * (row[1] or 0)))
        expected += [(*group, n + 1, *row) for n, row in enumerate(rows) if n < 2 or (ties and row[1] == rows[1][1])]
    assert current(windows.top(2, by="v", descending=sign < 0, ties=ties)) == Counter(expected)


@pytest.mark.long
@any_batches
@any_groups
def test_aggregates(batch_size: int, kind: str, emit: str) -> None:
    windows, groups = grouped(kind, emit, batch_size)
    expected = []
    for group, rows in groups.items():
        known = [row for row in rows if row[1] is not None]
        large = [x for _, x in rows if x and x > 2]
        times = (best(known, key=lambda row: row[1], default=[None])[0] for best in (min, max))
        counts = len({x for _, x in known}), len(set(large)), len(large)
        expected.append((*group, *times, *counts, sum(large), [*large, None][0], [None, *large][-1]))
    result = windows.agg(
        lowest=streams.min_by("t", "v"),
        highest=streams.max_by("t", "v"),
        all=streams.count_distinct("v"),
        distinct=streams.count_distinct("v").filter(v > 2),
        n=streams.count().filter(v > 2),
        **{name: getattr(streams, name)("v").filter(v > 2) for name in ("sum", "first", "last")},
    )
    assert current(result) == Counter(expected)


def test_a_batch_of_hopping_windows_that_is_processed_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    top = grouped("hopping", "updates", 40)[0].top(1, by="v", ties=True)
    expected = current(top)
    monkeypatch.setattr("headwater.streams._operators.groups.COPIES_MAX", 50)
    assert current(top) == expected


def test_only_ranks_that_change_are_updated() -> None:
    rows = events(*(("a", t, value) for t, value in enumerate([9, 5, 1, 5, 7])))
    assert keyed(batch_size=1).top(2, by="v").test(rows)["rank", "v"].rows() == [(1, 9), (2, 5), (2, 7)]


@pytest.mark.parametrize("seed", range(4))
def test_sessions_in_any_order(seed: int) -> None:
    rows = events(*(("a", t, 0) for t in random.Random(seed).sample([0, 10, 20, 30, 41, 41], 6)))
    sessions = keyed(batch_size=1).session("10ms", grace="41ms").agg(n=streams.count())
    assert current(sessions, rows) == Counter([("a", 0, 40, 4), ("a", 41, 51, 2)])


def test_a_session_closes_when_no_row_can_extend_it() -> None:
    sessions = keyed(batch_size=1).session("10ms", grace="5ms").agg(n=streams.count())
    rows = events(("a", 0, 0), ("b", 15, 0), ("a", 10, 0), ("b", 25, 0), ("b", 26, 0))
    assert sessions.test(rows[:4], close_windows=False).is_empty()
    assert sessions.test(rows, close_windows=False)["k", "n"].rows() == [("a", 2)]


@pytest.mark.long
@any_batches
@any_groups
def test_results_are_aggregated_again(batch_size: int, kind: str, emit: str) -> None:
    # https://github.com/confluentinc/ksql/issues/1726
    windows, groups = grouped(kind, emit, batch_size)
    moved = windows.agg(n=streams.count()).filter(pl.col("n") % 5 != 1).with_columns(odd=pl.col("n") % 2).key_by("odd")
    again = moved if kind == "key" else moved.per_window()
    sizes = defaultdict(list)
    for (_, *bounds), rows in groups.items():
        if len(rows) % 5 != 1:
            sizes[(len(rows) % 2, *bounds)].append(len(rows))
    result = again.agg(total=streams.sum("n"), least=streams.min("n"), sizes=streams.count_distinct("n"))
    assert current(result) == Counter((*group, sum(ns), min(ns), len(set(ns))) for group, ns in sizes.items())
    subtracted = again.agg(total=streams.sum("n"), rows=streams.count())
    assert current(subtracted) == Counter((*group, sum(ns), len(ns)) for group, ns in sizes.items())


@any_batches
def test_a_leader_that_falls_back(batch_size: int) -> None:
    totals = both(batch_size)[0].key_by("k").agg(v=streams.sum("v"))
    expected = DATA["slow"].group_by("k").agg(v.sum()).sort("v", descending=True).with_row_index("rank", 1)
    assert current(totals.key_by("v").key_by().top(2, by="v")) == Counter(expected[:2].rows())


@any_batches
def test_a_join_without_a_time_limit_and_a_window_after_it(batch_size: int) -> None:
    slow, fast = (stream.key_by("k") for stream in both(batch_size))
    joined = slow.join(fast, within=None)
    expected = DATA["slow"].join(DATA["fast"], on="k")
    assert_same_rows(joined.test(DATA), expected)
    counts = expected.group_by("k", window_start=pl.max_horizontal("t", "t_right") // 10 * 10).len()
    windows = joined.window("10ms", grace="40ms").agg(len=streams.count())
    assert_same_rows(windows.test(DATA).with_columns(AS_NUMBERS), counts)


def test_a_join_without_a_time_limit_keeps_the_memory_limit() -> None:
    stream = keyed(state_bytes_max=1_000_000)
    with pytest.raises(streams.StateError, match=r"90,000 pairs.*hot"):
        stream.join(stream, within=None).test(events(*[("hot", 0, 0)] * 300))


def quarter_hours(day: str) -> list[int]:
    middle = int(datetime.fromisoformat(day).replace(tzinfo=UTC).timestamp())
    return [1000 * (middle + 900 * n) for n in range(-900, 900)]


any_clock_change = pytest.mark.parametrize(
    ("zone", "day"),
    [
        ("UTC", "1970-01-01"),
        ("Europe/Berlin", "2024-03-31"),
        ("Europe/Berlin", "2024-10-27"),
        # Midnight is skipped or repeated, the change is half an hour, and a whole day is skipped.
        ("America/Sao_Paulo", "2018-11-04"),
        ("America/Havana", "2023-11-05"),
        ("Australia/Lord_Howe", "2024-04-07"),
        ("Pacific/Apia", "2011-12-30"),
        ("Asia/Kathmandu", "2024-01-01"),
    ],
)


@any_clock_change
@pytest.mark.parametrize("hours", [(24, 24, 0), (24, 24, 2.5), (168, 168, 0), (168, 168, -24), (5, 2, 0)])
def test_windows_follow_the_clocks(zone: str, day: str, hours: tuple[float, ...]) -> None:
    # https://github.com/confluentinc/ksql/issues/4460, https://github.com/apache/flink/pull/28006
    size, every, offset = (timedelta(hours=each) for each in hours)
    monday = datetime.fromisoformat("1900-01-01")
    times = quarter_hours(day)
    groups = defaultdict(list)
    shown = monday
    for t in times:
        shown = max(shown, datetime.fromtimestamp(t / 1000, ZoneInfo(zone)).replace(tzinfo=None))
        start = shown - (shown - monday - offset) % every
        while start + size > shown:
            groups[start].append(t)
            start -= every
    counts = keyed().window(size, every=every, offset=offset, time_zone=zone, grace="0s").agg(n=streams.count())
    result = counts.test(events(*(("a", t, 0) for t in times)))
    assert result["window_start"].dtype.time_zone == zone
    actual = result.select(AS_NUMBERS.clip(times[0], times[-1] + 900_000), "n").rows()
    assert sorted(actual) == sorted((ts[0], ts[-1] + 900_000, len(ts)) for ts in groups.values())


@any_clock_change
def test_an_hour_always_has_60_minutes(zone: str, day: str) -> None:
    hours = keyed().window("1h", time_zone=zone, grace="0s").agg(n=streams.count())
    result = hours.test(events(*(("a", t, 0) for t in quarter_hours(day))))
    assert set(result["n"][1:-1]) == {4}
    assert result["window_start"][-1].minute == 0


def test_days_follow_the_newest_rules_of_a_time_zone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    # In a database that is newer than that of Polars, Vancouver has the rules of Phoenix: 7 hours behind UTC all year.
    for version, rules in {"2000a": "Asia/Tokyo", "2999a": "America/Phoenix"}.items():
        (tmp_path / version / "America").mkdir(parents=True)
        (tmp_path / version / "tzdata.zi").write_text(f"# version {version}\n")
        source = next(each / rules for each in zones._databases() if (each / rules).is_file())
        shutil.copy(source, tmp_path / version / "America/Vancouver")
    monkeypatch.setattr(zones, "TZPATH", [tmp_path / "2000a", tmp_path / "2999a"])
    monkeypatch.setattr(windows, "find_zone", zones.find_zone.__wrapped__)
    days = (
        keyed().window("1d", time_zone="America/Vancouver", grace="0s").agg(n=streams.count()).select(AS_NUMBERS, "n")
    )
    summer, winter = (1000 * int(datetime(2020, month, 1, 7, tzinfo=UTC).timestamp()) for month in (7, 12))
    assert days.test(events(("a", summer, 0))).rows() == [(summer, summer + 86_400_000, 1)]
    assert not caplog.text
    assert days.test(events(("a", winter, 0))).rows() == [(winter, winter + 86_400_000, 1)]
    assert "Polars has other rules for America/Vancouver" in caplog.text


def test_a_day_of_25_hours_closes_at_its_end() -> None:
    midnight = 1_729_980_000_000
    hour = 3_600_000
    days = keyed(batch_size=1).window("1d", time_zone="Europe/Berlin", grace="0s").agg(n=streams.count())
    days = days.select(pl.col("window_start").dt.date(), "n")
    rows = events(*(("a", midnight + t, 0) for t in (0, 25 * hour - 1, 1, 25 * hour, 2)))
    assert days.test(rows[:1]).rows() == [(date(2024, 10, 27), 1)]
    assert days.test(rows, close_windows=False).rows() == [(date(2024, 10, 27), 3)]
