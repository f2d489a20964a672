"""`Cluster`: several brokers in this process."""

from __future__ import annotations

from pathlib import Path

import headwater
import pytest


def test_a_cluster_replicates_and_survives_the_loss_of_a_broker() -> None:
    with headwater.Cluster(nodes=3) as cluster:
        assert len(cluster.brokers) == 3
        assert cluster.bootstrap_servers == ",".join(broker.bootstrap_servers or "" for broker in cluster.brokers)
        with headwater.Producer(cluster.bootstrap_servers) as producer:
            headwater.Admin(cluster.bootstrap_servers).create_topic("t", partitions=3, replication_factor=3)
            producer.produce_many("t", [f"{n}" for n in range(100)])
            producer.flush()
            cluster.brokers[1].stop()
            producer.produce_many("t", [f"{n}" for n in range(100, 200)])
        with headwater.Consumer(cluster.brokers[0], "t", auto_offset_reset="earliest") as consumer:
            found = {next(consumer).value for _ in range(200)}
        assert found == {b"%d" % n for n in range(200)}
    with pytest.raises(headwater.ClosedError):
        _ = cluster.bootstrap_servers
    assert not any(Path(broker.data).exists() for broker in cluster.brokers)


def test_a_restarted_cluster_keeps_its_addresses(tmp_path: Path) -> None:
    with headwater.Cluster(3, tmp_path / "cluster") as cluster:
        addresses = cluster.bootstrap_servers
        headwater.Admin(addresses).create_topic("kept", partitions=1)
        with headwater.Producer(addresses) as producer:
            producer.produce("kept", "value")
    # A second stop does nothing.
    cluster.stop()
    with headwater.Cluster(3, tmp_path / "cluster") as cluster:
        assert cluster.bootstrap_servers == addresses
        with headwater.Consumer(addresses, "kept", auto_offset_reset="earliest") as consumer:
            assert next(consumer).value == b"value"
    with pytest.raises(headwater.MisuseError, match="cannot shrink"):
        headwater.Cluster(2, tmp_path / "cluster")


def test_the_start_fails_if_one_broker_cannot_start(tmp_path: Path) -> None:
    (tmp_path / "node-1").write_text("not a directory")
    with pytest.raises(headwater.StorageError):
        headwater.Cluster(3, tmp_path)
    with pytest.raises(headwater.ConfigError, match=r"num\.partitions"):
        headwater.Cluster(config={"num.partition": 3})


def test_every_broker_reads_all_topics() -> None:
    with headwater.Cluster() as cluster:
        headwater.Admin(cluster.brokers[0]).create_topic("t", partitions=3, replication_factor=1)
        with headwater.Producer(cluster.brokers[0]) as producer:
            for partition in range(3):
                producer.produce("t", f"{partition}", partition=partition)
        for broker in cluster.brokers:
            topic = headwater.Topic("t", broker)
            assert topic.count() == 3
            assert sorted(record.value for record in topic.head()) == [b"0", b"1", b"2"]
            assert len(topic.to_arrow()) == 3
