"""Sources of OAuth tokens for brokers and registries, and the `client.properties` of each vendor.

test_cloud_logins.py runs the libraries of the clouds.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater import streams
from headwater._clouds import logins
from headwater.copies import Backup, Mirror
from headwater.errors import AuthenticationError, AuthorizationError, ConfigError, HeadwaterError, MissingLibraryError
from headwater.lake import Exporter
from support.certificates import make_certificates
from support.server import headwater as command
from support.tokens import OAUTH, SECRET, Issuer, TokenBroker, Web, token_broker
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("error::UserWarning", "ignore:still waiting")

MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
ROWS = pa.table({"id": [1, 2]})
SHORT_SECONDS = 1.5


@pytest.fixture(scope="module")
def issuer() -> Issuer:
    return Issuer()


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory, issuer: Issuer) -> Iterator[TokenBroker]:
    with token_broker(tmp_path_factory.mktemp("secured"), issuer) as broker:
        yield broker


@pytest.fixture
def endpoint(issuer: Issuer) -> Iterator[Web]:
    with Web(issuer.grant) as web:
        yield web


@pytest.fixture
def registry(issuer: Issuer, broker: headwater.Broker, topic: str) -> Iterator[Web]:
    """Has the schema of the two records in `topic`."""
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, ROWS, value_format="avro")
    with Web(issuer.registry(broker.schema_registry_url)) as web:
        yield web


def credentials(url: str, secret: str = SECRET) -> dict[str, str]:
    names = ("credentials.source", "issuer.endpoint.url", "client.id", "client.secret")
    return {
        f"bearer.auth.{name}": value for name, value in zip(names, ("OAUTHBEARER", url, "app", secret), strict=True)
    }


def ids(topic: str, cluster: Any, **options: Any) -> list[int]:
    return sorted(pa.table(headwater.scan(topic, cluster, value_format="avro", **options))["id"].to_pylist())


def connect(address: str, config: dict[str, Any]) -> None:
    with headwater.Admin(address, **config) as admin:
        admin.describe_cluster()


class Flaky:
    """An `oauth_cb` with short tokens."""

    def __init__(self, issuer: Issuer) -> None:
        self.issuer = issuer
        self.is_down = False
        self.late_failures = 0
        self.expiry = 0.0

    def __call__(self, _: object) -> tuple[str, float]:
        if self.is_down:
            self.late_failures += time.time() > self.expiry
            raise RuntimeError("the issuer is down")
        self.expiry = time.time() + SHORT_SECONDS
        return self.issuer.token(SHORT_SECONDS), self.expiry


@pytest.mark.long
def test_everything_that_runs_outlasts_a_failing_callback(
    secured: TokenBroker, issuer: Issuer, broker: headwater.Broker, tmp_path: Path
) -> None:
    sources = {name: Flaky(issuer) for name in ("producer", "consumer", "export", "backup", "mirror", "job")}
    config = {name: OAUTH | {"oauth_cb": source} for name, source in sources.items()}
    # The export gives up its clients during the outage, and creates new ones.
    config["export"]["default.api.timeout.ms"] = config["export"]["request.timeout.ms"] = 2000
    address = secured.address
    with ExitStack() as stack:
        direct = stack.enter_context(headwater.Producer(secured.open_address))
        direct.send("events", '{"id": 0}').result()
        producer = stack.enter_context(headwater.Producer(address, **config["producer"]))
        producer.send("events", '{"id": 1}').result()
        consumer = headwater.Consumer(address, "events", group="g", auto_offset_reset="earliest", **config["consumer"])
        next(stack.enter_context(consumer))
        job = streams.Job("job", address, config=config["job"])
        job.stream("events", "id long").to("copied")
        export = Exporter("events", address, tmp_path / "table", commit_interval="100ms", config=config["export"])
        backup = Backup(address, tmp_path / "backup", topics="events", interval="1s", config=config["backup"])
        mirror = Mirror("events", broker, source=address, source_config=config["mirror"])
        runners = [stack.enter_context(runner.start()) for runner in (job, export, backup, mirror)]
        for runner in runners:
            runner.catch_up()

        for source in sources.values():
            source.is_down = True
        time.sleep(SHORT_SECONDS)
        delivery = producer.send("events", '{"id": 2}')
        until(lambda: all(source.late_failures > 1 for source in sources.values()))
        until(lambda: export.progress.state != "running")
        failures = sources["export"].late_failures
        until(lambda: sources["export"].late_failures > failures + 1 or export.progress.state == "failed")
        for source in sources.values():
            source.is_down = False

        delivery.result()
        assert [next(consumer).offset for _ in range(2)] == [1, 2]
        for runner in runners:
            runner.catch_up()
        assert (export.progress.records, backup.progress.records) == (3, 3)
    assert headwater.scan("copied", secured.open_address).count() == headwater.scan("events", broker).count() == 3


def test_only_a_source_that_has_worked_is_retried(secured: TokenBroker, issuer: Issuer, tmp_path: Path) -> None:
    path = tmp_path / "token"
    config = OAUTH | {"sasl.oauthbearer.token.endpoint.url": path.as_uri()}
    brief = config | {"default.api.timeout.ms": 300, "request.timeout.ms": 300}

    def is_retried(settings: dict[str, Any]) -> bool:
        with pytest.raises(HeadwaterError) as caught:
            connect(secured.address, settings)
        return caught.value.retriable

    assert not is_retried(config)
    assert is_retried(brief | {"headwater.retry.first.token": True})
    path.write_text(issuer.token(-5))
    assert not is_retried(config)
    path.write_text(issuer.token())
    connect(secured.address, config)
    # The program that keeps the file current has stopped.
    path.write_text(issuer.token(-5))
    assert is_retried(brief)
    path.write_text(Issuer().token())
    assert not is_retried(config)


def test_a_slow_failure_is_reported_although_the_login_has_timed_out(secured: TokenBroker) -> None:
    def fail_slowly(_: object) -> str:
        time.sleep(0.7)
        raise RuntimeError("no identity")

    quick = {"socket.connection.setup.timeout.ms": 500, "reconnect.backoff.max.ms": 50}
    with pytest.raises(AuthenticationError, match="no identity"):
        connect(secured.address, OAUTH | quick | {"oauth_cb": fail_slowly})


def test_a_registry_renews_its_token(broker: Any, topic: str, issuer: Issuer, endpoint: Web, registry: Web) -> None:
    routing = {"bearer.auth.logical.cluster": "lsrc-1", "bearer.auth.identity.pool.id": "pool-1"}
    settings = {"url": registry.url, "bearer.auth.scope": "schemas", "timeout": 5} | credentials(endpoint.url) | routing
    for _ in range(2):
        assert ids(topic, broker, schema_registry=settings) == [1, 2]
    assert [request.body for request in endpoint.requests] == [b"grant_type=client_credentials&scope=schemas"]
    headers = registry.requests[-1].headers
    assert (headers["target-sr-cluster"], headers["Confluent-Identity-Pool-Id"]) == ("lsrc-1", "pool-1")

    issuer.issued.clear()
    endpoint.answer = lambda request: issuer.grant(request) if len(endpoint.requests) > 3 else (400, {})
    assert ids(topic, broker, schema_registry=settings) == [1, 2]
    assert len(endpoint.requests) == 4


def test_errors_show_no_secret(broker: Any, topic: str, secured: TokenBroker, endpoint: Web, registry: Web) -> None:
    foreign = Issuer().token()
    for login, message in [
        (credentials(endpoint.url, "hunter2-wrong"), r"invalid_client, unknown: app:\*\*\*"),
        ({"oauth_cb": lambda _: foreign}, "it rejected the token"),
        (credentials(endpoint.url) | {"bearer.auth.client.id": None}, "set `bearer.auth.client.id`"),
        (credentials(endpoint.url) | {"basic.auth.user.info": "a:hunter2"}, "more than one login"),
        (credentials(endpoint.url) | {"proxy": "socks5://a:hunter2@b"}, "`proxy` is invalid"),
        ({"bearer.auth.credentials.source": "CUSTOM", "bearer.auth.custom.provider.class": "os.abort"}, "cannot run"),
    ]:
        with pytest.raises(HeadwaterError, match=message) as caught:
            ids(topic, broker, schema_registry={"url": registry.url} | login)
        assert "hunter2" not in str(caught.value)
        assert foreign not in str(caught.value)


@pytest.mark.parametrize(("status", "expected"), [(401, AuthenticationError), (403, AuthorizationError)])
def test_a_rejection_by_the_registry_is_no_outage(
    broker: Any, topic: str, registry: Web, tmp_path: Path, *, status: int, expected: type[Exception]
) -> None:
    registry.answer = lambda _: (status, {"error_code": status, "message": "no"})
    job = streams.Job(topic, broker)
    job.stream(topic, "id long", value_format="avro", schema_registry=registry.url).to(f"{topic}-copied")
    for runner in (Exporter(topic, broker, tmp_path, schema_registry=registry.url), job):
        with pytest.raises(expected, match="cannot get"):
            runner.catch_up(timeout=60)


@pytest.mark.long
@pytest.mark.parametrize("problem", ["is not signed by a CA", "is not valid for"])
def test_an_untrusted_registry_is_no_outage(
    broker: Any, topic: str, issuer: Issuer, registry: Web, tmp_path: Path, *, problem: str
) -> None:
    make_certificates(tmp_path)
    with Web(registry.answer, tmp_path / "server.pem") as with_tls:
        login = {"url": with_tls.url, "oauth_cb": lambda _: issuer.token()}
        if problem == "is not valid for":
            login |= {"url": with_tls.url.replace("127.0.0.1", "localhost"), "ssl.ca.location": tmp_path / "ca.crt"}
        for runner in (
            Exporter(topic, broker, tmp_path / "table", schema_registry=login),
            Backup(broker, tmp_path / "backup", topics=topic, schema_registry=login),
        ):
            with pytest.raises(HeadwaterError, match=f"schema registry at .*its certificate {problem}") as caught:
                runner.catch_up(timeout=60)
            assert not caught.value.retriable
        with pytest.raises(AuthenticationError, match=problem):
            ids(topic, broker, schema_registry=login)
        # Another server of the same registry is still tried.
        with Web(registry.answer) as plain:
            both = {"url": f"{with_tls.url},{plain.url}", "bearer.auth.token": issuer.token()}
            assert ids(topic, broker, schema_registry=both) == [1, 2]


def test_an_export_keeps_the_schemas_of_the_registry_in_a_file(
    broker: Any, topic: str, issuer: Issuer, registry: Web, tmp_path: Path
) -> None:
    (file := tmp_path / "client.properties").write_text(
        f"schema.registry.url={registry.url}\nbearer.auth.token={issuer.token()}\n"
    )
    exporter = Exporter(topic, broker, tmp_path / "table", commit_interval="10ms", config={"config_file": file})
    with exporter.start(), headwater.Producer(broker) as producer:
        for _ in range(2):
            producer.send_arrow(topic, ROWS, value_format="avro")
            producer.flush()
            exporter.catch_up()
    assert sum("/schemas/ids/" in request.target for request in registry.requests) == 1
    # The cluster's own registry can have other schemas with the same ids.
    with pytest.raises(HeadwaterError, match="exported with a `schema_registry`"):
        headwater.export(topic, broker, tmp_path / "table")
    assert headwater.export(topic, broker, tmp_path / "table", config={"config_file": file}).records == 0


@pytest.mark.parametrize("option", ["schema_registry", "config"])
def test_a_live_query_keeps_its_schemas(
    broker: Any, topic: str, issuer: Issuer, registry: Web, tmp_path: Path, *, option: str
) -> None:
    (file := tmp_path / "client.properties").write_text(
        f"schema.registry.url={registry.url}\nbearer.auth.token={issuer.token()}\n"
    )
    options: dict[str, Any] = {
        "schema_registry": {"url": registry.url, "bearer.auth.token": issuer.token()},
        "config": {"config_file": file},
    }
    view = headwater.watch_sql(f'SELECT sum(id) FROM "{topic}"', broker, **{option: options[option]})
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, ROWS, value_format="avro")
    view.refresh()
    assert str(view).split()[-1] == "6"
    assert sum("/schemas/ids/" in request.target for request in registry.requests) == 1


def test_other_logins_of_a_registry(broker: Any, topic: str, issuer: Issuer, registry: Web, tmp_path: Path) -> None:
    def provide(config: dict[str, str]) -> dict[str, str]:
        return {"bearer.auth.token": issuer.token(), "bearer.auth.logical.cluster": config["cluster"]}

    def metadata(request: Any) -> tuple[int, Any]:
        assert (request.target, request.headers["Metadata"]) == ("/token?api-version=1&resource=r", "true")
        return 200, {"access_token": issuer.token(), "expires_in": "600"}

    make_certificates(tmp_path)
    pem = tmp_path / "server.pem"
    source = "bearer.auth.credentials.source"
    with Web(metadata) as azure, Web(issuer.grant, pem) as private, Web(registry.answer, pem) as with_tls:
        for login in [
            {"oauth_cb": lambda _: issuer.token()},
            {"url": with_tls.url, "ssl.ca.location": tmp_path / "ca.crt"} | credentials(private.url),
            {
                source: "OAUTHBEARER_AZURE_IMDS",
                "bearer.auth.issuer.endpoint.url": f"{azure.url}/token",
                "bearer.auth.issuer.endpoint.query": "api-version=1&resource=r",
            },
            {
                source: "CUSTOM",
                "bearer.auth.custom.provider.function": provide,
                "bearer.auth.custom.provider.config": {"cluster": "lsrc-2"},
            },
        ]:
            assert ids(topic, broker, schema_registry={"url": registry.url} | login) == [1, 2]
    assert registry.requests[-1].headers["target-sr-cluster"] == "lsrc-2"


@pytest.mark.parametrize("named_by", ["environment", "proxy", "proxy.host"])
def test_tokens_and_schemas_pass_a_proxy(
    broker: Any, topic: str, secured: TokenBroker, issuer: Issuer, *, registry: Web, monkeypatch: Any, named_by: str
) -> None:
    token_url = f"http://issuer.invalid/{topic}"
    with Web(lambda request: (issuer.grant if request.target == token_url else registry.answer)(request)) as proxy:
        settings = {"url": "http://registry.invalid"} | credentials(token_url)
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        if named_by == "environment":
            monkeypatch.setenv("http_proxy", proxy.url)
            jaas = f'{MODULE} clientId="app" clientSecret="{SECRET}";'
            connect(
                secured.address, OAUTH | {"sasl.oauthbearer.token.endpoint.url": token_url, "sasl.jaas.config": jaas}
            )
        elif named_by == "proxy":
            settings["proxy"] = proxy.url
        else:
            settings |= {"proxy.host": "127.0.0.1", "proxy.port": proxy.server_port}
        assert ids(topic, broker, schema_registry=settings) == [1, 2]


def test_a_file_of_confluent_in_utf_16_also_names_the_registry(
    secured: TokenBroker, endpoint: Web, registry: Web, tmp_path: Path
) -> None:
    path = tmp_path / "client.properties"
    text = f"""bootstrap.servers={secured.address}
