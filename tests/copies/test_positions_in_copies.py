"""Exports, jobs and sinks that have read a topic continue in its copy. `tests/spark/test_source_loss.py` has Spark."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import headwater
import pyarrow as pa
import pytest
from headwater import Admin, Broker, connect, copies, lake, streams
from headwater.errors import OffsetError
from support.pipelines import Pipeline, SqliteFile
from support.server import QUICK_GROUPS
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

# Reads the new records, and returns the numbers of all runs.
Reader = Callable[..., list[int]]


@pytest.fixture
def source() -> Iterator[Broker]:
    with Broker(config=QUICK_GROUPS) as broker:
        write(broker, range(5))
        yield broker


@pytest.fixture
def target() -> Iterator[Broker]:
    with Broker(config=QUICK_GROUPS) as broker:
        yield broker


def write(broker: Broker, numbers: range) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce_many("orders", [json.dumps({"n": number}) for number in numbers])


def numbers(records: headwater.Scan) -> list[int]:
    return sorted(pa.table(records)["n"].to_pylist())


@pytest.fixture(params=["parquet", "delta", "sink"])
def read(request: pytest.FixtureRequest, tmp_path: Path) -> Reader:
    def export(broker: Broker, **options: str) -> list[int]:
        headwater.export("orders", broker, tmp_path / "table", format=request.param, value_format="json", **options)
        return numbers(headwater.scan("orders", broker, lake=tmp_path / "table"))

    def sink(broker: Broker, **options: str) -> list[int]:
        database = SqliteFile(tmp_path / "orders.db")
        Pipeline(broker, "orders").run(connect.SqlSink(url=database.url, topic="orders", table="t", **options))
        return [number for (number,) in database("select n from t order by n")]

    return sink if request.param == "sink" else export


@pytest.mark.long
def test_a_reader_follows_a_switch_and_its_reversal(source: Broker, target: Broker, read: Reader) -> None:
    assert read(source) == list(range(5))
    for old, new, end in [(source, target, 10), (target, source, 15)]:
        write(old, range(end - 5, end - 2))
        headwater.copies.Mirror("orders", new, source=old).catch_up()
        copies.promote("orders", new, source=old)
        write(new, range(end - 2, end))
        assert read(new) == list(range(end))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:orders-0. offsets 5 to 7")
def test_records_that_a_restored_topic_lacks_are_a_loss(source: Broker, read: Reader, tmp_path: Path) -> None:
    headwater.copies.backup(source, tmp_path / "backup")
    write(source, range(5, 8))
    read(source)
    Admin(source).delete_topics("orders")
    headwater.copies.restore(tmp_path / "backup", source, topics="orders")
    write(source, range(8, 20))
    with pytest.raises(headwater.HeadwaterError, match="orders-0: offsets 5 to 7 were read in the source"):
        read(source)
    assert read(source, on_data_loss="warn") == read(source) == list(range(20))


@pytest.mark.long
def test_a_gap_in_a_copy_is_a_loss(source: Broker, target: Broker, read: Reader) -> None:
    read(source)
    headwater.copies.Mirror("orders", target, source=source).catch_up()
    for first in (5, 8):
        write(source, range(first, first + 3))
    Admin(source).delete_records({("orders", 0): 8})
    headwater.copies.Mirror("orders", target, source=source, on_data_loss="warn").catch_up()
    with pytest.raises(headwater.HeadwaterError, match="orders-0: offsets 5 to 7 were not copied"):
        read(target)


@pytest.mark.long
def test_a_copy_of_another_topic_is_not_continued(source: Broker, target: Broker, read: Reader) -> None:
    read(source)
    Admin(source).delete_topics("orders")
    write(source, range(10))
    headwater.copies.clone("orders", target, source=source)
    with pytest.raises(headwater.HeadwaterError, match="another cluster"):
        read(target)


def test_a_mirror_or_a_backup_that_is_behind_does_not_rewind_a_table(
    source: Broker, target: Broker, tmp_path: Path
) -> None:
    (mirror := headwater.copies.Mirror("orders", target, source=source)).catch_up()
    headwater.copies.backup(source, tmp_path / "backup")
    write(source, range(5, 8))
    headwater.export("orders", source, table := tmp_path / "table", value_format="json")
    with pytest.raises(OffsetError, match=r"the backup has not reached offset 8.*\nhint: .*a newer backup"):
        headwater.export("orders", tmp_path / "backup", table, on_data_loss="warn")
    with pytest.raises(OffsetError, match="has not reached offset 8"):
        headwater.scan("orders", target, lake=table, on_data_loss="warn").count()
    with lake.Exporter("orders", target, table).start() as exporter:
        until(lambda: exporter.progress.state == "retrying", "a retry")
    mirror.catch_up()
    assert numbers(everything := headwater.scan("orders", target, lake=table)) == list(range(8))
    assert headwater.scan("orders", target, lake=table, start=everything.end_offsets).count() == 0
    write(source, [8])
    headwater.copies.backup(source, tmp_path / "backup")
    assert headwater.export("orders", tmp_path / "backup", table).records == 1


@pytest.mark.long
@pytest.mark.parametrize("way", ["planned", "forced", "separate clones"])
def test_a_job_continues_with_its_state(source: Broker, target: Broker, way: str) -> None:
    def run(broker: Broker, **options: str) -> list[int]:
        job = streams.Job("unique", broker, **options)
        job.stream("orders", "n long").key_by("n").deduplicate(within="1d").to("unique-orders")
        job.catch_up()
        return numbers(headwater.scan("unique-orders", broker, value_format="json"))

    run(source)
    if way == "separate clones":
        headwater.copies.clone("orders", target, source=source, groups="*")
        headwater.copies.clone("unique*", target, source=source)
    else:
        headwater.copies.Mirror("*", target, source=source, groups="*").catch_up()
        copies.promote("*", target, **({"source": source} if way == "planned" else {"force": True}))
    write(target, range(3, 8))
    if way == "separate clones":
        with pytest.raises(OffsetError, match="without a planned promotion"):
            run(target)
        run(target, on_data_loss="warn")
    assert run(target) == list(range(8))
