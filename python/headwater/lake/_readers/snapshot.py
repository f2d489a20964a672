"""The rows that a scan with `lake=` has pinned. They can be narrowed and pickled."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from headwater._headwater import Plan, TableColumns
from headwater._sources.pushdown import Where
from headwater._sources.source import TopicSource
from headwater.errors import DataLossError, MisuseError
from headwater.lake._errors import FileChangedError
from headwater.lake._formats.detection import open_existing
from headwater.lake._readers.selection import Selection
from headwater.lake._state.state import State, only
from headwater.lake._stores.store import StorageOptions
from headwater.lake._tables.table import DataFile, Table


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
            problem = "records have moved from the topic to its table after the scan began"
            raise FileChangedError(problem, hint="scan again") from None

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


def needed_fields(columns: TableColumns, names: Sequence[str]) -> TableColumns:
    if missing := set(names) - set(columns.names):
        raise MisuseError(f"the table was exported without the column `{min(missing)}`, which this selection needs")
    return only(columns, names)
