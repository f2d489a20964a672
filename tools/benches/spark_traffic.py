"""Counts the bytes that a running Spark stream receives for each micro-batch, beside spark-sql-kafka.

    make bench NAME=spark

A relay in front of the broker counts its answers to the driver and to the tasks. The result is the median micro-batch.
"""

from __future__ import annotations

import os
import statistics
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parents[2] / "tests"))

import headwater
from pyspark.sql import DataFrame, SparkSession
from support.distance import distant_broker
from support.spark.session import SHORT_WAITS, local_session

MICRO_BATCHES = 7
AIM_RATIO = 1.2
AIM_EXTRA_BYTES = 10_000


class Load(NamedTuple):
    """Each partition begins with a record of `first_bytes`. Then `busy` of them get `new_bytes` per micro-batch."""

    name: str
    partitions: int
    first_bytes: int
    busy: int
    new_bytes: int


LOADS = [
    Load("4 busy partitions", 4, 200_000, 4, 200_000),
    Load("48 partitions, one of them busy", 48, 16_000, 1, 16_000),
    Load("12 partitions with batches of 200 kB, and one new byte", 12, 200_000, 1, 1),
]


def bytes_per_micro_batch(spark: SparkSession, source: str, load: Load) -> float:
    with (
        distant_broker() as (broker, relay),
        headwater.Admin(broker) as admin,
        headwater.Producer(broker, compression_type="none") as producer,
        tempfile.TemporaryDirectory() as folder,
    ):
        admin.create_topic("events", partitions=load.partitions)
        counts = []

        def send(partitions: int, size: int) -> None:
            for partition in range(partitions):
                producer.produce("events", os.urandom(size), partition=partition)
            producer.flush()

        def read(frame: DataFrame, _: int) -> None:
            frame.count()
            counts.append(relay.received_bytes)
            relay.reset()
            # Spark plans the next micro-batch after this one, so it gets all these records.
            if len(counts) < MICRO_BATCHES:
                send(load.busy, load.new_bytes)

        send(load.partitions, load.first_bytes)
        options = {"kafka.bootstrap.servers": relay.address, "subscribe": "events", "startingOffsets": "earliest"}
        frame = spark.readStream.format(source).load(**options, **SHORT_WAITS)
        query = frame.writeStream.foreachBatch(read).start(checkpointLocation=folder)
        query.processAllAvailable()
        query.stop()
    assert len(counts) == MICRO_BATCHES
    return statistics.median(counts[1:])


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, local_session(Path(folder), quick=True) as spark:
        print(f"{'kB for each micro-batch':<56} {'spark-sql-kafka':>15} {'Headwater':>10} {'aim':>8}")
        for load in LOADS:
            theirs = bytes_per_micro_batch(spark, "kafka", load)
            ours = bytes_per_micro_batch(spark, "headwater", load)
            aim = AIM_RATIO * theirs + AIM_EXTRA_BYTES
            print(f"{load.name:<56} {theirs / 1000:>15,.1f} {ours / 1000:>10,.1f} {aim / 1000:>8,.1f}", flush=True)


if __name__ == "__main__":
    main()
