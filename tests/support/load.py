"""Producers that write numbers until they are stopped, and a check that no acknowledged record is lost."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import headwater
from aiokafka import AIOKafkaProducer
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from headwater import HeadwaterError
from headwater.types import RecordMetadata
from kafka import KafkaProducer

from support.waiting import SECONDS_MAX, until

PARTITIONS = 3
BURST = 10
PAUSE_SECONDS = 0.03
WAITING_MAX = 3000

Position = tuple[int, int]


class Load:
    """A producer that writes 0, 1, 2, ... round-robin to the partitions of a topic."""

    def __init__(self, write: Callable[[Load], None], bootstrap: str, topic: str) -> None:
        self.name = write.__name__
        self.bootstrap = bootstrap
        self.topic = topic
        self.sent = 0
        # The offset of each number.
        self.acknowledged: dict[int, int] = {}
        # librdkafka reports no offset for an idempotent batch whose success it infers from that of a later one. `check`
        # still requires these records, once and in order.
        self.without_offset = 0
        self.failures: list[object] = []
        self.latest = [-1] * PARTITIONS
        self.is_over = False
        self._thread = threading.Thread(target=self._run, args=(write,), name=self.name, daemon=True)
        self._thread.start()

    def _run(self, write: Callable[[Load], None]) -> None:
        try:
            write(self)
        except Exception as error:
            self.failures.append(error)

    def burst(self) -> Iterator[tuple[int, int, bytes]]:
        """Yields the next numbers with their partitions and values; none while too many are unacknowledged."""
        if self.sent - len(self.acknowledged) - self.without_offset < WAITING_MAX:
            for number in range(self.sent, self.sent + BURST):
                self.sent += 1
                yield number, number % PARTITIONS, f"{self.name} {number}".encode()

    def acknowledge(self, number: int, offset: int) -> None:
        """Records the offset of a number; -1 if the producer has dropped it."""
        self.acknowledged[number] = offset
        if offset >= 0:
            self.latest[number % PARTITIONS] = max(self.latest[number % PARTITIONS], number)

    def until_progress(self) -> None:
        """Waits until each partition has acknowledged a record that was sent after this call."""
        now = self.sent
        until(
            lambda: bool(self.failures) or min(self.latest) > now,
            lambda: f"{self.name} makes no progress: sent {self.sent}, last acknowledged {self.latest}",
        )
        assert not self.failures, f"{self.name}: {self.failures[:3]}"

    def finish(self) -> None:
        self.is_over = True
        self._thread.join(SECONDS_MAX)
        assert not self._thread.is_alive(), f"{self.name} did not stop"
        assert not self.failures, f"{self.name}: {self.failures[:3]}"
        assert len(self.acknowledged) + self.without_offset == self.sent


def kafka_python(load: Load, **config: object) -> None:
    producer = KafkaProducer(bootstrap_servers=load.bootstrap, **config)
    while not load.is_over:
        for number, partition, value in load.burst():
            sent = producer.send(load.topic, value, partition=partition)
            sent.add_callback(lambda metadata, number=number: load.acknowledge(number, metadata.offset))
            sent.add_errback(load.failures.append)
        time.sleep(PAUSE_SECONDS)
    producer.flush()
    producer.close()


def confluent(load: Load, **config: object) -> None:
    def delivered(number: int, error: KafkaError | None, message: Message) -> None:
        if error is not None:
            load.failures.append(error)
        elif message.offset() is None and load.name not in NOT_IDEMPOTENT:
            load.without_offset += 1
        else:
            load.acknowledge(number, message.offset())

    producer = Producer({"bootstrap.servers": load.bootstrap, "log_level": 0, **config})
    while not load.is_over:
        for number, partition, value in load.burst():
            producer.produce(load.topic, value, partition=partition, on_delivery=partial(delivered, number))
        producer.poll(PAUSE_SECONDS)
    producer.flush()


def confluent_idempotent(load: Load) -> None:
    confluent(load, **{"enable.idempotence": True})


def aiokafka(load: Load, **config: object) -> None:
    async def run() -> None:
        producer = AIOKafkaProducer(bootstrap_servers=load.bootstrap, **config)
        await producer.start()
        waits = []
        while not load.is_over:
            for number, partition, value in load.burst():
                sent = await producer.send(load.topic, value, partition=partition)
                sent.add_done_callback(partial(delivered, number))
                waits.append(sent)
            await asyncio.sleep(PAUSE_SECONDS)
        await asyncio.gather(*waits, return_exceptions=True)
        await producer.stop()

    def delivered(number: int, sent: asyncio.Future) -> None:
        error = sent.exception()
        if error is None:
            load.acknowledge(number, sent.result().offset)
        else:
            load.failures.append(error)

    asyncio.run(run())


def aiokafka_idempotent(load: Load) -> None:
    # By default only the leader acknowledges records, which are lost if the leader fails.
    aiokafka(load, enable_idempotence=True)


def headwater_producer(load: Load, **config: object) -> None:
    def delivered(number: int, error: HeadwaterError | None, metadata: RecordMetadata) -> None:
        if error is None:
            load.acknowledge(number, metadata.offset)
        else:
            load.failures.append(error)

    with headwater.Producer(load.bootstrap, **config) as producer:
        while not load.is_over:
            for number, partition, value in load.burst():
                producer.produce(load.topic, value, partition=partition, on_delivery=partial(delivered, number))
            producer.poll(PAUSE_SECONDS)


PRODUCERS = [kafka_python, confluent, confluent_idempotent, aiokafka_idempotent, headwater_producer]
# Retries of these producers can reorder and duplicate records.
NOT_IDEMPOTENT = {"confluent", "kcat"}


class Loads:
    """All producers at once."""

    def __init__(self, bootstrap: str, topic: str, producers: Sequence[Callable[[Load], None]]) -> None:
        self.all = [Load(write, bootstrap, topic) for write in producers]

    def until_progress(self) -> None:
        for load in self.all:
            load.until_progress()

    def last_offset(self, partition: int) -> int:
        """Returns the highest offset that was acknowledged in a partition."""
        acknowledged = (pair for load in self.all for pair in load.acknowledged.items())
        return max(offset for number, offset in acknowledged if number % PARTITIONS == partition)


@contextmanager
def producing(bootstrap: str, topic: str, producers: Sequence[Callable[[Load], None]]) -> Iterator[Loads]:
    """Runs these producers during the block, then waits for their last acknowledgements."""
    loads = Loads(bootstrap, topic, producers)
    try:
        loads.until_progress()
        yield loads
    finally:
        for load in loads.all:
            load.is_over = True
    for load in loads.all:
        load.finish()


@contextmanager
def under_load(bootstrap: str, topic: str, producers: Sequence[Callable[[Load], None]] = PRODUCERS) -> Iterator[Loads]:
    """Runs these producers during the block, then checks that all their records are in the topic."""
    with producing(bootstrap, topic, producers) as loads:
        yield loads
    check(read_all(bootstrap, topic, loads), loads.all)


def read_all(bootstrap: str, topic: str, loads: Loads) -> dict[Position, bytes]:
    """Reads each partition to its end, and at least to the last record that was acknowledged to `loads`.

    A replaced leader may still report an earlier end.
    """
    unfinished = {partition: loads.last_offset(partition) for partition in range(PARTITIONS)}
    config = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": bootstrap, **config})
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    read: dict[Position, bytes] = {}

    def consume() -> None:
        for message in consumer.consume(10_000, timeout=0.2):
            partition, offset = position = (message.partition(), message.offset())
            if error := message.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                if partition in unfinished and offset > unfinished[partition]:
                    del unfinished[partition]
            else:
                assert position not in read, f"offset {position} is read twice"
                read[position] = message.value()

    until(
        lambda: not unfinished,
        lambda: f"read {len(read)} records, but not these acknowledged ones: {unfinished}",
        between=consume,
    )
    consumer.close()
    return read


def check_acknowledged(read: dict[Position, bytes], load: Load, first: int = 0) -> None:
    """Checks that the numbers from `first` on are at their acknowledged offsets."""
    lost = [
        (number, offset)
        for number, offset in load.acknowledged.items()
        if number >= first and read.get((number % PARTITIONS, offset)) != f"{load.name} {number}".encode()
    ]
    assert not lost, f"{load.name} lost {len(lost)} of {load.sent} records; numbers and offsets: {lost[:5]}"


def check(read: dict[Position, bytes], loads: Sequence[Load]) -> None:
    """Checks that every acknowledged record is at its offset, and that idempotent producers wrote all in order."""
    written: dict[tuple[str, int], list[int]] = defaultdict(list)
    for (partition, _), value in sorted(read.items()):
        name, number = value.decode().split()
        written[name, partition].append(int(number))
    for load in loads:
        check_acknowledged(read, load)
        if load.name in NOT_IDEMPOTENT:
            continue
        for partition in range(PARTITIONS):
            expected = list(range(partition, load.sent, PARTITIONS))
            assert written[load.name, partition] == expected, f"{load.name}: partition {partition} has other records"
