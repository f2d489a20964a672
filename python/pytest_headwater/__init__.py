"""The fixtures that pytest finds when Headwater is installed.

pytest imports this module in every run. So it is outside the package `headwater`, which only the fixtures import.
Each xdist worker starts its own brokers, with their own ports and directories.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    import headwater

_FAST_FAILOVER = {
    # Tests of failures need the real durability.
    "headwater.flush": "fsync",
    "broker.session.timeout.ms": 3000,
    "broker.heartbeat.interval.ms": 300,
    "auto.leader.rebalance.enable": False,
}


def _fast() -> dict[str, Any]:
    return {
        "headwater.flush": "none",
        # Without a delay, consumers of kafka-python 3.0 can get stuck; see docs/guides/kafka-python.md.
        "group.initial.rebalance.delay.ms": 200 if "kafka" in sys.modules else 0,
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
    }


def pytest_addoption(parser: pytest.Parser) -> None:
    description = "which tests share one headwater_broker: session, module, class or function"
    parser.addini("headwater_broker_scope", description, default="session")


def _broker_scope(fixture_name: str, config: pytest.Config) -> Any:
    return config.getini("headwater_broker_scope")


@pytest.fixture(scope="session")
def headwater_broker_config() -> dict[str, Any]:
    """Settings for `headwater_broker` and `headwater_cluster`. Override it in your top `conftest.py`."""
    return {}


@pytest.fixture(scope=_broker_scope)
def headwater_broker(headwater_broker_config: dict[str, Any]) -> Iterator[headwater.Broker]:
    """A `headwater.Broker` that the tests share. Any Kafka client can connect to its `bootstrap_servers`."""
    import headwater

    with headwater.Broker(config={**_fast(), **headwater_broker_config}) as broker:
        yield broker


@pytest.fixture
def headwater_topic(headwater_broker: headwater.Broker) -> Iterator[str]:
    """The name of a new topic in `headwater_broker`, which is deleted after the test."""
    from headwater.testing import fresh_topic

    with fresh_topic(headwater_broker) as name:
        yield name


@pytest.fixture(scope=_broker_scope)
def headwater_registry(headwater_broker: headwater.Broker) -> str:
    """The URL of the schema registry of `headwater_broker`."""
    return headwater_broker.schema_registry_url


@pytest.fixture
def headwater_cluster(headwater_broker_config: dict[str, Any]) -> Iterator[headwater.Cluster]:
    """A `headwater.Cluster` of three nodes for one test, which may kill, pause and isolate them."""
    import headwater

    with headwater.Cluster(3, config={**_fast(), **_FAST_FAILOVER, **headwater_broker_config}) as cluster:
        yield cluster
