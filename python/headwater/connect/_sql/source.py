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

from headwater.connect._connector import (
    BATCH_BYTES_MAX,
    BATCH_RECORDS_MAX,
    START_AGAIN,
    Batch,
    Context,
    Message,
    PipelineError,
    Source,
)
from headwater.connect._json import loads
from headwater.connect._sql.database import (
    MARK,
    Database,
    DatabaseConnector,
    Selected,
    await_transactions,
    marks,
    quote,
    quote_table,
)
from headwater.errors import ConfigError

TIES_MAX = 1000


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
            database.first(self.table, self._order(database))

    def _order(self, database: Database) -> list[str]:
        """Returns the increasing column, followed by the key."""
        if not (columns := database.columns(self.table)):
            raise ConfigError(f"the table `{self.table}` does not exist")
        if not (key := self.key or database.primary_key(self.table)):
            raise ConfigError(f"`{self.table}` has no primary key", hint="set `key` to the columns that identify a row")
        if missing := [name for name in (self.increasing, *key) if name not in columns]:
            raise ConfigError(f"`{self.table}` has no column `{missing[0]}`", hint=f"it has {', '.join(columns)}")
        return [self.increasing, *key]

    def read(self, context: Context) -> Generator[Batch, None, None]:
        with closing(self._connect()) as database:
            order, column = self._order(database), quote(self.increasing)
            position = context.position.get("rows", {"of": [self.table, *order]})
            if position["of"] != [self.table, *order]:
                raise PipelineError("`table`, `increasing` or `key` has changed since the last run", hint=START_AGAIN)
            while True:
                if database.first(self.table, order, f"where {column} is null"):
                    context.warn(f"rows whose `{self.increasing}` is null are not read")
                if newest := database.first(self.table, order, f"where {column} is not null order by {column} desc"):
                    await_transactions(database.open_transactions)
                    position = yield from self._read_to(database, order, position, newest[0], context)
                yield Batch(caught_up=True)

    def _read_to(
        self, database: Database, order: list[str], position: dict[str, Any], ceiling: Any, context: Context
    ) -> Generator[Batch, None, dict[str, Any]]:
        column, left, progress = quote(self.increasing), None, _Progress(position)
        repeats_ties = bool(position.get("ties"))
        while True:
            where, parameters = f"where {column} <= {MARK}", [ceiling]
            if last := progress.last:
                where, parameters = f"{where} and {column} >= {MARK}", [ceiling, last[0]]
            if last and not repeats_ties:
                where, parameters = f"{where} and ({quote(*order)}) > ({marks(len(order))})", parameters + last
            rest = f"{where} order by {quote(*order)} limit {BATCH_RECORDS_MAX + len(progress.sent)}"
            with closing(database.select(self.table, order, rest, *parameters)) as rows:
                new, is_full = progress.take(rows)
            if not new:
                if last and last is progress.last and left is None and ceiling != last[0]:
                    context.warn(
                        f"the largest `{self.increasing}` fell below {last[0]}; new rows below that are not read"
                    )
                return position
            if not is_full:
                left = 0
            elif left is None:
                sql = f"select count(*) from {quote_table(self.table)} {where}"
                (left,) = database.execute(sql, *parameters).fetchone()
            left, position, repeats_ties = max(0, left - len(new)), position | progress.position(), False
            keys = ({name: row[name] for name in order[1:]} for row in map(loads, new))
            yield Batch(
                [Message(self.topic, *pair) for pair in zip(new, keys, strict=True)], {"rows": position}, lag=left
            )
            if not is_full:
                return position


class _Progress:
    """The last row that a round has passed, and the digests of the rows that have the same increasing value."""

    def __init__(self, position: dict[str, Any]) -> None:
        self.last: list[Any] = position.get("last", [])
        # The rows up to `last`; None if they are too many to read again.
        self._ties: list[str] | None = [] if position.get("ties") else None
        # The rows that an earlier round has sent, and this one has not passed yet.
        self.sent = {*(position.get("ties") or ()), *position.get("sent", ())}

    def take(self, rows: Selected) -> tuple[list[str], bool]:
        """Returns a batch of the rows that were not sent before, and whether it is full."""
        new: list[str] = []
        size, ties_from, is_full = 0, 0, False
        for text, at in rows:
            if at[:1] != self.last[:1]:
                self._ties, self.sent, ties_from = [], set(), len(new)
            self.last = at
            if self.sent and (digest := _digest(text)) in self.sent:
                self.sent.remove(digest)
                if self._ties is not None:
                    self._ties.append(digest)
                continue
            new.append(text)
            size += len(text)
            if is_full := len(new) >= BATCH_RECORDS_MAX or size >= BATCH_BYTES_MAX:
                break
        else:
            self.sent.clear()
        if self._ties is not None and len(self._ties) + len(new) - ties_from + len(self.sent) <= TIES_MAX:
            self._ties += map(_digest, new[ties_from:])
        else:
            self._ties = None
        return new, is_full

    def position(self) -> dict[str, Any]:
        return {"last": self.last, "ties": self._ties and list(self._ties), "sent": sorted(self.sent)}


def _digest(row: str) -> str:
    """Ignores nulls, so that an added column does not change the digest."""
    values = [item for item in loads(row).items() if item[1] is not None]
    return hashlib.blake2b(repr(values).encode(), digest_size=8).hexdigest()
