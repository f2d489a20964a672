"""Reads a topic as a table, and compares that with DuckDB on the same rows as JSON lines in a file.

Both sides start without a schema, so each time includes inference. The file and the topic are in the page cache. DuckDB
has no reader for Avro without a download, so there it reads the same rows as JSON.

Aims on two cores: 1.5 times DuckDB's speed, and 1.2 times for Parquet. At least 1.7 busy cores. Under 15 % of the CPU
time on one thread outside the pool, which bounds the gain from more cores.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import math
import shutil
import tempfile
import threading
import time
from collections.abc import Callable
from itertools import chain
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import duckdb
import headwater
import polars as pl
from headwater._headwater import forget_inferences
from results import record

DRAW = "CREATE MACRO draw(n, salt, count) AS (hash(n::text || salt) % count)::bigint"
ORDER = """
    n AS order_id, 'customer-' || draw(n, 'customer', 100000) AS customer,
    ['DE', 'FR', 'US', 'JP', 'BR', 'IN'][1 + draw(n, 'country', 6)] AS country,
    ['created', 'paid', 'shipped', 'returned'][1 + draw(n, 'status', 4)] AS status,
    draw(n, 'amount', 50000) / 100 AS amount, TIMESTAMP '2026-01-01' + to_seconds(n) AS created_at
