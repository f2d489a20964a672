"""Groups with the consumer protocol (KIP-848). The tests with the fixture `bootstrap` also pass on Apache Kafka."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import confluent_kafka
import headwater
import pytest
from support.abuse import commit, new_topic
from support.cluster import Cluster
from support.members import Member
from support.programs import consumer_command, running
from support.server import QUICK_GROUPS, shared_server
from support.waiting import until
from support.wire import Connection, Message, errors, values

PARTITIONS = 6
SHORT_TIMES = {"group.consumer.min.heartbeat.interval.ms": 100}
SLOW = [pytest.mark.external, pytest.mark.slow]
Fresh = Callable[[str], str]


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with shared_server(tmp_path_factory.mktemp("groups"), QUICK_GROUPS | SHORT_TIMES) as server:
        yield server.bootstrap


class Group(ExitStack):
    """A topic, and a group with the same name whose members are programs."""

    def __init__(self, bootstrap: str, name: str) -> None:
        super().__init__()
        self.bootstrap = bootstrap
        self.name = name
        self.admin = self.enter_context(headwater.Admin(bootstrap))
        self.admin.create_topic(name, partitions=PARTITIONS)
        self.admin.alter_group_config(name, {"consumer.heartbeat.interval.ms": 200})
        self.programs: list[subprocess.Popen[bytes]] = []
        self.received: list[tuple[int, int, int]] = []
        self.end = 0

    def start(self, client: str, protocol: str = "consumer") -> None:
        number = len(self.programs)
        command = consumer_command(client, self.bootstrap, self.name, self.name)
        program = running([*command, protocol], lambda partition, at, _: self.received.append((at, partition, number)))
        self.programs.append(self.enter_context(program))

    def stable(self, group_type: str, members: int) -> headwater.types.GroupDescription:
        def is_stable() -> bool:
            assert all(program.poll() is None for program in self.programs), "a member has failed"
            try:
                found = self.admin.describe_group(self.name)
            except headwater.errors.BrokerError:
                return False
            counts = [len(member.assignment) for member in found.members if member.assignment]
            return (found.group_type, found.state, len(counts), sum(counts)) == (
                group_type,
                "Stable",
                members,
                PARTITIONS,
            )

        until(is_stable, lambda: self.admin.describe_group(self.name))
        return self.admin.describe_group(self.name)

    def check(self, group_type: str = "consumer") -> None:
        """Writes a record to each partition. All programs must get some, and no record may be delivered twice."""
        self.stable(group_type, len(self.programs))
        with headwater.Producer(self.bootstrap) as producer:
            for partition in range(PARTITIONS):
                producer.produce(self.name, "value", partition=partition)
        self.end += 1
        until(lambda: [row.committed for row in self.admin.lag(self.name)] == [self.end] * PARTITIONS, "commits")
        expected = [(offset, partition) for offset in range(self.end) for partition in range(PARTITIONS)]
        until(lambda: len(self.received) >= len(expected), "records")
        assert sorted(record[:2] for record in self.received) == expected
        assert len({number for _, _, number in self.received[-PARTITIONS:]}) == len(self.programs)


@pytest.fixture
def group(bootstrap: str, fresh: Fresh) -> Iterator[Group]:
    with Group(bootstrap, fresh("group")) as created:
        yield created


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "others"),
    [
        ("confluent", ["headwater"]),
        pytest.param("franz_go", ["headwater"], marks=pytest.mark.external),
        pytest.param("java", ["headwater", "confluent", "franz_go"], marks=SLOW),
    ],
)
def test_a_client_reads_alone_and_then_with_others(group: Group, first: str, others: list[str]) -> None:
    group.start(first)
    group.check()
    for client in others:
        group.start(client)
    group.check()


@pytest.mark.parametrize(
    "clients",
    [
        pytest.param(["headwater", "java"], marks=SLOW, id="range"),
        pytest.param(["kafka_python", "aiokafka"], marks=pytest.mark.slow, id="roundrobin"),
        pytest.param(["confluent"], marks=pytest.mark.slow, id="librdkafka"),
        pytest.param(["franz_go"], marks=pytest.mark.external, id="cooperative"),
    ],
)
def test_a_running_classic_group_migrates_and_returns(group: Group, clients: list[str]) -> None:
    for client in clients:
        group.start(client, "classic")
    group.check("classic")
    with headwater.Consumer(group.bootstrap, group.name, group=group.name, group_protocol="consumer") as new:
        until(lambda: new.poll(timeout=0.1) or len(new.assignment()) == PARTITIONS // (len(clients) + 1), "partitions")
        group.stable("consumer", len(clients) + 1)
    group.check("classic")
    group.start("confluent")
    group.check()


@pytest.mark.slow
@pytest.mark.external
def test_members_keep_their_partitions_when_the_coordinator_is_killed(tmp_path: Path) -> None:
    settings = [f"{name}={value}" for name, value in SHORT_TIMES.items()]
    with Cluster(tmp_path, *settings) as cluster, Group(cluster.bootstrap, "readers") as group:
        for client in ("java", "confluent", "franz_go", "headwater"):
            group.start(client)
        group.check()
        before = group.stable("consumer", 4)
        cluster.coordinator("__consumer_offsets", group.name).kill()
        group.check()
        assert group.stable("consumer", 4) == before


def test_a_static_member_with_a_pattern_returns_without_a_new_epoch(group: Group) -> None:
    settings = {"bootstrap.servers": group.bootstrap, "group.id": group.name, "group.protocol": "consumer"}
    seen = set()
    for _ in range(2):
        with confluent_kafka.Consumer(settings | {"group.instance.id": "a", "group.remote.assignor": "range"}) as one:
            one.subscribe([f"^{group.name}x?"])
            until(lambda: one.poll(0.05) or one.assignment(), "partitions")
            found = group.stable("consumer", 1)
            seen.add((found.protocol, found.epoch))
    assert [assignor for assignor, _ in seen] == ["range"]


def test_our_static_member_joins_again_after_it_is_fenced(group: Group) -> None:
    name = group.name
    group.admin.alter_group_config(name, {"consumer.assignment.interval.ms": 0})
    with (
        headwater.Consumer(group.bootstrap, name, group=name, group_protocol="consumer", group_instance_id="a") as ours,
        Connection(group.bootstrap) as connection,
    ):
        until(lambda: ours.poll(timeout=0.05) or ours.assignment(), "partitions")
        found = group.stable("consumer", 1)
        # Raise its epoch without its knowledge.
        double = Member(connection, "consumer", name, "missing")
        double.ids["member_id"] = found.members[0].member_id
        double.epoch = found.epoch or 0
        assert not double.heartbeat()
        until(lambda: ours.poll(timeout=0.05) or group.admin.describe_group(name).members[0].assignment, "a new join")


@pytest.fixture
def member(group: Group) -> Iterator[Member]:
    with Connection(group.bootstrap) as connection:
        yield Member(connection, "consumer", group.name, group.name).join()


def heartbeat(member: Member, version: int = 1, **changes: Any) -> Message:
    return member.connection.call("ConsumerGroupHeartbeat", version, **member.request() | changes)


def test_the_errors_of_heartbeats(member: Member, fresh: Fresh) -> None:
    join = {"member_id": "other", "member_epoch": 0, "topic_partitions": []}
    cases: list[tuple[Message, str]] = [
        ({"member_epoch": 99}, "FENCED_MEMBER_EPOCH"),
        ({"member_id": "other"}, "UNKNOWN_MEMBER_ID"),
        ({"member_id": "other", "member_epoch": -1}, "UNKNOWN_MEMBER_ID"),
        ({"instance_id": "a"}, "UNKNOWN_MEMBER_ID"),
        ({"group_id": fresh("missing")}, "GROUP_ID_NOT_FOUND"),
        ({"group_id": fresh("missing"), "member_epoch": -1}, "GROUP_ID_NOT_FOUND"),
        ({"member_epoch": -2}, "INVALID_REQUEST"),
        ({"member_epoch": 0}, "INVALID_REQUEST"),
        (join | {"member_id": ""}, "INVALID_REQUEST"),
        (join | {"topic_partitions": None}, "INVALID_REQUEST"),
        (join | {"server_assignor": "sticky"}, "UNSUPPORTED_ASSIGNOR"),
        (join | {"subscribed_topic_regex": "a)|(b"}, "INVALID_REGULAR_EXPRESSION"),
        (join | {"subscribed_topic_regex": "(?=a)"}, "INVALID_REGULAR_EXPRESSION"),
        (join | {"member_id": "fourth", "subscribed_topic_regex": r"none[\w-.]+\d-"}, "NONE"),
        (join | {"instance_id": "a"}, "NONE"),
        (join | {"instance_id": "a", "member_id": "third"}, "UNRELEASED_INSTANCE_ID"),
        ({"instance_id": "a"}, "FENCED_INSTANCE_ID"),
    ]
    assert [(changes, heartbeat(member, **changes)["error_code"]) for changes, _ in cases] == cases
    assert heartbeat(member, 0, **join | {"member_id": ""})["member_id"]


def test_a_pattern_matches_whole_names_and_later_topics(member: Member) -> None:
    def create(suffix: str) -> bytes:
        return values(member.connection.call("CreateTopics", 7, **new_topic(member.topic + suffix)), "topic_id")[0]

    expected = {member.assigned[0]["topic_id"]}
    create(".a-longer")
    response = heartbeat(member, subscribed_topic_regex=rf"\Q{member.topic}.\E\w{{1,200}}")
    member.epoch = response["member_epoch"]
    expected.add(create(".a"))
    until(lambda: len(member.heartbeat()) > 1, "the new topic")
    assert set(values(member.assigned, "topic_id")) == expected


def test_offsets_need_the_epoch_of_the_member(member: Member) -> None:
    call = member.connection.call
    name = member.topic
    first = member.epoch
    member.epoch = heartbeat(member, subscribed_topic_names=[name, "missing"])["member_epoch"]
    until(lambda: member.heartbeat() and member.epoch == first + 2, "a new epoch")
    member.connection.call_until_ok("FindCoordinator", 3, key=name, key_type=1)
    ids = member.connection.call_until_ok("InitProducerId", 4, transactional_id=name, transaction_timeout_ms=600_000)
    producer = {"transactional_id": name, "producer_id": ids["producer_id"], "producer_epoch": ids["producer_epoch"]}
    offsets = commit(name, name) | member.ids
    offsets["topics"][0]["topic_id"] = member.assigned[0]["topic_id"]
    for api, version, epoch, expected in [
        ("OffsetCommit", 8, member.epoch, ["UNSUPPORTED_VERSION"]),
        ("OffsetCommit", 9, first, []),
        ("OffsetCommit", 10, first - 1, ["STALE_MEMBER_EPOCH"]),
        ("TxnOffsetCommit", 5, 99, ["ILLEGAL_GENERATION"]),
        ("TxnOffsetCommit", 6, 99, ["STALE_MEMBER_EPOCH"]),
        ("TxnOffsetCommit", 6, first, []),
    ]:
        request = offsets | {"generation_id_or_member_epoch": epoch} | (producer if "Txn" in api else {})
        assert errors(call(api, version, **request)) == expected, (api, version)
    assert errors(
        call("TxnOffsetCommit", 6, **request | {"topics": [{"topic_id": b"?" * 16, "partitions": [{}]}]})
    ) == ["UNKNOWN_TOPIC_ID"]
    assert not errors(call("EndTxn", 5, **producer, committed=True))
    for epoch, expected in [(first, ["STALE_MEMBER_EPOCH"]), (member.epoch, [])]:
        assert errors(call("OffsetFetch", 9, groups=[member.ids | {"member_epoch": epoch, "topics": None}])) == expected


def test_a_group_is_described_and_deleted(member: Member) -> None:
    call = member.connection.call
    name = member.topic
    (found,) = call("ConsumerGroupDescribe", 1, group_ids=[name])["groups"]
    fields = ("group_state", "group_epoch", "assignor_name", "member_type", "regex", "instance_id")
    assert [values(found, field)[0] for field in fields] == ["Stable", member.epoch, "uniform", 1, "", None]
    assert values(call("DescribeGroups", 5, groups=[name]), "group_state") == ["Dead"]
    listed = {"group_id": name, "protocol_type": "consumer", "group_state": "Stable", "group_type": "consumer"}
    assert listed in call("ListGroups", 5, types_filter=["consumer"])["groups"]
    assert errors(call("OffsetDelete", 0, group_id=name, topics=[{"name": name, "partitions": [{}]}])) == [
        "GROUP_SUBSCRIBED_TO_TOPIC"
    ]
    assert errors(call("DeleteGroups", 2, groups_names=[name])) == ["NON_EMPTY_GROUP"]
    member.leave()
    assert not errors(call("DeleteGroups", 2, groups_names=[name]))
    assert errors(call("ConsumerGroupDescribe", 1, group_ids=[name])) == ["GROUP_ID_NOT_FOUND"]
    assert errors(call("ConsumerGroupDescribe", 1, group_ids=[""])) == ["INVALID_GROUP_ID"]


def test_the_protocol_can_be_turned_off() -> None:
    with (
        headwater.Broker(config={"group.coordinator.rebalance.protocols": "classic"}) as broker,
        headwater.Consumer(broker, "topic", group="group", group_protocol="consumer") as consumer,
        pytest.raises(headwater.HeadwaterError, match="lacks `consumer`"),
    ):
        consumer.poll(timeout=60)
