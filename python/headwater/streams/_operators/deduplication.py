"""Drops the copies of rows."""

from __future__ import annotations

from collections.abc import Sequence

import polars as pl

from headwater.streams._operators.node import LateRows, Node, Step
from headwater.streams._operators.rows import CLOCK, END, TIME, identity
from headwater.streams._operators.store import ID, UNTIL, Store

_FIRST = "@@first"
_LAST = "@@last"
_ARRIVAL = "@@arrival"


class Deduplication(Node):
    """Drops a row if the clock of an earlier copy, kept or dropped, is at most `within_ms` away from its own.

    The state has the lowest and the highest clock of the copies in each period of `within_ms`. Copies in one period are
    always close enough, and the closest copy in an adjacent period is one of those two. Remembering only the last copy
    would not work for a partition that is read behind the others.
    """

    def __init__(self, name: str, parent: Node, columns: Sequence[str], within_ms: int | None) -> None:
        super().__init__("deduplicate", [parent], parent.schema, parent.key)
        self._columns = list(dict.fromkeys([*parent.key, *columns]))
        self.name = name
        self.span_ms = within_ms or 0
        self.stores = {name: self._periods(self._identified(parent.empty)).schema}
        self.definition = f"within {within_ms} ms"

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        store = step.stores[self.name]
        (rows,) = batches
        if len(rows):
            copies = self._identified(rows).with_row_index(_ARRIVAL, 1)
            kept = copies.unique(ID, keep="first", maintain_order=True)
            kept = kept.join(store.find(kept[ID]).select(ID), on=ID, how="anti", maintain_order="left")
            if self.span_ms:
                kept = self._without_neighbours(kept, copies, store)
                stored = store.take(copies)
                store.add(self._periods(pl.concat([stored, copies], how="diagonal")))
                # If the clock has jumped ahead, these rows may be dropped although their event times are far apart.
                behind = copies.filter(pl.col(TIME) + self.span_ms < pl.col(CLOCK))
                step.output.late(behind.join(kept, on=_ARRIVAL, how="anti"), LateRows())
            else:
                store.add(self._periods(kept))
            rows = kept[self.empty.columns]
        store.expire(step.watermark)
        return rows

    def _identified(self, rows: pl.DataFrame, shift: int = 0) -> pl.DataFrame:
        period = [pl.col(CLOCK) // self.span_ms + shift] if self.span_ms else []
        bounds = (pl.col(CLOCK).alias(name) for name in (_FIRST, _LAST))
        return rows.with_columns(identity(self.schema, self._columns, *period).alias(ID), *bounds)

    def _periods(self, copies: pl.DataFrame) -> pl.DataFrame:
        """Returns the rows to store."""
        if not self.span_ms:
            return copies.select(ID, *self._columns, pl.lit(END + 1).alias(UNTIL))
        periods = copies.group_by(ID).agg(pl.col(self._columns).first(), pl.min(_FIRST), pl.max(_LAST))
        return periods.with_columns((pl.col(_LAST) + (self.span_ms + 1)).alias(UNTIL))

    def _without_neighbours(self, rows: pl.DataFrame, copies: pl.DataFrame, store: Store) -> pl.DataFrame:
        probes = pl.concat(self._identified(rows, shift).select(ID, CLOCK, _ARRIVAL) for shift in (-1, 1))
        stored = store.find(probes[ID]).select(ID, _FIRST, _LAST, pl.lit(0, pl.get_index_type()).alias(_ARRIVAL))
        dropped = probes.join(pl.concat([stored, copies[stored.columns]]), on=ID).filter(
            pl.col(f"{_ARRIVAL}_right") < pl.col(_ARRIVAL),
            pl.col(CLOCK).is_between(pl.col(_FIRST) - self.span_ms, pl.col(_LAST) + self.span_ms),
        )
        return rows.join(dropped, on=_ARRIVAL, how="anti", maintain_order="left")
