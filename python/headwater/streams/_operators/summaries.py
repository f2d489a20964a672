"""What a group of rows is reduced to: aggregates, or its top rows.

A summary turns each row into a partial result. Partial results can be merged in any order, so all kinds of windows
work with all summaries, and batches do not change the outcome.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence

import polars as pl

from headwater.streams._operators.aggregates import Aggregate, recipe
from headwater.streams._operators.rows import ORIGIN, TIME

_ROWS = "@@rows"


class Summary(ABC):
    """The part of `agg` and `top` that does not depend on the kind of window.

    Attributes:
        partials: the partial result of one row.
        columns: the visible columns, from the rows that `expand` returns.
        key: the columns that tell the results of one group apart.
        has_several_results: whether a group can have more than one result.
        can_shrink: whether a new row can reduce the number of results.
        distinct: the distinct counts whose values the operator must remember, by name.
    """

    label: str
    definition: str
    partials: list[pl.Expr]
    columns: list[pl.Expr]
    key: tuple[str, ...] = ()
    has_several_results = can_shrink = False
    distinct: Mapping[str, Aggregate] = {}

    @abstractmethod
    def merge(self, partials: pl.DataFrame, groups: Sequence[str]) -> pl.DataFrame:
        """Returns the columns `groups` and one partial result for each of their values."""

    def expand(self, merged: pl.DataFrame) -> pl.DataFrame:
        """Returns a row for each result."""
        return merged


class Aggregates(Summary):
    """One row of aggregates. See `recipe` for `has_fixed_groups`."""

    def __init__(self, aggregates: Mapping[str, Aggregate], schema: pl.Schema, *, has_fixed_groups: bool) -> None:
        self._prepare: list[pl.Expr] = []
        self._merge: list[pl.Expr] = []
        self.partials = []
        self.columns = []
        for name, aggregate in aggregates.items():
            steps = recipe(aggregate, name, schema, has_fixed_groups=has_fixed_groups)
            self._prepare += steps.prepare
            self._merge += steps.merge
            self.partials += steps.partials
            self.columns.append(steps.result)
        self.label = "agg"
        self.definition = str(dict(aggregates))
        if has_fixed_groups:
            self.distinct = {name: each for name, each in aggregates.items() if each.function == "count_distinct"}

    def merge(self, partials: pl.DataFrame, groups: Sequence[str]) -> pl.DataFrame:
        return partials.with_columns(self._prepare).group_by(groups).agg(self._merge)


class Top(Summary):
    """The first `count` rows, as a sorted list. `order` says for each column whether it is descending.

    Event time, origin and then all values break ties, so the order of arrival never matters.
    """

    def __init__(self, count: int, order: Mapping[str, bool], shown: Sequence[str], *, ties: bool, rank: str) -> None:
        self._count = count
        self._order = order
        self._has_ties = ties
        self.label = f"top {count}"
        self.key = (rank,)
        self.can_shrink = ties
        self.has_several_results = ties or count > 1
        self.definition = f"top {count} as `{rank}`, descending {dict(order)}, ties {ties}"
        row = pl.struct(TIME, *ORIGIN, *dict.fromkeys([*shown, *order]))
        self.partials = [pl.concat_list(row).alias(_ROWS)]
        self.columns = [pl.col(rank), *(pl.col(_ROWS).struct.field(name) for name in shown)]

    def merge(self, partials: pl.DataFrame, groups: Sequence[str]) -> pl.DataFrame:
        group = [pl.col(name) for name in groups]
        row = pl.col(_ROWS)
        values = [row.struct.field(name) for name in self._order]
        descending = list(self._order.values())
        rows = partials.select(*group, row).explode(_ROWS, empty_as_null=False)
        rows = rows.sort(*group, *values, descending=[False] * len(group) + descending, nulls_last=True)
        rows = rows.filter(_start_of_run([*group, *values]) - _start_of_run(group) < self._count)
        # Comparing whole rows is slow, so it comes after the filter.
        rows = rows.sort(*values, row, descending=[*descending, False], nulls_last=True)
        return rows.group_by(groups).agg(row if self._has_ties else row.head(self._count))

    def expand(self, merged: pl.DataFrame) -> pl.DataFrame:
        ranks = pl.int_ranges(1, pl.col(_ROWS).list.len() + 1).alias(*self.key)
        return merged.with_columns(ranks).explode(_ROWS, *self.key, empty_as_null=False)


def _start_of_run(values: Sequence[pl.Expr]) -> pl.Expr:
    """Returns the number of the first of the adjacent rows that have the same values."""
    is_first = pl.any_horizontal(value.ne_missing(value.shift()) for value in values)
    return (pl.int_range(pl.len()) * is_first).cum_max()
