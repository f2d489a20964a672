"""Old days expire, or someone deletes them."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import headwater
import pytest
from deltalake import DeltaTable
from headwater import lake
from headwater.errors import DataLossError, DataLossWarning, MisuseError
from headwater.lake._commits.retention import prune
from headwater.lake._formats.detection import open_table
from headwater.lake._stores.local import LocalStore
from headwater.lake._stores.urls import store_at
from headwater.lake._tables.files import Storage
from pyiceberg.catalog.sql import SqlCatalog
from support.lakes import MARCH_1_MS, Lake

pytestmark = pytest.mark.filterwarnings("error::headwater.errors.DataLossWarning")

DAY = 86_400


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Starts in the last second of 5 March 2026."""
    monkeypatch.setattr(
        "headwater.lake._commits.maintenance.time", clock := Mock(return_value=MARCH_1_MS / 1000 + 5 * DAY - 1)
    )
    return clock


def stored_days(table: Lake) -> set[int]:
    return set(map(int, re.findall(r"=2026-03-(\d\d)/", " ".join(store_at(table.to).paths()))))


def delete_day(parent: str | Path, day: int) -> None:
    shutil.rmtree(next(Path(parent).rglob(f"*=2026-03-{day:02}")))


@pytest.mark.long
def test_days_expire(anywhere: Lake, clock: Mock) -> None:
    anywhere.send([*({"at": f"2026-03-0{day}"} for day in (1, 2, 3, 4)), {}])
    anywhere.export(partition_by="at")
    anywhere.send([{"at": "2026-03-01"}])
    anywhere.export(merge=True)
    with anywhere.exporter(retention="2d", commit_interval="1d") as running:
        running.catch_up()
        assert anywhere.column() == [2, 3, 4]
        assert stored_days(anywhere) == ({3, 4} if anywhere.format == "parquet" else {2, 3, 4})
        clock.return_value += 1
        running.catch_up()
    assert anywhere.column() == anywhere.scan()["n"].to_pylist() == [3, 4]
    clock.return_value += 100 * DAY
    anywhere.export()
    assert anywhere.column() == [3, 4]


def test_a_scan_says_that_it_lacks_expired_rows(directory: Lake) -> None:
    directory.send(2, days=[0, 3])
    directory.export(partition_by="__timestamp")
    directory.export(retention="2d")
    for start, count in [(None, 1), ("2026-03-01", 1), ("2026-03-04", 0)]:
        with patch("headwater.lake._readers.checks.note_once") as note:
            assert directory.scan(start=start)["n"].to_pylist() == [1]
        assert note.call_count == count


@pytest.mark.long
def test_late_records_and_an_empty_table(local: Lake) -> None:
    local.send([{"amount": 1}] * 2)
    local.export(partition_by="__timestamp")
    local.export(retention="2d")
    assert lake.describe_table(local.to).records == 0
    assert not list(Path(local.to).rglob("*=2026*"))
    local.send([{"amount": 0.5}] * 2, days=[1, 2])
    with pytest.warns(RuntimeWarning, match="from 2026-03-03; older records left out: 1"):
        assert local.export(retention="2d").records == 1
    assert local.column() == [3]


def test_mistakes_delete_nothing(new_lake: Callable[..., Lake]) -> None:
    table = new_lake("delta")
    table.send(2)
    with pytest.raises(MisuseError, match="not partitioned by a time"):
        table.export(retention="1d")
    table.export(partition_by="__timestamp")
    with pytest.raises(MisuseError, match="must be at least"):
        table.export(retention=90)
    DeltaTable(table.to).alter.set_table_properties({"delta.appendOnly": "true"})
    with pytest.raises(MisuseError, match="append-only"):
        table.export(retention="1d")
    table.check_complete()


def test_foreign_files_stay(directory: Lake) -> None:
    directory.send(1)
    directory.export(partition_by="__timestamp")
    (foreign := next(Path(directory.to).glob("*=*")) / "mine.parquet").touch()
    directory.export(retention="1d")
    assert list(foreign.parent.iterdir()) == [foreign]


