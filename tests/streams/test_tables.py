"""Results that follow a changing table, compared with Polars on its current rows."""

from __future__ import annotations

import json
import random
from decimal import Decimal
from typing import Any

import polars as pl
import pytest
from headwater import Admin, Broker, Producer, streams
from headwater.errors import MisuseError, OffsetError
from support.stream_inputs import v
from support.stream_jobs import assert_same_rows, create, read_current, send

ROW = "id long, k string, v long"


def table(job: streams.Job | None = None, topic: str = "one") -> streams.Table:
    return (job or streams.Job("job")).table(topic, ROW, key="id", envelope="debezium")


def changes(*rows: tuple) -> pl.DataFrame:
    return pl.DataFrame(list(rows), ["__op", "id", "k", "v"], orient="row")


def write(broker: Broker, topic: str, *rows: tuple, partition: int | None = None) -> None:
    """Sends change events without `before`."""
    with Producer(broker) as producer:
        for op, *values in rows:
            after = dict(zip(("id", "k", "v"), values, strict=True)) if op in "rcu" else None
            event = json.dumps({"op": op, "before": None, "after": after, "source": {}})
            producer.produce(topic, event, key=json.dumps({"id": values[0]}) if values else None, partition=partition)


def history() -> tuple[pl.DataFrame, pl.DataFrame]:
    """Returns random changes with a truncation, and the rows that remain."""
    draw = random.Random(1)
    records = []
    rows = {}
    for n in range(200):
        key = draw.randrange(60)
        if n == 90:
            records.append(("t", None, None, None))
            rows.clear()
        elif draw.random() < 0.3:
            records.append(("d", key, None, None))
            rows.pop(key, None)
        else:
            group = draw.choice(["a", "b", "#", None, f"rare {n}"])
            value = draw.choice([None, *range(-3, 9)])
            rows[key] = ("u" if key in rows else "c", key, group, value)
            records.append(rows[key])
    return changes(*records), changes(*rows.values()).drop("__op")


SUBTRACTED = {
    "n": (streams.count(), pl.len()),
    "known": (streams.count("v"), v.count()),
    "total": (streams.sum("v"), v.sum()),
    "large": (streams.sum("v").filter(v > 3), v.filter(v > 3).sum()),
}
RECOMPUTED = SUBTRACTED | {
    "least": (streams.min("v"), v.min()),
    "most": (streams.max("v"), v.max()),
    "mean": (streams.mean("v"), v.mean()),
    "distinct": (streams.count_distinct("v"), v.drop_nulls().n_unique()),
    "newest": (streams.max_by("v", "id"), v.sort_by("id").last()),
}


@pytest.mark.long
@pytest.mark.parametrize(("batch_size", "is_compacted"), [(17, False), (1000, False), (17, True)])
@pytest.mark.parametrize("aggregates", [SUBTRACTED, RECOMPUTED], ids=["subtracted", "recomputed"])
def test_group_by(batch_size: int, is_compacted: bool, aggregates: dict[str, Any]) -> None:
    records, rows = history()
    if is_compacted:
        records = records.filter(pl.col("id").is_last_distinct())
    groups = table(streams.Job("job", batch_size=batch_size)).filter(v.ne_missing(0)).key_by("k")
    result = groups.agg(**{name: ours for name, (ours, _) in aggregates.items()})
    expected = rows.filter(v.ne_missing(0)).group_by("k").agg(each.alias(n) for n, (_, each) in aggregates.items())
    assert_same_rows(result.test(records, current=True), expected)


@pytest.mark.long
def test_other_transformations() -> None:
    (records, rows) = history()
    source = table(streams.Job("job", batch_size=37))
    twice = source.with_columns(v=pl.concat_list(v, v)).explode("v")
    sizes = source.key_by("k").agg(n=streams.count()).key_by("n").agg(len=streams.count())
    for result, expected in [
        (source, rows),
        (source.select(v * 2), rows.select(v * 2)),
        (twice.key_by().agg(v=streams.sum("v")), rows.select(v.sum() * 2)),
        (source.key_by().top(3, by="id"), rows.top_k(3, by="id")),
        (sizes, rows.group_by("k").len("n").group_by("n").len()),
    ]:
        assert_same_rows(result.test(records, current=True), expected)


