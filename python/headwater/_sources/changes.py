"""Reduces records to the last change of each key, for the current state and for its export. Needs pyarrow.

Rust says which row a record names and what it does (`formats/changes.rs` in `headwater-arrow`). The records may arrive
in any order. So a deletion stays until the end, and so does the last value of each field that a later event leaves out.
"""

from __future__ import annotations

import warnings
from collections.abc import Collection, Iterable, Mapping
from functools import reduce
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import (
    Inference,
    TableColumns,
    canonical_keys,
    change_actions,
    change_format,
    unchanged_fields,
)
from headwater._sources.formats import unknown_changes
from headwater._sources.names import MARKERS, OPERATION, SOURCE_TIME, TOMBSTONE, record_columns
from headwater.errors import MisuseError

# New rows are collected until they are as large as the state, but at least this large.
PENDING_BYTES_MIN = 8 << 20
# The columns that a change has besides those of its record. Fields never have these names, in any case.
KEY, IS_DELETED = "__KEY", "__TOMBSTONE"


class Truncation(NamedTuple):
    partition: int
    offset: int
    # The database's time in ms, if the event has it.
    time: int | None


def check_columns(topic: str, columns: TableColumns, needed: Collection[str]) -> None:
    """Raises a `MisuseError` unless rows with these columns can be applied to a table."""
    if missing := set(needed) - {TOMBSTONE, *columns.names}:
        raise MisuseError(
            f"the current state of `{topic}` needs the column `{min(missing)}`",
            hint="no value was read as a change event; a scan shows why in `__value_error`"
            if OPERATION in missing and "__value_error" in columns.names
            else "add it to `columns` or `value_schema`, also in an export",
        )


def check_format(topic: str, columns: TableColumns) -> None:
    """Raises a `MisuseError` if the rows are change events that were not opened."""
    if name := change_format([".".join(path) for path in columns.types()]):
        raise unknown_changes(topic, name)