@pytest.mark.long
def test_deleted_days(local: Lake) -> None:
    local.send([{"amount": 1}] * 4, days=range(4))
    local.export(partition_by="__timestamp")
    local.send([{"amount": 0.5, "new": 1}], days=[3])
    for day, action in enumerate([local.export, lambda: lake.merge(local.to), local.export], 1):
        delete_day(local.to, day)
        report = rf"continuing without 1 row \(record_timestamp_day=2026-03-0{day}\)"
        with pytest.warns(DataLossWarning, match=report):
            assert headwater.scan(local.topic, local.target, lake=local.to).count() == 5 - day
        with pytest.warns(DataLossWarning, match=report):
            action()
        assert local.column() == local.scan()["n"].to_pylist() == list(range(day, 5))


def test_a_day_is_deleted_while_an_exporter_merges(directory: Lake, recwarn: pytest.WarningsRecorder) -> None:
    directory.send(9)
    with directory.exporter(partition_by="__timestamp", commit_records=1, merge=True) as running:
        running.catch_up()
        delete_day(directory.to, 1)
        directory.send(1)
        running.catch_up()
    assert "without 9 rows" in str(recwarn.pop(DataLossWarning).message)
    assert directory.column() == [9]


def test_a_catalog_keeps_the_files(directory: Lake, tmp_path: Path) -> None:
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=tmp_path.as_uri())
    iceberg = Lake(directory.target, directory.topic, "shop.orders", "iceberg")
    iceberg.send(3, days=[0, 3, 4])
    iceberg.export(catalog=catalog, partition_by="__timestamp")
    delete_day(tmp_path, 4)
    with pytest.warns(DataLossWarning, match="2026-03-04"):
        iceberg.export(catalog=catalog, retention="1d")
    table = catalog.load_table(iceberg.to)
    assert table.current_snapshot().summary.operation.value == "delete"
    assert table.scan().to_arrow()["n"].to_pylist() == [2]
    assert len(list(tmp_path.rglob("part-*"))) == 2


@pytest.mark.filterwarnings("ignore:.*older records left out")
@pytest.mark.parametrize("first_retention", [None, "1d"])
def test_the_current_state_needs_all_days(directory: Lake, first_retention: str | None) -> None:
    with headwater.Producer(directory.target) as producer:
        for n in (0, 4):
            producer.produce(directory.topic, f'{{"n": {n}}}', key=str(n), timestamp=MARCH_1_MS + n * DAY * 1000)
    directory.export(partition_by="__timestamp", retention=first_retention)
    directory.export(retention="1d")
    with pytest.raises(DataLossError, match="keys may be missing"):
        headwater.scan(directory.topic, directory.target, lake=directory.to, current_state=True).count()
    with pytest.warns(DataLossWarning, match="keys may be missing"):
        assert directory.scan(current_state=True, on_data_loss="deleted")["n"].to_pylist() == [4]


def test_a_clock_that_is_ahead_removes_nothing(local: Lake, clock: Mock) -> None:
    local.send([{"at": (today := datetime.now(UTC)).date().isoformat()}])
    local.export(partition_by="at")
    local.send([{"at": today.date().isoformat()}])
    clock.return_value = today.timestamp() + 60 * DAY
    with pytest.warns(Warning, match="ahead of the cluster's"):
        local.export(retention="7d")
    assert len(local.column()) == 2


@pytest.mark.parametrize("format", ["iceberg", "delta"])
@pytest.mark.parametrize("is_committed", [True, False])
def test_retention_beside_an_export_of_an_expired_day_leaves_no_missing_file(
    new_lake: Callable[..., Lake], format: str, is_committed: bool
) -> None:
    table = new_lake(format)
    table.send(1, days=[4])
    table.export(partition_by="__timestamp")
    table.send(1, days=[0])
    pruning = open_table(table.to, None, None)
    storage = type(pruning.storage)
    own_paths = storage.own_paths
    upload = LocalStore.upload

    def export_and_list(self: Storage) -> set[str]:
        race.stop()
        table.export()
        return own_paths(self)

    def upload_and_prune(*arguments: Any) -> None:
        race.stop()
        upload(*arguments)
        prune(pruning, date(2026, 3, 4))

    if is_committed:
        (race := patch.object(storage, "own_paths", export_and_list)).start()
        prune(pruning, date(2026, 3, 4))
    else:
        (race := patch.object(LocalStore, "upload", upload_and_prune)).start()
        table.export()
    pruning.refresh()
    assert pruning.storage.missing(pruning.entries()) == []
    assert table.column() == ([0] if is_committed else [0, 1])
