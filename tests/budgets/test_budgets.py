"""One user exceeds the budgets of a node, while the requests of another keep succeeding."""

from __future__ import annotations

import http.client
import os
import signal
import socket
import struct
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import headwater
import pytest
import requests
from support import abuse
from support.abuse import (
    ATTACKS,
    MEMORY,
    MIB,
    REJECTED,
    Node,
    commit,
    join,
    new_topic,
    normal_user,
    shared_node,
    until_rejected,
    with_state,
)
from support.members import Member
from support.secured_server import produce_request
from support.server import QUICK_GROUPS, Server, open_files_limit
from support.waiting import until
from support.wire import Connection, Message, batch, errors, values

LITTLE_STATE = with_state(2 * MIB)
HEALTH_CHECK = b"GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n"


@pytest.mark.slow
@pytest.mark.linux("prlimit and /proc")
@pytest.mark.parametrize("attack", ATTACKS)
def test_an_abusive_user_does_not_harm_another(tmp_path: Path, attack: Callable[[Node], None]) -> None:
    with shared_node(tmp_path, run_with=["prlimit", f"--data={2 << 30}"]) as node:
        with normal_user(node):
            attack(node)
        assert node.peak_bytes() < MEMORY


def hundred_producers(number: int) -> Message:
    partitions = [{"records": batch(b"", number * 100 + index, 0)} for index in range(100)]
    return {"acks": 1, "topic_data": [{"name": "mine", "partition_data": partitions}]}


def large_member(number: int) -> Message:
    ids = {"group_id": "mine", "member_id": str(number), "rebalance_timeout_ms": 1000, "topic_partitions": []}
    return ids | {"subscribed_topic_names": [f"mine{number}-{topic:0100}" for topic in range(200)]}


LONG_CONFIG = [{"name": "leader.replication.throttled.replicas", "value": "0:1," + " " * 30_000 + "1:1"}]
GROWING = {
    "JoinGroup": (3, lambda n: join(f"mine{n}", bytes(100_000))),
    "ConsumerGroupHeartbeat": (1, large_member),
    "InitProducerId": (4, lambda n: {"transactional_id": f"mine{n:030000}", "transaction_timeout_ms": 1000}),
    "CreateTopics": (7, lambda n: new_topic(f"mine{n}", configs=LONG_CONFIG)),
    "CreatePartitions": (3, lambda n: {"topics": [{"name": "mine", "count": 2 + 1000 * n, "assignments": None}]}),
    "Produce": (9, hundred_producers),
}


@pytest.mark.long
@pytest.mark.parametrize("api", GROWING)
def test_state_is_limited_for_each_user(tmp_path: Path, api: str) -> None:
    with shared_node(tmp_path, LITTLE_STATE) as node, normal_user(node):
        assert 0 < until_rejected(node, api, *GROWING[api]) < 100
        assert node.metric("budget_rejections_total", "state") > 0
        until(lambda: "raise `headwater.memory.bytes`" in node.server.log_text(), "a log line")
        # A repeated batch of a known producer, and a new producer of another user.
        assert not errors(
            node.connect().call("Produce", 9, **produce_request("mine", batch(b"", 0 if api == "Produce" else -1, 0)))
        )
        assert not errors(node.connect("alice").call("Produce", 9, **produce_request("hers", batch(b"", 1, 0))))


@pytest.mark.long
def test_new_partitions_are_assigned_once_the_user_has_room_for_them(tmp_path: Path) -> None:
    def offset(number: int) -> Message:
        return commit(f"mine{number:02000}", "mine")

    def assigned() -> int:
        return len(member.heartbeat()[0]["partitions"])

    with shared_node(tmp_path, LITTLE_STATE, "group.consumer.session.timeout.ms=60000") as node:
        member = Member(node.connect(), "consumer", "mine", "mine").join()
        groups = [offset(number)["group_id"] for number in range(until_rejected(node, "OffsetCommit", 8, offset))]
        rejections = node.metric("budget_rejections_total", "state")
        grown = [{"name": "mine", "count": 60, "assignments": None}]
        assert not errors(node.admin.call("CreatePartitions", 3, topics=grown, timeout_ms=60_000))
        until(lambda: assigned() == 1 and node.metric("budget_rejections_total", "state") > rejections, "a rejection")
        assert assigned() == 1
        assert not errors(member.connection.call("DeleteGroups", 2, groups_names=groups))
        until(lambda: assigned() == 60, "the new partitions")


