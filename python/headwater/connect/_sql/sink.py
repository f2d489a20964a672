"""Writes records to a table, and the position to `headwater_positions` in the same transaction.

The position is only replaced if it is still the one that this runner read, so two runners never write the same batch.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any, Literal

from headwater._extras import require
from headwater._headwater import Record
from headwater.connect._connector import START_AGAIN, BadRecordError, Context, PipelineError, Sink, place
from headwater.connect._json import dumps, loads
from headwater.connect._sql.database import MARK, Database, DatabaseConnector, Postgres, marks, quote, quote_table
from headwater.connect._sql.decoding import Decoder, json_text, names_schema
from headwater.connect._sql.rows import Parsed, Parser, inferred_type, to_row
from headwater.errors import ConfigError, HeadwaterError, TransactionError

_NAME_BYTES_MAX = 63


@dataclass(kw_only=True)
class SqlSink(DatabaseConnector, Sink):
    """Writes records or Debezium's change events to a table, exactly once. Creates the table and adds columns.

    Attributes:
        url: `sqlite:///relative/path`, `sqlite:////absolute/path` or `postgresql://user@host:port/database`.
        password: the password for PostgreSQL.
        table: the name of the table, in PostgreSQL also `schema.table`.
        mode: "append" adds a row per record, with a column `__op` for change events, and skips tombstones. "upsert"
            replaces the row with the same key, and deletes it for a tombstone or a delete event.
        on_truncate: what a truncate event does in "upsert". "delete" deletes all rows of the table. "auto" does so if
            the table is a copy of just that source table, and the topic has one partition; otherwise it warns. "warn"
            always skips the event, also in "append".
        key: the key columns for "upsert"; by default the primary key of the table, or else the fields of the record
            key. Their values come from the record's value, or else its key, which may be plain text for one column.
        value_format: the format of values that name a schema of a registry. Other values are always read as JSON.
            Avro and Protobuf need the extra `lake`.
        key_format: the same for keys; None is `value_format`.
        schema_registry: as in `headwater.scan`; None is the registry of the cluster.
    """

    table: str
    mode: Literal["append", "upsert"] = "append"
    on_truncate: Literal["auto", "delete", "warn"] = "auto"
    key: list[str] = field(default_factory=list)
    value_format: Literal["json", "avro", "protobuf", "json-schema"] = "json"
    key_format: Literal["json", "avro", "protobuf", "json-schema"] | None = None
    schema_registry: str | dict[str, Any] | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        if self.key and self.mode == "append":
            raise ConfigError('`key` needs `mode = "upsert"`')
        if self.schema_registry and not self._formats:
            raise ConfigError('`schema_registry` needs a `value_format`, such as "avro"')

    @property
    def _formats(self) -> dict[Literal["key", "value"], str]:
        """The parts of a record that may name a schema."""
        formats: dict[Literal["key", "value"], str] = {
            "key": self.key_format or self.value_format,
            "value": self.value_format,
        }
        return {part: name for part, name in formats.items() if name != "json"}

    @property
    def _positions(self) -> str:
        schema, dot, _ = self.table.rpartition(".")
        return f"{schema}{dot}headwater_positions"

    def check(self, name: str) -> None:
        if set(self._formats.values()) - {"json-schema"}:
            require("pyarrow", "lake")
        if self._is_new_file():
            return
        with closing(self._connect()) as database:
            # Closing the connection rolls this back.
            database.begin()
            self._create_positions(database)
            if columns := database.columns(self.table):
                key = self.key or database.primary_key(self.table)
                if self.mode == "upsert" and not key:
                    raise ConfigError(f"`{self.table}` has no primary key, which upserts need")
                names, table = quote(*(key or columns)), quote_table(self.table)
                conflict = f"on conflict ({names}) do nothing" if self.mode == "upsert" else ""
                nothing = f"select {names} from {table} where false"
                database.execute(f"insert into {table} ({names}) {database.overriding} {nothing} {conflict}")

    def reset(self, name: str) -> None:
        if not self._is_new_file():
            with closing(self._connect()) as database:
                if database.columns(self._positions):
                    database.execute(f"delete from {quote_table(self._positions)} where pipeline = {MARK}", name)

    def _create_positions(self, database: Database) -> None:
        if not database.columns(self._positions):
            if isinstance(database, Postgres):
                # `if not exists` fails if another pipeline creates the table at the same time.
                database.execute("select pg_advisory_xact_lock(hashtext('headwater_positions'))")
            database.execute(
                f"create table if not exists {quote_table(self._positions)} (pipeline text primary key, state text)"
            )

    def open(self, context: Context) -> Mapping[str, Any]:
        database = self._database = self._connect(create=True)
        self._context, self._keys, self._values = context, Parser(), Parser()
        self._decoders = {
            part: Decoder(context, part, name, self.schema_registry)
            for part, name in self._formats.items()
            if name != "json-schema"
        }
        self._key = (self.key or database.primary_key(self.table)) if self.mode == "upsert" else []
        positions, first = quote_table(self._positions), dumps({"table": self.table, "columns": [], "position": {}})
        database.begin()
        self._create_positions(database)
        database.execute(f"insert into {positions} values ({marks(2)}) on conflict do nothing", context.name, first)
        (self._state,) = database.execute(
            f"select state from {positions} where pipeline = {MARK}", context.name
        ).fetchone()
        database.execute("commit")
        state = loads(self._state)
        if state["columns"] and (state["table"] != self.table or not database.columns(self.table)):
            raise PipelineError(
                f"the stored offsets are of another table, or of an earlier `{self.table}`", hint=START_AGAIN
            )
        return dict(state["position"])

    def close(self) -> None:
        if database := vars(self).pop("_database", None):
            database.close()
        for decoder in vars(self).pop("_decoders", {}).values():
            decoder.close()

    def parse(self, record: Record) -> Parsed | None:
        value = record.value
        if value and value[0] == 0 and self.value_format == "json":
            problem = "the value is not JSON, and seems to start with a schema id"
            if self.dead_letters is not None:
                raise BadRecordError(problem)
            # Without the advice to set `dead_letters`, which would divert the whole topic.
            raise PipelineError(
                f'{place(record)}: {problem}\nhint: set `value_format` to "avro", "protobuf" or "json-schema"'
            )
        if value and self.value_format == "json-schema":
            value = json_text(value)
        try:
            if "value" in self._decoders and names_schema(record, "value"):
                parsed = to_row(*self._decoders["value"](record))
            else:
                parsed = Parsed({}, {}, "d") if value is None else self._values(value)
            if parsed.op == "t" and self.on_truncate == "warn":
                self._context.warn('a truncate event was skipped, because `on_truncate` is "warn"')
                return None
            if parsed.op and parsed.row and not parsed.types:
                self._context.warn("change events without schemas: decimals and times are stored as they are encoded")
            if self.mode == "upsert":
                return parsed if parsed.op == "t" else self._with_key(parsed, record)
        except HeadwaterError:
            # Some are also a `ValueError`, but say nothing about the record.
            raise
        except (ValueError, TypeError, LookupError, AttributeError, ArithmeticError, RecursionError) as error:
            raise BadRecordError(f"cannot read the record as a row: {error}") from None
        if value is None:
            self._context.warn('tombstones are skipped; `mode = "upsert"` deletes their rows')
            return None
        if parsed.op:
            parsed.row["__op"] = parsed.op
        return parsed

    def _with_key(self, parsed: Parsed, record: Record) -> Parsed:
        if self._key and None not in map(parsed.row.get, self._key):
            return parsed
        data, key = record.key, Parsed({}, {})
        if data is not None and "key" in self._formats and names_schema(record, "key"):
            decoder = self._decoders.get("key")
            content, types = decoder(record) if decoder else (loads(json_text(data).decode()), {})
            if isinstance(content, dict):
                key = Parsed(content, types)
            elif len(self._key) == 1:
                key = Parsed({self._key[0]: content}, {self._key[0]: types.get("", "")})
        elif data is not None and data.startswith(b"{"):
            key = self._keys(data)
        elif data is not None and len(self._key) == 1:
            key.row[self._key[0]] = data.decode()
        names = self._key or list(key.row)
        if not names:
            raise ConfigError("the record key is not a JSON object\nhint: set `key` to the key columns")
        row = parsed.row | {name: key.row.get(name) for name in names if parsed.row.get(name) is None}
        if None in map(row.get, names):
            raise ValueError(f"its key ({', '.join(names)}) is missing or null")
        self._key = names
        return parsed._replace(row=row, types=key.types | parsed.types)

    def write(self, records: Sequence[Parsed | None], position: Mapping[str, Any]) -> None:
        database, changes = self._database, [each for each in records if each]
        database.begin()
        try:
            # First, so that it locks out other runners before the table is touched.
            self._replace_state(self._state)
            stored = loads(self._state)
            table = _Table(database, self.table, self._key, stored["columns"])
            origins = stored.get("origins", [])
            if self.mode == "upsert":
                # The source tables of the rows, where "" is unknown. Two are enough to tell that there are several.
                origins = origins or ([""] if table.has_rows() else [])
                origins = sorted({*origins, *(each.origin for each in changes if each.op != "d")})[:2]
                changes = self._truncate(table, changes, len(origins), len(position["offsets"]))
            table.extend([each for each in changes if each.op != "d" or self.mode == "append"])
            is_complete = table.upsert(changes) if self.mode == "upsert" else table.insert(changes)
            state = dumps({"table": self.table, "columns": list(table.types), "origins": origins, "position": position})
            self._replace_state(state)
            database.execute("commit")
        except Exception as error:
            if not (isinstance(error, BadRecordError | RecursionError) or database.rejects_data(error)):
                raise
            database.execute("rollback")
            raise BadRecordError(str(error).partition("\n")[0]) from None
        self._state = state
        if not is_complete:
            self._context.warn("large values that an event left out were stored as null; use REPLICA IDENTITY FULL")

    def _truncate(self, table: _Table, changes: list[Parsed], origin_count: int, partition_count: int) -> list[Parsed]:
        """Applies or skips the truncate events, and returns the changes that remain."""
        if not (truncates := [at for at, each in enumerate(changes) if each.op == "t"]):
            return changes
        if partition_count > 1:
            reason = "several partitions do not tell which rows came before it; rebuild the table from a new snapshot"
            if self.on_truncate == "delete":
                raise BadRecordError(f"cannot apply a truncate event, because {reason}")
        elif self.on_truncate == "auto" and (origin_count > 1 or self._shares_table()):
            reason = 'the table may have rows from elsewhere; `on_truncate = "delete"` deletes those too'
        else:
            table.clear()
            return changes[truncates[-1] + 1 :]
        self._context.warn(f"a truncate event was skipped and `{self.table}` keeps its rows, because {reason}")
        return [each for each in changes if each.op != "t"]

    def _shares_table(self) -> bool:
        states = self._database.execute(f"select state from {quote_table(self._positions)}")
        # They are all in one schema, whether they name it or not.
        tables = [self._database.fold(loads(state)["table"].rpartition(".")[2]) for (state,) in states]
        return tables.count(self._database.fold(self.table.rpartition(".")[2])) > 1

    def _replace_state(self, state: str) -> None:
        sql = f"update {quote_table(self._positions)} set state = {MARK} where pipeline = {MARK} and state = {MARK}"
        if self._database.execute(sql, state, self._context.name, self._state).rowcount != 1:
            raise TransactionError("another runner has changed the position in the database")


class _Table:
    """The target during one transaction.

    `types` has the columns that the pipeline has ever written. A row that lacks one of them sets it to null, because
    many writers leave nulls out of JSON. The other columns of the table keep their values and defaults.
    """

    def __init__(self, database: Database, name: str, key: list[str], written: list[str]) -> None:
        self._database, self._name, self._key = database, quote_table(name), key
        self._existing = {database.fold(column): kind for column, kind in database.columns(name).items()}
        if written and not self._existing:
            raise PipelineError(f"the table `{name}` was dropped", hint=START_AGAIN)
        self.types = {
            name: self._existing[database.fold(name)]
            for name in (*key, *written)
            if database.fold(name) in self._existing
        }

    def has_rows(self) -> bool:
        return bool(self._existing and self._database.execute(f"select 1 from {self._name} limit 1").fetchall())

    def clear(self) -> None:
        if self._existing:
            self._database.execute(f"delete from {self._name}")

    def extend(self, changes: list[Parsed]) -> None:
        """Creates the table or adds columns. A field that has no type and was always null has to wait."""
        database, added = self._database, []
        for row, types, _, _, _ in changes:
            if row.keys() <= self.types.keys():
                continue
            for name in [name for name in row if name not in self.types]:
                if MARK in name or not 0 < len(name.encode()) <= _NAME_BYTES_MAX:
                    raise BadRecordError(f"the field name {name!r} must have 1 to {_NAME_BYTES_MAX} bytes, and no NUL")
                if database.fold(name) in map(database.fold, self.types):
                    raise BadRecordError(f"the field `{name}` differs from another one only in case")
                if database.fold(name) in self._existing:
                    self.types[name] = self._existing[database.fold(name)]
                elif kind := types.get(name) or inferred_type(row[name]):
                    self.types[name] = database.column_type(kind)
                    added.append(f"{quote(name)} {self.types[name]}")
        if self._existing:
            for column in added:
                database.execute(f"alter table {self._name} add column {column}")
        elif added:
            key = f", primary key ({quote(*self._key)})" if self._key else ""
            database.execute(f"create table {self._name} ({', '.join(added)}{key})")

    def insert(self, changes: list[Parsed], conflict: str = "") -> bool:
        """Returns whether all values were known."""
        if changes and not self.types:
            raise BadRecordError("the record has no field with a value")
        if changes:
            insert = f"insert into {self._name} ({quote(*self.types)}) {self._database.overriding}"
            self._database.for_rows(insert, self.types, [each.row for each in changes], conflict)
        return not any(each.unchanged for each in changes)

    def upsert(self, changes: list[Parsed]) -> bool:
        """Applies the last change of each key. Returns whether all values were known."""
        if not changes or not self.types:
            return True
        latest: dict[tuple[str, ...], Parsed] = {}
        for change in changes:
            identity = tuple([str(change.row[name]) for name in self._key])
            earlier = latest.get(identity)
            latest[identity] = _merged(earlier, change) if earlier and change.unchanged else change
        key = quote(*self._key)
        if deleted := [each.row for each in latest.values() if each.op == "d"]:
            types = {name: self.types[name] for name in self._key}
            self._database.for_rows(f"delete from {self._name} where ({key}) in (", types, deleted, ")")
        rest = [each for each in latest.values() if each.op != "d" and not self._update(each)]
        assignments = self._assignments("excluded")
        action = f"update set {assignments}" if assignments else "nothing"
        return self.insert(rest, f"on conflict ({key}) do {action}")

    def _assignments(self, origin: str, unchanged: Sequence[str] = ()) -> str:
        """Leaves out the key, because an identity column cannot be assigned."""
        origins = {name: "stored" if name in unchanged else origin for name in self.types if name not in self._key}
        return ", ".join(f"{quote(name)} = {table}.{quote(name)}" for name, table in origins.items())

    def _update(self, change: Parsed) -> bool:
        """Applies an update that leaves out values. Returns False for other changes, and if the row is missing."""
        if not change.unchanged or change.op != "u":
            return False
        if not (assignments := self._assignments("event", change.unchanged)):
            return False
        types = {name: kind for name, kind in self.types.items() if name not in change.unchanged}
        matches = " and ".join(f"stored.{quote(name)} = event.{quote(name)}" for name in self._key)
        update = f"update {self._name} as stored set {assignments} from ("
        return self._database.for_rows(update, types, [change.row], f") as event where {matches}") > 0


def _merged(earlier: Parsed, change: Parsed) -> Parsed:
    if "d" in (earlier.op, change.op):
        return change
    row = change.row | {name: earlier.row.get(name) for name in change.unchanged}
    unchanged = tuple(name for name in change.unchanged if name in earlier.unchanged)
    return Parsed(row, change.types, earlier.op, unchanged)
