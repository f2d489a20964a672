"""The rows that a scan with `lake=` has pinned, as an immutable value that can be narrowed and pickled."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from typing import NamedTuple

import pyarrow as pa

from headwater._display import status_line
from headwater._headwater import Plan, TableColumns, TableRows
from headwater._sources.names import RecordColumns
from headwater._sources.pushdown import Where, intersect
from headwater._sources.source import TopicSource
from headwater.errors import MisuseError
from headwater.lake._readers.selection import Selection
from headwater.lake._readers.stored_files import StoredFiles
from headwater.lake._rules.masking import masked
from headwater.lake._state.rules import covers
from headwater.lake._state.state import State, select_columns
from headwater.lake._tables.files import DataFile


class Records(NamedTuple):
    """The head or the tail: records of the topic that the table lacks."""

    plan: Plan
    # The columns before any `narrow`, so that a later call can select one that an earlier call left out.
    columns: list[str]

    @staticmethod
    def of(plan: Plan) -> Records:
        # Narrowing drops the losses of a plan, which pinning has reported already.
        return Records(plan.narrow(plan.ranges), plan.columns)

    @property
    def source(self) -> TopicSource:
        return TopicSource(self.plan)

    def narrow(self, columns: Sequence[str], where: Where) -> Records:
        decoded = [name for name in columns if name in self.columns]
        return self._replace(plan=self.source.narrow(decoded or None, where).plan)

    def of_partitions(self, *partitions: int) -> Records:
        return self.narrow([], Where(partitions))

    def by_partition(self) -> list[Records]:
        return [self.of_partitions(at) for at, (first, end) in self.plan.ranges.items() if first < end]


class Snapshot(NamedTuple):
    """The rows of `head`, those of `stored` that `selection` keeps, and those of `tail`."""

    selection: Selection
    head: Records | None
    stored: StoredFiles
    tail: Records
    # The state that the table would have after an export of the head and the tail. All rows get its types, while
    # `stored.state` describes the files.
    result_state: State
    # The `TableColumns` that a scan can select, as text for pickling.
    fields_text: str
    # Whether the scan has no start, and both the table and the topic lack the first records.
    lacks_beginning: bool

    @property
    def record(self) -> RecordColumns:
        return self.tail.source.record

    @property
    def position_columns(self) -> list[str]:
        return [self.record.partition, self.record.offset]

    def partitions(self) -> list[int]:
        chosen = self.selection.partitions
        return [number for number in self.tail.plan.ranges if chosen is None or number in chosen]

    def selected_files(self) -> list[DataFile]:
        return self.selection.among(self.stored.files, self.result_state)

    def with_files(self, files: Sequence[DataFile]) -> Snapshot:
        return self.with_stored(self.stored.with_files(files))

    def with_stored(self, stored: StoredFiles) -> Snapshot:
        return self._replace(stored=stored)

    def with_selection(self, selection: Selection) -> Snapshot:
        # An empty table gets the names of its record columns from the head or the tail.
        return self._replace(selection=replace(selection, record=self.record))

    def stored_names(self, columns: TableColumns) -> list[str]:
        """Leaves out the columns that only a scan has, such as the topic."""
        return [name for name in columns.names if name in self.result_state.fields.names]

    def read_files(self, names: Sequence[str]) -> Iterator[pa.RecordBatch]:
        """Yields the selected rows of the files, with at least these columns."""
        state = self.result_state
        # A batch without columns would lose its number of rows.
        fields = needed_fields(state.fields, [*names, *self.selection.columns] or state.fields.names[:1])
        stored = self.stored.with_files(self.selected_files())
        done = 0
        total = sum(file.rows for file in stored.files)
        with closing(status_line.Meter("reading", stored.table.name)) as meter:
            for rows in stored.read(fields, state):
                done += len(rows)
                meter.update(done, total)
                yield self.selection.apply(rows)

    def masked(self, rows: TableRows, needed: TableColumns) -> TableRows:
        """Applies the table's rules to records of the topic. Only hashing a `needed` column requires the secret."""
        rules = self.result_state.reading.rules
        names = [name for name in rows.columns.names if name in needed.names] if rules else []
        return masked(TableRows(pa.record_batch(rows).select(names)), rules, needed) if names else rows

    def narrow(self, columns: Sequence[str], where: Where) -> Snapshot:
        """Returns at least these columns and rows."""
        if any(covers(self.record.key, rule) for rule in self.result_state.reading.rules.paths):
            # A rule changes the keys, so the topic cannot be searched for those of the table.
            where = where._replace(keys=None)
        # The positions tell where to continue if records move from the topic to the table.
        tail = self.tail.narrow([*dict.fromkeys([*columns, *self.position_columns])], where)
        if where.newest is not None and self.record.timestamp in self.result_state.fields.names:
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
        empty = self.with_files([])._replace(head=None, tail=self.tail.of_partitions())
        heads = [empty._replace(head=part) for part in self.head.by_partition()] if self.head else []
        tails = [empty._replace(tail=part) for part in self.tail.by_partition()]
        return [*heads, *map(empty.with_files, groups), *tails]


def needed_fields(columns: TableColumns, names: Sequence[str]) -> TableColumns:
    if missing := set(names) - set(columns.names):
        raise MisuseError(f"the table was exported without the column `{min(missing)}`, which this selection needs")
    return select_columns(columns, names)
