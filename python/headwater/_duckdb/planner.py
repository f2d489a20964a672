"""Says what a query needs of each table, and which records to try for that. It is pure, and reads nothing.

`plan` passes a `Need` from the result down to the tables. Each query adds its own columns, conditions and limit, and
drops those of the outer query that it cannot pass on. So a subquery that only wraps a table changes no need.

For one attempt to run the statement, `adjust` fits a need to its topic, `search` says where to seek the rows of a
limit, and `widen` says whether the selected records are enough.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Literal, NamedTuple

from headwater._duckdb.query import (
    CLOCKS,
    IDENTITIES,
    Condition,
    Input,
    Limit,
    Output,
    Path,
    Purpose,
    Query,
    SetOperation,
    Star,
)
from headwater._sources.names import DECODED, RecordColumns
from headwater._sources.pushdown import ALL, Where

# The rows of a `LIMIT` with conditions are first sought in few records, then in more, and finally in all.
SEARCHED_MIN = 1000
SEARCHED_MAX = 1_000_000
SEARCHED_FACTOR = 30
_RECORD_COLUMNS = {*DECODED} - {DECODED.value}

# Conditions that must all be true.
Filter = tuple[Condition, ...]
ALL_ROWS: Filter = ()


@dataclass(frozen=True)
class Need:
    """A part of a table that gives the same result as all of it. The default is all of it."""

    # The names that may be its columns, and whether all others are needed too.
    columns: frozenset[str] = frozenset()
    uses_all: bool = True
    # A row is needed if it passes one of these. Each use of the table adds one.
    filters: tuple[Filter, ...] = (ALL_ROWS,)
    # How many of these rows are needed.
    limit: Limit | None = None
    # Whether the rows within the limit are the result of the statement, which then shows if there were too few.
    is_result: bool = False
    # The names that mean something else if the table lacks them: a column of an enclosing query, or a constant.
    ambiguous_names: frozenset[str] = frozenset()
    purpose: Purpose = Purpose.READ

    @property
    def has_conditions(self) -> bool:
        return any(self.filters)

    @property
    def uses_fields(self) -> bool:
        return self.uses_all or not self.columns <= _RECORD_COLUMNS

    @property
    def is_unlimited(self) -> bool:
        """Whether all rows that pass a filter are read."""
        return self.purpose is Purpose.READ and self.limit is None


class Effort(NamedTuple):
    """How much more than the plan a repeated attempt reads."""

    # How often the result has had too few rows.
    searches: int = 0
    # Describes the error of an earlier attempt. After one, tables have all their columns and the types of all records.
    failure: str | None = None


class Search(NamedTuple):
    """The records in which to seek the rows of a limit."""

    order: Literal["first", "newest", "largest offsets"]
    records: int
    # If the result has fewer rows than this, the records that were left out may have more.
    result_rows_min: int


class Selection(NamedTuple):
    """The records to read for a need."""

    need: Need
    where: Where
    # A name that may or may not be a field. Only the types of all records can tell.
    unclear_name: str | None = None


class Found(NamedTuple):
    """What the records of a selection have turned out to be."""

    fields: frozenset[str]
    is_whole: bool = False
    is_inferred: bool = True
    # Whether their keys have another type than the one with which the conditions were tested.
    has_other_key_type: bool = False


# A table by its name, and what one of its uses needs.
_Uses = Iterator[tuple[str, Need]]
# For the `id` of a relation: what was asked of it, and the answer. Without this, a chain of CTEs that each use the
# previous one twice would take exponential time.
_Known = dict[int, list[tuple[tuple[Need, bool], dict[str, Need]]]]


def plan(query: Query) -> dict[str, Need]:
    """Returns the need of each table by its name."""
    return _needs(query, Need(is_result=True), {}, is_nested=False)


def adjust(need: Need, record: RecordColumns, effort: Effort) -> Need:
    """Returns the need of one attempt, for a topic with these columns of the record."""
    indexed = (record.timestamp,), (record.offset,)
    if need.limit and need.limit.largest not in (None, *indexed):
        need = replace(need, limit=None)
    return replace(need, uses_all=need.uses_fields) if effort.failure else need


def search(need: Need, counts: Sequence[int], record: RecordColumns, effort: Effort) -> Search | None:
    """Returns where to seek the rows of an adjusted limit, whose `counts` have these values; None for all records."""
    conditions = list(chain.from_iterable(need.filters))
    # Such conditions only select records, so about each of these records is a row of the result.
    has_only_bounds = all(each.operator and each.name in record for each in conditions)
    records = sum(counts)
    if effort.searches or not has_only_bounds:
        records = max(records, SEARCHED_MIN) * SEARCHED_FACTOR**effort.searches
    if need.limit is None or (effort.searches and records > SEARCHED_MAX):
        return None
    result_rows_min = counts[0] if conditions else 0
    if need.limit.largest is None or records == 0:
        return Search("first", records, result_rows_min)
    if need.limit.largest == (record.timestamp,):
        return Search("newest", records, result_rows_min)
    return Search("largest offsets", records, result_rows_min)


def widen(selection: Selection, found: Found) -> Selection | None:
    """Returns a larger selection if the statement could mean something else with these records than with all."""
    need = selection.need
    if found.has_other_key_type and selection.where.keys is not None:
        return Selection(need, selection.where._replace(keys=None))
    if found.is_whole or need.purpose is not Purpose.READ:
        return None
    # DuckDB may take a missing field for something else, and the conditions may have taken a field for a clock.
    missing = need.ambiguous_names - found.fields if found.is_inferred else frozenset()
    clocks = need.columns.intersection(found.fields, CLOCKS) if need.has_conditions else frozenset()
    name = min(missing | clocks, default=None)
    return Selection(replace(need, limit=None), ALL, name) if name else None


def repeated_columns(query: Query, result: Sequence[str], added: Collection[str]) -> set[int]:
    """Returns the positions in a result at which a star repeats an `added` column that is also selected by name."""
    stars = [at for at, output in enumerate(query.outputs) if isinstance(output, Star)]
    repeated: set[int] = set()
    if not stars:
        return repeated
    for name in added:
        outputs = [at for at, output in enumerate(query.outputs) if isinstance(output, Output) and output.name == name]
        positions = [at for at, column in enumerate(result) if column.lower() == name]
        if len(outputs) == 1 and outputs[0] < stars[0]:
            repeated.update(positions[1:])
        elif len(outputs) == 1 and outputs[0] > stars[-1]:
            repeated.update(positions[:-1])
    return repeated


def _union(one: Need, other: Need) -> Need:
    has_same_rows = one.limit == other.limit and one.filters == other.filters
    return Need(
        columns=one.columns | other.columns,
        uses_all=one.uses_all or other.uses_all,
        filters=one.filters + tuple(each for each in other.filters if each not in one.filters),
        limit=one.limit if has_same_rows else None,
        ambiguous_names=one.ambiguous_names | other.ambiguous_names,
        purpose=one.purpose if one.purpose is other.purpose else Purpose.READ,
    )


def _needs(relation: Query | SetOperation | str, outer: Need, known: _Known, *, is_nested: bool) -> dict[str, Need]:
    """Returns the needs of a relation's tables. One that `is_nested` can see the columns of an enclosing query."""
    answers = known.setdefault(id(relation), [])
    for question, answer in answers:
        if question == (outer, is_nested):
            return answer
    needs: dict[str, Need] = {}
    for name, need in _uses(relation, outer, known, is_nested=is_nested):
        needs[name] = _union(needs[name], need) if name in needs else need
    answers.append(((outer, is_nested), needs))
    return needs