@pytest.mark.parametrize(
    ("kind", "kept", "deleted"),
    [
        ("double", 0.1, 1e30),
        ("double", 0.1, float("nan")),
        ("long", 1, -(2**63)),
        ("decimal(38, 2)", Decimal("0.01"), Decimal("9" * 35 + ".99")),
    ],
)
def test_a_deleted_value_leaves_no_trace(kind: str, kept: Any, deleted: Any) -> None:
    source = streams.Job("job", batch_size=1).table("one", f"v {kind}", key="id")
    records = pl.DataFrame({"id": ["a", "b", "b"], "v": [kept, deleted, None], "__tombstone": [False, False, True]})
    assert source.key_by().agg(v=streams.sum("v")).test(records, current=True).item() == kept


def test_an_overflow_stops_the_job() -> None:
    with pytest.raises(streams.StateError, match="overflows"):
        table().key_by().agg(v=streams.sum("v")).test(changes(("c", 1, "a", 2**62), ("c", 2, "a", 2**62)))


def test_events_that_are_merged_with_a_table_stay() -> None:
    job = streams.Job("job", batch_size=1)
    total = table(job).merge(job.stream("two", ROW)).key_by("k").agg(v=streams.sum("v"))
    data = {"one": changes(("c", 1, "a", 1), ("d", 1, None, None)), "two": changes(*[("c", 1, "a", 10)] * 2)}
    assert total.test(data, current=True).rows() == [("a", 20)]


@pytest.mark.parametrize("batch_size", [1, 10])
def test_an_unchanged_large_value_keeps_its_group(batch_size: int) -> None:
    totals = table(streams.Job("job", batch_size=batch_size)).key_by("k").agg(v=streams.sum("v"))
    records = changes(("c", 1, "a", 1), ("u", 1, "__debezium_unavailable_value", 2))
    assert totals.test(records, current=True).rows() == [("a", 2)]


def test_only_totals_that_change_are_updated() -> None:
    counts = table(streams.Job("job", batch_size=1)).key_by("k").agg(n=streams.count())
    records = changes(("r", 1, "a", 1), ("u", 1, "a", 2), ("d", 7, None, None), ("c", 2, "a", 1))
    assert counts.test(records).rows() == [("a", 1), ("a", 2)]


def test_definitions_that_would_give_wrong_results() -> None:
    job = streams.Job("job")
    groups = table(job).key_by("k")
    for mistake, message in [
        (lambda: job.stream("two", ROW, envelope="debezium"), "job.table"),
        (lambda: job.stream("two", f"{ROW}, __op string", envelope="debezium"), "job.table"),
        (lambda: job.stream("two", ROW, envelope="debezium", changes="updates"), "`inserts` or `all`"),
        (lambda: job.stream("two", ROW, envelope="none", changes="all"), "`changes` has no effect"),
        (lambda: job.stream("two", ROW, value_format="bytes"), "`value_schema` has no effect"),
        (lambda: job.stream("one", ROW), "already reads `one`"),
        (lambda: groups.window("1d"), "group them by time"),
        (lambda: groups.deduplicate(within=None), "needs events"),
    ]:
        with pytest.raises(MisuseError, match=message):
            mistake()


def totals(broker: Broker, topic: str, **options: Any) -> streams.Job:
    job = streams.Job("job", broker, **options)
    table(job, topic).key_by("k").agg(v=streams.sum("v")).to("out")
    return job


def current(broker: Broker) -> dict[str, int]:
    return dict(read_current(broker, "out", "k string, v long").rows())


@pytest.mark.long
def test_tombstones_and_state_across_restarts(broker: Broker) -> None:
    job = streams.Job("job", broker)
    rows = table(job, "two")
    result = rows.key_by("k").agg(v=streams.sum("v"))
    result.to("out")
    rows.filter(v > 1).to("large")
    for records, expected, large in [
        ([("r", 1, "a", 1), ("r", 2, "a", 2), ("u", 3, "d", 4)], {"a": 3, "d": 4}, {2, 3}),
        ([("u", 3, "a", 1), ("d", 1)], {"a": 3}, {2}),
        ([("d", 2), ("d", 3)], {}, set()),
    ]:
        # Not where the default partitioner would put all of them.
        write(broker, "two", *records, partition=1)
        assert job.catch_up().records == len(records)
        assert current(broker) == dict(result.state().rows()) == expected
        assert set(read_current(broker, "large", ROW)["id"]) == large
    # Only the deletions are left, because the other partition may still have older rows of their keys.
    assert job.progress.state_rows == 3


