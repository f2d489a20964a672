"""Compares `headwater copy` with `kcat -C | kcat -P`, from one node to another.

    make bench NAME=copy

The records have a key and a line of JSON. The times include the start of each command. kcat runs with its defaults, so
it keeps neither timestamps nor headers, and writes no transactions. The wheel's command also runs the nodes.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import headwater
from compare_apache_kafka import Headwater, data_folder, machine, ratio
from results import record

TOPIC = "orders"
PARTITIONS = 6
KCAT = "`kcat -C \\| kcat -P`"
COPY = "`headwater copy`"
COMMAND = Path(sys.executable).with_name("headwater")


def fill(server: Headwater, records: int) -> None:
    with headwater.Admin(server.bootstrap) as admin:
        admin.create_topic(TOPIC, partitions=PARTITIONS)
    keys = (f"customer-{number % 50_000}" for number in range(records))
    values = (f'{{"id":{number},"city":"Oslo","note":"{number * 7919:070d}"}}' for number in range(records))
    with headwater.Producer(server.bootstrap) as producer:
        producer.produce_many(TOPIC, values, keys)


def with_kcat(source: str, target: str) -> None:
    read = ["kcat", "-C", "-b", source, "-t", TOPIC, "-K", "\t", "-e", "-q"]
    with subprocess.Popen(read, stdout=subprocess.PIPE) as reader:
        subprocess.run(["kcat", "-P", "-b", target, "-t", TOPIC, "-K", "\t"], stdin=reader.stdout, check=True)


def with_copy(source: str, target: str) -> None:
    subprocess.run([COMMAND, "copy", TOPIC, TOPIC, "--source", source, "-b", target, "--quiet"], check=True)


def clocks(*servers: Headwater) -> tuple[float, float, float]:
    """Returns the real time, the CPU time of the commands that have ended, and that of the servers."""
    times = os.times()
    of_servers = sum(server.cpu_seconds() for server in servers)
    return time.perf_counter(), times.children_user + times.children_system, of_servers


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=3_000_000, help="the size of the topic (default 3 million)")
    parser.add_argument("--rounds", type=int, default=3, help="how often each is measured (default 3)")
    arguments = parser.parse_args()
    seconds: dict[str, list[list[float]]] = {KCAT: [], COPY: []}
    with data_folder() as folder, ExitStack() as stack:
        source = Headwater(COMMAND, folder / "source", 1)
        stack.callback(source.stop)
        target = Headwater(COMMAND, folder / "target", 1)
        stack.callback(target.stop)
        admin = stack.enter_context(headwater.Admin(target.bootstrap))
        fill(source, arguments.records)
        for _ in range(arguments.rounds):
            for name, run in [(KCAT, with_kcat), (COPY, with_copy)]:
                admin.create_topic(TOPIC, partitions=PARTITIONS)
                before = clocks(source, target)
                run(source.bootstrap, target.bootstrap)
                seconds[name].append([now - then for now, then in zip(clocks(source, target), before, strict=True)])
                assert headwater.scan(TOPIC, target.bootstrap, value_format="bytes").count() == arguments.records
                admin.delete_topics(TOPIC)
        print(f"{machine(folder)}. {arguments.records:,} records, medians of {arguments.rounds} rounds.\n")
    rates = {name: [arguments.records / real for real, _, _ in rounds] for name, rounds in seconds.items()}
    print(f"| | records/s | compared with {KCAT} | CPU seconds of the command | of the nodes |\n|---|{'--:|' * 4}")
    for name, values in rates.items():
        _, own, of_nodes = map(median, zip(*seconds[name], strict=True))
        compared = "" if name == KCAT else ratio(values, rates[KCAT])
        print(f"| {name} | {median(values):,.0f} | {compared} | {own:.2f} | {of_nodes:.2f} |")
        record(name, "records/s", {"Rate": values})


if __name__ == "__main__":
    main()
