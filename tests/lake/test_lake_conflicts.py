"""Commands continue with the newest version if a purge deletes the manifests of the one that they have loaded."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from headwater import lake
from headwater.lake._formats.detection import open_existing
from headwater.lake._formats.iceberg.table import IcebergTable
from headwater.lake._tables.commit import committing
from headwater.lake._tables.file_writer import Encoding
from headwater.lake._tables.files import DataFile
from support.lakes import Lake

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")

ROW_COUNTS: dict[str, Callable[[Lake], int | None]] = {
    "status": lambda table: lake.status(table.to, table.target)[0].rows,
    "describe": lambda table: lake.describe_table(table.to).records,
    "dry run": lambda table: lake.erase(table.to, "n >= 0", dry_run=True).rows,
    "scan": lambda table: len(table.scan()),
}


@pytest.fixture
def iceberg(new_lake: Callable[..., Lake]) -> Lake:
    table = new_lake("iceberg")
    for _ in range(2):
        table.send(2)
        table.export()
    return table


@pytest.mark.parametrize("command", ROW_COUNTS)
def test_a_purge_before_the_files_are_listed(iceberg: Lake, command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def purge_and_list(table: IcebergTable) -> list[DataFile]:
        monkeypatch.undo()
        lake.erase(iceberg.to, "n = 0", purge=True)
        return table.entries()

    monkeypatch.setattr(IcebergTable, "entries", purge_and_list)
    assert ROW_COUNTS[command](iceberg) == 3


def test_one_commit_rewrites_a_file_and_removes_another(iceberg: Lake) -> None:
    table, state = open_existing(iceberg.to, None)
    rewritten, removed = table.files()
    with committing(table, state, Encoding(1)) as commit:
        commit.rewrite([rewritten])
        commit.remove([removed])
    assert len(iceberg.column()) == 2
