"""Load CSV files into SQLite through a topic, keeping the latest row of each key.

Prints:

    [('coffee', 4), ('tea', 3)]
"""

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

import headwater
from headwater import connect

with tempfile.TemporaryDirectory() as folder, headwater.Broker() as broker:
    Path(folder, "1.csv").write_text("item,price\ntea,2\ncoffee,4\n")
    Path(folder, "2.csv").write_text("item,price\ntea,3\n")
    files = connect.FileSource(
        path=folder,
        pattern="*.csv",
        key=["item"],
        types={"price": "int"},
        topic="prices",
    )
    table = connect.SqlSink(
        topic="prices", url=f"sqlite:///{folder}/shop.db", table="prices", mode="upsert"
    )
    connect.Runner({"files": files, "table": table}, broker).catch_up()

    with closing(sqlite3.connect(f"{folder}/shop.db")) as database:
        print(database.execute("select * from prices order by item").fetchall())
