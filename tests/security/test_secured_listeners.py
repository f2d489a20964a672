"""TLS, SASL and quotas, with other clients and with raw requests. The slow tests run on Apache Kafka."""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import re
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.hashes import SHA256
from support.certificates import jks_trust_store, make_certificates, pkcs12_key_store, read_key
from support.programs import COMMANDS
from support.rest import Rest
from support.secured_clients import Trip, round_trips, tls_context
from support.secured_kafka import MODULES, PASSWORD
from support.secured_server import (
    SCRAM_MECHANISMS,
    SERVERS,
    Acl,
    Entity,
    SecuredServer,
    fetch_request,
    plain_jaas_config,
    produce_request,
    scram_credential,
    secured_server,
)
from support.server import Server, free_port, open_files_limit
from support.waiting import until
from support.wire import Connection, Message, batch, errors, values

LISTENERS = {
    "tls": "SSL",
    "mutual": "SSL",
    "optional": "SSL",
    "sasl": "SASL_PLAINTEXT",
    "sasltls": "SASL_SSL",
    "expiring": "SASL_PLAINTEXT",
}
MECHANISMS = ["PLAIN", *SCRAM_MECHANISMS, "OAUTHBEARER"]
SESSION_SECONDS = 2
FAILED = "SASL_AUTHENTICATION_FAILED"
Fresh = Callable[[str], str]


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def token(keys: Path, *, alg: str = "RS256", kid: str = "1", lifetime: int = 3600, **claims: object) -> str:
    """Returns a JWT, signed with the key of the JWKS. A claim with the value None is left out."""
    now = int(time.time())
    claims = {"sub": "alice", "iss": "issuer", "aud": "brokers", "iat": now - 7200, "exp": now + lifetime, **claims}
    parts = [{"alg": alg, "kid": kid}, {name: value for name, value in claims.items() if value is not None}]
    signed = ".".join(base64url(json.dumps(part).encode()) for part in parts)
    signature = b""
    if alg == "RS256":
        signature = read_key(keys, "client").sign(signed.encode(), PKCS1v15(), SHA256())
    elif alg == "HS256":
        signature = hmac.digest(b"secret", signed.encode(), "sha256")
    return f"{signed}.{base64url(signature)}"


def forged_token(keys: Path) -> str:
    return token(keys).rpartition(".")[0] + "." + token(keys, sub="bob").rpartition(".")[2]


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    keys = tmp_path_factory.mktemp("keys")
    make_certificates(keys)
    (keys / "server.p12").write_bytes(pkcs12_key_store(keys, "server", PASSWORD))
    (keys / "trust.jks").write_bytes(jks_trust_store(keys, "ca", PASSWORD))
    modulus = read_key(keys, "client").public_key().public_numbers().n.to_bytes(256, "big")
    key = {"kty": "RSA", "kid": "1", "use": "sig", "alg": "RS256", "n": base64url(modulus), "e": "AQAB"}
    (keys / "jwks.json").write_text(json.dumps({"keys": [key]}))
    return keys


def settings(keys: Path) -> dict[str, object]:
    settings = {
        "allow.everyone.if.no.acl.found": "true",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": keys / "server.pem",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": keys / "ca.crt",
        "listener.name.tls.ssl.keystore.type": "PKCS12",
        "listener.name.tls.ssl.keystore.location": keys / "server.p12",
        "listener.name.tls.ssl.keystore.password": PASSWORD,
        "listener.name.mutual.ssl.client.auth": "required",
        "listener.name.mutual.ssl.truststore.type": "JKS",
        "listener.name.mutual.ssl.truststore.location": keys / "trust.jks",
        "listener.name.mutual.ssl.truststore.password": PASSWORD,
        "listener.name.mutual.ssl.principal.mapping.rules": "RULE:^CN=cli$/partial/,RULE:^CN=(c.*)$/app-$1/U,DEFAULT",
        "listener.name.optional.ssl.client.auth": "requested",
        "listener.name.expiring.connections.max.reauth.ms": SESSION_SECONDS * 1000,
        "sasl.enabled.mechanisms": ",".join(MECHANISMS),
        "sasl.oauthbearer.jwks.endpoint.url": (keys / "jwks.json").as_uri(),
        "sasl.oauthbearer.expected.issuer": "issuer",
        "sasl.oauthbearer.expected.audience": "brokers",
    }
    for listener in ("sasl", "sasltls", "expiring"):
        per_mechanism = {
            "plain.sasl.jaas.config": plain_jaas_config(["alice", "bob"]),
            "scram-sha-256.sasl.jaas.config": f"{MODULES}.scram.ScramLoginModule required;",
            "scram-sha-512.sasl.jaas.config": f"{MODULES}.scram.ScramLoginModule required;",
            "oauthbearer.sasl.jaas.config": f"{MODULES}.oauthbearer.OAuthBearerLoginModule required;",
            "oauthbearer.sasl.server.callback.handler.class": (
                f"{MODULES}.oauthbearer.OAuthBearerValidatorCallbackHandler"
            ),
        }
        settings |= {f"listener.name.{listener}.{name}": value for name, value in per_mechanism.items()}
    return settings


