"""Unmodified spark-sql-kafka streams from and to Headwater's broker; compares every row.

Set `HEADWATER_TEST_BOOTSTRAP` to run the tests against Apache Kafka, except the one that restarts its server.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import headwater
import pytest
from pyspark.errors import StreamingQueryException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql.streaming import StreamingQuery
from support.server import Server
from support.spark.rows import PARTITIONS, TopicRow, scan_rows, sort_key, spark_rows, write_events, write_transactions
from support.spark.session import SHORT_WAITS
from support.spark.streams import finish

Batches = list[list[TopicRow]]


class Streams(NamedTuple):
    """Creates streaming frames for topics of a server."""

    spark: SparkSession
    bootstrap: str
    common: Mapping[str, str] = SHORT_WAITS

    def frame(self, topic: str, **options: object) -> DataFrame:
        reader = self.spark.readStream.format("kafka").option("kafka.bootstrap.servers", self.bootstrap)
        reader = reader.option("subscribe", topic).option("startingOffsets", "earliest")
        for name, value in {"includeHeaders": "true", **self.common, **options}.items():
            reader = reader.option(name, str(value))
        return reader.load()


@pytest.fixture
def streams(spark: SparkSession, bootstrap: str) -> Streams:
    return Streams(spark, bootstrap)


def collected(frame: DataFrame, checkpoint: Path, **trigger: Any) -> tuple[StreamingQuery, Batches]:
    """Starts a query that collects its micro-batches as lists of rows."""
    batches: Batches = []
    writer = frame.writeStream.foreachBatch(lambda batch, _: batches.append(spark_rows(batch)))
    if trigger:
        writer = writer.trigger(**trigger)
    return writer.option("checkpointLocation", str(checkpoint)).start(), batches


def available_now(frame: DataFrame, checkpoint: Path) -> Batches:
    query, batches = collected(frame, checkpoint, availableNow=True)
    query.awaitTermination()
    return batches


def rows(batches: Batches) -> list[TopicRow]:
    return sorted((row for batch in batches for row in batch), key=sort_key)


def test_available_now_and_a_restart(streams: Streams, topic: str, tmp_path: Path) -> None:
    first = write_events(streams.bootstrap, topic, range(100))
    frame = streams._replace(common={}).frame(topic)
    assert rows(available_now(frame, tmp_path)) == first
    second = write_events(streams.bootstrap, topic, range(100, 150))
    assert rows(available_now(frame, tmp_path)) == second
    assert rows(available_now(frame, tmp_path)) == []


@pytest.mark.slow
def test_batches_respect_the_limit(streams: Streams, topic: str, tmp_path: Path) -> None:
    written = write_events(streams.bootstrap, topic, range(100))
    batches = available_now(streams.frame(topic, maxOffsetsPerTrigger=20), tmp_path)
    assert rows(batches) == written
    assert len(batches) >= 5
    assert all(len(batch) <= 20 for batch in batches)


@pytest.mark.slow
def test_a_long_running_query(streams: Streams, admin: headwater.Admin, topic: str, tmp_path: Path) -> None:
    written = write_events(streams.bootstrap, topic, range(50))
    frame = streams.frame(topic, **{"kafka.metadata.max.age.ms": 100})
    query, batches = collected(frame, tmp_path / "checkpoint")
    try:
        query.processAllAvailable()
        assert rows(batches) == written
        written += write_events(streams.bootstrap, topic, range(50, 100))
        query.processAllAvailable()
        assert rows(batches) == sorted(written, key=sort_key)
        # A partition added later is read from its beginning.
        admin.create_partitions(topic, PARTITIONS + 1)
        with headwater.Producer(streams.bootstrap) as producer:
            late = producer.send(topic, b"late", partition=PARTITIONS).result(30)
        query.processAllAvailable()
        assert [(row.partition, row.offset) for row in rows(batches) if row.value == b"late"] == [
            (late.partition, late.offset)
        ]
        source = query.lastProgress["sources"][0]
        assert source["metrics"]["maxOffsetsBehindLatest"] == "0"
    finally:
        query.stop()


def test_read_committed(streams: Streams, topic: str, tmp_path: Path) -> None:
    committed = write_transactions(streams.bootstrap, topic)
    frame = streams.frame(topic, **{"kafka.isolation.level": "read_committed"})
    assert sorted(row.value or b"" for row in rows(available_now(frame, tmp_path))) == committed


@pytest.mark.slow
def test_from_topic_to_topic(
    streams: Streams, admin: headwater.Admin, topic: str, fresh: Callable[[str], str], tmp_path: Path
) -> None:
    copy = fresh("copy")
    admin.create_topic(copy, partitions=PARTITIONS, topic_config={"retention.ms": "-1"})
    written: list[TopicRow] = []
    for numbers in (range(60), range(60, 100)):
        written += write_events(streams.bootstrap, topic, numbers)
        frame = streams.frame(topic).select("key", "value", "partition", "headers")
        writer = (
            frame.writeStream.format("kafka").option("kafka.bootstrap.servers", streams.bootstrap).option("topic", copy)
        )
        query = writer.option("checkpointLocation", str(tmp_path)).trigger(availableNow=True).start()
        query.awaitTermination()
    # Each task writes one partition, so the order is kept. The sink does not write timestamps.
    copied = [row._replace(topic=topic, timestamp_ms=0) for row in scan_rows(streams.bootstrap, copy)]
    assert copied == [row._replace(timestamp_ms=0) for row in sorted(written, key=sort_key)]


@pytest.mark.parametrize("fail", [True, False])
@pytest.mark.slow
def test_records_deleted_between_two_runs(
    streams: Streams, admin: headwater.Admin, topic: str, tmp_path: Path, fail: bool
) -> None:
    frame = streams.frame(topic, failOnDataLoss=str(fail).lower())
    write_events(streams.bootstrap, topic, range(30))
    available_now(frame, tmp_path)
    second = write_events(streams.bootstrap, topic, range(30, 90))
    admin.delete_records({(topic, 1): 20})
    if fail:
        with pytest.raises(StreamingQueryException, match="data may have been lost"):
            available_now(frame, tmp_path)
    else:
        rest = [row for row in second if row.partition != 1 or row.offset >= 20]
        assert rows(available_now(frame, tmp_path)) == rest


@pytest.mark.slow
def test_a_server_restarts_under_a_query(spark: SparkSession, own_server: Server, tmp_path: Path) -> None:
    topic = "restarted"
    with headwater.Admin(own_server.bootstrap) as admin:
        admin.create_topic(topic, partitions=PARTITIONS, topic_config={"retention.ms": "-1"})
    written = write_events(own_server.bootstrap, topic, range(50))
    query, batches = collected(Streams(spark, own_server.bootstrap).frame(topic), tmp_path / "checkpoint")
    try:
        query.processAllAvailable()
        own_server.kill()
        own_server.start()
        written += write_events(own_server.bootstrap, topic, range(50, 100))
        query.processAllAvailable()
        assert rows(batches) == sorted(written, key=sort_key)
    finally:
        query.stop()


@pytest.mark.slow
def test_a_query_moves_to_headwater_and_back(
    spark: SparkSession, bootstrap: str, admin: headwater.Admin, topic: str, tmp_path: Path
) -> None:
    """It keeps its checkpoint and its state, and repeats the batch that the other source has left unfinished."""
    options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "startingOffsets": "earliest", **SHORT_WAITS}
    counts: list[int] = []

    def run(source: str, *, fails: bool = False, **more: str) -> StreamingQuery:
        def keep(frame: DataFrame, _: int) -> None:
            if fails:
                raise RuntimeError("expected failure")
            counts.append(frame.collect()[0][0])

        total = spark.readStream.format(source).load(**options, **more).groupBy().count()
        writer = total.writeStream.outputMode("complete").foreachBatch(keep).trigger(availableNow=True)
        finish(query := writer.start(checkpointLocation=str(tmp_path)))
        return query

    write_events(bootstrap, topic, range(30))
    run("kafka")
    write_events(bootstrap, topic, range(30, 36))
    with pytest.raises(StreamingQueryException, match="expected failure"):
        run("kafka", fails=True)
    write_events(bootstrap, topic, range(36, 45))
    end = run("headwater", **{"kafka.group.id": topic}).lastProgress["sources"][0]["endOffset"]
    assert [committed.offset for committed in admin.list_group_offsets(topic).values()] == [15, 15, 15]
    write_events(bootstrap, topic, range(45, 48))
    run("kafka")
    assert counts == [30, 36, 45, 48]
    for source in ("kafka", "headwater"):
        assert spark.read.format(source).load(**options | {"startingOffsets": end}).count() == 3
