"""Runs a cluster of Apache Kafka."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

from server import free_port

KAFKA_SH = Path(__file__).parents[1] / "kafka" / "kafka.sh"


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
        os.kill(int((self.data / f"node{node_id}" / "pid").read_text()), signal.SIGKILL)
