"""A cluster of three nodes keeps accepting records while the disk of one node is full, and `doctor` reports it.

This test is here because it mounts a file system, which needs the namespaces of `scripts/network-tests`.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from confluent_kafka.admin import NewTopic
from support.cluster import Cluster, until
from support.load import PARTITIONS, under_load
from support.machines import run
from support.server import Server, headwater

DISK_BYTES = 64 << 20


@pytest.mark.slow
def test_the_disk_of_one_node_is_full(tmp_path: Path) -> None:
    run("ip link set lo up")
    cluster = Cluster(tmp_path, "broker.session.timeout.ms=3000")
    for node in cluster.nodes:
        node.data.mkdir()
        run(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {node.data}")

    def isr_sizes() -> set[int]:
        metadata = cluster.metadata()
        return {len(p.isrs) for p in metadata.topics["numbers"].partitions.values()} if metadata else set()

    with cluster:
        cluster.create_topic("numbers", PARTITIONS)
        with under_load(cluster.bootstrap, "numbers") as loads:
            # This node also leads one partition, and follows in the others.
            node = cluster.quorum_leader()
            filler = node.data / "filler"
            with pytest.raises(OSError, match="No space left"):
                filler.write_bytes(bytes(DISK_BYTES))
            until(lambda: isr_sizes() == {2}, "the node does not leave the ISR")
            # The metadata of this topic does not fit into the last block of the metadata log.
            cluster.admin.create_topics([NewTopic("later", 100)])["later"].result()
            loads.until_progress()
            filler.unlink()
            cluster.until_in_sync()
            loads.until_progress()
        cluster.stop_and_compare()


def test_doctor_reports_a_disk_that_fills_up(tmp_path: Path) -> None:
    def doctor() -> tuple[int, str]:
        done = headwater("doctor", "--bootstrap", server.bootstrap, check=False)
        return done.returncode, done.stdout.decode()

    run("ip link set lo up")
    run(f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {tmp_path}")
    with Server(tmp_path / "data") as server:
        assert doctor()[0] == 0
        filler = tmp_path / "filler"
        for left, code, state in [(2 << 20, 3, "is almost full: 2 of 67 MB are free"), (1 << 19, 4, "is full")]:
            filler.unlink(missing_ok=True)
            filler.write_bytes(bytes(shutil.disk_usage(tmp_path).free - left))
            found = doctor()
            assert (found[0], state in found[1]) == (code, True), found
