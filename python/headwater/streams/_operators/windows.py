"""Operators with the state of one stream: aggregations, running or in windows, and deduplication."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import polars as pl

from headwater.streams._errors import StateError
from headwater.streams._operators.aggregates import Aggregate, recipe
from headwater.streams._operators.node import Node, Step
from headwater.streams._operators.rows import CLOCK, END, HIDDEN, ORIGIN, TIME, identity, record_key
from headwater.streams._operators.store import ID, UNTIL, Store

_START = "@@start"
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
        self.is_updates = not (window and window.is_final)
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
                    f"cannot compute `{self.name}`: {str(error).splitlines()[0]}\n"
                    "hint: if a sum overflows, cast its column to a wider decimal or a float, and reset the job"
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
        origin = (pl.lit(None, HIDDEN[name]).alias(name) for name in ORIGIN)
        return results.select(*self._results, time.alias(TIME), time.alias(CLOCK), record_key(self.key), *origin)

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
    """Remembers the first copy of a row in each period of `within_ms`, and compares it with the adjacent periods.

    Remembering only the last copy would drop rows of a partition that is read behind the others.
    """

    def __init__(self, name: str, parent: Node, columns: Sequence[str], within_ms: int | None) -> None:
        super().__init__("deduplicate", [parent], parent.schema, parent.key)
        self._columns = [*dict.fromkeys([*parent.key, *columns])]
        self.name, self.span_ms = name, within_ms or 0
        self.stores = {name: self._identified(parent.empty).select(*self._columns, CLOCK, ID, UNTIL).schema}
        self.definition = f"within {within_ms} ms"

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        store, (rows,) = step.stores[self.name], batches
        if len(rows):
            rows = self._identified(rows).unique(ID, keep="first", maintain_order=True)
            rows = rows.join(store.find(rows[ID]), on=ID, how="anti", maintain_order="left")
            passed = self._without_neighbours(rows, store) if self.span_ms else rows
            store.add(rows)
            rows = passed[self.empty.columns]
        store.expire(step.watermark)
        return rows

    def _identified(self, rows: pl.DataFrame, shift: int = 0) -> pl.DataFrame:
        period = [pl.col(CLOCK) // self.span_ms + shift] if self.span_ms else []
        until = pl.col(CLOCK) + (self.span_ms + 1) if self.span_ms else pl.lit(END + 1)
        return rows.with_columns(identity(self.schema, self._columns, *period).alias(ID), until.alias(UNTIL))

    def _without_neighbours(self, rows: pl.DataFrame, store: Store) -> pl.DataFrame:
        rows = rows.with_row_index("@@arrival", 1)
        probes = pl.concat(self._identified(rows, shift).select(ID, CLOCK, "@@arrival") for shift in (-1, 1))
        stored = store.find(probes[ID]).select(ID, CLOCK, pl.lit(0, pl.get_index_type()).alias("@@arrival"))
        copies = probes.join(pl.concat([stored, rows[probes.columns]]), on=ID).filter(
            pl.col("@@arrival_right") < pl.col("@@arrival"),
            (pl.col(CLOCK) - pl.col(f"{CLOCK}_right")).abs() <= self.span_ms,
        )
        return rows.join(copies, on="@@arrival", how="anti", maintain_order="left")
