"""The content of a request to commit to an Iceberg table.

pyiceberg's `Transaction` is not used for rows. It would repeat a rejected commit on top of the other one, and so add
the same records twice. It would also delete the manifests, although a library that repeats a request is rejected by its
own first attempt.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

from pyiceberg.table import update
from pyiceberg.table.metadata import TableMetadata


@dataclass(frozen=True)
class Updates:
    """Changes of the metadata, and what a catalog must check before it makes them."""

    changes: tuple[Any, ...] = ()
    requirements: tuple[Any, ...] = ()

    def __add__(self, other: Updates) -> Updates:
        return Updates(self.changes + other.changes, self.requirements + other.requirements)

    def of_type(self, kind: type) -> list[Any]:
        return [change for change in self.changes if isinstance(change, kind)]

    def applied_to(self, metadata: TableMetadata) -> TableMetadata:
        return update.update_table_metadata(metadata, self.changes) if self.changes else metadata


def unchanged_head(metadata: TableMetadata) -> Updates:
    head = metadata.refs.get("main")
    requirement = {"ref": "main", "snapshot-id": head.snapshot_id if head else None}
    return Updates(requirements=(update.AssertRefSnapshotId.model_validate(requirement),))


def snapshot_removal(ids: Collection[int]) -> Updates:
    return Updates((update.RemoveSnapshotsUpdate.model_validate({"snapshot-ids": sorted(ids)}),))


def schema_removal(metadata: TableMetadata) -> Updates:
    """Removes the schemas that name a field which the table has lost. Not every catalog knows this request."""
    snapshot = metadata.current_snapshot()
    names = {*metadata.schema().column_names}
    ids = {each.schema_id for each in metadata.schemas if not names.issuperset(each.column_names)}
    ids -= {snapshot.schema_id} if snapshot else set()
    return Updates((update.RemoveSchemasUpdate.model_validate({"schema-ids": sorted(ids)}),) if ids else ())
