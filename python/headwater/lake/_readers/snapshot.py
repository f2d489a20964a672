"""The rows that a scan with `lake=` has pinned. They can be narrowed and pickled."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from posixpath import dirname
from typing import Any, NamedTuple

from headwater._headwater import Plan, TableColumns
from headwater._sources.names import RecordColumns
from headwater._sources.pushdown import Where, intersect
from headwater._sources.source import TopicSource
from headwater.errors import DataLossError, MisuseError
from headwater.lake._errors import FileChangedError
from headwater.lake._formats.detection import open_existing
from headwater.lake._readers.selection import Selection
from headwater.lake._state.rules import covers
from headwater.lake._state.state import State, only
from headwater.lake._stores.store import StorageOptions
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.table import Table


@dataclass(repr=False)
class TableAddress:
    """Opens a table. A pickle does not have the `loaded` version, so each process loads its own."""

    location: str
    catalog: Any
    storage_options: StorageOptions
    loaded: Table | None = field(default=None, init=False)

    def newest(self) -> Table:
        table, _ = open_existing(self.location, self.catalog, self.storage_options)
        return table

    def table(self) -> Table:
        self.loaded = self.loaded or self.newest()
        return self.loaded

    def check_not_overtaken(self, stored: State) -> None:
        """Raises a `FileChangedError` if an export has advanced since, so that the table may have what seems lost."""
        newest = self.newest().state
        if newest and newest.offsets != stored.offsets:
            raise overtaken_error() from None

    @contextmanager
    def explaining_losses(self, stored: State) -> Iterator[None]:
        try:
            yield
        except DataLossError:
            self.check_not_overtaken(stored)
            raise

    def __reduce__(self) -> tuple[Any, ...]:
        return TableAddress, (self.location, self.catalog, self.storage_options)


class Records(NamedTuple):
    """Records that a table lacks."""

    source: TopicSource
    # Those before any `narrow`. A later call can ask for one that an earlier one left out.
    columns: list[str]

    @staticmethod
    def of(plan: Plan) -> Records:
        source = TopicSource(plan.narrow(plan.ranges))
        return Records(source, source.columns)

    def narrow(self, columns: Sequence[str], where: Where) -> Records:
        decoded = [name for name in columns if name in self.columns]
        return self._replace(source=self.source.narrow(decoded or None, where))

    def of_partitions(self, *partitions: int) -> Records:
        return self._replace(source=self.source.narrow(where=Where(partitions)))

    def by_partition(self) -> list[Records]:
        return [self.of_partitions(at) for at, (first, end) in self.source.plan.ranges.items() if first < end]


class Snapshot(NamedTuple):
    address: TableAddress
    selection: Selection
    files: list[DataFile]
    # The state that the files belong to.
    stored: State
    # The `Table.order_id` that their positions belong to.
    order_id: str | None
    # The state that the table would have after an export of the head and the tail.
    whole: State
    # Its columns, and those of the record that it does not store because all rows have one value, as text.
    fields_text: str
    # None if the scan needs no record before the table.
    head: Records | None
    tail: Records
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
        return [number for number in self.tail.source.pin() if chosen is None or number in chosen]

    def selected_files(self) -> list[DataFile]:
        return self.selection.among(self.files, self.whole)

    def narrow(self, columns: Sequence[str], where: Where) -> Snapshot:
        """Returns at least these columns and rows."""
        if any(covers(self.record.key, rule) for rule in self.whole.reading.rules.paths):
            # The topic has other keys than the table.
            where = where._replace(keys=None)
        # The positions tell where to continue if an export overtakes the scan.
        tail = self.tail.narrow([*dict.fromkeys([*columns, *self.position_columns])], where)
        if where.newest is not None and self.record.timestamp in self.whole.fields.names:
            # If the tail has that many rows, the older ones before it cannot be among the newest.
            where = where._replace(times=intersect(where.times, (tail.source.plan.times[0], None)))
        head = self.head.narrow(columns, where) if self.head else None
        return self._replace(selection=self.selection.within(where, self.partitions()), head=head, tail=tail)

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
        no_rows = self._replace(files=[], head=None, tail=self.tail.of_partitions())
        pieces = [no_rows._replace(head=part) for part in self.head.by_partition()] if self.head else []
        pieces += [no_rows._replace(files=group) for group in groups]
        return pieces + [no_rows._replace(tail=part) for part in self.tail.by_partition()]


def overtaken_error() -> FileChangedError:
    return FileChangedError("records have moved from the topic to its table after the scan began", hint="scan again")


def in_reading_order(files: Iterable[DataFile]) -> list[DataFile]:
    return sorted(files, key=lambda file: (dirname(file.path), file.first_row, file.path))


def needed_fields(columns: TableColumns, names: Sequence[str]) -> TableColumns:
    if missing := set(names) - set(columns.names):
        raise MisuseError(f"the table was exported without the column `{min(missing)}`, which this selection needs")
    return only(columns, names)
