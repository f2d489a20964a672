"""Compares one Headwater server with Apache Kafka and with the disk itself, using a load generator.

    make bench NAME=load                                   about six minutes

Kafka's ProducerPerformance needs more CPU time than the servers, so on a small machine it hides their differences. The
generator (rust/headwater-bench) sends ready-made requests instead, and checks every response.

"Apache Kafka, fsync" is a topic with `flush.messages=1`, which syncs each batch before it is acknowledged.

Kafka is warmed up for each workload as in compare_apache_kafka.py. The disk is measured in the same rounds as the
servers: one thread writes the values of all requests in flight, calls `fdatasync`, and repeats.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import shutil
import subprocess
import time
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from compare_apache_kafka import (
    COLD,
    PARTITIONS,
    REPOSITORY,
    Bench,
    Contestant,
    Headwater,
    Kafka,
    Sample,
    compare,
    data_folder,
    machine,
    ratio,
    running,
    save,
    warm_up_note,
)
from results import record

#: A run ends early after this many bytes of values. Without a limit, servers that do not flush would fill the disk.
RUN_BYTES_MAX = 500_000_000
#: Topics are kept until the end, because Kafka deletes files a minute later, which would disturb other runs.
FREE_BYTES_MIN = 30_000_000_000
OVERWRITTEN_BYTES = 32 << 20
APPEND = "disk, appending"
OVERWRITE = "disk, overwriting"
KAFKA_FSYNC = "Apache Kafka, fsync"
#: The contestants that sync before they acknowledge.
DURABLE = (Headwater.name, KAFKA_FSYNC)


class Workload(NamedTuple):
    """The options of the generator."""

    connections: int
    in_flight: int
    partitions: int
    batch_records: int
    record_bytes: int

    @property
    def request_bytes(self) -> int:
        return self.partitions * self.batch_records * self.record_bytes

    def options(self, **limits: float) -> list[str]:
        """Returns the options for the generator's command line."""
        return [f"--{name.replace('_', '-')}={value}" for name, value in (self._asdict() | limits).items()]


