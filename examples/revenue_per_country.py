"""Keep the revenue per country current while orders and customers change.

Two topics have the latest version of each order and customer. Their join goes to a
Parquet table, and the totals to SQLite. The topics of a `postgres-source` work too.
Needs `pip install polars pyarrow`.

Prints:

    at first: [('DE', 30), ('FR', 5)]
    order 1 is deleted: [('DE', 20), ('FR', 5)]
    ann has moved: [('FR', 25)]
    in the lake: [('2', 'FR'), ('3', 'FR')]
"""

import sqlite3
import tempfile
from contextlib import closing

import headwater
import polars as pl
from headwater import connect, streams

with (
    tempfile.TemporaryDirectory() as folder,
    closing(sqlite3.connect(f"{folder}/report.db")) as database,
    headwater.Broker(config={"group.initial.rebalance.delay.ms": 0}) as broker,
    headwater.Admin(broker) as admin,
    headwater.Producer(broker) as shop,
):
    for topic in ("orders", "customers"):
        admin.create_topic(topic, topic_config={"cleanup.policy": "compact"})
    job = streams.Job("countries", broker)
    orders = job.table("orders", "customer string, price long", key="id")
    customers = job.table("customers", "country string", key="name")
    sales = orders.join_table(customers, on="customer")
    sales.to("sales")
    sales.key_by("country").agg(total=streams.sum("price")).to("revenue")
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

    shop.produce("customers", {"country": "DE"}, key="ann")
    shop.produce("customers", {"country": "FR"}, key="bob")
    shop.produce("orders", {"customer": "ann", "price": 10}, key="1")
    shop.produce("orders", {"customer": "ann", "price": 20}, key="2")
    shop.produce("orders", {"customer": "bob", "price": 5}, key="3")
    print("at first:", report())

    shop.produce("orders", None, key="1")
    print("order 1 is deleted:", report())

    shop.produce("customers", {"country": "FR"}, key="ann")
    print("ann has moved:", report())

    headwater.export("sales", broker, f"{folder}/lake", current_state=True)
    print(
        "in the lake:",
        sorted(pl.read_parquet(f"{folder}/lake")["id", "country"].rows()),
    )
