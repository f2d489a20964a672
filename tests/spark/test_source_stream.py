"""Streaming reads: offsets from batch to batch and over restarts, new partitions, rate limits, progress."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path

import headwater
import pyspark
import pytest
from pyspark.errors import StreamingQueryException
from pyspark.sql import DataFrame, Row, SparkSession
from pyspark.sql.functions import spark_partition_id
from pyspark.sql.streaming import StreamingQuery
from pyspark_headwater.latest import CLOCK_ERROR_SECONDS
from support.distance import distant_broker
from support.spark.rows import FIRST_MS, STEP_MS, spark_rows, write_events, write_transactions
from support.spark.streams import Stream, finish

WITH_RATE_LIMITS = tuple(map(int, pyspark.__version__.split(".")[:2])) >= (4, 2)


@pytest.fixture
def stream(spark: SparkSession, bootstrap: str, topic: str, tmp_path: Path) -> Stream:
    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "startingOffsets": "earliest"}
    return Stream(spark, tmp_path, options)


@pytest.mark.every_spark
def test_a_stream_continues_after_a_restart(stream: Stream, bootstrap: str, topic: str) -> None:
    first = write_events(bootstrap, topic, range(30))
    assert [progress["numInputRows"] for progress in stream.run(includeHeaders="true")] == [30]
    assert stream.run(includeHeaders="true") == []
    second = write_events(bootstrap, topic, range(30, 51))
    assert [progress["numInputRows"] for progress in stream.run(includeHeaders="true")] == [21]
    assert spark_rows(stream.rows()) == sorted(first + second, key=lambda row: row[:3])


def test_read_committed_returns_committed_records(stream: Stream, bootstrap: str, topic: str) -> None:
    committed = write_transactions(bootstrap, topic)
    stream.run()
    assert sorted(row.value or b"" for row in spark_rows(stream.rows())) == committed


@pytest.mark.parametrize(("options", "tasks"), [({}, 1), ({"minPartitions": "3"}, 3)])
def test_small_partitions_share_a_task(
    stream: Stream, bootstrap: str, topic: str, options: dict[str, str], tasks: int
) -> None:
    written = write_events(bootstrap, topic, range(30))
    found: list[Row] = []

    def keep(frame: DataFrame, _: int) -> None:
        found.extend(frame.withColumn("task", spark_partition_id()).collect())

    writer = stream.source(**options).writeStream.foreachBatch(keep)
    finish(writer.option("checkpointLocation", str(stream.checkpoint)).trigger(availableNow=True).start())
    received = sorted((row.partition, row.offset, row.value) for row in found)
    assert received == sorted((row.partition, row.offset, row.value) for row in written)
    assert len({row.task for row in found}) == tasks


@pytest.mark.every_spark
def test_the_checkpoint_holds_offsets_by_topic_and_partition(stream: Stream, bootstrap: str, topic: str) -> None:
    write_events(bootstrap, topic, range(30))
    stream.run()
    assert stream.offsets(0) == {topic: {"0": 10, "1": 10, "2": 10}}
    assert stream.start(0) == [0, 0, 0]
    write_events(bootstrap, topic, range(30, 32))
    stream.run()
    assert stream.offsets(stream.committed()[-1]) == {topic: {"0": 11, "1": 11, "2": 10}}


@pytest.mark.every_spark
def test_a_failed_batch_is_repeated_with_the_same_start(stream: Stream, bootstrap: str, topic: str) -> None:
    """Especially the first batch: "latest" has changed by the time it is repeated."""
    write_events(bootstrap, topic, range(30))
    stream.options |= {"startingOffsets": "latest"}
    with pytest.raises(StreamingQueryException, match="expected failure"):
        _start(stream, _Collector(fail_at=0)).awaitTermination(90)
    assert (stream.planned(), stream.committed()) == ([0], [])
    write_events(bootstrap, topic, range(30, 40))
    collector = _run_twice(stream)
    # Batch 0 was planned as empty and stays empty; later records belong to the next batch.
    assert sorted(collector.rows) == sorted((number % 3, number // 3) for number in range(30, 40))
    assert collector.sizes[0] == 0


@pytest.mark.every_spark
def test_a_repeated_batch_has_the_same_rows(stream: Stream, bootstrap: str, topic: str) -> None:
    write_events(bootstrap, topic, range(30))
    with pytest.raises(StreamingQueryException, match="expected failure"):
        _start(stream, _Collector(fail_at=0)).awaitTermination(90)
    write_events(bootstrap, topic, range(30, 60))
    collector = _run_twice(stream)
    assert collector.sizes == [30, 30]
    assert sorted(collector.rows) == sorted((number % 3, number // 3) for number in range(60))


class _Collector:
    """A sink that collects partitions and offsets, and can fail in one batch."""

    def __init__(self, fail_at: int | None = None) -> None:
        self.fail_at = fail_at
        self.rows: list[tuple[int, int]] = []
        self.sizes: list[int] = []

    def __call__(self, frame: DataFrame, batch: int) -> None:
        found = [(row.partition, row.offset) for row in frame.select("partition", "offset").collect()]
        if batch == self.fail_at:
            raise RuntimeError("expected failure")
        self.rows += found
        self.sizes.append(len(found))


def _run_twice(stream: Stream) -> _Collector:
    """Runs twice: before Spark 4.2, a run that repeats a batch processes only that batch."""
    collector = _Collector()
    for _ in range(2):
        finish(_start(stream, collector))
    return collector


def _start(stream: Stream, collector: _Collector) -> StreamingQuery:
    writer = stream.source().writeStream.foreachBatch(collector)
    return writer.option("checkpointLocation", str(stream.checkpoint)).trigger(availableNow=True).start()


@pytest.mark.every_spark
def test_new_partitions_are_read_from_their_beginning(
    stream: Stream, bootstrap: str, topic: str, admin: headwater.Admin
) -> None:
    write_events(bootstrap, topic, range(30))
    stream.run()
    admin.create_partitions(topic, 5)
    with headwater.Producer(bootstrap) as producer:
        for number in range(8):
            producer.produce(topic, f"{number}", partition=3 + number % 2)
    assert [progress["numInputRows"] for progress in stream.run()] == [8]
    assert stream.offsets(stream.committed()[-1]) == {topic: {"0": 10, "1": 10, "2": 10, "3": 4, "4": 4}}
    assert stream.start(stream.committed()[-1]) == [10, 10, 10, 0, 0]


def test_new_topics_of_a_pattern_are_read_from_their_beginning(
    spark: SparkSession, bootstrap: str, admin: headwater.Admin, fresh: Callable[[str], str], tmp_path: Path
) -> None:
    stem = fresh("family")
    admin.create_topic(f"{stem}-a", partitions=3)
    options = {"kafka.bootstrap.servers": bootstrap, "subscribePattern": f"{stem}-.*", "startingOffsets": "earliest"}
    stream = Stream(spark, tmp_path, options)
    first = write_events(bootstrap, f"{stem}-a", range(9))
    stream.run(includeHeaders="true")
    admin.create_topic(f"{stem}-b", partitions=3)
    second = write_events(bootstrap, f"{stem}-b", range(12))
    assert [progress["numInputRows"] for progress in stream.run(includeHeaders="true")] == [12]
    assert spark_rows(stream.rows()) == first + second


def test_starting_options_of_a_stream(stream: Stream, bootstrap: str, topic: str, tmp_path: Path) -> None:
    write_events(bootstrap, topic, range(30))
    begin = {topic: {"0": 4, "1": -1, "2": -2}}
    cases = {
        "offsets": ({"startingOffsets": json.dumps(begin)}, [6, 0, 10]),
        "time": ({"startingTimestamp": str(FIRST_MS + 15 * STEP_MS)}, [5, 5, 5]),
        "latest": ({"startingOffsets": "latest"}, [0, 0, 0]),
    }
    for name, (options, counts) in cases.items():
        query = Stream(stream.spark, tmp_path / name, stream.options | options)
        query.run()
        read = {partition: 0 for partition in range(3)}
        if query.committed() and list(query.sink.glob("*.parquet")):
            read |= {row["partition"]: row["count"] for row in query.rows().groupBy("partition").count().collect()}
        assert [read[partition] for partition in range(3)] == counts, name


def test_available_now_with_a_rate_limit(stream: Stream, bootstrap: str, topic: str) -> None:
    events = write_events(bootstrap, topic, range(60))
    with headwater.Producer(bootstrap) as producer:
        for number in range(40):
            producer.produce(topic, f"{number}", partition=0)
    sizes = [progress["numInputRows"] for progress in stream.run(maxOffsetsPerTrigger="25")]
    assert sum(sizes) == len(events) + 40
    assert sizes == [25, 25, 25, 25]
    # The largest partition gets the largest share, and every partition gets some.
    assert stream.offsets(0)[topic] == {"0": 15, "1": 5, "2": 5}


def test_a_batch_waits_for_enough_records_but_not_forever(stream: Stream, bootstrap: str, topic: str) -> None:
    write_events(bootstrap, topic, range(30))
    collector = _Collector()
    # A lower minimum could be reached in the middle of a write to several partitions.
    limits = {"minOffsetsPerTrigger": "30", "maxTriggerDelay": "1h"}
    writer = stream.source(**limits).writeStream.foreachBatch(collector)
    query = writer.option("checkpointLocation", str(stream.checkpoint)).trigger(processingTime="0 seconds").start()
    try:
        query.processAllAvailable()
        assert collector.sizes == [30]
        write_events(bootstrap, topic, range(30, 45))
        # The query checks the offsets again and keeps waiting.
        query.processAllAvailable()
        assert collector.sizes == [30]
        write_events(bootstrap, topic, range(45, 60))
        query.processAllAvailable()
        assert collector.sizes == [30, 30]
    finally:
        query.stop()


def test_progress_reports_the_latest_offsets(stream: Stream, bootstrap: str, topic: str) -> None:
    write_events(bootstrap, topic, range(60))
    progress = stream.run(maxOffsetsPerTrigger="30")
    sources = [batch["sources"][0] for batch in progress]
    assert [source["latestOffset"] for source in sources] == [{topic: {"0": 20, "1": 20, "2": 20}}] * 2
    assert sources[-1]["endOffset"][topic] == {"0": 20, "1": 20, "2": 20}


@pytest.mark.every_spark
def test_rate_limits_are_rejected_before_spark_4_2(stream: Stream, bootstrap: str, topic: str) -> None:
    write_events(bootstrap, topic, range(6))
    if WITH_RATE_LIMITS:
        assert [progress["numInputRows"] for progress in stream.run(maxOffsetsPerTrigger="3")] == [3, 3]
    else:
        with pytest.raises(StreamingQueryException, match=r"option maxOffsetsPerTrigger needs Spark 4\.2 or later"):
            stream.run(maxOffsetsPerTrigger="3")


def test_a_stream_splits_partitions_into_tasks(stream: Stream, bootstrap: str, topic: str) -> None:
    events = write_events(bootstrap, topic, range(60))
    stream.run(includeHeaders="true", minPartitions="9", maxRecordsPerPartition="8")
    assert spark_rows(stream.rows()) == events
    assert len(list(stream.sink.glob("*.parquet"))) == 9


@pytest.mark.every_spark
@pytest.mark.parametrize("schema", [None, "n long"])
def test_what_is_sent_after_start_is_read(spark: SparkSession, bootstrap: str, topic: str, schema: str | None) -> None:
    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "valueFormat": "json"}
    found: list[Row] = []
    with headwater.Producer(bootstrap) as producer:
        producer.send(topic, '{"n": 0}', timestamp=FIRST_MS).result(60)
        frame = spark.readStream.load(format="headwater", schema=schema, schemaInference=not schema, **options)
        query = frame.writeStream.foreachBatch(lambda rows, _: found.extend(rows.collect())).start()
        try:
            # A later timestamp keeps the test independent of how long Spark needs to start.
            producer.send(topic, '{"n": 1}', timestamp=int(1000 * (time.time() + CLOCK_ERROR_SECONDS))).result(60)
            query.processAllAvailable()
        finally:
            query.stop()
    assert [row.n for row in found] == [1]


def test_a_stream_with_a_sink_stops_opening_connections(spark: SparkSession, tmp_path: Path) -> None:
    with distant_broker() as (broker, relay):
        producer = headwater.Producer(broker)
        headwater.Admin(broker).create_topic("in", partitions=1)
        cluster = {"kafka.bootstrap.servers": relay.address}
        frame = spark.readStream.format("headwater").load(**cluster, subscribe="in", startingOffsets="earliest")
        writer = frame.select("value").writeStream.format("headwater")
        query = writer.start(**cluster, topic="out", checkpointLocation=str(tmp_path))
        try:
            # Spark takes its idle workers in turn, and each connects at its first read and its first write.
            for count in range(1, 30):
                relay.reset()
                producer.send("in", "a").result(60)
                query.processAllAvailable()
                assert broker.topics["out"].count() == count
                if relay.connections == 0:
                    break
        finally:
            query.stop()
    assert relay.connections == 0
