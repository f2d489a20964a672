"""The source of a scan with `lake=`: the files of a table, and the records of its topic before and after them.

    topic    |======= head =======|                     |======= tail =======|
    table                         |======= files =======|
                            first offsets            position

The topic fills no other gap, because rows that have expired or were deleted must not return.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain
from posixpath import dirname
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._arguments.durations import seconds
from headwater._clients.read_options import METADATA, ReadOptions
from headwater._clients.types import Offsets
from headwater._display import status_line
from headwater._display.notebook import note_once
from headwater._headwater import ExportPlan, Loss, Plan, TableColumns, TableRows
from headwater._runtime.checkpoints import accept, warn_of_loss
from headwater._sources.names import ACTION, IS_TOMBSTONE, MARKERS, OPTIONAL_COLUMNS, TOMBSTONE
from headwater._sources.projection import ProjectedSource, Projection, selected
from headwater._sources.pushdown import ALL, Where, intersect
from headwater._sources.source import BATCH_ROWS_MAX, TopicSource
from headwater.errors import BrokerError, CorruptRecordError, MisuseError, StorageError
from headwater.lake._commits.bad_records import first_misfit
from headwater.lake._commits.evolution import read_next
from headwater.lake._commits.feed import ERROR_COLUMNS, Feed, overlap
from headwater.lake._commits.retention import report_missing
from headwater.lake._errors import warn
from headwater.lake._formats.detection import open_existing
from headwater.lake._readers.local_files import LocalFiles, local_files, needs_conversion
from headwater.lake._readers.lowest_values import lowest_values
from headwater.lake._readers.pinned_files import read_pinned
from headwater.lake._readers.selection import DAY_MS, Bound, Selection
from headwater.lake._state.partitioning import Days
from headwater.lake._state.state import Flaw, Position, State
from headwater.lake._tables.columns import warn_about_bad_rows
from headwater.lake._tables.data_files import read
from headwater.lake._tables.table import EPOCH, DataFile, Table


class _Records(NamedTuple):
    """Records that a table lacks."""

    source: TopicSource
    # Those before any `narrow`. A later call can ask for one that an earlier one left out.
    columns: list[str]

    @staticmethod
    def of(plan: Plan) -> _Records:
        source = TopicSource(plan.narrow(plan.ranges))
        return _Records(source, source.columns)

    def narrow(self, columns: Sequence[str], where: Where) -> _Records:
        decoded = [name for name in columns if name in self.columns]
        return self._replace(source=self.source.narrow(decoded or None, where))

    def of_partitions(self, *partitions: int) -> _Records:
        return self._replace(source=self.source.narrow(where=Where(partitions)))

    def by_partition(self) -> list[_Records]:
        return [self.of_partitions(at) for at, (first, end) in self.source.plan.ranges.items() if first < end]


class _Snapshot(NamedTuple):
    files: list[DataFile]
    # The state that the table would have after an export of the head and the tail.
    whole: State
    # The state that the files belong to.
    stored: State
    # The `Table.order_id` that their positions belong to.
    order_id: str | None
    # None if the scan needs no record before the table.
    head: _Records | None
    tail: _Records
    # Whether the scan has no start, and both the table and the topic lack the first records.
    lacks_beginning: bool


@dataclass(frozen=True, kw_only=True, repr=False)
class DeletedTopicOptions(ReadOptions):
    """Makes a plan read a topic without records that ends at `table_end`. See `deleted_topic.rs` in the bindings."""

    table_end: Offsets


class TableSource(ProjectedSource):
    def __init__(self, topic: str, cluster: Any, options: ReadOptions) -> None:
        if options.sample is not None:
            raise MisuseError("`sample` has no effect with `lake`", arguments={"sample": None, "lake": None})
        self._location = options.lake
        self._catalog = options.catalog
        self._storage_options = options.storage_options
        self._columns = options.columns
        self._includes_metadata = options.include_metadata
        self._partitions = options.partitions
        self._batch_size = options.batch_size or BATCH_ROWS_MAX
        self._on_data_loss = options.on_data_loss
        if options.grace is not None:
            # The table is searched by its days, so the result is exact without it.
            seconds("grace", options.grace)
        shared = replace(options, columns=None, include_metadata=None, partitions=None, current_state=None, grace=None)
        self._shared_options = shared
        self._cluster = cluster
        self._use_feed(Feed(topic, cluster, shared))

    def _use_feed(self, feed: Feed) -> None:
        self._feed = feed
        # The table may have what the topic has deleted, so this plan must not fail at a loss.
        self._bounds = feed.bounds()

    def _check_topic(self) -> None:
        """Pins the topic. If it does not exist, continues with the table alone."""
        table, state = self._table
        try:
            _ = self._bounds.ranges
        except (BrokerError, StorageError) as error:
            if error.code != "UNKNOWN_TOPIC_OR_PARTITION" or state.topic != self._bounds.topic:
                raise
            warn(f"the topic `{state.topic}` does not exist, so this only has the rows of its table `{table.name}`")
            options = DeletedTopicOptions(**vars(self._shared_options), table_end=state.position.checkpoint)
            self._use_feed(Feed(state.topic, self._cluster, options))

    @cached_property
    def _table(self) -> tuple[Table, State]:
        table, state = open_existing(self._location, self._catalog, self._storage_options)
        if state.current:
            raise MisuseError(
                f"`lake` needs a table with the history of the topic, but `{table.name}` has its current state",
                hint="read that table with DuckDB, Polars, pandas or Spark",
                arguments={"lake": None},
            )
        return table, state

    @cached_property
    def _selection(self) -> Selection:
        self._check_topic()
        self._feed.accept([loss for loss in self._bounds.losses if loss.kind != "deleted"])
        ends = self._feed.ends(self._table[1])
        bounds = self._bounds
        start_limit, end_limit = bounds.offset_limits
        start_ms, end_ms = bounds.times
        topic_starts, topic_ends = zip(*bounds.ranges.values(), strict=True)
        start = Bound(self._resolved(start_limit, topic_starts, ends), start_ms)
        end = Bound(self._resolved(end_limit, topic_ends, ends), end_ms)
        if unknown := {*(self._partitions or ()), *start.named, *end.named} - ends.keys():
            raise MisuseError(
                f"the table has no partition {min(unknown)}", hint=f"it has the partitions {sorted(ends)}"
            )
        return Selection(start, end, self._partitions, self._table[1].record)

    def _resolved(self, given: Any, held: Sequence[int], ends: dict[int, int]) -> int | dict[int, int] | None:
        """Returns the offsets of a bound. `held` are those of a scan of the topic alone, which skips deleted ones."""
        if isinstance(given, Offsets):
            if given.topic_id and any(loss.kind == "recreated" for loss in self._bounds.losses):
                return None
            return {at: min(offset, held[at]) for at, offset in given.items() if at < len(held)}
        if given == "latest":
            return ends
        if isinstance(given, int) and given < 0:
            return {at: max(end + given, 0) for at, end in ends.items()}
        return 0 if given == "earliest" else given

    @cached_property
    def _rows(self) -> _Snapshot:
        table, state = self._table
        selection = self._selection
        files = sorted(table.files(), key=lambda file: (dirname(file.path), file.first_row, file.path))
        needed = [file for file in files if _may_match(state, selection, file)]
        if missing := self._missing(needed):
            report_missing(table, list(missing))
            files = [file for file in files if file not in missing]
            state = state.with_flaw(Flaw.DELETED_ROWS)
        elif Flaw.DELETED_ROWS in state.flaws and not _begins_in_table(state, selection, files):
            note_once(f"rows of the table `{table.name}` have expired or were deleted, and this scan lacks them")
        self._check_start(state, files)
        state = self._with_first_offsets(state, files)
        self._report_left_out(table, state, files)
        state, ends = self._feed.resume(state, table.gap, selection.offsets, checks_compaction=True)
        # Raises an error if the table lacks a column that the bounds need.
        _fields(state.columns, selection.columns)
        plans, whole = self._read_topic(state, ends)
        for plan in plans:
            if problem := first_misfit(plan, whole):
                raise CorruptRecordError(
                    problem,
                    hint='`bad_rows="column"` returns null for such values; an export names the ways to store them',
                    arguments={"bad_rows": "column"},
                )
        if Flaw.BAD_ROWS in state.flaws or any(plan.inference and plan.inference.misfits for plan in plans):
            warn_about_bad_rows(
                f"values that cannot be decoded or do not fit the columns of `{table.name}` are null; `__value_error` "
                "has the reason, and `__value_raw` the record",
                whole.schema.inference,
            )
        if Flaw.LOOKALIKES in state.flaws and "variant" in state.columns.types().values():
            warn(
                f'among mixed values, the table `{table.name}` stores a string such as "80" or "true" like the number '
                "or the boolean, and this scan returns it as that",
                hint="compare such values as text, in SQL with `->>`",
            )
        *head, tail = map(_Records.of, plans)
        has_start = bool(selection.start.offsets) or selection.start.time_ms is not None
        lacks_beginning = not has_start and any(self._starts.get(at) for at in state.first_offsets or ())
        return _Snapshot(files, whole, state, table.order_id, head[0] if head else None, tail, lacks_beginning)

    @cached_property
    def _starts(self) -> dict[int, int]:
        """The first offset that the scan can get from the topic, in each of its partitions that the table has."""
        held = self._bounds.ranges
        wanted = {at: self._selection.offsets(at) for at in self._table[1].offsets if at in held}
        return {at: max(held[at][0], offsets.start) for at, offsets in wanted.items() if offsets}

    def _check_start(self, state: State, files: list[DataFile]) -> None:
        """Raises a `DataLossError` if `start` names records that the topic has deleted and the table never had."""
        selection = self._selection
        firsts = {at: first for at, first in (state.first_offsets or {}).items() if selection.offsets(at)}
        expired: dict[int, Loss] = {}
        for loss in self._bounds.losses:
            if loss.deleted:
                at, start, _ = loss.deleted
                if start < firsts.get(at, 0):
                    self._feed.accept([loss])
            elif loss.kind == "deleted":
                # The loss of a start time only has its partition in its message.
                expired |= {at: loss for at in firsts if loss.message.startswith(f"{state.topic}-{at}:")}
        since, _ = state.reading.times
        limit = selection.microseconds.start
        if not expired or (since is not None and since * 1000 <= limit):
            return
        oldest = self._lowest(state, files, state.record.timestamp, dict.fromkeys(expired, limit))
        if oldest is not None:
            self._feed.accept([loss for at, loss in expired.items() if at not in oldest or oldest[at] > limit])

    def _with_first_offsets(self, state: State, files: list[DataFile]) -> State:
        """Takes the first offsets from the rows, if an earlier format has not stored them."""
        if state.first_offsets is not None or Flaw.REPEATED_OFFSETS in state.flaws:
            return state
        starts = self._starts
        unclear = {at: start for at, start in starts.items() if start < state.offsets[at]}
        lowest = self._lowest(state, files, state.record.offset, unclear)
        if lowest is None:
            return state
        firsts = {at: min(offset, lowest.get(at, offset)) for at, offset in state.offsets.items()}
        if any(firsts[at] for at in starts) and not any(starts.values()):
            # The topic has deleted nothing, so the table has only begun late.
            state = replace(state, flaws=state.flaws - {Flaw.SKIPPED_RECORDS})
        return state.beginning_at(firsts)

    def _lowest(
        self, state: State, files: list[DataFile], column: str, limits: dict[int, int]
    ) -> dict[int, int] | None:
        return lowest_values(self._table[0], state, files, column, limits, open_newest=self._open_newest)

    def _read_topic(self, state: State, ends: dict[int, int]) -> tuple[list[ExportPlan], State]:
        """Returns the head if there is one, the tail, and the state of a table that has both."""
        table, _ = self._table
        wanted = self._selection.offsets
        since, _ = self._bounds.times
        # The records after the end time of the table are not a part of it.
        _, until = intersect(state.reading.times, self._bounds.times)
        state = state.with_reading(times=(since if since is None or until is None else min(since, until), until))
        firsts = {at: min(max(offset, wanted(at).start), ends[at]) for at, offset in state.offsets.items()}
        position = replace(state.position, offsets=firsts)
        tail, whole = read_next(self._feed, table, replace(state, position=position), ends)

        # After a rollback, the first offsets may belong to other records.
        table_starts = {} if Flaw.REPEATED_OFFSETS in state.flaws else state.first_offsets or {}
        gaps = {at: overlap(range(start, table_starts.get(at, 0)), wanted(at)) for at, start in self._starts.items()}
        gaps = {at: gaps.get(at) or range(end, end) for at, end in ends.items()}
        if not any(gaps.values()):
            return [tail], whole
        before_head = replace(whole, position=Position({at: gap.start for at, gap in gaps.items()}, position.topic_id))
        # This recognizes the formats if neither the table nor the tail has a record.
        before_head, head_ends = self._feed.resume(before_head, None, gaps.__getitem__, checks_compaction=False)
        head, with_head = read_next(self._feed, table, before_head, head_ends)
        if (with_head.schema, with_head.reading) != (whole.schema, whole.reading):
            tail, with_head = read_next(self._feed, table, replace(with_head, position=position), ends)
        return [head, tail], with_head

    def _report_left_out(self, table: Table, state: State, files: list[DataFile]) -> None:
        """Reports if the scan asks for records that the exports have left out, because it leaves them out too."""
        since, until = state.reading.times
        if since is not None and _has_all_offsets(state, files):
            # No late record was left out, so the head has all earlier ones.
            since = None
        lacks_times = intersect((since, until), self._bounds.times) != self._bounds.times
        lacks_partitions = self._partitions is None and state.reading.partitions is not None
        if lacks_times or lacks_partitions:
            warn(
                f"the table `{table.name}` only has some times or partitions of its topic, and this scan lacks the "
                "other records",
                hint="pass the `start`, `end` and `partitions` of the export, or leave out `lake`",
                arguments={"start": None, "end": None, "partitions": None, "lake": None},
            )
        elif Flaw.SKIPPED_RECORDS in state.flaws and state.reading.times[0] is None:
            note_once(f"the table `{table.name}` does not have all records of its topic, and this scan lacks them too")

    def _missing(self, files: list[DataFile]) -> set[DataFile]:
        """Returns the files that someone has deleted. A file that was merged just now is not one of them."""
        table, _ = self._table
        missing = {file.path for file in table.missing(files)}
        if not missing:
            return set()
        newest = self._open_newest()
        return set(newest.missing([file for file in newest.files() if file.path in missing]))

    def _open_newest(self) -> Table:
        table, _ = open_existing(self._location, self._catalog, self._storage_options)
        return table

    @property
    def selection(self) -> Sequence[str] | None:
        return self._columns

    @property
    def optional_columns(self) -> Sequence[str]:
        optional = (*OPTIONAL_COLUMNS, self.record.key, self.record.headers)
        return [name for name in self._fields.names if name in optional] + self._derived_columns

    @property
    def _derived_columns(self) -> list[str]:
        return [TOMBSTONE] if ACTION in self._fields.names and TOMBSTONE not in self._fields.names else []

    @cached_property
    def _fields(self) -> TableColumns:
        """The columns of the table, and those of the record that it does not store because all rows have one value."""
        whole = self._rows.whole
        record = whole.record
        if whole.reading.columns is not None:
            return whole.fields
        constant = [name for name in (record.key, record.topic, record.headers) if name not in whole.fields.names]
        return whole.fields.widen(self.plan.select(constant))

    def changes(self) -> TableSource:
        whole = self._copy()
        whole.projection = self._projection(None)
        self._check_history()
        return whole

    def _check_history(self) -> None:
        if Flaw.REPEATED_OFFSETS in self._rows.whole.flaws:
            raise MisuseError(
                f"the topic of `{self._location}` was recreated or truncated, so the offsets in the table do not tell "
                "which row of a key is the last",
                hint="leave out `lake` to get the current state of the records that the topic has now",
                arguments={"lake": None},
            )
        if Flaw.DELETED_ROWS in self._rows.whole.flaws:
            problem = (
                f"rows of the table `{self._location}` have expired or were deleted, so keys may be missing or outdated"
            )
            accept([Loss("deleted", problem)], self._on_data_loss)
        elif Flaw.SKIPPED_RECORDS in self._rows.whole.flaws or self._rows.lacks_beginning:
            warn_of_loss(f"the table `{self._location}` lacks records of its topic, so keys may be missing or outdated")
        markers = [name for name in MARKERS if name in self._rows.whole.fields.names]
        if markers and self._rows.whole.reading.envelope == "connect":
            warn(
                f"the table `{self._location}` has `{markers[0]}` as an ordinary field, so rows that it deletes stay",
                hint='export to a new table with `envelope="debezium"`',
            )

    @cached_property
    def projection(self) -> Projection:
        return self._projection(self._columns)

    def _projection(self, chosen: Sequence[str] | None) -> Projection:
        whole = self._rows.whole
        schema = pa.schema(self._fields)
        names = [name for name in whole.fields.names if name != ACTION or name in (whole.reading.columns or ())]
        if self._derived_columns:
            schema = schema.append(pa.field(TOMBSTONE, pa.bool_()))
        if whole.reading.columns is None:
            names = [name for name in names if name not in METADATA]
            # Most libraries need at least one column, also for an empty topic.
            if self._includes_metadata or not names:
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
        table, _ = self._table
        files, whole, stored, order_id, *_ = self._rows
        # A batch without columns would lose its number of rows.
        fields = _fields(whole.fields, [*names, *selection.columns] or whole.fields.names[:1])
        columns = whole.schema.columns_of(fields)
        files = [file for file in files if _may_match(whole, selection, file)]

        def read_file(version: Table, file: DataFile, positions: range) -> Iterator[pa.RecordBatch]:
            for rows in read(version, file, columns, stored, whole, positions=positions):
                yield pa.record_batch(rows.renamed(fields))

        done = 0
        total = sum(file.rows for file in files)
        with closing(status_line.Meter("reading", table.name)) as meter:
            for rows in read_pinned(table, files, order_id, read_file, self._open_newest):
                done += len(rows)
                meter.update(done, total)
                yield selection.apply(rows)

    def batches(self, expected_rows: int | None = None) -> Iterator[pa.RecordBatch]:
        whole = self._rows.whole
        needed = _fields(self._fields, self._source_columns or whole.fields.names[:1])
        stored = self._history(self._selection, [name for name in needed.names if name in whole.fields.names])
        derives_tombstones = TOMBSTONE in self.projection.sources and self._derived_columns
        head = self._rows.head.source.batches() if self._rows.head else ()
        for batch in chain(head, map(TableRows, stored), self._rows.tail.source.batches()):
            rows = pa.record_batch(batch.convert(needed, (whole.record.topic, whole.topic)))
            rows = _with_header_lists(rows, whole.record.headers)
            if derives_tombstones:
                rows = _with_tombstones(rows)
            rows = self.projection.apply(rows)
            yield from (rows.slice(first, self._batch_size) for first in range(0, len(rows), self._batch_size))

    def local_files(self) -> LocalFiles | None:
        """Returns the same rows with files in place of the table; None if it is remote, or the rows need conversion."""
        table, _ = self._table
        files, whole, stored, *_ = self._rows
        has_nested_columns = self.projection.sources != self.columns
        if has_nested_columns or needs_conversion(_fields(self._fields, self._source_columns), stored, whole):
            return None
        selection = self._selection
        # DuckDB would convert these by other rules, such as with the time zone of its session.
        if any(map(table.has_other_type, [*self._source_columns, *selection.columns])):
            return None
        files = [file for file in files if file.rows and _may_match(whole, selection, file)]
        found = local_files(table, files, stored)
        if not found:
            return None
        tail = self._with_rows(self._rows._replace(files=[]))
        return LocalFiles(found, selection, tail, whole.topic, derives_tombstones=bool(self._derived_columns))

    def pieces(self, bytes_max: int) -> list[TableSource]:
        """Divides the rows into groups of files of about this size, and the partitions of the head and the tail."""
        files, whole, _, _, head, tail, _ = self._rows
        groups: list[list[DataFile]] = []
        room = 0
        for file in files:
            if not _may_match(whole, self._selection, file):
                continue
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

    def _with_rows(self, rows: _Snapshot) -> TableSource:
        part = self._copy()
        part.projection = self.projection
        part._rows = rows
        return part

    @property
    def _source_columns(self) -> list[str]:
        """The columns of `_fields` that the selected ones come from."""
        names = self._fields.names
        return [*dict.fromkeys(name if name in names else ACTION for name in self.projection.sources)]

    def _copy(self) -> TableSource:
        """Returns a source with the same pinned rows."""
        part = TableSource.__new__(TableSource)
        part._rows = self._rows
        part._fields = self._fields
        vars(part).update(vars(self))
        return part

    def pin(self) -> list[int]:
        chosen = self._selection.partitions
        return [number for number in self._rows.tail.source.pin() if chosen is None or number in chosen]

    def narrow(self, columns: Sequence[str] | None = None, where: Where = ALL) -> TableSource:
        part = self._copy()
        part.projection = self.projection.only(columns)
        tail = self._rows.tail.narrow(part._source_columns, where)
        if where.newest is not None and self.record.timestamp in self._rows.whole.fields.names:
            # If the tail has that many rows, the older ones before it cannot be among the newest.
            where = where._replace(times=intersect(where.times, (tail.source.plan.times[0], None)))
        head = self._rows.head.narrow(part._source_columns, where) if self._rows.head else None
        part._selection = self._selection.within(where, self.pin())
        part._rows = self._rows._replace(head=head, tail=tail)
        return part

    def __getstate__(self) -> dict[str, Any]:
        """Pins the rows, but leaves out the open table."""
        settings = ("_location", "_catalog", "_storage_options", "_columns", "_batch_size", "_on_data_loss")
        pinned = ("_includes_metadata", "_selection", "_rows", "projection")
        return {name: getattr(self, name) for name in (*settings, *pinned)}

    def count(self) -> int:
        from_topic = sum(part.source.count() for part in (self._rows.head, self._rows.tail) if part)
        if self._selection.columns:
            return sum(map(len, self._history(self._selection, []))) + from_topic
        return sum(file.rows for file in self._rows.files) + from_topic

    def end_offsets(self) -> Offsets:
        start = self._selection.start
        end = self._selection.end
        partitions = self._selection.partitions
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


def _has_all_offsets(state: State, files: list[DataFile]) -> bool:
    """Returns whether a table certainly has a row for each offset from its first ones on."""
    if state.first_offsets is None:
        return False
    return sum(file.rows for file in files) == sum(state.offsets.values()) - sum(state.first_offsets.values())


def _record_days(state: State, file: DataFile) -> Days | None:
    """Returns the days of a file's records, if the table is partitioned by their time."""
    level = state.partitioning.time_level
    return state.partitioning.days_of(file.folder) if level and level.source == state.record.timestamp else None


def _may_match(state: State, selection: Selection, file: DataFile) -> bool:
    days = _record_days(state, file)
    return days is None or selection.overlaps(days)


def _begins_in_table(state: State, selection: Selection, files: list[DataFile]) -> bool:
    """Returns whether a scan starts no earlier than the first day that the table still has."""
    periods = (_record_days(state, file) for file in files if file.rows)
    starts = [days.first for days in periods if days]
    return bool(starts) and selection.microseconds.start >= (min(starts) - EPOCH).days * DAY_MS * 1000


def _fields(columns: TableColumns, names: Sequence[str]) -> TableColumns:
    if missing := set(names) - set(columns.names):
        raise MisuseError(f"the table was exported without the column `{min(missing)}`, which this selection needs")
    return columns.without([name for name in columns.names if name not in names])
