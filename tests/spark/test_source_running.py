"""Where a stream starts, what it does with odd values, and how it shows its progress. Without a JVM."""

from __future__ import annotations

import json
import math
import time
from types import SimpleNamespace
from typing import Any

import headwater
import pyarrow as pa
import pytest
from pyspark import SparkContext
from pyspark.sql.pandas.types import to_arrow_type
from pyspark.sql.types import LongType, StructType, VariantType, VariantVal
from pyspark_headwater import group_offsets, latest
from pyspark_headwater.conversion import convert
from pyspark_headwater.errors import SourceError
from pyspark_headwater.stream import BEGINNING
from pyspark_headwater.workers import warn_of_local_workers
from support.spark.without_jvm import Frame, Query

HOUR = 3600
JSON = pa.field("v", pa.string(), metadata={"ARROW:extension:name": "arrow.json"})
VARIANT = pa.field("v", to_arrow_type(VariantType()))


def send(bootstrap: str, topic: str, *values: Any, age_seconds: float = 0, partition: int = 0) -> None:
    with headwater.Producer(bootstrap) as producer:
        for value in values:
            timestamp = int(1000 * (time.time() - age_seconds))
            producer.produce(topic, json.dumps(value), partition=partition, timestamp=timestamp)


@pytest.mark.parametrize("start", ["latest", '{"TOPIC": {"0": -1, "1": -1, "2": -2}}'])
def test_latest_is_the_end_at_load(bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch, start: str) -> None:
    monkeypatch.setattr(latest, "SOON_SECONDS", math.inf)
    send(bootstrap, topic, 0)
    query = Query(bootstrap, subscribe=topic, startingOffsets=start.replace("TOPIC", topic))
    send(bootstrap, topic, 1, 2, age_seconds=10 * HOUR)
    assert [row["value"] for row in query.run()] == [b"1", b"2"]


@pytest.mark.parametrize("schema", [None, StructType().add("n", LongType())], ids=["later", "with a schema"])
def test_otherwise_latest_is_a_moment_before_the_first_batch(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], schema: Any
) -> None:
    monkeypatch.setattr(latest, "SOON_SECONDS", -1)
    monkeypatch.setattr(latest, "LAUNCH_SECONDS", HOUR)
    send(bootstrap, topic, {"n": 0}, age_seconds=2 * HOUR)
    query = Query(bootstrap, schema, subscribe=topic, valueFormat="json")
    send(bootstrap, topic, {"n": 1}, age_seconds=2 * HOUR)
    send(bootstrap, topic, {"n": 2})
    send(bootstrap, topic, {"n": 3}, age_seconds=-0.5 * HOUR, partition=1)
    assert [row["n"] for row in query.run()] == [2]
    assert f"{topic}-1 has timestamps in the future" in capsys.readouterr().err


def test_a_stream_continues_after_a_value_that_needs_another_type(
    bootstrap: str, topic: str, capsys: pytest.CaptureFixture[str]
) -> None:
    send(bootstrap, topic, {"id": 1, "price": 20})
    options = {"subscribe": topic, "valueFormat": "json", "startingOffsets": "earliest"}
    default = Query(bootstrap, **options)
    keeping, failing = (Query(bootstrap, **options, badRows=choice) for choice in ("column", "fail"))
    batch = Frame(bootstrap, **options)
    send(bootstrap, topic, {"id": 2, "price": 19.5}, "no object", {"id": 4, "price": 7})
    assert [(row["id"], row["price"]) for row in default.run()] == [(1, 20), (2, None), (None, None), (4, 7)]
    (warning, hint) = capsys.readouterr().err.splitlines()
    assert f"{topic}-0: the value at offset 1 " in warning
    assert "`price`: expected long, got 19.5" in warning
    assert ("so far: 2" in warning, "valueSchema" in hint) == (True, True)
    assert keeping.run()[1]["__value_raw"] == b'{"id": 2, "price": 19.5}'
    assert capsys.readouterr().err == ""
    for read in (failing.run, lambda: batch.rows("id")):
        with pytest.raises(SourceError, match="offset 1 is bad"):
            read()


