"""Measures how the write throughput of a cluster grows with its nodes, when their network links are the limit.

    make bench NAME=nodes                         3, 6, 12 and 24 nodes; about 5 minutes
    make bench NAME=nodes BENCH_ARGS=--quick      3 and 6 nodes, one short round

Each node runs in a network namespace, and `tc tbf` limits its link to the rate C in each direction. The link of the
producer has no limit. The script creates its own namespaces, so it needs no root privileges and leaves nothing behind.

The bound: with three replicas, every byte of a record enters three nodes, once from the producer and twice from its
leader. N nodes can receive N * C together, so a cluster cannot write more than N * C / 3. The nodes only send each byte
twice, so that direction is not the limit. Only values count as written; the headers of packets and records take about
5 % of the links, so no cluster reaches 100 %.

A round counts from its first record until the last one is acknowledged by all replicas. The result only shows the
effect of the links while the machine has CPU time to spare, so the script also measures that, and warns.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import mean

sys.path.insert(0, str(Path(__file__).parents[2] / "tests"))

import headwater
from compare_apache_kafka import cpu_seconds, data_folder, resident_mb
from results import Results
from support.cluster import Cluster, Machine
from support.machines import INTERFACE, NETWORK, create_machines, rate_limited, run
from support.waiting import SECONDS_MAX, until

LINK_BITS_PER_SECOND = 10_000_000
REPLICAS = 3
TOPIC = "load"
PARTITIONS_PER_NODE = 4
#: The values that are produced at once. Only the last has a callback, which saves the producer most of its CPU time.
CHUNK = [bytes(1000)] * 16
#: Enough to keep a link busy while records wait for their replicas, and little enough to finish a round quickly.
PENDING_CHUNKS_PER_PARTITION = 4
#: Above this share of all cores, the processor may be the limit.
CPU_PERCENT_MAX = 75
UNSHARE = ["unshare", "--map-root-user", "--net", "--mount"]
IN_NAMESPACES = "HEADWATER_BENCH_IN_NAMESPACES"


def bytes_per_second_max(nodes: int) -> float:
    """Returns the throughput that the links allow."""
    return nodes * LINK_BITS_PER_SECOND / 8 / REPLICAS


def machine_cpu_seconds() -> float:
    """Returns the busy time of all cores. It includes the kernel's work for the links, which no process is charged."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    idle, waiting_for_disk = ticks[3:5]
    return (sum(ticks) - idle - waiting_for_disk) / os.sysconf("SC_CLK_TCK")


def write(producer: headwater.Producer, partitions: int, seconds: float) -> int:
    """Keeps all partitions busy for some time, waits for the last records, and returns the number of bytes."""
    pending = [0] * partitions
    chunks = 0
    errors: list[headwater.HeadwaterError] = []

    def delivered(error: headwater.HeadwaterError | None, metadata: headwater.RecordMetadata) -> None:
        if error is not None:
            errors.append(error)
        pending[metadata.partition] -= 1

    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline and not errors:
        for partition in range(partitions):
            while pending[partition] < PENDING_CHUNKS_PER_PARTITION:
                pending[partition] += 1
                chunks += 1
                producer.produce_many(TOPIC, CHUNK[:-1], partition=partition)
                producer.produce(TOPIC, CHUNK[-1], partition=partition, on_delivery=delivered)
        producer.poll(0.1)
    producer.flush(SECONDS_MAX)
    if errors:
        raise errors[0]
    return chunks * sum(map(len, CHUNK))


def measure_round(cluster: Cluster, producer: headwater.Producer, seconds: float) -> dict[str, float]:
    """Returns the figures of one round, by `workload: unit`."""
    pids = [node.pid for node in cluster.nodes]
    nodes_cpu = sum(map(cpu_seconds, pids))
    machine_cpu = machine_cpu_seconds()
    began = time.monotonic()
    written = write(producer, PARTITIONS_PER_NODE * len(pids), seconds)
    elapsed = time.monotonic() - began
    nodes_cpu = sum(map(cpu_seconds, pids)) - nodes_cpu
    machine_cpu = machine_cpu_seconds() - machine_cpu
    machine_percent = 100 * machine_cpu / elapsed / os.cpu_count()
    if machine_percent > CPU_PERCENT_MAX:
        print(f"warning: the cores were {machine_percent:.0f} % busy, so they may be the limit", file=sys.stderr)
    return {
        "writes: MB/s": written / elapsed / 1e6,
        "writes: % of what the links allow": 100 * written / elapsed / bytes_per_second_max(len(pids)),
        "the machine: CPU, % of all cores": machine_percent,
        "a node: CPU, % of one core": 100 * nodes_cpu / elapsed / len(pids),
        "a node: resident memory, MB": mean(map(resident_mb, pids)),
    }


