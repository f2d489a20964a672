"""Fixtures for the Spark tests: a shared Spark session, a shared server and topics.

`tests/spark/spark.sh pytest 4.2.1 tests/spark` runs the tests on another Spark version. Tests that compare with
spark-sql-kafka need the Spark version of its jars and are skipped on any other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from importlib.util import find_spec
from pathlib import Path

import headwater
import pyspark
import pytest
from pyspark.sql import SparkSession
from support.server import ExternalServer, Server, shared_server
from support.spark.session import WITH_SPARK_SQL_KAFKA, local_session

WITH_BOTH_SOURCES = [
    "test_option_table.py",
    "test_random_queries.py",
    "test_source_apache_kafka.py",
    "test_spark_sql_kafka.py",
    "test_spark_sql_kafka_streams.py",
]
collect_ignore = [] if WITH_SPARK_SQL_KAFKA else [*WITH_BOTH_SOURCES]
if not pyspark.__version__.startswith("3."):
    collect_ignore.append("test_spark_3.py")
if find_spec("pysail") is None:
    collect_ignore.append("test_sail.py")


@pytest.fixture(scope="session")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SparkSession]:
    session = local_session(tmp_path_factory.mktemp("spark"), quick=True)
    yield session
    session.stop()


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server | ExternalServer]:
    """The shared server: Headwater, or the server in `HEADWATER_TEST_BOOTSTRAP`."""
    with shared_server(tmp_path_factory.mktemp("server") / "data") as server:
        yield server


@pytest.fixture(scope="session")
def bootstrap(server: Server | ExternalServer) -> str:
    return server.bootstrap


@pytest.fixture
def own_server(tmp_path: Path) -> Iterator[Server]:
    """A separate server, for tests that stop it or read its data directory."""
    with Server(tmp_path / "data") as own:
        yield own


@pytest.fixture(scope="session")
def admin(bootstrap: str) -> Iterator[headwater.Admin]:
    with headwater.Admin(bootstrap) as admin:
        yield admin


@pytest.fixture
def topic(admin: headwater.Admin, fresh: Callable[[str], str]) -> str:
    """A new topic with three partitions and unlimited retention."""
    name = fresh("topic")
    admin.create_topic(name, partitions=3, topic_config={"retention.ms": "-1"})
    return name