def test_a_stream_continues_after_a_key_that_needs_another_type(
    bootstrap: str, topic: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with headwater.Producer(bootstrap) as producer:
        producer.send(topic, '{"n": 1}', key='{"id": 1}', partition=0).result(60)
        query = Query(bootstrap, subscribe=topic, valueFormat="json", keyFormat="json", startingOffsets="earliest")
        producer.produce(topic, '{"n": 2}', key="{", partition=0)
    assert [(row["__key"], row["n"]) for row in query.run()] == [({"id": 1}, 1), (None, 2)]
    assert "the key at offset 1 " in capsys.readouterr().err


def test_variants_equal_those_of_pyspark() -> None:
    numbers = [str(sign * 2**bits + step) for bits in (7, 15, 31, 63) for sign in (1, -1) for step in (-1, 0)]
    numbers += ["0.50", "-0.001", "1" * 9 + ".5", "1" * 37 + ".5", "0." + "0" * 9 + "1"]
    wide = {f"é{number:03}": [number, "x" * number] for number in range(400)}
    values = [
        None,
        True,
        False,
        "",
        "x" * 63,
        "x" * 64,
        '\n"😀',
        [],
        {},
        {"a": {"b": [1, {"a": None}]}},
        wide,
        [0] * 300,
    ]
    texts = numbers + [json.dumps(value, ensure_ascii=False, separators=(",", ":")) for value in values]
    others = ["1e3", "9" * 39, '{"b": 1, "a": 2}']
    variants = convert(pa.array(["0", *texts, *others, None]).slice(1), VARIANT)
    expected = [VariantVal.parseJson(text) for text in texts + others]
    assert variants.to_pylist() == [*({"value": v.value, "metadata": v.metadata} for v in expected), None]
    assert convert(variants, JSON).to_pylist() == [*texts, "1000.0", "1e39", '{"a":2,"b":1}', None]
    assert convert(convert(pa.array(['{"a":1,"a":2}']), VARIANT), JSON).to_pylist() == ['{"a":2}']


def test_invalid_variants_are_errors() -> None:
    with pytest.raises(headwater.errors.MisuseError, match="nested too deeply"):
        convert(pa.array(["[" * 100_000 + "]" * 100_000]), VARIANT)
    whole = VariantVal.parseJson('{"a": [1.5, "text", 70000]}')
    cut = [(whole.value[:end], whole.metadata) for end in range(len(whole.value))]
    cut += [(whole.value, whole.metadata[:end]) for end in range(len(whole.metadata))]
    # Both elements of each array are the next array.
    overlapping = bytes([3, 2, 0, 0, 0] * 60 + [0])
    for value, metadata in [*cut, (overlapping, whole.metadata)]:
        with pytest.raises(headwater.errors.MisuseError, match="damaged"):
            convert(pa.array([{"value": value, "metadata": metadata}], VARIANT.type), JSON)


def test_a_stream_commits_its_finished_batches(
    bootstrap: str, topic: str, admin: headwater.Admin, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group_offsets, "WAIT_SECONDS", 600)
    send(bootstrap, topic, 1, 2)
    query = Query(bootstrap, subscribe=topic, startingOffsets="earliest", **{"kafka.group.id": topic})
    assert len(query.run()) == 2
    assert admin.list_group_offsets(topic) == {}
    assert query.run() == []
    send(bootstrap, topic, 3)
    assert len(query.run()) == 1
    assert [committed.offset for committed in admin.list_group_offsets(topic).values()] == [2, 0, 0]
    assert not admin.describe_group(topic).members
    query.planner.stop()


def test_a_failed_commit_is_one_warning(
    bootstrap: str,
    topic: str,
    admin: headwater.Admin,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(group_offsets, "WAIT_SECONDS", 600)
    monkeypatch.setattr(group_offsets, "RETRY_SECONDS", 0)
    query = Query(bootstrap, subscribe=topic, startingOffsets="earliest", **{"kafka.group.id": topic})
    with headwater.Consumer(bootstrap, topic, group=topic, enable_auto_commit=False) as member:
        while not member.assignment():
            member.poll(timeout=0.05)
        for number in range(3):
            send(bootstrap, topic, number)
            assert (len(query.run()), query.run()) == (1, [])
        assert admin.list_group_offsets(topic) == {}
    while not admin.list_group_offsets(topic):
        query.run()
    assert capsys.readouterr().err.count(f"cannot commit its offsets to the group {topic}") == 1
    query.planner.stop()


def test_offsets_have_the_form_of_spark_sql_kafka(bootstrap: str, topic: str) -> None:
    send(bootstrap, topic, 1)
    query = Query(bootstrap, subscribe=topic, startingOffsets="earliest")
    query.run()
    listed = [(name, int(number), offset) for name, own in query.end.items() for number, offset in own.items()]
    assert listed == [(topic, 0, 1), (topic, 1, 0), (topic, 2, 0)]
    send(bootstrap, topic, 2)
    assert Frame(bootstrap, subscribe=topic, startingOffsets=json.dumps(query.end)).rows("value") == [(b"2",)]
    # Batches that spark-sql-kafka has planned, but not finished.
    (task,) = query.planner.partitions({topic: {"0": 1}}, {topic: {"0": 2, "1": 5}})
    assert [(part.start, part.end) for part in task.ranges] == [(1, 2), (0, 5)]
    with pytest.raises(SourceError, match=r"hint: let .*kafka.* finish one batch"):
        query.planner.partitions(BEGINNING, {topic: {"0": 2}})


@pytest.mark.parametrize(("master", "warns"), [("local[2]", True), ("yarn", False)])
def test_a_local_session_with_another_python(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], master: str, warns: bool
) -> None:
    monkeypatch.setattr(SparkContext, "_active_spark_context", SimpleNamespace(master=master, pythonExec="/no/python"))
    warn_of_local_workers()
    assert ("hint: set PYSPARK_PYTHON" in capsys.readouterr().err) == warns