# A topic for each of these users, which no other user may describe.
PRINCIPALS = {"is-anonymous": "ANONYMOUS", "is-alice": "alice", "is-bob": "bob", "is-mapped": "APP-CLIENT"}
PRINCIPALS |= {"is-client": "CN=client", "is-localhost": "CN=localhost", "is-escaped": "a,b=c"}


@pytest.fixture(scope="module", params=SERVERS)
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, keys: Path
) -> Iterator[SecuredServer]:
    data = tmp_path_factory.mktemp("server")
    users = ["alice", "producer", "consumer", "layered", "creator"]
    with secured_server(request.param, data, users, LISTENERS, settings(keys)) as server:
        server.create_acls(*(Acl(f"User:{user}", "Describe", "Topic", topic) for topic, user in PRINCIPALS.items()))
        for mechanism in SCRAM_MECHANISMS:
            server.set_scram_credential(scram_credential("alice", mechanism))
        server.admin.call_until_ok("FindCoordinator", 3, key="group")
        yield server


def principal(connection: Connection) -> str:
    """Returns which of `PRINCIPALS` the broker sees on this connection."""
    topics = [{"name": topic} for topic in PRINCIPALS]
    found = connection.call("Metadata", 12, topics=topics, allow_auto_topic_creation=False)["topics"]
    return " ".join(PRINCIPALS[t["name"]] for t in found if t["error_code"] != "TOPIC_AUTHORIZATION_FAILED")


def assert_closed(connection: Connection) -> None:
    with pytest.raises((ConnectionError, ssl.SSLError)):
        connection.call("Metadata", 12)


# Each attempt names a listener, and for SASL a mechanism. `wrong` marks credentials that must be rejected.
EVERY_CLIENT = ["tls", "mutual", "mutual wrong", "sasl PLAIN", "sasltls PLAIN wrong"]
SCRAM_AND_OAUTH = ["sasltls SCRAM-SHA-256", "sasl SCRAM-SHA-512", "sasltls OAUTHBEARER"]
SCRAM_AND_OAUTH += ["sasl SCRAM-SHA-256 wrong", "sasl OAUTHBEARER wrong"]
ATTEMPTS = {
    "java": [*(f"expiring {mechanism}" for mechanism in MECHANISMS), *EVERY_CLIENT, *SCRAM_AND_OAUTH],
    "kafka_python": ["expiring SCRAM-SHA-256", *EVERY_CLIENT, *SCRAM_AND_OAUTH],
    "confluent": ["expiring OAUTHBEARER", *EVERY_CLIENT, *SCRAM_AND_OAUTH],
    "franz_go": ["expiring SCRAM-SHA-512", *EVERY_CLIENT, *SCRAM_AND_OAUTH],
    "sarama": ["expiring PLAIN", *EVERY_CLIENT, *SCRAM_AND_OAUTH],
    # It cannot re-authenticate, and it takes the rejection of a token for a success and then hangs.
    "aiokafka": [*EVERY_CLIENT, *SCRAM_AND_OAUTH[:-1]],
    # It cannot re-authenticate or send a given token, and Apache Kafka 4 rejects its SCRAM nonce.
    "kcat": [*EVERY_CLIENT, "sasltls PLAIN"],
}


