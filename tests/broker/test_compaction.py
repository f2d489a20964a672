"""A compacted topic, read by every client and by Apache Kafka's DumpLogSegments tool."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from types import ModuleType

import headwater
import pyarrow as pa
import pytest
from support.clients import aio, confluent, kafka_python, kcat
from support.dump_log import ERROR_PATTERN, dump, files
from support.server import Server
from support.server import headwater as command
from support.waiting import until

TOPIC = "state"
KEYS = 500
ROUNDS = 60
SEGMENT_BYTES = 1 << 20


def closed_bytes(data: Path) -> int:
    """Returns the size of all segments but the active one, which is never compacted."""
    total = 0
    for path in sorted(data.glob(f"{TOPIC}-0/*.log"))[:-1]:
        # The cleaner may have deleted the segment in the meantime.
        with suppress(FileNotFoundError):
            total += path.stat().st_size
    return total


@pytest.fixture(scope="module")
def compacted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Server, list[headwater.Record]]]:
    """A server with a compacted topic, and the remaining records."""
    data = tmp_path_factory.mktemp("compaction") / "data"
    config = {"cleanup.policy": "compact", "segment.bytes": SEGMENT_BYTES, "min.cleanable.dirty.ratio": 0.01}
    with Server(data, "log.cleaner.backoff.ms=100") as server:
        headwater.Admin(server.bootstrap).create_topic(TOPIC, partitions=1, topic_config=config)
        for number in range(ROUNDS):
            codec = ["none", "lz4", "zstd"][number % 3]
            with headwater.Producer(server.bootstrap, compression_type=codec) as producer:
                for key in range(KEYS):
                    producer.produce(TOPIC, f"{number:04} " + "x" * 200, key=f"key {key}")
                producer.produce(TOPIC, None, key="gone")
        until(lambda: closed_bytes(data) < SEGMENT_BYTES / 2, "the topic is not compacted")
    # Without the cleaner, all tests see the same records.
    with Server(data, "log.cleaner.enable=false") as server:
        with headwater.Consumer(server.bootstrap, [TOPIC]) as consumer:
            end = consumer.end_offsets([(TOPIC, 0)])[(TOPIC, 0)]
            records: list[headwater.Record] = []
            while consumer.position((TOPIC, 0)) < end:
                records += consumer.poll(max_records=10_000, timeout=60)
        yield server, records


@pytest.mark.long
def test_the_newest_value_of_each_key_remains(compacted: tuple[Server, list[headwater.Record]]) -> None:
    _, records = compacted
    assert len(records) < KEYS * ROUNDS / 2, "almost nothing was compacted"
    newest = {record.key: record.value for record in records}
    assert len(newest) == KEYS + 1
    assert newest.pop(b"gone") is None
    assert {value[:4] for value in newest.values() if value is not None} == {f"{ROUNDS - 1:04}".encode()}


@pytest.mark.parametrize(
    "client",
    [kafka_python, confluent, aio, pytest.param(kcat, marks=pytest.mark.external)],
    ids=lambda c: c.__name__.rsplit(".", 1)[-1],
)
def test_every_client_reads_a_compacted_topic(
    client: ModuleType, compacted: tuple[Server, list[headwater.Record]], fresh: Callable[[str], str]
) -> None:
    server, records = compacted
    seen = client.consume(server.bootstrap, [TOPIC], fresh("readers"), len(records), members=1)
    assert [(event.key, event.value) for _, event in seen] == [(record.key, record.value) for record in records]


@pytest.mark.external
def test_compacted_files_are_valid(compacted: tuple[Server, list[headwater.Record]]) -> None:
    server, records = compacted
    scanned = pa.table(headwater.scan(TOPIC, server.bootstrap, value_format="bytes", columns=["offset"]))
    assert scanned["offset"].to_pylist() == [record.offset for record in records]
    server.stop()
    command("verify", str(server.data))
    output = dump("--deep-iteration", "--files", files(server.data, f"{TOPIC}-0", "*.log"))
    assert not ERROR_PATTERN.search(output.replace("isvalid: true", "")), output[-3000:]
    assert output.count("| offset: ") == len(records)
    for pattern in ("*.index", "*.timeindex"):
        output = dump("--verify-index-only", "--files", files(server.data, f"{TOPIC}-0", pattern))
        assert not ERROR_PATTERN.search(output), output[-3000:]
