"""Fixtures for the Python API. Tests that use `target` run twice: in memory and over TCP."""

from __future__ import annotations

import gc
import itertools
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path

import headwater
import pytest
from server import QUICK_GROUPS

_numbers = itertools.count()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Turns warnings into errors, only for the tests in this folder."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.filterwarnings("error"))
            item.add_marker(pytest.mark.filterwarnings("ignore::DeprecationWarning:kafka.*"))
            item.add_marker(pytest.mark.filterwarnings("ignore::DeprecationWarning:importlib.*"))


@pytest.fixture(scope="module", autouse=True)
def _without_earlier_garbage() -> None:
    """An open socket that a test of another folder has left would fail the test that happens to collect it."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        gc.collect()


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[headwater.Broker]:
    data: Path = tmp_path_factory.mktemp("broker") / "data"
    with headwater.Broker(data, config=QUICK_GROUPS) as broker:
        yield broker


@pytest.fixture(params=["memory", "tcp"])
def target(request: pytest.FixtureRequest, broker: headwater.Broker) -> headwater.Broker | str:
    if request.param == "memory":
        return broker
    assert broker.bootstrap_servers is not None
    return broker.bootstrap_servers


@pytest.fixture
def topic(broker: headwater.Broker) -> str:
    """A new topic with three partitions and unlimited retention."""
    name = f"topic-{next(_numbers)}"
    headwater.Admin(broker).create_topic(name, partitions=3, config={"retention.ms": "-1"})
    return name


@pytest.fixture
def read_all() -> Callable[..., list[headwater.Record]]:
    def read(target: object, topic: str, count: int) -> list[headwater.Record]:
        records: list[headwater.Record] = []
        with headwater.Consumer(target, [topic]) as consumer:  # type: ignore[arg-type]
            while len(records) < count:
                more = consumer.poll(max_records=10_000, timeout=60)
                assert more, f"{len(records)} of {count} records after 60 s"
                records += more
        return records

    return read
