"""The fixtures and the marker that pytest finds when Headwater is installed.

pytest imports this module in every run. It is outside the package `headwater`, so that only the tests that use a
fixture or the marker import that package.
Each xdist worker starts its own brokers, with their own ports and directories.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    import headwater

MARKER = "headwater_faults"
# The property of a report that says which faults were tried.
SUMMARY = "headwater_faults_summary"
TIMEOUT = pytest.StashKey[Any]()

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
    description = f"run the tests with the marker {MARKER} once, with only this fault from the report of a failure"
    parser.getgroup("headwater").addoption("--headwater-fault", metavar="FAULT", help=description)


def pytest_configure(config: pytest.Config) -> None:
    description = "run the test again with each Kafka fault that applies to it (experimental)"
    config.addinivalue_line("markers", f"{MARKER}(skip=[]): {description}")


def pytest_unconfigure() -> None:
    """Leaves the exit status to pytest, because a test may lose records on purpose."""
    if at_exit := sys.modules.get("headwater._clients.at_exit"):
        at_exit.keep_exit_status()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Moves the tests with the marker to the end, because they replace the broker that the others share."""
    session.items.sort(key=lambda item: item.get_closest_marker(MARKER) is not None)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    if not isinstance(item, pytest.Function) or item.get_closest_marker(MARKER) is None:
        return None
    from pytest_headwater._marker import run_with_faults

    run_with_faults(item, nextitem)
    return True


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> None:
    """Notes the settings of pytest-timeout, so that each run of a test gets the whole time."""
    if not settings.func_only and item.get_closest_marker(MARKER):
        item.stash[TIMEOUT] = settings


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    """Shows the number of runs of each test with the marker, and with `-v` each fault."""
    summaries = []
    for reports in terminalreporter.stats.values():
        for report in reports:
            properties = getattr(report, "user_properties", [])
            summaries += [(report.nodeid, text) for name, text in properties if name == SUMMARY]
    if summaries:
        terminalreporter.section("Headwater's faults")
    for test, text in summaries:
        headline, *faults = text.splitlines()
        shown = faults if config.getoption("verbose") > 0 else []
        terminalreporter.line("\n  ".join([f"{test}: {headline}", *shown]))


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
