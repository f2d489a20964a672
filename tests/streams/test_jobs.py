"""Jobs on a broker. Links name reports of the same situation in other stream processors."""

from __future__ import annotations

import json
import random
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pytest
from headwater import Admin, Broker, Producer, streams
from headwater.errors import MisuseError
from support.server import QUICK_GROUPS
from support.stream_jobs import EVENTS, check_flights_job, create, events, flights_and_weather, flights_job, read, send
from support.totals_job import add, changelog, stuck_instance, totals
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore:.*open transaction", "error:.*value_schema.* has the field")


@pytest.fixture
def through_topics(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes a single instance use its repartition topics, as several do."""
    monkeypatch.setattr("headwater.streams._runner.session.Session._can_bypass", lambda *_: False)


@pytest.mark.long
@pytest.mark.usefixtures("through_topics")
def test_flights_with_restarts_and_partitions_that_arrive_one_after_another(broker: Broker) -> None:
    # https://github.com/volga-project/volga/issues/169, https://github.com/quixio/quix-streams/issues/1116
    flights, weather = flights_and_weather(3)
    create(broker, flights=3, weather=3)
    send(broker, "weather", weather, key="origin")
    for part in range(3):
        send(broker, "flights", flights.filter(part=part), partition="part")
        flights_job(broker, batch_size=400).catch_up(close_windows=part == 2)
    check_flights_job(broker, flights, weather)
    assert headwater.scan("delays-repartition-1", broker).count() == 0


@pytest.mark.long
def test_state_moves_between_instances(broker: Broker) -> None:
    # https://github.com/robinhood/faust/issues/658, https://github.com/robinhood/faust/pull/542
    (first, result) = totals(broker, "two")
    (second, _) = totals(broker, "two")
    with first.start():
        add(broker, 1, "abcdef", "two")
        first.catch_up()
        with second.start():
            until(lambda: len(first.progress.partitions) == len(second.progress.partitions) == 1)
            add(broker, 10, "abcdef", "two")
            first.catch_up()
            assert result.state()["v"].to_list() == [11] * 6
            lag = Admin(broker).lag("job")
            assert (lag.total, lag.exact) == (0, True)
            # An instance without a partition also returns.
            totals(broker, "two")[0].catch_up()
            with pytest.raises(MisuseError, match="is running"):
                totals(broker)[0].reset()
        add(broker, 100, "abcdef", "two")
        first.catch_up()
    assert sorted(read(broker, "out", "v long")["v"]) == [1] * 6 + [11] * 6 + [111] * 6


@pytest.mark.long
def test_a_paused_instance_writes_nothing_after_it_was_replaced(
    broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    # It must also recover if the wait before a retry is longer than `batch_timeout`.
    monkeypatch.setattr("headwater._runtime.worker.BACKOFF_SECONDS_MIN", 4)
    with stuck_instance(broker, batch_timeout="3s") as old:
        add(broker, 10)
        totals(broker)[0].catch_up()
    with old:
        add(broker, 100)
        old.catch_up()
    assert read(broker, "out", "v long")["v"].to_list() == [11, 111]


@pytest.mark.long
@pytest.mark.parametrize(("outcome", "total"), [("commit", 15), ("abort", 11)])
def test_restoring_waits_for_an_open_transaction(broker: Broker, outcome: str, total: int) -> None:
    # https://github.com/faust-streaming/faust/issues/47
    job, _ = totals(broker)
    add(broker, 1)
    job.catch_up()
    key, value = changelog(broker).select("key", "value").row(-1)
    with Producer(broker, transactional_id="previous") as previous:
        previous.init_transactions()
        previous.begin_transaction()
        previous.send("job-changelog", value.replace(b'"v":1', b'"v":5'), key=key).result()
        add(broker, 10)
        with job:
            until(lambda: "open transaction" in str(job.progress.blocked_by))
            assert "`job-changelog-0`" in job.progress.blocked_by
            assert job.progress.state == "restoring"
            getattr(previous, f"{outcome}_transaction")()
            job.catch_up()
    assert read(broker, "out", "v long")["v"].to_list() == [1, total]


def test_a_compacted_changelog_and_expired_offsets(broker: Broker) -> None:
    # https://github.com/faust-streaming/faust/issues/176, https://github.com/quixio/quix-streams/issues/1017
    job, result = totals(broker)
    with job:
        eager = {"segment.ms": 1, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 0, "min.compaction.lag.ms": 0}
        Admin(broker).alter_topic_config("job-changelog", eager)
        for _ in range(5):
            add(broker, 1)
            job.catch_up()
    until(lambda: len(changelog(broker)) <= 7)
    Admin(broker).delete_groups("job")
    add(broker, 1)
    assert job.catch_up().records == 1
    assert result.state().rows() == [("a", 6)]


def test_a_commit_writes_only_what_changed(broker: Broker) -> None:
    job, _ = totals(broker)
    add(broker, 1, range(5000))
    with job:
        assert job.catch_up().state_rows == 5000
        before = len(changelog(broker))
        add(broker, 1, [7])
        job.catch_up()
    assert changelog(broker)["key"][before:].to_list() == [b"checkpoint", b'agg-1/{"0":"7"}']


@pytest.mark.long
def test_all_types_survive_a_restart(broker: Broker) -> None:
    values = {
        "nan": pl.lit(float("nan")),
        "fraction": pl.lit(0.1 + 0.2),
        "bytes": pl.lit(b"\xff\x00"),
        "money": pl.lit(Decimal("12345678901234567890.12")),
        "nanoseconds": pl.lit(-123456789).cast(pl.Datetime("ns", "Europe/Berlin")),
        "duration": pl.lit(timedelta(days=1)),
        "category": pl.lit("x").cast(pl.Categorical),
        "unsigned": pl.lit(2**64 - 1, pl.UInt64),
        "nested": pl.struct(days=pl.concat_list(pl.lit(date(2013, 1, 1))), none=pl.lit(None, pl.Int8)),
        "null": pl.lit(None),
    }
    job = streams.Job("job", broker)
    stream = job.stream("two", EVENTS).with_columns(**values).key_by("category", "nanoseconds")
    result = stream.agg(total=streams.sum("money"), **{f"first {name}": streams.first(name) for name in values})
    top = stream.top(2, by="money").top(1, by="rank", rank="again")
    distinct = {f"distinct {name}": streams.count_distinct(name) for name in values}
    counts = [stream.agg(**distinct), stream.session("1d").agg(**distinct)]
    for _ in range(2):
        add(broker, 1, topic="two")
        job.catch_up()
    expected = pl.select(**{f"first {name}": value for name, value in values.items()}, total=values["money"] * 2)
    assert result.state()[expected.columns].equals(expected)
    assert top.state().select(*values, "rank").equals(pl.select(**values, rank=2))
    for each in counts:
        assert each.state().select(*distinct).rows() == [tuple(int(name != "null") for name in values)]


def test_a_table_is_read_first_and_follows_updates_and_deletions(broker: Broker) -> None:
    job = streams.Job("job", broker.bootstrap_servers)
    names = job.table("two", "id int, name string", key="id")
    stream = job.stream("one", EVENTS)
    stream.join_table(names, on="v").to("inner")
    stream.join_table(names, on="v", how="left").to("left")
    rows = events(("a", 0, 1), ("a", 0, 2), ("a", 0, 3), ("a", 0, None))
    send(broker, "one", rows)
    with Producer(broker) as producer:
        producer.produce_many("two", ['{"name":"x"}', '{"name":"y"}'], ["1", '{"id":2}'])
    with job:
        job.catch_up()
        with Producer(broker) as producer:
            producer.produce_many("two", ['{"name":"z"}', None, "{}"], ["1", '{"id":2}', "3"])
        send(broker, "one", rows)
        job.catch_up()
    assert sorted(read(broker, "inner", "v long, name string").rows()) == [(1, "x"), (1, "z"), (2, "y"), (3, None)]
    assert len(read(broker, "left", "v long")) == 8
    assert names.state().rows() == [(1, "z"), (3, None)]


def test_topics_that_are_not_partitioned_alike(broker: Broker) -> None:
    def joined(topic: str, *, repartition: bool) -> streams.Job:
        job = streams.Job(f"{topic}-{repartition}", broker)
        left, right = (job.stream(name, EVENTS, key="k", time="t") for name in ("two", topic))
        left.join(right.key_by("k") if repartition else right, within="1s", grace="1s").to("out")
        return job

    create(broker, custom=2)
    add(broker, 1, "abcdef", "two")
    for topic in ("one", "custom"):
        send(broker, topic, events(*((key, 0, 0) for key in "abcdef")), key="k", partition="v")
        with pytest.raises(MisuseError, match=r"not partitioned alike.*\nhint: call `key_by"):
            joined(topic, repartition=False).catch_up()
        progress = joined(topic, repartition=True).catch_up(close_windows=True)
        assert (progress.written, progress.state_rows) == (6, 0)


@pytest.mark.long
def test_idle_partitions_close_windows_but_a_backlog_is_not_idle(broker: Broker) -> None:
    # https://github.com/quixio/quix-streams/issues/790
    job = streams.Job("job", broker, idle="50ms", batch_size=1)
    job.stream("two", EVENTS, time="t").key_by("k").window("1s", grace="0s").agg(n=streams.count()).to("out")
    send(broker, "two", events(*(("a", 100 * n, 0) for n in range(20))), partition="v")
    with job:
        until(lambda: job.progress.written == 2)
    send(broker, "two", events(("a", 0, 1)), partition="v")
    assert job.catch_up().late == 1
    assert read(broker, "out", "n long")["n"].to_list() == [10, 10]


@pytest.mark.long
@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        ("a", b"\xff{", "JSON"),
        ("a", b'{"v":1}', "`t` is null"),
        ("a", b'{"t":99999999999999,"v":1}', "`future`"),
        ("a", b'{ "other": [], "t": -99999999999999999}', "years 1 to 9999"),
        (b"\xff", b'{"t":0,"v":1}', "key is missing"),
        ("a", b'{"k":"b","t":0,"v":1}', "not its `k`"),
        ("a", b'{"k":"a","t":0,"v":0}', "ZeroDivisionError"),
    ],
)
def test_a_bad_record_stops_the_job_or_is_set_aside(broker: Broker, key: Any, value: bytes, reason: str) -> None:
    def divide(batch: pl.DataFrame) -> pl.DataFrame:
        return batch.with_columns(v=pl.Series([6 // v for v in batch["v"]], dtype=pl.Int64))

    def job(**options: Any) -> streams.Job:
        job = streams.Job("job", broker, **options)
        stream = job.stream("one", EVENTS, key="k", time="t").key_by("k").map_batches(divide)
        stream.window("1s", grace="0s").agg(v=streams.sum("v")).to("out")
        return job

    with Producer(broker) as producer:
        producer.produce_many("one", ['{"t":0,"v":2}', None, value, '{"t":0,"v":3}'], ["a", "a", key, "a"])
    with pytest.raises(streams.RecordError, match=f"topic `one`, partition 0, offset 2: .*{reason}"):
        job().catch_up()
    assert job(dead_letters="dead").catch_up(close_windows=True).dead_letters == 1
    assert read(broker, "out", "v long").rows() == [(5,)]
    (letter,) = pl.DataFrame(headwater.scan("dead", broker, value_format="bytes")).to_dicts()
    assert letter["value"] == value
    assert {"key": "headwater.offset", "value": b"2"} in letter["headers"]


def test_the_memory_limit_loses_nothing(broker: Broker) -> None:
    add(broker, 1, range(1000))
    with pytest.raises(streams.StateError, match="`agg-1`, but `state_bytes_max` is 10,000"):
        totals(broker, state_bytes_max=10_000)[0].catch_up()
    assert totals(broker)[0].catch_up().state_rows == 1000


def test_a_changed_job_is_rejected_until_it_is_reset(broker: Broker) -> None:
    add(broker, 2, "aa")
    totals(broker)[0].catch_up()
    job = streams.Job("job", broker)
    result = job.stream("one", EVENTS, key="k").agg(v=streams.max("v"))
    result.to("out")
    with pytest.raises(streams.StateError, match=r"(?s)sum\(v\).*max\(v\).*reset"):
        job.catch_up()
    job.reset()
    assert result.state().is_empty()
    job.catch_up()
    assert result.state().rows() == [("a", 2)]


def test_changes_of_topics_are_reported(broker: Broker) -> None:
    # https://github.com/quixio/quix-streams/issues/1114, https://github.com/faust-streaming/faust/issues/597
    (job, _) = totals(broker)
    admin = Admin(broker)
    job.catch_up()
    add(broker, 1, "aaa")
    admin.delete_records({("one", 0): 2})
    with pytest.raises(headwater.errors.OffsetError, match="one-0: offsets 0 to 1 were deleted"):
        job.catch_up()
    assert totals(broker, on_data_loss="warn")[0].catch_up().records == 1
    admin.delete_topics("one")
    create(broker, one=1)
    add(broker, 1, "aaaa")
    with pytest.raises(headwater.errors.DataLossError, match=r"(?s)recreated.*job\.reset"):
        job.catch_up()
    admin.create_partitions("one", 2)
    with pytest.raises(streams.StateError, match=r"stored: .*1 partitions\n  now: .*2 partitions"):
        job.catch_up()


def test_a_deleted_changelog_is_reported(broker: Broker) -> None:
    job, _ = totals(broker)
    job.catch_up()
    Admin(broker).delete_topics("job-changelog")
    with pytest.raises(streams.StateError, match="does not exist"):
        job.catch_up()


def test_a_job_without_state_follows_new_partitions(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.streams._runner.instance._MAINTENANCE_SECONDS", 0.2)
    job = streams.Job("job", broker)
    job.stream("one", EVENTS).to("out")
    with job:
        Admin(broker).create_partitions("one", 2)
        send(broker, "one", events(("a", 0, 0), ("b", 0, 1)), key="k", partition="v")
        until(lambda: job.progress.written == 2)
    assert sorted(pl.DataFrame(headwater.scan("out", broker, value_format="bytes"))["key"]) == [b"a", b"b"]


def test_catching_up_includes_new_partitions(broker: Broker) -> None:
    job = streams.Job("job", broker)
    job.stream("one", EVENTS).to("out")
    with job:
        Admin(broker).create_partitions("one", 2)
        add(broker, 1, "abcdef")
        assert job.catch_up().written == 6


def test_a_key_in_two_partitions_is_reported(broker: Broker, caplog: pytest.LogCaptureFixture) -> None:
    add(broker, 1, "abcd")
    Admin(broker).create_partitions("one", 2)
    add(broker, 1, "abcd")
    with pytest.raises(MisuseError, match=r"(?s)'d' in topic `one`, partition 0.*key_by"):
        totals(broker)[0].catch_up()
    assert len(streams.Job("other", broker).table("one", EVENTS, key="k").state()) == 4
    assert "some keys of `one` are in several partitions" in caplog.text


def test_a_recreated_table_loses_its_old_rows(broker: Broker) -> None:
    job = streams.Job("job", broker)
    job.stream("two", EVENTS, key="k").join_table(job.table("one", "v long", key="k")).to("out")
    add(broker, 1, "ab")
    with job:
        job.catch_up()
        Admin(broker).delete_topics("one")
        create(broker, one=1)
        add(broker, 2, "c")
        add(broker, 0, "abc", "two")
        job.catch_up()
    assert read(broker, "out", "k string, v_right long").rows() == [("c", 2)]


@pytest.mark.long
@pytest.mark.polars_2
def test_avro_keys_and_maps(broker: Broker) -> None:
    send(broker, "two", pl.DataFrame({"k": ["a"]}), value_format="avro")
    key = pl.DataFrame(headwater.scan("two", broker, value_format="bytes"))["value"].item()
    with Producer(broker) as producer:
        producer.produce_many("one", ['{"m":{"x":"2020-01-01"}}', "{}"], [key, b"bad"])
    with pytest.raises(streams.RecordError, match="key_format"):
        totals(broker)[0].catch_up()
    job = streams.Job("other", broker, dead_letters="dead")
    stream = job.stream("one", "m map<string, date>", key="k", key_format="avro")
    result = stream.key_by("k").deduplicate("m", within=None).agg(m=streams.last("m"))
    job.catch_up()
    assert result.state().rows() == [("a", {"x": date(2020, 1, 1)})]
    assert pl.DataFrame(headwater.scan("dead", broker, value_format="bytes"))["key"].item() == b"bad"


def test_both_zeros_are_one_key(broker: Broker) -> None:
    create(broker, five=5)
    send(broker, "five", events(("a", 0, -1), ("a", 0, 1)))
    job = streams.Job("job", broker, batch_size=1)
    result = job.stream("five", EVENTS).select((pl.col("v") / 10).round()).key_by("v").agg(n=streams.count())
    job.catch_up()
    assert result.state().rows() == [(0.0, 2)]


def test_a_secured_cluster() -> None:
    with Broker(secure=True, config=QUICK_GROUPS) as broker:
        create(broker, one=1)
        add(broker, 1)
        job, result = totals(broker.bootstrap_servers, config=broker.client_settings())
        job.catch_up()
        assert result.state().rows() == [("a", 1)]


def test_a_table_of_database_changes(broker: Broker) -> None:
    def change(op: str, image: str, number: int) -> str:
        return json.dumps({"before": None, "after": None, image: {"id": number, "name": "x"}, "op": op, "source": {}})

    with Producer(broker) as producer:
        values = [change("c", "after", 1), change("c", "after", 2), change("d", "before", 2), None]
        producer.produce_many("one", values, ['{"id":1}', '{"id":2}', '{"id":2}', '{"id":2}'])
        producer.produce("one", change("c", "after", 3), key='{"schema":{"type":"struct"},"payload":{"id":3}}')
        # Debezium can be set to write no tombstones.
        producer.produce_many("one", [change("c", "after", 4), change("d", "before", 4)], ["4", "4"])
    assert streams.Job("job", broker).table("one", "name string", key="id", envelope="debezium").state().shape == (2, 2)
    table = streams.Job("job", broker).table("one", "id long, name string, __op string", key="id", envelope="debezium")
    assert table.state().select("id", "name").rows() == [(1, "x"), (3, "x")]


@pytest.mark.polars_2
def test_changes_keep_the_encodings_of_their_schema(broker: Broker) -> None:
    with Producer(broker) as producer:
        producer.produce("one", json.dumps({"op": "c", "after": {"m": {"a": 1}, "price": "AJY="}}), key="1")
    schema = "m map<string, long>, price decimal(10, 2)[base64]"
    table = streams.Job("job", broker).table("one", schema, key="id", envelope="debezium")
    assert table.state().rows() == [("1", {"a": 1}, Decimal("1.50"))]


def test_avro_input(broker: Broker) -> None:
    send(broker, "one", events(("a", 0, 1), ("a", 0, 2)), key="k", value_format="avro")
    job = streams.Job("job", broker)
    result = job.stream("one", "v long", key="k", value_format="avro").agg(v=streams.sum("v"))
    job.catch_up()
    assert result.state().rows() == [("a", 3)]


@pytest.mark.usefixtures("through_topics")
def test_a_batch_that_is_larger_than_a_record_can_be_repartitioned(broker: Broker) -> None:
    texts = pl.Series([random.Random(seed).randbytes(50_000).hex() for seed in range(100)])
    send(broker, "one", events(*(("a", 0, n) for n in range(100))))
    job = streams.Job("job", broker)
    wide = job.stream("one", EVENTS).map_batches(lambda batch: batch.with_columns(text=texts.gather(batch["v"])))
    result = wide.key_by("k").agg(n=streams.count(), text=streams.last("text"))
    job.catch_up()
    assert result.state().rows() == [("a", 100, texts[-1])]


@pytest.mark.long
@pytest.mark.parametrize("line", ["auto.offset.reset=latest", "group.id=app", "acks=1"])
def test_the_settings_of_an_application_do_not_reach_the_job(
    broker: Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    (tmp_path / "client.properties").write_text(line)
    monkeypatch.setenv("HEADWATER_CLIENT_CONFIG_FILE", str(tmp_path / "client.properties"))
    for value in (10, 5):
        add(broker, value)
        job = streams.Job("job", broker.bootstrap_servers)
        job.stream("one", EVENTS).to("out")
        job.catch_up()
    assert pl.DataFrame(headwater.scan("out", broker, value_format="json"))["v"].to_list() == [10, 5]
    assert not Admin(broker).list_group_offsets("app")


def test_a_job_logs_in_with_the_settings_of_a_file(tmp_path: Path) -> None:
    with Broker(secure=True, config=QUICK_GROUPS) as broker:
        text = "\n".join(f"{name}={value}" for name, value in broker.client_settings().items())
        (tmp_path / "file").write_text(text.replace("\\", "\\\\"), "utf-8")
        create(broker, one=1)
        add(broker, 10)
        totals(broker.bootstrap_servers, config={"config_file": tmp_path / "file"})[0].catch_up()
        assert headwater.scan("out", broker).count() == 1


def test_each_client_of_a_job_takes_its_own_settings(broker: Broker) -> None:
    add(broker, 10, keys=["k" * 100_000])
    totals(broker, config={"compression.type": "zstd", "fetch_max_wait_ms": 20})[0].catch_up()
    assert 0 < sum(file.stat().st_size for file in Path(broker.data).glob("out-0/*.log")) < 10_000
    with pytest.raises(headwater.errors.ConfigError, match=r"acks(.|\n)*hint:.*compression_type"):
        totals(broker, config={"acks": 1})[0].catch_up()
