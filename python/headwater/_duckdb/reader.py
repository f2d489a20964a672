"""Turns a need into the part of a topic that DuckDB gets. The planner decides which records to try.

One rule says where its types come from: the records that are selected, or shown by a preview, and a bounded sample of
the topic. For a small topic, that is all of it. Only a statement that fails with these types gets those of all records.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache

import pyarrow as pa

from headwater._display.notebook import note
from headwater._duckdb.bounds import Bounds, key_type
from headwater._duckdb.planner import Effort, Found, Need, Search, Selection, adjust, search, widen
from headwater._duckdb.query import Purpose
from headwater._duckdb.script import quoted
from headwater._duckdb.views import View
from headwater._headwater import TableColumns
from headwater._scans import shortcuts
from headwater._sources.names import renamings
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import Source

# A topic with fewer offsets is read without checking the statement against a sample first.
CHECKED_OFFSETS_MIN = 10_000


@dataclass(frozen=True)
class Part:
    """Some rows of a topic, and their `columns` in lower case; None for all."""

    source: Source
    columns: list[str] | None
    # Whether other records may have more fields or wider types.
    lacks_types: bool
    # As in `Search`.
    result_rows_min: int


class Reader:
    """Reads the topics of one statement.

    Args:
        open_view: returns the source of a view, and the same one each time.
        new_bounds: returns an evaluator for the conditions of one table.
    """

    def __init__(self, open_view: Callable[[View], Source], new_bounds: Callable[[], Bounds]) -> None:
        self._open_view = open_view
        self._new_bounds = new_bounds
        # Attempts share these results, so that they neither fetch nor report the same twice.
        self._restrict = cache(_restrict)
        self._first_rows = cache(_first_rows)
        self._note = cache(note)

    def sample(self, view: View, need: Need) -> Source | None:
        """Returns a sample of the selected offsets and times, if inferring their types would take longer."""
        whole = self._open(view, need)
        offsets = sum(end - first for first, end in whole.plan.ranges.values())
        # Even the first row of a state depends on all records.
        is_limited = adjust(need, whole.record, Effort()).limit is not None and not view.is_state
        if is_limited or need.purpose is not Purpose.READ:
            return None
        if whole.plan.has_columns or offsets < CHECKED_OFFSETS_MIN:
            return None
        where = self._new_bounds().where(whole, need.filters, searches_keys=False)
        return shortcuts.sample(self._restrict(whole, where._replace(keys=None)))

    def read(self, view: View, need: Need, effort: Effort) -> Part:
        whole = self._open(view, need)
        need = adjust(need, whole.record, effort)
        if effort.failure:
            self._infer_all(whole, f"because {effort.failure}")

        bounds = self._new_bounds()
        where = bounds.where(whole, need.filters, searches_keys=need.is_unlimited and need.uses_fields)
        selection: Selection | None = Selection(need, where)
        while selection:
            if selection.unclear_name:
                self._infer_all(whole, f"to find out whether `{selection.unclear_name}` is a field")
            part = self._select(whole, selection.where, selection.need, effort)
            selection = widen(selection, _found(part.source, whole, bounds))

        fields = TableColumns(part.source)
        if renamed := renamings(fields, fields.distinct()):
            self._note(f"SQL ignores case, so in {view.name}, {', '.join(renamed)}")
        return part

    def _open(self, view: View, need: Need) -> Source:
        whole = self._open_view(view)
        return whole if need.uses_fields else shortcuts.without_values(whole, need.columns)

    def _select(self, whole: Source, where: Where, need: Need, effort: Effort) -> Part:
        """Returns the records within `where` that the limit needs, and infers their types."""
        source = self._restrict(whole, where)
        result_rows_min = 0
        counts = self._new_bounds().counts(need.limit) if need.limit else None
        if need.purpose is Purpose.DEFINE:
            source = shortcuts.sample(source) or source
        elif need.purpose is Purpose.DESCRIBE:
            source = self._first_rows(source, 0)
        elif counts and (next_search := search(need, counts, source.record, effort)):
            searched = self._search(source, next_search)
            result_rows_min = 0 if searched is source else next_search.result_rows_min
            source = searched
        columns = _columns(source, need)
        source.prepare(columns)
        lacks_types = source is not whole and not whole.plan.has_columns
        return Part(source, columns, lacks_types, result_rows_min)

    def _search(self, source: Source, wanted: Search) -> Source:
        if wanted.order == "first":
            return self._first_rows(source, wanted.records)
        if wanted.order == "newest":
            return self._restrict(source, Where(newest=wanted.records))
        return shortcuts.largest_offsets(source, wanted.records)

    def _infer_all(self, whole: Source, reason: str) -> None:
        """Gives a source the types of all its records, which its parts then keep."""
        if shortcuts.sample(whole) is not None:
            self._note(f"reading all records of {whole.plan.topic}, {reason}")
        _ = whole.columns
        # The earlier parts have their own types.
        self._restrict.cache_clear()
        self._first_rows.cache_clear()


def _restrict(source: Source, where: Where) -> Source:
    return source if where == ALL else shortcuts.restrict(source, where)


def _first_rows(source: Source, rows: int) -> Source:
    hint = f"`SUMMARIZE {quoted(source.plan.topic)}` reads all records and lists all fields"
    return shortcuts.first_rows(source, rows, hint)


def _columns(source: Source, need: Need) -> list[str] | None:
    if need.uses_all:
        return None
    # Without any column, all rows would be counted, although a limit needs only some.
    return sorted(need.columns | {source.record.offset} if need.limit else need.columns)


def _found(part: Source, whole: Source, bounds: Bounds) -> Found:
    return Found(
        has_other_key_type=any(tested != key_type(part) for tested in bounds.key_types),
        fields=frozenset(field.name.lower() for field in pa.schema(TableColumns(part).distinct())),
        is_whole=part is whole,
        is_inferred=bool(part.plan.inference),
    )
