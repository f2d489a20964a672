"""Searches, counts and expires the snapshots of an Iceberg table, where pyiceberg does not do what an export needs."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, pairwise

from pyiceberg import manifest
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot

POSITION_PROPERTY = "headwater.position"


def history(metadata: TableMetadata, snapshot: Snapshot | None) -> Iterator[Snapshot]:
    """Yields a snapshot and its ancestors. pyiceberg would search all snapshots for each parent."""
    by_id: dict[int | None, Snapshot] = {each.snapshot_id: each for each in metadata.snapshots}
    while snapshot:
        yield snapshot
        snapshot = by_id.get(snapshot.parent_snapshot_id)


def descends_from(table: PyIcebergTable, snapshot_id: int) -> bool:
    """Returns whether the current snapshot certainly descends from one that has expired."""
    snapshots = list(history(table.metadata, table.current_snapshot()))
    if not snapshots:
        return False
    writers = (each.added_snapshot_id for each in snapshots[-1].manifests(table.io))
    return snapshot_id == snapshots[-1].parent_snapshot_id or snapshot_id in writers


def expired_snapshots(metadata: TableMetadata, default_seconds: int) -> list[int]:
    """Returns the snapshots that were replaced longer ago than the table keeps them. Skips those of other branches."""
    kept_ms = int(metadata.properties.get("history.expire.max-snapshot-age-ms", 1000 * default_seconds))
    kept_min = max(int(metadata.properties.get("history.expire.min-snapshots-to-keep", 1)), 1)
    if branch := metadata.refs.get("main"):
        kept_ms = branch.max_snapshot_age_ms or kept_ms
        kept_min = branch.min_snapshots_to_keep or kept_min
    main = {each.snapshot_id for each in history(metadata, metadata.current_snapshot())}
    named = {reference.snapshot_id for reference in metadata.refs.values()}
    for name, reference in metadata.refs.items():
        if name != "main" and reference.snapshot_ref_type == "branch":
            named |= {each.snapshot_id for each in history(metadata, metadata.snapshot_by_name(name))}
    own = [
        each
        for each in metadata.snapshots
        if each.snapshot_id in main or (each.summary and each.summary[POSITION_PROPERTY])
    ]
    own.sort(key=lambda each: (each.sequence_number, each.timestamp_ms))
    pairs = list(pairwise(own))[: max(len(own) - kept_min, 0)]
    limit = time.time() * 1000 - kept_ms
    return [one.snapshot_id for one, later in pairs if later.timestamp_ms < limit and one.snapshot_id not in named]


def recent_snapshots(table: PyIcebergTable) -> list[Snapshot]:
    """Returns the snapshots that the earlier versions of the metadata list."""
    found: dict[int, Snapshot] = {}
    for each in table.metadata.metadata_log:
        with suppress(FileNotFoundError):
            metadata = FromInputFile.table_metadata(table.io.new_input(each.metadata_file))
            found |= {snapshot.snapshot_id: snapshot for snapshot in metadata.snapshots}
    return list(found.values())


def delete_unused_files(table: PyIcebergTable, earlier: Iterable[Snapshot], may_delete: Callable[[str], bool]) -> None:
    """Deletes the files of the `earlier` snapshots that the table no longer has. `may_delete` selects data files."""
    kept = {snapshot.snapshot_id for snapshot in table.metadata.snapshots}
    removed = {snapshot.manifest_list: snapshot for snapshot in earlier if snapshot.snapshot_id not in kept}
    if not removed:
        return
    try:
        data_files, manifests = _unreachable_files(table, removed.values())
    except FileNotFoundError:
        # Another exporter has expired a snapshot that this version still has, so the files in use are unknown.
        return
    # Delete a file before the one that lists it, so that another call can complete an interrupted one.
    delete_files(table, [*filter(may_delete, data_files), *manifests, *removed])


def delete_files(table: PyIcebergTable, paths: Iterable[str]) -> None:
    """Deletes files in this order. Some may already be deleted."""
    for path in paths:
        with suppress(FileNotFoundError):
            table.io.delete(path)


def _unreachable_files(table: PyIcebergTable, removed: Iterable[Snapshot]) -> tuple[set[str], set[str]]:
    """Returns the data files and the manifests that only the `removed` snapshots list. Some may already be deleted."""

    def manifests(snapshot: Snapshot) -> dict[str, manifest.ManifestFile]:
        return {each.manifest_path: each for each in snapshot.manifests(table.io)}

    def data_files(listing: manifest.ManifestFile) -> set[str]:
        return {entry.data_file.file_path for entry in listing.fetch_manifest_entry(table.io)}

    candidates: dict[str, manifest.ManifestFile] = {}
    for snapshot in removed:
        with suppress(FileNotFoundError):
            candidates |= manifests(snapshot)
    # Skip the snapshots between the newest and its oldest ancestor: each only has its parent's files, and newer ones.
    skipped = {each.snapshot_id for each in list(history(table.metadata, table.current_snapshot()))[1:-1]}
    used: dict[str, manifest.ManifestFile] = {}
    for snapshot in table.metadata.snapshots:
        if snapshot.snapshot_id not in skipped:
            used |= manifests(snapshot)
    unused = candidates.keys() - used.keys()
    files: set[str] = set()
    for path in unused:
        with suppress(FileNotFoundError):
            files |= data_files(candidates[path])
    if files:
        files.difference_update(chain.from_iterable(map(data_files, used.values())))
    return files, unused


def count_rows(table: PyIcebergTable) -> int:
    """Returns the number of rows in the data files. Not every program writes it into the summary of a snapshot."""
    snapshot = table.current_snapshot()
    manifests = snapshot.manifests(table.io) if snapshot else []
    data = [each for each in manifests if each.content == manifest.ManifestContent.DATA]
    return sum((each.added_rows_count or 0) + (each.existing_rows_count or 0) for each in data)
