"""`Cluster`: nodes in child processes, their failures, and the picture of their partitions."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import MagicMock, Mock

import headwater
import psutil
import pytest
from headwater._cluster import supervisor
from headwater._process import platforms
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

QUICK = {"broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 300, "auto.leader.rebalance.enable": False}


@pytest.fixture(scope="module")
def shared() -> Iterator[headwater.Cluster]:
    with headwater.Cluster(3, config=QUICK) as cluster:
        yield cluster


def create(cluster: headwater.Cluster, topic: str, replicas: list[int]) -> None:
    """Creates a topic with the record "first"."""
    with headwater.Admin(cluster.bootstrap_servers, **cluster.client_settings()) as admin:
        admin.create_topic(topic, assignment={0: replicas})
    write(cluster, topic, "first")
    until_in_sync(cluster, topic, 1)


def write(cluster: headwater.Cluster, topic: str, value: str) -> None:
    with headwater.Producer(cluster.bootstrap_servers, **cluster.client_settings()) as producer:
        producer.produce(topic, value)


def read(cluster: headwater.Cluster, topic: str) -> list[bytes]:
    records = headwater.Topic(topic, cluster.bootstrap_servers, config=cluster.client_settings()).head()
    return [record.value for record in records]


def until_in_sync(cluster: headwater.Cluster, topic: str, end: int) -> None:
    def is_in_sync() -> bool:
        found = cluster.status(topic).partition(topic)
        return found.isr == sorted(found.replicas) and {found.high_watermark, *found.end_offsets.values()} == {end}

    until(is_in_sync, f"{topic} is not in sync at {end}")


def process_state(pid: int | None) -> str:
    """Returns the state of a process; that of a zombie if it is gone."""
    try:
        return psutil.Process(pid).status()
    except psutil.NoSuchProcess:
        return "zombie"


def test_kill_and_restart(shared: headwater.Cluster) -> None:
    create(shared, "killed", [1, 2, 0])
    before = shared.nodes[1]
    shared.kill(1)
    shared.kill(1)
    assert process_state(before.pid) == "zombie"
    assert "node 1 down" in repr(shared)
    with pytest.raises(headwater.errors.MisuseError, match=r"restart\(1\)"):
        shared.pause(1)
    assert shared.leader("killed") != 1
    write(shared, "killed", "second")
    found = shared.status().partition("killed")
    assert (found.isr, found.high_watermark, found.end_offsets) == ([0, 2], 2, {0: 2, 1: 1, 2: 2})
    assert "out of sync, end 1" in repr(shared.status())
    assert "out of sync, end 1" in shared._repr_html_()

    shared.restart(1)
    assert (shared.nodes[1].state, shared.nodes[1].address) == ("running", before.address)
    until_in_sync(shared, "killed", 2)
    assert read(shared, "killed") == [b"first", b"second"]
    assert before.log_file.read_text().count(" started") == 2


@pytest.mark.long
def test_pause_and_resume(shared: headwater.Cluster) -> None:
    create(shared, "paused", [0, 1, 2])
    shared.pause(0)
    shared.pause(0)
    # Wine does not report that a process is suspended.
    assert process_state(shared.nodes[0].pid) == "stopped" or platforms.IS_WINDOWS
    assert shared.status().partition("paused").end_offsets[0] == 1
    assert shared.leader("paused") != 0
    write(shared, "paused", "second")
    shared.resume(0)
    # Node 0 may still believe that it leads.
    assert shared.leader("paused") != 0
    until_in_sync(shared, "paused", 2)


@pytest.mark.long
def test_a_node_with_a_slow_disk_hands_over_and_returns() -> None:
    with headwater.Cluster(3) as cluster:
        create(cluster, "t", [0, 1, 2])
        cluster.slow_disk(0, "2s")
        until(lambda: 0 not in cluster.status("t").partition("t").isr, "the slow node is still in sync")
        assert "disk_slow" in cluster.nodes[0].log_file.read_text()
        write(cluster, "t", "second")
        cluster.heal(0)
        until_in_sync(cluster, "t", 2)


def lose_a_record(cluster: headwater.Cluster, node: int) -> None:
    others = [other for other in range(3) if other != node]
    led = f"led-by-{node}"
    followed = f"followed-by-{node}"
    create(cluster, led, [node, *others])
    create(cluster, followed, [*others, node])
    login = cluster.client_settings()
    with headwater.Producer(cluster.bootstrap_servers, acks=1, enable_idempotence=False, **login) as producer:
        producer.partitions_for(led)
        cluster.isolate(node)
        assert producer.send(led, "lost").result(60).offset == 1
    with headwater.Producer(cluster.nodes[node].address, **login) as producer:
        producer.produce(led, "kept")
    write(cluster, followed, "second")
    assert cluster.leader(led) != node
    # The node's own connections are cut, too.
    assert cluster.status().partition(followed).end_offsets == {node: 1, others[0]: 2, others[1]: 2}
    cluster.heal(node)
    assert cluster.leader(led) != node
    until_in_sync(cluster, followed, 2)
    until_in_sync(cluster, led, 2)
    assert read(cluster, led) == [b"first", b"kept"]


@pytest.mark.long
@pytest.mark.linux("Cluster.isolate")
def test_an_isolated_leader_loses_records_only_with_acks_1(shared: headwater.Cluster) -> None:
    lose_a_record(shared, 2)


@pytest.mark.slow
@pytest.mark.linux("Cluster.isolate")
def test_each_node_of_a_secured_cluster_can_be_isolated() -> None:
    with headwater.Cluster(3, config=QUICK, secure=True) as cluster:
        for node in range(3):
            lose_a_record(cluster, node)


def test_links_that_arrive_together_are_checked_together(monkeypatch: pytest.MonkeyPatch) -> None:
    list_sockets = Mock(return_value={})
    monkeypatch.setattr(platforms, "sockets_by_ports", list_sockets)
    node = supervisor.Node([], "", "", "", 1, 2, is_isolated=True)
    relay = supervisor.Supervisor([node])._relay

    async def connect() -> None:
        closed = asyncio.StreamReader()
        closed.feed_eof()
        await asyncio.gather(*(relay(node, closed, MagicMock()) for _ in range(20)))

    asyncio.run(connect())
    assert list_sockets.call_count == 1


def test_misuse_is_explained(shared: headwater.Cluster) -> None:
    for wrong in (3, -1, None, "0", 1.0):
        with pytest.raises(headwater.errors.MisuseError, match="from 0 to 2"):
            shared.kill(wrong)
    with pytest.raises(headwater.errors.BrokerError, match="missing"):
        shared.leader("missing")
    with pytest.raises(headwater.errors.MisuseError, match="no partition 7"):
        shared.status().partition("t", 7)


def test_the_picture_escapes_names() -> None:
    node = headwater.types.NodeStatus(0, "running", "<a>", 1, Path(), Path('"><script>'))
    partition = headwater.types.PartitionStatus("<script>", 0, 0, [0], [0], 1, {0: 2})
    for partitions in ([], [partition]):
        picture = headwater.types.ClusterStatus([node], partitions, "<script>")._repr_html_()
        assert "<script>" not in picture
        assert "<a>" not in picture


@pytest.mark.slow
def test_all_nodes_are_killed_and_restarted_one_by_one() -> None:
    with headwater.Cluster(3, config=QUICK) as cluster:
        create(cluster, "t", [0, 1, 2])
        cluster.kill(0)
        cluster.kill(1)
        status = cluster.status()
        assert status.partition("t").end_offsets == {0: 1, 1: 1, 2: 1}
        assert "quorum" in status.warning
        cluster.kill(2)
        assert "no node answers" in cluster._repr_html_()
        with pytest.raises(headwater.errors.TimedOutError, match="node 2 down"):
            cluster.leader("t", timeout=0)
        for node in range(3):
            cluster.restart(node)
        assert [node.state for node in cluster.nodes] == ["running"] * 3
        until_in_sync(cluster, "t", 1)


def test_a_stopped_cluster() -> None:
    with headwater.Cluster(1) as cluster:
        data = cluster.nodes[0].data
    assert not data.parent.exists()
    assert "stopped" in cluster._repr_html_()
    with pytest.raises(headwater.errors.ClosedError):
        cluster.kill(0)
    with pytest.raises(headwater.errors.ClosedError):
        _ = cluster.bootstrap_servers


def test_end_offsets_of_a_log_with_an_index_and_several_segments() -> None:
    with headwater.Cluster(1) as cluster:
        headwater.Admin(cluster.bootstrap_servers).create_topic("t", topic_config={"segment.bytes": 1 << 20})
        with headwater.Producer(cluster.bootstrap_servers, batch_size=2000, compression_type="none") as producer:
            producer.produce_many("t", [bytes(500)] * 3000)
        assert cluster.status().partition("t").end_offsets == {0: 3000}


def test_the_ports_are_saved_atomically_and_only_on_a_change(tmp_path: Path) -> None:
    headwater.Cluster(1, tmp_path).close()
    file = tmp_path / "_headwater_cluster" / "ports"
    saved = (file.read_text(), file.stat().st_mtime_ns)
    headwater.Cluster(1, tmp_path).close()
    # The new content cannot be written to its temporary file.
    file.with_suffix(".tmp").mkdir()
    with pytest.raises((OSError, headwater.HeadwaterError), match=r"cluster\W+ports"):
        headwater.Cluster(2, tmp_path)
    assert (file.read_text(), file.stat().st_mtime_ns) == saved


@pytest.mark.long
def test_a_restarted_cluster_keeps_its_addresses(tmp_path: Path) -> None:
    with headwater.Cluster(3, tmp_path / "cluster") as cluster:
        addresses = cluster.bootstrap_servers
        create(cluster, "kept", [0, 1, 2])
        cluster.pause(0)
    # A second stop does nothing.
    cluster.close()
    with (
        socket.create_server(("127.0.0.1", int(addresses.rpartition(":")[2]))),
        pytest.raises(headwater.errors.ConnectionFailedError, match="keeps its ports"),
    ):
        headwater.Cluster(3, tmp_path / "cluster")
    with headwater.Cluster(3, tmp_path / "cluster") as cluster:
        assert cluster.bootstrap_servers == addresses
        with headwater.Consumer(addresses, "kept", auto_offset_reset="earliest") as consumer:
            assert next(consumer).value == b"first"
    with pytest.raises(headwater.errors.MisuseError, match="cannot shrink"):
        headwater.Cluster(2, tmp_path / "cluster")


def test_the_start_fails_if_one_node_cannot_start(tmp_path: Path) -> None:
    (tmp_path / "node-1").write_text("not a directory")
    with pytest.raises(headwater.errors.StorageError, match=r"node 1 cannot start.*node-1"):
        headwater.Cluster(3, tmp_path)
    with pytest.raises(headwater.errors.StorageError, match="expects a directory"):
        headwater.Cluster(3, tmp_path / "node-1")
    with pytest.raises(headwater.errors.ConfigError, match=r"num\.partitions"):
        headwater.Cluster(config={"num.partition": 3})


def test_nodes_outlive_the_starting_thread_but_not_the_object() -> None:
    with ThreadPoolExecutor() as pool:
        cluster = pool.submit(headwater.Cluster, 1).result()
    create(cluster, "t", [0])
    pid = cluster.nodes[0].pid
    del cluster
    assert process_state(pid) == "zombie"


@contextmanager
def program(code: str, *arguments: object) -> Iterator[tuple[subprocess.Popen[str], list[str]]]:
    """Runs Python in its own process group, and yields it with the words of its first line."""
    command = [sys.executable, "-c", f"import headwater, os, sys\n{code}", *map(str, arguments)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, text=True, start_new_session=True, **pipes) as process:
        yield process, process.stdout.readline().split()


@pytest.mark.parametrize("victim", ["python", "supervisor"])
def test_a_paused_node_does_not_survive_kill_9(victim: str) -> None:
    if victim == "supervisor" and not (platforms.IS_LINUX or platforms.IS_WINDOWS):
        pytest.skip("macOS cannot end a process with its parent")
    # The forked child keeps all pipes open.
    code = """
