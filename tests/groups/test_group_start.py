"""How a new group starts on a broker with default settings. The simulation checks the times."""

import headwater
import pytest
from support.waiting import until

pytestmark = pytest.mark.strict_warnings


def read(consumer):
    return [record.value for record in consumer.until_end()]


def test_the_offsets_topic_is_small_unless_it_exists(tmp_path):
    for data, config, partitions in [("new", {}, 1), ("old", {"offsets.topic.num.partitions": 4}, 4)]:
        for settings, value in [(config, b"first"), ({}, b"second")]:
            with headwater.Broker(tmp_path / data, config=settings) as broker:
                with headwater.Producer(broker) as producer:
                    producer.produce("orders", value)
                with headwater.Consumer(broker, "orders", group="emails") as consumer:
                    assert read(consumer) == [value]
                    assert len(consumer.partitions_for("__consumer_offsets")) == partitions


@pytest.mark.parametrize("strategy", ["range", "cooperative-sticky"])
def test_a_member_that_has_never_polled_does_not_hold_up_the_next(broker, topic, strategy):
    with headwater.Producer(broker) as producer:
        for partition in range(3):
            producer.produce(topic, str(partition), partition=partition)
    events = []
    with headwater.Consumer(broker, group=topic, partition_assignment_strategy=strategy) as first:
        first.subscribe(topic, on_assign=events.extend, on_revoke=lambda _: events.append("revoked"))
        until(lambda: first.membership)
        with headwater.Consumer(broker, topic, group=topic, partition_assignment_strategy=strategy) as second:
            values = read(second)
            assert values != []
            assert sorted(values + read(first)) == [b"0", b"1", b"2"]
            assert events == first.assignment()
