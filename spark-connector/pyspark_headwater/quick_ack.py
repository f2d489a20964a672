"""Avoids a TCP delay of 40 ms at the start of every Spark task.

Spark sends a task to its Python worker in several small writes over a loopback connection without `TCP_NODELAY`. Each
write waits until the previous one is acknowledged (Nagle's algorithm, RFC 896), and Linux delays acknowledgements by up
to 40 ms (RFC 1122, 4.2.3.2). Our objects are unpickled between these writes, which is the time to force the
acknowledgement. With Spark's setting `spark.python.unix.domain.socket.enabled`, there is no delay and this does
nothing.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from pathlib import Path

_LOOPBACK = ("127.", "::1", "::ffff:127.")


def send_delayed_acks() -> None:
    """Sends all delayed acknowledgements of this process's loopback connections. Linux only."""
    # With a default timeout, wrapping a descriptor below would make it non-blocking for its owner too.
    if not hasattr(socket, "TCP_QUICKACK") or socket.getdefaulttimeout() is not None:
        return
    # Failures only cost time: there is no /proc, or a descriptor is closed or not connected.
    with suppress(OSError):
        for descriptor in Path("/proc/self/fd").iterdir():
            with suppress(OSError):
                if descriptor.is_socket():
                    _acknowledge(int(descriptor.name))


def _acknowledge(descriptor: int) -> None:
    copy = os.dup(descriptor)
    try:
        found = socket.socket(fileno=copy)
    except OSError:
        os.close(copy)
        raise
    with found:
        if found.family not in (socket.AF_INET, socket.AF_INET6) or found.type != socket.SOCK_STREAM:
            return
        if str(found.getpeername()[0]).startswith(_LOOPBACK):
            # Not permanent: the kernel returns to delayed acknowledgements after a few segments.
            found.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
