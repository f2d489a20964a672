"""Operators with the state of one stream: aggregations, running or in windows, and deduplication."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import polars as pl

from headwater.streams._errors import StateError
from headwater.streams._operators.aggregates import Aggregate, recipe
from headwater.streams._operators.node import Node, Step
from headwater.streams._operators.rows import CLOCK, CLOCK_OFFSET, END, HIDDEN, ORIGIN, TIME, identity, record_key
from headwater.streams._operators.store import ID, UNTIL, Store

_START, _FIRST, _LAST, _ARRIVAL = "@@start", "@@first", "@@last", "@@arrival"
# Hopping windows copy a row once for each of its windows.
COPIES_MAX = 1_000_000


@dataclass(frozen=True)
class Window:
    """Windows that start at the multiples of `every_ms` since 1970."""

    size_ms: int
    every_ms: int
    grace_ms: int
    is_final: bool
    late: str | None = field(repr=False)
    label: str = field(repr=False)


class Aggregation(Node):
    """Keeps one row of partial results for each key, or for each key and open window."""

    def __init__(self, name: str, parent: Node, aggregates: Mapping[str, Aggregate], window: Window | None) -> None:
        self._window = window
        self._recipes = [recipe(aggregate, column, parent.schema) for column, aggregate in aggregates.items()]
        self._groups = [*parent.key, _START] if window else [*parent.key]
        start, instant = pl.col(_START), pl.Datetime("ms", "UTC")
        bounds = {"window_start": start, "window_end": start + window.size_ms} if window else {}
        self._results = [
            *map(pl.col, parent.key),
            *(bound.cast(instant).alias(column) for column, bound in bounds.items()),
            *(each.result for each in self._recipes),
        ]
        self._until = (start + (window.size_ms + window.grace_ms) if window else pl.lit(END + 1)).alias(UNTIL)
        stored = self._partials(parent.empty.with_columns(pl.col(TIME).alias(_START)))
        super().__init__(window.label if window else "agg", [parent], stored.select(self._results).schema, parent.key)
        self.name, self.stores = name, {name: stored.schema}
        self.definition = f"{dict(aggregates)} by {self.key} in {window or 'no window'}"
        self.is_updates, self.is_windowed = not (window and window.is_final), window is not None
        self._record_key = record_key(self.schema, [*self.key, *bounds])
        if window:
            self.span_ms, self.delay_ms, self.topics = window.size_ms + window.grace_ms, window.grace_ms, [window.late]

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        store, window = step.stores[self.name], self._window
        updates = []
        for rows in batches[0].iter_slices(COPIES_MAX * window.every_ms // window.size_ms if window else COPIES_MAX):
            try:
                partials = self._partials(self._assign(step, rows, window) if window else rows)
                if len(stored := store.take(partials)):
                    partials = self._merge(pl.concat([stored, partials]), pl.col(ID, UNTIL).first())
            except pl.exceptions.InvalidOperationError as error:
                raise StateError(
                    f"cannot compute `{self.name}`: {str(error).splitlines()[0]}",
                    hint="if a sum overflows, cast its column to a wider decimal or a float, and reset the job",
                ) from error
            store.add(partials)
            if window and window.every_ms < window.size_ms:
                step.require_memory(store.size_bytes, f"the windows of `{self.name}`", "use a longer `every`")
            updates.append(partials)
        closed = store.expire(step.watermark)
        results = pl.concat([closed.clear(), *updates]) if self.is_updates else closed
        if results.is_empty():
            return self.empty
        if not self.is_updates:
            results = results.sort(_START, *self.key)
        elif window:
            results = results.sort(_START, maintain_order=True)
        time = pl.col(_START) + (window.size_ms - 1) if window else pl.lit(None, pl.Int64)
        absent = (pl.lit(None, HIDDEN[name]).alias(name) for name in (CLOCK_OFFSET, *ORIGIN))
        results = results.select(*self._results, time.alias(TIME), time.alias(CLOCK), *absent)
        return results.with_columns(self._record_key)[self.empty.columns]

    def state(self, stores: Mapping[str, Store]) -> pl.DataFrame:
        return stores[self.name].rows().sort(self._groups).select(self._results)

    def _assign(self, step: Step, rows: pl.DataFrame, window: Window) -> pl.DataFrame:
        """Returns a copy of each row for each of its windows that was open when the row was read."""

        def start_after(time: pl.Expr) -> pl.Expr:
            return (time // window.every_ms + 1) * window.every_ms

        first, first_open = start_after(pl.col(TIME) - window.size_ms), start_after(pl.col(CLOCK) - self.span_ms)
        step.output.late(rows.filter(first < first_open), window.late)
        if window.every_ms == window.size_ms:
            return rows.filter(first >= first_open).with_columns(first.alias(_START))
        starts = pl.int_ranges(pl.max_horizontal(first, first_open), pl.col(TIME) + 1, window.every_ms)
        return rows.with_columns(starts.alias(_START)).explode(_START, empty_as_null=False)

    def _partials(self, rows: pl.DataFrame) -> pl.DataFrame:
        merged = self._merge(rows.select(*self._groups, *(part for each in self._recipes for part in each.partials)))
        return merged.with_columns(identity(merged.schema, self._groups).alias(ID), self._until)

    def _merge(self, partials: pl.DataFrame, *more: pl.Expr) -> pl.DataFrame:
        prepared = partials.with_columns(part for each in self._recipes for part in each.prepare)
        return prepared.group_by(self._groups).agg(*(part for each in self._recipes for part in each.merge), *more)


class Deduplication(Node):
    """Drops a row if the clock of an earlier copy, kept or dropped, is at most `within_ms` away from its own.

    The state has the lowest and the highest clock of the copies in each period of `within_ms`. Copies in one period are
    always close enough, and the closest copy in an adjacent period is one of those two. Remembering only the last copy
    would not work for a partition that is read behind the others.
    """

    def __init__(self, name: str, parent: Node, columns: Sequence[str], within_ms: int | None) -> None:
        super().__init__("deduplicate", [parent], parent.schema, parent.key)
        self._columns = [*dict.fromkeys([*parent.key, *columns])]
        self.name, self.span_ms = name, within_ms or 0
        self.stores = {name: self._periods(self._identified(parent.empty)).schema}
        self.definition = f"within {within_ms} ms"

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        store, (rows,) = step.stores[self.name], batches
        if len(rows):
            copies = self._identified(rows).with_row_index(_ARRIVAL, 1)
            kept = copies.unique(ID, keep="first", maintain_order=True)
            kept = kept.join(store.find(kept[ID]).select(ID), on=ID, how="anti", maintain_order="left")
            if self.span_ms:
                kept = self._without_neighbours(kept, copies, store)
                store.add(self._periods(pl.concat([store.take(copies), copies], how="diagonal")))
                # If the clock has jumped ahead, these rows may be dropped although their event times are far apart.
                behind = copies.filter(pl.col(TIME) + self.span_ms < pl.col(CLOCK))
                step.output.late(behind.join(kept, on=_ARRIVAL, how="anti"), None)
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