def trip(server: SecuredServer, keys: Path, attempt: str, topic: str) -> Trip:
    listener, _, mechanism = attempt.removesuffix(" wrong").partition(" ")
    is_wrong = attempt.endswith("wrong")
    trip = Trip(server.addresses[listener], topic, mechanism=mechanism, is_wrong=is_wrong)
    if LISTENERS[listener].endswith("SSL"):
        trip = trip._replace(ca=str(keys / "ca.crt"))
    if listener == "mutual":
        certificate, key = ("stranger.crt", "stranger.key") if is_wrong else ("chain.crt", "client.key")
        return trip._replace(certificate=str(keys / certificate), key=str(keys / key))
    if mechanism == "OAUTHBEARER":
        trip = trip._replace(secret=forged_token(keys) if is_wrong else token(keys))
    elif mechanism:
        trip = trip._replace(secret="wrong" if is_wrong else PASSWORD)
    return trip._replace(pause_seconds=SESSION_SECONDS + 1 if listener == "expiring" else 0)


@pytest.mark.long
@pytest.mark.parametrize(
    "client",
    [pytest.param(name, marks=pytest.mark.external) if name in (*COMMANDS, "kcat") else name for name in ATTEMPTS],
)
def test_clients_produce_and_consume_only_with_valid_credentials(
    server: SecuredServer, keys: Path, fresh: Fresh, tmp_path: Path, client: str
) -> None:
    trips = [trip(server, keys, attempt, fresh(client)) for attempt in ATTEMPTS[client]]
    for each in trips:
        server.create_topic(each.topic)
    outcomes = round_trips(client, trips, tmp_path)
    for attempt, each, outcome in zip(ATTEMPTS[client], trips, outcomes, strict=True):
        if each.is_wrong:
            assert re.search("(?i)authenticat|certificate|unknown ca|unable to bootstrap", outcome), (attempt, outcome)
            assert values(server.admin.call("Fetch", 12, **fetch_request(each.topic)), "high_watermark") == [0]
        else:
            assert outcome == "ok", attempt


@pytest.mark.parametrize(
    ("listener", "certificate", "expected"),
    [
        ("tls", "client", "ANONYMOUS"),
        ("optional", "", "ANONYMOUS"),
        ("optional", "client", "CN=client"),
        ("mutual", "client", "APP-CLIENT"),
        ("mutual", "localhost", "CN=localhost"),
        ("mutual", "", None),
        ("mutual", "stranger", None),
        ("mutual", "expired", None),
        ("optional", "stranger", None),
    ],
)
def test_principals_of_certificates(
    server: SecuredServer, keys: Path, listener: str, certificate: str, expected: str | None
) -> None:
    chain = "chain" if certificate == "client" else certificate
    files = [str(keys / f"{chain}.crt"), str(keys / f"{certificate}.key")] if certificate else []
    # In TLS 1.3, the client completes its handshake before the server has checked the certificate.
    with Connection(server.addresses[listener], tls=tls_context(str(keys / "ca.crt"), *files)) as connection:
        if expected:
            assert principal(connection) == expected
        else:
            assert_closed(connection)


@pytest.fixture
def sasl(server: SecuredServer) -> Iterator[Connection]:
    with Connection(server.addresses["sasl"]) as connection:
        yield connection


def plain(user: str = "alice", password: str = PASSWORD, authzid: str = "") -> bytes:
    return f"{authzid}\0{user}\0{password}".encode()


def oauth(connection: Connection, token: str, authzid: str = "") -> Message:
    response = connection.authenticate("OAUTHBEARER", f"n,{authzid},\x01auth=Bearer {token}\x01\x01".encode())
    if not response["auth_bytes"]:
        return response
    # The broker reports an invalid token in a challenge, and fails after the client has acknowledged it.
    assert json.loads(response["auth_bytes"])["status"] == "invalid_token"
    return connection.call("SaslAuthenticate", 2, auth_bytes=b"\x01")


