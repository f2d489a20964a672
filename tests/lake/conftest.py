"""A test that uses `local` runs for each format, and one that uses `anywhere` also on S3."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from pathlib import Path

import headwater
import pytest
from support.lakes import FORMATS, Lake
from support.server import QUICK_GROUPS

_numbers = itertools.count()


@pytest.fixture(scope="session")
def headwater_broker_config() -> dict[str, object]:
    return dict(QUICK_GROUPS)


@pytest.fixture
def new_lake(request: pytest.FixtureRequest, broker: headwater.Broker, tmp_path: Path) -> Callable[..., Lake]:
    def create(format: str = "parquet", store: str = "disk") -> Lake:
        topic = f"topic-{next(_numbers)}"
        parent = request.getfixturevalue("s3") if store == "s3" else tmp_path
        return Lake(broker.bootstrap_servers, topic, f"{parent}/{topic}", format).create_topic()

    return create


@pytest.fixture
def directory(new_lake: Callable[..., Lake]) -> Lake:
    return new_lake()


@pytest.fixture(params=FORMATS)
def local(request: pytest.FixtureRequest, new_lake: Callable[..., Lake]) -> Lake:
    return new_lake(request.param)


@pytest.fixture(params=FORMATS)
def anywhere(request: pytest.FixtureRequest, new_lake: Callable[..., Lake], store: str) -> Lake:
    return new_lake(request.param, store)
