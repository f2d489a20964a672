"""The operators behind `agg` and `top`. They form groups by key and window, and keep a summary of each.

`Aggregation` has fixed groups that only gain rows, and `Sessions` merges groups. `Subtraction` and `Reaggregation` also
remove rows.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._errors import StateError
from headwater.streams._operators.aggregates import is_included, is_new_column
from headwater.streams._operators.node import Node, Output, Step
from headwater.streams._operators.rows import (
    CLOCK,
    CLOCK_OFFSET,
    END,
    HIDDEN,
    ORIGIN,
    RESULT,
    START,
    TIME,
    identity,
    record_key,
    storable,
)
from headwater.streams._operators.store import BUCKET, ID, UNTIL, Store, id_in, with_new_ids
from headwater.streams._operators.summaries import Summary
from headwater.streams._operators.windows import BOUNDS, COPIES_MAX, WINDOW_END, WINDOW_START, Window

_ALL = "@@all"
_ROW = "@@row"
_SESSION = "@@session"
_SIZE = "@@size"


class _Change(NamedTuple):
    """The merged partial results of the groups that a step has changed."""

    before: pl.DataFrame
    after: pl.DataFrame
    # The groups of final windows that have begun and closed in this step. No store has them.
    closed: pl.DataFrame | None = None


class Grouping(Node, ABC):
    """Turns the groups that have changed or closed into results."""

    def __init__(self, name: str, parent: Node, summary: Summary, window: Window | None) -> None:
        self._summary = summary
        self._window = window
        shown = {column: pl.col(column) for column in parent.key}
        if window is None:
            self._groups = list(parent.key) or [_ALL]
            self._until = pl.lit(END + 1).alias(UNTIL)
            label = summary.label
        else:
            self._groups = [*parent.key, *BOUNDS.values()]
            self._until = (pl.col(WINDOW_END) + window.delay_ms).alias(UNTIL)
            label = f"{window.label}, {summary.label}" if summary.key else window.label
            instant = pl.Datetime("ms", window.time_zone)
            shown |= {column: pl.col(bound).cast(instant).alias(column) for column, bound in BOUNDS.items()}
        self._columns = [*shown.values(), *summary.columns]
        names = [column.meta.output_name() for column in self._columns]
        if twice := [column for column in names if names.count(column) > 1]:
            raise MisuseError(f"the result would have two columns `{twice[0]}`", hint="rename one, or drop it first")

        marks = (pl.lit(False).alias(is_new_column(column)) for column in summary.distinct)
        self._no_rows = self._assign(parent.empty, Output()).with_columns(marks)
        self._no_groups = self._merge(self._partials(self._no_rows))
        super().__init__(label, [parent], self._visible(self._no_groups).schema, parent.key)
        self.name = name
        self.definition = f"{summary.definition} by {self.key} in {window or 'no window'}"
        self.result_key = (*shown, *summary.key)
        self.is_windowed = window is not None
        self.is_single = self.needs_grace = False
        self.updaters = [] if window and window.is_final else [self]
        self.has_deletions = summary.can_shrink or not isinstance(self, Aggregation)
        self.has_several_results = summary.has_several_results
        self._identifiers = [record_key(self.schema, self.result_key, is_result=True)]
        if self.updaters:
            self._identifiers.append((name + identity(self.schema, self.result_key)).alias(RESULT))
        self.stores = self._store_schemas()
        if window:
            self.span_ms = window.reach_ms + window.delay_ms
            self.delay_ms = window.delay_ms
            self.topics = [window.late.topic]

    @abstractmethod
    def _store_schemas(self) -> dict[str, pl.Schema]:
        """Returns the schemas of the stores. The first has the name of the operator."""

    @abstractmethod
    def _apply(self, step: Step, rows: pl.DataFrame) -> _Change | None:
        """Adds a batch to the stores."""

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        try:
            change = self._apply(step, batches[0])
        except pl.exceptions.InvalidOperationError as error:
            raise StateError(
                f"cannot compute `{self.name}`: {str(error).splitlines()[0]}",
                hint="if a sum overflows, cast its column to a wider decimal or a float, and reset the job",
            ) from error
        expired = []
        for name in self.stores:
            expired.append(step.stores[name].expire(step.watermark))
        if not self.updaters:
            # The first store has the groups, which expire when their window closes.
            closed = expired[0]
            if change and change.closed is not None:
                closed = pl.concat([closed[change.closed.columns], change.closed])
            return self._results(closed)
        return self._updates(step, change.before, change.after) if change else self.empty

    def state(self, stores: Mapping[str, Store]) -> pl.DataFrame:
        return self._visible(self._merge(stores[self.name].rows()).sort(self._groups))

    def _updates(self, step: Step, before: pl.DataFrame, after: pl.DataFrame) -> pl.DataFrame:
        """Returns the new results, and announces those that they replace or that are gone."""
        results = replaced = self._results(after)
        if self.has_deletions or self._summary.key:
            old = self._results(before)
            content = identity(self.schema, self.schema.names())
            gone = old.join(results, on=RESULT, how="anti")
            results = results.filter(~content.is_in(old.select(content).to_series().implode()))
            replaced = pl.concat([gone, results])
        step.replaced[self] = replaced[[RESULT, *self.key]]
        return results

    def _results(self, merged: pl.DataFrame) -> pl.DataFrame:
        if merged.is_empty():
            return self.empty
        if self._window:
            merged = merged.sort(WINDOW_END, *self.key, WINDOW_START)
        time = pl.col(WINDOW_END) - 1 if self._window else pl.lit(None, pl.Int64)
        absent = (pl.lit(None, HIDDEN[name]).alias(name) for name in (CLOCK_OFFSET, RESULT, *ORIGIN))
        results = self._visible(merged, time.alias(TIME), time.alias(CLOCK), *absent)
        return results.with_columns(self._identifiers)[self.empty.columns]

    def _visible(self, merged: pl.DataFrame, *more: pl.Expr) -> pl.DataFrame:
        return self._summary.expand(merged).select(*self._columns, *more)

    def _assign(self, rows: pl.DataFrame, output: Output) -> pl.DataFrame:
        if self._window:
            return self._window.assign(rows, output)
        return rows.with_columns(pl.lit(0).alias(_ALL)) if _ALL in self._groups else rows

    def _partials(self, rows: pl.DataFrame, *more: str | pl.Expr) -> pl.DataFrame:
        return rows.select(*self._groups, *self._summary.partials, *more)

    def _merge(self, partials: pl.DataFrame) -> pl.DataFrame:
        return self._summary.merge(partials, self._groups)

    def _bucket(self) -> pl.Expr:
        return identity(self.parents[0].schema, self.key).alias(BUCKET)


class Aggregation(Grouping):
    """Keeps one partial result for each key, or for each key and open window.

    The values of distinct counts are rows of a second store, so a batch only reads and writes its own values.
    """

    def _store_schemas(self) -> dict[str, pl.Schema]:
        schemas = {self.name: self._stored(self._no_groups).schema}
        if self._summary.distinct:
            schemas[f"{self.name}-distinct"] = pl.Schema({ID: pl.String(), UNTIL: pl.Int64()})
        return schemas

    def _apply(self, step: Step, rows: pl.DataFrame) -> _Change | None:
        store = step.stores[self.name]
        copies = self._window.copies if self._window else 1
        change: _Change | None = None
        parts = list(rows.iter_slices(COPIES_MAX // copies))
        # What expires in this step needs neither the store nor the changelog, unless another part can add to it.
        expired_at = step.watermark if len(parts) == 1 else START
        for part in parts:
            marked = self._mark_new_values(step, self._assign(part, step.output), expired_at)
            merged = self._merge(self._partials(marked))
            closed = None
            if not self.updaters:
                needs_store = (self._until > expired_at) | (self._until <= store.until_max)
                closed = merged.filter(~needs_store)
                merged = merged.filter(needs_store)
            after = self._stored(merged)
            before = store.take(after)
            if len(before):
                after = self._summary.merge(pl.concat([before, after]), [*self._groups, ID, UNTIL])[before.columns]
            store.add(after)
            if copies > 1:
                size_bytes = sum(step.stores[name].size_bytes for name in self.stores)
                step.require_memory(size_bytes, f"the windows of `{self.name}`", "use a longer `every`")
            if change and self.updaters:
                # Combine the changes of all parts: keep the oldest `before` and the newest `after` of each group.
                before = pl.concat([change.before, before.join(change.after, on=ID, how="anti")])
                after = pl.concat([change.after.join(after, on=ID, how="anti"), after])
            change = _Change(before, after, closed)
        return change

    def _stored(self, merged: pl.DataFrame) -> pl.DataFrame:
        return merged.with_columns(identity(merged.schema, self._groups).alias(ID), self._until)

    def _mark_new_values(self, step: Step, rows: pl.DataFrame, expired_at: int) -> pl.DataFrame:
        """For each distinct count, marks one row of each value that its group has not seen."""
        for name, aggregate in self._summary.distinct.items():
            store = step.stores[f"{self.name}-distinct"]
            column = str(aggregate.column)
            values = rows.with_row_index(_ROW).filter(is_included(aggregate, name), pl.col(column).is_not_null())
            columns = list(dict.fromkeys([*self._groups, column]))
            values = values.select(_ROW, *columns).cast({column: storable(rows.schema[column])}).unique(columns)
            values = values.select(_ROW, identity(values.schema, columns, pl.lit(name)).alias(ID), self._until)
            values = values.join(store.find(values[ID]), on=ID, how="anti")
            store.add(values.filter(pl.col(UNTIL) > expired_at))
            is_new = pl.repeat(False, len(rows), eager=True).scatter(values[_ROW].sort(), True)
            rows = rows.with_columns(is_new.alias(is_new_column(name)))
        return rows


class Sessions(Grouping):
    """Keeps one partial result for each open session. A row can extend a session at either end, or connect two."""

    def _store_schemas(self) -> dict[str, pl.Schema]:
        return {self.name: self._stored(self._no_groups).schema}

    def _apply(self, step: Step, rows: pl.DataFrame) -> _Change | None:
        if rows.is_empty():
            return None
        store = step.stores[self.name]
        start = pl.col(WINDOW_START)
        end = pl.col(WINDOW_END)
        new = self._partials(self._assign(rows, step.output), self._bucket())
        parts = pl.concat([store.find(new[BUCKET]), new], how="diagonal").sort(BUCKET, start)
        begins = (start > end.cum_max().over(BUCKET).shift()) | pl.col(BUCKET).is_first_distinct()
        parts = parts.with_columns(begins.cum_sum().alias(_SESSION))
        # New rows have no id. Sessions without one of them stay as they are.
        parts = parts.filter(pl.col(ID).is_null().any().over(_SESSION))
        widened = parts.with_columns(start.min().over(_SESSION), end.max().over(_SESSION))
        after = self._stored(self._merge(widened))
        before = parts.drop_nulls(ID)
        store.replace(before, after)
        return _Change(before, after)

    def _stored(self, merged: pl.DataFrame) -> pl.DataFrame:
        rows = merged.with_columns(self._bucket(), self._until)
        return rows.with_columns(id_in(BUCKET, WINDOW_START).alias(ID))


class Subtraction(Grouping):
    """Counts and exact sums of updates. The time for a batch does not depend on the size of its groups.

    The first store has the totals and the number of rows of each group. The second has what each row has added.
    """

    def _store_schemas(self) -> dict[str, pl.Schema]:
        rows = self._stored(self._no_rows)
        return {self.name: self._totals(self._signed(rows, 1)).schema, f"{self.name}-rows": rows.schema}

    def _apply(self, step: Step, rows: pl.DataFrame) -> _Change | None:
        replaced = step.replaced_in(self.parents[0])[RESULT]
        if rows.is_empty() and replaced.is_empty():
            return None
        totals, added = (step.stores[name] for name in self.stores)
        old = added.get(replaced)
        new = self._stored(self._assign(rows, step.output))
        # After a `merge`, some rows can be events, which have no bucket. No update replaces them, so do not store them.
        added.replace(old, new.drop_nulls(BUCKET))
        terms = pl.concat([self._signed(old, -1), self._signed(new, 1)])
        before = totals.find(terms[ID]).join(terms, on=ID, how="semi")
        after = self._totals(pl.concat([terms, before[terms.columns].cast(terms.schema)]))
        totals.replace(before, after)
        return _Change(before, after)

    def _stored(self, rows: pl.DataFrame) -> pl.DataFrame:
        return with_new_ids(self._partials(rows, pl.col(RESULT).alias(BUCKET), self._until))

    def _signed(self, stored: pl.DataFrame, sign: int) -> pl.DataFrame:
        """Returns what rows add to their groups, or take from them, with the id of the group."""
        # Widen the integers first, because negating the lowest 64-bit integer would overflow.
        values = stored.drop(*self._groups, BUCKET, ID, UNTIL).cast({pl.Int64: pl.Int128})
        group = identity(stored.schema, self._groups).alias(ID)
        terms = stored.select(*self._groups, group, pl.lit(sign, pl.Int64).alias(_SIZE))
        return terms.hstack(values.select(pl.all() * sign).cast(values.schema))

    def _totals(self, terms: pl.DataFrame) -> pl.DataFrame:
        """Adds up the terms of each group that still has rows."""
        terms = terms.with_columns(pl.col(_SIZE).sum().over(ID)).filter(pl.col(_SIZE) > 0)
        merged = self._summary.merge(terms, [*self._groups, ID, _SIZE])
        return merged.cast(self._no_groups.schema).with_columns(self._until)


class Reaggregation(Grouping):
    """Summarizes updates. Keeps the partial result of each current row, and merges those of a changed key again.

    `Subtraction` is faster, but cannot undo a maximum or a rank, and lets sums of floats drift.
    """

    def _store_schemas(self) -> dict[str, pl.Schema]:
        return {self.name: self._stored(self._no_rows).schema}

    def _apply(self, step: Step, rows: pl.DataFrame) -> _Change | None:
        replaced = step.replaced_in(self.parents[0], self.key)
        if rows.is_empty() and replaced.is_empty():
            return None
        store = step.stores[self.name]
        new = self._stored(self._assign(rows, step.output))
        replaced_buckets = replaced.with_columns(self._bucket())[BUCKET]
        old = store.find(pl.concat([new[BUCKET], replaced_buckets]))
        store.replace(old.join(replaced, on=RESULT, how="semi"), new)
        kept = old.join(replaced, on=RESULT, how="anti")
        return _Change(self._merge(old), self._merge(pl.concat([kept, new])))

    def _stored(self, rows: pl.DataFrame) -> pl.DataFrame:
        return with_new_ids(self._partials(rows, RESULT, self._bucket(), self._until))
