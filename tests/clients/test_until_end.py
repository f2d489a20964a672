"""`Consumer.until_end` returns exactly the records that exist when its loop starts."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import headwater
import pytest
from headwater import aio
from headwater.errors import BrokerError, ConnectionFailedError
from support.server import free_port
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

PROTOCOLS = {
    "eager": {"heartbeat_interval_ms": 100},
    "cooperative": {"heartbeat_interval_ms": 100, "partition_assignment_strategy": "cooperative-sticky"},
}


def fill(target, topic, numbers):
    with headwater.Producer(target) as producer:
        for number in numbers:
            producer.produce(topic, str(number), partition=number % 3)


def read(records):
    return sorted(int(record.value) for record in records)


@pytest.mark.parametrize("protocol", [None, "classic", "consumer"])
def test_later_records_are_left_to_the_next_loop(broker, topic, protocol):
    settings = {"group": topic, "group_protocol": protocol} if protocol else {}
    with headwater.Consumer(broker, topic, **settings) as consumer:
        assert read(consumer.until_end()) == []
        fill(broker, topic, range(700))
        records = consumer.until_end()
        first = next(records)
        fill(broker, topic, range(700, 706))
        until(lambda: sum(consumer.high_watermark((topic, partition)) or 0 for partition in range(3)) == 706)
        assert read([first, *records]) == list(range(700))
        assert sum(position.offset for position in consumer.positions().values()) == 700
        assert read(consumer.until_end()) == list(range(700, 706))


def test_a_loop_that_feeds_its_own_topic_ends_and_commits_what_it_has_read(broker, topic):
    fill(broker, topic, range(6))
    with headwater.Producer(broker) as producer, headwater.Consumer(broker, topic, group=topic) as consumer:
        for record in consumer.until_end():
            producer.send(topic, record.value).result(60)
    assert headwater.Admin(broker).lag(topic).total == 6


def test_it_includes_records_that_are_not_flushed(target, topic):
    with headwater.Producer(target, linger_ms=80_000) as producer, headwater.Consumer(target, topic) as consumer:
        producer.produce(topic, "1")
        assert read(consumer.until_end()) == [1]


def test_markers_aborted_records_and_paused_partitions_do_not_keep_it_running(broker, topic):
    fill(broker, topic, range(3))
    with (
        headwater.Producer(broker, transactional_id=topic) as producer,
        headwater.Consumer(broker, topic) as consumer,
    ):
        consumer.pause([(topic, 2)])
        producer.init_transactions()
        with producer.transaction():
            producer.produce(topic, "3", partition=0)
        assert read(consumer.until_end()) == [0, 1, 3]
        producer.begin_transaction()
        producer.send(topic, "4", partition=1).result(60)
        with pytest.warns(RuntimeWarning, match=f"still open: {topic}-1 at offset 1 of 2$"):
            assert read(consumer.until_end()) == []
        producer.abort_transaction()
        assert read(consumer.until_end()) == []
        assert consumer.position((topic, 1)) == 3


def test_it_ends_although_compaction_removes_the_last_records():
    compacted = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
    with headwater.Broker(config={"log.cleaner.backoff.ms": 20}) as broker, headwater.Producer(broker) as producer:
        admin = headwater.Admin(broker)
        admin.create_topic("first", partitions=1)
        admin.create_topic("compacted", partitions=1, topic_config=compacted)
        producer.produce("first", "0")
        producer.produce_many("compacted", ["1", "2"], ["kept", "replaced"])
        with headwater.Consumer(broker, ["first", "compacted"]) as consumer:
            consumer.pause([("compacted", 0)])
            records = consumer.until_end()
            assert next(records).topic == "first"

            def is_compacted():
                producer.send("compacted", "3", key="replaced").result(60)
                return headwater.scan("compacted", broker, end=2).count() == 1

            until(is_compacted)
            consumer.seek(("compacted", 0), 0)
            consumer.resume([("compacted", 0)])
            assert read(records) == [1]


def test_it_ends_if_the_topic_is_replaced_by_a_shorter_one(broker, fresh):
    topic = fresh("replaced")
    admin = headwater.Admin(broker)
    admin.create_topic(topic, partitions=3)
    fill(broker, topic, range(9))
    with headwater.Consumer(broker, topic) as consumer:
        records = consumer.until_end()
        next(records)
        partitions = consumer.assignment()
        consumer.pause(partitions)
        admin.delete_topics([topic])
        admin.create_topic(topic, partitions=3)
        consumer.seek_to_beginning()
        consumer.resume(partitions)
        assert read(records) == []


def test_it_reads_the_topics_of_a_pattern(broker, topic):
    fill(broker, topic, range(3))
    with headwater.Consumer(broker, group=topic) as consumer:
        consumer.subscribe(pattern=topic)
        assert read(consumer.until_end()) == [0, 1, 2]


@pytest.mark.parametrize("settings", PROTOCOLS.values(), ids=list(PROTOCOLS))
def test_it_waits_for_partitions_that_another_member_still_has(broker, topic, settings):
    with headwater.Consumer(broker, topic, group=topic, **settings) as first, ThreadPoolExecutor(1) as pool:
        assert read(first.until_end()) == []
        first.subscribe(topic, on_assign=first.pause)
        first.pause(first.assignment())
        fill(broker, topic, range(3))
        with headwater.Consumer(broker, topic, group=topic, **settings) as second:
            numbers = pool.submit(read, second.until_end())
            while not numbers.done():
                assert first.poll(0.05) == []
            assert numbers.result() == [partition for _, partition in second.assignment()] != []


def test_a_member_without_partitions_ends(broker, fresh):
    topic = fresh("single")
    headwater.Admin(broker).create_topic(topic, partitions=1)
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "1")
    with (
        headwater.Consumer(broker, topic, group=topic) as first,
        headwater.Consumer(broker, topic, group=topic) as second,
    ):
        until(
            lambda: (
                first.membership and second.membership and first.membership.generation == second.membership.generation
            )
        )
        assert read([*first.until_end(), *second.until_end()]) == [1]


def test_a_missing_topic_and_an_unreachable_broker_are_errors(broker):
    with headwater.Consumer(broker, "ordres") as consumer, pytest.raises(BrokerError, match="ordres"):
        read(consumer.until_end())
    address = f"127.0.0.1:{free_port()}"
    with pytest.raises(ConnectionFailedError, match=address):
        read(headwater.Consumer(address, "orders", default_api_timeout_ms=300).until_end())


def test_with_asyncio_a_cancelled_loop_continues(broker, topic):
    async def main():
        fill(broker, topic, range(600))
        async with aio.Consumer(broker, topic, group=topic) as consumer:
            records = consumer.until_end()
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0):
                    await anext(records)
            first = await anext(records)
            fill(broker, topic, [600])
            assert read([first, *[record async for record in records]]) == list(range(600))
            assert read([record async for record in consumer.until_end()]) == [600]

    asyncio.run(main())
