"""A producer warns if it has sent records that are already older than the retention of their topic."""

from __future__ import annotations

import asyncio
import datetime as dt
import subprocess
import sys
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import headwater
import pyarrow as pa
import pytest
from headwater import aio

pytestmark = pytest.mark.strict_warnings

WEEK_MS = 7 * 86_400_000
EXPIRED = "have timestamps from 30 days ago, and the topic only keeps records for 7 days.*`retention.ms=-1`"


def days_ago(days: int) -> dt.datetime:
    return dt.datetime.now(dt.UTC) - dt.timedelta(days=days)


@pytest.fixture
def weekly(broker: headwater.Broker, topic: str) -> str:
    with headwater.Admin(broker) as admin:
        admin.alter_topic_config(topic, {"retention.ms": WEEK_MS})
    return topic


@contextmanager
def warns_once() -> Iterator[None]:
    with pytest.warns(RuntimeWarning, match=EXPIRED) as caught:
        yield
    assert len(caught) == 1


def flush(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        for days in (1, 30, 40):
            producer.produce(topic, "a", timestamp=days_ago(days))
            producer.flush()


def send_arrow(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"at": [days_ago(30)]}), timestamp="at")


def commit(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker, transactional_id=topic) as producer, producer.transaction():
        producer.produce(topic, "a", timestamp=days_ago(30))


def drop(broker: headwater.Broker, topic: str) -> None:
    headwater.Producer(broker).send(topic, "a", timestamp=days_ago(30)).result()


def with_asyncio(broker: headwater.Broker, topic: str) -> None:
    async def send() -> None:
        async with aio.Producer(broker) as producer:
            await producer.produce(topic, "a", timestamp=days_ago(30))

    asyncio.run(send())


@pytest.mark.parametrize("send", [flush, send_arrow, commit, drop, with_asyncio])
def test_expired_records_cause_one_warning(
    broker: headwater.Broker, weekly: str, send: Callable[[headwater.Broker, str], None]
) -> None:
    with warns_once():
        send(broker, weekly)


def test_a_close_without_time_for_the_check_still_warns(broker: headwater.Broker, weekly: str) -> None:
    # The check only loses the race against some of the closes.
    for _ in range(20):
        producer = headwater.Producer(broker, linger_ms=0)
        with pytest.warns(RuntimeWarning, match="timestamps from 30 days ago"):  # noqa: PT031
            producer.send(weekly, "a", timestamp=days_ago(30)).result()
            producer.close(timeout=0)


def test_a_program_that_only_produces_is_warned(broker: headwater.Broker, weekly: str) -> None:
    with headwater.Producer(broker) as producer, warnings.catch_warnings(record=True, action="always") as caught:
        while not caught:
            producer.produce(weekly, "a", timestamp=days_ago(30))
            time.sleep(0.01)
    assert "30 days ago" in str(caught[0].message)


@pytest.mark.parametrize(
    "config", [{"retention.ms": -1}, {"cleanup.policy": "compact"}, {"message.timestamp.type": "LogAppendTime"}]
)
def test_a_topic_that_keeps_old_records_causes_no_warning(
    broker: headwater.Broker, weekly: str, config: dict[str, object]
) -> None:
    with headwater.Admin(broker) as admin:
        admin.alter_topic_config(weekly, config)
    with warnings.catch_warnings(record=True, action="always") as caught, headwater.Producer(broker) as producer:
        producer.produce(weekly, "a", key="k", timestamp=days_ago(30))
    assert caught == []


def test_the_command_and_the_end_of_a_program_warn(broker: headwater.Broker, weekly: str) -> None:
    servers = str(broker.bootstrap_servers)
    time_ms = int(days_ago(30).timestamp() * 1000)
    program = f"import headwater; p = headwater.Producer('{servers}'); p.produce('{weekly}', 'a', timestamp={time_ms})"
    for arguments in (
        ["-c", program],
        ["-m", "headwater", "produce", weekly, "-b", servers, f"--timestamp=@{time_ms}"],
    ):
        done = subprocess.run([sys.executable, *arguments], input="a\n", capture_output=True, text=True, check=True)
        assert done.stderr.count("30 days ago") == 1, done.stderr
