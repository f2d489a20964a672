"""Jobs that are valid, but probably not what their author meant."""

from __future__ import annotations

import json
import re
from typing import Any

import polars as pl
import pytest
from headwater import Broker, Producer, streams
from headwater.errors import MisuseError
from headwater.streams._runner import changelog
from support.stream_jobs import EVENTS, create, events, read_current, send
from support.waiting import until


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


def test_an_event_time_in_seconds(broker: Broker) -> None:
    def years(kind: str) -> list[int]:
        job = streams.Job(re.sub(r"\W", "", kind), broker)
        days = job.stream("one", f"t {kind}", time="t").key_by().window("1d", grace=0).agg(n=streams.count())
        job.catch_up()
        return days.state()["window_start"].dt.year().to_list()

    send(broker, "one", events(("a", 1_714_554_000, 0)))
    with pytest.raises(MisuseError, match="looks like seconds"):
        years("long")
    assert (years("timestamp"), years("timestamp[ms]")) == ([2024], [1970])


def test_a_second_output_to_the_same_topic(caplog: pytest.LogCaptureFixture) -> None:
    job = streams.Job("job")
    one = job.stream("one", EVENTS)
    two = job.stream("two", EVENTS)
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


@pytest.mark.long
@pytest.mark.parametrize("batch_size", [1, 10])
def test_rows_of_a_table_with_the_same_record_key(
    broker: Broker, caplog: pytest.LogCaptureFixture, batch_size: int
) -> None:
    send(broker, "one", events(("a", 1, 5), ("a", 2, 6), ("b", 3, 7), ("b", 3, 8)))
    job = streams.Job("job", broker, batch_size=batch_size)
    totals = job.stream("one", EVENTS).key_by("k", "t").agg(total=streams.sum("v"))
    totals.to("by-part", key="k")
    totals.to("by-distinct-part", key="t")
    totals.with_columns(copy=pl.concat_list(1, 2)).explode("copy").to("exploded")
    totals.with_columns(copy=pl.concat_list(1, 2)).explode("copy").to("by-copy", key=["k", "t", "copy"])
    job.catch_up()
    assert sorted(re.findall(r"several rows have the same key in `(.+?)`", caplog.text)) == ["by-part", "exploded"]


def by_email(broker: Broker, *changes: tuple[int, str | None]) -> dict[str, int]:
    """Applies changes of users in four tasks, and returns the user of each address in the output."""
    with Producer(broker) as producer:
        for id, email in changes:
            producer.produce("users", email and json.dumps({"id": id, "email": email}), key=str(id))
    job = streams.Job("job", broker)
    job.table("users", "id long, email string", key="id").to("by-email", key="email")
    job.catch_up()
    return dict(read_current(broker, "by-email", "email string, id long").rows())


@pytest.mark.long
def test_a_record_key_passes_to_a_row_of_another_task(broker: Broker) -> None:
    create(broker, users=4)
    by_email(broker, *((id, f"a{id}") for id in range(20)))
    assert by_email(broker, *((id, f"a{id + 1}") for id in range(20))) == {f"a{id + 1}": id for id in range(20)}


@pytest.mark.long
def test_rows_of_different_tasks_with_the_same_record_key(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    create(broker, users=4)
    # These ids are in different partitions.
    by_email(broker, (0, "a"))
    assert "same key" not in caplog.text
    assert by_email(broker, (1, "a")) == {"a": 1}
    assert "several rows have the same key in `by-email`" in caplog.text
    assert by_email(broker, (1, None)) == {"a": 0}
    assert by_email(broker, (0, None)) == {}


@pytest.mark.long
def test_merged_tables_and_windows_with_the_same_record_key(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    create(broker, wide=3, narrow=1)
    job = streams.Job("job", broker)
    rows = [job.stream(topic, EVENTS, key="k", time="t") for topic in ("wide", "narrow")]
    first, second = (each.agg(total=streams.sum("v")) for each in rows)
    first.merge(second).to("merged")
    windows = rows[1].key_by("v").window("1s", emit="updates", grace="0s").agg(n=streams.count())
    windows.to("by-window", key="window_start")
    for topic, value in [("wide", 1), ("narrow", 2), ("narrow", 3)]:
        send(broker, topic, events(("a", 1, value)), key="k")
        job.catch_up()
    assert set(re.findall(r"several rows have the same key in `(.+?)`", caplog.text)) == {"by-window", "merged"}
    job.catch_up(close_windows=True)
    # Only the two totals are left: in their aggregation, in their repartition, and in their output.
    assert job.progress.state_rows == 6


@pytest.mark.long
def test_a_changed_transformation_of_a_table(
    broker: Broker, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def warns(limit: int = 1, function: Any = lambda rows: rows, event_limit: int = 0) -> bool:
        caplog.clear()
        job = streams.Job("job", broker)
        rows = job.stream("one", EVENTS, key="k").filter(pl.col("v") > event_limit)
        totals = rows.agg(total=streams.sum("v")).with_columns([pl.col("k").alias("name")], two=pl.col("total") * 2)
        totals.filter(pl.col("total") > limit).map_batches(function).to("out")
        job.start().stop()
        return "only at the row's next change" in caplog.text

    send(broker, "one", events(("a", 1, 5)), key="k")
    assert not warns()
    assert not warns(function=lambda rows: rows, event_limit=3)
    assert warns(limit=9)
    assert warns(function=lambda rows: rows.filter(pl.col("total") > 9))
    streams.Job("job", broker).reset()
    assert not warns(limit=9)
    monkeypatch.setattr("platform.python_version", lambda: "4.0")
    assert warns(limit=5)
    assert not warns(limit=5)
    assert warns(limit=6)


def test_the_rows_of_a_table_have_no_first_or_last() -> None:
    totals = streams.Job("job").stream("one", EVENTS, key="k").agg(total=streams.sum("v"))
    with pytest.raises(MisuseError, match="hint: use `min_by` or `max_by`"):
        totals.key_by().agg(newest=streams.last("total"))


def test_placeholders_and_bad_records_in_test_data(caplog: pytest.LogCaptureFixture) -> None:
    stream = streams.Job("job", dead_letters="bad").stream("one", "text string", changes="all")
    stream.test(pl.DataFrame({"text": ["short"]}))
    assert not caplog.text
    stream.select(pl.col("text").cast(pl.Int64)).test(pl.DataFrame({"text": ["1", "__debezium_unavailable_value"]}))
    assert "has placeholders for unchanged large values of `text`" in caplog.text
    assert "bad records in the test data: 1;" in caplog.text


def test_a_state_that_changes_during_a_long_read(
    broker: Broker, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    send(broker, "one", events(("a", 1, 5)), key="k")
    job = streams.Job("job", broker)
    totals = job.stream("one", EVENTS, key="k").agg(total=streams.sum("v"))
    job.catch_up()
    monkeypatch.setattr(changelog, "SNAPSHOT_MS", 0)
    totals.state()
    assert "may lack rows" not in caplog.text
    close = changelog.Restoration.close

    def change_and_close(restoration: changelog.Restoration) -> None:
        monkeypatch.setattr(changelog.Restoration, "close", close)
        close(restoration)
        send(broker, "one", events(("a", 2, 5)), key="k")
        job.catch_up()

    monkeypatch.setattr(changelog.Restoration, "close", change_and_close)
    totals.state()
    assert "may lack rows" in caplog.text
