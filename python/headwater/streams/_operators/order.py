"""Applies the order of changes in several partitions (`_sources/order.py`) to the rows of a table.

Partitions are read at different speeds, so a change can arrive after a later one. A stored row has the times of its
change. A deletion or a truncation leaves no row, so a second store remembers it. A deletion stays there until every
partition has been read past its time, which a marker tells now and then. A partition that is read to its end has passed
the time of every earlier marker, so an idle one does not keep deletions there.
"""

from __future__ import annotations

from collections.abc import Iterable

import polars as pl

from headwater._sources.order import MOVES_CHECKED_MAX, ChangeTime, Move, Order, Truncation
from headwater.streams._operators.rows import END, KEY, START
from headwater.streams._operators.store import ID, UNTIL, Store

# The columns with the fields of a `ChangeTime`. The first two are not hidden, because they pass through a repartition.
CHANGED, WRITTEN, PARTITION = "__time on table", "__timestamp on table", "@@partition"
PLACE = pl.Schema({CHANGED: pl.Int64(), WRITTEN: pl.Int64(), PARTITION: pl.Int32()})
REMOVALS = pl.Schema({**PLACE, ID: pl.String(), UNTIL: pl.Int64()})
# The action of a marker, and how many offsets lie between two. This is a prime, so that no pattern of transactions
# takes all these offsets.
PROGRESS, PROGRESS_OFFSETS = "progress", 4099

_IS_LIVE, _WINNER = "@@is live", "@@winner"


def after_truncations(rows: pl.DataFrame, truncations: Iterable[Truncation], order: Order) -> pl.DataFrame:
    """Leaves out the rows from before a truncation. Stored rows have no offsets, and precede every change."""
    time, timestamp = pl.col(CHANGED), pl.col(WRITTEN)
    offset = pl.col("@@offset") if "@@offset" in rows else pl.lit(-1)
    truncations = list(truncations)
    for each in truncations:
        is_later = pl.when(time == each.time).then(timestamp >= each.timestamp).otherwise(time > each.time)
        rows = rows.filter(pl.when(pl.col(PARTITION) == each.partition).then(offset > each.offset).otherwise(is_later))
    for each in truncations:
        is_tie = (time == each.time) & (timestamp == each.timestamp) & (pl.col(PARTITION) != each.partition)
        if len(rows.filter(is_tie, pl.col(UNTIL).is_not_null())):
            order.report_tie(each)
    return rows


class Removals:
    """The recent deletions of a table, the last truncation of each partition, and how far each has been read."""

    def __init__(self, store: Store, order: Order, *, has_record_keys: bool) -> None:
        """`has_record_keys` says that `KEY` has the bytes of each key as they were sent."""
        self._store, self._order, self._has_record_keys = store, order, has_record_keys

    def truncations(self) -> list[Truncation]:
        """Returns the stored ones. All changes that still arrive from their own partitions follow them."""
        rows = self._notes("truncation")[PLACE.names()].rows()
        return [Truncation(partition, -1, time, timestamp) for time, timestamp, partition in rows]

    def in_order(self, changes: pl.DataFrame, stored: pl.DataFrame) -> pl.DataFrame:
        """Returns the changes so that the latest of each key is its last, without those that are already outdated."""
        columns = [ID, *PLACE]
        removed = self._store.find(changes[ID]).join(changes, on=ID, how="semi")
        known = pl.concat(
            [
                stored.select(*columns, pl.lit(True).alias(_IS_LIVE)),
                removed.select(*columns, pl.lit(False).alias(_IS_LIVE)),
            ]
        )
        places = pl.concat([known, changes.select(*columns, pl.col(UNTIL).is_not_null().alias(_IS_LIVE))])
        last = places.filter(pl.struct(ID, PARTITION).is_last_distinct())
        moved = last.filter(pl.col(ID).is_duplicated()).sort(ID, *PLACE)
        if moved.is_empty():
            return changes
        self._check_moves(moved, changes)

        winners = moved.filter(pl.col(ID).is_last_distinct()).select(ID, PARTITION)
        changes = changes.join(winners.rename({PARTITION: _WINNER}), on=ID, how="left", maintain_order="left")
        has_lost = (pl.col(_WINNER) != pl.col(PARTITION)).fill_null(False)
        # An earlier change may have a value that the latest one leaves out, unless the stored row is later too.
        has_stored_winner = winners.join(known, on=[ID, PARTITION], how="semi")[ID]
        changes = changes.filter(~(has_lost & pl.col(ID).is_in(has_stored_winner.implode())))
        return changes.sort(pl.when(has_lost).then(CHANGED).otherwise(END), maintain_order=True).drop(_WINNER)

    def update(self, latest: pl.DataFrame, truncations: pl.DataFrame, markers: pl.DataFrame) -> None:
        """Takes the last change of each key in a batch, and its truncations and markers."""
        deletions = latest.filter(pl.col(UNTIL).is_null()).with_columns((pl.col(WRITTEN) + 1).alias(UNTIL))
        notes = pl.concat([_as_notes("truncation", truncations), _as_notes(PROGRESS, markers)])
        ids = pl.concat([latest[ID], notes[ID]])
        old = self._store.get(ids)
        self._store.replace(old, pl.concat([deletions[REMOVALS.names()], notes]))
        if len(markers):
            times = self._notes(PROGRESS)[WRITTEN].to_list()
            self._store.expire(min(times) if len(times) == self._order.partition_count else START)

    def _notes(self, kind: str) -> pl.DataFrame:
        ids = pl.Series([f"{kind} {partition}" for partition in range(self._order.partition_count)])
        return self._store.get(ids)

    def _check_moves(self, moved: pl.DataFrame, changes: pl.DataFrame) -> None:
        """Takes the last change in each partition, sorted by key and place."""
        pairs = moved.with_columns(pl.col(_IS_LIVE, *PLACE).shift().name.suffix(" before"))
        pairs = pairs.filter(pl.col(ID).is_last_distinct()).filter(pl.col(_IS_LIVE) | pl.col(f"{_IS_LIVE} before"))
        is_tie = pl.all_horizontal(pl.col(name) == pl.col(f"{name} before") for name in (CHANGED, WRITTEN))
        pairs = pairs.sort(is_tie, descending=True).head(MOVES_CHECKED_MAX)
        pairs = pairs.join(changes[[ID, KEY]].unique(ID), on=ID, maintain_order="left")
        keys = pairs[KEY if self._has_record_keys else ID]
        earlier, later = pairs[[f"{name} before" for name in PLACE]].rows(), pairs[PLACE.names()].rows()
        moves = zip(keys, earlier, later, strict=True)
        self._order.check_moves(Move(key, ChangeTime(*old), ChangeTime(*new)) for key, old, new in moves)


def _as_notes(kind: str, rows: pl.DataFrame) -> pl.DataFrame:
    """Returns the last row of each partition, with an id that no key has."""
    name = pl.concat_str(pl.lit(f"{kind} "), pl.col(PARTITION).cast(pl.String)).alias(ID)
    return rows.filter(pl.col(PARTITION).is_last_distinct()).select(*PLACE, name, pl.lit(END, pl.Int64).alias(UNTIL))
