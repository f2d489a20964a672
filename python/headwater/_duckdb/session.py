"""`headwater.sql`: runs statements in DuckDB, with topics as tables.

A topic has the fields of all its records. Only a query that needs none of them, or few records, takes a shortcut
(`outline.py`). If that fails, the query runs with all fields, on the same offsets. So results are complete before we
return them.
"""

from __future__ import annotations

import re
import shutil
import tempfile
import warnings
import weakref
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from os import PathLike
from typing import TYPE_CHECKING, Any, Unpack

from headwater._duckdb.excerpt import excerpt, record_bytes_if_large
from headwater._duckdb.interruption import Interruption
from headwater._duckdb.mistakes import explained
from headwater._duckdb.outline import Outline
from headwater._duckdb.tables import Catalog, Table
from headwater._duckdb.views import STATE, View, Views, call_with, quoted
from headwater._extras import require
from headwater._headwater import Plan
from headwater._notebook import note
from headwater._scans.scan import Scan
from headwater._sources.options import ReadOptions, TableOptions, accepts
from headwater._topic import Topic
from headwater._types import ClusterOrFiles
from headwater.errors import CorruptRecordError, MisuseError, QueryError

if TYPE_CHECKING:
    import duckdb

    from headwater._duckdb.dataset import ScanDataset

# The table with the result of the last statement.
RESULT = "headwater_result.rows"
THREADS_MAX = 256


@accepts(TableOptions)
def sql(
    query: str,
    cluster: ClusterOrFiles,
    *,
    tables: Mapping[str, Any] | None = None,
    params: Sequence[Any] | Mapping[str, Any] | None = None,
    lake: str | PathLike[str] | Sequence[str | PathLike[str]] | None = None,
    sample: int | None = None,
    **options: Unpack[TableOptions],
) -> duckdb.DuckDBPyRelation:
    """Runs a query with DuckDB in this process. Each topic is a table. Needs the extra `sql`.

    >>> headwater.sql("SELECT count(*), max(id) FROM orders", broker).fetchall()
    [(3, 3)]

    A topic has the columns of `headwater.scan`, whose options apply to all topics of the query.
    `current_state('TOPIC')` has the last row of each key. A statement sees one fixed range of each topic, and reads
    only the columns, partitions, offsets and times that it needs. Times without a zone are UTC.

    Args:
        query: statements in DuckDB's SQL, separated by `;`. Write names with dots or dashes in double quotes.
        cluster: as in `scan`.
        tables: more tables by name, which hide topics of that name: DataFrames, Arrow tables, a `Topic` of any
            cluster, or a `Scan` with its own options.
        params: the values of `?` or `$name` in the last statement.
        lake: one or more exported tables. Each adds the history of its topic, as in `scan`.
        options: those of `scan`, such as `start`, `value_format="bytes"` and `config`. `threads` also sets the threads
            of DuckDB.

    Returns:
        The complete result of the last statement, which is empty if it returns no rows. Print it, or call `fetchall()`,
            `pl()`, `df()`, `to_arrow_table()` or `write_parquet(path)`.

    Raises:
        QueryError: DuckDB cannot run the query.
        MisuseError: the format of a topic is ambiguous, or it has no current state.
        CorruptRecordError: a value is bad, see `bad_rows` of `scan`.
        MissingLibraryError: DuckDB or pyarrow is not installed.
    """
    if not isinstance(query, str) or re.fullmatch(r"\S+:\d+", query):
        raise MisuseError(
            f"`query` expects SQL, got {query!r}",
            hint='the query comes first, then the cluster: `sql("FROM flights", broker)`',
        )
    if not isinstance(tables, Mapping | None):
        raise MisuseError(f"`tables` expects a dict, got {type(tables).__name__}", hint='write `{"name": frame}`')
    if not isinstance(params, Iterable | None) or isinstance(params, str | bytes):
        raise MisuseError(f"`params` expects a list or a dict, got {params!r}", hint=f"write `[{params!r}]`")
    lakes = [lake] if isinstance(lake, str | PathLike) else lake or []
    session = Session(cluster, tables or {}, lakes, ReadOptions.of({**options, "sample": sample}))
    *earlier, last = statements(query) or [""]
    for statement in earlier:
        session.run(statement)
    result = session.run(last, params)
    if result is None:
        return session.connection.sql("SELECT true AS success LIMIT 0")
    if session.has_read_json:
        _warn_of_json(result)
    return result


