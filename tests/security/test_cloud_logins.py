"""`headwater.login` with the real libraries of the clouds. They run in other processes, which have only one login."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import headwater
import pyarrow as pa
import pytest
from support.clouds import Clouds
from support.tokens import SECRET, Web
from support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

ROLE = 'IAMLoginModule required awsRoleArn="arn:aws:iam::123456789012:role/app" awsRoleExternalId="partner";'
PRODUCER = """
import headwater, json, sys
with headwater.Producer(sys.argv[1], **json.loads(sys.argv[2])) as producer:
    for line in sys.stdin:
        print(producer.send("events", line).result().offset, flush=True)
"""


@pytest.fixture
def clouds(tmp_path: Path) -> Iterator[Clouds]:
    with ExitStack() as stack:
        yield Clouds(tmp_path, stack)


def run(clouds: Clouds, variables: dict[str, str], *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "headwater", *map(str, arguments), "-b", clouds.address]
    return subprocess.run(command, env=variables, input='{"id": 1}\n', capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("login", "more"),
    [
        ("aws container", {}),
        ("aws keys", {"sasl.jaas.config": ROLE}),
        ("azure identity", {}),
        ("azure secret", {}),
        ("google key", {}),
        ("google machine", {}),
    ],
)
def test_tokens_are_renewed_also_after_an_outage(clouds: Clouds, login: str, more: dict[str, str]) -> None:
    clouds.lifetime = 4
    settings = json.dumps({"headwater.login": login.split(maxsplit=1)[0], **more})
    command = [sys.executable, "-W", "error::UserWarning", "-c", PRODUCER, clouds.address, settings]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with subprocess.Popen(command, env=clouds.environment(login), **pipes) as producer:
        sent = 0

        def send() -> bool:
            nonlocal sent
            producer.stdin.write("record\n")
            if clouds.is_down:
                requests = len(clouds.web.requests + clouds.secure_web.requests)
                until(lambda: len(clouds.web.requests + clouds.secure_web.requests) > requests + 2)
                clouds.is_down = False
            assert producer.stdout.readline() == f"{sent}\n"
            sent += 1
            return True

        until(lambda: send() and len(set(clouds.accepted)) > 1)
        clouds.is_down = True
        until(lambda: not any(map(clouds.issuer.is_valid, list(clouds.issuer.issued))))
        send()
        assert len(set(clouds.accepted)) > 2
    assert producer.returncode == 0


@pytest.mark.parametrize("login", ["aws keys", "azure identity", "google key"])
def test_the_command_line(clouds: Clouds, tmp_path: Path, login: str) -> None:
    variables = clouds.environment(login)
    setting = f"headwater.login={login.split(maxsplit=1)[0]}"
    for arguments in (["produce", "events"], ["export", "events", "--to", tmp_path / "table"]):
        done = run(clouds, variables, *arguments, "-X", setting)
        assert done.returncode == 0, done.stderr
    stored = b"".join(file.read_bytes() for file in (tmp_path / "table").rglob("*") if file.is_file())
    assert b"PAR1" in stored
    assert not any(secret.encode() in stored for secret in [SECRET, *clouds.accepted])


@pytest.mark.parametrize(
    ("login", "cloud", "wrong", "message"),
    [
        ("none", "aws", {"AWS_REGION": "eu-west-1"}, "Unable to locate credentials"),
        ("aws keys", "aws", {"AWS_DEFAULT_REGION": "eu-west-1"}, "rejected the OAUTHBEARER login"),
        ("azure secret", "azure", {"AZURE_CLIENT_SECRET": "hunter2-wrong"}, "*** is wrong"),
        ("none", "google", {}, "gcloud auth application-default login"),
    ],
)
def test_a_wrong_login_is_reported(clouds: Clouds, login: str, cloud: str, wrong: dict[str, str], message: str) -> None:
    done = run(clouds, clouds.environment(login) | wrong, "topic", "list", "-X", f"headwater.login={cloud}")
    assert done.returncode == 1
    assert message in done.stderr
    assert "hunter2" not in done.stderr


@pytest.mark.unix("a shell script as `az`")
def test_the_command_line_waits_for_a_slow_az(clouds: Clouds, tmp_path: Path) -> None:
    answer = json.dumps({"accessToken": clouds.issuer.token(), "expires_on": 4_000_000_000})
    (tmp_path / "az").write_text(f"#!/bin/sh\nsleep 5\necho '{answer}'\n")
    (tmp_path / "az").chmod(0o755)
    variables = clouds.environment("none") | {"AZURE_TOKEN_CREDENTIALS": "AzureCliCredential"}
    variables["PATH"] = f"{tmp_path}:{variables['PATH']}"
    done = run(clouds, variables, "topic", "list", "-X", "headwater.login=azure")
    assert done.returncode == 0, done.stderr


def test_googles_file_with_its_registry(clouds: Clouds, broker: headwater.Broker, tmp_path: Path) -> None:
    with headwater.Producer(clouds.broker.open_address) as producer:
        producer.send_arrow(
            "avro", pa.table({"id": [7]}), value_format="avro", schema_registry=broker.schema_registry_url
        )
    with Web(clouds.issuer.registry(broker.schema_registry_url)) as registry:
        (tmp_path / "client.properties").write_text(f"""
            security.protocol=SASL_SSL
            sasl.mechanism=OAUTHBEARER
            sasl.login.callback.handler.class=com.google.cloud.hosted.kafka.auth.GcpLoginCallbackHandler
            sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
            schema.registry.url={registry.url}
            bearer.auth.credentials.source=CUSTOM
            bearer.auth.custom.provider.class=com.google.cloud.hosted.kafka.auth.GcpBearerAuthCredentialProvider
        """)
        query = "SELECT id * 6 FROM avro"
        done = run(clouds, clouds.environment("google key"), "sql", query, "-F", tmp_path / "client.properties")
    assert "42" in done.stdout, done.stderr
    assert "warning" not in done.stderr
