"""For each error with which a job stops on its data, following the hint gives the right result."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pytest
from headwater import streams
from support.hints import (
    ALL_THREE,
    ANY_READER,
    DEAD,
    MAXWELL,
    MOVED,
    NO_KEY,
    RANDOM_TEXT,
    UNKNOWN_OPERATION,
    Stop,
    Topic,
    delete_unread_records,
    follow,
    grow,
    limit_topic,
    rejected_dead_letters,
    row,
    sending,
    stream,
    table,
)
from support.pipelines import Pipeline

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore::headwater.errors.DataLossWarning")


def fails_at_three(job: streams.Job, topic: str) -> Any:
    return stream(job, topic).with_columns(v=pl.col("v").replace_strict({1: 1, 2: 2}))


def with_text(job: streams.Job, topic: str) -> Any:
    return stream(job, topic, "id long, v long, text string")


def summed(*, repartitions: bool) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        rows = stream(job, topic)
        return (rows.key_by("id") if repartitions else rows).agg(v=streams.sum("v"))

    return build


def summed_rows(type: Any) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        rows = table(job, topic).select(pl.col("v").cast(type), id=pl.lit(0))
        return rows.key_by("id").agg(v=streams.sum("v"))

    return build


HUGE = sending(row(3, 3, text=" " * (9 << 20)))


def last_text(condition: pl.Expr | None = None) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        rows = with_text(job, topic) if condition is None else with_text(job, topic).filter(condition)
        return rows.agg(v=streams.last("v"), text=streams.last("text")).select("id", "v")

    return build


def joined_with_itself(job: streams.Job, topic: str) -> Any:
    rows = stream(job, topic)
    return rows.join(rows.select("id", other="v"), within="1s").select("id", "v")


def in_windows(every: str) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        windows = stream(job, topic).window("10s", every=every, emit="updates").agg(v=streams.max("v"))
        return windows.key_by("id").agg(v=streams.max("v"))

    return build


def timed(**options: Any) -> Callable[..., Any]:
    return lambda job, topic: stream(job, topic, time="v", **options).deduplicate("v", within="1s")


def joined_with_a_wider_topic(*, repartitions: bool) -> Callable[..., Any]:
    def build(job: streams.Job, topic: str) -> Any:
        rows = stream(job, topic)
        others = stream(job, f"{topic}-wide", "id long, other long").key_by("id")
        return (rows.key_by("id") if repartitions else rows).join(others, within="1s").select("id", "v")

    return build


def create_wider_topic(topic: Topic) -> None:
    topic.admin.create_topic(f"{topic.name}-wide", partitions=2, topic_config={"retention.ms": -1})
    with headwater.Producer(topic.target) as producer:
        producer.produce(f"{topic.name}-wide", '{"id": 1, "other": 0}', key="1", timestamp=1000)


def write_to_the_changelog(topic: Topic) -> None:
    with headwater.Producer(topic.target) as producer:
        producer.produce(f"{topic.name}-changelog", "text", key="other", partition=0)
    sending()(topic)


def send_an_avro_key(topic: Topic) -> None:
    topic.send((topic.register("-key", ("id", "long")) + b"\x04", row(2, 2)[1]))


def halved(schema: Any = None) -> Callable[..., Any]:
    def halve(rows: pl.DataFrame) -> pl.DataFrame:
        return rows.with_columns(pl.col("v") / 2) if (rows["v"] > 1).any() else rows

    return lambda job, topic: stream(job, topic).map_batches(halve, schema)


JOB = ANY_READER | {
    "a function that changes its types": Stop(
        lambda topic: topic.send(row(3, 3)),
        "for an empty batch",
        "map_batches(function, schema=...)",
        {"build": halved({"id": pl.Int64, "v": pl.Float64})},
        {"build": halved()},
        [(1, 1), (3, 1.5)],
    ),
    "a fraction where a function has stated integers": Stop(
        lambda topic: topic.send(row(3, 3)),
        "has a fraction",
        "correct the job's schema",
        {"build": halved({"id": pl.Int64, "v": pl.Float64})},
        {"build": halved({"id": pl.Int64, "v": pl.Int64})},
        [(1, 1), (3, 1.5)],
    ),
    **rejected_dead_letters("a-job"),
    "a huge row of the state, filtered": Stop(
        HUGE,
        "cannot write the record",
        "`filter` such rows",
        {"build": last_text(pl.col("text").str.len_bytes().fill_null(0) < 1000)},
        {"build": last_text()},
    ),
    "a huge row of a table": Stop(
        HUGE,
        "cannot write the record",
        "out of the schema, and reset",
        {"build": table, "resets": True},
        {"build": lambda job, topic: table(job, topic, "id long, v long, text string").select("id", "v")},
        ALL_THREE,
    ),
    "too many results that the topic rejects": Stop(
        lambda topic: (limit_topic("-out", 1000)(topic), topic.send(*[row(2, 2, text=RANDOM_TEXT)] * 101)),
        "MESSAGE_TOO_LARGE",
        "change its settings",
        {},
        {"build": with_text} | DEAD,
        repair=limit_topic("-out", 1 << 20),
    ),
    "an output whose Avro schema does not fit": Stop(
        lambda topic: (topic.register("-out-value", ("id", "long"), ("v", "long")), sending()(topic)),
        "cannot take these columns",
        "`select`",
        {"build": stream},
        {
            "build": lambda job, topic: stream(job, topic).select("id", v=pl.col("v") > 0),
            "output": {"value_format": "avro"},
        },
        has_first_run=False,
    ),
    "too many pairs in a join": Stop(
        lambda topic: topic.send(*[row(2, 2)] * 50),
        "pairs of the key",
        "raise the limit",
        {"state_bytes_max": 1 << 30},
        {"build": joined_with_itself},
        mistake={"state_bytes_max": 50_000},
    ),
    "too many windows": Stop(
        sending(),
        "the windows of",
        "a longer `every`",
        {"build": in_windows("10s"), "resets": True},
        {"build": in_windows("100ms"), "state_bytes_max": 5000},
        has_first_run=False,
    ),
    "an event time in the future": Stop(
        sending(row(3, 10**12)), "ahead of the record's timestamp", "dead_letters", DEAD, {"build": timed()}
    ),
    "an event time out of range": Stop(
        sending(row(3, -(10**18))), "not in the years", "dead_letters", DEAD, {"build": timed()}
    ),
    "a key with a schema": Stop(
        send_an_avro_key,
        "the key is not text",
        'key_format="auto"',
        {"build": lambda job, topic: table(job, topic, key_format="auto")},
    ),
    "a key that is not the column": Stop(
        lambda topic: topic.send(("other", row(2, 2)[1])),
        "is not its `id`",
        "use `key_by`",
        {"build": lambda job, topic: job.stream(topic, "id long, v long").key_by("id"), "resets": True},
        {"build": stream},
    ),
    "topics with different partition counts": Stop(
        create_wider_topic,
        "not partitioned alike",
        "call `key_by`",
        {"build": joined_with_a_wider_topic(repartitions=True)},
        {"build": joined_with_a_wider_topic(repartitions=False)},
        [(1, 1)],
        has_first_run=False,
    ),
    "a foreign record in the state": Stop(write_to_the_changelog, "foreign records", "job.reset()", {"resets": True}),
    "a bad value": Stop(sending(("3", "text")), "not a JSON object", "dead_letters", DEAD),
    "no key": Stop(NO_KEY, "key is missing", "dead_letters", DEAD),
    "an unknown operation": Stop(UNKNOWN_OPERATION, "unknown format", "dead_letters", DEAD),
    "events of another format": Stop(
        sending(row(3, 3, **MAXWELL)),
        "Maxwell",
        "envelope `none`",
        {"build": lambda job, topic: table(job, topic, envelope="none")},
        rows=ALL_THREE,
    ),
    "a function that fails": Stop(sending(row(3, 3)), "raised", "dead_letters", DEAD, {"build": fails_at_three}),
    "no event time": Stop(
        sending(row(3, None)),
        "event time `v` is null",
        "dead_letters",
        DEAD,
        {"build": lambda job, topic: stream(job, topic, time="v")},
    ),
    "change events in a stream": Stop(
        sending(("1", {"op": "d", "before": {"id": 1}, "source": {}})),
        "has the changes of a database table",
        "job.table",
        {"build": table, "resets": True},
        {"build": stream},
        [(2, 2)],
        has_first_run=False,
    ),
    "a result that the topic rejects": Stop(
        lambda topic: (limit_topic("-out", 1000)(topic), sending(row(3, 3, text=RANDOM_TEXT))(topic)),
        "MESSAGE_TOO_LARGE",
        "dead_letters",
        DEAD,
        {"build": with_text},
    ),
    "too much state": Stop(
        sending(), "state_bytes_max", "raise the limit", {"state_bytes_max": 1 << 20}, mistake={"state_bytes_max": 1}
    ),
    "a sum that overflows": Stop(
        lambda topic: topic.send(row(1, 2**62), row(2, 2**62)),
        "cannot compute",
        "a float, and reset",
        {"build": summed_rows(pl.Float64), "resets": True},
        {"build": summed_rows(pl.Int64)},
        [(0, 2.0**63)],
    ),
    "added partitions": Stop(grow, "no longer fits its state", "job.reset()", {"resets": True}),
    "a key in another partition": Stop(
        grow,
        "not partitioned alike",
        "key_by('id')",
        {"build": summed(repartitions=True), "resets": True},
        {"build": summed(repartitions=False)},
        has_first_run=False,
    ),
    "a moved key": replace(MOVED, has_first_run=False),
    "retention before the first run": Stop(
        delete_unread_records,
        "may lack rows",
        'on_data_loss="deleted"',
        {"on_data_loss": "deleted"},
        rows=[(2, 2)],
        has_first_run=False,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("stop", JOB)
def test_a_job(pipeline: Pipeline, tmp_path: Path, stop: str) -> None:
    topic = Topic(pipeline, tmp_path)
    follow(topic, topic.job, JOB[stop])
