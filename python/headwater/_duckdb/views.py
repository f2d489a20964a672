"""Gives DuckDB the names of topics, so that it decides which ones a statement reads.

Each topic that a statement may mean is a temporary view of a Python variable, which DuckDB calls a replacement scan.
DuckDB looks at that variable only when it resolves a name to the view. So aliases, CTEs, macros and parameters work as
SQL defines them, and an unused topic is never read.

DuckDB cannot list the tables in advance: `json_serialize_sql` rejects statements such as `CREATE` and `PIVOT`, and
`get_table_names` fails at parameters and `JOIN … USING`. `register` would need the columns of each topic at once.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from headwater._duckdb.mistakes import WORD
from headwater._sources.names import ALL_FIELDS

if TYPE_CHECKING:
    import duckdb

T = TypeVar("T")
# Begins the name of the view behind `current_state(NAME)`. No topic has a space in its name.
STATE = "current state of "
# To count rows, DuckDB reads the first column, which would decode a field. So a variable begins with this column of
# nulls, which its view hides. No field can have this name.
COUNTED = ALL_FIELDS
SHOW_TABLES = re.compile(r"\bshow\s+tables\b", re.I)
DESCRIBES_VIEW = re.compile(r"(^|\(\s*)show\s|\b(pragma_)?table_info\b|\bpragma_show\b", re.I)


class View(NamedTuple):
    """The records of a topic, or its current state. `topics` has several names if they differ only in case."""

    topics: tuple[str, ...]
    is_state: bool = False

    @property
    def name(self) -> str:
        return (STATE if self.is_state else "") + self.topics[0]

    @property
    def variable(self) -> str:
        return f"rows of ({self.name})"


class Views:
    """Creates the views for each statement of a connection."""

    def __init__(self, connection: duckdb.DuckDBPyConnection) -> None:
        self._connection = connection
        self._created: list[View] = []
        # Earlier statements that may have defined a view or a macro on a topic.
        self._definitions = ""
        self._is_first_statement = True
        self._settings_before: dict[str, Any] = {}
        connection.execute(
            f"""CREATE TEMP MACRO current_state(topic) AS TABLE FROM query_table('"{STATE}' || topic || '"')"""
        )

    def create(self, text: str, params: Any, topics: list[str], scans: Iterable[str]) -> list[View]:
        """Creates views for the user's `scans`, and for the `topics` that a statement may mean."""
        import pyarrow as pa

        views = [*self._mentioned(f"{text} {params or ''}", topics), *(View((name,)) for name in scans)]
        if "current_state" in (self._definitions + text).lower() and not SHOW_TABLES.search(text):
            views += [view._replace(is_state=True) for view in views]
        # A new view needs some columns. DuckDB looks them up again each time that it uses the view.
        placeholder = pa.table({COUNTED: pa.nulls(0), "unread": pa.nulls(0)})
        for view in views:
            self._created.append(view)
            create = f"CREATE TEMP VIEW {quoted(view.name)} AS SELECT * EXCLUDE {COUNTED} FROM {quoted(view.variable)}"
            call_with({view: placeholder}, self._connection.execute, create)
        if DESCRIBES_VIEW.search(text):
            # These resolve the view while they run, and DuckDB's own threads cannot see Python's variables.
            self.override("threads", "1")
        self._is_first_statement = False
        if re.match(r"(create|prepare)\b", text, re.I):
            self._definitions += f"{text}\n"
        return views

    @property
    def has_macros(self) -> bool:
        """Whether a function call may read a topic."""
        return bool(re.search(r"\b(macro|function)\b", self._definitions, re.I))

    def override(self, setting: str, value: str) -> None:
        """Changes a setting of DuckDB for this statement."""
        [(before,)] = self._connection.execute(f"SELECT current_setting('{setting}')").fetchall()
        self._settings_before.setdefault(setting, before)
        self._connection.execute(f"SET {setting} = '{value}'")

    def drop(self) -> None:
        """Undoes `create` and `override`, also if they were interrupted."""
        while self._settings_before:
            self._connection.execute("SET {} = '{}'".format(*self._settings_before.popitem()))
        while self._created:
            self._connection.execute(f"DROP VIEW IF EXISTS temp.{quoted(self._created.pop().name)}")

    def _mentioned(self, text: str, topics: list[str]) -> list[View]:
        """Skips the topics whose names occur nowhere, because thousands of views would take seconds."""
        own_tables = {name.lower() for name in self._look_up("SHOW TABLES")}
        all_text, shows_all = (self._definitions + text).lower(), SHOW_TABLES.search(text)
        spellings: dict[str, list[str]] = {}
        for topic in topics:
            if topic.lower() not in own_tables and (shows_all or topic.lower() in all_text):
                spellings.setdefault(topic.lower(), []).append(topic)
        # DuckDB ignores case. Among topics that differ only in case, the exact spelling chooses.
        words = set(WORD.findall(" ".join([text, *self._look_up("SELECT sql FROM duckdb_views")])))
        return [View(tuple([name for name in names if name in words] or names)) for names in spellings.values()]

    def _look_up(self, query: str) -> list[str]:
        """Queries DuckDB's catalog for what earlier statements have created. That is slow even if it is empty."""
        if self._is_first_statement:
            return []
        return [text for (text,) in self._connection.execute(query).fetchall() if text]


def call_with(contents: Mapping[View, Any], method: Callable[..., T], *arguments: Any, **keywords: Any) -> T:
    """Calls a method of DuckDB, during which the views have these contents."""
    variables = {view.variable: content for view, content in contents.items()}
    # DuckDB searches the variables of its caller. With `eval`, it finds these and none of our own.
    result: T = eval("__call__()", variables, {"__call__": partial(method, *arguments, **keywords)})
    return result


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
