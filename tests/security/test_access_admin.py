"""Users, ACLs, quotas and features through the command line, `Admin` and kafka-python, and denied calls."""

from __future__ import annotations

import json
import os
import pty
import stat
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict, astuple, dataclass
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater.types import Acl, AclFilter, ClientQuotas
from kafka import KafkaAdminClient, errors
from kafka.admin import (
    ACL,
    ACLFilter,
    ACLOperation,
    ACLPermissionType,
    ACLResourcePatternType,
    ResourcePattern,
    ResourcePatternFilter,
    ResourceType,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)
from support import server as servers
from support.secured_kafka import PASSWORD, kafka_with_acls
from support.secured_server import SERVERS
from support.waiting import until

Fresh = Callable[[str], str]
BOTH = {"SCRAM-SHA-256": 4096, "SCRAM-SHA-512": 4096}
# Longer than the test may run, so a call that retries a denial until its timeout fails the test.
PATIENT = {"default_api_timeout_ms": 3_600_000}


@dataclass
class Secured:
    """A server with ACLs and both SCRAM mechanisms."""

    address: str
    admin_file: Path
    """The `client.properties` file of a super user."""
    protocol: dict[str, str]
    """The settings of every user, under kafka-python's names."""

    def login(self, user: str, password: str = PASSWORD, bits: int = 512) -> dict[str, Any]:
        credentials = {"sasl_plain_username": user, "sasl_plain_password": password}
        return {**self.protocol, "sasl_mechanism": f"SCRAM-SHA-{bits}", **credentials}

    def accepts(self, **settings: Any) -> bool:
        try:
            with headwater.Admin(self.address, **settings) as admin:
                admin.describe_cluster()
        except headwater.errors.AuthenticationError:
            return False
        return True

    def run(self, command: str, *more: object, stdin: str = "", code: int = 0) -> subprocess.CompletedProcess[bytes]:
        arguments = [*command.split(), *map(str, more)]
        file = [] if "-F" in arguments else ["-F", str(self.admin_file)]
        done = servers.headwater(*arguments, *file, stdin=stdin, check=False)
        assert done.returncode == code, done.stderr.decode()
        return done

    def json(self, command: str) -> Any:
        return json.loads(self.run(command, "--json").stdout)


@contextmanager
def headwater_with_acls(data: Path) -> Iterator[str]:
    settings = [
        f"listeners=SASL_PLAINTEXT://127.0.0.1:{servers.free_port()}",
        "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
        f"headwater.initial.users=admin:{PASSWORD}",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
        *(f"{name}={value}" for name, value in servers.QUICK_GROUPS.items()),
    ]
    with servers.Server(data / "data", *settings) as server:
        yield server.bootstrap


@pytest.fixture(scope="module", params=SERVERS)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    folder = tmp_path_factory.mktemp("secured")
    with {"headwater": headwater_with_acls, "kafka": kafka_with_acls}[request.param](folder) as address:
        (folder / "admin.properties").write_text(
            f"bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
            f"sasl.username=admin\nsasl.password={PASSWORD}\n"
        )
        yield Secured(address, folder / "admin.properties", {"security_protocol": "SASL_PLAINTEXT"})


@pytest.fixture
def admin(server: Secured) -> Iterator[headwater.Admin]:
    with headwater.Admin(server.address, config_file=server.admin_file) as client:
        yield client


@pytest.fixture
def user(server: Secured, admin: headwater.Admin, fresh: Fresh) -> str:
    """A user without permissions."""
    name = fresh("user")
    admin.set_scram_credentials(name, PASSWORD)
    until(lambda: server.accepts(**server.login(name)))
    return name


@pytest.fixture
def topic(server: Secured, admin: headwater.Admin, fresh: Fresh) -> str:
    """A topic with one record."""
    name = fresh("topic")
    admin.create_topic(name, partitions=1)
    with headwater.Producer(server.address, config_file=server.admin_file) as producer:
        producer.produce(name, "first")
    return name


def until_allowed(holds: Callable[[], object]) -> None:
    """Also waits while the call is denied, because brokers apply an ACL after the controller has confirmed it."""

    def is_allowed_and_holds() -> object:
        with suppress(headwater.errors.AuthorizationError):
            return holds()
        return False

    until(is_allowed_and_holds)


def allow(admin: headwater.Admin, *acls: Acl) -> None:
    admin.create_acls(acls)
    until(lambda: all(admin.describe_acls(acl) for acl in acls))


