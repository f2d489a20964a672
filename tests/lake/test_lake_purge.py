"""A purge of an Iceberg table deletes what killed exports have left, and nothing else."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import headwater
import pytest
from headwater import lake
from headwater.errors import MisuseError, StorageError
from headwater.lake._formats.iceberg.backend import Backend
from headwater.lake._stores.urls import store_at
from pyiceberg.catalog.sql import SqlCatalog
from support.governed import IcebergOwner
from support.lakes import Lake, stored_bytes

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")

PEOPLE = [{"name": "annabel"}, {"name": "bob"}]
OF_ANN = "name = annabel"


def owner_of(table: Lake, folder: Path, warehouse: str) -> IcebergOwner:
    catalog = SqlCatalog("test", uri=f"sqlite:///{folder}/catalog.db", warehouse=warehouse)
    return IcebergOwner(table, catalog, "raw.people")


@pytest.fixture
def owner(directory: Lake, tmp_path: Path) -> IcebergOwner:
    return owner_of(directory, tmp_path, (tmp_path / "files").as_uri())


def export_after_a_kill(table: Lake, **options: Any) -> None:
    table.send(PEOPLE)
    with patch.object(Backend, "commit", side_effect=MisuseError("killed")), pytest.raises(MisuseError, match="killed"):
        table.export(**options)
    table.export(**options)


def purge(owner: IcebergOwner) -> lake.Erasure:
    return lake.erase(owner.lake.to, OF_ANN, catalog=owner.catalog, purge=True)


@pytest.mark.parametrize("partition_by", [None, "name"])
def test_the_files_of_a_killed_export(
    directory: Lake, tmp_path: Path, store: str, partition_by: str | None, request: pytest.FixtureRequest
) -> None:
    parent = request.getfixturevalue("s3") if store == "s3" else tmp_path.as_uri()
    warehouse = f"{parent}/{directory.topic}"
    owner = owner_of(directory, tmp_path, warehouse)
    export_after_a_kill(owner.lake, partition_by=partition_by, **owner.options)
    assert purge(owner) == lake.Erasure(1, 1, has_history=False)
    files = store_at(warehouse)
    # On a disk, the files are there already, with their folders.
    for path in files.paths() if store == "s3" else ():
        store_at(str(tmp_path / directory.topic)).write(path, files.read(path))
    stored = stored_bytes(tmp_path / directory.topic)
    assert b"bob" in stored
    assert b"annabel" not in stored
    assert owner.lake.scan(**owner.options)["n"].to_pylist() == [1]


@pytest.mark.parametrize("scheme", ["file:", ""])
def test_other_spellings_of_a_local_folder(directory: Lake, tmp_path: Path, scheme: str) -> None:
    owner = owner_of(directory, tmp_path, f"{scheme}{tmp_path.as_posix()}/files")
    export_after_a_kill(owner.lake, partition_by="name", **owner.options)
    purge(owner)
    assert b"annabel" not in stored_bytes(tmp_path / "files")
    assert owner.rows("n") == [(1,)]


def test_the_file_client_of_fsspec(directory: Lake, tmp_path: Path) -> None:
    # An export would use its own client for a local `warehouse`.
    client = {"py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO"}
    catalog = SqlCatalog("test", uri=f"sqlite:///{tmp_path}/catalog.db", **client)
    catalog.create_namespace("raw", {"location": (tmp_path / "files").as_uri()})
    owner = IcebergOwner(directory, catalog, "raw.people")
    export_after_a_kill(owner.lake, partition_by="name", **owner.options)
    purge(owner)
    assert b"annabel" not in stored_bytes(tmp_path / "files")
    assert owner.rows("n") == [(1,)]


def test_the_metadata_of_a_commit_that_the_catalog_has_not_stored(owner: IcebergOwner, tmp_path: Path) -> None:
    owner.add({"name": "bob"})
    owner.lake.send([{"name": "annabel", "seen": {"annabel@example.com": 1}}])
    write = SqlCatalog._write_metadata

    def write_and_die(*arguments: Any, **options: Any) -> None:
        write(*arguments, **options)
        raise MisuseError("killed")

    with patch.object(SqlCatalog, "_write_metadata", staticmethod(write_and_die)), pytest.raises(MisuseError):
        owner.lake.export(**owner.options)
    assert b"annabel@" in b"".join(path.read_bytes() for path in tmp_path.rglob("*.metadata.json"))
    owner.lake.export(**owner.options)
    purge(owner)
    assert b"annabel" not in stored_bytes(tmp_path / "files")
    assert owner.rows("n") == [(0,)]


def test_the_manifests_of_a_killed_export_in_a_directory(new_lake: Callable[..., Lake]) -> None:
    table = new_lake("iceberg")
    table.send([{"name": "eve"}])
    table.export(partition_by="name")
    export_after_a_kill(table)
    lake.erase(table.to, OF_ANN, purge=True)
    assert b"annabel" not in stored_bytes(table.to)
    assert table.column() == [0, 2]


@pytest.mark.parametrize("has_folders", ["true", "false"])
def test_other_places_for_files(owner: IcebergOwner, tmp_path: Path, has_folders: str) -> None:
    owner.add({"name": "eve"}, partition_by="name")
    for kind in ("data", "metadata"):
        owner.set_property(f"write.{kind}.path", str(tmp_path / "files" / f"other {kind}"))
    owner.set_property("write.object-storage.enabled", "true")
    owner.set_property("write.object-storage.partitioned-paths", has_folders)
    export_after_a_kill(owner.lake, **owner.options)
    purge(owner)
    assert b"annabel" not in stored_bytes(tmp_path / "files")
    assert owner.rows("n") == [(0,), (2,)]


def test_the_files_of_others_stay(owner: IcebergOwner, tmp_path: Path) -> None:
    export_after_a_kill(owner.lake, **owner.options)
    headwater.export(owner.lake.topic, owner.lake.target, "raw.other", catalog=owner.catalog)
    copies = []
    for file in [each for each in (tmp_path / "files").rglob("*") if each.suffix in (".parquet", ".avro", ".json")]:
        folder = Path(owner.table().location().removeprefix("file://"), file.parent.name)
        (folder / "saved").mkdir(exist_ok=True)
        names = [f"saved/{file.name}", f"old-{file.name}", *([] if folder == file.parent else [file.name])]
        copies += [shutil.copy(file, folder / name) for name in names]
    purge(owner)
    assert copies
    assert all(copy.exists() for copy in copies)


def test_an_export_whose_uploads_a_purge_deletes_writes_them_again(owner: IcebergOwner) -> None:
    owner.add(*PEOPLE)
    commit = Backend.commit

    def purge_and_commit(*arguments: Any) -> Any:
        with patch.object(Backend, "commit", commit):
            # No row matches, so only the empty commit can stop the export.
            if not purges:
                purges.append(lake.erase(owner.lake.to, "name = eve", catalog=owner.catalog, purge=True))
        return commit(*arguments)

    purges: list[lake.Erasure] = []
    with patch.object(Backend, "commit", purge_and_commit):
        owner.add({"name": "bob"})
    assert purges
    assert owner.rows("n") == [(0,), (1,), (2,)]


def test_a_location_that_cannot_be_listed(owner: IcebergOwner, tmp_path: Path) -> None:
    export_after_a_kill(owner.lake, **owner.options)
    denied = patch("headwater.lake._formats.iceberg.files.FileSelector", side_effect=PermissionError("access denied"))
    problem = (
        "the rows are erased and the earlier versions deleted, but .* access denied\nhint: .*`remove_orphan_files`"
    )
    with denied, pytest.raises(StorageError, match=problem):
        purge(owner)
    assert owner.rows("n") == [(1,)]
    assert len(owner.table().snapshots()) == 1
    assert purge(owner).rows == 0
    assert b"annabel" not in stored_bytes(tmp_path / "files")
