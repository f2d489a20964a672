"""A start time that names deleted records is an error in every reader, like a deleted offset."""

from __future__ import annotations

import json
import time
from typing import Any
from urllib.error import HTTPError
from urllib.request import urlopen

import headwater
import pytest
from headwater import streams
from headwater.errors import DataLossError, DataLossWarning
from support import server

pytestmark = [pytest.mark.strict_warnings, pytest.mark.filterwarnings("ignore:records sent to")]

DAY_MS = 86_400_000
TODAY_MS = int(time.time() * 1000) // DAY_MS * DAY_MS
MONTH = {"retention.ms": 30 * DAY_MS}


def ago(days: int) -> str:
    return f"@{TODAY_MS - days * DAY_MS}"


EXPIRED = {"start": ago(40), "end": ago(39)}


def fill(broker: Any, name: str, days: list[int], **settings: Any) -> str:
    """Creates a topic with a record from each of these days ago. The record of partition 1 is never deleted."""
    with headwater.Admin(broker) as admin, headwater.Producer(broker) as producer:
        admin.create_topic(name, partitions=2, topic_config=settings)
        producer.produce(name, {"days": 0}, partition=1, timestamp=TODAY_MS)
        for each in days:
            producer.produce(name, {"days": each}, partition=0, timestamp=TODAY_MS - each * DAY_MS)
    return name


def expire(broker: Any, name: str, offset: int = 1) -> str:
    with headwater.Admin(broker) as admin:
        admin.delete_records({(name, 0): offset})
    return name


@pytest.fixture
def name(fresh: Any) -> str:
    return fresh("expired")


@pytest.fixture
def expired(broker: Any, name: str) -> str:
    return expire(broker, fill(broker, name, [40, 10], **MONTH))


def days(topic: str, cluster: Any, **options: Any) -> list[int]:
    return sorted(headwater.scan(topic, cluster, **options).to_arrow()["days"].to_pylist())


def test_a_scan_fails_unless_it_accepts_the_loss(target: Any, expired: str) -> None:
    with pytest.raises(DataLossError, match=f"{expired}-0: offset 0 was deleted, and may have had records") as caught:
        days(expired, target, **EXPIRED)
    assert (caught.value.kinds, caught.value.hint) == ({"deleted"}, '`on_data_loss="deleted"` accepts this loss')
    with pytest.warns(DataLossWarning, match="offset 0 was deleted"):
        assert days(expired, target, start=ago(40), on_data_loss="deleted") == [0, 10]
    assert days(expired, target, start=ago(40), partitions=[1]) == [0]
    assert days(expired, target, end=ago(5)) == [10]


@pytest.mark.parametrize(
    ("sent", "deleted", "settings", "start", "expected"),
    [
        pytest.param([10], 0, MONTH, 40, [0, 10], id="the log has its beginning"),
        pytest.param([40, 10], 1, MONTH, 20, [0, 10], id="within the retention"),
        pytest.param([40], 1, MONTH, 20, [0], id="an empty partition within the retention"),
        pytest.param([50, 40, 10], 1, MONTH, 40, [0, 10, 40], id="at the oldest record"),
        pytest.param([50, 40, 10], 1, MONTH, 35, [0, 10], id="after the oldest record"),
        pytest.param([40, 10], 1, {"retention.ms": -1}, 40, [0, 10], id="no retention"),
        pytest.param([40], 1, MONTH, 40, None, id="an empty partition"),
        pytest.param([50, 40, 10], 1, MONTH, 45, None, id="before the oldest record"),
        pytest.param([20, 10], 1, {**MONTH, "retention.bytes": 10**9}, 20, None, id="a limit on the size"),
    ],
)
def test_the_rule(
    *, broker: Any, target: Any, name: str, sent: Any, deleted: int, settings: Any, start: int, expected: Any
) -> None:
    expire(broker, fill(broker, name, sent, **settings), deleted)
    url = f"{broker.console().url}/api/v1/topics/{name}/records?start={ago(start)}"
    if expected is None:
        with pytest.raises(DataLossError):
            days(name, target, start=ago(start))
        assert status_of(url) == 409
    else:
        assert days(name, target, start=ago(start)) == expected
        with urlopen(url) as response:
            assert len(json.load(response)["records"]) == len(expected)


def status_of(url: str) -> int:
    with pytest.raises(HTTPError) as caught:
        urlopen(url)
    with caught.value as response:
        assert "`earliest`" in json.load(response)["hint"]
        return response.status


def test_a_condition_in_sql_never_fails(broker: Any, expired: str) -> None:
    query = f'SELECT count(*) FROM "{expired}"'
    with pytest.raises(DataLossError):
        headwater.sql(query, broker, **EXPIRED).fetchall()
    assert headwater.sql(f"{query} WHERE __timestamp >= '2001-01-01'", broker).fetchall() == [(2,)]


def test_a_new_export_fails(broker: Any, expired: str, tmp_path: Any) -> None:
    with pytest.raises(DataLossError):
        headwater.export(expired, broker, tmp_path, progress=False, **EXPIRED)
    assert not list(tmp_path.rglob("*.parquet"))


def test_a_table_keeps_its_expired_days(broker: Any, name: str, tmp_path: Any) -> None:
    fill(broker, name, [40, 10], **MONTH)
    headwater.export(name, broker, tmp_path / "all", progress=False)
    headwater.export(name, broker, tmp_path / "day", progress=False, **EXPIRED)
    expire(broker, name)
    assert days(name, broker, lake=tmp_path / "all", **EXPIRED) == [40]
    assert headwater.export(name, broker, tmp_path / "day", progress=False, **EXPIRED).records == 0


def test_a_new_job_fails(broker: Any, expired: str) -> None:
    job = streams.Job(f"{expired}-job", broker)
    job.stream(expired, "days long", start=ago(40)).to(f"{expired}-out")
    with pytest.raises(DataLossError):
        job.catch_up()


@pytest.mark.parametrize("path", ["records", "records.jsonl", "tail"])
def test_rest_fails(broker: Any, expired: str, path: str) -> None:
    assert status_of(f"{broker.console().url}/api/v1/topics/{expired}/{path}?start={ago(40)}") == 409


def test_consume_fails_unless_it_accepts_the_loss(broker: Any, expired: str) -> None:
    command = ["consume", expired, "-b", broker.bootstrap_servers, "--start", ago(40)]
    failed = server.headwater(*command, check=False)
    assert failed.returncode != 0
    assert b"`--on-data-loss deleted` accepts this loss" in failed.stderr
    assert len(server.headwater(*command, "--on-data-loss", "deleted").stdout.splitlines()) == 2
