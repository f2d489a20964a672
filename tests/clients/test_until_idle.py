"""`Consumer.until_idle` ends when everything is read, and for no other reason."""

from __future__ import annotations

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater import aio
from headwater.errors import BrokerError, ConnectionFailedError
from support.server import Server, free_port

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str
EARLIEST: dict[str, Any] = {"auto_offset_reset": "earliest"}


def fill(target: Target, topic: str, numbers: range) -> None:
    with headwater.Producer(target) as producer:
        for number in numbers:
            producer.produce(topic, str(number), partition=number % 3)


def read(consumer: headwater.Consumer, timeout: float = 0) -> list[int]:
    return sorted(int(record.value) for record in consumer.until_idle(timeout))


def test_each_loop_reads_what_is_new(target: Target, topic: str) -> None:
    with headwater.Consumer(target, topic) as consumer:
        assert read(consumer) == []
        fill(target, topic, range(1200))
        assert read(consumer) == list(range(1200))
        fill(target, topic, range(1200, 1203))
        assert read(consumer) == [1200, 1201, 1202]


def test_it_waits_for_new_records_until_the_timeout(broker: headwater.Broker, topic: str) -> None:
    with headwater.Consumer(broker, topic) as consumer:
        began = time.monotonic()
        assert read(consumer, 0.5) == []
        assert time.monotonic() - began >= 0.5
        later = threading.Timer(0.5, fill, (broker, topic, range(1)))
        later.start()
        assert next(consumer.until_idle("1h")).value == b"0"
        later.join()


def test_paused_partitions_and_transactions_do_not_keep_it_running(broker: headwater.Broker, topic: str) -> None:
    fill(broker, topic, range(3))
    with headwater.Producer(broker, transactional_id=topic) as producer:
        producer.init_transactions()
        with producer.transaction():
            producer.produce(topic, "3", partition=0)
        producer.begin_transaction()
        producer.send(topic, "4", partition=1).result(60)
        with headwater.Consumer(broker, topic) as consumer:
            consumer.pause([(topic, 2)])
            with pytest.warns(RuntimeWarning, match=f"still open: {topic}-1 at offset 1 of 2$"):
                assert read(consumer) == [0, 1, 3]
        producer.abort_transaction()


def test_it_waits_for_a_slow_join() -> None:
    config = {"group.initial.rebalance.delay.ms": 1000, "offsets.topic.num.partitions": 1, "num.partitions": 3}
    with headwater.Broker(config=config) as broker:
        fill(broker, "orders", range(6))
        with headwater.Consumer(broker, "orders", group="slow", **EARLIEST) as consumer:
            assert read(consumer) == list(range(6))
        assert headwater.Admin(broker).lag("slow").total == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "settings",
    [
        {"heartbeat_interval_ms": 100},
        {"heartbeat_interval_ms": 100, "partition_assignment_strategy": "cooperative-sticky"},
        {"group_protocol": "consumer"},
    ],
    ids=["eager", "cooperative", "consumer"],
)
def test_it_waits_for_partitions_that_another_member_still_has(
    broker: headwater.Broker, topic: str, settings: dict[str, Any]
) -> None:
    settings = {"group": topic, **EARLIEST, **settings}
    with headwater.Consumer(broker, topic, **settings) as first, ThreadPoolExecutor(1) as pool:
        assert read(first) == []
        first.pause(first.assignment())
        fill(broker, topic, range(3))
        with headwater.Consumer(broker, topic, **settings) as second:
            numbers = pool.submit(read, second)
            time.sleep(1)
            while not numbers.done():
                first.poll(0.05)
            assert numbers.result() == [partition for _, partition in second.assignment()] != []


def test_a_member_without_partitions_ends(broker: headwater.Broker, fresh: Any) -> None:
    topic = fresh("single")
    headwater.Admin(broker).create_topic(topic, partitions=1)
    settings = {"group": topic, "heartbeat_interval_ms": 100, **EARLIEST}
    with (
        headwater.Consumer(broker, topic, **settings) as first,
        headwater.Consumer(broker, topic, **settings) as second,
        ThreadPoolExecutor(1) as pool,
    ):
        while not (first.member_id and second.member_id):
            first.poll(0.05)
            second.poll(0.05)
        numbers = pool.submit(read, second)
        assert (read(first), numbers.result()) == ([], [])
        assert len(first.assignment() + second.assignment()) == 1


@pytest.mark.filterwarnings("ignore:no records yet")
@pytest.mark.parametrize("group", [None, "readers"])
def test_a_missing_topic_is_an_error(broker: headwater.Broker, group: str | None) -> None:
    with headwater.Consumer(broker, "ordres", group=group) as consumer, pytest.raises(BrokerError, match="ordres"):
        read(consumer)


@pytest.mark.filterwarnings("ignore:no records yet")
@pytest.mark.parametrize("group", [None, "readers"])
def test_an_unreachable_broker_is_an_error(group: str | None) -> None:
    address = f"127.0.0.1:{free_port()}"
    consumer = headwater.Consumer(address, "orders", group=group, default_api_timeout_ms=300)
    with pytest.raises(ConnectionFailedError, match=address):
        read(consumer)


@pytest.mark.filterwarnings("ignore:no records yet")
def test_a_broker_that_dies_is_an_error(tmp_path: Path) -> None:
    with Server(tmp_path, "num.partitions=3") as server:
        fill(server.bootstrap, "orders", range(3))
        consumer = headwater.Consumer(server.bootstrap, "orders", default_api_timeout_ms=2000)
        assert sorted(next(consumer).partition for _ in range(3)) == [0, 1, 2]
        server.kill()
        with pytest.raises(ConnectionFailedError):
            read(consumer)


def test_with_asyncio_a_cancelled_loop_continues(target: Target, topic: str) -> None:
    async def main() -> None:
        async with aio.Consumer(target, topic, group=topic, **EARLIEST) as consumer:
            records = consumer.until_idle("1h")
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(records), 0.3)
            fill(target, topic, range(600))
            first = await anext(records)
            rest = [record async for record in consumer.until_idle(0)]
        assert sorted(int(record.value) for record in [first, *rest]) == list(range(600))

    asyncio.run(main())
