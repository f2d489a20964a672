"""Input streams for tests of operators, which need no broker."""

from __future__ import annotations

import random

import polars as pl
from headwater import streams

from support.stream_jobs import EVENTS, events

v = pl.col("v")


def disordered(seed: int, count: int, pace: int) -> pl.DataFrame:
    """Events around 1970, with nulls. Inputs with different paces drift apart when they are read in turns."""
    draw = random.Random(seed)
    return events(
        *(
            (draw.choice(["a", "b", "", None]), n * pace - draw.randrange(40), draw.choice([None, n, n, -n]))
            for n in range(count)
        )
    )


DATA = {"slow": disordered(1, 90, 3), "fast": disordered(2, 30, 9)}


def with_clock(topic: str) -> list[tuple]:
    return DATA[topic].with_columns(clock=pl.col("t").cum_max()).rows()


def both(batch_size: int) -> list[streams.Stream]:
    job = streams.Job("test", batch_size=batch_size)
    return [job.stream(topic, EVENTS, time="t") for topic in DATA]


def keyed(**options: object) -> streams.Stream:
    return streams.Job("test", **options).stream("in", EVENTS, key="k", time="t")
