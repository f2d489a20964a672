"""Tests that run at the same time never get the same port."""

from __future__ import annotations

import socket
import subprocess
import sys

import pytest
from support import TESTS
from support.server import free_port

pytestmark = pytest.mark.strict_warnings


def test_a_port_is_reserved_before_a_server_listens_on_it() -> None:
    first = free_port(3)
    ours = {free_port(), *range(first, first + 3)}
    assert len(ours) == 4
    # Ports are tried in ascending order, so the other process passes all of ours.
    code = "from support.server import free_port\n"
    code += f"while (port := free_port()) < {max(ours)}: print(port)\nprint(port)"
    theirs = subprocess.check_output([sys.executable, "-c", code], cwd=TESTS)
    assert ours.isdisjoint(map(int, theirs.split()))
    socket.create_server(("127.0.0.1", first)).close()
