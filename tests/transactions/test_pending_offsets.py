"""Offsets in an open transaction make a consumer wait, but hide nothing from an operator."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.request import urlopen

import headwater
import pytest
from support.apache_kafka import Kafka
from support.server import QUICK_GROUPS, Server, headwater_json

PARTITION = ("orders", 0)
SETTINGS = [f"{name}={value}" for name, value in QUICK_GROUPS.items()]


@contextmanager
def pending_offsets(bootstrap: str) -> Iterator[None]:
    """The group `billing` has committed 3 of 10 records, and has 8 in an open transaction."""
    with headwater.Producer(bootstrap) as producer:
        producer.produce_many("orders", ["order"] * 10)
    with (
        headwater.Admin(bootstrap) as admin,
        headwater.Consumer(bootstrap, group="billing", enable_auto_commit=False) as consumer,
        headwater.Producer(bootstrap, transactional_id="hangs", transaction_timeout_ms=900_000) as producer,
    ):
        admin.alter_group_offsets("billing", {PARTITION: 3})
        producer.init_transactions()
        producer.begin_transaction()
        producer.send_offsets_to_transaction({PARTITION: 8}, consumer)
        yield
        producer.abort_transaction()


@pytest.fixture(scope="module")
def server(tmp_path_factory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("data"), *SETTINGS) as server, pending_offsets(server.bootstrap):
        yield server


@pytest.fixture
def kafka(tmp_path_factory) -> Iterator[str]:
    node = Kafka(tmp_path_factory.mktemp("kafka"), nodes=1)
    node.env["KAFKA_SETTINGS"] = "\n".join(SETTINGS)
    try:
        bootstrap = node.start()
        with pending_offsets(bootstrap):
            yield bootstrap
    finally:
        node.run("stop")


def restored_offset(bootstrap, directory):
    headwater.copies.backup(bootstrap, directory)
    with headwater.Broker(config=QUICK_GROUPS) as target, headwater.Admin(target) as admin:
        headwater.copies.restore(directory, target, topics="orders")
        return admin.list_group_offsets("billing")[PARTITION].offset


def test_the_lag_counts_from_the_last_commit(server):
    with headwater.Admin(server.bootstrap) as admin:
        assert admin.list_group_offsets("billing")[PARTITION].offset == 3
        assert admin.lag("billing").total == 7
    assert headwater_json("group", "describe", "billing", "-b", server.bootstrap)["lag"] == 7
    with urlopen(f"{server.http_url}/metrics") as metrics:
        assert 'kafka_consumergroup_lag_sum{consumergroup="billing",topic="orders"} 7' in metrics.read().decode()
    with urlopen(f"{server.http_url}/api/v1/groups/billing") as described:
        assert json.load(described)["lag"] == 7


def test_a_consumer_waits_for_the_transaction(server):
    with (
        headwater.Consumer(server.bootstrap, group="billing", enable_auto_commit=False) as consumer,
        pytest.raises(headwater.errors.HeadwaterError, match=r"UNSTABLE_OFFSET_COMMIT|took longer"),
    ):
        consumer.committed([PARTITION], timeout=0.5)


def test_a_backup_has_the_last_commit(server, tmp_path):
    assert restored_offset(server.bootstrap, tmp_path) == 3


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_same_holds_for_apache_kafka(kafka, tmp_path):
    with headwater.Admin(kafka) as admin:
        assert admin.lag("billing").total == 7
    assert restored_offset(kafka, tmp_path) == 3