def _uses(relation: Query | SetOperation | str, outer: Need, known: _Known, *, is_nested: bool) -> _Uses:
    if isinstance(relation, Query):
        yield from _query_uses(relation, outer, known, is_nested=is_nested)
    elif isinstance(relation, SetOperation):
        need = Need(limit=_limit_of_parts(relation, outer), ambiguous_names=outer.ambiguous_names)
        for part in relation.parts:
            yield from _needs(part, need, known, is_nested=is_nested).items()
    elif outer.has_conditions and not outer.is_result:
        # Nothing would show whether the first records have held enough rows that meet the conditions.
        yield relation, replace(outer, limit=None)
    else:
        yield relation, outer


def _query_uses(query: Query, outer: Need, known: _Known, *, is_nested: bool) -> _Uses:
    for subquery in query.subqueries:
        yield from _needs(subquery, Need(), known, is_nested=True).items()
    for position, source in enumerate(query.inputs):
        need = Need(
            columns=_columns(query, source, outer),
            uses_all=_uses_all(query, source, outer),
            filters=(_filter(query, source, outer),),
            ambiguous_names=_ambiguous_names(query, source, outer, is_nested=is_nested),
        )
        need = _with_limit(need, query, source, outer)
        # A subquery in a join sees the tables before it.
        for name, inner in _needs(source.relation, need, known, is_nested=is_nested or position > 0).items():
            if query.purpose is Purpose.READ:
                yield name, inner
            else:
                yield name, replace(inner, limit=None, purpose=query.purpose)


