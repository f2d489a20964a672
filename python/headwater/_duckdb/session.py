"""`headwater.sql`, and the session that runs its statements."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from os import PathLike
from typing import TYPE_CHECKING, Any, Unpack

from headwater._arguments.durations import Duration
from headwater._clients.read_options import ReadOptions, TableOptions, accepts
from headwater._clients.types import ClusterOrFiles
from headwater._duckdb.databases import connect
from headwater._duckdb.interruption import Interruption
from headwater._duckdb.mistakes import explained
from headwater._duckdb.planner import plan
from headwater._duckdb.script import keyword, sets_zone, statements, without_internals, words
from headwater._headwater import BackupSnapshot, is_backup, pinned, topic_names
from headwater._process.extras import require
from headwater._process.user_warnings import warn
from headwater._scans.scan import Scan, open_scan, source_of
from headwater._sources.source import Source
from headwater._topic import Topic
from headwater.errors import MisuseError, QueryError
from headwater.lake._errors import FileChangedError
from headwater.lake._readers.lakes import Lake, warn_of_missing_table

if TYPE_CHECKING:
    import duckdb

    from headwater._duckdb.views import View

# DuckDB ends a read by not asking for more batches. So a statement with a limit gets small batches.
SMALL_BATCH_ROWS = 8192
# How often a statement is run if an export keeps replacing the files that it reads.
RUNS_MAX = 10
_HALF_YEAR_SECONDS = 182 * 86_400
# The first words of the statements that change no settings.
_QUERIES = {"select", "from", "with", "values", "(", "pivot", "unpivot", "describe", "summarize", "show"}


@accepts(TableOptions)
def sql(
    query: str,
    cluster: ClusterOrFiles,
    *,
    tables: Mapping[str, Any] | None = None,
    params: Sequence[Any] | Mapping[str, Any] | None = None,
    lake: str | PathLike[str] | Sequence[str | PathLike[str]] | None = None,
    sample: int | None = None,
    grace: Duration | None = None,
    **options: Unpack[TableOptions],
) -> duckdb.DuckDBPyRelation:
    """Runs a query with DuckDB in this process. Each topic is a table. Needs the extra `sql`.

    >>> headwater.sql("SELECT count(*), max(id) FROM orders", broker).fetchall()
    [(3, 3)]

    A topic has the columns of `headwater.scan`, whose options apply to all topics of the query. It also has each column
    of the record that the statement names, such as `__offset` or `__timestamp`.
    `current_state('TOPIC')` has the last row of each key. A statement sees one fixed range of each topic, and reads
    only the columns, partitions, offsets, times and keys that it needs. A topic of up to 16 MB has the same types in
    every statement, and a larger one those of the selected records and a sample.

    Args:
        query: statements in DuckDB's SQL, separated by `;`. Write names with dots or dashes in double quotes.
        cluster: as in `scan`.
        tables: more tables by name, which hide topics of that name: DataFrames, Arrow tables, a `Topic` of any
            cluster, or a `Scan` with its own options.
        params: the values of `?` or `$name` in the last statement.
        lake: an exported table, a folder or a namespace of such tables, or a list of these. Each table adds the history
            of its topic, as in `scan`. A statement starts again if an export merges files that it has yet to read.
        grace: how late a record can be, such as "5m". A condition on the latest `__timestamp` then ends the read.
        options: those of `scan`, such as `start`, `value_format="bytes"` and `config`. `threads` also sets the threads
            of DuckDB.

    Returns:
        The complete result of the last statement, which is empty if it returns no rows. Print it, or call `fetchall()`,
            `pl()`, `df()`, `to_arrow_table()` or `write_parquet(path)`.

    Raises:
        QueryError: DuckDB cannot run the query. Or it compares whole rows that have a column of the record only because
            it is named elsewhere; or, outside UTC and before `SET TimeZone`, times with and without a zone.
        MisuseError: the format of a topic is ambiguous, or it has no current state.
        CorruptRecordError: a value is bad, see `bad_rows` of `scan`.
        MissingLibraryError: DuckDB or pyarrow is not installed.
    """
    if not isinstance(query, str) or (len(query.split()) == 1 and query.partition(":")[2][-1:].isdigit()):
        raise MisuseError(
            f"`query` expects SQL, got {query!r}",
            hint='the query comes first, then the cluster: `sql("FROM flights", broker)`',
        )
    if not isinstance(tables, Mapping | None):
        raise MisuseError(f"`tables` expects a dict, got {type(tables).__name__}", hint='write `{"name": frame}`')
    if not isinstance(params, Iterable | None) or isinstance(params, str | bytes):
        raise MisuseError(f"`params` expects a list or a dict, got {params!r}", hint=f"write `[{params!r}]`")
    lakes = [lake] if isinstance(lake, str | PathLike) else lake or []
    read_options = ReadOptions.of({**options, "sample": sample, "grace": grace})
    *earlier, last = statements(query) or [""]
    is_one_query = not earlier and keyword(last) in _QUERIES
    session = Session(cluster, tables or {}, lakes, read_options, is_one_query=is_one_query)
    for statement in earlier:
        session.run(statement)
    result = session.run(last, params)
    if result is None:
        return session.connection.sql("SELECT true AS success LIMIT 0")
    if session.has_read_json:
        _warn_of_json(result)
    return result


def _warn_of_json(result: duckdb.DuckDBPyRelation) -> None:
    """Warns of JSON in a result. DuckDB's methods silently turn it into text, and we cannot wrap them."""
    names = [f"`{name}`" for name, kind in zip(result.columns, result.types, strict=True) if "JSON" in str(kind)]
    if names:
        warn(
            f"`pl()`, `df()` and `to_arrow_table()` return the JSON in {', '.join(names)} as text with quotes, which "
            "`send_arrow` would send as strings; to keep the values, pass it the result itself"
        )


