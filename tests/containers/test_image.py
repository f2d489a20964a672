"""The image, started as Compose files start the apache/kafka image."""

import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.containers import (
    DOCKERFILE,
    PODMAN,
    ROOT,
    Network,
    base_image,
    build,
    issue_certificate,
    run,
    succeeds,
    until_slowly,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

KRAFT = {
    "CLUSTER_ID": "AAAAAAAAAAAAAAAAAAAAAg",
    "KAFKA_NODE_ID": 1,
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka:9093",
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": 1,
    "KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR": 1,
    "KAFKA_HEAP_OPTS": "-Xmx1g",
}
TWO_LISTENERS = KRAFT | {
    "KAFKA_LISTENERS": "CONTROLLER://kafka:9093,INSIDE://kafka:9094,PLAINTEXT_HOST://:9092",
    "KAFKA_ADVERTISED_LISTENERS": "INSIDE://kafka:9094,PLAINTEXT_HOST://localhost:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "INSIDE",
    "KAFKA_LOG_DIRS": "/tmp/kraft-combined-logs",
}
GUIDE = yaml.safe_load(re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/guides/docker.md").read_text(), re.S)[0])


def create(network: Network, image: str, **services: Any) -> None:
    """Starts the services of a Compose file."""
    commands = {name: network.connect(name) for name in services}
    network.publish(network.addresses)
    for name, service in services.items():
        options = [f"--env={key}={value}" for key, value in service.get("environment", {}).items()]
        options += [f"--volume={volume}" for volume in service.get("volumes", [])]
        options += ["--entrypoint="] if "entrypoint" in service else []
        words = shlex.split(f"{service.get('entrypoint', '')} {service.get('command', '')}")
        run(*commands[name], "--detach", *options, image, *words)


def up(network: Network, image: str, **services: Any) -> None:
    """Starts services, and waits for the health check of the image."""
    create(network, image, **services)

    def is_healthy() -> bool:
        assert not run(*PODMAN, "ps", "--quiet", "--filter=status=exited")
        return all(succeeds(*PODMAN, "healthcheck", "run", name) for name in services)

    until_slowly(is_healthy)


def shell(script: str, container: str = "kafka") -> str:
    return run(*PODMAN, "exec", container, "sh", "-ec", script)


@pytest.mark.parametrize(
    "service",
    [
        pytest.param({"volumes": ["data:/var/lib/kafka/data"]}, id="no settings"),
        pytest.param({"environment": KRAFT, "volumes": ["data:/tmp/kafka-logs"]}, id="one listener"),
        pytest.param({"environment": TWO_LISTENERS, "volumes": ["data:/tmp/kraft-combined-logs"]}, id="two listeners"),
        pytest.param(GUIDE["services"]["kafka"], id="the guide"),
    ],
)
def test_records_outlive_the_container(network: Network, image: str, service: Any) -> None:
    up(network, image, kafka=service)
    assert shell("id -u; echo hello | headwater produce greetings") == "1000\n"
    assert network.remove("kafka") == 0
    up(network, image, kafka=service)
    assert shell("headwater consume greetings --group readers") == "hello\n"


def test_health_checks_and_setup_with_the_scripts_of_kafka(network: Network, image: str) -> None:
    up(network, image, kafka={"environment": {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092"}})
    topics = "/opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092"
    create = f"{topics} --create --if-not-exists --topic a --partitions 2 --config retention.ms=5"
    run(*network.connect("setup"), "--rm", image, "bash", "-ec", f"{create}; {create} --replication-factor 1")
    assert shell(f"{topics} --list") == "a\n"
    assert "retention.ms=5" in shell(f"{topics} --describe")
    shell(f"echo hello | kafka-console-producer -b kafka:9092 --topic b; {topics} --delete --topic a")
    consume = "./kafka-console-consumer.sh --bootstrap-server kafka:9092 --topic b --from-beginning --max-messages 1"
    assert shell(f"cd /opt/kafka/bin; {topics} --list; {consume}") == "b\nhello\n"
    assert re.search(r"^b +1 ", run(*network.connect("cli"), "--rm", image, "topic", "list", "-b", "kafka:9092"), re.M)
    for check in (
        "nc -z localhost ",
        "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:",
        "kafka-cluster.sh cluster-id --command-property default.api.timeout.ms=9000 --bootstrap-server localhost:",
    ):
        shell(f"{check}9092; ! {check}1")
    assert "--from-env" in run(*network.connect("help"), "--rm", image, "start", "--help")
    assert not succeeds(*network.connect("idle"), "--rm", image, "ready.py")


def test_a_mounted_file_and_key_stores_with_their_passwords(network: Network, image: str, tmp_path: Path) -> None:
    issue_certificate(tmp_path, "localhost")
    (tmp_path / "password").write_text("secret\n")
    (tmp_path / "server.properties").write_text("listeners=SSL://:9093\nadvertised.listeners=SSL://localhost:9093\n")
    pack = "openssl pkcs12 -export -in tls.crt -inkey tls.key -passout file:password -out node.p12"
    run("sh", "-ec", f"cd {tmp_path}; {pack}; chmod -R a+rX .")
    environment = {
        "KAFKA_SSL_KEYSTORE_FILENAME": "node.p12",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS": "password",
        "KAFKA_SSL_KEY_CREDENTIALS": "password",
        "KAFKA_SSL_TRUSTSTORE_FILENAME": "ca.crt",
        "KAFKA_SSL_CLIENT_AUTH": "required",
    }
    volumes = [f"{tmp_path}:/etc/kafka/secrets", f"{tmp_path}:/mnt/shared/config"]
    up(network, image, kafka={"environment": environment, "volumes": volumes})
    client = "headwater topic list -b localhost:9093 -X security.protocol=SSL -X ssl.ca.location=ca.crt"
    key = "-X ssl.key.location=tls.key -X ssl.certificate.location=tls.crt"
    shell(f"cd /etc/kafka/secrets; {client} {key}; ! {client}")


def test_three_voters_with_a_jaas_file_and_a_setup_that_starts_first(
    network: Network, image: str, tmp_path: Path
) -> None:
    login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=one"
    (tmp_path / "jaas").write_text(f"KafkaServer {{ {login} user_node=one user_shop=two; }};")
    client = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=shop\nsasl.password=two\n"
    (tmp_path / "client").write_text(f"{client}default.api.timeout.ms=400000\n")
    tmp_path.chmod(0o755)
    volumes = [f"{tmp_path}:/etc/kafka/secrets"]

    def node(number: int) -> dict[str, Any]:
        environment = KRAFT | {
            "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@k1:19093,2@k2:29093,3@k3:39093",
            "KAFKA_LISTENERS": f"SASL_PLAINTEXT://:{number}9092,CONTROLLER://k{number}:{number}9093",
            "KAFKA_ADVERTISED_LISTENERS": f"SASL_PLAINTEXT://k{number}:{number}9092",
            "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN",
            "KAFKA_OPTS": "-Djava.security.auth.login.config=/etc/kafka/secrets/jaas",
        }
        command = f"/etc/kafka/docker/run KAFKA_NODE_ID={number}"
        return {"environment": environment, "volumes": volumes, "command": command}

    def is_ready(name: str) -> bool:
        return "Transitioning from RECOVERY to RUNNING" in run(*PODMAN, "logs", name)

    options = "--bootstrap-server k1:19092 --command-config /etc/kafka/secrets/client --topic a"
    setup = f"kafka-topics.sh {options} --create --replication-factor 3"
    create(network, image, setup={"command": setup, "volumes": volumes}, k1=node(1))
    errors = [*PODMAN, "logs", "k1"]
    until_slowly(lambda: "missing=" in subprocess.run(errors, capture_output=True, text=True, check=True).stderr)
    assert not is_ready("k1")

    create(network, image, k2=node(2), k3=node(3))
    assert run(*PODMAN, "wait", "setup") == "0\n"
    until_slowly(lambda: all(map(is_ready, ["k1", "k2", "k3"])))
    shell(f"echo hello | kafka-console-producer.sh {options}", "k2")
    assert shell(f"kafka-console-consumer.sh {options} --from-beginning --max-messages 1", "k3") == "hello\n"
    assert network.remove("k3") == 0


def test_the_compose_file_of_three_nodes(network: Network, image: str) -> None:
    up(network, image, **yaml.safe_load((ROOT / "deploy/docker/compose.yaml").read_text())["services"])
    shell("headwater topic create a --replication-factor 3; echo hello | headwater produce a", "node1")
    assert shell("headwater consume a", "node3") == "hello\n"


def test_the_compose_file_of_three_secured_nodes(network: Network, image: str) -> None:
    nodes = yaml.safe_load((ROOT / "deploy/docker/compose.secured.yaml").read_text())["services"]
    init = nodes.pop("init")
    once = ["--rm", f"--volume={init['volumes'][0]}", "--entrypoint=", image]
    run(*network.connect("init"), *once, *init["entrypoint"])
    # Podman 4.3 cannot mount a folder of a volume by its `subpath`.
    folder = run(*PODMAN, "volume", "inspect", "--format={{.Mountpoint}}", "security").strip()
    for node in nodes.values():
        mount = node["volumes"].pop()
        node["volumes"].append(f"{folder}/{mount['volume']['subpath']}:{mount['target']}:ro")
    up(network, image, **nodes)

    settings = "-F /security/client.properties"
    script = f"echo hello | headwater produce a {settings}; headwater consume a {settings} -b node3:9092"
    assert run(*network.connect("client"), *once, "sh", "-ec", script) == "hello\n"
    shell("! headwater topic list", "node1")


def check_sql_and_export(network: Network, image: str) -> None:
    up(network, image, kafka={})
    shell("""printf '{"n": 2}\n{"n": 3}\n' | headwater produce numbers""")
    for kind in ("parquet", "iceberg", "delta"):
        shell(f"headwater export numbers --to {kind} --format {kind}")
    for table in ("numbers", "'parquet/**/*.parquet'"):
        assert shell(f'headwater sql "SELECT sum(n) FROM {table}" --format csv').split()[-1] == "5"


def test_sql_and_export(network: Network, image: str) -> None:
    check_sql_and_export(network, image)


@pytest.mark.timeout(5400)
def test_the_image_builds_from_the_sources(network: Network) -> None:
    bases = [f"--build-arg={name}={base_image(name)}" for name in ("PYTHON_IMAGE", "RUST_IMAGE")]
    check_sql_and_export(network, build("from-sources", "--layers=false", *bases, "--file", DOCKERFILE, ROOT))
