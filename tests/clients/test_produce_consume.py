"""`Producer` and `Consumer`: records are read as they were written, and in order."""

from __future__ import annotations

import contextlib
import datetime as dt
import threading
from collections import defaultdict
from collections.abc import Callable

import headwater
import pytest

pytestmark = pytest.mark.strict_warnings

Read = Callable[..., list[headwater.Record]]
Target = headwater.Broker | str


def test_edge_cases_of_records(target: Target, topic: str, read_all: Read) -> None:
    headers = [("a", b"1"), ("a", b"2"), ("b", None), ("c", b"")]
    with headwater.Producer(target) as producer:
        producer.produce(topic, b"value", key=b"key", headers=headers, partition=1, timestamp=1_234_567_890_123)
        producer.produce(topic, None, key="text key", partition=1)
        producer.produce(topic, b"", key=b"", partition=1)
        producer.produce(topic, bytearray(b"mutable"), partition=1)
        producer.produce(topic, memoryview(b"a view")[2:], partition=1)
    records = read_all(target, topic, 5)
    first = records[0]
    assert (first.topic, first.partition, first.offset) == (topic, 1, 0)
    assert (first.timestamp, first.timestamp_type) == (1_234_567_890_123, 0)
    assert (first.key, first.value, first.headers) == (b"key", b"value", headers)
    assert [(r.key, r.value) for r in records[1:]] == [
        (b"text key", None),
        (b"", b""),
        (None, b"mutable"),
        (None, b"view"),
    ]
    assert "offset=0" in repr(first)


@pytest.mark.long
@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_order_within_a_partition_with_every_codec(target: Target, topic: str, read_all: Read, codec: str) -> None:
    count = 5_000
    with headwater.Producer(target, compression_type=codec, linger_ms=1) as producer:
        for number in range(count):
            producer.produce(topic, f"{number}", key=f"key {number % 17}")
    per_key: defaultdict[bytes, list[int]] = defaultdict(list)
    partitions: defaultdict[bytes, set[int]] = defaultdict(set)
    for record in read_all(target, topic, count):
        per_key[record.key].append(int(record.value))
        partitions[record.key].add(record.partition)
    assert sorted(n for numbers in per_key.values() for n in numbers) == list(range(count))
    assert all(numbers == sorted(numbers) for numbers in per_key.values())
    assert all(len(used) == 1 for used in partitions.values()), "a key is in two partitions"


def test_keys_map_to_the_same_partitions_as_in_other_clients(broker: headwater.Broker, topic: str) -> None:
    from kafka.partitioner.default import murmur2

    keys = [f"key-{n}".encode() for n in range(50)] + [b"", b"\xff\x00\x80"]
    with headwater.Producer(broker) as producer:
        sent = {key: producer.send(topic, b"", key=key) for key in keys}
        producer.flush()
    for key, delivery in sent.items():
        assert delivery.result().partition == (murmur2(key) & 0x7FFFFFFF) % 3


def test_callbacks_run_once_per_record_on_this_thread(target: Target, topic: str) -> None:
    seen: list[tuple[object, headwater.types.RecordMetadata, int]] = []
    with headwater.Producer(target) as producer:
        for _ in range(1_000):
            producer.produce(
                topic, b"v", partition=2, on_delivery=lambda e, m: seen.append((e, m, threading.get_ident()))
            )
        producer.flush()
        assert len(seen) == 1_000
    assert all(error is None for error, _, _ in seen)
    assert [metadata.offset for _, metadata, _ in seen] == list(range(1_000))
    assert {thread for _, _, thread in seen} == {threading.get_ident()}


def test_flush_raises_the_exception_of_a_callback(broker: headwater.Broker, topic: str) -> None:
    def fail(_error: object, _metadata: object) -> None:
        raise KeyError("mine")

    producer = headwater.Producer(broker)
    producer.produce(topic, b"v", on_delivery=fail)
    with pytest.raises(KeyError, match="mine"):
        producer.flush()
    producer.close()


def test_produce_does_not_raise_exceptions_of_callbacks(broker: headwater.Broker, topic: str, read_all: Read) -> None:
    def fail(_error: object, _metadata: object) -> None:
        raise KeyError("mine")

    with headwater.Producer(broker) as producer:
        producer.produce(topic, b"1", partition=0, on_delivery=fail)
        producer.send(topic, b"2", partition=0).result()
        # The callback runs in this call. If the call raised, the program would send the record again.
        producer.produce(topic, b"3", partition=0)
        with pytest.raises(KeyError, match="mine"):
            producer.flush()
    assert [record.value for record in read_all(broker, topic, 3)] == [b"1", b"2", b"3"]


