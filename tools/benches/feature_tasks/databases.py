"""SQL sinks and sources. The baselines use the same drivers. They are limits, because none writes exactly once."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Any

import polars as pl
import psycopg2
import psycopg2.extras
from headwater import connect
from headwater._runtime.topics import TABLE_CONFIG
from support import services
from support.pipelines import SqliteFile

from feature_tasks.pipelines import catch_up, scan, send
from feature_tasks.task import COLUMNS, Bench, Sides, Task, Tasks

TASKS = Tasks()
Database = SqliteFile | services.Database
UPSERT = "ON CONFLICT (id) DO UPDATE SET station = excluded.station, meters = excluded.meters, fare = excluded.fare"


def sqlite(bench: Bench) -> Database:
    return SqliteFile(bench.folder / "rides.db")


def postgres(bench: Bench) -> Database:
    return bench.stack.enter_context(services.Postgres(fsync=True)).create_database("rides")


def insert(database: Database, table: str, frame: pl.DataFrame, *, has_key: bool) -> None:
    key, conflict = ("PRIMARY KEY", UPSERT) if has_key else ("", "")
    database(f"CREATE TABLE {table} (id bigint {key}, station text, meters bigint, fare float8)")
    values = frame.select(COLUMNS).iter_rows()
    if isinstance(database, SqliteFile):
        with closing(sqlite3.connect(database.path)) as connection, connection:
            connection.executemany(f"INSERT INTO {table} VALUES (?, ?, ?, ?) {conflict}", values)
    else:
        with closing(psycopg2.connect(database.url)) as connection, connection:
            statement = f"INSERT INTO {table} VALUES %s {conflict}"
            psycopg2.extras.execute_values(connection.cursor(), statement, values, page_size=5000)


def select(database: Database, table: str) -> list[Any]:
    return database(f"SELECT {', '.join(COLUMNS)} FROM {table} ORDER BY id")


def sink(open_database: Callable[[Bench], Database], mode: Any, bench: Bench, size: int) -> Sides:
    database = open_database(bench)
    rides = bench.rides(size).select(COLUMNS)
    if mode == "upsert":
        topic = bench.topic(rides.with_columns(pl.col("id") * 7919 % (size // 2)), key="id")
        options = {"key": ["id"]}
    else:
        topic = bench.topic(rides)
        options = {}

    def ours(name: str) -> object:
        catch_up(bench, name, connect.SqlSink(url=database.url, topic=topic, table=name, mode=mode, **options))
        return partial(select, database, name)

    def baseline(name: str) -> object:
        changes = scan(bench, topic)
        latest = changes.unique("id", keep="last", maintain_order=True) if options else changes
        insert(database, name, latest, has_key=bool(options))
        return partial(select, database, name)

    return Sides(ours, baseline)


def source(open_database: Callable[[Bench], Database], bench: Bench, size: int) -> Sides:
    database = open_database(bench)
    insert(database, "rides", bench.rides(size), has_key=True)

    def ours(name: str) -> object:
        catch_up(bench, name, connect.SqlSource(url=database.url, table="rides", increasing="id", topic=name))
        return bench.read(name)

    def baseline(name: str) -> object:
        return send(bench, name, pl.DataFrame(select(database, "rides"), COLUMNS, orient="row"), key="id")

    return Sides(ours, baseline, partial(bench.create, topic_config=TABLE_CONFIG))


for system, opener in [("SQLite", sqlite), ("PostgreSQL", postgres)]:
    for mode in ("append", "upsert"):
        title = f"`SqlSink`, {mode} to {system}"
        TASKS.append(Task(title, "a scan and inserts in bulk", 100, 100_000, partial(sink, opener, mode)))
    title = f"`SqlSource` of {system}"
    TASKS.append(Task(title, "`fetchall` and `send_arrow`", 100, 100_000, partial(source, opener)))
