"""Settings from the environment, JAAS files, Kafka's list of voters, and topics that are declared at the start."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from support.server import Server, free_port, headwater, headwater_json

FROM_ENV = ["--no-http", "--from-env"]


def topics(server: Server, *options: str) -> dict[str, Any]:
    listed = headwater_json("topic", "list", "-b", server.bootstrap, *options)
    return {topic["name"]: (topic["partitions"], topic["replication_factor"]) for topic in listed}


def test_variables_override_the_file_and_options_override_both(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("listeners=PLAINTEXT://127.0.0.1:0\nnum.partitions=2\nnum.io.threads=invalid\n")
    variables = ["env", "KAFKA_NUM_PARTITIONS=3", "KAFKA_HEADWATER_INITIAL_TOPICS=other", "KAFKA_HEAP_OPTS=-Xmx1g"]
    for count, options in [(2, ["--no-http"]), (3, FROM_ENV)]:
        data = tmp_path / str(count)
        settings = ["headwater.initial.topics=a", "num.io.threads=4"]
        with Server(data, *settings, config_file=file, run_with=variables, http=options) as server:
            assert topics(server) == {"a": (count, 1)}
        assert ("warning: ignoring" in server.log_text()) == (options != FROM_ENV)


def test_the_file_must_be_in_utf_8(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    listener = "listeners=PLAINTEXT://127.0.0.1:0\r\n"
    file.write_bytes(f"{listener}num.partitions=2\r\n".encode("utf-8-sig"))
    with Server(tmp_path / "data", "headwater.initial.topics=a", config_file=file) as server:
        assert topics(server) == {"a": (2, 1)}

    # This is how `>>` appends in Windows PowerShell.
    file.write_bytes(listener.encode() + "ssl.client.auth=required\r\n".encode("utf-16-le"))
    done = headwater("start", "--no-http", "--data", str(tmp_path / "data"), "--config-file", str(file), check=False)
    assert done.returncode == 2
    assert b"save the whole file as UTF-8" in done.stderr


def test_users_from_a_file_on_a_listener_with_a_dash_and_an_underscore(tmp_path: Path) -> None:
    (tmp_path / "users").write_text("alice:one\nbob:two\n")
    variables = [
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A-B_C:SASL_PLAINTEXT",
        "KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256",
        "KAFKA_LISTENER_NAME_A___B__C_SASL_ENABLED_MECHANISMS=PLAIN",
        f"KAFKA_HEADWATER_INITIAL_USERS_FILE={tmp_path}/users",
    ]
    login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=bob", "sasl.password=two"]
    with Server(
        tmp_path / "data", "listeners=A-B_C://127.0.0.1:0", run_with=["env", *variables], http=FROM_ENV
    ) as node:
        assert topics(node, *(f"-X{entry}" for entry in login)) == {}


@pytest.mark.parametrize(("content", "error"), [(None, "cannot read"), ("\n", "is empty"), ("hunter2", "both")])
def test_a_missing_or_ambiguous_secret_stops_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: str | None, error: str
) -> None:
    if content:
        (tmp_path / "secret").write_text(content)
    monkeypatch.setenv("KAFKA_SSL_KEY_PASSWORD", "hunter2")
    monkeypatch.setenv("KAFKA_SSL_KEY_PASSWORD_FILE", str(tmp_path / "secret"))
    done = headwater("start", "--from-env", "--data", str(tmp_path / "data"), check=False)
    assert done.returncode == 2
    assert error in done.stderr.decode()
    assert b"hunter2" not in done.stderr


def test_the_variables_of_a_kubernetes_service_are_not_settings(tmp_path: Path) -> None:
    links = ["KAFKA_SERVICE_HOST=10.0.0.1", "KAFKA_SERVICE_PORT_TLS=9093", "KAFKA_PORT=tcp://10.0.0.1:9093"]
    links += ["KAFKA_AUTH_SERVICE_HOST=10.0.0.2", "KAFKA_AUTH_PORT_80_TCP_ADDR=10.0.0.2"]
    links += ["KAFKA_PORTAL_SERVICE_HOST=10.0.0.3", "KAFKA_PORTAL_PORT=tcp://10.0.0.3:80"]
    with Server(tmp_path, run_with=["env", *links], http=FROM_ENV) as server:
        assert topics(server) == {}
    assert "unknown setting" not in server.log_text()


def test_only_missing_topics_are_created(tmp_path: Path) -> None:
    with Server(tmp_path, "headwater.initial.topics=a:2:cleanup.policy=[compact,delete]:retention.ms=5\nb") as server:
        assert topics(server) == {"a": (2, 1), "b": (1, 1)}
    with Server(tmp_path, "headwater.initial.topics=a:9:retention.ms=6, too-wide::3, c:3:1,") as server:
        assert topics(server) == {"a": (2, 1), "b": (1, 1), "c": (3, 1)}
        described = headwater("topic", "describe", "a", "-b", server.bootstrap).stdout.decode().split()
        assert {"cleanup.policy=compact,delete", "retention.ms=5"} <= set(described)
    assert "cannot create a topic" in server.log_text()


@pytest.mark.long
@pytest.mark.parametrize("count", [2, 3])
def test_the_topics_of_a_new_cluster_are_replicated(tmp_path: Path, count: int) -> None:
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(count)]
    with ExitStack() as nodes, ThreadPoolExecutor(count) as pool:

        def start(address: str) -> dict[str, Any]:
            node = Server(tmp_path / address, "headwater.initial.topics=a:3", listen=address, join=",".join(addresses))
            return topics(nodes.enter_context(node))

        assert list(pool.map(start, addresses)) == [{"a": (3, count)}] * count


PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


def with_jaas_file(folder: Path, text: str) -> list[str]:
    (folder / "jaas").write_text(text)
    return ["env", f"KAFKA_OPTS=-Da=b -Djava.security.auth.login.config={folder}/jaas -Dc=d"]


def can_log_in(port: int, user: str, password: str) -> bool:
    login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", f"sasl.username={user}"]
    options = [f"-X{entry}" for entry in [*login, f"sasl.password={password}"]]
    return headwater("topic", "list", "-b", f"127.0.0.1:{port}", *options, check=False).returncode == 0


@pytest.mark.long
def test_a_listener_takes_its_setting_or_its_jaas_section_or_the_general_one(tmp_path: Path) -> None:
    text = rf"""
        /* KafkaServer {{ is a comment here. */
        KafkaServer{{
            org.apache.kafka.common.security.scram.ScramLoginModule required;
            {PLAIN} user_a="}};\"\\//";  // and here }};
        }};
        b.KafkaServer {{ {PLAIN} user_b=two; }};
        KafkaClient {{ com.example.Other required user_d=four; }};
    """
    port = free_port(3)
    settings = [
        f"listeners=A://127.0.0.1:{port},B://127.0.0.1:{port + 1},C://127.0.0.1:{port + 2}",
        "listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT,C:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "security.protocol=SASL_PLAINTEXT",
        f"listener.name.c.plain.sasl.jaas.config={PLAIN} user_c=three;",
    ]
    users = [("a", '};"\\//'), ("b", "two"), ("c", "three"), ("a", "wrong")]
    with Server(tmp_path / "data", *settings, run_with=with_jaas_file(tmp_path, text), http=FROM_ENV) as server:
        accepted = [[user for user in users if can_log_in(port + step, *user)] for step in range(3)]
    assert accepted == [[user] for user in users[:3]]
    assert re.findall(r"no listener uses the section `(.*)`", server.log_text()) == ["KafkaClient"]


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (f"{PLAIN} user_a=hunter2;", "must start with its name"),
        (f"KafkaServer {{ {PLAIN} user_a=hunter2; }}", "must end with `};`"),
        (f"KafkaServer {{ {PLAIN} user_a=hunter2 }};", "must end with `;`"),
        (f"KafkaServer {{ {PLAIN} user_a=hunter2; {PLAIN}; }};", "twice"),
        ("KafkaServer { }; KafkaServer { };", "the same name"),
        ("KafkaServer { com.example.Ldap required password=hunter2; };", "can run here"),
    ],
)
def test_an_unusable_jaas_file_stops_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, error: str
) -> None:
    monkeypatch.setenv(*with_jaas_file(tmp_path, text)[1].split("=", 1))
    monkeypatch.setenv("KAFKA_LISTENERS", "SASL_PLAINTEXT://127.0.0.1:0")
    done = headwater("start", "--from-env", "--data", str(tmp_path / "data"), check=False)
    assert done.returncode == 2
    assert error in done.stderr.decode()
    assert b"hunter2" not in done.stderr


@pytest.mark.long
@pytest.mark.parametrize("count", [3, 5])
def test_the_voters_of_kafka_form_a_cluster_whose_controller_ports_need_a_login(tmp_path: Path, count: int) -> None:
    ports = [free_port(2) for _ in range(count)]
    voters = ",".join(f"{number}@127.0.0.1:{port + 1}" for number, port in enumerate(ports))
    variables = with_jaas_file(tmp_path, f"KafkaServer {{ {PLAIN} username=a password=one user_a=one; }};")
    login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=a", "sasl.password=one"]
    with ExitStack() as nodes, ThreadPoolExecutor(count) as pool:

        def start(number: int) -> tuple[Server, list[str]]:
            settings = [
                f"node.id={number}",
                f"listeners=SASL_PLAINTEXT://127.0.0.1:{ports[number]},CONTROLLER://127.0.0.1:{ports[number] + 1}",
                "controller.listener.names=CONTROLLER",
                f"controller.quorum.voters={voters}",
                "sasl.enabled.mechanisms=PLAIN",
            ]
            node = nodes.enter_context(Server(tmp_path / str(number), *settings, run_with=variables, http=FROM_ENV))
            client = ["-b", node.bootstrap, *(f"-X{entry}" for entry in login)]
            headwater("topic", "create", f"t{number}", f"--replication-factor={count}", *client)
            return node, client

        (first, client), *_ = list(pool.map(start, range(count)))
        assert first.stop() == 0
        first.start()
        described = headwater("config", "describe", "--broker", "0", *client).stdout.decode()
        assert bool(re.search(r"headwater.quorum.voters\W+5", described)) == (count == 5)
        assert can_log_in(ports[0] + 1, "a", "one")
        assert headwater("topic", "list", "-b", f"127.0.0.1:{ports[0] + 1}", check=False).returncode == 1


@pytest.mark.parametrize(
    ("setting", "error"),
    [
        ("process.roles=controller", "remove the nodes that are only controllers"),
        ("process.roles=broker", "give the others `broker,controller`"),
        ("node.id=3", "does not name this node"),
        ("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL", "give both the same protocol"),
        ("security.protocol=SSL", "no listener has this protocol"),
    ],
)
def test_a_cluster_that_would_differ_from_its_settings_does_not_start(tmp_path: Path, setting: str, error: str) -> None:
    settings = [
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        "controller.listener.names=CONTROLLER",
        "controller.quorum.voters=1@127.0.0.1:1,2@127.0.0.1:2",
        setting,
    ]
    done = headwater("start", "--no-http", "--data", str(tmp_path), *(f"-c{one}" for one in settings), check=False)
    assert done.returncode == 2
    assert error in done.stderr.decode()
