"""Runs a statement with the parts of its topics that the plan needs.

Before a long read, DuckDB checks the statement against a sample. Then the statement runs, and is repeated if

    DuckDB misses a topic that has no plan        with all of that topic
    it fails with the given columns and types     once, with all columns, and with the types of all records
    too few rows meet the conditions of a limit   with more records

So a plan never makes a statement fail. If an export replaces a file of `lake` meanwhile, the session starts again.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import duckdb

from headwater._dataframes.variants import has_json
from headwater._display.notebook import note
from headwater._duckdb import advice, files, mistakes
from headwater._duckdb.bounds import Bounds
from headwater._duckdb.comparisons import ROW_KEYWORDS, Comparisons
from headwater._duckdb.planner import Effort, Need, repeated_columns
from headwater._duckdb.query import RESULT, Query
from headwater._duckdb.reader import Part, Reader
from headwater._duckdb.rows import Rows
from headwater._duckdb.script import created_table, keyword, quoted, split_query, tokens
from headwater._duckdb.views import View, Views
from headwater._sources.source import Source
from headwater.errors import CorruptRecordError
from headwater.lake._errors import FileChangedError
from headwater.lake._readers.local_files import LocalFiles

Result = duckdb.DuckDBPyRelation | None


class Executor:
    """Runs one statement.

    Args:
        open_view: returns the source of a view, and the same one each time.
        watch: lets Ctrl-C end a read of the calling thread.
        expects_merges: whether an export has replaced a file during an earlier run of this statement.
        needs_zone: whether the machine is outside UTC, and the user has not set a time zone.

    Attributes:
        has_json: whether a table of the statement has a `variant`.
    """

    def __init__(
        self,
        views: Views,
        text: str,
        params: Any,
        open_view: Callable[[View], Source],
        watch: Callable[[], None],
        *,
        expects_merges: bool,
        needs_zone: bool,
    ) -> None:
        self._needs_zone = needs_zone
        self._expects_merges = expects_merges
        self._connection = views.connection
        self._views = views
        self._text = text
        self._params = params
        self._open_view = open_view
        self._watch = watch
        # The exceptions of reads, of which DuckDB only passes on the text.
        self._failures: list[Any] = []
        self._names = views.used_names(text)
        # The columns that each table has only because the statement names them.
        self._added: dict[str, list[str]] = {}
        # The files that DuckDB reads by itself in the running attempt.
        self._files: list[LocalFiles] = []
        self.has_json = False

    def run(self, query: Query | None, plan: Mapping[str, Need]) -> Result:
        """Returns the complete result, if the statement has one."""
        needs = {view: plan[view.name.lower()] for view in self._views.current if view.name.lower() in plan}
        reader = Reader(self._open_view, lambda: Bounds(self._connection, self._params, self._show_keys))
        try:
            self._check(reader, needs)
            return self._run_attempts(reader, needs, query)
        except duckdb.Error:
            if self._failures:
                raise self._failures[0] from None
            self._check_files()
            raise
        finally:
            # Drop the errors. Their tracebacks form a cycle through the connection, which the garbage collector misses.
            self._failures.clear()

    def _check_files(self) -> None:
        """Raises a `FileChangedError` if that can be the reason why DuckDB has failed."""
        if any(stored.was_deleted() or stored.was_replaced() for stored in self._files):
            raise _file_changed() from None

    def _check(self, reader: Reader, needs: Mapping[View, Need]) -> None:
        """Reports the errors of the statement before a long read, instead of after it."""
        samples = {}
        for view, need in needs.items():
            # The statement may not select the bad record.
            with suppress(CorruptRecordError):
                samples[view] = reader.sample(view, need)
        if not any(samples.values()) or len(samples) < len(needs):
            return
        self._views.begin_attempt()
        for view, need in needs.items():
            source = samples[view] or reader.read(view, need, Effort()).source
            self._views.register(view.table, Rows(source, None, self._names, self._watch, self._failures))
        _, query = split_query(self._text)
        try:
            self._connection.execute(f"DESCRIBE {query}", self._params).fetchall()
        except duckdb.Error as error:
            if self._unplanned_view(needs, error):
                return
            if mistakes.is_independent_of_records(error):
                raise mistakes.without_position(error) from None
            if mistakes.may_depend_on_records(error):
                note(f"reading on, because {mistakes.describe_missing_types(error)}")

    def _run_attempts(self, reader: Reader, needs: dict[View, Need], query: Query | None) -> Result:
        effort = Effort()
        while True:
            parts = self._read(reader, needs, effort)
            sources = [part.source for part in parts]
            try:
                result = self._execute(query)
            except duckdb.Error as error:
                if self._failures:
                    raise
                self._check_files()
                if view := self._unplanned_view(needs, error):
                    needs = {**needs, view: Need()}
                elif hint := advice.hint_for_types(str(error), sources, self._names):
                    raise mistakes.with_hint(str(error), hint) from error.with_traceback(None)
                elif effort.failure is None and _all_types_may_help(parts, error):
                    effort = effort._replace(failure=mistakes.describe_missing_types(error))
                else:
                    raise
                continue
            if _has_enough_rows(parts, result):
                return result
            effort = effort._replace(searches=effort.searches + 1)

    def _check_comparisons(self, statement: str) -> None:
        added = {view.name.lower(): self._added.get(view.table, []) for view in self._views.current}
        added = self._views.added_to_tables | added
        table = created_table(statement)
        follows_added = any(added.values()) and (table or not ROW_KEYWORDS.isdisjoint(self._names))
        if follows_added or self._needs_zone:
            columns = Comparisons(self._views, added, self._params, needs_zone=self._needs_zone).check(statement)
            if table:
                self._views.added_to_tables[table] = columns

    def _read(self, reader: Reader, needs: Mapping[View, Need], effort: Effort) -> list[Part]:
        """Begins an attempt, and gives each view its rows."""
        self._views.begin_attempt()
        self._files = []
        # Within a transaction, `now()` is the same for the bounds and for the statement.
        has_conditions = any(need.has_conditions for need in needs.values())
        if has_conditions:
            self._connection.begin()
        parts = {view: reader.read(view, need, effort) for view, need in needs.items()}
        for view, part in parts.items():
            self._show(view.table, part.source, part.columns)
        # The statement must be undone if it turns out to have read a replaced file.
        if self._files and not has_conditions:
            self._connection.begin()
        return list(parts.values())

    def _show(self, table: str, source: Source, columns: list[str] | None) -> str:
        rows = Rows(source, columns, self._names, self._watch, self._failures)
        self._added[table] = rows.added
        self.has_json |= any(map(has_json, rows.schema))
        stored = rows.local_files()
        if stored and files.can_read(stored, rows.schema.names) and self._views.has_access(stored):
            if self._expects_merges:
                stored = stored.smallest_first()
            self._files.append(stored)
            self._views.register(table, rows.tail_of(stored), stored)
        else:
            self._views.register(table, rows)
        return quoted(table)

    def _show_keys(self, keys: Source) -> str:
        return self._show("keys of a topic", keys, None)

    def _unplanned_view(self, needs: Mapping[View, Need], error: duckdb.Error) -> View | None:
        """Returns the view whose rows the error reports as missing."""
        return next((view for view in self._views.current if view not in needs and view.table in str(error)), None)

    def _execute(self, query: Query | None) -> Result:
        """Runs the statement, and ends the attempt."""
        self._check_comparisons(self._prepare_again() if keyword(self._text) == "execute" else self._text)
        result = self._connection.sql(self._text, params=self._params)
        has_rows = result is not None and not self._is_status(result)
        if has_rows:
            self._views.store(self._without_repeats(query, result))
        # A file that is gone now was still there when DuckDB read it.
        if any(stored.was_replaced() for stored in self._files):
            raise _file_changed()
        self._views.commit()
        return self._connection.table(RESULT) if has_rows else None

    def _without_repeats(self, query: Query | None, result: duckdb.DuckDBPyRelation) -> duckdb.DuckDBPyRelation:
        """In `SELECT *, __offset`, the star has the column too, but the user wants it once."""
        # DuckDB 1.5 numbers the second column if the statement has parameters.
        added = {name for names in self._added.values() for name in names}
        numbered = {f"{name}_1": name for name in added}
        columns = [numbered.get(name, name) for name in result.columns]
        repeated = repeated_columns(query, columns, added) if query else set()
        kept = [f"#{at + 1} AS {quoted(name)}" for at, name in enumerate(columns) if at not in repeated]
        return result.project(", ".join(kept)) if repeated else result

    def _is_status(self, result: duckdb.DuckDBPyRelation) -> bool:
        """Returns whether this is DuckDB's answer to a statement such as `CREATE` or `SET`."""
        if result.columns not in (["Count"], ["Success"]):
            return False
        return self._connection.extract_statements(self._text)[0].type.name not in ("SELECT", "EXECUTE")

    def _prepare_again(self) -> str:
        """Replaces the plan of a prepared statement, which still has the rows of an earlier one. Returns its text."""
        given = "".join(tokens(self._text)[1:2]).lower()
        for name, text in self._connection.sql("SELECT name, statement FROM duckdb_prepared_statements()").fetchall():
            if given.startswith(quoted(name.lower())) or keyword(given) == name.lower():
                self._connection.execute(f"PREPARE {quoted(name)} AS {text}")
                return str(text)
        return ""


def _file_changed() -> FileChangedError:
    return FileChangedError("a file of `lake` was merged, rewritten or deleted during the query", hint="run it again")


def _has_enough_rows(parts: list[Part], result: Result) -> bool:
    rows_min = max((part.result_rows_min for part in parts), default=0)
    return result is None or rows_min == 0 or len(result) >= rows_min


def _all_types_may_help(parts: list[Part], error: duckdb.Error) -> bool:
    if not mistakes.may_depend_on_records(error):
        return False
    # With all columns, DuckDB can suggest the one that the user has meant.
    lacks_columns = isinstance(error, duckdb.BinderException) and any(part.columns is not None for part in parts)
    return lacks_columns or any(part.lacks_types for part in parts)
