"""Tests that run at the same time never get the same port."""

from __future__ import annotations

import socket
import subprocess
import sys
from pathlib import Path

from server import free_port


def test_a_port_is_reserved_before_a_server_listens_on_it() -> None:
    first = free_port(3)
    ours = {free_port(), *range(first, first + 3)}
    assert len(ours) == 4
    # Ports are tried in ascending order, so the other process passes all of ours.
    code = f"from server import free_port\nwhile (port := free_port()) < {max(ours)}: print(port)\nprint(port)"
    theirs = subprocess.check_output([sys.executable, "-c", code], cwd=Path(__file__).parents[1])
    assert ours.isdisjoint(map(int, theirs.split()))
    socket.create_server(("127.0.0.1", first)).close()
