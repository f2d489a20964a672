"""A replica in the client's rack that is in sync, but that the client cannot reach."""

import headwater
import pytest
from support.cluster import Cluster
from support.server import free_port
from support.waiting import until


@pytest.mark.long
def test_consumers_and_scans_return_to_the_leader(tmp_path):
    cluster = Cluster(tmp_path)
    for number, node in enumerate(cluster.nodes):
        node.config = (f"broker.rack=site-{number}",)
    with cluster:
        cluster.create_topic("orders", 1)
        leader = cluster.leader("orders", 0)
        with headwater.Producer(leader.listen) as producer:
            producer.produce("orders", {"n": 1})
        cluster.until_in_sync()
        rack = (cluster.nodes.index(leader) + 1) % 3
        config = {
            "client.rack": f"site-{rack}",
            "headwater.address.map": f"{cluster.nodes[rack].listen}=127.0.0.1:{free_port()}",
        }
        with headwater.Consumer(leader.listen, config=config) as consumer:
            consumer.assign([("orders", 0)])
            until(lambda: consumer.poll(timeout=0.1))
        assert headwater.scan("orders", leader.listen, config=config).to_polars()["n"].to_list() == [1]
