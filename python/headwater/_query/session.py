"""`headwater.sql`: runs statements in DuckDB, with topics as tables.

DuckDB decides which names are topics. Each topic that a statement may mean starts as a view of a missing table with a
random name. If an error has that name, we open the topic and try again. So aliases, CTEs and columns hide topics as SQL
defines it, and an unused topic is never read.

A statement also runs again if a schema from a sample turns out too narrow. That is why results are complete before we
return them. The offsets stay the same in all attempts.
"""

from __future__ import annotations

import re
import shutil
import tempfile
import uuid
import weakref
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

from headwater._extras import require
from headwater._headwater import Snapshot, pinned
from headwater._query.interruption import Interruption
from headwater._query.mistakes import WORD, explained
from headwater._query.scan import Scan, recognized_scan, source_of
from headwater._runtime.clients import Clients
from headwater._scan.sampling import note, sampled, widened
from headwater._scan.source import Source
from headwater._topic import Topic
from headwater._types import ScanTarget
from headwater.errors import CorruptRecordError, HeadwaterError, MisuseError, QueryError
from headwater.lake._formats import open_existing

if TYPE_CHECKING:
    import duckdb

    from headwater._query.dataset import ScanDataset

# Begins the name of the view behind `current_state(NAME)`. No topic has a space in its name.
STATE = "current state of "
RESULT = "headwater_result.rows"
SHOW_TABLES = re.compile(r"\bshow\s+tables\b", re.I)
# SQL gives these names a constant value unless a column has them.
CONSTANTS = {"user", "current_user", "session_user", "current_role", "current_catalog", "current_schema"}


