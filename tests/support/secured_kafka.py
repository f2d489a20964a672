"""One node of Apache Kafka with every kind of secured listener or with ACLs, its keys, and an OAuth token endpoint."""

from __future__ import annotations

import base64
import json
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from support.apache_kafka import single_node
from support.certificates import join, make_certificates
from support.server import free_port

PASSWORD = "hunter2-x"
KEY_PASSWORD = "hunter2-key"
SESSION_SECONDS = 3
MODULES = "org.apache.kafka.common.security"
LISTENERS = {
    "plain": "PLAINTEXT",
    "tls": "SSL",
    "mutual": "SSL",
    "selfsigned": "SSL",
    "sasl": "SASL_PLAINTEXT",
    "sasltls": "SASL_SSL",
    "controller": "PLAINTEXT",
}
_ONE_NODE = {
    "inter.broker.listener.name": "PLAIN",
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 1,
}


def make_keys(keys: Path) -> None:
    """Creates certificates, and with OpenSSL and Java's keytool also revocation lists and keys in every format."""

    def run(command: str) -> None:
        subprocess.run(command.split(), cwd=keys, check=True, capture_output=True)

    make_certificates(keys)
    (keys / "index").touch()
    (keys / "ca.cnf").write_text("[ca]\ndefault_ca=x\n[x]\ndatabase=index\ndefault_md=sha256\ncrlnumber=number\n")
    (keys / "number").write_text("01\n")
    for action in ("-gencrl -out empty.crl", "-revoke server.crt", "-gencrl -out revoked.crl"):
        run(f"openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key -crldays 2 {action}")

    secret = f"-passout pass:{PASSWORD}"
    run("openssl rsa -in client.key -traditional -out pkcs1.key")
    run(f"openssl rsa -in client.key -traditional -aes128 {secret} -out obsolete.key")
    for name, cipher in {"aes": "-v2 aes256", "des": "-v2 des3", "java": "-v1 PBE-SHA1-3DES"}.items():
        run(f"openssl pkcs8 -topk8 -in client.key {cipher} {secret} -out {name}.key")
    run(f"openssl pkcs12 -export -inkey client.key -in chain.crt -name client {secret} -out client.p12")
    run("openssl x509 -in ca.crt -outform DER -out ca.der")
    keytool = "keytool -J-XX:TieredStopAtLevel=1 -noprompt"
    for kind in ("jks", "pkcs12"):
        run(f"{keytool} -importcert -file ca.crt -keystore trust.{kind} -storetype {kind} -storepass {PASSWORD}")
    source = f"-srckeystore client.p12 -srcstorepass {PASSWORD} -srcalias client"
    store = f"-destkeystore client.jks -deststoretype jks -deststorepass {PASSWORD} -destkeypass {KEY_PASSWORD}"
    run(f"{keytool} -importkeystore {source} {store}")
    (keys / "directory").mkdir()
    join(keys, "directory/ca.crt", "ca.crt")


@contextmanager
def secured_kafka(data: Path, keys: Path) -> Iterator[dict[str, str]]:
    """Yields the address of each of `LISTENERS`. The user `alice` has the password `PASSWORD`."""
    first_port = free_port(len(LISTENERS))
    addresses = {name: f"127.0.0.1:{first_port + index}" for index, name in enumerate(LISTENERS)}
    listeners = [f"{name.upper()}://{address}" for name, address in addresses.items()]
    settings: dict[str, object] = {
        **_ONE_NODE,
        "controller.quorum.voters": f"1@{addresses['controller']}",
        "listeners": ",".join(listeners),
        "listener.security.protocol.map": ",".join(f"{name.upper()}:{kind}" for name, kind in LISTENERS.items()),
        "connections.max.reauth.ms": SESSION_SECONDS * 1000,
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": keys / "server.pem",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": keys / "ca.crt",
        "listener.name.mutual.ssl.client.auth": "required",
        "listener.name.selfsigned.ssl.keystore.location": keys / "selfsigned.pem",
        "listener.name.sasl.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
        "listener.name.sasltls.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
    }
    logins = {
        "plain": f'plain.PlainLoginModule required user_alice="{PASSWORD}"',
        "scram-sha-256": "scram.ScramLoginModule required",
        "scram-sha-512": "scram.ScramLoginModule required",
        "oauthbearer": "oauthbearer.OAuthBearerLoginModule required",
    }
    for listener in ("sasl", "sasltls"):
        for mechanism, login in logins.items():
            settings[f"listener.name.{listener}.{mechanism}.sasl.jaas.config"] = f"{MODULES}.{login};"
    with _running(data, settings, "alice"):
        yield addresses


