"""Operators without state."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.node import REASON, Node, Step
from headwater.streams._operators.rows import HIDDEN

BatchFunction = Callable[[pl.DataFrame], pl.DataFrame]
ROW = "_row"
_REASON_CHARACTERS_MAX = 2000


def require_row_wise(schema: pl.Schema, expressions: Iterable[pl.Expr | str]) -> None:
    """Rejects expressions whose result would depend on where a batch ends.

    The optimizer moves a filter before exactly those expressions that work row by row. `Expr.meta` cannot tell, because
    it does not know the schema.
    """
    rows = pl.DataFrame(schema={**schema, "@@probe": pl.Boolean()}).clear(2).lazy()
    for expression in expressions:
        try:
            plan = rows.with_columns(pl.struct(expression).alias("@@result")).filter("@@probe").explain()
        except pl.exceptions.PolarsError:
            # A selector has matched the extra column, or the mistake shows again with the empty batch.
            continue
        if plan.lstrip().startswith("FILTER"):
            raise MisuseError(
                f"`{expression}` may read other rows, so its result would depend on the size of a batch\n"
                "hint: use `agg` for aggregations, or `map_batches`, which allows any expression"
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
            raise MisuseError("the function changed the key\nhint: put the new key in a new column and call `key_by`")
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
            # Sending each row separately could outlast the transaction, at every attempt.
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
                "batch\nhint: state the types with `map_batches(function, schema=...)`"
            )
        return result


class Sink(Node):
    """Writes rows to a topic."""

    def __init__(self, parent: Node, topic: str, columns: dict[str, pl.Expr]) -> None:
        super().__init__(topic, [parent], parent.schema, parent.key)
        self.topics = [topic]
        self._columns = columns

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        step.output.write(self.label, batches[0], **self._columns)
        step.output.counts["written"] += len(batches[0])
        return self.empty
