"""A job says what it waits for, and each wait can be ended."""

from __future__ import annotations

import os
import threading

import pytest
from headwater import Admin, Broker, Producer, streams
from headwater.errors import TimedOutError
from support.server import QUICK_GROUPS
from support.stream_jobs import EVENTS, create, events, read, send
from support.totals_job import add, stuck_instance, totals
from support.waiting import until


@pytest.fixture(autouse=True)
def _report_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater._runtime.waits._DESCRIBE_SECONDS", 0.05)
    monkeypatch.setattr("headwater.streams._runner.progress.GROUP_SILENT_SECONDS_MAX", 0)
    monkeypatch.setattr("headwater._runtime.waits.GROUP_SILENT_SECONDS_MAX", 0)


def interrupt_while_waiting(job: streams.Job, what: str, *, close_windows: bool = False) -> None:
    def watch(progress: streams.Progress) -> None:
        if what in str(progress.blocked_by):
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        job.catch_up(progress=watch, close_windows=close_windows)


def test_the_group(caplog: pytest.LogCaptureFixture) -> None:
    with Broker(config={"group.initial.rebalance.delay.ms": 1_000_000}) as broker:
        create(broker, one=1)
        with totals(broker)[0] as job:
            until(lambda: "waiting for the group `job`" in caplog.text)
            with pytest.raises(TimedOutError, match="waiting for the group `job`"):
                job.catch_up(timeout="1ms")
    assert (job.progress.state, job.progress.blocked_by) == ("stopped", None)


def test_a_stuck_instance_that_was_removed_and_has_joined_again(
    broker: Broker, caplog: pytest.LogCaptureFixture
) -> None:
    with stuck_instance(broker) as old, Admin(broker) as admin:
        admin.remove_group_members("job", admin.describe_group("job").members[0].member_id)
        until(lambda: any(member.assignment for member in admin.describe_group("job").members))
        interrupt_while_waiting(totals(broker)[0], f"the instance `job-pid-{os.getpid()}`")
    old.stop()
    assert "to process `one-0`" in caplog.text


def test_an_instance_that_does_not_close_its_windows(broker: Broker) -> None:
    with totals(broker)[0] as other:
        other.catch_up()
        interrupt_while_waiting(totals(broker)[0], "`catch_up(close_windows=True)` too", close_windows=True)


@pytest.mark.long
@pytest.mark.parametrize("topic", ["one", "two"])
def test_an_open_transaction_in_a_stream_or_a_table(broker: Broker, topic: str) -> None:
    job = streams.Job("job", broker)
    job.stream("one", "v long", key="k").join_table(job.table("two", "v long", key="k")).to("out")
    add(broker, 1, topic="two" if topic == "one" else "one")
    with Producer(broker, transactional_id="other") as producer, producer.transaction():
        producer.send(topic, '{"v":1}', key="a").result()
        interrupt_while_waiting(job, f"the open transaction at offset 0 of `{topic}-0`")
    assert job.catch_up().written == 1


def test_an_interrupted_call_closes_no_windows(broker: Broker) -> None:
    job = streams.Job("job", broker)
    job.stream("one", EVENTS, key="k", time="t").window("1s", grace="0s").agg(n=streams.count()).to("out")
    send(broker, "one", events(("a", 0, 0)), key="k")
    with job, Producer(broker, transactional_id="other") as producer:
        with producer.transaction():
            producer.send("one", '{"t":1}', key="a").result()
            interrupt_while_waiting(job, "open transaction", close_windows=True)
            until(lambda: not job.progress.blocked_by)
        assert job.catch_up().written == 0
        job.catch_up(close_windows=True)
    assert read(broker, "out", "n long").rows() == [(2,)]


@pytest.mark.long
def test_a_commit_during_an_outage_is_reported_and_can_be_stopped():
    with Broker(config=QUICK_GROUPS) as broker:
        with Producer(broker) as producer:
            producer.produce("in", '{"n": 1}')
        is_down = threading.Event()

        def stop_broker(rows):
            if len(rows):
                broker.close()
                is_down.set()
            return rows

        job = streams.Job("outage", broker.bootstrap_servers)
        job.stream("in", "n long").map_batches(stop_broker).to("out")
        with job:
            until(lambda: is_down.is_set() and job.progress.blocked_by == "an answer from the cluster")
        assert (job.progress.state, job.progress.written) == ("stopped", 0)


def test_a_retry_has_no_hint_for_users_of_a_consumer(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    with stuck_instance(broker) as job, Admin(broker) as admin:
        admin.remove_group_members("job", admin.describe_group("job").members[0].member_id)
    with job:
        assert job.catch_up().written == 1
    assert "retrying in" in caplog.text
    assert "raise `session_timeout` or `batch_timeout`" in caplog.text
    assert "poll" not in caplog.text
