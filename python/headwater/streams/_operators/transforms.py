"""Operators without state."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.node import REASON, Node, Step
from headwater.streams._operators.rows import HIDDEN, partitions_of

BatchFunction = Callable[[pl.DataFrame], pl.DataFrame]
ROW = "_row"
_REASON_CHARACTERS_MAX = 2000


def _is_row_wise(schema: pl.Schema, expression: pl.Expr | str) -> bool:
    """Runs the expression followed by a filter or a limit, and watches how many rows the expression gets.

    Polars moves both before an expression only if that works row by row. Comparing results for sample rows would miss
    expressions that need special values, and `Expr.meta` does not know the schema.
    """
    heights = []

    def watch(rows: pl.DataFrame) -> pl.DataFrame:
        heights.append(len(rows))
        return rows.clear()

    nulls = pl.DataFrame(schema=schema).clear(2).lazy().map_batches(watch, predicate_pushdown=True, slice_pushdown=True)
    # A struct needs a field even if a selector matches no column.
    result = nulls.with_columns(pl.struct(expression, pl.lit(0).alias("@@field")).alias("@@result"))
    for query in (result.filter(pl.first().is_not_null()), result.head(1)):
        with suppress(pl.exceptions.PolarsError):
            query.collect(engine="in-memory")
    if not heights:
        # Raises Polars' own error for an invalid expression.
        pl.DataFrame(schema=schema).select(expression)
    return heights == [0, 1]


def require_row_wise(schema: pl.Schema, expressions: Iterable[pl.Expr | str]) -> None:
    """Rejects expressions whose result would depend on where a batch ends."""
    for expression in expressions:
        if not _is_row_wise(schema, expression):
            raise MisuseError(
                f"`{expression}` may read other rows, so its result would depend on the size of a batch",
                hint="use `agg` for aggregations, or `map_batches`, which allows any expression",
            )


def on_visible(function: BatchFunction) -> BatchFunction:
    """Applies a function that keeps the rows and their order to the visible columns."""
    return lambda rows: function(rows.drop(*HIDDEN)).hstack(rows[HIDDEN.names()])


def on_numbered(function: BatchFunction, key: Sequence[str], schema: pl.Schema | None) -> BatchFunction:
    """Applies any function to the visible columns, and finds the hidden ones of its result by `ROW`."""

    def apply(rows: pl.DataFrame) -> pl.DataFrame:
        if schema is not None and rows.is_empty():
            return pl.DataFrame(schema={**schema, **HIDDEN})
        result = pl.DataFrame(function(rows.drop(*HIDDEN).with_row_index(ROW)))
        if ROW not in result or result[ROW].has_nulls():
            raise MisuseError(f"the function must keep the column `{ROW}`, which links a row to its time and offset")
        originals, result = rows[result[ROW].cast(pl.Int64)], result.drop(ROW)
        if schema is not None:
            result = result.select(pl.col(name).cast(dtype) for name, dtype in schema.items())
        if any(name in result and not result[name].equals(originals[name]) for name in key):
            raise MisuseError("the function changed the key", hint="put the new key in a new column and call `key_by`")
        return result.hstack(originals[HIDDEN.names()])

    return apply


class Transform(Node):
    """Calls a function for each batch. If it raises, halves the batch until the rows that cause this are found."""

    def __init__(self, label: str, parent: Node, function: BatchFunction, *, keeps_key: bool) -> None:
        schema = function(parent.empty).drop(*HIDDEN).schema
        keeps_key = keeps_key and all(schema.get(name) == parent.schema[name] for name in parent.key)
        super().__init__(label, [parent], schema, parent.key if keeps_key else ())
        self._function = function

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        failed: list[pl.DataFrame] = []
        result = self._apply(step, batches[0], failed)
        if failed:
            # Reject the rows together. Sending them one by one could take longer than a transaction may.
            step.output.reject(pl.concat(failed, rechunk=True))
        return result

    def _apply(self, step: Step, rows: pl.DataFrame, failed: list[pl.DataFrame]) -> pl.DataFrame:
        try:
            return self._checked(self._function(rows))
        except (MisuseError, MemoryError):
            raise
        except (Exception, pl.exceptions.PanicException) as error:
            if len(rows) == 1:
                reason = f"`{self.label}` raised {type(error).__name__}: {error}"[:_REASON_CHARACTERS_MAX]
                failed.append(rows.with_columns(pl.lit(reason).alias(REASON)))
                if step.output.dead_letters is None:
                    step.output.reject(failed[0], error)
                return self.empty
        half = len(rows) // 2
        return pl.concat([self._apply(step, rows[:half], failed), self._apply(step, rows[half:], failed)])

    def _checked(self, result: pl.DataFrame) -> pl.DataFrame:
        if result.is_empty():
            return self.empty
        if result.schema != self.empty.schema:
            raise MisuseError(
                f"`{self.label}` returned {dict(result.drop(*HIDDEN).schema)}, but {dict(self.schema)} for an empty "
                "batch",
                hint="state the types with `map_batches(function, schema=...)`",
            )
        return result


class Sink(Node):
    """Writes rows to a topic.

    Results of windows are partitioned without their window. Otherwise the results of all tasks would mix in each
    partition, out of order, and be late for a job that reads them.
    """

    def __init__(self, parent: Node, topic: str, columns: dict[str, pl.Expr]) -> None:
        super().__init__(topic, [parent], parent.schema, parent.key)
        self.topic, self.topics = topic, [topic]
        self._columns = columns

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        columns = dict(self._columns)
        if self.is_windowed and "key" not in columns:
            count = step.partition_counts[self]
            chosen = partitions_of(batches[0], self.key, count) if self.key else step.partition % count
            columns["partition"] = pl.lit(chosen)
        step.output.write(self.topic, batches[0], **columns)
        step.output.counts["written"] += len(batches[0])
        return self.empty