def sql(
    query: str,
    target: ScanTarget,
    *,
    tables: Mapping[str, Any] | None = None,
    params: Sequence[Any] | Mapping[str, Any] | None = None,
    lake: str | PathLike[str] | Sequence[str | PathLike[str]] | None = None,
    config: Mapping[str, Any] | None = None,
    **options: Any,
) -> duckdb.DuckDBPyRelation:
    """Runs a query with DuckDB in this process. Each topic is a table. Needs the extra `sql`.

    The formats of the topics are recognized and printed to stderr. `current_state('TOPIC')` has the last row of each
    key. A statement sees one fixed range of each topic, and reads only the columns, partitions, offsets and times that
    it needs. Times without a zone are UTC.

    Args:
        query: statements in DuckDB's SQL, separated by `;`. Write names with dots or dashes, and the column
            `"offset"`, in double quotes.
        target: as in `scan`.
        tables: more tables by name, which hide topics of that name: DataFrames, Arrow tables, a `Topic` of any
            cluster, or a `Scan` with its own options.
        params: the values of `?` or `$name` in the last statement.
        lake: one or more exported tables. Each adds the history of its topic, as in `scan`.
        config: settings of the connections, such as those for TLS and SASL, or `config_file`.
        options: options of `scan` for all topics. `value_format` or `envelope` turns off the recognition, and
            `value_format=None` reads bytes.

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
    session = Session(target, tables or {}, lakes, {"config": config, **options})
    *earlier, last = statements(query) or [""]
    for statement in earlier:
        session.run(statement)
    result = session.run(last, params)
    return session.connection.sql("SELECT true AS success LIMIT 0") if result is None else result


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

    def __init__(self, target: Any, tables: Mapping[str, Any], lakes: Sequence[Any], options: dict[str, Any]) -> None:
        self.engine = require("duckdb", "sql")
        require("pyarrow.dataset", "sql")
        catalog = options.pop("catalog", None)
        self._target, self._options = pinned(target), options
        self.topic_options: dict[str, dict[str, Any]] = {}
        for location in lakes:
            if (topic := open_existing(location, catalog)[1].topic) in self.topic_options:
                raise MisuseError(f"`lake` has two tables of the topic `{topic}`", arguments={"lake": None})
            self.topic_options[topic] = {"lake": location, "catalog": catalog}
        # By default, DuckDB would spill into the working directory, and take our variables for tables.
        spill = tempfile.mkdtemp(prefix="headwater-sql-")
        self.connection: duckdb.DuckDBPyConnection = self.engine.connect(config={"temp_directory": spill})
        weakref.finalize(self.connection, shutil.rmtree, spill, ignore_errors=True)
        self.connection.execute(f"""
            SET python_enable_replacements = false; SET TimeZone = 'UTC';
            ATTACH ':memory:' AS headwater_result;
            CREATE TEMP MACRO current_state(topic) AS TABLE FROM query_table('"{STATE}' || topic || '"')""")
        # The bar would be printed to stdout. Jupyter without ipywidgets has none, and rejects the setting.
        with suppress(self.engine.InvalidInputException):
            self.connection.execute("SET enable_progress_bar = false")
        self._given, self._has_run = list(tables), False
        self._scans = {name: table for name, table in tables.items() if isinstance(table, Scan | Topic)}
        for name in tables.keys() - self._scans.keys():
            try:
                self.connection.register(name, tables[name])
            except self.engine.Error as error:
                kind = type(tables[name]).__name__
                raise MisuseError(f"the table `{name}` is a {kind}", hint="pass a DataFrame or a `Scan`") from error
        # Earlier statements that may have defined a view or a macro on a topic.
        self._definitions = ""

    def topics(self) -> list[str]:
        if isinstance(self._target, Snapshot):
            return self._target.topics
        if isinstance(self._target, PathLike):
            found = (re.fullmatch(r"(.+)-\d+", folder.name) for folder in Path(self._target).iterdir())
            return sorted({match[1] for match in found if match and not match[1].startswith("__")})
        with Clients(self._target, self._options["config"]).admin() as admin:
            return admin.list_topics()

    def open(self, name: str) -> Scan:
        table = self._scans.get(name)
        if isinstance(table, Topic):
            return recognized_scan(table.name, table.target, self._options | {"config": table._config})
        return table or recognized_scan(name, self._target, self._options | self.topic_options.get(name, {}))

    def run(self, text: str, params: Any = None) -> duckdb.DuckDBPyRelation | None:
        """Runs one statement. Its result is valid until the next one."""
        if re.match(r"(begin|start)\b", text, re.I):
            # The error of an attempt would abort the transaction.
            raise QueryError("transactions are not supported", hint="run the statements without `BEGIN`")
        topics = self.topics()
        statement = _Statement(self, text, params, interruption := Interruption())

        def work() -> duckdb.DuckDBPyRelation | None:
            statement.declare(
                self._candidates(f"{text} {params or ''}", topics),
                "current_state" in (self._definitions + text).lower(),
            )
            return statement.run()

        try:
            result = interruption.run(work, self.connection)
        except self.engine.Error as error:
            raise explained(str(error).replace(STATE, ""), text, topics) from error
        finally:
            # Not a part of `work`: if this were interrupted, a view would stay and hide its topic.
            statement.close()
        self._has_run = True
        if re.match(r"(create|prepare)\b", text, re.I):
            self._definitions += f"{text}\n"
        return result

    def _look_up(self, query: str) -> list[str]:
        """Queries DuckDB's catalog. That is slow, and it has nothing of the user's before the first statement."""
        return [text for (text,) in self.connection.execute(query).fetchall() if text] if self._has_run else []

    def _candidates(self, text: str, topics: list[str]) -> list[list[str]]:
        """Returns the tables that a statement may mean. Each has several names if they differ only in case."""
        hidden = {name.lower() for name in (*self._given, *self._look_up("SHOW TABLES"))}
        mentioned, shows_all = (self._definitions + text).lower(), SHOW_TABLES.search(text)
        spellings: dict[str, list[str]] = {}
        for topic in topics:
            if topic.lower() not in hidden and (shows_all or topic.lower() in mentioned):
                spellings.setdefault(topic.lower(), []).append(topic)
        words = set(WORD.findall(" ".join([text, *self._look_up("SELECT sql FROM duckdb_views")])))
        exact = [[name for name in names if name in words] or names for names in spellings.values()]
        return [*exact, *([name] for name in self._scans)]


class _Statement:
    def __init__(self, session: Session, text: str, params: Any, interruption: Interruption) -> None:
        self._session, self._connection, self._text, self._params = session, session.connection, text, params
        self._interruption = interruption
        # By the name of its missing table: the prefix of a view, and the topics that it can mean.
        self._unopened: dict[str, tuple[str, list[str]]] = {}
        # One scan for each topic, which infers from all records if it must.
        self._wholes: dict[str, Source] = {}
        self._datasets: dict[str, ScanDataset] = {}
        self._widened: set[str] = set()

    def declare(self, candidates: list[list[str]], with_states: bool) -> None:
        for names in candidates:
            for prefix in ("", STATE) if with_states and not SHOW_TABLES.search(self._text) else ("",):
                missing = f"topic_{uuid.uuid4().hex}"
                self._unopened[missing] = prefix, names
                self._connection.execute(f"""
                    CREATE TEMP VIEW {missing} AS SELECT NULL AS unread;
                    CREATE TEMP VIEW {_quoted(prefix + names[0])} AS FROM {missing};
                    DROP VIEW {missing}""")

    def run(self) -> duckdb.DuckDBPyRelation | None:
        self._connection.execute(f"DROP TABLE IF EXISTS {RESULT}")
        while True:
            try:
                result = self._connection.sql(self._text, params=self._params)
                if result is None or self._is_status(result):
                    return None
                result.create(RESULT)
                return self._connection.table(RESULT)
            except self._session.engine.Error as error:
                self._prepare_retry(error)

    def _is_status(self, result: duckdb.DuckDBPyRelation) -> bool:
        """Returns whether this is what DuckDB answers to a statement such as `CREATE` or `SET`."""
        kind = self._connection.extract_statements(self._text)[0].type
        return result.columns in (["Count"], ["Success"]) and kind.name not in ("SELECT", "EXECUTE")

    def _prepare_retry(self, problem: Exception) -> None:
        """Removes the cause of an error, or raises."""
        engine = self._session.engine
        samples = [name for name, each in self._datasets.items() if each.is_sample]
        for name, dataset in self._datasets.items():
            if dataset.failure is None:
                continue
            if name not in samples or not isinstance(dataset.failure, CorruptRecordError):
                raise dataset.failure from None
            note(f"inferring the fields from more records, after this: {dataset.failure.message}")
            whole = self._wholes[name]
            self._register(name, whole if name in self._widened else widened(whole, dataset.scan, dataset.selections))
            self._widened.add(name)
            return
        if missing := next((name for name in self._unopened if name in str(problem)), None):
            try:
                self._open(missing)
            except HeadwaterError as error:
                raise error from None
        elif samples and isinstance(problem, engine.BinderException | engine.ConversionException):
            note(f"inferring the fields from all records, after this: {str(problem).splitlines()[0]}")
            for name in samples:
                self._register(name, self._wholes[name])
        else:
            raise problem

    def _open(self, missing: str) -> None:
        from headwater._query import state

        prefix, (name, *others) = self._unopened[missing]
        if others:
            raise MisuseError(
                f"SQL cannot tell the topics `{name}` and `{others[0]}` apart",
                hint=f'use one in its exact spelling, or rename one in Python: `tables={{"a": Topic("{name}", …)}}`',
            )
        if name not in self._wholes:
            self._wholes[name] = source_of(self._session.open(name))
            self._wholes[name].pin()
        self._connection.execute(f"DROP VIEW temp.{_quoted(prefix + name)}")
        del self._unopened[missing]
        self._register(prefix + name, (state.current_state if prefix else self._sampled)(self._wholes[name]))

    def _sampled(self, whole: Source) -> Source:
        """Avoids a sample that may lack a field such as `user`: DuckDB would answer `user = 'Ann'` without reading."""
        sample, words = sampled(whole), re.findall(r"\w+", re.sub(r"'[^']*'", "", self._text.lower()))
        if sample is not whole and (
            missing := CONSTANTS.intersection(words) - {field.lower() for field in sample.value_fields}
        ):
            note(f"inferring the fields from all records, because the sample has no `{min(missing)}`")
            return whole
        return sample

    def _register(self, view: str, records: Source) -> None:
        from headwater._query.dataset import ScanDataset

        is_sample = records is not self._wholes.get(view, records)
        self._datasets[view] = ScanDataset(records, self._interruption, is_sample=is_sample)
        self._connection.register(view, self._datasets[view])
        columns = {name.lower() for name in self._datasets[view].schema.names}
        words = set(re.findall(r"\w+", self._text.lower()))
        for name in ("key", "topic", "partition", "offset", "timestamp", "headers"):
            if name in words and f"value_{name}" in columns - words:
                note(f"in {view}, `{name}` belongs to the Kafka record; the field of the values is `value_{name}`")

    def close(self) -> None:
        for view, dataset in self._datasets.items():
            # Its traceback refers to the connection, which the garbage collector cannot look into.
            dataset.failure = None
            self._connection.unregister(view)
        for missing, (prefix, names) in self._unopened.items():
            for view in (_quoted(prefix + names[0]), missing):
                self._connection.execute(f"DROP VIEW IF EXISTS temp.{view}")


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
