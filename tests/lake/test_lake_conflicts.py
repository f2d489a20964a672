"""Other writers of an Iceberg table: commands continue with the newest version, and commits leave no stray files."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from headwater import lake
from headwater.lake._errors import ConflictError
from headwater.lake._formats.detection import open_existing
from headwater.lake._formats.iceberg.backend import Backend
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


def check_all_manifests_are_listed(iceberg: Lake) -> None:
    table = iceberg.iceberg()
    listed = {snapshot.manifest_list for snapshot in table.snapshots()}
    listed |= {each.manifest_path for snapshot in table.snapshots() for each in snapshot.manifests(table.io)}
    assert {str(path) for path in Path(iceberg.to).rglob("*.avro")} == listed


def test_a_rejected_commit_leaves_no_manifest(iceberg: Lake) -> None:
    iceberg.send(2)
    assert iceberg.export(before_commit=iceberg.export).records == 0
    check_all_manifests_are_listed(iceberg)


def test_a_commit_that_conflicts_with_itself_keeps_its_manifests(
    iceberg: Lake, monkeypatch: pytest.MonkeyPatch
) -> None:
    def commit_and_conflict(backend: Backend, *arguments: Any) -> None:
        monkeypatch.undo()
        backend.commit(*arguments)
        # This removes the snapshot, but the next one inherits its manifest.
        lake.erase(iceberg.to, "n = 0", purge=True)
        raise ConflictError

    monkeypatch.setattr(Backend, "commit", commit_and_conflict)
    iceberg.send(2)
    iceberg.export()
    assert iceberg.column() == [1, 2, 3, 4, 5]


def test_a_manifest_that_its_own_commit_has_merged_is_deleted(iceberg: Lake) -> None:
    path = Path(iceberg.iceberg().metadata_location)
    metadata = json.loads(path.read_text())
    metadata["properties"]["commit.manifest.min-count-to-merge"] = "2"
    path.write_text(json.dumps(metadata))
    iceberg.send(2)
    iceberg.export()
    check_all_manifests_are_listed(iceberg)


@pytest.mark.parametrize("retention", [{"min-snapshots-to-keep": 5}, {"max-snapshot-age-ms": 3_600_000}])
def test_a_commit_keeps_the_retention_of_the_main_branch(iceberg: Lake, retention: dict[str, int]) -> None:
    path = Path(iceberg.iceberg().metadata_location)
    metadata = json.loads(path.read_text())
    metadata["properties"]["history.expire.max-snapshot-age-ms"] = "0"
    metadata["refs"]["main"] |= retention
    path.write_text(json.dumps(metadata))
    iceberg.send(2)
    with patch("headwater.lake._formats.iceberg.in_directory.SNAPSHOTS_MAX", 1):
        iceberg.export()
    table = iceberg.iceberg()
    assert retention.items() <= table.refs()["main"].model_dump().items()
    assert len(table.snapshots()) == 3


@pytest.mark.parametrize("deleter", ["property", "other program"])
def test_a_slow_writer_does_not_reuse_a_deleted_version(
    iceberg: Lake, deleter: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = Path(iceberg.iceberg().metadata_location)
    metadata = json.loads(path.read_text())
    metadata["properties"]["write.metadata.delete-after-commit.enabled"] = str(deleter == "property")
    metadata["properties"]["write.metadata.previous-versions-max"] = "1"
    path.write_text(json.dumps(metadata))

    def export_and_commit(backend: Backend, *arguments: Any) -> Any:
        monkeypatch.undo()
        iceberg.send(3)
        iceberg.export(commit_records=1)
        if deleter == "other program":
            for old in sorted(path.parent.glob("v*.metadata.json"))[:-2]:
                old.unlink()
        return backend.commit(*arguments)

    monkeypatch.setattr(Backend, "commit", export_and_commit)
    assert lake.erase(iceberg.to, "n = 0").rows == 1
    assert iceberg.column() == [1, 2, 3, 4, 5, 6]
