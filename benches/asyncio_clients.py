"""Compares `headwater.aio` with aiokafka (aim: 3 times its rate) and with the blocking clients (aim: 0.7).

    python benches/asyncio_clients.py [--records 500000] [--rounds 3]

All clients use TCP to one server in another process. Producers make one call per record, with a key and 100 bytes, and
are idempotent. Consumers iterate, verify checksums, and read four fields. Each rate is the best of the rounds.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

import headwater
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from headwater import aio
from headwater.testing import fresh_topic
from support.server import Server

KEY, VALUE = b"key", bytes(100)
BATCH_BYTES = 131_072


async def produce_blocking(address, topic, count):
    with headwater.Producer(address, linger_ms=5, batch_size=BATCH_BYTES) as producer:
        for _ in range(count):
            producer.produce(topic, VALUE, key=KEY)


async def produce_aio(address, topic, count):
    async with aio.Producer(address, linger_ms=5, batch_size=BATCH_BYTES) as producer:
        for _ in range(count):
            await producer.produce(topic, VALUE, key=KEY)


async def produce_aiokafka(address, topic, count):
    settings = {"linger_ms": 5, "max_batch_size": BATCH_BYTES, "enable_idempotence": True}
    async with AIOKafkaProducer(bootstrap_servers=address, **settings) as producer:
        for _ in range(count):
            await producer.send(topic, VALUE, key=KEY)


async def consume_blocking(address, topic, count):
    with headwater.Consumer(address, topic, headwater_local_reads=False) as consumer:
        for record in consumer:
            _ = record.key, record.value, record.timestamp
            if record.offset == count - 1:
                break


async def read(consumer, count):
    async with consumer:
        async for record in consumer:
            _ = record.key, record.value, record.timestamp
            if record.offset == count - 1:
                break


async def consume_aio(address, topic, count):
    await read(aio.Consumer(address, topic, headwater_local_reads=False), count)


async def consume_aiokafka(address, topic, count):
    await read(AIOKafkaConsumer(topic, bootstrap_servers=address, auto_offset_reset="earliest"), count)


WORKLOADS = {
    "produce": (produce_aio, produce_blocking, produce_aiokafka),
    "consume": (consume_aio, consume_blocking, consume_aiokafka),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=500_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    rates = {}
    with tempfile.TemporaryDirectory() as data, Server(Path(data), "headwater.flush=none") as server:
        for steps in list(zip(*WORKLOADS.values(), strict=True)) * options.rounds:
            with fresh_topic(server.bootstrap) as topic:
                for step in steps:
                    started = time.perf_counter()
                    asyncio.run(step(server.bootstrap, topic, options.records))
                    rates[step] = max(rates.get(step, 0), options.records / (time.perf_counter() - started))
    print("| records/s | aio | blocking | aiokafka | aio / blocking | aio / aiokafka |\n" + "|---" * 6 + "|")
    for name, steps in WORKLOADS.items():
        ours, blocking, other = map(rates.get, steps)
        print(f"| {name} | {ours:,.0f} | {blocking:,.0f} | {other:,.0f} | {ours / blocking:.2f} | {ours / other:.1f} |")


if __name__ == "__main__":
    main()
