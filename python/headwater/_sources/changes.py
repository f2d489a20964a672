"""Reduces records to the last change of each key, for the current state and for its export. Needs pyarrow.

Rust determines which row a record identifies and what it does to it (`formats/changes.rs` in `headwater-arrow`), and
which of two partitions has the later change (see `order.py`). The records may arrive in any order. So a deletion stays
until the end, and so does the last value of each field that a later event leaves out.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from functools import reduce
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import Plan, canonical_keys, key_frames, last_rows, unchanged_fields
from headwater._process.user_warnings import warn
from headwater._runtime.checkpoints import warn_of_loss
from headwater._sources.names import (
    ACTION,
    KEY_ERRORS,
    OPERATION,
    OPTIONAL_COLUMNS,
    SOURCE_TIME,
    TRUNCATE,
    UPSERT,
    VALUE_ERRORS,
    record_columns_of,
)
from headwater._sources.order import Order, Truncation
from headwater.errors import CorruptRecordError, MisuseError

# New rows are collected until they are as large as the state, but at least this large.
PENDING_BYTES_MIN = 8 << 20
# The columns that a change has besides those of its record. Fields never have these names, in any case.
KEY = "__KEY"
IS_DELETED = "__TOMBSTONE"
KEEP_BAD_ROWS = '`bad_rows="column"` keeps such records as rows of nulls, with the reason in `__value_error`'

# The hints if all records are bad, so that keeping them would not help.
_NEEDS_KEYS = "only records with keys have a current state; leave out `current_state` to read all records"
_NEEDS_OPERATIONS = '`envelope="debezium"` opens change events, and `envelope="none"` reads each value as a row'
_ERROR, _RAW = VALUE_ERRORS
# The value in a key that is a JSON string, or an object with one field.
_WRAPPED_KEY = r'^(?:\{"[^"]*":"?([^",]*)"?\}|"([^"]*)")$'
# A smaller share of keys that seem to name a schema is more likely chance, as among hashes.
_FRAMED_SHARE_MIN = 0.01


def mark_bad_records(rows: pa.RecordBatch, plan: Plan, hint: str | None) -> pa.RecordBatch:
    """Makes a bad row of each record whose key or action is unknown.

    With a `hint`, it raises an error instead, unless inference has already warned of the record. If no value has
    fields, a warning is not enough, because no row of the table would be right.
    """
    record = record_columns_of(plan)
    names = rows.schema.names
    lacks_key = _are_missing(rows[record.key], plan)
    if KEY_ERRORS[0] in names:
        lacks_key = pc.or_(lacks_key, rows[KEY_ERRORS[0]].is_valid())
    lacks_key = pc.and_(lacks_key, pc.not_equal(rows[ACTION], TRUNCATE).fill_null(True))
    is_bad = pc.or_(lacks_key, rows[ACTION].is_null())
    if not is_bad.true_count:
        return rows

    known = [rows[name] for name in (_ERROR, KEY_ERRORS[0]) if name in names]
    operation = f"its `{OPERATION}` is unknown, or it is a change event that was not opened"
    reasons = pc.coalesce(*known, pc.if_else(lacks_key, "it has no key", operation))
    has_fields = plan.value_schema is None or plan.value_schema.names
    is_fatal = is_bad
    if has_fields:
        # Inference has already warned of the records with a known error.
        for errors in known:
            is_fatal = pc.and_(is_fatal, errors.is_null())
    if hint and is_fatal.true_count:
        at = pc.index(is_fatal, True).as_py()
        place = f"{plan.topic}-{rows[record.partition][at]}: the record at offset {rows[record.offset][at]}"
        # Only assume that all records are bad after several, or after the first of the partition.
        if is_fatal.false_count == 0 and (len(rows) > 1 or rows[record.offset][0].as_py() == 0):
            hint = _NEEDS_KEYS if lacks_key.false_count == 0 else _NEEDS_OPERATIONS
        arguments = {"bad_rows": "column", **dict.fromkeys(["dead_letters", "envelope", "lake", "current_state"])}
        raise CorruptRecordError(f"{place} is bad: {reasons[at]}", hint=hint, arguments=arguments)

    columns = dict(zip(names, rows.columns, strict=True))
    for name in set(record.from_value(names)) - {record.value, *OPTIONAL_COLUMNS, *VALUE_ERRORS}:
        columns[name] = _with_nulls(rows[name], is_bad)
    columns[record.key] = _with_nulls(rows[record.key], lacks_key)
    columns[ACTION] = pc.if_else(is_bad, UPSERT, rows[ACTION])
    columns[_ERROR] = pc.if_else(is_bad, reasons, columns.get(_ERROR, pa.scalar(None, pa.string())))
    if _RAW in names and record.value in names:
        columns[_RAW] = pc.coalesce(rows[_RAW], _with_nulls(rows[record.value], pc.invert(is_bad)))
    fields = [rows.schema.field(name) if name in names else pa.field(name, pa.string()) for name in columns]
    return pa.record_batch(list(columns.values()), schema=pa.schema(fields))


def _are_missing(keys: pa.Array, plan: Plan) -> pa.Array:
    """Marks the missing keys. A null inside Kafka Connect's envelope counts too."""
    keys = _as_compared(keys, plan)
    if pa.types.is_binary(keys.type) and pc.any(pc.match_substring(keys, "null")).as_py():
        return pa.record_batch(canonical_keys(pa.table({KEY: keys}), has_schemas=False))[0].is_null()
    return keys.is_null()


