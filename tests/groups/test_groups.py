"""Consumer groups: assignment, commits and rebalances."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext

import headwater
import pytest
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str


def produce(target: Target, topic: str, count: int) -> None:
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, [f"{n}" for n in range(count)], [f"{n % 31}" for n in range(count)])


def drain(consumer: headwater.Consumer, seconds: float = 0.1) -> list[int]:
    return [int(record.value) for record in consumer.poll(max_records=10_000, timeout=seconds)]


def share(first: headwater.Consumer, second: headwater.Consumer) -> list[int]:
    """Polls both consumers until each has partitions; returns the values they read."""
    seen: list[int] = []
    until(
        lambda: first.assignment() and second.assignment(),
        "the partitions were never shared",
        between=lambda: seen.extend(drain(first) + drain(second)),
    )
    return seen


@pytest.mark.parametrize("name", ["group", "group_id", "group.id"])
def test_every_name_of_the_group_setting_commits_offsets(target: Target, topic: str, name: str) -> None:
    produce(target, topic, 1)
    with headwater.Consumer(target, topic, auto_offset_reset="earliest", **{name: topic}) as consumer:
        assert drain(consumer, 60) == [0]
    produce(target, topic, 1)
    with headwater.Consumer(target, topic, auto_offset_reset="earliest", group=topic) as consumer:
        assert [record.offset for record in consumer.poll(timeout=60)] == [1]


@pytest.mark.long
@pytest.mark.parametrize("strategy", ["range", "roundrobin", "sticky", "cooperative-sticky"])
def test_two_members_share_and_one_takes_over(target: Target, topic: str, strategy: str) -> None:
    produce(target, topic, 1_000)
    settings = {
        "group": f"{topic}-{strategy}",
        "auto_offset_reset": "earliest",
        "partition_assignment_strategy": strategy,
        "heartbeat_interval_ms": 100,
    }
    first = headwater.Consumer(target, topic, **settings)
    second = headwater.Consumer(target, topic, **settings)
    seen = share(first, second)
    assert len(first.assignment()) + len(second.assignment()) == 3
    until(lambda: len(seen) >= 1_000, "records are missing", between=lambda: seen.extend(drain(first) + drain(second)))
    assert sorted(seen) == list(range(1_000)), "a rebalance duplicated or skipped records"
    second.close()
    produce(target, topic, 300)
    after: list[int] = []
    until(lambda: len(after) >= 300, "records are missing", between=lambda: after.extend(drain(first)))
    assert len(first.assignment()) == 3
    assert sorted(after) == list(range(300)), (
        "records committed by the closed member were redelivered, or records are missing"
    )
    first.close()


def test_a_member_removed_while_it_processes_records_can_close(target: Target, topic: str) -> None:
    produce(target, topic, 100)
    settings = {"auto_offset_reset": "earliest", "heartbeat_interval_ms": 100, "enable_auto_commit": False}
    consumer = headwater.Consumer(target, topic, group=topic, **settings)
    # The other records of this poll stay in the iteration buffer.
    next(iter(consumer))
    with headwater.Admin(target) as admin:

        def members() -> list[str]:
            return [member.member_id for member in admin.describe_group(topic).members]

        [before] = members()
        admin.remove_group_members(topic, [before])
        until(lambda: members() not in ([], [before]), "the consumer never rejoined")
        consumer.close()
        until(lambda: not members(), "the consumer has not left the group")


@pytest.mark.long
@pytest.mark.parametrize("strategy", ["range", "cooperative-sticky"])
@pytest.mark.parametrize("keeps_one", [False, True], ids=["unsubscribe", "assign"])
def test_a_rebalance_does_not_undo_leaving_the_group(
    target: Target, topic: str, strategy: str, keeps_one: bool
) -> None:
    produce(target, topic, 30)
    settings = {
        "auto_offset_reset": "earliest",
        "heartbeat_interval_ms": 100,
        "partition_assignment_strategy": strategy,
    }
    kept: list[list[headwater.TopicPartition]] = []

    def leave(revoked: list[headwater.TopicPartition]) -> None:
        if not kept:
            kept.append(revoked[:1] if keeps_one else [])
            if keeps_one:
                first.assign(kept[0])
            else:
                first.unsubscribe()

    def poll() -> None:
        if not kept:
            first.poll(timeout=0.05)
        second.poll(timeout=0.05)

    with (
        headwater.Consumer(target, group=topic, enable_auto_commit=False, **settings) as first,
        headwater.Consumer(target, group=topic, enable_auto_commit=False, **settings) as second,
    ):
        first.subscribe(topic, on_revoke=leave)
        assert first.poll(timeout=30)
        second.subscribe(topic)
        until(lambda: len(second.assignment()) == 3, "the second member never received all partitions", between=poll)
        assert first.assignment() == kept[0]
        if keeps_one:
            first.seek_to_beginning()
            assert first.poll(timeout=30)


def test_a_restarted_member_continues_after_its_commit(target: Target, topic: str) -> None:
    produce(target, topic, 100)
    with headwater.Consumer(
        target, topic, group=topic, auto_offset_reset="earliest", enable_auto_commit=False
    ) as first:
        seen = [int(next(first).value) for _ in range(60)]
        first.commit()
    with headwater.Consumer(target, topic, group=topic, auto_offset_reset="earliest") as second:
        seen += [int(next(second).value) for _ in range(40)]
    assert sorted(seen) == list(range(100))


def test_commits_store_metadata(target: Target, topic: str) -> None:
    partition = headwater.TopicPartition(topic, 1)
    with headwater.Consumer(target, group=f"meta-{topic}", enable_auto_commit=False) as consumer:
        consumer.assign([partition])
        consumer.commit({partition: headwater.types.OffsetAndMetadata(17, "a note")})
        assert consumer.committed([partition]) == {partition: (17, "a note", None)}
        other = headwater.TopicPartition(topic, 0)
        assert consumer.committed([other]) == {other: None}
    offsets = headwater.Admin(target).list_group_offsets(f"meta-{topic}")
    assert offsets[partition] is not None
    assert offsets[partition].offset == 17


def test_unsubscribe_does_not_wait_for_a_rebalance(target: Target, topic: str) -> None:
    # The timeout of the call is longer than that of the test.
    settings = {"group": f"leaves-{topic}", "heartbeat_interval_ms": 100, "default_api_timeout_ms": 600_000}
    with headwater.Consumer(target, topic, **settings) as first:
        with headwater.Consumer(target, topic, **settings) as second:
            share(first, second)
        first.unsubscribe()
        assert first.member_id is None
        assert first.assignment() == []


def test_the_subscription_can_change_during_a_rebalance(target: Target, topic: str) -> None:
    other = f"{topic}-other"
    headwater.Admin(target).create_topic(other, partitions=2)
    settings = {"group": f"changes-{topic}", "heartbeat_interval_ms": 100}
    with headwater.Consumer(target, topic, **settings) as first:
        with headwater.Consumer(target, topic, **settings) as second:
            share(first, second)
        first.subscribe(other)
        until(
            lambda: {partition.topic for partition in first.assignment()} == {other},
            "the new subscription was ignored",
            between=lambda: drain(first),
        )
        assert len(first.assignment()) == 2


def test_listeners_are_called_in_poll_and_close(target: Target, topic: str) -> None:
    events: list[tuple[str, int]] = []
    consumer = headwater.Consumer(target, group=f"listen-{topic}")
    consumer.subscribe(
        [topic],
        on_assign=lambda partitions: events.append(("assign", len(partitions))),
        on_revoke=lambda partitions: events.append(("revoke", len(partitions))),
    )
    until(lambda: events, between=lambda: consumer.poll(timeout=0.1))
    assert events == [("assign", 3)]
    consumer.close()
    consumer.close()
    assert events == [("assign", 3), ("revoke", 3)]


@pytest.mark.parametrize("auto_commit", [True, False])
@pytest.mark.parametrize("failing", [None, "work", "listener"])
def test_close_commits_only_processed_records(
    broker: headwater.Broker, topic: str, auto_commit: bool, failing: str | None
) -> None:
    def on_revoke(_: object) -> None:
        if failing == "listener":
            raise KeyError
        if not auto_commit:
            consumer.commit()

    produce(broker, topic, 10)
    consumer = headwater.Consumer(broker, group=topic, auto_offset_reset="earliest", enable_auto_commit=auto_commit)
    consumer.subscribe(topic, on_revoke=on_revoke)
    with pytest.raises(KeyError) if failing else nullcontext():
        try:
            for _ in range(4):
                next(consumer)
            if failing == "work":
                raise KeyError
        finally:
            consumer.close()
    with headwater.Consumer(broker, group=topic) as other, headwater.Admin(broker) as admin:
        committed = sum(at.offset for at in other.committed([(topic, n) for n in range(3)]).values() if at)
        assert committed == {None: 4, "work": 3, "listener": 3 if auto_commit else 0}[failing]
        assert not admin.describe_group(topic).members


def test_close_reports_partitions_that_were_lost(broker: headwater.Broker, topic: str) -> None:
    revoked: list[headwater.TopicPartition] = []
    lost: list[headwater.TopicPartition] = []
    produce(broker, topic, 1)
    with headwater.Consumer(broker, group=topic, auto_offset_reset="earliest", heartbeat_interval_ms=20) as consumer:
        consumer.subscribe(topic, on_revoke=revoked.extend, on_lost=lost.extend)
        next(consumer)
        with headwater.Admin(broker) as admin:
            admin.remove_group_members(topic, member := consumer.member_id)
        until(lambda: consumer.member_id != member, "the end of the membership")
    assert (len(revoked), len(lost)) == (0, 3)


def test_a_pattern_finds_topics(target: Target, topic: str) -> None:
    produce(target, topic, 10)
    consumer = headwater.Consumer(target, group=f"pattern-{topic}", auto_offset_reset="earliest")
    consumer.subscribe(pattern=topic[:-1] + "[" + topic[-1] + "]")
    seen: list[int] = []
    until(lambda: len(seen) >= 10, between=lambda: seen.extend(drain(consumer)))
    assert sorted(seen) == list(range(10))
    assert consumer.subscription() == [topic]
    consumer.close()


def test_groups_are_described_and_deleted(target: Target, topic: str) -> None:
    admin = headwater.Admin(target)
    group = f"described-{topic}"
    consumer = headwater.Consumer(target, topic, group=group)
    until(consumer.assignment, between=lambda: consumer.poll(timeout=0.1))
    described = admin.describe_group(group)
    assert described.state == "Stable"
    assert [len(member.assignment) for member in described.members] == [3]
    with pytest.raises(headwater.errors.BrokerError) as error:
        admin.delete_groups(group)
    assert error.value.code == "NON_EMPTY_GROUP"
    consumer.close()
    assert group in [listing.group for listing in admin.list_groups()]
    admin.delete_groups(group)
    assert group not in [listing.group for listing in admin.list_groups()]


def test_a_consumer_dropped_without_close_leaves_its_group(target: Target, topic: str) -> None:
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, ["0", "1"], partition=0)
    settings = {"group": topic, "auto_offset_reset": "earliest"}
    consumer = headwater.Consumer(target, topic, **settings)
    assert drain(consumer, 20) == [0, 1]
    # The new member joins first, as when a notebook cell runs again. If the old one did not leave the group, the new
    # one would wait for the session timeout of 45 s.
    consumer = headwater.Consumer(target, topic, **settings)
    assert drain(consumer, 20) == [0, 1], "the program may not have processed them"
    consumer.close()


def test_an_exception_leaves_the_last_records_uncommitted(target: Target, topic: str) -> None:
    with headwater.Producer(target) as producer:
        producer.produce_many(topic, [f"{n}" for n in range(10)], partition=0)
    settings = {"group": f"fails-{topic}", "auto_offset_reset": "earliest"}

    def fail_after(process: Callable[[headwater.Consumer], object]) -> None:
        with headwater.Consumer(target, topic, **settings) as consumer:
            process(consumer)
            raise LookupError

    def poll(consumer: headwater.Consumer) -> None:
        for expected in ([0, 1], [2, 3, 4, 5, 6]):
            records = consumer.poll(max_records=len(expected), timeout=20)
            assert [record.offset for record in records] == expected

    def iterate(consumer: headwater.Consumer) -> None:
        assert [next(consumer).offset for _ in range(3)] == [2, 3, 4], "the last poll is repeated"

    def commit(consumer: headwater.Consumer) -> None:
        assert [next(consumer).offset for _ in range(2)] == [4, 5], "the last record is repeated"
        consumer.commit()

    def poll_arrow(consumer: headwater.Consumer) -> None:
        assert consumer.poll_arrow(timeout=20).num_rows == 4, "commits of the program are kept"

    for process in (poll, iterate, commit, poll_arrow):
        with pytest.raises(LookupError):
            fail_after(process)
    with headwater.Consumer(target, topic, **settings) as consumer:
        assert next(consumer).offset == 6
