"""Exactly-once processing: each client copies a topic in transactions and crashes during one, without duplicates."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka import TopicPartition as AioPartition
from confluent_kafka import Consumer, Producer
from confluent_kafka import TopicPartition as ConfluentPartition
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import KafkaAdminClient, NewTopic
from kafka.structs import OffsetAndMetadata
from support.java import java

RECORDS = 100
BATCH = 10

Copy = Callable[[str, str, str, str, int], None]


def decisions(last: int) -> Iterator[str]:
    """Yields how each transaction ends: every third is aborted, the last one stays open, as after a crash."""
    for number in range(1, last):
        yield "abort" if number % 3 == 0 else "commit"
    yield "leave"


def copy_with_confluent(bootstrap: str, source: str, target: str, group: str, last: int) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False})
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": group, "transaction.timeout.ms": 60_000})
    producer.init_transactions(30)
    partition = ConfluentPartition(source, 0)
    for decision in decisions(last):
        [committed] = consumer.committed([partition], timeout=30)
        start = max(committed.offset, 0)
        consumer.assign([ConfluentPartition(source, 0, start)])
        values = [record.value() for record in consumer.consume(min(BATCH, RECORDS - start), timeout=30)]
        producer.begin_transaction()
        for value in values:
            producer.produce(target, value)
        end = ConfluentPartition(source, 0, start + len(values))
        producer.send_offsets_to_transaction([end], consumer.consumer_group_metadata(), 30)
        if decision == "commit":
            producer.commit_transaction(30)
        elif decision == "abort":
            producer.abort_transaction(30)
        else:
            producer.flush(30)
    consumer.close()


def copy_with_kafka_python(bootstrap: str, source: str, target: str, group: str, last: int) -> None:
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=False)
    producer = KafkaProducer(bootstrap_servers=bootstrap, transactional_id=group, transaction_timeout_ms=60_000)
    producer.init_transactions()
    partition = TopicPartition(source, 0)
    consumer.assign([partition])
    for decision in decisions(last):
        start = consumer.committed(partition) or 0
        consumer.seek(partition, start)
        values: list[bytes] = []
        while len(values) < min(BATCH, RECORDS - start):
            polled = consumer.poll(timeout_ms=1000, max_records=BATCH - len(values))
            values += [record.value for record in polled.get(partition, [])]
        producer.begin_transaction()
        for value in values:
            producer.send(target, value)
        end = {partition: OffsetAndMetadata(start + len(values), "", -1)}
        producer.send_offsets_to_transaction(end, group)
        if decision == "commit":
            producer.commit_transaction()
        elif decision == "abort":
            producer.abort_transaction()
        else:
            producer.flush()
    consumer.close()


def copy_with_aiokafka(bootstrap: str, source: str, target: str, group: str, last: int) -> None:
    async def run() -> None:
        consumer = AIOKafkaConsumer(bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=False)
        producer = AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=group, transaction_timeout_ms=60_000)
        await consumer.start()
        await producer.start()
        partition = AioPartition(source, 0)
        consumer.assign([partition])
        for decision in decisions(last):
            start = await consumer.committed(partition) or 0
            consumer.seek(partition, start)
            values: list[bytes] = []
            while len(values) < min(BATCH, RECORDS - start):
                polled = await consumer.getmany(partition, timeout_ms=1000, max_records=BATCH - len(values))
                values += [record.value for record in polled.get(partition, [])]
            await producer.begin_transaction()
            for value in values:
                await producer.send(target, value)
            await producer.send_offsets_to_transaction({partition: start + len(values)}, group)
            if decision == "commit":
                await producer.commit_transaction()
            elif decision == "abort":
                await producer.abort_transaction()
            else:
                await producer.flush()
        await consumer.stop()
        # `stop` would abort the transaction; simulate a crash instead.
        producer._sender.sender_task.cancel()
        await producer.client.close()

    asyncio.run(run())


def copy_with_java(bootstrap: str, source: str, target: str, group: str, last: int) -> None:
    script = Path(__file__).with_name("Copy.java")
    java(str(script), bootstrap, source, target, group, *decisions(last))


@pytest.mark.parametrize(
    "copy",
    [
        copy_with_confluent,
        copy_with_kafka_python,
        copy_with_aiokafka,
        pytest.param(copy_with_java, marks=pytest.mark.external),
    ],
)
def test_a_topic_is_copied_exactly_once(copy: Copy, bootstrap: str, fresh: Callable[[str], str]) -> None:
    source = fresh("source")
    target = fresh("target")
    group = fresh("copy")
    admin = KafkaAdminClient(bootstrap_servers=bootstrap)
    admin.create_topics([NewTopic(topic, num_partitions=1, replication_factor=1) for topic in (source, target)])
    admin.close()
    expected = [str(number).encode() for number in range(RECORDS)]
    producer = KafkaProducer(bootstrap_servers=bootstrap)
    for value in expected:
        producer.send(source, value)
    producer.close()

    # Enough committed transactions for all records. The second copy aborts the transaction the first left open.
    copy(bootstrap, source, target, group, 6)
    copy(bootstrap, source, target, group, 11)

    consumer = KafkaConsumer(
        target,
        bootstrap_servers=bootstrap,
        isolation_level="read_committed",
        auto_offset_reset="earliest",
        consumer_timeout_ms=60_000,
    )
    # A last record shows that no duplicates follow. The open transaction would hide it, so a new producer aborts that.
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": group})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(target, b"end")
    producer.commit_transaction(60)
    assert [record.value for record in islice(consumer, RECORDS + 1)] == [*expected, b"end"]
    consumer.close()
