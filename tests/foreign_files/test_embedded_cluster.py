"""A `Cluster` in a folder with the files of others."""

from __future__ import annotations

from pathlib import Path

import headwater
import pytest
from headwater.testing import wait_for_records
from support.foreign_files import ForeignFiles

LIKE_OURS = ("ports", "ports.tmp", ".lock", "node-0.log", "node-0.properties", "node-0.delay", "node-0/notes.txt")


@pytest.mark.long
@pytest.mark.parametrize("secure", [False, True])
def test_starts_failures_and_restarts(tmp_path: Path, secure: bool) -> None:
    foreign = ForeignFiles()
    data = tmp_path / "data"
    for name in LIKE_OURS:
        foreign.add(data / Path(name).parent, Path(name).name)
    for count in (1, 2):
        foreign.plant(data)
        with headwater.Cluster(1, data, secure=secure) as cluster:
            login = cluster.client_settings()
            with headwater.Producer(cluster.bootstrap_servers, **login) as producer:
                producer.produce("t", "value")
            cluster.slow_disk(0, "1ms")
            cluster.heal(0)
            cluster.kill(0)
            cluster.restart(0)
            assert len(wait_for_records("t", cluster.bootstrap_servers, count, config=login)) == count
        foreign.check()


def test_a_folder_with_the_name_of_ours_is_refused(tmp_path: Path) -> None:
    (foreign := ForeignFiles()).add(tmp_path, "_headwater_cluster/node-0.properties")
    with pytest.raises(headwater.errors.StorageError, match="no Cluster has created"):
        headwater.Cluster(1, tmp_path)
    foreign.check()
