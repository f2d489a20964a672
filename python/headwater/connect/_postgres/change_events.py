"""Writes the rows and changes of a PostgreSQL table as Debezium's events, in the JSON of Kafka Connect."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from headwater._headwater import __version__
from headwater._runtime.waits import wait_while
from headwater.connect._connector import Context, Message
from headwater.connect._json import dumps
from headwater.connect._postgres.pgoutput import Relation, Values
from headwater.connect._postgres.types import InexactError, logical, look_up, member
from headwater.connect._sql.database import MARK, Row, quote, quote_table
from headwater.connect._sql.postgres import Postgres

_NO_KEY = b"{}"
_NO_KEY_WITH_SCHEMA = b'{"schema":{"type":"struct","fields":[]},"payload":{}}'
_SNAPSHOT = {"allowed": "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental"}
_SOURCE = [
    *(member(name, "string") for name in ("version", "connector", "name")),
    member("ts_ms", "int64"),
    member("snapshot", logical("string", "data.Enum", parameters=_SNAPSHOT, default="false"), optional=True),
    member("db", "string"),
    member("sequence", "string", optional=True),
    *(member(name, "int64", optional=True) for name in ("ts_us", "ts_ns")),
    *(member(name, "string") for name in ("schema", "table")),
    *(member(name, "int64", optional=True) for name in ("txId", "lsn", "xmin")),
    member("origin", "string", optional=True),
    member("origin_lsn", "int64", optional=True),
]
_BLOCK = [member("id", "string"), member("total_order", "int64"), member("data_collection_order", "int64")]
_ENVELOPE = [
    member("source", logical("struct", "connector.postgresql.Source", fields=_SOURCE)),
    member("transaction", {"type": "struct", "fields": _BLOCK, "name": "event.block", "version": 1}, optional=True),
    member("op", "string"),
    *(member(name, "int64", optional=True) for name in ("ts_ms", "ts_us", "ts_ns")),
]


class Options(NamedTuple):
    """The settings of the source, and the row filter that its publication has for the table."""

    prefix: str
    schemas: bool
    truncates: bool
    row_filter: str


class Transaction(NamedTuple):
    """`fields` is the JSON that its events share. It ends inside `sequence`, before an event's LSN."""

    number: int
    fields: str


def transaction_at(micros: int, number: int, commit_lsn: int) -> Transaction:
    times = f'"ts_ms":{micros // 1000},"ts_us":{micros},"ts_ns":{micros * 1000}'
    return Transaction(number, f'{times},"txId":{number},"sequence":"[\\"{commit_lsn}\\",')


def topic_name(prefix: str, table: str) -> str:
    return re.sub(r"[^A-Za-z0-9._-]", "_", f"{prefix}.{table}")


