"""The rows that a scan with `lake=` has pinned, as an immutable value that can be narrowed and pickled."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from typing import NamedTuple

import pyarrow as pa

from headwater._clients.types import Offsets
from headwater._display import status_line
from headwater._headwater import Plan, TableColumns, TableRows
from headwater._sources.names import KEY_ERRORS, VALUE_ERRORS
from headwater._sources.pushdown import Where, intersect
from headwater._sources.source import TopicSource
from headwater.errors import MisuseError
from headwater.lake._readers.selection import Selection, non_empty
from headwater.lake._readers.stored_files import StoredFiles, lowered
from headwater.lake._records.engine_text import without_values
from headwater.lake._rules.masking import masked
from headwater.lake._state.rules import covers
from headwater.lake._state.state import State, select_columns
from headwater.lake._tables.files import DataFile


class Records(NamedTuple):
    """The head or the tail: records of the topic that the table lacks."""

    plan: Plan
    # The columns before any `narrow`, so that a later call can select one that an earlier call left out.
    columns: list[str]

    def narrow(self, columns: Sequence[str], where: Where) -> Records:
        decoded = [name for name in columns if name in self.columns]
        return self._replace(plan=TopicSource(self.plan).narrow(decoded or None, where).plan)

    def by_partition(self) -> list[Records]:
        return [self.narrow([], Where((at,))) for at in non_empty(self.plan.ranges)]


class Snapshot(NamedTuple):
    """The rows of `head`, those of `stored` that `selection` keeps, and those of `tail`."""

    selection: Selection
    head: Records | None
    stored: StoredFiles
    tail: Records
    # `stored.state` with the columns that all rows get, and with the losses found between the table and its topic.
    widened: State
    # The `TableColumns` that a scan can select, as text for pickling.
    fields_text: str
    # Whether the scan has no start, and both the table and the topic lack the first records.
    lacks_beginning: bool

    @property
    def position_columns(self) -> list[str]:
        return [self.selection.record.partition, self.selection.record.offset]

    def selected_files(self) -> list[DataFile]:
        return self.selection.among(self.stored.files, self.widened)

    def with_files(self, files: Sequence[DataFile]) -> Snapshot:
        return self._replace(stored=self.stored._replace(files=files))

    def read_files(self, names: Sequence[str]) -> Iterator[pa.RecordBatch]:
        """Yields the selected rows of the files, with at least those of these columns that a table can have."""
        state = self.widened
        stored_names = [name for name in names if name in state.fields.names]
        # A batch without columns would lose its number of rows.
        fields = needed_fields(state.fields, [*stored_names, *self.selection.columns] or state.fields.names[:1])
        files = self.selected_files()
        done = 0
        total = sum(file.rows for file in files)
        with closing(status_line.Meter("reading", self.stored.table.name)) as meter:
            for rows in self.stored._replace(files=files).read(fields, state):
                done += len(rows)
                meter.update(done, total)
                yield self.selection.apply(rows)

    def masked(self, rows: TableRows, needed: TableColumns) -> TableRows:
        """Applies the table's rules to records of the topic. Only hashing a `needed` column requires the secret."""
        rules = self.widened.reading.rules
        names = [name for name in rows.columns.names if name in needed.names] if rules else []
        if not names:
            return rows
        batch = pa.record_batch(rows).select(names)
        for name in {VALUE_ERRORS[0], KEY_ERRORS[0]}.intersection(names):
            # The quoted value may have a removed field.
            reasons = [reason and without_values(reason) for reason in batch[name].to_pylist()]
            batch = batch.set_column(names.index(name), name, pa.array(reasons, pa.string()))
        return masked(TableRows(batch), rules, needed)

    def end_offsets(self) -> Offsets:
        """Returns the checkpoint at which a next scan continues."""
        tail = self.tail.plan.end_offsets
        partitions = self.selection.partitions
        ends = {at: offset for at, offset in tail.items() if partitions is None or at in partitions}
        _, end_ms = self.selection.times_ms
        if end_ms is not None:
            # The first record at or after the end time can also be in the head or in the files.
            table_starts = self.stored.first_offsets or {}
            head_ends = self.head.plan.end_offsets if self.head else Offsets()
            ends |= {at: offset for at, offset in head_ends.items() if at in ends and offset < table_starts.get(at, 0)}
            later = self._replace(selection=replace(self.selection, times_ms=(end_ms, None)))
            for rows in later.read_files(self.position_columns):
                ends = lowered(ends, *rows.select(self.position_columns).columns)
        return Offsets(ends, self.widened.position.topic_id, tail.last_records)

    def narrow(self, columns: Sequence[str], where: Where) -> Snapshot:
        """Returns at least these columns and rows."""
        record = self.selection.record
        if any(covers(record.key, rule) for rule in self.widened.reading.rules.paths):
            # A rule changes the keys, so the topic cannot be searched for those of the table.
            where = where._replace(keys=None)
        # The positions tell where to continue if records move from the topic to the table.
        tail = self.tail.narrow([*dict.fromkeys([*columns, *self.position_columns])], where)
        if where.newest is not None and record.timestamp in self.widened.fields.names:
            # If the tail has that many rows, it now starts at the oldest of them, and no older row is needed.
            where = where._replace(times=intersect(where.times, (tail.plan.times[0], None)))
        head = self.head.narrow(columns, where) if self.head else None
        return self._replace(selection=self.selection.within(where), head=head, tail=tail)

    def pieces(self, bytes_max: int) -> list[Snapshot]:
        """Divides the rows into groups of files of about this size, and the partitions of the head and the tail."""
        groups: list[list[DataFile]] = []
        room = 0
        for file in self.selected_files():
            if file.size > room:
                groups.append([])
                room = bytes_max
            groups[-1].append(file)
            room -= file.size
        empty = self.with_files([])._replace(head=None, tail=self.tail.narrow([], Where(())))
        heads = [empty._replace(head=part) for part in self.head.by_partition()] if self.head else []
        tails = [empty._replace(tail=part) for part in self.tail.by_partition()]
        return [*heads, *map(empty.with_files, groups), *tails]


def needed_fields(columns: TableColumns, names: Sequence[str]) -> TableColumns:
    if missing := set(names) - set(columns.names):
        raise MisuseError(f"the table was exported without the column `{min(missing)}`, which this selection needs")
    return select_columns(columns, names)
