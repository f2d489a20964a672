"""Producers and consumers. confluent-kafka has its fast, documented settings, and gets JSON from orjson."""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from typing import Any

import confluent_kafka
import headwater
import numpy as np
import orjson
import polars as pl
from headwater import aio

from feature_tasks.task import Bench, Sides, Task, Tasks, rows

TASKS = Tasks()
CONFLUENT = "confluent-kafka"


@contextmanager
def confluent_producer(bench: Bench, topic: str, **settings: Any) -> Iterator[confluent_kafka.Producer]:
    defaults = {"enable.idempotence": True, "queue.buffering.max.messages": 0, "delivery.report.only.error": True}
    producer = confluent_kafka.Producer({"bootstrap.servers": bench.address, **defaults, **settings})
    # Without this, the first records can wait a second for the metadata.
    producer.list_topics(topic)
    yield producer
    producer.flush()


def confluent_values(bench: Bench, topic: str, count: int) -> Iterator[bytes]:
    settings = {"group.id": topic, "enable.auto.commit": False, "fetch.queue.backoff.ms": 10, "fetch.wait.max.ms": 10}
    with closing(confluent_kafka.Consumer({"bootstrap.servers": bench.address, **settings})) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, partition, 0) for partition in range(3)])
        while count:
            messages = consumer.consume(min(count, 10_000))
            count -= len(messages)
            yield from map(confluent_kafka.Message.value, messages)


def producing(make_values: Callable[[Bench, int], list[Any]], bench: Bench, size: int) -> Sides:
    values = make_values(bench, size)

    def ours(topic: str) -> object:
        with headwater.Producer(bench.address) as producer:
            for value in values:
                producer.produce(topic, value)
        return bench.read(topic, "id")

    def baseline(topic: str) -> object:
        with confluent_producer(bench, topic) as producer:
            for value in values:
                producer.produce(topic, orjson.dumps(value, option=orjson.OPT_SERIALIZE_NUMPY))
        return bench.read(topic, "id")

    return Sides(ours, baseline, bench.create)


def as_dataclasses(bench: Bench, size: int) -> list[Any]:
    rides = bench.rides(size)
    return list(itertools.starmap(dataclasses.make_dataclass("Ride", rides.columns), rides.rows()))


def vectors(bench: Bench, size: int) -> list[Any]:
    matrix = np.random.default_rng(bench.seed).random((size, 384), dtype=np.float32)
    return [{"id": index, "vector": vector} for index, vector in enumerate(matrix)]


for kind, make, large in [
    ("dicts", lambda bench, size: bench.rides(size).to_dicts(), 200_000),
    ("nested dicts", lambda bench, size: bench.nested_rides(size).to_dicts(), 100_000),
    ("dataclasses", as_dataclasses, 100_000),
    ("NumPy vectors", vectors, 5000),
]:
    TASKS.append(Task(f"`produce`, {kind}", CONFLUENT, 100, large, partial(producing, make)))


@TASKS.add("`send().result()`", CONFLUENT, 10, 1000)
def one_at_a_time(bench: Bench, size: int) -> Sides:
    def ours(topic: str) -> object:
        with headwater.Producer(bench.address) as producer:
            for index in range(size):
                producer.send(topic, {"id": index}).result()
        return bench.read(topic, "id")

    def baseline(topic: str) -> object:
        with confluent_producer(bench, topic) as producer:
            for index in range(size):
                producer.produce(topic, orjson.dumps({"id": index}))
                producer.flush()
        return bench.read(topic, "id")

    return Sides(ours, baseline, bench.create)


@TASKS.add("transactions of ten records", CONFLUENT, 3, 200)
def transactions(bench: Bench, size: int) -> Sides:
    def write(producer: Any, topic: str) -> object:
        producer.init_transactions()
        for first in range(0, size * 10, 10):
            producer.begin_transaction()
            for index in range(first, first + 10):
                producer.produce(topic, b'{"id":%d}' % index)
            producer.commit_transaction()
        return bench.read(topic, "id")

    def ours(topic: str) -> object:
        with headwater.Producer(bench.address, transactional_id=topic) as producer:
            return write(producer, topic)

    def baseline(topic: str) -> object:
        with confluent_producer(bench, topic, **{"transactional.id": topic}) as producer:
            return write(producer, topic)

    return Sides(ours, baseline, bench.create)


@TASKS.add("`aio.Producer`, two tasks", "one task", 100, 100_000)
def shared_producer(bench: Bench, size: int) -> Sides:
    async def send(producer: aio.Producer, topic: str, ids: range) -> None:
        for index in ids:
            await producer.produce(topic, {"id": index})

    async def write(topic: str, tasks: int) -> object:
        async with aio.Producer(bench.address) as producer:
            await asyncio.gather(*(send(producer, topic, range(first, size, tasks)) for first in range(tasks)))
        return bench.read(topic, "id")

    return Sides(lambda topic: asyncio.run(write(topic, 2)), lambda topic: asyncio.run(write(topic, 1)), bench.create)


@TASKS.add("`send_arrow`, partitions of 200 rows", "6 partitions", 12, 1000)
def many_partitions(bench: Bench, size: int) -> Sides:
    rides = bench.rides(size * 200)
    return Sides(*(lambda _, count=count: bench.read(bench.topic(rides, count, key="id")) for count in (size, 6)))


@TASKS.add("`record.json()`, nested", CONFLUENT, 100, 200_000)
def consuming(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.nested_rides(size))

    def ours(_: str) -> int:
        with headwater.Consumer(bench.address, topic) as consumer:
            return sum(record.json()["stops"][1]["meters"] for record in itertools.islice(consumer, size))

    def baseline(_: str) -> int:
        return sum(orjson.loads(value)["stops"][1]["meters"] for value in confluent_values(bench, topic, size))

    return Sides(ours, baseline)


@TASKS.add("`aio.Consumer`", CONFLUENT, 100, 500_000)
def consuming_in_asyncio(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))

    async def ours() -> int:
        async with aio.Consumer(bench.address, topic) as consumer:
            return sum([len((await anext(consumer)).value) for _ in range(size)])

    return Sides(lambda _: asyncio.run(ours()), lambda _: sum(map(len, confluent_values(bench, topic, size))))


def read_values(bench: Bench, topic: str, count: int, group: str | None) -> int:
    with headwater.Consumer(bench.address, topic, group=group) as consumer:
        return sum(len(record.value) for record in itertools.islice(consumer, count))


@TASKS.add("a consumer in a new group", "no group", 1, 500_000)
def in_a_group(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))
    return Sides(partial(read_values, bench, topic, size), lambda _: read_values(bench, topic, size, None))


@TASKS.add("`ShareConsumer`", "a group", 100, 100_000)
def in_a_share_group(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))

    def ours(group: str) -> int:
        sizes = []
        with headwater.ShareConsumer(bench.address, topic, group=group) as queue:
            while len(sizes) < size:
                records = queue.poll(max_records=500)
                sizes += [len(record.value) for record in records]
                queue.accept(records)
        return sum(sizes)

    return Sides(ours, partial(read_values, bench, topic, size))


@TASKS.add("`poll_arrow`", "a scan", 100, 500_000)
def polling_tables(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))

    def ours(_: str) -> object:
        frames = []
        with headwater.Consumer(bench.address, topic) as consumer:
            while sum(map(len, frames)) < size:
                frames.append(pl.DataFrame(consumer.poll_arrow()))
        return lambda: rows(pl.concat(frames, how="diagonal_relaxed"))

    return Sides(ours, lambda _: partial(rows, headwater.scan(topic, bench.address).to_polars()))
