"""Consumes with a Python client: consume.py CLIENT BOOTSTRAP TOPIC GROUP [PROTOCOL]. See __init__.py."""

from __future__ import annotations

import asyncio
import sys


def kafka_python(bootstrap: str, topic: str, group: str, protocol: str = "classic") -> None:
    from kafka import KafkaConsumer

    assert protocol == "classic"
    for record in KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=group, auto_offset_reset="earliest"):
        print(record.partition, record.offset, record.value.decode(), flush=True)


def confluent(bootstrap: str, topic: str, group: str, protocol: str = "classic") -> None:
    from confluent_kafka import Consumer

    settings = {"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"}
    consumer = Consumer(settings | {"group.protocol": protocol})
    consumer.subscribe([topic])
    while True:
        message = consumer.poll()
        assert message.error() is None, message.error()
        print(message.partition(), message.offset(), message.value().decode(), flush=True)


def aiokafka(bootstrap: str, topic: str, group: str, protocol: str = "classic") -> None:
    from aiokafka import AIOKafkaConsumer

    assert protocol == "classic"

    async def run() -> None:
        consumer = AIOKafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=group, auto_offset_reset="earliest")
        await consumer.start()
        async for record in consumer:
            print(record.partition, record.offset, record.value.decode(), flush=True)

    asyncio.run(run())


def headwater(bootstrap: str, topic: str, group: str, protocol: str = "classic") -> None:
    from headwater import Consumer

    consumer = Consumer(bootstrap, topic, group=group, group_protocol=protocol, auto_offset_reset="earliest")
    while True:
        for record in consumer.poll(timeout=1):
            print(record.partition, record.offset, record.value.decode(), flush=True)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
