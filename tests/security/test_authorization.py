"""What each API needs, how ACLs decide, and the APIs for ACLs, users and quotas. The slow tests run on Apache Kafka.

After a change of `support/authorization_cases.py`, record Kafka's responses in `authorization.txt` again:

    HEADWATER_TEST_RECORD=1 pytest tests/security/test_authorization.py -m slow
"""

from __future__ import annotations

import itertools
import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.authorization_cases import CASES, Case, Resources
from support.secured_server import (
    ANY_ACL,
    SERVERS,
    Acl,
    Entity,
    SecuredServer,
    fetch_request,
    operations,
    produce_request,
    quota_entry,
    scram_credential,
    secured_server,
)
from support.waiting import until
from support.wire import APIS, NO_ID, Connection, Message, batch, errors, values

RECORDING = Path(__file__).with_name("authorization.txt")
CASE_USERS = sorted({user for case in CASES for user in case.users})
NAME_FIELDS = ["name", "topic", "topic_name", "group_id", "key", "transactional_id", "resource_name", "user", "feature"]
PARTITION_FIELDS = ["index", "partition", "partition_index", "partition_id"]
# The recording shows whether these fields reveal anything, but not their values.
DATA_FIELDS = [
    *("records", "high_watermark", "offset", "end_offset", "committed_offset", "active_producers", "num_partitions"),
    *("configs", "port", "protocol_data", "transaction_state", "acls", "values", "credential_infos", "listeners"),
]
ALICE = "User:alice"

_numbers = itertools.count()


@pytest.fixture(scope="module", params=SERVERS)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredServer]:
    with secured_server(request.param, tmp_path_factory.mktemp("server"), [*CASE_USERS, "alice"], {}, {}) as server:
        yield server


@pytest.fixture(scope="module")
def resources(server: SecuredServer) -> Resources:
    server.create_acls(*(acl for user in CASE_USERS for acl in acls_of(user)))
    return Resources(server)


def acls_of(user: str) -> Iterator[Acl]:
    if user == "describe-all":
        yield from (Acl(f"User:{user}", "Describe", kind, "*") for kind in ("Topic", "Group", "TransactionalId"))
        yield Acl(f"User:{user}", "Describe", "Cluster", "kafka-cluster")
    for operation, kind in re.findall(r"([A-Z][A-Za-z]+)-([A-Za-z]+)", user):
        pattern = ("kafka-cluster", "Literal") if kind == "Cluster" else ("mine", "Prefixed")
        yield Acl(f"User:{user}", operation, kind, *pattern)


def summarize(message: Message, resources: Resources, parent: str | None = None) -> list[str]:
    """Lists the names, topic ids, errors and authorized operations in a response, and which data it reveals."""
    labels = [message[field] for field in NAME_FIELDS if message.get(field)]
    if message.get("topic_id", NO_ID) != NO_ID:
        names = {topic_id: name for name, topic_id in resources.ids.items()}
        labels.append(f"id({names.get(message['topic_id'], '')})")
    label = "=".join(labels).replace(resources.suffix, "-new")
    # Listings also contain internal topics, and the numbered resources of other requests and tests.
    if re.search(r"-\d|^__(consumer|transaction|share)", label):
        return []
    label += "".join(f"[{message[field]}]" for field in PARTITION_FIELDS if field in message)
    path = "" if parent is None else f"{parent}/{label or 'entry'}".lstrip("/").replace("/[", "[")
    notes = []
    children = []
    for field, value in message.items():
        if field.endswith("error_code") and value != "NONE":
            notes.append(value if field in ("error_code", "partition_error_code") else f"{field}={value}")
        elif field.endswith("authorized_operations") and value >= 0:
            notes.append(f"may({' '.join(operations(value))})")
        elif field in DATA_FIELDS:
            notes += [f"+{field}"] if value and value != -1 else []
        elif isinstance(value, list) and field != "brokers" and not field.endswith("features"):
            entries = [entry for entry in value if isinstance(entry, dict)]
            children += [line for entry in entries for line in summarize(entry, resources, path)]
    own = [" ".join([path, *notes]).strip()] if notes or (label and not children) else []
    return own + sorted(set(children))


