"""The source of a scan with `lake=`. `pinning.py` finds its rows, and this reads them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from functools import cached_property, partial
from itertools import chain
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._arguments.durations import seconds
from headwater._clients.read_options import METADATA, ReadOptions
from headwater._clients.types import Offsets
from headwater._display import status_line
from headwater._headwater import Loss, Plan, TableColumns, TableRows
from headwater._runtime.checkpoints import accept, check_on_data_loss, warn_of_loss
from headwater._sources.names import ACTION, IS_TOMBSTONE, MARKERS, OPTIONAL_COLUMNS, TOMBSTONE
from headwater._sources.projection import ProjectedSource, Projection, selected
from headwater._sources.pushdown import ALL, Where, intersect
from headwater._sources.source import BATCH_ROWS_MAX
from headwater.errors import MisuseError
from headwater.lake._messages import warn
from headwater.lake._readers.local_files import LocalFiles, local_files, needs_conversion
from headwater.lake._readers.pinned_files import read_pinned
from headwater.lake._readers.pinning import pin_rows
from headwater.lake._readers.selection import Bound, Selection
from headwater.lake._readers.snapshot import Records, Snapshot, needed_fields
from headwater.lake._records.columns import ERROR_COLUMNS
from headwater.lake._records.plans import Plans
from headwater.lake._rules.masking import masked
from headwater.lake._state.rules import covers
from headwater.lake._state.state import Flaw
from headwater.lake._tables.table import DataFile


class _View(NamedTuple):
    """The options that still matter once the rows are pinned."""

    columns: Sequence[str] | None
    includes_metadata: bool
    batch_size: int
    on_data_loss: str


def open_table_source(topic: str, cluster: Any, options: ReadOptions, *, for_copy: bool = False) -> TableSource:
    """Checks the options. The first use of the result pins its rows. `pin_rows` explains `for_copy`."""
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
    batch_size = options.batch_size or BATCH_ROWS_MAX
    view = _View(options.columns, bool(options.include_metadata), batch_size, options.on_data_loss)
    return TableSource(partial(pin_rows, plans, options.partitions, for_copy=for_copy), view)


class TableSource(ProjectedSource):
    """`rows` are pinned, or a function that pins them. Without a `projection`, the view chooses the columns."""

    def __init__(
        self, rows: Snapshot | Callable[[], Snapshot], view: _View, projection: Projection | None = None
    ) -> None:
        self._given_rows = rows
        self._view = view
        self._given_projection = projection

    def __reduce__(self) -> tuple[Any, ...]:
        return TableSource, (self._rows, self._view, self.projection)

    @cached_property
    def _rows(self) -> Snapshot:
        return self._given_rows() if callable(self._given_rows) else self._given_rows

    @property
    def selection(self) -> Sequence[str] | None:
        return self._view.columns

    @property
    def lacks_beginning(self) -> bool:
        """Whether the scan has no start, and neither the table nor the topic has the first records."""
        return self._rows.lacks_beginning

    @property
    def optional_columns(self) -> Sequence[str]:
        optional = (*OPTIONAL_COLUMNS, self.record.key, self.record.headers)
        return [name for name in self._fields.names if name in optional] + self._derived_columns

    @property
    def _derived_columns(self) -> list[str]:
        return [TOMBSTONE] if ACTION in self._fields.names and TOMBSTONE not in self._fields.names else []

    @cached_property
    def _fields(self) -> TableColumns:
        return TableColumns(self._rows.fields_text)

    def changes(self) -> TableSource:
        self._check_history()
        return TableSource(self._rows, self._view, self._projection(None))

    def _check_history(self) -> None:
        location = self._rows.address.location
        if Flaw.REPEATED_OFFSETS in self._rows.whole.flaws:
            raise MisuseError(
                f"the topic of `{location}` was recreated or truncated, so the offsets in the table do not tell "
                "which row of a key is the last",
                hint="leave out `lake` to get the current state of the records that the topic has now",
                arguments={"lake": None},
            )
        if Flaw.DELETED_ROWS in self._rows.whole.flaws:
            problem = f"rows of the table `{location}` have expired or were deleted, so keys may be missing or outdated"
            accept([Loss("deleted", problem)], self._view.on_data_loss)
        elif Flaw.SKIPPED_RECORDS in self._rows.whole.flaws or self._rows.lacks_beginning:
            warn_of_loss(f"the table `{location}` lacks records of its topic, so keys may be missing or outdated")
        markers = [name for name in MARKERS if name in self._rows.whole.fields.names]
        if markers and self._rows.whole.reading.envelope == "connect":
            warn(
                f"the table `{location}` has `{markers[0]}` as an ordinary field, so rows that it deletes stay",
                hint='export to a new table with `envelope="debezium"`',
            )

    @cached_property
    def projection(self) -> Projection:
        return self._given_projection or self._projection(self._view.columns)

    def _projection(self, chosen: Sequence[str] | None) -> Projection:
        whole = self._rows.whole
        schema = pa.schema(self._fields)
        on_request = {ACTION, *(whole.reading.original_columns if whole.reading.has_fields else ())}
        names = [name for name in whole.fields.names if name not in on_request or name in (whole.reading.columns or ())]
        if self._derived_columns:
            schema = schema.append(pa.field(TOMBSTONE, pa.bool_()))
        if whole.reading.columns is None:
            names = [name for name in names if name not in METADATA]
            # Most libraries need at least one column, also for an empty topic.
            if self._view.includes_metadata or not names:
                names += [name for name in METADATA if name in schema.names]
            # A table adds new columns at its end, but a scan has all fields first.
            order = [*whole.record, *OPTIONAL_COLUMNS, *ERROR_COLUMNS]
            names.sort(key=lambda name: order.index(name) if name in order else -1)
            inferred = self.plan.value_schema if chosen is None and ACTION in schema.names else None
            if inferred and inferred.has_tombstones and TOMBSTONE not in names:
                names.append(TOMBSTONE)
        return Projection(schema, selected(names, chosen, self.record))

    @property
    def plan(self) -> Plan:
        return self._rows.tail.source.plan

    def _history(self, selection: Selection, names: Sequence[str]) -> Iterator[pa.RecordBatch]:
        address = self._rows.address
        whole = self._rows.whole
        # A batch without columns would lose its number of rows.
        fields = needed_fields(whole.fields, [*names, *selection.columns] or whole.fields.names[:1])
        files = selection.among(self._rows.files, whole)
        done = 0
        total = sum(file.rows for file in files)
        with closing(status_line.Meter("reading", address.table().name)) as meter:
            for rows in read_pinned(address, files, self._rows.order_id, fields, stored=self._rows.stored, whole=whole):
                done += len(rows)
                meter.update(done, total)
                yield selection.apply(rows)

    def _from_topic(self, records: Records | None, needed: TableColumns) -> Iterator[TableRows]:
        """Yields records as an export would store them. Only the `needed` columns are hashed, and need the secret."""
        rules = self._rows.whole.reading.rules
        with self._rows.address.explaining_losses(self._rows.stored):
            for rows in records.source.batches() if records else ():
                names = [name for name in rows.columns.names if name in needed.names] if rules else []
                yield masked(TableRows(pa.record_batch(rows).select(names)), rules, needed) if names else rows

    def batches(self, expected_rows: int | None = None) -> Iterator[pa.RecordBatch]:
        whole = self._rows.whole
        needed = needed_fields(self._fields, self._source_columns(self.projection) or whole.fields.names[:1])
        stored = self._history(self._rows.selection, [name for name in needed.names if name in whole.fields.names])
        derives_tombstones = TOMBSTONE in self.projection.sources and self._derived_columns
        head = self._from_topic(self._rows.head, needed)
        for batch in chain(head, map(TableRows, stored), self._from_topic(self._rows.tail, needed)):
            rows = pa.record_batch(batch.convert(needed, (whole.record.topic, whole.topic)))
            rows = _with_header_lists(rows, whole.record.headers)
            if derives_tombstones:
                rows = _with_tombstones(rows)
            rows = self.projection.apply(rows)
            yield from (
                rows.slice(first, self._view.batch_size) for first in range(0, len(rows), self._view.batch_size)
            )

    def local_files(self) -> LocalFiles | None:
        """Returns the same rows with files in place of the table; None if it is remote, or the rows need conversion."""
        rows = self._rows
        table = rows.address.table()
        sources = self._source_columns(self.projection)
        has_nested_columns = self.projection.sources != self.columns
        if has_nested_columns or needs_conversion(needed_fields(self._fields, sources), rows.stored, rows.whole):
            return None
        # DuckDB would convert these by other rules, such as with the time zone of its session.
        if any(map(table.has_other_type, [*sources, *rows.selection.columns])):
            return None
        files = [file for file in rows.selection.among(rows.files, rows.whole) if file.rows]
        found = local_files(table, files, rows.stored)
        if not found:
            return None
        tail = self._with_rows(rows._replace(files=[]))
        return LocalFiles(found, rows.selection, tail, rows.whole.topic, derives_tombstones=bool(self._derived_columns))

    def pieces(self, bytes_max: int) -> list[TableSource]:
        """Divides the rows into groups of files of about this size, and the partitions of the head and the tail."""
        head = self._rows.head
        tail = self._rows.tail
        groups: list[list[DataFile]] = []
        room = 0
        for file in self._rows.selection.among(self._rows.files, self._rows.whole):
            if file.size > room:
                groups.append([])
                room = bytes_max
            groups[-1].append(file)
            room -= file.size
        no_rows = self._rows._replace(files=[], head=None, tail=tail.of_partitions())
        snapshots = [no_rows._replace(head=part) for part in head.by_partition()] if head else []
        snapshots += [no_rows._replace(files=group) for group in groups]
        snapshots += [no_rows._replace(tail=part) for part in tail.by_partition()]
        return list(map(self._with_rows, snapshots))

    def _with_rows(self, rows: Snapshot) -> TableSource:
        return TableSource(rows, self._view, self.projection)

    def _source_columns(self, projection: Projection) -> list[str]:
        """Returns the columns of `_fields` that the selected ones come from."""
        names = self._fields.names
        return [*dict.fromkeys(name if name in names else ACTION for name in projection.sources)]

    def pin(self) -> list[int]:
        chosen = self._rows.selection.partitions
        return [number for number in self._rows.tail.source.pin() if chosen is None or number in chosen]

    def narrow(self, columns: Sequence[str] | None = None, where: Where = ALL) -> TableSource:
        rows = self._rows
        projection = self.projection.only(columns)
        sources = self._source_columns(projection)
        if any(covers(self.record.key, rule) for rule in rows.whole.reading.rules.paths):
            # The topic has other keys than the table.
            where = where._replace(keys=None)
        tail = rows.tail.narrow(sources, where)
        if where.newest is not None and self.record.timestamp in rows.whole.fields.names:
            # If the tail has that many rows, the older ones before it cannot be among the newest.
            where = where._replace(times=intersect(where.times, (tail.source.plan.times[0], None)))
        head = rows.head.narrow(sources, where) if rows.head else None
        rows = rows._replace(selection=rows.selection.within(where, self.pin()), head=head, tail=tail)
        return TableSource(rows, self._view, projection)

    def count(self) -> int:
        with self._rows.address.explaining_losses(self._rows.stored):
            from_topic = sum(part.source.count() for part in (self._rows.head, self._rows.tail) if part)
        if self._rows.selection.columns:
            return sum(map(len, self._history(self._rows.selection, []))) + from_topic
        return sum(file.rows for file in self._rows.files) + from_topic

    def end_offsets(self) -> Offsets:
        start = self._rows.selection.start
        end = self._rows.selection.end
        partitions = self._rows.selection.partitions
        tail = self._rows.tail.source.end_offsets()
        ends = {at: offset for at, offset in tail.items() if partitions is None or at in partitions}
        if end.time_ms is not None:
            table_starts = self._rows.stored.first_offsets or {}
            head_ends = self._rows.head.source.end_offsets() if self._rows.head else Offsets()
            ends |= {at: offset for at, offset in head_ends.items() if at in ends and offset < table_starts.get(at, 0)}
            record = self.record
            left_out = Selection(Bound(start.offsets, end.time_ms), Bound(end.offsets), partitions, record)
            for rows in self._history(left_out, [record.partition, record.offset]):
                firsts = pa.table(rows).group_by(record.partition).aggregate([(record.offset, "min")])
                for first in firsts.to_pylist():
                    at = first[record.partition]
                    ends[at] = min(ends[at], first[f"{record.offset}_min"])
        return Offsets(ends, self._rows.whole.position.topic_id, tail.last_records)


def _with_header_lists(rows: pa.RecordBatch, column: str) -> pa.RecordBatch:
    """Gives an empty list to the rows that were exported before the first header."""
    index = rows.schema.get_field_index(column)
    if index < 0 or not rows[index].null_count:
        return rows
    return rows.set_column(index, rows.field(index), rows[index].fill_null(pa.scalar([], rows[index].type)))


def _with_tombstones(rows: pa.RecordBatch) -> pa.RecordBatch:
    return rows.append_column(TOMBSTONE, pc.equal(rows[ACTION], IS_TOMBSTONE).fill_null(False))