def assert_denied(kind: str, *calls: Callable[[], object]) -> None:
    for call in calls:
        with pytest.raises(headwater.errors.AuthorizationError, match="headwater acl allow") as raised:
            call()
        assert (raised.value.code, raised.value.retriable) == (f"{kind}_AUTHORIZATION_FAILED", False)


@pytest.mark.long
def test_the_life_of_a_user(server: Secured, admin: headwater.Admin, topic: str, fresh: Fresh, tmp_path: Path) -> None:
    name = fresh("alice")
    file = tmp_path / "alice.properties"
    password = server.json(f"user create {name} --client-file {file}")["password"]
    until(lambda: {"user": name, "mechanisms": BOTH} in server.json("user list"))
    until(lambda: all(server.accepts(**server.login(name, password, bits)) for bits in (256, 512)))
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert PASSWORD not in file.read_text()
    assert b"already exists" in server.run(f"user create {name}", code=1).stderr

    denied = server.run(f"produce {topic} -F", file, stdin="second\n", code=1).stderr
    assert b"TOPIC_AUTHORIZATION_FAILED" in denied
    assert b"hint: an administrator" in denied
    for command in (f"consume {topic}", f"consume {topic} --group g", f"export {topic} --to {tmp_path / 'export'}"):
        assert b"_AUTHORIZATION_FAILED" in server.run(command, "-F", file, code=1).stderr
    assert b"CLUSTER_AUTHORIZATION_FAILED" in server.run(f"acl allow {name} all cluster -F", file, code=1).stderr
    server.run(f"acl allow {name} write topic {topic}")
    server.run(f"quota set user {name} produce 10MB/s")
    until(lambda: admin.describe_client_quotas({"user": name}))
    server.run(f"produce {topic} -F", file, stdin="second\n")

    server.run(f"user password {name} --client-file", file)
    until(lambda: server.accepts(config_file=file) and not server.accepts(**server.login(name, password)))
    # A rejected password and a file with other settings or permissions change nothing.
    text = file.read_text()
    server.run(f"user password {name} --iterations 1 --client-file", file, code=1)
    assert [path.read_text() for path in tmp_path.glob("alice.*")] == [text]
    for content, mode in [(text + "client.id=mine\n", 0o600), (text, 0o640)]:
        file.write_text(content)
        file.chmod(mode)
        assert b"hint: move it away" in server.run(f"user password {name} --client-file", file, code=1).stderr
        assert file.read_text() == content
    assert server.accepts(config_file=file)
    new = ' "quoted" \\ ä'
    other_file = tmp_path / "other.properties"
    options = "--password-stdin --mechanism scram-sha-512 --iterations 8192 --client-file"
    assert server.run(f"user password {name} {options}", other_file, stdin=f"{new}\n").stdout == b""
    until(lambda: admin.describe_scram_credentials(name) == {name: {"SCRAM-SHA-512": 8192}})
    until(lambda: server.accepts(config_file=other_file) and not server.accepts(config_file=file))
    assert server.accepts(**server.login(name, new))

    report = server.run(f"user delete {name}").stderr.decode()
    assert f"remaining ACL: allow User:{name} write topic {topic}\n" in report
    assert f"remaining quota: user {name} produce 10MB/s\n" in report
    until(lambda: not server.accepts(config_file=other_file))
    assert b"does not exist" in server.run(f"user password {name}", code=1).stderr
    server.run(f"user delete {name}", code=1)
    server.run(f"user delete {name} --if-exists")
    server.run(f"user create {name} --iterations 1 --client-file", tmp_path / "rejected", code=1)
    assert not (tmp_path / "rejected").exists()


def test_a_password_from_a_file_and_json_output(server: Secured, fresh: Fresh, tmp_path: Path) -> None:
    name = fresh("frank")
    (tmp_path / "password").write_text("from a file\n")
    created = server.json(f"user create {name} --mechanism SCRAM-SHA-512 --password-file {tmp_path / 'password'}")
    assert created == {"user": name, "mechanisms": ["SCRAM-SHA-512"], "password": None}
    until(lambda: server.accepts(**server.login(name, "from a file")))
    changed = server.json(f"user passwd {name}")
    assert changed["mechanisms"] == ["SCRAM-SHA-512"]
    until(lambda: server.accepts(**server.login(name, changed["password"])))


