"""Removed users, the audit log, and the recipes for passwords, on a node with the files of `headwater secure init`."""

from __future__ import annotations

import base64
import http.client
import re
import ssl
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import headwater
import pytest
from support import abuse
from support.members import Member
from support.rest import Rest, console
from support.secured_server import Acl, fetch_request
from support.server import Server, free_port
from support.server import headwater as command
from support.waiting import until
from support.wire import Connection, errors, values

PASSWORD = "first-secret"


class Node:
    def __init__(self, folder: Path) -> None:
        self.secrets = folder / "secrets"
        port = free_port()
        self.node_port = free_port()
        self.address = f"127.0.0.1:{port}"
        self.file = str(self.secrets / "client.properties")
        command("secure", "init", "--dir", str(self.secrets), "--hosts", f"{self.address}:{self.node_port}")
        settings = (
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
            "group.initial.rebalance.delay.ms=0",
            "group.consumer.session.timeout.ms=1800000",
        )
        self.server = Server(folder / "data", *settings, config_file=self.secrets / "node-1/server.properties")
        self.tls = ssl.create_default_context(cafile=self.secrets / "ca.pem")
        self.admin = headwater.Admin(self.address, config_file=self.file)

    def add_user(self, user: str) -> None:
        self.admin.set_scram_credentials(user, PASSWORD)
        self.admin.create_acls([headwater.types.Acl(user, "read", kind, user) for kind in ("topic", "group")])

    def log_in(self, user: str, **options: str) -> Connection:
        connection = Connection(self.address, tls=self.tls, **options)
        assert errors(connection.authenticate("PLAIN", f"\0{user}\0{PASSWORD}".encode())) == []
        return connection

    def join(self, user: str) -> None:
        """Adds a member that would stay for half an hour without a connection."""
        with self.log_in(user) as connection:
            connection.call_until_ok("FindCoordinator", 1, key=user)
            request = {"session_timeout_ms": 1_800_000, "protocol_type": "test", "protocols": [{"name": "p"}]}
            joined = connection.call_until_ok("JoinGroup", 0, group_id=user, **request)
            member = {name: joined[name] for name in ("member_id", "generation_id")}
            connection.call_until_ok("SyncGroup", 0, group_id=user, **member)

    def rest(self, **options: object) -> Rest:
        return Rest(self.server.http_url, verify=str(self.secrets / "ca.pem"), **options)

    def lines(self, *parts: str) -> list[str]:
        return [line for line in list(self.server.log) if all(part in line for part in parts)]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    node = Node(tmp_path_factory.mktemp("access"))
    with node.server, node.admin:
        node.add_user("other")
        node.admin.create_acls([headwater.types.Acl("other", "describe", "group", "*")])
        node.join("other")
        yield node


def members(connection: Connection, group: str) -> list[str]:
    return values(connection.call_until_ok("DescribeGroups", 0, groups=[group]), "member_id")


@pytest.mark.long
@pytest.mark.parametrize("user", ["deleted", "changed", "recreated"])
def test_access_ends_with_the_password(node: Node, user: str) -> None:
    node.add_user(user)
    node.admin.create_topic(user)
    node.join(user)
    caller = node.rest(auth=(user, PASSWORD))
    session = node.rest(headers={"Headwater-Token": caller.call("POST", "session")["token"]})
    events = session.tail(user)
    next(events)
    with node.log_in(user) as idle, node.log_in(user) as waiting, node.log_in("other") as other:
        waiting.write_frame(waiting.encode("Fetch", 12, **fetch_request(user), min_bytes=1, max_wait_ms=3_600_000))
        assert members(other, user)
        if user != "changed":
            node.admin.delete_scram_credentials(user)
        if user != "deleted":
            node.admin.set_scram_credentials(user, PASSWORD if user == "recreated" else "second-secret")
        session.fails(401, "GET", "session")
        assert caller.send("GET", "session").status_code == (200 if user == "recreated" else 401)
        for connection in (idle, waiting):
            with pytest.raises(ConnectionError):
                connection.read_frame()
        assert [event["data"]["code"] for event in events] == ["LOGIN_REQUIRED"]
        until(lambda: not members(other, user), "the member is removed")
        assert members(other, "other")
    until(lambda: node.lines("access ended", f"User:{user}"), "the audit entry")


