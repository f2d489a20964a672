"""Every interface rejects the ACLs, users and quotas that would never apply, and can delete those that exist."""

from __future__ import annotations

from urllib.parse import quote

import headwater
import pytest
from headwater.errors import MisuseError
from headwater.types import Acl
from support.rest import Rest
from support.server import headwater as command

AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
DENIAL = {
    "principal": "alice",
    "operation": "read",
    "resource_type": "topic",
    "resource_name": "t",
    "host": "*",
    "permission": "deny",
}


@pytest.fixture(scope="module")
def broker():
    with headwater.Broker(config=AUTHORIZER) as broker:
        yield broker


@pytest.fixture
def admin(broker):
    with headwater.Admin(broker) as admin:
        yield admin
        assert not admin.describe_acls()
        assert not admin.describe_scram_credentials()
        assert not admin.describe_client_quotas()


@pytest.fixture(scope="module")
def rest(broker):
    return Rest(broker.console().url)


def rejection(call, *arguments):
    with pytest.raises(MisuseError) as caught:
        call(*arguments)
    assert caught.value.hint
    return str(caught.value)


def command_error(broker, *words, code=2):
    done = command(*words, "-b", broker.bootstrap_servers, check=False)
    assert done.returncode == code
    return done.stderr.decode()


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"principal": "user:alice"}, "no client has the principal"),
        ({"principal": "User:alice "}, "no client has the principal"),
        ({"principal": "User: alice"}, "no client has the principal"),
        ({"principal": "User:User:alice"}, "no client has the principal"),
        ({"principal": "User:"}, "has no name"),
        ({"principal": "team-*"}, "would not be a wildcard"),
        ({"host": "localhost"}, "not an IP address"),
        ({"host": "10.0.0.*"}, "not an IP address"),
        ({"resource_name": "logs-*"}, "would not be a wildcard"),
        ({"resource_type": "group", "resource_name": "g "}, "a space at one end"),
        ({"resource_type": "group", "operation": "write"}, "has no operation"),
    ],
    ids=str,
)
def test_an_acl_that_denies_nothing(broker, admin, rest, fields, problem):
    acl = DENIAL | fields
    assert problem in rejection(admin.create_acls, [Acl(**DENIAL), Acl(**acl)])
    assert problem in rest.fails(422, "POST", "acls", acl)["message"]
    words = [acl[name] for name in ("principal", "operation", "resource_type", "resource_name")]
    assert problem in command_error(broker, "acl", "deny", *words, "--host", acl["host"])


def test_headwater_has_no_other_principals_than_users(broker, admin, rest):
    acl = DENIAL | {"principal": "Group:ops"}
    assert "only has users" in rejection(admin.create_acls, Acl(**acl))
    assert "only has users" in rest.fails(400, "POST", "acls", acl)["message"]
    assert "only has users" in command_error(broker, "acl", "deny", "Group:ops", "read", "topic", "t", code=1)


@pytest.mark.parametrize("principal", ["*", "User:CN=Ann Lee,O=Shop", "CN=*", "User:arn:team:etl", "åse"])
def test_unusual_principals_that_can_match(admin, principal):
    acl = Acl(**DENIAL | {"principal": principal, "host": "::1"})
    admin.create_acls(acl)
    assert len(admin.delete_acls(acl)) == 1


@pytest.mark.parametrize("name", ["bob ", "\u00a0bob", "User:carol", "user:carol", "*"])
def test_a_user_or_a_quota_that_names_nobody(broker, admin, rest, name):
    rejection(admin.set_scram_credentials, name, "secret")
    rest.fails(422, "PUT", f"users/{quote(name)}", {"password": "secret"})
    command_error(broker, "user", "create", name)
    quota = {"entity": {"user": name}, "values": {"producer_byte_rate": 1000}}
    rejection(admin.alter_client_quotas, *quota.values())
    rest.fails(422, "PATCH", "quotas", quota)
    command_error(broker, "quota", "set", "user", name, "produce", "1MB/s")


def test_entries_from_other_tools_can_be_restored_and_deleted(broker, admin, rest, tmp_path):
    import confluent_kafka.admin as other

    client = other.AdminClient({"bootstrap.servers": broker.bootstrap_servers})
    resource = other.ResourceType.TOPIC, "t", other.ResourcePatternType.LITERAL
    acl = other.AclBinding(*resource, "user:alice", "localhost", other.AclOperation.READ, other.AclPermissionType.DENY)
    user = other.UserScramCredentialUpsertion(
        "bob ", other.ScramCredentialInfo(other.ScramMechanism.SCRAM_SHA_256, 4096), b"secret"
    )
    for future in [*client.create_acls([acl]).values(), *client.alter_user_scram_credentials([user]).values()]:
        future.result()
    headwater.Producer(broker).send("t", "a").result()
    headwater.copies.backup(broker, tmp_path / "backup")
    with headwater.Broker(config=AUTHORIZER) as target:
        headwater.copies.restore(tmp_path / "backup", target)
        assert headwater.Admin(target).describe_acls() == admin.describe_acls()
    rest.call("DELETE", "acls", params=DENIAL | {"principal": "user:alice", "host": "localhost"})
    rest.call("DELETE", "users/bob%20")
    rest.call("PATCH", "quotas", {"entity": {"user": "User:alice"}, "values": {"producer_byte_rate": None}})
