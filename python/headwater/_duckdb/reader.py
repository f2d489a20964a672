"""Turns a need into the part of a topic that DuckDB gets.

One rule says where its types come from: the records that are selected, or shown by a preview, and a bounded sample of
the topic. For a small topic, that is all of it. Only a statement that fails with these types gets those of all records.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache
from typing import NamedTuple

import pyarrow as pa

from headwater._display.notebook import note
from headwater._duckdb.bounds import Bounds, key_type
from headwater._duckdb.planner import Need
from headwater._duckdb.query import CLOCKS, Limit, Purpose
from headwater._duckdb.script import quoted
from headwater._duckdb.views import View
from headwater._headwater import TableColumns
from headwater._sources.names import DECODED, renamings
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import Source

# The rows of a `LIMIT` with conditions are first sought in few records, then in more, and finally in all.
SEARCHED_MIN, SEARCHED_MAX, SEARCHED_FACTOR = 1000, 1_000_000, 30
# A topic with fewer offsets is read without checking the statement against a sample first.
CHECKED_OFFSETS_MIN = 10_000
_RECORD_COLUMNS = {*DECODED} - {DECODED.value}


class Effort(NamedTuple):
    """How much more than the plan a repeated attempt reads."""

    # How often the result has had too few rows.
    searches: int = 0
    # Describes the error of an earlier attempt. After one, tables have all their columns and the types of all records.
    failure: str | None = None


@dataclass(frozen=True)
class Part:
    """Some rows of a topic, and their `columns` in lower case; None for all."""

    source: Source
    columns: list[str] | None
    # Whether other records may have more fields or wider types.
    lacks_types: bool
    # If the result has fewer rows than this, the records that were left out may have more.
    result_rows_min: int


class Reader:
    """Reads the topics of one statement.

    Args:
        open_view: returns the source of a view, and the same one each time.
        new_bounds: returns an evaluator for the conditions of one table.
    """

    def __init__(self, open_view: Callable[[View], Source], new_bounds: Callable[[], Bounds]) -> None:
        self._open_view, self._new_bounds = open_view, new_bounds
        # Attempts share these results, so that they neither fetch nor report the same twice.
        self._restrict = cache(_restrict)
        self._look = cache(_look)
        self._note = cache(note)

    def sample(self, view: View, need: Need) -> Source | None:
        """Returns a sample of the selected offsets and times, if inferring their types would take longer."""
        whole = self._open(view, need)
        offsets = sum(end - first for first, end in whole.plan.ranges.values())
        # Even the first row of a state depends on all records.
        is_limited = _usable_limit(whole, need) is not None and not view.is_state
        if is_limited or need.purpose is not Purpose.READ:
            return None
        if whole.plan.has_columns or offsets < CHECKED_OFFSETS_MIN:
            return None
        where = self._new_bounds().where(whole, need.filters, searches_keys=False)
        return self._restrict(whole, where._replace(keys=None)).sample()

    def read(self, view: View, need: Need, effort: Effort) -> Part:
        whole = self._open(view, need)
        need = replace(need, limit=_usable_limit(whole, need))
        if effort.failure:
            need = replace(need, uses_all=_uses_fields(need))
            self._infer_all(whole, f"because {effort.failure}")

        bounds = self._new_bounds()
        is_unlimited = need.purpose is Purpose.READ and need.limit is None
        where = bounds.where(whole, need.filters, searches_keys=is_unlimited and _uses_fields(need))
        part = self._select(whole, where, need, effort)
        if any(tested != key_type(part.source) for tested in bounds.key_types):
            # The selected keys alone have another type, with which the conditions would mean something else.
            part = self._select(whole, where._replace(keys=None), need, effort)
        if part.source is not whole and (name := _ambiguous_name(part.source, need)):
            self._infer_all(whole, f"to find out whether `{name}` is a field")
            part = self._select(whole, ALL, replace(need, limit=None), Effort())

        fields = TableColumns(part.source)
        if renamed := renamings(fields, fields.distinct()):
            self._note(f"SQL ignores case, so in {view.name}, {', '.join(renamed)}")
        return part

    def _open(self, view: View, need: Need) -> Source:
        whole = self._open_view(view)
        return whole if _uses_fields(need) else whole.without_values(need.columns) or whole

    def _select(self, whole: Source, where: Where, need: Need, effort: Effort) -> Part:
        """Returns the records within `where` that the limit needs, and infers their types."""
        source, result_rows_min = self._restrict(whole, where), 0
        if need.purpose is Purpose.DEFINE:
            source = source.sample() or source
        elif need.purpose is Purpose.DESCRIBE:
            source = self._look(source, 0)
        elif need.limit:
            source, result_rows_min = self._limit(source, need, need.limit, effort)
        columns = _columns(source, need)
        source.prepare(columns)
        return Part(source, columns, source is not whole and not whole.plan.has_columns, result_rows_min)

    def _limit(self, source: Source, need: Need, limit: Limit, effort: Effort) -> tuple[Source, int]:
        """Returns the records to search for the rows of a limit, and `Part.result_rows_min`."""
        counts = self._new_bounds().counts(limit)
        if counts is None:
            return source, 0
        records = sum(counts)
        if effort.searches or not _has_only_bounds(source, need):
            records = max(records, SEARCHED_MIN) * SEARCHED_FACTOR**effort.searches
        if effort.searches and records > SEARCHED_MAX:
            return source, 0

        if limit.largest is None or records == 0:
            searched = self._look(source, records)
        elif limit.largest == (source.record.timestamp,):
            searched = self._restrict(source, Where(newest=records))
        else:
            searched = source.largest_offsets(records)
        may_lack_rows = need.has_conditions and searched is not source
        return searched, counts[0] if may_lack_rows else 0

    def _infer_all(self, whole: Source, reason: str) -> None:
        """Gives a source the types of all its records, which its parts then keep."""
        if whole.sample() is not None:
            self._note(f"reading all records of {whole.plan.topic}, {reason}")
        _ = whole.columns
        # The earlier parts have their own types.
        self._restrict.cache_clear()
        self._look.cache_clear()


def _restrict(source: Source, where: Where) -> Source:
    return source if where == ALL else source.restrict(where)


def _look(source: Source, rows: int) -> Source:
    return source.look(rows, hint=f"`SUMMARIZE {quoted(source.plan.topic)}` reads all records and lists all fields")


def _uses_fields(need: Need) -> bool:
    return need.uses_all or not need.columns <= _RECORD_COLUMNS


def _usable_limit(source: Source, need: Need) -> Limit | None:
    """Returns the limit, unless it takes the largest values of a column that has no index."""
    indexed = (source.record.timestamp,), (source.record.offset,)
    return need.limit if need.limit and need.limit.largest in (None, *indexed) else None


def _has_only_bounds(source: Source, need: Need) -> bool:
    """Returns whether the conditions only select records, so that about each of these is a row of the result."""
    return all(each.operator and each.name in source.record for conditions in need.filters for each in conditions)


def _columns(source: Source, need: Need) -> list[str] | None:
    if need.uses_all:
        return None
    # Without any column, all rows would be counted, although a limit needs only some.
    return sorted(need.columns | {source.record.offset} if need.limit else need.columns)


def _ambiguous_name(source: Source, need: Need) -> str | None:
    """Returns a missing field that DuckDB may take for something else, or a field that we have taken for a clock."""
    if need.purpose is not Purpose.READ:
        return None
    fields = {field.name.lower() for field in pa.schema(TableColumns(source).distinct())}
    missing = need.ambiguous_names - fields if source.plan.inference else frozenset()
    clocks = need.columns.intersection(fields, CLOCKS) if need.has_conditions else frozenset()
    return min(missing | clocks, default=None)
