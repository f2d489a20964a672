"""Join the changes of a database with a stream, and keep the result in a lake table.

Orders are rows in SQLite, and payments are events. Which orders were paid
within ten minutes? Each step remembers its position, so the second round only
processes what is new. Needs `pip install polars pyarrow`.

Prints:

    first round: [(1, 'tea', 4)]
    second round: [(1, 'tea', 4), (2, 'cake', 6), (3, 'soup', None)]
"""

import sqlite3
import tempfile
from contextlib import closing

import headwater
import polars as pl
from headwater import connect, streams

with (
    tempfile.TemporaryDirectory() as folder,
    closing(sqlite3.connect(f"{folder}/shop.db", isolation_level=None)) as shop,
    headwater.Broker(config={"group.initial.rebalance.delay.ms": 0}) as broker,
    headwater.Producer(broker) as till,
):
    shop.execute("create table orders (id integer primary key, item text, at text)")
    changes = connect.SqlSource(
        url=f"sqlite:///{folder}/shop.db",
        table="orders",
        increasing="id",
        topic="orders",
    )

    job = streams.Job("billing", broker)
    orders = job.stream("orders", "id long, item string, at timestamp", time="at")
    payments = job.stream("payments", "id long, euros long, at timestamp", time="at")
    paid = orders.key_by("id").join(
        payments.key_by("id"), within="10m", grace="10m", how="left"
    )
    paid.to("paid")

    def update_lake(*, is_closing_time: bool) -> list[tuple[int, str, int | None]]:
        till.flush()
        connect.Runner({"shop": changes}, broker).catch_up()
        job.catch_up(close_windows=is_closing_time)
        headwater.export("paid", broker, f"{folder}/paid")
        table = pl.read_parquet(f"{folder}/paid/**/*.parquet")
        return table.select("id", "item", "euros").sort("id").rows()

    shop.execute("insert into orders values (1, 'tea', '2024-05-01T09:00:00Z')")
    shop.execute("insert into orders values (2, 'cake', '2024-05-01T09:01:00Z')")
    till.produce("payments", {"id": 1, "euros": 4, "at": "2024-05-01T09:02:00Z"})
    print("first round:", update_lake(is_closing_time=False))

    shop.execute("insert into orders values (3, 'soup', '2024-05-01T09:05:00Z')")
    till.produce("payments", {"id": 2, "euros": 6, "at": "2024-05-01T09:08:00Z"})
    print("second round:", update_lake(is_closing_time=True))
