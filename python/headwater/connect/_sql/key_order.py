"""Checks the order of a key's records when they are in several partitions.

The runner interleaves partitions by timestamp. That is the order of writing unless timestamps are equal, are event
times, or come from different clocks. This module finds such cases among the keys that a run has seen recently, and
a sample of the earlier ones. A sample is enough, because adding partitions moves a large share of all keys.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from zlib import crc32

from headwater._headwater import Record, murmur2
from headwater._runtime.dead_letters import place

KEYS_MAX = 100_000


class KeyOrder:
    """Remembers the partition and the timestamp of the last `KEYS_MAX` keys, and of a sample of up to as many."""

    def __init__(self) -> None:
        self.has_moves = False
        self._batch: dict[int, tuple[int, int]] = {}
        self._recent: dict[int, tuple[int, int]] = {}
        self._older: dict[int, tuple[int, int]] = {}
        # The sample has the keys whose hash is a multiple of this.
        self._stride = 1

    def check(self, batch: Iterable[tuple[Hashable, Record]], partition_count: int) -> str | None:
        """Returns why the order of a key is in doubt, or None."""
        self._batch, doubt = {}, None
        for key, record in batch:
            digest = hash(key)
            last = self._batch.get(digest) or self._recent.get(digest) or self._older.get(digest)
            self._batch[digest] = (record.partition, record.timestamp)
            if last and last[0] != record.partition and not doubt:
                self.has_moves = True
                if record.timestamp <= last[1] or _moves_backwards(record, last[0], partition_count):
                    doubt = (
                        f"{place(record)}: its key is also in partition {last[0]}, as after adding partitions, and the"
                        " timestamps do not show reliably which record is newer"
                    )
        return doubt

    def commit(self) -> None:
        """Remembers the batch that was checked last."""
        if len(self._recent) >= KEYS_MAX:
            while len(sample := {key: at for key, at in self._older.items() if key % self._stride == 0}) > KEYS_MAX:
                self._stride *= 2
            self._older, self._recent = sample | self._recent, {}
        self._recent |= self._batch


def _moves_backwards(record: Record, earlier: int, partition_count: int) -> bool:
    """Returns whether adding partitions moves this key only the other way, with the hash of Java or of librdkafka."""
    if record.key is None:
        return False
    hashes = (murmur2(record.key) & 0x7FFFFFFF, crc32(record.key))
    paths = [[value % count for count in range(1, partition_count + 1)] for value in hashes]

    def leads(start: int, end: int) -> bool:
        return any(start in path and end in path[path.index(start) :] for path in paths)

    return leads(record.partition, earlier) and not leads(earlier, record.partition)
