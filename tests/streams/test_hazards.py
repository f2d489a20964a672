"""Input and topics that could make a job lose data silently, stop without a remedy, or run out of memory."""

from __future__ import annotations

from contextlib import closing
from decimal import Decimal
from typing import Any

import headwater
import polars as pl
import pytest
from headwater import Admin, Broker, HeadwaterError, Producer, scan, streams
from headwater.errors import MisuseError
from headwater.streams._runner.changelog import Restoration
from headwater.streams._runner.topics import make_plan
from support.stream_jobs import EVENTS, create, events, read, send
from support.totals_job import add, changelog, totals
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore:.*open transaction")


@pytest.mark.long
@pytest.mark.parametrize(
    ("row", "reason", "keeps_value"),
    [
        (("a", 0, 5000), "MESSAGE_TOO_LARGE", True),
        (("a", 0, 50_000), "max.request.size", False),
        ((None, 0, 1), "without key", True),
        (("a", -1, 1), "1970", True),
        (("a", 2**50, 1), "INVALID_TIMESTAMP", True),
    ],
)
def test_a_result_that_its_topic_rejects(
    broker: Broker, monkeypatch: pytest.MonkeyPatch, row: Any, reason: str, keeps_value: bool
) -> None:
    monkeypatch.setattr("headwater.streams._runner.writer.RECORD_BYTES_MAX", 40_000)

    def job(**options: Any) -> streams.Job:
        job = streams.Job("job", broker, **options)
        stream = job.stream("one", EVENTS)
        stream.to("copy")
        stream.with_columns(text=pl.lit("").str.pad_end(pl.col("v"))).to("out", key="k", timestamp="t")
        return job

    Admin(broker).create_topic("out", topic_config={"max.message.bytes": 1000, "cleanup.policy": "compact"})
    send(broker, "one", events(("b", 0, 0), row, ("c", 0, 0)))
    with pytest.raises(streams.RecordError, match=f"`one`, partition 0, offset 1: .*`out`.*{reason}"):
        job().catch_up()
    progress = job(dead_letters="dead").catch_up()
    assert (progress.written, progress.dead_letters) == (5, 1)
    assert read(broker, "out", EVENTS)["k"].to_list() == ["b", "c"]
    assert len(read(broker, "copy", EVENTS)) == 3
    (letter,) = pl.DataFrame(headwater.scan("dead", broker, value_format="bytes")).to_dicts()
    assert {"key": "headwater.offset", "value": b"1"} in letter["headers"]
    assert bool(letter["value"]) == keeps_value
    assert ({"key": "headwater.truncated", "value": b"key,value"} in letter["headers"]) != keeps_value


