"""The substitutes for Kafka's scripts in the image."""

import os
import shlex
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from headwater import Admin
from support.server import Server

TOOLS = Path(__file__).parents[2] / "deploy/docker/kafka_tools.py"
Start = Callable[[str], subprocess.Popen[str]]


@pytest.fixture
def server(tmp_path: Path) -> Server:
    return Server(tmp_path / "data")


@pytest.fixture
def start(tmp_path: Path, server: Server) -> Iterator[Start]:
    """Starts a script, such as `topics --list`."""
    started = []

    def start(line: str) -> subprocess.Popen[str]:
        name, *words = shlex.split(line)
        script = tmp_path / f"kafka-{name}.sh"
        if not script.exists():
            script.symlink_to(TOOLS)
        command = [sys.executable, str(script), "--bootstrap-server", server.listen, *words]
        environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
        pipe = subprocess.PIPE
        started.append(subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True))
        return started[-1]

    yield start
    for process in started:
        with process:
            process.kill()


def output(process: subprocess.Popen[str], stdin: str = "") -> str:
    printed, errors = process.communicate(stdin)
    assert process.returncode == 0, errors
    return printed


def error(process: subprocess.Popen[str]) -> str:
    _, errors = process.communicate()
    assert process.returncode != 0
    assert "Traceback" not in errors
    return errors


def test_topics_waits_longer_than_our_commands_but_not_forever(start: Start, server: Server) -> None:
    host, port = server.listen.split(":")
    with socket.create_server((host, int(port))) as early:
        creating = start("topics --create --topic a --command-property default.api.timeout.ms=600000")
        early.accept()[0].close()
    assert "no server answers" in error(start("broker-api-versions"))
    assert server.listen in error(start("topics --list --command-property default.api.timeout.ms=5000"))
    with server:
        output(creating)
        assert output(start("topics --list")) == "a\n"


def test_topics_alters_and_deletes_what_matches(start: Start, server: Server) -> None:
    with server, Admin(server.bootstrap) as admin:
        for name in ("a1", "a2", "a12", "-b"):
            output(start(f"topics --create --topic={name}"))
        output(start("topics --alter --topic 'a.' --partitions 3"))
        counts = {name: len(admin.describe_topic(name).partitions) for name in admin.list_topics()}
        assert counts == {"a1": 3, "a2": 3, "a12": 1, "-b": 1}
        assert "3" in error(start("topics --alter --topic a1 --partitions 2"))
        output(start("topics --delete --topic a1,-b"))
        assert "no topic matches `a1`" in error(start("topics --delete --topic a1"))
        output(start("topics --delete --topic a1 --if-exists"))
        assert admin.list_topics() == ["a12", "a2"]
        assert output(start("cluster cluster-id")) == f"Cluster ID: {admin.describe_cluster().cluster_id}\n"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("topics --delete", "needs `--topic`"),
        ("topics --delete --topic ''", "needs `--topic`"),
        ("topics --alter --topic a --replication-factor 3", "cannot be used with `--alter`"),
        ("console-producer --topic a --property parse.headers=true", "unsupported property `parse.headers`"),
        ("console-consumer --topic a --formatter Other", "--formatter"),
    ],
)
def test_no_option_is_ignored(start: Start, line: str, expected: str) -> None:
    assert expected in error(start(line))


def test_the_console_clients(start: Start, server: Server, tmp_path: Path) -> None:
    with server:
        early = start("console-consumer --topic a")
        assert early.stdout
        assert early.stderr
        assert "waiting for the topic" in early.stderr.readline()
        output(start("console-producer --topic a --producer-property acks=all"), "one\n")
        output(start("console-producer --topic a --property parse.key=true --property key.separator=:"), "k:t:wo\n")
        assert [early.stdout.readline() for _ in range(2)] == ["one\n", "t:wo\n"]

        shown = "--property print.key=true --property print.offset=true --property key.separator=%"
        printed = output(start(f"console-consumer --topic a --from-beginning --max-messages 2 {shown}"))
        assert printed == "Offset:0%null%one\nOffset:1%k%t:wo\n"
        assert output(start("console-consumer --topic a --partition 0 --offset 1 --max-messages 1")) == "t:wo\n"
        for topic in ("a", "missing"):
            assert output(start(f"console-consumer --topic {topic} --timeout-ms 2000")) == ""

        (tmp_path / "settings").write_text("group.id = readers\nauto.offset.reset=earliest\n")
        member = f"console-consumer --topic a --consumer.config {tmp_path}/settings --max-messages 1"
        assert [output(start(f"{member} --timeout-ms 600000")) for _ in range(2)] == ["one\n", "t:wo\n"]
