"""Runs `headwater start` for tests, or uses the server in `HEADWATER_TEST_BOOTSTRAP`."""

from __future__ import annotations

import atexit
import json
import os
import re
import socket
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from headwater._process import platforms

START_SECONDS_MAX = 60
STOP_SECONDS_MAX = 60
# The command under test: the installed package, or the executable in `HEADWATER_TEST_EXECUTABLE`.
HEADWATER = (
    [os.environ["HEADWATER_TEST_EXECUTABLE"]]
    if "HEADWATER_TEST_EXECUTABLE" in os.environ
    else [
        sys.executable,
        "-m",
        "headwater",
    ]
)


# Below the ephemeral range, and below the ports that `headwater.Cluster` chooses.
PORTS = range(10_000, 19_000)
# Tests of clusters and of other clients' groups keep the default of 50 partitions, whose files take a while to create.
QUICK_GROUPS = {
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
}

# With this much, all limits have their documented size, whatever the machine has.
FULL_MEMORY = f"headwater.memory.bytes={4 << 30}"

_reservations = ExitStack()
atexit.register(_reservations.close)


def free_port(count: int = 1) -> int:
    """Returns the first of `count` consecutive free TCP ports, which no other test gets while this process runs.

    A server cannot bind a port that we hold, so the reservation is a UDP socket with the same number.
    """
    for first in PORTS[::count]:
        with ExitStack() as reservation:
            try:
                for port in range(first, first + count):
                    reservation.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port))
                    with socket.socket() as probe:
                        probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            _reservations.push(reservation.pop_all())
            return first
    raise AssertionError(f"no {count} free ports in {PORTS}")


def open_files_limit(count: int) -> list[str]:
    """Returns a `run_with` for a `Server` that may open `count` files."""
    return ["sh", "-c", f'ulimit -n {count} && exec "$@"', "sh"]


class Server:
    """A `headwater start` process with its own data directory.

    `run_with` is a command that starts it, like `nice`, and `http` has the options of its HTTP port.
    """

    def __init__(
        self,
        data: Path,
        *config: str,
        listen: str = "",
        join: str = "",
        run_with: Sequence[str] = (),
        config_file: Path | None = None,
        http: Sequence[str] = ("--http", "127.0.0.1:0"),
    ) -> None:
        self.http = http
        self.http_url = ""
        self.run_with = run_with
        self.data = data
        self.config = config
        self.config_file = config_file
        # Not port 0: another process could get that port during a restart.
        self.listen = listen or f"127.0.0.1:{free_port()}"
        self.join = join
        self.bootstrap = ""
        self.process: subprocess.Popen[str] | None = None
        self.is_paused = False
        self.log: deque[str] = deque(maxlen=400)

    def start(self) -> Server:
        command = [*self.run_with, *HEADWATER, "start", "--data", str(self.data), *self.http]
        if self.config_file:
            command += ["--config-file", str(self.config_file)]
        elif not any(entry.startswith("listeners=") for entry in self.config):
            command += ["--listen", self.listen]
        if self.join:
            command += ["--join", self.join]
        for entry in [FULL_MEMORY, *self.config]:
            command += ["-c", entry]
        streams = {
            "stdin": subprocess.DEVNULL,
            "stdout": subprocess.PIPE,
            "stderr": subprocess.PIPE,
            "encoding": "utf-8",
        }
        if platforms.IS_WINDOWS:
            self.process = platforms.start_python(command[1:], {}, **streams)
        else:
            self.process = subprocess.Popen(command, **streams)
        self._log_reader = threading.Thread(target=self._keep_log, daemon=True)
        self._log_reader.start()
        timer = threading.Timer(START_SECONDS_MAX, self.process.kill)
        timer.start()
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        timer.cancel()
        found = re.search(r"([\w.\[\]:-]+:\d+)\s*$", line)
        assert found, f"no address in {line!r}; its log: {self.log_text()}"
        self.bootstrap = found.group(1)
        if "--no-http" not in self.http:
            self.http_url = self.process.stdout.readline().split()[-1].rstrip("/")
        return self

    def _keep_log(self) -> None:
        assert self.process is not None
        assert self.process.stderr is not None
        with self.process.stderr as lines:
            self.log.extend(lines)

    def log_text(self) -> str:
        return "".join(self.log)

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    @property
    def is_running(self) -> bool:
        return self.process is not None and not self.is_paused

    def stop(self) -> int:
        """Stops the server with SIGTERM and returns its exit code."""
        return self._end(platforms.terminate)

    def kill(self) -> int:
        """Kills the server with SIGKILL, without a clean shutdown."""
        return self._end(subprocess.Popen.kill)

    def pause(self) -> None:
        """Pauses the server with SIGSTOP: connections stay open, but it does not respond."""
        self.is_paused = self.is_paused or platforms.pause(self.process)

    def resume(self) -> None:
        platforms.resume(self.process)
        self.is_paused = False

    def _end(self, end: Callable[[subprocess.Popen[str]], None]) -> int:
        if self.process is None:
            return 0
        end(self.process)
        try:
            code = self.process.wait(STOP_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            self.process = None
            raise AssertionError(f"the server did not exit; its log: {self.log_text()}") from None
        self._log_reader.join(STOP_SECONDS_MAX)
        self.process.stdout.close()
        self.process = None
        return code

    def __enter__(self) -> Server:
        return self.start()

    def __exit__(self, *_: object) -> None:
        if self.process is not None:
            self.stop()


class ExternalServer:
    """A server started elsewhere, for example Apache Kafka, to verify the tests themselves."""

    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap

    def __enter__(self) -> ExternalServer:
        return self

    def __exit__(self, *_: object) -> None:
        pass


def shared_server(data: Path, config: Mapping[str, object] = QUICK_GROUPS) -> Server | ExternalServer:
    if bootstrap := os.environ.get("HEADWATER_TEST_BOOTSTRAP"):
        return ExternalServer(bootstrap)
    return Server(data, *(f"{name}={value}" for name, value in config.items()))


def server_with_quick_aborts(data: Path) -> Server:
    """Returns a server that soon notices the expired transaction of a killed client."""
    settings = {**QUICK_GROUPS, "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500}
    return Server(data, *(f"{name}={value}" for name, value in settings.items()))


def headwater(
    *arguments: str, stdin: str | bytes | None = None, check: bool = True
) -> subprocess.CompletedProcess[bytes]:
    """Runs the command-line tool and waits for it."""
    data = stdin.encode() if isinstance(stdin, str) else stdin
    done = subprocess.run(
        [*HEADWATER, *arguments],
        input=data,
        capture_output=True,
        check=False,
        timeout=100,
    )
    if check:
        assert done.returncode == 0, done.stderr.decode(errors="replace")
    return done


def headwater_json(*arguments: str) -> object:
    return json.loads(headwater(*arguments, "--json").stdout)
