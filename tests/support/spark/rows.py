"""Records as plain tuples, to compare what was written with what Spark and `headwater.scan` read."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

import headwater
import pyarrow as pa
from pyspark.sql import DataFrame

# 2024-01-01T00:00:00Z; events are one second apart.
FIRST_MS = 1_704_067_200_000
STEP_MS = 1000
PARTITIONS = 3


class TopicRow(NamedTuple):
    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    timestamp_type: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]


def event(topic: str, number: int) -> TopicRow:
    """Returns event `number` of a topic. Some events have nulls and repeated headers."""
    return TopicRow(
        topic,
        number % PARTITIONS,
        number // PARTITIONS,
        FIRST_MS + number * STEP_MS,
        0,
        None if number % 7 == 0 else f"key-{number % 10}".encode(),
        None if number % 11 == 0 else f'{{"number": {number}, "text": "é{"x" * (number % 50)}"}}'.encode(),
        (("trace", f"{number}".encode()), ("trace", None), ("empty", b"")) if number % 5 == 0 else (),
    )


def write_events(bootstrap: str, topic: str, numbers: Iterable[int]) -> list[TopicRow]:
    """Writes events and returns them sorted. Offsets only match if events are written in order from 0."""
    rows = [event(topic, number) for number in numbers]
    with headwater.Producer(bootstrap) as producer:
        for row in rows:
            producer.produce(
                topic,
                row.value,
                key=row.key,
                headers=row.headers,
                partition=row.partition,
                timestamp=row.timestamp_ms,
            )
        producer.flush()
    return sorted(rows, key=sort_key)


def write_transactions(bootstrap: str, topic: str) -> list[bytes]:
    """Writes transactions to all partitions, aborts every other one, and returns the committed values, sorted."""
    committed: list[bytes] = []
    with headwater.Producer(bootstrap, transactional_id=topic) as producer:
        producer.init_transactions()
        for number in range(6):
            values = [
                f"{number}.{partition}.{record}".encode() for partition in range(PARTITIONS) for record in range(4)
            ]
            producer.begin_transaction()
            for value in values:
                producer.produce(topic, value, partition=int(value.split(b".")[1]))
            producer.flush()
            if number % 2:
                producer.abort_transaction()
            else:
                producer.commit_transaction()
                committed += values
    return sorted(committed)


def sort_key(row: TopicRow) -> tuple[str, int, int]:
    """Returns the sort key of a row: topic, partition and offset."""
    return row.topic, row.partition, row.offset


def spark_rows(frame: DataFrame) -> list[TopicRow]:
    """Returns all rows of a Kafka-like source, sorted by offset. `headers` is empty without such a column."""
    headers = "headers" if "headers" in frame.columns else "null as headers"
    selected = frame.selectExpr(
        "topic", "partition", "offset", "unix_millis(timestamp)", "timestampType", "key", "value", headers
    )
    return sorted((as_row(*row) for row in selected.collect()), key=sort_key)


def scan_rows(bootstrap: str, topic: str) -> list[TopicRow]:
    """Reads a whole topic with `headwater.scan`, to check what Spark wrote."""
    names = ["topic", "partition", "offset", "timestamp", "timestamp_type", "key", "value", "headers"]
    table = pa.table(headwater.scan(topic, bootstrap, value_format="bytes", columns=names))
    table = table.set_column(3, "timestamp", table["timestamp"].cast("int64"))
    return sorted((as_row(*row.values()) for row in table.to_pylist()), key=sort_key)


def as_row(*fields: Any) -> TopicRow:
    """Creates a row from values of Spark or Arrow, converted to plain Python types."""
    topic, partition, offset, ms, kind, key, value, headers = fields
    pairs = [pair.values() if isinstance(pair, dict) else pair for pair in headers or ()]
    return TopicRow(
        topic,
        partition,
        offset,
        ms,
        kind,
        None if key is None else bytes(key),
        None if value is None else bytes(value),
        tuple((name, None if content is None else bytes(content)) for name, content in pairs),
    )
