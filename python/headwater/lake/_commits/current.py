"""Applies the changes of one commit to a table that has one row for each key. Needs pyarrow.

The changes are in memory, and the table is not. The keys of every file are read, and a file that has a changed key is
written again without it. This is copy-on-write, so readers need no delete files, and a row can move to another folder.

Undecoded keys are stored in their canonical form, so that a commit compares them without parsing them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import ExportPlan, TableRows
from headwater._process.user_warnings import warn
from headwater._sources.changes import IS_DELETED, KEEP_BAD_ROWS, KEY, Changes, mark_bad_records, row_numbers
from headwater._sources.names import ACTION, IS_TOMBSTONE, SOURCE_TIME, VALUE_ERRORS
from headwater._sources.order import Order, Truncation
from headwater.lake._commits.positions import CommitBounds
from headwater.lake._errors import TooManyChangesError
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.reading import BadRows
from headwater.lake._state.state import Current, State
from headwater.lake._tables.commit import Commit
from headwater.lake._tables.files import DataFile
from headwater.lake._tables.stored_rows import Readers, count_bad

CHANGES_BYTES_MAX = 96 << 20
# Stored rows are compared in groups of at least this many, because each comparison hashes all changed keys again.
COMPARED_ROWS_MIN = 1_000_000


def changes_of(records: ExportPlan, state: State, *, has_dead_letters: bool) -> Iterator[TableRows]:
    """Yields the rows of the records. One that cannot be applied is marked as bad, or is an error."""
    may_store_bad = not state.reading.leaves_out_fields
    keeps_bad = has_dead_letters or (may_store_bad and state.reading.rows.bad_rows is BadRows.COLUMN)
    hint = "name a topic for such records as `dead_letters`" + (f"; {KEEP_BAD_ROWS}" if may_store_bad else "")
    for rows in records.batches(with_records=has_dead_letters or VALUE_ERRORS[1] in state.fields.names):
        batch = pa.record_batch(rows)
        marked = mark_bad_records(batch, records, None if keeps_bad else hint)
        yield rows if marked is batch else TableRows(marked)


def read_changes(plan: ExportPlan, batches: Iterable[TableRows], state: State, bounds: CommitBounds) -> Upsert:
    """Reduces the records of one commit to the last change of each key, or raises `TooManyChangesError`."""
    assert state.current is not None
    applied = state.current.truncations
    order = Order(state.topic, max(state.offsets, default=0) + 1, plan.options.on_unknown_order, warn)
    changes = Changes(plan, order, applied, state.current.has_key_schemas)
    bad_rows, has_values = _add_records(changes, batches, state)
    if bounds.is_last:
        changes.check_compaction("the next export adds them")
    current = Current(tuple(sorted(changes.truncations.values())), changes.has_key_schemas)
    # Tombstones do not show the format.
    state = replace(state, current=current, is_provisional=bounds.before.is_provisional and not has_values)

    record = state.record
    latest = changes.finish()
    complete, partial = _split_partial(changes, latest)
    keyed = latest.filter(latest[KEY].is_valid()) if latest[KEY].null_count else latest
    key_type = pa.schema(state.fields).field(record.key).type
    return Upsert(
        state=state.with_flaw(Flaw.BAD_ROWS) if bad_rows else state,
        bad_rows=bad_rows,
        changes=changes,
        complete=complete,
        partial=partial,
        changed=_ChangedKeys(
            keys=keyed[KEY].combine_chunks(),
            record_keys=keyed[record.key],
            partitions=keyed[record.partition].combine_chunks(),
            order_columns=changes.order_columns(keyed),
        ),
        applied_truncations=list(applied),
        has_new_truncation=current.truncations != applied,
        stores_canonical_keys=plan.formats.key_format == "bytes" or pa.types.is_binary(key_type),
    )


class _ChangedKeys(NamedTuple):
    """Each has one entry for each changed key, in the same order."""

    keys: pa.Array
    record_keys: pa.ChunkedArray
    partitions: pa.Array
    order_columns: pa.Table


@dataclass(frozen=True)
class Upsert:
    """The last change of each key in the records of one commit."""

    # The state of the table after the changes.
    state: State
    # The number of records with a bad key or value.
    bad_rows: int
    changes: Changes
    # The new rows. A partial one has Debezium's placeholder for an unchanged value, which the stored row fills.
    complete: pa.Table
    partial: pa.Table
    changed: _ChangedKeys
    # The truncations of the source table that earlier commits have applied.
    applied_truncations: list[Truncation]
    has_new_truncation: bool
    stores_canonical_keys: bool

    def write(self, commit: Commit, files: Sequence[DataFile], outdated: Sequence[DataFile]) -> None:
        """Replaces those of the table's `files` that have changed keys, or are `outdated` or empty."""
        rows_to_keep: dict[DataFile, pa.BooleanArray] = {}
        stale_keys: list[pa.Array] = []
        must_rewrite = set(outdated)
        for file in sorted(files, key=lambda file: file.path):
            keep, newer_keys = self._compare(commit.readers, file)
            stale_keys += newer_keys
            if keep.false_count or file in must_rewrite or not file.rows:
                rows_to_keep[file] = keep
        commit.remove(rows_to_keep)
        commit.append(self._rows(commit.readers, rows_to_keep, stale_keys))

    def _rows(
        self, readers: Readers, rows_to_keep: dict[DataFile, pa.BooleanArray], stale_keys: list[pa.Array]
    ) -> Iterator[TableRows]:
        """Yields the remaining rows of the replaced files, and the changes except for those of `stale_keys`."""
        completed_keys = []
        for file, keep in rows_to_keep.items():
            start = 0
            for stored in self._read(readers, file) if file.rows else ():
                keep_in_batch = keep.slice(start, len(stored))
                start += len(stored)
                yield from _batches(stored.filter(keep_in_batch))
                if not len(self.partial):
                    continue
                completed = self._complete_from(stored.filter(pc.invert(keep_in_batch)))
                if len(completed):
                    completed_keys.append(completed[KEY].combine_chunks())
                    yield from self._new_rows(completed)
        # The remaining partial changes have no stored row, so their placeholders become null.
        yield from self._new_rows(_without_keys(self.partial, [*completed_keys, *stale_keys]))
        yield from self._new_rows(_without_keys(self.complete, stale_keys))

    def _compare(self, readers: Readers, file: DataFile) -> tuple[pa.BooleanArray, list[pa.Array]]:
        """Marks the rows of a file that no change replaces, deletes or truncates.

        Also returns the keys whose change is stale, because their stored row is from a later record.
        """
        if not len(self.changed.keys) and not self.has_new_truncation:
            return pa.repeat(True, file.rows), []
        stale_keys = []
        keep = [pa.array([], pa.bool_())]
        for stored in _in_large_groups(self._read(readers, file, self._compared_columns())):
            keys = self._keys_of(stored)
            if self.stores_canonical_keys:
                self.changes.check_spellings(pa.chunked_array([keys, self.changed.keys]))
            survives = self.changes.survive_truncations(stored, self.applied_truncations)
            # For each row, the index of the change with its key. Null if there is none, or if the row is truncated.
            change_indexes = pc.if_else(survives, pc.index_in(keys, self.changed.keys), None)
            is_unchanged = change_indexes.is_null()
            is_newer = self._find_newer_rows(stored, change_indexes)
            if is_newer.true_count:
                stale_keys.append(keys.filter(is_newer))
            keep.append(pc.and_(survives, pc.or_(is_unchanged, is_newer)))
        return pa.concat_arrays(keep), stale_keys

    def _compared_columns(self) -> list[str]:
        """Returns the columns that `_compare` reads."""
        record = self.state.record
        needed = [record.key, record.partition]
        # Times only order the changes of different partitions.
        if len(self.state.offsets) > 1:
            needed += [record.timestamp, SOURCE_TIME]
        return needed

    def _find_newer_rows(self, stored: pa.Table, change_indexes: pa.Array) -> pa.Array:
        """Marks the stored rows that are newer than the change of their key.

        That is only possible if the key has moved to another partition. Within one, a change is always newer.
        """
        change_partitions = self.changed.partitions.take(change_indexes)
        stored_partitions = stored[self.state.record.partition]
        is_moved = pc.not_equal(change_partitions, stored_partitions).fill_null(False).combine_chunks()
        if not is_moved.true_count:
            return is_moved

        moved_indexes = change_indexes.filter(is_moved)
        changes = self.changed.order_columns.take(moved_indexes)
        rivals = self.changes.order_columns(stored.filter(is_moved), are_stored=True)
        # Each change and its stored row get the index of that change as their key.
        indexes = row_numbers(len(changes))
        record_keys = self.changed.record_keys.take(moved_indexes)
        applied = self.changes.sequence(
            pa.concat_tables([changes, rivals]),
            pa.chunked_array([indexes, indexes]),
            pa.chunked_array([*record_keys.chunks, *record_keys.chunks]),
        )

        # Expands the result for the moved rows to all rows.
        return pc.replace_with_mask(is_moved, is_moved, pc.invert(pc.is_in(indexes, applied)))

    def _complete_from(self, replaced: pa.Table) -> pa.Table:
        """Returns the partial changes that replace these stored rows, with the stored values for their placeholders."""
        replaced = replaced.filter(self.changes.survive_truncations(replaced, self.applied_truncations))
        keys = self._keys_of(replaced)
        partial = self.partial.filter(pc.is_in(self.partial[KEY], keys))

        # Treats each stored row as an earlier change of its key.
        earlier = replaced.append_column(IS_DELETED, pa.repeat(False, len(keys)))
        earlier = earlier.append_column(KEY, keys)
        earlier = earlier.filter(pc.is_in(keys, partial[KEY].combine_chunks()))
        history = pa.concat_tables([earlier, partial])
        return self.changes.fill_placeholders(history, row_numbers(len(history)))

    def _keys_of(self, stored: pa.Table) -> pa.Array:
        if self.stores_canonical_keys:
            return stored[self.state.record.key].cast(pa.large_binary()).combine_chunks()
        return self.changes.keys_of(stored)

    def _read(self, readers: Readers, file: DataFile, names: list[str] | None = None) -> Iterator[pa.Table]:
        return (pa.table(pa.record_batch(rows)) for rows in readers.fields(file, self.state, names))

    def _new_rows(self, changes: pa.Table) -> Iterator[TableRows]:
        """Converts changes to rows of the table."""
        rows = self.changes.without_placeholders(changes).drop_columns([KEY, IS_DELETED])
        if self.stores_canonical_keys:
            index = rows.column_names.index(self.state.record.key)
            rows = rows.set_column(index, rows.field(index), changes[KEY].cast(rows.field(index).type))
        return _batches(rows)


