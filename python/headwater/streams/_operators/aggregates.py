"""The aggregate functions. Each turns a row into partial results, which can be merged in any order."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import cast

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.rows import ORIGIN, TIME, identity, require_columns, require_sortable


@dataclass(frozen=True, eq=False)
class Aggregate:
    """An argument of `agg`, from a function such as `count`, `sum` or `max_by`."""

    function: str
    column: str | None
    by: str | None = None
    condition: pl.Expr | None = None

    def filter(self, condition: pl.Expr) -> Aggregate:
        """Uses only the rows for which the condition is true, as in `streams.count().filter(pl.col("price") > 9)`."""
        if not isinstance(condition, pl.Expr):
            raise MisuseError(f"`filter` expects a Polars expression, got {condition!r}")
        return replace(self, condition=condition if self.condition is None else self.condition & condition)

    def __repr__(self) -> str:
        # Jobs store this text, so it omits the expression, whose text may change with Polars.
        arguments = ", ".join(name for name in (self.column, self.by) if name)
        call = f"{self.function}({arguments})"
        return call if self.condition is None else f"{call}.filter(...)"


@dataclass
class Recipe:
    """The expressions of an aggregate: rows to partial results, `prepare` and `merge` of a group, and its result."""

    partials: list[pl.Expr]
    merge: list[pl.Expr]
    result: pl.Expr
    prepare: tuple[pl.Expr, ...] = ()


def is_subtractable(aggregate: Aggregate, schema: pl.Schema) -> bool:
    """Returns whether a row can be removed from the aggregate by subtraction, without a rounding error."""
    return aggregate.function == "count" or (
        aggregate.function == "sum" and not schema[str(aggregate.column)].is_float()
    )


def condition_column(name: str) -> str:
    """Names the column with the condition of an aggregate. A transformation computes it, because it may fail."""
    return f"__filter of {name}"


def is_new_column(name: str) -> str:
    """Names the column that marks the rows that add a value to a distinct count."""
    return f"@@new {name}"


def is_included(aggregate: Aggregate, name: str) -> pl.Expr:
    """Returns whether the aggregate uses a row."""
    return pl.lit(True) if aggregate.condition is None else pl.col(condition_column(name)).fill_null(False)


def recipe(aggregate: Aggregate, name: str, schema: pl.Schema, *, has_fixed_groups: bool) -> Recipe:
    """Returns how to compute the column `name` from rows with this schema.

    In fixed groups, a distinct count adds up the marks of new values. If groups can merge or lose rows, its partial
    result must be the values themselves.
    """
    function = aggregate.function
    column = aggregate.column
    own = pl.col(name)
    included = is_included(aggregate, name)
    counts_rows = function == "count" and column is None
    if not counts_rows:
        require_columns(schema, [cast(str, column)])
    if function == "count" or column is None:
        counted = included if column is None else included & pl.col(column).is_not_null()
        return Recipe([counted.cast(pl.Int64).alias(name)], [own.sum()], own)
    value = pl.col(column) if aggregate.condition is None else pl.when(included).then(column)
    value = value.alias(name)
    dtype = schema[column]
    present = value.is_not_null().cast(pl.Int64)
    is_number = dtype.is_numeric() or dtype == pl.Boolean
    if function == "count_distinct":
        values = pl.concat_list(pl.when(value.is_not_null()).then(identity(schema, [column]))).alias(name)
        union = own.explode(empty_as_null=False).drop_nulls().unique()
        marks = Recipe([pl.col(is_new_column(name)).cast(pl.Int64).alias(name)], [own.sum()], own)
        return marks if has_fixed_groups else Recipe([values], [union], own.list.len().cast(pl.Int64))
    if function == "sum" and is_number:
        return _sum(value, own, dtype)
    if function == "mean" and is_number:
        number = pl.col(f"@@count {name}")
        partials = [value.cast(pl.Float64), present.alias(f"@@count {name}")]
        return Recipe(partials, [own.sum(), number.sum()], pl.when(number > 0).then(own / number))
    if function in ("min", "max") and not dtype.is_nested():
        return Recipe([value], [own.min() if function == "min" else own.max()], own)
    if function in ("first", "last", "min_by", "max_by"):
        return _value_of_one_row(aggregate, name, schema, value)
    raise MisuseError(f"cannot compute `{aggregate}` of the type {dtype}")


def _value_of_one_row(aggregate: Aggregate, name: str, schema: pl.Schema, value: pl.Expr) -> Recipe:
    own = pl.col(name)
    rank = f"@@rank {name}"
    included = is_included(aggregate, name)
    if aggregate.function in ("first", "last"):
        row = pl.struct(TIME, *ORIGIN, value)
        order = own.arg_sort(descending=aggregate.function == "last", nulls_last=True)
    else:
        by = cast(str, aggregate.by)
        require_sortable(schema, [by])
        row = pl.struct(TIME, *ORIGIN, value, pl.col(by).alias("@@by"))
        included = included & pl.col(by).is_not_null()
        descending = [aggregate.function == "max_by", False]
        # Polars 1 cannot sort by a struct together with another column, so break ties by the rank of the struct.
        ties = own.arg_sort().arg_sort()
        order = pl.arg_sort_by(own.struct.field("@@by"), ties, descending=descending, nulls_last=True)
    return Recipe(
        [pl.when(included).then(row).alias(name)],
        [own.get(pl.col(rank).arg_min())],
        own.struct.field(name),
        prepare=(order.arg_sort().alias(rank),),
    )


def _sum(value: pl.Expr, own: pl.Expr, dtype: pl.DataType) -> Recipe:
    """Returns a sum with a cast that fails on overflow, because Polars lets integers and decimals wrap around."""
    if isinstance(dtype, pl.Decimal):
        widest = pl.Decimal(38, dtype.scale)
        fits = own.cast(pl.Float64).sum().cast(widest).is_not_null()
        return Recipe([value.cast(widest)], [pl.when(fits).then(own.sum())], own)
    if dtype.is_float():
        return Recipe([value.cast(pl.Float64)], [own.sum()], own)
    return Recipe([value.cast(pl.Int64)], [own.cast(pl.Int128).sum().cast(pl.Int64)], own)


def count(column: str | None = None) -> Aggregate:
    """The number of rows, or of the values in `column` that are not null."""
    return Aggregate("count", column)


def count_distinct(column: str) -> Aggregate:
    """The exact number of different values that are not null. The state holds the values until their window closes."""
    return Aggregate("count_distinct", column)


def sum(column: str) -> Aggregate:
    """The sum of the values that are not null, or 0, as a 64-bit number or a decimal. Overflow stops the job."""
    return Aggregate("sum", column)


def mean(column: str) -> Aggregate:
    """The mean of the values that are not null; null if there are none."""
    return Aggregate("mean", column)


def min(column: str) -> Aggregate:
    """The smallest value that is not null."""
    return Aggregate("min", column)


def max(column: str) -> Aggregate:
    """The largest value that is not null."""
    return Aggregate("max", column)


def min_by(column: str, by: str) -> Aggregate:
    """The value in the row with the smallest `by` that is not null. Of equal rows, the earliest wins."""
    return Aggregate("min_by", column, by)


def max_by(column: str, by: str) -> Aggregate:
    """The value in the row with the largest `by` that is not null. Of equal rows, the earliest wins.

    `top(1, by=...)` gives the whole row.
    """
    return Aggregate("max_by", column, by)


def first(column: str) -> Aggregate:
    """The value, even if null, with the earliest event time. Topic, partition, offset and value break ties."""
    return Aggregate("first", column)


def last(column: str) -> Aggregate:
    """The value, even if null, with the latest event time. Topic, partition, offset and value break ties."""
    return Aggregate("last", column)
