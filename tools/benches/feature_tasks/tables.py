"""Scans, SQL and exports. The baselines read the same rows from a file, unless they need a topic."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import deltalake
import duckdb
import headwater
import numpy as np
import pandas as pd
import polars as pl
import pyarrow.parquet as pq
from headwater._headwater import forget_inferences

from feature_tasks.task import Bench, Sides, Task, Tasks, rows

TASKS = Tasks()
GROUP_BY = "SELECT station, is_member, sum(meters) FROM {} GROUP BY ALL ORDER BY ALL"


def first_read(_: str) -> None:
    """Makes each round infer the types again, as the baselines do."""
    forget_inferences()


@TASKS.add("`to_polars()`, nested", "Polars", 100, 500_000)
def to_polars(bench: Bench, size: int) -> Sides:
    rides = bench.nested_rides(size)
    topic = bench.topic(rides)
    path = bench.lines(rides)
    return Sides(
        lambda _: partial(rows, headwater.scan(topic, bench.address).to_polars()),
        lambda _: partial(rows, pl.read_ndjson(path)),
        first_read,
    )


@TASKS.add("`to_pandas()`", "pandas with pyarrow", 100, 500_000)
def to_pandas(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))
    path = bench.lines(bench.rides(size))
    return Sides(
        lambda _: partial(rows, headwater.scan(topic, bench.address).to_pandas()),
        lambda _: partial(rows, pd.read_json(path, lines=True, engine="pyarrow")),
        first_read,
    )


@TASKS.add("`to_polars()`, columns of 2,000 rows", "Polars", 50, 500)
def wide(bench: Bench, size: int) -> Sides:
    frame = pl.DataFrame(np.random.default_rng(bench.seed).lognormal(0, 3, (2000, size)))
    topic = bench.topic(frame)
    path = bench.lines(frame)
    return Sides(
        lambda _: partial(rows, headwater.scan(topic, bench.address).to_polars(), *frame.columns),
        lambda _: partial(rows, pl.read_ndjson(path), *frame.columns),
        first_read,
    )


@TASKS.add("`to_pandas()`, nullable integer columns of 2,000 rows", "pandas with pyarrow", 50, 500)
def wide_with_nulls(bench: Bench, size: int) -> Sides:
    numbers = pl.DataFrame(np.random.default_rng(bench.seed).integers(0, 1000, (2000, size)))
    frame = numbers.select(pl.when(pl.all() >= 100).then(pl.all()))
    topic = bench.topic(frame)
    path = bench.lines(frame)
    read_json = partial(pd.read_json, path, lines=True, engine="pyarrow", dtype_backend="numpy_nullable")
    return Sides(
        lambda _: partial(rows, headwater.scan(topic, bench.address).to_pandas(), *frame.columns),
        lambda _: partial(rows, read_json(), *frame.columns),
        first_read,
    )


@TASKS.add("`current_state`, keys", "a scan and Polars", 100, 250_000)
def current_state(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size * 2).with_columns(bicycle=pl.col("id") * 7919 % size), key="bicycle")
    scan = partial(headwater.scan, topic, bench.address)
    return Sides(
        lambda _: partial(rows, scan(current_state=True).to_polars()),
        lambda _: partial(rows, scan().to_polars().unique("bicycle", keep="last")),
        first_read,
    )


@TASKS.add("`sql()`", "an open DuckDB", 100, 1_000_000)
def query(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))
    path = bench.lines(bench.rides(size))
    database = bench.stack.enter_context(duckdb.connect())
    return Sides(
        lambda _: headwater.sql(GROUP_BY.format(topic), bench.address).fetchall(),
        lambda _: database.execute(GROUP_BY.format("read_json(?)"), [str(path)]).fetchall(),
        first_read,
    )


@TASKS.add("`sql()`, CTEs that are used twice", "an open DuckDB", 3, 30)
def query_with_steps(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(100))
    path = bench.lines(bench.rides(100))
    database = bench.stack.enter_context(duckdb.connect())
    steps = ", ".join(f"s{at + 1} AS (FROM s{at} WHERE id > (SELECT min(id) FROM s{at}) - 1)" for at in range(size))
    statement = f"WITH s0 AS (FROM {{}}), {steps} SELECT sum(meters) FROM s{size}"
    return Sides(
        lambda _: headwater.sql(statement.format(topic), bench.address).fetchall(),
        lambda _: database.execute(statement.format("read_json(?)"), [str(path)]).fetchall(),
        first_read,
    )


@TASKS.add("`sql()` with `lake=`", "an open DuckDB on its files", 100, 1_000_000)
def query_with_lake(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))
    table = bench.folder / topic
    headwater.export(topic, bench.address, table, progress=False)
    files = list(map(str, table.rglob("*.parquet")))
    database = bench.stack.enter_context(duckdb.connect())
    return Sides(
        lambda _: headwater.sql(GROUP_BY.format(topic), bench.address, lake=table).fetchall(),
        lambda _: database.execute(GROUP_BY.format("read_parquet(?)"), [files]).fetchall(),
    )


@TASKS.add("`send_arrow`", "Polars' `write_ndjson`", 100, 1_000_000)
def send_arrow(bench: Bench, size: int) -> Sides:
    rides = bench.rides(size)

    def ours(topic: str) -> object:
        with headwater.Producer(bench.address) as producer:
            producer.send_arrow(topic, rides)
        return bench.read(topic)

    return Sides(ours, lambda _: partial(lambda path: rows(pl.read_ndjson(path)), bench.lines(rides)), bench.create)


def parquet_rows(folder: Path) -> Callable[[], list[Any]]:
    return lambda: rows(pl.read_parquet(list(folder.rglob("*.parquet"))))


def exporting(bench: Bench, topic: str, name: str, **options: Any) -> object:
    headwater.export(topic, bench.address, bench.folder / name, progress=False, **options)
    return parquet_rows(bench.folder / name)


def export_parquet(options: dict[str, Any], copy_options: str, bench: Bench, size: int) -> Sides:
    rides = bench.rides(size).with_columns(zone=pl.col("meters") % 50)
    topic = bench.topic(rides)
    path = bench.lines(rides)

    def baseline(name: str) -> object:
        (bench.folder / name).mkdir()
        duckdb.execute(f"COPY (FROM '{path}') TO '{bench.folder / name}/0.parquet' (COMPRESSION zstd{copy_options})")
        return lambda: rows(pl.read_parquet([path for path in (bench.folder / name).rglob("*") if path.is_file()]))

    return Sides(partial(exporting, bench, topic, **options), baseline, first_read)


TASKS.append(Task("`export` to Parquet", "DuckDB", 100, 1_000_000, partial(export_parquet, {}, "")))
by_zone = partial(export_parquet, {"partition_by": "zone"}, ", PARTITION_BY zone")
TASKS.append(Task("`export` to 50 folders", "DuckDB", 1000, 1_000_000, by_zone))


@TASKS.add("`export` to Delta", "a scan and deltalake", 100, 1_000_000)
def export_delta(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))

    def baseline(name: str) -> object:
        deltalake.write_deltalake(bench.folder / name, headwater.scan(topic, bench.address).to_arrow())
        return parquet_rows(bench.folder / name)

    return Sides(partial(exporting, bench, topic, format="delta"), baseline, first_read)


@TASKS.add("`export` of small topics", "scans and pyarrow", 5, 200)
def export_many(bench: Bench, size: int) -> Sides:
    topics = [bench.topic(bench.rides(100), 1) for _ in range(size)]

    def baseline(name: str) -> object:
        (bench.folder / name).mkdir()
        for topic in topics:
            pq.write_table(headwater.scan(topic, bench.address).to_arrow(), bench.folder / name / f"{topic}.parquet")
        return parquet_rows(bench.folder / name)

    return Sides(partial(exporting, bench, "bench*"), baseline, first_read)
