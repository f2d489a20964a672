"""Writes return when a firewall drops only the largest packets of one node."""

from __future__ import annotations

from pathlib import Path

import headwater
import pytest
from support.cluster import Cluster
from support.machines import create_machines, jumbo_frames, large_packets_dropped
from support.status import DEGRADED, HEALTHY, until_status
from support.waiting import SECONDS_MAX

PARTITIONS = 3


def write_large_records(producer: headwater.Producer) -> None:
    sent = [producer.send("large", bytes(50_000), partition=partition) for partition in range(PARTITIONS)]
    for record in sent:
        record.result(SECONDS_MAX)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("leads_quorum", [True, False], ids=["leader of the quorum", "follower"])
def test_a_node_loses_its_jumbo_frames(tmp_path: Path, leads_quorum: bool) -> None:
    _, machines = create_machines(3)
    with jumbo_frames(machines), Cluster(tmp_path, machines=machines) as cluster:
        cluster.create_topic("large", PARTITIONS)
        leader = cluster.quorum_leader()
        index = next(index for index, node in enumerate(cluster.nodes) if (node is leader) == leads_quorum)
        with headwater.Producer(cluster.bootstrap) as producer:
            write_large_records(producer)
            with large_packets_dropped(machines[index], 8950):
                write_large_records(producer)
                assert "makes no progress" in until_status(cluster.bootstrap, DEGRADED, "degraded")
                write_large_records(producer)
            until_status(cluster.bootstrap, HEALTHY, "healthy")
        cluster.stop_and_compare()