def _add_records(changes: Changes, batches: Iterable[TableRows], state: State) -> tuple[int, bool]:
    """Returns the number of bad records, and whether any record is not a tombstone."""
    # An empty batch gives the result its columns, even if there are no records.
    changes.add(pa.Table.from_batches([], pa.schema(state.fields)), pa.array([], pa.string()))
    record_count = bad_rows = 0
    has_values = False
    for batch in batches:
        if changes.nbytes > CHANGES_BYTES_MAX:
            raise TooManyChangesError(record_count)
        rows = pa.record_batch(batch.convert(state.fields, (state.record.topic, state.topic)))
        if TableRows(rows.select([state.record.key])).has_lookalikes():
            warn(
                f'the keys of `{state.topic}` have mixed types, and the table cannot tell "80" from 80 in them, so '
                "later changes can miss their rows; export to a new table without `key_format`"
            )
        actions = pa.record_batch(batch)[ACTION]
        changes.add(pa.table(rows), actions)
        has_values |= pc.equal(actions, IS_TOMBSTONE).false_count > 0
        bad_rows += count_bad(batch)
        record_count += len(batch)
    return bad_rows, has_values


def _split_partial(changes: Changes, latest: pa.Table) -> tuple[pa.Table, pa.Table]:
    """Returns the complete and the partial changes, without deletions."""
    upserts = latest.filter(pc.invert(latest[IS_DELETED]))
    placeholders = changes.unchanged(upserts)
    if not placeholders:
        return upserts, upserts[:0]
    is_partial = reduce(pc.or_, placeholders.values())
    return upserts.filter(pc.invert(is_partial)), upserts.filter(is_partial)


def _batches(rows: pa.Table) -> Iterator[TableRows]:
    return (TableRows(batch) for batch in rows.to_batches() if len(batch))


def _without_keys(changes: pa.Table, keys: list[pa.Array]) -> pa.Table:
    if not keys:
        return changes
    return changes.filter(pc.invert(pc.is_in(changes[KEY], pa.concat_arrays(keys))))


def _in_large_groups(batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
    collected: list[pa.Table] = []
    for rows in batches:
        collected.append(rows)
        if sum(map(len, collected)) >= COMPARED_ROWS_MIN:
            yield pa.concat_tables(collected)
            collected = []
    if collected:
        yield pa.concat_tables(collected)