def _as_compared(keys: Any, plan: Plan) -> Any:
    """Returns undecoded keys as bytes, also if the table shows them as text."""
    return keys.cast(pa.binary()) if plan.formats.key_format == "bytes" else keys


def _with_nulls(column: Any, is_removed: Any) -> Any:
    """Returns a column of any type with nulls in the marked rows."""
    return column.take(pc.if_else(is_removed, None, row_numbers(len(column))))


class Changes:
    """The last change of each key, among the rows that were added.

    Attributes:
        truncations: the last truncation of each partition.
        nbytes: the size of the rows after the last reduction. Up to as many bytes wait for the next one.
        has_key_schemas: whether a leading zero byte in a key begins a schema id; None until a key has such a byte.
    """

    def __init__(
        self,
        plan: Plan,
        order: Order,
        truncations: Iterable[Truncation] = (),
        has_key_schemas: bool | None = None,
        *,
        pending_bytes_min: int | None = None,
    ) -> None:
        self._pending_bytes_min = pending_bytes_min or PENDING_BYTES_MIN
        self._plan = plan
        self._order = order
        self._topic = plan.topic
        self._record = record_columns_of(plan)
        self.has_key_schemas = has_key_schemas
        self.truncations = {each.partition: each for each in truncations}
        # How many records with a key were added, by partition.
        self._record_counts: Counter[int] = Counter()
        self._reduced: list[pa.Table] = []
        # Whether they may have earlier rows of a key, for the values that its last row leaves out.
        self._has_placeholders = False
        # Whether a key has occurred in several partitions.
        self._has_moves = False
        self._pending: list[pa.Table] = []
        self._pending_bytes = 0
        # Bad rows without a key. No other row replaces them.
        self._unkeyed: list[pa.Table] = []
        self.nbytes = 0

    def add(self, rows: pa.Table, actions: pa.Array) -> None:
        """Adds rows that have passed `mark_bad_records`."""
        record = self._record
        rows = rows.append_column(IS_DELETED, pc.not_equal(actions, UPSERT))
        is_truncation = pc.equal(actions, TRUNCATE)
        if is_truncation.true_count:
            events = self.order_columns(rows.filter(is_truncation))
            for event in events.select(Truncation._fields).to_pylist():
                found = Truncation(**event)
                known = self.truncations.get(found.partition, found)
                self.truncations[found.partition] = max(found, known, key=lambda each: each.offset)
            rows = rows.filter(pc.invert(is_truncation))
        rows = rows.append_column(KEY, self.keys_of(rows))
        if rows[KEY].null_count:
            self._unkeyed.append(rows.filter(rows[KEY].is_null()))
            self.nbytes += self._unkeyed[-1].nbytes
            rows = rows.filter(rows[KEY].is_valid())
        self._record_counts.update(_counts(rows[record.partition]))
        self._pending.append(rows)
        self._pending_bytes += rows.nbytes
        if self._pending_bytes > max(self._pending_bytes_min, self.nbytes):
            self._reduce()

    def check_compaction(self, remedy: str) -> None:
        """Warns if records after the end of the plan may have replaced earlier ones. Call it before `finish`.

        If compaction has passed the end before the read, no key of that partition occurs twice. If it runs during the
        read, fewer records are left afterwards.
        """
        plan = self._plan
        read = self._record_counts
        partition = self._record.partition
        has_gaps = any(read[at] < end - first for at, (first, end) in plan.ranges.items())
        overtaken = plan.overtaken_partitions() if has_gaps else []
        if not overtaken:
            return
        self._reduce()
        rows = self._reduced[0]
        keys = _counts(rows[partition].filter(_are_own(self._last(rows)[KEY])))
        is_compact = any(keys[at] == read[at] for at in overtaken)
        left = plan.narrow({at: plan.ranges[at] for at in overtaken}).select([])
        if is_compact or sum(map(len, left.batches())) < sum(read[at] for at in overtaken):
            warn_of_loss(
                f"this state of `{self._topic}` may lack the rows that have changed since its end, because the topic "
                f"was compacted; {remedy}"
            )

    def keys_of(self, rows: pa.Table) -> pa.Array:
        keys = pa.table({KEY: _as_compared(rows[self._record.key], self._plan)})
        may_have_schemas = self.has_key_schemas is None and pa.types.is_binary(keys[0].type)
        if may_have_schemas and pc.any(pc.starts_with(keys[0], "\0")).as_py():
            self.has_key_schemas = self._plan.has_key_schemas()
        return pa.record_batch(canonical_keys(keys, has_schemas=bool(self.has_key_schemas)))[0]

    def order_columns(self, rows: pa.Table, *, are_stored: bool = False) -> pa.Table:
        """Returns the columns that `Order` needs. `are_stored` says that the rows come from an exported table."""
        record = self._record
        timestamp = _milliseconds(rows, record.timestamp).fill_null(-1)
        return pa.table(
            {
                # Another program may have added rows without a partition.
                "partition": rows[record.partition].fill_null(-1),
                "offset": pa.nulls(len(rows), pa.int64()) if are_stored else rows[record.offset].cast(pa.int64()),
                "time": pc.coalesce(_milliseconds(rows, SOURCE_TIME), timestamp),
                "timestamp": timestamp,
                "is_deletion": pa.repeat(False, len(rows)) if are_stored else rows[IS_DELETED],
            }
        )

    def finish(self) -> pa.Table:
        """Returns the changes after the truncations. They have `KEY` and `IS_DELETED`. Needs an `add` before it.

        A value that an event leaves out comes from an earlier change. Without one, it keeps its placeholder.
        """
        self._reduce()
        rows = self._reduced.pop()
        if self.truncations:
            rows = rows.filter(self.survive_truncations(rows))
        changes = self._without_moves(self.fill_placeholders(rows) if self._has_placeholders else rows)
        if self._plan.formats.key_format == "bytes":
            self.check_spellings(changes[KEY])
        return pa.concat_tables([changes, *self._unkeyed])

    def fill_placeholders(self, rows: pa.Table, rank: pa.Array | None = None) -> pa.Table:
        """Returns the last change of each key, with earlier values for those that it leaves out. See `_last`."""
        last = self._last(rows, rank)
        is_last = _are_own(last.pop(KEY))
        if not last:
            return _filter(rows, is_last)
        is_partial = reduce(pc.or_, (pc.and_not(each.is_valid(), _are_own(each)) for each in last.values()))
        partial = pc.indices_nonzero(pc.and_(is_last, is_partial)).view(pa.int64())
        filled = rows.take(partial)
        for name, indexes in last.items():
            source_rows = pc.coalesce(indexes.take(partial), partial)
            # The values from before a deletion belong to another row.
            source_rows = pc.if_else(rows[IS_DELETED].take(source_rows), partial, source_rows)
            filled = filled.set_column(rows.column_names.index(name), rows.field(name), rows[name].take(source_rows))
        return pa.concat_tables([_filter(rows, pc.and_not(is_last, is_partial)), filled])

    def without_placeholders(self, rows: pa.Table) -> pa.Table:
        """Replaces the values that no change had with null, and warns of them."""
        for name, is_unknown in self.unchanged(rows).items():
            rows = rows.set_column(rows.column_names.index(name), rows.field(name), _with_nulls(rows[name], is_unknown))
            warn(
                f"`{name}` of `{self._topic}` is null where an update left out a large value, and no earlier record "
                "has it; `REPLICA IDENTITY FULL` makes PostgreSQL send it"
            )
        return rows

    def unchanged(self, rows: pa.Table) -> dict[str, pa.ChunkedArray]:
        """Marks the values that are left out, in each field that has any."""
        names = [name for name in self._record.from_value(rows.column_names) if name not in (KEY, self._record.value)]
        # One batch at a time, because an array holds at most 2 GiB of text.
        batches = rows.select(names).to_batches()
        found = []
        marked_names: set[str] = set()
        for batch in batches:
            marks = unchanged_fields(batch)
            batch_marks = pa.record_batch(marks) if marks else None
            found.append(batch_marks)
            if batch_marks:
                marked_names.update(batch_marks.schema.names)

        def column(name: str) -> pa.ChunkedArray:
            return pa.chunked_array(
                marks[name] if marks and name in marks.schema.names else pa.repeat(False, len(batch))
                for batch, marks in zip(batches, found, strict=True)
            )

        return {name: column(name) for name in sorted(marked_names)}

    def survive_truncations(self, rows: pa.Table, stored_before: Iterable[Truncation] | None = None) -> pa.Array:
        """Marks the rows that come after all truncations.

        Args:
            stored_before: if the rows come from an exported table, the truncations that it has already applied.
        """
        truncations = sorted(set(self.truncations.values()).difference(stored_before or ()))
        if not truncations:
            return pa.repeat(True, len(rows))
        changes = self.order_columns(rows, are_stored=stored_before is not None)
        return pa.array(self._order.survivors(changes.combine_chunks(), truncations))

    def sequence(self, changes: pa.Table, key_numbers: Any, record_keys: pa.ChunkedArray) -> pa.Array:
        """Returns the result of `Order.sequence` for a table from `order_columns`."""
        sent_keys = _as_compared(record_keys, self._plan)
        keyed = changes.append_column("key", key_numbers).append_column("sent_key", sent_keys)
        return pa.array(self._order.sequence(keyed.combine_chunks(), lambda index: sent_keys[index].as_py()))

    def check_spellings(self, keys: pa.ChunkedArray) -> None:
        """Fails if canonical keys such as `7`, `"7"` and `{"id":7}` are likely meant to be one key."""
        self._check_frames(keys)
        forms = [pc.starts_with(keys, start) for start in '{"']
        counts = [pc.sum(form).as_py() or 0 for form in forms]
        if max(counts) in (0, len(keys) - keys.null_count):
            return
        wrapped = pc.unique(keys.filter(pc.or_(*forms)))
        wrapped = wrapped.filter(pc.match_substring_regex(wrapped, _WRAPPED_KEY))
        values = pc.unique(pc.replace_substring_regex(wrapped, _WRAPPED_KEY, r"\1\2"))
        if len(values) < len(wrapped) or pc.any(pc.is_in(keys, values)).as_py():
            raise MisuseError(
                f'`{self._topic}` spells a key in several ways, such as `7`, `"7"` and `{{"id": 7}}`, so a row may '
                "miss its update or deletion",
                hint='`key_format="string"` gives each spelling its own row, and `job.table` treats them as one',
                arguments={"key_format": "string"},
            )

    def _check_frames(self, keys: pa.ChunkedArray) -> None:
        """Warns if keys name several schemas. Without these, bytes cannot show which keys are equal."""
        found = key_frames(pa.table({KEY: keys}), has_schemas=bool(self.has_key_schemas))
        frames = pa.record_batch(found)[0].drop_null()
        if len(frames) >= _FRAMED_SHARE_MIN * len(keys) and len(pc.unique(frames)) > 1:
            warn(
                f"the keys of `{self._topic}` name several schemas or compressions, and are compared as bytes, so a "
                'key can have several rows; `key_format="auto"` compares their fields'
            )

    def _without_moves(self, changes: pa.Table) -> pa.Table:
        """Keeps only the latest change of each key that is in several partitions."""
        if not self._has_moves:
            return changes
        last = _last_rows(changes[KEY], None, {KEY: row_numbers(len(changes))})[KEY]
        moved_keys = pc.unique(last.filter(pc.invert(_are_own(last))))
        if not len(moved_keys):
            return changes
        key_numbers = pc.index_in(last, moved_keys)
        is_moved = key_numbers.is_valid()
        moved = changes.filter(is_moved)
        indexes = self.sequence(self.order_columns(moved), key_numbers.drop_null(), moved[self._record.key])
        latest = self.fill_placeholders(moved, rank=pc.sort_indices(indexes))
        return pa.concat_tables([changes.filter(pc.invert(is_moved)), latest])

    def _reduce(self) -> None:
        rows = pa.concat_tables([*self._reduced, *self._pending])
        self._pending = []
        self._pending_bytes = 0
        if not self._has_moves:
            # Usually each key has one partition. Finding that out now saves `_without_moves` a pass over all keys.
            last = self._last(rows, rows[self._record.offset])
            partitions = rows[self._record.partition].fill_null(-1)
            self._has_moves = not partitions.take(last[KEY]).equals(partitions)
        if self._has_moves:
            last = self._last(rows)
        self._has_placeholders = len(last) > 1
        self._reduced = [_filter(rows, reduce(pc.or_, map(_are_own, last.values())))]
        self.nbytes = sum(each.nbytes for each in (*self._reduced, *self._unkeyed))

    def _last(self, rows: pa.Table, rank: pa.Array | None = None) -> dict[str, pa.Array]:
        """Returns for each row the indexes of the last rows of its key.

        Without a `rank`, offsets give the order, so a key counts once for each of its partitions.

        The entry `KEY` has the last row of all. The entry of a field with placeholders has the last row that has its
        value, or null.
        """
        partitions = None
        if rank is None:
            rank = rows[self._record.offset]
            partitions = rows[self._record.partition]
        is_left_out = {name: pc.and_not(marks, rows[IS_DELETED]) for name, marks in self.unchanged(rows).items()}
        ranks = {KEY: rank} | {name: pc.if_else(marks, None, rank) for name, marks in is_left_out.items()}
        return _last_rows(rows[KEY], partitions, ranks)


