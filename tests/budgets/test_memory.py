"""`headwater.memory.bytes` sizes a node, and the budget for state counts what the state really takes."""

from __future__ import annotations

import random
from pathlib import Path

import headwater
import pytest
import requests
from support.abuse import MEMORY, MIB, SMALL_STATE, add_state, bomb, new_topic, shared_node
from support.secured_server import produce_request
from support.server import Server
from support.wire import Connection, errors

SMALL = f"headwater.memory.bytes={MEMORY}"


@pytest.mark.parametrize(("memory", "sizes"), [(256, [96, 16, 32]), (1024, [480, 64, 128]), (16384, [8160, 256, 512])])
def test_one_setting_sizes_the_budgets_of_both_ports(tmp_path: Path, memory: int, sizes: list[int]) -> None:
    with shared_node(tmp_path, f"headwater.memory.bytes={memory * MIB}") as node:
        budgets = [("budget", "state"), ("budget", "requests"), ("http_budget", "reads")]
        assert [node.metric(f"{port}_capacity", name) / MIB for port, name in budgets] == sizes


def test_a_small_node_rejects_what_can_never_fit(tmp_path: Path) -> None:
    with Server(tmp_path, SMALL) as server, Connection(server.bootstrap) as client:
        client.call_until_ok("CreateTopics", 7, **new_topic("t"))
        client.call_until_ok("Produce", 9, **produce_request("t", bomb(15 * MIB)))
        assert errors(client.call("Produce", 9, **produce_request("t", bomb(17 * MIB)))) == ["MESSAGE_TOO_LARGE"]
        with pytest.raises(ConnectionError):
            client.call("Produce", 9, **produce_request("t", bytes(13 * MIB)))
        for count, size, status in [(25_000, 68, 200), (25_001, 1, 400), (3, 800_000, 413)]:
            body = {"records": [{"value": "v" * size}] * count}
            response = requests.post(f"{server.http_url}/api/v1/topics/t/records", json=body, timeout=100)
            assert response.status_code == status, response.text[:500]


@pytest.mark.long
def test_a_small_node_serves_full_batches_of_many_partitions(tmp_path: Path) -> None:
    value = random.Random(0).randbytes(450_000).hex()
    with Server(tmp_path / "a", SMALL) as server, Server(tmp_path / "b", SMALL) as copy:
        with headwater.Admin(server.bootstrap) as admin, headwater.Producer(server.bootstrap) as producer:
            admin.create_topic("t", partitions=16)
            for number in range(32):
                producer.produce("t", value=value, partition=number % 16)
        headwater.copies.clone("t", copy.bootstrap, source=server.bootstrap)
        for path, count in [("records", 2), ("records.csv", 32), ("tail?start=earliest&limit=5", 5)]:
            assert requests.get(f"{copy.http_url}/api/v1/topics/t/{path}", timeout=100).text.count(value) == count


@pytest.mark.slow
@pytest.mark.linux("/proc")
@pytest.mark.parametrize("kind", SMALL_STATE)
def test_state_counts_about_as_much_as_it_takes(tmp_path: Path, kind: str) -> None:
    sessions = [f"group.consumer.{name}.timeout.ms=3600000" for name in ["session", "max.session"]]
    with shared_node(tmp_path, f"headwater.memory.bytes={1024 * MIB}", *sessions) as node:
        assert add_state(node, kind, range(2000))
        before = node.peak_bytes()
        assert add_state(node, kind, range(2000, 15_000))
        # Before reading the metrics, which takes memory for each group.
        real = (node.peak_bytes() - before) / 13_000
        counted = node.metric("budget_used", "state") / 15_000
        assert 0.75 < counted / real < 2


def test_a_thousandth_of_4_gb_holds_200_groups_and_1000_transactional_ids(tmp_path: Path) -> None:
    with shared_node(tmp_path, "headwater.memory.bytes=4000000000") as node:
        before = node.metric("budget_used", "state")
        assert add_state(node, "groups", range(200))
        assert add_state(node, "transactional ids", range(1000))
        assert (node.metric("budget_used", "state") - before) * 1000 < node.metric("budget_capacity", "state") * 3 / 4
