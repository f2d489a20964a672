"""The procedures of the cluster guide work as they are written."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster_guide import Guide, shell_blocks
from support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.unix("a shell")]


@pytest.fixture
def guide(tmp_path: Path) -> Iterator[Guide]:
    with Guide(tmp_path) as guide:
        yield guide


@pytest.fixture
def cluster(guide: Guide) -> Guide:
    guide.follow("Start the nodes", 0)
    guide.follow("Start the nodes", 1, on="abc")
    guide.follow("Connect")
    guide.write_flights()
    return guide


def test_the_tests_know_every_block() -> None:
    assert {heading: len(blocks) for heading, blocks in shell_blocks().items() if blocks} == {
        "Start the nodes": 2,
        "Connect": 1,
        "Upgrade to a new version": 1,
        "Replace a lost disk or machine": 3,
        "If the node had the only copy": 1,
        "Add a node": 2,
        "Remove a node": 2,
        "Recover a lost quorum": 2,
        "Turn one server into a cluster": 2,
        "Run without security": 1,
    }


def test_nodes_are_upgraded_replaced_added_and_removed(cluster: Guide) -> None:
    cluster.machines["a.example"].stop()
    cluster.follow("Start the nodes", 1, on="a")
    cluster.follow("Upgrade to a new version")
    cluster.check(a=1, b=2, c=3)

    cluster.machines["c.example"].lose()
    cluster.follow("Replace a lost disk or machine", 0)
    cluster.check(a=1, b=2, c=3)

    cluster.machines["c.example"].lose()
    cluster.follow("Replace a lost disk or machine", 1)
    cluster.check(a=1, b=2, d=3)

    old_key = shutil.copy(cluster.folder / "headwater-security/node-3/node.pem", cluster.folder / "old.pem")
    node_port = cluster.machines["a.example"].node_port
    as_old_node = (
        f"HEADWATER_CLIENT_CONFIG_FILE=/dev/null headwater topic list -b localhost:{node_port} -X security.protocol=SSL"
        f" -X ssl.keystore.location={old_key} -X ssl.truststore.location=headwater-security/ca.pem"
    )
    cluster.run(as_old_node)
    cluster.follow("Replace a lost disk or machine", 2)
    until(lambda: cluster.attempt(as_old_node).returncode != 0, "the old key still works")
    cluster.check(a=1, b=2, d=3)

    cluster.follow("Add a node", 0)
    cluster.follow("Add a node", 1)
    cluster.check(a=1, b=2, d=3, e=5)
    assert any(5 in replicas for replicas in cluster.replicas("flights"))

    cluster.follow("Remove a node", 0)
    cluster.machines["e.example"].stop()
    cluster.follow("Remove a node", 1)
    cluster.check(a=1, b=2, d=3)


def test_the_loss_of_the_only_copy_is_confirmed(cluster: Guide) -> None:
    cluster.run("headwater topic create single --partitions 3 --replication-factor 1")
    lost = cluster.replicas("single").index([3])
    cluster.run(f"headwater produce single --partition {lost}", stdin="lost")
    machine = cluster.machines["c.example"]
    machine.lose()
    cluster.follow("Replace a lost disk or machine", 0, wait=False)
    until(machine.has_exited, machine.log.read_text)
    assert f"had the only complete copy of `single-{lost}`" in machine.log.read_text()

    cluster.follow("If the node had the only copy", on="c")
    cluster.check(a=1, b=2, c=3)
    cluster.run(f"headwater produce single --partition {lost}", stdin="new")
    assert cluster.run("headwater consume single") == "new\n"
    assert f"cause=accepted partitions=single-{lost}\n" in machine.log.read_text()


def test_a_lost_quorum_is_recovered(cluster: Guide) -> None:
    cluster.machines["b.example"].lose()
    cluster.machines["c.example"].lose()
    survivor = cluster.machines["a.example"]
    survivor.stop()
    cluster.follow("Recover a lost quorum", 0, on="a")
    # Without a terminal, the command cannot ask.
    cluster.run(survivor.localize(shell_blocks()["Recover a lost quorum"][1].strip()) + " --yes")
    cluster.follow("Start the nodes", 1, on="a")
    cluster.run("scp -p headwater-security/node-2/* b.example:/etc/headwater/")
    cluster.follow("Start the nodes", 1, on="b")
    cluster.follow("Replace a lost disk or machine", 0)
    cluster.check(a=1, b=2, c=3)
    assert "cause=quorum_recovery partitions=flights-0,flights-1" in survivor.log.read_text()
    assert "the metadata quorum was recovered from node 1" in cluster.attempt("headwater doctor --observe 0").stdout


def test_one_server_becomes_a_cluster(guide: Guide) -> None:
    first = guide.machines["a.example"]
    first.start(f"headwater start --data /var/lib/headwater --listen localhost:{first.port}", guide.env)
    first.until_started()
    guide.env["HEADWATER_BOOTSTRAP"] = f"localhost:{first.port}"
    guide.write_flights()
    del guide.env["HEADWATER_BOOTSTRAP"]
    first.stop()
    guide.run("headwater secure init --hosts a.example")
    guide.run("scp -p headwater-security/node-1/* a.example:/etc/headwater/")
    guide.follow("Start the nodes", 1, on="a")
    guide.follow("Connect")

    guide.follow("Turn one server into a cluster", 0)
    guide.follow("Turn one server into a cluster", 1)
    guide.check(a=1, b=2, c=3)
    assert [sorted(replicas) for replicas in guide.replicas("flights")] == [[1, 2, 3]] * 4

    line = re.compile(r"^controller\.quorum\.bootstrap\.servers=.*", re.M)
    own, newest = (guide.folder / f"headwater-security/node-{number}/server.properties" for number in (1, 3))
    own.write_text(line.sub(line.findall(newest.read_text())[0], own.read_text()))
    first.lose()
    guide.run("scp -p headwater-security/node-1/* a.example:/etc/headwater/")
    guide.follow("Start the nodes", 1, on="a")
    guide.check(a=1, b=2, c=3)


def test_a_cluster_without_security(guide: Guide) -> None:
    guide.follow("Run without security")
    assert len(guide.status()["nodes"]) == 3