security.protocol=SASL_PLAINTEXT
sasl.mechanism=OAUTHBEARER
sasl.oauthbearer.token.endpoint.url={endpoint.url}
sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler
sasl.jaas.config={MODULE} clientId='app' clientSecret='{SECRET}' \\
    extension_logicalCluster='lkc-1' extension_identityPoolId='pool-1';
client.dns.lookup=use_all_dns_ips
schema.registry.url={registry.url}
bearer.auth.credentials.source=SASL_OAUTHBEARER_INHERIT
bearer.auth.logical.cluster=lsrc-1
"""
    path.write_text(text, encoding="utf-8-sig", newline="\r\n")
    with headwater.Producer(secured.address, config_file=path) as producer:
        producer.send_arrow("avro", ROWS, value_format="avro")
    headers = registry.requests[-1].headers
    assert (headers["target-sr-cluster"], headers["Confluent-Identity-Pool-Id"]) == ("lsrc-1", "pool-1")
    assert ids("avro", secured.address, config={"config_file": path}) == [1, 2]
    assert b"avro-value" in command("schema", "list", "-F", str(path)).stdout
    exported = command("export", "avro", "-F", str(path), "--to", str(tmp_path / "table"))
    stored = b"".join(file.read_bytes() for file in (tmp_path / "table").rglob("*") if file.is_file())
    assert SECRET.encode() not in stored + exported.stdout + exported.stderr

    # Another registry does not get this login.
    with Web(registry.answer) as other, pytest.raises(HeadwaterError, match="needs a valid login"):
        ids("avro", secured.address, config={"config_file": path}, schema_registry=other.url)


def test_a_file_of_strimzi(secured: TokenBroker, endpoint: Web) -> None:
    options = f'oauth.client.id="app" oauth.client.secret="{SECRET}" oauth.token.endpoint.uri="{endpoint.url}"'
    handler = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler"
    jaas = f'{MODULE} {options} oauth.audience="kafka";'
    connect(secured.address, OAUTH | {"sasl.jaas.config": jaas, "sasl.login.callback.handler.class": handler})
    assert endpoint.requests[0].body == b"grant_type=client_credentials&audience=kafka"


MSK = "software.amazon.msk.auth.iam"
HANDLER = f"sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={MODULE};\nsasl.login.callback.handler.class="


@pytest.mark.parametrize(
    ("text", "cloud", "options"),
    [
        (
            f'sasl.mechanism = AWS_MSK_IAM\nsasl.jaas.config = {MSK}.IAMLoginModule required awsProfileName="p";\n'
            f"sasl.client.callback.handler.class = {MSK}.IAMClientCallbackHandler",
            "aws",
            {"awsProfileName": "p"},
        ),
        (f"{HANDLER}shadedmskiam.{MSK}.IAMOAuthBearerLoginCallbackHandler", "aws", {}),
        (f"{HANDLER}CustomAuthenticateCallbackHandler;\nsasl.oauthbearer.scope=s", "azure", {"scope": "s"}),
        (f"{HANDLER}com.google.cloud.hosted.kafka.auth.GcpLoginCallbackHandler", "google", {}),
        (
            "headwater.login=aws\nsasl.oauthbearer.config=awsRegion=r, awsRoleArn=a",
            "aws",
            {"awsRegion": "r", "awsRoleArn": "a"},
        ),
    ],
)
def test_the_file_of_a_vendor_selects_its_login(
    secured: TokenBroker, issuer: Issuer, tmp_path: Path, monkeypatch: Any, *, text: str, cloud: str, options: Any
) -> None:
    calls = []
    monkeypatch.setattr(logins, "require_libraries", lambda _: None)
    monkeypatch.setattr(logins, "source", lambda *arguments: calls.append(arguments) or issuer.token)
    (tmp_path / "file").write_text(f"security.protocol=SASL_PLAINTEXT\n{text}")
    connect(secured.address, {"config_file": tmp_path / "file"})
    assert calls == [(cloud, "127.0.0.1", False, options)]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"security.protocol=SASL_SSL\n{HANDLER}this.Handler", "`this.Handler`, which cannot run here"),
        ("headwater.login=this", "expects one of aws, azure, google"),
        ("headwater.login=aws\nsasl.oauthbearer.config=awsProvider=this", "has no option `awsProvider`"),
        ("headwater.login=aws\nsasl.mechanism=PLAIN", "does not fit"),
        ("headwater.logn=aws", "did you mean headwater.login"),
    ],
)
def test_a_file_names_no_code(tmp_path: Path, monkeypatch: Any, text: str, message: str) -> None:
    monkeypatch.setattr(logins, "require_libraries", lambda _: None)
    (tmp_path / "file").write_text(text)
    with pytest.raises(ConfigError, match=message):
        headwater.Admin("127.0.0.1:1", config_file=tmp_path / "file")
    assert "this" not in sys.modules


def test_a_missing_library_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    for cloud, module, package in [
        ("aws", "aws_msk_iam_sasl_signer", "aws-msk-iam-sasl-signer-python"),
        ("azure", "azure.identity", "azure-identity"),
        ("google", "google.auth", "google-auth"),
    ]:
        monkeypatch.setitem(sys.modules, module, None)
        with pytest.raises(MissingLibraryError, match=f'`{package}`.*\nhint: pip install "{package}>='):
            headwater.Producer("127.0.0.1:1", headwater_login=cloud)
    program = "import sys; sys.modules['azure.identity'] = None; from headwater.__main__ import main; main()"
    arguments = [sys.executable, "-c", program, "topic", "list", "-X", "headwater.login=azure"]
    assert (
        'pip install "azure-identity' in subprocess.run(arguments, capture_output=True, text=True, check=False).stderr
    )


@pytest.mark.parametrize(
    "host",
    [
        "b-1.shop.abc123.c2.kafka.us-gov-west-1.amazonaws.com",
        "boot-abc123.c1.kafka-serverless.us-gov-west-1.amazonaws.com",
        "B-1.kafka.abc123.c2.kafka.us-gov-west-1.amazonaws.com.cn",
    ],
)
def test_the_address_of_msk_names_its_region(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    assert logins._Aws(host, False, {})._region(None) == "us-gov-west-1"
