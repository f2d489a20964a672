"""Writes rows to a table, and the pipeline's state to `headwater_positions` in the same transaction.

The state is only replaced if it is still the one that this runner read, so two runners never write the same batch.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from headwater._headwater import Record
from headwater._runtime.dead_letters import place
from headwater._runtime.waits import waiting
from headwater.connect._connector import START_AGAIN, BadRecordError, Context, PipelineError
from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row, RowSink
from headwater.connect._sql.binary import restore_binary
from headwater.connect._sql.constraints import act_as_replica, check_foreign_keys, check_unique, unique_hint
from headwater.connect._sql.database import MARK, POSITIONS, Database, DatabaseConnector, marks, quote, quote_table
from headwater.connect._sql.key_order import KeyOrder
from headwater.connect._sql.renames import Renames
from headwater.connect._sql.table import Changes, Key, Table, latest
from headwater.errors import ConfigError, TransactionError

_KEYS = "headwater_keys"
_POSITION_COLUMNS = "pipeline text primary key, state text"
_NULL_KEY_HINT = (
    "a primary key cannot be null, so set `dead_letters` to skip such records; if a job writes them, use `fill_null` or"
    " `filter` before its `key_by`"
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
            replaces the row with the same key, and deletes it for a tombstone or a delete event.
        key: the key columns for "upsert"; by default the primary key of the table, or else the fields of the record
            key. Their values come from the record's value, or else its key, which may be plain text for one column.
        on_truncate: "warn" skips a truncate event. "delete" lets "upsert" delete all rows of the table, which needs a
            topic with one partition. By default, "upsert" warns, and "append" adds a row that has only `__op`.
        on_unknown_order: what "upsert" does if a key is in several partitions, and the timestamps do not show which
            record is newer. "fail" stops the pipeline. "warn" continues, so a row may keep an older value.
        replica: writes as PostgreSQL's logical replication does: without checks of foreign keys and deferrable
            constraints, without cascades, and without ordinary triggers. Tables with foreign keys need this.
    """

    table: str
    mode: Literal["append", "upsert"] = "append"
    key: list[str] = field(default_factory=list)
    on_truncate: Literal["warn", "delete"] | None = None
    on_unknown_order: Literal["fail", "warn"] = "fail"
    replica: bool = False

    def __post_init__(self) -> None:
        if self.key and self.mode == "append":
            raise ConfigError('`key` needs `mode = "upsert"`')

    def check(self, context: Context) -> None:
        if self._is_new_file():
            return
        partition_count = self._partition_count(context)
        with closing(self._connect()) as database:
            # Closing the connection rolls this back.
            database.begin()
            database.create(self._beside(POSITIONS), _POSITION_COLUMNS)
            self._read_state(database, context.name)
            key = self._table_key(database)
            self._prepare(database, key, partition_count, context)
            if columns := database.columns(self.table):
                if self.mode == "upsert" and not key:
                    raise ConfigError(f"`{self.table}` has no primary key, which upserts need")
                names, table = quote(*(key or columns)), quote_table(self.table)
                conflict = f"on conflict ({names}) do nothing" if self.mode == "upsert" else ""
                nothing = f"select {names} from {table} where false"
                database.execute(f"insert into {table} ({names}) {database.overriding} {nothing} {conflict}")

    def reset(self, context: Context) -> None:
        if self._is_new_file():
            return
        with closing(self._connect()) as database:
            database.begin()
            tables = [table for table in map(self._beside, (POSITIONS, _KEYS)) if database.columns(table)]
            if self._beside(POSITIONS) in tables and (state := self._read_state(database, context.name)):
                owner = loads(state)["position"].get("origin", {}).get("cluster")
                if context.admin and owner not in (None, self.replaces, context.admin.describe_cluster().cluster_id):
                    raise PipelineError(
                        f"the position in `{POSITIONS}` belongs to a pipeline of another cluster, `{owner}`",
                        hint=f'rename this pipeline. If the other one is gone, reset with `replaces="{owner}"`',
                    )
            for table in tables:
                database.execute(f"delete from {quote_table(table)} where pipeline = {MARK}", context.name)
            database.execute("commit")

    def _table_key(self, database: Database) -> list[str]:
        return (self.key or database.primary_key(self.table)) if self.mode == "upsert" else []

    def _partition_count(self, context: Context) -> int:
        """Returns 1 if the topic does not exist yet."""
        with waiting(f"the partitions of `{self.topic}`"):
            if context.admin and self.topic in context.admin.list_topics(internal=True):
                return len(context.admin.describe_topic(self.topic).partitions)
        return 1

    def _prepare(self, database: Database, key: list[str], partition_count: int, context: Context) -> None:
        """Applies `replica` to the current transaction, and rejects constraints that valid changes could violate."""
        if self.replica:
            act_as_replica(database, self.table, context.warn)
        check_foreign_keys(database, self.table, changes_rows=self.mode == "upsert")
        if key:
            check_unique(database, self.table, key, partition_count)

    def _beside(self, name: str) -> str:
        """Returns the name of a table in the same schema as the target."""
        schema, dot, _ = self.table.rpartition(".")
        return f"{schema}{dot}{name}"

    def _read_state(self, database: Database, name: str) -> str:
        """Returns the stored state, or "" if there is none. Rejects the state of another table."""
        sql = f"select state from {quote_table(self._beside(POSITIONS))} where pipeline = {MARK}"
        text = "".join(state for (state,) in database.execute(sql, name))
        if text and (state := loads(text))["position"] and state["table"] != self.table and not self.replaces:
            raise PipelineError(
                f"the position of `{name}` in `{POSITIONS}` belongs to another table, `{state['table']}`",
                hint="give this pipeline another name",
            )
        return text

    def open(self, context: Context) -> Mapping[str, Any]:
        database = self._database = self._connect(create=True)
        self._context = context
        self._key, partition_count = self._table_key(database), self._partition_count(context)
        database.begin()
        database.create(self._beside(POSITIONS), _POSITION_COLUMNS)
        self._prepare(database, self._key, partition_count, context)
        sql = f"insert into {quote_table(self._beside(POSITIONS))} values ({marks(2)}) on conflict do nothing"
        database.execute(sql, context.name, dumps({"columns": [], "created": [], "position": {}}))
        self._state = self._read_state(database, context.name)
        database.execute("commit")
        with self._transaction() as (state, table):
            self._order = KeyOrder(database, self._beside(_KEYS), context.name)
            self._renames = Renames(state.get("fields", {}), table.had_column, context.warn)
            if context.has_run and not state["position"] and self.mode == "append" and table.has_rows():
                raise PipelineError(
                    f"`{POSITIONS}` has lost the position of this pipeline, so `{self.table}` would get its rows twice",
                    hint=f"empty the table, or accept that: {START_AGAIN}",
                )
            if state.get("has_rows") and not table.has_rows():
                context.warn(f"`{self.table}` was emptied, and gets only new records unless you reset the pipeline")
        return dict(state["position"])

    def close(self) -> None:
        if database := vars(self).pop("_database", None):
            database.close()

    @contextmanager
    def _transaction(self) -> Iterator[tuple[dict[str, Any], Table]]:
        """Commits what the block does to the state and to the table."""
        self._database.begin()
        # This locks out other runners before the table is touched.
        self._replace_state(self._state)
        state = loads(self._state)
        table = Table(self._database, self.table, self._key, state, self._context.warn)
        yield state, table
        self._replace_state(text := dumps(state | {"table": self.table}))
        self._database.execute("commit")
        self._state = text

    def _replace_state(self, state: str) -> None:
        positions = quote_table(self._beside(POSITIONS))
        sql = f"update {positions} set state = {MARK} where pipeline = {MARK} and state = {MARK}"
        if self._database.execute(sql, state, self._context.name, self._state).rowcount != 1:
            raise TransactionError("another runner has changed the position in the database")

    def parse(self, record: Record) -> Row | None:
        row = self._renames.apply(super().parse(record), "value")
        warn = self._context.warn
        if row.op is None:
            restore_binary(row)
            if self.envelope is None and (envelope := _resembled_envelope(row.fields)):
                warn(
                    f'records that seem to have an envelope were stored as they are; `envelope = "{envelope}"` opens it'
                )
        elif row.op == "t" and (self.on_truncate == "warn" or (not self.on_truncate and self.mode == "upsert")):
            warn(f'a truncate event was skipped, so `{self.table}` keeps its rows; `on_truncate = "delete"` applies it')
            return None
        elif row.fields and not row.types:
            warn("change events without schemas: decimals and times are stored as they are encoded")
        if self.mode == "upsert":
            return row if row.op == "t" else self._with_key(row)
        if row.op == "d" and not row.fields:
            warn('tombstones are skipped; `mode = "upsert"` deletes their rows')
            return None
        if row.op:
            row.fields["__op"] = row.op
        return row

    def parse_key(self, record: Record) -> Row:
        return self._renames.apply(super().parse_key(record), "key")

    def _with_key(self, row: Row) -> Row:
        """Takes the key columns that the value lacks from the record's key."""
        if self._key and None not in map(row.fields.get, self._key):
            return row
        key = self.parse_key(row.record)
        if not (names := self._key or [name for name in key.fields if name]):
            raise ConfigError(f"{place(row.record)}: the key has no fields", hint="set `key` to the key columns")
        for name in [name for name in names if row.fields.get(name) is None]:
            source = "" if len(names) == 1 and "" in key.fields else name
            if key.fields.get(source) is None:
                raise BadRecordError(f"the key column `{name}` is missing or null", hint=_NULL_KEY_HINT)
            row.fields[name] = key.fields[source]
            row.types = {name: key.types.get(source, ""), **row.types}
        self._key = names
        return row

    def write(self, records: Sequence[Row | None], position: Mapping[str, Any]) -> None:
        rows, partition_count = [row for row in records if row], len(position["offsets"])
        truncates = [index for index, row in enumerate(rows) if row.op == "t" and self.mode == "upsert"]
        if truncates and partition_count > 1:
            raise PipelineError(
                f"{place(rows[truncates[0]].record)}: cannot apply a truncate event, because several partitions do not"
                " tell which rows came before it",
                hint='rebuild the table from a new snapshot, or keep its rows with `on_truncate = "warn"`',
            )
        keyed = [(self._key_of(row), row) for row in rows[max(truncates, default=-1) + 1 :]]
        if self._key:
            self._check_keys(keyed, partition_count)
        try:
            with self._transaction() as (state, table):
                # The topic can gain partitions, and the table constraints, while the pipeline runs.
                self._prepare(self._database, self._key, partition_count, self._context)
                state["position"], state["fields"] = position, self._renames.state
                if truncates:
                    table.clear()
                self._apply(keyed, state, table)
                state["has_rows"] = table.has_rows()
                self._order.store()
        except Exception as error:
            if not (isinstance(error, BadRecordError | RecursionError) or self._database.rejects_data(error)):
                raise
            self._database.execute("rollback")
            raise self._rejection(error, rows) from None
        self._order.remember()
        if self._order.is_full:
            with self._transaction():
                self._order.shrink()

    def _rejection(self, error: Exception, rows: list[Row]) -> PipelineError:
        """Returns the error for rows that the database has rejected. A `BadRecordError` makes the runner split them."""
        reason = str(error).partition("\n")[0]
        # A batch skips the earlier versions of its rows, so its parts may have no conflict.
        if len(rows) != 1 or not self._database.is_conflict(error):
            return BadRecordError(reason)
        hint = unique_hint(self._database)
        if self.mode == "append":
            hint = 'set `mode = "upsert"` to replace rows, or drop the constraint to keep every record'
            if rows[0].op is None:
                return BadRecordError(reason, hint=hint)
        # The other row may be the outdated one, so the change must not become a dead letter.
        return PipelineError(f"{place(rows[0].record)}: the change conflicts with another row: {reason}", hint=hint)

    def _key_of(self, row: Row) -> Key:
        if self._key:
            return tuple([str(row.fields[name]) for name in self._key])
        return str(row.record.partition), str(row.record.offset)

    def _check_keys(self, keyed: list[tuple[Key, Row]], partition_count: int) -> None:
        """Reports the ways in which a record could replace a row that it should not."""
        with suppress(BadRecordError):
            fields = set(self.parse_key(keyed[-1][1].record).fields if keyed else ())
            if fields > set(self._key):
                others = "`, `".join(sorted(fields - set(self._key)))
                self._context.warn(f"the table's key lacks `{others}`, so records with different keys share a row")
        if partition_count == 1:
            return
        if doubt := self._order.check(((key, row.record) for key, row in keyed), partition_count):
            if self.on_unknown_order == "fail":
                hint = 'continue with `on_unknown_order = "warn"`, and then send the current version of each row again'
                raise PipelineError(doubt, hint=hint)
            self._context.warn("the order of some keys in several partitions is unknown, so rows may have older values")
        if self._order.has_moves:
            self._context.warn("some keys are in several partitions, so their records were applied in timestamp order")

    def _has_read_all(self) -> bool:
        admin, offsets = self._context.admin, loads(self._state)["position"].get("offsets", {})
        assert admin is not None
        with waiting(f"the offsets of `{self.topic}`"):
            partitions = admin.describe_topic(self.topic).partitions
            ends = admin.list_offsets([(self.topic, each.partition) for each in partitions])
        return all(offsets.get(str(at.partition), 0) == end for at, end in ends.items())

    def _with_record_types(self, changes: Changes, state: dict[str, Any]) -> Changes:
        """Adds the field `__type` once the topic has shown more than one record type."""
        known = state.get("record_types", [])
        names = {row.record_type for row in changes.values() if row.record_type and not row.op}
        state["record_types"] = sorted(names.union(known))[:2]
        if len(state["record_types"]) < 2:
            return changes
        if len(known) == 1:
            self._context.warn(f"the new column `__type` is null in earlier rows, whose record type is `{known[0]}`")
        return {key: replace(row, fields={"__type": row.record_type} | row.fields) for key, row in changes.items()}

    def _apply(self, keyed: list[tuple[Key, Row]], state: dict[str, Any], table: Table) -> None:
        changes = self._with_record_types(latest(keyed), state)
        table.extend(changes.values())
        table.check_values(changes.values())
        state["columns"], state["created"] = list(table.types), table.created
        table.apply(changes.values())

    def on_caught_up(self) -> None:
        if self._order.known and self._has_read_all():
            with self._transaction():
                self._order.forget()


def _resembled_envelope(fields: Mapping[str, Any]) -> str | None:
    """Guesses the envelope from the names of fields, for a warning. The guess never changes what is stored."""
    if "payload" in fields and isinstance(fields.get("schema"), dict):
        return (isinstance(fields["payload"], dict) and _resembled_envelope(fields["payload"])) or "connect"
    return "debezium" if "op" in fields and "after" in fields and isinstance(fields.get("source"), dict) else None
