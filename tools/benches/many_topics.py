"""Measures an export that follows many quiet topics: its memory, processor time, threads and open files. Needs Linux.

The aim for 200 topics is under 300 MB and 5 % of a core. Each topic has records at first, and one topic gets a record
every ten seconds. The export is a separate process, with its default interval and with `--hold-retention`.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import headwater

RECORD_PAUSE_SECONDS = 10
FIRST_RECORDS = 100


def processor_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks = int(fields[11])
    system_ticks = int(fields[12])
    return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


def status(pid: int, name: str) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


def is_exported(admin: headwater.Admin, partitions: int) -> bool:
    return len(admin.list_group_offsets("lake")) == partitions and admin.lag("lake").total == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--topics", type=int, default=200)
    parser.add_argument("--partitions", type=int, default=3, help="of each topic")
    parser.add_argument("--seconds", type=int, default=120, help="how long to measure, after the first export")
    parser.add_argument("--format", default="parquet", choices=["parquet", "iceberg", "delta"])
    options = parser.parse_args()
    topics = [f"shop.topic-{number}" for number in range(options.topics)]

    with (
        tempfile.TemporaryDirectory() as folder,
        headwater.Broker() as broker,
        headwater.Admin(broker) as admin,
        headwater.Producer(broker) as producer,
    ):
        for topic in topics:
            admin.create_topic(topic, partitions=options.partitions)
            producer.produce_many(topic, [{"id": number, "city": "Oslo"} for number in range(FIRST_RECORDS)])
        producer.flush()
        command = [sys.executable, "-m", "headwater", "export", "shop.*", "--to", folder, "--follow", "--quiet"]
        command += ["--format", options.format, "--group", "lake", "--hold-retention", "-b", broker.bootstrap_servers]
        with subprocess.Popen(command) as export:
            try:
                while not is_exported(admin, options.topics * options.partitions):
                    if export.poll() is not None:
                        sys.exit("the export has failed")
                    time.sleep(1)
                first_export_seconds = processor_seconds(export.pid)
                began = time.monotonic()
                for number in range(max(options.seconds // RECORD_PAUSE_SECONDS, 1)):
                    producer.send(topics[number % len(topics)], {"id": number, "city": "Rome"}).result()
                    time.sleep(RECORD_PAUSE_SECONDS)
                share = (processor_seconds(export.pid) - first_export_seconds) / (time.monotonic() - began)
                print(f"{options.topics} topics with {options.partitions} partitions, {options.format}")
                print(f"first export: {first_export_seconds:.1f} s of processor time")
                print(f"following:    {share:.1%} of a core")
                print(f"peak memory:  {status(export.pid, 'VmHWM') * 1024 / 1e6:.0f} MB")
                print(f"threads:      {status(export.pid, 'Threads')}")
                print(f"open files:   {len(list(Path(f'/proc/{export.pid}/fd').iterdir()))}")
            finally:
                export.terminate()


if __name__ == "__main__":
    main()
