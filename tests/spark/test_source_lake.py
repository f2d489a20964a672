"""A batch with the option `lake` has the rows and the columns that one of the whole topics has had."""

from __future__ import annotations

import json
import pickle
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import headwater
import pyspark_headwater
import pytest
from pyspark import cloudpickle
from pyspark.sql import SparkSession
from pyspark.sql.types import StructType
from pyspark_headwater.errors import SourceError
from pyspark_headwater.options import ReadOptions, Use
from pyspark_headwater.source import DefaultSource
from support import frozen_exports


def send(broker: headwater.Broker, topic: str, numbers: range, **more: object) -> None:
    with headwater.Producer(broker) as producer:
        for n in numbers:
            value = {"n": n, "at": "2026-03-01T10:00:00Z", "user": {"id": n}, "headers": "h", **more}
            headers = [("h", b"v")] if n % 3 else []
            producer.produce(topic, value, key=f"k{n}", partition=n % 2, timestamp=1000 + n, headers=headers)


@pytest.fixture
def own() -> Iterator[headwater.Broker]:
    with headwater.Broker() as broker, headwater.Admin(broker) as admin:
        for topic in ("a", "b"):
            admin.create_topic(topic, partitions=2, topic_config={"retention.ms": -1})
        yield broker


def fill(broker: headwater.Broker, lake: Path, **export: Any) -> None:
    """Only the topic `a` gets a table, with two files and without its last records."""
    for first in (0, 4):
        send(broker, "a", range(first, first + 4))
        headwater.export("a", broker, lake / "a", progress=False, **export)
    send(broker, "a", range(8, 12), later=1.5)
    send(broker, "b", range(3), other=True)


def delete_exported(broker: headwater.Broker) -> None:
    with headwater.Admin(broker) as admin:
        admin.delete_records({("a", 0): 4, ("a", 1): 4})


def source_of(broker: headwater.Broker, **options: object) -> DefaultSource:
    given = {"kafka.bootstrap.servers": broker.bootstrap_servers, **options}
    return DefaultSource({name: str(value) for name, value in given.items()})


def read(broker: headwater.Broker, **options: object) -> tuple[StructType, list[str]]:
    source = source_of(broker, **options)
    schema = source.schema()
    reader = pickle.loads(cloudpickle.dumps(source)).reader(schema)
    batches = [batch for task in reader.partitions() for batch in reader.read(task)]
    return schema, sorted(repr(row) for batch in batches for row in batch.to_pylist())


def test_the_topic_supplies_the_records_before_a_table(own: headwater.Broker, tmp_path: Path) -> None:
    send(own, "a", range(8))
    headwater.export("a", own, tmp_path / "a", start=2, progress=False)
    send(own, "a", range(8, 12))
    options = {"subscribe": "a", "valueFormat": "json"}
    assert read(own, lake=tmp_path, **options) == read(own, **options)


@pytest.mark.parametrize("archive", frozen_exports.ARCHIVES, ids=lambda archive: archive.name)
def test_the_tables_of_every_release_are_read(archive: Path, tmp_path: Path) -> None:
    with frozen_exports.unpack(archive, tmp_path) as broker:
        frozen_exports.send(broker, range(6, 8))
        options = {"subscribe": "events", "includeHeaders": "true"}
        expected = read(broker, **options)
        with headwater.Admin(broker) as admin:
            admin.delete_records({("events", 0): 1, ("events", 1): 1})
        for format in frozen_exports.FORMATS:
            assert read(broker, lake=tmp_path / format / "bytes", **options) == expected
            _, rows = read(broker, lake=tmp_path / format / "days", valueFormat="auto", **options)
            assert [row.partition(",")[0] for row in rows] == [f"{{'n': {n}" for n in range(8)]


SELECTIONS: list[dict[str, object]] = [
    {"subscribe": "a"},
    {"subscribePattern": "^[ab]$", "includeHeaders": "true"},
    {"assign": json.dumps({"a": [1]})},
    {"subscribe": "a", "startingTimestamp": 1003, "endingTimestamp": 1010},
    {
        "subscribe": "a",
        "startingOffsets": json.dumps({"a": {"0": 1, "1": -2}}),
        "endingOffsets": json.dumps({"a": {"0": -1, "1": 3}}),
    },
]


