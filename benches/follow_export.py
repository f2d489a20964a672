"""Compares an export that follows a topic with a single export, on flights as JSON with inferred columns.

Each measurement is a new process that reads over TCP; imports are not timed. A following export is timed until its lag
is zero. Peak memory is measured again after the topic has grown to three and to six times its size.
"""

from __future__ import annotations

import argparse
import importlib
import multiprocessing
import re
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import redirect_stderr
from io import StringIO
from pathlib import Path

import headwater
import pyarrow as pa
from headwater import demo, lake

KINDS = ["single", "parquet", "iceberg", "delta"]


def export(bootstrap: str, kind: str, records: int) -> tuple[float, float]:
    """Returns the seconds of an export and the peak memory in MB."""
    if kind in ("iceberg", "delta"):
        importlib.import_module(f"headwater.lake._{kind}")
    # The first conversion of pyarrow imports pandas.
    pa.array([0])
    with tempfile.TemporaryDirectory() as directory, redirect_stderr(StringIO()):
        to = Path(directory, "flights")
        if kind == "single":
            began = time.perf_counter()
            done = headwater.export("flights", bootstrap, to, value_format="json", progress=False)
        else:
            exporter = lake.Exporter("flights", bootstrap, to, format=kind, value_format="json")
            began = time.perf_counter()
            with exporter:
                done = exporter.catch_up(progress=False)
        seconds = time.perf_counter() - began
    assert done.records == records
    return seconds, int(re.search(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[1]) / 1000


def measure(bootstrap: str, kind: str, records: int) -> tuple[float, float]:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        return process.submit(export, bootstrap, kind, records).result()


def send(broker: headwater.Broker, flights: pa.Table, records: int) -> None:
    with headwater.Producer(broker) as producer:
        for first in range(0, records, len(flights)):
            producer.send_arrow("flights", flights.slice(0, records - first))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=2, help="the fastest one counts")
    arguments = parser.parse_args()
    flights, records = demo.read_csv(), arguments.records
    with headwater.Broker() as broker:
        headwater.Admin(broker).create_topic("flights", partitions=demo.PARTITIONS)
        send(broker, flights, records)
        bootstrap = broker.bootstrap_servers
        runs = [{kind: measure(bootstrap, kind, records) for kind in KINDS} for _ in range(arguments.runs)]
        best = {kind: min(run[kind] for run in runs) for kind in KINDS}
        print(f"{'export':8} {'records':>10} {'records/s':>10} {'ratio':>6} {'peak MB':>8}")

        def show(kind: str, times: int, seconds: float, memory: float) -> None:
            count, ratio = times * records, times * best["single"][0] / seconds
            print(f"{kind:8} {count:10,} {count / seconds:10,.0f} {ratio:6.2f} {memory:8.0f}", flush=True)

        for kind in KINDS:
            show(kind, 1, *best[kind])
        for before, times in ((1, 3), (3, 6)):
            send(broker, flights, (times - before) * records)
            show("parquet", times, *measure(bootstrap, "parquet", times * records))


if __name__ == "__main__":
    main()
