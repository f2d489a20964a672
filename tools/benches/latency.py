"""Measures the latency of small records while the servers do other work, for Headwater and Apache Kafka.

    make bench NAME=latency                                          all cases, with one and three nodes
    make bench NAME=latency BENCH_ARGS="--quick --nodes 1"           shorter and noisier
    make bench NAME=latency BENCH_ARGS="--only deletion retention"   some cases
    python tools/benches/latency.py --server before=OLD after=NEW   compares two `headwater` executables

See latency_probe.py for what is timed. Headwater acknowledges a record after an fsync, and Kafka without one. Only one
cluster runs at a time, and its nodes share one disk. Both servers check for retention and compaction every second, and
Kafka deletes files after half a second instead of a minute, so that this work happens while the probe runs.
"""

from __future__ import annotations

import argparse
import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import median

import kafka
from compare_apache_kafka import PARTITIONS, REPOSITORY, Headwater, Kafka, Sample, data_folder, machine
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from latency_probe import PRODUCER, RECORDS_PER_SECOND, on_schedule, probing

SETTINGS = ["log.retention.check.interval.ms=1000", "log.cleaner.backoff.ms=1000"]
KAFKA_SETTINGS = [*SETTINGS, "log.segment.delete.delay.ms=500", "log.initial.task.delay.ms=0"]
FULL = {"rounds": 3, "seconds": 15, "megabytes": 2000, "warm_up_seconds": 300}
QUICK = {"rounds": 1, "seconds": 4, "megabytes": 500, "warm_up_seconds": 10}
#: The pause before each measurement. Some virtual machines stall two seconds after the page cache has shrunk.
PAUSE_SECONDS = 3.0
TIMEOUT_SECONDS = 300
STORED_RECORD_BYTES = 100_000
#: Writers produce their records in this many bursts per second.
BURSTS_PER_SECOND = 200

#: Does the work of a case, and returns when the servers have finished it.
Work = Callable[[], object]


def until(holds: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)


class Cluster:
    """A running cluster with the topic of the probe, and the size of the cases."""

    def __init__(self, server: Kafka | Headwater, seconds: float, megabytes: int) -> None:
        self.server = server
        self.seconds = seconds
        self.stored_records = megabytes * 1_000_000 // STORED_RECORD_BYTES
        self.nodes = len(server.pids)
        self.topics = 0
        self.config = {"bootstrap.servers": server.bootstrap, "log_level": 0}
        self.admin = AdminClient(self.config)
        until(lambda: len(self.admin.list_topics(timeout=TIMEOUT_SECONDS).brokers) == self.nodes, "all nodes serve")
        self.create("probe", self.nodes, self.nodes, {})

    def create(self, topic: str, partitions: int, replicas: int, config: Mapping[str, str]) -> None:
        new = NewTopic(topic, partitions, replicas, config=dict(config))
        self.admin.create_topics([new], request_timeout=TIMEOUT_SECONDS)[topic].result()
        until(lambda: len(self.folders(topic)) == partitions * replicas, f"{topic} exists")
        self.until_in_sync(topic, replicas)

    def in_sync(self, topic: str) -> dict[int, list[int]]:
        """Returns the in-sync replicas of each partition."""
        found = self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics.get(topic)
        return {number: partition.isrs for number, partition in found.partitions.items()} if found else {}

    def until_in_sync(self, topic: str, replicas: int) -> None:
        until(lambda: set(map(len, self.in_sync(topic).values())) == {replicas}, f"{topic} is in sync")

    def folders(self, topic: str) -> list[Path]:
        return [*self.server.data.glob(f"node*/{topic}-*"), *self.server.data.glob(f"node*/logs/{topic}-*")]

    def uses_space(self, topic: str) -> bool:
        """Returns whether a topic has segments with records, including deleted ones that a server keeps open."""
        try:
            if any(path.stat().st_size for folder in self.folders(topic) for path in folder.glob("*.log*")):
                return True
        except FileNotFoundError:
            return True
        for descriptor in (path for pid in self.server.pids for path in Path(f"/proc/{pid}/fd").iterdir()):
            with suppress(FileNotFoundError):
                if descriptor.readlink().match(f"{topic}-*/*.log* (deleted)"):
                    return True
        return False

    def delete(self, topic: str) -> None:
        self.admin.delete_topics([topic], request_timeout=TIMEOUT_SECONDS)[topic].result()
        until(lambda: not self.folders(topic) and not self.uses_space(topic), f"{topic} is deleted")

    @contextmanager
    def topic(self, partitions: int, replicas: int, config: Mapping[str, str]) -> Iterator[str]:
        self.topics += 1
        topic = f"load{self.topics}"
        self.create(topic, partitions, replicas, config)
        yield topic
        if self.folders(topic):
            self.delete(topic)

    def producer(self) -> tuple[Producer, Work]:
        """Returns a producer, and a function that waits until all its records are acknowledged."""
        errors: list[object] = []
        reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
        producer = Producer(self.config | PRODUCER | reports | {"queue.buffering.max.messages": 0})

        def flush() -> None:
            assert producer.flush(TIMEOUT_SECONDS) == 0, "records were not acknowledged"
            assert not errors, errors[0]

        return producer, flush

    @contextmanager
    def old_topic(self, replicas: int) -> Iterator[str]:
        """Creates a large topic that is on the disk and not in the page cache."""
        with self.topic(PARTITIONS, replicas, {}) as topic:
            (producer, flush) = self.producer()
            value = os.urandom(STORED_RECORD_BYTES)
            for number in range(self.stored_records):
                producer.produce(topic, value, partition=number % PARTITIONS)
                if number % 500 == 0:
                    flush()
            flush()
            for path in (path for folder in self.folders(topic) for path in folder.glob("*.log")):
                with path.open("rb") as file:
                    os.fsync(file.fileno())
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            yield topic


