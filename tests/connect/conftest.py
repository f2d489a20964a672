"""Fixtures for connectors. Tests share a broker and a PostgreSQL, and each has its own names and database."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import headwater
import psycopg2
import pytest
from support.pipelines import Pipeline, SqliteFile
from support.server import QUICK_GROUPS
from support.services import Database, Postgres

_numbers = itertools.count()


@pytest.fixture(scope="session")
def headwater_broker_config() -> dict[str, object]:
    return dict(QUICK_GROUPS)


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    with Postgres() as server:
        yield server


@pytest.fixture
def pipeline(broker: headwater.Broker) -> Pipeline:
    return Pipeline(broker, f"p{next(_numbers)}")


@pytest.fixture
def pg(postgres: Postgres, pipeline: Pipeline) -> Iterator[Database]:
    yield postgres.create_database(pipeline.name)
    # Files are much quicker to delete before they have reached the disk. A slot may be active for another moment.
    with suppress(psycopg2.errors.ObjectInUse):
        Database(postgres.port, "postgres")(f"drop database {pipeline.name} with (force)")


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.external)])
def sql(request: pytest.FixtureRequest, tmp_path: Path) -> Database | SqliteFile:
    return SqliteFile(tmp_path / "db") if request.param == "sqlite" else request.getfixturevalue("pg")
