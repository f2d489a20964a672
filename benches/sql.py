"""Measures what SQL and lazy frames save by reading only what a query needs.

The aims: one of the 19 fields of the flights at least twice as fast as all of them, and `LIMIT 10` or the last minute
of a 10 GB topic in under a second. Each time includes connecting, recognition and inference.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import shutil
import statistics
import sys
import tempfile
import time
import timeit
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import headwater
import polars as pl
from headwater import demo

PARTITIONS = 6
RECORDS_PER_SECOND = 1000


def seconds(query: Callable[[], object]) -> float:
    with contextlib.redirect_stderr(io.StringIO()):
        return statistics.median(timeit.repeat(query, number=1, repeat=3))


def fill(broker: headwater.Broker, topic: str, values: list[bytes], count: int) -> datetime:
    """Writes `count` records whose times end now. Returns the start of their last minute."""
    with headwater.Admin(broker) as admin:
        admin.create_topic(topic, partitions=PARTITIONS, config={"retention.ms": -1})
    end_ms, step_ms = int(time.time() * 1000), 1000 // RECORDS_PER_SECOND
    times = range(end_ms - count * step_ms, end_ms, step_ms)
    with headwater.Producer(broker, compression_type="none") as producer:
        for first in range(0, count, len(values)):
            some = times[first : first + len(values)]
            producer.produce_many(topic, values[: len(some)], timestamps=list(some))
    return datetime.fromtimestamp(end_ms / 1000 - 60, UTC)


def compare_fields(server: str) -> None:
    fields = headwater.infer_schema("flights", server, sample=100).names

    def in_sql(names: list[str]) -> float:
        query = "SELECT " + ", ".join(f'max("{name}")' for name in names) + " FROM flights"
        return seconds(lambda: headwater.sql(query, server))

    def in_polars(names: list[str]) -> float:
        return seconds(lambda: headwater.Topic("flights", server).lazy(sample=100).select(pl.max(*names)).collect())

    for engine, measure in (("SQL", in_sql), ("Polars", in_polars)):
        every, one = measure(fields), measure(["dep_delay"])
        print(f"{engine}: {len(fields)} fields {every:.3f} s, one field {one:.3f} s: {every / one:.2f}x (aim: 2x)")


def read_parts(server: str, minute: datetime, gigabytes: float) -> None:
    topic = headwater.Topic("large", server)
    queries = {
        "SQL: LIMIT 10": lambda: headwater.sql("FROM large LIMIT 10", server),
        "SQL: the last minute": lambda: headwater.sql(f"FROM large WHERE __timestamp >= '{minute}'", server),
        "Polars: head(10)": lambda: topic.lazy(sample=100).head(10).collect(),
        "Polars: the last minute": lambda: topic.lazy(sample=100).filter(pl.col("__timestamp") >= minute).collect(),
    }
    for name, query in queries.items():
        print(f"{name} of {gigabytes:g} GB: {seconds(query):.3f} s (aim: under 1 s)")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--flights", type=int, default=336_776, help="records for the comparison of fields")
    parser.add_argument("--gigabytes", type=float, default=10, help="size of the large topic")
    parser.add_argument("--data", type=Path, default=Path(__file__).parents[1] / ".cache", help="where to store it")
    options = parser.parse_args()
    options.data.mkdir(exist_ok=True)
    if shutil.disk_usage(options.data).free < 1.2e9 * options.gigabytes:
        sys.exit(f"error: {options.data} has too little space\nhint: use `--data` or `--gigabytes`")
    values = demo.load()[0].values
    with tempfile.TemporaryDirectory(dir=options.data) as data, headwater.Broker(data) as broker:
        fill(broker, "flights", values, options.flights)
        compare_fields(broker.bootstrap_servers)
        count = int(options.gigabytes * 1e9 / statistics.fmean(map(len, values)))
        read_parts(broker.bootstrap_servers, fill(broker, "large", values, count), options.gigabytes)


if __name__ == "__main__":
    main()
