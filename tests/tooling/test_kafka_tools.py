"""The substitutes for Kafka's scripts in the image."""

import os
import shlex
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from headwater import Admin, Producer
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


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("topics --delete", "needs `--topic`"),
        ("topics --delete --topic ''", "needs `--topic`"),
        ("topics --alter --topic a --replication-factor 3", "cannot be used with `--alter`"),
        ("console-producer --topic a --property parse.headers=true", "unsupported property `parse.headers`"),
        ("console-consumer --topic a --formatter Other", "--formatter"),
        ("consumer-groups --delete --group a --execute", "`--execute` cannot be used with `--delete`"),
        ("consumer-groups --delete-offsets --group a", "unrecognized arguments: --delete-offsets"),
        ("consumer-groups --group a", "use one of --list, --describe"),
        ("consumer-groups --reset-offsets --group a --to-offset 0", "needs `--topic` or `--all-topics`"),
        ("configs --alter --entity-type brokers --add-config a=1", "needs `--entity-name`"),
        ("configs --describe --entity-type users --entity-type clients", "exactly one entity type"),
        ("configs --describe --entity-type topics --entity-name a --entity-name b", "only have one value"),
        ("topics --delete --topic a --topic b", "only have one value"),
        ("configs --alter --topic a --add-config retention.ms=1 --delete-config retention.ms", "is in both"),
    ],
)
def test_no_option_is_ignored(start: Start, line: str, expected: str) -> None:
    assert expected in error(start(line))


@pytest.mark.long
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


@pytest.mark.parametrize(
    "settings", ["\ufeffauto.offset.reset=earliest\n# café\n".encode(), b"acks=1\rauto.offset.reset \\\r  earliest\r"]
)
def test_the_console_consumer_reads_a_file_like_the_clients(
    start: Start, server: Server, tmp_path: Path, settings: bytes
) -> None:
    (tmp_path / "settings").write_bytes(settings)
    with server:
        with Producer(server.bootstrap) as producer:
            producer.produce("a", b"old")
        consumer = f"console-consumer --topic a --consumer.config {tmp_path}/settings --max-messages 1"
        assert output(start(f"{consumer} --timeout-ms 30000")) == "old\n"


@pytest.mark.long
def test_consumer_groups_are_described_reset_and_deleted(start: Start, server: Server) -> None:
    with server, Admin(server.bootstrap) as admin:
        admin.create_topic("a", partitions=2)
        with Producer(server.bootstrap) as producer:
            for number in range(10):
                producer.produce("a", "value", partition=number % 2)
        admin.alter_group_offsets("readers", {("a", 0): 4, ("a", 1): 1})

        def reset(options: str) -> list[int]:
            output(start(f"consumer-groups --reset-offsets --group readers {options}"))
            return [committed.offset for _, committed in sorted(admin.list_group_offsets("readers").items())]

        assert output(start("consumer-groups --list")) == "readers\n"
        assert "LAG" in output(start("consumer-groups --describe --all-groups"))
        assert "LAG" in output(start("consumer-groups --describe --all-groups --members --verbose"))
        assert reset("--topic a --to-earliest") == [4, 1]
        assert reset("--all-topics --shift-by -2 --execute") == [2, 0]
        assert reset("--topic a:1 --shift-by 100 --execute") == [2, 5]
        assert reset("--topic a --to-offset 3 --execute") == [3, 3]
        assert reset("--topic a --to-datetime 2020-01-01T00:00:00.000 --execute") == [0, 0]
        output(start("consumer-groups --delete --group readers"))
        assert admin.list_groups() == []

        admin.alter_group_offsets("readers", {("a", 0): 4})
        assert reset("--all-topics --to-latest --execute") == [5]
        assert reset("--all-topics --to-offset 4 --execute") == [4]
        both = "--group missing --group readers"
        assert "missing" in error(start(f"consumer-groups --reset-offsets {both} --topic a:0 --shift-by -1 --execute"))
        assert [committed.offset for committed in admin.list_group_offsets("readers").values()] == [3]
        assert "missing" in error(start("consumer-groups --delete --group missing --group readers"))
        assert admin.list_groups() == []


@pytest.mark.long
def test_configs_are_changed_and_described(start: Start, server: Server) -> None:
    def alter(entity: str, changes: str) -> list[str]:
        output(start(f"configs --alter {entity} {changes}"))
        return output(start(f"configs --describe {entity}")).splitlines()

    with server, Admin(server.bootstrap) as admin:
        admin.create_topic("a", topic_config={"segment.ms": 60_000})
        changes = "--add-config retention.ms=1000,cleanup.policy=[compact,delete] --delete-config segment.ms"
        changes += " --add-config segment.bytes=2000000 --delete-config retention.bytes"
        assert alter("--entity-type topics --entity-name a", changes) == [
            "Dynamic configs for topic a are:",
            "  cleanup.policy=compact,delete sensitive=false",
            "  retention.ms=1000 sensitive=false",
            "  segment.bytes=2000000 sensitive=false",
        ]
        assert "  segment.ms=" in output(start("configs --describe --entity-type topics --all"))
        node = admin.describe_cluster().controller_id
        assert f"use one of: {node}" in error(start("configs --describe --entity-type brokers --entity-name 0"))
        assert "did you mean retention.ms" in error(start("configs --alter --topic a --delete-config retenton.ms"))
        for entity, setting in [
            (f"--broker {node}", "max.connections.per.ip=900"),
            ("--entity-type brokers --entity-default", "max.connections.per.ip=800"),
            ("--group workers", "share.delivery.count.limit=3"),
        ]:
            assert alter(entity, f"--add-config {setting}")[1:] == [f"  {setting} sensitive=false"]
        assert alter("--user ann", "--add-config SCRAM-SHA-256=[iterations=8192,password=secret]") == [
            "SCRAM credential configs for user ann are SCRAM-SHA-256=iterations=8192"
        ]
        assert alter("--user bob", "--add-config SCRAM-SHA-256=[password=secret,iterations=8192]") == [
            "SCRAM credential configs for user bob are SCRAM-SHA-256=iterations=8192"
        ]
        assert alter("--client etl", "--add-config producer_byte_rate=1024") == [
            "Quota configs for client etl are producer_byte_rate=1024.0"
        ]
