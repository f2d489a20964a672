"""A read-process-write job with confluent-kafka: copies each record of one topic to another, exactly once.

Usage: copy_once.py BOOTSTRAP SOURCE TARGET NAME. The name is the group id and the transactional id. Prints a line after
each committed transaction.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Message, Producer, TopicPartition

BATCH_RECORDS_MAX = 100


def retrying(call: Callable[..., object], *arguments: object) -> None:
    while True:
        try:
            call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise
        else:
            return


def copy(batch: list[Message], consumer: Consumer, producer: Producer, target: str) -> None:
    producer.begin_transaction()
    for message in batch:
        producer.produce(target, message.value(), partition=message.partition())
    ends = {(message.topic(), message.partition()): message.offset() + 1 for message in batch}
    offsets = [TopicPartition(*partition, end) for partition, end in ends.items()]
    retrying(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
    retrying(producer.commit_transaction)


def rewind(consumer: Consumer) -> None:
    for partition in consumer.committed(consumer.assignment()):
        if partition.offset < 0:
            partition.offset = OFFSET_BEGINNING
        consumer.seek(partition)


def main(bootstrap: str, source: str, target: str, name: str) -> None:
    common = {"bootstrap.servers": bootstrap, "log_level": 0}
    producer = Producer(common | {"transactional.id": name})
    retrying(producer.init_transactions)
    consumer = Consumer(common | {"group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    batch: list[Message] = []
    # A new assignment starts at the committed offsets.
    consumer.subscribe([source], on_revoke=lambda *_: batch.clear())
    while True:
        while len(batch) < BATCH_RECORDS_MAX and (message := consumer.poll(0 if batch else 1)) is not None:
            if message.error() is None:
                batch.append(message)
        if not batch:
            continue
        try:
            copy(batch, consumer, producer, target)
            print(len(batch), flush=True)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            retrying(producer.abort_transaction)
            rewind(consumer)
        batch.clear()


if __name__ == "__main__":
    main(*sys.argv[1:])
