"""Transactions. Set `HEADWATER_TEST_BOOTSTRAP` to run the same tests against Apache Kafka."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable
from dataclasses import astuple, replace

import headwater
import pyarrow as pa
import pytest
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str

EXTERNAL_BOOTSTRAP = os.environ.get("HEADWATER_TEST_BOOTSTRAP")


@pytest.fixture(params=["elsewhere"] if EXTERNAL_BOOTSTRAP else ["memory", "tcp"])
def target(request: pytest.FixtureRequest) -> Target:
    if EXTERNAL_BOOTSTRAP is not None:
        return EXTERNAL_BOOTSTRAP
    broker: headwater.Broker = request.getfixturevalue("broker")
    return broker if request.param == "memory" else broker.bootstrap_servers or ""


@pytest.fixture
def topic(target: Target) -> str:
    """A new topic with three partitions. Its name is also used as transactional id."""
    name = f"transactions-{secrets.token_hex(4)}"
    headwater.Admin(target).create_topic(name, partitions=3, topic_config={"max.message.bytes": 20_000})
    return name


@pytest.fixture
def committed(target: Target, topic: str) -> Callable[[], list[str]]:
    """Returns a function that reads the committed values of the topic."""

    def read() -> list[str]:
        values: list[str] = []
        with headwater.Consumer(target, isolation_level="read_committed") as consumer:
            partitions = [headwater.TopicPartition(topic, partition) for partition in range(3)]
            consumer.assign(partitions)
            # The last stable offset advances only after the markers, which are written in the background.
            ends = consumer.end_offsets(partitions)
            while any(consumer.position(partition) < ends[partition] for partition in partitions):
                values += [record.value.decode() for record in consumer.poll(timeout=0.2)]
        return sorted(values)

    return read


def test_a_block_is_committed_as_a_whole(target: Target, topic: str, committed: Callable[[], list[str]]) -> None:
    def fail_in_a_transaction(producer: headwater.Producer) -> None:
        with producer.transaction():
            producer.produce(topic, "sent")
            producer.flush()
            raise ZeroDivisionError

    with headwater.Producer(target, transactional_id=topic) as producer:
        for number in range(6):
            with producer.transaction() as same:
                assert same is producer
                for partition in range(3):
                    producer.produce(topic, f"{number}.{partition}", partition=partition)
        with pytest.raises(ZeroDivisionError):
            fail_in_a_transaction(producer)
        with producer.transaction():
            pass
    until(lambda: committed() == [f"{number}.{partition}" for number in range(6) for partition in range(3)])
    with headwater.Consumer(target, topic, isolation_level="read_uncommitted") as everything:
        values: set[bytes] = set()
        while b"sent" not in values:
            values |= {record.value for record in everything.poll(timeout=60)}


def test_all_produce_calls_are_transactional(target: Target, topic: str, committed: Callable[[], list[str]]) -> None:
    table = pa.table({"value": [f"arrow {number}" for number in range(5)]})

    def produce_all(producer: headwater.Producer) -> headwater.types.Delivery:
        producer.produce(topic, "produce")
        producer.produce_many(topic, ["many 0", "many 1"])
        producer.send_arrow(topic, table, value="value")
        return producer.send(topic, "send")

    with headwater.Producer(target, transactional_id=topic, linger_ms=60_000, delivery_timeout_ms=120_000) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        dropped = produce_all(producer)
        producer.abort_transaction()
        with pytest.raises(headwater.errors.TransactionError, match="aborted before the record was sent"):
            dropped.result(90)
        producer.begin_transaction()
        delivered = produce_all(producer)
        producer.commit_transaction()
        assert delivered.result(0).topic == topic
    expected = ["produce", "many 0", "many 1", "send", *table["value"].to_pylist()]
    until(lambda: committed() == sorted(expected))


def test_exactly_once_processing(target: Target, topic: str, committed: Callable[[], list[str]]) -> None:
    source = f"{topic}-source"
    headwater.Admin(target).create_topic(source, partitions=2)
    with headwater.Producer(target) as producer:
        producer.produce_many(source, [f"{number:02}" for number in range(40)], [f"{number}" for number in range(40)])
    admin = headwater.Admin(target)
    settings = {"group": topic, "auto_offset_reset": "earliest", "enable_auto_commit": False}

    def work(crashes: bool) -> None:
        """Copies ten records at a time; crashes after sending records and offsets, right before the commit."""
        with (
            headwater.Consumer(target, source, **settings) as consumer,
            headwater.Producer(target, transactional_id=topic) as producer,
        ):
            while sum(offset.offset for offset in admin.list_group_offsets(topic).values() if offset) < 40:
                if not (records := consumer.poll(max_records=10, timeout=0.2)):
                    continue
                with producer.transaction():
                    producer.produce_many(topic, [record.value for record in records])
                    producer.send_offsets_to_transaction(consumer.positions(), consumer)
                    if crashes and any(record.value == b"20" for record in records):
                        raise RuntimeError("out of order")

    with pytest.raises(RuntimeError, match="out of order"):
        work(crashes=True)
    work(crashes=False)
    until(lambda: committed() == [f"{number:02}" for number in range(40)])
    assert sum(offset.offset for offset in admin.list_group_offsets(topic).values() if offset) == 40


def test_offsets_of_a_consumer_in_another_process(target: Target, topic: str) -> None:
    partition = headwater.TopicPartition(topic, 0)
    with (
        headwater.Consumer(target, topic, group=topic, enable_auto_commit=False) as consumer,
        headwater.Producer(target, transactional_id=topic) as producer,
    ):
        while not consumer.assignment():
            consumer.poll(timeout=0.1)
        metadata = consumer.group_metadata
        assert astuple(metadata)[:4] == (topic, consumer.membership.generation, consumer.member_id, None)  # type: ignore[union-attr]
        with producer.transaction():
            producer.send_offsets_to_transaction({partition: 7}, metadata)
        assert consumer.committed([partition])[partition].offset == 7  # type: ignore[union-attr]
        with pytest.raises(headwater.errors.TransactionError) as error, producer.transaction():
            producer.send_offsets_to_transaction({partition: 9}, replace(metadata, member_id="another member"))
        assert error.value.code == "UNKNOWN_MEMBER_ID"
        assert consumer.committed([partition])[partition].offset == 7  # type: ignore[union-attr]
    with headwater.Producer(target, transactional_id=topic) as producer, producer.transaction():
        with pytest.raises(headwater.errors.MisuseError, match="enable_auto_commit=False"):
            producer.send_offsets_to_transaction({partition: 9}, headwater.Consumer(target, group=topic))
        with pytest.raises(headwater.errors.MisuseError, match="needs a group"):
            producer.send_offsets_to_transaction({partition: 9}, headwater.Consumer(target))


def test_a_newer_producer_takes_over(target: Target, topic: str, committed: Callable[[], list[str]]) -> None:
    old = headwater.Producer(target, transactional_id=topic)
    old.init_transactions()
    old.begin_transaction()
    old.produce(topic, "old")
    old.flush()
    with headwater.Producer(target, transactional_id=topic) as new:
        with new.transaction():
            new.produce(topic, "new")
        for call in (old.commit_transaction, old.abort_transaction, old.begin_transaction):
            with pytest.raises(headwater.errors.BrokerError, match="transactional_id") as fenced:
                call()
            assert fenced.value.fatal
            assert fenced.value.code == "PRODUCER_FENCED"
        old.close()
        with new.transaction():
            new.produce(topic, "newer")
    until(lambda: committed() == ["new", "newer"])


def test_a_failed_record_aborts_its_transaction(target: Target, topic: str, committed: Callable[[], list[str]]) -> None:
    errors: list[str | None] = []

    def send_too_much(producer: headwater.Producer) -> None:
        with producer.transaction():
            producer.produce(topic, "ok", partition=0, on_delivery=lambda error, _: errors.append(error and error.code))
            producer.flush()
            producer.produce(topic, "x" * 30_000, partition=0)
            producer.produce(topic, "ok", partition=1)

    with headwater.Producer(target, transactional_id=topic) as producer:
        for number in range(3):
            with pytest.raises(headwater.errors.TransactionError, match="can only be aborted") as failed:
                send_too_much(producer)
            assert failed.value.code == "MESSAGE_TOO_LARGE"
            assert not failed.value.fatal
            with producer.transaction():
                producer.produce(topic, f"{number}.0", partition=0)
                producer.produce(topic, f"{number}.1", partition=1)
    assert errors == [None] * 3
    until(lambda: committed() == ["0.0", "0.1", "1.0", "1.1", "2.0", "2.1"])


def test_calls_in_the_wrong_order(target: Target, topic: str) -> None:
    with (
        headwater.Producer(target) as producer,
        pytest.raises(headwater.errors.MisuseError, match=r"transactional\.id"),
    ):
        producer.begin_transaction()
    with pytest.raises(headwater.errors.ConfigError, match=r"transactional\.id needs acks=all"):
        headwater.Producer(target, transactional_id=topic, acks=1)
    producer = headwater.Producer(target, transactional_id=topic)
    with pytest.raises(headwater.errors.MisuseError, match=r"call init_transactions\(\) first"):
        producer.begin_transaction()
    producer.init_transactions()
    with pytest.raises(headwater.errors.MisuseError, match=r"call begin_transaction\(\) first"):
        producer.produce(topic, "outside")
    with producer.transaction(), pytest.raises(headwater.errors.MisuseError, match="a transaction is open"):
        producer.begin_transaction()
    producer.begin_transaction()
    producer.produce(topic, "forgotten")
    with pytest.raises(headwater.errors.MisuseError, match=r"closed before commit_transaction\(\)"):
        producer.close()


def test_an_exception_of_a_callback_does_not_fail_the_commit(
    target: Target, topic: str, committed: Callable[[], list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    raised: list[object] = []
    monkeypatch.setattr("sys.unraisablehook", lambda unraisable: raised.append(unraisable.exc_value))

    def fail(*_: object) -> None:
        raise ZeroDivisionError

    with headwater.Producer(target, transactional_id=topic) as producer:
        with producer.transaction():
            producer.produce(topic, "once", on_delivery=fail)
        assert [type(error) for error in raised] == [ZeroDivisionError]
    assert committed() == ["once"]
