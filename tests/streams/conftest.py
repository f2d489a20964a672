"""Each test of a job has its own broker, with the topics `one` and `two`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from headwater import Broker
from support.server import QUICK_GROUPS
from support.stream_jobs import create


@pytest.fixture
def broker() -> Iterator[Broker]:
    with Broker(config={**QUICK_GROUPS, "log.cleaner.backoff.ms": 100}) as broker:
        create(broker, one=1, two=2)
        yield broker
