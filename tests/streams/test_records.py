"""Event times and composite keys of input records; tombstones and Avro in the output."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from datetime import date
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from headwater import Broker, Producer, connect, streams
from headwater.errors import MisuseError
from support.stream_jobs import EVENTS, assert_same_rows, events, read, read_current, send
from support.totals_job import add, changelog

v = pl.col("v")


def raw(broker: Broker, topic: str = "out") -> pl.DataFrame:
    return pl.DataFrame(headwater.scan(topic, broker, value_format="bytes"))


@pytest.mark.parametrize("time", ["a.b.t", "x.y", pl.col("seconds") * 1000, pl.from_epoch("seconds")])
def test_event_times(time: Any) -> None:
    stream = streams.Job("job").stream("in", "a struct<b: struct<t: long>>, `x.y` long, seconds long", time=time)
    rows = pl.DataFrame([{"a": {"b": {"t": 7000}}, "x.y": 7000, "seconds": 7}])
    assert (
        stream.key_by().window("1s", grace="0s").agg(n=streams.count()).test(rows)["window_start"].item().timestamp()
        == 7
    )


def test_a_record_that_makes_the_time_expression_fail(broker: Broker) -> None:
    def job(**options: Any) -> streams.Job:
        job = streams.Job("job", broker, **options)
        stream = job.stream("one", "day string", time=pl.col("day").str.to_date("%d.%m.%Y"))
        stream.key_by().window("1w", grace="0s").agg(n=streams.count()).to("out")
        return job

    send(broker, "one", pl.DataFrame({"day": ["01.01.2024", "soon", None, "07.01.2024"]}))
    with pytest.raises(streams.RecordError, match="offset 1: `time` raised"):
        job().catch_up()
    job(dead_letters="dead").catch_up(close_windows=True)
    assert read(broker, "out", "window_start string, n long").rows() == [("2024-01-01T00:00:00Z", 2)]
    assert raw(broker, "dead")["value"].to_list() == [b'{"day":"soon"}', b'{"day":null}']


def test_a_table_with_a_composite_key(broker: Broker) -> None:
    good = {
        '{"shop":"a","id":1}': '{"price":1}',
        '{"id": 1, "shop": "a"}': '{"price":2}',
        '{"schema":{},"payload":{"shop":"b,\\"","id":9007199254740993}}': '{"price":3}',
        '{"shop":"a","id":2}': '{"price":4}',
        '{"id":2,"shop":"a"}': None,
    }
    bad = ["1", '{"shop":"a"}', '{"shop":"a","id":null}', '{"shop":"a","id":1,"size":2}']
    with Producer(broker) as producer:
        for key, value in (good | dict.fromkeys(bad, "{}")).items():
            producer.produce("two", value, key=key, partition=0)
    send(broker, "one", events(("a", 0, 1), ("a", 0, 2), ('b,"', 0, 2**53 + 1), ("a", 0, None)))
    job = streams.Job("job", broker, dead_letters="dead")
    prices = job.table("two", "id long, price long", key=["shop", "id"])
    job.stream("one", EVENTS).join_table(prices, on=["k", "v"]).to("out")
    assert job.catch_up().dead_letters == len(bad)
    assert sorted(read(broker, "out", "v long, price long").rows()) == [(1, 2), (2**53 + 1, 3)]


def test_a_composite_key_in_avro(broker: Broker) -> None:
    send(broker, "two", pl.DataFrame({"day": [date(2024, 5, 1)], "open": True}), value_format="avro")
    send(broker, "one", raw(broker, "two").select("value", n=1), key="value")
    job = streams.Job("job", broker)
    table = job.table("one", "day date, open boolean, n long", key=["day", "open"], key_format="avro")
    assert table.state().rows() == [(date(2024, 5, 1), True, 1)]


def test_only_a_result_that_was_written_gets_a_tombstone(broker: Broker) -> None:
    # https://github.com/confluentinc/ksql/issues/3558
    job = streams.Job("job", broker, batch_size=1)
    job.stream("one", EVENTS, key="k").agg(v=streams.sum("v")).filter(v > 0).select("v").to("out")
    for values in ([-5, 6], [-2, -1]):
        send(broker, "one", events(*(("#a#", 0, value) for value in values)), key="k")
        job.catch_up()
    assert raw(broker)["key", "value"].rows() == [(b"#a#", b'{"v":1}'), (b"#a#", None)]


def test_each_group_has_its_own_row_in_the_current_state(broker: Broker) -> None:
    job = streams.Job("job", broker)
    groups = [None, float("nan"), float("inf"), -0.0, 0.0]
    keyed = job.stream("one", EVENTS).select(v, g=v.replace_strict(range(5), groups)).key_by("g")
    keyed.agg(v=streams.max("v")).to("out")
    keyed.top(1, by="v").to("top")
    for values in ([0, 1, 2, 3], [4]):
        send(broker, "one", events(*(("a", 0, value) for value in values)))
        job.catch_up()
    for topic in ("out", "top"):
        state = headwater.scan(topic, broker, value_format="json", value_schema="v long", current_state=True)
        assert sorted(pl.DataFrame(state)["v"]) == [0, 1, 2, 4]


@pytest.mark.long
def test_a_ranking_that_is_keyed_by_its_items(broker: Broker) -> None:
    # https://github.com/apache/flink/pull/16284
    job = streams.Job("job", broker)
    job.stream("two", EVENTS, key="k").agg(v=streams.sum("v")).key_by().top(2, by="v").to("out", key="k")
    with job:
        for keys, leaders in {"aaaddc": "ad", "dd": "da", "cccc": "cd"}.items():
            add(broker, 1, keys, "two")
            job.catch_up()
            assert "".join(read_current(broker, "out", "k string, rank long").sort("rank")["k"]) == leaders


@pytest.mark.long
def test_an_update_leaves_its_old_group_after_a_table_has_changed(broker: Broker) -> None:
    # https://github.com/apache/flink/pull/20393
    job = streams.Job("job", broker)
    totals = job.stream("two", EVENTS, key="k").agg(v=streams.sum("v"))
    totals.join_table(job.table("one", "city string", key="k")).key_by("city").agg(v=streams.sum("v")).to("out")
    for city in "ad":
        send(broker, "one", pl.DataFrame({"k": "a", "city": city}), key="k")
        add(broker, 1, topic="two")
        job.catch_up()
    assert read_current(broker, "out", "city string, v long").rows() == [("d", 2)]


@pytest.mark.long
def test_merged_sessions_in_tables(broker: Broker, tmp_path: Path) -> None:
    job = streams.Job("job", broker)
    stream = job.stream("two", EVENTS, key="k", time="t")
    sessions = stream.session("10ms", grace="30ms", emit="updates", late="late").agg(n=streams.count())
    sessions.to("out")
    sessions.key_by().per_window().top(1, by="n").to("longest")
    days = stream.window("1d", time_zone="Asia/Tokyo", grace="0s").agg(n=streams.count_distinct("t"))
    days.to("days")
    for times in ([0, 20], [10, 90, 15]):
        send(broker, "two", events(*((k, t, 0) for t in times for k in "ad")), key="k")
        progress = job.catch_up(close_windows=90 in times)
    assert (progress.late, progress.state_rows) == (2, 0)
    assert changelog(broker).unique(["partition", "key"], keep="last")["value"].count() == 4
    expected = pl.DataFrame({"k": list("aadd"), "n": [1, 3, 1, 3]})
    assert_same_rows(read_current(broker, "out", sessions.schema), expected)
    assert_same_rows(read_current(broker, "longest", sessions.schema), expected[:2])

    reader = streams.Job("reader", broker)
    key = ["k", "window_start", "window_end"]
    assert_same_rows(reader.table("out", sessions.schema, key=key).state(), expected)
    assert reader.table("days", days.schema, key=key).state()["n"].to_list() == [5, 5]
    sink = connect.SqlSink(topic="out", url=f"sqlite:///{tmp_path}/db", table="sessions", mode="upsert")
    connect.Runner({"sink": sink}, broker).catch_up()
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        assert database.execute("select k, n from sessions order by k, n").fetchall() == expected.rows()


@pytest.mark.long
@pytest.mark.parametrize("over_http", [False, True])
def test_avro_output(broker: Broker, over_http: bool) -> None:
    job = streams.Job("job", broker, batch_size=1)
    top = job.stream("one", EVENTS, key="k").top(1, by="v", ties=True).with_columns(size=pl.col("k").str.len_chars())
    top.to("out", value_format="avro", schema_registry=broker.schema_registry_url if over_http else None)
    send(broker, "one", events(("a", 0, 1), ("a", 1, 1), ("a", None, 2)), key="k")
    job.catch_up()
    assert read_current(broker, "out", top.schema, "avro").rows() == [("a", 1, None, 2, 1)]
    key, value = raw(broker)["key", "value"].row(0)
    assert json.loads(key) == {"k": "a", "rank": 1}
    with SchemaRegistryClient({"url": broker.schema_registry_url}) as registry:
        assert registry.get_versions("out-value") == [1]
        assert AvroDeserializer(registry)(value, None) == {"k": "a", "rank": 1, "t": 0, "v": 1, "size": 1}


@pytest.mark.long
@pytest.mark.parametrize(
    ("column", "message"),
    [(v.cast(pl.String), "cannot register"), (v.alias("a b"), "rename `a b`"), (v.cast(pl.Date), "holds integers")],
)
def test_a_rejected_schema_is_not_a_dead_letter(broker: Broker, column: pl.Expr, message: str) -> None:
    send(broker, "out", pl.DataFrame({"v": [1]}), value_format="avro")
    add(broker, 1)
    job = streams.Job("job", broker, dead_letters="dead")
    job.stream("one", EVENTS).select(column).to("out", value_format="avro")
    with pytest.raises(MisuseError, match=f"the output `out` .*{message}"):
        job.catch_up()
    assert job.progress.records == 0


@pytest.mark.long
@pytest.mark.polars_2
def test_nested_values_and_nulls_in_the_state_survive_a_restart(broker: Broker) -> None:
    schema = "v long, s struct<a: long>, m map<string, date>, l array<double>"
    values = ['{"v":3,"s":{},"m":{"x":"2020-01-01"},"l":[null,1]}', '{"v":2}', '{"v":1,"s":{"a":1},"m":{},"l":[]}']
    job = streams.Job("job", broker)
    stream = job.stream("one", schema).key_by()
    top = stream.top(3, by="v")
    aggregates = {name: streams.count_distinct(name) for name in "sml"} | {"v": streams.min_by("v", "v").filter(v < 2)}
    results = [each.agg(**aggregates, best=streams.max_by("m", "v")) for each in (stream, top)]
    for some in (values[:2], values[2:]):
        with Producer(broker) as producer:
            producer.produce_many("one", some)
        job.catch_up()
    assert top.state().drop("rank").rows() == read(broker, "one", schema).rows()
    assert [each.state().rows() for each in results] == [[(2, 2, 2, 1, {"x": date(2020, 1, 1)})]] * 2