def test_a_terminal_does_not_show_the_password(server: Secured, fresh: Fresh) -> None:
    name = fresh("bob")
    terminal, inner = pty.openpty()
    command = [*servers.HEADWATER, "user", "create", name, "--password-stdin", "-F", str(server.admin_file)]
    with subprocess.Popen(command, stdin=inner, stderr=inner) as process:
        shown = b""
        for expected, answer in [(b"Password: ", b"typed\n"), (b"again: ", b"typed\n"), (b"created", b"echo\n")]:
            while expected not in shown:
                shown += os.read(terminal, 1024)
            os.write(terminal, answer)
    while b"echo" not in shown:
        shown += os.read(terminal, 1024)
    os.close(terminal)
    os.close(inner)
    assert process.returncode == 0
    assert b"typed" not in shown
    until(lambda: server.accepts(**server.login(name, "typed")))


@pytest.mark.long
def test_acl_commands(server: Secured, admin: headwater.Admin, fresh: Fresh) -> None:
    name = fresh("carol")
    stem = fresh("acl") + "."

    def listed(words: str) -> list[Acl]:
        return [Acl(**row) for row in server.json(f"acl list {words}")]

    server.run(f"acl allow {name} read,describe topic {stem} group {stem} --prefixed")
    server.run(f"acl deny {name} read topic {stem}secret --host 10.0.0.1")
    assert len(server.json(f"acl allow {name} describe-configs cluster")) == 1
    until(lambda: len(listed(name)) == 6)
    prefixed = Acl(f"User:{name}", "read", "topic", stem, "prefixed")
    denial = Acl(f"User:{name}", "read", "topic", f"{stem}secret", host="10.0.0.1", permission="deny")
    assert listed(f"read topic {stem}secret") == [prefixed, denial]
    assert listed(f"deny {name}") == listed(f"{name} --host 10.0.0.1") == [denial]
    rows = [line.split() for line in server.run(f"acl list {name} cluster").stdout.decode().splitlines()]
    assert rows[1:] == [["allow", f"User:{name}", "describe-configs", "cluster", "kafka-cluster", "literal", "*"]]

    assert b"--prefixed" in server.run(f"acl delete {name} read topic {stem}", code=1).stderr
    assert len(server.json(f"acl delete {name} --dry-run")) == 6
    assert server.json(f"acl delete {name} read topic {stem} --prefixed") == [asdict(prefixed)]
    assert len(server.json(f"acl delete {name}")) == 5
    server.run(f"acl delete {name} --if-exists")


@pytest.mark.long
def test_quota_commands(server: Secured, fresh: Fresh) -> None:
    name = fresh("dave")
    server.run(f"quota set user {name} default client-id produce 1MB/s consume 2MiB mutations 2.5/s requests 50%")
    server.run("quota set ip 10.0.0.7 connections 20/s")
    rates = {"producer_byte_rate": 1e6, "consumer_byte_rate": 2 << 20}
    quotas = {**rates, "controller_mutation_rate": 2.5, "request_percentage": 50}
    until(lambda: b"ip 10.0.0.7  connections  20/s" in server.run("quota list ip 10.0.0.7").stdout)
    assert server.json(f"quota list user {name}") == [{"entity": {"user": name, "client-id": None}, "quotas": quotas}]
    assert b"INVALID_REQUEST" in server.run(f"quota set user {name} connections 1/s", code=1).stderr
    server.run(f"quota delete user {name}", code=1)
    server.run(f"quota delete user {name} default client-id mutations request_percentage")
    until(lambda: server.json(f"quota list user {name}")[0]["quotas"] == rates)
    server.run(f"quota delete user {name} default client-id")
    server.run("quota delete ip 10.0.0.7")
    until(lambda: server.json(f"quota list user {name}") == [])


def test_features(server: Secured, admin: headwater.Admin) -> None:
    features = admin.describe_features()
    name = "headwater.metadata.version" if "headwater.metadata.version" in features else "metadata.version"
    level, supported, epoch = astuple(features[name])
    assert supported is not None
    assert supported[0] <= level <= supported[1]
    assert {"feature": name, "level": level, "supported": list(supported)} in server.json("cluster features")
    admin.update_features({name: level}, validate_only=True)
    with pytest.raises(headwater.errors.BrokerError, match=str(supported[1] + 1)):
        admin.update_features({name: supported[1] + 1})
    if name == "metadata.version":
        assert b"kafka-features.sh" in server.run("cluster upgrade --dry-run", code=1).stderr
    else:
        assert b"already" in server.run("cluster upgrade").stderr
    with closing(KafkaAdminClient(bootstrap_servers=server.address, **server.login("admin"))) as client:
        described = client.describe_features(send_request_to_controller=True)[name]
        assert (described["supported"], described["finalized"]) == (supported, (level, level))
        assert epoch is not None
        assert described["finalized_epoch"] >= epoch
        assert client.update_features({name: ("safe_downgrade", level)}, validate_only=True) == {name: "OK"}


