"""Measures whether appends, reads, the start after a crash and the memory of a node depend on how much it stores.

    make bench NAME=storage                         1 GB, and a quarter more than the machine's memory
    make bench NAME=storage BENCH_ARGS=--quick      0.1 and 1 GB, in segments of 1 MiB

One topic grows to each size in turn. The node is then restarted, so that all sizes begin with the same checkpoint. Each
round appends the same number of records, kills the node with SIGKILL, starts it again, and reads at random offsets.

A read is a Fetch request for one batch. It is sent twice: after the files of its segment were dropped from the page
cache, and again with the cache filled. The first read also makes the node verify the batch's checksum. The start lasts
until the node has served a record of every partition, and includes the start of Python.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import signal
import struct
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from statistics import median, quantiles

sys.path.insert(0, str(Path(__file__).parents[2] / "tests"))

import headwater
from compare_apache_kafka import data_folder, resident_mb
from results import Results
from support.server import Server
from support.waiting import SECONDS_MAX
from support.wire import Connection, errors

TOPIC = "stored"
PARTITIONS = 6
RECORD_BYTES = 1000
#: The values of one call of the producer. They are random, so that no disk can compress them.
VALUES = [random.randbytes(RECORD_BYTES) for _ in range(500)]
PRODUCER = {"batch.size": 128 << 10, "linger.ms": 20}
FETCH_VERSION = 12
#: Room for headers, indexes, the journal and the node's disk reserve.
SPARE_SHARE = 0.05
SPARE_BYTES = 2e9


def append(server: Server, size: float) -> float:
    """Appends at least `size` bytes of values, evenly to all partitions. Returns the rate in MB/s."""
    written = 0
    producer = headwater.Producer(server.bootstrap, config=PRODUCER)
    try:
        began = time.perf_counter()
        while written < size:
            for partition in range(PARTITIONS):
                written += producer.produce_many(TOPIC, VALUES, partition=partition) * RECORD_BYTES
        producer.flush(SECONDS_MAX)
        return written / (time.perf_counter() - began) / 1e6
    finally:
        # Ctrl-C also stops the node, so waiting for the remaining records would take until their timeout.
        with suppress(headwater.HeadwaterError):
            producer.close(timeout=0)


def end_offsets(server: Server) -> list[int]:
    partitions = [headwater.TopicPartition(TOPIC, partition) for partition in range(PARTITIONS)]
    with headwater.Admin(server.bootstrap) as admin:
        offsets = admin.list_offsets(partitions)
    return [offsets[partition] for partition in partitions]


def fetch_request(partition: int, offset: int) -> dict[str, object]:
    """Returns a request for the batch with this offset: a broker returns one batch however low the limit is."""
    wanted = {"partition": partition, "fetch_offset": offset, "partition_max_bytes": 1}
    return {"min_bytes": 1, "topics": [{"topic": TOPIC, "partitions": [wanted]}]}


def read_ms(connection: Connection, partition: int, offset: int) -> float:
    request = connection.encode("Fetch", FETCH_VERSION, **fetch_request(partition, offset))
    began = time.perf_counter()
    connection.write_frame(request)
    response = connection.receive("Fetch", FETCH_VERSION)
    elapsed = time.perf_counter() - began
    assert not errors(response), errors(response)
    batch = response["responses"][0]["partitions"][0]["records"]
    base_offset, last_offset_delta = struct.unpack_from(">q15xi", batch)
    assert base_offset <= offset <= base_offset + last_offset_delta, "the node has returned another batch"
    return 1000 * elapsed


def evict(paths: Iterable[Path]) -> None:
    """Drops files from the page cache. This has no effect on pages that are not written yet."""
    for path in paths:
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def read_at_random(server: Server, reads: int) -> tuple[list[float], list[float]]:
    """Returns the milliseconds of each read from the disk, and of each read from the page cache."""
    ends = end_offsets(server)
    segments = [sorted(server.data.glob(f"{TOPIC}-{partition}/*.log")) for partition in range(PARTITIONS)]
    # Freeing gigabytes of memory can stall a virtual disk, so this is not left to the evictions between the reads.
    evict(path for paths in segments for path in paths)
    os.sync()
    cold = []
    cached = []
    with Connection(server.bootstrap) as connection:
        for _ in range(reads):
            partition = random.randrange(PARTITIONS)
            offset = random.randrange(ends[partition])
            segment = next(path for path in reversed(segments[partition]) if int(path.stem) <= offset)
            evict([segment, segment.with_suffix(".index")])
            cold.append(read_ms(connection, partition, offset))
            cached.append(read_ms(connection, partition, offset))
    return cold, cached


def start_seconds(server: Server, ends: list[int]) -> float:
    """Starts the node, and returns the time until it has served the last record of each partition."""
    began = time.perf_counter()
    server.start()
    with Connection(server.bootstrap) as connection:
        for partition, end in enumerate(ends):
            connection.call_until_ok("Fetch", FETCH_VERSION, **fetch_request(partition, end - 1))
    elapsed = time.perf_counter() - began
    assert end_offsets(server) == ends, "the node has lost records"
    return elapsed


def measure_round(server: Server, round_bytes: float, reads: int) -> dict[str, float]:
    """Returns the figures of one round, by `workload: unit`."""
    rate = append(server, round_bytes)
    ends = end_offsets(server)
    server.kill()
    start = start_seconds(server, ends)
    cold, cached = read_at_random(server, reads)
    return {
        "append: MB/s": rate,
        "random read from the disk: median, ms": median(cold),
        "random read from the disk: 99th percentile, ms": quantiles(cold, n=100, method="inclusive")[-1],
        "random read from the page cache: median, ms": median(cached),
        "start after `kill -9`: s": start,
        "after the start and the reads: resident memory, MB": resident_mb(server.pid),
    }


def check_space(folder: Path, size: float) -> None:
    needed = size * (1 + SPARE_SHARE) + SPARE_BYTES
    free = shutil.disk_usage(folder).free
    if free < needed:
        sys.exit(
            f"error: this benchmark needs {needed / 1e9:.0f} GB in {folder.parent}, but only {free / 1e9:.0f} GB are "
            "free\nhint: free some space, or choose smaller sizes with `--gigabytes`"
        )


def measure(folder: Path, arguments: argparse.Namespace) -> Results:
    sizes = sorted(arguments.gigabytes)
    round_bytes = sizes[0] * 1e9 / 4
    check_space(folder, sizes[-1] * 1e9 + arguments.rounds * round_bytes)
    results = Results()
    server = Server(folder / "node")
    try:
        server.start()
        with headwater.Admin(server.bootstrap) as admin:
            admin.create_topic(TOPIC, partitions=PARTITIONS, topic_config={"segment.bytes": arguments.segment_bytes})
        for gigabytes in sizes:
            name = f"{gigabytes:g} GB"
            print(f"measuring {name}", file=sys.stderr)
            append(server, gigabytes * 1e9 - sum(end_offsets(server)) * RECORD_BYTES)
            filled = {
                "after filling: segments": len(list(server.data.glob(f"{TOPIC}-*/*.log"))),
                "after filling: resident memory, MB": resident_mb(server.pid),
            }
            results.add(name, filled)
            server.stop()
            server.start()
            for _ in range(arguments.rounds):
                results.add(name, measure_round(server, round_bytes, arguments.reads))
    finally:
        server.kill()
    return results


def parse_arguments(argv: list[str]) -> argparse.Namespace:
    memory_gigabytes = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9
    sizes = [1, round(1.25 * memory_gigabytes)]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=float, nargs="+", default=sizes, help="the sizes of the topic")
    parser.add_argument("--segment-bytes", type=int, default=1 << 30, help="the size of a segment (default 1 GiB)")
    parser.add_argument("--rounds", type=int, default=3, help="each appends a quarter of the smallest size (default 3)")
    parser.add_argument("--reads", type=int, default=500, help="the offsets that a round reads (default 500)")
    parser.add_argument("--quick", action="store_true", help="0.1 and 1 GB in segments of 1 MiB, one round")
    if parser.parse_args(argv).quick:
        parser.set_defaults(gigabytes=[0.1, 1], segment_bytes=1 << 20, rounds=1, reads=100)
    return parser.parse_args(argv)


def main() -> None:
    arguments = parse_arguments(sys.argv[1:])
    # Stops the node and deletes its data after SIGTERM, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with data_folder() as folder:
        results = measure(folder, arguments)
    results.publish()


if __name__ == "__main__":
    main()
