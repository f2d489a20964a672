"""What a job leaves out of its internal topics, because nobody would need it."""

from __future__ import annotations

import pytest
from headwater import Admin, Broker, scan, streams
from headwater.streams._operators.inputs import Repartition
from headwater.streams._runner.reader import Reader
from support.stream_jobs import EVENTS, events, read, send
from support.waiting import until


def counts(broker: Broker, topic: str = "one") -> streams.Job:
    job = streams.Job("job", broker)
    seconds = job.stream(topic, EVENTS, time="t").key_by("k").window("1s", grace="0s")
    seconds.agg(n=streams.count(), kinds=streams.count_distinct("v")).to("out")
    return job


def stored_keys(broker: Broker) -> list[bytes]:
    keys = scan("job-changelog", broker, value_format="bytes").to_polars()["key"]
    return [key for key in keys if key not in (b"checkpoint", b"definition")]


def test_an_instance_with_all_tasks_hands_rows_over_without_the_topic(broker: Broker) -> None:
    send(broker, "two", events(*((key, 0, part) for key in "abcdef" for part in (0, 1))), partition="v")
    counts(broker, "two").catch_up(close_windows=True)
    assert sorted(read(broker, "out", "k string, n long").rows()) == [(key, 2) for key in "abcdef"]
    assert set(Admin(broker).list_offsets([("job-repartition-1", part) for part in (0, 1)]).values()) == {0}


def test_rows_do_not_overtake_those_in_the_topic(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    job = counts(broker)
    poll = Reader.poll
    with monkeypatch.context() as patch:
        patch.setattr(Reader, "poll", lambda self: {} if isinstance(self.node, Repartition) else poll(self))
        with monkeypatch.context() as first_run:
            first_run.setattr("headwater.streams._runner.session.Session._can_bypass", lambda *_: False)
            send(broker, "one", events(("a", 0, 1)))
            with job:
                until(lambda: job.progress.records)
        send(broker, "one", events(("a", 1, 2), ("a", 5000, 3)))
        with job:
            until(lambda: job.progress.records == 2)
    job.catch_up()
    assert read(broker, "out", "n long").rows() == [(2,)]


def test_windows_that_close_within_a_batch_are_not_stored(broker: Broker) -> None:
    send(broker, "one", events(*(("a", time, time % 500) for time in range(0, 9001, 250))))
    counts(broker).catch_up()
    assert len(stored_keys(broker)) == 2
    send(broker, "one", events(("a", 9500, 0), ("a", 10_000, 0), ("a", 11_000, 0)))
    counts(broker).catch_up()
    assert read(broker, "out", "n long, kinds long").rows() == [(4, 2)] * 9 + [(2, 1), (1, 1)]