def test_callbacks_that_produce_run_one_after_the_other(broker: headwater.Broker, topic: str) -> None:
    seen: list[str] = []

    def first(_error: object, _metadata: object) -> None:
        seen.append("the first begins")
        producer.produce(topic, b"2", partition=0, on_delivery=lambda *_: seen.append("the second"))
        producer.send(topic, b"3", partition=0).result()
        producer.produce(topic, b"4", partition=0)
        seen.append("the first ends")

    with headwater.Producer(broker) as producer:
        producer.produce(topic, b"1", partition=0, on_delivery=first)
        producer.flush()
    assert seen == ["the first begins", "the first ends", "the second"]


@pytest.mark.parametrize("call", ["flush", "close"])
def test_a_callback_on_another_thread_is_awaited(broker: headwater.Broker, topic: str, call: str) -> None:
    started = threading.Event()
    may_return = threading.Event()

    def block(_error: object, _metadata: object) -> None:
        # `produce` runs the callback itself if the delivery is fast enough.
        if threading.current_thread() is polling:
            started.set()
            may_return.wait(60)
        else:
            too_fast.set()

    producer = headwater.Producer(broker, linger_ms=100)
    polling = threading.Thread(target=producer.poll, args=(60,))
    too_fast = threading.Event()
    producer.produce(topic, b"v", on_delivery=block)
    while too_fast.is_set():
        too_fast.clear()
        producer.produce(topic, b"v", on_delivery=block)
    polling.start()
    try:
        assert started.wait(60)
        with pytest.raises(headwater.errors.TimedOutError, match="callbacks"):
            getattr(producer, call)(0.1)
    finally:
        may_return.set()
    getattr(producer, call)()
    polling.join()
    producer.close()


def test_callbacks_on_two_threads_can_both_flush(broker: headwater.Broker, topic: str) -> None:
    first_started = threading.Event()
    both_started = threading.Barrier(2)
    flushed: list[int] = []

    def flush(_error: object, metadata: headwater.types.RecordMetadata) -> None:
        first_started.set()
        both_started.wait(30)
        producer.flush(30)
        flushed.append(metadata.partition)

    def send(partition: int) -> None:
        producer.produce(topic, b"v", partition=partition, on_delivery=flush)
        producer.flush(30)

    with headwater.Producer(broker) as producer:
        threads = [threading.Thread(target=send, args=(partition,)) for partition in (0, 1)]
        threads[0].start()
        # Otherwise the second thread could run the callback of the first.
        assert first_started.wait(30)
        threads[1].start()
        for thread in threads:
            thread.join()
    assert sorted(flushed) == [0, 1]


def test_produce_many(target: Target, topic: str, read_all: Read) -> None:
    with headwater.Producer(target) as producer:
        keys = [f"{n % 5}" for n in range(10_000)]
        assert producer.produce_many(topic, (f"{n}" for n in range(10_000)), keys, timestamps=range(10_000)) == 10_000
        with pytest.raises(headwater.errors.MisuseError, match="keys has 1 items"):
            producer.produce_many(topic, ["a", "b"], ["only one"])
    records = read_all(target, topic, 10_001)
    by_value = {record.value: record for record in records}
    assert by_value[b"123"].key == b"3"
    assert by_value[b"123"].timestamp == 123


def test_serializers_are_plain_callables(target: Target, topic: str) -> None:
    import json

    to_json: Callable[[object], bytes] = lambda value: json.dumps(value).encode()  # noqa: E731
    with headwater.Producer(target, key_serializer=str.encode, value_serializer=to_json) as producer:
        producer.produce(topic, {"n": 1}, key="k")
        producer.produce(topic, None, key="tombstone")
    with headwater.Consumer(target, topic, key_deserializer=bytes.decode, value_deserializer=json.loads) as consumer:
        records = {r.key: r.value for r in [next(consumer), next(consumer)]}
    assert records == {"k": {"n": 1}, "tombstone": None}


def test_a_deserializer_that_raises_loses_nothing(target: Target, topic: str) -> None:
    partition = headwater.TopicPartition(topic, 0)
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, [f"{n}" for n in range(20)], partition=0)
    is_broken = True

    def read(value: bytes) -> int:
        if is_broken and value == b"7":
            raise KeyError(value)
        return int(value)

    settings = {"group": f"raises-{topic}", "auto_offset_reset": "earliest"}
    with headwater.Consumer(target, topic, value_deserializer=read, **settings) as consumer:
        assert [record.value for record in consumer.poll(timeout=60)] == list(range(7))
        for _ in range(2):
            with pytest.raises(KeyError):
                consumer.poll(timeout=60)
            assert consumer.position(partition) == 7
        consumer.commit()
        is_broken = False
        assert [record.value for record in consumer.poll(timeout=60)] == list(range(7, 20))


