"""Applies the order of changes in several partitions (`_sources/order.py`) to the rows of a sink.

The runner interleaves partitions by timestamp, which is that order unless timestamps are equal, are event times, or
come from different clocks. This module finds such cases among the recent keys and a sample of the earlier ones. A
sample is enough, because adding partitions moves a large share of all keys.

Each batch adds its keys as one row to the table `headwater_keys`, so a restart forgets nothing. The rows are deleted
when the sink has read the whole topic, because every later record is then newer than those that it has applied.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import blake2b

from headwater._sources.order import Move, Order, Place, Truncation
from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row
from headwater.connect._sql.database import MARK, Database, marks, quote_table
from headwater.connect._sql.table import Key

KEYS_MAX = 100_000
_COLUMNS = "pipeline text, number bigint, keys text, primary key (pipeline, number)"


def place_of(row: Row) -> Place:
    timestamp = row.record.timestamp
    return Place(timestamp if row.source_ms is None else row.source_ms, timestamp, row.record.partition)


def after_truncations(rows: Iterable[Row], truncations: Sequence[Truncation], order: Order) -> list[Row]:
    """Leaves out the changes that these truncations have undone, and the truncations themselves."""

    def follows(row: Row, truncation: Truncation) -> bool:
        if row.record.partition == truncation.partition:
            return row.record.offset > truncation.offset
        # A new truncation is always applied, because it also deletes by offset.
        return row.op == "t" or place_of(row).times >= (truncation.time, truncation.timestamp)

    later = [row for row in rows if all(follows(row, each) for each in truncations)] if truncations else list(rows)
    for each in truncations:
        others = (row for row in later if row.record.partition != each.partition and row.op not in ("d", "t"))
        if any(place_of(row).times == (each.time, each.timestamp) for row in others):
            order.report_tie(each)
    return later


class KeyOrder:
    """Remembers the last change of the last `KEYS_MAX` keys, and of a sample of as many.

    For each batch, call `in_order`, then `store` inside its transaction, and `remember` after the commit.
    `shrink` and `forget` need their own transactions, because that of a batch can be rolled back.
    """

    def __init__(self, database: Database, table: str, pipeline: str) -> None:
        self._database, self._table, self._pipeline = database, table, pipeline
        self._ours = f"from {quote_table(table)} where pipeline = {MARK}"
        # The `Place` of the change and whether it deletes, by the digest of the key. The oldest comes first.
        self.known: dict[str, list[int]] = {}
        self._batch: dict[str, list[int]] = {}
        # The number of stored entries. A key can be in several rows.
        self._stored = 0
        if database.columns(table):
            for (keys,) in database.execute(f"select keys {self._ours} order by number", pipeline):
                self._batch = loads(keys)
                self.remember()

    def in_order(self, batch: Iterable[tuple[Key, Row]], order: Order) -> list[tuple[Key, Row]]:
        """Leaves out the changes that are older than one of their key in another partition."""
        self._batch, kept, moves = {}, [], []
        for key, row in batch:
            digest = blake2b(repr(key).encode(), digest_size=8).hexdigest()
            place, is_deletion = place_of(row), row.op == "d"
            last = self._batch.get(digest) or self.known.get(digest)
            if last and (other := Place(*last[:-1])).partition != place.partition:
                if not (is_deletion and last[-1]):
                    moves.append(Move(row.record.key or key, min(other, place), max(other, place)))
                if other > place:
                    continue
            self._batch[digest] = [*place, is_deletion]
            kept.append((key, row))
        order.check_moves(moves)
        return kept

    def store(self) -> None:
        if not self._batch:
            return
        if not self._stored:
            self._database.create(self._table, _COLUMNS)
        sql = f"insert into {quote_table(self._table)} values ({marks(3)})"
        self._database.execute(sql, self._pipeline, self._stored, dumps(self._batch))

    def remember(self) -> None:
        for digest in self._batch:
            self.known.pop(digest, None)
        self.known |= self._batch
        self._stored, self._batch = self._stored + len(self._batch), {}

    @property
    def is_full(self) -> bool:
        return self._stored >= 3 * KEYS_MAX

    def shrink(self) -> None:
        """Keeps the recent keys, and of the others those with the lowest digests, which are an even sample."""
        digests = list(self.known)
        self._batch = {each: self.known[each] for each in sorted(digests[:-KEYS_MAX])[:KEYS_MAX] + digests[-KEYS_MAX:]}
        self.forget()
        self.store()
        self.remember()

    def forget(self) -> None:
        self._database.execute(f"delete {self._ours}", self._pipeline)
        self.known, self._stored = {}, 0
