"""Answers the questions of brokers about their requests. The other end is `server/fault_hook.rs` of the broker.

Each broker connects to a loopback port of this process, and proves with a secret that this process has invited it.
A connection can only ask, so even with the secret, it cannot cause a fault.
"""

from __future__ import annotations

import contextlib
import json
import secrets
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

_HOST = "127.0.0.1"
_SECRET_SECONDS_MAX = 10
_RETRY_SECONDS = 0.05
# How many connections may be open without the secret. The oldest is closed first, so they cannot lock a broker out.
STRANGERS_MAX = 64

Verdict = dict[str, Any]


@dataclass(frozen=True)
class Question:
    """A request of a client. The broker asks before it starts, and again when it has succeeded.

    It asks about a fetch only once, when that has found records.
    """

    request: str
    is_done: bool
    client_id: str
    topics: list[str]
    group: str | None
    member_id: str
    transactional_id: str | None
    batches: list[dict[str, Any]]


class Link:
    """Calls `decide` for each question, on one thread per connection."""

    def __init__(self, decide: Callable[[Question], Verdict]) -> None:
        self._decide = decide
        self._secret = secrets.token_hex(16)
        self._listener = socket.create_server((_HOST, 0))
        self._port = self._listener.getsockname()[1]
        self._connections: set[socket.socket] = set()
        # Those that have not sent the secret, oldest first.
        self._strangers: dict[socket.socket, None] = {}
        self._is_closed = False
        self.address = f"{self._port} {self._secret}"
        self._acceptor = threading.Thread(target=self._accept, name="headwater-faults", daemon=True)
        self._acceptor.start()

    def _accept(self) -> None:
        while not self._is_closed:
            try:
                connection, _ = self._listener.accept()
                self._connections.add(connection)
                self._strangers[connection] = None
                for stranger in list(self._strangers)[:-STRANGERS_MAX]:
                    _disconnect(stranger)
                threading.Thread(target=self._serve, args=[connection], daemon=True).start()
            except (OSError, RuntimeError):
                # There may be no file or thread left. Keep the port, or another user could take it and answer brokers.
                time.sleep(_RETRY_SECONDS)

    def _serve(self, connection: socket.socket) -> None:
        expected = f"{self._secret}\n".encode()
        with contextlib.suppress(OSError), connection, connection.makefile("rb") as lines:
            connection.settimeout(_SECRET_SECONDS_MAX)
            if secrets.compare_digest(lines.readline(len(expected)), expected):
                del self._strangers[connection]
                connection.settimeout(None)
                for line in lines:
                    if not line.endswith(b"\n"):
                        break
                    verdict = self._decide(Question(**json.loads(line)))
                    connection.sendall(json.dumps(verdict).encode() + b"\n")
        self._strangers.pop(connection, None)
        self._connections.discard(connection)

    def close(self) -> None:
        self._is_closed = True
        # Connect to the listener to wake `accept`, because closing the listener does not wake it on every system.
        with contextlib.suppress(OSError):
            socket.create_connection((_HOST, self._port)).close()
        self._acceptor.join()
        self._listener.close()
        for connection in list(self._connections):
            _disconnect(connection)


def _disconnect(connection: socket.socket) -> None:
    """Wakes the thread of a connection, which then closes it."""
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
