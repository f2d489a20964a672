"""Runs Apache Kafka: a cluster with default settings, or one node with given settings."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from support.java import java, java_process
from support.server import free_port

KAFKA_SH = Path(__file__).with_name("kafka.sh")


class Kafka:
    """Nodes of Apache Kafka with node ids from 1."""

    def __init__(self, data: Path, nodes: int) -> None:
        self.data = data
        self.nodes = nodes
        first_port = str(free_port(10 * nodes))
        self.env = os.environ | {"KAFKA_DATA": str(data), "KAFKA_PORT": first_port, "KAFKA_QUICK": "1"}

    def run(self, *arguments: str) -> str:
        return subprocess.run(
            [KAFKA_SH, *arguments], env=self.env, stdout=subprocess.PIPE, text=True, check=True
        ).stdout

    def start(self) -> str:
        """Starts all stopped nodes and returns the addresses."""
        return self.run("start", str(self.nodes)).split()[-1]

    def kill(self, node_id: int) -> None:
        """Returns once the node has ended, so that `start` does not take it for a running one."""
        self.run("kill", str(node_id))


@contextmanager
def single_node(
    data: Path, settings: Mapping[str, object], *, format_options: Sequence[str] = (), java_options: Sequence[str] = ()
) -> Iterator[None]:
    """Runs node 1 as broker and controller. `settings` must define the listener `CONTROLLER` and the voters."""
    roles = {"process.roles": "broker,controller", "node.id": 1, "controller.listener.names": "CONTROLLER"}
    share_state = {
        f"share.coordinator.state.topic.{name}": 1 for name in ("num.partitions", "replication.factor", "min.isr")
    }
    settings = {**roles, **share_state, "log.dirs": data / "logs", "num.network.threads": 1, **settings}
    config = data / "server.properties"
    config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    java("kafka.tools.StorageTool", "format", "-t", "4L6g3nShT-eMCtK--X86sw", "-c", str(config), *format_options)
    with java_process(data / "log", "-Dlog4j2.level=INFO", *java_options, "kafka.Kafka", str(config)) as kafka:
        kafka.until(lambda: "Kafka Server started" in kafka.log.read_text())
        yield
