"""Shows how much faster than Apache Kafka a server can be on this machine, with Kafka's ProducerPerformance.

Compares Kafka and Headwater with two minimal servers: one only appends batches to files, the other discards them.
If they are not much faster than Kafka, the producer is the limit. `make bench-minimal` builds and runs everything.
"""

from __future__ import annotations

import argparse
import subprocess
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from compare_apache_kafka import (
    RECORDS,
    REPOSITORY,
    WARM_UP_SECONDS_MAX,
    Bench,
    Contestant,
    Sample,
    Server,
    compare,
    data_folder,
    free_port,
    report,
    running,
    throughput,
)


class Minimal(Server):
    """The minimal server, and the broker that answers its other requests. Only the former's CPU time counts."""

    def __init__(self, binaries: Path, name: str, data: Path, *, writes: bool) -> None:
        self.binaries, self.name, self.data, self.writes = binaries, name, data, writes
        self.bootstrap = f"127.0.0.1:{free_port()}"
        self.start()

    def start(self) -> None:
        address = f"127.0.0.1:{free_port()}"
        folder = [self.data] if self.writes else []
        minimal = subprocess.Popen([self.binaries / "minimal_server", self.bootstrap, address, *folder])
        command = [self.binaries / "headwater", "start", "--data", self.data / "broker"]
        command += ["--listen", address, "-a", self.bootstrap]
        broker = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.processes, self.pids = [minimal, broker], [minimal.pid]
        if broker.stdout is None or not broker.stdout.readline():
            self.stop()
            raise RuntimeError(f"the broker at {address} did not start")

    def stop(self) -> None:
        for process in self.processes:
            process.terminate()
            process.wait(60)


def produce(bench: Bench, record_bytes: int, records: int, contestant: Contestant) -> list[Sample]:
    [sample] = throughput(bench, contestant, record_bytes, records, consumes=False)
    if isinstance(contestant.server, Minimal):
        for file in contestant.server.data.glob("*.log"):
            file.unlink()
    return [sample._replace(values={name: sample.values[name] for name in ("rate", "cpu")})]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7, help="how often the tool runs against each server")
    parser.add_argument("--size", type=float, default=1.0, help="fraction of the usual number of records")
    parser.add_argument("--warm-up-seconds", type=float, default=WARM_UP_SECONDS_MAX, help="for each warm-up of Kafka")
    parser.add_argument("--binaries", type=Path, default=REPOSITORY / "target/release", help="cargo's output folder")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        folder, binary = stack.enter_context(data_folder()), arguments.binaries / "headwater"
        kafka, contestants = stack.enter_context(running(binary, folder, 1))
        for name, writes in (("only writes", True), ("discards", False)):
            server = Minimal(arguments.binaries, name, folder / name, writes=writes)
            stack.callback(server.stop)
            contestants.append(Contestant(name, server))
        bench, samples = Bench(binary, kafka), []
        for record_bytes, records in RECORDS.items():
            workload = partial(produce, bench, record_bytes, int(records * arguments.size))
            samples += compare(kafka, contestants, workload, arguments)
    print(f"\n{report(samples, arguments)}")


if __name__ == "__main__":
    main()
