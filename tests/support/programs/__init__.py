"""Producers and consumers that run as separate programs.

A producer reads lines `PARTITION VALUE` until its input ends. It prints `PARTITION OFFSET VALUE` for each acknowledged
record, and the offset -1 for a record that it has dropped. A consumer joins a group and prints the same line for each
record, until it is killed. Both exit on errors, except those of a consumer that rejoins its group.
An argument after the group names its protocol, `classic` or `consumer`.
"""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from support import REPOSITORY
from support.java import java_command
from support.load import PAUSE_SECONDS, Load
from support.waiting import SECONDS_MAX, until

PROGRAMS = Path(__file__).parent
# Built by `make go-clients`.
GO_CLIENTS = str(REPOSITORY / ".cache" / "go-clients")
COMMANDS = {
    "java": java_command(str(PROGRAMS / "Lines.java")),
    "franz_go": [GO_CLIENTS, "franz_go"],
    "sarama": [GO_CLIENTS, "sarama"],
}
KCAT_CONSUMER = ["kcat", "-q", "-u", "-f", "%p %o %s\n", "-X", "auto.offset.reset=earliest"]
# librdkafka assigns these keys to the partitions 0, 1 and 2.
KCAT_KEYS = "agb"


@contextmanager
def running(command: Sequence[str], on_record: Callable[[int, int, bytes], None]) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program during the block, and passes each record that it prints to `on_record`."""

    def read() -> None:
        for line in process.stdout:
            partition, offset, value = line.rstrip().split(b" ", 2)
            on_record(int(partition), int(offset), value)

    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    try:
        yield process
    finally:
        process.kill()
        process.wait()
        reader.join()


def consumer_command(client: str, bootstrap: str, topic: str, group: str) -> list[str]:
    if client == "kcat":
        return [*KCAT_CONSUMER, "-b", bootstrap, "-G", group, topic]
    return [*COMMANDS.get(client, [sys.executable, str(PROGRAMS / "consume.py"), client]), bootstrap, topic, group]


def produce(load: Load, command: Sequence[str], partition_names: str = "012") -> None:
    def delivered(_partition: int, offset: int, value: bytes) -> None:
        load.acknowledge(int(value.split()[1]), offset)

    with running(command, delivered) as process:
        while not load.is_over and process.poll() is None:
            for _, partition, value in load.burst():
                process.stdin.write(f"{partition_names[partition]} {value.decode()}\n".encode())
            process.stdin.flush()
            time.sleep(PAUSE_SECONDS)
        process.stdin.close()
        assert process.wait(SECONDS_MAX) == 0, f"exit code {process.returncode}"


def java(load: Load) -> None:
    produce(load, [*COMMANDS["java"], load.bootstrap, load.topic])


def franz_go(load: Load) -> None:
    produce(load, [*COMMANDS["franz_go"], load.bootstrap, load.topic])


def sarama(load: Load) -> None:
    produce(load, [*COMMANDS["sarama"], load.bootstrap, load.topic])


def kcat(load: Load) -> None:
    """Only the exit code of kcat says that all records are acknowledged, so a second kcat looks up their offsets."""

    def found(_partition: int, offset: int, value: bytes) -> None:
        name, number = value.decode().split()
        if name == load.name:
            load.acknowledge(int(number), offset)

    topic = ["-b", load.bootstrap, "-t", load.topic]
    with running([*KCAT_CONSUMER, "-C", *topic], found):
        produce(load, ["kcat", "-P", "-K", " ", *topic], KCAT_KEYS)
        until(lambda: len(load.acknowledged) == load.sent, "records of kcat are missing")
