"""Exports follow the rules that other programs rely on when they share a table."""

from __future__ import annotations

from pathlib import Path

import headwater
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable
from headwater.errors import MisuseError
from pyiceberg.table.metadata import TableMetadataV2


def test_another_program_can_delete_while_an_export_commits(new_lake):
    table = new_lake("delta")
    table.send(3)
    table.export()
    DeltaTable(table.to).alter.set_table_properties({"delta.isolationLevel": "WriteSerializable"})
    opened = DeltaTable(table.to)
    table.send(2)
    table.export()
    opened.delete("n = 1")
    assert table.column() == [0, 2, 3, 4]


def test_only_appends_are_blind(new_lake):
    table = new_lake("delta")
    for value in (1, 1.5):
        table.send([{"v": value}])
        table.export()
    assert [commit["isBlindAppend"] for commit in DeltaTable(table.to).history()] == [True, False, True]


def test_a_current_state_writes_no_wrong_change_feed(new_lake):
    table = new_lake("delta")

    def update(key, n):
        with headwater.Producer(table.target) as producer:
            producer.produce(table.topic, {"n": n}, key=key)
        table.export(current_state=True)

    update("a", 0)
    DeltaTable(table.to).alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    with pytest.raises(MisuseError, match=r"unset its property `delta\.enableChangeDataFeed`"):
        update("a", 1)
    assert table.column() == [0]
    DeltaTable(table.to).alter.set_table_properties({"delta.enableChangeDataFeed": "false"})
    update("b", 2)
    assert table.column() == [1, 2]


def test_a_run_without_records_does_not_walk_the_history_of_iceberg(new_lake, monkeypatch):
    table = new_lake("iceberg")
    lookups = []
    find = TableMetadataV2.snapshot_by_id
    monkeypatch.setattr(TableMetadataV2, "snapshot_by_id", lambda *given: lookups.append(1) or find(*given))

    def idle_lookups(commits):
        table.send(commits)
        table.export(commit_records=1)
        lookups.clear()
        table.export()
        return len(lookups)

    assert 0 < idle_lookups(1) == idle_lookups(4)


def test_iceberg_files_have_only_the_encodings_that_iceberg_1_9_reads_in_spark(new_lake):
    table = new_lake("iceberg")
    table.send([{"ok": True, "ratio": 0.5, "name": "a"}] * 3)
    table.export()
    (path,) = Path(table.to).rglob("*.parquet")
    group = pq.read_metadata(path).row_group(0)
    encodings = {name for at in range(group.num_columns) for name in group.column(at).encodings}
    assert encodings == {"PLAIN", "RLE", "RLE_DICTIONARY"}
