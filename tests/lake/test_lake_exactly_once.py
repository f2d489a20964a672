"""Each committed record is in the table once: with two exporters, gaps, transactions and outages."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import headwater
import pytest
from headwater import lake
from headwater.errors import OffsetError
from pyiceberg.catalog.sql import SqlCatalog
from support.apache_kafka import Kafka
from support.lakes import FORMATS, Lake
from support.server import Server
from support.waiting import until


@pytest.mark.long
def test_the_slower_of_two_exporters_adds_nothing(anywhere: Lake, caplog: pytest.LogCaptureFixture) -> None:
    # First both create the table, then both add to it.
    for _ in range(2):
        anywhere.send(4)
        assert anywhere.export(before_commit=anywhere.export).records == 0
    anywhere.send(4)
    assert anywhere.export(before_commit=lambda: lake.merge(anywhere.to)).records == 4
    assert caplog.text.count("another writer") == 3
    anywhere.check_complete()


def test_two_exporters_create_a_directory_with_different_folders(directory: Lake) -> None:
    directory.send(4)
    with pytest.raises(headwater.errors.MisuseError, match="created without `partition_by`"):
        directory.export(partition_by="__timestamp", before_commit=directory.export)
    directory.send(1)
    directory.export()
    directory.check_complete()


def test_an_exporter_that_is_older_than_all_iceberg_versions(
    new_lake: Callable[..., Lake], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headwater.lake._formats.iceberg.in_directory.SNAPSHOTS_MAX", 2)
    iceberg = new_lake("iceberg")
    iceberg.send(6)
    assert iceberg.export(commit_records=2, before_commit=lambda: iceberg.export(commit_records=1)).records == 0
    iceberg.check_complete()


@pytest.mark.long
def test_an_iceberg_catalog(directory: Lake, tmp_path: Path) -> None:
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=tmp_path.as_uri())
    iceberg = Lake(directory.target, directory.topic, "shop.orders", "iceberg")
    options = {"catalog": catalog, "partition_by": "__timestamp"}
    for amount in (1, 0.5, 2):
        iceberg.send([{"amount": amount}])
        assert iceberg.export(**options, before_commit=lambda: iceberg.export(**options)).records == 0
    table = catalog.load_table("shop.orders")
    table.manage_snapshots().rollback_to_snapshot(table.snapshots()[-2].snapshot_id).commit()
    assert iceberg.export(**options, merge=True).records == 1
    assert table.refresh().scan().to_arrow().sort_by("n")["amount"].to_pylist() == [1, 0.5, 2]
    table.update_schema().rename_column("amount", "total").commit()
    iceberg.send([{"amount": 3}])
    with pytest.raises(headwater.errors.MisuseError, match="dropped or renamed the column `amount`"):
        iceberg.export(**options)


def test_deleted_records_are_a_gap(directory: Lake) -> None:
    directory.send(4)
    directory.export()
    directory.send(6)
    headwater.Admin(directory.target).delete_records({(directory.topic, 0): 4})
    gap = f"{directory.topic}-0: offsets 2 to 3 were deleted"
    for read in (directory.export, directory.scan, lambda: directory.exporter().run()):
        with pytest.raises(OffsetError, match=gap):
            read()
    with pytest.warns(RuntimeWarning, match=gap):
        directory.export(on_data_loss="warn")
    assert directory.export().commits == 0
    assert directory.column() == [0, 1, 2, 3, 5, 7, 8, 9]


@pytest.mark.long
@pytest.mark.parametrize("count", [2, 8])
def test_a_recreated_topic_is_a_gap(local: Lake, count: int) -> None:
    local.send(4)
    local.export()
    headwater.Admin(local.target).delete_topics(local.topic)
    local.create_topic().send(count)
    with pytest.raises(OffsetError, match="was recreated"):
        local.export()
    with pytest.warns(RuntimeWarning, match="was recreated"):
        local.export(on_data_loss="warn", commit_records=5)
    assert local.export().commits == 0
    local.check_complete()


def check_transactions_and_new_partitions(table: Lake) -> None:
    table.send(2)
    with headwater.Producer(table.target, transactional_id=table.topic) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(table.topic, '{"n": -1}', partition=0).result()
        table.send(2)
        with pytest.warns(RuntimeWarning, match="a transaction is still open"):
            assert table.export().records == 3
        producer.abort_transaction()
    headwater.Admin(table.target).create_partitions(table.topic, 3)
    until(lambda: len(table.export().end_offsets) == 3, "the new partition is missing")
    with headwater.Producer(table.target) as producer:
        producer.produce(table.topic, '{"n": 4}', partition=2)
    until(lambda: table.export().end_offsets == {0: 4, 1: 2, 2: 1}, "records are missing")
    assert table.column() == table.scan()["n"].to_pylist() == [0, 1, 2, 3, 4]


@pytest.mark.long
def test_transactions_and_new_partitions(local: Lake) -> None:
    check_transactions_and_new_partitions(local)


@pytest.mark.long
def test_following_outlasts_the_server(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with Server(tmp_path / "data") as server:
        table = Lake(server.bootstrap, "numbers", str(tmp_path / "table"), "parquet").create_topic()
        with table.exporter(commit_interval=0.05, config={"default.api.timeout.ms": 3000}) as exporter:
            exporter.catch_up()
            table.send(4)
            server.kill()
            until(lambda: "retrying" in caplog.text, "the exporter does not retry")
            server.start()
            table.send(4)
            until(lambda: exporter.progress.records == 8, "the exporter does not continue")
    table.check_complete()


@pytest.mark.slow
def test_apache_kafka_as_the_source(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    kafka = Kafka(tmp_path / "kafka", 1)
    request.addfinalizer(lambda: kafka.run("stop"))
    bootstrap = kafka.start()
    for format in FORMATS:
        table = Lake(bootstrap, format, str(tmp_path / format), format).create_topic()
        check_transactions_and_new_partitions(table)
    admin = headwater.Admin(bootstrap)
    admin.delete_topics(table.topic)
    until(lambda: table.topic not in admin.list_topics(), "the topic still exists")
    table.create_topic().send(20)
    with pytest.raises(OffsetError, match=r"was recreated .*\(id \S{22}, was \S{22}\)"):
        table.export()


def test_an_exporter_can_be_used_again_after_it_has_stopped(directory: Lake) -> None:
    exporter = directory.exporter()
    for _ in range(2):
        with exporter:
            directory.send(1)
        directory.send(1)
        exporter.catch_up()
        directory.check_complete()
    exporter.stop()
    with exporter:
        directory.send(1)
        exporter.catch_up()
    directory.check_complete()


def test_an_exporter_only_overwrites_in_its_first_run(directory: Lake) -> None:
    directory.send(2)
    directory.export()
    exporter = directory.exporter(overwrite=True)
    assert exporter.catch_up().records == 2
    directory.send(1)
    assert exporter.catch_up().records == 1
    directory.check_complete()


def test_the_end_offsets_know_their_topic(directory: Lake) -> None:
    directory.send(2)
    starts = [directory.export().end_offsets, lake.describe_table(directory.to).end_offsets]
    starts.append(headwater.scan(directory.topic, directory.target, lake=directory.to).end_offsets)
    headwater.Admin(directory.target).delete_topics(directory.topic)
    directory.create_topic().send(6)
    directory.to += "-next"
    for start in starts:
        with pytest.raises(OffsetError, match="recreated"):
            directory.export(start=start.text)
    directory.export()
    with pytest.raises(OffsetError, match="recreated"):
        directory.scan(start=starts[0])


def test_a_gap_after_the_end_is_reported_by_the_next_run(directory: Lake) -> None:
    directory.send(8)
    headwater.Admin(directory.target).delete_records({(directory.topic, 0): 3})
    directory.export(start={0: 1}, end={0: 1})
    with pytest.raises(OffsetError, match="offsets 1 to 2 were deleted"):
        directory.export()


def test_an_exporter_continues_a_table_that_was_overwritten_meanwhile(directory: Lake) -> None:
    directory.send(2)
    directory.export()
    directory.send(2)
    directory.export(before_commit=lambda: directory.export(overwrite=True, end=1, partition_by="__timestamp"))
    directory.check_complete()
