"""Compares `headwater mirror` with MirrorMaker 2: rate, CPU time, memory and delay.

    make bench NAME=mirror                          about six minutes
    make bench NAME=mirror BENCH_ARGS="--quick"     shorter, noisier

Both copy the same topic from one Apache Kafka to one Headwater server. They are paused while a backlog is written, and
then copy it one after the other, so their start is not measured. Rounds count once MirrorMaker is warm (warm_up.py).
MirrorMaker has the JVM options of its start script, one task per core, and large batches with the source's codec.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import signal
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from statistics import median, quantiles

from compare_apache_kafka import (
    COLD,
    COLD_NOTE,
    KAFKA_SH,
    PARTITIONS,
    REPOSITORY,
    WARM_UP_SECONDS_MAX,
    Headwater,
    Kafka,
    Sample,
    cpu_seconds,
    data_folder,
    warm_up_jvms,
)
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from results import record

JARS = REPOSITORY / ".cache/apache-kafka/lib"
NAME = "MirrorMaker 2"
TOPIC = "events"
RECORDS = 2_000_000
DELAY_SAMPLES = 200
SECONDS_MAX = 300
JVM_OPTIONS = "-Xms256M -Xmx2G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"
INTERNAL_TOPICS = (
    "checkpoints.topic",
    "heartbeats.topic",
    "offset-syncs.topic",
    "config.storage",
    "offset.storage",
    "status.storage",
)


def mirror_maker_settings(source: str, target: str) -> str:
    settings: dict[str, object] = {
        "clusters": "kafka, target",
        "kafka.bootstrap.servers": source,
        "target.bootstrap.servers": target,
        "kafka->target.enabled": "true",
        "kafka->target.topics": TOPIC,
        "tasks.max": os.cpu_count(),
        "emit.heartbeats.enabled": "false",
        "sync.topic.acls.enabled": "false",
        "replication.factor": 1,
        "target.plugin.discovery": "service_load",
        "target.producer.compression.type": "lz4",
        "target.producer.batch.size": 256 * 1024,
        "target.producer.max.in.flight.requests.per.connection": 5,
        "target.producer.enable.idempotence": "true",
        # A pause must not look like a failure.
        "target.session.timeout.ms": SECONDS_MAX * 1000,
        "target.rebalance.timeout.ms": SECONDS_MAX * 1000,
        "kafka.consumer.request.timeout.ms": SECONDS_MAX * 1000,
        **{f"{name}.replication.factor": 1 for name in INTERNAL_TOPICS},
    }
    return "".join(f"{name} = {value}\n" for name, value in settings.items())


class Copier:
    """A process that copies to `topic` in the target, and its measurements."""

    def __init__(self, command: Sequence[str | Path], env: dict[str, str], topic: str, target: str) -> None:
        self.process = subprocess.Popen(command, env=env)
        self.topic = topic
        self.consumer = Consumer({"bootstrap.servers": target, "group.id": "bench", "enable.auto.commit": False})
        self.samples: dict[str, list[float]] = defaultdict(list)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.consumer.close()

    @contextmanager
    def running(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGCONT)
        yield
        self.process.send_signal(signal.SIGSTOP)

    def wait_for(self, end: int) -> None:
        """Waits until each partition of the copy has reached `end`."""
        deadline = time.monotonic() + SECONDS_MAX
        for partition in range(PARTITIONS):
            while self.end(partition) < end:
                assert self.process.poll() is None, f"the copier of {self.topic} has ended"
                assert time.monotonic() < deadline, f"{self.topic} has not caught up"
                time.sleep(0.005)

    def end(self, partition: int) -> int:
        with suppress(KafkaException):
            return int(self.consumer.get_watermark_offsets(TopicPartition(self.topic, partition), 5)[1])
        return 0

    def measure_backlog(self, end: int, records: int) -> float:
        """Copies the last `records` up to `end`, and returns the records per second."""
        cpu = cpu_seconds(self.process.pid)
        began = time.perf_counter()
        with self.running():
            self.wait_for(end)
        rate = records / (time.perf_counter() - began)
        print(f"{self.topic}: {rate:,.0f} records/s", flush=True)
        self.samples["Million records/s"].append(rate / 1e6)
        self.samples["CPU seconds per million records"].append((cpu_seconds(self.process.pid) - cpu) / records * 1e6)
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        self.samples["Peak memory, MB"] = [int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) / 1024]
        return rate

    def measure_delay(self, producer: Producer, partition: int) -> None:
        """Measures the time from sending a single record to the source until a consumer of the target has it."""
        self.consumer.assign([TopicPartition(self.topic, partition, self.end(partition))])
        delays = []
        with self.running():
            for _ in range(DELAY_SAMPLES + DELAY_SAMPLES // 10):
                time.sleep(random.uniform(0, 0.02))
                began = time.perf_counter()
                producer.produce(TOPIC, bytes(100), partition=partition)
                producer.flush()
                record = self.consumer.poll(SECONDS_MAX)
                assert record is not None
                assert not record.error()
                delays.append((time.perf_counter() - began) * 1000)
        self.samples["Delay at low load, median, ms"] = delays[-DELAY_SAMPLES:]
        self.samples["Delay at low load, 99th percentile, ms"] = [quantiles(delays[-DELAY_SAMPLES:], n=100)[-1]]


def fill(producer: Producer, count: int) -> None:
    """Adds `count` records of 100 bytes to each partition. They compress to about half."""
    values = [
        f'{{"kind": "page_view", "session": "{os.urandom(20).hex()}"}}'.ljust(100).encode() for _ in range(10_000)
    ]
    for partition in range(PARTITIONS):
        for number in range(count):
            producer.produce(TOPIC, values[number % len(values)], None, partition)
        assert producer.flush(SECONDS_MAX) == 0


def measure(ours: Copier, theirs: Copier, source: str, records: int, rounds: int) -> bool:
    """Collects the samples of both copiers. Returns whether MirrorMaker was warm."""
    copiers = [ours, theirs]
    settings = {"compression.type": "lz4", "batch.size": 128 * 1024, "queue.buffering.max.messages": 0}
    producer = Producer({"bootstrap.servers": source, "delivery.report.only.error": True, **settings})
    fill(producer, end := 1)
    for copier in copiers:
        with copier.running():
            copier.wait_for(end)

    def run_round() -> list[Sample]:
        nonlocal end
        fill(producer, records // PARTITIONS)
        end += records // PARTITIONS
        rates = {copier: copier.measure_backlog(end, records) for copier in random.sample(copiers, len(copiers))}
        return [Sample("copy", NAME, {"rate": rates[theirs]})]

    is_warm = warm_up_jvms([theirs.process.pid], run_round, WARM_UP_SECONDS_MAX * records / RECORDS)
    for copier in copiers:
        copier.samples.clear()
    for _ in range(rounds):
        run_round()
    for partition, copier in enumerate(copiers):
        copier.measure_delay(producer, partition)
    return is_warm


def report(ours: Copier, theirs: Copier, records: int, rounds: int, *, is_warm: bool) -> str:
    lines = ["| | `headwater mirror` | MirrorMaker 2 | Ratio |", "|---|---|---|---|"]
    for name in ours.samples:
        own = median(ours.samples[name])
        other = median(theirs.samples[name])
        ratio = f"{own / other:.2f}" if is_warm else COLD
        lines.append(f"| {name} | {own:,.2f} | {other:,.2f} | {ratio} |")
    method = f"Medians of {rounds} rounds with {records:,} records each."
    return "\n".join([*lines, "", method if is_warm else f"{method} {COLD_NOTE}", ""])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, help="measured rounds (default 3)")
    parser.add_argument("--quick", action="store_true", help="a twentieth of the records")
    parser.add_argument("--binary", type=Path, default=REPOSITORY / "target/release/headwater", help="the command")
    arguments = parser.parse_args()
    binary = arguments.binary
    records = RECORDS // 20 if arguments.quick else RECORDS
    with data_folder() as folder, ExitStack() as stack:
        kafka = Kafka(folder / "kafka", 1)
        stack.callback(kafka.stop)
        server = Headwater(binary, folder / "headwater", 1)
        stack.callback(server.stop)
        source = kafka.bootstrap
        target = server.bootstrap
        properties = folder / "mirror.properties"
        subprocess.run([binary, "topic", "create", TOPIC, "-p", str(PARTITIONS), "-b", source], check=True)
        properties.write_text(mirror_maker_settings(source, target))
        ours = Copier([binary, "mirror", TOPIC, "--quiet", "--source", source, "-b", target], kafka.env, TOPIC, target)
        stack.callback(ours.close)
        command = [
            str(KAFKA_SH),
            "run",
            "-cp",
            f"{JARS}/*",
            "org.apache.kafka.connect.mirror.MirrorMaker",
            str(properties),
        ]
        theirs = Copier(command, kafka.env | {"JVM_OPTS": JVM_OPTIONS}, f"kafka.{TOPIC}", target)
        stack.callback(theirs.close)
        is_warm = measure(ours, theirs, source, records, arguments.rounds)
    text = report(ours, theirs, records, arguments.rounds, is_warm=is_warm)
    print(f"\n{text}")
    for name in ours.samples:
        medians = {"Headwater": [median(ours.samples[name])], NAME: [median(theirs.samples[name])]}
        record("copy", name, medians, is_warm=is_warm)


if __name__ == "__main__":
    main()
