"""Operators give the results of a plain loop over the whole input, for any batches and any order of partitions."""

from __future__ import annotations

import ast
import random
from collections import defaultdict
from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from xml.etree import ElementTree

import polars as pl
import pytest
from headwater import streams
from headwater.errors import MisuseError
from headwater.streams._operators.rows import describe_columns, identity
from support.stream_inputs import DATA, both, keyed, v, with_clock
from support.stream_jobs import EVENTS, assert_same_rows, events

any_batches = pytest.mark.parametrize("batch_size", [5, 1000])


@pytest.mark.long
@any_batches
@pytest.mark.parametrize(("every", "emit"), [(20, "final"), (7, "final"), (10, "updates")])
def test_windows(batch_size: int, every: int, emit: str) -> None:
    groups = defaultdict(list)
    for k, t, value, clock in sorted(with_clock("fast") + with_clock("slow"), key=lambda row: row[1]):
        for start in range(t - 19, t + 1):
            if start % every == 0 and start + 20 + 5 > clock:
                groups[k, start].append(value)
    functions = ["count", "sum", "mean", "min", "max", "first", "last"]
    expected = (
        pl.DataFrame([{"k": k, "window_start": start, "v": x} for (k, start), xs in groups.items() for x in xs])
        .group_by("k", "window_start")
        .agg(n=pl.len(), **{name: getattr(v, name)() for name in functions})
    )
    slow, fast = both(batch_size)
    windows = slow.merge(fast).key_by("k").window("20ms", every=f"{every}ms", grace="5ms", emit=emit)
    actual = windows.agg(n=streams.count(), **{name: getattr(streams, name)("v") for name in functions}).test(DATA)
    if emit == "updates":
        actual = actual.unique(["k", "window_start"], keep="last")
    assert_same_rows(actual.cast({"window_start": pl.Int64}), expected)


