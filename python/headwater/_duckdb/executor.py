"""Reads what a plan needs, and runs its statement.

One rule says where types come from. A table has the exact types of the records that the conditions select by
partition, offset, time or key. If only its first rows are needed, or none, a sample gives the types.

An attempt can show that the statement needs more. It then runs again:

    DuckDB misses a topic that has no plan        with all of that topic
    too few rows meet the conditions of a limit   with more records
    it fails with the selected fields and types   without a plan
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

import duckdb
import pyarrow as pa

from headwater._duckdb.bounds import Bounds, key_type
from headwater._duckdb.planner import Need
from headwater._duckdb.query import CLOCKS, IDENTITIES, RESULT
from headwater._duckdb.rows import Rows
from headwater._duckdb.script import keyword, quoted, tokens
from headwater._duckdb.views import View, Views, unfiltered
from headwater._headwater import TableColumns
from headwater._notebook import note
from headwater._sources.names import DECODED, renamings
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import Source
from headwater._variants import has_json

# The rows of a `LIMIT` with conditions are first sought in few records, then in more, and finally in all.
SEARCHED_MIN, SEARCHED_MAX, SEARCHED_FACTOR = 1000, 1_000_000, 30
_RECORD_COLUMNS = {*DECODED} - {DECODED.value}

Result = duckdb.DuckDBPyRelation | None


@dataclass
class _Attempt:
    """What an attempt has left out, although the statement may turn out to need it."""

    # Whether a table lacks the fields and types of some records.
    lacks_types: bool = False
    # A table has only `searched` records, which is enough if the result has `rows_min` rows.
    searched: int = 0
    rows_min: int = 0


class Executor:
    """Runs one statement.

    Args:
        open_view: returns the source of a view, and the same one each time.
        watch: lets Ctrl-C end a read of the calling thread.

    Attributes:
        has_json: whether DuckDB has got a `variant`.
    """

    def __init__(
        self, views: Views, text: str, params: Any, open_view: Callable[[View], Source], watch: Callable[[], None]
    ) -> None:
        self._connection, self._views = views.connection, views
        self._text, self._params = text, params
        self._open, self._watch = open_view, watch
        self._note_once = cache(note)
        self._failures: list[Any] = []
        self._last = _Attempt()
        self.has_json = False

    def run(self, plan: Mapping[str, Need]) -> Result:
        """Returns the complete result, if the statement has one."""
        needs = {view: plan[view.name.lower()] for view in self._views.current if view.name.lower() in plan}
        try:
            return self._search(needs)
        except (duckdb.BinderException, duckdb.ConversionException) as error:
            if self._last.lacks_types:
                reason = str(error).splitlines()[0]
                note(f"trying again with the fields of all records, because those of some gave this error: {reason}")
            elif not needs or isinstance(error, duckdb.ConversionException):
                raise
        # With all columns, DuckDB can also suggest the one that the user has meant.
        return self._attempt({})

    def _search(self, needs: Mapping[View, Need]) -> Result:
        result = self._attempt(needs)
        while result is not None and self._last.rows_min and len(result) < self._last.rows_min:
            searched = max(self._last.searched * SEARCHED_FACTOR, SEARCHED_MIN)
            if searched > SEARCHED_MAX:
                needs = {view: replace(need, limit=None) for view, need in needs.items()}
            result = self._attempt(needs, searched)
        return result

    def _attempt(self, needs: Mapping[View, Need], searched: int = 0) -> Result:
        self._views.reset()
        self._last = _Attempt()
        self._connection.execute(f"DROP TABLE IF EXISTS {RESULT}")
        try:
            # Within a transaction, `now()` is the same for the bounds and for the statement.
            if any(any(need.filters) for need in needs.values()):
                self._connection.begin()
            for view, need in needs.items():
                self._read(view, need, searched)
            has_result = self._execute()
            self._connection.commit()
            return self._connection.table(RESULT) if has_result else None
        except duckdb.Error as error:
            if self._failures:
                raise self._failures[0] from None
            missing = [view for view in self._views.current if view not in needs and view.table in str(error)]
            if not missing:
                raise
        finally:
            # A traceback refers to the connection, which the garbage collector cannot look into.
            self._failures.clear()
        return self._attempt({**needs, missing[0]: Need()}, searched)

    def _read(self, view: View, need: Need, searched: int) -> None:
        """Gives a view the rows and columns that the statement needs."""
        whole = self._open(view)
        uses_fields = need.uses_all or not need.columns <= _RECORD_COLUMNS
        if not uses_fields:
            whole = whole.without_values() or whole
        bounds = Bounds(self._connection, self._params, lambda keys: self._show("keys of a topic", keys, None))
        # Only the time index can find the largest values of a column.
        has_limit = need.limit is not None and need.limit.largest in ((), (whole.record.timestamp,))
        where = bounds.where(whole, need.filters, searches_keys=uses_fields and not has_limit)
        source = whole if where == ALL else whole.restrict(where)
        if need.limit and has_limit and (counts := bounds.counts(need.limit)):
            source = self._limited(source, need, counts, searched, view.topics[0])

        # Without any column, all rows would be counted, although a limit needs only some.
        named = need.columns | {source.record.offset} if need.limit else need.columns
        columns = None if need.uses_all else sorted(named)
        source.prepare(columns)
        if any(tested != key_type(source) for tested in bounds.key_types):
            # The selected keys alone have another type, with which the conditions would mean something else.
            source = whole.restrict(where._replace(keys=None))
        if source is not whole and (name := _misread_name(source, need)):
            self._note_once(f"reading all records of {view.name}, to find out whether `{name}` is a field")
            source = whole
            if need.is_result:
                self._last.rows_min = 0
        self._last.lacks_types |= source is not whole and source.plan.inference is not None
        fields = TableColumns(source)
        if renamed := renamings(fields, fields.distinct()):
            self._note_once(f"SQL ignores case, so in {view.name}, {', '.join(renamed)}")
        self._show(view.table, source, columns)

    def _limited(self, source: Source, need: Need, counts: list[int], searched: int, name: str) -> Source:
        """Returns the first or the newest rows of a source, for a `LIMIT` and an `OFFSET` of `counts`."""
        conditions = need.filters[0] if need.is_result else ()
        are_bounds = all(each.operator and each.column and each.column[0] in source.record for each in conditions)
        rows = max(sum(counts), searched, 0 if are_bounds else SEARCHED_MIN)
        if need.limit and need.limit.largest and rows:
            part = source.restrict(Where(newest=rows))
        else:
            part = source.look(rows, hint=f"`SUMMARIZE {quoted(name)}` reads all records and lists all fields")
        if conditions and part is not source:
            self._last.searched, self._last.rows_min = rows, counts[0]
        return part

    def _show(self, table: str, source: Source, columns: list[str] | None) -> str:
        rows = Rows(source, columns, self._watch, self._failures)
        self.has_json |= any(map(has_json, rows.schema))
        self._views.register(table, rows)
        return unfiltered(table)

    def _execute(self) -> bool:
        """Runs the statement, and returns whether it has stored a result."""
        if keyword(self._text) == "execute":
            self._prepare_again()
        result = self._connection.sql(self._text, params=self._params)
        if result is None:
            return False
        # This is what DuckDB answers to a statement such as `CREATE` or `SET`.
        is_status = result.columns in (["Count"], ["Success"])
        if is_status and self._connection.extract_statements(self._text)[0].type.name not in ("SELECT", "EXECUTE"):
            return False
        result.create(RESULT)
        return True

    def _prepare_again(self) -> None:
        """Replaces the plan of a prepared statement, which still has the rows of an earlier statement."""
        given = "".join(tokens(self._text)[1:2]).lower()
        for name, text in self._connection.sql("SELECT name, statement FROM duckdb_prepared_statements()").fetchall():
            if given.startswith(quoted(name.lower())) or keyword(given) == name.lower():
                self._connection.execute(f"PREPARE {quoted(name)} AS {text}")


def _misread_name(source: Source, need: Need) -> str | None:
    """Returns a missing field that DuckDB may take for something else, or a field that we have taken for a clock."""
    fields = {field.name.lower() for field in pa.schema(TableColumns(source).distinct())}
    missing = (need.expected | need.columns.intersection(IDENTITIES)) - fields if source.plan.inference else set()
    return min({*missing, *(need.columns.intersection(CLOCKS) & fields)}, default=None)