def responses(case: Case, resources: Resources) -> str:
    """Sends the request in each version as each user, and returns the case's paragraph of the recording."""
    lines = [str(case)]
    for user in case.users:
        summaries = {}
        with resources.server.login(user) as connection:
            resources.connection = connection
            for version in case.versions:
                resources.suffix = f"-{next(_numbers):07}"
                request = case.request(resources) if callable(case.request) else case.request
                summaries[version] = summarize(connection.call(case.api, version, **request), resources)
        for summary, group in itertools.groupby(summaries, summaries.get):
            first, *later = group
            versions = f"v{first}-{later[-1]}" if later else f"v{first}"
            lines.append(f"  {user.replace('_', ' + ')}, {versions}: {'; '.join(summary) or 'ok'}")
    if case.api == "AlterShareGroupOffsets" and resources.server.kind == "kafka":
        # Kafka reveals the ids of topics that the user may not see. Headwater does not.
        lines = [re.sub(r"=id\(\w+\)(?=\[0] TOPIC_AUTH)", "", line) for line in lines]
    return "\n".join(lines)


@pytest.mark.parametrize("case", CASES, ids=str)
def test_responses_are_those_of_apache_kafka(resources: Resources, case: Case) -> None:
    legend, *paragraphs = RECORDING.read_text().strip().split("\n\n")
    recorded = {paragraph.splitlines()[0]: paragraph for paragraph in paragraphs}
    actual = responses(case, resources)
    if resources.server.kind == "kafka" and os.environ.get("HEADWATER_TEST_RECORD"):
        recorded[str(case)] = actual
        RECORDING.write_text("\n\n".join([legend, *(recorded[str(c)] for c in CASES if str(c) in recorded)]) + "\n")
    assert actual == recorded[str(case)]


@pytest.mark.parametrize("server", ["headwater"], indirect=True)
def test_every_advertised_version_has_a_case(server: SecuredServer) -> None:
    names = {api.key: name for name, api in APIS.items()}
    advertised = {
        (names[api["api_key"]], version)
        for api in server.admin.call("ApiVersions", 0)["api_keys"]
        for version in range(api["min_version"], api["max_version"] + 1)
    }
    always_rejected = {("Produce", 0), ("Produce", 1), ("Produce", 2)}
    assert advertised - always_rejected - {(case.api, version) for case in CASES for version in case.versions} == set()


@pytest.fixture
def alice(server: SecuredServer) -> Iterator[Connection]:
    """A user without ACLs. The test may create ACLs for her, and for any user on the topic `flights-1`."""
    with server.login("alice") as connection:
        yield connection
    server.delete_acls(ANY_ACL._replace(principal=ALICE))
    server.delete_acls(ANY_ACL._replace(name="flights-1"))


@pytest.fixture(scope="module")
def flights(server: SecuredServer) -> str:
    server.create_topic("flights-1")
    return "flights-1"


def allow(operation: str, name: str = "flights-1", pattern: str = "Literal", **fields: str) -> Acl:
    return Acl(ALICE, operation, "Topic", name, pattern)._replace(**fields)


def deny(operation: str, name: str = "flights-1", pattern: str = "Literal", **fields: str) -> Acl:
    return allow(operation, name, pattern, permission="Deny", **fields)


def allowed(connection: Connection, topic: str) -> str:
    response = connection.call("Metadata", 12, topics=[{"name": topic}], include_topic_authorized_operations=True)
    return " ".join(operations(response["topics"][0]["topic_authorized_operations"]))