def test_a_topic_that_rejects_everything_stops_the_job(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.streams._runner.writer._REJECTED_RECORDS_MAX", 2)
    Admin(broker).create_topic("out", topic_config={"cleanup.policy": "compact"})
    send(broker, "one", events(*[("a", 0, 0)] * 3))
    job = streams.Job("job", broker, dead_letters="dead")
    job.stream("one", EVENTS).to("out")
    with pytest.raises(streams.RecordError, match="more than 2 records"):
        job.catch_up()


def test_a_dead_letter_topic_that_accepts_nothing(broker: Broker) -> None:
    Admin(broker).create_topic("dead", topic_config={"max.message.bytes": 80})
    send(broker, "one", events(("a", 0, 0)))
    with pytest.raises(streams.RecordError, match=r"offset 0: .*`dead`"):
        totals(broker, dead_letters="dead")[0].catch_up()


def dead_letters(broker: Broker) -> list[headwater.Record]:
    return list(headwater.Topic("dead", broker).head(100))


@pytest.mark.long
@pytest.mark.parametrize("gap", [0, 10_000])
def test_dead_letters_keep_their_headers(broker: Broker, monkeypatch: pytest.MonkeyPatch, gap: int) -> None:
    monkeypatch.setattr("headwater.streams._runner.dead_letters._GAP_OFFSETS_MAX", gap)
    Admin(broker).create_topic("out", topic_config={"cleanup.policy": "compact"})
    # These fail in the decoder, not at all, after `key_by`, and in the output topic.
    values = ["bad", '{"k":"a","v":1}', '{"k":"a","v":1000}', '{"v":1}'] * 2
    sent = {(p, o): [("trace", bytes([255, p, o])), ("trace", None)] for p in (0, 1) for o in range(len(values))}
    with Producer(broker) as producer:
        for (partition, offset), headers in sent.items():
            producer.send("two", values[offset], headers=headers, partition=partition).result()
    job = streams.Job("job", broker, dead_letters="dead", config={"max_partition_fetch_bytes": 1} if not gap else {})
    stream = job.stream("two", "k string, v long, headers string").key_by("k")
    stream.with_columns(pl.col("v").cast(pl.Int8)).to("out")
    progress = job.catch_up()
    letters = dead_letters(broker)
    assert progress.dead_letters == len(letters) == 12
    for letter in letters:
        added = dict(letter.headers[2:])
        assert list(added) == [f"headwater.{name}" for name in ("error", "topic", "partition", "offset")]
        assert list(letter.headers[:2]) == sent[int(added["headwater.partition"]), int(added["headwater.offset"])]


def test_a_dead_letter_gets_no_headers_from_a_recreated_topic(broker: Broker) -> None:
    def write(trace: str) -> None:
        with Producer(broker) as producer:
            producer.produce("one", "{}", headers=[("trace", trace)])

    def fail(rows: pl.DataFrame) -> pl.DataFrame:
        if len(rows):
            Admin(broker).delete_topics("one")
            Admin(broker).create_topic("one", partitions=1)
            write("new")
            raise ValueError
        return rows

    write("old")
    job = streams.Job("job", broker, dead_letters="dead")
    job.stream("one", "v long").map_batches(fail).to("out")
    with pytest.raises(HeadwaterError, match="recreated"):
        job.catch_up()
    assert scan("dead", broker).count() == 0


def test_a_dead_letter_says_what_it_lacks(broker: Broker) -> None:
    def fail(rows: pl.DataFrame) -> pl.DataFrame:
        if len(rows):
            Admin(broker).delete_records({("one", 0): 1})
            raise ValueError
        return rows

    Admin(broker).create_topic("dead", topic_config={"max.message.bytes": 1000})
    with Producer(broker) as producer:
        for value in ("{}", "x" * 2000):
            producer.produce("one", value, headers=[("trace", b"1")])
        producer.produce("one", "bad", headers=[("trace", bytes(2000))])
    job = streams.Job("job", broker, dead_letters="dead")
    job.stream("one", EVENTS).map_batches(fail).to("out")
    job.catch_up()
    letters = [(dict(letter.headers), letter.value) for letter in dead_letters(broker)]
    found = {of["headwater.offset"]: (value, of.get("trace"), of["headwater.truncated"]) for of, value in letters}
    row = b'{"k":null,"t":null,"v":null}'
    assert found == {b"0": (row, None, b"headers"), b"1": (b"", b"1", b"value"), b"2": (b"", None, b"value,headers")}


def test_the_dead_letter_of_an_aggregated_row_names_no_record(broker: Broker) -> None:
    job, result = totals(broker, dead_letters="dead")
    result.with_columns(pl.col("v").cast(pl.Int8)).to("small")
    add(broker, 1000)
    job.catch_up()
    (letter,) = dead_letters(broker)
    assert (letter.value, list(dict(letter.headers))) == (b'{"k":"a","v":1000}', ["headwater.error"])


def test_state_is_never_set_aside(broker: Broker) -> None:
    job, _ = totals(broker, dead_letters="dead")
    job.catch_up()
    Admin(broker).alter_topic_config("job-changelog", {"max.message.bytes": 1000})
    add(broker, 1, ["a" * 2000])
    with pytest.raises(streams.StateError, match="job-changelog"):
        job.catch_up()


def test_a_key_that_changes_its_partition_between_runs(broker: Broker) -> None:
    job, _ = totals(broker, "two")
    send(broker, "two", events(("a", 0, 0)), key="k", partition="v")
    job.catch_up()
    send(broker, "two", events(("a", 0, 1)), key="k", partition="v")
    with pytest.raises(MisuseError, match=r"(?s)'a'.*partition 1.*key_by"):
        job.catch_up()


@pytest.mark.parametrize("batch_size", [100, 1000])
def test_every_key_of_a_table_is_checked(broker: Broker, batch_size: int) -> None:
    rows = [(f"{part}-{n}", 0, part) for part in (0, 1) for n in range(300)]
    send(broker, "two", events(*rows, ("a", 0, 0), ("a", 0, 1)), key="k", partition="v", timestamp="t")
    with pytest.raises(MisuseError, match="'a' of `two` is in the partitions 0 and 1"):
        streams.Job("job", broker, batch_size=batch_size).table("two", EVENTS, key="k").state()


def test_a_table_is_read_while_the_stream_is_silent(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.streams._runner.session._TABLE_READ_SECONDS", 0.05)
    job = streams.Job("job", broker)
    job.stream("two", EVENTS).join_table(job.table("one", EVENTS, key="k")).to("out")
    add(broker, 1, "ab")
    with job, Producer(broker) as producer:
        assert job.catch_up().state_rows == 2
        producer.send("one", None, key="a").result()
        until(lambda: job.progress.state_rows == 1)


def test_a_table_that_has_lost_records_is_reported(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    add(broker, 1, "ab")
    Admin(broker).delete_records({("one", 0): 1})
    streams.Job("job", broker).table("one", EVENTS, key="k").state()
    assert "the table `one` may lack rows" in caplog.text


def test_state_is_not_read_up_to_the_middle_of_a_commit(broker: Broker) -> None:
    job, _ = totals(broker)
    add(broker, 1, "ab")
    job.catch_up()
    first, second = (
        {"key": key, "value": value.replace(b'"v":1', b'"v":5')}
        for key, value in changelog(broker).select("key", "value").rows()[-2:]
    )
    with Producer(broker, transactional_id="owner") as owner, Admin(broker) as admin:
        with owner.transaction():
            owner.send("job-changelog", **first).result()
            restoration = Restoration(admin, job._settings, make_plan(admin, job._nodes), [0])
            assert not restoration.poll(print)
            owner.send("job-changelog", **second)
        with closing(restoration):
            until(lambda: restoration.poll(print))
    assert restoration.tasks[0].stores["agg-1"].rows()["v"].to_list() == [5, 5]


@pytest.mark.long
@pytest.mark.parametrize("in_background", [False, True])
def test_a_partition_that_keeps_windows_open_is_named(
    broker: Broker, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, in_background: bool
) -> None:
    job = streams.Job("job", broker)
    job.stream("two", EVENTS, time="t").key_by("k").window("1s", grace="0s").agg(n=streams.count()).to("out")
    send(broker, "two", events(("a", 0, 0), ("a", 5000, 0)), partition="v")
    if in_background:
        monkeypatch.setattr("headwater.streams._runner.instance._WAITING_WARNING_MS", 0)
        with job:
            until(lambda: "windows stay open" in caplog.text)
    else:
        job.catch_up()
    assert job.progress.waiting_for == ("two-1",)
    assert caplog.text.count("windows stay open until newer events arrive in two-1") == 1
    send(broker, "two", events(("a", 5000, 1)), partition="v")
    assert (job.catch_up().written, job.progress.waiting_for) == (1, ())


def test_catching_up_follows_rows_through_an_output_topic(broker: Broker) -> None:
    create(broker, middle=1)
    job = streams.Job("job", broker)
    job.stream("one", EVENTS, key="k").key_by("k").to("middle")
    result = job.stream("middle", EVENTS, key="k").agg(v=streams.sum("v"))
    with job:
        add(broker, 1)
        assert job.catch_up().records == 2
    assert result.state().rows() == [("a", 1)]


def keyed(schema: str = EVENTS, **options: Any) -> streams.Stream:
    return streams.Job("job", **options).stream("in", schema, key="k", time="t")


@pytest.mark.parametrize("name", ["@id", "@until", "@reason", "@to"])
def test_fields_are_not_mistaken_for_hidden_columns(name: str) -> None:
    rows = pl.DataFrame({"k": "a", "t": 0, name: "mine"})
    assert keyed(f"t long, `{name}` string").key_by("k").deduplicate(within="1s").test(rows).equals(rows)


def test_a_sum_of_decimals_does_not_wrap_around() -> None:
    rows = pl.DataFrame({"k": "a", "t": 0, "v": [Decimal(9 * 10**37)] * 4})
    with pytest.raises(streams.StateError, match="sum"):
        keyed("t long, v decimal(38,0)").agg(v=streams.sum("v")).test(rows)


def test_a_panic_of_polars_names_its_record() -> None:
    years = keyed().select(pl.col("v").cast(pl.Datetime("ms")).dt.to_string("%Y"))
    with pytest.raises(streams.RecordError, match="offset 1"):
        years.test(events(("a", 0, 0), ("a", 0, 2**62)))


def test_one_batch_cannot_multiply_beyond_the_memory_limit() -> None:
    stream = keyed(state_bytes_max=1_000_000)
    with pytest.raises(streams.StateError, match=r"90,000 pairs.*hot"):
        stream.join(stream, within="1s", grace="1s").test(events(*[("hot", 0, 0)] * 300, ("cold", 0, 0)))
    with pytest.raises(streams.StateError, match="state_bytes_max"):
        stream.window("1d", every="1s", grace="0s").agg(n=streams.count()).test(events(("a", 0, 0)))


def test_mistakes_in_outputs_are_rejected() -> None:
    stream = keyed()
    stream.to("out")
    stream.to("out", key="v")
    with pytest.raises(MisuseError, match="twice"):
        stream.to("out")
    with pytest.raises(MisuseError, match="has the type String"):
        stream.to("other", timestamp="k")
    with pytest.raises(MisuseError, match="own dead letters"):
        keyed(dead_letters="in")
