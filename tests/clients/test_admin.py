"""`Admin`: replicas, settings, offset lookups and group offsets."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import headwater
import pytest
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str


def test_explicit_replica_assignments(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)
    name = f"{topic}-by-hand"
    admin.create_topic(name, assignment={0: [1], 1: [1]}, validate_only=True)
    assert name not in admin.list_topics()
    admin.create_topic(name, assignment={0: [1], 1: [1]})
    admin.create_partitions(name, 9, validate_only=True)
    admin.create_partitions(name, 4, assignment=[[1], [1]])
    assert [at.replicas for at in admin.describe_topic(name).partitions] == [[1]] * 4
    invalid: list[Callable[[], None]] = [
        lambda: admin.create_topic("invalid", assignment={0: [7]}),
        lambda: admin.create_topic("invalid", assignment={1: [1]}),
        lambda: admin.create_partitions(name, 5, assignment=[[7]]),
        lambda: admin.create_partitions(name, 5, assignment=[[1], [1]]),
    ]
    for call in invalid:
        with pytest.raises(headwater.errors.BrokerError) as error:
            call()
        assert error.value.code == "INVALID_REPLICA_ASSIGNMENT"
    with pytest.raises(headwater.errors.BrokerError) as error:
        admin.create_topic("invalid", assignment={0: [1]}, partitions=1, replication_factor=1)
    assert error.value.code == "INVALID_REQUEST"


def test_settings_have_a_type_and_synonyms(target: Target, topic: str) -> None:
    setting = headwater.Admin(target).describe_topic_config(topic)["retention.ms"]
    assert setting.type == "LONG"
    assert setting.synonyms[0] == headwater.types.ConfigSynonym("retention.ms", "-1", "DYNAMIC_TOPIC_CONFIG")
    assert setting.synonyms[-1].source == "DEFAULT_CONFIG"


def test_append_to_and_subtract_from_list_settings(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)

    def policy() -> str | None:
        return admin.describe_topic_config(topic)["cleanup.policy"].value

    admin.alter_topic_config(topic, append={"cleanup.policy": "compact"}, validate_only=True)
    assert policy() == "delete"
    admin.alter_topic_config(topic, {"segment.ms": 70_000}, append={"cleanup.policy": "compact"})
    assert policy() == "delete,compact"
    assert admin.describe_topic_config(topic)["segment.ms"].value == "70000"
    admin.alter_topic_config(topic, subtract={"cleanup.policy": "delete"})
    assert policy() == "compact"
    with pytest.raises(headwater.errors.BrokerError):
        admin.alter_topic_config(topic, append={"segment.ms": 1})


def test_alter_broker_settings(target: Target) -> None:
    admin = headwater.Admin(target)

    def found() -> tuple[str | None, str]:
        setting = admin.describe_broker_config()["log.segment.bytes"]
        return setting.value, setting.source

    untouched = found()
    admin.alter_broker_config({"log.segment.bytes": 7_000_000})
    assert found() == ("7000000", "DYNAMIC_DEFAULT_BROKER_CONFIG")
    admin.alter_broker_config({"log.segment.bytes": 8_000_000}, node=1)
    assert found() == ("8000000", "DYNAMIC_BROKER_CONFIG")
    admin.alter_broker_config({"log.segment.bytes": 9_000_000}, node=1, validate_only=True)
    admin.alter_broker_config({"log.segment.bytes": None}, node=1)
    assert found() == ("7000000", "DYNAMIC_DEFAULT_BROKER_CONFIG")
    admin.alter_broker_config({"log.segment.bytes": None})
    assert found() == untouched


def test_resetting_a_misspelled_setting_is_an_error(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)
    with pytest.raises(headwater.errors.BrokerError, match=r"did you mean retention\.ms"):
        admin.alter_topic_config(topic, {"retenton.ms": None, "segment.ms": 70_000})
    assert admin.describe_topic_config(topic)["segment.ms"].value != "70000"
    admin.alter_topic_config(topic, {"retention.ms": None})
    for node in (None, 1):
        with pytest.raises(headwater.errors.BrokerError, match=r"did you mean log\.retention\.ms"):
            admin.alter_broker_config({"log.retenton.ms": None}, node=node)
        admin.alter_broker_config({"log.retention.ms": None}, node=node)


def test_offset_lookups(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)
    first, second = (headwater.TopicPartition(topic, n) for n in range(2))
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, ["v"] * 10, partition=0, timestamps=range(1_000, 1_010))
    moment = datetime.fromtimestamp(1.004, UTC)
    assert admin.list_offsets([first, second], at="@1004") == {first: 4, second: None}
    assert admin.list_offsets([first], at=moment) == {first: 4}
    assert admin.list_offsets([first], at="max_timestamp") == {first: 9}
    assert admin.list_offsets([first]) == {first: 10}
    assert admin.list_offsets([first], at="earliest_local") == {first: 0}
    assert admin.list_offsets([first], at="latest_tiered") == {first: None}
    assert admin.list_offsets([first], isolation_level="read_committed", timeout=30) == {first: 10}


@pytest.mark.parametrize(
    ("wrong", "expected"),
    [
        (-1, "or a time, got -1"),
        (True, "got True"),
        ("newest", '"max_timestamp"'),
        (datetime(2024, 1, 1), "time zone"),
    ],
)
def test_invalid_offset_specs(target: Target, topic: str, wrong: Any, expected: str) -> None:
    with pytest.raises(headwater.errors.MisuseError, match=expected):
        headwater.Admin(target).list_offsets([(topic, 0)], at=wrong)


def test_delete_group_offsets(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)
    group = f"forgets-{topic}"
    first, second = (headwater.TopicPartition(topic, n) for n in range(2))
    admin.alter_group_offsets(group, {first: 3, second: 4})
    admin.delete_group_offsets(group, [first])
    assert admin.list_group_offsets(group) == {second: (4, "", None)}
    with pytest.raises(headwater.errors.BrokerError) as error:
        admin.delete_group_offsets(f"{group}-none", [first])
    assert error.value.code == "GROUP_ID_NOT_FOUND"


def test_remove_group_members(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)
    group = f"removes-{topic}"
    with headwater.Consumer(
        target, [topic], group=group, group_instance_id="static", auto_offset_reset="earliest"
    ) as consumer:
        until(consumer.assignment, between=lambda: consumer.poll(timeout=0.1))
        with pytest.raises(
            headwater.errors.BrokerError, match=r"1 of 2 failed, the first error: .*static member other"
        ) as error:
            admin.remove_group_members(group, instances=["static", "other"])
        assert error.value.code == "UNKNOWN_MEMBER_ID"
    assert admin.describe_group(group).members == []
    with pytest.raises(headwater.errors.BrokerError, match="member unknown") as error:
        admin.remove_group_members(group, "unknown", reason="a test")
    assert error.value.code == "UNKNOWN_MEMBER_ID"
    with pytest.raises(headwater.errors.MisuseError, match="expects members or instances"):
        admin.remove_group_members(group)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:no records yet")
def test_reading_does_not_recreate_a_deleted_topic(broker: headwater.Broker, target: Target, topic: str) -> None:
    with (
        headwater.Admin(target) as admin,
        headwater.Consumer(target, topic) as alone,
        headwater.Consumer(target, topic, group=f"g-{topic}") as member,
    ):
        for consumer in (alone, member):
            assert consumer.poll(timeout=0.5) == []
        admin.delete_topics(topic)
        # Both consumers keep requesting metadata for the topic.
        for consumer in (alone, member) * 3:
            assert consumer.poll(timeout=0.2) == []
            assert topic not in broker.topics
        # The topic can be recreated, and the consumer continues to read it.
        admin.create_topic(topic, partitions=1)
        with headwater.Producer(target) as producer:
            producer.produce(topic, b"new")
        assert [record.value for record in alone.poll(timeout=20)] == [b"new"]


def test_exist_ok_keeps_a_topic(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)
    with pytest.raises(headwater.errors.BrokerError, match="exist_ok=True"):
        admin.create_topic(topic)
    admin.create_topic(topic, partitions=5, exist_ok=True)
    admin.create_topic(f"{topic}-new", partitions=5, exist_ok=True)
    assert [len(admin.describe_topic(name).partitions) for name in (topic, f"{topic}-new")] == [3, 5]
    with pytest.raises(headwater.errors.BrokerError):
        admin.create_topic("not a name", exist_ok=True)


def test_delete_records_empties_a_topic(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)
    with headwater.Producer(target) as producer:
        for partition in (0, 0, 2):
            producer.produce(topic, "old", partition=partition)
    assert admin.delete_records(topic) == {(topic, 0): 2, (topic, 1): 0, (topic, 2): 1}
    assert headwater.Topic(topic, target).count() == 0
    with pytest.raises(headwater.errors.BrokerError, match="ordres"):
        admin.delete_records("ordres")
    admin.alter_topic_config(topic, {"cleanup.policy": "compact"})
    with pytest.raises(headwater.errors.BrokerError) as error:
        admin.delete_records(topic)
    assert error.value.code == "POLICY_VIOLATION"
    assert "`cleanup.policy`" in str(error.value.hint)
    wrong: Any = [topic]
    with pytest.raises(headwater.errors.MisuseError, match="expects a topic"):
        admin.delete_records(wrong)
