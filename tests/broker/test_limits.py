"""A server that reaches the resource limits of its process."""

from __future__ import annotations

import resource
import socket
from pathlib import Path

import headwater
import pytest
from support.server import Server

pytestmark = pytest.mark.linux("prlimit")


def test_too_many_connections_do_not_use_up_the_file_descriptors_of_the_logs(tmp_path: Path) -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with Server(tmp_path / "data") as server:
        # More than the server needs for itself, fewer than the connections below.
        resource.prlimit(server.pid, resource.RLIMIT_NOFILE, (300, limits[1]))
        host, port = server.bootstrap.rsplit(":", 1)
        with headwater.Producer(server.bootstrap) as producer:
            assert producer.send("before", b"1").result(30).offset == 0
            connections = [socket.create_connection((host, int(port)), 10) for _ in range(400)]
            try:
                for number in range(20):
                    assert producer.send(f"during-{number}", b"1").result(30).offset == 0
            finally:
                for connection in connections:
                    connection.close()
        assert "offline" not in server.log_text()
    with Server(tmp_path / "data") as server, headwater.Admin(server.bootstrap) as admin:
        assert len(admin.list_topics()) == 21


def test_the_server_survives_the_file_size_limit(tmp_path: Path) -> None:
    def limit(size: int) -> None:
        resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))

    # Not a short timeout: a record that has timed out may still be written.
    with Server(tmp_path / "data") as server, headwater.Producer(server.bootstrap, retries=1) as producer:
        assert producer.send("topic", b"1").result(30).offset == 0
        limit(100_000)
        with pytest.raises(headwater.errors.BrokerError):
            producer.send("topic", b"x" * 500_000).result(30)
        limit(resource.RLIM_INFINITY)
        assert producer.send("topic", b"2").result(30).offset == 1
