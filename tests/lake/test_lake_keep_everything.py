"""Three nodes with a short retention lose no record while the export is away, and their logs shrink afterwards."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import headwater
import polars as pl
import pytest
from headwater import lake
from support.server import QUICK_GROUPS
from support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.unix("signals"), pytest.mark.timeout(600)]

# Is not exported, and shows that the retention has run.
CONTROL = "control"
EARLY = ["shop.orders", "shop.payments"]
LATE = "shop.returns"


class Shop:
    """Topics whose records expire at once. Those of each topic are numbered."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.admin = headwater.Admin(address)
        self.sent: dict[str, int] = {}

    def create(self, topic: str) -> None:
        short = {"retention.ms": 200, "segment.ms": 100}
        self.admin.create_topic(topic, partitions=2, replication_factor=3, topic_config=short)
        self.sent[topic] = 0

    def write(self) -> None:
        with headwater.Producer(self.address) as producer:
            for topic, first in self.sent.items():
                for number in range(first, first + 20):
                    producer.produce(topic, {"n": number}, partition=number % 2)
                self.sent[topic] += 20

    def expired(self, topic: str) -> int:
        return sum(self.admin.list_offsets([(topic, 0), (topic, 1)], at="earliest").values())

    def write_and_let_retention_run(self) -> None:
        self.write()
        until(lambda: self.expired(CONTROL) == self.sent[CONTROL], "the retention does not run")

    def is_held(self, topic: str) -> bool:
        return self.admin.describe_topic_config(topic)["retention.groups"].value == "lake"

    def is_in_sync(self) -> bool:
        return all(len(each.isr) == 3 for topic in self.sent for each in self.admin.describe_topic(topic).partitions)


@contextmanager
def following(address: str, folder: Path, end: signal.Signals) -> Iterator[None]:
    command = [sys.executable, "-m", "headwater", "export", "shop.*", "--to", str(folder), "-b", address]
    command += ["--follow", "--commit-interval", "0.1", "--hold-retention", "--group", "lake"]
    with subprocess.Popen(command) as export:
        try:
            yield
            assert export.poll() is None
        finally:
            export.send_signal(end)


def exported(table: Path) -> int:
    description = lake.describe_table(table)
    return description.records if description else 0


def test_nothing_expires_while_the_export_is_away(tmp_path: Path) -> None:
    with headwater.Cluster(3, config=QUICK_GROUPS | {"log.retention.check.interval.ms": 100}) as cluster:
        shop = Shop(cluster.bootstrap_servers)
        shop.create(CONTROL)
        shop.create(EARLY[0])
        with following(shop.address, tmp_path, signal.SIGKILL):
            until(lambda: shop.is_held(EARLY[0]))
            shop.create(EARLY[1])
            until(lambda: shop.is_held(EARLY[1]))
            shop.write()
            until(lambda: exported(tmp_path / EARLY[0]))
            shop.write()

        # Only the default of the cluster protects a topic that appears now.
        shop.admin.alter_topic_config(CONTROL, {"retention.groups": ""})
        shop.admin.alter_broker_config({"log.retention.groups": "lake"})
        shop.create(LATE)
        for node in range(3):
            cluster.kill(node)
            shop.write_and_let_retention_run()
            cluster.restart(node)
            until(shop.is_in_sync)
            shop.write_and_let_retention_run()
        topics = [*EARLY, LATE]
        for topic in topics:
            assert shop.expired(topic) <= exported(tmp_path / topic) < shop.sent[topic]

        with following(shop.address, tmp_path, signal.SIGTERM):
            cluster.kill(cluster.leader(EARLY[0]))
            shop.write()
            until(lambda: all(shop.expired(topic) == shop.sent[topic] for topic in topics), "the logs do not shrink")
    for topic in topics:
        assert sorted(pl.read_parquet(tmp_path / topic)["n"]) == list(range(shop.sent[topic]))
