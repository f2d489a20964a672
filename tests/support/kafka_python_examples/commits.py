"""Commits of a `KafkaConsumer`."""

from __future__ import annotations

from typing import Any

from support.kafka_python_examples import create, example, fill, outcome, poll, until
from support.kafka_python_examples.consuming import assigned


@example
def commits(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "commits", 2)
    fill(kafka, at, topic, 10)
    consumer, partition = assigned(kafka, at, topic, group_id="commits")
    other = kafka.TopicPartition(topic, 1)
    answers: list[Any] = [consumer.committed(partition), consumer.committed(partition, metadata=True)]
    consumer.seek(partition, 4)
    answers += [consumer.commit(), consumer.committed(partition)]
    poll(consumer, 6)
    answers += [consumer.commit(), consumer.committed(partition)]
    answers += [consumer.commit({partition: kafka.OffsetAndMetadata(2, "a note", -1)})]
    answers += [consumer.committed(partition, metadata=True), consumer.committed(other), consumer.commit({})]
    wrong = [
        outcome(consumer.commit, offsets)
        for offsets in (
            {partition: 3},
            {(topic, 0): kafka.OffsetAndMetadata(2, "", -1)},
            {partition: kafka.OffsetAndMetadata(2, "x" * 10_000, -1)},
        )
    ]
    wrong.append(outcome(consumer.committed, (topic, 0)))
    consumer.close()
    return answers, wrong


@example
def commits_in_the_background(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "commits_in_the_background")
    fill(kafka, at, topic, 5)
    called: list[Any] = []
    consumer, partition = assigned(kafka, at, topic, group_id="commits_in_the_background")
    poll(consumer, 5)
    futures = [
        consumer.commit_async(),
        consumer.commit_async({partition: kafka.OffsetAndMetadata(3, "", -1)}, lambda *a: called.append(a)),
    ]
    until(lambda: called and futures[0].is_done, lambda: consumer.poll(timeout_ms=50))
    states = [(future.succeeded(), future.value, future.exception) for future in futures]
    wrong = outcome(consumer.commit_async, {partition: 3})
    committed = consumer.committed(partition)
    consumer.close()
    return called, states, wrong, committed


@example
def closing_commits(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "closing_commits")
    fill(kafka, at, topic, 10)
    partition = kafka.TopicPartition(topic, 0)
    committed = []
    # A long interval: on a busy machine, an automatic commit before the end would commit 0.
    reading = {"auto_offset_reset": "earliest", "auto_commit_interval_ms": 600_000}

    def committed_offset(group: str) -> Any:
        with kafka.KafkaConsumer(bootstrap_servers=at, group_id=group) as other:
            return other.committed(partition)

    for group, close_options in (
        ("a", {}),
        ("b", {"autocommit": False}),
        ("c", {"autocommit": True, "timeout_ms": 10_000}),
    ):
        settings = {"group_id": f"closing_commits.{group}", "max_poll_records": 10, **reading}
        consumer = kafka.KafkaConsumer(topic, bootstrap_servers=at, **settings)
        poll(consumer, 10)
        consumer.close(**close_options)
        committed.append(committed_offset(f"closing_commits.{group}"))
    for group, error in (("d", None), ("e", KeyError("mine"))):
        settings = {"group_id": f"closing_commits.{group}", **reading}
        try:
            with kafka.KafkaConsumer(topic, bootstrap_servers=at, **settings) as consumer:
                for _ in range(3):
                    next(consumer)
                if error is not None:
                    raise error
        except KeyError:
            pass
        committed.append(committed_offset(f"closing_commits.{group}"))
    return committed