def scram(
    connection: Connection, user: str = "alice", password: str = PASSWORD, authzid: str = "", nonce: str = ""
) -> Message:
    """Logs in with SCRAM-SHA-256. `nonce` replaces the broker's nonce in the final message."""
    header = f"n,{authzid},"
    first = f"n={user},r=abcdefgh"
    response = connection.authenticate("SCRAM-SHA-256", (header + first).encode())
    if errors(response):
        return response
    challenge = response["auth_bytes"].decode()
    fields = dict(field.split("=", 1) for field in challenge.split(","))
    final = f"c={base64.b64encode(header.encode()).decode()},r={nonce or fields['r']}"
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
    key = hmac.digest(salted, b"Client Key", "sha256")
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
    proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))
    return connection.call("SaslAuthenticate", 2, auth_bytes=f"{final},p=".encode() + proof)


def assert_login(connection: Connection, response: Message, user: str | None) -> None:
    """Asserts that the login has succeeded as `user`, or that it has failed if `user` is None."""
    assert response["error_code"] == ("NONE" if user else FAILED)
    if user:
        assert principal(connection) == user
    else:
        assert_closed(connection)


@pytest.mark.parametrize(
    ("message", "user"),
    [
        (plain(), "alice"),
        (plain(authzid="alice"), "alice"),
        (plain(authzid="admin"), None),
        (plain(password="wrong"), None),
        (plain(password=""), None),
        (plain("unknown"), None),
        (plain() + b"\0more", None),
        (b"alice", None),
    ],
)
def test_plain(sasl: Connection, message: bytes, user: str | None) -> None:
    assert_login(sasl, sasl.authenticate("PLAIN", message), user)


@pytest.mark.parametrize(
    ("changes", "user"),
    [
        ({}, "alice"),
        ({"authzid": "a=alice"}, "alice"),
        ({"authzid": "a=admin"}, None),
        ({"password": "wrong"}, None),
        ({"user": "bob"}, None),
        ({"nonce": "abcdefgh"}, None),
    ],
    ids=str,
)
def test_scram(sasl: Connection, changes: dict[str, str], user: str | None) -> None:
    assert_login(sasl, scram(sasl, **changes), user)


def test_scram_users_change_without_a_restart(server: SecuredServer) -> None:
    def logs_in(password: str) -> bool:
        with Connection(server.addresses["sasl"]) as connection:
            return not errors(scram(connection, "a=2Cb=3Dc", password)) and principal(connection) == "a,b=c"

    for password in ("old", "new"):
        server.set_scram_credential(scram_credential("a,b=c", password=password))
        until(lambda password=password: logs_in(password), "the password is rejected")
    assert not logs_in("old")
    server.admin.call_until_ok("AlterUserScramCredentials", 0, deletions=[{"name": "a,b=c", "mechanism": 1}])
    until(lambda: not logs_in("new"), "the deleted user logs in")


@pytest.mark.parametrize(
    ("changes", "user"),
    [
        ({}, "alice"),
        ({"sub": "bob", "aud": ["others", "brokers"]}, "bob"),
        ({"lifetime": -3600}, None),
        ({"exp": None}, None),
        ({"nbf": 1 << 32}, None),
        ({"aud": "others"}, None),
        ({"aud": None}, None),
        ({"iss": "other"}, None),
        ({"iss": None}, None),
        ({"sub": None}, None),
        ({"kid": "2"}, None),
        ({"alg": "none"}, None),
        ({"alg": "HS256"}, None),
    ],
    ids=str,
)
def test_tokens(sasl: Connection, keys: Path, changes: dict[str, Any], user: str | None) -> None:
    assert_login(sasl, oauth(sasl, token(keys, **changes)), user)


@pytest.mark.parametrize(("authzid", "user"), [("a=alice", "alice"), ("a=admin", None)])
def test_the_authzid_must_be_the_subject(sasl: Connection, keys: Path, authzid: str, user: str | None) -> None:
    assert_login(sasl, oauth(sasl, token(keys), authzid), user)


@pytest.mark.parametrize("api", ["Metadata", "SaslAuthenticate"])
def test_only_api_versions_is_served_before_the_handshake(sasl: Connection, api: str) -> None:
    assert {17, 36} <= set(values(sasl.call("ApiVersions", 0), "api_key"))
    with pytest.raises(ConnectionError):
        sasl.call(api, 1)


