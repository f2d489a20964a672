"""For each cause of the verdict `unavailable`, the doctor's hint leads to a working partition. Losses are reported.

`tests/network/test_full_disk.py` follows the hint for a full disk.
"""

from __future__ import annotations

import json
import re
import shutil
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import headwater as hw
import pytest
from support.cluster import Cluster
from support.server import Server, headwater
from support.waiting import until

ACCEPT_LOSS = "headwater.accept.data.loss=true"
QUICK_FENCING = ("broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=500")


def findings(bootstrap: str, kind: str) -> str:
    """Returns the doctor's problems of one kind, each with its remedy."""
    report = json.loads(headwater("doctor", "--json", "--observe", "0", "-b", bootstrap, check=False).stdout)
    return "\n".join(f"{one['problem']}. {one['remedy']}" for one in report["findings"] if one["kind"] == kind)


def until_found(bootstrap: str, kind: str, text: str) -> str:
    """Waits for a finding that contains `text`, and returns it."""
    found = ""

    def is_found() -> bool:
        nonlocal found
        found = findings(bootstrap, kind)
        return text in found

    until(is_found, lambda: f"no `{text}` in {headwater('doctor', '-b', bootstrap, check=False).stdout.decode()}")
    return found


def verdict(bootstrap: str) -> str:
    return str(json.loads(headwater("cluster", "status", "--json", "-b", bootstrap, check=False).stdout)["verdict"])


def hint(bootstrap: str, kind: str, text: str) -> str:
    """Like `until_found`, for a cluster that must be unavailable."""
    found = until_found(bootstrap, kind, text)
    assert verdict(bootstrap) == "unavailable"
    return found


def run_command_of(remedy: str, bootstrap: str) -> None:
    [command] = re.findall("run `headwater (.*?)`", remedy)
    headwater(*command.split(), "-b", bootstrap)


def start_with_setting_of(remedy: str, node: Server) -> None:
    usual = node.config
    node.config = (*usual, *re.findall("`-c (.*?)`", remedy))
    node.start()
    node.config = usual


def write(bootstrap: str, *values: str) -> None:
    headwater("produce", "t", "-b", bootstrap, stdin="\n".join(values))


def check_works(bootstrap: str, *kept: str) -> None:
    """Checks that the topic accepts a record, and has exactly the `kept` ones before it."""
    until(lambda: verdict(bootstrap) != "unavailable", lambda: headwater("doctor", "-b", bootstrap, check=False).stdout)
    write(bootstrap, "new")
    assert headwater("consume", "t", "-b", bootstrap).stdout.decode().split() == [*kept, "new"]


def decisions(node: Server, cause: str) -> int:
    with urllib.request.urlopen(f"{node.http_url}/metrics") as response:
        metrics = response.read().decode()
    [count] = re.findall(rf'^headwater_data_loss_decisions_total{{cause="{cause}"}} (\d+)', metrics, re.M)
    return int(count)


def check_reported(node: Server, cause: str, description: str) -> None:
    """Checks that the doctor, the metrics and the log of a node all have one decision about the topic."""
    until_found(node.bootstrap, "data_loss", f"{description} (t-0)")
    assert decisions(node, cause) == 1
    until(lambda: f"{description} cause={cause} partitions=t-0\n" in "".join(list(node.log)), node.log_text)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    # A checkpoint would turn the damaged end of a log into another kind of damage.
    with Server(tmp_path, "log.flush.offset.checkpoint.interval.ms=86400000") as server:
        write(server.bootstrap, "old")
        yield server