DECISIONS = {
    "literal": ([allow("Read")], "Read Describe"),
    "a literal is not a prefix": ([allow("Read", "flights")], ""),
    "names are case-sensitive": ([allow("Read", "Flights-1")], ""),
    "wildcard": ([allow("Read", "*")], "Read Describe"),
    "a wildcard is not a glob": ([allow("Read", "fl*")], ""),
    "a prefix is not a wildcard": ([allow("Read", "*", "Prefixed")], ""),
    "prefix": ([allow("Read", "f", "Prefixed")], "Read Describe"),
    "whole name as a prefix": ([allow("Read", "flights-1", "Prefixed")], "Read Describe"),
    "longer prefix": ([allow("Read", "flights-10", "Prefixed")], ""),
    "prefixes add up, with others sorted between them": (
        [allow("Read", "f", "Prefixed"), allow("Alter", "fa", "Prefixed"), allow("Write", "fli", "Prefixed")],
        "Read Write Describe",
    ),
    "other resource type": ([allow("Read", resource_type="Group")], ""),
    "Write implies Describe": ([allow("Write")], "Write Describe"),
    "Delete implies Describe": ([allow("Delete")], "Delete Describe"),
    "Alter implies Describe": ([allow("Alter")], "Alter Describe"),
    "Create and DescribeConfigs do not imply Describe": ([allow("Create"), allow("DescribeConfigs")], ""),
    "AlterConfigs implies DescribeConfigs": (
        [allow("Describe"), allow("AlterConfigs")],
        "Describe DescribeConfigs AlterConfigs",
    ),
    "All": ([allow("All")], "Read Write Create Delete Alter Describe DescribeConfigs AlterConfigs"),
    "a denial implies nothing": (
        [allow("All"), deny("Read"), deny("AlterConfigs")],
        "Write Create Delete Alter Describe DescribeConfigs",
    ),
    "a denied operation still implies Describe": ([allow("Read"), deny("Read")], "Describe"),
    "a denial overrides an implied operation": ([allow("Read"), deny("Describe")], ""),
    "a denied wildcard overrides a literal": ([allow("Read"), deny("All", "*")], ""),
    "a denied prefix overrides a literal": ([allow("Read"), deny("All", "f", "Prefixed")], ""),
    "a denied literal overrides a wildcard": ([allow("Read", "*"), deny("All")], ""),
    "all users": ([allow("Read", principal="User:*")], "Read Describe"),
    "all users denied": ([allow("Read"), deny("All", principal="User:*")], ""),
    "other users": ([allow("Read", principal=other) for other in ("User:Alice", "User:a*", "Group:alice")], ""),
    "own host": ([allow("Read", host="127.0.0.1")], "Read Describe"),
    "other hosts": ([allow("Read", host=other) for other in ("127.0.0.2", "localhost", "127.0.0.*")], ""),
    "own host denied": ([allow("Read"), deny("All", host="127.0.0.1")], ""),
    "other host denied": ([allow("Read"), deny("All", host="127.0.0.2")], "Read Describe"),
}


@pytest.mark.parametrize(("acls", "expected"), DECISIONS.values(), ids=DECISIONS)
def test_decisions(server: SecuredServer, alice: Connection, flights: str, acls: list[Acl], expected: str) -> None:
    server.create_acls(*acls)
    assert allowed(alice, flights) == expected


@pytest.mark.linux("the address 127.0.0.2")
def test_the_host_is_the_address_of_the_client(server: SecuredServer, alice: Connection, flights: str) -> None:
    server.create_acls(allow("Describe", host="127.0.0.2"))
    with server.login("alice", source="127.0.0.2") as elsewhere:
        assert (allowed(elsewhere, flights), allowed(alice, flights)) == ("Describe", "")


@pytest.mark.usefixtures("alice")
def test_denials_do_not_apply_to_super_users(server: SecuredServer, flights: str) -> None:
    server.create_acls(deny("All", principal="User:admin"))
    assert allowed(server.admin, flights) == DECISIONS["All"][1]


