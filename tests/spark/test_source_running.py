"""Where a stream starts, what it does with odd values, and how it shows its progress. Without a JVM."""

from __future__ import annotations

import importlib
import inspect
import json
import math
import sys
import time
import warnings
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater._integration import ReadPlan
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
NUMBERS = StructType().add("n", LongType())
JSON = pa.field("v", pa.string(), metadata={"ARROW:extension:name": "arrow.json"})
VARIANT = pa.field("v", to_arrow_type(VariantType()))


def send(bootstrap: str, topic: str, *values: Any, age_seconds: float = 0, partition: int = 0) -> None:
    with headwater.Producer(bootstrap) as producer:
        for value in values:
            timestamp = int(1000 * (time.time() - age_seconds))
            producer.produce(topic, json.dumps(value), partition=partition, timestamp=timestamp)


def clock(behind_seconds: float) -> SimpleNamespace:
    """Returns a replacement for the module `time`."""
    return SimpleNamespace(time=lambda: time.time() - behind_seconds)


@pytest.mark.parametrize("start", ["latest", '{"TOPIC": {"0": -1, "1": -1, "2": -2}}'])
def test_latest_is_the_end_at_load(bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch, start: str) -> None:
    monkeypatch.setattr(latest, "SOON_SECONDS", math.inf)
    send(bootstrap, topic, 0)
    query = Query(bootstrap, subscribe=topic, startingOffsets=start.replace("TOPIC", topic))
    send(bootstrap, topic, 1, 2, age_seconds=10 * HOUR)
    assert [row["value"] for row in query.run()] == [b"1", b"2"]


