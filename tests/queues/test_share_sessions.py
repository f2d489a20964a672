"""Share sessions through single requests: their budgets, their quota, and a member that reads from several nodes."""

from __future__ import annotations

import itertools
from pathlib import Path

import pytest
from support.abuse import MIB, REJECTED, new_topic, normal_user, shared_node, until_rejected, with_state
from support.cluster import Cluster
from support.members import ACCEPT, member_id
from support.secured_server import fetch_request, produce_request
from support.waiting import until
from support.wire import Connection, Message, batch, errors, values

RELEASE = 2
REJECT = 3
LONG_LOCKS = "group.share.record.lock.duration.ms=3600000"


def start_at_zero(connection: Connection, group: str, topic: str, partitions: int = 1) -> bytes:
    """Creates a share group and returns the id of its topic."""
    topics = [{"topic_name": topic, "partitions": [{"partition_index": index} for index in range(partitions)]}]
    return values(connection.call_until_ok("AlterShareGroupOffsets", 0, group_id=group, topics=topics), "topic_id")[0]


class Session:
    """A session with one partition."""

    def __init__(self, connection: Connection, group: str, topic_id: bytes, index: int = 0, member: str = "") -> None:
        self.connection = connection
        self.topic_id = topic_id
        self.index = index
        self.ids = {"group_id": group, "member_id": member or member_id()}
        self.epochs = itertools.count()

    def call(self, api: str, batches: list[Message], **limits: int) -> Message:
        partition = {"partition_index": self.index, "acknowledgement_batches": batches}
        topics = [{"topic_id": self.topic_id, "partitions": [partition]}]
        return self.connection.call(api, 2, **self.ids, share_session_epoch=next(self.epochs), topics=topics, **limits)

    def fetch(self) -> Message:
        return self.call("ShareFetch", [], max_wait_ms=600_000, max_records=1000)

    def acknowledge(self, types: list[int]) -> list[str]:
        """Acknowledges the first records, and returns the errors."""
        return errors(self.call("ShareAcknowledge", [{"last_offset": len(types) - 1, "acknowledge_types": types}]))


@pytest.mark.long
def test_a_user_without_budget_can_finish_its_records_but_add_nothing(tmp_path: Path) -> None:
    def other_group(number: int) -> Message:
        topics = [{"topic_id": topic_id, "partitions": [{}]}]
        return {"group_id": f"mine{number}", "member_id": "m", "max_records": 1, "topics": topics}

    def other_member(number: int) -> Message:
        return {"group_id": "mine", "member_id": str(number), "subscribed_topic_names": ["mine"]}

    little = with_state(2 * MIB)
    with shared_node(tmp_path, little, LONG_LOCKS, "headwater.flush=none") as node, normal_user(node):
        mallory = node.connect()
        topic_id = start_at_zero(mallory, "mine", "mine")
        for _ in range(400):
            mallory.call("Produce", 9, **produce_request("mine", batch()))
        session = Session(mallory, "mine", topic_id)
        assert values(session.fetch(), "last_offset") == [399]
        assert 0 < until_rejected(node, "ShareFetch", 2, other_group) < 200
        assert until_rejected(node, "ShareGroupHeartbeat", 1, other_member) < 100
        assert session.acknowledge([ACCEPT, RELEASE] * 200) == [REJECTED]
        assert session.acknowledge([ACCEPT] * 400) == []


def test_a_user_cannot_use_or_end_the_session_of_another(tmp_path: Path) -> None:
    with shared_node(tmp_path, LONG_LOCKS) as node:
        node.admin.call("Produce", 9, **produce_request("mine", batch()))
        session = Session(node.admin, "mine", start_at_zero(node.admin, "mine", "mine"))
        mallory = node.connect()
        assert values(session.fetch(), "last_offset") == [0]
        for epoch, expected in [(1, ["SHARE_SESSION_NOT_FOUND"]), (0, []), (-1, [])]:
            assert errors(mallory.call("ShareFetch", 2, **session.ids, share_session_epoch=epoch)) == expected
        assert session.acknowledge([ACCEPT]) == []