def test_admin_calls(server: Secured, admin: headwater.Admin, user: str) -> None:
    assert admin.describe_scram_credentials([user, user]) == {user: BOTH}
    assert admin.describe_scram_credentials([]) == {}
    with pytest.raises(headwater.errors.BrokerError, match="password is empty"):
        admin.set_scram_credentials(user, "")
    admin.delete_scram_credentials(user, mechanisms="SCRAM-SHA-256")
    until(lambda: admin.describe_scram_credentials()[user] == {"SCRAM-SHA-512": 4096})
    admin.delete_scram_credentials(user)
    until(lambda: user not in admin.describe_scram_credentials())
    with pytest.raises(headwater.errors.BrokerError, match="RESOURCE_NOT_FOUND"):
        admin.delete_scram_credentials(user)

    acls = [Acl(f"User:{user}", "write", "topic", "t"), Acl(f"User:{user}", "all", "transactional_id", "t", "prefixed")]
    allow(admin, *acls)
    assert admin.describe_acls(AclFilter(principal=user)) == acls
    with pytest.raises(headwater.errors.BrokerError, match="INVALID_REQUEST"):
        admin.create_acls(Acl(user, "alter", "cluster", "misnamed"))
    with pytest.raises(headwater.errors.MisuseError, match="unknown operation `fly`"):
        admin.create_acls(Acl(user, "fly", "topic", "t"))
    assert admin.delete_acls(acls[0]) == acls[:1]
    assert admin.delete_acls([AclFilter(user), AclFilter("stranger")]) == acls[1:]

    entity = {"user": user, "client-id": "app"}
    admin.alter_client_quotas(entity, {"request_percentage": 10}, validate_only=True)
    admin.alter_client_quotas(entity, {"producer_byte_rate": 1000})
    until(lambda: admin.describe_client_quotas({"user": user}) == [ClientQuotas(entity, {"producer_byte_rate": 1000})])
    admin.alter_client_quotas(entity, {"producer_byte_rate": None})
    until(lambda: admin.describe_client_quotas(entity) == [])


def test_the_calls_of_kafka_python(server: Secured, user: str, fresh: Fresh) -> None:
    name = fresh("erin")
    pattern = ResourcePattern(ResourceType.GROUP, "g", ACLResourcePatternType.PREFIXED)
    acl = ACL(f"User:{name}", "*", ACLOperation.READ, ACLPermissionType.ALLOW, pattern)
    anything = ResourcePatternFilter(ResourceType.ANY, None, ACLResourcePatternType.ANY)
    of_user = ACLFilter(f"User:{name}", None, ACLOperation.ANY, ACLPermissionType.ANY, anything)
    with closing(KafkaAdminClient(bootstrap_servers=server.address, **server.login("admin"))) as client:
        assert client.create_acls([acl]) == {"succeeded": [acl], "failed": []}
        until(lambda: client.describe_acls(of_user) == ([acl], errors.NoError))
        assert client.delete_acls([of_user]) == [(of_user, [acl], errors.NoError)]

        changes = UserScramCredentialUpsertion(name, "SCRAM-SHA-512", b"new"), UserScramCredentialDeletion("x", 1)
        outcomes = client.alter_user_scram_credentials(changes)
        assert outcomes[name] is None
        assert outcomes["x"]
        until(lambda: server.accepts(**server.login(name, "new")))
        infos = [{"mechanism": ScramMechanism.SCRAM_SHA_512, "iterations": 4096}]
        described = client.describe_user_scram_credentials([name, "x"])
        assert described[name] == client.describe_user_scram_credentials()[name]
        assert described[name] == {"error": None, "credential_infos": infos}
        assert described["x"]["error"]
    with closing(KafkaAdminClient(bootstrap_servers=server.address, **server.login(user))) as client:
        assert client.create_acls([acl]) == {"succeeded": [], "failed": [errors.ClusterAuthorizationFailedError]}
        with pytest.raises(errors.ClusterAuthorizationFailedError):
            client.describe_acls(of_user)