@pytest.mark.parametrize(
    ("acls", "is_allowed"),
    [
        ([allow("Write", "missing")], True),
        ([allow("All", "*"), deny("Write")], True),
        ([allow("Write", "fl", "Prefixed"), deny("Write", "fli", "Prefixed")], True),
        ([allow("Write"), deny("Write")], False),
        ([allow("Write"), deny("Write", "fl", "Prefixed")], False),
        ([allow("Write", "fl", "Prefixed"), deny("All", "*")], False),
        ([allow("Write", host="127.0.0.2")], False),
    ],
)
def test_an_idempotent_producer_needs_write_on_any_topic(
    server: SecuredServer, alice: Connection, acls: list[Acl], is_allowed: bool
) -> None:
    server.create_acls(*acls)
    response = alice.call("InitProducerId", 4, transactional_id=None)
    assert errors(response) == ([] if is_allowed else ["CLUSTER_AUTHORIZATION_FAILED"])


@pytest.mark.parametrize("create", [allow("Create", "*"), Acl(ALICE, "Create", "Cluster", "kafka-cluster")])
def test_auto_creation_needs_describe_and_create(
    server: SecuredServer, alice: Connection, fresh: Callable[[str], str], create: Acl
) -> None:
    hidden = fresh("hidden")
    described = fresh("described")
    server.create_acls(create, allow("Describe", described))
    assert errors(alice.call("Metadata", 12, topics=[{"name": hidden}])) == ["TOPIC_AUTHORIZATION_FAILED"]
    alice.call_until_ok("Metadata", 12, topics=[{"name": described}])
    assert hidden not in values(server.admin.call("Metadata", 12, topics=None), "name")


def test_a_denied_produce_without_acks_closes_the_connection(
    server: SecuredServer, alice: Connection, flights: str
) -> None:
    alice.write_frame(alice.encode("Produce", 9, **produce_request(flights, batch()) | {"acks": 0}))
    with pytest.raises(ConnectionError):
        alice.read_frame()
    assert values(server.admin.call("Fetch", 12, **fetch_request(flights)), "high_watermark") == [0]


def test_a_fetch_session_loses_a_revoked_topic(
    server: SecuredServer, alice: Connection, fresh: Callable[[str], str]
) -> None:
    topic = fresh("session")
    server.create_topic(topic)
    server.create_acls(allow("Read", topic))
    session = alice.call_until_ok("Fetch", 12, session_epoch=0, **fetch_request(topic))["session_id"]
    server.delete_acls(allow("Read", topic))
    server.admin.call_until_ok("Produce", 9, **produce_request(topic, batch()))
    response = alice.call("Fetch", 12, session_id=session, session_epoch=1)
    assert errors(response) == ["TOPIC_AUTHORIZATION_FAILED"]
    assert not any(values(response, "records"))


STORED = {
    "literal": allow("Read"),
    "wildcard": allow("Write", "*"),
    "prefix": allow("All", "fl", "Prefixed"),
    "short": deny("Read", "fl", host="127.0.0.2"),
    "group": allow("Read", resource_type="Group"),
}


@pytest.mark.usefixtures("alice")
@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, "literal wildcard prefix short group"),
        ({"resource_type": "Group"}, "group"),
        ({"name": "flights-1"}, "literal group"),
        ({"name": "fl"}, "prefix short"),
        ({"name": "*"}, "wildcard"),
        ({"name": "fl", "pattern": "Literal"}, "short"),
        ({"pattern": "Prefixed"}, "prefix"),
        ({"name": "flights-1", "pattern": "Prefixed"}, ""),
        ({"name": "flights-1", "pattern": "Match", "resource_type": "Topic"}, "literal wildcard prefix"),
        ({"name": "f", "pattern": "Match"}, "wildcard"),
        ({"pattern": "Match"}, "literal wildcard prefix short group"),
        ({"operation": "Read"}, "literal short group"),
        ({"operation": "All"}, "prefix"),
        ({"operation": "Describe"}, ""),
        ({"permission": "Deny"}, "short"),
        ({"host": "127.0.0.2"}, "short"),
        ({"host": "*"}, "literal wildcard prefix group"),
        ({"principal": "User:*"}, ""),
    ],
    ids=str,
)
def test_filters(server: SecuredServer, fields: dict[str, str], expected: str) -> None:
    server.create_acls(*STORED.values())
    everything = ANY_ACL._replace(principal=ALICE)
    matching = sorted(STORED[name] for name in expected.split())
    assert server.acls(everything._replace(**fields)) == matching
    assert server.delete_acls(everything._replace(**fields)) == matching
    assert server.acls(everything) == sorted(set(STORED.values()) - set(matching))


