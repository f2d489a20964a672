"""Names and metadata that are not text. Some topics and groups here do not begin with the name of their example."""

from __future__ import annotations

from typing import Any

from support.kafka_python_examples import create, example, outcome, sub, until

NOTES = (1_700_000_000_000, b"x", 0, None, 1.5, True, ("a", 1))


@example
def commit_metadata_of_any_type(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "commit_metadata_of_any_type")
    partition = kafka.TopicPartition(topic, 0)
    with kafka.KafkaConsumer(bootstrap_servers=at, group_id=topic, enable_auto_commit=False) as consumer:
        consumer.assign([partition])
        found = []
        for offset, note in enumerate(NOTES):
            consumer.commit({partition: kafka.OffsetAndMetadata(offset, note, -1)})
            found.append(consumer.committed(partition, metadata=True))
        return found


@example
def groups_of_any_name(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "groups_of_any_name")
    partition = kafka.TopicPartition(topic, 0)
    found = []
    with kafka.KafkaAdminClient(bootstrap_servers=at, client_id=b"admin") as admin:
        for group in (7, b"group", 0, 1.5):
            settings = {"group_id": group, "client_id": 5, "client_rack": 3, "enable_auto_commit": False}
            with kafka.KafkaConsumer(bootstrap_servers=at, **settings) as consumer:
                consumer.assign([partition])
                consumer.commit({partition: kafka.OffsetAndMetadata(1, "", -1)})
                found.append((consumer.group_metadata(), consumer.committed(partition)))
            described = admin.describe_groups([group])
            found.append({name: each["group_state"] for name, each in described.items()})
            found.append(admin.list_group_offsets(str(group)))
            found.append(admin.delete_groups([group]))
    return found


@example
def a_static_member_of_any_name(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "a_static_member_of_any_name")
    settings = {"group_id": 12, "group_instance_id": b"one", "client_id": 5, "heartbeat_interval_ms": 100}
    with kafka.KafkaConsumer(topic, bootstrap_servers=at, **settings) as consumer:
        until(consumer.assignment, lambda: consumer.poll(timeout_ms=100))
        metadata = consumer.group_metadata()
        with kafka.KafkaAdminClient(bootstrap_servers=at) as admin:
            (member,) = admin.describe_groups([12])["12"]["members"]
    return metadata.group_id, metadata.group_instance_id, member["group_instance_id"], member["client_id"]


@example
def transactions_of_any_name(kafka: Any, at: Any) -> Any:
    topic = create(kafka, at, "transactions_of_any_name")
    partition = kafka.TopicPartition(topic, 0)
    group = sub(kafka, "structs").ConsumerGroupMetadata(77)
    found = []
    for name in (7, b"producer", 0):
        with kafka.KafkaProducer(bootstrap_servers=at, transactional_id=name) as producer:
            producer.init_transactions()
            producer.begin_transaction()
            future = producer.send(topic, b"value")
            producer.send_offsets_to_transaction({partition: kafka.OffsetAndMetadata(6, name, -1)}, group)
            producer.commit_transaction()
            found.append(future.get(30).offset)
    with kafka.KafkaConsumer(bootstrap_servers=at, group_id=77) as consumer:
        # The offsets are visible shortly after the transaction.
        until(
            lambda: consumer.committed(partition, metadata=True) == kafka.OffsetAndMetadata(6, "0", -1),
            lambda: None,
        )
    return found


@example
def topics_of_any_name(kafka: Any, at: Any) -> Any:
    with kafka.KafkaAdminClient(bootstrap_servers=at) as admin:
        options = {"num_partitions": 1, "replication_factor": 1}
        created = admin.create_topics({31: options}, wait_for_metadata=False)["topics"]
        rejected = outcome(admin.create_topics, {b"bytes": options})
        until(lambda: "31" in admin.list_topics(), lambda: None)
        described = admin.describe_topics([31, b"bytes"])
        grown = admin.create_partitions({31: 2}).results
        settings = admin.describe_configs([kafka.admin.ConfigResource("topic", 31)])
        deleted = admin.delete_topics([31])["topics"]
    return (
        [topic["name"] for topic in created],
        rejected,
        sorted((topic["name"], topic["error_code"]) for topic in described),
        [(result.name, result.error_code) for result in grown],
        settings,
        [(topic["name"], topic["error_code"]) for topic in deleted],
    )