def test_the_first_fetch_of_a_group_leaves_partitions_to_other_members(tmp_path: Path) -> None:
    with shared_node(tmp_path, LONG_LOCKS) as node:
        node.admin.call_until_ok("CreateTopics", 7, **new_topic("t", 4))
        data = [{"name": "t", "partition_data": [{"index": index, "records": batch()} for index in range(4)]}]
        node.admin.call_until_ok("Produce", 9, acks=-1, timeout_ms=600_000, topic_data=data)
        partitions = [{"partition_index": index} for index in range(4)]
        topics = [{"topic_id": start_at_zero(node.admin, "g", "t", 4), "partitions": partitions}]
        limits = {"max_wait_ms": 600_000, "max_records": 500, "min_bytes": 4 * len(batch())}
        first = node.admin.call("ShareFetch", 2, group_id="g", member_id="m", topics=topics, **limits)
        assert values(first, "delivery_count") == [1]


def test_a_fetch_counts_against_the_consumer_byte_rate(tmp_path: Path) -> None:
    with shared_node(tmp_path) as node:
        node.set_quota({"user": "mallory"}, "consumer_byte_rate", 100)
        topic_id = start_at_zero(node.admin, "mine", "mine")
        for _ in range(2):
            node.admin.call("Produce", 9, **produce_request("mine", batch(bytes(100_000))))
        first = Session(node.connect(), "mine", topic_id).fetch()
        assert values(first, "last_offset") == [0]
        assert first["throttle_time_ms"] > 0
        assert values(Session(node.connect(), "mine", topic_id).fetch(), "last_offset") == []


def test_a_dead_letter_topic_is_created_if_the_broker_allows_it(tmp_path: Path) -> None:
    def letters() -> bytes:
        return values(node.admin.call("Fetch", 12, **fetch_request("dlq.mine")), "records")[0] or b""

    with shared_node(tmp_path, LONG_LOCKS, "errors.deadletterqueue.auto.create.topics.enable=true") as node:
        configs = [{"name": "errors.deadletterqueue.topic.name", "value": "dlq.mine"}]
        group = {"resource_type": 32, "resource_name": "mine", "configs": configs}
        node.admin.call_until_ok("IncrementalAlterConfigs", 1, resources=[group])
        node.admin.call("Produce", 9, **produce_request("mine", batch(b"secret")))
        session = Session(node.connect(), "mine", start_at_zero(node.admin, "mine", "mine"))
        session.fetch()
        assert session.acknowledge([REJECT]) == []
        until(lambda: b"__dlq.errors.offset" in letters(), "a dead letter")
        assert b"secret" not in letters()


def test_closing_a_session_on_one_node_keeps_the_locks_on_another(tmp_path: Path) -> None:
    """librdkafka #5508."""

    def lags() -> list[int]:
        return values(
            coordinator.call("DescribeShareGroupOffsets", 1, groups=[{"group_id": "g", "topics": None}]), "lag"
        )

    with Cluster(tmp_path, LONG_LOCKS) as cluster, Connection(cluster.nodes[0].bootstrap) as admin:
        admin.call_until_ok("CreateTopics", 7, **new_topic("t", 2))
        found = admin.call_until_ok("FindCoordinator", 3, key="g")
        leaders = [cluster.leader("t", index).bootstrap for index in range(2)]
        assert leaders[0] != leaders[1]
        with (
            Connection(f"{found['host']}:{found['port']}") as coordinator,
            Connection(leaders[0]) as one,
            Connection(leaders[1]) as other,
        ):
            topic_id = start_at_zero(coordinator, "g", "t", 2)
            closed = Session(one, "g", topic_id, 0, "m")
            kept = Session(other, "g", topic_id, 1, "m")
            for session in (closed, kept):
                data = [{"name": "t", "partition_data": [{"index": session.index, "records": batch()}]}]
                session.connection.call_until_ok("Produce", 9, acks=-1, timeout_ms=600_000, topic_data=data)
                until(lambda session=session: values(session.fetch(), "delivery_count") == [1], "a record")
            assert not errors(one.call("ShareAcknowledge", 2, **closed.ids, share_session_epoch=-1))
            assert values(Session(one, "g", topic_id).fetch(), "delivery_count") == [2]
            assert kept.acknowledge([ACCEPT]) == []
            until(lambda: lags() == [1, 0], lags)
