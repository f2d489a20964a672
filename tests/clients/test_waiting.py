"""A call that waits does not wait longer than it must, and Ctrl-C ends a call that runs no Python code."""

import asyncio
import itertools
import signal

import headwater
import pytest
from headwater import aio

FOREVER = {"linger_ms": 3_600_000, "delivery_timeout_ms": 7_200_000}


def test_a_result_does_not_wait_for_the_linger(broker, topic):
    with headwater.Producer(broker, **FOREVER) as producer:
        assert [producer.send(topic, b"x", partition=0).result().offset for _ in range(2)] == [0, 1]


def test_an_awaited_delivery_does_not_wait_for_the_linger(broker, topic):
    async def send():
        async with aio.Producer(broker, **FOREVER) as producer:
            return await (await producer.send(topic, b"x", partition=0))

    assert asyncio.run(send()).offset == 0


def then_ctrl_c():
    """Yields one None, and makes the signal pending without running Python code."""
    import _thread

    return map(_thread.interrupt_main, [signal.SIGINT])


def test_ctrl_c_ends_produce_many(broker, topic):
    values = itertools.chain(then_ctrl_c(), itertools.repeat(b"x", 10_000))
    with headwater.Producer(broker) as producer:
        producer.send(topic, b"first").result()
        with pytest.raises(KeyboardInterrupt):
            producer.produce_many(topic, values)
    assert broker.topics[topic].count() < 1_000


def test_ctrl_c_ends_a_list_of_records(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [b"x"] * 100, partition=0)
    records = []
    with headwater.Consumer(broker, topic) as consumer:
        loop = consumer.until_idle()
        next(loop)
        with pytest.raises(KeyboardInterrupt):
            records.extend(itertools.chain(then_ctrl_c(), loop))
    assert records == [None]
