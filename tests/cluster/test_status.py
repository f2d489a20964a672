"""`headwater cluster status`, the errors of commands and the log tell the truth about real servers."""

from __future__ import annotations

import json
import re
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.load import PARTITIONS, under_load
from support.server import HEADWATER, Server, free_port, headwater
from support.status import DEGRADED, HEALTHY, UNAVAILABLE, until_status
from support.waiting import SECONDS_MAX, until

FEW_PARTITIONS = ("offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3")
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 7, -1)


def connect(address: str) -> socket.socket:
    """Connects as soon as the port is open."""
    host, port = address.split(":")
    connections: list[socket.socket] = []

    def is_open() -> bool:
        try:
            connections.append(socket.create_connection((host, int(port)), timeout=SECONDS_MAX))
        except ConnectionRefusedError:
            return False
        return True

    until(is_open, f"{address} does not listen")
    return connections[0]


def warnings_of(*nodes: Server) -> list[str]:
    return [line for node in nodes for line in node.log if re.search(" (WARN|ERROR) ", line)]


@pytest.mark.long
def test_status_and_commands_follow_the_loss_of_the_quorum(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.create_topic("numbers", PARTITIONS)
        text = until_status(cluster.bootstrap, HEALTHY, f"healthy: 3 nodes, {PARTITIONS} partitions")
        assert sorted(re.findall(r"active .* (\w+)$", text, re.M)) == ["leader", "voter", "voter"]

        cluster.nodes[0].pause()
        text = until_status(cluster.bootstrap, DEGRADED, r"degraded: node \d is unreachable")
        assert re.search(rf"^numbers +{PARTITIONS} +0 +0 +{PARTITIONS} +0$", text, re.M), text

        cluster.nodes[0].kill()
        cluster.nodes[1].kill()
        until_status(cluster.bootstrap, UNAVAILABLE, "unavailable: the metadata quorum has no leader: it needs 2 of 3")
        for command in ["topic create t", "topic delete numbers", "group list", "cluster rebalance"]:
            done = headwater(*command.split(), "--bootstrap", cluster.bootstrap, check=False)
            assert (done.returncode, done.stdout) == (1, b"")
            assert b"error: the metadata quorum has no leader" in done.stderr, command

        cluster.kill()
        until_status(cluster.bootstrap, UNAVAILABLE, "unavailable: no server answers at")


def test_watch_reports_each_check(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        command = [*HEADWATER, "cluster", "status", "--watch", "1", "--json", "--bootstrap", server.bootstrap]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
            try:
                assert watch.stdout is not None
                verdicts = (json.loads(line)["verdict"] for line in watch.stdout)
                assert "healthy" in verdicts
                server.stop()
                assert "unavailable" in verdicts
            finally:
                watch.terminate()


@pytest.mark.long
def test_a_waiting_node_says_why_and_then_answers_a_held_request(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    first = cluster.nodes[0]
    try:
        for wait in ["waiting for other nodes", "more than half of its voters (1, 2, 3)"]:
            with ThreadPoolExecutor() as pool:
                started = pool.submit(first.start)
                with connect(first.listen) as client:
                    client.sendall(API_VERSIONS)
                    until(lambda wait=wait: wait in first.log_text(), wait)
                    assert wait in until_status(first.listen, UNAVAILABLE, "unavailable")
                    cluster.start()
                    assert client.makefile("rb").read(8)[4:] == struct.pack(">i", 7)
                started.result()
            cluster.kill()
    finally:
        cluster.kill()


@pytest.mark.long
@pytest.mark.parametrize("restarts", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_a_healthy_cluster_logs_no_warning(tmp_path: Path, restarts: int) -> None:
    with Cluster(tmp_path, *FEW_PARTITIONS) as cluster:
        cluster.create_topic("numbers", PARTITIONS)
        with under_load(cluster.bootstrap, "numbers") as loads:
            for node in cluster.nodes[:restarts]:
                node.stop()
                node.start()
                cluster.until_in_sync()
                loads.until_progress()
        cluster.stop()
        cluster.start()
        cluster.until_in_sync()
        for node in cluster.nodes:
            node.stop()
        assert warnings_of(*cluster.nodes) == []


@pytest.mark.long
def test_clients_that_disconnect_cause_no_warning(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        headwater("topic", "create", "t", "--partitions", "1", "--bootstrap", server.bootstrap)
        headwater("produce", "t", "--bootstrap", server.bootstrap, stdin=("x" * 100_000 + "\n") * 300)
        # Fetch version 4 of the whole partition, which is more than the sockets hold.
        fetch = struct.pack(">hhihiiiibih1siiqi", 1, 4, 7, -1, -1, 0, 1, 1 << 30, 0, 1, 1, b"t", 1, 0, 0, 1 << 30)
        for request, is_answered in [
            (b"", False),
            (API_VERSIONS[:9], False),
            (struct.pack(">i", len(fetch)) + fetch, True),
        ]:
            with connect(server.bootstrap) as client:
                client.sendall(request)
                if is_answered:
                    assert len(client.makefile("rb").read(1000)) == 1000
        headwater("topic", "list", "--bootstrap", server.bootstrap)
    assert warnings_of(server) == []


def test_the_log_names_the_request_of_a_client_that_is_too_old(tmp_path: Path) -> None:
    requests = {
        "version 3 of Fetch, but this broker only supports 4 to": struct.pack(">hhih", 1, 3, 7, -1),
        # With `acks=0`, there is no response that could carry an error.
        "version 2 of Produce, but this broker only supports 3 to": struct.pack(">hhihhii", 0, 2, 7, -1, 0, 0, 0),
        "version 1 of an unknown request with the API key 4": struct.pack(">hhih", 4, 1, 7, -1),
    }
    with Server(tmp_path) as server:
        for request in requests.values():
            with connect(server.bootstrap) as client:
                client.sendall(struct.pack(">i", len(request)) + request)
                assert client.recv(1) == b""
    for expected in requests:
        assert expected in "".join(warnings_of(server))


def test_a_repeated_error_is_logged_once(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        for length in range(200_000_000, 200_000_050):
            with connect(server.bootstrap) as client:
                client.sendall(struct.pack(">i", length))
                assert client.recv(1) == b""
    assert len(warnings_of(server)) == 1, server.log_text()


@pytest.mark.parametrize("name", ["meta.properties", "__cluster_metadata/quorum.properties"])
def test_a_damaged_file_is_named_with_the_way_out(tmp_path: Path, name: str) -> None:
    with Server(tmp_path):
        pass
    (tmp_path / name).write_text("damaged")
    done = headwater("start", "--data", str(tmp_path), "--listen", f"127.0.0.1:{free_port()}", check=False)
    assert done.returncode == 1
    assert re.search(rf"^error: .*{re.escape(str(tmp_path / name))}.*\nhint: restore", done.stderr.decode(), re.M)
