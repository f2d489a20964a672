"""Other programs roll a table back, compact it and delete its history."""

from __future__ import annotations

import errno
import json
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import headwater
import pyarrow as pa
import pytest
from deltalake import DeltaTable
from deltalake.exceptions import DeltaError
from headwater import lake
from headwater.errors import MisuseError, OffsetError, StorageError
from pyiceberg.catalog.sql import SqlCatalog
from support.lakes import Lake

NewLake = Callable[..., Lake]


def with_four_versions(table: Lake, **options: object) -> Lake:
    for value in ({"amount": 1}, {"amount": 0.5}, {}, {"new": 1}):
        table.send([value] * 2)
        table.export(**options)
    return table


@pytest.mark.long
@pytest.mark.parametrize(("versions", "removed"), [([0], 6), ([1], 6), ([3], 2), ([2, 4], 0), ([2, 4, 5], 4)])
def test_delta_restore_moves_the_offsets(new_lake: NewLake, versions: list[int], removed: int) -> None:
    delta = with_four_versions(new_lake("delta"))
    running = delta.exporter(commit_interval="1d").start()
    running.catch_up()
    for version in versions:
        DeltaTable(delta.to).restore(version)
    DeltaTable(delta.to).optimize.compact()
    DeltaTable(delta.to).create_checkpoint()
    assert delta.scan()["n"].to_pylist() == list(range(8))
    assert running.catch_up().records == removed
    running.stop()
    assert delta.export().commits == 0
    delta.check_complete()


def test_deleted_rows_stay_deleted(new_lake: NewLake) -> None:
    delta = with_four_versions(new_lake("delta"))
    DeltaTable(delta.to).delete("n = 7")
    delta.send(1)
    assert delta.export().records == 1
    expire_delta_log(delta)
    assert delta.export().commits == 0


def expire_delta_log(delta: Lake) -> None:
    table = DeltaTable(delta.to)
    table.alter.set_table_description("maintained")
    table.create_checkpoint()
    for entry in sorted(Path(delta.to).glob("_delta_log/*.json"))[:-1]:
        entry.unlink()


def check_is_a_gap(table: Lake, **options: object) -> None:
    for action in (table.export, table.scan):
        with pytest.raises(OffsetError, match="has 6 rows instead of 8"):
            action(**options)
    with pytest.warns(RuntimeWarning, match="may have been rolled back"):
        table.export(on_data_loss="warn", **options)
    assert table.export(**options).commits == 0


def test_a_delta_restore_that_the_log_no_longer_shows(new_lake: NewLake) -> None:
    delta = with_four_versions(new_lake("delta"))
    DeltaTable(delta.to).restore(3)
    expire_delta_log(delta)
    with pytest.raises(OffsetError):
        lake.merge(delta.to)
    check_is_a_gap(delta)


@pytest.mark.long
def test_iceberg_rollback_and_expiry(directory: Lake, tmp_path: Path) -> None:
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=tmp_path.as_uri())
    iceberg = with_four_versions(Lake(directory.target, directory.topic, "shop.orders", "iceberg"), catalog=catalog)
    table = catalog.load_table(iceberg.to)
    ids = [snapshot.snapshot_id for snapshot in table.snapshots() if snapshot.summary.operation.value == "append"]

    def go_to(version: int) -> None:
        table.refresh().manage_snapshots().set_current_snapshot(ids[version]).commit()

    def compact_and_expire() -> None:
        table.refresh().overwrite(table.scan().to_arrow())
        old = {snapshot.snapshot_id for snapshot in table.snapshots()[:-1]} - {ids[2]}
        table.maintenance.expire_snapshots().by_ids(list(old)).commit()

    go_to(0)
    with pytest.raises(MisuseError, match="a column had another type"):
        iceberg.export(catalog=catalog)
    go_to(2)
    assert iceberg.export(catalog=catalog).records == 2
    compact_and_expire()
    assert iceberg.export(catalog=catalog).commits == 0
    assert iceberg.scan(catalog=catalog)["new"].to_pylist() == [None] * 6 + [1, 1]
    go_to(2)
    compact_and_expire()
    check_is_a_gap(iceberg, catalog=catalog)


