"""A new cluster keeps its records, and an existing one keeps its rule. The user's retention always applies."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater.testing import wait_for_records
from support.server import Server
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore:records sent to `limited`")

WEEK_MS = str(7 * 24 * 3600 * 1000)
# Creates a data directory as earlier versions did.
SEVEN_DAYS = "headwater.initial.retention.unlimited=false"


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


def test_a_server_keeps_old_records_until_a_retention_is_set(tmp_path: Path) -> None:
    with Server(tmp_path, "log.retention.check.interval.ms=50") as server, headwater.Admin(server.bootstrap) as admin:
        admin.create_topic("limited", partitions=1, topic_config={"retention.ms": WEEK_MS})
        with headwater.Producer(server.bootstrap) as producer:
            producer.send("kept", "from 2001", timestamp=10**12).result()
            producer.send("limited", "from 2001", timestamp=10**12).result()
        until(lambda: admin.list_offsets([("limited", 0)], at="earliest")["limited", 0] == 1, "the retention")
        assert len(wait_for_records("kept", server.bootstrap, 1)) == 1
        admin.alter_broker_config({"log.retention.ms": WEEK_MS})
        until(lambda: admin.list_offsets([("kept", 0)], at="earliest")["kept", 0] == 1, "the new default")


def test_an_existing_directory_keeps_seven_days(tmp_path: Path) -> None:
    Server(tmp_path, SEVEN_DAYS).start().stop()
    with Server(tmp_path) as server:
        assert retention(server.bootstrap) == WEEK_MS
    (tmp_path / "meta.properties").unlink()
    with headwater.Broker(tmp_path) as broker:
        assert retention(broker) == WEEK_MS


@pytest.mark.long
@pytest.mark.parametrize(("first", "second", "hours"), [([SEVEN_DAYS], [], "168"), ([], [SEVEN_DAYS], "-1")])
def test_a_new_node_and_a_new_disk_follow_their_cluster(
    tmp_path: Path, first: list[str], second: list[str], hours: str
) -> None:
    with Server(tmp_path / "first", *first) as founder, headwater.Admin(founder.bootstrap) as admin:
        node = Server(tmp_path / "second", "node.id=2", *second, join=founder.bootstrap)
        for start in ("new node", "restart", "new disk"):
            if start == "new disk":
                shutil.rmtree(node.data)
            with node:
                until(lambda: len(admin.describe_cluster().nodes) == 2, "both nodes")
                assert admin.describe_broker_config(2)["log.retention.hours"].value == hours, start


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
    for directory, settings, expected in [("notebook", [], 2**31 - 1), ("server", [SEVEN_DAYS], 7 * 24 * 60)]:
        with Server(tmp_path / directory, *settings) as server:
            assert minutes(server.bootstrap) == str(expected)


def test_a_cluster_keeps_its_records() -> None:
    with headwater.Cluster(1) as cluster:
        assert retention(cluster.bootstrap_servers) == "-1"
