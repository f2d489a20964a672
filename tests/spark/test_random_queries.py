"""Random sequences of queries on one DataFrame give the same results as with spark-sql-kafka, while topics change."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from typing import Any

import headwater
import pytest
from pyspark.sql import DataFrame, SparkSession
from support.spark.rows import FIRST_MS, STEP_MS, write_events
from support.spark.session import SHORT_WAITS

POSITION = ["topic", "partition", "offset"]
FILTERS = [
    *("offset = 0", "offset >= 4", "partition in (0, 3)", "key is null", "topic = 'another'", "true"),
    "timestamp > timestamp'2024-01-01 00:00:10'",
]


def cached(frame: DataFrame, where: str) -> list[int]:
    frame.cache()
    try:
        return [frame.where(where).count(), frame.count()]
    finally:
        frame.unpersist(blocking=True)


def through_a_view(frame: DataFrame, where: str) -> list[Any]:
    frame.createOrReplaceTempView("events")
    return frame.sparkSession.sql(
        f"select count(*), (select max(offset) from events) from events where {where}"
    ).collect()


QUERIES: dict[str, Callable[[DataFrame, str], list[Any]]] = {
    "filter": lambda frame, where: frame.where(where).collect(),
    "count": lambda frame, _: [frame.count()],
    "columns": lambda frame, where: frame.where(where).select("value", "partition").collect(),
    "limit": lambda frame, where: [len(frame.where(where).take(2))],
    "top": lambda frame, where: frame.where(where).orderBy(*POSITION).limit(5).collect(),
    "groups": lambda frame, where: frame.where(where).groupBy("topic", "partition").max("offset").collect(),
    "union": lambda frame, where: frame.where(where).union(frame).collect(),
    "join": lambda frame, where: frame.join(frame.where(where), POSITION, "left_anti").collect(),
    "rdd": lambda frame, where: frame.where(where).rdd.collect(),
    "cache": cached,
    "view": through_a_view,
}
OPTIONS = [
    {},
    {"minPartitions": "5"},
    {"includeHeaders": "true", "failOnDataLoss": "false"},
    {"startingTimestamp": str(FIRST_MS + 7 * STEP_MS), "startingOffsetsByTimestampStrategy": "latest"},
]


@pytest.fixture(autouse=True)
def _with_pushdown(spark: SparkSession) -> Iterator[None]:
    spark.conf.set("spark.sql.python.filterPushdown.enabled", "true")
    yield
    spark.conf.unset("spark.sql.python.filterPushdown.enabled")


def change(chance: random.Random, admin: headwater.Admin, bootstrap: str, topics: list[str]) -> str:
    """Appends records, sometimes to a new partition or topic, or after deleting the others. Returns what it did."""
    what = chance.choice(["append", "delete", "add a partition", "add a topic"])
    topic = chance.choice(topics)
    count = len(admin.describe_topic(topic).partitions)
    partition = chance.randrange(count)
    if what == "add a topic":
        topic = f"{topics[0]}.{len(topics)}"
        partition = 0
        admin.create_topic(topic, partitions=1)
        topics.append(topic)
    elif what == "add a partition":
        admin.create_partitions(topic, count + 1)
        partition = count
    elif what == "delete":
        admin.delete_records({(topic, partition): headwater.scan(topic, bootstrap).end_offsets[partition]})
    with headwater.Producer(bootstrap) as producer:
        producer.produce_many(topic, [what] * chance.randint(1, 6), partition=partition)
    return f"{what}: {topic}-{partition}"


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 9))])
def test_both_sources_agree(spark: SparkSession, bootstrap: str, admin: headwater.Admin, topic: str, seed: int) -> None:
    chance = random.Random(seed)
    topics = [topic]
    history = []
    write_events(bootstrap, topic, range(0 if seed % 3 == 2 else 21))
    options = {"kafka.bootstrap.servers": bootstrap, "subscribePattern": rf"^{topic}(\.\d+)?$"}
    options |= SHORT_WAITS | OPTIONS[seed % len(OPTIONS)]
    frames = [spark.read.format(source).options(**options).load() for source in ("kafka", "headwater")]
    for name in chance.sample(list(QUERIES), 6 if seed else 3):
        where = chance.choice(FILTERS)
        history.append(f"{name} where {where}")
        theirs, ours = (sorted(QUERIES[name](frame, where), key=repr) for frame in frames)
        assert ours == theirs, history
        history.append(change(chance, admin, bootstrap, topics))
    theirs, ours = (sorted(frame.collect(), key=repr) for frame in frames)
    assert ours == theirs != [], history
