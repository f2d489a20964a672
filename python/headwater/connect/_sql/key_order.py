"""Checks the order of a key's records when they are in several partitions.

The runner interleaves partitions by timestamp. That is the order of writing unless timestamps are equal, are event
times, or come from different clocks. This module finds such cases among the recent keys and a sample of the earlier
ones. A sample is enough, because adding partitions moves a large share of all keys.

Each batch adds its keys as one row to the table `headwater_keys`, so a restart forgets nothing. The rows are deleted
when the sink has read the whole topic, because every later record is then newer than those that it has applied.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from zlib import crc32

from headwater._headwater import Record, murmur2
from headwater._runtime.dead_letters import place
from headwater.connect._json import dumps, loads
from headwater.connect._sql.database import MARK, Database, marks, quote_table

KEYS_MAX = 100_000
_COLUMNS = "pipeline text, number bigint, keys text, primary key (pipeline, number)"


class KeyOrder:
    """Remembers the partition and the timestamp of the last `KEYS_MAX` keys, and of a sample of as many.

    For each batch, call `check`, then `store` inside its transaction, and `remember` after the commit.
    `shrink` and `forget` need their own transactions, because that of a batch can be rolled back.
    """

    def __init__(self, database: Database, table: str, pipeline: str) -> None:
        self._database, self._table, self._pipeline = database, table, pipeline
        self._ours = f"from {quote_table(table)} where pipeline = {MARK}"
        self.has_moves = False
        # By the digest of the key, the oldest first.
        self.known: dict[str, list[int]] = {}
        self._batch: dict[str, list[int]] = {}
        # The number of stored entries. A key can be in several rows.
        self._stored = 0
        if database.columns(table):
            for (keys,) in database.execute(f"select keys {self._ours} order by number", pipeline):
                self._batch = loads(keys)
                self.remember()

    def check(self, batch: Iterable[tuple[object, Record]], partition_count: int) -> str | None:
        """Returns why the order of a key is in doubt, or None."""
        self._batch, doubt = {}, None
        for key, record in batch:
            digest = blake2b(repr(key).encode(), digest_size=8).hexdigest()
            last = self._batch.get(digest) or self.known.get(digest)
            self._batch[digest] = [record.partition, record.timestamp]
            if last and last[0] != record.partition and not doubt:
                self.has_moves = True
                if record.timestamp <= last[1] or _moves_backwards(record, last[0], partition_count):
                    doubt = (
                        f"{place(record)}: its key is also in partition {last[0]}, as after adding partitions, and the"
                        " timestamps do not show reliably which record is newer"
                    )
        return doubt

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


def _moves_backwards(record: Record, earlier: int, partition_count: int) -> bool:
    """Returns whether adding partitions moves this key only the other way, with the hash of Java or of librdkafka."""
    if record.key is None:
        return False
    hashes = (murmur2(record.key) & 0x7FFFFFFF, crc32(record.key))
    paths = [[value % count for count in range(1, partition_count + 1)] for value in hashes]

    def leads(start: int, end: int) -> bool:
        return any(start in path and end in path[path.index(start) :] for path in paths)

    return leads(record.partition, earlier) and not leads(earlier, record.partition)
