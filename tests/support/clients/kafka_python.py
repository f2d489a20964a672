"""kafka-python, used as in its documentation."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable, Sequence
from typing import Any

from kafka import KafkaConsumer, KafkaProducer

from support.event import Event

CAN_PRODUCE_BINARY = True
CAN_PRODUCE_NULL_HEADERS = False


def produce(bootstrap: str, topic: str, events: Iterable[Event], codec: str, **settings: Any) -> None:
    producer = KafkaProducer(
        bootstrap_servers=bootstrap, compression_type=None if codec == "none" else codec, linger_ms=20, **settings
    )
    futures = [
        producer.send(topic, key=e.key, value=e.value, headers=list(e.headers), timestamp_ms=e.timestamp_ms)
        for e in events
    ]
    producer.flush(30)
    for future in futures:
        future.get(timeout=30)
    producer.close()


def consume(
    bootstrap: str, topics: Sequence[str], group: str, count: int, *, members: int = 2, **settings: Any
) -> list[tuple[int, Event]]:
    """Returns (member, event) pairs. The members read until they have `count` events in total."""
    seen: list[tuple[int, Event]] = []
    lock = threading.Lock()
    deadline = time.monotonic() + 60

    def member(index: int) -> None:
        consumer = KafkaConsumer(
            *topics,
            bootstrap_servers=bootstrap,
            group_id=group,
            auto_offset_reset="earliest",
            client_id=f"member-{index}",
            **settings,
        )
        # Loads the metadata. A member that joins without it can get stuck, see docs/guides/kafka-python.md.
        consumer.topics()
        while len(seen) < count and time.monotonic() < deadline:
            for records in consumer.poll(timeout_ms=200).values():
                with lock:
                    seen.extend((index, Event(r.key, r.value, tuple(r.headers), r.timestamp)) for r in records)
        consumer.close()

    threads = [threading.Thread(target=member, args=(i,)) for i in range(members)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return seen