#: Small requests come first, because they warm up the JVM fastest.
#: docs/explanations/performance.md describes the workloads.
WORKLOADS = {
    "small requests": Workload(connections=8, in_flight=5, partitions=PARTITIONS, batch_records=1, record_bytes=100),
    "one at a time": Workload(connections=1, in_flight=1, partitions=1, batch_records=1, record_bytes=1000),
    "large requests": Workload(connections=4, in_flight=5, partitions=PARTITIONS, batch_records=16, record_bytes=1000),
}


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def generate(
    generator: Path, contestant: Contestant, topic: str, workload: Workload, seconds: float
) -> dict[str, float]:
    """Runs the generator once. CPU times are in cores."""
    options = workload.options(seconds=seconds, requests=RUN_BYTES_MAX // workload.request_bytes)
    command = [generator, contestant.server.bootstrap, topic, *options]
    server_cpu = contestant.server.cpu_seconds()
    generator_cpu = children_cpu_seconds()
    result = json.loads(subprocess.check_output(command))
    return {
        "rate": result["records"] / result["seconds"],
        "median": result["latency_median_ms"],
        "99th": result["latency_99th_ms"],
        "server": (contestant.server.cpu_seconds() - server_cpu) / result["seconds"],
        "generator": (children_cpu_seconds() - generator_cpu) / result["seconds"],
    }


def write_synchronously(path: Path, workload: Workload, seconds: float, *, overwrites: bool) -> dict[str, float]:
    """Measures `write` and `fdatasync` with blocks that hold the values of all requests in flight.

    Overwriting is usually faster than appending, because the file system has no new blocks or file size to record.
    """
    block = os.urandom(workload.connections * workload.in_flight * workload.request_bytes)
    blocks_max = max(OVERWRITTEN_BYTES // len(block), 1)
    with path.open("wb", buffering=0) as file:
        if overwrites:
            # In small writes, as during the measurement: the kernel would cache one large write in large pages.
            for _ in range(blocks_max):
                file.write(block)
        os.fsync(file.fileno())
        latencies = []
        started = time.perf_counter()
        while not latencies or time.perf_counter() - started < seconds:
            position = len(latencies) % blocks_max if overwrites else len(latencies)
            began = time.perf_counter()
            written = os.pwrite(file.fileno(), block, position * len(block))
            os.fdatasync(file.fileno())
            latencies.append(time.perf_counter() - began)
            assert written == len(block), "the disk is full"
    path.unlink()
    latencies.sort()
    return {
        "rate": len(latencies) * len(block) / workload.record_bytes / sum(latencies),
        "median": median(latencies) * 1000,
        "99th": latencies[(len(latencies) - 1) * 99 // 100] * 1000,
    }


def measure(
    bench: Bench, contestants: list[Contestant], name: str, folder: Path, arguments: argparse.Namespace
) -> list[Sample]:
    workload = WORKLOADS[name]
    topics = {contestant.name: bench.create_topic(contestant) for contestant in contestants}
    disk = partial(write_synchronously, folder / "disk", workload, arguments.seconds / 2)

    def run(contestant: Contestant) -> list[Sample]:
        # Otherwise the kernel writes the records of an earlier run during this one.
        os.sync()
        generator = arguments.binaries / "produce_load"
        results = {
            contestant.name: generate(generator, contestant, topics[contestant.name], workload, arguments.seconds)
        }
        if contestant.name == Headwater.name:
            # Right after the durable writes, because the speed of a disk can change from minute to minute.
            for method in (APPEND, OVERWRITE):
                os.sync()
                results[method] = disk(overwrites=method == OVERWRITE)
        return [Sample(name, server, values) for server, values in results.items()]

    return compare(bench.tools, contestants, run, arguments)


def values_of(samples: list[Sample], workload: str, server: str, measured: str) -> list[float]:
    """Returns the value of each round."""
    return [sample.values[measured] for sample in samples if (sample.workload, sample.server) == (workload, server)]


def save_shares_of_disk(samples: list[Sample]) -> None:
    """Saves the rates of durable writes as a share of that at which the disk appended in the same round."""
    for workload, is_warm in {sample.workload: sample.is_warm for sample in samples}.items():
        disk = values_of(samples, workload, APPEND, "rate")
        shares = {}
        for server in DURABLE:
            rates = values_of(samples, workload, server, "rate")
            shares[server] = [100 * rate / limit for rate, limit in zip(rates, disk, strict=True)]
        record(workload, "% of the rate of the appending disk", shares, is_warm=is_warm)


def table(samples: list[Sample], servers: list[str]) -> str:
    """Returns a row for each workload and server."""
    titles = ["Workload", "Written by", "Records/s", "MB/s", "Latency, median / 99th percentile, ms"]
    titles += ["Cores, server / generator", "Ratio to Kafka", "Ratio to the appending disk"]
    rows = [titles, ["---"] * len(titles)]
    values = partial(values_of, samples)
    for workload in dict.fromkeys(sample.workload for sample in samples):
        is_warm = all(sample.is_warm for sample in samples if sample.workload == workload)
        kafka = values(workload, Kafka.name, "rate")
        disk = values(workload, APPEND, "rate")
        for server in [*servers, APPEND, OVERWRITE]:
            of_server = partial(values, workload, server)
            rates = of_server("rate")
            row = [workload, server, f"{median(rates):,.0f}" + COLD * (server.startswith(Kafka.name) and not is_warm)]
            row.append(f"{median(rates) * WORKLOADS[workload].record_bytes / 1e6:,.1f}")
            row.append(f"{median(of_server('median')):.2f} / {median(of_server('99th')):.2f}")
            is_server = server in servers
            row.append(f"{median(of_server('server')):.2f} / {median(of_server('generator')):.2f}" if is_server else "")
            row.append(ratio(rates, kafka) if is_warm and is_server and server != Kafka.name else "")
            row.append(ratio(rates, disk) if server in DURABLE else "")
            rows.append(row)
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--rounds", type=int, default=5, help="runs of each workload against each server (default 5)")
    add("--seconds", type=float, default=2, help="length of a run (default 2)")
    add("--warm-up-seconds", type=float, default=180, help="time limit for each warm-up of Kafka (default 180)")
    add("--binaries", type=Path, default=REPOSITORY / "target/release", help="cargo's output folder")
    arguments = parser.parse_args()
    if shutil.disk_usage(REPOSITORY).free < FREE_BYTES_MIN:
        parser.error(f"the benchmark needs {FREE_BYTES_MIN / 1e9:.0f} GB of free space in {REPOSITORY}")
    binary = arguments.binaries / "headwater"
    with data_folder() as folder, running(binary, folder, 1) as (kafka, contestants):
        contestants.append(Contestant(KAFKA_FSYNC, kafka, ("flush.messages=1",)))
        bench = Bench(binary, kafka)
        samples = [sample for name in WORKLOADS for sample in measure(bench, contestants, name, folder, arguments)]
    text = (
        f"{machine(REPOSITORY)}. Medians of {arguments.rounds} rounds, and the range of the ratios of records/s within "
        f"a round. A run ends after {arguments.seconds:g} s or {RUN_BYTES_MAX / 1e6:.0f} MB. "
        f"{warm_up_note(samples, arguments.warm_up_seconds)}\n\n"
        f"{table(samples, [contestant.name for contestant in contestants])}\n"
    )
    print(f"\n{text}")
    save(samples)
    save_shares_of_disk(samples)


if __name__ == "__main__":
    main()
