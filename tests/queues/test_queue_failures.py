"""`ShareConsumer` when servers fail, workers die, or a permission is missing."""

from __future__ import annotations

import random
import sys
import time
from collections import defaultdict
from contextlib import ExitStack

import headwater as hw
import pytest
from support.apache_kafka import Kafka
from support.programs import PROGRAMS, running
from support.server import QUICK_GROUPS, free_port
from support.waiting import until


def test_a_worker_keeps_its_lock_through_a_restart(tmp_path):
    config = QUICK_GROUPS | {f"group.share.{bound}record.lock.duration.ms": 600_000 for bound in ("", "max.")}
    address = f"127.0.0.1:{free_port()}"
    with hw.ShareConsumer(address, "tasks", group="workers") as queue:
        with hw.Broker(tmp_path, listen=address, config=config) as broker:
            with hw.Producer(broker) as producer:
                producer.produce_many("tasks", ["done", "open"])
            assert queue.accept(queue.poll())
            [held] = queue.poll()
        with hw.Broker(tmp_path, listen=address, config=config) as broker:
            with hw.Producer(broker) as producer:
                producer.produce("tasks", "next")
            assert queue.poll()[0].value == b"next"
            assert queue.accept(held)
            queue.close()


@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_a_waiting_worker_says_what_is_missing():
    with hw.Broker(secure=True, config=QUICK_GROUPS) as broker, hw.Admin(broker) as admin:

        def poll(address=broker.bootstrap_servers, topic="tasks", group="workers", is_done=lambda: False):
            with hw.ShareConsumer(address, topic, group=group, **broker.client_settings("ann", "secret")) as queue:
                until(lambda: queue.poll(timeout=0.1) or is_done())

        admin.create_topic("tasks")
        admin.set_scram_credentials("ann", "secret")
        admin.create_acls(
            [hw.types.Acl("ann", "read", "topic", "tasks"), hw.types.Acl("ann", "read", "group", "workers")]
        )
        with pytest.raises(RuntimeWarning, match="cannot reach"):
            poll(address=f"127.0.0.1:{free_port()}")
        with pytest.warns(RuntimeWarning) as warned:
            poll(is_done=lambda: len(warned) == 2)
        drops, skips = sorted(str(warning.message) for warning in warned)
        assert "drops the records that it gives up" in drops
        assert "skips the waiting records" in skips
        with pytest.raises(hw.errors.AuthorizationError, match="GROUP_AUTHORIZATION_FAILED"):
            poll(group="other")
        with pytest.raises(hw.errors.AuthorizationError, match="TOPIC_AUTHORIZATION_FAILED"):
            poll(topic="other")


@pytest.mark.slow
@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_a_worker_warns_if_kafka_cannot_store_share_groups(tmp_path):
    kafka = Kafka(tmp_path, 1)
    kafka.env["KAFKA_SETTINGS"] = "offsets.topic.num.partitions=1\nshare.coordinator.state.topic.replication.factor=3"
    with ExitStack() as stack:
        stack.callback(kafka.run, "stop")
        address = kafka.start()
        stack.enter_context(hw.Admin(address)).create_topic("tasks")
        with pytest.raises(RuntimeWarning, match="has assigned no partitions"):
            stack.enter_context(hw.ShareConsumer(address, "tasks", group="workers")).poll()


@pytest.mark.slow
def test_every_delivery_is_counted_while_workers_and_nodes_are_killed():
    chance = random.Random(932)
    worker_count = 4
    records_per_poll = 3
    # For each event, its times by partition and offset.
    events = {event: defaultdict(list) for event in (b"delivered", b"done", b"confirmed")}
    delivered, done, confirmed = events.values()

    def on_line(partition, offset, rest):
        event, at = rest.split()
        events[event][partition, offset].append(float(at))

    with hw.Cluster(config=QUICK_GROUPS) as cluster, ExitStack() as stack:
        address = cluster.bootstrap_servers
        admin = stack.enter_context(hw.Admin(address))
        producer = stack.enter_context(hw.Producer(address))
        admin.create_topic("tasks", partitions=3)
        admin.alter_group_config("workers", {"share.delivery.count.limit": 10, "headwater.retry.backoff.max.ms": 1000})
        command = [sys.executable, str(PROGRAMS / "share_worker.py"), "timed", address, "tasks", "workers"]
        workers = [stack.enter_context(running(command, on_line)) for _ in range(worker_count)]
        sent = []
        repeats_max = 0

        def make_progress():
            target = len(done) + chance.randrange(20, 50)
            sent.extend(producer.send("tasks", "work", partition=number % 3) for number in range(60))
            until(lambda: len(done) >= target, "the workers have stopped")
            time.sleep(chance.random() / 10)

        for node in chance.sample([0, 1, 2] * 2, 6):
            for _ in range(2):
                make_progress()
                assert all(worker.poll() is None for worker in workers)
                workers.pop(chance.randrange(worker_count)).kill()
                workers.append(stack.enter_context(running(command, on_line)))
            cluster.kill(node)
            make_progress()
            cluster.restart(node)
            # Two workers have died, and leaders have changed twice.
            repeats_max += (2 + 2 * worker_count) * records_per_poll
        expected = {(one.result().partition, one.result().offset) for one in sent}
        until(lambda: len(done) >= len(expected), lambda: sorted(expected - set(done)))
        until(lambda: {row.lag for row in admin.lag("workers")} == {0}, lambda: admin.lag("workers"))
        assert all(worker.poll() is None for worker in workers)

    assert set(done) == expected
    assert {key: times for key, times in confirmed.items() if len(times) > 1} == {}
    assert [key for key, [at] in confirmed.items() if max(delivered[key]) > at] == []
    assert 0 < sum(map(len, delivered.values())) - len(expected) <= repeats_max
