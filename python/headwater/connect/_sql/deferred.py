"""Keeps the changes that a foreign key of PostgreSQL does not allow yet, in the table `headwater_deferred`.

A child row can arrive before its parent, and a parent's deletion before that of its children. Retrying the batch would
not be enough, because the missing change can be later in the same topic. So such a change is stored in the transaction
of its batch, and the sink reads on. A later change of the same key replaces it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from headwater._headwater import Record
from headwater._runtime.dead_letters import place
from headwater.connect._connector import BATCH_BYTES_MAX
from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row
from headwater.connect._sql.database import MARK, Database, for_postgres, quote_table
from headwater.connect._sql.table import Changes, Key

COLUMNS = """pipeline text, key text, change text, reason text, number bigint generated always as identity,
    primary key (pipeline, key), unique (pipeline, number)"""
# Large, because rows that refer to each other in a circle can only be inserted together.
PAGE_ROWS_MAX = 50_000


class Deferred:
    """The deferred changes of one pipeline, in the order of their `number`."""

    def __init__(self, database: Database, table: str, pipeline: str) -> None:
        self._database, self.table, self._pipeline = database, table, pipeline
        self._ours = f"from {quote_table(table)} where pipeline = {MARK}"

    def add(self, changes: Changes, reasons: Mapping[Key, str], types: Mapping[str, str]) -> None:
        rows, entries = [changes[key] for key in reasons], []
        for (key, reason), row, fields in zip(reasons.items(), rows, for_postgres(types, rows), strict=True):
            at = [row.record.topic, row.record.partition, row.record.offset]
            change = {"fields": fields, "op": row.op, "unchanged": row.unchanged, "record": at}
            entries.append([dumps(key), dumps(change), f"{place(row.record)}: {reason}"])
        values = f"select {MARK}, entry->>0, entry->>1, entry->>2 from json_array_elements({MARK}) as entry"
        self._database.execute(f"insert into {quote_table(self.table)} {values}", self._pipeline, dumps(entries))

    def take(self, keys: Iterable[Key], types: Mapping[str, str]) -> Changes:
        """Removes and returns the changes of these keys."""
        sql = f"delete {self._ours} and key = any({MARK}) returning key, change"
        return _changes(self._database.execute(sql, self._pipeline, list(map(dumps, keys))), types)

    def page(self, after: int | None, is_backwards: bool, types: Mapping[str, str]) -> tuple[Changes, int | None]:
        """Returns the changes that follow the number `after`, and the number of the last one."""
        order, follows = ("order by number desc", "<") if is_backwards else ("order by number", ">")
        sized = f"""select *, sum(octet_length(change)) over ({order}) - octet_length(change) as bytes_before
            {self._ours} {"" if after is None else f"and number {follows} {after}"} {order} limit {PAGE_ROWS_MAX}"""
        sql = f"select key, change, number from ({sized}) as page where bytes_before < {BATCH_BYTES_MAX} {order}"
        rows = self._database.execute(sql, self._pipeline).fetchall()
        return _changes(rows, types), rows[-1][2] if rows else None

    def clear(self) -> None:
        self._database.execute(f"delete {self._ours}", self._pipeline)

    def count(self) -> int:
        return int(self._database.execute(f"select count(*) {self._ours}", self._pipeline).fetchone()[0])

    def first_reason(self) -> str:
        rows = self._database.execute(f"select reason {self._ours} order by number limit 1", self._pipeline)
        return "".join(reason for (reason,) in rows)


def _changes(rows: Iterable[Any], types: Mapping[str, str]) -> Changes:
    # `add` has turned the values of JSON columns into their text.
    documents = {name: "jsonb" for name, kind in types.items() if kind in ("json", "jsonb")}
    changes = {}
    for key, text, *_ in rows:
        each = loads(text)
        row = Row(Record(*each["record"]), each["fields"], documents, each["op"], tuple(each["unchanged"]))
        changes[tuple(loads(key))] = row
    return changes
