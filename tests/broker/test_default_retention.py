"""The program that creates a data directory decides its default retention. The user's retention always applies."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater.testing import wait_for_records
from support.server import Server

WEEK_MS = str(7 * 24 * 3600 * 1000)


def retention(cluster: Any) -> str | None:
    with headwater.Admin(cluster) as admin:
        admin.create_topic("probe", partitions=1)
        value = admin.describe_topic_config("probe")["retention.ms"].value
        admin.delete_topics("probe")
    return value


def test_old_records_of_a_notebook_stay_under_a_server(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path) as broker:
        headwater.Admin(broker).create_topic("limited", partitions=1, topic_config={"retention.ms": WEEK_MS})
        with headwater.Producer(broker) as producer:
            for topic in ("kept", "limited"):
                producer.produce(topic, "from 2001", timestamp=10**12)
    with Server(tmp_path, "log.retention.check.interval.ms=50") as server, headwater.Admin(server.bootstrap) as admin:
        while admin.list_offsets([("limited", 0)], at="earliest")["limited", 0] == 0:
            pass
        assert len(wait_for_records("kept", server.bootstrap, 1)) == 1
        assert retention(server.bootstrap) == "-1"


def test_the_directory_of_a_server_keeps_seven_days_under_a_broker(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        assert retention(server.bootstrap) == WEEK_MS
    with headwater.Broker(tmp_path) as broker:
        assert retention(broker) == WEEK_MS


@pytest.mark.parametrize(
    "setting", [{"log.retention.hours": 1}, {"log.retention.minutes": 60}, {"log.retention.ms": 3_600_000}], ids=str
)
def test_a_configured_retention_applies_while_it_is_set(tmp_path: Path, setting: dict[str, int]) -> None:
    with headwater.Broker(tmp_path, config=setting) as broker:
        assert retention(broker) == "3600000"
    with headwater.Broker(tmp_path) as broker:
        assert retention(broker) == "-1"


def test_committed_offsets_stay_as_long_as_the_records(tmp_path: Path) -> None:
    def minutes(cluster: Any) -> str | None:
        with headwater.Admin(cluster) as admin:
            return admin.describe_broker_config(1)["offsets.retention.minutes"].value

    with headwater.Broker(tmp_path / "notebook", config={"offsets.retention.minutes": 60}) as broker:
        assert minutes(broker) == "60"
    for directory, expected in [("notebook", 2**31 - 1), ("server", 7 * 24 * 60)]:
        (tmp_path / directory).mkdir(exist_ok=True)
        with Server(tmp_path / directory) as server:
            assert minutes(server.bootstrap) == str(expected)


def test_a_cluster_keeps_its_records() -> None:
    with headwater.Cluster(1) as cluster:
        assert retention(cluster.bootstrap_servers) == "-1"
