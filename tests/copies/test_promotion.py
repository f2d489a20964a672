"""Other clients before and after the promotion of a mirror."""

from __future__ import annotations

from contextlib import closing
from itertools import islice

import confluent_kafka
import headwater
import kafka
from support.server import Server


def produce(bootstrap, value):
    """Writes with a new idempotent producer, and returns the name of the error or the offset."""
    outcomes = []
    producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    producer.produce(
        "t", value, on_delivery=lambda error, sent: outcomes.append(error.name() if error else sent.offset())
    )
    producer.flush()
    return outcomes[0]


def test_producers_are_rejected_at_once_and_consumers_skip_the_barrier(tmp_path):
    with Server(tmp_path / "source") as source, Server(tmp_path / "target") as target:
        # Both clusters give their producers the ids 0 and 1.
        assert [produce(source.bootstrap, value) for value in ("a", "b")] == [0, 1]
        headwater.copies.clone("t", target.bootstrap, source=source.bootstrap, read_only=True, progress=False)
        assert produce(target.bootstrap, "x") == "POLICY_VIOLATION"
        headwater.copies.clone("t", target.bootstrap, source=source.bootstrap, progress=False)
        assert produce(target.bootstrap, "c") == 3

        expected = [(0, b"a"), (1, b"b"), (3, b"c")]
        with closing(confluent_kafka.Consumer({"bootstrap.servers": target.bootstrap, "group.id": "g"})) as consumer:
            consumer.assign([confluent_kafka.TopicPartition("t", 0, 0)])
            assert [(one.offset(), one.value()) for one in consumer.consume(3, 120)] == expected
        settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
        with closing(kafka.KafkaConsumer("t", bootstrap_servers=target.bootstrap, **settings)) as consumer:
            assert [(one.offset, one.value) for one in islice(consumer, 3)] == expected
