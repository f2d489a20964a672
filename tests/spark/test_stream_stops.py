"""For each error with which a stream stops on its data, following the hint gives the right result."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import headwater
import pytest
from pyspark.errors import StreamingQueryException
from pyspark.sql import SparkSession
from pyspark.sql.types import LongType, NullType, StructField, StructType
from support.damage import overwrite
from support.spark.streams import Stream, finish

LIMIT = "kafka.headwater.decoded.bytes.max"


class Topic:
    def __init__(self, admin: headwater.Admin, bootstrap: str, name: str) -> None:
        self.admin = admin
        self.bootstrap = bootstrap
        self.name = name
        admin.create_topic(name, partitions=1)

    def send(self, *values: dict[str, object] | str) -> None:
        with headwater.Producer(self.bootstrap, compression_type="lz4", max_request_size=32 << 20) as producer:
            for value in values:
                producer.produce(self.name, value if isinstance(value, str) else json.dumps(value))

    def delete_unread_records(self) -> None:
        self.send({"n": 9}, {"n": 2})
        self.admin.delete_records({(self.name, 0): 2})

    def recreate(self) -> None:
        self.admin.delete_topics(self.name)
        self.admin.create_topic(self.name, partitions=1)
        self.send({"n": 2})


@dataclass
class Stop:
    """After a first run with `options`, `cause` makes the next one fail. The hint leads to `fix`."""

    cause: Callable[[Topic], None]
    hint: str
    fix: dict[str, str]
    rows: list[int | None]
    options: dict[str, str] = field(default_factory=dict)


STOPS = {
    "deleted": Stop(Topic.delete_unread_records, "failOnDataLoss=false", {"failOnDataLoss": "false"}, [1, 2]),
    "recreated": Stop(Topic.recreate, "failOnDataLoss=false", {"failOnDataLoss": "false"}, [1, 2]),
    "bad-values": Stop(
        lambda topic: topic.send("text", {"n": "x"}, {"n": 2}),
        "badRows=column",
        {"badRows": "column"},
        [1, 2, None, None],
    ),
    "too-large": Stop(
        lambda topic: topic.send({"n": 2, "text": " " * (3 << 20)}),
        "headwater.decoded.bytes.max",
        {LIMIT: str(64 << 20)},
        [1, 2],
        {LIMIT: str(1 << 20)},
    ),
}


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_following_each_hint(
    spark: SparkSession, admin: headwater.Admin, bootstrap: str, fresh: Callable[[str], str], tmp_path: Path
) -> None:
    for name, stop in STOPS.items():
        topic = Topic(admin, bootstrap, fresh(name))
        source = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic.name, "startingOffsets": "earliest"}
        stream = Stream(spark, tmp_path / name, source | {"valueFormat": "json", "valueSchema": "n long"})
        topic.send({"n": 1})
        stream.run(**stop.options)
        stop.cause(topic)
        with pytest.raises(StreamingQueryException) as raised:
            stream.run(**stop.options)
        assert stop.hint in str(raised.value).partition("hint: ")[2], name
        stream.run(**stop.options | stop.fix)
        assert sorted((row.n for row in stream.rows().collect()), key=str) == stop.rows, name


@pytest.mark.slow
def test_following_the_hint_about_a_damaged_batch(spark: SparkSession, tmp_path: Path) -> None:
    def run(broker: headwater.Broker) -> None:
        stream.run(**{"kafka.bootstrap.servers": str(broker.bootstrap_servers)})

    data = tmp_path / "data"
    source = {"subscribe": "t", "startingOffsets": "earliest"}
    stream = Stream(spark, tmp_path, source | {"valueFormat": "json", "valueSchema": "n long"})
    with headwater.Broker(data) as broker, headwater.Producer(broker) as producer:
        for value in ({"n": 1}, {"n": 3, "text": "intact"}, {"n": 2}):
            producer.send("t", json.dumps(value), partition=0).result()
    with headwater.Broker(data) as broker:
        overwrite(data / "t-0", b"intact", b"broken")
        with pytest.raises(StreamingQueryException, match=r"hint: .*run `headwater repair`"):
            run(broker)
    subprocess.run([sys.executable, "-m", "headwater", "repair", data, "--yes"], check=True)
    with headwater.Broker(data) as broker:
        run(broker)
    assert sorted(row.n for row in stream.rows().collect()) == [1, 2]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("column", "value", "hint", "rows"),
    [
        (StructField("n", LongType(), nullable=False), {"other": 1}, "make it nullable", [None]),
        (StructField("n", NullType()), {"n": 1}, "give it a type", [1]),
    ],
    ids=["not nullable", "void"],
)
def test_following_the_hint_about_a_column(
    spark: SparkSession,
    admin: headwater.Admin,
    bootstrap: str,
    fresh: Callable[[str], str],
    tmp_path: Path,
    *,
    column: StructField,
    value: dict[str, object],
    hint: str,
    rows: list[int | None],
) -> None:
    def run(column: StructField) -> None:
        options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic.name, "startingOffsets": "earliest"}
        source = spark.readStream.format("headwater").schema(StructType([column]))
        # Parquet has no type void.
        numbers = source.options(**options, valueFormat="json").load().selectExpr("cast(n as long) as n")
        writer = numbers.writeStream.option("checkpointLocation", str(tmp_path / "checkpoint"))
        finish(writer.trigger(availableNow=True).start(str(tmp_path / "sink"), format="parquet"))

    topic = Topic(admin, bootstrap, fresh("column"))
    topic.send(value)
    with pytest.raises(StreamingQueryException, match=f"hint: {hint}"):
        run(column)
    run(StructField("n", LongType()))
    assert [row.n for row in spark.read.parquet(str(tmp_path / "sink")).collect()] == rows
