"""The keys of results, and the records that make others late."""

from __future__ import annotations

import json
from typing import Any

import headwater
import polars as pl
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from headwater import Broker, streams
from support.stream_jobs import EVENTS, create, events, read, send

pytestmark = pytest.mark.filterwarnings("error:.*value_schema.* has the field")
HOUR = 3_600_000
DAY = 86_400_000


@pytest.mark.long
def test_each_window_has_its_own_key_and_a_second_job_reads_them(
    broker: Broker, caplog: pytest.LogCaptureFixture
) -> None:
    create(broker, wide=5)
    send(broker, "two", events(*((k, day * DAY, 1) for day in range(20) for k in "abcd")), key="k")
    job = streams.Job("job", broker)
    daily = job.stream("two", EVENTS, key="k", time="t").window("1d", grace="0s").agg(n=streams.count())
    outputs = {
        "out": daily,
        "wide": daily,
        "renamed": daily.select("n", shop="k", day="window_start"),
        "joined": daily.join_table(job.table("one", "v long", key="k"), how="left"),
        "moved": daily.key_by("n"),
    }
    for topic, stream in outputs.items():
        stream.to(topic)
    daily.to("latest", key="k")
    assert caplog.text.count("lacks the window") == 1
    job.catch_up(close_windows=True)
    for topic in outputs:
        keys = pl.DataFrame(headwater.scan(topic, broker, value_format="bytes"))["key"]
        assert keys.n_unique() == len(keys) == 80
        assert keys.min() == b'{"k":"a","window_start":"1970-01-01T00:00:00Z","window_end":"1970-01-02T00:00:00Z"}'

    second = streams.Job("second", broker)
    for topic, time in {"out": "window_start", "renamed": "day"}.items():
        results = second.stream(topic, outputs[topic].schema, key="k", time=time)
        results.window("10d", grace="0s").agg(n=streams.sum("n")).to("sums")
    totals = second.stream("wide", "n long", key="k").agg(n=streams.sum("n"))
    assert second.catch_up(close_windows=True).late == 0
    assert read(broker, "sums", "n long")["n"].to_list() == [10] * 16
    assert totals.state().rows() == [(k, 20) for k in "abcd"]
    with pytest.raises(streams.RecordError, match="must list all fields"):
        second.table("out", "n long", key="k").state()


def counts(broker: Broker, **options: Any) -> streams.Job:
    job = streams.Job("job", broker, **options)
    job.stream("one", "k string, t long", time="t").key_by("k").window("1m", grace="0s").agg(n=streams.count()).to(
        "out"
    )
    return job


READINGS = events(("good", 0, 0), ("fast", 2 * HOUR, 0), *(("good", n, n) for n in range(1, 100)))


def test_a_fast_device_is_found_by_the_timestamp_of_its_record_however_old_that_is(broker: Broker) -> None:
    send(broker, "one", READINGS, timestamp="v")
    with pytest.raises(streams.RecordError, match=r"offset 1: .*`future`"):
        counts(broker).catch_up()
    progress = counts(broker, dead_letters="dead").catch_up(close_windows=True)
    assert (progress.dead_letters, progress.late) == (1, 0)
    assert read(broker, "out", "k string, n long").rows() == [("good", 100)]


def test_the_record_that_made_others_late_is_named_after_a_restart(
    broker: Broker, caplog: pytest.LogCaptureFixture
) -> None:
    for rows in (READINGS[:2], READINGS[2:]):
        send(broker, "one", rows.with_columns(id=pl.format("id-{}", "k")), key="id")
        progress = counts(broker).catch_up()
    assert progress.late == 99
    assert "offset 1 (key 'id-fast', k 'fast') moved the clock of `one-0` ahead by 1:59:59" in caplog.text
    counts(broker).catch_up(close_windows=True)
    send(broker, "one", READINGS[1])
    counts(broker).catch_up()
    assert "1 row is late, because `idle` or `close_windows` moved the clock" in caplog.text


def test_deduplication_reports_a_clock_that_has_jumped(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    send(broker, "one", events(("fast", 2 * HOUR, 0), ("good", 0, 0), ("good", HOUR, 0)), key="k")
    job = streams.Job("job", broker)
    job.stream("one", EVENTS, key="k", time="t").deduplicate(within="10s").to("out")
    assert job.catch_up().late == 1
    assert "offset 0 (key 'fast')" in caplog.text


def test_fields_keep_their_names(broker: Broker) -> None:
    fields = {"key": 1, "value": 2, "topic": 3, "partition": 4, "offset": 5, "timestamp": 6, "id": 7, "ID": 8}
    send(broker, "one", pl.DataFrame([fields | {"__timestamp": 9}]))
    job = streams.Job("job", broker)
    job.stream("one", dict.fromkeys([*fields, "__offset", "__timestamp"], "long") | {"__topic": "string"}).to("out")
    job.catch_up()
    written = json.loads(pl.DataFrame(headwater.scan("out", broker, value_format="bytes"))["value"].item())
    assert written == fields | {"__offset": 0, "__timestamp": 9, "__topic": "one"}


def test_the_type_of_a_record(broker: Broker) -> None:
    send(broker, "one", pl.DataFrame({"offset": [1]}), value_format="avro")
    name = pl.DataFrame(headwater.scan("one", broker, value_format="avro", columns=["__type"])).item()
    job = streams.Job("job", broker)
    job.stream("one", "__type string, offset long", value_format="avro").to("two")
    job.stream("two", "__type string, offset long").to("out")
    job.catch_up()
    assert json.loads(pl.DataFrame(headwater.scan("out", broker, value_format="bytes"))["value"].item()) == {
        "__type": name,
        "offset": 1,
    }


@pytest.mark.long
def test_an_inferred_schema_keeps_the_types_of_records_apart(broker: Broker) -> None:
    with headwater.Producer(broker) as producer, SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        for name in ("Paid", "Refunded"):
            text = json.dumps({"type": "record", "name": name, "fields": [{"name": "id", "type": "long"}]})
            producer.produce("one", registry.register_schema(name, Schema(text, "AVRO")).to_bytes(5, "big") + b"\2")
    job = streams.Job("job", broker)
    schema = headwater.infer_schema("one", broker, value_format="avro")
    result = job.stream("one", schema, value_format="avro").key_by("__type").agg(n=streams.count())
    job.catch_up()
    assert result.state().rows() == [("Paid", 1), ("Refunded", 1)]
