"""Applies the changes of one commit to a table that has one row for each key. Needs pyarrow.

The changes are in memory, and the table is not. The keys of every file are read, and a file that has a changed key is
written again without it. So readers need no delete files, and a row can move to another day.

Keys that are bytes are stored in their canonical form, so that a commit compares them without parsing them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import reduce

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableColumns, TableRows
from headwater._runtime.waits import sleep
from headwater._sources.changes import (
    IS_DELETED,
    KEY,
    Changes,
    Truncation,
    check_columns,
    check_format,
    row_numbers,
)
from headwater._sources.names import OPERATION, SOURCE_TIME, TOMBSTONE
from headwater.lake._files import Commit, read_listed
from headwater.lake._table import DataFile, State, Table, TooManyChangesError

CHANGES_BYTES_MAX = 96 << 20
# Each comparison hashes all changed keys again, so it covers many stored ones.
COMPARED_ROWS_MIN = 1_000_000
# Numbers stored rows. No field has this name.
_ROW = "__OFFSET"


class Upsert:
    """The changes between two states of a table.

    Attributes:
        state: the state of the table after them.
        bad_rows: the number of changes with a bad key or value.
        has_values: whether there was any record but tombstones.
    """

    def __init__(self, table: Table, state: State, batches: Iterable[TableRows]) -> None:
        """Reads the records. Raises `TooManyChangesError` if a commit with fewer records is needed."""
        self._table, record, self._fields = table, state.record, state.fields
        has_events = state.options.get("envelope") == "debezium"
        if not state.options.get("envelope"):
            check_format(state.topic, state.fields)
        earlier = {each[0]: Truncation(*each) for each in state.truncations}
        changes = self._changes = Changes(state.topic, state.options, state.inference, earlier.values())
        schema, records, self.bad_rows, self.has_values = pa.schema(state.fields), 0, 0, False
        changes.add(pa.Table.from_batches([], schema), pa.chunked_array([], pa.bool_()))
        for batch in batches:
            if changes.nbytes > CHANGES_BYTES_MAX:
                raise TooManyChangesError(records)
            rows = pa.record_batch(batch.convert(state.fields, (record.topic, state.topic)))
            if (is_tombstone := pa.record_batch(batch)[TOMBSTONE]).false_count:
                self.has_values = True
                check_columns(state.topic, state.fields, [OPERATION] if has_events else [])
            changes.add(pa.table(rows), pa.chunked_array([is_tombstone]))
            records, self.bad_rows = records + len(batch), self.bad_rows + batch.count_bad()
        self._truncated = [at for at, each in changes.truncations.items() if each != earlier.get(at)]
        self.state = replace(state, truncations=sorted(map(list, changes.truncations.values())))
        self._stores_canonical_keys = pa.types.is_binary(schema.field(record.key).type)
        latest = changes.finish()
        self._keys, self._partitions = latest[KEY].combine_chunks(), latest[record.partition].combine_chunks()
        live = latest.filter(pc.invert(latest[IS_DELETED]))
        self._complete, self._partial = live, live[:0]
        if marks := list(changes.unchanged(live).values()):
            is_partial = reduce(pc.or_, marks)
            self._complete, self._partial = live.filter(pc.invert(is_partial)), live.filter(is_partial)

    def write(self, commit: Commit, outdated: Sequence[DataFile]) -> None:
        """Replaces the files with changed keys, and the `outdated` ones."""
        commit.append(self._rows(commit, set(outdated)))
        commit.bad_rows = self.bad_rows
        if not (self._table.has_schema or commit.files) and len(commit.removed) == len(self._table.files()):
            commit.add_empty_file()

    def _rows(self, commit: Commit, outdated: set[DataFile]) -> Iterator[TableRows]:
        filled = []
        for file in sorted(self._table.files(), key=lambda file: file.path):
            stays, has_donors = self._compare(file)
            if file.rows and file not in outdated and stays.false_count == 0:
                continue
            commit.removed.append(file)
            for rows in self._read(file, self._fields) if file.rows else ():
                marks, stays = stays[: len(rows)], stays[len(rows) :]
                yield from self._stored(rows.filter(marks))
                if has_donors and len(completed := self._completed(rows.filter(pc.invert(marks)))):
                    filled.append(completed[KEY].combine_chunks())
                    yield from self._new(completed)
        done = pa.concat_arrays([self._keys[:0], *filled])
        yield from self._new(self._partial.filter(pc.invert(pc.is_in(self._partial[KEY], done))))
        yield from self._new(self._complete)

    def _compare(self, file: DataFile) -> tuple[pa.BooleanArray, bool]:
        """Returns which rows of a file stay, and whether the others may have values that their changes leave out."""
        record, stays = self.state.record, [pa.array([], pa.bool_())]
        if not (len(self._keys) or self._truncated):
            return pa.repeat(True, file.rows), False
        names = [record.key, record.partition, *([record.offset, SOURCE_TIME] if self._truncated else [])]
        columns = self._fields.without([name for name in self._fields.names if name not in names])
        for rows in _joined(self._read(file, columns)):
            changes = pc.index_in(self._keys_of(rows), self._keys)
            is_current = self._survive_truncations(rows)
            is_moved = pc.and_(is_current, pc.not_equal(self._partitions.take(changes), rows[record.partition]))
            if (at := pc.index(is_moved, True).as_py()) >= 0:
                partitions = rows[record.partition][at].as_py(), self._partitions[changes[at].as_py()].as_py()
                raise self._changes.moved(rows[record.key][at].as_py(), partitions)
            stays.append(pc.and_(is_current, changes.is_null()))
        return pa.concat_arrays(stays), len(self._partial) > 0

    def _survive_truncations(self, rows: pa.Table) -> pa.Array:
        if not self._truncated:
            return pa.repeat(True, len(rows))
        numbers = row_numbers(len(rows))
        others = rows.append_column(_ROW, numbers).filter(~pc.field(self.state.record.partition).isin(self._truncated))
        return pc.is_in(numbers, self._changes.after_truncations(others)[_ROW].combine_chunks())

    def _completed(self, replaced: pa.Table) -> pa.Table:
        """Returns the partial changes of these stored rows, with the values that they leave out."""
        replaced = replaced.filter(self._survive_truncations(replaced))
        keys = self._keys_of(replaced)
        partial = self._partial.filter(pc.is_in(self._partial[KEY], keys))
        donors = replaced.append_column(IS_DELETED, pa.repeat(False, len(keys))).append_column(KEY, keys)
        donors = donors.filter(pc.is_in(keys, partial[KEY].combine_chunks()))
        # A stored row is older than every change, also if its topic was replaced.
        at = donors.column_names.index(self.state.record.offset)
        donors = donors.set_column(at, donors.field(at), pa.repeat(pa.scalar(-1, pa.int64()), len(donors)))
        return self._changes.completed(pa.concat_tables([donors, partial]))

    def _keys_of(self, stored: pa.Table) -> pa.Array:
        if self._stores_canonical_keys:
            return stored[self.state.record.key].cast(pa.large_binary()).combine_chunks()
        return self._changes.keys_of(stored)

    def _read(self, file: DataFile, fields: TableColumns) -> Iterator[pa.Table]:
        for rows in read_listed(self._table, file, self.state.columns_of(fields), self.state):
            sleep(0)
            yield pa.table(pa.record_batch(rows.renamed(fields)))

    def _new(self, changes: pa.Table) -> Iterator[TableRows]:
        rows = self._changes.without_placeholders(changes).drop_columns([KEY, IS_DELETED])
        if self._stores_canonical_keys:
            at = rows.column_names.index(self.state.record.key)
            rows = rows.set_column(at, rows.field(at), changes[KEY].cast(pa.binary()))
        return self._stored(rows)

    def _stored(self, rows: pa.Table) -> Iterator[TableRows]:
        return (TableRows(batch) for batch in rows.to_batches() if len(batch))


def _joined(batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
    collected: list[pa.Table] = []
    for rows in batches:
        collected.append(rows)
        if sum(map(len, collected)) >= COMPARED_ROWS_MIN:
            yield pa.concat_tables(collected)
            collected = []
    if collected:
        yield pa.concat_tables(collected)
