"""Headwater's clients against a secured Apache Kafka. Settings name their files relative to the folder of the keys."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import headwater
import pytest
from support import server
from support.secured_kafka import (
    KEY_PASSWORD,
    MODULES,
    PASSWORD,
    SESSION_SECONDS,
    TokenEndpoint,
    make_keys,
    secured_kafka,
    unsigned_token,
)

pytestmark = [pytest.mark.external, pytest.mark.filterwarnings("error::UserWarning")]

Settings = dict[str, Any]
SSL = {"security_protocol": "SSL"}
TLS = {**SSL, "ssl_cafile": "ca.crt"}
CHAIN = {**TLS, "ssl_certfile": "chain.crt"}
JKS = {**TLS, "ssl_keystore_location": "client.jks", "ssl_keystore_password": PASSWORD}
SASL_TLS = {**TLS, "security_protocol": "SASL_SSL"}
ALICE = {"sasl_mechanism": "PLAIN", "sasl_username": "alice", "sasl_password": PASSWORD}
SASL = {"security_protocol": "SASL_PLAINTEXT", **ALICE}
SCRAM = {**SASL_TLS, **ALICE, "sasl_mechanism": "SCRAM-SHA-512"}
OAUTH = {**SASL_TLS, "sasl_mechanism": "OAUTHBEARER"}
WRONG = {**SCRAM, "sasl_password": "hunter2-wrong"}
OAUTH_MODULE = f"{MODULES}.oauthbearer.OAuthBearerLoginModule required"


@pytest.fixture(scope="module", autouse=True)
def keys(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("keys")
    make_keys(folder)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        yield folder


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory, keys: Path) -> Iterator[dict[str, str]]:
    with secured_kafka(tmp_path_factory.mktemp("kafka"), keys) as addresses:
        yield addresses


@pytest.fixture
def topic(kafka: dict[str, str], fresh: Callable[[str], str]) -> str:
    name = fresh("secured")
    with headwater.Admin(kafka["plain"]) as admin:
        admin.create_topic(name, partitions=1)
    return name


@pytest.fixture
def properties(kafka: dict[str, str], tmp_path: Path) -> Path:
    """A file as Java programs have it."""
    path = tmp_path / "client.properties"
    path.write_text(f"""\
bootstrap.servers={kafka["sasltls"]}
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config={MODULES}.scram.ScramLoginModule required \\
    username="alice" \\
    password="{PASSWORD}";
