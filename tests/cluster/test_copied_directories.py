"""The steps of docs/reference/data-directories.md, with real servers."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from support.cluster import Cluster, all_at_once
from support.server import Server, free_port, headwater
from support.waiting import until

pytestmark = pytest.mark.slow

ACCEPT_LOSS = "headwater.accept.data.loss=true"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes with 100 records in the topic `t`."""
    with Cluster(tmp_path) as cluster:
        cluster.create_topic("t", 3)
        produce(cluster, range(100))
        yield cluster


def produce(cluster: Cluster, numbers: range) -> None:
    headwater("produce", "t", "-b", cluster.bootstrap, stdin="".join(f"{number}\n" for number in numbers))


def expect_records(cluster: Cluster, count: int) -> None:
    cluster.until_in_sync()
    consumed = headwater("consume", "t", "-b", cluster.bootstrap)
    assert sorted(map(int, consumed.stdout.split())) == list(range(count))
    assert "truncating committed records" not in cluster.log_text()
    cluster.stop_and_compare()


def back_up(node: Server) -> None:
    shutil.copytree(node.data, node.data.with_suffix(".backup"))


def back_up_while_the_others_run(cluster: Cluster, node: Server) -> None:
    node.stop()
    back_up(node)
    node.start()
    cluster.until_in_sync()


def restore(node: Server) -> None:
    node.data.rename(node.data.with_suffix(".before"))
    shutil.copytree(node.data.with_suffix(".backup"), node.data)


def test_backups_that_were_taken_together(cluster: Cluster) -> None:
    cluster.stop()
    for node in cluster.nodes:
        back_up(node)
        headwater("verify", str(node.data.with_suffix(".backup")))
    cluster.start()
    headwater("topic", "delete", "t", "-b", cluster.bootstrap)
    cluster.stop()
    for node in cluster.nodes:
        restore(node)
    cluster.start()
    expect_records(cluster, 100)


def test_backups_that_were_taken_one_after_the_other(cluster: Cluster) -> None:
    for number, node in enumerate(cluster.nodes, start=1):
        produce(cluster, range(100 * number, 100 * number + 100))
        back_up_while_the_others_run(cluster, node)
    cluster.stop()
    for node in cluster.nodes:
        restore(node)

    def start(node: Server) -> None:
        try:
            node.start()
        except AssertionError:
            node.kill()
            assert ACCEPT_LOSS in node.log[-1], node.log_text()
            node.config = (ACCEPT_LOSS,)
            node.start()

    all_at_once(partial(start, node) for node in cluster.nodes)
    expect_records(cluster, 400)


def test_a_restored_node_catches_up(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    back_up_while_the_others_run(cluster, node)
    cluster.create_topic("newer", 1)
    produce(cluster, range(100, 200))
    node.stop()
    restore(node)
    node.start()
    expect_records(cluster, 200)


def test_a_restored_node_waits_for_all_voters_after_an_outage(cluster: Cluster) -> None:
    node, second, third = cluster.nodes
    back_up_while_the_others_run(cluster, node)
    produce(cluster, range(100, 200))
    cluster.kill()
    restore(node)
    with ThreadPoolExecutor() as pool:
        starts = [pool.submit(node.start), pool.submit(second.start)]
        until(lambda: "may lack committed metadata" in node.log_text(), "the node says what it waits for")
        third.start()
        for start in starts:
            start.result()
    expect_records(cluster, 200)


def test_a_copy_does_not_replace_the_running_node(cluster: Cluster) -> None:
    node = cluster.quorum_leader()
    back_up_while_the_others_run(cluster, node)
    copy = ["--data", str(node.data.with_suffix(".backup")), "--listen", f"127.0.0.1:{free_port()}"]
    started = headwater("start", *copy, "--join", cluster.bootstrap, check=False)
    assert started.returncode != 0
    assert f"is already running at {node.listen}" in started.stderr.decode()
    expect_records(cluster, 100)
