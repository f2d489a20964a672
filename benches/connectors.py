"""Compares the PostgreSQL source and the SQL sink with Debezium's connectors in Kafka Connect.

Both sides use the same server, PostgreSQL and format (JSON with schemas, and LZ4). A source reads the changes
that piled up while it was paused, and a sink upserts them. The first fifth of the rows is not timed, which leaves out
the start and the warm-up. Memory is the peak resident size, with the heap settings of Kafka's start script.
"""

from __future__ import annotations

import argparse
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

import headwater
import psycopg2
from support import debezium
from support.cluster import until
from support.server import HEADWATER, Server
from support.services import Database, Postgres

# These override the options with which tests start Java quickly.
JVM = ("-Xms256M", "-Xmx2G", "-XX:TieredStopAtLevel=4", "-XX:-UseSerialGC", "-XX:+UseG1GC")
COLUMNS = "id int primary key, customer text, amount numeric(10, 2), paid boolean, created timestamp"
INSERT = "insert into orders select n, md5(n::text), n / 100.0, true, now() from generate_series({}, {}) n"
TRANSACTION_ROWS = 100


@contextmanager
def ours(role: str, folder: Path, bootstrap: str, database: Database) -> Iterator[subprocess.Popen]:
    (folder / "pipelines.toml").write_text(f"""
        source = {{type="postgres-source", url="{database.url}", tables=["orders"], topic_prefix="ours"}}
        sink = {{type="sql-sink", url="{database.url}", topic="ours.public.orders", table="copy", mode="upsert"}}""")
    with subprocess.Popen(
        [*HEADWATER, "connect", "run", folder / "pipelines.toml", role, "-f", "-b", bootstrap]
    ) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def theirs(role: str, folder: Path, bootstrap: str, database: Database) -> Iterator[subprocess.Popen]:
    source = debezium.source(database, schemas=True)
    source |= {
        "topic.prefix": "theirs",
        "table.include.list": "public.orders",
        "producer.override.compression.type": "lz4",
    }
    sink = {
        "name": "sink",
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "connection.url": f"jdbc:postgresql://127.0.0.1:{database.port}/{database.name}",
        "connection.username": "postgres",
        "connection.password": "unused",
        "topics": "theirs.public.orders",
        "collection.name.format": "copy",
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
    }
    with debezium.kafka_connect(folder / role, bootstrap, source if role == "source" else sink, *JVM) as worker:
        yield worker.process


def measure(process: subprocess.Popen, done: Callable[[], int], rows: int) -> tuple[float, float]:
    """Returns rows per second and megabytes."""
    until(lambda: done() >= rows // 5)
    first, began = done(), time.monotonic()
    assert first < rows, "too few rows to measure"
    until(lambda: done() >= rows)
    rate = (rows - first) / (time.monotonic() - began)
    return rate, int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0]) / 1024


def run(side: Callable, folder: Path, bootstrap: str, postgres: Postgres, rows: int) -> list[tuple[float, float]]:
    database, partition = postgres.create_database(side.__name__), (f"{side.__name__}.public.orders", 0)
    database(f"create table orders ({COLUMNS}); create table copy ({COLUMNS}); {INSERT.format(0, 0)}")
    with headwater.Admin(bootstrap) as admin, closing(psycopg2.connect(database.url)) as connection:
        admin.create_topic(partition[0], partitions=1)
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute("set synchronous_commit = off")

        def sent() -> int:
            return admin.list_offsets([partition])[partition]

        def copied() -> int:
            cursor.execute("select coalesce(max(id), 0) from copy")
            return cursor.fetchone()[0]

        with side("source", folder, bootstrap, database) as process:
            until(sent)
            process.send_signal(signal.SIGSTOP)
            for first in range(0, rows, TRANSACTION_ROWS):
                cursor.execute(INSERT.format(first + 1, min(rows, first + TRANSACTION_ROWS)))
            process.send_signal(signal.SIGCONT)
            source = measure(process, sent, rows)
            with side("sink", folder, bootstrap, database) as sink_process:
                sink = measure(sink_process, copied, rows)
    assert not database("table orders except table copy"), "the copy differs"
    return [source, sink]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=200_000)
    rows = parser.parse_args().rows
    with tempfile.TemporaryDirectory() as folder, Server(Path(folder, "data")) as server, Postgres(fsync=True) as pg:
        results = [run(side, Path(folder), server.bootstrap, pg, rows) for side in (ours, theirs)]
        print("| | Headwater | Debezium | rate (aim: 1 or more) | memory (aim: 0.25 or less) |\n|---|---|---|---|---|")
        for name, we, they in zip(("PostgreSQL changes", "SQL sink"), *results, strict=True):
            sides = " | ".join(f"{rate:,.0f} rows/s, {memory:,.0f} MB" for rate, memory in (we, they))
            print(f"| {name} | {sides} | {we[0] / they[0]:.2f} | {we[1] / they[1]:.2f} |")


if __name__ == "__main__":
    main()
