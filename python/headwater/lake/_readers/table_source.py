"""The `Source` of a scan with `lake=`. Its columns are named and ordered as in a scan of the topic alone."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headwater._arguments.durations import seconds
from headwater._clients.read_options import METADATA, ReadOptions
from headwater._clients.types import Offsets
from headwater._headwater import Plan, TableColumns, TableRows
from headwater._runtime.checkpoints import check_on_data_loss
from headwater._sources.names import ACTION, IS_TOMBSTONE, OPTIONAL_COLUMNS, TOMBSTONE
from headwater._sources.projection import ProjectedSource, Projection, selected
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import BATCH_ROWS_MAX, TopicSource
from headwater.errors import MisuseError
from headwater.lake._readers.checks import Check, check_history, check_scan
from headwater.lake._readers.lakes import TableHandle
from headwater.lake._readers.local_files import LocalFiles, local_files
from headwater.lake._readers.pinning import pin_snapshot
from headwater.lake._readers.snapshot import Snapshot, needed_fields
from headwater.lake._readers.tail import TailReader
from headwater.lake._records.inference import ERROR_COLUMNS
from headwater.lake._records.plans import Plans


def open_table_source(
    topic: str, cluster: Any, options: ReadOptions, check: Check = check_scan, handle: TableHandle | None = None
) -> TableSource:
    """Checks the options. The first use of the result pins its rows, and `check` reports what they lack.

    `handle` is that of `options.lake`, if the caller has one.
    """
    if options.sample is not None:
        raise MisuseError("`sample` has no effect with `lake`", arguments={"sample": None, "lake": None})
    if options.grace is not None:
        # The table is searched by its days, so the result is exact without it.
        seconds("grace", options.grace)
    check_on_data_loss(options.on_data_loss)
    shared = replace(options, columns=None, include_metadata=None, partitions=None, current_state=None, grace=None)
    plans = Plans(topic, cluster, shared)
    # Creating a plan checks the remaining options.
    plans.bounds()

    def pin() -> Snapshot:
        table = handle or TableHandle(options.lake, options.catalog, options.storage_options)
        return pin_snapshot(plans, table, options.partitions, check)

    return TableSource(options, pin)


def _pinned_source(options: ReadOptions, snapshot: Snapshot, projection: Projection) -> TableSource:
    return TableSource(options, lambda: snapshot, projection)


class TableSource(ProjectedSource):
    """Calls `pin` on first use. Without a `projection`, the options choose the columns."""

    def __init__(self, options: ReadOptions, pin: Callable[[], Snapshot], projection: Projection | None = None) -> None:
        self._options = options
        self._pin = pin
        self._given_projection = projection

    def __reduce__(self) -> tuple[Any, ...]:
        return _pinned_source, (self._options, self._snapshot, self.projection)

    @cached_property
    def _snapshot(self) -> Snapshot:
        return self._pin()

    @cached_property
    def _fields(self) -> TableColumns:
        return TableColumns(self._snapshot.fields_text)

    @property
    def _derives_tombstones(self) -> bool:
        """Whether `__tombstone` follows from `__action`, because the table lacks it."""
        return ACTION in self._fields.names and TOMBSTONE not in self._fields.names

    @cached_property
    def projection(self) -> Projection:
        return self._given_projection or self._select(self._options.columns)

    @property
    def plan(self) -> Plan:
        return self._snapshot.tail.plan

    @property
    def selection(self) -> Sequence[str] | None:
        return self._options.columns

    @property
    def lacks_beginning(self) -> bool:
        return self._snapshot.lacks_beginning

    @property
    def optional_columns(self) -> Sequence[str]:
        optional = (*OPTIONAL_COLUMNS, self.record.key, self.record.headers)
        names = [name for name in self._fields.names if name in optional]
        return [*names, TOMBSTONE] if self._derives_tombstones else names

    def pin(self) -> list[int]:
        chosen = self._snapshot.selection.partitions
        return [number for number in self.plan.ranges if chosen is None or number in chosen]

    def changes(self) -> TableSource:
        check_history(self._snapshot, self._options.on_data_loss)
        return _pinned_source(self._options, self._snapshot, self._select(None))

    def narrow(self, columns: Sequence[str] | None = None, where: Where = ALL) -> TableSource:
        projection = self.projection.only(columns)
        return _pinned_source(self._options, self._snapshot.narrow(self._sources(projection), where), projection)

    def pieces(self, bytes_max: int) -> list[TableSource]:
        return [_pinned_source(self._options, piece, self.projection) for piece in self._snapshot.pieces(bytes_max)]

    def batches(self, expected_rows: int | None = None) -> Iterator[pa.RecordBatch]:
        state = self._snapshot.widened
        size = self._options.batch_size or BATCH_ROWS_MAX
        # A batch without columns would lose its number of rows.
        needed = needed_fields(self._fields, self._sources(self.projection) or state.fields.names[:1])
        for rows in self._read(needed):
            batch = self._projected(pa.record_batch(rows.convert(needed, (state.record.topic, state.topic))))
            yield from (batch.slice(first, size) for first in range(0, len(batch), size))

    def local_files(self) -> LocalFiles | None:
        """Returns the same rows with files in place of the table; None if it is remote, or the rows need conversion."""
        snapshot = self._snapshot
        selects_nested_fields = self.projection.sources != self.columns
        needed = needed_fields(self._fields, self._sources(self.projection))
        if selects_nested_fields or not (found := local_files(snapshot, needed)):
            return None
        tail = _pinned_source(self._options, snapshot.with_files([]), self.projection)
        return LocalFiles(found, snapshot.selection, tail, snapshot.widened.topic, self._derives_tombstones)

    def count(self) -> int:
        snapshot = self._snapshot
        with snapshot.stored.rechecking_losses():
            in_head = TopicSource(snapshot.head.plan).count() if snapshot.head else 0
        if snapshot.selection.columns:
            in_files = sum(map(len, snapshot.read_files([])))
        else:
            in_files = sum(file.rows for file in snapshot.stored.files)
        tail = self.plan.select([name for name in snapshot.position_columns if name in snapshot.tail.columns])
        return in_head + in_files + sum(map(len, TailReader(snapshot, tail, TableColumns())))

    def end_offsets(self) -> Offsets:
        return self._snapshot.end_offsets()

    def _read(self, needed: TableColumns) -> Iterator[TableRows]:
        snapshot = self._snapshot
        with snapshot.stored.rechecking_losses():
            for rows in TopicSource(snapshot.head.plan).batches() if snapshot.head else ():
                yield snapshot.masked(rows, needed)
        yield from map(TableRows, snapshot.read_files(needed.names))
        yield from TailReader(snapshot, self.plan, needed)

    def _select(self, chosen: Sequence[str] | None) -> Projection:
        """Applies the argument `columns`."""
        schema = pa.schema(self._fields)
        if self._derives_tombstones:
            schema = schema.append(pa.field(TOMBSTONE, pa.bool_()))
        return Projection(schema, selected(self._default_columns(chosen), chosen, self.record))

    def _default_columns(self, chosen: Sequence[str] | None) -> list[str]:
        """Returns the `columns` of the export if it has any, and otherwise the columns of a scan of the topic."""
        state = self._snapshot.widened
        available = self._fields.names
        names = [name for name in available if name in (*state.fields.names, *ERROR_COLUMNS)]
        on_request = (ACTION, *(state.reading.original_columns if state.reading.has_fields else ()))
        if (exported := state.reading.columns.chosen) is not None:
            return [name for name in names if name in exported or name not in on_request]
        names = [name for name in names if name not in (*on_request, *METADATA)]
        # Most libraries need at least one column, also for an empty topic.
        if self._options.include_metadata or not names:
            names += [name for name in METADATA if name in available]
        # A table adds new columns at its end, but a scan has all fields first.
        order = [*state.record, *OPTIONAL_COLUMNS, *ERROR_COLUMNS]
        names.sort(key=lambda name: order.index(name) if name in order else -1)
        inferred = self.plan.value_schema if chosen is None and ACTION in available else None
        tail_has_tombstones = inferred and inferred.has_tombstones
        return [*names, TOMBSTONE] if tail_has_tombstones and TOMBSTONE not in names else names

    def _sources(self, projection: Projection) -> list[str]:
        """Returns the columns that the selected ones are computed from."""
        names = self._fields.names
        return [*dict.fromkeys(name if name in names else ACTION for name in projection.sources)]

    def _projected(self, rows: pa.RecordBatch) -> pa.RecordBatch:
        at = rows.schema.get_field_index(self._snapshot.widened.record.headers)
        if at >= 0 and rows[at].null_count:
            # These rows were exported before the first header.
            rows = rows.set_column(at, rows.field(at), rows[at].fill_null(pa.scalar([], rows[at].type)))
        if TOMBSTONE in self.projection.sources and self._derives_tombstones:
            rows = rows.append_column(TOMBSTONE, pc.equal(rows[ACTION], IS_TOMBSTONE).fill_null(False))
        return self.projection.apply(rows)