def _last_rows(keys: pa.ChunkedArray, partitions: pa.ChunkedArray | None, ranks: dict[str, Any]) -> dict[str, pa.Array]:
    columns = [keys, pa.repeat(0, len(keys)) if partitions is None else partitions, *ranks.values()]
    found = last_rows(pa.table(columns, names=["key", "partition", *ranks]))
    return dict(zip(ranks, pa.record_batch(found).columns, strict=True))


def _are_own(indexes: pa.Array) -> pa.Array:
    """Marks the rows that have their own index."""
    return pc.equal(indexes, row_numbers(len(indexes))).fill_null(False)


def row_numbers(count: int) -> pa.Array:
    """Returns the integers from 0 to `count - 1`. pyarrow has `arange` only from version 21."""
    return pc.indices_nonzero(pa.repeat(True, count)).view(pa.int64())


def _counts(values: pa.ChunkedArray) -> Counter[int]:
    return Counter({each["values"]: each["counts"] for each in pc.value_counts(values).to_pylist()})


def _milliseconds(rows: pa.Table, name: str) -> pa.ChunkedArray:
    """Returns a column of times as numbers; nulls if it is missing or holds something else."""
    type = rows[name].type if name in rows.column_names else pa.null()
    if pa.types.is_timestamp(type):
        return rows[name].cast(pa.timestamp("ms", type.tz), safe=False).cast(pa.int64())
    if pa.types.is_signed_integer(type):
        return rows[name].cast(pa.int64())
    return pa.chunked_array([pa.nulls(len(rows), pa.int64())])


def _filter(rows: pa.Table, is_kept: pa.Array) -> pa.Table:
    # Use `filter`, because `take` would join the chunks, and fail for more than 2 GiB of text.
    kept = rows.filter(is_kept)
    return kept.combine_chunks() if kept.nbytes < PENDING_BYTES_MIN else kept
