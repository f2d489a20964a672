"""Compares a backup and a restore of one node with `cp` followed by `sync`, and scans of the backup and the node.

    make bench NAME=backup

All three write the same batches to the same disk, in each round. They read from the page cache. The times include the
start of each command, and for the restore the creation and the promotion of the topic.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import headwater
import pyarrow as pa
from compare_apache_kafka import REPOSITORY, Headwater, data_folder, machine, ratio
from results import record

TOPIC = "saved"
PARTITIONS = 6
RECORD_BYTES = 100
COPY = "`cp` and `sync`"
BROKER_SCAN = "`scan` of the broker"
BACKUP_SCAN = "`scan` of the backup"


def fill(server: Headwater, records: int) -> None:
    """Writes compressed batches of records whose first half is random."""
    generator = random.Random(0)
    values = [generator.randbytes(RECORD_BYTES // 2).ljust(RECORD_BYTES) for _ in range(100_000)]
    with headwater.Admin(server.bootstrap) as admin:
        admin.create_topic(TOPIC, partitions=PARTITIONS)
    with headwater.Producer(server.bootstrap, config={"compression.type": "lz4", "linger.ms": 20}) as producer:
        for number in range(records):
            producer.produce(TOPIC, values[number % len(values)], partition=number % PARTITIONS)


def seconds(*commands: list[str | Path]) -> float:
    os.sync()
    began = time.perf_counter()
    for command in commands:
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return time.perf_counter() - began


def scan_seconds(target: str | Path, records: int) -> float:
    os.sync()
    began = time.perf_counter()
    assert (
        sum(
            len(batch)
            for batch in pa.RecordBatchReader.from_stream(headwater.scan(TOPIC, target, value_format="bytes"))
        )
        == records
    )
    return time.perf_counter() - began


def measure(binary: Path, source: Headwater, folder: Path, records: int) -> tuple[float, dict[str, float]]:
    """Returns the size of the batches in MB, and the seconds of each way to copy or read them."""
    with ExitStack() as stack:
        scratch = folder / "round"
        scratch.mkdir()
        stack.callback(shutil.rmtree, scratch)
        target = Headwater(binary, scratch / "target", 1)
        stack.callback(target.stop)
        location = scratch / "backup"
        logs = sorted((folder / "source").rglob(f"{TOPIC}-?"))
        times = {
            COPY: seconds(["cp", "-r", "--reflink=never", *logs, scratch], ["sync"]),
            "`headwater backup`": seconds([binary, "backup", location, "--json", "-b", source.bootstrap]),
            "`headwater restore`": seconds([binary, "restore", location, "--json", "-b", target.bootstrap]),
            BROKER_SCAN: scan_seconds(source.bootstrap, records),
            BACKUP_SCAN: scan_seconds(location, records),
        }
        (topic,) = headwater.copies.describe_backup(location).topics
        assert (len(logs), topic.records) == (PARTITIONS, records)
        return topic.size_bytes / 1e6, times


def table(rates: dict[str, list[float]], baseline: str) -> str:
    text = f"| | MB/s | compared with {baseline} |\n|---|--:|--:|\n"
    for name, values in rates.items():
        text += f"| {name} | {median(values):.0f} | {'' if name == baseline else ratio(values, rates[baseline])} |\n"
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=8_000_000, help="the size of the topic (default 8 million)")
    parser.add_argument("--rounds", type=int, default=3, help="how often each is measured (default 3)")
    parser.add_argument("--binary", type=Path, default=REPOSITORY / "target/release/headwater", help="the command")
    arguments = parser.parse_args()
    rates: dict[str, list[float]] = {}
    with data_folder() as folder, ExitStack() as stack:
        source = Headwater(arguments.binary, folder / "source", 1)
        stack.callback(source.stop)
        fill(source, arguments.records)
        for _ in range(arguments.rounds):
            megabytes, times = measure(arguments.binary, source, folder, arguments.records)
            for name, duration in times.items():
                rates.setdefault(name, []).append(megabytes / duration)
        text = f"{machine(folder)}. {megabytes:.0f} MB of batches, medians of {arguments.rounds} rounds.\n\n"
    scans = {name: rates.pop(name) for name in (BROKER_SCAN, BACKUP_SCAN)}
    text += f"{table(rates, COPY)}\n{table(scans, BROKER_SCAN)}"
    print(text)
    for name, values in (rates | scans).items():
        record(name, "MB/s", {"Rate": values})


if __name__ == "__main__":
    main()