class Nodes(Cluster):
    """A cluster whose nodes have the ids 1 to 3."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, *QUICK_FENCING)
        for id, node in enumerate(self.nodes, 1):
            node.config = (*node.config, f"node.id={id}")

    def place_topic(self, replicas: list[int], min_isr: int = 1) -> None:
        with hw.Admin(self.bootstrap) as admin:
            admin.create_topic("t", assignment={0: replicas}, topic_config={"min.insync.replicas": min_isr})
        write(self.bootstrap, "old")

    def fail(self, node: Server) -> None:
        node.kill()
        self.until_fenced(node)

    def outdate_second_replica(self) -> None:
        """Lets node 1 acknowledge a record that node 2 lacks. Then only node 2 has a running replica."""
        first, second, _ = self.nodes
        self.place_topic([1, 2])
        self.fail(second)
        write(self.bootstrap, "lost")
        # A clean stop saves that the record is committed.
        first.stop()
        second.start()


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Nodes]:
    cluster = Nodes(tmp_path)
    with cluster:
        yield cluster


def test_no_server_runs(server: Server) -> None:
    server.kill()
    hint(server.listen, "no_server", "that a server runs there")
    server.start()
    check_works(server.bootstrap, "old")
    assert not findings(server.bootstrap, "data_loss")


def test_the_folder_of_the_only_replica_is_missing(server: Server) -> None:
    server.stop()
    shutil.rmtree(server.data / "t-0")
    server.start()
    hint(server.bootstrap, "offline_partitions", "solve the problems of node 1")
    remedy = hint(server.bootstrap, "node_problem", ACCEPT_LOSS)
    server.stop()
    start_with_setting_of(remedy, server)
    check_works(server.bootstrap)
    check_reported(server, "accepted", f"node 1 had the only complete copy, and was started with `{ACCEPT_LOSS}`")
    server.kill()
    server.start()
    check_works(server.bootstrap, "new")


def test_the_only_replica_lacks_a_segment(server: Server) -> None:
    server.stop()
    next(server.data.glob("t-0/*.log")).unlink()
    server.start()
    hint(server.bootstrap, "offline_partitions", "solve the problems of node 1")
    remedy = hint(server.bootstrap, "node_problem", "headwater repair")
    server.stop()
    [command] = re.findall("`headwater (repair.*?)`", remedy)
    headwater(*command.split(), "--yes")
    server.start()
    check_works(server.bootstrap)


@pytest.mark.unix("deleting open files")
def test_the_data_directory_has_failed(server: Server, tmp_path_factory: pytest.TempPathFactory) -> None:
    away = (server.data / "t-0").rename(tmp_path_factory.mktemp("away") / "t-0")
    headwater("produce", "t", "-b", server.bootstrap, "-X", "retries=0", stdin="rejected", check=False)
    hint(server.bootstrap, "disk_failed", "check its disk and the log of the node, then restart the node")
    server.stop()
    away.rename(server.data / "t-0")
    server.start()
    until(lambda: verdict(server.bootstrap) != "unavailable", server.log_text)
    write(server.bootstrap, "new")
    assert headwater("consume", "t", "-b", server.bootstrap).stdout.startswith(b"old\n")


@pytest.mark.linux("the boot id, which tells a crash from a power failure")
def test_the_damaged_end_of_the_only_replica_is_reported(server: Server) -> None:
    server.kill()
    with next(server.data.glob("t-0/*.log")).open("r+b") as segment:
        segment.seek(65)
        segment.write(b"damage")
    # The journal has another copy of the record.
    for journal in server.data.glob("*.journal"):
        journal.unlink()
    server.start()
    description = "the end of the log on node 1 was damaged, and no other replica has the newest records"
    check_reported(server, "damaged_log", description)


@pytest.mark.long
def test_no_node_has_started(tmp_path: Path) -> None:
    cluster = Nodes(tmp_path)
    with ThreadPoolExecutor() as pool:
        pool.submit(cluster.nodes[0].start)
        try:
            assert "provide what it is waiting for" in hint(cluster.bootstrap, "node_starting", "for other nodes")
            cluster.start()
            check_works(cluster.bootstrap)
        finally:
            cluster.kill()


@pytest.mark.long
def test_most_voters_are_down_and_then_lost(cluster: Nodes) -> None:
    survivor, *others = cluster.nodes
    cluster.place_topic([1, 2, 3], min_isr=2)
    for node in others:
        node.kill()
    hint(cluster.bootstrap, "no_quorum", "start the missing voters")
    cluster.start()
    cluster.until_in_sync()
    check_works(cluster.bootstrap, "old")

    for node in others:
        node.kill()
        shutil.rmtree(node.data)
    hint(cluster.bootstrap, "no_quorum", "see `headwater cluster recover`")
    survivor.stop()
    headwater("cluster", "recover", "--data", str(survivor.data), "--yes")
    survivor.start()
    run_command_of(hint(survivor.bootstrap, "below_min_isr", "min.insync.replicas=1"), survivor.bootstrap)
    check_works(survivor.bootstrap, "old", "new")
    description = "the metadata quorum was recovered from node 1, which may have missed changes"
    check_reported(survivor, "quorum_recovery", description)


@pytest.mark.long
def test_too_few_replicas_are_in_sync(cluster: Nodes) -> None:
    cluster.place_topic([1, 2], min_isr=2)
    cluster.fail(cluster.nodes[1])
    hint(cluster.bootstrap, "below_min_isr", "bring back node 2")
    cluster.start()
    check_works(cluster.bootstrap, "old")

    cluster.fail(cluster.nodes[1])
    run_command_of(hint(cluster.bootstrap, "below_min_isr", "min.insync.replicas=1"), cluster.bootstrap)
    check_works(cluster.bootstrap, "old", "new")
    assert not findings(cluster.bootstrap, "data_loss")


@pytest.mark.long
def test_the_only_replica_is_down_and_then_lost(cluster: Nodes) -> None:
    node = cluster.nodes[2]
    cluster.place_topic([3])
    cluster.fail(node)
    hint(cluster.bootstrap, "offline_partitions", "bring back node 3")
    node.start()
    check_works(cluster.bootstrap, "old")
    assert "the leader has changed from=3 to=none partitions=t-0" in cluster.nodes[0].log_text()

    cluster.fail(node)
    shutil.rmtree(node.data)
    start_with_setting_of(hint(cluster.bootstrap, "offline_partitions", "an empty data directory"), node)
    check_works(cluster.bootstrap)
    check_reported(node, "accepted", f"node 3 had the only complete copy, and was started with `{ACCEPT_LOSS}`")


@pytest.mark.long
def test_an_outdated_replica_continues_after_the_complete_one_is_lost(cluster: Nodes) -> None:
    cluster.outdate_second_replica()
    shutil.rmtree(cluster.nodes[0].data)
    start_with_setting_of(hint(cluster.bootstrap, "offline_partitions", "an empty data directory"), cluster.nodes[0])
    check_works(cluster.bootstrap, "old")
    until(lambda: verdict(cluster.bootstrap) == "healthy", cluster.log_text)


@pytest.mark.long
def test_an_outdated_replica_is_elected(cluster: Nodes) -> None:
    first, second, third = cluster.nodes
    cluster.outdate_second_replica()
    run_command_of(hint(cluster.bootstrap, "offline_partitions", "unclean.leader.election"), cluster.bootstrap)
    check_works(cluster.bootstrap, "old")
    election = "an unclean election made node 2 the leader, in place of node 1"
    check_reported(cluster.quorum_leader(), "unclean_election", election)
    # Every node logs the election, but only one counts it.
    for node in (second, third):
        until(lambda node=node: "".join(list(node.log)).count(election) == 1, node.log_text)
    assert decisions(second, "unclean_election") + decisions(third, "unclean_election") == 1

    first.start()
    check_reported(first, "truncation", "node 1 deleted committed records that the leader, node 2, did not have")
    until(lambda: verdict(cluster.bootstrap) == "healthy", cluster.log_text)
