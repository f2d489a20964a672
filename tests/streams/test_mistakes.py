"""Jobs that are valid, but probably not what their author meant."""

from __future__ import annotations

import polars as pl
import pytest
from headwater import Broker, Producer, streams
from support.cluster import until
from support.stream_jobs import EVENTS, events, read, send


@pytest.mark.parametrize("ending", ["catch_up", "stop", "none"])
def test_fields_that_are_always_null(
    broker: Broker, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    monkeypatch.setattr("headwater.streams._mistakes._SAMPLE_SECONDS", 0 if ending == "none" else 1000)
    send(broker, "one", pl.DataFrame({"price": 1, "rare": [None, 1], "to": [{"city": "Oslo"}] * 2}))
    job = streams.Job("job", broker, batch_size=2 if ending == "none" else 1)
    job.stream("one", "prize long, rare long, to struct<city: string, citty: string>").to("out")
    with job:
        until(lambda: job.progress.records == 2)
        if ending == "catch_up":
            job.catch_up()
        if ending != "stop":
            until(lambda: "always null" in caplog.text)
    assert caplog.text.count("always null in the 2 records read from `one`: `prize`, `to.citty`;") == 1


def test_a_table_reports_fields_but_not_its_key_or_tombstones(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    table = streams.Job("job", broker).table("one", "id long, citty string", key="id")
    with Producer(broker) as producer:
        producer.send("one", None, key="1").result()
        table.state()
        assert not caplog.text
        producer.produce("one", '{"city": "Oslo"}', key="1")
    table.state()
    assert "from `one`: `citty`;" in caplog.text


@pytest.mark.parametrize(
    ("kind", "time", "warnings"),
    [("long", 1_714_554_000, 1), ("long", 1_714_554_000_000, 0), ("timestamp", 1_714_554_000, 0)],
)
def test_an_event_time_in_seconds(
    broker: Broker, caplog: pytest.LogCaptureFixture, kind: str, time: int, warnings: int
) -> None:
    send(broker, "one", events(*[("a", time, 0)] * 2))
    job = streams.Job("job", broker, batch_size=1)
    job.stream("one", f"t {kind}", time="t").to("out")
    job.catch_up()
    assert caplog.text.count("looks like seconds") == warnings
    if kind == "timestamp":
        assert read(broker, "out", "t string")["t"][0].startswith("2024-05-01")


def test_a_second_output_to_the_same_topic(caplog: pytest.LogCaptureFixture) -> None:
    job = streams.Job("job")
    one, two = job.stream("one", EVENTS), job.stream("two", EVENTS)
    table = job.table("names", "name string", key="k")
    one.join_table(table).to("out")
    two.join_table(table).to("out")
    one.to("other")
    assert not caplog.text
    one.key_by("k").filter(pl.col("v") > 1).to("out")
    assert "already writes rows of `one` to `out`" in caplog.text


def test_a_wrong_type_points_to_the_schema(broker: Broker) -> None:
    send(broker, "one", pl.DataFrame({"price": [1.5]}))
    job = streams.Job("job", broker)
    job.stream("one", "price long").to("out")
    with pytest.raises(streams.RecordError, match="hint: correct the job's schema"):
        job.catch_up()


def test_an_input_that_reaches_no_output(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    job = streams.Job("job", broker)
    job.stream("one", EVENTS, key="k").agg(n=streams.count())
    job.stream("two", EVENTS).to("out")
    job.start().stop()
    assert "reads `one`, but writes its results to no topic" in caplog.text
    assert "`two`" not in caplog.text


def test_a_key_without_the_rank(caplog: pytest.LogCaptureFixture) -> None:
    stream = streams.Job("job").stream("one", EVENTS, key="k")
    stream.top(1, by="v").to("best", key="k")
    stream.top(3, by="v").to("by-time", key=["k", "t"])
    assert not caplog.text
    stream.top(3, by="v").to("out", key="k")
    assert "lacks the rank" in caplog.text
