"""Compares two wheels of Headwater, to find out what a change or a compiler setting costs.

    make bench NAME=builds BASELINE=earlier.whl                               against the current sources
    make bench NAME=builds BASELINE=earlier.whl BENCH_ARGS="--only parquet"

The workloads are those of the benchmark `load`, those of `clients` for the client and for Arrow, and records over REST
and the command line. Each wheel has its own client process and server, and the two take turns in short runs. With
TMPDIR=/dev/shm, the disk adds no noise.
"""

from __future__ import annotations

import argparse
import io
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr
from functools import partial
from pathlib import Path
from statistics import median, quantiles
from urllib.request import Request, urlopen

import compare_python_clients as clients
import headwater
import produce_load
import pyarrow as pa
from confluent_kafka.schema_registry import SchemaRegistryClient
from decoding import message_class, protobuf_messages
from headwater import demo

PARTITIONS = 6
#: The topic that workloads write to. It is created for each run.
OUTPUT = "output"

Workloads = dict[str, Callable[[], object]]


def load_workloads(address: str, generator: Path, records: int) -> Workloads:
    def run(workload: produce_load.Workload) -> None:
        requests = min(records * 200 // workload.request_bytes, records // 150 * workload.connections)
        options = workload.options(seconds=600, requests=max(requests, 1))
        subprocess.run([generator, address, OUTPUT, *options], stdout=subprocess.DEVNULL, check=True)

    return {f"load, {name}": partial(run, workload) for name, workload in produce_load.WORKLOADS.items()}


def export(topic: str, address: str, **options: str | None) -> None:
    with tempfile.TemporaryDirectory() as folder:
        headwater.export(topic, address, Path(folder) / "out", progress=False, **options)


def record_workloads(address: str, records: int, record_bytes: int) -> Workloads:
    topic = f"bytes-{record_bytes}"
    value = os.urandom(record_bytes)
    count = records * 100 // record_bytes
    headwater.Admin(address).create_topic(topic, partitions=PARTITIONS)
    clients.produce_many(address, topic, value, count)
    workloads = {
        "produce, callbacks": partial(clients.produce_headwater, address, OUTPUT, value, count),
        "produce, flush": partial(clients.produce_headwater_flush, address, OUTPUT, value, count),
        "produce_many": partial(clients.produce_many, address, OUTPUT, value, count),
        "consume": partial(clients.consume_headwater, address, topic, PARTITIONS, count, local=False),
        "arrow, local": partial(clients.scan_arrow, address, topic, None),
        "arrow over TCP": partial(clients.scan_arrow, address, topic, {"headwater.local.reads": False}),
        "parquet": partial(export, topic, address, value_format="bytes"),
    }
    return {f"{name}, {record_bytes} B": run for name, run in workloads.items()}


def table_workloads(address: str, registry_url: str, records: int) -> Workloads:
    flights = demo.read_csv()[: records // 5]

    def send(topic: str, value_format: str) -> None:
        with headwater.Producer(address) as producer:
            producer.send_arrow(topic, flights, value_format=value_format)

    def decode(value_format: str) -> None:
        assert len(pa.table(headwater.scan(value_format, address, value_format=value_format))) == len(flights)

    send("json", "json")
    send("avro", "avro")
    with SchemaRegistryClient({"url": registry_url}) as registry, headwater.Producer(address) as producer:
        producer.produce_many("protobuf", protobuf_messages(flights, message_class(flights.schema), registry))
    return {
        **{f"send_arrow, {name}": partial(send, OUTPUT, name) for name in ("json", "avro")},
        **{f"decode {name}": partial(decode, name) for name in ("json", "avro", "protobuf")},
        "parquet, typed": partial(export, "avro", address, value_format="avro"),
    }


def text_workloads(address: str, url: str, records: int) -> Workloads:
    body = json.dumps({"records": [{"value": "x" * 100}] * 1000}).encode()
    lines = (b"x" * 100 + b"\n") * records

    def rest(path: str, body: bytes | None) -> None:
        for _ in range(max(records // 10_000, 1)):
            with urlopen(Request(f"{url}/api/v1/topics/{path}", body, {"Content-Type": "application/json"})) as reply:
                reply.read()

    def command(*arguments: str, lines: bytes = b"") -> None:
        subprocess.run(
            [sys.executable, "-m", "headwater", *arguments, "-b", address], input=lines, capture_output=True, check=True
        )

    return {
        "REST, produce": partial(rest, f"{OUTPUT}/records", body),
        "REST, read": partial(rest, "json/records?limit=1000", None),
        "command, produce": partial(command, "produce", OUTPUT, lines=lines),
        "command, consume": partial(command, "consume", "json"),
    }


def work(arguments: argparse.Namespace) -> None:
    """Prints the names of the workloads. Then runs each one that stdin names, and prints its seconds."""
    assert Path(headwater.__file__).is_relative_to(arguments.worker), "another wheel was imported"
    # Each scan would print the schema that it has inferred.
    with clients.Server(arguments.worker / "data") as server, redirect_stderr(io.StringIO()):
        address = server.bootstrap
        records = arguments.records
        workloads = load_workloads(address, arguments.generator, records)
        workloads |= record_workloads(address, records, 100) | record_workloads(address, records, 1000)
        workloads |= table_workloads(address, server.http_url, records)
        workloads |= text_workloads(address, server.http_url, records)
        print(json.dumps(list(workloads)), flush=True)
        for name in sys.stdin:
            with clients.scratch_topic(address, OUTPUT, PARTITIONS, "fsync"):
                began = time.perf_counter()
                workloads[name.strip()]()
                seconds = time.perf_counter() - began
            print(seconds, flush=True)


@contextmanager
def worker(wheel: Path) -> Iterator[subprocess.Popen[str]]:
    """Starts this program again, with `wheel` first on its import path."""
    with tempfile.TemporaryDirectory() as folder, zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
        command = [sys.executable, *sys.argv, "--worker", folder]
        variables = os.environ | {"PYTHONPATH": folder}
        with subprocess.Popen(
            command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as process:
            yield process


def measure(process: subprocess.Popen[str], name: str) -> float:
    print(name, file=process.stdin, flush=True)
    return float(process.stdout.readline())


def compare(arguments: argparse.Namespace) -> None:
    with worker(arguments.baseline) as baseline, worker(arguments.candidate) as candidate:
        names, _ = (json.loads(process.stdout.readline()) for process in (baseline, candidate))
        print(f"{'workload':<28} {'baseline':>9}  the candidate's rate as a ratio: median (quartiles)")
        for name in filter(arguments.only.search, names):
            orders = [(baseline, candidate), (candidate, baseline)]
            # The first round only warms up.
            _, *rounds = ({one: measure(one, name) for one in orders[n % 2]} for n in range(arguments.rounds + 1))
            low, middle, high = quantiles(seconds[baseline] / seconds[candidate] for seconds in rounds)
            took = median(seconds[baseline] for seconds in rounds)
            print(f"{name:<28} {took:>7.3f} s  {middle:.2f} ({low:.2f} to {high:.2f})", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("baseline", type=Path, help="the wheel to compare with")
    add("candidate", type=Path, help="the changed wheel")
    add("--only", type=re.compile, default="", help="a regular expression for the names of the workloads")
    add("--rounds", type=int, default=20, help="runs of each workload with each wheel, at least 2 (default 20)")
    add("--records", type=int, default=500_000, help="records of 100 B per run; others are scaled (default 500,000)")
    add("--generator", type=Path, default=produce_load.REPOSITORY / "target/release/produce_load")
    add("--worker", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    (work if arguments.worker else compare)(arguments)


if __name__ == "__main__":
    main()
