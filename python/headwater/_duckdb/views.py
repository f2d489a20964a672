"""Gives DuckDB the names of topics, without reading them.

Each topic that a statement may mean is a temporary view of a table that does not exist yet. The executor registers the
rows of that table if the plan needs them, or if DuckDB reports that they are missing. So DuckDB alone decides what a
name means, and an unused topic is never read. A topic that the plan of a plain query needs has no such view: its rows
are registered under its own name, which saves four statements.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Any, NamedTuple

import duckdb
import pyarrow as pa

from headwater._duckdb import files
from headwater._duckdb.query import PLACEHOLDER, RESULT, STATE, Query
from headwater._duckdb.script import defined_name, keyword, names, quoted, words
from headwater._duckdb.syntax import Parser
from headwater.lake._readers.local_files import LocalFiles

if duckdb.__version__.startswith("1."):
    from headwater._duckdb import duckdb1
else:
    duckdb1 = None  # type: ignore[assignment]

_STATE_MACRO = f"""
    CREATE TEMP MACRO IF NOT EXISTS current_state(topic) AS TABLE FROM query_table('"{STATE}' || topic || '"')
"""
_PARSED_COUNT_MAX = 64
_PARSED_LENGTH_MAX = 4096
# The recent statements that were parsed without any view, macro or setting of the user.
_parsed: dict[str, Query | None] = {}


class View(NamedTuple):
    """The records of a topic, or its current state. `topics` has several names if they differ only in case."""

    topics: tuple[str, ...]
    is_state: bool = False
    # Whether the rows are registered under `name`.
    is_direct: bool = False

    @property
    def name(self) -> str:
        return STATE + self.topics[0] if self.is_state else self.topics[0]

    @property
    def table(self) -> str:
        return self.name if self.is_direct else f"rows of ({self.name})"


class Macro(NamedTuple):
    parameters: list[str]
    # The query of a table macro, or one that selects the expression of another macro.
    query: str


class Views:
    """Creates the views for each statement of a connection. `frames` are the names of the user's DataFrames."""

    def __init__(self, connection: duckdb.DuckDBPyConnection, frames: Collection[str]) -> None:
        self.connection = connection
        self._frames = set(map(str.lower, frames))
        # The views of the running statement.
        self.current: list[View] = []
        # The columns that each table of the user has only because its `CREATE` named them elsewhere.
        self.added_to_tables: dict[str, list[str]] = {}
        # The Arrow streams of the running attempt, and the views over them.
        self._registered: list[str] = []
        self._created: list[str] = []
        # Earlier statements that may have defined a table, a view or a macro.
        self._definitions = ""
        # The names that each view, macro and prepared statement uses.
        self._names_in: dict[str, set[str]] = {}
        # Whether there may be a transaction to roll back, and a result to drop. Each takes a statement.
        self._is_in_attempt = False
        self._has_result = False
        self._has_macro = False

    def parse(self, statement: str) -> Query | None:
        """Returns the result of `Parser.parse`, with the views and macros of the user."""
        is_cached = not self._definitions and len(statement) <= _PARSED_LENGTH_MAX
        if is_cached:
            with suppress(KeyError):
                return _parsed[statement]
        # Only a limit needs to know the scalar functions, and listing them is slow.
        has_limit = "limit" in (self._definitions + statement).lower()
        parser = Parser(self.connection, self.user_views(), set(self.user_macros()), finds_scalars=has_limit)
        query = parser.parse(statement)
        if is_cached:
            if len(_parsed) >= _PARSED_COUNT_MAX:
                _parsed.clear()
            _parsed[statement] = query
        return query

    def user_views(self) -> dict[str, str]:
        """Returns the `CREATE` statement of each view of the user. It is empty if two schemas have that name."""
        views: dict[str, str] = {}
        for name, text in self._look_up("SELECT lower(view_name), sql FROM duckdb_views() WHERE NOT internal"):
            views[name] = "" if name in views else text
        ours = self._frames | {view.name.lower() for view in self.current}
        return {name: text for name, text in views.items() if name not in ours}

    def user_macros(self) -> dict[str, Macro]:
        if {"macro", "function", "attach"}.isdisjoint(words(self._definitions.lower())):
            return {}
        found = self._look_up(
            "SELECT lower(function_name), parameters, if(function_type = 'macro', 'SELECT ', '') || macro_definition "
            "FROM duckdb_functions() WHERE NOT internal AND function_name <> 'current_state'"
        )
        return {name: Macro([each.lower() for each in parameters], query or "") for name, parameters, query in found}

    def create(self, text: str, params: Any, topics: list[str], scans: Iterable[str], planned: Collection[str]) -> None:
        """Creates views for the user's `scans`, and for the `topics` that a statement may mean.

        `planned` has the tables in the plan of the statement, in lower case.
        """
        has_state = "current_state" in (self._definitions + text).lower()
        is_plain = bool(planned) and not has_state and keyword(text) in ("select", "from", "with")
        if not (is_plain or self._has_macro):
            self.connection.execute(_STATE_MACRO)
            self._has_macro = True
        mentioned = self._mentioned(f"{text} {params or ''}", topics)
        views = [view._replace(is_direct=is_plain and view.name.lower() in planned) for view in mentioned]
        views += [View((name,)) for name in scans]
        if has_state and not _shows_tables(text):
            views += [view._replace(is_state=True) for view in views]
        for view in views:
            self.current.append(view)
            if view.is_direct:
                continue
            # DuckDB wants some columns now, and looks them up again each time that it uses the view.
            self.register(view.table, pa.table({PLACEHOLDER: pa.nulls(0)}))
            self.connection.execute(f"CREATE TEMP VIEW {quoted(view.name)} AS FROM {quoted(view.table)}")
        self._unregister()
        if keyword(text) not in ("select", "from", "describe", "show", "summarize"):
            self._definitions += f"{text}\n"
            if defined := defined_name(text):
                self._names_in[defined] = names(text)

    def used_names(self, text: str) -> set[str]:
        """Returns the names in a statement, and in the views and macros that it uses."""
        found: set[str] = set()
        new = names(text)
        while new:
            found |= new
            inner: set[str] = set()
            for name in new:
                inner.update(self._names_in.get(name, ()))
            new = inner - found
        return found

    def has_access(self, stored: LocalFiles) -> bool:
        """Returns whether DuckDB may read these files. Only an earlier statement can have forbidden that."""
        return not self._definitions or files.has_access(self.connection, stored)

    def register(self, table: str, rows: Any, stored: LocalFiles | None = None) -> None:
        """Makes a table of Arrow rows. The rows of the `stored` files come before them."""
        if not (duckdb1 or stored):
            self._register(table, rows)
            return
        stream = f"stream of {table}"
        self._register(stream, rows)
        query = f"FROM (FROM {quoted(stream)} {duckdb1.BARRIER})" if duckdb1 else f"FROM {quoted(stream)}"
        if stored:
            described = self.connection.sql(query)
            types = dict(zip(described.columns, map(str, described.types), strict=True))
            query = f"{files.select(stored, types)} UNION ALL {query}"
        self._created.append(table)
        self.connection.execute(f"CREATE OR REPLACE TEMP VIEW {quoted(table)} AS {query}")

    def _register(self, name: str, rows: Any) -> None:
        self._registered.append(name)
        self.connection.register(name, duckdb1.Dataset(rows) if duckdb1 else rows)

    def begin_attempt(self) -> None:
        """Removes what is left of an earlier attempt to run a statement, and the last result."""
        self._reset()
        if self._has_result:
            self.connection.execute(f"DROP TABLE IF EXISTS {RESULT}")
        self._is_in_attempt = True

    def store(self, result: duckdb.DuckDBPyRelation) -> None:
        """Runs a query, and keeps its rows in the table `RESULT`."""
        self._has_result = True
        result.create(RESULT)

    def commit(self) -> None:
        self.connection.commit()
        self._is_in_attempt = False

    def _reset(self) -> None:
        """Rolls back the transaction of an attempt, and removes all rows."""
        if self._is_in_attempt:
            with suppress(duckdb.TransactionException):
                self.connection.rollback()
            self._is_in_attempt = False
        self._unregister()

    def drop(self) -> None:
        """Undoes `create`, also if it was interrupted."""
        self._reset()
        while self.current:
            view = self.current.pop()
            if not view.is_direct:
                self.connection.execute(f"DROP VIEW IF EXISTS temp.{quoted(view.name)}")

    def _unregister(self) -> None:
        while self._created:
            table = self._created.pop()
            self.connection.execute(f"DROP VIEW IF EXISTS temp.{quoted(table)}")
        while self._registered:
            self.connection.unregister(self._registered.pop())

    def _mentioned(self, text: str, topics: list[str]) -> list[View]:
        """Returns views for the topics whose names occur somewhere. Creating thousands of views would take seconds."""
        hidden = self._frames | {name.lower() for (name,) in self._look_up("SHOW TABLES")}
        all_text = (self._definitions + text).lower()
        shows_all = _shows_tables(text)
        spellings: dict[str, list[str]] = {}
        for topic in topics:
            if topic.lower() not in hidden and (shows_all or topic.lower() in all_text):
                spellings.setdefault(topic.lower(), []).append(topic)
        # DuckDB ignores case. Among topics that differ only in case, the exact spelling chooses.
        view_texts = [sql or "" for (sql,) in self._look_up("SELECT sql FROM duckdb_views")]
        exact = set(words(" ".join([text, *view_texts])))
        views = []
        for similar in spellings.values():
            chosen = [name for name in similar if name in exact]
            views.append(View(tuple(chosen or similar)))
        return views

    def _look_up(self, query: str) -> list[Any]:
        """Queries DuckDB's catalog for what earlier statements have created. That is slow even if it is empty."""
        return self.connection.execute(query).fetchall() if self._definitions else []


def _shows_tables(text: str) -> bool:
    phrase = " ".join(words(text.lower()))
    return "show tables" in phrase or "show all tables" in phrase
