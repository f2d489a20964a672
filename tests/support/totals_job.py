"""A job that adds up values by key, with its input and its changelog."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import headwater
import polars as pl
from headwater import Broker, streams

from support.stream_jobs import EVENTS, events, send
from support.waiting import until


def totals(broker: Broker, topic: str = "one", **options: Any) -> tuple[streams.Job, streams.Stream]:
    job = streams.Job("job", broker, **options)
    result = job.stream(topic, EVENTS, key="k").agg(v=streams.sum("v"))
    result.to("out")
    return job, result


def add(broker: Broker, value: int, keys: Any = "a", topic: str = "one") -> None:
    send(broker, topic, events(*((str(key), 0, value) for key in keys)), key="k")


def changelog(broker: Broker) -> pl.DataFrame:
    return pl.DataFrame(headwater.scan("job-changelog", broker, value_format="bytes"))


@contextmanager
def stuck_instance(broker: Broker, **options: Any) -> Iterator[streams.Job]:
    """Starts an instance of `totals` that hangs in a batch with the value 1, until the end of the block."""
    paused = threading.Event()
    resume = threading.Event()

    def pause(batch: pl.DataFrame) -> pl.DataFrame:
        if len(batch):
            paused.set()
            resume.wait()
        return batch

    job = streams.Job("job", broker, **options)
    job.stream("one", EVENTS, key="k").map_batches(pause).agg(v=streams.sum("v")).to("out")
    add(broker, 1)
    job.start()
    try:
        until(paused.is_set)
        yield job
    finally:
        resume.set()