class Session:
    """A DuckDB database in memory. The user's tables and views last, and each statement opens its topics again.

    Attributes:
        topic_options: options of `scan` for single topics.
        has_read_json: whether a topic of any statement has had a `variant`.
    """

    def __init__(
        self,
        cluster: Any,
        tables: Mapping[str, Any],
        lakes: Sequence[Any],
        options: ReadOptions,
        *,
        is_one_query: bool = False,
    ) -> None:
        self.engine = require("duckdb", "sql")
        require("pyarrow", "sql")
        from headwater._duckdb.views import Views

        # All statements read the same snapshot of a backup.
        self._cluster = pinned(cluster, options.storage_options) if is_backup(cluster) else cluster
        self._shared = self._cluster
        self._options = replace(options, catalog=None) if lakes else options
        self._scans = {name: table for name, table in tables.items() if isinstance(table, Scan | Topic)}
        self.topic_options: dict[str, dict[str, Any]] = {}
        self._lakes = lakes
        self._catalog = options.catalog
        # The lake that may have the table of a topic, as of the last call of `topics`.
        self._lake_of: dict[str, Lake] = {}
        self.has_read_json = False
        # Outside UTC, a time without a zone can be local or UTC, until the user sets a zone.
        self._needs_zone = _is_outside_utc()
        self.connection = connect(self.engine, options.threads, is_one_query=is_one_query)
        self._views = Views(self.connection, tables)
        for name in tables.keys() - self._scans.keys():
            try:
                self.connection.register(name, tables[name])
            except self.engine.Error as error:
                kind = type(tables[name]).__name__
                raise MisuseError(f"the table `{name}` is a {kind}", hint="pass a DataFrame or a `Scan`") from error

    def topics(self) -> list[str]:
        """Returns the names of the topics, and of the deleted ones that have a table in a lake."""
        existing = self._existing_topics()
        self._lake_of = {}
        for location in self._lakes:
            lake = Lake(location, self._catalog, self._options.storage_options)
            for topic in lake.topics(existing):
                if topic in self._lake_of:
                    raise MisuseError(f"`lake` has two tables of the topic `{topic}`", arguments={"lake": None})
                self._lake_of[topic] = lake
        return [*existing, *sorted(self._lake_of.keys() - existing)]

    def _existing_topics(self) -> list[str]:
        """Lists the topics. The scans of the next statement share the connections of this lookup."""
        if isinstance(self._cluster, BackupSnapshot):
            return self._cluster.topics
        self._shared = pinned(self._cluster)
        return topic_names(self._shared, self._options.config, self._options.isolation_level)

    def run(self, text: str, params: Any = None) -> duckdb.DuckDBPyRelation | None:
        """Runs one statement. Its result is valid until the next one."""
        if keyword(text) in ("begin", "start"):
            # Each attempt to run a statement has its own transaction.
            raise QueryError("transactions are not supported", hint="run the statements without `BEGIN`")
        for earlier_runs in range(RUNS_MAX - 1):
            with suppress(FileChangedError):
                return self._run_once(text, params, expects_merges=earlier_runs > 0)
        return self._run_once(text, params, expects_merges=True)

    def _run_once(self, text: str, params: Any, *, expects_merges: bool) -> duckdb.DuckDBPyRelation | None:
        topics = self.topics()
        interruption = Interruption()
        try:
            return interruption.run(
                lambda: self._run(text, params, topics, interruption, expects_merges=expects_merges), self.connection
            )
        except self.engine.Error as error:
            raise explained(str(error), text, topics) from error.with_traceback(None)
        finally:
            # Not a part of `_run`: if this were interrupted, a view would stay and hide its topic.
            self._views.drop()

    def _run(
        self, text: str, params: Any, topics: list[str], stop: Interruption, *, expects_merges: bool
    ) -> duckdb.DuckDBPyRelation | None:
        from headwater._duckdb.executor import Executor
        from headwater._scans.state import current_state

        text = without_internals(text)
        # A topic and its current state share one source, so they have the same offsets.
        open_topic = cache(lambda names: self._open(names, has_limit="limit" in words(text.lower())))

        @cache
        def open_view(view: View) -> Source:
            records = open_topic(view.topics)
            return current_state(records, self._options) if view.is_state else records

        query = self._views.parse(text)
        try:
            needs = plan(query) if query else {}
        except RecursionError:
            # With hundreds of CTEs, the statement reads whole topics, like any other that we do not understand.
            query = None
            needs = {}
        self._views.create(text, params, topics, self._scans, needs)
        executor = Executor(
            self._views, text, params, open_view, stop.watch, expects_merges=expects_merges, needs_zone=self._needs_zone
        )
        result = executor.run(query, needs)
        self.has_read_json |= executor.has_json
        self._needs_zone = self._needs_zone and not sets_zone(text)
        return result

    def _open(self, names: Sequence[str], *, has_limit: bool) -> Source:
        """Opens a topic, or a scan of `tables`, and pins its offsets."""
        name, *others = names
        if others:
            raise MisuseError(
                f"SQL cannot tell the topics `{name}` and `{others[0]}` apart",
                hint=f'use one in its exact spelling, or rename one in Python: `tables={{"a": Topic("{name}", …)}}`',
            )
        table = self._scans.get(name)
        own = self.topic_options.get(name, {})
        options = self._options
        handle = self._lake_of[name].handle_of(name) if name in self._lake_of else None
        if handle:
            own = {**own, "lake": handle.location, "catalog": self._catalog}
        elif self._lakes and table is None:
            warn_of_missing_table(name)
        if has_limit and options.batch_size is None:
            options = replace(options, batch_size=SMALL_BATCH_ROWS)
        decodes_keys = own.get("key_format", options.key_format) not in (None, "bytes")
        if own.get("value_format") in ("bytes", "json") and not decodes_keys:
            # The registry is meant for the other topics of the query.
            options = replace(options, schema_registry=None)
        if isinstance(table, Topic):
            # The settings of the query belong to its own cluster.
            table = table._scan(replace(options, config=None))
        source = source_of(table or open_scan(name, self._shared, replace(options, **own), handle))
        source.pin()
        return source


def _is_outside_utc() -> bool:
    """Looks at both halves of the year. `time.altzone` would not do, because Windows also has one for UTC."""
    now = time.time()
    return any(time.localtime(moment).tm_gmtoff for moment in (now, now + _HALF_YEAR_SECONDS))
