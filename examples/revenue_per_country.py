"""Keep the revenue per country current while orders change.

The topic has the latest version of each order, and the totals go to SQLite.
For the topic of a `postgres-source`, add `envelope="debezium"` to `job.table`.
Needs `pip install polars`.

Prints:

    at first: [('DE', 30), ('FR', 5)]
    order 2 has moved: [('DE', 10), ('FR', 25)]
    order 1 is deleted: [('FR', 25)]
"""

import sqlite3
import tempfile
from contextlib import closing

import headwater
from headwater import connect, streams

with (
    tempfile.TemporaryDirectory() as folder,
    closing(sqlite3.connect(f"{folder}/report.db")) as database,
    headwater.Broker(config={"group.initial.rebalance.delay.ms": 0}) as broker,
    headwater.Admin(broker) as admin,
    headwater.Producer(broker) as shop,
):
    admin.create_topic("orders", config={"cleanup.policy": "compact"})
    job = streams.Job("countries", broker)
    orders = job.table("orders", "country string, price long", key="id")
    orders.key_by("country").agg(total=streams.sum("price")).to("revenue")
    sink = connect.SqlSink(
        topic="revenue",
        url=f"sqlite:///{folder}/report.db",
        table="revenue",
        mode="upsert",
        key=["country"],
    )

    def report() -> list[tuple[str, int]]:
        shop.flush()
        job.catch_up()
        connect.Runner({"report": sink}, broker).catch_up()
        return sorted(database.execute("select country, total from revenue"))

    shop.produce("orders", '{"country": "DE", "price": 10}', key="1")
    shop.produce("orders", '{"country": "DE", "price": 20}', key="2")
    shop.produce("orders", '{"country": "FR", "price": 5}', key="3")
    print("at first:", report())

    shop.produce("orders", '{"country": "FR", "price": 20}', key="2")
    print("order 2 has moved:", report())

    shop.produce("orders", None, key="1")
    print("order 1 is deleted:", report())