@pytest.mark.long
@any_batches
@pytest.mark.parametrize(("how", "left", "right"), [("inner", 0, 1), ("left", 0, 1), ("left", 1, 0), ("left", 1, 1)])
def test_joins_and_a_window_after_them(batch_size: int, how: str, left: int, right: int) -> None:
    on_time = [[row[:3] for row in with_clock(topic) if row[1] + 15 >= row[3]] for topic in DATA]
    rows = []
    for k, t, value in on_time[left]:
        partners = [row[1:] for row in on_time[right] if k is not None and row[0] == k and -12 <= row[1] - t <= 4]
        rows += [(k, t, value, *partner) for partner in partners or [(None, None)] * (how == "left")]
    expected = pl.DataFrame(rows, ["k", "t", "v", "t_right", "v_right"], orient="row")
    sides = [stream.key_by("k") for stream in both(batch_size)]
    joined = sides[left].join(sides[right], within=("12ms", "4ms"), grace="15ms", how=how)
    assert_same_rows(joined.test(DATA), expected)
    counts = joined.window("10ms").agg(len=streams.count()).test(DATA).cast({"window_start": pl.Int64})
    assert_same_rows(counts, expected.group_by("k", window_start=pl.col("t") // 10 * 10).len())


@any_batches
def test_a_window_of_windows_loses_nothing(batch_size: int) -> None:
    small = both(batch_size)[0].key_by("k").window("10ms", grace="40ms").agg(n=streams.count())
    large = small.with_columns(all=pl.lit(1)).key_by("all").window("50ms").agg(len=streams.sum("n"))
    expected = DATA["slow"].group_by(window_start=pl.col("t") // 50 * 50).len()
    assert_same_rows(large.test(DATA).cast({"window_start": pl.Int64}), expected)


@pytest.mark.parametrize("batch_size", [1, 2, 100])
def test_deduplication(batch_size: int) -> None:
    rows = events(("a", 8, 1), ("a", 8, 1), ("b", 9, 1), ("a", 9, 2), ("a", 18, 1), ("b", 20, 1), ("a", 40, 1))
    stream = keyed(batch_size=batch_size)
    assert stream.deduplicate("v", within="10ms").test(rows).equals(rows[[0, 2, 3, 5, 6]])
    assert stream.deduplicate(within=None).test(rows).equals(rows[[0, 2]])
    slow, fast = both(batch_size)
    unique = slow.merge(fast).key_by("k").deduplicate(within="10ms")
    data = {"slow": events(("b", 0, 0), ("a", 1, 0), ("a", 500, 0)), "fast": events(("a", 500, 0), ("c", 900, 0))}
    assert sorted(unique.test(data)["t"]) == [0, 1, 500, 900]


@pytest.mark.parametrize("batch_size", [1, 100])
@pytest.mark.parametrize("first", [0, 5000, 9999])
def test_a_dropped_copy_extends_the_time(batch_size: int, first: int) -> None:
    rows = events(*(("a", first + t, 0) for t in (0, 9000, 18_000, 28_000, 38_001)))
    assert keyed(batch_size=batch_size).deduplicate(within=10).test(rows).equals(rows[[0, 4]])


@any_batches
def test_deduplication_of_disordered_rows(batch_size: int) -> None:
    rows = with_clock("slow")
    kept = [
        row[:3] for n, row in enumerate(rows) if not any(k == row[0] and row[3] - c <= 9 for k, _, _, c in rows[:n])
    ]
    assert both(batch_size)[0].key_by("k").deduplicate(within="9ms").test(DATA).rows() == kept


@pytest.mark.parametrize(
    "values",
    [
        [0.0, -0.0],
        [float("nan"), -float("nan"), None],
        [[float("nan")], [float("inf")]],
        [{"a": [b"\xff"]}, {"a": [b""]}, {"a": None}, None],
    ],
)
def test_deduplication_compares_like_polars(values: list) -> None:
    column = pl.Series(values * 2)
    stream = keyed().map_batches(lambda batch: batch.with_columns(x=column.gather(batch["v"])))
    rows = events(*(("a", 0, n) for n in range(len(column))))
    assert len(stream.deduplicate("x", within=None).test(rows)) == column.n_unique()


def test_a_sum_does_not_wrap_around() -> None:
    with pytest.raises(streams.StateError, match="overflows"):
        keyed().agg(v=streams.sum("v")).test(events(("a", 0, 2**62), ("a", 0, 2**62)))


@pytest.mark.long
def test_a_state_of_many_runs() -> None:
    draw = random.Random(3)
    rows = events(*((str(draw.randrange(20_000)), n, n) for n in range(40_000)))
    stream = keyed(batch_size=1000)
    totals = stream.agg(v=streams.sum("v")).test(rows).unique("k", keep="last")
    assert_same_rows(totals, rows.group_by("k").agg(v.sum()))
    windows = stream.window("9s", grace="9s").agg(v=streams.sum("v")).test(rows)
    assert_same_rows(windows, rows.group_by("k", pl.col("t") // 9000).agg(v.sum()).drop("t"))


def test_only_closed_windows_are_final() -> None:
    counts = streams.Job("test").stream("in", "v long", key="k").window("1h").agg(n=streams.count())
    times = [datetime(2013, 1, 1, hour, tzinfo=UTC) for hour in (5, 6)]
    rows = pl.DataFrame({"k": "a", "v": 1, "__timestamp": times})
    assert counts.test(rows, close_windows=False).rows() == [("a", *times, 1)]


def test_transformations() -> None:
    rows = events(("a b", 0, 1), ("c", 1, 5), ("d", 2, None))
    assert [each.test(rows)["t"].to_list() for each in keyed().branch(v > 2, v > 0)] == [[1], [0], [2]]
    words = keyed().select(word=pl.col("k").str.split(" ")).explode("word")
    assert words.test(rows)["word"].to_list() == ["a", "b", "c", "d"]
    assert keyed().select(pl.all()).filter(pl.all().is_not_null()).test(rows).equals(rows[:2])
    assert keyed().select(one=pl.lit(1)).test(rows).rows() == [(1,)] * 3
    shuffled = (
        keyed().map_batches(lambda batch: batch.reverse().drop("t")).window("1ms", grace="0s").agg(v=streams.max("v"))
    )
    assert shuffled.test(rows)["v"].to_list() == [1, 5, None]


@pytest.mark.parametrize(
    "expression",
    [
        v.is_in([1, 2]),
        v.fill_null(0).clip(0, 3),
        pl.when(v > 1).then(pl.lit("x")).otherwise("k"),
        v.map_elements(int.bit_length, return_dtype=pl.Int64),
        pl.col("k").replace({"a": "b"}),
        pl.col("k").replace_strict({"a": 1}, default=0),
        pl.format("2013-01-0{}", v).str.to_date("%F"),
        pl.concat_list(v, v).list.eval(pl.element() * 2).list.sum(),
        pl.sum_horizontal(pl.selectors.integer()),
        pl.struct("k", "v").struct.field("v"),
        pl.from_epoch("t").dt.truncate("1h"),
    ],
)
def test_expressions_of_one_row_are_accepted(expression: pl.Expr) -> None:
    rows = events(("a", 0, 1), ("c", 1, 5))
    assert keyed().select(x=expression).test(rows).equals(rows.select(x=expression))


@pytest.mark.parametrize(
    ("define", "message"),
    [
        (lambda s: s.filter(v > v.mean()), "size of a batch"),
        (lambda s: s.with_columns(v.cum_sum().over("k")), "size of a batch"),
        (lambda s: s.select(pl.exclude("t", "v").str.head(1).shift()), "size of a batch"),
        (lambda s: s.select(pl.when(v == 7919).then(v.max())), "size of a batch"),
        (lambda s: s.select(v.forward_fill()), "size of a batch"),
        (lambda s: s.select(pl.len()), "size of a batch"),
        (lambda s: s.select(v.shift()), "size of a batch"),
        (lambda s: s.select(v.drop_nulls()), "size of a batch"),
        (lambda s: s.with_columns(pl.col("k").str.head(1)).agg(n=streams.count()), "key_by"),
        (lambda s: s.agg(n=streams.count()).window("1h"), "emits updates"),
        (lambda s: s.top(1, by="v").session("1h"), "emits updates"),
        (lambda s: s.join(s.top(1, by="v"), within=None), "emits updates"),
        (lambda s: s.agg(n=streams.count()).key_by("n").to("out"), "out of order"),
        (lambda s: s.top(0, by="v"), "at least 1"),
        (lambda s: s.top(1, by=-v), "with_columns"),
        (lambda s: s.top(1, by="v", descending=[True, False]), "one for each"),
        (lambda s: s.top(2, by="v").top(1, by="t"), "another name"),
        (
            lambda s: s.window("1h", grace="0s").agg(n=streams.count()).window("1d").top(1, by="n"),
            "two columns `window_start`",
        ),
        (lambda s: s.per_window(), "results of windows"),
        (lambda s: s.window("1d", time_zone="Berlin"), "unknown time zone"),
        (lambda s: s.window("1mo"), "cannot be months"),
        (lambda s: s.join(s, within=None, how="left"), "must be `inner`"),
        (lambda s: s.join(s, within=None, grace="1s"), "no late rows"),
        (lambda s: s.agg(n=streams.count().filter(v)), "true or false"),
        (lambda s: s.agg(n=streams.count().filter(v > v.mean())), "size of a batch"),
        (lambda s: s.to("out", value_format="csv"), "`json` or `avro`"),
        (lambda s: s.to("out", schema_registry="http://x"), "does not use"),
        (lambda s: (s.to("out"), s.select("v").to("out", value_format="avro")), "another format"),
        (lambda _: streams.Job("a").stream("in", EVENTS, time="t.x"), "unknown field"),
        (lambda _: streams.Job("a").stream("in", EVENTS, time=v.cum_max()), "size of a batch"),
        (lambda _: streams.Job("a").stream("in", EVENTS, time=v / 2), "has the type Float64"),
        (lambda s: s.agg(n=v.sum()), "streams.sum"),
        (lambda s: s.agg(n=streams.sum("k")), "of the type String"),
        (lambda s: s.agg(n=streams.sum("w")), "unknown column `w`"),
        (lambda s: s.window("soon"), "timedelta"),
        (lambda s: s.window("1m", every="2m"), "in no window"),
        (lambda s: s.join(s.key_by("v"), within="1s", grace="1s"), "same types"),
        (lambda s: s.merge(keyed()), "different jobs"),
        (lambda s: s.map_batches(lambda batch: batch.select("v")), "_row"),
        (lambda s: s.map_batches(lambda b: b.with_columns(k=pl.lit("x"))).test(events(("a", 0, 0))), "changed the key"),
    ],
)
def test_mistakes_are_rejected(define: Callable[[streams.Stream], object], message: str) -> None:
    with pytest.raises(MisuseError, match=message):
        define(keyed())


def test_the_picture_shows_every_step() -> None:
    job = streams.Job("test")
    job.stream("in", EVENTS).map_batches(lambda batch: batch).key_by("k").window("1h").agg(n=streams.count()).to("out")
    labels = [text.text for text in ElementTree.fromstring(job.graph()).findall("{*}text")]
    assert labels == ["in", "<lambda>", "key by k", "window 1h", "out"]


def test_the_text_in_stored_state_is_fixed() -> None:
    time = datetime(1970, 1, 2, tzinfo=UTC)
    rows = pl.DataFrame([{"a": 2.0, "b": time, "c": {"d": ["é\n"], "e": True}, "f": Decimal("1.50"), "g": b"\xff"}])
    assert describe_columns(rows.schema) == (
        "`a` float64, `b` timestamp(us, UTC), `c` struct<`d` list<string>, `e` boolean>, `f` decimal(38, 2), `g` binary"
    )
    assert rows.select(identity(rows.schema, rows.columns)).item() == (
        '{"0":4611686018427387904,"1":86400000000,"2":{"d":["é\\n"],"e":true},"3":"1.50","4":"ff"}'
    )


def test_operators_use_neither_the_cluster_nor_the_wall_clock() -> None:
    imported = set()
    for path in Path(streams.__file__).with_name("_operators").glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import | ast.ImportFrom):
                imported |= {f"{getattr(node, 'module', '')}.{each.name}".lstrip(".") for each in node.names}
    pure = (
        "headwater._sources.names.",
        "headwater._clients.read_options.CHANGES",
        "headwater._sources.order.",
        "headwater.errors.",
        "headwater.streams._errors.",
        "headwater.streams._operators.",
        "headwater.streams._zones.",
    )
    others = {
        name for name in imported if name.startswith(("headwater", "time", "datetime")) and not name.startswith(pure)
    }
    functions = ("key_partitions", "key_columns", "unchanged_fields")
    assert others == {f"headwater._headwater.{name}" for name in functions}


def test_late_rows_of_test_data_get_a_note(caplog):
    rows = streams.Job("late", "localhost:1").stream("in", "k string, t long", key="k", time="t")
    rows.session("1s", grace="1s").agg(n=streams.count()).test(
        pl.DataFrame({"k": "a", "t": [1714550400000, 1714550000000]})
    )
    assert "late rows in the test data: 1" in caplog.text
