"""Consumer positions with leader epochs, high watermarks, and the timeouts of these calls."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import headwater
import pytest
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str


def read(consumer: headwater.Consumer, count: int) -> list[headwater.Record]:
    records: list[headwater.Record] = []
    while len(records) < count:
        more = consumer.poll(max_records=count - len(records), timeout=60)
        assert more, f"{len(records)} of {count} records after 60 s"
        records += more
    return records


def test_leader_epochs_increase_and_are_committed(tmp_path: Path) -> None:
    # Each restart increases the epoch twice: the partition loses its leader and gets it back.
    partition = headwater.TopicPartition("t", 0)
    for _ in range(3):
        with headwater.Broker(tmp_path) as broker, headwater.Producer(broker) as producer:
            producer.produce("t", b"v", timestamp=1_000)
    with headwater.Broker(tmp_path, config={"log.retention.ms": -1}) as broker:
        with headwater.Consumer(broker, group="g", auto_offset_reset="earliest", enable_auto_commit=False) as consumer:
            consumer.assign([partition])
            assert [record.leader_epoch for record in read(consumer, 2)] == [0, 2]
            assert consumer.commit() == {partition: (2, "", 2)}
            assert consumer.committed([partition]) == {partition: (2, "", 2)}
            assert read(consumer, 1)[0].leader_epoch == 4
            assert consumer.positions() == {partition: (3, "", 4)}
            consumer.seek(partition, 1)
            assert consumer.positions() == {partition: (1, "", None)}, "the epoch is unknown after a seek"
            assert consumer.offsets_for_times({partition: 500})[partition] == (0, 1_000, 0)
        with headwater.Consumer(broker, group="g") as successor:
            successor.assign([partition])
            successor.position(partition)
            assert successor.positions() == {partition: (2, "", 2)}, "differs from the commit"


def test_the_lag_includes_records_that_were_read_ahead(target: Target, topic: str) -> None:
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, [b"v"] * 10, partition=0)
    with headwater.Consumer(target, topic) as consumer:
        assert [(next(consumer).offset, consumer.lag((topic, 0))) for _ in range(10)] == [(n, 9 - n) for n in range(10)]


def test_closing_during_deserialization_commits_no_unread_records(target: Target, topic: str) -> None:
    """A signal handler can close the consumer at this moment."""

    def close_and_exit(_value: bytes) -> None:
        consumer.close()
        raise SystemExit

    with headwater.Producer(target) as producer:
        producer.produce_many(topic, [b"v"] * 10, partition=0)
    consumer = headwater.Consumer(
        target, topic, group=topic, auto_offset_reset="earliest", value_deserializer=close_and_exit
    )
    with pytest.raises(SystemExit):
        consumer.poll(timeout=30)
    assert headwater.Admin(target).list_group_offsets(topic, [(topic, 0)]) == {(topic, 0): (0, "", None)}


def test_auto_commits_include_the_epoch(target: Target, topic: str) -> None:
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, ["v"] * 5, partition=0)
    with headwater.Consumer(target, topic, group=f"auto-{topic}", auto_offset_reset="earliest") as consumer:
        read(consumer, 5)
    committed = headwater.Admin(target).list_group_offsets(f"auto-{topic}")
    assert committed[headwater.TopicPartition(topic, 0)] == (5, "", 0)


def test_positions_count_only_returned_records(target: Target, topic: str) -> None:
    partition = headwater.TopicPartition(topic, 0)
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, ["v"] * 20, partition=0)
    with headwater.Consumer(target) as consumer:
        assert consumer.positions() == {}
        consumer.assign([partition])
        for _ in range(7):
            next(consumer)
        assert consumer.positions()[partition].offset == 7


@pytest.mark.long
def test_the_high_watermark_is_that_of_the_last_fetch(target: Target, topic: str) -> None:
    partition = headwater.TopicPartition(topic, 0)
    unknown = headwater.TopicPartition(topic, 9)
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, ["v"] * 10, partition=0)
    with headwater.Consumer(target) as consumer:
        assert consumer.high_watermark(partition) is None, "not assigned"
        consumer.assign([partition, unknown])
        read(consumer, 4)
        assert (consumer.high_watermark(partition), consumer.high_watermark(unknown)) == (10, None)
        consumer.seek(partition, 8)
        assert consumer.high_watermark(partition) == 10


def test_a_member_knows_its_generation(target: Target, topic: str) -> None:
    settings = {"group": f"generation-{topic}", "heartbeat_interval_ms": 100}

    def poll_both() -> None:
        first.poll(timeout=0.1)
        second.poll(timeout=0.1)

    with headwater.Consumer(target, topic, **settings) as first:
        until(lambda: first.membership, between=lambda: first.poll(timeout=0.1))
        alone = first.membership
        assert alone.member_id == first.member_id
        with headwater.Consumer(target, topic, **settings) as second:
            until(lambda: first.assignment() and second.assignment(), between=poll_both)
            one = first.membership
            other = second.membership
            assert one is not None
            assert other is not None
            assert one.generation == other.generation > alone.generation
            assert one.member_id == alone.member_id != other.member_id
        first.unsubscribe()
        assert first.membership is None


CALLS: dict[str, Callable[[headwater.Consumer, headwater.TopicPartition], Any]] = {
    "position": lambda consumer, partition: consumer.position(partition, timeout=0.3),
    "committed": lambda consumer, partition: consumer.committed([partition], timeout=0.3),
    "commit": lambda consumer, partition: consumer.commit({partition: 1}, timeout=0.3),
    "beginning_offsets": lambda consumer, partition: consumer.beginning_offsets([partition], timeout=0.3),
    "end_offsets": lambda consumer, partition: consumer.end_offsets([partition], timeout=0.3),
    "offsets_for_times": lambda consumer, partition: consumer.offsets_for_times({partition: 0}, timeout=0.3),
}


@pytest.mark.parametrize("name", CALLS)
def test_calls_time_out_if_the_broker_does_not_respond(name: str) -> None:
    partition = headwater.TopicPartition("t", 0)
    # Accepts connections but never responds.
    with socket.create_server(("127.0.0.1", 0)) as silent:
        # Longer than the timeout of the test.
        limits = {"default_api_timeout_ms": 600_000, "request_timeout_ms": 600_000}
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        consumer = headwater.Consumer(address, group="g", enable_auto_commit=False, **limits)
        consumer.assign([partition])
        began = time.monotonic()
        with pytest.raises(headwater.errors.TimedOutError, match="300ms"):
            CALLS[name](consumer, partition)
        assert time.monotonic() - began >= 0.3


def test_list_offsets_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        admin = headwater.Admin(f"127.0.0.1:{silent.getsockname()[1]}")
        with pytest.raises(headwater.errors.TimedOutError, match="300ms"):
            admin.list_offsets([("t", 0)], timeout=0.3)
        admin.close()


def test_a_seek_does_not_wait_for_a_pending_fetch(target: Target, topic: str) -> None:
    partitions = [headwater.TopicPartition(topic, number) for number in range(2)]
    with headwater.Producer(target) as producer:
        for partition in partitions:
            producer.produce(topic, b"v", partition=partition.partition)
    # Much longer than the polls: a fetch waiting at the end of the log must not delay the fetch after a seek.
    with headwater.Consumer(target, fetch_max_wait_ms=60_000) as consumer:
        consumer.assign(partitions)
        consumer.seek_to_beginning(partitions)
        read(consumer, 2)
        for _ in range(5):
            assert consumer.poll(timeout=0.1) == []
            consumer.seek(partitions[0], 0)
            assert [(at.partition, at.offset) for at in consumer.poll(timeout=20)] == [(0, 0)]
        consumer.assign(partitions[:1])
        assert consumer.poll(timeout=0.1) == []
        consumer.assign(partitions)
        consumer.seek_to_beginning(partitions[1:])
        assert [(at.partition, at.offset) for at in consumer.poll(timeout=20)] == [(1, 0)]
        # Repeatedly read the last records; none of these polls may wait for a pending fetch.
        for _ in range(10):
            consumer.seek_to_end(partitions)
            consumer.seek(partitions[0], consumer.position(partitions[0]) - 1)
            assert [(at.partition, at.offset) for at in consumer.poll(timeout=20)] == [(0, 0)]
        # The pending fetch still returns new records of its partitions.
        assert consumer.poll(timeout=0.1) == []
        with headwater.Producer(target) as producer:
            producer.produce(topic, b"w", partition=0)
        assert [at.value for at in consumer.poll(timeout=20)] == [b"w"]


def test_resume_does_not_wait_for_a_pending_fetch(target: Target, topic: str) -> None:
    busy, quiet = (headwater.TopicPartition(topic, number) for number in range(2))
    with (
        headwater.Producer(target) as producer,
        headwater.Consumer(target, fetch_max_wait_ms=60_000) as consumer,
    ):
        consumer.assign([busy, quiet])
        consumer.seek_to_beginning([busy, quiet])
        for number in range(5):
            consumer.pause([busy])
            # Completes the pending fetch, which still includes both partitions.
            producer.produce(topic, b"quiet", partition=quiet.partition)
            assert [record.value for record in consumer.poll(timeout=20)] == [b"quiet"]
            producer.produce(topic, str(number).encode(), partition=busy.partition)
            producer.flush()
            assert consumer.poll(timeout=0.1) == []
            consumer.resume([busy])
            assert [record.value for record in consumer.poll(timeout=20)] == [str(number).encode()]


def test_a_new_consumer_reads_the_last_records_immediately(target: Target, topic: str) -> None:
    partition = headwater.TopicPartition(topic, 0)
    with headwater.Producer(target) as producer:
        for number in range(20):
            producer.produce(topic, str(number).encode(), partition=0)
    for _ in range(10):
        with headwater.Consumer(target, fetch_max_wait_ms=60_000) as consumer:
            consumer.assign([partition])
            consumer.seek_to_end([partition])
            consumer.seek(partition, consumer.position(partition) - 3)
            assert [int(at.value) for at in consumer.poll(timeout=20)] == [17, 18, 19]


def test_one_partition_is_read_while_another_has_nothing(target: Target, topic: str) -> None:
    """The busy partition is omitted from fetches while its queue is full, which must not count as a seek."""
    with headwater.Producer(target) as producer:
        for number in range(300):
            producer.produce(topic, f"{number} ".ljust(10_000), partition=0)
    with headwater.Consumer(target, headwater_queued_bytes_max=50_000, fetch_max_wait_ms=5_000) as consumer:
        consumer.assign([(topic, 0), (topic, 1)])
        consumer.seek_to_beginning([(topic, 0), (topic, 1)])
        assert [int(record.value) for record in read(consumer, 300)] == list(range(300))


@pytest.mark.parametrize("is_strict", [False, True])
def test_a_full_queue_stops_other_partitions_only_if_it_is_strict(target: Target, topic: str, is_strict: bool) -> None:
    settings = {"headwater_queued_bytes_max": 50_000, "headwater_queued_bytes_strict": is_strict}
    with headwater.Producer(target) as producer, headwater.Consumer(target, **settings) as consumer:
        producer.send(topic, bytes(100_000), partition=0).result()
        producer.send(topic, "small", partition=1).result()
        consumer.assign([(topic, 0)])
        until(lambda: consumer.high_watermark((topic, 0)), "the large record is fetched")
        consumer.pause([(topic, 0)])
        consumer.assign([(topic, 0), (topic, 1)])
        assert len(consumer.poll(timeout=1 if is_strict else 60)) == (0 if is_strict else 1)
        consumer.resume([(topic, 0)])
        assert read(consumer, 2 if is_strict else 1)


def test_a_new_consumer_can_seek_immediately(target: Target, topic: str) -> None:
    partitions = [(topic, number) for number in range(3)]
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, ["old"] * 9, partition=0)
        producer.flush()
        with headwater.Consumer(target, topic) as consumer:
            consumer.seek_to_end()
            assert [consumer.position(partition) for partition in partitions] == [9, 0, 0]
            producer.produce(topic, "new", partition=0)
            assert consumer.poll(timeout=20)[0].value == b"new"
        with headwater.Consumer(target, topic) as consumer:
            consumer.seek(partitions[0], 5)
            assert consumer.poll(timeout=20)[0].offset == 5
            consumer.seek_to_beginning([])
            assert consumer.position(partitions[0]) > 5, "no partition was named"
        with headwater.Consumer(target, topic) as consumer:
            consumer.pause(partitions)
            assert len(consumer.paused()) == 3
        with (
            headwater.Consumer(target, topic) as consumer,
            pytest.raises(headwater.errors.MisuseError, match="assign it first"),
        ):
            consumer.seek((topic, 7), 5)


def test_a_member_without_partitions_cannot_seek(target: Target, topic: str) -> None:
    with headwater.Consumer(target, group=f"early-{topic}") as consumer:
        # A member joins in the background, and would get the partitions of an existing topic at any moment.
        consumer.subscribe(pattern="matches-no-topic")
        with pytest.raises(headwater.errors.MisuseError, match="poll until its group assigns some"):
            consumer.seek_to_end()
        with pytest.raises(headwater.errors.MisuseError, match="poll until the group assigns it"):
            consumer.seek((topic, 0), 5)
