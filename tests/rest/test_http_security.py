"""Logins, permissions, and requests from other sites and other users of the machine."""

from __future__ import annotations

import re
import ssl
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import headwater
import pytest
import yaml
from support.rest import Rest, console
from support.server import QUICK_GROUPS, Server, free_port
from support.server import headwater as command
from support.waiting import until

PASSWORD = "pä ss:word"


@pytest.fixture(scope="module")
def broker() -> Iterator[headwater.Broker]:
    with headwater.Broker(secure=True, config=QUICK_GROUPS) as broker:
        yield broker


def caller(broker: headwater.Broker, user: str | None = None, url: str = "", **options: object) -> Rest:
    settings = broker.client_settings()
    password = settings["sasl_plain_password"] if user == "admin" else PASSWORD
    options = {"auth": user and (user.encode(), password.encode()), **options}
    return Rest(url or broker.console().url, verify=settings["ssl_cafile"], **options)


@pytest.fixture(scope="module")
def admin(broker: headwater.Broker) -> Rest:
    admin = caller(broker, "admin")
    admin.call("PUT", "users/alice", {"password": PASSWORD})
    for topic in ("readable", "listed", "secret"):
        admin.call("POST", "topics", {"name": topic})
        admin.produce(topic, f"in {topic}")
    admin.call("POST", "groups/secret/reset", {"topic": "secret", "to": "earliest"})
    admin.call("POST", "acls", acl("read", "readable"))
    admin.call("POST", "acls", acl("describe", "listed"))
    return admin


def acl(operation: str, name: str, kind: str = "topic") -> dict[str, str]:
    return {"principal": "User:alice", "operation": operation, "resource_type": kind, "resource_name": name}


@pytest.mark.long
def test_every_call_needs_a_login(broker: headwater.Broker) -> None:
    stranger = caller(broker)
    for path, methods in yaml.safe_load(stranger.send("GET", "/openapi.yaml").text)["paths"].items():
        for method in set(methods) - {"parameters"}:
            response = stranger.send(method, re.sub(r"\{\w+\}", "0", path))
            assert response.status_code == (200 if path.startswith("/health/") else 401), path
    assert stranger.send("GET", "topics").headers["WWW-Authenticate"].startswith("Basic")
    assert stranger.fails(401, "GET", "topics", auth=("admin", "wrong"))["code"] == "LOGIN_FAILED"
    for headers in ({"Authorization": "Bearer x"}, {"Authorization": "Basic YWRtaW46"}, {"Headwater-Token": ""}):
        stranger.fails(401, "GET", "topics", headers=headers)
    assert "https://" in Rest(stranger.url.replace("https", "http")).fails(400, "GET", "/health/live")["hint"]


@pytest.mark.long
def test_a_user_gets_only_what_acls_allow(broker: headwater.Broker, admin: Rest) -> None:
    alice = caller(broker, "alice")
    assert [(one["name"], one["bytes"]) for one in alice.get("topics")["topics"]] == [
        ("listed", None),
        ("readable", None),
    ]
    assert alice.values("readable") == ["in readable"]
    for path in ("groups", "partitions", "cluster", "transactions", "doctor?observe=0", "/topics"):
        assert "secret" not in str(alice.get(path))
    for topic in ("listed", "secret", "missing"):
        for path in ("records", "tail", "records.csv", "configs"):
            alice.fails(403, "GET", f"topics/{topic}/{path}")
    for path in ("users", "acls", "quotas", "groups/secret", "nodes/default/configs", "/metrics"):
        alice.fails(403, "GET", path)
    alice.fails(403, "POST", "acls", acl("all", "*"))
    alice.fails(403, "PUT", "users/admin", {"password": "mine"})
    alice.fails(403, "DELETE", "topics/readable")

    write = ("POST", "topics/listed/records", {"records": [{"value": "a"}]})
    for rule, request in [
        (acl("write", "listed"), write),
        (acl("describe", "kafka-cluster", "cluster"), ("GET", "/metrics")),
    ]:
        alice.fails(403, *request)
        admin.call("POST", "acls", rule)
        assert alice.send(*request).ok
        admin.call("DELETE", "acls", params=rule)
        alice.fails(403, *request)


@pytest.mark.long
def test_tokens_end_with_the_session_and_with_the_password(broker: headwater.Broker, admin: Rest) -> None:
    admin.call("PUT", "users/bob", {"password": PASSWORD})
    bob = caller(broker, "bob")
    one, other = (caller(broker, headers={"Headwater-Token": bob.call("POST", "session")["token"]}) for _ in range(2))
    link = one.call("POST", "session")
    assert link["seconds"] == 60
    assert caller(broker).get("session", token=link["token"])["user"] == "bob"
    admin.call("POST", "acls", acl("read", "readable") | {"principal": "bob"})
    events = one.tail("readable")
    next(events)
    one.call("DELETE", "session")
    assert [event["data"]["code"] for event in events] == ["LOGIN_REQUIRED"]
    one.fails(401, "GET", "session")
    assert other.get("session")["user"] == "bob"
    admin.call("DELETE", "users/bob")
    other.fails(401, "GET", "session")
    admin.fails(400, "DELETE", "users/admin")


