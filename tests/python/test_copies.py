"""Results and errors can be pickled and copied."""

from __future__ import annotations

import copy
import json
import pickle
from collections.abc import Callable
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater import kafka
from headwater.kafka import errors as kafka_errors

Copy = Callable[[Any], Any]


@pytest.fixture(
    params=[
        copy.copy,
        copy.deepcopy,
        lambda value: pickle.loads(pickle.dumps(value)),
        lambda value: pickle.loads(pickle.dumps(value, protocol=0)),
    ],
    ids=["copy", "deepcopy", "pickle", "oldest pickle"],
)
def duplicate(request: pytest.FixtureRequest) -> Copy:
    function: Copy = request.param
    return function


def check(duplicate: Copy, *values: object) -> None:
    for value in values:
        made = duplicate(value)
        assert (type(made), made) == (type(value), value)
        assert getattr(made, "__dict__", None) == getattr(value, "__dict__", None)


def test_records(duplicate: Copy, broker: headwater.Broker, topic: str) -> None:
    headers = [("a", b"1"), ("a", None), ("ü", b"")]
    with headwater.Producer(broker) as producer:
        written = producer.send(topic, b'{"n": [1]}', key=b"k", headers=headers, partition=2, timestamp=7).result(30)
        producer.produce(topic, None, partition=2, timestamp=8)
    records = broker.topics[topic].head()
    check(duplicate, written, records, *records)
    full, empty = map(duplicate, records)
    assert (full.topic, full.partition, full.offset, full.timestamp) == (topic, 2, 0, 7)
    assert (full.key, full.value, full.headers) == (b"k", b'{"n": [1]}', headers)
    assert (full.leader_epoch, full.timestamp_type) == (0, 0)
    assert (empty.key, empty.value, empty.headers) == (None, None, [])
    assert len({full, empty, *records}) == 2
    assert full != headwater.Record(topic, 2, 0, 7, b"k", b"other", headers, 0)
    with headwater.Consumer(broker, topic, value_deserializer=json.loads) as consumer:
        decoded = next(consumer)
    assert duplicate(decoded).value == {"n": [1]}
    assert (duplicate(decoded).value is decoded.value) == (duplicate is copy.copy)


def test_tables_and_schemas(duplicate: Copy, broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, json.dumps({"a b`": 1, "list": [{"x": 0.5}], "text": "t"}), headers={"h": "v"})
    check(duplicate, headwater.infer_schema(topic, broker))
    with headwater.Consumer(broker, topic) as consumer:
        for batch in consumer.poll_arrow(timeout=30, value_format="json"), consumer.poll_arrow(timeout=0):
            assert pa.table(duplicate(batch)) == pa.table(batch)


def test_results_of_admin_and_consumer(duplicate: Copy, broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, b"v")
    admin, shown = headwater.Admin(broker), broker.topics[topic]
    with headwater.Consumer(broker, topic, group=topic, auto_offset_reset="earliest") as consumer:
        check(duplicate, consumer.poll(timeout=30), consumer.commit(), consumer.membership, consumer.group_metadata)
        check(duplicate, consumer.offsets_for_times(dict.fromkeys(consumer.assignment(), 0)))
        check(duplicate, admin.describe_group(topic), admin.list_groups(), admin.lag(topic), admin.describe_cluster())
    check(duplicate, shown.describe(), shown.config(), shown.partitions)
    assert broker.bootstrap_servers is not None
    check(duplicate, headwater.Topic(topic, broker.bootstrap_servers), headwater.Topics(broker.bootstrap_servers))


def test_copies_refer_to_the_same_broker(broker: headwater.Broker, topic: str) -> None:
    assert copy.deepcopy(broker.topics[topic]).target is broker
    assert copy.copy(broker) is broker


def test_results_of_the_kafka_package(duplicate: Copy, broker: headwater.Broker, topic: str) -> None:
    with kafka.KafkaProducer(bootstrap_servers=broker) as producer:
        check(duplicate, producer.send(topic, b"v", headers=[("h", b"v")]).get(30))
    settings = {"bootstrap_servers": broker, "group_id": topic, "auto_offset_reset": "earliest"}
    with kafka.KafkaConsumer(topic, **settings) as consumer, kafka.KafkaAdminClient(bootstrap_servers=broker) as admin:
        check(duplicate, next(consumer), consumer.group_metadata(), consumer.assignment())
        consumer.commit()
        check(duplicate, admin.describe_cluster(), admin.describe_topics([topic]), admin.list_groups())
        check(duplicate, admin.describe_groups([topic]), admin.list_group_offsets(topic))
        check(duplicate, admin.describe_configs([kafka.admin.ConfigResource("topic", topic)]))
        check(duplicate, admin.list_partition_offsets({kafka.TopicPartition(topic, 0): kafka.OffsetSpec.LATEST}))
        check(duplicate, admin.create_topics([f"{topic}-new"]), admin.create_partitions({f"{topic}-new": 2}))
    check(duplicate, kafka.OffsetSpec.LATEST, kafka.IsolationLevel.READ_COMMITTED, kafka.structs.OffsetTimestamp(5))


def test_errors(duplicate: Copy) -> None:
    errors = [getattr(headwater.errors, name)("words", "CODE", True, True) for name in headwater.errors.__all__]
    classes = [one for one in vars(kafka_errors).values() if isinstance(one, type) and issubclass(one, Exception)]
    errors += [one("words") for one in [*classes, kafka_errors.for_code(9_999)]]
    for error in errors:
        error.__notes__ = ["a note"]
        made = duplicate(error)
        assert (type(made), made.args, str(made), vars(made)) == (type(error), error.args, str(error), vars(error))
