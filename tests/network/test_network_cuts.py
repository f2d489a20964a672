"""A cluster of three nodes loses no acknowledged record when the network between them is cut."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster, Machine
from support.load import PARTITIONS, PRODUCERS, Loads, headwater_producer, under_load
from support.machines import create_machines, cut
from support.server import Server


class Lab:
    def __init__(self, cluster: Cluster, clients: Machine, machines: list[Machine]) -> None:
        self.cluster = cluster
        self.clients = clients
        self.machine_of = dict(zip(cluster.nodes, machines, strict=True))

    def others(self, node: Server) -> list[Machine]:
        return [machine for other, machine in self.machine_of.items() if other is not node]


@pytest.fixture(scope="module")
def network() -> tuple[Machine, list[Machine]]:
    return create_machines(3)


@pytest.fixture
def lab(network: tuple[Machine, list[Machine]], tmp_path: Path) -> Iterator[Lab]:
    """A cluster for one test. Afterwards its replicas must be equal."""
    clients, machines = network
    config = ["broker.session.timeout.ms=3000", "replica.lag.time.max.ms=3000"]
    with Cluster(tmp_path, *config, machines=machines) as cluster:
        yield Lab(cluster, clients, machines)
        cluster.stop_and_compare()


@pytest.fixture
def loads(lab: Lab) -> Iterator[Loads]:
    """Producers that write during the test. Afterwards all acknowledged records must exist."""
    lab.cluster.create_topic("numbers", PARTITIONS)
    with under_load(lab.cluster.bootstrap, "numbers") as loads:
        yield loads


@pytest.mark.slow
def test_a_leader_loses_all_connections(lab: Lab, loads: Loads) -> None:
    leader = lab.cluster.leader("numbers", 0)
    with cut(lab.machine_of[leader], [lab.clients, *lab.others(leader)]):
        # The other clients only look for the new leader when their requests time out, after 30 s or more.
        loads.all[PRODUCERS.index(headwater_producer)].until_progress()
    loads.until_progress()
    lab.cluster.until_in_sync()


def test_clients_leave_a_leader_that_has_lost_the_other_nodes(lab: Lab, loads: Loads) -> None:
    leader = lab.cluster.leader("numbers", 0)
    with cut(lab.machine_of[leader], lab.others(leader)):
        loads.until_progress()
    lab.cluster.until_in_sync()


@pytest.mark.slow
def test_a_leader_loses_one_follower(lab: Lab, loads: Loads) -> None:
    leader = lab.cluster.leader("numbers", 0)
    with cut(lab.machine_of[leader], lab.others(leader)[:1]):
        loads.until_progress()
    lab.cluster.until_in_sync()