@pytest.mark.parametrize(
    ("options", "export"),
    [
        ({"valueFormat": "json"}, {}),
        ({"valueFormat": "auto", "includeColumns": "__tombstone, __topic, __offset, __timestamp"}, {}),
        ({"valueFormat": "json", "includeMetadata": "true"}, {"include_metadata": True}),
        ({}, {"value_format": "bytes"}),
    ],
    ids=["fields", "more columns", "metadata", "bytes"],
)
def test_the_rows_are_those_of_the_whole_topics(
    own: headwater.Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: Any, export: Any
) -> None:
    monkeypatch.setattr("pyspark_headwater.lake.TASK_BYTES", 1)
    fill(own, tmp_path, **export)
    expected = [read(own, **options, **selection) for selection in SELECTIONS]
    delete_exported(own)
    for selection, whole in zip(SELECTIONS, expected, strict=True):
        assert read(own, lake=tmp_path, **options, **selection) == whole, selection
    source = source_of(own, lake=tmp_path / "a", subscribe="a", **options)
    # Two files, and the rest of two partitions.
    assert len(source.reader(source.schema()).partitions()) == 4


def test_mixed_values_are_text(own: headwater.Broker, tmp_path: Path) -> None:
    send(own, "a", range(1), mixed="text")
    send(own, "a", range(1, 2), mixed={"a": 1})
    with pytest.warns(RuntimeWarning, match="stores JSON as text"):
        headwater.export("a", own, tmp_path, progress=False)
    send(own, "a", range(2, 3), mixed=[1])
    assert read(own, lake=tmp_path, subscribe="a", valueFormat="json") == read(own, subscribe="a", valueFormat="json")


@pytest.mark.filterwarnings("always::RuntimeWarning")
@pytest.mark.parametrize("subscription", [{"subscribe": "a"}, {"subscribePattern": "^a"}])
def test_a_deleted_topic(
    own: headwater.Broker, tmp_path: Path, capsys: pytest.CaptureFixture[str], subscription: Any
) -> None:
    fill(own, tmp_path)
    with headwater.Admin(own) as admin:
        admin.delete_topics(["a"])
    _, rows = read(own, lake=tmp_path, valueFormat="json", **subscription)
    assert len(rows) == 8
    assert "WARN headwater: the topic `a` does not exist" in capsys.readouterr().err


def test_mistakes(own: headwater.Broker, tmp_path: Path) -> None:
    fill(own, tmp_path)
    typed = {"lake": tmp_path, "subscribe": "a", "valueFormat": "json"}
    for options, message in [
        ({"lake": tmp_path, "subscribe": "a"}, "set valueFormat=auto"),
        (typed | {"lake": tmp_path / "misspelt"}, "there is no table at"),
        (typed | {"subscribe": "c"}, "does not exist"),
        (typed | {"valueSchema": "n long"}, "lake and valueSchema exclude each other"),
        (typed | {"includeColumns": "__value"}, "unknown column `__value`"),
        (typed | {"startingOffsets": '{"a": {"0": 1}}'}, "a-1 is missing"),
        ({"subscribe": "a", "catalog": "glue"}, "needs the option lake"),
    ]:
        with pytest.raises(SourceError, match=message):
            read(own, **options)
    with pytest.raises(SourceError, match="takes the types from its tables"):
        source_of(own, **typed).reader(StructType().add("n", "long"))
    with pytest.raises(SourceError, match="option lake is for batch reads"):
        ReadOptions.parse(source_of(own, **typed).options, Use.STREAM)

    with headwater.Admin(own) as admin:
        admin.delete_records({("a", 0): 5})
    with pytest.raises(SourceError, match="failOnDataLoss"):
        read(own, **typed)
    assert len(read(own, **typed, failOnDataLoss="false")[1]) == 11


def test_in_spark(spark: SparkSession, own: headwater.Broker, tmp_path: Path) -> None:
    fill(own, tmp_path)
    options = {"kafka.bootstrap.servers": own.bootstrap_servers, "subscribe": "a,b", "valueFormat": "json"}
    expected = sorted(map(repr, spark.read.format("headwater").load(**options).collect()))
    delete_exported(own)
    frames = [
        spark.read.format("headwater").load(lake=str(tmp_path), **options),
        pyspark_headwater.load(spark, lake=str(tmp_path), **options),
    ]
    for frame in frames:
        assert sorted(map(repr, frame.collect())) == expected
