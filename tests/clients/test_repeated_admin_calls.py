"""An admin call whose response was lost is repeated. It reports a real conflict, but not its own effect."""

from __future__ import annotations

from collections.abc import Iterator

import headwater
import pytest
from headwater.errors import BrokerError
from headwater.types import Acl, AclFilter
from support.proxies import LossyProxy
from support.server import QUICK_GROUPS, free_port
from support.waiting import until
from support.wire import Connection

SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}


@pytest.fixture(scope="module")
def shared_proxy() -> Iterator[LossyProxy]:
    with LossyProxy() as proxy:
        proxy.target = f"127.0.0.1:{free_port()}"
        listeners = {"listeners": f"PLAINTEXT://{proxy.target}", "advertised.listeners": f"PLAINTEXT://{proxy.address}"}
        with headwater.Broker(config=QUICK_GROUPS | SETTINGS | listeners):
            yield proxy


@pytest.fixture
def proxy(shared_proxy) -> Iterator[LossyProxy]:
    yield shared_proxy
    assert not shared_proxy.losses


@pytest.fixture
def admin(proxy) -> Iterator[headwater.Admin]:
    with headwater.Admin(proxy.address, retry_backoff_ms=1, reconnect_backoff_ms=1) as admin:
        yield admin


def code_of(call, *arguments, **options):
    with pytest.raises(BrokerError) as raised:
        call(*arguments, **options)
    return raised.value.code


def test_a_topic_is_created_grown_and_deleted(proxy, admin):
    proxy.lose("CreateTopics")
    proxy.lose("CreateTopics")
    admin.create_topic("orders", partitions=2, topic_config={"retention.ms": 5000})
    proxy.lose("CreateTopics")
    assert code_of(admin.create_topic, "orders", partitions=2) == "TOPIC_ALREADY_EXISTS"

    proxy.lose("CreatePartitions")
    admin.create_partitions("orders", 3)
    assert len(admin.describe_topic("orders").partitions) == 3
    for count in 3, 2, 10**9:
        proxy.lose("CreatePartitions")
        assert code_of(admin.create_partitions, "orders", count) in ("INVALID_PARTITIONS", "POLICY_VIOLATION")

    proxy.lose("DeleteTopics")
    admin.delete_topics("orders")
    assert "orders" not in admin.list_topics()
    proxy.lose("DeleteTopics")
    assert code_of(admin.delete_topics, "orders") == "UNKNOWN_TOPIC_OR_PARTITION"


@pytest.mark.parametrize("theirs", [{"partitions": 3}, {"partitions": 2, "topic_config": {"retention.ms": 1}}])
def test_another_topic_that_appears_between_the_attempts_is_a_conflict(proxy, admin, theirs):
    def replace():
        with headwater.Admin(proxy.address) as other:
            other.delete_topics("contested")
            other.create_topic("contested", **theirs)

    proxy.lose("CreateTopics", replace)
    ours = {"partitions": 2, "topic_config": {"retention.ms": 5000}}
    assert code_of(admin.create_topic, "contested", **ours) == "TOPIC_ALREADY_EXISTS"
    admin.delete_topics("contested")


def test_a_user_who_may_not_describe_the_topic_gets_no_false_conflict(proxy, admin):
    admin.create_acls(Acl("ANONYMOUS", "create", "topic", "hidden"))
    proxy.lose("CreateTopics")
    with pytest.raises(BrokerError, match=r"the outcome is unknown.*\nhint: .*`describe`") as raised:
        admin.create_topic("hidden")
    assert (raised.value.kind, raised.value.code) == ("outcome_unknown", None)

    assert code_of(admin.create_topic, "hidden") == "TOPIC_ALREADY_EXISTS"
    proxy.lose("CreateTopics")
    admin.create_topic("hidden", exist_ok=True)
    admin.delete_acls(AclFilter(principal="ANONYMOUS"))
    assert "hidden" in admin.list_topics()


def test_offsets_and_a_group_are_deleted(proxy, admin):
    admin.create_topic("read")
    admin.alter_group_offsets("old", {("read", 0): 0})
    proxy.lose("OffsetDelete")
    admin.delete_group_offsets("old", [("read", 0)])
    assert admin.list_group_offsets("old") == {}

    admin.alter_group_offsets("old", {("read", 0): 0})
    proxy.lose("DeleteGroups")
    admin.delete_groups("old")
    proxy.lose("DeleteGroups")
    assert code_of(admin.delete_groups, "old") == "GROUP_ID_NOT_FOUND"


def test_a_member_is_removed(proxy, admin):
    with Connection(proxy.target) as connection:
        protocols = [{"name": "range", "metadata": b""}]
        join = {"session_timeout_ms": 600_000, "rebalance_timeout_ms": 600_000, "protocols": protocols}
        member = connection.call_until_ok("JoinGroup", 3, group_id="workers", protocol_type="tests", **join)
        proxy.lose("LeaveGroup")
        admin.remove_group_members("workers", member["member_id"])
        proxy.lose("LeaveGroup")
        assert code_of(admin.remove_group_members, "workers", member["member_id"]) == "UNKNOWN_MEMBER_ID"


def test_a_user_is_deleted(proxy, admin):
    admin.set_scram_credentials("alice", "a password", mechanisms="SCRAM-SHA-256")
    until(lambda: "alice" in admin.describe_scram_credentials(), "there is no user")
    proxy.lose("AlterUserScramCredentials")
    admin.delete_scram_credentials("alice", mechanisms="SCRAM-SHA-256")
    proxy.lose("AlterUserScramCredentials")
    assert code_of(admin.delete_scram_credentials, "alice", mechanisms="SCRAM-SHA-256") == "RESOURCE_NOT_FOUND"


def test_deleted_acls_are_returned(proxy, admin):
    admin.create_acls(Acl("alice", "read", "topic", "orders"))
    stored = admin.describe_acls()
    assert len(stored) == 1
    for expected in stored, []:
        proxy.lose("DeleteAcls")
        assert admin.delete_acls(AclFilter(principal="alice")) == expected
