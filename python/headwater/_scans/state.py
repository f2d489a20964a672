"""The source of a scan with `current_state=True`: the last row of each key of another source.

It reads the history once, in any order, and regularly drops all rows but the last one of each key and partition.
Deleted keys stay until the end, because an older row may still follow from a table or another partition.

Only the columns of a query narrow the read. A condition on offsets or times would bring back replaced rows, and one on
partitions would hide a key that has moved.
"""

from __future__ import annotations

import copy
import warnings
from collections.abc import Iterator, Sequence
from functools import cached_property, reduce
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import Plan
from headwater._sources.names import DELETIONS, RecordColumns
from headwater._sources.projection import ProjectedSource, Projection, selected
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import Source
from headwater._types import Offsets
from headwater.errors import MisuseError, OffsetError

# New rows are collected until they are as large as the state, but at least this large.
PENDING_BYTES_MIN = 8 << 20
OPERATION, SOURCE_TIME, TOMBSTONE = "__op", "__source_ts_ms", "__tombstone"
UNAVAILABLE = "__debezium_unavailable_value"


def current_state(history: Source) -> Source:
    return history if isinstance(history, CurrentState) else CurrentState(history)


class CurrentState(ProjectedSource):
    def __init__(self, history: Source, columns: Sequence[str] | None = None, batch_size: int = 65_536) -> None:
        self._history, self._columns, self._batch_size = history, columns, batch_size
        # The number of rows and the sum of their offsets in the first read. Narrowed copies share the list.
        self._first_read: list[int] = []

    @property
    def plan(self) -> Plan:
        return self._history.plan

    def pin(self) -> list[int]:
        return self._history.pin()

    @cached_property
    def projection(self) -> Projection:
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
        return len(self._rows([]))

    def end_offsets(self) -> Offsets:
        return self._history.end_offsets()

    def _part(self, columns: list[str]) -> Source:
        return self._history.narrow(list(dict.fromkeys(columns)))

    @property
    def _topic(self) -> str:
        return self.plan.topic

    @cached_property
    def _has_events(self) -> bool:
        return self.plan.options.get("envelope") == "debezium"

    @cached_property
    def _flat_markers(self) -> list[str]:
        """The columns that show a deletion if flattened change events are read as they are."""
        if self._has_events:
            return []
        return [name for name in DELETIONS if name in self._history.columns]

    @cached_property
    def _markers(self) -> list[str]:
        """The columns that show a deletion."""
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
        needed = [record.key, record.partition, record.offset, *self._markers]
        needed += self._value_columns if needs_values else []
        if missing := set(needed) - {TOMBSTONE, *self._history.columns}:
            raise MisuseError(
                f"the current state of `{self._topic}` needs the column `{min(missing)}`",
                hint="add it to `columns` or `value_schema`, also in an export",
            )
        self._history.check_history()
        part = self._part([*needed, *self._flat_markers, *columns])
        state = truncations = pa.Table.from_batches([], pa.schema(part))
        pending, pending_bytes = [], 0
        for batch in part.batches():
            rows = pa.table(pa.record_batch(batch))
            if self._has_events and pc.any(is_truncation := _is(rows[OPERATION], "t")).as_py():
                truncations = _last(pa.concat_tables([truncations, rows.filter(is_truncation)]), record, by_key=False)
                rows = rows.filter(pc.invert(is_truncation))
            self._check_keys(rows)
            pending.append(rows)
            pending_bytes += rows.nbytes
            if pending_bytes > PENDING_BYTES_MIN and pending_bytes > state.nbytes:
                state, pending, pending_bytes = _last(pa.concat_tables([state, *pending]), record), [], 0
        state = self._after(truncations.to_pylist(), _last(pa.concat_tables([state, *pending]), record))
        if self._markers == [TOMBSTONE] and state[TOMBSTONE].null_count and not needs_values:
            # These rows were exported before the table had the column.
            return self._rows(columns, needs_values=True)
        is_live = pc.invert(self._is_deleted(state))
        for name in self._flat_markers:
            if state[name].type in (pa.string(), pa.bool_()):
                is_live = pc.and_not(is_live, _is(state[name].cast(pa.string()), DELETIONS[name]))
        self._check_moves(state, is_live)
        state = state.filter(is_live)
        self._check_complete(state)
        return state

    def _check_keys(self, rows: pa.Table) -> None:
        record = self.record
        is_missing = rows[record.key].is_null()
        if "__key_error" in rows.column_names:
            is_missing = pc.or_(is_missing, rows["__key_error"].is_valid())
        if (at := pc.index(is_missing, True).as_py()) >= 0:
            raise MisuseError(
                f"{self._topic}-{rows[record.partition][at]}: the record at offset {rows[record.offset][at]} "
                "has no valid key",
                hint="the current state needs keys, so start after this record or query the topic itself",
            )

    def _after(self, truncations: list[dict[str, Any]], state: pa.Table) -> pa.Table:
        """Drops the rows from before a truncation. In other partitions, only the database's time tells the order."""
        record = self.record
        for event in sorted(truncations, key=lambda event: event.get(SOURCE_TIME) or 0, reverse=True):
            time = event.get(SOURCE_TIME)
            copies = [other[record.partition] for other in truncations if other.get(SOURCE_TIME) == time]
            state = state.filter(
                (pc.field(record.partition) != event[record.partition])
                | (pc.field(record.offset) > event[record.offset])
            )
            has_copy, own_time = pc.field(record.partition).isin(copies), pc.field(SOURCE_TIME)
            if len(state.filter(~has_copy if time is None else ~has_copy & (own_time.is_null() | (own_time == time)))):
                raise MisuseError(
                    f"{self._topic}-{event[record.partition]}: the table was truncated at offset "
                    f"{event[record.offset]}, and `{SOURCE_TIME}` does not tell which rows of the other partitions "
                    "are older",
                    hint="give the first offset after the truncation for each partition as `start`",
                    arguments={"start": None},
                )
            state = state if time is None else state.filter(has_copy | (own_time > time))
        return state

    def _is_deleted(self, state: pa.Table) -> pa.ChunkedArray:
        if self._has_events:
            return pc.or_(_are_null(state, self._markers), _is(state[OPERATION], "d"))
        known = state[TOMBSTONE] if self._markers == [TOMBSTONE] else pa.nulls(len(state), pa.bool_())
        if self._markers == [TOMBSTONE] and not known.null_count:
            return known
        is_empty = pc.and_(known.is_null(), _are_null(state, self._value_columns))
        if not {self.record.value, "__value"} & {*self._value_columns} and (count := pc.sum(is_empty).as_py()):
            _warn(
                f"keys of `{self._topic}` that count as deleted because all their fields are null: {count}; to tell "
                f"deletions from empty values, export a new table with `{TOMBSTONE}` in `columns`"
            )
        return pc.coalesce(known, is_empty)

    def _check_moves(self, state: pa.Table, is_live: pa.ChunkedArray) -> None:
        record = self.record
        keys = _keys(state[record.key])
        rows = pa.table({**keys, "live": is_live, "at": state[record.partition], "row": pa.arange(0, len(state))})
        groups = rows.group_by(list(keys)).aggregate([("live", "any"), ("at", "min"), ("at", "max"), ("row", "min")])
        for moved in groups.filter(pc.field("live_any") & (pc.field("at_min") != pc.field("at_max")))[:1].to_pylist():
            raise MisuseError(
                f"the key {state[record.key][moved['row_min']].as_py()!r:.100} of `{self._topic}` is in the "
                f"partitions {moved['at_min']} and {moved['at_max']}, so offsets do not tell which of its records "
                "is the last",
                hint="choose the order in a query of the topic itself, as in "
                f"`QUALIFY row_number() OVER (PARTITION BY {record.key} ORDER BY {record.timestamp} DESC) = 1`",
            )

    def _check_complete(self, state: pa.Table) -> None:
        read = [len(state), pc.sum(state[self.record.offset]).as_py()]
        self._first_read[:] = self._first_read or read
        if read != self._first_read:
            raise OffsetError(f"compaction has removed rows of `{self._topic}` since the scan began", hint="scan again")
        for field in state.schema if self._has_events else ():
            if field.type in (pa.string(), pa.binary()) and pc.any(_is(state[field.name], UNAVAILABLE)).as_py():
                _warn(
                    f"`{field.name}` of `{self._topic}` has `{UNAVAILABLE}` where an update left out a large value; "
                    "`REPLICA IDENTITY FULL` makes PostgreSQL send it"
                )