def test_state_survives_a_restart_and_counts_until_it_is_deleted(tmp_path: Path) -> None:
    def offset(number: int) -> Message:
        return commit(f"mine{number:010000}", "mine", "kept")

    with shared_node(tmp_path, LITTLE_STATE) as node:
        count = until_rejected(node, "OffsetCommit", 8, offset)
    with shared_node(tmp_path, with_state(5 * MIB // 4)) as node:
        mallory = node.connect()
        groups = [offset(number)["group_id"] for number in range(count)]
        for group in groups:
            assert values(mallory.call("OffsetFetch", 7, group_id=group, topics=None), "metadata") == ["kept"]
        assert until_rejected(node, "OffsetCommit", 8, offset) == count, "existing groups keep committing"
        assert not errors(node.connect("alice").call("JoinGroup", 3, **join("hers")))
        assert not errors(mallory.call("DeleteGroups", 2, groups_names=groups))
        until(lambda: not errors(mallory.call("OffsetCommit", 8, **offset(count))), "room for a new group")


@pytest.mark.linux("a second loopback address")
def test_without_logins_each_address_is_a_user_and_sees_the_error(tmp_path: Path) -> None:
    quick = [f"{name}={value}" for name, value in QUICK_GROUPS.items()]
    with Server(tmp_path, LITTLE_STATE, *quick) as server, Connection(server.bootstrap) as one:
        one.call_until_ok("CreateTopics", 7, **new_topic("t"))
        one.call_until_ok("FindCoordinator", 3, key="g")
        assert any(REJECTED in errors(one.call("OffsetCommit", 8, **commit(f"{n:05000}", "t"))) for n in range(20_000))
        group = "g" * 30_000
        with headwater.Consumer(server.bootstrap, group_id=group) as consumer:
            consumer.subscribe(["t"])
            with pytest.raises(headwater.HeadwaterError, match=r"(?i)policy"):
                consumer.poll(timeout=100)
        with Connection(server.bootstrap, source="127.0.0.2") as other:
            other.call_until_ok("OffsetCommit", 8, **commit(group, "t"))


@pytest.mark.long
def test_one_user_cannot_occupy_the_connections_or_the_memory_of_either_port(tmp_path: Path) -> None:
    with shared_node(tmp_path, run_with=open_files_limit(800)) as node, normal_user(node):
        abuse.idle_http_connections(node, 110)
        for _ in range(25):
            node.start_http("topics/mine/tail")
        node.wait_until_waiting("reads", "http_budget")
        node.send_raw(20, struct.pack(">i", MIB))
        node.wait_until_waiting("requests")
        for _ in range(620):
            with suppress(ConnectionError):
                node.connect()
        assert node.metric("budget_rejections_total", "connections") > 0


@pytest.mark.linux("a backlog of 410 connections")
def test_a_burst_of_http_connections_does_not_close_those_of_another_user(tmp_path: Path) -> None:
    with shared_node(tmp_path, run_with=open_files_limit(800)) as node:
        for user in ("alice", "mallory"):
            node.get("/api/v1/session", user)
        os.kill(node.server.pid, signal.SIGSTOP)
        of_alice = []
        for _ in range(10):
            of_alice.append(node.start_http("topics/hers/records?limit=1", user="alice"))
            for _ in range(40):
                node.start_http("session")
        os.kill(node.server.pid, signal.SIGCONT)
        assert [connection.recv(12) for connection in of_alice] == [b"HTTP/1.1 200"] * 10


@pytest.mark.linux("addresses besides 127.0.0.1 on the loopback interface")
@pytest.mark.parametrize(("flooder", "sent"), [("127.0.0.1", b""), ("127.0.0.2", b""), ("127.0.0.2", HEALTH_CHECK)])
def test_a_flood_of_http_connections_does_not_close_a_health_check(tmp_path: Path, flooder: str, sent: bytes) -> None:
    def check_health(connection: socket.socket) -> None:
        connection.sendall(HEALTH_CHECK)
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            response.read()
            assert response.status == 200

    with shared_node(tmp_path, run_with=open_files_limit(800)) as node, ExitStack() as stack:
        address = "127.0.0.1", int(node.server.http_url.rpartition(":")[2])
        checker = stack.enter_context(socket.create_connection(address, 100))
        check_health(checker)
        flood = []
        for _ in range(150):
            flood.append(stack.enter_context(socket.create_connection(address, 100, (flooder, 0))))
            if sent:
                check_health(flood[-1])
        assert flood[0].recv(1) == b""
        check_health(checker)


def test_invented_assignments_do_not_harm_those_who_look_at_groups(tmp_path: Path) -> None:
    with shared_node(tmp_path) as node:
        mallory = node.connect()
        joined = mallory.call_until_ok("JoinGroup", 3, **join("mine"))
        member = {"member_id": joined["member_id"]}
        assignment = struct.pack(">hih30000si1000ii", 0, 1, 30_000, b"t" * 30_000, 1000, *range(1000), -1)
        sync = {"generation_id": joined["generation_id"], "assignments": [{**member, "assignment": assignment}]}
        mallory.call_until_ok("SyncGroup", 3, group_id="mine", **member, **sync)
        node.connect("alice").call_until_ok("OffsetCommit", 8, **commit("hers", "hers"))
        listed = node.get("/api/v1/groups", "admin")
        assert '"hers"' in listed
        assert "its assignments need more memory" in listed


def test_the_lists_of_a_request_are_limited(tmp_path: Path) -> None:
    with shared_node(tmp_path) as node:
        names = [f"mine{number}" for number in range(100)]
        fetched = node.connect().call("OffsetFetch", 8, groups=[{"group_id": name} for name in names * 2])
        assert values(fetched, "group_id") == names * 2
        assert errors(fetched) == ["INVALID_REQUEST"] * 100
        for name, count in [("t" * 30_000, 3000), ("mine", 270_000)]:
            with pytest.raises(ConnectionError):
                node.connect().call("DescribeProducers", 0, topics=[{"name": name, "partition_indexes": [0] * count}])


def test_a_class_behind_one_address_can_follow_a_topic_and_read_pages(tmp_path: Path) -> None:
    with Server(tmp_path) as server, Connection(server.bootstrap) as teacher, ExitStack() as students:
        teacher.call_until_ok("CreateTopics", 7, **new_topic("t"))
        for path in ["tail"] * 30 + ["records"]:
            response = requests.get(f"{server.http_url}/api/v1/topics/t/{path}", stream=True, timeout=100)
            assert students.enter_context(response).status_code == 200
