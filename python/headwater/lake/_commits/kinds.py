"""The two kinds of commit: appending records, and keeping the last row of each key.

They differ in what they read, write and refuse. The rest of an export asks `kind_of` for that, and treats them alike.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import ClassVar, Literal, NamedTuple, TypeAlias

from headwater._clients.types import Position
from headwater._headwater import ExportPlan, TableRows
from headwater._process.extras import require
from headwater._sources.names import ACTION, ALL_FIELDS, DECODED, KEY_ERRORS, SOURCE_TIME, TOMBSTONE, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._state.reading import Reading
from headwater.lake._state.state import Current, Flaw, State
from headwater.lake._tables.data_files import Commit
from headwater.lake._tables.table import DataFile, Table

# Commits a state and the files that the block writes.
Committing: TypeAlias = Callable[[State], AbstractContextManager[Commit]]


class NewRecords(NamedTuple):
    """The records of one commit, and the states of the table without and with them."""

    plan: ExportPlan
    # What `CommitKind.batches` yields, without the dead letters.
    rows: Iterator[TableRows]
    # The files that must be written again, because their columns have changed.
    outdated: Sequence[DataFile]
    before: State
    after: State
    on_unknown_order: str
    # Whether no further commit of this run brings later records.
    is_last: bool


class CommitKind(ABC):
    """How records change a table. The defaults suit a kind that needs nothing special."""

    # What the table needs of its topic, which decides whether compaction is a loss. See `Plan`.
    needs: ClassVar[Literal["history", "state"]]
    # Whether a commit must end at the same time in all partitions.
    cuts_by_time: ClassVar[bool] = False
    # Whether commits replace files. Files are then kept small and always merged, and replaced ones are deleted.
    replaces_files: ClassVar[bool] = False
    # Whether records are changes of the rows with their keys. A record without a key is then bad.
    has_keys: ClassVar[bool] = False
    # The columns that are read, but not stored.
    hidden_columns: ClassVar[tuple[str, ...]] = ()
    # `State.current` of a new table.
    first_current: ClassVar[Current | None] = None

    @abstractmethod
    def columns_to_read(self, state: State) -> list[str]:
        """Returns the chosen columns, and those with which the records can be applied to a table."""

    @abstractmethod
    def batches(self, records: ExportPlan, state: State, *, has_dead_letters: bool) -> Iterator[TableRows]:
        """Yields the rows of the records. Those that cannot be applied are marked as bad."""

    @abstractmethod
    def commit(self, table: Table, records: NewRecords, committing: Committing) -> Commit:
        """Commits the records. Raises `TooManyChangesError` if it needs fewer of them."""

    @abstractmethod
    def after_rollback(self, state: State) -> State:
        """Returns the state from which a table continues after its topic was truncated or recreated."""

    def check_options(self, reading: Reading, stored: Reading, end: Position | None) -> None:
        """Raises a `MisuseError` for options with which this kind could give wrong rows."""
        return

    def check_table(self, table: Table, state: State, *, has_retention: bool) -> None:
        """Raises a `MisuseError` if this kind cannot keep a table in this format, or with a retention."""
        return

    def with_ordering_columns(self, records: ExportPlan) -> ExportPlan:
        """Also selects the columns that order the records, which only their inferred fields show."""
        return records


class Append(CommitKind):
    """Adds a row for each record."""

    needs = "history"

    def columns_to_read(self, state: State) -> list[str]:
        record = state.record
        columns = _chosen_columns(state)
        has_identity = state.reading.columns is None or {record.key, record.partition, record.offset} <= {*columns}
        # In decoded rows, only `ACTION` marks a deletion. It is only useful beside the columns that identify a change.
        if state.reading.has_fields and has_identity:
            return list(dict.fromkeys([*columns, ACTION]))
        return columns

    def batches(self, records: ExportPlan, state: State, *, has_dead_letters: bool) -> Iterator[TableRows]:
        yield from records.batches(with_records=has_dead_letters)

    def commit(self, table: Table, records: NewRecords, committing: Committing) -> Commit:
        with committing(records.after) as commit:
            for file in records.outdated:
                commit.rewrite([file])
            commit.append(records.rows)
        return commit

    def after_rollback(self, state: State) -> State:
        return state.with_flaw(Flaw.REPEATED_OFFSETS)


class KeepCurrent(CommitKind):
    """Keeps the last row of each key. `current.py` applies the changes, and is imported late because of pyarrow."""

    needs = "state"
    # The table forgets deleted keys, so a deletion must not overtake an older row in another partition.
    cuts_by_time = True
    replaces_files = True
    has_keys = True
    # Every stored row is an upsert.
    hidden_columns = (ACTION, TOMBSTONE)
    first_current = Current()

    def columns_to_read(self, state: State) -> list[str]:
        record = state.record
        needed = [record.key, record.partition, record.offset, record.timestamp, ACTION]
        return list(dict.fromkeys([*_chosen_columns(state), *needed]))

    def batches(self, records: ExportPlan, state: State, *, has_dead_letters: bool) -> Iterator[TableRows]:
        from headwater._sources.changes import KEEP_BAD_ROWS
        from headwater.lake._commits.current import with_bad_records

        may_store_bad = not state.reading.leaves_out_fields
        keeps_bad = has_dead_letters or (may_store_bad and state.reading.bad_rows == "column")
        hint = "name a topic for such records as `dead_letters`" + (f"; {KEEP_BAD_ROWS}" if may_store_bad else "")
        needs_records = has_dead_letters or VALUE_ERRORS[1] in state.fields.names
        for rows in records.batches(with_records=needs_records):
            yield with_bad_records(rows, records, None if keeps_bad else hint)

    def commit(self, table: Table, records: NewRecords, committing: Committing) -> Commit:
        from headwater.lake._commits.current import Upsert

        _check_key_fields(records.before, records.after)
        upsert = Upsert(table, records)
        # Tombstones do not show the format.
        has_had_rows = records.before.reading.has_had_rows or upsert.has_values
        with committing(upsert.state.with_reading(has_had_rows=has_had_rows)) as commit:
            upsert.write(commit, records.outdated)
        return commit

    def check_options(self, reading: Reading, stored: Reading, end: Position | None) -> None:
        require("pyarrow", "lake")
        # A table from format 3 can have one.
        if reading.key_schema != stored.key_schema:
            raise MisuseError(
                "an export of the current state cannot have a `key_schema`, because after a change of that schema, "
                "records would not find the rows of their keys",
                hint="leave it out to infer the keys, or also leave out `key_format` to compare their bytes",
                arguments={"key_schema": None, "key_format": None},
            )
        if reading.times[0] is not None:
            raise MisuseError(
                "a time as `start` would leave out late changes of the current state",
                hint="give offsets, such as the `end_offsets` of a scan that ends at this time",
                arguments={"start": None},
            )
        # A deletion could lie before the end, and the older row of its key after it, in another partition. The next run
        # would then add the deleted row.
        if end not in (None, "latest"):
            raise MisuseError(
                "an export of the current state cannot have an `end`",
                hint="leave it out; for an earlier state, use a scan with `current_state=True` and this `end`",
                arguments={"end": None, "current_state": None},
            )

    def check_table(self, table: Table, state: State, *, has_retention: bool) -> None:
        if has_retention:
            raise MisuseError("`retention` would delete rows that are still current", arguments={"retention": None})
        if state.partitioning.levels and not table.lists_files:
            raise MisuseError(
                "a row of the current state can move to another folder, and a query of a Parquet directory could then "
                "count it twice or not at all",
                hint='export to a new table without `partition_by`, or with `format="delta"` or `format="iceberg"`',
                arguments={"partition_by": None, "format": "delta"},
            )

    def with_ordering_columns(self, records: ExportPlan) -> ExportPlan:
        # The database's time orders truncations.
        selected = records.selection or []
        lacks_time = not {ALL_FIELDS, SOURCE_TIME} & {*selected}
        if lacks_time and records.value_schema and SOURCE_TIME in records.value_schema.names:
            return records.select([*selected, SOURCE_TIME])
        return records

    def after_rollback(self, state: State) -> State:
        assert state.current is not None
        return replace(state, current=replace(state.current, truncations=()))


def kind_of(state: State) -> CommitKind:
    return chosen_kind(state.current is not None)


def chosen_kind(current_state: bool | None) -> CommitKind:
    return KeepCurrent() if current_state else Append()


def _check_key_fields(before: State, after: State) -> None:
    """Rejects a new field in the file of a `key_schema`, with which a key would no longer find its row."""
    if after.reading.key_schema is None or not before.reading.has_had_rows:
        return
    added = [path for path in after.fields.types().keys() - before.fields.types().keys() if path[0] == after.record.key]
    if added:
        raise MisuseError(
            f"`key_schema` adds `{'.'.join(min(added))}`, so new records would not find the rows of their keys",
            hint="keep the names of the fields; if the producer has changed its keys, export to a new table",
            arguments={"key_schema": None},
        )


def _chosen_columns(state: State) -> list[str]:
    if state.reading.columns is None:
        return _default_columns(state)
    if state.reading.leaves_out_fields:
        return [name for name in state.reading.columns if name not in (*VALUE_ERRORS, *KEY_ERRORS)]
    columns = list(state.reading.columns)
    # Only the raw bytes of a bad row preserve the values that do not fit.
    for error, raw in (VALUE_ERRORS, KEY_ERRORS):
        if error in columns and raw not in columns:
            columns.append(raw)
    return columns


def _default_columns(state: State) -> list[str]:
    """Returns the columns to read without `columns`. A table keeps those of the record that it has already."""
    reading = state.reading
    if not reading.is_decoded:
        return list(state.record)
    on_request = () if reading.include_metadata else (DECODED.topic, DECODED.timestamp_type)
    names = [name for name in DECODED if name not in on_request or name in state.fields.names]
    if not reading.has_fields:
        return names
    return [ALL_FIELDS, *(name for name in names if name != DECODED.value)]
