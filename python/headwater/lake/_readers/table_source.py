"""The `Source` of a scan with `lake=`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, NamedTuple

import pyarrow as pa

from headwater._arguments.durations import seconds
from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets
from headwater._headwater import Plan
from headwater._runtime.checkpoints import check_on_data_loss
from headwater._sources.projection import ProjectedSource, Projection
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import BATCH_ROWS_MAX
from headwater.errors import MisuseError
from headwater.lake._readers.checks import check_history, check_scan
from headwater.lake._readers.columns import ScanColumns
from headwater.lake._readers.local_files import LocalFiles, local_files
from headwater.lake._readers.pinning import pin_snapshot
from headwater.lake._readers.request import Request
from headwater.lake._readers.rows import count_rows, end_offsets, read_rows
from headwater.lake._readers.snapshot import Snapshot
from headwater.lake._records.plans import Plans


class _View(NamedTuple):
    """The options that still matter once the rows are pinned."""

    columns: Sequence[str] | None
    includes_metadata: bool
    batch_size: int
    on_data_loss: str


def open_table_source(
    topic: str, cluster: Any, options: ReadOptions, check: Callable[[Request, Snapshot], None] = check_scan
) -> TableSource:
    """Checks the options. The first use of the result pins its rows, and `check` reports what they lack."""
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
        request, snapshot = pin_snapshot(plans, options.partitions)
        check(request, snapshot)
        return snapshot

    batch_size = options.batch_size or BATCH_ROWS_MAX
    return TableSource(pin, _View(options.columns, bool(options.include_metadata), batch_size, options.on_data_loss))


def _source_of(snapshot: Snapshot, view: _View, projection: Projection) -> TableSource:
    return TableSource(lambda: snapshot, view, projection)


class TableSource(ProjectedSource):
    """Calls `pin` on first use. Without a `projection`, the view chooses the columns."""

    def __init__(self, pin: Callable[[], Snapshot], view: _View, projection: Projection | None = None) -> None:
        self._pin = pin
        self._view = view
        self._given_projection = projection

    def __reduce__(self) -> tuple[Any, ...]:
        return _source_of, (self._snapshot, self._view, self.projection)

    @cached_property
    def _snapshot(self) -> Snapshot:
        return self._pin()

    @cached_property
    def _columns(self) -> ScanColumns:
        return ScanColumns(self._snapshot)

    @cached_property
    def projection(self) -> Projection:
        return self._given_projection or self._projection(self._view.columns)

    def _projection(self, chosen: Sequence[str] | None) -> Projection:
        return self._columns.projection(chosen, with_metadata=self._view.includes_metadata)

    @property
    def plan(self) -> Plan:
        return self._snapshot.tail.plan

    @property
    def selection(self) -> Sequence[str] | None:
        return self._view.columns

    @property
    def lacks_beginning(self) -> bool:
        return self._snapshot.lacks_beginning

    @property
    def optional_columns(self) -> Sequence[str]:
        return self._columns.optional()

    def pin(self) -> list[int]:
        return self._snapshot.partitions()

    def changes(self) -> TableSource:
        check_history(self._snapshot, self._view.on_data_loss)
        return _source_of(self._snapshot, self._view, self._projection(None))

    def narrow(self, columns: Sequence[str] | None = None, where: Where = ALL) -> TableSource:
        projection = self.projection.only(columns)
        return _source_of(self._snapshot.narrow(self._columns.sources(projection), where), self._view, projection)

    def pieces(self, bytes_max: int) -> list[TableSource]:
        return [_source_of(piece, self._view, self.projection) for piece in self._snapshot.pieces(bytes_max)]

    def batches(self, expected_rows: int | None = None) -> Iterator[pa.RecordBatch]:
        columns = self._columns
        size = self._view.batch_size
        # A batch without columns would lose its number of rows.
        needed = columns.typed(columns.sources(self.projection) or self._snapshot.result_state.fields.names[:1])
        for batch in read_rows(self._snapshot, needed):
            rows = columns.projected(batch, self.projection)
            yield from (rows.slice(first, size) for first in range(0, len(rows), size))

    def local_files(self) -> LocalFiles | None:
        """Returns the same rows with files in place of the table; None if it is remote, or the rows need conversion."""
        snapshot = self._snapshot
        columns = self._columns
        has_nested_columns = self.projection.sources != self.columns
        found = None if has_nested_columns else local_files(snapshot, columns.typed(columns.sources(self.projection)))
        if not found:
            return None
        tail = _source_of(snapshot.with_files([]), self._view, self.projection)
        return LocalFiles(found, snapshot.selection, tail, snapshot.result_state.topic, columns.derives_tombstones)

    def count(self) -> int:
        return count_rows(self._snapshot)

    def end_offsets(self) -> Offsets:
        return end_offsets(self._snapshot)