"""
SHAPES = {
    "flat JSON": f"""{ORDER}, 1 + draw(n, 'quantity', 9) AS quantity, draw(n, 'gift', 10) = 0 AS is_gift,
        left(sha256(n::text) || ' leave it at the door', 40 + draw(n, 'note', 46)) AS note""",
    "nested JSON": f"""{ORDER},
        {{'city': 'city-' || draw(n, 'city', 500), 'zip': draw(n, 'zip', 90000), 'geo': {{'zone': n % 12}}}} AS address,
        [{{'sku': 'sku-' || draw(n + i, 'sku', 5000), 'count': i + 1}} FOR i IN range(1 + n % 3)] AS items""",
    "number-heavy JSON": ORDER + "".join(f", draw(n, 'x{at}', 1e15::bigint) / 7e12 AS x{at}" for at in range(8)),
}
SHAPES["Avro"] = SHAPES["flat JSON"]
GROUP_BY = "SELECT country, status, sum(amount) FROM {} GROUP BY ALL ORDER BY ALL"


class Task(NamedTuple):
    name: str
    ours: Callable[[], Any]
    theirs: Callable[[], Any]


def write_lines(file: Path, shape: str, rows: int) -> None:
    query = f"SELECT {SHAPES[shape]} FROM range({rows}) AS numbers(n)"
    duckdb.connect().execute(DRAW).execute(f"COPY ({query}) TO '{file}' (FORMAT json)")


def rows_of(file: Path) -> Any:
    return duckdb.connect().read_json(str(file)).to_arrow_table()


def fill(broker: headwater.Broker, topic: str, file: Path, *, partitions: int, is_avro: bool) -> None:
    with headwater.Admin(broker) as admin:
        admin.create_topic(topic, partitions=partitions)
    with headwater.Producer(broker, compression_type="none") as producer, file.open("rb") as lines:
        if is_avro:
            producer.send_arrow(topic, rows_of(file), value_format="avro")
        while not is_avro and (some := lines.readlines(8 << 20)):
            producer.produce_many(topic, [line.rstrip() for line in some])


def tasks(topic: str, cluster: Any, file: Path, threads: int | None) -> list[Task]:
    table, lines, out = headwater.Topic(topic, cluster), f"read_json('{file}')", file.with_name("out")
    options = {"columns": ["__fields"], "threads": threads}

    def theirs(query: str) -> Any:
        return duckdb.connect(config={"threads": threads} if threads else {}).execute(query)

    def export() -> int:
        return headwater.export(topic, cluster, out / "table", progress=False, **options).records

    return [
        Task(
            "GROUP BY",
            lambda: headwater.sql(GROUP_BY.format(topic), cluster, threads=threads).fetchall(),
            lambda: theirs(GROUP_BY.format(lines)).fetchall(),
        ),
        Task(
            "to Arrow",
            lambda: [table.to_arrow(**options).shape],
            lambda: [theirs(f"FROM {lines}").to_arrow_table().shape],
        ),
        Task(
            "to Parquet",
            lambda: [(export(),)],
            lambda: theirs(f"COPY (FROM {lines}) TO '{out}/rows.parquet' (COMPRESSION zstd)").fetchall(),
        ),
    ]


def timed(work: Callable[[], Any], folder: Path) -> tuple[Any, float, float]:
    """Returns the result, the seconds and the number of busy cores."""
    shutil.rmtree(folder / "out", ignore_errors=True)
    (folder / "out").mkdir()
    forget_inferences()
    start, cpu = time.perf_counter(), time.process_time()
    with contextlib.redirect_stderr(io.StringIO()):
        result = work()
    seconds = time.perf_counter() - start
    return result, seconds, (time.process_time() - cpu) / seconds


def serial_share(work: Callable[[], Any], folder: Path) -> float:
    """Returns the largest share of the CPU time that one thread outside the pool has used. Needs Linux."""
    used: dict[str, tuple[str, int]] = {}
    is_done = threading.Event()

    def look() -> None:
        for task in {each.name for each in Path("/proc/self/task").iterdir()} - {str(watcher.native_id)}:
            with contextlib.suppress(OSError):
                name, times = (Path("/proc/self/task", task, file).read_text() for file in ("comm", "schedstat"))
                used[task] = name.strip(), int(times.split()[0])

    def watch() -> None:
        # Threads end with their work, and take their times with them.
        while not is_done.wait(0.005):
            look()

    watcher = threading.Thread(target=watch)
    look()
    before = {task: nanoseconds for task, (_, nanoseconds) in used.items()}
    watcher.start()
    timed(work, folder)
    is_done.set()
    watcher.join()
    look()
    spent = [(name, nanoseconds - before.get(task, 0)) for task, (name, nanoseconds) in used.items()]
    return max(each for name, each in spent if name != "headwater-pool") / sum(each for _, each in spent)


def compare(label: str, task: Task, folder: Path, rounds: int) -> None:
    ours, theirs, cores = [], [], []
    for _ in range(rounds):
        (answer, seconds, busy), (expected, other, _) = timed(task.ours, folder), timed(task.theirs, folder)
        cells = zip(chain(*answer), chain(*expected), strict=True)
        assert all(one == two or math.isclose(one, two) for one, two in cells), (answer, expected)
        ours, theirs, cores = [*ours, seconds], [*theirs, other], [*cores, busy]
    share = 100 * serial_share(task.ours, folder) if Path("/proc/self/schedstat").exists() else math.nan
    workload = f"{label}, {task.name}"
    print(
        f"{workload}: {median(ours):.3f} s, DuckDB {median(theirs):.3f} s: {median(theirs) / median(ours):.2f}x, "
        f"{median(cores):.2f} busy cores, {share:.0f} % on one thread",
        flush=True,
    )
    record(workload, "s", {"Headwater": ours, "DuckDB": theirs, "busy cores": cores, "% on one thread": [share]})


def compare_sending(file: Path, rounds: int) -> None:
    """Compares `send_arrow` without fsync with writing the same frame as JSON lines."""
    frame, ours, theirs = pl.DataFrame(rows_of(file)), [], []
    for _ in range(rounds):
        with (
            tempfile.TemporaryDirectory() as folder,
            headwater.Broker(Path(folder, "data"), config={"headwater.flush": "none"}) as broker,
            headwater.Producer(broker, compression_type="none") as producer,
        ):
            ours.append(timed(lambda: (producer.send_arrow("orders", frame), producer.flush()), file.parent)[1])
        theirs.append(timed(lambda: frame.write_ndjson(file.parent / "out/rows.json"), file.parent)[1])
    print(f"send_arrow: {median(ours):.3f} s, Polars {median(theirs):.3f} s: {median(theirs) / median(ours):.2f}x")
    record("`send_arrow` as JSON without fsync, and Polars' `write_ndjson`", "s", {"Headwater": ours, "Polars": theirs})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=2_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=list(SHAPES))
    parser.add_argument("--partitions", nargs="+", type=int, default=[1, 6])
    parser.add_argument("--threads", type=int, help="of both sides; default: one for each core")
    parser.add_argument("--tcp", action="store_true", help="read over Kafka's protocol, not from the broker's files")
    parser.add_argument("--send", action="store_true", help="compare `send_arrow` with Polars instead")
    options = parser.parse_args()
    if options.send:
        with tempfile.TemporaryDirectory() as name:
            write_lines(file := Path(name, "rows.json"), "flat JSON", options.rows)
            compare_sending(file, options.rounds)
        return
    for shape in options.shapes:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            write_lines(file := folder / "rows.json", shape, options.rows)
            print(f"{shape}: {file.stat().st_size // options.rows} bytes per line")
            for partitions in options.partitions:
                with headwater.Broker(folder / "data") as broker:
                    fill(broker, "orders", file, partitions=partitions, is_avro=shape == "Avro")
                    cluster = broker.bootstrap_servers if options.tcp else broker
                    label = f"{shape}, {partitions} partition{'s' * (partitions > 1)}{', over TCP' * options.tcp}"
                    for task in tasks("orders", cluster, file, options.threads):
                        compare(label, task, folder, options.rounds)
                shutil.rmtree(folder / "data")


if __name__ == "__main__":
    main()
