"""Saves a small sample of every stored format, which all later versions must continue: `make freeze-formats`.

The archive of a minor version is `tests/stored_formats/data/MAJOR.MINOR.tar.gz`. Never replace one.
`0.1` is that of commit fa72168c, and `16499488` that of the release before it.

    data/              a data directory with `orders`, its mirror, two groups, a schema, a user, and a job's state
    backup/            a backup of `orders`, with its groups and its schema
    parquet/, delta/   exports of `orders`; `frozen_exports.py` has Iceberg, and tables with options
    spark/             the checkpoint of a stream that has read `orders`
"""

from __future__ import annotations

import os
import socket
import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
from headwater import streams

from support import REPOSITORY, TESTS

FOLDER = TESTS / "stored_formats/data"
ARCHIVES = sorted(FOLDER.glob("*.tar.gz"))
CURRENT = FOLDER / "{}.{}.tar.gz".format(*headwater.__version__.split("."))
# Exports in format 3, without their topic.
UNRELEASED_EXPORTS = TESTS / "stored_formats/unreleased_exports.tar.gz"
TABLES = ["parquet", "delta"]
# Records and offsets must not expire, however old the archive is.
CONFIG = {
    "log.retention.ms": -1,
    "offsets.retention.minutes": 2**31 - 1,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0,
}


def extract(archive: Path, folder: Path) -> None:
    with tarfile.open(archive) as files:
        # Python 3.11.2, which Debian 12 has, lacks filters.
        files.extraction_filter = getattr(tarfile, "data_filter", None)
        files.extractall(folder)


def unpack(archive: Path, folder: Path) -> headwater.Broker:
    """Extracts an archive, and starts a broker on its data directory."""
    extract(archive, folder)
    return headwater.Broker(folder / "data", config=CONFIG)


def order(broker: headwater.Broker, price: int, *, aborts: bool = False) -> None:
    """Writes one Avro record in a transaction, which takes two offsets."""
    with (
        headwater.Producer(broker, transactional_id="shop", compression_type="zstd") as producer,
        suppress(InterruptedError),
        producer.transaction(),
    ):
        producer.send_arrow("orders", pa.table({"shop": ["a"], "price": [price]}), value_format="avro")
        producer.flush()
        if aborts:
            raise InterruptedError
    # The next producer with this id waits until the transaction has its marker.
    with headwater.Producer(broker, transactional_id="shop") as producer:
        producer.init_transactions()


def run_job(broker: headwater.Broker) -> list[int]:
    """Adds up the new orders, and returns all totals that the job has ever written."""
    job = streams.Job("revenue", broker)
    orders = job.stream("orders", "shop string, price long", value_format="avro")
    orders.key_by("shop").agg(total=streams.sum("price")).to("totals")
    job.catch_up(progress=False)
    return pa.table(headwater.scan("totals", broker, value_format="json"))["total"].to_pylist()


def run_mirror(broker: headwater.Broker) -> int:
    """Returns the number of records that it has copied."""
    return headwater.copies.Mirror("orders", broker, source=broker, prefix="copy.").catch_up(progress=False).records


def run_spark(spark: Any, broker: headwater.Broker, folder: Path) -> list[int]:
    """Returns the prices of the new orders."""
    options = {"kafka.bootstrap.servers": broker.bootstrap_servers, "subscribe": "orders", "valueFormat": "avro"}
    orders = spark.readStream.format("headwater").load(**options, startingOffsets="earliest")
    rows = []
    writer = orders.writeStream.foreachBatch(lambda batch, _: rows.extend(batch.collect()))
    writer.trigger(availableNow=True).start(checkpointLocation=str(folder / "spark")).awaitTermination()
    return [row.price for row in rows]


def fill(folder: Path, spark: Any) -> None:
    with headwater.Broker(folder / "data", config=CONFIG) as broker, headwater.Admin(broker) as admin:
        admin.create_topic("orders", partitions=1, topic_config={"retention.ms": -1})
        admin.set_scram_credentials("alice", "secret")
        for price in (1, 2, 4):
            order(broker, price)
        admin.alter_group_offsets("readers", {("orders", 0): 2})
        with headwater.ShareConsumer(broker, "orders", group="workers") as queue:
            first, second, third = (queue.poll(max_records=1)[0] for _ in range(3))
            queue.accept([first, third])
            queue.release(second)
        order(broker, 100, aborts=True)
        headwater.copies.backup(broker, folder / "backup", topics="orders", progress=False)
        for table in TABLES:
            headwater.export("orders", broker, folder / table, format=table, progress=False)
        run_mirror(broker)
        assert run_job(broker) == [7]
        assert run_spark(spark, broker, folder)[:3] == [1, 2, 4]


def pack(folder: Path, target: Path, *, has_own_path: bool = False) -> None:
    """Writes a new archive. It fails if `target` exists."""
    private = [REPOSITORY, f"{Path.home()}/", f'"{socket.gethostname()}', *([] if has_own_path else [folder.parent])]
    # The disk reserve is large, and a broker creates it again.
    paths = sorted(path for path in folder.rglob("*") if path.name != "headwater-spare-space")
    for path in filter(Path.is_file, paths):
        for text in private:
            assert os.fsencode(text) not in path.read_bytes(), f"{path} contains {text}"
    with tarfile.open(target, "x:gz") as archive:
        for path in paths:
            archive.add(path, path.relative_to(folder), recursive=False, filter=_without_owner)
    print(f"wrote {target.relative_to(REPOSITORY)}, {target.stat().st_size:,} bytes")


def _without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = 0
    member.gid = 0
    member.uname = ""
    member.gname = ""
    member.mtime = int(member.mtime)
    return member


def main() -> None:
    from support.spark.session import local_session

    with tempfile.TemporaryDirectory() as work, local_session(Path(work), quick=True) as spark:
        fill(Path(work, "sample"), spark)
        pack(Path(work, "sample"), CURRENT)


if __name__ == "__main__":
    main()
