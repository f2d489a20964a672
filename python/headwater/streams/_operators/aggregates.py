"""The aggregate functions. Each turns a row into partial results, which can be merged in any order."""

from __future__ import annotations

from dataclasses import dataclass

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.rows import ORIGIN, TIME, require_columns


@dataclass(frozen=True)
class Aggregate:
    """An argument of `agg`, from `count`, `sum`, `mean`, `min`, `max`, `first` or `last`."""

    function: str
    column: str | None

    def __repr__(self) -> str:
        return f"{self.function}({self.column or ''})"


@dataclass
class Recipe:
    """The expressions of an aggregate: rows to partial results, `prepare` and `merge` of a group, and its result."""

    partials: list[pl.Expr]
    merge: list[pl.Expr]
    result: pl.Expr
    prepare: tuple[pl.Expr, ...] = ()


def recipe(aggregate: Aggregate, name: str, schema: pl.Schema) -> Recipe:
    """Returns how to compute the column `name` from rows with this schema."""
    if not isinstance(aggregate, Aggregate):
        raise MisuseError(f'`{name}` expects an aggregate like `streams.sum("column")`, got `{aggregate}`')
    function, column, own = aggregate.function, aggregate.column, pl.col(name)
    if column is None:
        return Recipe([pl.lit(1, pl.Int64).alias(name)], [own.sum()], own)
    require_columns(schema, [column])
    value, dtype = pl.col(column).alias(name), schema[column]
    present = value.is_not_null().cast(pl.Int64)
    is_number = dtype.is_numeric() or dtype == pl.Boolean
    if function == "count":
        return Recipe([present], [own.sum()], own)
    if function == "sum" and is_number:
        return _sum(value, own, dtype)
    if function == "mean" and is_number:
        number = pl.col(f"@@count {name}")
        partials = [value.cast(pl.Float64), present.alias(f"@@count {name}")]
        return Recipe(partials, [own.sum(), number.sum()], pl.when(number > 0).then(own / number))
    if function in ("min", "max") and not dtype.is_nested():
        return Recipe([value], [own.min() if function == "min" else own.max()], own)
    if function in ("first", "last"):
        rank = pl.col(f"@@rank {name}")
        return Recipe(
            [pl.struct(TIME, *ORIGIN, value).alias(name)],
            [own.get(rank.arg_min() if function == "first" else rank.arg_max())],
            own.struct.field(name),
            prepare=(own.arg_sort().arg_sort().alias(f"@@rank {name}"),),
        )
    raise MisuseError(f"cannot compute `{aggregate}` of the type {dtype}")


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


def first(column: str) -> Aggregate:
    """The value, even if null, with the earliest event time. Topic, partition, offset and value break ties."""
    return Aggregate("first", column)


def last(column: str) -> Aggregate:
    """The value, even if null, with the latest event time. Topic, partition, offset and value break ties."""
    return Aggregate("last", column)
