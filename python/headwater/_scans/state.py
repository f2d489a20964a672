"""The source of a scan with `current_state=True`: the last row of each key of another source.

It reads the history once, in any order, and keeps the last change of each key (`_sources/changes.py`).

Only the columns of a query narrow the read. A condition on offsets or times would bring back replaced rows, and one on
partitions would hide a key that has moved.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headwater._clients.read_options import ReadOptions, check_key_schema
from headwater._clients.types import Offsets
from headwater._headwater import Plan
from headwater._process.user_warnings import warn
from headwater._sources.changes import IS_DELETED, KEEP_BAD_ROWS, Changes, mark_bad_records
from headwater._sources.names import (
    ACTION,
    ALL_FIELDS,
    IS_TOMBSTONE,
    KEY_ERRORS,
    SOURCE_TIME,
    TOMBSTONE,
    UPSERT,
    VALUE_ERRORS,
)
from headwater._sources.order import Order
from headwater._sources.projection import ProjectedSource, Projection, selected
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import BATCH_ROWS_MAX, Source
from headwater.errors import MisuseError, OffsetError

# Each reduction compares all keys again. A scan can afford more memory than an export, which may have many topics.
_PENDING_BYTES_MIN = 64 << 20
_UNOPENED_EVENTS = (
    'for the change events in a table of `lake`, export to a new one with `envelope="debezium"` or `envelope="none"`'
)


def current_state(records: Source, options: ReadOptions) -> Source:
    """Returns the state of a source, with its columns. Only uses the options that apply to the state itself."""
    return records if isinstance(records, CurrentState) else CurrentState(records, records.selection, options)


class CurrentState(ProjectedSource):
    def __init__(self, records: Source, columns: Sequence[str] | None, options: ReadOptions) -> None:
        self._records = records
        self._columns = columns
        self._batch_size = options.batch_size or BATCH_ROWS_MAX
        self._on_unknown_order = options.on_unknown_order
        # The number of rows and the sum of their offsets in the first read. Narrowed copies share the list.
        self._first_read: list[int] = []

    @cached_property
    def history(self) -> Source:
        """The changes that the state is made from."""
        check_key_schema(self._records.plan.options.key_schema)
        return self._records.changes()

    def __getstate__(self) -> dict[str, Any]:
        """Pins the history, and leaves out the source that it was made from, which would infer its columns too."""
        history = self.history
        return vars(self) | {"_records": history}

    @property
    def plan(self) -> Plan:
        return self.history.plan

    def pin(self) -> list[int]:
        return self.history.pin()

    @cached_property
    def projection(self) -> Projection:
        inference = self.plan.inference
        schema = self.plan.value_schema
        if inference and inference.bad_records and schema is not None and not schema.names:
            # Reading raises the error that says why no value has fields. A query would only report an unknown column.
            self._rows([])
        optional = [name for name in self._columns or () if name in self.history.optional_columns]
        optional += self.optional_columns
        # No row of the state is a tombstone.
        available = [name for name in self.history.columns if name != TOMBSTONE]
        columns = selected(available, self._columns, self.record)
        return Projection(pa.schema(self._part([*self.history.columns, *optional])), columns)

    @property
    def optional_columns(self) -> Sequence[str]:
        return [name for name in self.history.optional_columns if name in self.record and name != self.record.value]

    def prepare(self, columns: Sequence[str] | None = None, *, keeps_all: bool = False) -> None:
        record = self.record
        shown = self._columns if columns is None else columns
        if shown is None:
            shown = [ALL_FIELDS, *(name for name in record if name != record.value)]
        needed = [record.key, record.partition, record.offset, record.timestamp, SOURCE_TIME, ACTION, TOMBSTONE]
        # The history can be much larger than the state, so never keep all of it.
        self.history.prepare([*needed, *shown])

    def narrow(self, columns: Sequence[str] | None = None, where: Where = ALL) -> CurrentState:
        part = copy.copy(self)
        part.projection = self.projection.only(columns)
        return part

    def with_history(self, history: Source) -> CurrentState:
        """Returns the state of a part of `history`."""
        part = copy.copy(self)
        part.history = history
        part._first_read = []
        return part

    def split(self) -> list[Source]:
        raise MisuseError(
            "the current state cannot be split, because one partition does not show whether a key has moved",
            hint="if no key has, create a scan with `partitions=[N]` for each partition",
        )

    def batches(self, expected_rows: int | None = None) -> Iterator[pa.RecordBatch]:
        rows = self._rows(self.projection.sources)
        for batch in rows.to_batches(self._batch_size):
            yield self.projection.apply(batch)

    def count(self) -> int:
        return len(self._rows([]))

    def end_offsets(self) -> Offsets:
        return self.history.end_offsets()

    def _part(self, columns: list[str]) -> Source:
        return self.history.narrow(list(dict.fromkeys(columns)))

    @property
    def _topic(self) -> str:
        return self.plan.topic

    def _rows(self, columns: list[str]) -> pa.Table:
        plan = self.plan
        record = self.record
        keeps_bad = plan.options.bad_rows == "column"
        may_have_unopened = plan.formats.value_format != "bytes" and plan.formats.envelope == "auto"
        hint = f"{KEEP_BAD_ROWS}; {_UNOPENED_EVENTS}" if may_have_unopened else KEEP_BAD_ROWS
        needed = self._needed_columns()
        # The bytes of a bad row, if the query shows them.
        has_bytes = record.value in self.history.optional_columns
        raw = [record.value] if has_bytes and VALUE_ERRORS[1] in columns else []
        part = self._part([*needed, *columns, *raw])
        kept = [name for name in part.columns if name in columns or name not in (ACTION, *raw)]

        order = Order(self._topic, max(plan.ranges, default=0) + 1, self._on_unknown_order, warn)
        changes = Changes(plan, order, pending_bytes_min=_PENDING_BYTES_MIN)
        changes.add(pa.Table.from_batches([], pa.schema(part)).select(kept), pa.array([], pa.string()))
        for batch in part.batches():
            rows = pa.record_batch(batch)
            if ACTION not in rows.schema.names:
                rows = rows.append_column(ACTION, pc.if_else(rows[record.value].is_null(), IS_TOMBSTONE, UPSERT))
            rows = mark_bad_records(rows, plan, None if keeps_bad else hint)
            changes.add(pa.table(rows.select(kept)), rows[ACTION])
        if not self._first_read:
            changes.check_compaction("a new scan without `end` has all rows")
        state = changes.finish()
        if pc.any(state[IS_DELETED]).as_py():
            state = state.filter(pc.invert(state[IS_DELETED]))
        state = changes.without_placeholders(state)
        self._check_complete(state)
        return state

    def _needed_columns(self) -> list[str]:
        """Returns the columns that identify and order changes. Only a table of `lake` can lack one."""
        record = self.record
        names = self.history.columns
        available = {*names, *self.history.optional_columns}
        # Bytes need no decoder to show a tombstone.
        action = ACTION if ACTION in available or self.plan.formats.value_format != "bytes" else record.value
        needed = [record.key, record.partition, record.offset, action]
        if missing := set(needed) - available:
            raise MisuseError(
                f"the current state of `{self._topic}` needs the column `{min(missing)}`",
                hint="export to a new table whose `columns` have it",
            )
        optional = (record.timestamp, SOURCE_TIME, VALUE_ERRORS[0], KEY_ERRORS[0])
        return [*needed, *(name for name in optional if name in available)]

    def _check_complete(self, state: pa.Table) -> None:
        fingerprint = [len(state), pc.sum(state[self.record.offset]).as_py()]
        if not self._first_read:
            self._first_read.extend(fingerprint)
        if fingerprint != self._first_read:
            raise OffsetError(f"compaction has removed rows of `{self._topic}` since the scan began", hint="scan again")
