"""Joins of tables, compared with Polars on their current rows."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from typing import Any

import polars as pl
import pytest
from headwater import Broker, Producer, streams
from headwater.errors import MisuseError
from support.stream_jobs import assert_same_rows, create, read_current

ORDERS = "id long, customer long, price long"
CUSTOMERS = "id long, country string, boss long"


def history(seed: int, keys: int, count: int, **fields: Callable[[random.Random], Any]) -> pl.DataFrame:
    draw = random.Random(seed)
    rows = (
        {"id": draw.randrange(keys), "__tombstone": draw.random() < 0.2, **{n: f(draw) for n, f in fields.items()}}
        for _ in range(count)
    )
    return pl.DataFrame(rows)


def current(records: pl.DataFrame) -> pl.DataFrame:
    return records.unique("id", keep="last").filter(~pl.col("__tombstone")).drop("__tombstone")


def customer(draw: random.Random) -> int | None:
    return draw.choice([None, *range(12)])


DATA = {
    "orders": history(1, 40, 150, customer=customer, price=lambda draw: draw.randrange(100)),
    "customers": history(2, 12, 60, country=lambda draw: draw.choice(["DE", "FR", "NO"]), boss=customer),
}
O = current(DATA["orders"])  # noqa: E741
C = current(DATA["customers"])
TOTAL = {"price": streams.sum("price")}
# Each query, and the same in Polars.
QUERIES: dict[str, tuple[Callable[[Any, Any], Any], pl.DataFrame]] = {
    "foreign key": (lambda o, c: o.join_table(c, on="customer"), O.join(C, left_on="customer", right_on="id")),
    "left": (
        lambda o, c: o.join_table(c, on="customer", how="left"),
        O.join(C, left_on="customer", right_on="id", how="left"),
    ),
    "key": (lambda o, c: o.join_table(c), O.join(C, on="id")),
    "left by key": (lambda o, c: o.join_table(c, how="left"), O.join(C, on="id", how="left")),
    "aggregated": (
        lambda o, c: o.join_table(c, on="customer").key_by("country").agg(**TOTAL),
        O.join(C, left_on="customer", right_on="id").group_by("country").agg(pl.sum("price")),
    ),
    "of an aggregate": (
        lambda o, c: o.key_by("customer").agg(**TOTAL).join_table(c, on="customer").key_by("country").agg(**TOTAL),
        O.join(C, left_on="customer", right_on="id").group_by("country").agg(pl.sum("price")),
    ),
    "with an aggregate": (
        lambda o, c: c.join_table(o.key_by("customer").agg(**TOTAL), on="id", how="left"),
        C.join(O.group_by("customer").agg(pl.sum("price")), left_on="id", right_on="customer", how="left"),
    ),
    "twice": (
        lambda o, c: o.join_table(c, on="customer").join_table(c.select("id", "country"), on="boss"),
        O.join(C, left_on="customer", right_on="id").join(C["id", "country"], left_on="boss", right_on="id"),
    ),
    "itself": (lambda _, c: c.join_table(c, on="boss"), C.join(C, left_on="boss", right_on="id")),
    "one to many": (
        lambda o, c: c.join_table(o.key_by("customer"), on="id").key_by("id").agg(**TOTAL),
        C.join(O, left_on="id", right_on="customer").group_by("id").agg(pl.sum("price")),
    ),
    "filtered": (
        lambda o, c: o.join_table(c.filter(pl.col("country") != "DE"), on="customer"),
        O.join(C.filter(pl.col("country") != "DE"), left_on="customer", right_on="id"),
    ),
}


def tables(job: streams.Job) -> tuple[streams.Table, streams.Table]:
    return job.table("orders", ORDERS, key="id"), job.table("customers", CUSTOMERS, key="id")


@pytest.mark.long
@pytest.mark.parametrize("batch_size", [23, 1000])
@pytest.mark.parametrize("name", QUERIES)
def test_results_match_the_current_rows(name: str, batch_size: int) -> None:
    query, expected = QUERIES[name]
    result = query(*tables(streams.Job("job", batch_size=batch_size)))
    assert isinstance(result, streams.Table)
    assert_same_rows(result.test(DATA, current=True), expected)


def send(broker: Broker, topic: str, records: pl.DataFrame) -> None:
    with Producer(broker) as producer:
        for record in records.iter_rows(named=True):
            value = None if record.pop("__tombstone") else json.dumps(record)
            producer.produce(topic, value, key=str(record["id"]))


@pytest.mark.slow
@pytest.mark.parametrize("first", ["orders", "customers"])
def test_the_order_of_the_topics_and_restarts_change_nothing(broker: Broker, first: str) -> None:
    def run() -> dict[str, Any]:
        job = streams.Job("job", broker)
        both = tables(job)
        results = {name: QUERIES[name][0](*both) for name in ("left", "key", "of an aggregate")}
        for number, result in enumerate(results.values()):
            result.to(f"out-{number}")
        job.catch_up()
        return results

    create(broker, orders=3, customers=2)
    (second,) = DATA.keys() - {first}
    send(broker, first, DATA[first][:30])
    send(broker, second, DATA[second][:30])
    run()
    send(broker, first, DATA[first][30:])
    run()
    send(broker, second, DATA[second][30:])
    for number, (name, result) in enumerate(run().items()):
        assert_same_rows(read_current(broker, f"out-{number}", result.schema), QUERIES[name][1])
        assert_same_rows(result.state(), QUERIES[name][1])


def test_totals_of_a_stream_follow_the_table() -> None:
    job = streams.Job("job", batch_size=1)
    totals = job.stream("orders", ORDERS).key_by("customer").agg(**TOTAL)
    revenue = totals.join_table(tables(job)[1], on="customer").key_by("country").agg(**TOTAL)
    orders = pl.DataFrame({"id": [1, 2], "customer": [1, 2], "price": [30, 5]})
    customers = pl.DataFrame({"id": [1, 2, 1], "country": ["DE", "FR", "FR"], "boss": 0})
    assert revenue.test({"orders": orders, "customers": customers}, current=True).rows() == [("FR", 35)]


def test_a_change_of_other_columns_writes_nothing() -> None:
    orders, customers = tables(streams.Job("job", batch_size=1))
    data = {
        "orders": pl.DataFrame({"id": [1], "customer": 1, "price": 5}),
        "customers": pl.DataFrame({"id": 1, "country": "DE", "boss": range(5)}),
    }
    assert orders.join_table(customers.select("id", "country"), on="customer").test(data).rows() == [(1, 1, 5, "DE")]


def test_mistakes() -> None:
    job = streams.Job("job")
    (orders, customers) = tables(job)
    events = job.stream("one", ORDERS)
    for mistake, message in [
        (lambda: orders.join(customers, on="customer"), "join_table"),
        (lambda: orders.join_table(events), "expects a table"),
        (lambda: orders.join_table(customers.select("country")), "has no key"),
        (lambda: customers.join_table(orders, on="country"), "cannot join"),
        (lambda: orders.join_table(customers, how="outer"), "`inner` or `left`"),
        (lambda: orders.join_table(tables(streams.Job("other"))[1]), "different jobs"),
        (lambda: events.join_table(orders.key_by("customer").agg(**TOTAL)), "write the table to a topic"),
    ]:
        with pytest.raises(MisuseError, match=message):
            mistake()
