"""Our consumer with `group.protocol=consumer` (KIP-848)."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import headwater
import headwater.aio
import pytest
from support.server import QUICK_GROUPS
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

SETTINGS: dict[str, Any] = {"group_protocol": "consumer", "auto_offset_reset": "earliest"}


@pytest.fixture(scope="module")
def headwater_broker_config() -> dict[str, object]:
    return {**QUICK_GROUPS, "group.consumer.min.heartbeat.interval.ms": 50, "group.consumer.heartbeat.interval.ms": 50}


class Member:
    """A consumer with the values and the rebalance events that it has seen."""

    def __init__(self, consumer: headwater.Consumer, **subscription: Any) -> None:
        self.consumer = consumer
        self.values: list[int] = []
        self.revoked: list[headwater.TopicPartition] = []
        self.lost: list[headwater.TopicPartition] = []
        consumer.subscribe(**subscription, on_revoke=self.revoked.extend, on_lost=self.lost.extend)

    @property
    def partitions(self) -> list[headwater.TopicPartition]:
        return self.consumer.assignment()


Join = Callable[..., Member]


@pytest.fixture
def join(broker: headwater.Broker, topic: str) -> Iterator[Join]:
    def start(pattern: str | None = None, **settings: Any) -> Member:
        consumer = stack.enter_context(headwater.Consumer(broker, group=topic, **SETTINGS | settings))
        return Member(consumer, pattern=pattern) if pattern else Member(consumer, topics=topic)

    with ExitStack() as stack:
        yield start


def poll_until(condition: Callable[[], object], *members: Member) -> None:
    def poll() -> None:
        time.sleep(0.005)
        for member in members:
            member.values += [int(record.value) for record in member.consumer.poll(timeout=0.02)]

    until(condition, lambda: [(member.partitions, len(member.values)) for member in members], between=poll)


def produce(broker: headwater.Broker, topic: str, values: range) -> None:
    with headwater.Producer(broker) as producer:
        for value in values:
            producer.produce(topic, str(value), partition=value % 3)


@pytest.mark.parametrize("assignor", ["uniform", "range"])
def test_only_partitions_that_move_are_revoked(broker: headwater.Broker, topic: str, join: Join, assignor: str) -> None:
    produce(broker, topic, range(30))
    first = join(group_remote_assignor=assignor)
    poll_until(lambda: len(first.values) == 30, first)
    second = join(group_remote_assignor=assignor)
    poll_until(lambda: second.partitions, first, second)
    assert first.revoked == second.partitions
    produce(broker, topic, range(30, 60))
    poll_until(lambda: len(first.values + second.values) >= 60, first, second)
    second.consumer.close()
    produce(broker, topic, range(60, 90))
    poll_until(lambda: len(first.values + second.values) >= 90, first)
    assert sorted(first.values + second.values) == list(range(90))


def test_a_partition_moves_only_after_its_owner_has_polled(join: Join) -> None:
    first = join()
    poll_until(lambda: first.partitions, first)
    second = join()
    poll_until(lambda: second.consumer.member_id, second)
    second.consumer.poll(timeout=0.6)
    assert second.partitions == []
    poll_until(lambda: second.partitions, first, second)


def test_a_removed_member_cannot_commit_and_joins_again(broker: headwater.Broker, topic: str, join: Join) -> None:
    produce(broker, topic, range(3))
    member = join(enable_auto_commit=False)
    poll_until(lambda: len(member.values) == 3, member)
    with headwater.Admin(broker) as admin:
        admin.remove_group_members(topic, [member.consumer.member_id])
        poll_until(lambda: admin.describe_group(topic).members)
    with pytest.raises(headwater.errors.BrokerError, match="STALE_MEMBER_EPOCH"):
        member.consumer.commit()
    poll_until(lambda: len(member.values) == 6, member)
    assert len(member.lost) == 3


def test_a_static_member_restarts_without_a_rebalance(join: Join) -> None:
    other = join()
    static = join(group_instance_id="a")
    poll_until(lambda: other.partitions and static.partitions, other, static)
    duplicate = join(group_instance_id="a")
    with pytest.raises(headwater.errors.BrokerError, match="UNRELEASED_INSTANCE_ID"):
        poll_until(lambda: False, duplicate)
    partitions = static.partitions
    revoked = list(other.revoked)
    static.consumer.close()
    other.consumer.poll(timeout=0.3)
    restarted = join(group_instance_id="a")
    poll_until(lambda: restarted.partitions, other, restarted)
    assert (restarted.partitions, other.revoked) == (partitions, revoked)


def test_the_assignment_follows_topics_and_subscriptions(broker: headwater.Broker, topic: str, join: Join) -> None:
    member = join(pattern=f"{topic}.*", metadata_max_age_ms=100)
    poll_until(lambda: len(member.partitions) == 3, member)
    with headwater.Admin(broker) as admin:
        admin.create_topic(f"{topic}-new", partitions=2)
    poll_until(lambda: len(member.partitions) == 5, member)
    member.consumer.subscribe(f"{topic}-new")
    poll_until(lambda: len(member.partitions) == 2, member)
    member.consumer.unsubscribe()
    assert (member.consumer.member_id, member.partitions) == (None, [])
    member.consumer.subscribe(topic)
    poll_until(lambda: len(member.partitions) == 3, member)


@pytest.mark.parametrize("seconds_without_topic", [0, 1])
def test_positions_in_a_deleted_topic_do_not_skip_records_of_a_new_one(
    broker: headwater.Broker, topic: str, join: Join, seconds_without_topic: int
) -> None:
    produce(broker, topic, range(30))
    member = join(auto_commit_interval_ms=600_000)
    poll_until(lambda: len(member.values) == 30, member)
    member.consumer.pause(member.partitions)
    with headwater.Admin(broker) as admin:
        admin.delete_topics([topic])
        if seconds_without_topic:
            assert not member.consumer.poll(timeout=seconds_without_topic)
        admin.create_topic(topic, partitions=3)
    produce(broker, topic, range(30, 90))
    poll_until(lambda: len(member.values) >= 90, member)
    assert sorted(member.values) == list(range(90))


def test_a_transaction_commits_the_offsets_of_a_member(broker: headwater.Broker, topic: str, join: Join) -> None:
    produce(broker, topic, range(3))
    member = join(enable_auto_commit=False)
    poll_until(lambda: len(member.values) == 3, member)
    with headwater.Producer(broker, transactional_id=topic) as producer, producer.transaction():
        producer.send_offsets_to_transaction(member.consumer.positions(), member.consumer)
    assert [committed.offset for committed in member.consumer.committed(member.partitions).values()] == [1, 1, 1]


def test_asyncio(broker: headwater.Broker, topic: str) -> None:
    async def read() -> bytes:
        async with headwater.aio.Consumer(broker, topic, group=topic, **SETTINGS) as consumer:
            return (await anext(consumer)).value

    produce(broker, topic, range(1))
    assert asyncio.run(read()) == b"0"


def test_an_unknown_assignor_fails_the_poll(join: Join) -> None:
    with pytest.raises(headwater.errors.BrokerError, match="UNSUPPORTED_ASSIGNOR"):
        poll_until(lambda: False, join(group_remote_assignor="sticky"))


@pytest.mark.parametrize(
    ("settings", "remedy"),
    [
        ({"session_timeout_ms": 10_000}, "consumer.session.timeout.ms"),
        ({"heartbeat_interval_ms": 100}, "consumer.heartbeat.interval.ms"),
        ({"partition_assignment_strategy": "sticky"}, "group.remote.assignor"),
        ({"group_protocol": "classic", "group_remote_assignor": "range"}, "group.protocol=consumer"),
    ],
)
def test_settings_of_the_other_protocol_are_rejected(join: Join, settings: dict[str, Any], remedy: str) -> None:
    with pytest.raises(headwater.errors.ConfigError, match=remedy):
        join(**settings)