def test_with_a_schema_latest_goes_by_timestamps_and_says_so(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(latest, "SOON_SECONDS", math.inf)
    monkeypatch.setattr(latest, "LAUNCH_SECONDS", HOUR)
    complete, query = (Query(bootstrap, NUMBERS, subscribe=topic, valueFormat="json") for _ in range(2))
    send(bootstrap, topic, {"n": 0}, partition=2)
    assert ([row["n"] for row in complete.run()], capsys.readouterr().err) == ([0], "")
    send(bootstrap, topic, {"n": 1}, age_seconds=2 * HOUR)
    send(bootstrap, topic, {"n": 2})
    send(bootstrap, topic, {"n": 3}, age_seconds=-HOUR, partition=1)
    assert [row["n"] for row in query.run()] == [2, 0]
    warning, hint = capsys.readouterr().err.splitlines()
    assert (f"begins {topic}-0 at offset 1, and misses" in warning, "valueSchema" in hint) == (True, True)
    exact = Query(bootstrap, subscribe=topic, valueFormat="json", valueSchema="n long")
    send(bootstrap, topic, {"n": 4}, age_seconds=2 * HOUR)
    assert ([row["n"] for row in exact.run()], capsys.readouterr().err) == ([4], "")


def test_a_record_from_the_future_hides_none_that_is_sent_after_the_start(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(latest, "SOON_SECONDS", math.inf)
    monkeypatch.setattr(latest, "LAUNCH_SECONDS", HOUR)
    monkeypatch.setattr(latest, "LAST_OFFSETS", 2)
    send(bootstrap, topic, {"n": -1}, age_seconds=-HOUR)
    send(bootstrap, topic, *[{"n": -1}] * 20, age_seconds=2 * HOUR)
    query = Query(bootstrap, NUMBERS, subscribe=topic, valueFormat="json")
    send(bootstrap, topic, *({"n": n} for n in range(9)))
    assert [row["n"] for row in query.run()] == list(range(9))


@pytest.mark.parametrize(("schema", "load_hours"), [(None, 0), (None, 3), (NUMBERS, 0), (NUMBERS, 3)])
def test_latest_skips_nothing_in_silence(
    bootstrap: str, topic: str, capsys: pytest.CaptureFixture[str], schema: StructType | None, load_hours: int
) -> None:
    options = {"subscribe": topic, "valueFormat": "json", **({} if schema else {"valueSchema": "n long"})}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(latest, "SOON_SECONDS", HOUR)
        patch.setattr(latest, "LAUNCH_SECONDS", HOUR)
        for ages in [[0], [2, 0], [0, 5], [5, 5], [-1, 0], [0, -1], [2, -1, 0]]:
            headwater.Admin(bootstrap).delete_records({(topic, 0): -1})
            patch.setattr(latest, "time", clock(load_hours * HOUR))
            query = Query(bootstrap, schema, **options)
            patch.setattr(latest, "time", time)
            for hours in ages:
                send(bootstrap, topic, {"n": hours}, age_seconds=hours * HOUR)
            found = [row["n"] for row in query.run()]
            said = capsys.readouterr().err
            assert found == ages or f"begins {topic}-0 at offset" in said, ages
            assert found.count(0) == ages.count(0), ages


def test_latest_reports_what_was_deleted_before_the_first_batch(
    bootstrap: str, topic: str, admin: headwater.Admin, capsys: pytest.CaptureFixture[str]
) -> None:
    query = Query(bootstrap, subscribe=topic)
    send(bootstrap, topic, 1, 2)
    admin.delete_records({(topic, 0): 1})
    query.run()
    assert f"begins {topic}-0 at offset 1, because the records from offset 0," in capsys.readouterr().err


def test_long_after_load_latest_only_goes_by_timestamps_that_can_be_true(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(latest, "SOON_SECONDS", HOUR)
    for partition in range(3):
        send(bootstrap, topic, {"n": 0}, age_seconds=9 * HOUR, partition=partition)
    with monkeypatch.context() as earlier:
        earlier.setattr(latest, "time", clock(3 * HOUR))
        query = Query(bootstrap, subscribe=topic, valueFormat="json", schemaInference="true")
    send(bootstrap, topic, {"n": 1}, age_seconds=2 * HOUR)
    send(bootstrap, topic, {"n": 2})
    send(bootstrap, topic, {"n": 3}, age_seconds=5 * HOUR, partition=1)
    send(bootstrap, topic, {"n": 4}, age_seconds=-HOUR, partition=2)
    assert [row["n"] for row in query.run()] == [2, 3, 4]
    said = capsys.readouterr().err
    assert f"the timestamps in {topic}-1 do not tell" in said
    assert f"begins {topic}-0 at offset 2, and misses" in said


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
    query = Query(bootstrap, subscribe=topic, startingOffsets="earliest", **{"kafka.group.id": topic})
    with headwater.Consumer(bootstrap, topic, group=topic, enable_auto_commit=False) as member:
        while not member.assignment():
            member.poll(timeout=0.05)
        for number in range(3):
            send(bootstrap, topic, number)
            assert (len(query.run()), query.run()) == (1, [])
        assert admin.list_group_offsets(topic) == {}
    query.planner.stop()
    assert admin.list_group_offsets(topic)[topic, 0].offset == 3
    warning, hint = capsys.readouterr().err.splitlines()
    assert f"without committing offsets to the group `{topic}`" in warning
    assert "no consumers" in hint


def test_a_restart_commits_nothing_to_a_recreated_topic(
    bootstrap: str, topic: str, admin: headwater.Admin, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group_offsets, "WAIT_SECONDS", 600)
    options = {"subscribe": topic, "startingOffsets": "earliest", "kafka.group.id": topic}
    send(bootstrap, topic, 1, 2)
    first = Query(bootstrap, **options)
    first.run()
    admin.delete_topics([topic])
    admin.create_topic(topic, partitions=3)
    send(bootstrap, topic, 3, 4, 5)
    restart = Query(bootstrap, **options).after(first.end)
    with pytest.raises(SourceError, match="failOnDataLoss"):
        restart.run()
    restart.planner.stop()
    assert admin.list_group_offsets(topic) == {}


def test_a_read_returns_its_losses(bootstrap: str, topic: str, admin: headwater.Admin) -> None:
    send(bootstrap, topic, 1, 2, 3, partition=1)
    plan = ReadPlan(topic, bootstrap, start={1: 0}, partitions=[1], on_data_loss="warn")
    assert plan.losses == []
    admin.delete_records({(topic, 1): 2})
    with warnings.catch_warnings(action="error"):
        steps = list(plan.steps())
    losses = [(loss.kind, loss.partition, loss.deleted) for step in steps for loss in step.losses]
    assert losses == [("deleted", 1, (1, 0, 2))]
    assert [value for step in steps if step.rows for value in step.rows["value"].to_pylist()] == [b"3"]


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


@pytest.mark.unix("PySpark's daemon")
def test_a_worker_that_spark_has_abandoned_prints_nothing(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    daemon: Any = importlib.import_module("pyspark.daemon")
    assert "traceback.print_exc()" in inspect.getsource(daemon.manager)
    monkeypatch.setattr(daemon, "traceback", daemon.traceback)
    monkeypatch.setitem(sys.modules, "__main__", daemon)
    send(bootstrap, topic, 1)
    Frame(bootstrap, subscribe=topic).rows("value")
    for kind, is_printed in [(BrokenPipeError, False), (EOFError, False), (MemoryError, True)]:
        try:
            raise kind
        except kind:
            daemon.traceback.print_exc()
        assert (kind.__name__ in capsys.readouterr().err) == is_printed


@pytest.mark.unix("a shell script")
@pytest.mark.parametrize(
    ("master", "flags", "warns"), [("local[2]", "-I -S", True), ("local[2]", "", False), ("yarn", "-I -S", False)]
)
def test_a_local_session_with_another_python(
    *, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Any, master: str, flags: str, warns: bool
) -> None:
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nexec {sys.executable} {flags} "$@"\n')
    python.chmod(0o755)
    monkeypatch.setattr(SparkContext, "_active_spark_context", SimpleNamespace(master=master, pythonExec=str(python)))
    warn_of_local_workers()
    assert (f"hint: set PYSPARK_PYTHON to {sys.executable}" in capsys.readouterr().err) == warns
