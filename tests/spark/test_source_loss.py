"""Records deleted before a query reads them: it fails with topic, partition and offset, or reads the remaining ones."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import headwater
import pyarrow as pa
import pytest
from pyspark.errors import AnalysisException, PythonException, StreamingQueryException
from pyspark.sql import DataFrame, SparkSession
from pyspark_headwater.batches import read_task
from pyspark_headwater.errors import DataLossError
from pyspark_headwater.options import ReadOptions, Use
from pyspark_headwater.planning import OffsetRange, Task
from pyspark_headwater.schema import Layout, fixed_schema
from support.spark.rows import write_events
from support.spark.streams import Stream


@pytest.fixture
def stream(spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path) -> Stream:
    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "startingOffsets": "earliest"}
    return Stream(spark, tmp_path, options)


def batch(spark: SparkSession, bootstrap: str, topic: str, **options: str) -> DataFrame:
    source = spark.read.format("headwater").option("kafka.bootstrap.servers", bootstrap).option("subscribe", topic)
    return source.options(**options).load()


@pytest.mark.every_spark
def test_retention_between_two_runs_of_a_stream(
    stream: Stream, bootstrap: str, topic: str, admin: headwater.Admin
) -> None:
    write_events(bootstrap, topic, range(30))
    stream.run()
    write_events(bootstrap, topic, range(30, 60))
    admin.delete_records({(topic, 1): 15})
    with pytest.raises(StreamingQueryException) as error:
        stream.run()
    assert (
        f"{topic}-1: offsets 10 to 14 were deleted, the partition starts at 15\n"
        "hint: `failOnDataLoss=false` reads the remaining records"
    ) in str(error.value)
    assert "Traceback" not in str(error.value)
    assert [progress["numInputRows"] for progress in stream.run(failOnDataLoss="false")] == [25]


@pytest.mark.every_spark
def test_retention_between_planning_and_reading(
    spark: SparkSession, bootstrap: str, topic: str, admin: headwater.Admin
) -> None:
    write_events(bootstrap, topic, range(60))
    start = json.dumps({topic: {"0": 0, "1": 0, "2": 0}})
    frame, lenient = (
        batch(spark, bootstrap, topic, startingOffsets=start, failOnDataLoss=fail) for fail in ("true", "false")
    )
    # Spark plans each frame once, here.
    assert frame.rdd.getNumPartitions() == lenient.rdd.getNumPartitions() == 3
    admin.delete_records({(topic, 0): 20})
    with pytest.raises(PythonException) as error:
        frame.collect()
    assert f"{topic}-0 has no offset 0, it holds 20 to 20" in str(error.value)
    assert lenient.count() == 40


def test_a_deleted_topic(stream: Stream, bootstrap: str, topic: str, admin: headwater.Admin) -> None:
    write_events(bootstrap, topic, range(30))
    stream.run()
    admin.delete_topics(topic)
    with pytest.raises(StreamingQueryException, match=rf"{topic}-0 is no longer available.*up to offset 10"):
        stream.run()
    assert stream.run(failOnDataLoss="false") == []


def test_a_recreated_topic(stream: Stream, bootstrap: str, topic: str, admin: headwater.Admin) -> None:
    write_events(bootstrap, topic, range(30))
    stream.run()
    admin.delete_topics(topic)
    admin.create_topic(topic, partitions=3)
    write_events(bootstrap, topic, range(3))
    with pytest.raises(StreamingQueryException, match=f"topic {topic} was recreated"):
        stream.run()
    assert [progress["numInputRows"] for progress in stream.run(failOnDataLoss="false")] == [3]
    write_events(bootstrap, topic, range(3, 9))
    assert [progress["numInputRows"] for progress in stream.run(failOnDataLoss="false")] == [6]


@pytest.mark.every_spark
@pytest.mark.parametrize("lost", [0, 3])
def test_a_stream_continues_in_a_restored_topic(
    stream: Stream, bootstrap: str, topic: str, tmp_path: Path, lost: int
) -> None:
    write_events(bootstrap, topic, range(30))
    stream.run()
    write_events(bootstrap, topic, range(30, 36))
    headwater.copies.backup(bootstrap, tmp_path / "backup", topics=topic)
    write_events(bootstrap, topic, range(100, 100 + lost))
    stream.run()
    # As if the query had crashed in its second batch.
    for file in (*stream.checkpoint.glob("commits/*1*"), *stream.sink.glob("_spark_metadata/*1*")):
        file.unlink()
    headwater.Admin(bootstrap).delete_topics(topic)
    headwater.copies.restore(tmp_path / "backup", bootstrap, topics=topic)
    write_events(bootstrap, topic, range(36, 45))
    if lost:
        with pytest.raises(StreamingQueryException, match="read in the source, but not copied"):
            stream.run()
    for _ in range(2):
        stream.run(failOnDataLoss=str(not lost).lower())
    assert stream.rows().count() == stream.rows().select("partition", "offset").distinct().count() == 45


def test_a_new_partition_whose_first_records_were_deleted(
    stream: Stream, bootstrap: str, topic: str, admin: headwater.Admin
) -> None:
    write_events(bootstrap, topic, range(30))
    stream.run()
    admin.create_partitions(topic, 4)
    with headwater.Producer(bootstrap) as producer:
        for number in range(5):
            producer.produce(topic, f"{number}", partition=3)
    admin.delete_records({(topic, 3): 2})
    with pytest.raises(StreamingQueryException, match=rf"{topic}-3: offsets 0 to 1 were deleted"):
        stream.run()
    assert [progress["numInputRows"] for progress in stream.run(failOnDataLoss="false")] == [3]


def test_offsets_out_of_range(spark: SparkSession, bootstrap: str, topic: str, admin: headwater.Admin) -> None:
    write_events(bootstrap, topic, range(30))
    admin.delete_records({(topic, 2): 4})
    for side, offset in (("startingOffsets", 3), ("endingOffsets", 11)):
        options = {side: json.dumps({topic: {"0": 5, "1": 5, "2": offset}})}
        with pytest.raises(AnalysisException) as error:
            batch(spark, bootstrap, topic, **options).count()
        assert f"option {side}: {topic}-2 has no offset {offset}, it holds 4 to 10" in str(error.value)
        expected = {"startingOffsets": 5 + 5 + 6, "endingOffsets": 5 + 5 + 6}[side]
        assert batch(spark, bootstrap, topic, **options, failOnDataLoss="false").count() == expected


def test_records_deleted_while_a_task_reads(
    bootstrap: str,
    topic: str,
    admin: headwater.Admin,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("pyspark_headwater.batches.JOINED_BYTES_MAX", 0)
    with headwater.Producer(bootstrap) as producer:
        for partition in range(3):
            producer.produce_many(topic, ["v"] * 10, partition=partition)

    def begin(fail: str) -> Iterator[pa.RecordBatch]:
        options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "failOnDataLoss": fail}
        # By default, the first request would fetch all partitions.
        read = ReadOptions.parse(options | {"kafka.fetch.max.bytes": "1"}, Use.BATCH)
        task = Task(tuple(OffsetRange(topic, partition, 0, 10) for partition in range(3)))
        batches = read_task(task, Layout.of(fixed_schema(headers=False), read), read)
        assert next(batches).num_rows == 10
        return batches

    strict = begin("true")
    lenient = begin("false")
    # The records of partition 0 are read already, so only those of partition 2 are lost.
    admin.delete_records({(topic, 0): 10, (topic, 2): 6})
    with pytest.raises(DataLossError, match=f"{topic}-2: offsets 0 to 5 were deleted"):
        list(strict)
    assert [batch["offset"].to_pylist() for batch in lenient] == [list(range(10)), [6, 7, 8, 9]]
    assert f"may have been lost: {topic}-2: offsets 0 to 5 were deleted" in capsys.readouterr().err
