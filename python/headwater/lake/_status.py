"""Describes exported tables, and how far they are behind their topics."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import ClusterOrFiles, Offsets
from headwater._headwater import BackupSnapshot, TableRows, pinned, topic_names
from headwater._process.extras import require
from headwater.errors import HeadwaterError
from headwater.lake._formats.detection import Location, open_table
from headwater.lake._readers.lakes import Lake
from headwater.lake._records.plans import Plans, ends_of, start_offsets_of
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.reading import Columns, Formats, Reading, Rows
from headwater.lake._state.state import State
from headwater.lake._stores.store import storage_errors
from headwater.lake._tables.stored_rows import count_bad_rows, raw_without_error
from headwater.lake._tables.table import Format, Table, until_no_conflict
from headwater.lake._workers.selection import is_missing_topic


@dataclass(frozen=True)
class TableDescription:
    """What a table holds. `end_offsets` has the next offset of each partition, and `size` is in bytes."""

    topic: str
    format: Format
    end_offsets: Offsets
    records: int
    files: int
    size: int
    columns: list[str]


def describe_table(
    table: Location, *, catalog: Any = None, storage_options: Mapping[str, Any] | None = None
) -> TableDescription | None:
    """Returns what a table holds, or None if it does not exist. Needs no broker.

    Args:
        table, catalog, storage_options: as `to`, `catalog` and `storage_options` of `Exporter`.
    """
    with storage_errors():
        opened = open_table(table, None, catalog, storage_options)
        files = until_no_conflict(opened, opened.files)
    state = opened.state
    if state is None:
        return None
    return TableDescription(
        topic=state.topic,
        format=opened.format,
        end_offsets=state.position.checkpoint,
        records=sum(file.rows for file in files),
        files=len(files),
        size=sum(file.size for file in files),
        columns=opened.schema.column_names(),
    )


@dataclass(frozen=True)
class TableStatus:
    """The health of a table. Times are in UTC.

    Attributes:
        topic: None if the table cannot be read.
        rows: the rows that it has now.
        bad_rows: those whose key or value could not be decoded, or does not fit its columns.
        lag: the number of offsets that remain to be exported; None if its topic does not exist or cannot be read.
        last_commit: None if it has none, or if an earlier release has not stored the time.
        complete_until: the topic has no record before this time that the table has yet to read, in any partition.
            None if the topic does not exist, or has lost such records.
        error: what has last stopped its export, unless a later run has caught up. Otherwise, why the table or its
            topic cannot be read.
        error_time: when the export first had that error.
    """

    location: str
    topic: str | None = None
    rows: int = 0
    bad_rows: int = 0
    lag: int | None = None
    last_commit: datetime | None = None
    complete_until: datetime | None = None
    error: str | None = None
    error_time: datetime | None = None


def status(
    lake: Location,
    cluster: ClusterOrFiles,
    *,
    catalog: Any = None,
    storage_options: Mapping[str, Any] | None = None,
    config: Mapping[str, Any] | None = None,
) -> list[TableStatus]:
    """Returns the status of a table, or of each one in a folder or a namespace. Needs no running exporter.

    >>> _ = headwater.export("orders", broker, "orders")
    >>> [(table.topic, table.rows, table.lag) for table in headwater.lake.status("orders", broker)]
    [('orders', 3, 0)]

    It reads the timestamps of the records that the tables lack, and needs pyarrow.

    Args:
        lake, cluster, catalog, storage_options, config: as in `headwater.scan`.
    """
    require("pyarrow", "lake")
    options = ReadOptions(config=config, storage_options=storage_options)
    source = pinned(cluster, storage_options)
    if not isinstance(source, BackupSnapshot):
        # Fail once if the cluster is unavailable. Any later error only concerns one table.
        topic_names(source, config)
    with storage_errors():
        locations = list(Lake(lake, catalog, storage_options).tables())
    found = []
    for location in locations:
        known = TableStatus(location)
        try:
            with storage_errors():
                table = open_table(location, None, catalog, storage_options)
                known = _stored(table)
            if known.topic:
                found.append(_with_topic(known, table.state, Plans(known.topic, source, options)))
        except HeadwaterError as error:
            found.append(known if known.error or is_missing_topic(error) else replace(known, error=error.message))
    return found


def _stored(table: Table) -> TableStatus:
    """Returns what the table itself shows."""
    found = TableStatus(table.name)
    if failure := table.failure():
        found = replace(found, topic=failure.topic, error=failure.message, error_time=_time(failure.time_ms))
    return until_no_conflict(table, lambda: _with_counts(found, table))


def _with_counts(found: TableStatus, table: Table) -> TableStatus:
    state = table.state
    if state is None:
        return found
    files = table.files()
    # Earlier releases only stored the flaw for rows with an error column.
    may_have_bad_rows = Flaw.BAD_ROWS in state.coverage.flaws or raw_without_error(state.fields)
    return replace(
        found,
        topic=state.topic,
        rows=sum(file.rows for file in files),
        bad_rows=sum(count_bad_rows(table, file, state) for file in files) if may_have_bad_rows else 0,
        last_commit=_time(table.committed_ms()),
    )


def _with_topic(stored: TableStatus, state: State | None, plans: Plans) -> TableStatus:
    """Adds `lag` and `complete_until`."""
    # Taken first, because the plans do not see the records that arrive after them.
    now_ms = time.time_ns() // 1_000_000
    reading = state.reading if state else Reading()
    start = state.position.checkpoint if state else None
    rows = Rows(reading.rows.partitions, reading.rows.isolation_level)
    timestamps = Reading(Formats("bytes"), rows, Columns(("timestamp",)))
    committed = plans.plan(timestamps, start)
    lag = sum(ends_of(committed).values()) - sum(start_offsets_of(committed).values())
    if state is None or any(loss.kind != "compacted" for loss in committed.losses):
        return replace(stored, lag=lag)
    # A later offset can have an earlier time, and an open transaction can still commit.
    unread = plans.plan(replace(timestamps, rows=replace(rows, isolation_level="read_uncommitted")), start)
    limits_ms = [now_ms, reading.rows.times[1], *map(_earliest_ms, unread.batches())]
    return replace(stored, lag=lag, complete_until=_time(min(each for each in limits_ms if each is not None)))


def _earliest_ms(rows: TableRows) -> int | None:
    import pyarrow as pa
    import pyarrow.compute as pc

    times = pa.record_batch(rows)["timestamp"].cast(pa.timestamp("ms", "UTC")).cast(pa.int64())
    return pc.min(times).as_py()  # type: ignore[no-any-return]


def _time(time_ms: int | None) -> datetime | None:
    return None if time_ms is None else datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=time_ms)