def _columns(query: Query, source: Input, outer: Need) -> frozenset[str]:
    """Returns the names that a query may need of an input."""
    names = frozenset(_within(source, path)[0] for path in query.columns)
    # In `t.a`, `t` may also be a struct.
    names |= {path[0] for path in query.columns if path[-1] not in DECODED}
    return names | outer.columns if _has_star(query) else names


def _uses_all(query: Query, source: Input, outer: Need) -> bool:
    uses_whole_row = (source.alias,) in query.columns
    return query.uses_all or uses_whole_row or (_has_star(query) and outer.uses_all)


def _ambiguous_names(query: Query, source: Input, outer: Need, *, is_nested: bool) -> frozenset[str]:
    own = query.free_names if is_nested else query.free_names.intersection(IDENTITIES)
    defined = {output.name for output in query.outputs if isinstance(output, Output)}
    passed_on = outer.ambiguous_names - defined
    if len(query.inputs) > 1:
        # Any input can be meant.
        return own | passed_on
    return own | {name for name in passed_on if _origin(query, (name,)) == (source.alias, name)}


def _filter(query: Query, source: Input, outer: Need) -> Filter:
    """Returns the conditions that the rows of an input must meet."""
    if not source.can_filter:
        return ALL_ROWS
    conditions = list(query.conditions)
    if query.keeps_rows and query.limit is None:
        [outer_filter] = outer.filters
        for each in outer_filter:
            column = _origin(query, each.column) if each.column else None
            conditions.append(each._replace(column=column))
    if len(query.inputs) > 1:
        foreign = query.merged | {other.alias for other in query.inputs if other is not source}
        # An outer join adds nulls for the rows that we leave out. Only a comparison is sure to reject these.
        conditions = [each for each in conditions if each.operator and each.name not in foreign]
    return tuple(each._replace(column=_within(source, each.column)) if each.column else each for each in conditions)


def _with_limit(need: Need, query: Query, source: Input, outer: Need) -> Need:
    """Adds the limit to the need of an input, if each of its rows gives at most one row of the query."""
    if not query.keeps_rows or len(query.inputs) > 1:
        return need
    limit = query.limit or outer.limit
    if limit and limit.largest:
        largest = _origin(query, limit.largest)
    elif limit and query.is_sorted:
        largest = query.descending
    elif query.may_aggregate:
        return need
    else:
        return replace(need, limit=limit, is_result=outer.is_result)
    if largest is None:
        return need
    return replace(need, limit=Limit(limit.counts, _within(source, largest)), is_result=outer.is_result)


def _limit_of_parts(operation: SetOperation, outer: Need) -> Limit | None:
    """The first rows of `UNION ALL` are among the first rows of its parts."""
    takes_first_rows = outer.limit is not None and outer.limit.largest is None and not outer.has_conditions
    return outer.limit if operation.is_union_all and takes_first_rows else None


def _origin(query: Query, path: Path) -> Path | None:
    """Returns the column of the inputs that a query returns under this name, if that is certain."""
    for output in query.outputs:
        if isinstance(output, Star):
            if path[0] not in output.excluded:
                return _origin_in_star(query, output, path)
        elif output.name == path[0]:
            return (*output.column, *path[1:]) if output.column else None
    return None


def _origin_in_star(query: Query, star: Star, path: Path) -> Path | None:
    if star.has_changes:
        return None
    if star.table:
        return (star.table, *path)
    # In a join, several tables can have a column of this name.
    return (query.inputs[0].alias, *path) if len(query.inputs) == 1 else None


def _has_star(query: Query) -> bool:
    return any(isinstance(output, Star) for output in query.outputs)


def _within(source: Input, path: Path) -> Path:
    """Removes the name of the table from a path."""
    return path[1:] if len(path) > 1 and path[0] == source.alias else path