def test_the_next_coordinator_knows_the_user_of_a_member(node: Node) -> None:
    node.add_user("absent")
    node.join("absent")
    node.server.stop()
    node.server.start()
    with node.log_in("other") as other:
        assert members(other, "absent")
        node.admin.delete_scram_credentials("absent")
        until(lambda: not members(other, "absent"), "the member is removed")


def test_a_pattern_follows_the_acls_and_its_member_is_removed_with_its_user(node: Node) -> None:
    user = "matcher"
    acl = headwater.types.Acl("matcher", "describe", "topic", "matched")
    node.add_user(user)
    for topic in (user, "matched"):
        node.admin.create_topic(topic)
    with node.log_in(user) as connection:
        member = Member(connection, "consumer", user, user).join()
        response = connection.call("ConsumerGroupHeartbeat", 1, **member.request(), subscribed_topic_regex="match.*")
        assert len(values(response, "topic_id")) == 1
        node.admin.create_acls([acl])
        until(lambda: len(member.heartbeat()) == 2, "the topic is assigned")
        node.admin.create_acls([replace(acl, permission="deny")])
        until(lambda: len(member.heartbeat()) == 1, "the topic is revoked")
    node.server.stop()
    node.server.start()
    assert node.admin.describe_group(user).members
    node.admin.delete_scram_credentials(user)
    until(lambda: not node.admin.describe_group(user).members, "the member is removed")


@pytest.mark.parametrize("kind", ["classic", "consumer", "share"])
def test_members_are_removed_from_the_groups_that_their_user_may_no_longer_read(tmp_path: Path, kind: str) -> None:
    """These users come from the settings. Like those with a certificate or a token, only ACLs can stop them."""

    def join(user: str, group: str, topic: str) -> None:
        if kind == "classic":
            node.connect(user).call_until_ok("JoinGroup", 3, **abuse.join(group) | {"protocol_type": "test"})
        else:
            Member(node.connect(user), kind, group, topic).join()

    def groups_in_use() -> list[str]:
        listed = node.admin.call("ListGroups", 5)["groups"]
        return sorted(group["group_id"] for group in listed if group["group_state"] != "Empty")

    long_sessions = [f"group.{name}.session.timeout.ms=600000" for name in ("consumer", "share")]
    with abuse.shared_node(tmp_path, *long_sessions) as node:
        node.create_acls(allowed := Acl("User:mallory", "Read", "Group", "granted"))
        for group in ("granted", "mine-denied", "mine-kept"):
            join("mallory", group, "mine")
        join("alice", "hers", "hers")
        node.create_acls(Acl("User:alice", "Read", "Group", "hers", permission="Deny", host="10.9.9.9"))
        node.create_acls(Acl("User:mallory", "Read", "Group", "mine-denied", permission="Deny"))
        until(lambda: groups_in_use() == ["granted", "hers", "mine-kept"], groups_in_use)
        node.delete_acls(allowed)
        until(lambda: groups_in_use() == ["hers", "mine-kept"], groups_in_use)


def test_only_the_transaction_of_a_deleted_user_is_aborted(node: Node) -> None:
    users = ["staying", "renewing", "leaving"]
    node.admin.create_topic("shared")
    node.admin.create_acls(
        [
            headwater.types.Acl("*", "write", "topic", "shared"),
            headwater.types.Acl("*", "write", "transactional_id", "*"),
        ]
    )
    for user in users:
        node.add_user(user)
        with node.log_in(user) as connection:
            connection.call_until_ok("FindCoordinator", 1, key=user, key_type=1)
            ids = connection.call_until_ok("InitProducerId", 0, transactional_id=user, transaction_timeout_ms=900_000)
            fields = {"transactional_id": user, "topics": [{"name": "shared", "partitions": [0]}]}
            fields |= {name: ids[name] for name in ("producer_id", "producer_epoch")}
            connection.call_until_ok(
                "AddPartitionsToTxn", 0, **{f"v3_and_below_{name}": one for name, one in fields.items()}
            )
    with node.log_in("other") as other:

        def states() -> list[str]:
            return values(other.call("DescribeTransactions", 0, transactional_ids=users), "transaction_state")

        assert states() == ["Ongoing"] * 3
        node.admin.set_scram_credentials("renewing", "second-secret")
        node.admin.delete_scram_credentials("leaving")
        until(lambda: states()[2] == "CompleteAbort", "the abort")
        assert states()[:2] == ["Ongoing"] * 2


