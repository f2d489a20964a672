"""Settings from the environment, and topics that are declared at the start."""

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
        data, settings = tmp_path / str(count), ["headwater.initial.topics=a", "num.io.threads=4"]
        with Server(data, *settings, config_file=file, run_with=variables, http=options) as server:
            assert topics(server) == {"a": (count, 1)}
        assert ("warning: ignoring" in server.log_text()) == (options != FROM_ENV)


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


def test_only_missing_topics_are_created(tmp_path: Path) -> None:
    with Server(tmp_path, "headwater.initial.topics=a:2:cleanup.policy=[compact,delete]:retention.ms=5\nb") as server:
        assert topics(server) == {"a": (2, 1), "b": (1, 1)}
    with Server(tmp_path, "headwater.initial.topics=a:9:retention.ms=6, too-wide::3, c:3:1,") as server:
        assert topics(server) == {"a": (2, 1), "b": (1, 1), "c": (3, 1)}
        described = headwater("topic", "describe", "a", "-b", server.bootstrap).stdout.decode().split()
        assert {"cleanup.policy=compact,delete", "retention.ms=5"} <= set(described)
    assert "cannot create a topic" in server.log_text()


@pytest.mark.parametrize("count", [2, 3])
def test_the_topics_of_a_new_cluster_are_replicated(tmp_path: Path, count: int) -> None:
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(count)]
    with ExitStack() as nodes, ThreadPoolExecutor(count) as pool:

        def start(address: str) -> dict[str, Any]:
            node = Server(tmp_path / address, "headwater.initial.topics=a:3", listen=address, join=",".join(addresses))
            return topics(nodes.enter_context(node))

        assert list(pool.map(start, addresses)) == [{"a": (3, count)}] * count
