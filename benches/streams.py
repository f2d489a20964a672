"""Compares an exactly-once windowed aggregation with Quix Streams on the same topic, and measures its latency.

Each library runs in its own process with its defaults; the broker is not counted. To keep the run short, Quix Streams
reads only the start of the topic. With many keys it therefore has a smaller state, and closes no window.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import headwater
import polars as pl
from headwater import streams

HERE = Path(__file__).parent
PYTHONS = {"headwater": sys.executable, "quix": HERE.parent / ".cache" / "quix" / "bin" / "python"}
MINUTE_MS = 60_000


def rate(library: str, broker: headwater.Broker, topic: str, records: int) -> float:
    """Returns records per CPU second."""
    with tempfile.TemporaryDirectory() as state:
        arguments = [library, broker.bootstrap_servers, topic, str(records), state]
        return records / float(subprocess.check_output([PYTHONS[library], HERE / "streams_worker.py", *arguments]))


def compare(broker: headwater.Broker, keys: int, records: int, quix_records: int) -> str:
    """Returns a row of the table. Every window has every key at least twice."""
    topic, number, per_window = f"keys-{keys}", pl.int_range(records), max(2 * keys, 50_000)
    start = (int(time.time()) // 60 - records // per_window - 1) * MINUTE_MS
    rows = pl.select(
        k=pl.format("key-{}", number * 7919 % keys), v=number % 100, t=start + number * MINUTE_MS // per_window
    )
    headwater.Admin(broker).create_topic(topic, partitions=1)
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, rows, key="k", timestamp="t")
    ours, theirs = rate("headwater", broker, topic, records), rate("quix", broker, topic, min(records, quix_records))
    closed = rows[: (records - 1) // per_window * per_window]
    results = headwater.scan(f"{topic}-headwater", broker, value_format="json", value_schema="n long, total long")
    assert pl.DataFrame(results).select("n", "total").sum().row(0) == (len(closed), closed["v"].sum())
    return f"| {keys:,} | {theirs:,.0f} | {ours:,.0f} | **{ours / theirs:.1f}** |"


def latency(address: str, keys: int, samples: int) -> str:
    """Times single records until their committed result is read, through a repartition topic."""
    topic = f"latency-{keys}"
    headwater.Admin(address).create_topic(topic, partitions=3)
    job = streams.Job(topic, address)
    windows = job.stream(topic, "k long").key_by("k").window("1d", grace="1d", emit="updates")
    windows.agg(n=streams.count()).filter(pl.col("k") < 0).to(f"{topic}-out")
    times = []
    with (
        job.start(),
        headwater.Producer(address) as producer,
        headwater.Consumer(address, f"{topic}-out", isolation_level="read_committed") as consumer,
    ):
        producer.send_arrow(topic, pl.select(k=pl.int_range(keys)))
        producer.flush()
        job.catch_up(progress=False)
        for sample in range(samples):
            time.sleep(0.05)
            began = time.perf_counter()
            producer.produce(topic, f'{{"k":{-1 - sample}}}')
            assert consumer.poll(timeout=60)
            times.append(1000 * (time.perf_counter() - began))
    return f"| {keys:,} | {statistics.median(times):.0f} | {max(times):.0f} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[1000, 1_000_000])
    parser.add_argument("--records", type=int, default=3_000_000)
    parser.add_argument("--quix-records", type=int, default=120_000)
    parser.add_argument("--samples", type=int, default=50, help="records whose latency is measured")
    arguments = parser.parse_args()
    with headwater.Broker(config={"group.initial.rebalance.delay.ms": 0}) as broker:
        print("Records per CPU second\n\n| keys | Quix Streams | Headwater | ratio |\n|---|---|---|---|")
        for keys in arguments.keys:
            print(compare(broker, keys, arguments.records, arguments.quix_records), flush=True)
        print("\nMilliseconds from a record to its result\n\n| keys in the state | median | maximum |\n|---|---|---|")
        for keys in arguments.keys:
            print(latency(broker.bootstrap_servers, keys, arguments.samples), flush=True)


if __name__ == "__main__":
    main()