class Events:
    """Encodes the events of one version of a table. The JSON that they all share is encoded once."""

    def __init__(self, database: Postgres, context: Context, options: Options, relation: Relation) -> None:
        self._database = database
        self._warn = context.warn
        self._options = options
        self.table = f"{relation.schema}.{relation.name}"
        sql = f"""select nspname || '.' || relname, relkind = 'r' from pg_class c, pg_namespace n
            where c.oid = {MARK} and n.oid = relnamespace"""
        found: tuple[str, bool] = database.execute(sql, relation.oid).fetchone() or (self.table, True)
        self._name_now, is_plain = found
        only = "only" if is_plain else ""
        self._from = f"{only} {quote_table(self._name_now)} t"
        self._topic = topic_name(options.prefix, self.table)
        self._types = {name: look_up(database, oid, modifier) for name, oid, modifier in relation.columns}
        self._converters = [(name, kind.convert) for name, kind in self._types.items()]
        # Only the catalog has the order of the key columns. Use it unless the key has changed since this event.
        key = database.index_columns(self._name_now, "indisreplident") or database.primary_key(self._name_now)
        is_current = set(key) == set(relation.identity or key) and set(key) <= self._types.keys()
        self.key = key if is_current else relation.identity
        self._is_compacted = context.table_topic(self._topic, bool(self.key))
        deferrable = database.index_columns(self._name_now, "indisprimary and not indimmediate")
        self._is_deferrable = bool(deferrable) and deferrable == self.key
        self._visible: Transaction | None = None
        source = {"version": f"headwater-{__version__}", "connector": "postgresql", "name": options.prefix}
        source |= {"db": database.connection.info.dbname, "schema": relation.schema, "table": relation.name}
        self._source = dumps(source | dict.fromkeys(("xmin", "origin", "origin_lsn")))[:-1]
        self._key_start = self._value_start = self._end = ""
        if options.schemas:
            key_schema, value_schema = self._schemas()
            self._key_start = f'{{"schema":{dumps(key_schema)},"payload":'
            self._value_start = f'{{"schema":{dumps(value_schema)},"payload":'
            self._end = "}"

    def _schemas(self) -> tuple[dict[str, Any], dict[str, Any]]:
        def struct(name: str, fields: list[dict[str, Any]]) -> dict[str, Any]:
            return {"type": "struct", "fields": fields, "optional": False, "name": f"{self._topic}.{name}"}

        fields = {name: member(name, kind.schema, optional=name not in self.key) for name, kind in self._types.items()}
        rows = [member(name, struct("Value", list(fields.values())), optional=True) for name in ("before", "after")]
        key = struct("Key", [fields[name] for name in self.key])
        value = struct("Envelope", rows + _ENVELOPE) | {"version": 2}
        return key, value

    def _select(self, names: Sequence[str] = ()) -> str:
        """Returns a query for the same text as in the replication stream, which a cast to `text` does not give."""
        texts = (
            f"case when num_nulls({name}) = 0 then concat({name}) end" for name in map(quote, names or self._types)
        )
        return f"select array[{', '.join(texts)}]::text[] from {self._from} where ({self._options.row_filter})"

    def _key_is(self, operator: str) -> str:
        # PostgreSQL cannot infer the type of a parameter that is compared with a composite value.
        values = ", ".join(f"case when false then {quote(name)} else {MARK} end" for name in self.key)
        return f"and ({quote(*self.key)}) {operator} ({values})"

    def key_texts(self, values: Values) -> Row:
        row = dict(zip(self._types, values, strict=True))
        return {name: row[name] for name in self.key}

    def rows(self, after: Row) -> Iterator[Values]:
        """Reads the table in the order of its key. `after` is empty, or what `key_texts` has returned."""
        columns = ", ".join(f"t.{quote(name)}" for name in self.key)
        order = f"order by {columns}" if self.key else ""
        condition = self._key_is(">") if after else ""
        return self._database.arrays(f"{self._select()} {condition} {order}", *after.values())

    def truncated(self, transaction: Transaction, lsn: int) -> list[Message]:
        if not self._options.truncates:
            return []
        # The changes of one transaction have the same time in the database. So readers need the timestamps of the
        # records to tell which changes in other partitions come before the truncation.
        _await_next_millisecond()
        event = self._event("t", None, None, _origin(transaction, lsn, "false"))
        _await_next_millisecond()
        # A compacted topic rejects Debezium's null key. With a key that no row has, it keeps the latest truncation.
        key = _NO_KEY_WITH_SCHEMA if self._options.schemas else _NO_KEY
        return [event._replace(key=key) if self._is_compacted else event]

    def read(self, values: Values, transaction: Transaction, lsn: int, snapshot: str) -> Message:
        """Returns the event for a row of the snapshot."""
        row = self._row(values)
        return self._event("r", None, row, _origin(transaction, lsn, snapshot))

    def changed(
        self, op: str, old: Values | None, new: Values | None, transaction: Transaction, lsn: int
    ) -> list[Message]:
        """Returns the events for a change. A tombstone follows a delete, and a new key is a delete and a create."""
        origin = _origin(transaction, lsn, "false")
        before = None if old is None else self._row(old)
        if new is None:
            deleted = self._event("d", before, None, origin)
            if not self.key:
                return [deleted]
            return [deleted, deleted._replace(value=None), *self._successor(old, transaction, origin)]
        if ... in new:
            new = self._complete(old, new, transaction)
        after = self._row(new)
        if before is None:
            return [self._event(op, None, after, origin)]
        old_key = self._key_of(before)
        new_key = self._key_of(after)
        if old_key == new_key:
            return [self._event(op, before, after, origin)]
        deleted = self._event("d", before, None, origin)._replace(headers=[("__debezium.newkey", new_key)])
        created = self._event("c", None, after, origin)._replace(headers=[("__debezium.oldkey", old_key)])
        return [deleted, deleted._replace(value=None), created, *self._successor(old, transaction, origin)]

    def _successor(self, old: Values | None, transaction: Transaction, origin: str) -> list[Message]:
        """Returns an update with the row that has the key of a deleted row now, if the key is deferrable.

        Two rows can share such a key within a transaction, as in `set id = id + 1`, and the deletion of one would
        remove the other from a copy. The other row need not have an event, so only the table can tell.
        """
        if not self._is_deferrable or old is None:
            return []
        row = self._look_up(list(self._types), list(self.key_texts(old).values()), transaction)
        if not row:
            return []
        after = self._row([row.get(name) for name in self._types])
        return [self._event("u", None, after, origin)]

    def _look_up(self, names: list[str], key: Values, transaction: Transaction) -> Row:
        """Returns the current text of those columns that still exist; nothing if the row does not."""
        # The stream can deliver a commit before other sessions see it, especially with a synchronous standby.
        sql = f"select true from pg_locks where transactionid = '{transaction.number}' and mode = 'ExclusiveLock'"
        if self._visible is not transaction:
            wait_while(lambda: self._database.value(sql), f"transaction {transaction.number} to become visible")
        self._visible = transaction
        existing = self._database.columns(self._name_now).keys()
        names = [name for name in names if name in existing]
        if not names or set(self.key) - existing:
            return {}
        texts = self._database.value(f"{self._select(names)} {self._key_is('=')}", *key)
        return dict(zip(names, texts or (), strict=False))

    def _complete(self, old: Values | None, new: Values, transaction: Transaction) -> Values:
        """Fills in unchanged TOAST values from the old row, or from the table where a placeholder would lose them.

        That is the case under a new key, and in a compacted topic, which removes the earlier event with the value.
        The table may have a newer value, which a later event then repeats.
        """
        before = dict(zip(self._types, old or (), strict=False))
        row = {
            name: (before.get(name) or ...) if text is ... else text
            for name, text in zip(self._types, new, strict=True)
        }
        key = [row[name] for name in self.key]
        needs_all = self._is_compacted or (bool(before) and key != [before[name] for name in self.key])
        names = [name for name in row if row[name] is ... and (needs_all or self._types[name].placeholder() is None)]
        if names and key:
            row |= self._look_up(names, key, transaction)
        return list(row.values())

    def _row(self, values: Values) -> Row:
        row: Row = {}
        for (name, convert), text in zip(self._converters, values, strict=True):
            if text is None:
                row[name] = None
                continue
            try:
                row[name] = self._types[name].placeholder() if text is ... else convert(text)
                if row[name] is None:
                    raise InexactError("an unchanged large value")
            except InexactError as error:
                row[name] = error.substitute
                where = f"`{self.table}.{name}`"
                self._warn(f"{error.what} in {where} was sent {error.sent}, because the format cannot express it")
        return row

    def _key_of(self, row: Row) -> str:
        return dumps({name: row[name] for name in self.key})

    def _event(self, op: str, before: Row | None, after: Row | None, origin: str) -> Message:
        now = str(time.time_ns())
        value = (
            f'{self._value_start}{{"before":{dumps(before) if before else "null"},"after":{dumps(after)},'
            f'"source":{self._source},{origin}}},"transaction":null,"op":"{op}",'
            f'"ts_ms":{now[:-6]},"ts_us":{now[:-3]},"ts_ns":{now}}}{self._end}'
        )
        row = after or before
        key = f"{self._key_start}{self._key_of(row)}{self._end}".encode() if self.key and row else None
        return Message(self._topic, value.encode(), key, timestamp=int(now[:-6]))


def _await_next_millisecond() -> None:
    began_ms = time.time_ns() // 1_000_000
    while time.time_ns() // 1_000_000 == began_ms:
        time.sleep(0.0005)


def _origin(transaction: Transaction, lsn: int, snapshot: str) -> str:
    return f'{transaction.fields}\\"{lsn}\\"]","lsn":{lsn},"snapshot":"{snapshot}"'
