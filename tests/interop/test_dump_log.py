"""Apache Kafka's DumpLogSegments reads Headwater's segments, indexes and producer snapshots without errors."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from kafka.admin import KafkaAdminClient, NewTopic
from support.clients import confluent, kafka_python
from support.dump_log import ERROR_PATTERN, dump, files
from support.event import CODECS, events
from support.server import Server

pytestmark = pytest.mark.external

COUNT = 20_000


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A stopped server's data directory with several segments, all codecs, idempotent producers and a group."""
    data = tmp_path_factory.mktemp("dump") / "data"
    with Server(data) as server:
        admin = KafkaAdminClient(bootstrap_servers=server.bootstrap)
        config = {"retention.ms": "-1", "segment.bytes": str(1 << 20), "index.interval.bytes": "1024"}
        admin.create_topics([NewTopic("dumped", num_partitions=1, replication_factor=1, topic_configs=config)])
        admin.close()
        for codec in CODECS:
            confluent.produce(server.bootstrap, "dumped", events(COUNT), codec)
        seen = kafka_python.consume(server.bootstrap, ["dumped"], "readers", 5 * len(events(COUNT)), members=1)
        assert len(seen) == 5 * len(events(COUNT))
    return data


def test_segments(data: Path) -> None:
    assert len(list(data.glob("dumped-0/*.log"))) > 1
    output = dump("--deep-iteration", "--files", files(data, "dumped-0", "*.log"))
    assert not ERROR_PATTERN.search(output.replace("isvalid: true", "")), output[-3000:]
    assert output.count("| offset: ") == 5 * len(events(COUNT))


@pytest.mark.parametrize("pattern", ["*.index", "*.timeindex"])
def test_indexes(data: Path, pattern: str) -> None:
    output = dump("--verify-index-only", "--files", files(data, "dumped-0", pattern))
    assert not ERROR_PATTERN.search(output), output[-3000:]
    output = dump("--files", files(data, "dumped-0", pattern))
    assert re.search(r"offset: [1-9]\d*", output), "the indexes are empty"


def test_producer_snapshots(data: Path) -> None:
    output = dump("--files", files(data, "dumped-0", "*.snapshot"))
    assert not ERROR_PATTERN.search(output), output[-3000:]
    assert output.count("producerId: ") >= 1


def test_consumer_offsets(data: Path) -> None:
    logs = [p for p in sorted(data.glob("__consumer_offsets-*/*.log")) if p.stat().st_size > 0]
    assert logs
    output = dump("--offsets-decoder", "--files", ",".join(map(str, logs)))
    assert not ERROR_PATTERN.search(output), output[-3000:]
    assert "readers" in output
