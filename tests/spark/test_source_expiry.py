"""A starting time that names deleted records is data loss. Without a JVM."""

from __future__ import annotations

import json
import time
from typing import Any

import headwater
import pytest
from pyspark_headwater.errors import DataLossError
from support.spark.without_jvm import Frame, Query

DAY_MS = 86_400_000
NOW_MS = int(time.time() * 1000)
OLD_MS = NOW_MS - 40 * DAY_MS


@pytest.fixture
def topic(bootstrap: str, admin: headwater.Admin, fresh: Any) -> str:
    """Has a record of 40 days ago, which a test may delete, and a new one."""
    admin.create_topic(name := fresh("expiring"), partitions=1, topic_config={"retention.ms": 30 * DAY_MS})
    with headwater.Producer(bootstrap) as producer:
        producer.produce(name, "old", timestamp=OLD_MS)
        producer.produce(name, "new", timestamp=NOW_MS)
    return name


@pytest.mark.parametrize("option", ["startingTimestamp", "startingOffsetsByTimestamp"])
def test_an_expired_start(bootstrap: str, topic: str, admin: Any, capsys: Any, option: str) -> None:
    start = OLD_MS if option == "startingTimestamp" else {topic: {"0": OLD_MS}}
    options = {"subscribe": topic, option: json.dumps(start)}
    planned = Frame(bootstrap, **options)
    running = Query(bootstrap, **options)
    assert len(planned.rows("value")) == len(running.run()) == 2
    admin.delete_records({(topic, 0): 1})
    for read in (lambda: planned.rows("value"), lambda: Frame(bootstrap, **options), Query(bootstrap, **options).run):
        with pytest.raises(DataLossError, match=r"(?s)offset 0 was deleted, and may have had.*failOnDataLoss=false"):
            read()
    assert Query(bootstrap, **options).after(running.end).run() == []
    assert Frame(bootstrap, failOnDataLoss="false", **options).rows("value") == [(b"new",)]
    assert "offset 0 was deleted" in capsys.readouterr().err


def test_a_start_within_the_retention(bootstrap: str, topic: str, admin: Any) -> None:
    admin.delete_records({(topic, 0): 1})
    assert Frame(bootstrap, subscribe=topic, startingTimestamp=str(NOW_MS - DAY_MS)).rows("value") == [(b"new",)]
