"""Admin calls continue while the nodes of a cluster are restarted one after the other."""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import headwater
import pytest
from headwater.errors import BrokerError
from support.cluster import Cluster
from support.server import QUICK_GROUPS
from support.waiting import until

CLIENTS = 3


def administer(servers: str, client: int, rounds: list[int], done: threading.Event) -> None:
    """Changes things in calls that fail if they are repeated. Only the deliberate conflict may be reported."""
    with headwater.Admin(servers) as admin:
        for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            name = f"temporary-{client}-{number}"
            admin.create_topic(name, replication_factor=2, partitions=1)
            admin.create_partitions(name, 2)
            admin.delete_topics(name)
            admin.alter_group_offsets(name, {("lasting", 0): 0})
            admin.delete_groups(name)
            with pytest.raises(BrokerError, match="TOPIC_ALREADY_EXISTS"):
                admin.create_topic("lasting")
            rounds[client] += 1


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_no_admin_call_fails_in_rolling_restarts(tmp_path: Path) -> None:
    def until_progress() -> None:
        before = list(rounds)

        def has_progress() -> bool:
            for call in calls:
                assert not call.done(), call.result()
            return all(now > earlier for now, earlier in zip(rounds, before, strict=True))

        until(has_progress, "the calls hang")

    rounds = [0] * CLIENTS
    done = threading.Event()
    settings = [f"{name}={value}" for name, value in QUICK_GROUPS.items()]
    with Cluster(tmp_path, *settings) as cluster, ThreadPoolExecutor(CLIENTS) as pool:
        cluster.create_topic("lasting", 1)
        calls = [pool.submit(administer, cluster.bootstrap, client, rounds, done) for client in range(CLIENTS)]
        try:
            for node in cluster.nodes * 4:
                until_progress()
                node.stop()
                until_progress()
                node.start()
                until(lambda: is_in_sync(cluster), "the node does not catch up")
        finally:
            done.set()
        for call in calls:
            call.result()
        with headwater.Admin(cluster.bootstrap) as admin:
            until(lambda: admin.list_topics() == ["lasting"], admin.list_topics)
            assert not admin.list_groups()


def is_in_sync(cluster: Cluster) -> bool:
    """Ignores the temporary topics, which have two replicas."""
    metadata = cluster.metadata()
    if metadata is None:
        return False
    topics = [topic for name, topic in metadata.topics.items() if not name.startswith("temporary")]
    return all(len(partition.isrs) == len(cluster.nodes) for topic in topics for partition in topic.partitions.values())
