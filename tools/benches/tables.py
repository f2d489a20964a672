"""Reads a topic as a table, and compares that with DuckDB on the same rows as JSON lines in a file.

Both sides start without a schema, so each time includes inference. The file and the topic are in the page cache. DuckDB
has no reader for Avro without a download, so there it reads the same rows as JSON.

Aims on two cores: 1.5 times DuckDB's speed, and 1.2 times for Parquet. At least 1.7 busy cores. Under 15 % of the CPU
time on one thread outside the pool, which bounds the gain from more cores: 10 % allow at most ten times the speed of
one core.

With `--untidy`, no uncompressed shape should be slower than DuckDB, and the median should be 1.5 times as fast.
Compressed batches may add the time to decompress them once. With `--questions`, a topic that is ten times as large
should not slow down the first three, and one key should take at most 1.5 times as long as `count(*)`.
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
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import duckdb
import headwater
import polars as pl
from headwater._headwater import forget_inferences
from json_shapes import SHAPES, UNIFORM, UNTIDY, Shape, lines_of, rows_in
from results import record

GROUP_BY = "SELECT country, status, sum(amount) FROM {} GROUP BY ALL ORDER BY ALL"
#: The share of one thread is measured with this many, because the calling thread is also one of DuckDB's.
MANY_THREADS = 16
#: The first event of `--questions`. Each hour has the same number of events, however large the topic is.
START = datetime(2026, 1, 1, tzinfo=UTC)
EVENTS_PER_HOUR = 18_000
QUESTIONS: dict[str, tuple[str, dict[str, Any]]] = {
    "DESCRIBE": ("DESCRIBE events", {}),
    "the newest rows": ("FROM events ORDER BY __timestamp DESC LIMIT 10", {}),
    "the first hour, with grace": (
        "SELECT count(*), sum(amount) FROM events WHERE __timestamp < '2026-01-01 01:00'",
        {"grace": "5m"},
    ),
    "one key": ("FROM events WHERE __key = 'user-7'", {}),
    "count(*)": ("SELECT count(*) FROM events", {}),
}


class Task(NamedTuple):
    name: str
    ours: Callable[[], Any]
    theirs: Callable[[], Any]


def write_lines(file: Path, shape: str, rows: int) -> list[bytes]:
    lines = lines_of(shape, rows)
    file.write_bytes(b"\n".join([*lines, b""]))
    return lines


def rows_of(file: Path) -> Any:
    return duckdb.connect().read_json(str(file)).to_arrow_table()


def fill(broker: headwater.Broker, shape: str, lines: list[bytes], file: Path, partitions: int) -> None:
    with headwater.Admin(broker) as admin:
        admin.create_topic("orders", partitions=partitions)
    codec = SHAPES[shape].codec
    batching: dict[str, Any] = {"batch_size": 1, "linger_ms": 0} if codec else {}
    with headwater.Producer(broker, compression_type=codec or "none", **batching) as producer:
        if shape == "Avro":
            producer.send_arrow("orders", rows_of(file), value_format="avro")
        else:
            producer.produce_many("orders", lines)


def shape_of(table: Any) -> tuple[int, int]:
    """Returns the number of rows and fields. The columns about bad rows do not count."""
    return len(table), sum(not name.startswith("__") for name in table.column_names)


def tasks(topic: str, cluster: Any, file: Path, threads: int | None, shape: Shape) -> list[Task]:
    table = headwater.Topic(topic, cluster)
    out = file.with_name("out")
    lines = f"(SELECT {shape.fields} FROM read_json('{file}'{shape.options}))"
    options = {"columns": ["__fields"], "threads": threads}

    def theirs() -> duckdb.DuckDBPyConnection:
        return duckdb.connect(config={"threads": threads} if threads else {})

    def export() -> int:
        return headwater.export(topic, cluster, out / "table", progress=False, **options).records

    return [
        Task(
            "GROUP BY",
            lambda: headwater.sql(GROUP_BY.format(topic), cluster, threads=threads).fetchall(),
            lambda: theirs().execute(GROUP_BY.format(lines)).fetchall(),
        ),
        Task(
            "to Arrow",
            lambda: [shape_of(table.to_arrow(**options))],
            lambda: [shape_of(theirs().sql(f"FROM {lines}").to_arrow_table())],
        ),
        Task(
            "to Parquet",
            lambda: [(export(),)],
            lambda: theirs().execute(f"COPY (FROM {lines}) TO '{out}/rows.parquet' (COMPRESSION zstd)").fetchall(),
        ),
    ]


def timed(work: Callable[[], Any], folder: Path) -> tuple[Any, float, float]:
    """Returns the result, the seconds and the number of busy cores."""
    shutil.rmtree(folder / "out", ignore_errors=True)
    (folder / "out").mkdir()
    forget_inferences()
    start = time.perf_counter()
    cpu = time.process_time()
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


def compare(label: str, task: Task, spread: Task, folder: Path, rounds: int) -> float:
    """Returns how many times as fast as DuckDB the task is. `spread` is the same task with `MANY_THREADS`."""
    # This imports what the task needs.
    timed(task.ours, folder)
    share = 100 * serial_share(spread.ours, folder) if Path("/proc/self/schedstat").exists() else math.nan
    ours = []
    theirs = []
    cores = []
    for _ in range(rounds):
        (answer, seconds, busy) = timed(task.ours, folder)
        (expected, other, _) = timed(task.theirs, folder)
        cells = zip(chain(*answer), chain(*expected), strict=True)
        assert all(one == two or math.isclose(one, two) for one, two in cells), (answer, expected)
        ours = [*ours, seconds]
        theirs = [*theirs, other]
        cores = [*cores, busy]
    workload = f"{label}, {task.name}"
    print(
        f"{workload}: {median(ours):.3f} s, DuckDB {median(theirs):.3f} s: {median(theirs) / median(ours):.2f}x, "
        f"{median(cores):.2f} busy cores, {share:.0f} % on one thread",
        flush=True,
    )
    record(workload, "s", {"Headwater": ours, "DuckDB": theirs, "busy cores": cores, "% on one thread": [share]})
    return median(theirs) / median(ours)


def compare_shape(shape: str, options: argparse.Namespace) -> list[float]:
    """Runs all tasks on one shape, and returns the results of `compare`."""
    codec = SHAPES[shape].codec
    ratios = []
    rows = rows_in(shape, options.megabytes) if options.megabytes else options.rows
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        lines = write_lines(file := folder / "rows.json", shape, rows)
        print(f"{shape}: {file.stat().st_size // rows} bytes per line")
        for partitions in options.partitions:
            with headwater.Broker(folder / "data", config={"headwater.flush": "none"}) as broker:
                fill(broker, shape, lines, file, partitions)
                cluster = broker.bootstrap_servers if options.tcp else broker
                label = f"{shape}, {partitions} partition{'s' * (partitions > 1)}{', over TCP' * options.tcp}"
                both = (tasks("orders", cluster, file, each, SHAPES[shape]) for each in (options.threads, MANY_THREADS))
                for task, spread in zip(*both, strict=True):
                    ratios.append(compare(label, task, spread, folder, options.rounds))
                if codec:
                    scan = headwater.scan("orders", cluster, columns=["offset"], value_format="bytes")
                    print(f"{label}, only reading and decompressing: {timed(scan.to_arrow, folder)[1]:.3f} s")
            shutil.rmtree(folder / "data")
    return ratios


def ask_questions(options: argparse.Namespace) -> None:
    """Times each question on a topic with keys and 12 partitions, and again when it is ten times as large."""
    lines = lines_of("flat JSON", rows_in("flat JSON", options.megabytes or 150))
    keys = [f"user-{at % 50_000}" for at in range(len(lines))]
    step = 3_600_000 // EVENTS_PER_HOUR
    seconds: dict[str, dict[str, list[float]]] = {question: {} for question in QUESTIONS}
    with (
        tempfile.TemporaryDirectory() as name,
        headwater.Broker(Path(name, "data"), config={"headwater.flush": "none"}) as broker,
        headwater.Producer(broker, compression_type="none") as producer,
    ):
        with headwater.Admin(broker) as admin:
            admin.create_topic("events", partitions=12, topic_config={"retention.ms": -1})
        cluster = broker.bootstrap_servers if options.tcp else broker

        def ask(query: str, arguments: dict[str, Any]) -> float:
            return timed(lambda: headwater.sql(query, cluster, **arguments).fetchall(), Path(name))[1]

        for copies in range(1, 11):
            first = int(START.timestamp() * 1000) + (copies - 1) * len(lines) * step
            producer.produce_many("events", lines, keys, timestamps=range(first, first + len(lines) * step, step))
            producer.flush()
            if copies in (1, 10):
                size = f"{copies * sum(map(len, lines)) / 1e6:,.0f} MB"
                for question, query in QUESTIONS.items():
                    seconds[question][size] = [ask(*query) for _ in range(options.rounds)]
    for question, by_size in seconds.items():
        print(f"{question}:", ", ".join(f"{median(rounds):.3f} s with {size}" for size, rounds in by_size.items()))
        record(question, "s", by_size)


def compare_sending(file: Path, rounds: int) -> None:
    """Compares `send_arrow` without fsync with writing the same frame as JSON lines."""
    frame = pl.DataFrame(rows_of(file))
    ours = []
    theirs = []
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
    parser.add_argument("--megabytes", type=float, help="the size of each shape as JSON, instead of --rows")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, metavar="SHAPE", help=f"of: {'; '.join(SHAPES)}")
    parser.add_argument("--partitions", nargs="+", type=int, default=[1, 6])
    parser.add_argument("--untidy", action="store_true", help="the shapes of real logs: 100 MB, 12 partitions, 1 round")
    parser.add_argument("--questions", action="store_true", help="ask small questions of a topic at two sizes instead")
    parser.add_argument("--threads", type=int, help="of both sides; default: one for each core")
    parser.add_argument("--tcp", action="store_true", help="read over Kafka's protocol, not from the broker's files")
    parser.add_argument("--send", action="store_true", help="compare `send_arrow` with Polars instead")
    if parser.parse_args().untidy:
        parser.set_defaults(megabytes=100, partitions=[12], rounds=1)
    options = parser.parse_args()
    if options.send:
        with tempfile.TemporaryDirectory() as name:
            write_lines(file := Path(name, "rows.json"), "flat JSON", options.rows)
            compare_sending(file, options.rounds)
        return
    if options.questions:
        ask_questions(options)
        return
    ratios = {
        shape: compare_shape(shape, options) for shape in options.shapes or (UNTIDY if options.untidy else UNIFORM)
    }
    if plain := [ratio for shape in ratios if SHAPES[shape].codec in (None, "none") for ratio in ratios[shape]]:
        print(f"without compression: at least {min(plain):.2f}x, median {median(plain):.2f}x")


if __name__ == "__main__":
    main()