@pytest.mark.usefixtures("alice")
def test_duplicates_are_stored_once_and_reported_for_each_filter(server: SecuredServer) -> None:
    acl = allow("Read")
    server.create_acls(acl, acl)
    server.create_acls(acl)
    assert server.acls(acl) == [acl]
    response = server.admin.call_until_ok("DeleteAcls", 3, filters=[acl.filter()] * 2)
    assert [len(acls) for acls in values(response, "matching_acls")] == [1, 1]


INVALID = "INVALID_REQUEST"


@pytest.mark.usefixtures("alice")
@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"name": ""}, INVALID),
        ({"resource_type": "Cluster"}, INVALID),
        ({"principal": "alice"}, INVALID),
        ({"principal": ""}, INVALID),
        ({"host": ""}, INVALID),
        ({"host": "10.0.0.0/33"}, INVALID),
        ({"operation": "ClusterAction"}, "NONE"),
        ({"resource_type": "User"}, "NONE"),
    ],
    ids=str,
)
def test_bindings_are_validated_one_by_one(server: SecuredServer, fields: dict[str, str], error: str) -> None:
    creations = [allow("Read")._replace(**fields).binding(), allow("Write").binding()]
    assert values(server.admin.call("CreateAcls", 3, creations=creations), "error_code") == [error, "NONE"]
    until(lambda: bool(server.acls(allow("Write"))), "the valid ACL is missing")


@pytest.mark.parametrize(
    "fields",
    [{"pattern": "Match"}]
    + [
        {field: code}
        for field in ("resource_type", "pattern", "operation", "permission")
        for code in ("Any", "Unknown")
    ],
    ids=str,
)
def test_a_binding_must_be_specific(server: SecuredServer, fields: dict[str, str]) -> None:
    """Apache Kafka has no proper error for these: it responds with UNKNOWN_SERVER_ERROR, or closes the connection."""
    with server.login("admin") as admin:
        try:
            found = errors(admin.call("CreateAcls", 3, creations=[allow("Read")._replace(**fields).binding()]))
        except ConnectionError:
            found = ["closed"]
    assert found
    assert not server.acls(ANY_ACL._replace(principal=ALICE))


BOB = scram_credential("bob")
NO_BOB = {"name": "bob", "mechanism": 1}


@pytest.mark.parametrize(
    ("upsertions", "deletions", "error"),
    [
        ([BOB | {"name": ""}], [], "UNACCEPTABLE_CREDENTIAL"),
        ([BOB | {"iterations": 4095}], [], "UNACCEPTABLE_CREDENTIAL"),
        ([BOB | {"iterations": 16385}], [], "UNACCEPTABLE_CREDENTIAL"),
        ([BOB | {"mechanism": 0}], [], "UNSUPPORTED_SASL_MECHANISM"),
        ([BOB | {"mechanism": 3}], [], "UNSUPPORTED_SASL_MECHANISM"),
        ([BOB, BOB], [], "DUPLICATE_RESOURCE"),
        ([BOB, scram_credential("bob", "SCRAM-SHA-512")], [], "DUPLICATE_RESOURCE"),
        ([], [NO_BOB], "RESOURCE_NOT_FOUND"),
        ([], [NO_BOB | {"name": ""}], "UNACCEPTABLE_CREDENTIAL"),
        ([], [NO_BOB | {"mechanism": 0}], "UNSUPPORTED_SASL_MECHANISM"),
    ],
)
def test_scram_credentials_are_validated_per_user(
    server: SecuredServer, upsertions: list[Message], deletions: list[Message], error: str
) -> None:
    request = {"upsertions": [*upsertions, scram_credential("carol")], "deletions": deletions}
    results = server.admin.call("AlterUserScramCredentials", 0, **request)["results"]
    user = (upsertions + deletions)[0]["name"]
    assert sorted((result["user"], result["error_code"]) for result in results) == [(user, error), ("carol", "NONE")]


