"""The name of a job stands for its topics and its start positions."""

from __future__ import annotations

from typing import Any

import pytest
from headwater import Admin, Broker, Producer, streams
from headwater.errors import OffsetError
from support.cluster import all_at_once
from support.stream_jobs import EVENTS, events, read, send
from support.totals_job import add


def copy(broker: Broker, source: str = "one", to: str = "out", start: Any = "earliest", **options: Any) -> streams.Job:
    job = streams.Job("job", broker, **options)
    job.stream(source, EVENTS, start=start).to(to)
    return job


def values(broker: Broker, topic: str = "out") -> list[int]:
    return sorted(read(broker, topic, "v long")["v"])


@pytest.mark.long
def test_other_topics_are_rejected_unless_the_user_accepts_them(
    broker: Broker, caplog: pytest.LogCaptureFixture
) -> None:
    add(broker, 1)
    with copy(broker) as job:
        job.catch_up()
        for other in (copy(broker, source="two"), copy(broker, to="new")):
            with pytest.raises(streams.StateError, match="belongs to a job that reads `one` and writes `out`, but"):
                other.catch_up()
    assert "new" not in Admin(broker).list_topics()
    add(broker, 2)
    with Producer(broker) as producer:
        producer.produce_many("job-definition", [None, b"\xff", "[]", '{"version":2}'])
    copy(broker, to="new", on_topic_change="warn").catch_up()
    assert "only applies to new records" in caplog.text
    assert copy(broker, to="new").catch_up().records == 0
    assert (values(broker), values(broker, "new")) == ([1], [2])
    with pytest.raises(streams.StateError, match="writes `new`, but"):
        job.catch_up()
    job.reset()
    assert job.catch_up().records == 2


def test_only_one_of_several_new_jobs_gets_the_name(broker: Broker) -> None:
    add(broker, 1)
    with pytest.raises(streams.StateError, match="belongs to"):
        all_at_once([copy(broker, to=f"out-{n}").catch_up for n in range(3)])
    (topic,) = (topic for topic in Admin(broker).list_topics() if topic.startswith("out"))
    assert values(broker, topic) == [1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("start", "expected"), [("latest", [3]), (-1, [2, 3]), ({0: 1}, [1, 2, 3]), ("1970-01-01T00:00:02Z", [2, 3])]
)
def test_the_start_is_fixed_before_the_first_commit(
    broker: Broker, monkeypatch: pytest.MonkeyPatch, start: Any, expected: list[int]
) -> None:
    send(broker, "one", events(*(("a", 1000 * n, n) for n in range(3))), timestamp="t")
    with monkeypatch.context() as patch:
        patch.setattr("headwater.streams._runner.instance.Instance.attempt", lambda self: self.stopping.wait())
        copy(broker, start=start).start().stop()
    add(broker, 3)
    copy(broker, start=start).catch_up()
    assert values(broker) == expected


def test_a_new_start_needs_a_reset(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    add(broker, 1)
    with pytest.raises(OffsetError):
        copy(broker, start=5).catch_up()
    assert copy(broker, start="latest").catch_up().records == 0
    job = copy(broker)
    assert job.catch_up().records == 0
    assert "ignoring the new `start` of `one`" in caplog.text
    job.reset()
    assert job.catch_up().records == 1
