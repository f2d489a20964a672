"""Embedded brokers in a process with a limit of open files (`ulimit -n`)."""

from __future__ import annotations

import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

pytestmark = pytest.mark.strict_warnings


def run(code: str, soft: int, hard: int, *arguments: object) -> str:
    limited = f"import resource; resource.setrlimit(resource.RLIMIT_NOFILE, ({soft}, {hard}))\n"
    script = f"{limited}import os, sys, headwater\n{textwrap.dedent(code)}"
    command = [sys.executable, "-c", script, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    # On a busy machine, a broker with many partitions reports the progress of its start.
    messages = [line for line in done.stderr.splitlines() if "startup: waiting for" not in line]
    assert (done.returncode, messages) == (0, [])
    return done.stdout


def test_the_soft_limit_is_raised() -> None:
    assert run("headwater.Broker(); print(resource.getrlimit(resource.RLIMIT_NOFILE))", 256, 900) == "(900, 900)\n"


@pytest.mark.long
@pytest.mark.parametrize(
    ("limit", "partitions"),
    [(256, 300), pytest.param(1024, 3000, marks=[pytest.mark.slow, pytest.mark.timeout(900)])],
)
def test_more_partitions_than_descriptors(limit: int, partitions: int, tmp_path: Path) -> None:
    code = """
        count = int(sys.argv[2])
        for start in (1, 2):
            brokers = [headwater.Broker(f"{sys.argv[1]}/{number}") for number in range(2)]
            for broker, target in zip(brokers, (brokers[0], brokers[1].bootstrap_servers)):
                if start == 1:
                    headwater.Admin(broker, request_timeout_ms=300_000, default_api_timeout_ms=300_000).create_topic(
                        "wide", partitions=count
                    )
                with headwater.Producer(target) as producer:
                    for partition in range(count):
                        producer.produce("wide", str(partition), partition=partition)
                with headwater.Consumer(target, "wide") as consumer:
                    found = sorted((int(r.value), r.offset) for _, r in zip(range(start * count), consumer))
                assert found == [(partition, offset) for partition in range(count) for offset in range(start)]
                assert len(broker.topics["wide"].head(start * count)) == start * count
            # The program can still open its own files.
            files = [open(os.devnull) for _ in range(50)]
            del files
            for broker in brokers:
                broker.close()
    """
    run(code, limit, limit, tmp_path, partitions)


@pytest.mark.long
def test_the_error_names_the_limit_and_the_broker_recovers() -> None:
    code = """
        broker = headwater.Broker()
        admin = headwater.Admin(broker)
        producer = headwater.Producer(broker, delivery_timeout_ms=6000, request_timeout_ms=5000)
        admin.create_topic("before")
        files = []
        try:
            while True:
                files.append(os.open(os.devnull, os.O_RDONLY))
        except OSError:
            pass
        admin.create_topic("during")
        try:
            producer.send("during", b"v").result()
        except headwater.HeadwaterError as error:
            print(error)
        for file in files:
            os.close(file)
        print(headwater.Producer(broker).send("during", b"v").result().offset)
    """
    error, offset = run(code, 256, 256).rsplit(maxsplit=1)
    assert "in this process cannot create the log of during-0" in error
    assert "Too many open files" in error
    assert "limit of 256 open files: close some, or raise `ulimit -n`" in error
    assert offset == "0"
