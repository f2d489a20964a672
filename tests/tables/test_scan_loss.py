"""Scans over the network while records, the topic or the broker disappear: they fail instead of waiting or skipping."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import headwater
import pyarrow as pa
import pytest

pytestmark = pytest.mark.strict_warnings

PARTITIONS = 6
COUNT = 1_000


def begun(broker: headwater.Broker, topic: str, **config: object) -> Iterator[pa.RecordBatch]:
    """Fills a new topic and begins a scan of it."""
    headwater.Admin(broker).create_topic(topic, partitions=PARTITIONS)
    with headwater.Producer(broker, linger_ms=60_000) as producer:
        for partition in range(PARTITIONS):
            producer.produce_many(topic, [f"{n}" for n in range(COUNT)], partition=partition)
    # By default, the first request would fetch all partitions.
    config |= {"headwater_queued_bytes_max": 32 << 10, "fetch_max_bytes": 16 << 10}
    scan = headwater.scan(
        topic, str(broker.bootstrap_servers), value_format="bytes", start=0, columns=["partition"], config=config
    )
    batches = iter(pa.RecordBatchReader.from_stream(scan))
    assert next(batches).num_rows == COUNT
    return batches


def test_deleted_records(broker: headwater.Broker, topic: str) -> None:
    topic = f"{topic}-wide"
    batches = begun(broker, topic)
    last = PARTITIONS - 1
    headwater.Admin(broker).delete_records({(topic, last): COUNT})
    found: set[int] = set()
    with pytest.raises(pa.ArrowInvalid, match=rf"{topic}-{last}: offsets 0 to {COUNT - 1} were deleted"):
        found.update(batch.column(0)[0].as_py() for batch in batches)
    assert found - {0} == set(range(1, last)), "partitions before it are not affected"


def test_a_deleted_topic(broker: headwater.Broker, topic: str) -> None:
    topic = f"{topic}-wide"
    batches = begun(broker, topic)
    headwater.Admin(broker).delete_topics(topic)
    with pytest.raises(pa.ArrowInvalid, match="UNKNOWN_TOPIC_OR_PARTITION"):
        list(batches)


def test_a_recreated_topic(broker: headwater.Broker, topic: str) -> None:
    topic = f"{topic}-wide"
    batches = begun(broker, topic)
    admin = headwater.Admin(broker)
    admin.delete_topics(topic)
    admin.create_topic(topic, partitions=PARTITIONS)
    with pytest.raises(pa.ArrowInvalid, match="was recreated after the scan began"):
        list(batches)


def test_a_stopped_broker(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data") as broker:
        batches = begun(broker, "t", default_api_timeout_ms=1_000)
    with pytest.raises(pa.ArrowInvalid, match="cannot reach"):
        list(batches)