@pytest.mark.long
def test_a_composite_key_and_special_values_across_restarts(broker: Broker) -> None:
    job = streams.Job("job", broker)
    rows = job.table("two", "id long, x double, at timestamp", key=["shop", "id"])
    result = rows.with_columns(day=pl.col("at").dt.date()).key_by("day").agg(x=streams.sum("x"))
    with Producer(broker) as producer:
        for shop, x, total in [("a", "Infinity", float("inf")), ("#", 0.1, float("inf")), ("a", None, 0.1)]:
            value = x and json.dumps({"x": x, "at": "2024-05-01T09:00:00Z"})
            producer.send("two", value, key=json.dumps({"id": 1, "shop": shop})).result()
            job.catch_up()
            assert result.state()["x"].to_list() == [total]


@pytest.mark.long
def test_a_truncation_reaches_all_tasks(broker: Broker) -> None:
    job = streams.Job("job", broker)
    rows = table(job)
    rows.key_by("k").agg(v=streams.sum("v")).to("out")
    job.stream("two", "id long").join_table(rows).to("joined")
    write(broker, "one", *(("r", n, "a", 1) for n in range(9)))
    job.catch_up()
    write(broker, "one", ("c", 20, "b", 1), ("t",), ("c", 1, "c", 5))
    job.catch_up()
    assert current(broker) == {"c": 5}
    write(broker, "one", ("t",))
    assert job.catch_up().state_rows == 0
    assert current(broker) == {}


def test_an_invalid_change_leaves_the_previous_row(broker: Broker) -> None:
    write(broker, "one", ("c", 1, "a", 1), ("u", 1, "a", "many"))
    with pytest.raises(streams.RecordError, match="offset 1"):
        totals(broker, "one").catch_up()
    assert totals(broker, "one", dead_letters="dead").catch_up().dead_letters == 1
    assert current(broker) == {"a": 1}


def test_rows_that_retention_has_deleted(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    write(broker, "one", ("r", 1, "a", 1), ("r", 2, "a", 2))
    Admin(broker).delete_records({("one", 0): 1})
    for _ in range(2):
        with pytest.raises(OffsetError, match="may lack rows"):
            totals(broker, "one").catch_up()
    totals(broker, "one", on_data_loss="warn").catch_up()
    assert "may lack rows" in caplog.text
    assert current(broker) == {"a": 2}


@pytest.mark.long
@pytest.mark.parametrize("value_format", ["json", "avro"])
@pytest.mark.parametrize("method", ["stream", "table"])
def test_changes_without_their_envelope(broker: Broker, method: str, value_format: str) -> None:
    row = {"id": 1, "k": "a", "v": 1}
    event = {"__key": "1", "op": "u", "before": row, "after": row, "source": {"ts_ms": 0}}
    send(broker, "one", pl.DataFrame([event]), key="__key", value_format=value_format)
    job = streams.Job("job", broker)
    getattr(job, method)("one", ROW, key="id", value_format=value_format).key_by("k").agg(n=streams.count()).to("out")
    if method == "table":
        job.catch_up()
        assert read_current(broker, "out", "k string, n long").rows() == [("a", 1)]
        return
    with pytest.raises(MisuseError, match='changes="inserts"'):
        job.catch_up()


def test_records_that_need_no_envelope(broker: Broker) -> None:
    create(broker, plain=1)
    send(broker, "plain", pl.DataFrame({"op": ["c"]}))
    write(broker, "one", ("c", 1, "a", 1))
    job = streams.Job("job", broker)
    job.stream("plain", ROW).to("out")
    job.stream("one", "before struct<id: long>", envelope="none").to("out")
    assert job.catch_up().written == 2
