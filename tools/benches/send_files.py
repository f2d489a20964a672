"""Sends files of flights to a topic with `send_file` and `FileSource`, with Polars, and with confluent-kafka.

Each time includes opening the file, connecting and delivering. Polars reads the file, and `send_arrow` sends its frame.
confluent-kafka gets the rows of `csv.DictReader` as JSON, which stay text. The sides take turns in each round.
CPU seconds include the broker, which runs in this process.
"""

from __future__ import annotations

import argparse
import csv
import itertools
import json
import tempfile
import time
from functools import partial
from pathlib import Path
from statistics import median

import confluent_kafka
import headwater
import polars as pl
from headwater import connect, demo
from results import number, record

POLARS = "Polars, send_arrow"


def with_send_file(address, topic, folder):
    with headwater.Producer(address) as producer:
        producer.send_file(topic, folder / "*")


def with_connector(address, topic, folder):
    connect.Runner({topic: connect.FileSource(path=folder, topic=topic)}, address).catch_up(progress=False)


def with_polars(address, topic, folder):
    readers = {".csv": pl.read_csv, ".parquet": pl.read_parquet, ".jsonl": pl.read_ndjson}
    with headwater.Producer(address) as producer:
        for path in sorted(folder.iterdir()):
            producer.send_arrow(topic, readers[path.suffix](path))


def with_confluent(address, topic, folder):
    producer = confluent_kafka.Producer({"bootstrap.servers": address, "queue.buffering.max.messages": 0})
    for path in sorted(folder.iterdir()):
        with path.open(newline="") as file:
            for row in csv.DictReader(file):
                producer.produce(topic, json.dumps(row))
    producer.flush()


def write(folder, flights, suffix, count):
    folder.mkdir()
    writers = {"csv": pl.DataFrame.write_csv, "parquet": pl.DataFrame.write_parquet, "jsonl": pl.DataFrame.write_ndjson}
    for index, rows in enumerate(flights.iter_slices(len(flights) // count)):
        writers[suffix](rows, folder / f"{index:04}.{suffix}")


def compare(broker, title, sides, rows, rounds):
    """The first round only warms up."""
    seconds = {name: [] for name in sides}
    cpu_seconds = {name: [] for name in sides}
    with headwater.Admin(broker) as admin:
        for turn, (name, send) in enumerate(itertools.chain.from_iterable([sides.items()] * (rounds + 1))):
            topic = f"{'-'.join(title.replace(',', '').split())}-{turn}"
            admin.create_topic(topic, partitions=1)
            began = time.perf_counter()
            cpu_began = time.process_time()
            send(broker.bootstrap_servers, topic)
            seconds[name].append(time.perf_counter() - began)
            cpu_seconds[name].append(time.process_time() - cpu_began)
            assert broker.topics[topic].count() == rows, name
            admin.delete_topics([topic])
    seconds = {name: times[1:] for name, times in seconds.items()}
    record(title, "s", seconds)
    for name, times in seconds.items():
        wall = median(times)
        cpu = median(cpu_seconds[name][1:])
        figures = [wall, wall / median(seconds[POLARS]), cpu, cpu / median(cpu_seconds[POLARS][1:])]
        print(f"| {title} | {name} | {' | '.join(map(number, figures))} |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--quick", action="store_true", help="a tenth of the rows and files")
    arguments = parser.parse_args()
    flights = pl.from_arrow(demo.read_csv())
    share = 10 if arguments.quick else 1
    large = len(flights) // share
    cases = [(suffix, large, 1) for suffix in ("csv", "parquet", "jsonl")]
    cases += [("csv", 100, 1), ("csv", 30_000 // share, 1), ("parquet", 30_000 // share, 1)]
    cases += [(suffix, 10_000 // share, 500 // share) for suffix in ("csv", "jsonl")]
    print("| Files | Sent with | Seconds | Relative to Polars | CPU seconds | Relative |\n|---|---|--:|--:|--:|--:|")
    with tempfile.TemporaryDirectory() as root, headwater.Broker() as broker:
        for index, (suffix, rows, count) in enumerate(cases):
            write(Path(root, str(index)), flights.head(rows), suffix, count)
        # The connector waits for files that are younger.
        time.sleep(1)
        for index, (suffix, rows, count) in enumerate(cases):
            sides = {POLARS: with_polars, "send_file": with_send_file, "FileSource": with_connector}
            if index == 0:
                sides["csv.DictReader, confluent-kafka"] = with_confluent
            sides = {name: partial(send, folder=Path(root, str(index))) for name, send in sides.items()}
            compare(broker, f"{rows:,} rows in {count} {suffix}", sides, rows, arguments.rounds)


if __name__ == "__main__":
    main()