def _warn(message: str) -> None:
    warnings.warn(message, RuntimeWarning, stacklevel=1)


def _are_null(rows: pa.Table, columns: Sequence[str]) -> pa.ChunkedArray:
    return reduce(pc.and_, (rows[name].is_null() for name in columns))


def _is(column: pa.ChunkedArray, text: str) -> pa.ChunkedArray:
    return pc.equal(column, pa.scalar(text, column.type)).fill_null(False)


def _keys(key: pa.ChunkedArray, name: str = "key") -> dict[str, pa.ChunkedArray]:
    """Returns the fields of a key, because pyarrow cannot group by nested types."""
    if pa.types.is_struct(key.type):
        inner = (_keys(field, f"{name}_{index}") for index, field in enumerate(key.flatten()))
        return reduce(dict.__or__, inner, {name: key.is_valid()})
    if pa.types.is_nested(key.type):
        raise MisuseError("the current state cannot compare keys with lists or maps", hint="omit `key_format`")
    return {name: key.cast(pa.string()) if key.type == pa.json_() else key}


def _last(rows: pa.Table, record: RecordColumns, *, by_key: bool = True) -> pa.Table:
    """Returns the row with the highest offset of each key and partition."""
    keys = {record.partition: rows[record.partition], **(_keys(rows[record.key]) if by_key else {})}
    rank = pc.rank(rows[record.offset], tiebreaker="first")
    last = pa.table({**keys, "rank": rank}).group_by(list(keys), use_threads=False).aggregate([("rank", "max")])
    # `take` would join the chunks, and fail for more than 2 GiB of text.
    kept = rows.filter(pc.is_in(rank, last["rank_max"].combine_chunks()))
    return kept.combine_chunks() if kept.nbytes < PENDING_BYTES_MIN else kept
