"""Shows how much faster than Apache Kafka a server can be on this machine, with Kafka's ProducerPerformance.

Compares Kafka and Headwater with two minimal servers: one only appends batches to files, the other discards them.
If they are not much faster than Kafka, the producer is the limit. `make bench-minimal` builds and runs everything.
"""

from __future__ import annotations

import argparse
import random
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from compare_apache_kafka import (
    RECORDS,
    REPOSITORY,
    Bench,
    Contestant,
    Headwater,
    Kafka,
    Sample,
    Server,
    free_port,
    table,
)

HEADWATER = REPOSITORY / "target/release/headwater"
MINIMAL = REPOSITORY / "target/release/examples/minimal_server"


class Minimal(Server):
    """The minimal server, and the broker that answers its other requests. Only the former's CPU time counts."""

    def __init__(self, name: str, data: Path, *, writes: bool) -> None:
        self.name, self.data, self.writes = name, data, writes
        self.bootstrap = f"127.0.0.1:{free_port()}"
        self.start()

    def start(self) -> None:
        address = f"127.0.0.1:{free_port()}"
        minimal = subprocess.Popen([MINIMAL, self.bootstrap, address, *([self.data] if self.writes else [])])
        command = [HEADWATER, "start", "--data", self.data / "broker", "--listen", address, "-a", self.bootstrap]
        broker = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.processes, self.pids = [minimal, broker], [minimal.pid]
        if broker.stdout is None or not broker.stdout.readline():
            self.stop()
            raise RuntimeError(f"the broker at {address} did not start")

    def stop(self) -> None:
        for process in self.processes:
            process.terminate()
            process.wait(60)


def measure(bench: Bench, contestant: Contestant, record_bytes: int) -> Sample:
    topic = bench.create_topic(contestant)
    values = bench.produce(contestant, topic, record_bytes, RECORDS[record_bytes])
    bench.delete_topic(contestant, topic)
    if isinstance(contestant.server, Minimal):
        for file in contestant.server.data.glob("*.log"):
            file.unlink()
    print(
        f"  {record_bytes:>4} B {contestant.name:<20} {values['rate']:>9,.0f}/s {values['cpu']:5.1f} s/GB", flush=True
    )
    return Sample(f"produce {record_bytes} B", contestant.name, {name: values[name] for name in ("rate", "cpu")})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7, help="how often the tool runs against each server (default 7)")
    rounds = parser.parse_args().rounds
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="headwater-bench-")))

        def running(server: Server) -> Contestant:
            stack.callback(server.stop)
            return Contestant(server.name, server)

        kafka = Kafka(folder / "kafka", 1)
        contestants = [running(kafka), running(Headwater(HEADWATER, folder / "headwater", 1))]
        contestants += [
            Contestant("Headwater, no fsync", contestants[1].server, ("headwater.flush=none",)),
            running(Minimal("only writes", folder / "writes", writes=True)),
            running(Minimal("discards", folder / "discards", writes=False)),
        ]
        bench, samples = Bench(HEADWATER, kafka), []
        for round_number in range(rounds):
            print(f"round {round_number + 1} of {rounds}", flush=True)
            samples += [measure(bench, contestant, size) for size in RECORDS for contestant in contestants]
            # A run can slow down the next one, for example while its files are deleted.
            random.shuffle(contestants)
    print(f"\n{table(samples)}")


if __name__ == "__main__":
    main()