@pytest.mark.long
def test_iceberg_appends_only_new_rows(directory: Lake, tmp_path: Path) -> None:
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=tmp_path.as_uri())
    iceberg = with_four_versions(Lake(directory.target, directory.topic, "shop.orders", "iceberg"), catalog=catalog)
    lake.merge(iceberg.to, catalog=catalog)
    table = catalog.load_table(iceberg.to)
    found = [(each.summary.operation.value, int(each.summary["added-records"])) for each in table.snapshots()]
    assert found == [("append", 2), ("overwrite", 2), *[("append", 2)] * 3, ("replace", 8)]
    assert len(table.metadata.metadata_log) == 5
    table.manage_snapshots().rollback_to_snapshot(table.snapshots()[1].snapshot_id).commit()
    assert iceberg.export(catalog=catalog).records == 6
    assert table.refresh().scan().to_arrow().sort_by("n")["amount"].to_pylist() == [1, 1, 0.5, 0.5, *[None] * 4]


def test_delta_marks_only_new_rows_as_changes(new_lake: NewLake) -> None:
    delta = with_four_versions(new_lake("delta"), merge=True)
    entries = Path(delta.to).glob("_delta_log/*.json")
    actions = [json.loads(line) for entry in entries for line in entry.read_text().splitlines()]
    added, removed = ([action[kind] for action in actions if kind in action] for kind in ("add", "remove"))
    assert [json.loads(file["stats"])["numRecords"] for file in added if file["dataChange"]] == [2] * 4
    assert {file["dataChange"] for file in removed} == {False}


def test_why_deltalake_does_not_commit(new_lake: NewLake) -> None:
    """If a new version of deltalake fails this test, see whether it can replace the commit in `delta.py`."""
    delta = new_lake("delta")
    delta.export()
    wider = pa.schema(DeltaTable(delta.to).schema().to_arrow()).append(pa.field("new", pa.int64()))
    DeltaTable(delta.to).create_write_transaction([], "append", wider)
    assert "new" not in DeltaTable(delta.to).schema().to_arrow().names
    entry = max(Path(delta.to).glob("_delta_log/*.json"))
    entry.write_bytes(entry.read_bytes()[:20])
    with pytest.raises(DeltaError):
        DeltaTable(delta.to)


def test_delta_changes_no_property_for_new_rows(tmp_path: Path, directory: Lake) -> None:
    """A changed property would abort the transactions of other writers."""
    for _ in range(2):
        directory.send(3)
        done = headwater.export(directory.topic, directory.target, tmp_path / "delta", format="delta")
    assert "metaData" not in (tmp_path / "delta/_delta_log" / f"{1:020}.json").read_text()
    assert lake.describe_table(tmp_path / "delta").end_offsets.last_records == done.end_offsets.last_records != {}


def test_each_run_that_merges_a_directory_warns_once_of_file_streams(
    local: Lake, caplog: pytest.LogCaptureFixture
) -> None:
    local.send(2)
    local.export(merge=True)
    assert "merged files" not in caplog.text
    for runs in (1, 2):
        local.send(2)
        local.export(merge=True)
        assert caplog.text.count("gets the rows of merged files again") == runs * (local.format == "parquet")


def test_a_run_that_merges_twice_warns_once(directory: Lake, caplog: pytest.LogCaptureFixture) -> None:
    with lake.Exporter(
        directory.topic, directory.target, directory.to, merge=True, commit_records=1
    ).start() as running:
        for _ in range(2):
            directory.send(10)
            running.catch_up()
            assert lake.describe_table(directory.to).files < 10
    assert caplog.text.count("gets the rows of merged files again") == 1


def test_merge_checks_its_level_and_explains_a_read_only_table(directory: Lake) -> None:
    directory.send(2)
    directory.export(commit_records=1)
    with pytest.raises(MisuseError, match="`zstd_level` must be a number from 1 to 22"):
        lake.merge(directory.to, zstd_level=23)
    read_only = patch.object(Path, "mkdir", side_effect=PermissionError(errno.EACCES, "Permission denied"))
    with read_only, pytest.raises(StorageError, match="Permission denied"):
        lake.merge(directory.to)


def test_all_functions_explain_an_invalid_path(directory: Lake, tmp_path: Path) -> None:
    for function in (lake.merge, lake.describe_table, lambda path: lake.status(path, directory.target)):
        with pytest.raises(StorageError, match="too long"):
            function(tmp_path / ("x" * 300))
