"""Writes rows to a table, and the pipeline's state to `headwater_positions` in the same transaction.

`_parse_batch` decodes records to rows with their key columns (`batch.py`). `write` checks the order of the keys
(`key_order.py`) and the constraints (`constraints.py`), changes the table (`table.py`), and commits the position
(`state.py`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from typing import Any, Literal, NoReturn

from headwater._headwater import Record
from headwater._runtime.dead_letters import place
from headwater._runtime.waits import waiting
from headwater._sources.order import Order, Truncation
from headwater.connect._connector import (
    BATCH_RECORDS_MAX,
    START_AGAIN,
    BadRecordError,
    BadRecordsError,
    Context,
    Parsed,
    PipelineError,
    RewindError,
)
from headwater.connect._rows import Row, RowSink
from headwater.connect._sql.batch import Rows, changes_in, where
from headwater.connect._sql.binary import restore_binary
from headwater.connect._sql.connector import DatabaseConnector
from headwater.connect._sql.constraints import (
    act_as_replica,
    check_foreign_keys,
    check_unique,
    judges_rows,
    unique_hint,
)
from headwater.connect._sql.database import BATCH_ROWS_MAX, MARK, POSITIONS, Database, quote, quote_table
from headwater.connect._sql.key_order import DELETED_KEYS_MAX, KeyOrder, after_truncations, place_of
from headwater.connect._sql.postgres import Postgres
from headwater.connect._sql.record_keys import RecordKeys, field_of
from headwater.connect._sql.state import State, StateStore, beside
from headwater.connect._sql.table import Table, with_nulls
from headwater.errors import ConfigError

_KEYS = "headwater_keys"
# A batch has a value for each of its rows and columns, also where a record lacks the field.
_CELLS_MAX = 1_000_000
# For a table of PostgreSQL that gets every change. An upsert passes all versions of its row from the same transaction.
_CHECKED_ROWS_MAX = 2000
_NULL_KEY_HINT = (
    "a primary key cannot be null, so set `dead_letters` to skip such records; if a job writes them, use `fill_null` or"
    " `filter` before its `key_by`"
)
_MISFIT_HINT = (
    'change the type of the column, set `dead_letters` to skip such records, or set `bad_rows = "column"` to store null'
)


@dataclass(kw_only=True)
class SqlSink(DatabaseConnector, RowSink):
    """Writes records or Debezium's change events to a table, exactly once. Creates the table and adds columns.

    It also has the settings of `RowSink`: `value_format`, `key_format`, `envelope` and `schema_registry`.

    Attributes:
        url: `sqlite:///relative/path`, `sqlite:////absolute/path` or `postgresql://user@host:port/database`.
        password: the password for PostgreSQL.
        table: the name of the table, in PostgreSQL also `schema.table`.
        mode: "append" adds a row per record, with a column `__op` for change events, and skips tombstones. "upsert"
            replaces the row with the same key, and deletes it for a tombstone or a delete event. A truncate event
            deletes all rows of the table.
        key: the key columns for "upsert"; by default the primary key of the table, or else the fields of the record
            key. Their values come from the record's value, or else its key, which may be plain text for one column.
            A tombstone is a bad record if the key of an earlier record did not name its row.
        on_unknown_order: what "upsert" does if a key or a truncation needs the order of two partitions, and the times
            of their records do not tell it. "fail" stops the pipeline, and "warn" continues.
        bad_rows: for a value that does not fit a column that the sink has created. "fail" makes its record a bad one,
            which stops the pipeline or goes to `dead_letters`. "column" stores null, with the reason and the record in
            the columns `__value_error` and `__value_raw`.
        replica: writes as PostgreSQL's logical replication does: without checks of foreign keys and deferrable
            constraints, without cascades, and without ordinary triggers. Tables with foreign keys need this.
    """

    table: str
    mode: Literal["append", "upsert"] = "append"
    key: list[str] = field(default_factory=list)
    on_unknown_order: Literal["fail", "warn"] = "fail"
    bad_rows: Literal["fail", "column"] = "fail"
    replica: bool = False

    _batch_records_max = BATCH_ROWS_MAX

    def __post_init__(self) -> None:
        if self.key and self.mode == "append":
            raise ConfigError('`key` needs `mode = "upsert"`')

    @property
    def _keeps_table(self) -> bool:
        return self.mode == "upsert"

    def check(self, context: Context) -> None:
        if self._is_new_file():
            return
        partition_count = self._partition_count(context)
        with closing(self._connect()) as database:
            # Closing the connection rolls this back.
            database.begin()
            store = StateStore(database, context.name, self.table)
            store.create_table()
            state = store.load(allows_other_table=bool(self.replaces))
            key = self._table_key(database)
            self._prepare_transaction(database)
            check_unique(database, self.table, key, state.columns, partition_count)
            self._check_insert(database, key)

    def _check_insert(self, database: Database, key: list[str]) -> None:
        """Inserts no rows into an existing table, so that the database checks the permissions and the key."""
        columns = database.columns(self.table)
        if not columns:
            return
        if self.mode == "upsert" and not key:
            raise ConfigError(f"`{self.table}` has no primary key, which upserts need")
        names = quote(*(key or columns))
        table = quote_table(self.table)
        conflict = f"on conflict ({names}) do nothing" if self.mode == "upsert" else ""
        nothing = f"select {names} from {table} where false"
        database.execute(f"insert into {table} ({names}) {database.overriding} {nothing} {conflict}")

    def reset(self, context: Context) -> None:
        if self._is_new_file():
            return
        with closing(self._connect()) as database:
            database.begin()
            state = StateStore(database, context.name, self.table).load(allows_other_table=bool(self.replaces))
            owner = state.position.get("origin", {}).get("cluster")
            if owner and context.admin and owner not in (self.replaces, context.admin.describe_cluster().cluster_id):
                raise PipelineError(
                    f"the position in `{POSITIONS}` belongs to a pipeline of another cluster, `{owner}`",
                    hint=f'rename this pipeline. If the other one is gone, reset with `replaces="{owner}"`',
                )
            for table in (beside(self.table, POSITIONS), beside(self.table, _KEYS)):
                if database.columns(table):
                    database.execute(f"delete from {quote_table(table)} where pipeline = {MARK}", context.name)
            database.execute("commit")

    def _table_key(self, database: Database) -> list[str]:
        if self.mode != "upsert":
            return []
        return self.key or database.primary_key(self.table)

    def _partition_count(self, context: Context) -> int:
        """Returns 1 if the topic does not exist yet."""
        with waiting(f"the partitions of `{self.topic}`"):
            if context.admin and self.topic in context.admin.list_topics(internal=True):
                return len(context.admin.describe_topic(self.topic).partitions)
        return 1

    def _prepare_transaction(self, database: Database) -> None:
        """Applies `replica` to the current transaction, and rejects the foreign keys that it would still check."""
        if self.replica:
            act_as_replica(database, self.table)
        check_foreign_keys(database, self.table, changes_rows=self.mode == "upsert")

    def open(self, context: Context) -> Mapping[str, Any]:
        database = self._database = self._connect(create=True)
        self._context = context
        self._store = StateStore(database, context.name, self.table)
        # If an upsert has neither `key` nor a table, this stays empty until the first record's key provides it.
        self._key = self._table_key(database)
        partition_count = self._partition_count(context)

        database.begin()
        self._store.create_table()
        self._store.create_row()
        state = self._store.load(allows_other_table=bool(self.replaces))
        self._prepare_transaction(database)
        check_unique(database, self.table, self._key, state.columns, partition_count)
        database.execute("commit")

        with self._store.transaction():
            self._check_rows_match(state)
            self._order = KeyOrder(database, beside(self.table, _KEYS), context.name)
            columns = [*self._key, *database.columns(self.table)]
            self._record_keys = RecordKeys(database, self.table, state)
            is_postgres = isinstance(database, Postgres)
            self._is_checked = is_postgres and self._keeps_table and judges_rows(database, self.table, self._key)
        self._width = len(columns)
        if state.keeps_encodings:
            self._decoder.keep_encodings()
        self._decoder.resume(state.lineages, columns, ignores_case=database.ignores_case)
        return state.position

    def _check_rows_match(self, state: State) -> None:
        """Notices if someone has deleted the position but not the rows, or the reverse."""
        table = self._table(state)
        if self._context.has_run and not state.position and self.mode == "append" and table.has_rows():
            raise PipelineError(
                f"`{POSITIONS}` has lost the position of this pipeline, so `{self.table}` would get its rows twice",
                hint=f"empty the table, or accept that: {START_AGAIN}",
            )
        if state.has_rows and not table.has_rows():
            self._warn(f"`{self.table}` was emptied, and gets only new records unless you reset the pipeline")

    def _table(self, state: State) -> Table:
        return Table(self._database, self.table, self._key, state, self._warn)

    def close(self) -> None:
        if database := vars(self).pop("_database", None):
            database.close()

    def parse(self, record: Record) -> Row | None:
        return self._prepared(super().parse(record))

    def _parse_batch(self, records: list[Record], inflated_bytes_max: int) -> Parsed:
        """Decodes the records in one call, and only makes a `Row` of those that `_prepared` must see."""
        if any(getattr(type(self), name) is not getattr(SqlSink, name) for name in ("parse", "parse_key", "write")):
            return super()._parse_batch(records[:BATCH_RECORDS_MAX], inflated_bytes_max)
        if not records:
            return Parsed([], [], [])
        lists, without_row, with_headers = self._decoder.values(
            records[: self._rows_max()], self._warn, inflated_bytes_max
        )
        rows = Rows(records[: len(lists[0])], *lists)
        self._width = max(self._width, len(rows.names))
        end = min(len(rows), self._rows_max())
        undecoded = set(without_row)
        bad = {}
        self._inflated_bytes = 0
        for at in self._to_prepare(rows, undecoded.union(with_headers)):
            if at >= end:
                break
            try:
                row = super().parse(records[at]) if at in undecoded else rows[at]
                self._prepared(row)
                rows[at] = row
            except BadRecordError as error:
                bad[at] = (records[at], error)
            if self._inflated_bytes >= inflated_bytes_max or (bad and self.dead_letters is None):
                end = at + 1
        if bad or end < len(rows):
            rows = rows.take(at for at in range(end) if at not in bad)
        return Parsed(rows.records, rows, list(bad.values()))

    def _rows_max(self) -> int:
        if self._is_checked:
            return _CHECKED_ROWS_MAX
        return max(BATCH_RECORDS_MAX, _CELLS_MAX // max(self._width, 1))

    def _to_prepare(self, rows: Rows, found: set[int]) -> Iterator[int]:
        """Yields the indexes in `found`, and of the rows that `_prepared` may change, reject, or learn from."""
        if self.mode == "append":
            yield from sorted(found.union(where(rows.ops)))
            return
        start = 0
        while not self._key:
            yield start
            start += 1

        def other_keys() -> list[int]:
            columns = [(name, rows.column(name).values) for name in self._key]
            return self._decoder.other_keys(rows.records, columns, self._warn)

        found |= self._record_keys.to_compare(rows, self._key, other_keys)
        if any(rows.ops):
            found.update(changes_in([op in ("r", "c", "u") for op in rows.ops]))
            found.update(at + step for at in rows.with_op("d") for step in (0, 1))
        yield from sorted(at for at in found if at >= start)

    def _prepared(self, row: Row) -> Row | None:
        """Completes the fields of a row in place. Returns None if the row is skipped."""
        if row.op is None:
            if row.record.headers:
                restore_binary(row)
        elif self.mode == "append" and row.is_tombstone:
            self._warn('tombstones are skipped; `mode = "upsert"` deletes their rows')
            return None
        elif row.fields and not row.types:
            self._warn("change events without schemas: decimals and times are stored as they are encoded")
        if self.mode == "upsert":
            return row if row.op == "t" else self._with_key(row)
        if row.op:
            row.fields["__op"] = row.op
        return row

    def _with_key(self, row: Row) -> Row:
        """Takes the key columns that the value lacks from the record's key, and compares the others with it."""
        if row.is_tombstone:
            self._record_keys.check_tombstone(self._key)
        if self._key and None not in map(row.fields.get, self._key):
            self._record_keys.compare(row, self._key, self.parse_key)
            return row
        key = self.parse_key(row.record)
        if not self._key and row.record.key is None:
            raise BadRecordError("it has no key", hint="set `dead_letters` to skip such records, or set `key`")
        names = self._key or [name for name in key.fields if name]
        if not names:
            raise ConfigError(f"{place(row.record)}: the key has no fields", hint="set `key` to the key columns")
        missing = [name for name in names if row.fields.get(name) is None]
        for name in missing:
            source = field_of(key, name, names)
            if key.fields.get(source) is None:
                raise BadRecordError(f"the key column `{name}` is missing or null", hint=_NULL_KEY_HINT)
            row.fields[name] = self._record_keys.converted(name, key.fields[source])
            row.types = {name: key.types.get(source, ""), **row.types}
        self._record_keys.compare(row, names, lambda _: key)
        self._key = names
        return row

    def write(self, records: Sequence[Row | None], position: Mapping[str, Any]) -> None:
        rows = records if isinstance(records, Rows) else Rows.of(filter(None, records))
        if self.mode == "append" and (tombstones := {at for at in rows.with_op("d") if rows[at].is_tombstone}):
            rows = rows.take(at for at in range(len(rows)) if at not in tombstones)
        partition_count = len(position["offsets"])
        order = Order(self.topic, partition_count, self.on_unknown_order, self._warn)
        truncations = self._truncations(position["offsets"])
        rows = after_truncations(rows, truncations, order)
        truncates = rows.with_op("t") if self.mode == "upsert" else []
        if truncates and partition_count > 1:
            if truncates[0] > 0:
                # The runner then splits the batch, so that the table still checks the changes before the truncation.
                raise BadRecordError("a truncation must start its batch")
            self._truncate_and_rewind(rows[0], truncations, position)
        self._check_key_fields(rows[truncates[-1] + 1 :] if truncates else rows)
        try:
            with self._store.transaction() as state:
                bad_rows = self._apply(rows, state, order)
                state.position = position
                state.lineages = self._decoder.lineages
                state.truncations = list(map(list, truncations))
                self._record_keys.store(state)
        except Exception as error:
            if not self._is_caused_by_rows(error):
                raise
            self._roll_back()
            if self.dead_letters and len(rows) > 1 and (bad := self._bad_records(rows, order)):
                found = BadRecordsError(bad[0][1].message)
                found.bad = bad
                raise found from None
            raise self._rejection(error, rows) from None
        self._context.count_bad_rows(bad_rows)

    def _apply(self, rows: Rows, state: State, order: Order) -> int:
        """Writes changes and truncations in the open transaction, and returns the number of bad rows."""
        bad_rows = 0
        start = 0
        for end in [*(rows.with_op("t") if self.mode == "upsert" else ()), len(rows)]:
            changes = rows if end - start == len(rows) else rows[start:end]
            if self._key:
                changes = self._order.in_order(changes, self._key, state, order)
            bad_rows += self._change_table(changes, state, order.partition_count, clears=start > 0)
            start = end + 1
        return bad_rows

    def _is_caused_by_rows(self, error: Exception) -> bool:
        return isinstance(error, BadRecordError | RecursionError) or self._database.rejects_data(error)

    def _roll_back(self) -> None:
        if self._database.in_transaction():
            self._database.execute("rollback")

    def _bad_records(self, rows: Rows, order: Order) -> list[tuple[Record, BadRecordError]]:
        """Finds the bad records of a rejected batch by writing its parts in a transaction that is rolled back.

        The runner's own search would commit several times for each of them. It is still needed where this one ends
        early: at a conflict that stops the pipeline, and at a row that ends the transaction.
        """
        database = self._database
        state = self._store.begin()
        bad = []
        start = 0
        size = len(rows) // 2
        while start < len(rows):
            part = rows[start : start + size]
            changed = deepcopy(state)
            database.execute("savepoint part")
            try:
                self._apply(part, changed, order)
            except Exception as error:
                if not self._is_caused_by_rows(error):
                    raise
                if not database.in_transaction():
                    break
                database.execute("rollback to part")
                if len(part) == 1:
                    rejection = self._rejection(error, part)
                    if not isinstance(rejection, BadRecordError):
                        break
                    bad.append((part.records[0], rejection))
                    start += 1
                size = max(len(part) // 4, 1)
            else:
                state = changed
                start += size
                size *= 2
            database.execute("release part")
        self._roll_back()
        # If the pipeline stops, only the runner's search moves the position past the bad records before that place.
        return bad if start >= len(rows) else []

    def _truncations(self, offsets: Mapping[str, int]) -> list[Truncation]:
        """Returns those that were applied, unless the position has moved back because the topic has lost records."""
        state = self._store.state
        if any(offsets.get(at, 0) < offset for at, offset in state.position.get("offsets", {}).items()):
            return []
        return [Truncation(*each) for each in state.truncations]

    def _truncate_and_rewind(self, event: Row, earlier: list[Truncation], position: Mapping[str, Any]) -> NoReturn:
        """Deletes all rows, and reads the other partitions again from the time of the event.

        The table does not tell which of its rows are later than the truncation. Some can be, because partitions do not
        arrive in step.
        """
        place = place_of(event)
        admin = self._context.admin
        assert admin is not None
        offsets = dict(self._store.state.position["offsets"])
        time_ms = max(min(place.times), 0)
        with waiting(f"the offsets of `{self.topic}`"):
            found = admin.list_offsets([(self.topic, int(at)) for at in offsets], at=f"@{time_ms}")
        for (_, partition), offset in found.items():
            if offset is not None:
                offsets[str(partition)] = min(offsets[str(partition)], offset)
        offsets[str(place.partition)] = event.record.offset + 1
        truncation = Truncation(place.partition, event.record.offset, *place.times)
        with self._store.transaction() as state:
            self._change_table(Rows.of([]), state, len(offsets), clears=True)
            state.position = {**position, "offsets": offsets, "last records": {}}
            state.truncations = [list(each) for each in earlier if each.partition != place.partition]
            state.truncations.append(list(truncation))
            self._order.forget(state)
        raise RewindError(offsets)

    def _change_table(self, changes: Rows, state: State, partition_count: int, *, clears: bool) -> int:
        """Writes the changes, and returns the number of bad rows.

        Checks the constraints again, because the table and the topic can change at any time.
        """
        table = self._table(state)
        self._prepare_transaction(self._database)
        if clears:
            table.clear()
        parts = table.parts(self._with_record_types(table, changes, state))
        return sum(self._write_part(table, part, state, partition_count) for part in parts)

    def _write_part(self, table: Table, changes: Rows, state: State, partition_count: int) -> int:
        table.extend(changes)
        self._add_defaults(table, changes, state)
        bad_rows = {at: self._bad_row(changes[at], misfits) for at, misfits in table.widen(changes).items()}
        if bad_rows:
            table.extend(Rows.of(bad_rows.values()))
            changes = Rows.of(bad_rows.get(at, row) for at, row in enumerate(changes))
        check_unique(self._database, self.table, self._key, table.types, partition_count)
        table.check_values(changes)
        table.check_time_forms(changes, state.time_forms)
        table.apply(changes)
        state.columns = list(table.types)
        state.created = table.created
        state.has_rows = table.has_rows()
        return len(bad_rows)

    def _add_defaults(self, table: Table, changes: Rows, state: State) -> None:
        """Gives the stored rows the defaults of new Avro fields, as a scan of their records would."""
        written = table.written(changes)
        for path, default in self._decoder.defaults():
            column = path[0]
            if path in state.defaults or column not in table.types:
                continue
            state.defaults.append(path)
            # The defaults inside a new column are part of the column's default.
            if not (state.has_written and state.has_rows) or (len(path) > 1 and column not in state.columns):
                continue
            has_one_type = len(state.record_types) < 2 and not state.has_plain_rows
            if column in table.created and column not in state.columns and has_one_type:
                table.fill(column, default, written)
            else:
                self._warn(
                    f"the rows that `{self.table}` already has lack the default of the new field `{'.'.join(path)}`; "
                    "to add it, update them, or empty the table and reset the pipeline"
                )
        state.has_written |= bool(written)
        state.has_plain_rows |= not all(written.types)

    def _bad_row(self, row: Row, misfits: Mapping[str, str]) -> Row:
        """Returns the row without the values that do not fit their columns, if the user has chosen that."""
        bad = with_nulls(row, misfits)
        if self.dead_letters or self.bad_rows == "fail":
            raise BadRecordError(bad.fields["__value_error"], hint=_MISFIT_HINT)
        for name in misfits:
            self._warn(
                f"values that do not fit the column `{name}` are null, and `__value_raw` has their records; for"
                f" another type, change the column, or create `{self.table}` again yourself and reset the pipeline"
            )
        return bad

    def _rejection(self, error: Exception, rows: Rows) -> PipelineError:
        """Returns the error for rows that the database has rejected. A `BadRecordError` makes the runner split them."""
        reason = str(error).partition("\n")[0]
        # A batch can skip the earlier versions of its rows, so its parts may have no conflict.
        if len(rows) != 1 or not self._database.is_conflict(error):
            return error if isinstance(error, BadRecordError) else BadRecordError(reason)
        hint = unique_hint(self._database)
        if self._database.violates_foreign_key(error):
            # The first check cannot see the tables behind a view or a trigger.
            hint = "drop the foreign key, or write directly to its table with `replica = true`"
        elif self.mode == "append":
            hint = 'set `mode = "upsert"` to replace rows, or drop the constraint to keep every record'
            if rows[0].op is None:
                return BadRecordError(reason, hint=hint)
        # The other row may be the outdated one, so the change must not become a dead letter.
        return PipelineError(f"{place(rows[0].record)}: the change conflicts with another row: {reason}", hint=hint)

    def _check_key_fields(self, changes: Rows) -> None:
        if not (self._key and changes):
            return
        with suppress(BadRecordError):
            fields = set(self.parse_key(changes.records[-1]).fields)
            if fields > set(self._key):
                others = "`, `".join(sorted(fields - set(self._key)))
                self._warn(f"the table's key lacks `{others}`, so records with different keys share a row")

    def _has_read_all(self) -> bool:
        admin = self._context.admin
        offsets = self._store.state.position.get("offsets", {})
        assert admin is not None
        with waiting(f"the offsets of `{self.topic}`"):
            partitions = admin.describe_topic(self.topic).partitions
            ends = admin.list_offsets([(self.topic, each.partition) for each in partitions])
        return all(offsets.get(str(at.partition), 0) == end for at, end in ends.items())

    def _with_record_types(self, table: Table, changes: Rows, state: State) -> Rows:
        """Adds the field `__type` once the topic has shown more than one record type."""
        known = state.record_types
        names = {changes.record_types[at] or "" for at in where(changes.record_types) if not changes.ops[at]}
        state.record_types = sorted(names.union(known))[:2]
        if len(state.record_types) < 2:
            return changes
        if len(known) == 1 and table.is_own() and not state.has_plain_rows:
            earlier = Rows.of([Row(changes.records[0], {"__type": known[0]}, {"__type": "text"})])
            table.extend(earlier)
            table.fill("__type", known[0], earlier)
        elif len(known) == 1:
            self._warn(f"the new column `__type` is null in earlier rows, whose record type is `{known[0]}`")
        pairs = zip(changes.record_types, changes.fields, strict=True)
        return replace(changes, fields=[{"__type": name} | fields for name, fields in pairs])

    def on_caught_up(self) -> None:
        # Deleted keys are stored so that an older change of another partition does not bring their rows back. Once all
        # partitions are read to their end, no such change can follow.
        if self._store.state.deleted_keys >= DELETED_KEYS_MAX and self._has_read_all():
            with self._store.transaction() as state:
                self._order.forget(state, only_deleted=True)