def test_denied_admin_calls(server: Secured, user: str, topic: str, tmp_path: Path) -> None:
    with headwater.Admin(server.address, **server.login(user), **PATIENT) as admin:
        assert_denied(
            "TOPIC",
            lambda: admin.create_topic("denied"),
            lambda: admin.describe_topic(topic),
            lambda: admin.describe_topic_config(topic),
            lambda: admin.create_partitions(topic, 2),
            lambda: admin.delete_topics([topic, "other"]),
            lambda: admin.delete_records({(topic, 0): 1}),
            lambda: admin.list_offsets([(topic, 0)]),
            lambda: headwater.export(topic, server.address, tmp_path / "export", config=server.login(user) | PATIENT),
        )
        assert_denied(
            "GROUP", lambda: admin.lag("g"), lambda: admin.delete_groups("g"), lambda: admin.list_group_offsets("g")
        )
        assert_denied(
            "CLUSTER",
            admin.describe_acls,
            admin.describe_scram_credentials,
            admin.describe_client_quotas,
            admin.describe_broker_config,
            lambda: admin.delete_acls(AclFilter()),
            lambda: admin.set_scram_credentials("admin", "stolen"),
            lambda: admin.alter_client_quotas({"user": user}, {"producer_byte_rate": None}),
            lambda: admin.update_features({"any": 1}),
        )


def test_a_denied_producer_recovers(server: Secured, admin: headwater.Admin, user: str, topic: str) -> None:
    patient = {**server.login(user), "max_block_ms": 3_600_000, "delivery_timeout_ms": 3_600_000}
    with headwater.Producer(server.address, **patient) as producer:
        assert_denied("TOPIC", lambda: producer.send(topic, "x").result())
        allow(admin, Acl(user, "write", "topic", topic))
        until_allowed(lambda: producer.send(topic, "x").result())
        admin.delete_acls(AclFilter(user))
        until(lambda: not admin.describe_acls(AclFilter(user)))
        producer.produce(topic, "x")
        assert_denied("TOPIC", producer.flush)
    with headwater.Producer(server.address, transactional_id="t", **patient) as producer:
        assert_denied("TRANSACTIONAL_ID", producer.init_transactions)


def test_a_denied_consumer_recovers(server: Secured, admin: headwater.Admin, user: str, topic: str) -> None:
    patient = {**server.login(user), **PATIENT}
    allow(admin, Acl(user, "read", "group", user))
    with headwater.Consumer(server.address, [topic], group=user, auto_offset_reset="earliest", **patient) as consumer:
        assert_denied("TOPIC", consumer.poll, lambda: headwater.scan(topic, server.address, config=patient).count())
        allow(admin, Acl(user, "describe", "topic", topic))
        assert_denied("TOPIC", consumer.poll, lambda: headwater.scan(topic, server.address, config=patient).count())
        allow(admin, Acl(user, "read", "topic", topic))
        until_allowed(lambda: consumer.poll(timeout=1))
    group = f"{user}-other"
    with headwater.Consumer(server.address, group=group, auto_offset_reset="earliest", **patient) as consumer:
        consumer.assign([(topic, 0)])
        assert_denied("GROUP", lambda: consumer.position((topic, 0)), lambda: consumer.commit({(topic, 0): 0}))
        consumer.subscribe([topic])
        assert_denied("GROUP", consumer.poll, consumer.poll)
        allow(admin, Acl(user, "read", "group", group))
        until_allowed(lambda: consumer.poll(timeout=1))


# The simulation checks the same rules quickly, in `limit_tests.rs` of the client.
@pytest.mark.slow
def test_throttled_clients_wait(server: Secured, admin: headwater.Admin, user: str, topic: str) -> None:
    allow(admin, Acl(user, "all", "topic", topic, "prefixed"))
    admin.alter_client_quotas({"user": user}, {"producer_byte_rate": 10_000, "controller_mutation_rate": 0.5})
    until(lambda: admin.describe_client_quotas({"user": user}))
    # Brokers allow a burst of about ten seconds, which the first record exceeds by seven and the first topic by three.
    began = time.monotonic()
    with headwater.Producer(server.address, request_timeout_ms=6000, retries=0, **server.login(user)) as producer:
        producer.send(topic, bytes(175_000)).result()
        producer.send(topic, "late").result()
    assert time.monotonic() - began > 6

    def create(suffix: str, partitions: int, **settings: Any) -> None:
        # A new connection has no throttle time, so the broker rejects the request.
        with headwater.Admin(server.address, **server.login(user), **settings) as throttled:
            throttled.create_topic(f"{topic}-{suffix}", partitions=partitions)

    create("first", 7)
    create("retried", 30)
    with pytest.raises(headwater.errors.BrokerError, match="THROTTLING_QUOTA_EXCEEDED"):
        create("rejected", 1, default_api_timeout_ms=10_000)
