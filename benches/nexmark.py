"""Runs the NEXMark queries of examples/nexmark.py: each without a broker, and then all together with one."""

from __future__ import annotations

import argparse
import runpy
import time
from pathlib import Path

import headwater
import polars as pl

EXAMPLE = Path(__file__).parents[1] / "examples" / "nexmark.py"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--events", type=int, default=200_000)
    events = parser.parse_args().events
    example = runpy.run_path(str(EXAMPLE))
    data = example["generate"](events, per_second=1000)
    stamped = data | {"bid": data["bid"].with_columns(timestamp=pl.col("time"))}
    with headwater.Broker(config={"group.initial.rebalance.delay.ms": 0}) as broker:
        jobs, queries = example["define"](broker)
        print("| query | rows | events per CPU second, operators only |\n|---|---:|---:|")
        for name in sorted(queries, key=lambda name: int(name[1:])):
            began = time.process_time()
            rows = len(queries[name].test(stamped))
            print(f"| {name} | {rows:,} | {events / (time.process_time() - began):,.0f} |")
        with headwater.Producer(broker) as producer:
            for topic, table in data.items():
                producer.send_arrow(topic, table, key="id" if topic == "label" else None)
        began = time.process_time()
        written = sum(job.catch_up(close_windows=True, progress=False).written for job in jobs)
        rate = events / (time.process_time() - began)
        print(f"\nAll {len(queries)} queries, with the broker: {written:,} records, {rate:,.0f} events per CPU second")


if __name__ == "__main__":
    main()
