"""The data files of a version of a Delta table: those that it lists, and those that it no longer needs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any
from urllib.parse import unquote

import pyarrow as pa

from headwater.lake._formats.delta.actions import Action
from headwater.lake._formats.delta.log import DeltaLog
from headwater.lake._formats.delta.version import Version
from headwater.lake._formats.in_store import StoreStorage
from headwater.lake._tables.files import DataFile

# The options with which `vacuum` selects every removed file, however recent.
_ANY_AGE: dict[str, Any] = {"retention_hours": 0, "enforce_retention_duration": False}


class DeltaStorage(StoreStorage):
    def __init__(self, log: DeltaLog, version: Version) -> None:
        super().__init__(log.store, version.metadata.get("id"), unquote)

    def possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        # Another program may have added a file outside the store, by its URL.
        return [file for file in super().possibly_missing(files) if ":/" not in unquote(file.path)]


def add_actions(log: DeltaLog, version: Version) -> pa.Table:
    with log.opened(version.number) as table:
        return pa.table(table.get_add_actions())


def deletion_vectors(added: pa.Table) -> dict[str, Action]:
    """Returns the deletion vectors of `add_actions`, by the path of their file."""
    if "deletion_vector" not in added.column_names:
        return {}
    pairs = zip(added["path"].to_pylist(), added["deletion_vector"].to_pylist(), strict=True)
    return {path: vector for path, vector in pairs if vector and vector["pathOrInlineDv"]}


def removed_paths(log: DeltaLog, version: Version) -> set[str]:
    """Returns the files that only earlier versions list."""
    with log.opened(version.number) as table:
        return _both_spellings(set(table.vacuum(dry_run=True, **_ANY_AGE)))


def expired_paths(log: DeltaLog, version: Version) -> set[str]:
    """Returns our files that no version has listed during `delta.deletedFileRetentionDuration`."""
    # A full vacuum would list the directory, and fail at a file name that deltalake cannot encode.
    with log.opened(version.number) as table:
        recent = set(table.vacuum(dry_run=True, **_ANY_AGE)) - set(table.vacuum(dry_run=True))
        listed = pa.table(table.get_add_actions())["path"].to_pylist()
    return DeltaStorage(log, version).own_paths() - _both_spellings(recent) - set(map(unquote, listed))


def _both_spellings(paths: set[str]) -> set[str]:
    """Adds the URL-decoded paths, because only some versions of `vacuum` decode them."""
    return {*paths, *map(unquote, paths)}
