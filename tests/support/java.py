"""Runs Java programs with the libraries of Apache Kafka."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from support import REPOSITORY
from support.waiting import until

KAFKA_HOME = REPOSITORY / ".cache" / "apache-kafka"
SECONDS_MAX = 120
MIRROR_MAKER = "org.apache.kafka.connect.mirror.MirrorMaker"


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
        java_command(*command, client=client), capture_output=True, text=True, timeout=SECONDS_MAX, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


class Java:
    """A Java process that is killed at the end of the test."""

    def __init__(self, log: Path, *command: str) -> None:
        self.log = log
        with log.open("a") as file:
            self.process = subprocess.Popen(java_command(*command), stdout=file, stderr=file)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def until(self, holds: Callable[[], bool]) -> None:
        """Waits for a condition, and fails at once if the process exits."""
        until(holds, self._end_of_log, between=self._sleep_if_running, seconds_max=SECONDS_MAX)

    def _sleep_if_running(self) -> None:
        assert self.process.poll() is None, f"the process has exited: {self._end_of_log()}"
        time.sleep(0.2)

    def _end_of_log(self) -> str:
        return self.log.read_text()[-4000:]


@contextmanager
def java_process(log: Path, *command: str) -> Iterator[Java]:
    process = Java(log, *command)
    try:
        yield process
    finally:
        process.kill()
