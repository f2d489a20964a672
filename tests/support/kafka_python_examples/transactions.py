"""Transactions. The name of a topic is also the transactional id and the name of the group."""

from __future__ import annotations

import time
from typing import Any

from support.kafka_python_examples import create, example, outcome, poll, until


def transactional(kafka: Any, at: Any, name: str, **settings: Any) -> Any:
    """Returns a producer that is ready for transactions."""
    producer = kafka.KafkaProducer(bootstrap_servers=at, transactional_id=name, **settings)
    producer.init_transactions()
    return producer


def values(kafka: Any, at: Any, topic: str, count: int, isolation_level: str) -> Any:
    """Returns at least `count` values of a topic."""
    settings = {"auto_offset_reset": "earliest", "isolation_level": isolation_level}
    with kafka.KafkaConsumer(topic, bootstrap_servers=at, **settings) as consumer:
        return [record.value for record in poll(consumer, count)]


@example
def committed_and_aborted(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "committed_and_aborted")
    with transactional(kafka, at, topic) as producer:
        again = producer.init_transactions()
        for number in range(6):
            producer.begin_transaction()
            future = producer.send(topic, b"%d" % number)
            producer.flush()
            ended = producer.commit_transaction() if number % 2 else producer.abort_transaction()
            assert future.succeeded()
        producer.begin_transaction()
        producer.commit_transaction()
    seen = [values(kafka, at, topic, count, level) for level, count in (("read_committed", 3), ("read_uncommitted", 6))]
    return again, ended, seen


@example
def offsets_in_a_transaction(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "offsets_in_a_transaction", 2)
    first, second = (kafka.TopicPartition(topic, partition) for partition in range(2))
    settings = {"group_id": topic, "enable_auto_commit": False, "heartbeat_interval_ms": 100}
    consumer = kafka.KafkaConsumer(topic, bootstrap_servers=at, **settings)
    until(lambda: len(consumer.assignment()) == 2, lambda: consumer.poll(timeout_ms=50))
    metadata = consumer.group_metadata()
    answers = []

    def committed() -> Any:
        return [consumer.committed(partition, metadata=True) for partition in (first, second)]

    with transactional(kafka, at, topic) as producer:
        for offset, group, commits in ((3, metadata, True), (5, metadata, False), (7, topic, True)):
            producer.begin_transaction()
            producer.send(topic, b"v", partition=0)
            offsets = {first: kafka.OffsetAndMetadata(offset, "a note", -1)}
            producer.send_offsets_to_transaction(offsets, group)
            producer.send_offsets_to_transaction({second: kafka.OffsetAndMetadata(offset + 1, "", -1)}, group)
            if commits:
                producer.commit_transaction()
                # The offsets are visible shortly after the transaction.
                until(lambda offset=offset: consumer.committed(second) == offset + 1, lambda: time.sleep(0.05))
            else:
                producer.abort_transaction()
            answers.append(committed())
        producer.begin_transaction()
        stale = metadata._replace(generation_id=metadata.generation_id + 1)
        answers.append(
            outcome(producer.send_offsets_to_transaction, {first: kafka.OffsetAndMetadata(9, "", -1)}, stale)
        )
        producer.abort_transaction()
        answers.append(committed())
    consumer.close()
    return answers


@example
def a_newer_producer_fences(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "a_newer_producer_fences")
    old = transactional(kafka, at, topic)
    old.begin_transaction()
    old.send(topic, b"old")
    old.flush()
    with transactional(kafka, at, topic) as new:
        fenced = outcome(old.commit_transaction)
        later = [
            isinstance(outcome(call), kafka.errors.KafkaError)
            for call in (old.begin_transaction, old.abort_transaction)
        ]
        new.begin_transaction()
        new.send(topic, b"new")
        new.commit_transaction()
    old.close(timeout=1)
    return fenced, later, values(kafka, at, topic, 1, "read_committed")


@example
def calls_in_the_wrong_order(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "calls_in_the_wrong_order")
    producer = kafka.KafkaProducer(bootstrap_servers=at, transactional_id=topic)
    offsets = {kafka.TopicPartition(topic, 0): kafka.OffsetAndMetadata(1, "", -1)}

    def outcomes() -> list[Any]:
        return [
            outcome(producer.commit_transaction),
            outcome(producer.abort_transaction),
            outcome(producer.send_offsets_to_transaction, offsets, topic),
            outcome(producer.send, topic, b"v"),
        ]

    before = [outcome(producer.begin_transaction), *outcomes()]
    producer.init_transactions()
    ready = outcomes()
    producer.begin_transaction()
    wrong = [
        outcome(producer.begin_transaction),
        outcome(producer.send_offsets_to_transaction, offsets, None),
        outcome(producer.send_offsets_to_transaction, offsets, kafka.ConsumerGroupMetadata(topic, 5)),
    ]
    producer.abort_transaction()
    producer.close()
    return before, ready, wrong


@example
def calls_without_a_transactional_id(kafka: Any, at: Any) -> Any:
    with kafka.KafkaProducer(bootstrap_servers=at) as producer:
        return str(producer)[-23:], [
            outcome(producer.commit_transaction),
            outcome(producer.abort_transaction),
            outcome(producer.send_offsets_to_transaction, {}, "group"),
        ]


@example
def records_that_an_abort_drops(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "records_that_an_abort_drops")
    with transactional(kafka, at, topic, linger_ms=50_000) as producer:
        producer.begin_transaction()
        dropped = producer.send(topic, b"dropped")
        producer.abort_transaction()
        producer.begin_transaction()
        kept = producer.send(topic, b"kept")
        producer.commit_transaction()
        states = dropped.is_done, dropped.exception, kept.succeeded()
    return states, values(kafka, at, topic, 1, "read_uncommitted")


@example
def a_record_that_fails(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "a_record_that_fails", max_message_bytes="1000")
    with transactional(kafka, at, topic) as producer:
        producer.begin_transaction()
        producer.send(topic, b"lost")
        producer.flush()
        failed = producer.send(topic, b"x" * 5000)
        raised = outcome(failed.get, 30)
        commit_failed = isinstance(outcome(producer.commit_transaction), kafka.errors.KafkaError)
        # The records of kafka-python's next transaction would be lost.
        return raised, commit_failed, producer.abort_transaction()


@example
def settings_that_conflict_with_transactions(kafka: Any, at: Any) -> Any:
    producer = kafka.KafkaProducer(bootstrap_servers=at, transactional_id="mine", client_id="me")
    config = {
        name: producer.config[name] for name in ("transactional_id", "transaction_timeout_ms", "enable_idempotence")
    }
    producer.close()
    wrong = (
        {"acks": 1},
        {"retries": 0},
        {"max_in_flight_requests_per_connection": 6},
        {"enable_idempotence": False},
    )
    rejected = [
        outcome(kafka.KafkaProducer, bootstrap_servers=at, transactional_id="mine", **settings) for settings in wrong
    ]
    return str(producer), config, rejected
