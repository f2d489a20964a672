"""Runs Headwater or Apache Kafka with the same security settings, and administers it as a super user."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from support.apache_kafka import single_node
from support.secured_kafka import MODULES, PASSWORD
from support.server import Server, free_port
from support.waiting import until
from support.wire import Connection, Message, batch, values

SERVERS = ["headwater", pytest.param("kafka", marks=pytest.mark.slow)]
# Each name is at the index of its code in the protocol.
RESOURCE_TYPES = ["Unknown", "Any", "Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User"]
PATTERN_TYPES = ["Unknown", "Any", "Match", "Literal", "Prefixed"]
PERMISSIONS = ["Unknown", "Any", "Deny", "Allow"]
OPERATIONS = [
    *("Unknown", "Any", "All", "Read", "Write", "Create", "Delete", "Alter", "Describe", "ClusterAction"),
    *("DescribeConfigs", "AlterConfigs", "IdempotentWrite", "CreateTokens", "DescribeTokens", "TwoPhaseCommit"),
]
SCRAM_MECHANISMS = {"SCRAM-SHA-256": 1, "SCRAM-SHA-512": 2}

# Maps `user`, `client-id` or `ip` to a name, or to None for the default.
Entity = Mapping[str, str | None]


def headwater_node(data: Path, settings: Mapping[str, object]) -> AbstractContextManager[object]:
    return Server(data, *(f"{name}={value}" for name, value in settings.items()))


def kafka_node(data: Path, settings: Mapping[str, object]) -> AbstractContextManager[object]:
    """Adds what only Apache Kafka needs: a listener for its controller, and the permission to read the JWKS."""
    controller = f"127.0.0.1:{free_port()}"
    own = {
        "controller.quorum.voters": f"1@{controller}",
        "listeners": f"{settings['listeners']},CONTROLLER://{controller}",
        "listener.security.protocol.map": f"{settings['listener.security.protocol.map']},CONTROLLER:SASL_PLAINTEXT",
        "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.controller.plain.sasl.jaas.config": plain_jaas_config([]),
        "sasl.mechanism.controller.protocol": "PLAIN",
    }
    jwks = settings.get("sasl.oauthbearer.jwks.endpoint.url", "")
    options = [f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={jwks}"]
    return single_node(data, {**settings, **own}, java_options=options)


def plain_jaas_config(users: Iterable[str]) -> str:
    passwords = " ".join(f'user_{user}="{PASSWORD}"' for user in ["admin", *users])
    return f'{MODULES}.plain.PlainLoginModule required username="admin" password="{PASSWORD}" {passwords};'


@contextmanager
def secured_server(
    kind: str, data: Path, users: Iterable[str], listeners: Mapping[str, str], settings: Mapping[str, object]
) -> Iterator[SecuredServer]:
    """Starts one of `SERVERS` with an authorizer. `listeners` maps names to security protocols.

    There is one more listener, `internal`, which is the one between brokers. `users` log in to it with PLAIN.
    """
    listeners = {"internal": "SASL_PLAINTEXT", **listeners}
    addresses = {name: f"127.0.0.1:{free_port()}" for name in listeners}
    settings = {
        "node.id": 1,
        "listeners": ",".join(f"{name.upper()}://{address}" for name, address in addresses.items()),
        "listener.security.protocol.map": ",".join(f"{name.upper()}:{kind}" for name, kind in listeners.items()),
        "inter.broker.listener.name": "INTERNAL",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.internal.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.internal.plain.sasl.jaas.config": plain_jaas_config(users),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
        "group.initial.rebalance.delay.ms": 0,
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": 1,
        "transaction.state.log.num.partitions": 1,
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        **settings,
    }
    with {"headwater": headwater_node, "kafka": kafka_node}[kind](data, settings):
        server = SecuredServer(kind, addresses)
        with server.admin:
            yield server


class Acl(NamedTuple):
    """An ACL or a filter for ACLs."""

    principal: str | None
    operation: str
    resource_type: str
    name: str | None
    pattern: str = "Literal"
    permission: str = "Allow"
    host: str | None = "*"

    def binding(self) -> Message:
        names = ["resource_type", "resource_name", "resource_pattern_type", "principal", "host"]
        return self._message(names)

    def filter(self) -> Message:
        names = ["resource_type", "resource_name", "pattern_type", "principal", "host"]
        return self._message([f"{name}_filter" for name in names])

    def _message(self, names: list[str]) -> Message:
        resource = [RESOURCE_TYPES.index(self.resource_type), self.name, PATTERN_TYPES.index(self.pattern)]
        codes = {"operation": OPERATIONS.index(self.operation), "permission_type": PERMISSIONS.index(self.permission)}
        return dict(zip(names, [*resource, self.principal, self.host], strict=True)) | codes

    @staticmethod
    def parse(acl: Message) -> Acl:
        resource = RESOURCE_TYPES[acl["resource_type"]], acl["resource_name"], PATTERN_TYPES[acl["pattern_type"]]
        permission = PERMISSIONS[acl["permission_type"]]
        return Acl(acl["principal"], OPERATIONS[acl["operation"]], *resource, permission, acl["host"])


ANY_ACL = Acl(None, "Any", "Any", None, "Any", "Any", None)


def operations(bits: int) -> list[str]:
    """Decodes a field with authorized operations."""
    return [name for code, name in enumerate(OPERATIONS) if bits >> code & 1]


def scram_credential(user: str, mechanism: str = "SCRAM-SHA-256", password: str = PASSWORD) -> Message:
    salt = b"a salt of 20 bytes.."
    iterations = 4096
    salted = hashlib.pbkdf2_hmac(f"sha{mechanism[-3:]}", password.encode(), salt, iterations)
    code = SCRAM_MECHANISMS[mechanism]
    return {"name": user, "mechanism": code, "iterations": iterations, "salt": salt, "salted_password": salted}


def quota_entry(entity: Entity, key: str, value: float | None) -> Message:
    """Returns an entry of AlterClientQuotas, which removes the quota if `value` is None."""
    parts = [{"entity_type": kind, "entity_name": name} for kind, name in entity.items()]
    return {"entity": parts, "ops": [{"key": key, "value": value or 0, "remove": value is None}]}


def produce_request(topic: str, records: bytes) -> Message:
    partitions = [{"index": 0, "records": records}]
    return {"acks": -1, "timeout_ms": 60_000, "topic_data": [{"name": topic, "partition_data": partitions}]}


def fetch_request(topic: str) -> Message:
    return {"topics": [{"topic": topic, "partitions": [{"partition_max_bytes": 1 << 20}]}]}


class SecuredServer:
    """A running server. The methods that change it return when the broker has applied the change."""

    def __init__(self, kind: str, addresses: Mapping[str, str]) -> None:
        self.kind = kind
        self.addresses = addresses
        self.admin = self.login("admin")

    def login(self, user: str, **options: Any) -> Connection:
        connection = Connection(self.addresses["internal"], **options)
        assert connection.authenticate("PLAIN", f"\0{user}\0{PASSWORD}".encode())["error_code"] == "NONE"
        return connection

    def create_topic(self, name: str, *, records: int = 0) -> bytes:
        """Creates a topic with one partition and returns its id."""
        topic = {"name": name, "num_partitions": 1, "replication_factor": 1}
        created = self.admin.call_until_ok("CreateTopics", 7, topics=[topic])
        self.admin.call_until_ok("Fetch", 12, **fetch_request(name))
        for _ in range(records):
            self.admin.call_until_ok("Produce", 9, **produce_request(name, batch()))
        return values(created, "topic_id")[0]

    def acls(self, matching: Acl = ANY_ACL) -> list[Acl]:
        resources = self.admin.call_until_ok("DescribeAcls", 3, **matching.filter())["resources"]
        return sorted(Acl.parse(resource | acl) for resource in resources for acl in resource["acls"])

    def create_acls(self, *acls: Acl) -> None:
        self.admin.call_until_ok("CreateAcls", 3, creations=[acl.binding() for acl in acls])
        until(lambda: set(acls) <= set(self.acls()), "ACLs are missing")

    def delete_acls(self, matching: Acl) -> list[Acl]:
        response = self.admin.call_until_ok("DeleteAcls", 3, filters=[matching.filter()])
        until(lambda: not self.acls(matching), "ACLs remain")
        return sorted(map(Acl.parse, response["filter_results"][0]["matching_acls"]))

    def set_scram_credential(self, credential: Message) -> None:
        def is_applied() -> bool:
            described = self.admin.call("DescribeUserScramCredentials", 0, users=[{"name": credential["name"]}])
            return credential["mechanism"] in values(described, "mechanism")

        self.admin.call_until_ok("AlterUserScramCredentials", 0, upsertions=[credential])
        until(is_applied, "the credential is missing")

    def quotas(self, **request: Any) -> list[tuple[Entity, dict[str, float]]]:
        return [
            (
                {e["entity_type"]: e["entity_name"] for e in found["entity"]},
                {v["key"]: v["value"] for v in found["values"]},
            )
            for found in self.admin.call_until_ok("DescribeClientQuotas", 1, **request)["entries"]
        ]

    def set_quota(self, entity: Entity, key: str, value: float | None) -> None:
        self.admin.call_until_ok("AlterClientQuotas", 1, entries=[quota_entry(entity, key, value)])
        until(lambda: next((q.get(key) for e, q in self.quotas() if e == entity), None) == value, "the quota differs")
