"""The checked arguments of an export."""

from __future__ import annotations

from dataclasses import dataclass

from headwater._clients.types import ClusterOrFiles
from headwater._headwater import SchemaCache
from headwater._sources.options import ReadOptions
from headwater.lake._formats.detection import Location
from headwater.lake._tables.data_files import Encoding
from headwater.lake._tables.table import Format


@dataclass(frozen=True, repr=False)
class Settings:
    """See `headwater.export`. It has no `repr`, because several fields may contain passwords."""

    topic: str
    cluster: ClusterOrFiles
    to: Location
    format: Format | None
    options: ReadOptions
    # Without this cache, each commit would connect to the registry, and fetch the same schemas again.
    schemas: SchemaCache
    partition_by: str | None
    overwrite: bool
    retype: bool
    commit_records: int | None
    merge: bool
    encoding: Encoding
    retention_seconds: float | None
