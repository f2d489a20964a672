"""Fixtures for the Python API. Tests that use `target` run twice: in memory and over TCP."""

from __future__ import annotations

import gc
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path

import headwater
import pytest
from headwater.testing import fresh_topic, wait_for_records
from server import QUICK_GROUPS


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Turns warnings into errors, only for the tests in this folder."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            ignored = ["ignore::DeprecationWarning:kafka.*", "ignore::DeprecationWarning:importlib.*"]
            # Before the filters of the test, because later ones take precedence.
            item.add_marker(pytest.mark.filterwarnings("error", *ignored), append=False)


@pytest.fixture(scope="module", autouse=True)
def _without_earlier_garbage() -> None:
    """An open socket that a test of another folder has left would fail the test that happens to collect it."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        gc.collect()


@pytest.fixture(scope="session")
def headwater_broker_config() -> dict[str, object]:
    return {**QUICK_GROUPS, "headwater.flush": "fsync"}


@pytest.fixture(params=["memory", "tcp"])
def target(request: pytest.FixtureRequest, broker: headwater.Broker) -> headwater.Broker | str:
    if request.param == "memory":
        return broker
    assert broker.bootstrap_servers is not None
    return broker.bootstrap_servers


@pytest.fixture
def topic(broker: headwater.Broker) -> Iterator[str]:
    """A new topic with three partitions and unlimited retention."""
    with fresh_topic(broker, partitions=3) as name:
        yield name


@pytest.fixture
def read_all() -> Callable[..., list[headwater.Record]]:
    return lambda target, topic, count: wait_for_records(topic, target, count, timeout=60)
