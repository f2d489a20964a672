"""Steps on single rows keep the headers of their records."""

from __future__ import annotations

from typing import Any

import headwater
import polars as pl
import pytest
from headwater import Broker, Producer, streams

V = pl.col("v")
HEADERS = {
    1: [("z", b"1"), ("a", None), ("z", b"\xff\0"), ("", b""), ("content-type", b"application/json")],
    2: [],
    3: [("trace", b"3")],
    4: [("trace", b"4")],
}


def written(broker: Broker, topic: str) -> list[tuple[int, list[Any]]]:
    values = headwater.scan(topic, broker, value_schema="v long", columns=["v", "__headers"])
    return sorted((v, [tuple(each.values()) for each in headers]) for v, headers in pl.DataFrame(values).rows())


@pytest.mark.parametrize("batch_size", [1, 100])
def test_steps_on_single_rows(broker: Broker, batch_size: int) -> None:
    with Producer(broker) as producer:
        for topic in ("two", "table"):
            for v, headers in HEADERS.items():
                producer.produce(topic, {"v": v}, key=str(v), headers=headers)
        producer.produce("one", {"name": "x"}, key="1", headers=[("of table", b"")])
    job = streams.Job("job", broker, batch_size=batch_size)
    rows = job.stream("two", "v long", key="k").filter(V < 4)
    twice = rows.with_columns(copy=pl.concat_list(V, V)).explode("copy").select("k", "v")
    counts = rows.agg(v=streams.max("v"))
    once = {
        "filter": rows,
        "function": rows.map_batches(lambda batch: batch.reverse()),
        "branches": streams.Stream.merge(*rows.branch(V == 1)),
        "lookup": rows.join_table(job.table("one", "name string", key="k"), how="left").select("v"),
        "moved": twice.key_by("v").deduplicate(within=None).key_by("k"),
        "rows": job.table("table", "v long", key="k").filter(V < 4),
    }
    none = {"counts": counts, "joined": rows.join(rows, within=None)}
    for topic, stream in (once | none | {"twice": twice}).items():
        stream.to(topic)
    rows.to("without", keep_headers=False)
    job.catch_up()
    expected = list(HEADERS.items())[:3]
    for topic in once:
        assert written(broker, topic) == expected, topic
    assert written(broker, "twice") == sorted(expected * 2, key=lambda row: row[0])
    for topic in (*none, "without"):
        assert written(broker, topic) == [(1, []), (2, []), (3, [])], topic


def test_headers_of_the_old_encoding(broker: Broker) -> None:
    trace = ("trace", b"1")
    of_key = ("__key_schema_id", b"\0\0\0\0\1")
    plain = ("contentType", b"application/json")
    outdated = [("headwater.types", b"v binary"), ("headwater.binary", b'["v"]'), ("Content-Type", b"text/csv")]
    with Producer(broker) as producer:
        producer.produce("one", {"v": 1}, key="a", headers=[*outdated, trace, of_key, plain])
        producer.produce("one", {"v": 2}, key="a")
    job = streams.Job("job", broker)
    rows = job.stream("one", "v long")
    rows.to("same")
    rows.to("keyed", key="v")
    rows.with_columns(data=pl.lit(b"x")).to("typed")
    job.catch_up()
    assert written(broker, "same") == [(1, [trace, of_key, plain]), (2, [])]
    assert written(broker, "keyed") == [(1, [trace, plain]), (2, [])]
    types = ("headwater.types", b"`data` binary")
    assert written(broker, "typed") == [(1, [trace, of_key, plain, types]), (2, [types])]


def test_another_format_does_not_keep_the_schema_id(broker: Broker) -> None:
    with Producer(broker) as producer:
        producer.produce("in", {"v": 1}, headers=[("content-type", b"application/json"), ("trace", b"1")])
    job = streams.Job("to-avro", broker)
    job.stream("in", "v long").to("avro", value_format="avro")
    job.catch_up()
    assert written(broker, "avro") == [(1, [("trace", b"1")])]

    [value] = pl.DataFrame(headwater.scan("avro", broker, value_format="bytes"))["value"]
    with Producer(broker) as producer:
        producer.produce("framed", value[5:], headers=[("__value_schema_id", value[:5]), ("trace", b"1")])
    job = streams.Job("to-json", broker)
    job.stream("framed", "v long").to("json")
    job.catch_up()
    assert written(broker, "json") == [(1, [("trace", b"1")])]
