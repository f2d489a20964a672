"""The command line and the REST API."""

from __future__ import annotations

import json
import subprocess
import sys
from urllib.request import Request, urlopen

import headwater
import polars as pl
from support.server import HEADWATER

from feature_tasks.tables import GROUP_BY
from feature_tasks.task import Bench, Sides, Tasks, rows

TASKS = Tasks()


def command(bench: Bench, *arguments: str, stdin: bytes = b"") -> bytes:
    return subprocess.check_output([*HEADWATER, *arguments, "-b", bench.address], input=stdin)


def kcat(bench: Bench, *arguments: str, stdin: bytes = b"") -> bytes:
    # librdkafka pauses for a second when its queue is full, and Debian's version cannot shorten that.
    tuning = ["-X", "queued.min.messages=10000000", "-X", "queued.max.messages.kbytes=2000000"]
    settings = [*tuning, "-X", "fetch.wait.max.ms=10"] if "-C" in arguments else []
    return subprocess.check_output(["kcat", "-q", "-b", bench.address, *settings, *arguments], input=stdin)


@TASKS.add("`headwater produce`", "kcat", 100, 1_000_000)
def produce(bench: Bench, size: int) -> Sides:
    lines = bench.lines(bench.rides(size)).read_bytes()
    return Sides(
        lambda topic: command(bench, "produce", "-q", topic, stdin=lines) or bench.read(topic),
        lambda topic: kcat(bench, "-P", "-t", topic, stdin=lines) or bench.read(topic),
        bench.create,
    )


@TASKS.add("`headwater consume`", "kcat", 100, 1_000_000)
def consume(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size), 1)
    return Sides(lambda _: command(bench, "consume", topic), lambda _: kcat(bench, "-C", "-t", topic, "-c", str(size)))


@TASKS.add("`headwater topic list`", "kcat", 1, 200)
def list_topics(bench: Bench, size: int) -> Sides:
    for _ in range(size):
        bench.create(bench.name(), 1)
    return Sides(
        lambda _: command(bench, "topic", "list").count(b"\nbench"),
        lambda _: kcat(bench, "-L").count(b'topic "bench'),
    )


@TASKS.add("`headwater sql`", "DuckDB in a new Python", 100, 1_000_000)
def query(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))
    script = "import duckdb, json, sys; print(json.dumps(duckdb.sql(sys.argv[1]).fetchall()))"
    statement = GROUP_BY.format(f"'{bench.lines(bench.rides(size))}'")

    def ours(_: str) -> object:
        lines = command(bench, "sql", GROUP_BY.format(topic), "--format", "json").splitlines()
        return [list(json.loads(line).values()) for line in lines]

    return Sides(ours, lambda _: json.loads(subprocess.check_output([sys.executable, "-c", script, statement])))


def request(bench: Bench, topic: str, rest: str, body: bytes | None = None) -> bytes:
    url = f"{bench.server.http_url}/api/v1/topics/{topic}/records{rest}"
    with urlopen(Request(url, body, {"Content-Type": "application/json"})) as response:
        return response.read()


@TASKS.add("REST, writes of up to 1,000 records", "our producer", 100, 100_000)
def rest_write(bench: Bench, size: int) -> Sides:
    pages = [page.to_dicts() for page in bench.rides(size).iter_slices(1000)]

    def ours(topic: str) -> object:
        for page in pages:
            request(bench, topic, "", json.dumps({"records": [{"value": value} for value in page]}).encode())
        return bench.read(topic)

    def baseline(topic: str) -> object:
        with headwater.Producer(bench.address) as producer:
            for page in pages:
                producer.produce_many(topic, page)
                producer.flush()
        return bench.read(topic)

    return Sides(ours, baseline, bench.create)


@TASKS.add("REST, a download as Arrow", "a scan", 100, 1_000_000)
def rest_download(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))

    def ours(_: str) -> object:
        frame = pl.read_ipc_stream(request(bench, topic, ".arrow?value_schema=infer"))
        return lambda: rows(frame)

    def baseline(_: str) -> object:
        frame = headwater.scan(topic, bench.address).to_polars()
        return lambda: rows(frame)

    return Sides(ours, baseline)


@TASKS.add("REST, a search", "`grep`", 100, 1_000_000)
def rest_search(bench: Bench, size: int) -> Sides:
    topic = bench.topic(bench.rides(size))
    path = bench.lines(bench.rides(size))
    text = str(bench.rides(size)["ms"][-1])
    return Sides(
        lambda _: [json.loads(row["value"]) for row in json.loads(request(bench, topic, f"?search={text}"))["records"]],
        lambda _: list(map(json.loads, subprocess.check_output(["grep", "-F", text, path]).splitlines()))[:1],
    )