def test_a_bad_record_does_not_hold_up_other_partitions(target: Target, topic: str) -> None:
    with headwater.Producer(target) as producer:
        for partition, values in enumerate((["0", "bad", "never"], ["1", "2"], ["3", "4"])):
            producer.produce_many(topic, values, partition=partition)
    with headwater.Consumer(target, topic, value_deserializer=int) as consumer:
        seen: list[int] = []
        for _ in range(20):
            with contextlib.suppress(ValueError):
                seen += [record.value for record in consumer.poll(timeout=20)]
        assert sorted(seen) == [0, 1, 2, 3, 4]
        with pytest.raises(ValueError, match="bad"):
            next(consumer)
        consumer.seek((topic, 0), 2)
        with pytest.raises(ValueError, match="never"):
            next(consumer)


def test_seek_position_and_offsets_by_time(target: Target, topic: str) -> None:
    partition = headwater.TopicPartition(topic, 0)
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, [f"{n}" for n in range(100)], partition=0, timestamps=range(1_000, 1_100))
    with headwater.Consumer(target) as consumer:
        consumer.assign([partition])
        assert consumer.assignment() == [partition]
        consumer.seek(partition, 40)
        assert consumer.position(partition) == 40
        assert [r.offset for r in consumer.poll(max_records=3, timeout=60)] == [40, 41, 42]
        assert consumer.position(partition) == 43
        consumer.seek_to_end()
        assert consumer.poll(timeout=0.2) == []
        consumer.seek_to_beginning()
        assert consumer.poll(max_records=1, timeout=60)[0].offset == 0
        assert consumer.offsets_for_times({partition: 1_050})[partition] == (50, 1_050, 0)
        assert consumer.offsets_for_times({partition: 9_999})[partition] is None
        assert consumer.beginning_offsets([partition]) == {partition: 0}
        assert consumer.end_offsets([partition]) == {partition: 100}


def test_iteration_commits_only_returned_records(target: Target, topic: str) -> None:
    partition = headwater.TopicPartition(topic, 0)
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, [f"{n}" for n in range(50)], partition=0)
    with headwater.Consumer(target, topic, group=f"iterate-{topic}", auto_offset_reset="earliest") as consumer:
        assert [int(next(consumer).value) for _ in range(7)] == list(range(7))
        assert consumer.position(partition) == 7
        assert consumer.commit()[partition].offset == 7
        assert int(next(consumer).value) == 7
    with headwater.Consumer(target, topic, group=f"iterate-{topic}", auto_offset_reset="earliest") as consumer:
        assert int(next(consumer).value) == 8, "close commits the returned records"


def test_pause_and_resume(target: Target, topic: str) -> None:
    with headwater.Producer(target) as producer:
        producer.produce(topic, b"0", partition=0)
        producer.produce(topic, b"1", partition=1)
    with headwater.Consumer(target, topic) as consumer:
        assert len(consumer.poll(timeout=60)) >= 1
        consumer.seek_to_beginning()
        consumer.pause([(topic, 0)])
        seen = consumer.poll(timeout=60)
        assert {r.partition for r in seen} == {1}
        consumer.resume([(topic, 0)])
        assert {r.partition for r in consumer.poll(timeout=60)} == {0}


def test_a_timestamp_in_the_future_has_a_hint(target: Target, topic: str) -> None:
    with headwater.Producer(target) as producer, pytest.raises(headwater.HeadwaterError, match="hint: timestamps are"):
        producer.send(topic, "in microseconds", timestamp=1_800_000_000_000_000).result(20)


def test_timestamps_are_milliseconds_or_datetimes(target: Target, topic: str) -> None:
    time = dt.datetime(2013, 1, 1, tzinfo=dt.UTC)
    time_ms = 1_356_998_400_000
    with headwater.Producer(target) as producer:
        producer.produce(topic, "0", partition=0, timestamp=time)
        producer.produce_many(topic, ["1", "2"], partition=0, timestamps=[time, time_ms])
        assert producer.send(topic, "3", partition=0, timestamp=time).result(20).timestamp == time_ms
        with pytest.raises(headwater.errors.MisuseError, match=r"timestamp expects milliseconds.*got 1356998400\.5"):
            producer.produce(topic, "4", timestamp=time_ms / 1000 + 0.5)
        with pytest.raises(headwater.errors.MisuseError, match="time zone"):
            producer.produce(topic, "4", timestamp=dt.datetime(2013, 1, 1))
    with headwater.Consumer(target, topic) as consumer:
        assert [next(consumer).timestamp for _ in range(4)] == [time_ms] * 4
        assert consumer.offsets_for_times({(topic, 0): time})[headwater.TopicPartition(topic, 0)] == (0, time_ms, 0)


@pytest.mark.parametrize("values", ["text", {"city": "Oslo"}])
def test_produce_many_rejects_a_single_value(broker: headwater.Broker, values: object) -> None:
    with headwater.Producer(broker) as producer, pytest.raises(headwater.errors.MisuseError, match="one item for each"):
        producer.produce_many("single-values", values)
