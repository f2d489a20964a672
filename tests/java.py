"""Runs Java programs with the libraries of Apache Kafka."""

from __future__ import annotations

import subprocess
from pathlib import Path

KAFKA_HOME = Path(__file__).parents[1] / ".cache" / "apache-kafka"


def java_command(*command: str, client: str = "") -> list[str]:
    """Returns the command line of a Java program.

    `client` is an older version of kafka-clients, one of those that `kafka.sh` fetches.
    """
    old_client = f"{KAFKA_HOME}/old-clients/kafka-clients-{client}.jar:" if client else ""
    options = ["-Xmx512M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{old_client}{KAFKA_HOME}/lib/*"]
    return ["java", *options, *command]


def java(*command: str, client: str = "") -> str:
    """Runs a Java program and returns its output; fails on a nonzero exit code."""
    done = subprocess.run(
        java_command(*command, client=client), capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout
