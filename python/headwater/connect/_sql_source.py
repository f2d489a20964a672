"""Polls a table for rows whose increasing column has passed the position.

Two things make a plain `where column > position` miss rows. Transactions commit out of order, so each round first
notes the largest value and then waits for the transactions that are open. And a later row can have the same value as
the position, so the rows with that value are read again and compared with their digests.
"""

from __future__ import annotations

import hashlib
from collections.abc import Generator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

from headwater.connect._connector import BATCH_RECORDS_MAX, START_AGAIN, Batch, Context, Message, PipelineError, Source
from headwater.connect._database import MARK, Database, DatabaseConnector, await_transactions, marks, quote, quote_table
from headwater.connect._json import loads
from headwater.errors import ConfigError

TIES_MAX = 1000
assert TIES_MAX < BATCH_RECORDS_MAX, "a batch must get past the rows that are read again"


@dataclass(kw_only=True)
class SqlSource(DatabaseConnector, Source):
    """Sends the new and changed rows of a table or view as JSON, each version that it sees exactly once.

    It does not see deletions, or versions that were overwritten between two polls.

    Attributes:
        url: `sqlite:///relative/path`, `sqlite:////absolute/path` or `postgresql://user@host:port/database`.
        password: the password for PostgreSQL.
        table: the name of the table, in PostgreSQL also `schema.table`.
        increasing: a column, ideally indexed, that each insert and update sets to a counter or to the current time.
        topic: the topic to write.
        key: columns that identify a row; by default the primary key. The record key is a JSON object of them.
    """

    table: str
    increasing: str
    topic: str
    key: list[str] = field(default_factory=list)

    lag_unit = "rows"

    def check(self, name: str) -> None:
        with closing(self._connect()) as database:
            database.select(self.table, self._order(database), "limit 1")

    def _order(self, database: Database) -> list[str]:
        """Returns the increasing column, followed by the key."""
        if not (columns := database.columns(self.table)):
            raise ConfigError(f"the table `{self.table}` does not exist")
        if not (key := self.key or database.primary_key(self.table)):
            raise ConfigError(f"`{self.table}` has no primary key\nhint: set `key` to the columns that identify a row")
        if missing := [name for name in (self.increasing, *key) if name not in columns]:
            raise ConfigError(f"`{self.table}` has no column `{missing[0]}`\nhint: it has {', '.join(columns)}")
        return [self.increasing, *key]

    def read(self, context: Context) -> Generator[Batch, None, None]:
        with closing(self._connect()) as database:
            order, column = self._order(database), quote(self.increasing)
            position = context.position.get("rows", {"of": [self.table, *order]})
            if position["of"] != [self.table, *order]:
                raise PipelineError(f"`table`, `increasing` or `key` has changed since the last run\n{START_AGAIN}")
            while True:
                if database.select(self.table, order, f"where {column} is null limit 1"):
                    context.warn(f"rows whose `{self.increasing}` is null are not read")
                newest = database.select(
                    self.table, order, f"where {column} is not null order by {column} desc limit 1"
                )
                if newest:
                    yield from await_transactions(database.open_transactions, context)
                    position = yield from self._read_to(database, order, position, newest[0][1][0], context)
                yield Batch(caught_up=True)

    def _read_to(
        self, database: Database, order: list[str], position: dict[str, Any], ceiling: Any, context: Context
    ) -> Generator[Batch, None, dict[str, Any]]:
        column, left = quote(self.increasing), None
        while True:
            last, ties = position.get("last"), position.get("ties")
            where, parameters = f"where {column} <= {MARK}", [ceiling]
            if last:
                where, parameters = f"{where} and {column} >= {MARK}", [ceiling, last[0]]
            if last and not ties:
                where, parameters = f"{where} and ({quote(*order)}) > ({marks(len(order))})", parameters + last
            rows = database.select(
                self.table, order, f"{where} order by {quote(*order)} limit {BATCH_RECORDS_MAX}", *parameters
            )
            if last and not rows and ceiling != last[0]:
                context.warn(f"the largest `{self.increasing}` fell below {last[0]}; new rows below that are not read")
            seen = set(ties or ())
            new = [text for text, at in rows if not (last and at[0] == last[0] and _digest(text) in seen)]
            if not new:
                return position
            if len(rows) < BATCH_RECORDS_MAX:
                left = len(new)
            elif left is None:
                (left,) = database.execute(
                    f"select count(*) from {quote_table(self.table)} {where}", *parameters
                ).fetchone()
            left = max(0, left - len(new))
            end = rows[-1][1]
            tied = [text for text, at in rows if at[0] == end[0]]
            has_too_many = len(tied) > TIES_MAX or (last and not ties and last[0] == end[0])
            position = position | {"last": end, "ties": None if has_too_many else list(map(_digest, tied))}
            keys = ({name: row[name] for name in order[1:]} for row in map(loads, new))
            yield Batch(
                [Message(self.topic, *pair) for pair in zip(new, keys, strict=True)], {"rows": position}, lag=left
            )


def _digest(row: str) -> str:
    """Ignores nulls, so that an added column does not change the digest."""
    values = [item for item in loads(row).items() if item[1] is not None]
    return hashlib.blake2b(repr(values).encode(), digest_size=8).hexdigest()
