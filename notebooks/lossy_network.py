"""A TCP proxy that can drop a response. Notebook 6 uses it to show how a producer retries.

It forwards Kafka's frames (a four-byte length, then that many bytes) between clients and a broker.
It only reads the API key of each request, to recognize Produce requests.
"""

from __future__ import annotations

import contextlib
import socket
import struct
import threading
from collections import deque

__all__ = ["LossyNetwork"]

PRODUCE = 0


class LossyNetwork:
    """Listens at `address` and forwards all traffic to the broker set with `lead_to`.

    The broker must advertise `address` as its own, or clients would bypass the proxy after their first request.
    """

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._broker: tuple[str, int] | None = None
        self._to_lose = 0
        self._lock = threading.Lock()
        self.lost = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def lead_to(self, address: str) -> None:
        """Sets the address of the broker."""
        host, port = address.rsplit(":", 1)
        self._broker = (host, int(port))

    def lose_next_answer(self) -> None:
        """Drops the next Produce response and closes its connection."""
        with self._lock:
            self._to_lose += 1

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            if self._broker is None:
                client.close()
                continue
            broker = socket.create_connection(self._broker)
            for end in (client, broker):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            pending: deque[int] = deque()  # API keys of unanswered requests; responses arrive in the same order
            for work in (self._forward_requests, self._forward_responses):
                threading.Thread(target=work, args=(client, broker, pending), daemon=True).start()

    def _forward_requests(self, client: socket.socket, broker: socket.socket, pending: deque[int]) -> None:
        while frame := _read_frame(client):
            pending.append(struct.unpack_from(">h", frame, 4)[0])
            broker.sendall(frame)
        _close(client, broker)

    def _forward_responses(self, client: socket.socket, broker: socket.socket, pending: deque[int]) -> None:
        while frame := _read_frame(broker):
            if pending.popleft() == PRODUCE and self._take_loss():
                break
            client.sendall(frame)
        _close(client, broker)

    def _take_loss(self) -> bool:
        """Returns whether to drop this response, and counts it if so."""
        with self._lock:
            if self._to_lose == 0:
                return False
            self._to_lose -= 1
            self.lost += 1
            return True


def _read_frame(source: socket.socket) -> bytes:
    """Reads one frame, including its length; returns no bytes if the connection is closed."""
    length = _read_exactly(source, 4)
    return length + _read_exactly(source, struct.unpack(">i", length)[0]) if length else b""


def _read_exactly(source: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        try:
            more = source.recv(count - len(data))
        except OSError:
            return b""
        if not more:
            return b""
        data += more
    return data


def _close(*ends: socket.socket) -> None:
    for end in ends:
        with contextlib.suppress(OSError):  # the thread of the other direction has already closed it
            end.shutdown(socket.SHUT_RDWR)
        end.close()
