"""Tasks that send in loops share an `aio.Producer` without an iteration of the event loop for each record."""

import asyncio
import itertools
import random

import pytest
from headwater import aio
from headwater.aio._loop import run_after_effect

pytestmark = pytest.mark.strict_warnings


def values(read_all, broker, topic, count):
    return [int(record.value) for record in read_all(broker, topic, count)]


@pytest.mark.parametrize(("tasks", "method"), [(2, "produce"), (2, "produce_many"), (5, "send")])
def test_tasks_send_long_runs_in_the_order_of_their_calls(broker, headwater_topic, read_all, tasks, method):
    numbers = iter(range(3000))
    senders = []

    async def work(task, call):
        for number in numbers:
            senders.append(task)
            await call(headwater_topic, [str(number)] if method == "produce_many" else str(number))

    async def main():
        async with aio.Producer(broker) as producer:
            await asyncio.gather(*(work(task, getattr(producer, method)) for task in range(tasks)))

    asyncio.run(main())
    assert values(read_all, broker, headwater_topic, 3000) == list(range(3000))
    assert set(senders) == set(range(tasks))
    assert max(len(list(run)) for _, run in itertools.groupby(senders)) >= 10


def test_cancelled_loops_end_and_have_sent_exactly_the_calls_that_returned(broker, headwater_topic, read_all):
    rng = random.Random(1)
    numbers = itertools.count()
    sent = []

    async def work(producer):
        for number in numbers:
            await producer.produce(headwater_topic, str(number))
            sent.append(number)

    async def main():
        async with aio.Producer(broker) as producer:
            await producer.produce(headwater_topic, "-1")
            for _ in range(15):
                tasks = [asyncio.create_task(work(producer)) for _ in range(3)]
                for task in tasks:
                    for _ in range(rng.randrange(6)):
                        await asyncio.sleep(0)
                    task.cancel()
                await asyncio.wait(tasks)
                assert all(task.cancelled() for task in tasks)

    asyncio.run(main())
    assert values(read_all, broker, headwater_topic, len(sent) + 1) == [-1, *sorted(sent)]


def test_a_cancellation_after_the_append_reaches_the_next_wait_unless_it_is_withdrawn(broker, headwater_topic):
    steps = []

    async def wait_twice(producer):
        async with asyncio.timeout(0):
            await run_after_effect(producer._native.poll(None))
            steps.append("returned")
            await asyncio.Event().wait()

    async def main():
        async with aio.Producer(broker) as producer:
            with pytest.raises(TimeoutError):
                await wait_twice(producer)
            async with asyncio.timeout(0):
                await run_after_effect(producer._native.poll(None))
            await producer.partitions_for(headwater_topic)
            assert steps == ["returned"]

    asyncio.run(main())
