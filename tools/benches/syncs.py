"""Measures for how many syncs a durable write waits, on one node and on three.

    make bench NAME=syncs                                  about 6 minutes
    make bench NAME=syncs BENCH_ARGS="--disks 20 20-serial --setups three"
    make bench NAME=syncs BENCH_ARGS="--baseline FILE"     beside another `headwater` executable

A disk is a delay in milliseconds, or `local`. With a delay, the data is in memory and each sync sleeps for that time,
however many run at once. With `-serial`, each node serves one sync at a time. Neither limits the bytes per second.

In the setup `zones`, a round trip between two nodes takes at least 1 ms, and one from the load generator half of that.
A Python program delays the packets, and its processor time lowers the rates of large writes.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple
from unittest import mock

sys.path.insert(0, str(Path(__file__).parents[2] / "tests"))

import headwater
from compare_apache_kafka import REPOSITORY, data_folder
from nodes import enter_namespaces
from results import Results
from support.cluster import Cluster, Machine
from support.machines import create_machines, delayed
from support.waiting import until

LOCAL = "local"
MEMORY = "/dev/shm"
TOPIC = "load"
SETUPS = {"one": "one node", "three": "three nodes", "zones": "three zones"}
#: A round trip between two nodes passes four delays.
LINK_DELAY_MS = 0.25
SMALL = "--in-flight=1 --batch-records=1 --record-bytes=100"
LARGE = "--in-flight=5 --batch-records=16 --record-bytes=1000"


class Workload(NamedTuple):
    """The partitions that are written, and the other options of the generator."""

    partitions: int
    options: str


#: docs/explanations/performance.md describes those that it shows. With pauses, a writer waits for up to 100 ms before
#: each request.
WORKLOADS = {
    "one writer": Workload(1, f"--connections=1 {SMALL}"),
    "48 writers": Workload(6, f"--connections=8 --separate {SMALL}"),
    "48 writers with pauses": Workload(6, f"--connections=8 --separate --pause-ms=50 {SMALL}"),
    "batches": Workload(6, f"--connections=1 {LARGE}"),
    "one busy partition": Workload(1, f"--connections=2 {LARGE}"),
    "bulk": Workload(6, f"--connections=4 {LARGE}"),
}


class Disk(NamedTuple):
    """The real disk, or an imitated one with a delay."""

    delay_ms: int | None
    is_serial: bool = False

    @staticmethod
    def parse(text: str) -> Disk:
        return Disk(None) if text == LOCAL else Disk(int(text.removesuffix("-serial")), text.endswith("-serial"))

    @property
    def title(self) -> str:
        return "local disk" if self.delay_ms is None else f"{self.delay_ms} ms{', serial' * self.is_serial}"


@contextmanager
def running(program: Path, machines: list[Machine], disk: Disk) -> Iterator[Cluster]:
    """Starts a node on each machine."""
    with ExitStack() as stack:
        if disk.delay_ms is None:
            folder = stack.enter_context(data_folder())
        else:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=MEMORY)))
            delay_file = folder / "delay"
            delay_file.write_text(f"{disk.delay_ms}{' serial' * disk.is_serial}")
            with_delay = ["env", f"HEADWATER_SYNC_DELAY_FILE={delay_file}"]
            machines = [machine._replace(run_with=[*machine.run_with, *with_delay]) for machine in machines]
        cluster = Cluster(folder, machines=machines)
        for node, machine in zip(cluster.nodes, machines, strict=True):
            node.http = ("--http", f"{machine.address}:0", "--http-insecure")
        stack.callback(cluster.kill)
        with mock.patch("support.server.HEADWATER", [str(program)]):
            cluster.start()
        with headwater.Admin(cluster.bootstrap) as admin:
            until(lambda: len(admin.describe_cluster().nodes) == len(machines), cluster.log_text)
        yield cluster


def count_syncs(cluster: Cluster) -> float:
    """Returns how often the average node has synced its logs."""
    total = 0
    for node in cluster.nodes:
        with urllib.request.urlopen(f"{node.http_url}/metrics") as response:
            total += int(re.findall(r"^headwater_fsyncs_total\S* (\d+)", response.read().decode(), re.M)[0])
    return total / len(cluster.nodes)


def measure(cluster: Cluster, disk: Disk, workload: Workload, arguments: argparse.Namespace) -> dict[str, float]:
    """Runs a workload on a new topic, and returns its figures by unit."""
    with headwater.Admin(cluster.bootstrap) as admin:
        admin.create_topic(TOPIC, partitions=workload.partitions, replication_factor=len(cluster.nodes))
        cluster.until_in_sync()
        addresses = {node.id: f"{node.host}:{node.port}" for node in admin.describe_cluster().nodes}
        leaders = ",".join(addresses[partition.leader] for partition in admin.describe_topic(TOPIC).partitions)
        command = [arguments.binaries / "produce_load", leaders, TOPIC, *workload.options.split()]
        command += [f"--partitions={workload.partitions}", f"--seconds={arguments.seconds}"]
        os.sync()
        syncs = count_syncs(cluster)
        result = json.loads(subprocess.check_output(command))
        syncs = count_syncs(cluster) - syncs
        admin.delete_topics(TOPIC)
    latency_ms = result["latency_median_ms"]
    latency = {"latency, ms": latency_ms} if disk.delay_ms is None else {"latency, syncs": latency_ms / disk.delay_ms}
    return latency | {
        "records/s": result["records"] / result["seconds"],
        "syncs of a node per request": syncs / result["requests"],
    }


def compare(setup: str, machines: list[Machine], disk: Disk, arguments: argparse.Namespace, results: Results) -> None:
    """Measures each workload with one kind of disk. The programs take turns within each round."""
    programs = {disk.title: arguments.binaries / "headwater"}
    if arguments.baseline:
        programs[f"{disk.title}, baseline"] = arguments.baseline
    with ExitStack() as stack:
        clusters = {title: stack.enter_context(running(path, machines, disk)) for title, path in programs.items()}
        for name in arguments.workloads:
            for _ in range(arguments.rounds):
                for title in random.sample(list(clusters), len(clusters)):
                    figures = measure(clusters[title], disk, WORKLOADS[name], arguments)
                    results.add(title, {f"{SETUPS[setup]}, {name}: {unit}": value for unit, value in figures.items()})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--disks", nargs="+", default=["2", "5", "5-serial", LOCAL], help="default: %(default)s")
    add("--setups", nargs="+", choices=SETUPS, default=list(SETUPS), help="default: all")
    add("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS), help="default: all")
    add("--rounds", type=int, default=3, help="runs of each workload (default 3)")
    add("--seconds", type=float, default=1, help="length of a run (default 1)")
    add("--binaries", type=Path, default=REPOSITORY / "target/release", help="cargo's output folder")
    add("--baseline", type=Path, help="another `headwater` executable to measure")
    arguments = parser.parse_args()
    if "zones" in arguments.setups:
        enter_namespaces()
    # Stops the nodes after SIGTERM, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    zones = create_machines(3)[1] if "zones" in arguments.setups else []
    machines = {"one": [Machine()], "three": [Machine()] * 3, "zones": zones}
    results = Results()
    with delayed(zones, LINK_DELAY_MS):
        for setup in arguments.setups:
            for disk in map(Disk.parse, arguments.disks):
                print(f"measuring {SETUPS[setup]}, {disk.title}; load {os.getloadavg()[0]:.1f}", file=sys.stderr)
                compare(setup, machines[setup], disk, arguments, results)
    results.publish()


if __name__ == "__main__":
    main()
