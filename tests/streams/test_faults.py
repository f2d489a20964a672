"""Instances and brokers are killed and paused while they process flights. The results must equal those of DuckDB."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import headwater
import pytest
from support import TESTS
from support.apache_kafka import Kafka
from support.server import server_with_quick_aborts
from support.stream_jobs import check_flights_job, create, flights_and_weather, flights_job, send
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")
OUTPUTS = ("totals", "hourly", "late", "joined")


class Instances:
    """Processes that run the flights job, and the faults that hit them."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.admin = headwater.Admin(address)
        self.running: list[subprocess.Popen[bytes]] = []

    def members(self) -> set[str]:
        if all(listing.group != "delays" for listing in self.admin.list_groups()):
            return set()
        return {member.member_id for member in self.admin.describe_group("delays").members if member.assignment}

    def ends(self, topics: Sequence[str] = ("delays-changelog",), isolation: str = "read_uncommitted") -> int:
        latest = {(topic, partition): "latest" for topic in topics for partition in range(3)}
        return sum(self.admin.list_offsets(latest, isolation_level=isolation).values())

    def await_write(self, after: int) -> None:
        """Returns at the next write to the changelog, and thus usually inside a transaction."""
        while self.ends() == after:
            assert all(process.poll() is None for process in self.running)

    def add(self) -> None:
        before = self.members()
        self.running.append(subprocess.Popen([sys.executable, "-m", "support.stream_jobs", self.address], cwd=TESTS))
        until(lambda: self.members() - before)

    def kill(self) -> None:
        process = self.running.pop(0)
        process.kill()
        assert process.wait() == -signal.SIGKILL

    def pause(self) -> None:
        """Pauses the only instance until a new one has done its work."""
        self.running[0].send_signal(signal.SIGSTOP)
        self.add()
        until(lambda: not any(row.lag for row in self.admin.lag("delays") if row.topic == "flights"))
        self.running[0].send_signal(signal.SIGCONT)
        until(lambda: len(self.members()) == 2)

    def interrupt(self) -> None:
        self.running[0].send_signal(signal.SIGINT)
        assert self.running[0].wait() == 0
        del self.running[0]

    def survive(self, days: int, faults: Sequence[Callable[[], object]]) -> None:
        flights, weather = flights_and_weather(days)
        create(self.address, flights=3, weather=3)
        send(self.address, "weather", weather, key="origin")
        try:
            self.add()
            for fault, rows in zip(faults, flights.iter_slices(len(flights) // len(faults) + 1), strict=True):
                before = self.ends()
                send(self.address, "flights", rows, partition="part")
                self.await_write(before)
                fault()
        finally:
            while self.running:
                self.kill()
        flights_job(self.address).catch_up(close_windows=True)
        until(lambda: self.ends(OUTPUTS, "read_committed") == self.ends(OUTPUTS))
        check_flights_job(self.address, flights, weather)


def test_a_rebalance_ctrl_c_and_a_kill(tmp_path: Path) -> None:
    with server_with_quick_aborts(tmp_path) as broker:
        job = Instances(broker.bootstrap)
        job.survive(4, [job.add, job.interrupt, job.kill])


@pytest.mark.slow
def test_pauses_and_kills_of_instances_and_the_broker(tmp_path: Path) -> None:
    with server_with_quick_aborts(tmp_path) as broker:

        def crash() -> None:
            broker.kill()
            broker.start()

        job = Instances(broker.bootstrap)
        job.survive(21, [crash, job.pause, crash, job.kill, job.add, crash, job.interrupt, job.kill])


@pytest.mark.slow
def test_on_apache_kafka(tmp_path: Path) -> None:
    kafka = Kafka(tmp_path, 1)
    try:
        job = Instances(kafka.start())
        job.survive(7, [job.pause, job.kill, job.interrupt])
        flights_job(job.address).reset()
    finally:
        kafka.run("stop")
