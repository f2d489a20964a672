"""MirrorMaker 2 copies topics from and to Apache Kafka with the configuration of the guide."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import headwater
import pytest
from support.apache_kafka import Kafka
from support.java import MIRROR_MAKER, Java, java_process
from support.server import shared_server

GUIDE = Path(__file__).parents[2] / "docs" / "guides" / "mirror-maker.md"
RECORDS = 100
# These records are deleted before the copy begins, so that the offsets of the copy differ.
DELETED = 20
COPIED_SETTINGS = {"retention.ms": "86400000", "max.message.bytes": "2000000"}


class Flow:
    """A topic that is copied from one cluster to the other, and a group of the same name that has read it."""

    def __init__(self, topic: str, source: str, target: str, local_settings: dict[str, str]) -> None:
        self.topic = topic
        self.target_address = target
        self.local_settings = local_settings
        self.source = headwater.Admin(source)
        self.target = headwater.Admin(target)
        self.source.create_topic(topic, partitions=2, topic_config=COPIED_SETTINGS | local_settings)
        with headwater.Producer(source) as producer:
            for number in range(RECORDS):
                producer.produce(topic, f"value {number}", key=str(number), headers={"a": b"b"}, partition=1)
        self.source.delete_records({(topic, 1): DELETED})
        self.source.alter_group_offsets(topic, {(topic, 1): RECORDS})
        self.records = self._read(source)

    def _read(self, bootstrap: str) -> list[object]:
        records = headwater.Topic(self.topic, bootstrap).tail(RECORDS)
        return [(record.partition, record.key, record.value, record.headers, record.timestamp) for record in records]

    def _has_records(self) -> bool:
        # The topic may not exist yet.
        with suppress(headwater.HeadwaterError):
            return self._read(self.target_address) == self.records
        return False

    def _copied(self, name: str) -> str | None:
        setting = self.target.describe_topic_config(self.topic).get(name)
        return setting.value if setting else None

    def _group_offsets(self) -> list[int]:
        return [found.offset for found in self.target.list_group_offsets(self.topic).values() if found]

    def check(self, mirror_maker: Java) -> None:
        assert len(self.records) == RECORDS - DELETED
        mirror_maker.until(self._has_records)
        assert {name: self._copied(name) for name in COPIED_SETTINGS} == COPIED_SETTINGS
        self.source.alter_topic_config(self.topic, {"retention.ms": "172800000"})
        mirror_maker.until(lambda: self._copied("retention.ms") == "172800000")
        assert all(self._copied(name) != value for name, value in self.local_settings.items())
        mirror_maker.until(lambda: self._group_offsets() == [RECORDS - DELETED])


@pytest.fixture
def kafka(tmp_path: Path) -> Iterator[str]:
    kafka = Kafka(tmp_path / "kafka", nodes=1)
    try:
        yield kafka.start()
    finally:
        kafka.run("stop")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_records_settings_and_group_offsets_are_copied_in_both_directions(kafka: str, tmp_path: Path) -> None:
    with shared_server(tmp_path / "data") as server:
        flows = [
            Flow("orders", kafka, server.bootstrap, {"local.retention.ms": "3600000"}),
            Flow("payments", server.bootstrap, kafka, {"headwater.flush": "none"}),
        ]
        [text] = re.findall(r"```properties\n(.*?)```", GUIDE.read_text(), re.S)
        text = text.replace("kafka-1:9092", kafka).replace("headwater-1:9092", server.bootstrap)
        # The default also searches all classes for plugins, which takes long.
        text += "kafka.plugin.discovery = service_load\nheadwater.plugin.discovery = service_load\n"
        properties = tmp_path / "mirror.properties"
        properties.write_text(text)
        with java_process(tmp_path / "log", MIRROR_MAKER, str(properties)) as process:
            for flow in flows:
                flow.check(process)
