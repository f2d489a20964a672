"""Tests every option of the connector's table with both sources: both must return the same rows, or both must fail.

Intended differences are marked in the case (`only_headwater_rejects`) and must be documented in the table.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import headwater
import pytest
from py4j.protocol import Py4JJavaError
from pyspark.errors import PySparkException
from pyspark.sql import SparkSession
from pyspark.sql.types import StructType
from pyspark_headwater.options import Use
from support.spark.option_cases import BATCH, STREAM, WRITE, Case, Write
from support.spark.option_page import ROWS, Row
from support.spark.rows import PARTITIONS, TopicRow, scan_rows, sort_key, spark_rows, write_events
from support.spark.session import SHORT_WAITS

SOURCES = ("kafka", "headwater")
_ROWS = {name: row for row in ROWS for name in row.names}


class Failed(NamedTuple):
    """The error of a source."""

    message: str


class Read(NamedTuple):
    """The result of a source: its columns, and the rows of each batch (one for a batch read)."""

    schema: StructType
    batches: list[list[TopicRow]]

    @property
    def rows(self) -> list[TopicRow]:
        return sorted((row for batch in self.batches for row in batch), key=sort_key)


class Names(NamedTuple):
    """The topics that the cases refer to."""

    topic: str
    pruned: str
    stem: str
    absent: str

    def put(self, options: dict[str, object]) -> dict[str, str]:
        return {name: self.put_text(str(value)) for name, value in options.items()}

    def put_text(self, text: str) -> str:
        for word, name in (
            ("TOPIC", self.topic),
            ("PRUNED", self.pruned),
            ("STEM", self.stem),
            ("ABSENT", self.absent),
        ):
            text = text.replace(word, name)
        return text


@pytest.fixture(scope="module")
def names(bootstrap: str, admin: headwater.Admin) -> Iterator[Names]:
    """Read-only topics for all cases."""
    import secrets

    stem = f"table-{secrets.token_hex(3)}"
    names = Names(f"{stem}-whole", f"{stem}-pruned", stem, f"absent-{stem}")
    for topic in (names.topic, names.pruned):
        admin.create_topic(topic, partitions=PARTITIONS, topic_config={"retention.ms": "-1"})
        write_events(bootstrap, topic, range(100))
    admin.delete_records({(names.pruned, 0): 10})
    yield names
    admin.delete_topics([names.topic, names.pruned])


def subscribed(options: dict[str, str], names: Names, bootstrap: str) -> dict[str, str]:
    given = {name.lower() for name in options}
    if not given & {"subscribe", "subscribepattern", "assign"}:
        options = {"subscribe": names.topic, **options}
    return {"kafka.bootstrap.servers": bootstrap, **SHORT_WAITS, **options}


def result_of(run: Callable[[], Read]) -> Read | Failed:
    try:
        return run()
    except (PySparkException, Py4JJavaError) as error:
        return Failed(str(error))


def read_batch(spark: SparkSession, source: str, options: dict[str, str]) -> Read:
    frame = spark.read.format(source).options(**options).load()
    return Read(frame.schema, [spark_rows(frame)])


def read_stream(spark: SparkSession, source: str, options: dict[str, str], checkpoint: Path) -> Read:
    frame = spark.readStream.format(source).options(**options).load()
    batches: list[list[TopicRow]] = []
    writer = frame.writeStream.foreachBatch(lambda batch, _: batches.append(spark_rows(batch)))
    query = writer.option("checkpointLocation", str(checkpoint)).trigger(availableNow=True).start()
    query.awaitTermination()
    return Read(frame.schema, batches)


def compare(case: Case | Write, kafka: Read | Failed, ours: Read | Failed) -> None:
    row = _ROWS[case.option]
    if case.only_headwater_rejects:
        assert isinstance(kafka, Read), f"spark-sql-kafka fails too: {kafka}"
        assert row.compared in ("different", "rejected"), "the table does not document that Headwater rejects it"
        assert isinstance(ours, Failed), "Headwater accepts it"
    if isinstance(ours, Failed):
        assert case.only_headwater_rejects or isinstance(kafka, Failed), f"only Headwater fails: {ours.message}"
        # Only Headwater's messages must name the option or column to change.
        expected_names = [case.column] if isinstance(case, Write) and case.column else [*case.options, case.option]
        assert any(name.lower() in ours.message.lower() for name in expected_names), (
            f"no {expected_names} in the message: {ours.message}"
        )
        return
    assert isinstance(kafka, Read), f"only spark-sql-kafka fails: {kafka.message}"
    assert ours.schema == kafka.schema
    assert ours.rows == kafka.rows


@pytest.mark.slow
@pytest.mark.parametrize("case", BATCH, ids=str)
def test_batch(spark: SparkSession, bootstrap: str, names: Names, case: Case) -> None:
    options = subscribed(names.put(case.options), names, bootstrap)
    kafka, ours = (result_of(lambda source=source: read_batch(spark, source, options)) for source in SOURCES)
    compare(case, kafka, ours)


@pytest.mark.slow
@pytest.mark.parametrize("case", STREAM, ids=str)
def test_stream(spark: SparkSession, bootstrap: str, names: Names, tmp_path: Path, case: Case) -> None:
    options = subscribed(names.put(case.options), names, bootstrap)
    kafka, ours = (
        result_of(lambda source=source: read_stream(spark, source, options, tmp_path / source)) for source in SOURCES
    )
    compare(case, kafka, ours)
    if case.option == "maxOffsetsPerTrigger" and isinstance(ours, Read):
        # Each partition gets at least one offset.
        size_max = max(int(str(case.options["maxOffsetsPerTrigger"])), PARTITIONS)
        assert max(len(batch) for batch in ours.batches) <= size_max


@pytest.mark.parametrize(("options", "least"), [({"minPartitions": 8}, 8), ({"maxRecordsPerPartition": 7}, 15)])
def test_tasks_of_a_batch(
    spark: SparkSession, bootstrap: str, names: Names, options: dict[str, object], least: int
) -> None:
    frame = spark.read.format("headwater").options(**subscribed(names.put(options), names, bootstrap)).load()
    assert frame.rdd.getNumPartitions() == least


@pytest.mark.slow
@pytest.mark.parametrize("case", WRITE, ids=str)
def test_write(spark: SparkSession, names: Names, bootstrap: str, topic: str, case: Write) -> None:
    names = names._replace(topic=topic)
    options = {"kafka.bootstrap.servers": bootstrap, **names.put(case.options)}
    written: list[Read | Failed] = []
    seen = 0
    for source in SOURCES:

        def write(source: str = source) -> Read:
            frame = spark.sql(names.put_text(case.query))
            frame.write.format(source).options(**options).mode("append").save()
            return Read(StructType(), [])

        result = result_of(write)
        rows = sorted(scan_rows(bootstrap, topic), key=lambda row: row.timestamp_ms)[seen:]
        seen += len(rows)
        # Without a key or partition, any partition is correct; the timestamp is that of the write.
        named = "as partition" in case.query
        rows = [
            row._replace(offset=0, timestamp_ms=0, partition=row.partition if named or row.key is not None else -1)
            for row in rows
        ]
        written.append(Read(StructType(), [rows]) if isinstance(result, Read) else result)
        assert isinstance(result, Read) or not rows, f"{source} failed but wrote records"
    kafka, ours = written
    compare(case, kafka, ours)
    assert isinstance(ours, Failed) or ours.rows


def test_only_headwater_rejects_misspelt_options(spark: SparkSession, bootstrap: str, names: Names) -> None:
    options = subscribed({"startingOffset": "earliest"}, names, bootstrap)
    kafka, ours = (result_of(lambda source=source: read_batch(spark, source, options)) for source in SOURCES)
    assert isinstance(kafka, Read)
    assert isinstance(ours, Failed)
    assert "did you mean startingOffsets" in ours.message


def options_with_a_test(use: Use) -> set[Row]:
    cases: list[Case] | list[Write] = {Use.BATCH: BATCH, Use.STREAM: STREAM, Use.WRITE: WRITE}[use]
    return {_ROWS[case.option] for case in cases}


@pytest.mark.parametrize("option", [row for row in ROWS if row.compared != "added"], ids=lambda row: row.names[0])
def test_every_option_has_a_case(option: Row) -> None:
    uses = [use for use in (Use.BATCH, Use.STREAM, Use.WRITE) if use in option.use]
    assert any(option in options_with_a_test(use) for use in uses)


@pytest.mark.parametrize("case", [*BATCH, *STREAM, *WRITE], ids=str)
def test_options_marked_same_have_no_differences(case: Case | Write) -> None:
    assert _ROWS[case.option].compared != "same" or not case.only_headwater_rejects
