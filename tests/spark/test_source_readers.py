"""Readers called as Spark calls them, but without a JVM, so that records can be deleted or added between two calls."""

from __future__ import annotations

import headwater
import pytest
from pyspark_headwater.batches import read_task
from pyspark_headwater.checkpoints import Checkpoint
from pyspark_headwater.errors import DataLossError
from pyspark_headwater.options import ReadOptions, Use
from pyspark_headwater.planning import OffsetRange, Task
from pyspark_headwater.schema import Layout, fixed_schema
from pyspark_headwater.stream import BEGINNING, new_stream_reader
from support.spark.without_jvm import Frame

PARTITIONS = 3
COUNT = 300


def options(bootstrap: str, topic: str, use: Use, **more: str) -> ReadOptions:
    return ReadOptions.parse({"kafka.bootstrap.servers": bootstrap, "subscribe": topic, **more}, use)


def layout(read: ReadOptions) -> Layout:
    return Layout.of(fixed_schema(headers=False), read)


def produce(bootstrap: str, topic: str, count: int) -> None:
    with headwater.Producer(bootstrap) as producer:
        for partition in range(PARTITIONS):
            producer.produce_many(topic, [f"{n}" for n in range(count)], partition=partition)


@pytest.mark.parametrize("deleted", ["records", "topic"])
def test_records_deleted_during_a_task(
    bootstrap: str, topic: str, admin: headwater.Admin, deleted: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyspark_headwater.batches.JOINED_BYTES_MAX", 0)
    produce(bootstrap, topic, COUNT)
    read = options(bootstrap, topic, Use.BATCH, failOnDataLoss="false", **{"kafka.fetch.max.bytes": "1"})
    # With such small fetches, the records of the last partition are not in memory yet.
    task = Task(tuple(OffsetRange(topic, partition, 0, COUNT) for partition in range(PARTITIONS)))
    batches = read_task(task, layout(read), read)
    found = next(batches).column("offset").to_pylist()
    if deleted == "records":
        admin.delete_records({(topic, PARTITIONS - 1): 100})
    else:
        admin.delete_topics(topic)
    rest = [(batch.column("partition")[0].as_py(), batch.column("offset").to_pylist()) for batch in batches]
    assert found == list(range(COUNT))
    last = [offset for partition, offsets in rest if partition == PARTITIONS - 1 for offset in offsets]
    assert last == (list(range(100, COUNT)) if deleted == "records" else [])


def test_available_now_on_a_topic_that_grows(bootstrap: str, topic: str, admin: headwater.Admin) -> None:
    streaming = pytest.importorskip("pyspark.sql.streaming.datasource")
    produce(bootstrap, topic, 5)
    read = options(bootstrap, topic, Use.STREAM)
    reader = new_stream_reader(layout(read), read)
    reader.prepareForTriggerAvailableNow()
    # The query starts at the latest offsets, which are only determined now.
    produce(bootstrap, topic, 1)
    admin.create_partitions(topic, PARTITIONS + 1)
    start = reader.initialOffset()
    end = reader.latestOffset(start, streaming.ReadAllAvailable())
    assert start == BEGINNING
    assert end[topic] == {"0": 6, "1": 6, "2": 6, "3": 0}
    assert reader.partitions(start, end) == []
    produce(bootstrap, topic, 1)
    assert reader.latestOffset({topic: end[topic]}, streaming.ReadAllAvailable()) == {topic: end[topic]}
    reader.stop()


@pytest.mark.parametrize("count", [0, 10])
@pytest.mark.parametrize("more", [{}, {"maxRecordsPerPartition": "3"}])
def test_a_plan_reads_the_current_records(
    bootstrap: str, topic: str, admin: headwater.Admin, count: int, more: dict[str, str]
) -> None:
    produce(bootstrap, topic, count)
    frame = Frame(bootstrap, subscribe=topic, **more)
    produce(bootstrap, topic, 12 - count)
    admin.delete_records({(topic, 0): 7})
    admin.create_partitions(topic, 4)
    with headwater.Producer(bootstrap) as producer:
        producer.produce(topic, "v", partition=3)
    held = [range(7, 12), range(12), range(12), range(1)]
    assert frame.rows("partition", "offset") == [(number, offset) for number in range(4) for offset in held[number]]


def test_a_topic_is_deleted_under_a_plan(
    bootstrap: str, topic: str, admin: headwater.Admin, capsys: pytest.CaptureFixture[str]
) -> None:
    produce(bootstrap, topic, 1)
    strict, lenient = (Frame(bootstrap, subscribe=topic, failOnDataLoss=fail) for fail in ("true", "false"))
    admin.delete_topics(topic)
    with pytest.raises(DataLossError, match=f"{topic}-0 was deleted"):
        strict.rows("offset")
    assert lenient.rows("offset") == []
    assert f"{topic}-2 was deleted" in capsys.readouterr().err


def test_the_planner_of_a_stream_warns_once(
    bootstrap: str, topic: str, admin: headwater.Admin, capsys: pytest.CaptureFixture[str]
) -> None:
    pytest.importorskip("pyspark.sql.streaming.datasource")
    produce(bootstrap, topic, 100)
    admin.delete_records({(topic, 1): 90})
    read = options(bootstrap, topic, Use.STREAM, failOnDataLoss="false", maxOffsetsPerTrigger="4")
    reader = new_stream_reader(layout(read), read)
    start = {topic: {"0": 100, "1": 5, "2": 100}, "gone": {"0": 3}}
    end = reader.latestOffset(start, reader.getDefaultReadLimit())
    stored = Checkpoint.parse(end)
    assert end[topic] == {"0": 100, "1": 94, "2": 100}
    assert list(stored.start.values()) == [100, 90, 100]
    assert list(stored.last_records) == [(topic, 1)]
    assert stored.ids == {topic: admin.describe_topic(topic).topic_id}
    assert reader.partitions(start, end) == reader.partitions(start, end)
    reader.stop()
    gone, deleted = (line for line in capsys.readouterr().err.splitlines() if "WARN" in line)
    assert "gone-0 is no longer available" in gone
    assert f"{topic}-1: offsets 5 to 89 were deleted" in deleted


@pytest.mark.parametrize("count", [1, 2, 3])
def test_a_recreated_topic_of_any_length(
    bootstrap: str, topic: str, admin: headwater.Admin, capsys: pytest.CaptureFixture[str], count: int
) -> None:
    everything = pytest.importorskip("pyspark.sql.streaming.datasource").ReadAllAvailable()
    more = {"startingOffsets": "earliest", "minPartitions": "6"}
    reads = [options(bootstrap, topic, Use.STREAM, failOnDataLoss=fail, **more) for fail in ("true", "false")]
    strict, lenient = (new_stream_reader(layout(read), read) for read in reads)

    def rows(reader, start, end):
        return sum(len(batch) for task in reader.partitions(start, end) for batch in reader.read(task))

    produce(bootstrap, topic, 2)
    old = strict.latestOffset(BEGINNING, everything)
    assert rows(strict, BEGINNING, old) == 2 * PARTITIONS
    admin.delete_topics(topic)
    admin.create_topic(topic, partitions=PARTITIONS)
    produce(bootstrap, topic, count)
    with pytest.raises(DataLossError, match="was recreated"):
        strict.latestOffset(old, everything)
    # After a crash, Spark repeats the batch that it has planned.
    with pytest.raises(DataLossError, match="was recreated"):
        rows(strict, BEGINNING, old)
    assert rows(lenient, BEGINNING, old) == 0
    assert "was recreated" in capsys.readouterr().err
    new = lenient.latestOffset(old, everything)
    assert rows(lenient, old, new) == count * PARTITIONS
    assert capsys.readouterr().err.count(f"topic {topic} was recreated") == 1
    assert strict.latestOffset(new, everything) == new
    strict.stop()
    lenient.stop()
