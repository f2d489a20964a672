"""Finds rows that have appeared behind the position of a polling source, whatever the cause.

Deletes and proper updates only remove rows from behind the position, so their number must never grow. One total would
let a delete hide an insert. The source therefore counts the rows that it passes in 256 buckets, by a hash of their
increasing value and key, and the audit compares these counts with the table.

A recreated table can have the same ids as before. So the audit also compares the content of a few rows.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

from headwater._runtime.waits import waiting
from headwater.connect._json import loads
from headwater.connect._sql.clock import TIME_TEXT
from headwater.connect._sql.database import MARK, Database, Postgres, marks, quote, quote_table

BUCKETS = 256
# An audit reads the whole table, so a table of a million rows gets one every 100 s.
ROWS_PER_SECOND = 10_000
_ROWS_AT_START_MAX = 100_000
_SAMPLE_ROWS = 5
_REPLACED_ROWS_MIN = 3


def bucket(*values: Any) -> int:
    return hashlib.sha256(",".join([str(value) for value in values if value is not None]).encode()).digest()[0]


def digest(row: str) -> str:
    """Hashes a row of JSON. Ignores nulls, so that an added column does not change the result."""
    return _hash([item for item in loads(row).items() if item[1] is not None])


def _hash(value: object) -> str:
    return hashlib.blake2b(repr(value).encode(), digest_size=8).hexdigest()


def _format(value: Any) -> str | None:
    """Describes a value of SQLite. Values with different descriptions may sort in another order than they mean."""
    if not isinstance(value, str):
        return None if value is None else "numbers"
    if found := TIME_TEXT.fullmatch(value):
        return f"times like 2001-02-03{found[1]}04:05:06{found[2] or ''}" if found[1] else "dates"
    return f"text of {len(value)} digits" if value.isdigit() else "text"


class Audit:
    """`order` is the increasing column and the key. `on_loss` gets what was missed, and `warn` what may be missed."""

    def __init__(
        self,
        database: Database,
        table: str,
        order: list[str],
        warn: Callable[[str], None],
        on_loss: Callable[[str], None],
    ) -> None:
        self._database, self._table, self._order, self._warn, self._on_loss = database, table, order, warn, on_loss
        self._column, self._is_first = quote(order[0]), True
        if isinstance(database, Postgres):
            texts = ", ".join(f"{quote(name)}::text" for name in order)
            self._bucket = f"get_byte(sha256(convert_to(concat_ws(',', {texts}), 'UTF8')), 0)"
            self._check_server(database)
        else:
            database.connection.create_function("headwater_bucket", -1, bucket)
            database.connection.create_function("headwater_format", 1, _format)
            self._bucket = f"headwater_bucket({quote(*order)})"

    def _check_server(self, database: Postgres) -> None:
        if database.value("select pg_is_in_recovery()"):
            self._warn("rows that commit late can be missed, because a standby does not show open transactions")
        sql = f"select seqcache > 1 from pg_sequence where seqrelid = pg_get_serial_sequence({MARK}, {MARK})::regclass"
        if database.value(sql, quote_table(self._table), self._order[0]):
            self._warn(f"rows can be missed, because the sequence of `{self._order[0]}` has a `CACHE` above 1")

    def run(self, position: dict[str, Any]) -> dict[str, Any]:
        """Checks the table if that is due, and returns the position with the new findings."""
        is_first, self._is_first = self._is_first, False
        if "last" not in position:
            return position
        rows, found = sum(position["counts"]), dict(position)
        is_small = rows <= (_ROWS_AT_START_MAX if is_first else ROWS_PER_SECOND)
        is_due = is_small or abs(time.time() - position.get("audited", 0)) >= rows / ROWS_PER_SECOND
        with waiting(f"the search for missed rows in `{self._table}`, which a lock may be blocking"):
            if is_due:
                self._check_formats()
                found["counts"] = self._count(position)
            if is_due or is_first:
                found["sample"] = self._sample(position)
        return found | {"audited": time.time()} if is_due and not is_small else found

    def _check_formats(self) -> None:
        if not isinstance(self._database, Postgres):
            sql = f"select distinct headwater_format({self._column}) from {quote_table(self._table)} order by 1 limit 5"
            if len(formats := [each for (each,) in self._database.execute(sql) if each]) > 1:
                self._warn(f"rows can be missed, because `{self._order[0]}` mixes {' and '.join(formats)}")

    def _count(self, position: dict[str, Any]) -> list[int]:
        last = position["last"]
        # Rows with the same value as the position are read again, unless there are too many of them.
        behind, parameters = f"{self._column} < {MARK}", last[:1]
        if position["ties"] is None:
            behind, parameters = f"({quote(*self._order)}) <= ({marks(len(last))})", last
        sql = f"select {self._bucket}, count(*) from {quote_table(self._table)} where {behind} group by 1"
        found = dict(self._database.execute(sql, *parameters).fetchall())
        counts = [found.get(number, 0) for number in range(BUCKETS)]
        if missed := sum(max(0, now - before) for now, before in zip(counts, position["counts"], strict=True)):
            self._on_loss(
                f"missed at least {missed:,} {'row' if missed == 1 else 'rows'} of `{self._table}` that appeared "
                f"behind the position (`{self._order[0]}` = {last[0]}), as after a late commit, a clock or sequence "
                "that went back, or a recreated table"
            )
        return counts

    def _sample(self, position: dict[str, Any]) -> dict[str, str]:
        """Returns the digests of the first and last rows. Their keys include the columns, which may be altered."""
        sample, before, columns = {}, position.get("sample", {}), self._database.columns(self._table)
        last, behind = position["last"][0], set()
        for direction in ("asc", "desc"):
            order = ", ".join(f"{quote(name)} {direction}" for name in self._order)
            rest = f"where {self._column} <= {MARK} order by {order} limit {_SAMPLE_ROWS}"
            with closing(self._database.select(self._table, self._order, rest, last)) as rows:
                for text, at in rows:
                    is_behind = at[0] != last or position["ties"] is None
                    # Include `is_behind`, because a change from before the row fell behind was read, and is no loss.
                    sample[key := _hash((at, columns, is_behind))] = digest(text)
                    if is_behind:
                        behind.add(key)
        compared = sample.keys() & before.keys()
        changed = {key for key in compared if sample[key] != before[key]}
        if changed & behind:
            problem = f"missed changes of rows in `{self._table}` that have kept their `{self._order[0]}`"
            if changed == compared and len(changed) >= _REPLACED_ROWS_MIN:
                self._on_loss(
                    f"{problem}: either the table was recreated, or an update of all compared rows did not set that"
                    " column (to read updates, `increasing` must be a column that each of them sets)"
                )
            else:
                self._warn(f"{problem}: an update did not set that column, or the table was recreated")
        return sample