def test_a_separate_console_notices_a_deleted_user(node: Node) -> None:
    node.add_user("remote")
    with console("-F", node.file, "--login") as (url, _):
        caller = Rest(url, auth=("remote", PASSWORD))
        caller.get("topics")
        node.admin.delete_scram_credentials("remote")
        caller.fails(401, "GET", "topics")


def test_a_stranger_cannot_log_denials_in_the_name_of_a_user(node: Node, capfd: pytest.CaptureFixture[str]) -> None:
    with console("-F", node.file, "--login", "--read-only") as (url, _):
        Rest(url, auth=("other", "wrong")).fails(403, "DELETE", "topics/payroll")
    [entry] = [line for line in capfd.readouterr().err.splitlines() if "topics/payroll" in line]
    assert "User:other" not in entry


def test_users_can_change_and_delete_themselves(node: Node) -> None:
    node.add_user("self")
    node.admin.create_acls([headwater.types.Acl("self", "alter", "cluster", "kafka-cluster")])
    # This mechanism is the first to change.
    login = ["-F", node.file, "-Xsasl.mechanism=SCRAM-SHA-256", "-Xsasl.username=self"]
    command("user", "password", "self", "--password-stdin", *login, f"-Xsasl.password={PASSWORD}", stdin="new")
    command("user", "delete", "self", *login, "-Xsasl.password=new")
    assert "self" not in node.admin.describe_scram_credentials()


def test_the_recipe_for_a_lost_password(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.admin.set_scram_credentials("forgetful", "lost")
    guide = (Path(__file__).parents[2] / "docs/guides/security.md").read_text()
    recipe = re.search(r"headwater (user password admin --bootstrap[^`]*)", guide)[1].replace("\\", "")
    recipe = recipe.replace("admin", "forgetful").replace("a.example:9192", f"127.0.0.1:{node.node_port}")
    monkeypatch.setenv("HEADWATER_CLIENT_CONFIG_FILE", node.file)
    monkeypatch.chdir(node.secrets / "node-1")
    done = command(*recipe.split(), "--password-file", "/dev/stdin", stdin=f"{PASSWORD}\n")
    assert b"ignoring" not in done.stderr
    with node.log_in("forgetful"):
        pass


def test_settings_can_come_from_a_pipe(node: Node) -> None:
    assert b"admin" in command("user", "list", "-F", "/dev/stdin", stdin=Path(node.file).read_text()).stdout


def test_every_denial_is_logged_or_counted_for_its_user(node: Node) -> None:
    node.add_user("noisy")
    with node.log_in("noisy") as noisy, node.log_in("other") as other:
        for _ in range(2):
            noisy.call("DeleteGroups", 0, groups_names=[f"g{number}" for number in range(500)])
        other.call("DeleteGroups", 0, groups_names=["payroll\nforged line"])
    node.server.stop()
    logged = len(node.lines("access denied", "User:noisy"))
    counts = re.findall(r"(?:repeated|dropped)=(\d+)", "".join(node.lines("entries left out", "User:noisy")))
    node.server.start()
    assert (logged < 500, logged + sum(map(int, counts))) == (True, 1000)
    assert node.lines("access denied", "User:other", "payroll", "forged line")


@pytest.mark.linux("a second loopback address")
@pytest.mark.parametrize(("password", "entry"), [(PASSWORD, "access denied"), ("wrong", "login failed")])
def test_http_entries_have_the_address_of_the_connection(node: Node, password: str, entry: str) -> None:
    login = base64.b64encode(f"other:{password}".encode()).decode()
    address = node.server.http_url.removeprefix("https://")
    with closing(http.client.HTTPSConnection(address, context=node.tls, source_address=("127.0.0.7", 0))) as client:
        client.request(
            "GET", "/api/v1/users", headers={"Authorization": f"Basic {login}", "X-Forwarded-For": "9.9.9.9"}
        )
        client.getresponse().read()
    until(lambda: node.lines(entry, "other", "peer=/127.0.0.7", "GET /api/v1/users", 'listener="HTTP"'), entry)
    assert not node.lines("9.9.9.9")


def test_the_start_and_the_promotion_of_a_copy_are_audited(node: Node) -> None:
    node.admin.create_topic("original")
    login = {"config_file": node.file}
    headwater.copies.clone(
        "original", node.address, source=node.address, prefix="new.", config=login, source_config=login
    )
    entry = ("mirror changed", "User:admin", 'topic="new.original"')
    until(lambda: all(node.lines(*entry, f'action="{one}"') for one in ("start", "promote")), "the audit entries")
