"""Compares one Headwater server with Nisshi, another broker for Kafka's protocol that is written in Rust.

    make bench NAME=nisshi                                 the first run compiles Nisshi

Nisshi stores its records in SQLite, its only engine that keeps them without another server. It uses a write-ahead log
with `synchronous=normal`, so it acknowledges records before they are synced, like "Headwater, no fsync". The writes are
those of produce_load.py. confluent-kafka then reads the records of the large requests.
"""

from __future__ import annotations

import argparse
import subprocess
import time
from contextlib import ExitStack, closing
from pathlib import Path

import confluent_kafka
import headwater
from compare_apache_kafka import PARTITIONS, REPOSITORY, Contestant, Headwater, Server, data_folder, free_port
from produce_load import WORKLOADS, generate
from results import Results

READ = "large requests"
START_SECONDS_MAX = 30


class Nisshi(Server):
    name = "Nisshi"

    def __init__(self, binary: Path, data: Path) -> None:
        self.binary = binary
        self.data = data
        self.bootstrap = f"127.0.0.1:{free_port()}"
        self.start()

    def start(self) -> None:
        self.data.mkdir(exist_ok=True)
        url = f"tcp://{self.bootstrap}"
        command = [self.binary, "broker", "--listener-url", url, "--advertised-listener-url", url]
        command += ["--storage-engine", "sqlite://nisshi.db"]
        self.process = subprocess.Popen(command, cwd=self.data, stdout=subprocess.DEVNULL)
        self.pids = [self.process.pid]

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(60)


def create_topic(contestant: Contestant, topic: str) -> None:
    config = dict(entry.split("=") for entry in contestant.topic_config)
    # The client repeats the call until the server has started.
    with headwater.Admin(contestant.server.bootstrap, default_api_timeout_ms=START_SECONDS_MAX * 1000) as admin:
        admin.create_topic(topic, partitions=PARTITIONS, replication_factor=1, topic_config=config)


def read_rate(bootstrap: str, topic: str) -> float:
    """Returns the records per second at which confluent-kafka reads a whole topic."""
    with headwater.Admin(bootstrap) as admin:
        count = sum(admin.list_offsets([(topic, partition) for partition in range(PARTITIONS)]).values())
    settings = {"group.id": "bench", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
    began = time.perf_counter()
    with closing(confluent_kafka.Consumer({"bootstrap.servers": bootstrap, **settings})) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
        left = count
        while left:
            sizes = [len(record.value()) for record in consumer.consume(min(left, 10_000), timeout=30)]
            assert set(sizes) == {WORKLOADS[READ].record_bytes}, "the broker has returned other records, or none"
            left -= len(sizes)
        return count / (time.perf_counter() - began)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2, help="length of a run (default 2)")
    arguments = parser.parse_args()
    binaries = REPOSITORY / "target/release"
    results = Results()
    with data_folder() as folder, ExitStack() as stack:
        ours = Headwater(binaries / "headwater", folder / "headwater", 1)
        stack.callback(ours.stop)
        nisshi = Nisshi(REPOSITORY / ".cache/nisshi/bin/nisshi", folder / "nisshi")
        stack.callback(nisshi.stop)
        no_fsync = Contestant("Headwater, no fsync", ours, ("headwater.flush=none",))
        contestants = [Contestant(ours.name, ours), no_fsync, Contestant(nisshi.name, nisshi)]
        for turn, contestant in enumerate(contestants * arguments.rounds):
            for index, (name, workload) in enumerate(WORKLOADS.items()):
                topic = f"bench-{turn}-{index}"
                create_topic(contestant, topic)
                written = generate(binaries / "produce_load", contestant, topic, workload, arguments.seconds)
                figures = {f"{name}: records/s": written["rate"]}
                if name == READ:
                    figures["reading: records/s"] = read_rate(contestant.server.bootstrap, topic)
                results.add(contestant.name, figures)
    results.publish()


if __name__ == "__main__":
    main()