@contextmanager
def kafka_with_acls(data: Path) -> Iterator[str]:
    """Yields the address of a SASL_PLAINTEXT listener with SCRAM. The super user `admin` has `PASSWORD`."""
    first_port = free_port(3)
    address, internal, controller = (f"127.0.0.1:{first_port + index}" for index in range(3))
    settings: dict[str, object] = {
        **_ONE_NODE,
        "controller.quorum.voters": f"1@{controller}",
        "listeners": f"SASL://{address},PLAIN://{internal},CONTROLLER://{controller}",
        "listener.security.protocol.map": "SASL:SASL_PLAINTEXT,PLAIN:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
    }
    for bits in (256, 512):
        settings[f"listener.name.sasl.scram-sha-{bits}.sasl.jaas.config"] = (
            f"{MODULES}.scram.ScramLoginModule required;"
        )
    with _running(data, settings, "admin"):
        yield address


@contextmanager
def kafka_advertising(data: Path, advertised: str) -> Iterator[str]:
    """Yields the address of a PLAINTEXT listener that advertises another one, and whose clients have no permissions."""
    first_port = free_port(3)
    address, internal, controller = (f"127.0.0.1:{first_port + index}" for index in range(3))
    settings: dict[str, object] = {
        **_ONE_NODE,
        "controller.quorum.voters": f"1@{controller}",
        "listeners": f"OUTSIDE://{address},PLAIN://{internal},CONTROLLER://{controller}",
        "advertised.listeners": f"OUTSIDE://{advertised},PLAIN://{internal}",
        "listener.security.protocol.map": "OUTSIDE:PLAINTEXT,PLAIN:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:node",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
    }
    login = f'username="node" password="{PASSWORD}" user_node="{PASSWORD}"'
    for listener in ("plain", "controller"):
        settings[f"listener.name.{listener}.plain.sasl.jaas.config"] = (
            f"{MODULES}.plain.PlainLoginModule required {login};"
        )
    with single_node(data, settings):
        yield address


@contextmanager
def _running(data: Path, settings: dict[str, object], user: str) -> Iterator[None]:
    users = [f"--add-scram=SCRAM-SHA-{bits}=[name={user},password={PASSWORD}]" for bits in (256, 512)]
    with single_node(data, settings, format_options=users):
        yield


def unsigned_token(lifetime_seconds: float = 600, **claims: object) -> str:
    """Returns a token for Kafka's default validator."""
    parts = [{"alg": "none"}, {"sub": "alice", "exp": time.time() + lifetime_seconds, **claims}]
    return "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


class TokenEndpoint(ThreadingHTTPServer):
    """Issues tokens to the client `app`, over HTTPS with the key and certificate in `pem`."""

    def __init__(self, pem: Path) -> None:
        super().__init__(("127.0.0.1", free_port()), _TokenRequest)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pem)
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.address = f"127.0.0.1:{self.server_port}"
        self.url = f"https://{self.address}/token"
        self.bodies: list[bytes] = []
        self.outages = 0
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *error: Any) -> None:
        self.shutdown()
        super().__exit__(*error)


class _TokenRequest(BaseHTTPRequestHandler):
    server: TokenEndpoint

    def do_POST(self) -> None:
        self.server.bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
        status = 200
        answer = {"access_token": unsigned_token(), "expires_in": 600}
        if len(self.server.bodies) <= self.server.outages:
            status = 503
            answer = {}
        elif self.headers["Authorization"] != "Basic " + base64.b64encode(f"app:{PASSWORD}".encode()).decode():
            status = 401
            answer = {"error": "invalid_client"}
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_: Any) -> None:
        pass
