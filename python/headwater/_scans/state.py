"""The source of a scan with `current_state=True`: the last row of each key of another source.

It reads the history once, in any order, and keeps the last change of each key (`_sources/changes.py`).

Only the columns of a query narrow the read. A condition on offsets or times would bring back replaced rows, and one on
partitions would hide a key that has moved.
"""

from __future__ import annotations

import copy
import warnings
from collections.abc import Iterator, Sequence
from functools import cached_property, reduce

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import Plan, TableColumns
from headwater._sources.changes import IS_DELETED, Changes, check_columns, check_format
from headwater._sources.formats import unknown_changes
from headwater._sources.names import MARKERS, OPERATION, SOURCE_TIME, TOMBSTONE
from headwater._sources.projection import ProjectedSource, Projection, selected
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import BATCH_ROWS_MAX, Source, TopicSource
from headwater._types import Offsets
from headwater.errors import MisuseError, OffsetError


def current_state(history: Source) -> Source:
    """Returns the state of a source, with its columns."""
    if isinstance(history, CurrentState):
        return history
    if isinstance(history, TopicSource) and (columns := history.plan.options["columns"]):
        # The state also needs columns that are not selected.
        return CurrentState(TopicSource(history.plan.select(None), history.change_format), columns)
    return CurrentState(history)


class CurrentState(ProjectedSource):
    def __init__(self, history: Source, columns: Sequence[str] | None = None, batch_size: int | None = None) -> None:
        self._history, self._columns = history, columns
        self._batch_size = batch_size or BATCH_ROWS_MAX
        # The number of rows and the sum of their offsets in the first read. Narrowed copies share the list.
        self._first_read: list[int] = []

    @property
    def plan(self) -> Plan:
        return self._history.plan

    def pin(self) -> list[int]:
        return self._history.pin()

    @cached_property
    def projection(self) -> Projection:
        self._check_format()
        optional = [name for name in self._columns or () if name in self._history.optional_columns]
        columns = selected(self._history.columns, self._columns, self.record)
        return Projection(pa.schema(self._part([*self._history.columns, *optional])), columns)

    def narrow(self, columns: Sequence[str] | None = None, where: Where = ALL) -> CurrentState:
        part = copy.copy(self)
        part.projection = self.projection.only(columns)
        return part

    def split(self) -> list[Source]:
        raise MisuseError(
            "the current state cannot be split, because one partition does not show whether a key has moved",
            hint="if no key has, create a scan with `partitions=[N]` for each partition",
        )

    def batches(self, expected_rows: int | None = None) -> Iterator[pa.RecordBatch]:
        yield from map(self.projection.apply, self._rows(self.projection.sources).to_batches(self._batch_size))

    def count(self) -> int:
        self._check_format()
        return len(self._rows([]))

    def end_offsets(self) -> Offsets:
        return self._history.end_offsets()

    def _check_format(self) -> None:
        if name := self._history.change_format:
            raise unknown_changes(self._topic, name)
        if not self.plan.options.get("envelope"):
            check_format(self._topic, TableColumns(self._history))

    def _part(self, columns: list[str]) -> Source:
        return self._history.narrow(list(dict.fromkeys(columns)))

    @property
    def _topic(self) -> str:
        return self.plan.topic

    @cached_property
    def _has_events(self) -> bool:
        # A topic that only has tombstones has no fields, and so no operations either.
        has_values = not isinstance(self._history, TopicSource) or bool(self._history.value_fields)
        return self.plan.options.get("envelope") == "debezium" and has_values

    @cached_property
    def _tombstone_columns(self) -> list[str]:
        """The columns that show a tombstone."""
        names = self._history.columns
        errors = [name for name in names if name == "__value_error"]
        if self._has_events:
            return [OPERATION, *errors, *(name for name in names if name == SOURCE_TIME)]
        return [TOMBSTONE] if TOMBSTONE in (*names, *self._history.optional_columns) else self._value_columns

    @property
    def _value_columns(self) -> list[str]:
        names = self.record.from_value(self._history.columns)
        return [name for name in names if name != TOMBSTONE] or [self.record.value]

    def _rows(self, columns: list[str], *, needs_values: bool = False) -> pa.Table:
        record = self.record
        needed = [record.key, record.partition, record.offset, *self._tombstone_columns]
        needed += self._value_columns if needs_values else []
        available = TableColumns(self._history)
        check_columns(self._topic, available, needed)
        self._history.check_history()
        part = self._part([*needed, *(name for name in (*MARKERS, SOURCE_TIME) if name in available.names), *columns])
        changes = Changes(self._topic, self.plan.options, self.plan.inference)
        changes.add(pa.Table.from_batches([], pa.schema(part)), pa.chunked_array([], pa.bool_()))
        for batch in part.batches():
            rows = pa.table(pa.record_batch(batch))
            if self._tombstone_columns == [TOMBSTONE] and rows[TOMBSTONE].null_count and not needs_values:
                # These rows were exported before the table had the column.
                return self._rows(columns, needs_values=True)
            changes.add(rows, self._is_tombstone(rows))
        state = changes.finish()
        self._warn_of_guesses(state)
        state = changes.without_placeholders(state.filter(pc.invert(state[IS_DELETED])))
        self._check_complete(state)
        return state

    def _is_tombstone(self, rows: pa.Table) -> pa.ChunkedArray:
        if self._tombstone_columns != [TOMBSTONE]:
            return _are_null(rows, self._tombstone_columns)
        known = rows[TOMBSTONE]
        return pc.coalesce(known, _are_null(rows, self._value_columns)) if known.null_count else known

    def _warn_of_guesses(self, state: pa.Table) -> None:
        """An export without `TOMBSTONE` cannot tell a tombstone from a value whose fields are all null."""
        if self._has_events or {self.record.value, "__value"} & {*self._value_columns}:
            return
        guessed = state.filter(state[TOMBSTONE].is_null()) if self._tombstone_columns == [TOMBSTONE] else state
        if len(guessed) and (count := pc.sum(_are_null(guessed, self._value_columns)).as_py()):
            warnings.warn(
                f"keys of `{self._topic}` that count as deleted because all their fields are null: {count}; to tell "
                f"deletions from empty values, export a new table with `{TOMBSTONE}` in `columns`",
                RuntimeWarning,
                stacklevel=1,
            )

    def _check_complete(self, state: pa.Table) -> None:
        read = [len(state), pc.sum(state[self.record.offset]).as_py()]
        self._first_read[:] = self._first_read or read
        if read != self._first_read:
            raise OffsetError(f"compaction has removed rows of `{self._topic}` since the scan began", hint="scan again")


def _are_null(rows: pa.Table, columns: Sequence[str]) -> pa.ChunkedArray:
    return reduce(pc.and_, (rows[name].is_null() for name in columns))