def test_scram_credentials_are_described_and_deleted(server: SecuredServer) -> None:
    def describe(*users: str) -> Message:
        return server.admin.call("DescribeUserScramCredentials", 0, users=[{"name": user} for user in users])

    def delete(mechanism: int) -> None:
        server.admin.call_until_ok("AlterUserScramCredentials", 0, deletions=[{"name": "dave", "mechanism": mechanism}])
        until(lambda: mechanism not in values(describe("dave"), "mechanism"), "the credential remains")

    server.set_scram_credential(scram_credential("dave", "SCRAM-SHA-256"))
    server.set_scram_credential(scram_credential("dave", "SCRAM-SHA-512") | {"iterations": 16384})
    assert sorted(values(describe("dave"), "iterations")) == [4096, 16384]
    assert errors(describe("dave", "dave")) == ["DUPLICATE_RESOURCE"]
    assert "dave" in values(describe(), "user")
    assert "dave" in values(server.admin.call("DescribeUserScramCredentials", 0, users=None), "user")
    delete(1)
    assert values(describe("dave"), "iterations") == [16384]
    delete(2)
    assert errors(describe("dave")) == ["RESOURCE_NOT_FOUND"]
    assert "dave" not in values(describe(), "user")


RATE = "producer_byte_rate"
CONNECTION_RATE = "connection_creation_rate"


@pytest.mark.parametrize(
    ("entity", "key", "value", "error"),
    [
        ({"user": "bob", "client-id": None}, RATE, 1000, "NONE"),
        ({"user": "bob"}, "consumer_byte_rate", 1000, "NONE"),
        ({"user": "bob"}, "controller_mutation_rate", 0.5, "NONE"),
        ({"user": "bob"}, RATE, None, "NONE"),
        ({"ip": "192.0.2.1"}, CONNECTION_RATE, 10, "NONE"),
        ({"ip": None}, CONNECTION_RATE, 10, "NONE"),
        ({}, RATE, 1000, INVALID),
        ({"group": "bob"}, RATE, 1000, INVALID),
        ({"user": ""}, RATE, 1000, INVALID),
        ({"user": "bob"}, "unknown", 1000, INVALID),
        ({"user": "bob"}, RATE, 1000.5, INVALID),
        ({"user": "bob"}, RATE, -1, INVALID),
        ({"user": "bob"}, RATE, 0, INVALID),
        ({"user": "bob"}, RATE, 1e30, INVALID),
        ({"user": "bob"}, CONNECTION_RATE, 10, INVALID),
        ({"user": "bob", "ip": "192.0.2.1"}, CONNECTION_RATE, 10, INVALID),
        ({"ip": "192.0.2.1"}, RATE, 1000, INVALID),
        ({"ip": "192.0.2.1"}, CONNECTION_RATE, 1e10, INVALID),
        ({"ip": "not an address"}, CONNECTION_RATE, 10, INVALID),
    ],
    ids=str,
)
def test_quotas_are_validated(server: SecuredServer, entity: Entity, key: str, value: float | None, error: str) -> None:
    response = server.admin.call("AlterClientQuotas", 1, entries=[quota_entry(entity, key, value)], validate_only=True)
    assert values(response, "error_code") == [error]
    assert entity not in [entity for entity, _ in server.quotas()]


def test_a_quota_request_must_not_repeat_a_key_or_an_entity(server: SecuredServer) -> None:
    entry = quota_entry({"user": "bob"}, RATE, 1000)
    for entries in ([entry | {"ops": entry["ops"] * 2}], [entry, entry]):
        assert errors(server.admin.call("AlterClientQuotas", 1, entries=entries, validate_only=True)) == [INVALID]


