"""Transformations of single rows."""

from __future__ import annotations

import dis
import inspect
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.node import REASON, Node, Output, Step
from headwater.streams._operators.rows import HIDDEN

BatchFunction = Callable[[pl.DataFrame], pl.DataFrame]
ROW = "_row"
_REASON_CHARACTERS_MAX = 2000


def _is_row_wise(schema: pl.Schema, expression: pl.Expr | str) -> bool:
    """Returns whether an expression computes each row independently of the others.

    This runs the expression followed by a filter or a limit, and counts the rows that the expression gets. Polars
    applies the filter or the limit first only if the expression works row by row. Comparing results for sample rows
    would miss expressions that need special values, and `Expr.meta` does not know the schema.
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
            hint = "use `agg` for aggregations, or `map_batches`, which allows any expression"
            raise MisuseError(
                f"`{expression}` may read other rows, so its result would depend on the size of a batch",
                hint=f"state the format of a time that you parse, {hint}" if "strptime" in str(expression) else hint,
            )


def describe_function(function: object) -> str:
    """Returns the instructions of a Python function, without its comments and its place in a file."""
    if not inspect.isfunction(function):
        return type(function).__name__
    instructions = (each for each in dis.get_instructions(function) if not inspect.iscode(each.argval))
    return " ".join(f"{each.opname} {each.argrepr}" for each in instructions)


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
        originals = rows[result[ROW].cast(pl.Int64)]
        result = result.drop(ROW)
        if schema is not None:
            result = pl.DataFrame([_cast(result[name], dtype) for name, dtype in schema.items()])
        if any(name in result and not result[name].equals(originals[name]) for name in key):
            raise MisuseError("the function changed the key", hint="put the new key in a new column and call `key_by`")
        return result.hstack(originals[HIDDEN.names()])

    return apply


def _cast(column: pl.Series, dtype: pl.DataType) -> pl.Series:
    """Raises an error where Polars would cut off a fraction."""
    has_fractions = column.dtype.is_float() or column.dtype.is_decimal()
    if has_fractions and dtype.is_integer() and (column != column.floor()).any():
        raise ValueError(f"`{column.name}` has a fraction, but its type in `schema` is {dtype}")
    return column.cast(dtype)


def apply_or_reject(function: BatchFunction, label: str, rows: pl.DataFrame, output: Output) -> list[pl.DataFrame]:
    """Calls a function for a batch. If it raises, halves the batch until the rows that cause this are found."""
    results = []
    failed = []
    parts = [rows]
    while parts:
        part = parts.pop()
        try:
            results.append(function(part))
        except (MisuseError, MemoryError):
            raise
        except (Exception, pl.exceptions.PanicException) as error:
            if half := len(part) // 2:
                parts += [part[half:], part[:half]]
                continue
            reason = f"`{label}` raised {type(error).__name__}: {error}"[:_REASON_CHARACTERS_MAX]
            failed.append(part.with_columns(pl.lit(reason).alias(REASON)))
            if output.dead_letters is None:
                output.reject(failed[0], error)
    if failed:
        # Reject the rows together. Sending them one by one could take longer than a transaction may.
        output.reject(pl.concat(failed, rechunk=True))
    return results


class Transform(Node):
    """Calls a function for each batch. `computed` are the columns that it may change.

    Attributes:
        code: the user's expressions or function as text, by which a later run notices that they have changed.
    """

    def __init__(
        self, label: str, parent: Node, function: BatchFunction, computed: Sequence[str], code: str, *, drops_rows: bool
    ) -> None:
        schema = function(parent.empty).drop(*HIDDEN).schema

        def kept(key: tuple[str, ...]) -> tuple[str, ...]:
            is_unchanged = all(name not in computed and schema.get(name) == parent.schema[name] for name in key)
            return key if is_unchanged else ()

        super().__init__(label, [parent], schema, kept(parent.key))
        self.result_key = kept(parent.result_key)
        self.has_deletions |= drops_rows
        self._function = function
        self.code = code

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        results = apply_or_reject(lambda rows: self._checked(self._function(rows)), self.label, batches[0], step.output)
        return pl.concat(results or [self.empty])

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
