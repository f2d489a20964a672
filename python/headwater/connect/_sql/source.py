"""Polls a table for rows whose increasing column has passed the position.

Two things make a plain `where column > position` miss rows. Transactions commit out of order, so each round first
notes the largest value and then waits for the transactions that are open. And a later row can have the same value as
the position, so the rows with that value are read again and compared with their digests.

`clock.py` keeps a round from reading past the current time, and `audit.py` reports the rows that were still missed.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from itertools import compress, takewhile
from operator import eq
from typing import Any, Literal

from headwater._runtime.waits import sleep
from headwater.connect._connector import (
    BATCH_BYTES_MAX,
    START_AGAIN,
    Batch,
    Context,
    Message,
    PipelineError,
    Source,
    TextMessages,
)
from headwater.connect._sql.audit import Audit, digest, without_audit
from headwater.connect._sql.binary import binary_headers, has_binary
from headwater.connect._sql.clock import Clock
from headwater.connect._sql.connector import DatabaseConnector
from headwater.connect._sql.database import (
    BATCH_ROWS_MAX,
    MARK,
    Database,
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

    It does not see deletions, or versions that were overwritten between two polls. A row with a time in the future
    waits until the clock of the database has reached that time.

    Attributes:
        url: `sqlite:///relative/path`, `sqlite:////absolute/path` or `postgresql://user@host:port/database`.
        password: the password for PostgreSQL.
        table: the name of the table, in PostgreSQL also `schema.table`.
        increasing: a column, ideally indexed, that each insert and update sets to a counter or to the current time.
        topic: the topic to write. A new one keeps every version for 7 days, and the last one of each row for good.
        key: columns that identify a row; by default the primary key. The record key is a JSON object of them.
        time_zone: the zone of times that have no offset, such as "Europe/Berlin". None is the zone of the PostgreSQL
            database, or UTC for SQLite.
        time_unit: the unit of a numeric `increasing` column that holds the time since 1970. None is a counter.
        on_data_loss: "warn" continues after rows have appeared behind the position, which are not read. It also
            starts from the beginning if the topic was copied without the position.
        audit: False turns off the search for such rows, and for updates that have not set `increasing`. It reads the
            table once every 100 s per million rows.
    """

    table: str
    increasing: str
    topic: str
    key: list[str] = field(default_factory=list)
    time_zone: str | None = None
    time_unit: Literal["s", "ms", "us", "ns"] | None = None
    on_data_loss: Literal["fail", "warn"] = "fail"
    audit: bool = True

    lag_unit = "rows"

    def check(self, context: Context) -> None:
        with closing(self._connect()) as database:
            database.first(self.table, self._order(database))
            self._clock(database).passed([])

    def _clock(self, database: Database) -> Clock:
        return Clock(database, self.table, self.increasing, self.time_zone, self.time_unit)

    def _order(self, database: Database) -> list[str]:
        """Returns the increasing column, followed by the key."""
        columns = database.columns(self.table)
        if not columns:
            raise ConfigError(f"the table `{self.table}` does not exist")
        key = self.key or database.primary_key(self.table)
        if not key:
            raise ConfigError(f"`{self.table}` has no primary key", hint="set `key` to the columns that identify a row")
        if missing := [name for name in (self.increasing, *key) if name not in columns]:
            raise ConfigError(f"`{self.table}` has no column `{missing[0]}`", hint=f"it has {', '.join(columns)}")
        return [self.increasing, *key]

    def read(self, context: Context) -> Generator[Batch, None, None]:
        with closing(self._connect()) as database:
            order = self._order(database)
            column = quote(self.increasing)
            clock = self._clock(database)
            position = context.position.get("rows", {"of": order})
            if position["of"] != order:
                raise PipelineError("`increasing` or `key` has changed since the last run", hint=START_AGAIN)
            on_loss = partial(self._on_loss, context)
            audit = Audit(database, self.table, order, context.position, warn=context.warn, on_loss=on_loss)
            context.table_topic(self.topic, True)
            if not self.audit and (entries := without_audit(context.position)):
                yield Batch(position=entries)
            while True:
                if self.audit and (audited := audit.run(position)):
                    yield Batch(position=audited)
                if database.first(self.table, order, f"where {column} is null order by {column}"):
                    context.warn(f"rows whose `{self.increasing}` is null are not read")
                ceiling, ahead = self._ceiling(database, clock, position.get("last", [])[:1])
                if ahead:
                    context.warn(
                        f"rows whose `{self.increasing}` is ahead of the database's clock, or in an hour that will be "
                        "repeated, wait until that time has passed; if the column is in another zone, set `time_zone`"
                    )
                if ceiling is not None:
                    await_transactions(database.open_transactions)
                    position = yield from self._read_to(
                        database, order, position, ceiling, context=context, audit=audit
                    )
                yield Batch(caught_up=True, lag=ahead)
                # There is nothing to acknowledge, so a pipeline that stops needs no further audit.
                sleep(0)

    def _on_loss(self, context: Context, problem: str) -> None:
        if self.on_data_loss == "fail":
            hint = f'give these rows a new `{self.increasing}`, or skip them with `on_data_loss="warn"`. {START_AGAIN}'
            raise PipelineError(problem, hint=hint)
        context.warn(problem)

    def _ceiling(self, database: Database, clock: Clock, last: list[Any]) -> tuple[Any, int]:
        """Returns the largest value that may be read now, or None, and the number of rows above it."""
        column = quote(self.increasing)
        first = partial(database.first, self.table, [self.increasing])
        in_order = f"where {column} is not null order by {column}"
        # Read before the clock, so that a row that is written in between does not seem to be ahead of it.
        highest = first(f"{in_order} desc")
        if not highest:
            return None, 0
        passed, limits = clock.passed(highest + (last or first(in_order)))
        where = f"where {column} <= {MARK}"
        ceiling = first(f"{where} and {passed} order by {column} desc", *highest, *limits) if limits else highest
        if ceiling == highest:
            return ceiling[0], 0
        above = f"and {column} > {MARK}" if ceiling else ""
        sql = f"select count(*) from {quote_table(self.table)} {where} {above}"
        (count,) = database.execute(sql, *highest, *ceiling).fetchone()
        return (ceiling[0] if ceiling else None), count

    def _read_to(
        self,
        database: Database,
        order: list[str],
        position: dict[str, Any],
        ceiling: Any,
        *,
        context: Context,
        audit: Audit,
    ) -> Generator[Batch, None, dict[str, Any]]:
        column = quote(self.increasing)
        left = None
        progress = _Progress(position)
        repeats_ties = bool(position.get("ties"))
        while True:
            where = f"where {column} <= {MARK}"
            parameters = [ceiling]
            if last := progress.last:
                where = f"{where} and {column} >= {MARK}"
                parameters = [ceiling, last[0]]
            if last and not repeats_ties:
                where = f"{where} and ({quote(*order)}) > ({marks(len(order))})"
                parameters = parameters + last
            rest = f"{where} order by {quote(*order)} limit {BATCH_ROWS_MAX + len(progress.sent)}"
            with closing(database.select(self.table, order, rest, *parameters, has_audit=self.audit)) as rows:
                new, keys, fingerprints, is_full = progress.take(rows)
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
            left = max(0, left - len(new))
            position = position | progress.position()
            repeats_ties = False
            entries = {"rows": position}
            if self.audit:
                entries |= audit.add(fingerprints, sum(map(len, new)))
            yield Batch(self._messages(new, keys), entries, lag=left)
            if not is_full:
                return position

    def _messages(self, rows: list[str], keys: list[str]) -> Sequence[Message]:
        if not has_binary(rows):
            return TextMessages(self.topic, rows, keys)
        return [Message(self.topic, row, key, binary_headers(row)) for row, key in zip(rows, keys, strict=True)]


