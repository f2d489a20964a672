"""Producers and consumers. confluent-kafka has its fast, documented settings, and gets JSON from orjson."""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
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
#: Sends records with a producer to a topic.
Write = Callable[[Any, str], None]


def writing(bench: Bench, ours: Write, baseline: Write, *, is_transactional: bool = False) -> Sides:
    """Both producers last for all rounds, because librdkafka can wait a second for its id and for metadata."""
    own_id, other_id = ({"transactional.id": bench.name()} if is_transactional else {} for _ in range(2))
    own = bench.stack.enter_context(headwater.Producer(bench.address, **own_id))
    tuning = {"enable.idempotence": True, "queue.buffering.max.messages": 0, "delivery.report.only.error": True}
    other = confluent_kafka.Producer({"bootstrap.servers": bench.address, **tuning, **other_id})
    if is_transactional:
        own.init_transactions()
        other.init_transactions()

    def create(topic: str) -> None:
        bench.create(topic)
        other.list_topics(topic)

    def side(write: Write, producer: Any, topic: str) -> object:
        write(producer, topic)
        producer.flush()
        return bench.read(topic, "id")

    return Sides(partial(side, ours, own), partial(side, baseline, other), create)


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

    def ours(producer: headwater.Producer, topic: str) -> None:
        for value in values:
            producer.produce(topic, value)

    def baseline(producer: confluent_kafka.Producer, topic: str) -> None:
        for value in values:
            producer.produce(topic, orjson.dumps(value, option=orjson.OPT_SERIALIZE_NUMPY))

    return writing(bench, ours, baseline)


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
    def ours(producer: headwater.Producer, topic: str) -> None:
        for index in range(size):
            producer.send(topic, {"id": index}).result()

    def baseline(producer: confluent_kafka.Producer, topic: str) -> None:
        for index in range(size):
            producer.produce(topic, orjson.dumps({"id": index}))
            producer.flush()

    return writing(bench, ours, baseline)


@TASKS.add("transactions of ten records", CONFLUENT, 3, 200)
def transactions(bench: Bench, size: int) -> Sides:
    def write(producer: Any, topic: str) -> None:
        for first in range(0, size * 10, 10):
            producer.begin_transaction()
            for index in range(first, first + 10):
                producer.produce(topic, b'{"id":%d}' % index)
            producer.commit_transaction()

    return writing(bench, write, write, is_transactional=True)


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


def read_values(cluster: Any, topic: str, count: int, group: str | None = None) -> int:
    with headwater.Consumer(cluster, topic, group=group) as consumer:
        return sum(len(record.value) for record in itertools.islice(consumer, count))


@TASKS.add("`until_end()`", "a loop that knows the count", 10, 500_000)
def to_the_end(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))

    def ours(_: str) -> int:
        with headwater.Consumer(bench.address, topic) as consumer:
            return sum(len(record.value) for record in consumer.until_end())

    return Sides(ours, lambda _: read_values(bench.address, topic, size))


def first_group(start_cluster: Callable[[], Any], bench: Bench, size: int) -> Sides:
    """Each side gets a new cluster, because the first group also waits for the topic of the offsets."""
    rides = bench.rides(size)
    running = bench.stack.enter_context(ExitStack())
    clusters = {}

    def start(name: str) -> None:
        running.close()
        clusters[name] = running.enter_context(start_cluster()).bootstrap_servers
        with headwater.Producer(clusters[name]) as producer:
            producer.send_arrow("rides", rides)

    return Sides(
        lambda name: read_values(clusters[name], "rides", size, group=name),
        lambda name: read_values(clusters[name], "rides", size),
        start,
    )


for kind, start in [("`Broker()`", headwater.Broker), ("`Cluster(3)`", partial(headwater.Cluster, 3))]:
    TASKS.append(Task(f"the first group of a {kind}", "no group", 1, 500_000, partial(first_group, start)))


@TASKS.add("`Topic.tail()`, partitions of 20 records", "a scan of their last records", 3, 1000)
def tail(bench: Bench, size: int) -> Sides:
    rides = bench.rides(size * 20).with_columns(partition=pl.col("id") % size)
    topic = bench.topic(rides, size, partition="partition", timestamp="ms")
    return Sides(
        lambda _: [record.json()["id"] for record in headwater.Topic(topic, bench.address).tail(10)],
        lambda _: headwater.scan(topic, bench.address, start=-10).to_polars().sort("ms")["id"][-10:].to_list(),
    )


@TASKS.add("`ShareConsumer`", "a group that commits as often", 100, 100_000)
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

    def baseline(group: str) -> int:
        sizes = []
        with headwater.Consumer(bench.address, topic, group=group, enable_auto_commit=False) as consumer:
            while len(sizes) < size:
                sizes += [len(record.value) for record in consumer.poll(max_records=500)]
                consumer.commit()
        return sum(sizes)

    return Sides(ours, baseline)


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
