"""Apache Kafka's Java admin client and command line tools."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from support.java import java

pytestmark = pytest.mark.external


def test_a_new_topic_is_found_by_its_id(bootstrap: str, fresh: Callable[[str], str]) -> None:
    topic = fresh("topic-ids")
    source = str(Path(__file__).with_name("TopicIds.java"))
    assert java(source, bootstrap, topic).split() == [topic, "3", "false"]


@pytest.mark.parametrize("client", ["2.8.2", "3.7.2"])
def test_older_clients_write_and_read(client: str, bootstrap: str, fresh: Callable[[str], str]) -> None:
    source = str(Path(__file__).with_name("RoundTrip.java"))
    assert java(source, bootstrap, fresh("round-trip"), client=client).split() == ["key", "value"]


def test_ignored_broker_settings_can_be_changed(bootstrap: str) -> None:
    command = ["org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", bootstrap, "--entity-type", "brokers"]
    broker = ["--entity-name", "1"]
    java(*command, *broker, "--alter", "--add-config", "log.cleaner.threads=2")
    assert "log.cleaner.threads=2" in java(*command, *broker, "--describe")
    java(*command, *broker, "--alter", "--delete-config", "log.cleaner.threads")