EXACT, DEFAULT, SPECIFIED = range(3)
ENTITIES: dict[str, Entity] = {
    "u": {"user": "u"},
    "default": {"user": None},
    "u/c": {"user": "u", "client-id": "c"},
    "u/default": {"user": "u", "client-id": None},
    "default/c": {"user": None, "client-id": "c"},
    "/c": {"client-id": "c"},
    "ip": {"ip": "192.0.2.2"},
}


def components(*parts: tuple[str, int, str | None]) -> list[Message]:
    return [dict(zip(("entity_type", "match_type", "match"), part, strict=True)) for part in parts]


@pytest.fixture(scope="module")
def entities(server: SecuredServer) -> None:
    for entity in ENTITIES.values():
        server.set_quota(entity, CONNECTION_RATE if "ip" in entity else RATE, 1e9)


@pytest.mark.usefixtures("entities")
@pytest.mark.parametrize(
    ("parts", "expected", "expected_if_strict"),
    [
        ([], "u default u/c u/default default/c /c ip", ""),
        ([("user", EXACT, "u")], "u u/c u/default", "u"),
        ([("user", EXACT, "unknown")], "", ""),
        ([("user", DEFAULT, None)], "default default/c", "default"),
        ([("user", SPECIFIED, None)], "u default u/c u/default default/c", "u default"),
        ([("client-id", EXACT, "c")], "u/c default/c /c", "/c"),
        ([("user", EXACT, "u"), ("client-id", SPECIFIED, None)], "u/c u/default", "u/c u/default"),
        ([("client-id", DEFAULT, None), ("user", EXACT, "u")], "u/default", "u/default"),
        ([("ip", SPECIFIED, None)], "ip", "ip"),
    ],
    ids=str,
)
def test_quota_filters(server: SecuredServer, parts: list[tuple], expected: str, expected_if_strict: str) -> None:
    for strict, names in [(False, expected), (True, expected_if_strict)]:
        found = [entity for entity, _ in server.quotas(components=components(*parts), strict=strict)]
        assert [name for name, entity in ENTITIES.items() if entity in found] == names.split()


@pytest.mark.parametrize(
    ("parts", "error"),
    [
        ([("", SPECIFIED, None)], INVALID),
        ([("group", SPECIFIED, None)], "UNSUPPORTED_VERSION"),
        ([("user", EXACT, None)], INVALID),
        ([("user", DEFAULT, "u")], INVALID),
        ([("user", SPECIFIED, "u")], INVALID),
        ([("user", 3, None)], INVALID),
        ([("user", EXACT, "u"), ("user", DEFAULT, None)], INVALID),
        ([("user", SPECIFIED, None), ("ip", SPECIFIED, None)], INVALID),
    ],
    ids=str,
)
def test_invalid_quota_filters(server: SecuredServer, parts: list[tuple], error: str) -> None:
    assert errors(server.admin.call("DescribeClientQuotas", 1, components=components(*parts))) == [error]


UPGRADE = 1
SAFE_DOWNGRADE = 2


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    ("change", "upgrade_type", "error"),
    [
        (0, UPGRADE, "NONE"),
        (1000, UPGRADE, "INVALID_UPDATE_VERSION"),
        (-1, UPGRADE, "INVALID_UPDATE_VERSION"),
        (1, SAFE_DOWNGRADE, "INVALID_UPDATE_VERSION"),
        (-1000, SAFE_DOWNGRADE, "INVALID_UPDATE_VERSION"),
        (0, 0, "INVALID_UPDATE_VERSION"),
    ],
)
def test_feature_updates_are_validated(
    server: SecuredServer, version: int, change: int, upgrade_type: int, error: str
) -> None:
    features = server.admin.call("ApiVersions", 4, client_software_name="wire", client_software_version="1")
    feature = next(f for f in features["finalized_features"] if f["name"].endswith("metadata.version"))
    level = feature["max_version_level"] + change
    update = {"feature": feature["name"], "max_version_level": level, "upgrade_type": upgrade_type}
    response = server.admin.call("UpdateFeatures", version, feature_updates=[update], validate_only=True)
    assert response["error_code"] == error
    assert values(response.get("results"), "error_code") == (["NONE"] if (version, error) == (1, "NONE") else [])
