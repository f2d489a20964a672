"""Asks four questions of a topic alone, of the topic with its exported table, and of DuckDB on the table's files.

All but the last 10,000 records are exported, into a folder for each day. Each query gets a new connection, and starts
without a schema. The files and the topic are in the page cache. DuckDB lacks the last records, so its result is not
compared.

Aim: a query with `lake=` takes at most 1.5 times as long as DuckDB on the files, plus 50 ms.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any

import duckdb
import headwater
from headwater._headwater import forget_inferences
from results import record

QUERIES = {
    "GROUP BY": "SELECT country, count(*), sum(amount) FROM {} GROUP BY ALL ORDER BY ALL",
    "WHERE id = 123456": "SELECT id, country, amount FROM {} WHERE id = 123456",
    "one key": "SELECT count(*), sum(amount) FROM {} WHERE __key = 'user-7'",
    "one hour": "SELECT count(*), sum(amount) FROM {} "
    "WHERE __timestamp >= '2026-01-01 05:00Z' AND __timestamp < '2026-01-01 06:00Z'",
}
#: 1 January 2026. A day has 864,000 events.
START_MS = 1_767_225_600_000
INTERVAL_MS = 100
UNEXPORTED_ROWS = 10_000
TOPIC = "the topic"
LAKE = "with `lake=`"
FILES = "DuckDB on the files"


def send(broker: headwater.Broker, numbers: range) -> None:
    with headwater.Producer(broker) as producer:
        for n in numbers:
            value = f'{{"id": {n}, "country": "c{n * 7 % 31}", "amount": {n * 13 % 1000}, "note": "order {n % 977}"}}'
            producer.produce("events", value, key=f"user-{n * 31 % 100_003}", timestamp=START_MS + n * INTERVAL_MS)


def timed(work: Callable[[], Any]) -> tuple[Any, float]:
    forget_inferences()
    start = time.perf_counter()
    with contextlib.redirect_stderr(io.StringIO()):
        rows = work().fetchall()
    return rows, time.perf_counter() - start


def measure(query: str, broker: headwater.Broker, lake: Path, rounds: int) -> dict[str, list[float]]:
    """Returns the seconds of each round. The contestants take turns, so that other load affects them alike."""
    contestants = {
        TOPIC: lambda: headwater.sql(query.format("events"), broker),
        LAKE: lambda: headwater.sql(query.format("events"), broker, lake=lake),
        FILES: lambda: duckdb.connect().execute(query.format(f"'{lake}/events/*/*.parquet'")),
    }
    seconds: dict[str, list[float]] = {name: [] for name in contestants}
    for _ in range(rounds):
        results = {}
        for name, work in contestants.items():
            results[name], took = timed(work)
            seconds[name].append(took)
        assert results[LAKE] == results[TOPIC], query
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=8_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    exported = options.rows - UNEXPORTED_ROWS

    with tempfile.TemporaryDirectory() as folder, headwater.Broker() as broker:
        lake = Path(folder)
        with headwater.Admin(broker) as admin:
            admin.create_topic("events", partitions=4, topic_config={"retention.ms": -1})
        send(broker, range(exported))
        headwater.export("events", broker, lake / "events", partition_by="__timestamp", progress=False)
        send(broker, range(exported, options.rows))

        print(f"| Seconds | {TOPIC} | {LAKE} | {FILES} | aim |\n|---|--:|--:|--:|--:|")
        for name, query in QUERIES.items():
            seconds = measure(query, broker, lake, options.rounds)
            record(f"{name}, {options.rows:,} rows", "s", seconds)
            medians = [median(seconds[each]) for each in (TOPIC, LAKE, FILES)]
            aim = 1.5 * median(seconds[FILES]) + 0.05
            print(f"| {name} | {' | '.join(f'{value:.3f}' for value in [*medians, aim])} |", flush=True)


if __name__ == "__main__":
    main()
