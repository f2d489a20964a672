"""The directory and the processes of a `Cluster`. Several `Cluster` objects can share them.

The directory contains the data directory `node-N/` of each node. The user may have other files there, so all of ours
are in `_headwater_cluster/`: `node-N.log` and `node-N.properties` for each node, the file `ports`, a lock and a marker.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import json
import os
import random
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import weakref
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from headwater._clients import at_exit
from headwater._cluster.secure import Secrets
from headwater._cluster.status import POLL_SECONDS, NodeStatus
from headwater._headwater import Broker, ConsoleServer, FileLock, sync_path, write_file
from headwater._process.platforms import real_clock, start_python
from headwater.errors import (
    ClosedError,
    ConfigError,
    ConnectionFailedError,
    HeadwaterError,
    MisuseError,
    StorageError,
    TimedOutError,
)

_OWN_FOLDER = "_headwater_cluster"
# An empty file in that folder, which proves that we have created it.
_MARKER = "created-by-headwater"
# Tells the nodes where to ask about faults, while there are any.
_FAULT_FILE = "faults"
_HOST = "127.0.0.1"
# Below Linux's range of ephemeral ports, so that a port is still free after a restart.
_PORTS = range(20_000, 32_768)
_START_SECONDS_MAX = 120
_STOP_SECONDS_MAX = 30
_LOG_LINES_SHOWN = 5
_NODE_LISTENER = "NODES"
_JOIN = "controller.quorum.bootstrap.servers"
_OWN_SETTINGS = (
    "listeners",
    "advertised.listeners",
    "listener.security.protocol.map",
    "inter.broker.listener.name",
    _JOIN,
    "node.id",
)


class Ports(NamedTuple):
    """The ports of a node: for clients, of its relay, and of the listener behind the relay."""

    clients: int
    relay: int
    listener: int


class Nodes:
    """Prepares a directory and runs a supervisor for it; `start` starts the nodes.

    Attributes:
        users: the `Cluster` objects that keep the nodes running.
        order: the node ids, those with the most recent failures last. Their metadata may be outdated.
    """

    def __init__(self, count: int, directory: Path | None, config: Mapping[str, Any], secure: bool) -> None:
        self.arguments = (count, dict(config), secure)
        self.users: weakref.WeakSet[object] = weakref.WeakSet()
        self.order = list(range(count))
        self.is_closed = False
        self._owner = os.getpid()
        self._mutex = threading.RLock()
        self._numbers = itertools.count()
        self._resources = contextlib.ExitStack()
        self.console = ConsoleServer()
        self._resources.callback(self.console.stop)
        self._is_temporary = directory is None
        self._supervisor: subprocess.Popen[str] | None = None
        try:
            self._prepare(count, directory, config, secure)
        except BaseException as error:
            self.close()
            if isinstance(error, OSError) and not isinstance(error, HeadwaterError):
                raise StorageError(
                    str(error), hint="data expects a directory that can be created and written"
                ) from error
            raise
        at_exit.close_at_exit.add(self)

    def _prepare(self, count: int, directory: Path | None, config: Mapping[str, Any], secure: bool) -> None:
        for name in _OWN_SETTINGS:
            if name in config:
                raise ConfigError(f"a Cluster chooses `{name}` itself", hint="pass secure=True for TLS and SASL")
        if directory is None:
            directory = Path(tempfile.mkdtemp(prefix="headwater-cluster-"))
            self._resources.callback(shutil.rmtree, directory, ignore_errors=True)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.directory = directory
        self._own_folder = _claim(directory / _OWN_FOLDER)
        self._resources.callback(FileLock(self._own_folder / ".lock").release)
        self._lock_file = (self._own_folder / ".lock").stat()
        self.set_fault_owner(None)
        self.secrets = Secrets(directory / ".headwater-security", _HOST) if secure else None
        self._ports = _choose_ports(self._own_folder, count)
        self.addresses = [f"{_HOST}:{ports.clients}" for ports in self._ports]
        _check_settings({**self._own_settings(0), **config})
        for node in range(count):
            _write_settings(self._file(node, ".properties"), {**self._own_settings(node), **config})
        _save_ports(self._own_folder, self._ports)
        self._start_supervisor()

    def _own_settings(self, node: int) -> dict[str, Any]:
        ports = self._ports[node]
        address = self.addresses[node]
        protocol = "SASL_SSL" if self.secrets else "PLAINTEXT"
        security = self.secrets.broker_settings(address, _NODE_LISTENER) if self.secrets else {}
        return {
            **security,
            # As for a server without a configuration file, instead of Kafka's 3 seconds.
            "group.initial.rebalance.delay.ms": 200,
            # One coordinator on each node. The first group or transaction waits while these partitions are created.
            "offsets.topic.num.partitions": len(self._ports),
            "transaction.state.log.num.partitions": len(self._ports),
            "node.id": node,
            "listeners": f"{protocol}://{address},{_NODE_LISTENER}://{_HOST}:{ports.listener}",
            "advertised.listeners": f"{protocol}://{address},{_NODE_LISTENER}://{_HOST}:{ports.relay}",
            "listener.security.protocol.map": f"{protocol}:{protocol},{_NODE_LISTENER}:{protocol}",
            "inter.broker.listener.name": _NODE_LISTENER,
            _JOIN: [f"{_HOST}:{other.relay}" for other in self._ports],
        }

    def _start_supervisor(self) -> None:
        start = ["-m", "headwater", "start", "--no-http"]
        nodes = [
            {
                "arguments": [*start, "--data", self._data(node), "--config-file", self._file(node, ".properties")],
                "log_file": self._file(node, ".log"),
                "delay_file": self._file(node, ".delay"),
                "fault_file": self._own_folder / _FAULT_FILE,
                "relay_port": ports.relay,
                "listener_port": ports.listener,
            }
            for node, ports in enumerate(self._ports)
        ]
        temporary = self.directory if self._is_temporary else None
        plan = {"parent": self._owner, "temporary": temporary, "nodes": nodes}
        # Keep the log outside the directory: the supervisor may delete that, and Windows cannot delete an open file.
        self._supervisor_log = self._resources.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        self._supervisor = start_python(
            ["-P", "-m", "headwater._cluster.supervisor", json.dumps(plan, default=str)],
            # The processes must find this package, even if the program has changed `sys.path` to import it.
            {"PYTHONPATH": os.pathsep.join(map(str, sys.path))},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._supervisor_log,
            text=True,
        )

    def _data(self, node: int) -> Path:
        return self.directory / f"node-{node}"

    def _file(self, node: int, suffix: str) -> Path:
        return self._own_folder / f"node-{node}{suffix}"

    def is_usable(self) -> bool:
        """Returns whether this process runs the nodes, in a directory that has not been deleted or replaced since."""
        if self.is_closed or self._owner != os.getpid() or not self._supervisor or self._supervisor.poll() is not None:
            return False
        try:
            return os.path.samestat(self._lock_file, (self._own_folder / ".lock").stat())
        except OSError:
            return False

    def send(self, command: str, nodes: Iterable[int] = ()) -> list[dict[str, Any]]:
        """Has the supervisor apply a command to some nodes, and returns its report about all of them."""
        if self._owner != os.getpid():
            raise ClosedError("the Cluster was created before a fork", hint="only its own process can control it")
        with self._mutex:
            if self._supervisor is None:
                raise ClosedError("the cluster is stopped", hint="create a new Cluster on the same directory")
            assert self._supervisor.stdin is not None
            assert self._supervisor.stdout is not None
            number = next(self._numbers)
            with contextlib.suppress(OSError):
                print(json.dumps([number, command, list(nodes)]), file=self._supervisor.stdin, flush=True)
            # Skips the replies to calls that Ctrl-C has interrupted.
            for answered, error, reports in map(json.loads, self._supervisor.stdout):
                if answered != number:
                    continue
                if error and error[0] == errno.EADDRINUSE:
                    raise _port_in_use(error[1])
                if error:
                    raise StorageError(f"cannot {command} the node: {error[1]}")
                self.order = sorted(self.order, key=lambda node: reports[node]["state"] != "running")
                return list(reports)
            self._supervisor_log.seek(0)
            last = self._supervisor_log.read().decode(errors="replace").splitlines()[-_LOG_LINES_SHOWN:]
        raise ClosedError("\n".join(["the processes of the cluster have ended", *last]), hint="create a new Cluster")

    def delay_syncs(self, node: int, milliseconds: int) -> None:
        """Delays each fsync of a node, until the supervisor heals it."""
        self._file(node, ".delay").write_text(str(milliseconds))

    def set_fault_owner(self, address: str | None) -> None:
        """Makes all nodes ask `address` which requests fail, also after a restart. None ends that."""
        if self.is_closed:
            raise ClosedError("the cluster is stopped", hint="create a new Cluster on the same directory")
        file = self._own_folder / _FAULT_FILE
        file.unlink(missing_ok=True)
        if address is not None:
            file.touch(0o600)
            file.write_text(address)

    def status(self) -> list[NodeStatus]:
        """Returns the state of each process."""
        return [
            NodeStatus(node, report["state"], address, report["pid"], self._data(node), self._file(node, ".log"))
            for node, (address, report) in enumerate(zip(self.addresses, self.send("report"), strict=True))
        ]

    def start(self, nodes: Iterable[int]) -> None:
        """Starts those of the nodes that are down. Waits until they serve, unless the metadata quorum may be lost."""
        nodes = list(nodes)
        reports = self.send("start", nodes)
        nodes += [node for node, report in enumerate(reports) if report["state"] == "starting"]
        deadline = real_clock() + _START_SECONDS_MAX
        while True:
            states = [report["state"] for report in reports]
            for node in nodes:
                if states[node] == "down":
                    raise self._start_error(node, reports[node]["exit_code"])
            waiting = [node for node in nodes if states[node] == "starting"]
            # If the quorum may be lost, only wait until the nodes listen. Three or more nodes tolerate one failure.
            failed = sum(state not in ("running", "starting") for state in states)
            tolerated = 1 if len(states) >= 3 else 0
            if failed > tolerated:
                waiting = [node for node in waiting if not _is_listening(self._ports[node].clients)]
            if not waiting:
                return
            if real_clock() > deadline:
                last = "\n".join(self._log(waiting[0])[-_LOG_LINES_SHOWN:])
                raise TimedOutError(f"node {waiting[0]} has not started within {_START_SECONDS_MAX} s:\n{last}")
            time.sleep(POLL_SECONDS)
            reports = self.send("report")

    def _log(self, node: int) -> list[str]:
        return self._file(node, ".log").read_text("utf-8", "replace").splitlines()

    def _start_error(self, node: int, exit_code: int) -> HeadwaterError:
        lines = self._log(node)[-_LOG_LINES_SHOWN:]
        errors = [index for index, line in enumerate(lines) if line.startswith("error: ")]
        if errors and exit_code > 0:
            reason = "\n".join(lines[errors[-1] :])
        else:
            reason = "\n".join([f"exit code {exit_code}", *lines])
        # The node is another process, so its error arrives as text.
        message, _, hint = f"node {node} cannot start: {reason.removeprefix('error: ')}".partition("\nhint: ")
        if f"(os error {errno.EADDRINUSE})" in reason:
            return _port_in_use(message.splitlines()[0])
        # The command exits with 2 if its settings are invalid.
        kind = ConfigError if exit_code == 2 else StorageError
        return kind(message, hint=hint)

    def stop(self, nodes: Iterable[int]) -> None:
        """Shuts nodes down cleanly. Kills those that take too long; their next start recovers their logs."""
        nodes = list(nodes)
        reports = self.send("terminate", nodes)
        deadline = real_clock() + _STOP_SECONDS_MAX
        while any(reports[node]["pid"] for node in nodes) and real_clock() < deadline:
            time.sleep(POLL_SECONDS)
            reports = self.send("report")
        self.send("kill", nodes)

    def close(self) -> None:
        """Ends all processes, and unlocks or removes the directory."""
        if self._owner != os.getpid():
            return
        with self._mutex, self._resources:
            self.is_closed = True
            supervisor = self._supervisor
            if supervisor is None:
                return
            try:
                if not self._is_temporary:
                    with contextlib.suppress(ClosedError):
                        self.stop(range(len(self._ports)))
            finally:
                self._supervisor = None
                supervisor.communicate(json.dumps([0, "exit", []]) + "\n")

    def __del__(self) -> None:
        if not self.is_closed:
            self.close()


def _claim(folder: Path) -> Path:
    """Creates and marks the folder for the files of a cluster, or checks its marker."""
    folder.mkdir(exist_ok=True)
    names = [entry.name for entry in folder.iterdir()]
    if _MARKER not in names:
        if names:
            raise StorageError(f"no Cluster has created {folder}", hint="rename it, or use another directory")
        (folder / _MARKER).touch()
        sync_path(folder)
        sync_path(folder.parent)
    return folder


def _save_ports(directory: Path, ports: list[Ports]) -> None:
    """Saves the ports if they have changed. After a power failure, the file has either the old or the new ones."""
    file = directory / "ports"
    text = "".join(" ".join(map(str, of_node)) + "\n" for of_node in ports)
    if not file.exists() or file.read_text() != text:
        write_file(file, text.encode())


def _choose_ports(directory: Path, count: int) -> list[Ports]:
    """Returns the ports of each node. A restarted cluster must use the same ones as before."""
    file = directory / "ports"
    try:
        lines = file.read_text().splitlines() if file.exists() else []
        known = []
        for line in lines:
            clients, relay, listener = line.split()
            known.append(Ports(int(clients), int(relay), int(listener)))
    except ValueError:
        raise MisuseError(f"{file} must contain one line with three ports for each node") from None
    if len(known) > count:
        raise MisuseError(f"{directory.parent} holds a cluster of {len(known)} nodes, which cannot shrink to {count}")
    taken = set(itertools.chain(*known))
    # Avoid the global generator, or programs that set the same seed would choose the same ports.
    shuffled = random.Random().sample(_PORTS, len(_PORTS))
    free = (port for port in shuffled if port not in taken and _is_free(port))
    try:
        return known + [Ports(next(free), next(free), next(free)) for _ in range(count - len(known))]
    except StopIteration:
        raise ConnectionFailedError(f"too few free ports between {_PORTS.start} and {_PORTS.stop - 1}") from None


def _is_free(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        probe.bind((_HOST, port))
        return True
    return False


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        # Windows takes two seconds to give up.
        probe.settimeout(POLL_SECONDS)
        return probe.connect_ex((_HOST, port)) == 0


def _port_in_use(reason: str) -> ConnectionFailedError:
    return ConnectionFailedError(reason, hint="a node keeps its ports, so stop the program that uses this one")


def _check_settings(settings: dict[str, Any]) -> None:
    """Raises `ConfigError` for invalid settings. The nodes themselves would only warn about a misspelled one."""
    # No broker starts: `Broker` validates the settings first, and then fails because the path is not a directory.
    with contextlib.suppress(StorageError, ConnectionFailedError):
        Broker(__file__, config={name: value for name, value in settings.items() if name != _JOIN})


def _write_settings(file: Path, settings: Mapping[str, Any]) -> None:
    """Writes a properties file that only its owner can read, because settings can contain passwords."""

    def text(value: object) -> str:
        if isinstance(value, (list, tuple)):
            return ",".join(map(text, value))
        plain = str(value).lower() if isinstance(value, bool) else str(value)
        return re.sub(r"[\\\n\r]", lambda found: f"\\u{ord(found[0]):04x}", plain)

    file.touch(0o600)
    file.write_text("".join(f"{key}={text(value)}\n" for key, value in settings.items() if value is not None), "utf-8")