ssl.truststore.location=trust.jks
ssl.truststore.password={PASSWORD}
acks=all
request.timeout.ms=60000
group.id={tmp_path.name}
auto.offset.reset=earliest
""")
    return path


def connect(address: str, settings: Settings) -> None:
    with headwater.Admin(address, **settings) as admin:
        assert len(admin.describe_cluster().nodes) == 1


@contextmanager
def fails_at_once(message: str, kind: type[Exception] = headwater.errors.AuthenticationError) -> Iterator[None]:
    """Expects an error without a secret, long before the timeouts of 30 s and more."""
    began = time.monotonic()
    with pytest.raises(kind, match=message) as error:
        yield
    assert time.monotonic() - began < 15
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    ("listener", "settings"),
    [
        ("tls", TLS),
        ("tls", {**SSL, "ssl.ca.location": Path("ca.der")}),
        ("tls", {**SSL, "ssl.ca.location": "directory"}),
        ("tls", {**SSL, "ssl.truststore.location": "trust.jks"}),
        ("tls", {**SSL, "ssl.truststore.location": "trust.pkcs12", "ssl.truststore.password": PASSWORD}),
        ("tls", {**SSL, "enable.ssl.certificate.verification": False}),
        ("tls", {**TLS, "ssl.crl.location": "empty.crl"}),
        ("tls", {**TLS, "ssl.cipher.suites": "TLS_AES_128_GCM_SHA256"}),
        ("selfsigned", {**SSL, "ssl_cafile": "selfsigned.crt"}),
        ("mutual", {**TLS, "ssl_certfile": "client.pem"}),
        ("mutual", {**TLS, "ssl_certfile": "client.pem", "ssl.protocol": "TLSv1.2"}),
        ("mutual", {**TLS, "ssl.keystore.location": "two.pem", "ssl.keystore.type": "PEM"}),
        ("mutual", {**CHAIN, "ssl_keyfile": "pkcs1.key"}),
        *[("mutual", {**CHAIN, "ssl_keyfile": f"{x}.key", "ssl_password": PASSWORD}) for x in ("aes", "des", "java")],
        ("mutual", {**TLS, "ssl.keystore.location": "client.p12", "ssl.keystore.password": PASSWORD}),
        ("mutual", {**JKS, "ssl.key.password": KEY_PASSWORD}),
        ("sasl", SASL),
        ("sasl", {**SASL, "sasl_mechanism": "SCRAM-SHA-256"}),
        ("sasltls", {**SASL_TLS, **ALICE}),
        ("sasltls", SCRAM),
        ("sasltls", {**OAUTH, "oauth_cb": lambda _: unsigned_token()}),
        ("sasltls", {**OAUTH, "oauth_cb": lambda _: (unsigned_token(), time.time() + 600, "", {"pool": "a"})}),
        ("sasltls", {**OAUTH, "sasl.jaas.config": f'{OAUTH_MODULE} unsecuredLoginStringClaim_sub="alice";'}),
    ],
)
def test_connects(kafka: dict[str, str], listener: str, settings: Settings) -> None:
    connect(kafka[listener], settings)


@pytest.mark.parametrize(
    ("listener", "settings", "message"),
    [
        ("tls", {}, "this port uses TLS\nhint: set `security.protocol`"),
        ("sasltls", SASL, "this port uses TLS"),
        ("plain", TLS, "this port does not use TLS"),
        ("sasl", SCRAM, "this port does not use TLS"),
        ("sasl", {}, "requires a SASL login\nhint: .* to (PLAIN or SCRAM-SHA-256|SCRAM-SHA-256 or PLAIN)"),
        ("sasltls", TLS, "requires a SASL login"),
        ("plain", SASL, "does not use SASL"),
        ("tls", SCRAM, "does not use SASL"),
        ("tls", SSL, "not signed by a CA in the system's trust store\nhint: set `ssl.truststore.location`"),
        ("tls", {**SSL, "ssl_cafile": "selfsigned.crt", "ssl_check_hostname": False}, "not signed by a CA in `ssl.ca"),
        ("selfsigned", TLS, "not signed by a CA"),
        ("tls", {**TLS, "ssl_crlfile": "revoked.crl", "ssl_check_hostname": False}, "is revoked"),
        ("tls", {**TLS, "ssl.cipher.suites": "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"}, "`ssl.cipher.suites`"),
        ("mutual", TLS, "requires a client certificate"),
        ("mutual", {**TLS, "ssl.enabled.protocols": "TLSv1.2"}, "requires a client certificate"),
        ("mutual", {**TLS, "ssl_certfile": "stranger.pem"}, "rejected the client certificate"),
        ("sasl", {**SASL, "sasl_password": "hunter2-wrong"}, "rejected the PLAIN login .*\nhint: check the user name"),
        (
            "sasl",
            {**SASL, "sasl_mechanism": "SCRAM-SHA-512"},
            "does not offer SCRAM-SHA-512\nhint: set `sasl.mechanism`",
        ),
        ("sasltls", WRONG, "rejected the SCRAM-SHA-512 login"),
        ("sasltls", {**OAUTH, "oauth_cb": lambda _: unsigned_token(-600)}, "invalid_token.*\nhint: .* expiry"),
        ("sasltls", {**OAUTH, "oauth_cb": lambda _: 1 / 0}, "no token from `oauth_cb`: ZeroDivisionError"),
        ("sasltls", {**OAUTH, "oauth_cb": lambda _: "hunter2\x01x=y"}, "special characters"),
    ],
)
def test_fails_at_once(kafka: dict[str, str], listener: str, settings: Settings, message: str) -> None:
    with fails_at_once(message):
        connect(kafka[listener], settings)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"ssl_cafile": "ca.crt"}, "`ssl.cafile` is set, but `security.protocol` is not"),
        ({"security_protocol": "TLS"}, "expects one of PLAINTEXT, SSL"),
        ({**SSL, "ssl_cafile": "missing"}, r"cannot use `missing` \(ssl.cafile\): No such file"),
        ({**SSL, "ssl_cafile": "client.key"}, "no certificate in `ssl.cafile`"),
        ({**SSL, "ssl_cafile": "trust.pkcs12"}, "set `ssl.truststore.password`"),
        ({**SSL, "ssl_cafile": "trust.jks", "ssl_truststore_password": "hunter2"}, "not the password of the store"),
        ({**TLS, "ssl_ca_pem": "x"}, "both `ssl.cafile` and `ssl.ca.pem`"),
        ({**TLS, "ssl_enabled_protocols": "TLSv1.1"}, "expects a list with TLSv1.2"),
        (CHAIN, "there is no private key"),
        (JKS, "`ssl.keystore.password` is not the password of the key"),
        ({**CHAIN, "ssl_keyfile": "aes.key"}, "set `ssl.key.password`"),
        ({**CHAIN, "ssl_keyfile": "aes.key", "ssl_password": "hunter2"}, "`ssl.password` is not the password"),
        ({**CHAIN, "ssl_keyfile": "obsolete.key"}, "openssl pkcs8 -topk8"),
        ({**CHAIN, "ssl_keyfile": "server.key"}, "no certificate belongs to the private key"),
        ({**CHAIN, "ssl_keyfile": "-----BEGIN PRIVATE KEY----- hunter2"}, "expects the path of a file"),
        ({**TLS, "ssl_certfile": "expired.pem"}, "the certificate expired on"),
        ({**SASL, "sasl_mechanism": "NTLM"}, "expects one of PLAIN, SCRAM-SHA-256"),
        ({**SASL, "sasl_password": None}, "the password for SASL is missing"),
        ({**SASL, "sasl_jaas_config": 'x required password="hunter2'}, "a quote is not closed"),
        ({**SASL, "sasl_jaas_config": f"{OAUTH_MODULE};"}, "does not fit `sasl.mechanism=PLAIN`"),
        (OAUTH, "OAUTHBEARER needs tokens"),
        ({**OAUTH, "sasl_login_callback_handler_class": "a.B"}, "Java class `a.B`"),
        (
            {
                **OAUTH,
                "sasl_oauthbearer_token_endpoint_url": "https://a:hunter2@b/",
                "sasl_oauthbearer_client_id": "id",
                "sasl_oauthbearer_client_secret": "secret",
            },
            "expects https://",
        ),
    ],
)
def test_unusable_settings(settings: Settings, message: str) -> None:
    with fails_at_once(message, headwater.errors.ConfigError):
        headwater.Admin("127.0.0.1:1", **settings)


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("expired", "its certificate expired on"),
        ("localhost", r"subject alternative names are: none \(the CN does not count\)"),
        ("notaserver", "not meant for servers"),
    ],
)
def test_unsuitable_certificates(name: str, message: str) -> None:
    with TokenEndpoint(Path(f"{name}.pem")) as any_tls_server, fails_at_once(message):
        connect(any_tls_server.address, TLS)


@pytest.mark.parametrize(("settings", "missing"), [(TLS, "TLS"), (SASL, "SASL")])
def test_a_plaintext_headwater_broker(settings: Settings, missing: str) -> None:
    with headwater.Broker() as broker, fails_at_once(f"this port does not use {missing}"):
        connect(str(broker.bootstrap_servers), settings)


def test_host_names(kafka: dict[str, str]) -> None:
    by_name = kafka["tls"].replace("127.0.0.1", "localhost")
    with fails_at_once("not valid for `localhost`, its subject alternative names are: 127.0.0.1\nhint: "):
        connect(by_name, TLS)
    connect(by_name, {**TLS, "ssl.endpoint.identification.algorithm": ""})


def test_the_trust_store_of_the_system(kafka: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", "ca.crt")
    connect(kafka["tls"], SSL)


def test_pem_text_without_line_breaks(kafka: dict[str, str]) -> None:
    files = {"truststore.certificates": "ca.crt", "keystore.certificate.chain": "chain.crt", "keystore.key": "java.key"}
    texts = {f"ssl.{name}": Path(file).read_text().replace("\n", " ") for name, file in files.items()}
    connect(kafka["mutual"], {**SSL, **texts, "ssl.key.password": PASSWORD})


def test_settings_without_effect_are_named(kafka: dict[str, str]) -> None:
    with pytest.warns(UserWarning, match="ignoring `ssl.cafile`, which has no effect for SASL_PLAINTEXT with PLAIN"):
        connect(kafka["sasl"], {**SASL, "ssl_cafile": "ca.crt"})


def test_a_broker_that_is_down_does_not_hide_a_rejection(kafka: dict[str, str]) -> None:
    with fails_at_once("rejected"):
        connect(f"{kafka['sasltls']},127.0.0.1:1,127.0.0.1:2", WRONG)


@pytest.mark.parametrize(
    "call",
    [
        lambda address: headwater.Producer(address, **WRONG).produce("t", b""),
        lambda address: headwater.Producer(address, transactional_id="t", **WRONG).init_transactions(),
        lambda address: headwater.Consumer(address, "t", **WRONG).poll(timeout=30),
        lambda address: headwater.Consumer(address, "t", group="g", **WRONG).poll(timeout=30),
        lambda address: headwater.Consumer(address, **WRONG).end_offsets([("t", 0)]),
        lambda address: headwater.scan("t", address, config=WRONG).count(),
    ],
)
def test_every_client_reports_a_wrong_password(kafka: dict[str, str], call: Callable[[str], object]) -> None:
    with fails_at_once("rejected the SCRAM-SHA-512 login"):
        call(kafka["sasltls"])


def test_large_records_tables_and_exports(kafka: dict[str, str], topic: str, tmp_path: Path) -> None:
    address = kafka["sasltls"]
    chance = random.Random(0)
    values = [chance.randbytes(size) for size in (0, 1, 16_384, 70_000, 900_000, 900_000)]
    with headwater.Producer(address, **SCRAM) as producer:
        producer.produce_many(topic, values)
    table = headwater.Topics(address, config=SCRAM)[topic]
    assert table.to_arrow()["value"].to_pylist() == values
    assert table.tail(1)[0].value == values[-1]
    with headwater.Admin(address, **SCRAM) as admin:
        assert headwater.export(topic, address, tmp_path / "export", value_format="bytes", config=SCRAM).records == len(
            values
        )
        assert "hunter2" not in repr([admin, producer, table, table.scan()]) + table._repr_html_()


class Provider:
    def __init__(self) -> None:
        self.calls = 0
        self.is_valid = True

    def token(self) -> str:
        self.calls += 1
        return unsigned_token() if self.is_valid else unsigned_token(iat=time.time() + 300)


def test_sessions_are_renewed_on_the_same_connection(kafka: dict[str, str], topic: str) -> None:
    # Without retries, a record fails if its connection closes.
    provider = Provider()
    once = {"retries": 0, "enable_idempotence": False}
    with (
        headwater.Producer(kafka["sasltls"], **SCRAM, **once) as scram,
        headwater.Producer(kafka["sasltls"], **OAUTH, **once, sasl_oauth_token_provider=provider) as oauth,
    ):
        for pause in (0, SESSION_SECONDS + 0.2):
            time.sleep(pause)
            calls = provider.calls
            for producer in (scram, oauth):
                producer.produce(topic, b"")
                producer.flush()
            assert provider.calls > calls


def test_traffic_continues_across_sessions(kafka: dict[str, str], topic: str) -> None:
    address = kafka["sasltls"]
    sent = 0
    with (
        headwater.Producer(address, **SCRAM) as producer,
        headwater.Consumer(address, topic, group=topic, auto_offset_reset="earliest", **SCRAM) as consumer,
    ):
        end = time.monotonic() + SESSION_SECONDS + 1
        while time.monotonic() < end:
            producer.produce(topic, str(sent))
            sent += 1
            time.sleep(0.005)
        assert [int(next(consumer).value) for _ in range(sent)] == list(range(sent))


def test_clients_report_and_survive_a_time_without_valid_tokens(kafka: dict[str, str], topic: str) -> None:
    provider = Provider()
    settings = {**OAUTH, "sasl_oauth_token_provider": provider}
    with (
        headwater.Producer(kafka["sasltls"], **settings) as producer,
        headwater.Consumer(kafka["sasltls"], topic, group=topic, auto_offset_reset="earliest", **settings) as consumer,
    ):
        producer.produce(topic, b"before")
        assert next(consumer).value == b"before"
        provider.is_valid = False
        time.sleep(SESSION_SECONDS)
        with fails_at_once("invalid_token"):
            producer.send(topic, b"rejected").result()
        with fails_at_once("invalid_token"):
            consumer.poll(timeout=30)
        provider.is_valid = True
        recovered(lambda: producer.send(topic, b"after").result())
        assert recovered(lambda: next(consumer).value) == b"after"


def recovered(call: Callable[[], Any]) -> Any:
    """Calls again after the errors of logins that had already begun."""
    for _ in range(10):
        with suppress(headwater.errors.AuthenticationError):
            return call()
    return call()


def test_client_credentials(kafka: dict[str, str], topic: str) -> None:
    with TokenEndpoint(Path("server.pem")) as endpoint:
        settings = {**OAUTH, "sasl.oauthbearer.token.endpoint.url": endpoint.url}
        librdkafka = {**settings, "sasl.oauthbearer.method": "oidc", "sasl.oauthbearer.client.id": "app"}
        librdkafka |= {"sasl.oauthbearer.client.secret": PASSWORD, "https.ca.location": "ca.crt"}
        endpoint.outages = 1
        with headwater.Producer(kafka["sasltls"], **librdkafka, sasl_oauthbearer_scope="a b") as producer:
            producer.produce(topic, b"")
        # One token serves all connections.
        assert endpoint.bodies == [b"grant_type=client_credentials&scope=a%20b"] * 2

        options = f'clientId="app" clientSecret="{PASSWORD}" ssl.truststore.location="trust.jks" extension_pool="a"'
        handler = f"{MODULES}.oauthbearer.OAuthBearerLoginCallbackHandler"
        java = {"sasl.jaas.config": f"{OAUTH_MODULE} {options};", "sasl.login.callback.handler.class": handler}
        connect(kafka["sasltls"], settings | java)
        with fails_at_once("HTTP status 401 .*invalid_client"):
            connect(kafka["sasltls"], librdkafka | {"sasl.oauthbearer.client.secret": "hunter2-wrong"})
        with fails_at_once("OAuth endpoint .*\nhint: set `https.ca.location`"):
            connect(kafka["sasltls"], librdkafka | {"https.ca.location": None})


def test_a_token_in_a_file(kafka: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "token").write_text(unsigned_token() + "\n")
    connect(kafka["sasltls"], {**OAUTH, "sasl.oauthbearer.token.endpoint.url": (tmp_path / "token").as_uri()})


def test_a_properties_file(
    kafka: dict[str, str], topic: str, properties: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = kafka["sasltls"]
    with headwater.Producer(address, config_file=properties) as producer:
        producer.produce(topic, b"x")
    monkeypatch.setenv("HEADWATER_CLIENT_CONFIG_FILE", str(properties))
    with headwater.Consumer(address, topic) as consumer:
        assert next(consumer).value == b"x"
        consumer.commit()
    assert properties.parent.name in str(headwater.Admin(address).list_groups())
    assert headwater.Topic(topic, address).count() == 1
    connect(kafka["plain"], {"config_file": ""})
    with headwater.Broker() as embedded:
        assert headwater.Admin(embedded).list_topics() == []
        with pytest.raises(headwater.errors.ConfigError, match="needs no TLS or SASL"):
            headwater.Admin(embedded, **TLS)
    properties.write_text(properties.read_text() + "key.serializer=a.B\n")
    with pytest.warns(UserWarning, match="ignoring in .*`key.serializer`"):
        connect(address, {})


def test_the_command_line(topic: str, properties: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HEADWATER_BOOTSTRAP", raising=False)
    server.headwater("produce", topic, "-F", str(properties), stdin="one\n")
    monkeypatch.setenv("HEADWATER_CLIENT_CONFIG_FILE", str(properties))
    assert server.headwater("consume", topic).stdout == b"one\n"
    assert topic in server.headwater("topic", "list").stdout.decode()
    assert b"healthy" in server.headwater("cluster", "status").stdout
    server.headwater("export", topic, "--to", str(tmp_path / "export"))
    properties.write_text(properties.read_text().replace("alice", "bob"))
    for command in (["topic", "list"], ["cluster", "status"]):
        failed = server.headwater("--log", "trace", *command, check=False)
        assert failed.returncode != 0
        assert b"rejected the SCRAM-SHA-256 login" in failed.stdout + failed.stderr
        assert b"hunter2" not in failed.stdout + failed.stderr