def abandon(producer: headwater.Producer) -> None:
    """Closes a producer without waiting for its records. Ctrl-C also stops the nodes, so they would never arrive."""
    with suppress(headwater.HeadwaterError):
        producer.close(timeout=0)


def is_in_sync(admin: headwater.Admin) -> bool:
    try:
        topic = admin.describe_topic(TOPIC)
    except headwater.errors.BrokerError as error:
        # In a large cluster, the node that answers may not have heard of the new topic yet.
        if error.code == "UNKNOWN_TOPIC_OR_PARTITION":
            return False
        raise
    return all(len(partition.isr) == REPLICAS for partition in topic.partitions)


def measure(machines: Sequence[Machine], rounds: int, seconds: float, results: Results) -> None:
    """Starts a cluster with a node on each machine, and adds the figures of its rounds to `results`."""
    partitions = PARTITIONS_PER_NODE * len(machines)
    with ExitStack() as stack:
        stack.enter_context(rate_limited(machines, LINK_BITS_PER_SECOND))
        folder = stack.enter_context(data_folder())
        cluster = Cluster(folder, machines=machines)
        stack.callback(cluster.kill)
        cluster.start()
        admin = stack.enter_context(headwater.Admin(cluster.bootstrap))
        until(lambda: len(admin.describe_cluster().nodes) == len(machines), cluster.log_text)
        # A write that fewer replicas have acknowledged would exceed the bound.
        topic_config = {"min.insync.replicas": REPLICAS}
        admin.create_topic(TOPIC, partitions=partitions, replication_factor=REPLICAS, topic_config=topic_config)
        until(lambda: is_in_sync(admin), cluster.log_text)
        producer = headwater.Producer(cluster.bootstrap)
        stack.callback(abandon, producer)
        # Opens the connections, and lets TCP find the rate of the links.
        write(producer, partitions, seconds / 5)
        for _ in range(rounds):
            results.add(f"{len(machines)} nodes", measure_round(cluster, producer, seconds))


def enter_namespaces() -> None:
    """Runs this script again in new namespaces, which disappear with their last process."""
    if IN_NAMESPACES in os.environ:
        return
    if sys.platform != "linux" or subprocess.call([*UNSHARE, "tc", "qdisc"], stdout=subprocess.DEVNULL) != 0:
        sys.exit(f"error: cannot run `{' '.join(UNSHARE)} tc`\nhint: this needs Linux, user namespaces and iproute2")
    os.execvpe(UNSHARE[0], [*UNSHARE, sys.executable, *sys.argv], {**os.environ, IN_NAMESPACES: "1"})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 12, 24], help="the sizes of the clusters")
    parser.add_argument("--rounds", type=int, default=3, help="how often each is measured (default 3)")
    parser.add_argument("--seconds", type=float, default=20, help="the length of a round (default 20)")
    parser.add_argument("--quick", action="store_true", help="3 and 6 nodes, one round of 5 seconds")
    if parser.parse_args().quick:
        parser.set_defaults(nodes=[3, 6], rounds=1, seconds=5)
    arguments = parser.parse_args()
    if min(arguments.nodes) < REPLICAS:
        parser.error(f"{REPLICAS} replicas need at least {REPLICAS} nodes")
    enter_namespaces()
    # Stops the nodes after SIGTERM, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    clients, machines = create_machines(max(arguments.nodes))
    for machine in [clients, *machines]:
        # Namespaces inherit the host's congestion control, which affects the result. CUBIC is the default of Linux.
        run(f"ip route replace {NETWORK} dev {INTERFACE} congctl cubic", on=machine.run_with)
    results = Results()
    for nodes in arguments.nodes:
        print(f"measuring {nodes} nodes", file=sys.stderr)
        measure(machines[:nodes], arguments.rounds, arguments.seconds, results)
    results.publish()


if __name__ == "__main__":
    main()