def _markers(options: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns the fields that say what a row does. They are ordinary fields if the envelope rules out change events."""
    return () if options.get("envelope") in ("none", "connect") else MARKERS


def _has_key_schemas(options: Mapping[str, Any], inference: Inference | None) -> bool:
    """Returns whether keys that begin with a zero name a schema: those of change events in Avro or Protobuf do."""
    is_binary = options.get("value_format") in ("avro", "protobuf") or bool(inference and inference.has_schemas)
    return options.get("envelope") == "debezium" and is_binary


class Changes:
    """The last change of each key and partition, among the rows that were added.

    Attributes:
        truncations: the last one of each partition.
    """

    def __init__(
        self,
        topic: str,
        options: Mapping[str, Any],
        inference: Inference | None,
        truncations: Iterable[Truncation] = (),
    ) -> None:
        self._topic = topic
        self._record = record_columns(options)
        self._markers = _markers(options)
        self._has_schemas = _has_key_schemas(options, inference)
        self.truncations = {each.partition: each for each in truncations}
        self._reduced: list[pa.Table] = []
        self._pending: list[pa.Table] = []
        self._pending_bytes = 0

    @property
    def nbytes(self) -> int:
        """The size of the rows after the last reduction. Up to as many bytes wait for the next one."""
        return sum(rows.nbytes for rows in self._reduced)

    def add(self, rows: pa.Table, is_tombstone: pa.ChunkedArray) -> None:
        record = self._record
        markers = {name: rows[name] for name in self._markers if name in rows.column_names}
        actions = pa.record_batch(change_actions(pa.table({**markers, TOMBSTONE: is_tombstone})))[0]
        if actions.null_count:
            at = pc.index(actions.is_null(), True).as_py()
            raise MisuseError(f"{self._place(rows, at)} has the unknown operation {rows[OPERATION][at].as_py()!r:.20}")
        rows = rows.append_column(IS_DELETED, pc.equal(actions, "delete"))
        if pc.any(is_truncation := pc.equal(actions, "truncate")).as_py():
            for event in rows.filter(is_truncation).to_pylist():
                found = Truncation(event[record.partition], event[record.offset], event.get(SOURCE_TIME))
                known = self.truncations.get(found.partition, found)
                self.truncations[found.partition] = max(found, known, key=lambda each: each.offset)
            rows = rows.filter(pc.invert(is_truncation))
        self._check_keys(rows)
        self._pending.append(rows.append_column(KEY, self.keys_of(rows)))
        self._pending_bytes += rows.nbytes
        if self._pending_bytes > max(PENDING_BYTES_MIN, self.nbytes):
            self._reduce()

    def keys_of(self, rows: pa.Table) -> pa.Array:
        return pa.record_batch(canonical_keys(rows.select([self._record.key]), has_schemas=self._has_schemas))[0]

    def finish(self) -> pa.Table:
        """Returns the changes after the truncations. They have `KEY` and `IS_DELETED`. Needs an `add` before it.

        A value that an event leaves out comes from an earlier change. Without one, it keeps its placeholder.
        """
        self._reduce()
        changes = self.completed(self.after_truncations(self._reduced.pop()))
        self._check_moves(changes)
        return changes

    def completed(self, rows: pa.Table) -> pa.Table:
        """Returns the last change of each key and partition, with earlier values for those that it leaves out."""
        rank, last = self._last(rows)
        if not last.keys() - {KEY}:
            return _with_ranks(rows, rank, last[KEY])
        is_partial = reduce(pc.or_, (pc.not_equal(ranks, last[KEY]).fill_null(False) for ranks in last.values()))
        partial = {name: ranks.filter(is_partial) for name, ranks in last.items()}
        filled = rows.take(pc.index_in(partial[KEY], rank))
        for name in partial.keys() - {KEY}:
            donors = pc.index_in(pc.coalesce(partial[name], partial[KEY]), rank)
            # The values from before a deletion belong to another row.
            donors = pc.if_else(rows[IS_DELETED].take(donors), pc.index_in(partial[KEY], rank), donors)
            filled = filled.set_column(rows.column_names.index(name), rows.field(name), rows[name].take(donors))
        return pa.concat_tables([_with_ranks(rows, rank, last[KEY].filter(pc.invert(is_partial))), filled])

    def without_placeholders(self, rows: pa.Table) -> pa.Table:
        """Replaces the values that no change had with null, and warns of them."""
        for name, is_unknown in self.unchanged(rows).items():
            known = pc.if_else(is_unknown, None, row_numbers(len(rows)))
            rows = rows.set_column(rows.column_names.index(name), rows.field(name), rows[name].take(known))
            warnings.warn(
                f"`{name}` of `{self._topic}` is null where an update left out a large value, and no earlier record "
                "has it; `REPLICA IDENTITY FULL` makes PostgreSQL send it",
                RuntimeWarning,
                stacklevel=1,
            )
        return rows

    def unchanged(self, rows: pa.Table) -> dict[str, pa.ChunkedArray]:
        """Marks the values that are left out, in each field that has any."""
        names = [name for name in self._record.from_value(rows.column_names) if name not in (KEY, self._record.value)]
        # One batch at a time, because an array holds at most 2 GiB of text.
        batches = rows.select(names).to_batches()
        found = [pa.record_batch(marks) if (marks := unchanged_fields(batch)) else None for batch in batches]

        def column(name: str) -> pa.ChunkedArray:
            return pa.chunked_array(
                marks[name] if marks and name in marks.schema.names else pa.repeat(False, len(batch))
                for batch, marks in zip(batches, found, strict=True)
            )

        return {
            name: column(name) for name in sorted({name for marks in found if marks for name in marks.schema.names})
        }

    def after_truncations(self, rows: pa.Table) -> pa.Table:
        """Drops the rows from before a truncation. In other partitions, only the database's time tells the order."""
        record, events = self._record, self.truncations.values()
        for partition, offset, time in sorted(events, key=lambda event: event.time or 0, reverse=True):
            rows = rows.filter((pc.field(record.partition) != partition) | (pc.field(record.offset) > offset))
            has_copy = pc.field(record.partition).isin([other.partition for other in events if other.time == time])
            own_time = pc.field(SOURCE_TIME)
            # A tombstone has no time, and deletes its key in either case.
            is_unordered = (own_time.is_null() & ~_is_deleted(rows)) | (own_time == time)
            if len(rows.filter(~has_copy if time is None else ~has_copy & is_unordered)):
                raise MisuseError(
                    f"{self._topic}-{partition}: the table was truncated at offset {offset}, and `{SOURCE_TIME}` does "
                    "not tell which rows of the other partitions are older",
                    hint="give the first offset after the truncation for each partition as `start`",
                    arguments={"start": None},
                )
            rows = rows if time is None else rows.filter(has_copy | own_time.is_null() | (own_time > time))
        return rows

    def moved(self, key: object, partitions: Collection[int]) -> MisuseError:
        record = self._record
        return MisuseError(
            f"the key {key!r:.100} of `{self._topic}` is in the partitions {min(partitions)} and {max(partitions)}, so "
            "offsets do not tell which of its records is the last",
            hint="choose the order in a query of the topic itself, as in "
            f"`QUALIFY row_number() OVER (PARTITION BY {record.key} ORDER BY {record.timestamp} DESC) = 1`",
        )

    def _reduce(self) -> None:
        rows = pa.concat_tables([*self._reduced, *self._pending])
        self._pending, self._pending_bytes = [], 0
        rank, last = self._last(rows)
        self._reduced = [_with_ranks(rows, rank, pa.concat_arrays(list(last.values())))]

    def _last(self, rows: pa.Table) -> tuple[pa.Array, dict[str, pa.Array]]:
        """Returns the rank of each row by offset, and the highest ranks of each key and partition.

        Under `KEY` is that of all rows. Under each field with placeholders is that of the rows that have its value.
        """
        # pyarrow 18 cannot rank a column without chunks.
        rank = pc.rank(rows[self._record.offset].combine_chunks(), tiebreaker="first")
        known = {name: pc.and_not(marks, rows[IS_DELETED]) for name, marks in self.unchanged(rows).items()}
        ranks = {KEY: rank} | {name: pc.if_else(marks, None, rank) for name, marks in known.items()}
        numbered = {str(at): column for at, column in enumerate(ranks.values())}
        groups = pa.table({"partition": rows[self._record.partition], "key": rows[KEY], **numbered})
        last = groups.group_by(["partition", "key"], use_threads=False).aggregate([(at, "max") for at in numbered])
        return rank, {name: last[f"{at}_max"].combine_chunks() for at, name in enumerate(ranks)}

    def _place(self, rows: pa.Table, at: int) -> str:
        record = self._record
        return f"{self._topic}-{rows[record.partition][at]}: the record at offset {rows[record.offset][at]}"

    def _check_keys(self, rows: pa.Table) -> None:
        is_missing = rows[self._record.key].is_null()
        if "__key_error" in rows.column_names:
            is_missing = pc.or_(is_missing, rows["__key_error"].is_valid())
        if (at := pc.index(is_missing, True).as_py()) >= 0:
            raise MisuseError(
                f"{self._place(rows, at)} has no valid key",
                hint="the current state needs keys, so start after this record or query the topic itself",
            )

    def _check_moves(self, changes: pa.Table) -> None:
        partitions = changes[self._record.partition]
        if len(pc.unique(partitions)) < 2:
            return
        rows = {"key": changes[KEY], "gone": changes[IS_DELETED], "at": partitions, "row": row_numbers(len(changes))}
        groups = (
            pa.table(rows).group_by("key").aggregate([("gone", "all"), ("at", "min"), ("at", "max"), ("row", "min")])
        )
        for moved in groups.filter(~pc.field("gone_all") & (pc.field("at_min") != pc.field("at_max")))[:1].to_pylist():
            raise self.moved(changes[self._record.key][moved["row_min"]].as_py(), (moved["at_min"], moved["at_max"]))


def row_numbers(count: int) -> pa.Array:
    """Returns the integers from 0 to `count - 1`. pyarrow has `arange` only from version 21."""
    return pc.indices_nonzero(pa.repeat(True, count)).view(pa.int64())


def _is_deleted(rows: pa.Table) -> pc.Expression:
    return pc.field(IS_DELETED) if IS_DELETED in rows.column_names else pc.scalar(False)


def _with_ranks(rows: pa.Table, rank: pa.Array, wanted: pa.Array) -> pa.Table:
    # `take` would join the chunks, and fail for more than 2 GiB of text.
    kept = rows.filter(pc.is_in(rank, wanted))
    return kept.combine_chunks() if kept.nbytes < PENDING_BYTES_MIN else kept