# --- the cases: each prepares its work, yields it, and cleans up -----------------------------------------------------


@contextmanager
def idle(cluster: Cluster) -> Iterator[Work]:
    yield partial(time.sleep, cluster.seconds)


@contextmanager
def writer(
    cluster: Cluster, per_second: int, record_bytes: int, partitions: int, config: Mapping[str, str] | None = None
) -> Iterator[Work]:
    """Writes to all partitions in turn. Keys repeat after a second."""
    (producer, flush) = cluster.producer()
    value = os.urandom(record_bytes)

    def send(first: int, count: int) -> None:
        for number in range(first, first + count):
            producer.produce(topic, value, str(number % per_second), number % partitions)

    def write() -> None:
        count = per_second // BURSTS_PER_SECOND
        end = time.monotonic() + cluster.seconds
        for burst, _ in enumerate(on_schedule(BURSTS_PER_SECOND, lambda due: due >= end)):
            send(burst * count, count)
        flush()

    with cluster.topic(partitions, cluster.nodes, config or {}) as topic:
        # The first record of a partition creates files.
        send(0, partitions)
        flush()
        yield write


@contextmanager
def cold_read(cluster: Cluster) -> Iterator[Work]:
    def read() -> None:
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
        for _ in range(cluster.stored_records):
            message = consumer.poll(TIMEOUT_SECONDS)
            assert message is not None, "records are missing"
            assert not message.error(), message.error()

    config = cluster.config | {"group.id": "reader", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
    with cluster.old_topic(cluster.nodes) as topic, closing(Consumer(config)) as consumer:
        yield read


@contextmanager
def deletion(cluster: Cluster) -> Iterator[Work]:
    with cluster.old_topic(cluster.nodes) as topic:
        yield partial(cluster.delete, topic)


@contextmanager
def retention(cluster: Cluster) -> Iterator[Work]:
    def expire() -> None:
        change = ConfigEntry("retention.ms", "1", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", topic, incremental_configs=[change])
        cluster.admin.incremental_alter_configs([resource])[resource].result()
        until(lambda: not cluster.uses_space(topic), f"{topic} has expired")

    with cluster.old_topic(cluster.nodes) as topic:
        yield expire


@contextmanager
def rebuild(cluster: Cluster) -> Iterator[Work]:
    """Adds an empty replica to each partition. Emptying a node would also measure its restart and the elections."""

    def copy() -> None:
        nodes = set(cluster.admin.list_topics(timeout=TIMEOUT_SECONDS).brokers)
        replicas = cluster.in_sync(topic).items()
        admin.alter_partition_reassignments(
            {kafka.TopicPartition(topic, partition): [*old, *nodes - set(old)] for partition, old in replicas}
        )
        cluster.until_in_sync(topic, cluster.nodes)

    admin = kafka.KafkaAdminClient(bootstrap_servers=cluster.server.bootstrap)
    with closing(admin), cluster.old_topic(cluster.nodes - 1) as topic:
        yield copy


COMPACTED = {"cleanup.policy": "compact", "segment.bytes": str(32 << 20)}
#: The row of each case in the table, and its function.
CASES: dict[str, tuple[str, Callable[[Cluster], AbstractContextManager[Work]]]] = {
    "idle": ("nothing", idle),
    "writer": ("a writer of 50 MB/s", lambda cluster: writer(cluster, 5000, 10_000, PARTITIONS)),
    "compaction": ("20 MB/s to a compacted topic", lambda cluster: writer(cluster, 20_000, 1000, 1, COMPACTED)),
    "cold-read": ("a reader of an old topic", cold_read),
    "deletion": ("an old topic is deleted", deletion),
    "retention": ("an old topic expires", retention),
    "rebuild": ("a replica of an old topic is rebuilt", rebuild),
    "partitions": ("5,000 records/s to 1,000 partitions", lambda cluster: writer(cluster, 5000, 100, 1000)),
}


# --- measuring -------------------------------------------------------------------------------------------------------


def percentiles(records: list[tuple[float, float]], start: float, end: float) -> dict[str, float]:
    """Returns latencies in ms of the records that were due between two times, however late they arrived."""
    latencies = sorted((received - due) * 1000 for due, received in records if start <= due <= end)
    return {"median": median(latencies), "99th": latencies[(len(latencies) - 1) * 99 // 100], "max": latencies[-1]}


def measure(cluster: Cluster, case: str) -> dict[str, float]:
    """Probes until the work is done, but at least for the cluster's `seconds`."""
    with CASES[case][1](cluster) as work:
        os.sync()
        pause_end = time.monotonic() + PAUSE_SECONDS
        with probing(cluster.server.bootstrap, "probe") as records:
            time.sleep(max(0, pause_end - time.monotonic()))
            start = time.monotonic()
            work()
            seconds = time.monotonic() - start
            time.sleep(max(0, cluster.seconds - seconds))
    return percentiles(records, start, start + max(seconds, cluster.seconds)) | {"seconds": seconds}


def warm_up_run(cluster: Cluster) -> list[Sample]:
    """Runs a faster probe. Its rate is that of round trips with the median latency."""
    with probing(cluster.server.bootstrap, "probe", 10 * RECORDS_PER_SECOND) as records:
        time.sleep(cluster.seconds)
    return [Sample("probe", Kafka.name, {"rate": 1000 / median((end - due) * 1000 for due, end in records)})]


def measure_server(
    name: str, server: Kafka | Headwater, cases: list[str], arguments: argparse.Namespace
) -> list[Sample]:
    """Runs the cases, and stops the server."""
    try:
        cluster = Cluster(server, arguments.seconds, arguments.megabytes)
        samples = []
        if isinstance(server, Kafka) and not server.warm_up(partial(warm_up_run, cluster), arguments.warm_up_seconds):
            name += ", still warming up"
        for case in cases * arguments.rounds:
            samples.append(Sample(case, name, measure(cluster, case)))
            print(f"  {name}, {case}: {cell(samples[-1:])}", flush=True)
        return samples
    finally:
        server.stop()


def cell(rounds: list[Sample]) -> str:
    values = (median(sample.values[name] for sample in rounds) for name in ("median", "99th", "max", "seconds"))
    return "{:.1f} / {:.1f} / {:.0f} ({:.1f} s)".format(*values)


def table(samples: list[Sample]) -> str:
    servers = list(dict.fromkeys(sample.server for sample in samples))
    rows = [["Beside it", *servers], ["---"] * (len(servers) + 1)]
    for case in dict.fromkeys(sample.workload for sample in samples):
        rounds = ([sample for sample in samples if sample[:2] == (case, server)] for server in servers)
        rows.append([CASES[case][0], *map(cell, rounds)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    built = f"{Headwater.name}={REPOSITORY}/target/release/headwater"
    add("--only", nargs="+", choices=CASES, default=list(CASES), help="the cases to run; `rebuild` needs three nodes")
    add("--nodes", nargs="+", type=int, choices=[1, 3], default=[1, 3], help="cluster sizes (default both)")
    add("--server", nargs="+", default=[built], metavar="[NAME=]FILE", help="executables (default: the release build)")
    add("--kafka", default=True, action=argparse.BooleanOptionalAction, help="also measure Apache Kafka (default)")
    add("--quick", action="store_true", help="use smaller defaults for the following options")
    add("--rounds", type=int, help="runs of each case (default %(default)s)")
    add("--seconds", type=float, help="shortest length of a run (default %(default)s)")
    add("--megabytes", type=int, help="size of an old topic on each node (default %(default)s)")
    add("--warm-up-seconds", type=float, help="time limit for warming up Kafka (default %(default)s)")
    parser.set_defaults(**FULL)
    if parser.parse_args().quick:
        parser.set_defaults(**QUICK)
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    servers = {Kafka.name: partial(Kafka, settings=KAFKA_SETTINGS)} if arguments.kafka else {}
    for name, _, file in (server.rpartition("=") for server in arguments.server):
        servers[name or file] = partial(Headwater, Path(file), settings=SETTINGS)
    print(
        f"{machine(REPOSITORY)}. Median / 99th percentile / maximum in ms, and how long the other work took; medians "
        f"of {arguments.rounds} rounds. An old topic has {arguments.megabytes:,} MB that are not in the page cache."
    )
    for nodes in arguments.nodes:
        if cases := [case for case in arguments.only if case != "rebuild" or nodes > 1]:
            samples = []
            for name, start in servers.items():
                with data_folder() as folder:
                    samples += measure_server(name, start(folder / "data", nodes), cases, arguments)
            print(f"\n{'One node' if nodes == 1 else 'Three nodes'}:\n\n{table(samples)}\n", flush=True)


if __name__ == "__main__":
    main()