def test_an_unsupported_mechanism_is_answered_with_the_enabled_ones(sasl: Connection) -> None:
    response = sasl.call("SaslHandshake", 1, mechanism="GSSAPI")
    assert (response["error_code"], sorted(response["mechanisms"])) == (
        "UNSUPPORTED_SASL_MECHANISM",
        sorted(MECHANISMS),
    )
    assert_closed(sasl)


def test_a_second_handshake_is_illegal(sasl: Connection) -> None:
    assert errors(sasl.call("SaslHandshake", 1, mechanism="PLAIN")) == []
    assert errors(sasl.call("SaslHandshake", 1, mechanism="PLAIN")) == ["ILLEGAL_SASL_STATE"]
    assert_closed(sasl)


def test_a_request_in_the_middle_of_a_login_is_not_executed(sasl: Connection) -> None:
    assert errors(sasl.authenticate("SCRAM-SHA-256", b"n,,n=alice,r=abcdefgh")) == []
    with suppress(ConnectionError):
        assert errors(sasl.call("ListGroups", 0)) == ["ILLEGAL_SASL_STATE"]
    assert_closed(sasl)


def test_tokens_have_no_request_header_after_handshake_v0(sasl: Connection) -> None:
    assert errors(sasl.call("SaslHandshake", 0, mechanism="PLAIN")) == []
    sasl.write_frame(plain())
    assert sasl.read_frame() == b""
    assert principal(sasl) == "alice"


def test_a_wrong_password_after_handshake_v0_closes_the_connection(sasl: Connection) -> None:
    assert errors(sasl.call("SaslHandshake", 0, mechanism="PLAIN")) == []
    sasl.write_frame(plain(password="wrong"))
    with pytest.raises(ConnectionError):
        sasl.read_frame()


@pytest.mark.parametrize("size", [-1, 512 * 1024 + 1])
@pytest.mark.parametrize("after_handshake", [False, True])
def test_frames_are_limited_before_the_login(sasl: Connection, size: int, after_handshake: bool) -> None:
    """The frame is a valid request, so a broker without the limit would respond."""
    api = "SaslHandshake"
    request = {"mechanism": "PLAIN"}
    if after_handshake:
        sasl.call(api, 1, **request)
        api = "SaslAuthenticate"
        request = {"auth_bytes": plain()}
    frame = sasl.encode(api, 1, **request).ljust(size, b"\0")
    with pytest.raises(ConnectionError):  # noqa: PT012 (either call can notice it)
        sasl.socket.sendall(size.to_bytes(4, "big", signed=True) + frame)
        sasl.read_frame()


def test_a_long_login_message_is_rejected(server: SecuredServer, sasl: Connection) -> None:
    if server.kind == "kafka":
        pytest.skip("Kafka only limits the frame")
    assert errors(sasl.authenticate("SCRAM-SHA-256", b"n,,n=alice,r=" + b"x" * 5000)) == [FAILED]


def test_the_session_ends_with_the_limit_or_the_token(server: SecuredServer, keys: Path) -> None:
    def lifetime_ms(listener: str, login: Callable[[Connection], Message]) -> int:
        with Connection(server.addresses[listener]) as connection:
            return login(connection)["session_lifetime_ms"]

    assert lifetime_ms("sasl", scram) == 0
    assert lifetime_ms("expiring", scram) == SESSION_SECONDS * 1000
    assert lifetime_ms("expiring", lambda c: oauth(c, token(keys))) == SESSION_SECONDS * 1000
    assert 0 < lifetime_ms("sasl", lambda c: oauth(c, token(keys, lifetime=3600))) <= 3_600_000


