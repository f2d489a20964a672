"""Measures the HTTP port of one server, beside its Kafka port.

    make bench-http

Records have 100 bytes, and are flushed before they are acknowledged. wrk sends the HTTP requests that write. The load
generator sends batches of the same size over the same number of Kafka connections.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple
from urllib.request import urlopen

import headwater
import pyarrow as pa
from compare_apache_kafka import REPOSITORY, data_folder, machine, ratio

VALUE = "x" * 100
TABLE_RECORDS = 3_000_000
PARTITIONS = 10_000
REST_SECONDS = 10


class Node(NamedTuple):
    pid: int
    address: str
    url: str


@contextmanager
def node(binaries: Path, data: Path, *options: str) -> Iterator[Node]:
    command = [binaries / "headwater", "start", "--log=warn", "--data", data, "--listen=127.0.0.1:0", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            address = process.stdout.readline().split()[-1]
            yield Node(process.pid, address, "" if options else process.stdout.readline().split()[-1])
        finally:
            process.kill()


def status_sum(server: Node, files: str, field: str) -> int:
    texts = (path.read_text() for path in Path(f"/proc/{server.pid}").glob(files))
    return sum(int(re.search(rf"^{field}:\s+(\d+)", text, re.MULTILINE)[1]) for text in texts)


def at_rest(server: Node) -> str:
    wakeups = partial(status_sum, server, "task/*/status", "voluntary_ctxt_switches")
    before = wakeups()
    time.sleep(REST_SECONDS)
    return f"{status_sum(server, 'status', 'VmRSS') / 1000:.1f} MB, {wakeups() - before} wakeups in {REST_SECONDS} s"


def rest_produce(server: Node, script: Path, records: int, connections: int) -> float:
    body = json.dumps({"records": [{"value": VALUE}] * records})
    script.write_text(f"wrk.method = 'POST'\nwrk.headers['Content-Type'] = 'application/json'\nwrk.body = '{body}'\n")
    url = f"{server.url}api/v1/topics/load/records"
    report = subprocess.check_output(["wrk", "-t1", f"-c{connections}", "-d2s", "-s", script, url], text=True)
    if "Non-2xx" in report:
        raise RuntimeError(report)
    return float(re.search(r"Requests/sec:\s+([\d.]+)", report)[1]) * records


def native_produce(server: Node, binaries: Path, records: int, connections: int) -> float:
    load = f"--connections={connections} --in-flight=1 --partitions=1 --batch-records={records} --record-bytes=100"
    report = subprocess.check_output([binaries / "produce_load", server.address, "load", *load.split(), "--seconds=2"])
    return json.loads(report)["records"] / 2


def read_rate(open_table: Callable[[], Any]) -> float:
    began = time.perf_counter()
    rows = sum(batch.num_rows for batch in pa.RecordBatchReader.from_stream(open_table()))
    assert rows == TABLE_RECORDS
    return rows / (time.perf_counter() - began)


def compare(title: str, rounds: int, http: Callable[[], float], native: Callable[[], float]) -> None:
    ours, theirs = zip(*((http(), native()) for _ in range(rounds)), strict=True)
    print(f"{title}: HTTP {median(ours):,.0f}, native {median(theirs):,.0f} records/s, ratio {ratio(ours, theirs)}")


def scrape_seconds(server: Node) -> float:
    began = time.perf_counter()
    assert b"\nheadwater_scrape_errors 0\n" in urlopen(f"{server.url}metrics").read()
    return time.perf_counter() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5, help="how often each side is measured (default 5)")
    parser.add_argument("--binaries", type=Path, default=REPOSITORY / "target/release")
    arguments = parser.parse_args()
    binaries, rounds = arguments.binaries, arguments.rounds
    print(machine(REPOSITORY))
    with data_folder() as folder, node(binaries, folder / "a") as server, headwater.Admin(server.address) as admin:
        with node(binaries, folder / "b", "--no-http") as without:
            # Threads of the start end after 10 seconds.
            time.sleep(12)
            print(f"at rest: {at_rest(server)}; with --no-http: {at_rest(without)}")
        admin.create_topic("load")
        for load in [(1, 50), (1000, 8)]:
            sides = (
                partial(rest_produce, server, folder / "load.lua", *load),
                partial(native_produce, server, binaries, *load),
            )
            compare("requests with {} records from {} connections".format(*load), rounds, *sides)
        admin.delete_topics("load")

        with headwater.Producer(server.address) as producer:
            producer.produce_many("table", [VALUE] * TABLE_RECORDS)
        download = partial(
            read_rate, lambda: pa.ipc.open_stream(urlopen(f"{server.url}api/v1/topics/table/records.arrow"))
        )
        for title, local in [("over TCP", False), ("from local files", True)]:
            scan = partial(headwater.scan, "table", server.address, config={"headwater.local.reads": local})
            compare(f"Arrow download, and scan {title}", rounds, download, partial(read_rate, scan))

        for number in range(PARTITIONS // 1000):
            admin.create_topic(f"wide-{number}", partitions=1000)
        print(f"a scrape with {PARTITIONS:,} partitions: {median(scrape_seconds(server) for _ in range(rounds)):.2f} s")


if __name__ == "__main__":
    main()
