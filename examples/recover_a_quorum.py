"""Recover a cluster after two of its three nodes have lost their disks.

The third node has all records, but cannot elect a leader alone. On servers, the
steps are the same: see docs/guides/cluster.md.

Prints:

    100 of 100 records are readable
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import headwater

with tempfile.TemporaryDirectory() as folder:
    data = Path(folder)
    with headwater.Cluster(nodes=3, data=data) as cluster:
        with headwater.Producer(cluster.bootstrap_servers) as producer:
            producer.produce_many("payments", (str(number) for number in range(100)))
        for node in (0, 1):
            cluster.kill(node)
            shutil.rmtree(data / f"node-{node}")

    # The survivor has stopped, too. Make it the only voter of a new quorum.
    recover = ["cluster", "recover", "--data", str(data / "node-2"), "--yes"]
    command = [sys.executable, "-m", "headwater", *recover]
    subprocess.run(command, check=True, capture_output=True)

    # The other two nodes start with empty disks, and copy the records.
    with (
        headwater.Cluster(nodes=3, data=data) as cluster,
        headwater.Consumer(cluster.bootstrap_servers, "payments") as consumer,
    ):
        values = {next(consumer).value for _ in range(100)}
    print(len(values), "of 100 records are readable")