def _count_equal(value: object, values: Iterable[object]) -> int:
    """Returns how many values at the start are equal to this one."""
    return len(list(takewhile(partial(eq, value), values)))


class _Progress:
    """The last row that a round has passed, and the digests of the rows that have the same increasing value."""

    def __init__(self, position: dict[str, Any]) -> None:
        self.last: list[Any] = position.get("last", [])
        # The rows up to `last`; None if they are too many to read again.
        self._ties: list[str] | None = [] if position.get("ties") else None
        # The rows that an earlier round has sent, and this one has not passed yet.
        self.sent = {*(position.get("ties") or ()), *position.get("sent", ())}

    def take(self, rows: Selected) -> tuple[list[str], list[str], list[bytes], bool]:
        """Returns a batch of the rows that were not sent before, their keys and fingerprints, and if it is full."""
        new: list[str] = []
        keys: list[str] = []
        fingerprints: list[bytes] = []
        size = 0
        ties_from = 0
        is_full = False
        for part in rows:
            values = part.order[0]
            tied = _count_equal(self.last[0], values) if self.last else 0
            is_new = [self._is_new(text) for text in part.texts[:tied]] + [True] * (len(values) - tied)
            texts = list(compress(part.texts, is_new))
            new += texts
            keys += compress(part.keys, is_new)
            fingerprints += compress(part.fingerprints, is_new)
            if tied < len(values):
                self._ties = []
                self.sent.clear()
                ties_from = len(new) - _count_equal(values[-1], reversed(values))
            self.last = [column[-1] for column in part.order]
            size += sum(map(len, texts))
            is_full = len(new) >= BATCH_ROWS_MAX or size >= BATCH_BYTES_MAX
            if is_full:
                break
        else:
            self.sent.clear()
        if self._ties is not None and len(self._ties) + len(new) - ties_from + len(self.sent) <= TIES_MAX:
            self._ties += map(digest, new[ties_from:])
        else:
            self._ties = None
        return new, keys, fingerprints, is_full

    def _is_new(self, text: str) -> bool:
        """Passes a row that has the same increasing value as the last one."""
        if not self.sent or (known := digest(text)) not in self.sent:
            return True
        self.sent.remove(known)
        if self._ties is not None:
            self._ties.append(known)
        return False

    def position(self) -> dict[str, Any]:
        ties = None if self._ties is None else list(self._ties)
        return {"last": self.last, "ties": ties, "sent": sorted(self.sent)}