cluster = headwater.Cluster(1)
cluster.pause(0)
node = cluster.nodes[0]
if not hasattr(os, "fork") or os.fork():
    print(os.getpid(), node.pid, node.data.parent, flush=True)
sys.stdin.read()
"""
    with program(code) as (_, (python, pid, *folder)):
        supervisor = psutil.Process(int(pid)).ppid()
        os.kill(int(python) if victim == "python" else supervisor, 9)
        until(lambda: process_state(int(pid)) == process_state(supervisor) == "zombie", "a process has survived")
    assert not Path(" ".join(folder)).exists()


@pytest.mark.unix("signals")
def test_a_program_survives_ctrl_c_keeps_its_lock_and_delivers_at_exit(tmp_path: Path) -> None:
    code = """
import signal
signal.signal(signal.SIGINT, lambda *_: None)
cluster = headwater.Cluster(1, sys.argv[1])
print(flush=True)
sys.stdin.read()
producer = headwater.Producer(cluster.bootstrap_servers, linger_ms=60_000)
producer.produce("t", "last")
"""
    with program(code, tmp_path) as (process, _):
        os.killpg(process.pid, signal.SIGINT)
        with pytest.raises(headwater.errors.StorageError, match=f"process {process.pid}"):
            headwater.Cluster(1, tmp_path)
    assert process.returncode == 0
    assert headwater.Topic("t", tmp_path / "node-0").count() == 1
