"""`Cluster`: several brokers in this process that replicate each other's partitions."""

from __future__ import annotations

import random
import socket
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any

from headwater._headwater import Broker, start_brokers, stop_brokers
from headwater._secure import Secrets, client_settings
from headwater.errors import ClosedError, ConfigError, ConnectionFailedError, MisuseError, StorageError

if TYPE_CHECKING:
    # In the standard library from Python 3.11 on; the wheel does not depend on the package.
    from typing_extensions import Self

_HOST = "127.0.0.1"
# Below Linux's range of ephemeral ports, so that a port is still free after a restart.
_PORTS = range(20_000, 32_768)
_ATTEMPTS = 1_000
# File in the cluster's directory with the brokers' ports, one per line. A restarted cluster must use the same ports.
_PORTS_FILE = "ports"


class Cluster:
    """A cluster of brokers inside this process, for trying out replication and failures.

    Args:
        nodes: number of brokers. An existing cluster can grow but not shrink.
        data: directory for the brokers' data directories; None creates temporary ones that are removed when the cluster
            stops.
        config: settings of every broker by their Kafka names, such as `{"num.partitions": 3}`.
        secure: require TLS and a password, also between the brokers, and enforce ACLs, as for `Broker`.

    Raises:
        StorageError: a directory cannot be used, or another process uses it (the message names the process).
        ConfigError: a setting is unknown, unsupported or has an invalid value.
        ConnectionFailedError: a port that the cluster used before is in use.

    Can be used as a context manager, which stops the brokers at the end. If the cluster in `data` already runs in this
    process, the new object shares its brokers, as described for `Broker`, and restarts those that were stopped.
    """

    def __init__(
        self,
        nodes: int = 3,
        data: str | PathLike[str] | None = None,
        *,
        config: Mapping[str, Any] | None = None,
        secure: bool = False,
    ) -> None:
        if "listeners" in (config or {}):
            raise ConfigError("a Cluster chooses its listeners; pass secure=True for TLS and SASL")
        if nodes < 1:
            raise MisuseError(f"nodes expects a number ≥ 1, got {nodes}")
        directory = None if data is None else Path(data)
        known = [] if directory is None else _known_ports(directory)
        ports = list(known)
        if len(ports) > nodes:
            raise MisuseError(f"{directory} holds a cluster of {len(ports)} nodes, which cannot shrink to {nodes}")
        self._temporary = ExitStack()
        self._secrets = None
        if secure:
            parent = directory or Path(
                self._temporary.enter_context(tempfile.TemporaryDirectory(prefix="headwater-ca-"))
            )
            self._secrets = Secrets(parent / ".security", _HOST)
        with ExitStack() as reserved:
            # Held until the brokers listen, so that no other program can take the ports.
            ports += [reserved.enter_context(_free_port(ports)).getsockname()[1] for _ in range(nodes - len(ports))]
            _store_ports(directory, ports)
            addresses = [f"{_HOST}:{port}" for port in ports]
            settings = {**(config or {}), "controller.quorum.bootstrap.servers": ",".join(addresses)}
            brokers = [
                (directory and directory / f"node-{node}", {**self._listener(address), **settings, "node.id": node})
                for node, address in enumerate(addresses)
            ]
            try:
                self._brokers = start_brokers(brokers, self._secrets)
            except StorageError as error:
                # The directory is in use or full, so the cluster has not grown.
                if known and error.retriable:
                    _store_ports(directory, known)
                raise
        self._stopped = False

    def _listener(self, address: str) -> dict[str, str]:
        return self._secrets.broker_settings(address) if self._secrets else {"listeners": f"PLAINTEXT://{address}"}

    @property
    def brokers(self) -> list[Broker]:
        """The brokers, ordered by node id. Stop one of them to see how the others take over."""
        return list(self._brokers)

    @property
    def bootstrap_servers(self) -> str:
        """The addresses of all brokers, for clients in this process and in others."""
        if self._stopped:
            raise ClosedError("the cluster is stopped; create a new Cluster on the same directory")
        return ",".join(broker.bootstrap_servers or "" for broker in self._brokers)

    def client_settings(self, user: str | None = None, password: str | None = None) -> dict[str, Any]:
        """Returns the keyword arguments with which a client logs in; see `Broker.client_settings`."""
        return client_settings(self._secrets, user, password)

    @property
    def client_config_file(self) -> str | None:
        """The path of the administrator's `client.properties`, for the command line and Java; None without `secure`."""
        return self._secrets.client_config_file(self.bootstrap_servers) if self._secrets else None

    def stop(self) -> None:
        """Stops all brokers, flushes their data and unlocks the directories. Further calls do nothing."""
        self._stopped = True
        stop_brokers(self._brokers, shared=True)
        self._temporary.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            self._stopped = True
            stop_brokers(self._brokers, shared=False)
            self._temporary.close()
        except Exception:
            # An error during the stop must not hide the original exception.
            if kind is None:
                raise

    def __repr__(self) -> str:
        state = "stopped" if self._stopped else f"serving at {self.bootstrap_servers}"
        return f"Cluster({len(self._brokers)} nodes, {state})"


def _known_ports(directory: Path) -> list[int]:
    """Returns the ports of the cluster in a directory; an empty list for a new cluster."""
    file = directory / _PORTS_FILE
    try:
        return [int(line) for line in file.read_text().split()]
    except FileNotFoundError:
        return []
    except ValueError:
        raise MisuseError(f"{file} must contain the ports of the brokers, one per line") from None


def _store_ports(directory: Path | None, ports: list[int]) -> None:
    if directory is not None and ports != _known_ports(directory):
        directory.mkdir(parents=True, exist_ok=True)
        (directory / _PORTS_FILE).write_text("".join(f"{port}\n" for port in ports))


def _free_port(taken: list[int]) -> socket.socket:
    """Returns a socket that reserves a free port, on which a broker of this process can still listen."""
    for port in random.sample(_PORTS, _ATTEMPTS):
        if port in taken:
            continue
        holder = socket.socket()
        try:
            holder.bind((_HOST, port))
        except OSError:
            holder.close()
            continue
        # Set only after binding: the bind fails for ports in use, and the broker can then listen on the same port.
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return holder
    raise ConnectionFailedError(f"no free port between {_PORTS.start} and {_PORTS.stop - 1}")
