"""Small programs with classic mistakes, and their tests. `is_corrected` chooses the form of each program.

`test_marker.py` runs this file in a separate pytest, and says which fault must find which mistake.
"""

import asyncio
import contextlib

import aiokafka
import confluent_kafka
import headwater
import kafka
import pytest
from headwater.testing import wait_for_records

pytestmark = [
    pytest.mark.headwater_faults,
    pytest.mark.parametrize("is_corrected", [False, True], ids=["wrong", "corrected"]),
]

AMOUNTS = [b"10", b"20", b"30", b"40"]
# For waits that only end a test that hangs.
SECONDS_MAX = 60


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
def address(headwater_broker):
    """The address of a broker with `AMOUNTS` in the topic `orders`, and an empty topic `invoices`."""
    with headwater.Admin(headwater_broker) as admin:
        admin.create_topic("orders")
        admin.create_topic("invoices")
    with headwater.Producer(headwater_broker) as producer:
        producer.produce_many("orders", AMOUNTS)
    return headwater_broker.bootstrap_servers


def invoices(address):
    return [record.value for record in wait_for_records("invoices", address, count=0)]


def committed(address):
    with headwater.Consumer(address, group="billing") as consumer:
        offset = consumer.committed([("orders", 0)])["orders", 0]
    return offset.offset if offset else 0


def test_confluent_kafka_retries_without_idempotence(address, is_corrected):
    producer = confluent_kafka.Producer({"bootstrap.servers": address, "enable.idempotence": is_corrected})
    for amount in AMOUNTS:
        producer.produce("invoices", amount)
    producer.flush(SECONDS_MAX)

    assert invoices(address) == AMOUNTS


def test_confluent_kafka_repeats_a_slow_transaction(address, is_corrected):
    def write_invoices():
        producer = confluent_kafka.Producer({"bootstrap.servers": address, "transactional.id": "billing"})
        producer.init_transactions(SECONDS_MAX)
        producer.begin_transaction()
        for amount in AMOUNTS:
            producer.produce("invoices", amount)
        producer.flush(SECONDS_MAX)
        while True:
            try:
                return producer.commit_transaction(1.2)
            except confluent_kafka.KafkaException as error:
                if not error.args[0].retriable():
                    raise
                if not is_corrected:
                    return write_invoices()

    write_invoices()

    assert [record.value for record in wait_for_records("invoices", address, 4, timeout=SECONDS_MAX)] == AMOUNTS


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_confluent_kafka_stops_at_a_rebalance(address, is_corrected, protocol):
    settings = {"group.id": "billing", "group.protocol": protocol, "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": address, "enable.auto.commit": False, **settings})
    consumer.subscribe(["orders"])
    amounts = {}
    with contextlib.closing(consumer):
        while committed(address) < len(AMOUNTS):
            if (message := consumer.poll(0.1)) is None:
                continue
            amounts[message.offset()] = message.value()
            try:
                consumer.commit(message, asynchronous=False)
            except confluent_kafka.KafkaException:
                if not is_corrected:
                    raise

    assert list(amounts.values()) == AMOUNTS


def test_kafka_python_sends_again_after_a_timeout(address, is_corrected):
    with contextlib.closing(kafka.KafkaProducer(bootstrap_servers=address, enable_idempotence=True)) as producer:
        for amount in AMOUNTS:
            try:
                producer.send("invoices", amount).get(timeout=SECONDS_MAX if is_corrected else 1.2)
            except kafka.errors.KafkaTimeoutError:
                producer.send("invoices", amount).get(timeout=SECONDS_MAX)

    assert invoices(address) == AMOUNTS


def test_kafka_python_commits_before_the_work(address, is_corrected):
    """Collects all orders, and then stores them. Orders of partitions that it loses are left to their next owner."""
    collected = []
    stored = {}

    class Listener(kafka.ConsumerRebalanceListener):
        def on_partitions_revoked(self, revoked):
            collected.clear()

        def on_partitions_assigned(self, assigned):
            pass

    settings = {"group_id": "billing", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    with contextlib.closing(kafka.KafkaConsumer(bootstrap_servers=address, max_poll_records=1, **settings)) as consumer:
        consumer.subscribe(["orders"], listener=Listener())
        for record in consumer:
            collected.append(record)
            is_last = record.offset == len(AMOUNTS) - 1
            if is_last:
                stored.update((order.offset, order.value) for order in collected)
            with contextlib.suppress(kafka.errors.CommitFailedError):
                if is_last or not is_corrected:
                    consumer.commit()
                if is_last:
                    break

    assert list(stored.values()) == AMOUNTS


@pytest.mark.anyio
async def test_aiokafka_does_not_wait_for_acknowledgements(address, is_corrected):
    settings = {"enable_idempotence": True} if is_corrected else {"acks": 0}
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=address, **settings) as producer:
        for amount in AMOUNTS:
            await producer.send("invoices", amount)

    records = await asyncio.to_thread(wait_for_records, "invoices", address, len(AMOUNTS), timeout=3)
    assert [record.value for record in records] == AMOUNTS


@pytest.mark.anyio
async def test_aiokafka_counts_a_redelivered_record(address, is_corrected):
    total = 0
    next_offset = 0
    settings = {"group_id": "billing", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    async with aiokafka.AIOKafkaConsumer("orders", bootstrap_servers=address, **settings) as consumer:
        while committed(address) < len(AMOUNTS):
            record = await consumer.getone()
            if record.offset >= next_offset or not is_corrected:
                total += int(record.value)
                next_offset = record.offset + 1
            with contextlib.suppress(aiokafka.errors.CommitFailedError, aiokafka.errors.IllegalStateError):
                await consumer.commit()

    assert total == 100


def test_headwater_commits_outside_its_transaction(address, is_corrected):
    """Produces, consumes and commits."""
    settings = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "heartbeat_interval_ms": 100}
    with (
        headwater.Consumer(address, "orders", group="billing", **settings) as consumer,
        headwater.Producer(address, transactional_id="billing") as producer,
    ):
        while (start := committed(address)) < len(AMOUNTS):
            if not (records := consumer.poll(0.1)):
                continue
            try:
                with producer.transaction():
                    producer.produce_many("invoices", [record.value for record in records])
                    if is_corrected:
                        producer.send_offsets_to_transaction(consumer.positions(), consumer)
                if not is_corrected:
                    consumer.commit()
            except headwater.errors.HeadwaterError:
                if consumer.assignment():
                    consumer.seek(("orders", 0), start)

    assert invoices(address) == AMOUNTS
