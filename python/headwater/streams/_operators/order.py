"""Applies the order of changes in several partitions (`_sources/order.py`) to the rows of a table.

Partitions are read at different speeds, so a change can arrive after a later one. A stored row has the times of its
change. A deletion or a truncation leaves no row, so a second store remembers it. A deletion stays there until every
partition has been read past its time. Markers, which a source adds at regular offsets, report how far each partition
has been read. An idle partition never reaches the next such offset. So once it is read to its end, it counts as having
passed the time of every earlier marker.
"""

from __future__ import annotations

from collections.abc import Sequence

import polars as pl

from headwater._sources.order import Order, Truncation
from headwater.streams._operators.rows import END, KEY, START
from headwater.streams._operators.store import ID, UNTIL, Store

# The `time`, `timestamp` and `partition` of a change. The first two are not hidden, because a repartition keeps them.
CHANGED = "__time on table"
WRITTEN = "__timestamp on table"
PARTITION = "@@partition"
PLACE = pl.Schema({CHANGED: pl.Int64(), WRITTEN: pl.Int64(), PARTITION: pl.Int32()})
REMOVALS = pl.Schema({**PLACE, ID: pl.String(), UNTIL: pl.Int64()})
# The action of a marker, and the number of offsets between two markers. An offset that ends a transaction has no row,
# and so gets no marker. The number is a prime, so that transactions of a fixed size cannot end at all these offsets.
PROGRESS = "progress"
PROGRESS_OFFSETS = 4099

_OFFSET = "@@offset"


def _order_columns(rows: pl.DataFrame) -> pl.DataFrame:
    """Returns the columns that `Order` needs. Stored rows have no offset, and deletions have no `UNTIL`."""
    return rows.select(
        partition=PARTITION,
        offset=_OFFSET if _OFFSET in rows else pl.lit(None, pl.Int64),
        time=CHANGED,
        timestamp=WRITTEN,
        is_deletion=pl.col(UNTIL).is_null(),
    )


def after_truncations(rows: pl.DataFrame, truncations: Sequence[Truncation], order: Order) -> pl.DataFrame:
    """Leaves out the changes or stored rows from before a truncation."""
    if not truncations:
        return rows
    return rows.filter(pl.Series(order.survivors(_order_columns(rows).rechunk(), truncations)))


class Removals:
    """The recent deletions of a table, the last truncation of each partition, and how far each has been read."""

    def __init__(self, store: Store, order: Order, *, has_record_keys: bool) -> None:
        """`has_record_keys` says that `KEY` has the bytes of each key as they were sent."""
        self._store = store
        self._order = order
        self._has_record_keys = has_record_keys

    def truncations(self) -> list[Truncation]:
        """Returns the stored truncations. Their offset is -1, because all new changes of their partition are later."""
        rows = self._notes("truncation")[PLACE.names()].rows()
        return [Truncation(partition, -1, time, timestamp) for time, timestamp, partition in rows]

    def in_order(self, changes: pl.DataFrame, stored: pl.DataFrame) -> pl.DataFrame:
        """Returns the changes so that the latest of each key is its last, without those that are already outdated."""
        removed = self._store.find(changes[ID]).join(changes, on=ID, how="semi")
        parts = [changes[[ID, *PLACE, UNTIL, _OFFSET, KEY]], stored[[ID, *PLACE, UNTIL]], removed[[ID, *PLACE]]]
        history = pl.concat(parts, how="diagonal", rechunk=True)
        # Number each key by the index of its first row in `history`.
        key_numbers = history.with_row_index("key").select(pl.col("key").first().over(ID).cast(pl.Int64))
        keys = history[KEY if self._has_record_keys else ID]
        keyed = _order_columns(history).with_columns(key=key_numbers.to_series(), sent_key=keys)
        return changes[pl.Series(self._order.sequence(keyed, keys.item))]

    def update(self, latest: pl.DataFrame, truncations: pl.DataFrame, markers: pl.DataFrame) -> None:
        """Takes the last change of each key in a batch, and its truncations and markers."""
        deletions = latest.filter(pl.col(UNTIL).is_null()).with_columns((pl.col(WRITTEN) + 1).alias(UNTIL))
        notes = pl.concat([_as_notes("truncation", truncations), _as_notes(PROGRESS, markers)])
        ids = pl.concat([latest[ID], notes[ID]])
        old = self._store.get(ids)
        self._store.replace(old, pl.concat([deletions[REMOVALS.names()], notes]))
        if len(markers):
            times = self._notes(PROGRESS)[WRITTEN].to_list()
            has_all_partitions = len(times) == self._order.partition_count
            self._store.expire(min(times) if has_all_partitions else START)

    def _notes(self, kind: str) -> pl.DataFrame:
        ids = pl.Series([f"{kind} {partition}" for partition in range(self._order.partition_count)])
        return self._store.get(ids)


def _as_notes(kind: str, rows: pl.DataFrame) -> pl.DataFrame:
    """Returns the last row of each partition, with an id that no key has."""
    name = pl.concat_str(pl.lit(f"{kind} "), pl.col(PARTITION).cast(pl.String)).alias(ID)
    return rows.filter(pl.col(PARTITION).is_last_distinct()).select(*PLACE, name, pl.lit(END, pl.Int64).alias(UNTIL))
