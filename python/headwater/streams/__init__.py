"""Stream processing with Polars: transformations, windows and joins, exactly once, on any Kafka-compatible cluster.

    job = streams.Job("delays", "localhost:9092")
    flights = job.stream("flights", "origin string, delay long, time timestamp", time="time")
    flights.key_by("origin").window("1h", grace="5m").agg(delay=streams.mean("delay")).to("hourly")
    job.run()

Needs Polars, which the extra `streams` installs.

Experimental: this module may change in any release.
"""

# ruff: noqa: E402
from headwater._process.extras import require as _require

_require("polars", "streams")

from headwater.streams._errors import RecordError, StateError
from headwater.streams._job import Job
from headwater.streams._operators.aggregates import (
    Aggregate,
    count,
    count_distinct,
    first,
    last,
    max,
    max_by,
    mean,
    min,
    min_by,
    sum,
)
from headwater.streams._runner.progress import Progress
from headwater.streams._stream import Stream, Table, Windows

__all__ = [
    "Aggregate",
    "Job",
    "Progress",
    "RecordError",
    "StateError",
    "Stream",
    "Table",
    "Windows",
    "count",
    "count_distinct",
    "first",
    "last",
    "max",
    "max_by",
    "mean",
    "min",
    "min_by",
    "sum",
]