def test_after_its_session_a_client_may_only_authenticate_again(server: SecuredServer) -> None:
    with ExitStack() as stack:
        connections = [stack.enter_context(Connection(server.addresses["expiring"])) for _ in range(5)]
        for connection in connections:
            assert errors(connection.authenticate("PLAIN", plain())) == []
        time.sleep(SESSION_SECONDS + 0.1)
        idle, same, wrong, other_user, other_mechanism = connections
        assert_closed(idle)
        assert_login(same, same.authenticate("PLAIN", plain()), "alice")
        assert_login(wrong, wrong.authenticate("PLAIN", plain(password="wrong")), None)
        assert_login(other_user, other_user.authenticate("PLAIN", plain("bob")), None)
        with suppress(ConnectionError):
            assert errors(scram(other_mechanism)) == [FAILED]
        assert_closed(other_mechanism)


def call_as(server: SecuredServer, user: str, api: str, version: int, **request: Any) -> Message:
    """Uses a new connection, because the broker does not read from a throttled one."""
    with server.login(user, client_id=f"{user}-app") as connection:
        return connection.call(api, version, **request)


@pytest.fixture
def topic(server: SecuredServer, fresh: Fresh) -> str:
    name = fresh("quota")
    server.create_topic(name)
    return name


def test_a_produce_quota_accepts_the_records_and_delays_the_next_request(server: SecuredServer, topic: str) -> None:
    server.set_quota({"user": "producer"}, "producer_byte_rate", 10_000)
    request = produce_request(topic, batch(bytes(15_000)))
    with server.login("producer") as producer:
        for _ in range(1000):
            start = time.monotonic()
            throttle_ms = producer.call_until_ok("Produce", 9, **request)["throttle_time_ms"]
            if throttle_ms >= 500:
                break
        else:
            pytest.fail("the producer is not throttled")
        producer.call("ApiVersions", 0)
        assert (time.monotonic() - start) * 1000 >= throttle_ms - 10
    assert call_as(server, "alice", "Produce", 9, **request)["throttle_time_ms"] == 0


def test_a_fetch_quota_throttles_only_fetches(server: SecuredServer, topic: str) -> None:
    def fetch(user: str) -> Message:
        return call_as(server, user, "Fetch", 12, **fetch_request(topic))

    server.set_quota({"client-id": "consumer-app"}, "consumer_byte_rate", 1000)
    produced = call_as(server, "consumer", "Produce", 9, **produce_request(topic, batch(bytes(4000))))
    until(lambda: fetch("consumer")["throttle_time_ms"] > 0, "fetches are not throttled")
    assert (produced["throttle_time_ms"], fetch("alice")["throttle_time_ms"]) == (0, 0)


def test_a_request_quota_throttles_every_api(server: SecuredServer) -> None:
    def throttle_ms(user: str) -> int:
        return int(call_as(server, user, "Metadata", 12, topics=None)["throttle_time_ms"])

    server.set_quota({"user": "layered"}, "request_percentage", 0.001)
    try:
        until(lambda: throttle_ms("layered") > 0, "requests are not throttled")
        assert throttle_ms("layered") <= 1000, "at most one window"
        assert throttle_ms("alice") == 0
    finally:
        server.set_quota({"user": "layered"}, "request_percentage", None)


def test_the_most_specific_quota_applies(server: SecuredServer, topic: str) -> None:
    def is_throttled() -> bool:
        request = produce_request(topic, batch(bytes(5000)))
        return call_as(server, "layered", "Produce", 9, **request)["throttle_time_ms"] > 0

    users = [{"user": "layered"}, {"user": None}, {}]
    clients = [{"client-id": "layered-app"}, {"client-id": None}, {}]
    entities: list[Entity] = [user | client for user in users for client in clients if user or client]
    # Low and high quotas alternate, so each removal changes the outcome.
    for index, entity in enumerate(entities):
        server.set_quota(entity, "producer_byte_rate", 100 if index % 2 else 1e12)
    try:
        for index, entity in enumerate(entities):
            until(lambda index=index: is_throttled() == bool(index % 2), f"{entity} does not apply")
            server.set_quota(entity, "producer_byte_rate", None)
        until(lambda: not is_throttled(), "a removed quota applies")
    finally:
        for entity in entities:
            server.set_quota(entity, "producer_byte_rate", None)


