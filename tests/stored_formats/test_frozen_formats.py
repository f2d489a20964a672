"""This version continues what every release has stored, and rejects newer formats. See `support/frozen.py`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater import streams
from support import frozen


@pytest.fixture(params=frozen.ARCHIVES, ids=lambda archive: archive.name)
def broker(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[headwater.Broker]:
    """Has the orders 1, 2 and 4, and an aborted one."""
    with frozen.unpack(request.param, tmp_path) as broker:
        yield broker


def prices(cluster: Any, topic: str = "orders") -> list[int]:
    return pa.table(headwater.scan(topic, cluster, value_format="avro"))["price"].to_pylist()


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and path.name != ".lock"}


def test_this_version_has_a_sample() -> None:
    assert frozen.CURRENT in frozen.ARCHIVES, "run `make freeze-formats`"


def test_a_data_directory_continues(broker: headwater.Broker) -> None:
    frozen.order(broker, 8)
    assert prices(broker) == [1, 2, 4, 8]
    with headwater.Admin(broker) as admin:
        assert list(admin.describe_scram_credentials()) == ["alice"]
    with headwater.Consumer(broker, "orders", group="readers") as consumer:
        assert next(consumer).offset == 2
    with headwater.ShareConsumer(broker, "orders", group="workers") as queue:
        records = [queue.poll(max_records=1)[0] for _ in range(3)]
        assert {record.offset: record.delivery_count for record in records} == {2: 2, 6: 1, 8: 1}


def test_a_mirror_continues(broker: headwater.Broker) -> None:
    frozen.order(broker, 8)
    assert frozen.run_mirror(broker) == 1
    assert prices(broker, "copy.orders") == [1, 2, 4, 8]


def test_a_backup_continues_and_is_restored(broker: headwater.Broker, tmp_path: Path) -> None:
    backup = tmp_path / "backup"
    with headwater.Broker(config=frozen.CONFIG) as target:
        headwater.copies.restore(backup, target)
        assert prices(target) == [1, 2, 4]
        with headwater.Consumer(target, "orders", group="readers") as consumer:
            assert next(consumer).offset == 2
    frozen.order(broker, 8)
    headwater.copies.backup(broker, backup, topics="orders")
    assert not headwater.copies.check_backup(backup, full=True).problems
    assert prices(backup) == [1, 2, 4, 8]


@pytest.mark.parametrize("table", frozen.TABLES)
def test_an_export_continues(broker: headwater.Broker, tmp_path: Path, table: str) -> None:
    frozen.order(broker, 8)
    assert headwater.export("orders", broker, tmp_path / table).records == 1
    rows = pa.table(headwater.scan("orders", broker, lake=tmp_path / table))
    assert sorted(rows["price"].to_pylist()) == [1, 2, 4, 8]


def test_a_job_continues(broker: headwater.Broker) -> None:
    # Without the old input, only the stored state can give the right total.
    with headwater.Admin(broker) as admin:
        admin.delete_records({("orders", 0): 5})
    frozen.order(broker, 8)
    assert frozen.run_job(broker) == [7, 15]


def test_a_newer_data_directory_is_rejected(broker: headwater.Broker, tmp_path: Path) -> None:
    broker.close()
    marker = tmp_path / "data/meta.properties"
    marker.write_text(marker.read_text().replace("version=1", "version=99"))
    before = contents(tmp_path)
    with pytest.raises(headwater.HeadwaterError, match=r"(?s)version 99.*newer"):
        headwater.Broker(tmp_path / "data")
    assert contents(tmp_path) == before


def test_a_newer_backup_is_rejected(broker: headwater.Broker, tmp_path: Path) -> None:
    marker = tmp_path / "backup/backup.json"
    marker.write_text(json.dumps(json.loads(marker.read_text()) | {"version": 99}))
    before = contents(marker.parent)
    with pytest.raises(headwater.HeadwaterError, match=r"(version|format) 99"):
        headwater.copies.backup(broker, marker.parent)
    with pytest.raises(headwater.HeadwaterError, match=r"(version|format) 99"):
        headwater.copies.restore(marker.parent, broker)
    assert contents(marker.parent) == before


@pytest.mark.parametrize("table", frozen.TABLES)
def test_a_newer_table_is_rejected(broker: headwater.Broker, tmp_path: Path, table: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("headwater.lake._state.state.FORMAT_VERSION", 99)
        headwater.export("orders", broker, tmp_path / "newer", format=table)
    with pytest.raises(headwater.errors.StorageError, match=r"(?s)format 99.*newer"):
        headwater.export("orders", broker, tmp_path / "newer")


@pytest.mark.parametrize("table", frozen.TABLES)
def test_a_table_is_read_without_its_topic(tmp_path: Path, table: str) -> None:
    frozen.extract(frozen.UNRELEASED_EXPORTS, tmp_path)
    with headwater.Broker() as broker, pytest.warns(RuntimeWarning, match="does not exist"):
        assert pa.table(headwater.scan("orders", broker, lake=tmp_path / table))["price"].to_pylist() == [1, 2, 4]


def test_a_newer_job_is_rejected_without_advice_to_reset_it(broker: headwater.Broker) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce("revenue-definition", json.dumps({"version": 2, "operators": {"format": "99"}, "new": 1}))
    with pytest.raises(streams.StateError, match=r"(?s)format 99.*newer") as raised:
        frozen.run_job(broker)
    assert "reset" not in str(raised.value)
