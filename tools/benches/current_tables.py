"""Measures tables that follow random changes: an export of the current state, and a join of two tables.

Each part runs in a separate process, so that its memory and its processor time are known.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import resource
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from typing import Any

import headwater
import numpy as np
import polars as pl
from headwater import lake, streams

CHUNK_ROWS = 100_000
CUSTOMERS = 50_000
random = np.random.default_rng(1)


def send_orders(producer: headwater.Producer, topic: str, ids: Any) -> None:
    rows = pl.DataFrame(
        {"id": ids, "customer": random.integers(CUSTOMERS, size=len(ids)), "price": random.random(len(ids))}
    )
    rows = rows.with_columns(note=pl.format("order of customer {}", "customer"))
    producer.send_arrow(topic, rows, key="id")


def send_customers(producer: headwater.Producer, ids: Any) -> None:
    rows = pl.DataFrame({"id": ids, "country": random.integers(200, size=len(ids))})
    producer.send_arrow("customers", rows, key="id")


def fill(producer: headwater.Producer, topic: str, rows: int) -> None:
    for first in range(0, rows, CHUNK_ROWS):
        send_orders(producer, topic, np.arange(first, min(first + CHUNK_ROWS, rows)))
    producer.flush()


def follow(address: str, to: str, format: str, seconds: int) -> tuple[int, float]:
    """Returns the largest lag in records, and the peak memory in MB."""
    with lake.Exporter("lake", address, to, format=format, commit_interval="30s") as exporter:
        lags = [0]
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(1)
            lags.append(headwater.scan("lake", address, start=dict(exporter.progress.end_offsets) or "latest").count())
    return max(lags), resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000


def join(address: str) -> float:
    """Catches up twice: with the tables, and with changes. Returns the changes per second of processor time."""
    job = streams.Job("join", address, state_bytes_max=8 << 30)
    orders = job.table("orders", "id long, customer long, price double", key="id")
    customers = job.table("customers", "id long, country long", key="id")
    orders.join_table(customers, on="customer").to("sales")
    with job, headwater.Producer(address) as producer:
        job.catch_up(progress=False)
        count = job.progress.records - CUSTOMERS
        job.stop()
        send_orders(producer, "orders", random.integers(count, size=count))
        send_customers(producer, random.integers(CUSTOMERS, size=count // 100))
        producer.flush()
        job.start()
        while not job.progress.records:
            time.sleep(0.01)
        began = time.process_time()
        done = job.progress.records
        job.catch_up(progress=False)
        return float((job.progress.records - done) / (time.process_time() - began))


def in_process(function: Callable[..., Any], *arguments: Any) -> Any:
    return ProcessPoolExecutor(1, multiprocessing.get_context("spawn")).submit(function, *arguments)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=5_000_000, help="rows of the exported table")
    parser.add_argument("--rate", type=int, default=10_000, help="changes per second")
    parser.add_argument("--seconds", type=int, default=100, help="how long the export follows them")
    parser.add_argument("--format", default="delta")
    parser.add_argument("--orders", type=int, default=500_000, help="rows of the joined table")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as to, headwater.Broker() as broker, headwater.Producer(broker) as producer:
        address = broker.bootstrap_servers
        if options.rows:
            fill(producer, "lake", options.rows)
            began = time.monotonic()
            in_process(
                partial(headwater.export, format=options.format, current_state=True, progress=False),
                "lake",
                address,
                to,
            ).result()
            print(f"first export: {options.rows:,} rows in {time.monotonic() - began:.1f} s")
            following = in_process(follow, address, to, options.format, options.seconds)
            due = time.monotonic()
            while not following.done():
                send_orders(producer, "lake", random.integers(options.rows, size=options.rate))
                time.sleep(max((due := due + 1) - time.monotonic(), 0))
            lag, megabytes = following.result()
            print(
                f"{options.rate:,} changes per second: lag up to {lag / options.rate:.0f} s, memory {megabytes:.0f} MB"
            )
        if options.orders:
            fill(producer, "orders", options.orders)
            send_customers(producer, np.arange(CUSTOMERS))
            producer.flush()
            os.environ["POLARS_MAX_THREADS"] = "1"
            print(f"join by a foreign key: {in_process(join, address).result():,.0f} changes per second on one core")


if __name__ == "__main__":
    main()