@pytest.mark.slow
def test_a_password_that_is_changed_elsewhere_ends_a_tail(broker: headwater.Broker, admin: Rest) -> None:
    admin.call("PUT", "users/carol", {"password": PASSWORD})
    admin.call("POST", "acls", acl("read", "readable") | {"principal": "carol"})
    events = caller(broker, "carol").tail("readable", start="earliest")
    next(events)
    # Its consumer has logged in now, so only the periodic check can end it.
    assert next(events)["data"]["value"] == "in readable"
    with headwater.Admin(broker) as direct:
        direct.set_scram_credentials("carol", "another")
    assert [event["data"]["code"] for event in events] == ["LOGIN_FAILED"]


def test_quotas(admin: Rest) -> None:
    quota = {"entity": {"user": "dave", "client-id": None}, "values": {"producer_byte_rate": 1000}}
    admin.call("PATCH", "quotas", quota)
    assert admin.get("quotas")["quotas"] == [quota]


def test_a_console_does_not_lend_its_credentials(broker: headwater.Broker, admin: Rest) -> None:
    settings = ["-F", str(broker.client_config_file)]
    with console(*settings) as (url, token):
        assert Rest(url).fails(401, "GET", "topics")["code"] == "TOKEN_REQUIRED"
        assert Rest(url).values("secret", token=token) == ["in secret"]
    certificate = f"{broker.data}/.headwater-security/node/node.pem"
    with console(*settings, "--login", "--certificate", certificate) as (url, token):
        assert (url[:6], token) == ("https:", "")
        caller(broker, url=url).fails(401, "GET", "topics", auth=("admin", "wrong"))
        caller(broker, "alice", url).fails(403, "GET", "topics/secret")
    assert b"without TLS" in command("console", *settings, "--http", ":0", check=False).stderr
    assert b"needs `security.protocol` with SASL" in command("console", "--login", check=False).stderr


def test_a_broker_without_a_port_needs_its_token() -> None:
    with headwater.Broker(listen=None) as broker:
        link = broker.console()
        assert link == f"{link.url}/#token={link.token}"
        for path in ("topics", "/metrics", "topics?token=wrong"):
            Rest(link.url).fails(401, "GET", path)
        owner = Rest(link.url, headers={"Headwater-Token": link.token})
        owner.produce(topic := owner.topic(), "a")
        assert owner.values(topic) == ["a"]


def test_an_embedded_console_has_no_more_rights_than_the_kafka_port() -> None:
    config = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    with headwater.Broker(config=config) as broker:
        with pytest.raises(headwater.errors.ConfigError, match="insecure=True"):
            broker.console("0.0.0.0:0")
        Rest(broker.console().url).fails(403, "POST", "topics", {"name": "a"})
        Rest(broker.console().url).fails(403, "GET", "/metrics")


def test_other_sites_and_other_machines(tmp_path: Path) -> None:
    done = command("start", "--data", str(tmp_path), "--listen", "127.0.0.1:0", "--http", ":0", check=False)
    assert (done.returncode, b"--http-insecure" in done.stderr) == (2, True)
    with Server(tmp_path, http=["--http", ":0", "--http-insecure", "--http-host", "events.example"]) as server:
        rest = Rest(server.http_url)
        rebound = {"Host": "evil.example", "Origin": "http://evil.example", "X-Forwarded-Context": "/"}
        for headers in (
            rebound,
            {"Origin": "http://127.0.0.1:1"},
            {"Origin": "null"},
            {"Sec-Fetch-Site": "cross-site"},
        ):
            rest.fails(403, "POST", "topics", {"name": "a"}, headers=headers)
            rest.fails(403, "POST", "session", headers=headers)
            rest.fails(403, "GET", "/metrics", headers=headers)
        rest.fails(403, "GET", "/", headers={"Host": "evil.example"})
        assert rest.call("GET", "/topics", headers={"Host": "events.example", "Origin": "https://events.example"}) == []


@pytest.mark.long
def test_a_renewed_certificate_is_used_without_a_restart(tmp_path: Path) -> None:
    secrets = tmp_path / "secrets"
    command("secure", "init", "--dir", str(secrets), "--hosts", f"localhost:{free_port()}:{free_port()}")
    with Server(tmp_path / "data", config_file=secrets / "node-1/server.properties") as server:
        address = ("127.0.0.1", urlsplit(server.http_url).port)
        first = ssl.get_server_certificate(address)
        command("secure", "renew", "--dir", str(secrets))
        until(lambda: ssl.get_server_certificate(address) != first, "the new certificate")
        Rest(server.http_url, verify=str(secrets / "ca.pem")).fails(401, "GET", "topics")
