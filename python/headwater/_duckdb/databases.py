"""Gives each call of `sql` a DuckDB database of its own. Opening one takes longer than a small query.

A call with a single query may get a database that an earlier call has used, once nothing refers to the result of that
call. A result can run any statement with its method `query`, so we rely on none of the earlier statements:

    variables, macros, views, the time zone    belong to the connection, and each call has a new one
    tables                                     are in attached databases, which we replace
    settings                                   are locked, except those that we set for each call
    secrets, logs, caches, attached files      make us close the database
"""

from __future__ import annotations

import os
import shutil
import tempfile
import weakref
from collections import defaultdict, deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from headwater._duckdb.query import RESULT_DATABASE

if TYPE_CHECKING:
    import duckdb

THREADS_MAX = 256
# A loop needs two, because it still has the previous result during the next call.
IDLE_DATABASES_MAX = 2
# The settings that we set for each call, so they need no lock.
_OWN_SETTINGS = ["TimeZone", "threads", "temp_directory", "enable_progress_bar", "allow_persistent_secrets"]
# The oldest database is the default of new connections, so `memory` comes first.
# `ATTACH OR REPLACE` would keep a database in memory. The last statement fails if secrets were used.
_CLEAR = f"""
    USE {RESULT_DATABASE}; DETACH memory; ATTACH ':memory:' AS memory; USE memory;
    DETACH {RESULT_DATABASE}; ATTACH ':memory:' AS {RESULT_DATABASE};
    SET allow_persistent_secrets = true
"""

# By process id, because a child process lacks the threads of an inherited database.
_idle: defaultdict[int, deque[duckdb.DuckDBPyConnection]] = defaultdict(lambda: deque(maxlen=IDLE_DATABASES_MAX))


def _close_idle() -> None:
    _idle[os.getpid()].clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_close_idle)


def connect(engine: Any, threads: object, *, is_one_query: bool) -> duckdb.DuckDBPyConnection:
    """Returns a connection to an empty database in memory. With `is_one_query`, most settings cannot be changed."""
    # By default, DuckDB would spill into the working directory.
    spill = tempfile.mkdtemp(prefix="headwater-sql-")
    if is_one_query:
        database = _take_idle(engine, spill) or _locked(_open(engine, spill))
        connection = database.cursor()
        weakref.finalize(connection, _give_back, engine, database, os.getpid()).atexit = False
    else:
        connection = _open(engine, spill)
    weakref.finalize(connection, shutil.rmtree, spill, ignore_errors=True)
    _configure(connection, threads)
    return connection


def _open(engine: Any, spill: str) -> duckdb.DuckDBPyConnection:
    # A name must not mean one of our own Python variables.
    config = {"temp_directory": spill, "python_enable_replacements": False}
    database: duckdb.DuckDBPyConnection = engine.connect(config=config)
    database.execute(f"ATTACH ':memory:' AS {RESULT_DATABASE}")
    # A failed search for bounds must not end the transaction of its statement. DuckDB 1.5 needs no setting for that.
    if not engine.__version__.startswith("1."):
        database.execute("SET GLOBAL default_transaction_invalidation_policy = 'SYNTACTIC_ERRORS_DO_NOT_INVALIDATE'")
    # The bar would be printed to stdout; a cursor starts without it. Jupyter without ipywidgets rejects the setting.
    with suppress(engine.InvalidInputException):
        database.execute("SET enable_progress_bar = false")
    return database


def _locked(database: duckdb.DuckDBPyConnection) -> duckdb.DuckDBPyConnection:
    database.execute(f"SET allowed_configs = {_OWN_SETTINGS}; SET lock_configuration = true")
    return database


def _configure(connection: duckdb.DuckDBPyConnection, threads: object) -> None:
    connection.execute("SET TimeZone = 'UTC'")
    # Ignore an invalid value here, because the first scan reports it.
    if isinstance(threads, int) and 1 <= threads <= THREADS_MAX:
        connection.execute(f"SET threads = {threads:d}")


def _take_idle(engine: Any, spill: str) -> duckdb.DuckDBPyConnection | None:
    # A database that has spilled cannot change its directory.
    with suppress(IndexError, engine.Error):
        database = _idle[os.getpid()].pop()
        literal = spill.replace("'", "''")
        database.execute(f"SET temp_directory = '{literal}'; RESET threads")
        # In DuckDB 1.5, a stream of Arrow batches keeps its connection after the result is gone.
        if database.execute("FROM duckdb_connection_count()").fetchall() == [(1,)]:
            return database
    return None


def _give_back(engine: Any, database: duckdb.DuckDBPyConnection, process_id: int) -> None:
    """Frees the result, and keeps the database if that leaves it empty. The garbage collector may call this."""
    if process_id == os.getpid():
        with suppress(engine.Error):
            database.execute(_CLEAR)
            if _is_empty(database):
                _idle[process_id].append(database)


def _is_empty(database: duckdb.DuckDBPyConnection) -> bool:
    """Compares in Python, because DuckDB takes longer to plan one query with aggregates than to run these two."""
    names = {name for (name,) in database.execute("SELECT database_name FROM duckdb_databases()").fetchall()}
    uses = database.execute("SELECT tag, memory_usage_bytes, current_setting('enable_logging') FROM duckdb_memory()")
    # The query itself takes a little memory.
    return names == {"memory", RESULT_DATABASE, "system", "temp"} and all(
        size <= (0 if tag == "EXTERNAL_FILE_CACHE" else 1e6) and not is_logging
        for tag, size, is_logging in uses.fetchall()
    )