def test_a_mutation_quota_rejects_new_clients_and_delays_old_ones(
    server: SecuredServer, topic: str, fresh: Fresh
) -> None:
    def create(version: int) -> Message:
        topics = [{"name": fresh("mutation"), "num_partitions": 1, "replication_factor": 1}]
        return call_as(server, "creator", "CreateTopics", version, topics=topics)

    server.set_quota({"user": "creator"}, "controller_mutation_rate", 0.001)
    assert errors(create(7)) == []
    until(lambda: bool(errors(create(7))), "the quota does not apply")
    grow = {"topics": [{"name": topic, "count": 2, "assignments": None}], "timeout_ms": 60_000}
    rejected = [
        create(6),
        call_as(server, "creator", "CreatePartitions", 3, **grow),
        call_as(server, "creator", "DeleteTopics", 5, topic_names=[topic], timeout_ms=60_000),
    ]
    for response in rejected:
        assert (errors(response), response["throttle_time_ms"] > 0) == (["THROTTLING_QUOTA_EXCEEDED"], True)
    delayed = create(5)
    assert (errors(delayed), delayed["throttle_time_ms"] > 0) == ([], True)


def test_silent_connections_cannot_use_up_the_descriptors(tmp_path: Path) -> None:
    """The limit of descriptors is below the default of `headwater.login.connections.max`."""
    address = f"127.0.0.1:{free_port()}"
    config = [f"listeners=SASL_PLAINTEXT://{address}", "sasl.enabled.mechanisms=PLAIN"]
    config.append(f"listener.name.sasl_plaintext.plain.sasl.jaas.config={plain_jaas_config(['alice'])}")
    with Server(tmp_path, *config, run_with=open_files_limit(256)), ExitStack() as stack:
        for _ in range(300):
            stack.enter_context(Connection(address)).call("ApiVersions", 0)
        assert errors(stack.enter_context(Connection(address)).authenticate("PLAIN", plain())) == []


def test_a_node_warns_if_its_settings_ignore_users_or_acls(tmp_path: Path) -> None:
    authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    listener = f"listeners=SASL_PLAINTEXT://127.0.0.1:{free_port()}"
    with Server(tmp_path, listener, "sasl.enabled.mechanisms=SCRAM-SHA-256") as node:
        until(lambda: "no client can log in, because the cluster has no users" in node.log_text(), "no warning")
    with Server(tmp_path, authorizer, "super.users=User:ANONYMOUS") as node, Connection(node.bootstrap) as admin:
        admin.call_until_ok("CreateAcls", 3, creations=[Acl("User:alice", "Read", "Topic", "t").binding()])
        admin.call_until_ok("AlterUserScramCredentials", 0, upsertions=[scram_credential("alice")])
    with Server(tmp_path) as node:
        for warning in ["has users, but this node requires no login", "has ACLs, but this node ignores them"]:
            until(lambda warning=warning: warning in node.log_text(), warning)


@pytest.mark.long
@pytest.mark.parametrize("listener", ["sasltls", "optional", "mutual"])
def test_http_has_the_identity_of_the_caller_and_never_that_of_the_node(
    keys: Path, tmp_path: Path, listener: str
) -> None:
    own = {
        "listeners": ",".join(f"{name.upper()}://127.0.0.1:0" for name in LISTENERS),
        "listener.security.protocol.map": ",".join(f"{name.upper()}:{kind}" for name, kind in LISTENERS.items()),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "false",
        "super.users": "User:alice;User:APP-CLIENT;User:CN=server",
    }
    config = (f"{name}={value}" for name, value in (settings(keys) | own).items())
    with Server(tmp_path, *config, http=["--http-listener", listener]) as node:
        rest = Rest(node.http_url, verify=str(keys / "ca.crt"))

        def statuses(**options: Any) -> list[int]:
            return [rest.send("GET", path, **options).status_code for path in ("acls", "/metrics")]

        if listener == "sasltls":
            for bearer, status in [(token(keys), 200), (token(keys, sub="bob"), 403), (forged_token(keys), 401)]:
                assert statuses(headers={"Authorization": f"Bearer {bearer}"}) == [status, status]
        elif listener == "optional":
            assert statuses() == [403, 403]
        else:
            assert statuses(cert=(keys / "chain.crt", keys / "client.key")) == [403, 200]
            assert statuses(cert=str(keys / "localhost.pem")) == [403, 403]
