"""Says what a query needs of each table. It is pure, and knows neither the records nor their types.

It passes a `Need` from the result down to the tables. Each query adds its own columns, conditions and limit, and drops
those of the outer query that it cannot pass on. So a subquery that only wraps a table changes no need.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from headwater._duckdb.query import Condition, Input, Limit, Path, Query
from headwater._sources.names import DECODED

# The limit of a table whose rows are not read.
NO_ROWS = Limit(())


@dataclass(frozen=True)
class Need:
    """A part of a table that gives the same result as all of it. The default is all of it."""

    # The names that may be its columns, and whether all others are needed too.
    columns: frozenset[str] = frozenset()
    uses_all: bool = True
    # A row is needed if it meets all conditions of one of these. Each use of the table adds one.
    filters: tuple[tuple[Condition, ...], ...] = ((),)
    # How many of these rows are needed.
    limit: Limit | None = None
    # Whether the rows within the limit are the result of the statement, which then shows if there were too few.
    is_result: bool = False
    # The names that are meant as its columns. If it lacks one, DuckDB would take that of an enclosing query.
    expected: frozenset[str] = frozenset()
    # Whether it is used in a query that may see the columns of an enclosing one.
    is_nested: bool = False


def plan(query: Query) -> dict[str, Need]:
    """Returns the need of each table by its name."""
    needs: dict[str, Need] = {}
    for name, need in _needs(query, Need(is_result=True)):
        needs[name] = _union(needs[name], need) if name in needs else need
    return needs


def _union(one: Need, other: Need) -> Need:
    shares_limit = one.limit == other.limit and (one.limit == NO_ROWS or one.filters == other.filters)
    return Need(
        one.columns | other.columns,
        one.uses_all or other.uses_all,
        one.filters + tuple(each for each in other.filters if each not in one.filters),
        one.limit if shares_limit else None,
        expected=one.expected | other.expected,
    )


def _needs(relation: Query | str, outer: Need) -> Iterator[tuple[str, Need]]:
    if isinstance(relation, str):
        # With conditions, only the result can show whether a number of records has held enough rows.
        is_unknown = outer.filters != ((),) and not outer.is_result
        yield relation, replace(outer, limit=None) if is_unknown else outer
        return
    for subquery in relation.subqueries:
        yield from _needs(subquery, Need(is_nested=True))
    for source in relation.inputs:
        columns, uses_all = _columns(relation, source, outer)
        limit, is_result = _limit(relation, source, outer)
        filters = (_conditions(relation, source, outer),)
        # A subquery in a join sees the tables before it.
        is_nested = outer.is_nested or source is not relation.inputs[0]
        need = Need(columns, uses_all, filters, limit, is_result, _expected(relation, source, outer), is_nested)
        for name, inner in _needs(source.relation, need):
            yield name, replace(inner, limit=NO_ROWS, is_result=False) if relation.is_description else inner


def _columns(query: Query, source: Input, outer: Need) -> tuple[frozenset[str], bool]:
    """Returns the names that a query may need of an input, and whether it needs all columns."""
    names = {_within(source, path)[0] for path in query.columns}
    # In `t.a`, `t` may also be a struct. And `t` alone is the whole row.
    names |= {path[0] for path in query.columns if path[-1] not in DECODED}
    uses_all = query.uses_all or (source.alias,) in query.columns
    if any(output.name == "*" for output in query.outputs):
        return outer.columns | names, uses_all or outer.uses_all
    return frozenset(names), uses_all


def _expected(query: Query, source: Input, outer: Need) -> frozenset[str]:
    """Returns the names that may be meant as columns of an input."""
    passed_on = outer.expected - {output.name for output in query.outputs}
    if len(query.inputs) > 1:
        # Any input can be meant. Without an enclosing query, a name that all of them lack is an error.
        return query.free_names | passed_on if outer.is_nested else frozenset()
    return query.free_names | {name for name in passed_on if _origin(query, (name,)) == (source.alias, name)}


def _conditions(query: Query, source: Input, outer: Need) -> tuple[Condition, ...]:
    """Returns the conditions that the rows of an input must meet."""
    conditions = list(query.conditions) if source.can_filter else []
    if source.can_filter and query.keeps_rows and query.limit is None:
        conditions += [each._replace(column=_origin(query, each.column)) for each in outer.filters[0]]
    if len(query.inputs) > 1:
        foreign = query.merged | {other.alias for other in query.inputs if other is not source}
        # An outer join adds nulls for the rows that we leave out. Only a comparison is sure to reject these.
        conditions = [each for each in conditions if each.operator and foreign.isdisjoint(each.column[:1])]
    return tuple(each._replace(column=_within(source, each.column)) for each in conditions)


def _limit(query: Query, source: Input, outer: Need) -> tuple[Limit | None, bool]:
    """Returns how many rows a query needs of its input, and whether the result has at most as many as it gets."""
    if not query.keeps_rows or len(query.inputs) > 1:
        return None, False
    limit = query.limit or outer.limit
    if limit and limit.largest:
        largest = _origin(query, limit.largest)
    elif limit and query.order is not None:
        largest = _sort_column(query)
    else:
        return (limit, outer.is_result) if _is_listing(query) else (None, False)
    return (limit._replace(largest=_within(source, largest)), outer.is_result) if largest else (None, False)


def _sort_column(query: Query) -> Path:
    """Returns the column of the inputs whose largest values come first. In `ORDER BY`, an output hides a column."""
    if any(output.name == "*" and output.column is None for output in query.outputs):
        return ()
    named = [output.column or () for output in query.outputs if (output.name,) == query.order]
    return () if len(named) > 1 else named[0] if named else query.order or ()


def _is_listing(query: Query) -> bool:
    """Returns whether a query shows the fields of its rows as they are."""
    aliases = {(output.name,) for output in query.outputs if output.name not in (output.column or ())}
    # In `WHERE`, a field that a sample lacks would hide an alias of the same name.
    uses_alias = any(condition.column in aliases for condition in query.conditions)
    return bool(query.outputs) and not uses_alias and not any(output.computes for output in query.outputs)


def _origin(query: Query, path: Path) -> Path:
    """Returns the column of the inputs that a query returns under this name, or an empty path."""
    for output in query.outputs if path else ():
        if output.name == "*" and path[0] not in output.excluded:
            # In a join, several tables can have a column of this name.
            if output.column is None or (not output.column and len(query.inputs) > 1):
                return ()
            return (*(output.column or [query.inputs[0].alias]), *path)
        if output.name == path[0]:
            return (*output.column, *path[1:]) if output.column else ()
    return ()


def _within(source: Input, path: Path) -> Path:
    """Removes the name of the table from a path."""
    return path[1:] if len(path) > 1 and path[0] == source.alias else path
