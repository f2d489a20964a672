"""A scan mentions the selected records that its table lacks, and a copy stops at them."""

from __future__ import annotations

import pickle
from pathlib import Path
from typing import Any
from unittest.mock import patch

import headwater
import pytest
from headwater import lake
from headwater.errors import DataLossError, DataLossWarning, StorageError
from support.lakes import Lake


def export(table: Lake, **options: Any) -> None:
    table.export(partition_by="__timestamp", original_values=True, **options)


def copy(table: Lake, start: str) -> int:
    to = f"{table.topic}-from-{start}"
    return headwater.copy(table.topic, table.target, to, lake=table.to, start=start, new_timestamps=True).records


def notes(table: Lake, start: str) -> list[str]:
    with patch("headwater.lake._readers.checks.note_once") as note:
        table.scan(start=start)
    return [call.args[0] for call in note.call_args_list]


def prune_second_day(table: Lake) -> None:
    for file in Path(table.to).glob("*=2026-03-02/*.parquet"):
        file.unlink()
    with pytest.warns(DataLossWarning, match="were deleted"):
        export(table)


def erase_second_day(table: Lake) -> None:
    lake.erase(table.to, "n = 1")


@pytest.mark.parametrize("delete", [prune_second_day, erase_second_day])
def test_rows_that_were_deleted_after_the_first_day(directory: Lake, delete: Any) -> None:
    directory.send(6, days=range(3))
    export(directory)
    delete(directory)
    # A later deletion of an earlier day must not hide the first one.
    lake.erase(directory.to, "n = 0")
    for start in ("2026-03-01", "2026-03-02"):
        with pytest.raises(DataLossError, match="have expired or were deleted"):
            copy(directory, start)
        assert len(notes(directory, start)) == 1
    assert (copy(directory, "2026-03-03"), notes(directory, "2026-03-03")) == (2, [])


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_late_record_does_not_hide_that_its_day_has_expired(directory: Lake) -> None:
    directory.send(2)
    export(directory, retention="1d")
    directory.send(1)
    export(directory)
    with pytest.raises(DataLossError, match="have expired or were deleted"):
        copy(directory, "2026-03-01")
    assert copy(directory, "2099-01-01") == 0


def test_records_that_an_export_with_a_start_time_has_skipped(directory: Lake) -> None:
    directory.send(2, days=[1])
    export(directory, start="2026-03-02")
    directory.send(4, days=[1])
    headwater.Admin(directory.target).delete_records({(directory.topic, 0): 2})
    with pytest.warns(DataLossWarning):
        export(directory, on_data_loss="deleted")
    with pytest.raises(DataLossError, match="does not have all records"):
        copy(directory, "2026-03-02")
    assert len(notes(directory, "2026-03-02")) == 1


def test_a_running_scan_does_not_continue_in_a_table_with_a_new_gap(directory: Lake) -> None:
    directory.send(2, days=[0, 1])
    export(directory)
    lake.erase(directory.to, "n = 0")
    directory.send(4, days=[1])
    # A pickled scan has no records in memory.
    scan = pickle.loads(
        pickle.dumps(headwater.scan(directory.topic, directory.target, lake=directory.to, start="2026-03-02"))
    )
    export(directory)
    headwater.Admin(directory.target).delete_records(directory.topic)
    lake.erase(directory.to, "n = 3")
    with pytest.raises(StorageError, match="moved from the topic to its table"):
        scan.to_arrow()
