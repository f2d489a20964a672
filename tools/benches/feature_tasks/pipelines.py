"""Stream jobs, files and copies. These baselines are limits, because none of them writes exactly once."""

from __future__ import annotations

import os
import shutil

import headwater
import polars as pl
from headwater import connect, copies, streams

from feature_tasks.task import Bench, Sides, Tasks, rows

TASKS = Tasks()
BATCH = "a scan, Polars and `send_arrow`"
SCHEMA = "id long, ms long, station string, meters long, fare double"
MINUTE_MS = 60_000


def scan(bench: Bench, topic: str) -> pl.DataFrame:
    return headwater.scan(topic, bench.address, include_metadata=False).to_polars()


def send(bench: Bench, topic: str, frame: pl.DataFrame, *columns: str, key: str | None = None) -> object:
    with headwater.Producer(bench.address) as producer:
        producer.send_arrow(topic, frame, key=key)
    return bench.read(topic, *columns)


def finish(bench: Bench, job: streams.Job, stream: streams.Stream, topic: str, *columns: str) -> object:
    stream.to(topic)
    job.catch_up(progress=False)
    return bench.read(topic, *columns)


@TASKS.add("a job that filters", BATCH, 100, 500_000)
def filtering(bench: Bench, size: int) -> Sides:
    rides = bench.topic(bench.rides(size))
    is_long = pl.col("meters") > 5000

    def ours(name: str) -> object:
        job = streams.Job(name, bench.address)
        return finish(bench, job, job.stream(rides, SCHEMA).filter(is_long), name)

    return Sides(ours, lambda name: send(bench, name, scan(bench, rides).filter(is_long)), bench.create)


@TASKS.add("a job with windows", BATCH, 100, 300_000)
def windows(bench: Bench, size: int) -> Sides:
    rides = bench.topic(bench.rides(size), 1)

    def ours(name: str) -> object:
        job = streams.Job(name, bench.address)
        minutes = job.stream(rides, SCHEMA, time="ms").key_by("station").window("1m", grace="0s")
        return finish(bench, job, minutes.agg(total=streams.sum("meters")), name, "station", "total")

    def baseline(name: str) -> object:
        closed = scan(bench, rides).with_columns(minute=pl.col("ms") // MINUTE_MS)
        closed = closed.filter(pl.col("minute") < pl.col("minute").max())
        totals = closed.group_by("station", "minute").agg(total=pl.sum("meters"))
        return send(bench, name, totals, "station", "total")

    return Sides(ours, baseline, bench.create)


@TASKS.add("a job that joins two streams", BATCH, 100, 200_000)
def joining(bench: Bench, size: int) -> Sides:
    rides = bench.topic(bench.rides(size), 1)
    tips = bench.topic(bench.rides(size).select("id", ms=pl.col("ms") + 2500, tip=pl.col("meters") % 7), 1)

    def ours(name: str) -> object:
        job = streams.Job(name, bench.address)
        left = job.stream(rides, SCHEMA, time="ms").key_by("id")
        right = job.stream(tips, "id long, ms long, tip long", time="ms").key_by("id")
        return finish(bench, job, left.join(right, within="10s", grace="1m"), name, "id", "tip")

    def baseline(name: str) -> object:
        return send(bench, name, scan(bench, rides).join(scan(bench, tips), on="id"), "id", "tip")

    return Sides(ours, baseline, bench.create)


def catch_up(bench: Bench, name: str, connector: connect.Connector) -> None:
    connect.Runner({name: connector}, bench.address).catch_up(progress=False)


@TASKS.add("`FileSource`, CSV", "Polars and `send_arrow`", 100, 500_000)
def file_source(bench: Bench, size: int) -> Sides:
    path = bench.folder / "inbox" / "rides.csv"
    path.parent.mkdir()
    bench.rides(size).write_csv(path)

    def ours(name: str) -> object:
        catch_up(bench, name, connect.FileSource(path=path.parent, topic=name, stable_for=0))
        return bench.read(name)

    return Sides(ours, lambda name: send(bench, name, pl.read_csv(path)), bench.create)


@TASKS.add("`clone`", "a raw scan and `send_arrow`", 100, 1_000_000)
def cloning(bench: Bench, size: int) -> Sides:
    rides = bench.topic(bench.rides(size))

    def ours(name: str) -> object:
        with headwater.Broker(bench.folder / name) as target:
            copies.clone(rides, target, source=bench.address, progress=False)
            return target.topics[rides].count()

    def baseline(name: str) -> object:
        with headwater.Broker(bench.folder / name) as target:
            with headwater.Producer(target) as producer:
                producer.send_arrow(rides, headwater.scan(rides, bench.address, value_format="bytes"))
            return target.topics[rides].count()

    return Sides(ours, baseline)


@TASKS.add("`restore` of small topics", "`cp` and `sync`", 5, 100)
def restoring(bench: Bench, size: int) -> Sides:
    topics = [bench.topic(bench.rides(100), 1) for _ in range(size)]
    backup = bench.folder / "backup"
    copies.backup(bench.address, backup, topics="bench*", progress=False)

    def ours(name: str) -> object:
        copies.restore(backup, bench.address, topics="*", prefix=name, groups=(), progress=False)
        return lambda: [bench.read(name + topic)() for topic in topics]

    def baseline(name: str) -> object:
        shutil.copytree(backup, bench.folder / name)
        os.sync()
        return lambda: [rows(headwater.scan(topic, bench.folder / name).to_polars()) for topic in topics]

    return Sides(ours, baseline)
