"""Sends small records at a fixed rate, and times each from when it was due until a consumer has it.

A stall therefore counts for every record that should have been sent during it. The probe runs in its own process, so
that it shares no GIL with the load beside it.
"""

from __future__ import annotations

import itertools
import json
import select
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from confluent_kafka import Consumer, Producer, TopicPartition

RECORDS_PER_SECOND = 200
RECORD_BYTES = 100
TIMEOUT_SECONDS = 120
#: The defaults of the Java client. With its own, librdkafka queues requests instead of batching when a server is slow.
PRODUCER = {"acks": "all", "max.in.flight": 5}


def on_schedule(per_second: float, is_over: Callable[[float], object]) -> Iterator[float]:
    """Yields evenly spaced times, each as soon as it has come. A caller that is late misses none."""
    started = time.monotonic()
    for count in itertools.count():
        due = started + count / per_second
        time.sleep(max(0, due - time.monotonic()))
        if is_over(due):
            return
        yield due


@contextmanager
def probing(bootstrap: str, topic: str, per_second: int = RECORDS_PER_SECOND) -> Iterator[list[tuple[float, float]]]:
    """Runs the probe. Afterwards, the list has the times at which each record was due and was received."""
    records: list[tuple[float, float]] = []
    command = [sys.executable, __file__, bootstrap, topic, str(per_second)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline(), "the probe did not start"
        yield records
        output, _ = process.communicate()
    assert process.returncode == 0, "the probe failed"
    records += json.loads(output)


def main(bootstrap: str, topic: str, per_second: str) -> None:
    """Prints a line once records arrive from all partitions, and the result when the standard input is closed."""
    config = {"bootstrap.servers": bootstrap, "socket.nagle.disable": True, "log_level": 0}
    producer = Producer(config | PRODUCER | {"linger.ms": 0})
    partitions = list(producer.list_topics(topic, TIMEOUT_SECONDS).topics[topic].partitions)
    received: dict[float, float] = {}

    def send() -> int:
        count = 0
        for due in on_schedule(int(per_second), lambda _: select.select([sys.stdin], [], [], 0)[0]):
            producer.produce(topic, repr(due).ljust(RECORD_BYTES), partition=count % len(partitions))
            producer.poll(0)
            count += 1
        return count

    consumer = Consumer(config | {"group.id": "probe", "enable.auto.commit": False})
    with closing(consumer), ThreadPoolExecutor() as pool:
        ends = {p: consumer.get_watermark_offsets(TopicPartition(topic, p), TIMEOUT_SECONDS)[1] for p in partitions}
        consumer.assign([TopicPartition(topic, partition, end) for partition, end in ends.items()])
        sent = pool.submit(send)
        silent = set(partitions)
        last = time.monotonic()
        while not sent.done() or len(received) < sent.result():
            if (message := consumer.poll(0.1)) is None or message.error():
                if time.monotonic() > last + TIMEOUT_SECONDS:
                    # The parent may still be waiting for the first line.
                    print(flush=True)
                    sys.exit("error: records of the probe did not arrive")
                continue
            last = received.setdefault(float(message.value()), time.monotonic())
            if silent == {message.partition()}:
                print("ready", flush=True)
            silent.discard(message.partition())
    print(json.dumps(list(received.items())))


if __name__ == "__main__":
    main(*sys.argv[1:])
