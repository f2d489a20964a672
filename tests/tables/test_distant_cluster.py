"""A read of a distant cluster shares its connections, fetches each record once, and waits for few round trips."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater import Topic
from support.distance import SMALL_BATCHES

DELAY_SECONDS = 0.05
RECORDS = 1200
READS: dict[str, Callable[[str, str, Path], int]] = {
    "sql": lambda topic, address, _: headwater.sql(f'SELECT sum(n) FROM "{topic}"', address).fetchall()[0][0],
    "scan": lambda topic, address, _: headwater.scan(topic, address).count(),
    "to_polars": lambda topic, address, _: Topic(topic, address).to_polars()["n"].sum(),
    "lazy": lambda topic, address, _: Topic(topic, address).lazy().select("n").sum().collect().item(),
    "export": lambda topic, address, folder: headwater.export(topic, address, folder / topic, progress=False).records,
}
ROUND_TRIPS_MAX = {"sql": 15, "scan": 15, "to_polars": 15, "lazy": 15, "export": 30}


def filled(cluster: Any, partitions: int, text: str = "") -> str:
    with headwater.Admin(cluster) as admin, headwater.Producer(cluster, config=SMALL_BATCHES) as producer:
        admin.create_topic(topic := uuid.uuid4().hex, partitions=partitions)
        for partition in range(partitions):
            values = [json.dumps({"n": 1, "text": text})] * (RECORDS // partitions)
            producer.produce_many(topic, values, partition=partition)
    return topic


@pytest.mark.parametrize("name", READS)
def test_round_trips_do_not_grow_with_the_partitions(distant: Any, name: str, tmp_path: Path) -> None:
    (broker, relay) = distant
    trips = []
    for partitions in (1, 60):
        topic = filled(broker, partitions)
        relay.reset()
        assert READS[name](topic, relay.address, tmp_path) == RECORDS
        trips.append(relay.round_trips)
        assert relay.connections <= 4
    assert trips[1] <= min(trips[0] + 2, ROUND_TRIPS_MAX[name]), trips


@pytest.mark.long
@pytest.mark.parametrize("name", READS)
def test_each_record_is_fetched_once(distant: Any, name: str, tmp_path: Path) -> None:
    broker, relay = distant
    topic = filled(broker, 12, "x" * 8000)
    relay.reset()
    assert READS[name](topic, relay.address, tmp_path) == RECORDS
    # A new export fetches the first and last records separately, to choose the formats of its table.
    assert 1 < relay.received_bytes / (RECORDS * 8000) < (1.3 if name == "export" else 1.2)
