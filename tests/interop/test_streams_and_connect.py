"""Unmodified Kafka Streams and Kafka Connect, which keep their state in topics and are killed while they work."""

from __future__ import annotations

import json
import random
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import headwater
import pytest
from support.java import java_process
from support.programs import PROGRAMS
from support.server import free_port

pytestmark = pytest.mark.external


class Committed:
    """Collects the committed records of a topic."""

    def __init__(self, bootstrap: str, topic: str, partitions: int) -> None:
        self.records: list[headwater.Record] = []
        self._consumer = headwater.Consumer(
            bootstrap, isolation_level="read_committed", auto_offset_reset="earliest", enable_auto_commit=False
        )
        self._consumer.assign([(topic, partition) for partition in range(partitions)])

    def read(self) -> list[headwater.Record]:
        while polled := self._consumer.poll(max_records=100_000, timeout=0.2):
            self.records += polled
        return self.records


def test_kafka_streams_counts_every_word_once(bootstrap: str, fresh: Callable[[str], str], tmp_path: Path) -> None:
    words = fresh("words")
    counts = fresh("counts")
    with headwater.Admin(bootstrap) as admin:
        admin.create_topic(words, partitions=3)
        admin.create_topic(counts, partitions=3, topic_config={"cleanup.policy": "compact"})
    source = str(PROGRAMS / "WordCount.java")
    command = [source, bootstrap, words, counts, fresh("count"), str(tmp_path / "state")]
    draw = random.Random(7)
    expected: Counter[bytes] = Counter()
    output = Committed(bootstrap, counts, 3)

    def write(count: int) -> None:
        with headwater.Producer(bootstrap) as producer:
            for _ in range(count):
                word = f"word {draw.randrange(100)}"
                expected[word.encode()] += 1
                producer.produce(words, word)

    write(5000)
    with java_process(tmp_path / "log", *command) as first:
        first.until(lambda: bool(output.read()))
        # The application is killed while it processes these.
        write(5000)
    with java_process(tmp_path / "log", *command) as second:
        write(5000)
        second.until(
            lambda: (
                {record.key: record.value for record in output.read()}
                == {word: str(count).encode() for word, count in expected.items()}
            )
        )


def test_kafka_connect_copies_every_line_once(bootstrap: str, fresh: Callable[[str], str], tmp_path: Path) -> None:
    address = f"http://127.0.0.1:{free_port()}"
    topic = fresh("lines")
    source = tmp_path / "source"
    sink = tmp_path / "sink"
    text = "org.apache.kafka.connect.storage.StringConverter"
    settings = {
        "bootstrap.servers": bootstrap,
        "group.id": fresh("connect"),
        "listeners": address,
        "key.converter": text,
        "value.converter": text,
        "exactly.once.source.support": "enabled",
        "plugin.discovery": "service_load",
        "session.timeout.ms": "6000",
        "heartbeat.interval.ms": "1000",
        "consumer.session.timeout.ms": "6000",
    }
    for storage in ("offset", "config", "status"):
        settings |= {f"{storage}.storage.topic": fresh(storage), f"{storage}.storage.replication.factor": "1"}
    properties = tmp_path / "connect.properties"
    properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    worker = ["org.apache.kafka.connect.cli.ConnectDistributed", str(properties)]

    def put(name: str, config: dict[str, str]) -> bool:
        """Returns whether the worker accepted the connector. It rejects requests while it starts and rebalances."""
        request = urllib.request.Request(
            f"{address}/connectors/{name}/config", json.dumps(config).encode(), method="PUT"
        )
        request.add_header("Content-Type", "application/json")
        try:
            urllib.request.urlopen(request, timeout=30).close()
        except urllib.error.HTTPError as response:
            response.close()
            return False
        except OSError:
            return False
        return True

    def is_copied(number: int) -> bool:
        """Looks for the line itself, because the sink repeats lines after a restart."""
        return sink.exists() and f"line {number}\n" in sink.read_text()

    source.write_text("".join(f"line {number}\n" for number in range(500)))
    reads = {
        "connector.class": "FileStreamSource",
        "file": str(source),
        "topic": topic,
        "exactly.once.support": "required",
    }
    writes = {"connector.class": "FileStreamSink", "file": str(sink), "topics": topic}
    with java_process(tmp_path / "log", *worker) as first:
        first.until(lambda: put("source", reads))
        first.until(lambda: put("sink", writes))
        first.until(lambda: is_copied(499))
    with source.open("a") as more:
        more.writelines(f"line {number}\n" for number in range(500, 1000))
    output = Committed(bootstrap, topic, 1)
    with java_process(tmp_path / "log", *worker) as second:
        second.until(lambda: is_copied(999) and len(output.read()) >= 1000)
    assert [record.value.decode() for record in output.read()] == [f"line {number}" for number in range(1000)]