def _warn_of_json(result: duckdb.DuckDBPyRelation) -> None:
    """DuckDB's methods lose the type without a word, and we cannot wrap them."""
    names = [f"`{name}`" for name, kind in zip(result.columns, result.types, strict=True) if "JSON" in str(kind)]
    if names:
        warnings.warn(
            f"`pl()`, `df()` and `to_arrow_table()` return the JSON in {', '.join(names)} as text with quotes, which "
            "`send_arrow` would send as strings; to keep the values, pass it the result itself",
            RuntimeWarning,
            stacklevel=1,
        )


def split_script(text: str) -> tuple[list[str], str]:
    """Returns the statements that end with `;`, and the unfinished one after them."""
    engine, data = require("duckdb", "sql"), text.encode()
    complete: list[str] = []
    start = None
    for position, kind in engine.tokenize(text):
        if data[position : position + 1] == b";":
            complete += [] if start is None else [data[start:position].decode()]
            start = None
        elif start is None and kind != engine.token_type.comment:
            start = position
    return complete, "" if start is None else data[start:].decode()


def statements(text: str) -> list[str]:
    complete, rest = split_script(text)
    return [*complete, rest] if rest else complete


class Session:
    """A DuckDB database in memory. The user's tables and views last, and each statement opens its topics again."""

    def __init__(self, cluster: Any, tables: Mapping[str, Any], lakes: Sequence[Any], options: ReadOptions) -> None:
        self.engine = require("duckdb", "sql")
        require("pyarrow.dataset", "sql")
        scans = {name: table for name, table in tables.items() if isinstance(table, Scan | Topic)}
        self.catalog = Catalog(cluster, scans, lakes, options)
        self.connection = _connect(self.engine, options.threads)
        self._views = Views(self.connection)
        # Whether a topic of any statement has had a `variant`.
        self.has_read_json = False
        self._hidden_topics = {name.lower() for name in tables}
        for name in tables.keys() - scans.keys():
            try:
                self.connection.register(name, tables[name])
            except self.engine.Error as error:
                kind = type(tables[name]).__name__
                raise MisuseError(f"the table `{name}` is a {kind}", hint="pass a DataFrame or a `Scan`") from error

    def run(self, text: str, params: Any = None) -> duckdb.DuckDBPyRelation | None:
        """Runs one statement. Its result is valid until the next one."""
        if re.match(r"(begin|start)\b", text, re.I):
            # The error of an attempt would abort the transaction.
            raise QueryError("transactions are not supported", hint="run the statements without `BEGIN`")
        topics, interruption = self.catalog.topics(), Interruption()
        try:
            return interruption.run(lambda: self._run(text, params, topics, interruption), self.connection)
        except self.engine.Error as error:
            raise explained(str(error).replace(STATE, ""), text, topics) from error.with_traceback(None)
        finally:
            # Not a part of `_run`: if this were interrupted, a view would stay and hide its topic.
            self._views.drop()

    def _run(
        self, text: str, params: Any, topics: list[str], interruption: Interruption
    ) -> duckdb.DuckDBPyRelation | None:
        from headwater._duckdb.dataset import InexactConditionError, ScanDataset

        visible = [topic for topic in topics if topic.lower() not in self._hidden_topics]
        views = self._views.create(text, params, visible, self.catalog.scans)
        outline = Outline(self.connection, text)
        # A topic and its current state share one scan, so they have the same offsets.
        open_topic = cache(partial(self.catalog.open, outline=outline))
        tables = [Table(view, open_topic, outline, self.catalog.options) for view in views]

        def attempt() -> duckdb.DuckDBPyRelation | None:
            datasets = {table.view: ScanDataset(table, interruption) for table in tables}
            try:
                return self._execute(text, params, datasets)
            except InexactConditionError:
                self._views.override("disabled_optimizers", "filter_pushdown,join_filter_pushdown")
                return self._execute(text, params, datasets)

        table = next((table for table in tables if table.view.name.lower() == outline.only_table), None)
        if table is None or self._views.has_macros:
            return attempt()
        record = table.whole.record
        if outline.filters_on_none_of([record.partition, record.offset, record.timestamp]):
            # We could skip no record, and DuckDB filters faster itself: on all threads, and without the GIL.
            self._views.override("disabled_optimizers", "filter_pushdown")
        rows_min = self._choose_shortcut(table, outline, text, params, interruption)
        if table.shortcut is None:
            return attempt()
        try:
            if (result := attempt()) is None or not rows_min or len(result) >= rows_min:
                return result
            reason = "because fewer rows than the limit have matched"
        except (self.engine.InterruptException, self.engine.OutOfMemoryException):
            raise
        except CorruptRecordError:
            reason = "because a record does not fit the types of the excerpt"
        except self.engine.Error as error:
            reason = f"after this: {str(error).splitlines()[0]}"
        note(f"inferring the fields from all records, {reason}")
        table.shortcut, table.checked = None, ()
        return attempt()

    def _choose_shortcut(self, table: Table, outline: Outline, text: str, params: Any, stop: Interruption) -> int:
        """Gives the only table of a query a shortcut, if there is one. Returns how many rows its result must have."""
        table.shortcut = metadata = table.metadata()
        if metadata is None or outline.uses_only(metadata.columns):
            return 0
        (on_metadata, on_fields), limit = outline.conditions(metadata.columns), outline.listing_limit
        # The limit of a query with conditions on both may lie anywhere in the selected records.
        limit = None if on_metadata and on_fields else limit
        source = None
        if (on_metadata or limit is not None) and (record_bytes := record_bytes_if_large(table.whole)):
            selected = self._probe(table, *outline.selecting(on_metadata, params), stop) if on_metadata else None
            if selected and limit is not None:
                selected = selected.narrow({at: (first, first + limit) for at, (first, _) in selected.ranges.items()})
            source = excerpt(table.whole, record_bytes, selected, outline, text)
        table.shortcut = source
        if source is None or limit is None:
            return 0
        named = None if outline.columns is None else set(map(str.lower, outline.columns))
        table.checked = [name for name in source.value_fields if named is None or name.lower() in named]
        return limit if on_fields else 0

    def _probe(self, table: Table, query: str, params: Any, interruption: Interruption) -> Plan | None:
        """Returns the records that a query selects; None if DuckDB sees that there can be none."""
        from headwater._duckdb.dataset import Probe

        probe = Probe(table, interruption)
        self._execute(query, params, {table.view: probe})
        return probe.selected

    def _execute(self, text: str, params: Any, datasets: Mapping[View, ScanDataset]) -> duckdb.DuckDBPyRelation | None:
        """Runs a statement. If a read fails, raises our error instead of DuckDB's."""
        try:
            self.connection.execute(f"DROP TABLE IF EXISTS {RESULT}")
            if executed := re.match(r'execute\s+(?:(\w+)|"([^"]+)")', text, re.I):
                self._prepare_again(executed[1] or executed[2], datasets)
            result = call_with(datasets, self.connection.sql, text, params=params)
            if result is None or self._is_status(text, result):
                return None
            call_with(datasets, result.create, RESULT)
            self.has_read_json |= any(dataset.has_json for dataset in datasets.values())
            return self.connection.table(RESULT)
        except self.engine.Error:
            for dataset in datasets.values():
                if dataset.failures:
                    raise dataset.failures[0] from None
            raise
        finally:
            for dataset in datasets.values():
                # A traceback refers to the connection, which the garbage collector cannot look into.
                dataset.failures.clear()

    def _prepare_again(self, name: str, datasets: Mapping[View, ScanDataset]) -> None:
        """Replaces the plan of a prepared statement, which still has the scans of an earlier statement."""
        query = "SELECT statement FROM duckdb_prepared_statements() WHERE lower(name) = lower(?)"
        for (statement,) in self.connection.execute(query, [name]).fetchall():
            call_with(datasets, self.connection.execute, f"PREPARE {quoted(name)} AS {statement}")

    def _is_status(self, text: str, result: duckdb.DuckDBPyRelation) -> bool:
        """Returns whether this is what DuckDB answers to a statement such as `CREATE` or `SET`."""
        kind = self.connection.extract_statements(text)[0].type
        return result.columns in (["Count"], ["Success"]) and kind.name not in ("SELECT", "EXECUTE")


def _connect(engine: Any, threads: object) -> duckdb.DuckDBPyConnection:
    # By default, DuckDB would spill into the working directory.
    spill = tempfile.mkdtemp(prefix="headwater-sql-")
    connection: duckdb.DuckDBPyConnection = engine.connect(config={"temp_directory": spill})
    weakref.finalize(connection, shutil.rmtree, spill, ignore_errors=True)
    connection.execute("SET TimeZone = 'UTC'; ATTACH ':memory:' AS headwater_result")
    # The first scan rejects any other value.
    if isinstance(threads, int) and 1 <= threads <= THREADS_MAX:
        connection.execute(f"SET threads = {threads:d}")
    # The bar would be printed to stdout. Jupyter without ipywidgets has none, and rejects the setting.
    with suppress(engine.InvalidInputException):
        connection.execute("SET enable_progress_bar = false")
    return connection
