"""The differences between SQLite and PostgreSQL.

The SQL connectors use `sqlite3` and psycopg2, although ADBC would hide some of the differences. ADBC's SQLite driver
contains its own copy of SQLite, which ignores the file locks of `sqlite3` in the same process, as in a notebook, and
can corrupt the file. Its PostgreSQL driver lacks the replication protocol, so we would need a second driver.
"""

from __future__ import annotations

import json
import math
import os
import re
import socket
import sqlite3
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import chain, groupby
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote

from headwater._headwater import next_columns, sha256_prefixes, sqlite_fingerprints
from headwater._process.extras import require
from headwater._runtime.redaction import rewritten
from headwater._runtime.waits import sleep, wait_while, waiting
from headwater.connect._connector import BATCH_BYTES_MAX, Connector, PipelineError
from headwater.connect._json import document, dumps, loads, objects
from headwater.connect._sql import fingerprint
from headwater.connect._sql.batch import Column, Rows
from headwater.connect._sql.binary import mark_binary
from headwater.errors import ConfigError

Row = dict[str, Any]

# Stands for a parameter in SQL. Unlike `?` and `%s`, it cannot occur in a name.
MARK = "\0"
POSITIONS = "headwater_positions"
# Each transaction of a sink writes the pages of the indexes again. Larger batches would miss the processor's caches.
BATCH_ROWS_MAX = 25_000
_SQLITE = "sqlite:///"
_LOCK_SECONDS_MAX = 10
# SQLite cannot be interrupted while it waits for a lock, so it waits in short steps.
_BUSY_SECONDS = 0.5
_FETCH_ROWS_MAX = 2000
_PART_ROWS_MAX = 500
_CACHE_KIB_MAX = 64 << 10
# SQLite takes twice as long with one row in each statement, and gains nothing from more values than these.
_STATEMENT_VALUES_MAX = 500
_DOCUMENTS = ("json", "jsonb")
# SQLite stores text in a column with this type. For `json` alone, it would turn the document `1.0` into 1.
_SQLITE_DOCUMENT = "json text"
_SQLITE_TYPES = {
    "bigint": "bigint",
    "boolean": "boolean",
    "bytea": "blob",
    "decimal": "numeric",
    "float8": "real",
    "jsonb": _SQLITE_DOCUMENT,
    "numeric": "numeric",
}
# The words of a definition that make SQLite judge rows or compare keys in its own way. `as` computes a column.
_SQLITE_RULE = re.compile(r"\b(check|trigger|strict|collate|as)\b", re.IGNORECASE)
_QUOTED = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|\[[^]]*]|--[^\n]*|/\*.*?\*/""", re.DOTALL)
_NOT_UTF8 = re.compile("Could not decode to UTF-8 column '(.*?)' with text")
_SURROGATE = re.compile(r"[\udc80-\udcff]")
_CONNECTION = {"connect_timeout": 10, "keepalives_idle": 30, "keepalives_interval": 10, "application_name": "headwater"}
# The text of values must not depend on the settings of the server.
_SESSION = (
    "set timezone = 'UTC'; set datestyle = 'ISO'; set intervalstyle = 'iso_8601'; set bytea_output = 'hex';"
    "set extra_float_digits = 3"
)
# Starts a query in which `tree` is a table and its partitions, which can have their own constraints and triggers.
_WITH_TREE = f"""with root(id) as (select to_regclass({MARK})),
    tree as (select id from root union select relid from root, pg_partition_tree(id))"""


class Selection(NamedTuple):
    """Some consecutive rows of a query.

    Attributes:
        texts: each row as JSON.
        keys: the key of each row as JSON.
        order: the increasing column and the columns of the key, with values that work as parameters.
        fingerprints: empty unless they were asked for.
    """

    texts: list[str]
    keys: list[str]
    order: list[list[Any]]
    fingerprints: list[bytes]


Selected = Generator[Selection, None, None]


def quote(*names: str) -> str:
    return ", ".join('"' + name.replace('"', '""') + '"' for name in names)


def quote_table(table: str) -> str:
    return ".".join(map(quote, table.split(".", 1)))


def marks(count: int) -> str:
    return ", ".join(MARK * count)


def await_transactions(find: Callable[[], set[tuple[int, str]]]) -> None:
    """Waits until the transactions that `find` returns at first, as process and id, have ended."""
    left = sorted(find())
    while left:
        wait_while(lambda: left[0] in find(), f"an open transaction of the PostgreSQL process {left[0][0]} to end")
        left[:] = sorted(find().intersection(left))


@dataclass(kw_only=True)
class DatabaseConnector(Connector):
    """The settings that connectors of databases share."""

    url: str = field(repr=False)
    password: str | None = field(default=None, repr=False)

    def identity(self) -> dict[str, Any]:
        found = super().identity()
        if self.url.startswith(_SQLITE):
            return found | {"url": Path(self.url.removeprefix(_SQLITE)).resolve()}
        return found | {"url": _address(self.url)}

    def _make_paths_absolute(self) -> None:
        if self.url.startswith(_SQLITE):
            self.url = rewritten(self.url, f"{_SQLITE}{Path(self.url.removeprefix(_SQLITE)).absolute()}")

    def _storage(self) -> object:
        if self.url.startswith(_SQLITE):
            return super()._storage()
        # Besides `localhost`, a name such as `db` can mean another server on each machine. Standbys have the same id.
        with closing(Postgres(self.url, self.password)) as database:
            if database.value("select has_function_privilege(to_regproc('pg_control_system'), 'execute')"):
                return database.value("select system_identifier from pg_control_system()")
        return super()._storage() or socket.gethostname()

    def _connect(self, *, create: bool = False) -> Database:
        if self.url.startswith(_SQLITE):
            return Sqlite(Path(self.url.removeprefix(_SQLITE)), create)
        return Postgres(self.url, self.password)

    def _is_new_file(self) -> bool:
        path = Path(self.url.removeprefix(_SQLITE))
        return self.url.startswith(_SQLITE) and path.parent.is_dir() and not path.exists()

    def is_temporary(self, error: Exception) -> bool:
        if isinstance(error, sqlite3.OperationalError):
            return any(word in str(error) for word in ("is locked", "disk"))
        if hasattr(error, "pgcode"):
            # An error without a code means that the connection failed. The codes mean, in this order: a connection
            # error, read-only after a failover, a deadlock, no resources, an object in use, a lock timeout, a shutdown.
            return error.pgcode is None or error.pgcode.startswith(("08", "25006", "40", "53", "55006", "55P03", "57"))
        return super().is_temporary(error)


def _address(url: str) -> list[str | None]:
    """Returns the parts of a PostgreSQL URL that select the data, with the defaults that libpq takes."""
    login = r"(?:(?P<user>[^:/]*)[^/]*@)?"
    place = r"(?P<host>[^/?]*?)(?::(?P<port>\d+))?(?:/(?P<dbname>[^?]*))?"
    found = re.fullmatch(rf"\w+://{login}{place}(?:\?(?P<query>.*))?", url)
    if not found:
        return []
    variables = {"host": "PGHOST", "port": "PGPORT", "dbname": "PGDATABASE", "user": "PGUSER", "service": "PGSERVICE"}
    parts = {name: os.environ.get(variable, "") for name, variable in variables.items()}
    parts |= {name: unquote(text) for name, text in found.groupdict().items() if text}
    parts |= parse_qsl(found["query"] or "")
    host = (parts.get("hostaddr") or parts["host"]).lower().replace("localhost", "127.0.0.1")
    schemas = re.findall(r"search_path=\S+", parts.get("options", ""))
    return [host, parts["port"] or "5432", parts["dbname"] or parts["user"], parts["service"], *schemas]


class Database(ABC):
    """A connection in autocommit mode. Table names are unquoted, and types have the names of PostgreSQL."""

    connection: Any
    # The clause that lets an insert set identity columns.
    overriding = ""
    # Follows `insert` or `update`, so that a conflict fails even if the table would ignore it.
    or_abort = ""
    # Whether the names of columns are the same if they differ only in the case of ASCII letters.
    ignores_case = False
    # Whether one upsert can change a row several times.
    repeats_keys = False
    columns_max: int
    # A table with the columns `key` and `value`, for a JSON object as its parameter.
    pairs: str

    def close(self) -> None:
        self.connection.close()

    @abstractmethod
    def execute(self, sql: str, *parameters: Any) -> Any:
        """Returns the cursor."""

    @abstractmethod
    def begin(self) -> None:
        """Begins a transaction that writes."""

    def in_transaction(self) -> bool:
        """Returns whether a transaction is still open after an error. A table of SQLite can ask for a rollback."""
        return True

    @abstractmethod
    def columns(self, table: str) -> dict[str, str]:
        """Returns the type of each column; nothing if the table does not exist."""

    @abstractmethod
    def generated_columns(self, table: str) -> list[str]:
        """Returns the columns that the table computes, and that an insert cannot set."""

    def create(self, table: str, columns: str) -> None:
        """Creates a table that pipelines share, unless it exists."""
        self.execute(f"create table if not exists {quote_table(table)} ({columns})")

    @abstractmethod
    def primary_key(self, table: str) -> list[str]:
        """Returns the columns of the primary key."""

    @abstractmethod
    def unique_constraints(self, table: str) -> list[tuple[str, list[str], bool]]:
        """Returns the name and the plain columns of each unique or exclusion constraint that this transaction checks.

        The third item says whether all these columns have computed defaults, such as a serial id or a random UUID.
        """

    @abstractmethod
    def has_rules(self, table: str) -> bool:
        """Returns whether the table may judge its rows or react to them, as with a `CHECK` or a trigger."""

    @abstractmethod
    def required_columns(self, table: str) -> dict[str, bool]:
        """Returns the `NOT NULL` columns, and whether each has a default."""

    @abstractmethod
    def convert(self, table: str, types: Mapping[str, str], rows: Rows) -> None:
        """Converts values as an insert does, with the same errors, and stores nothing."""

    def foreign_keys(self, table: str, *, with_incoming: bool) -> list[tuple[str, str]]:
        """Returns the name and the child table of each foreign key that writing `table` would check."""
        return []

    @abstractmethod
    def select(
        self, table: str, order: Sequence[str], rest: str, *parameters: Any, has_audit: bool = False
    ) -> Selected:
        """Yields the rows in parts that are small beside a batch, with their fingerprints if `has_audit` is set.

        `order` is the increasing column and the key. Close the generator soon.
        """

    @abstractmethod
    def fingerprints(
        self, table: str, order: Sequence[str], test: str, rest: str, *parameters: Any
    ) -> Generator[tuple[bytes, bool], None, None]:
        """Yields the fingerprint of each row, as `select` does, and whether the row passes `test`."""

    def first(self, table: str, order: Sequence[str], rest: str = "", *parameters: Any) -> list[Any]:
        """Returns the values of `order` in the first row; nothing if there is no row."""
        found: list[Any] = []
        for selection in self.select(table, order, f"{rest} limit 1", *parameters):
            found += [value for (value,) in selection.order]
        return found

    @abstractmethod
    def for_rows(self, before: str, types: Mapping[str, str], rows: Rows, after: str) -> int:
        """Runs a statement that has a query for `rows` between `before` and `after`; returns the changed rows."""

    @abstractmethod
    def for_texts(self, before: str, columns: Sequence[list[str]], after: str) -> int:
        """Like `for_rows`, for unnamed columns of text."""

    @abstractmethod
    def item(self, array: str, index: int) -> str:
        """Returns SQL for an item of a JSON array of numbers in text. It must be neither the first nor the last."""

    @abstractmethod
    def rejects_data(self, error: Exception) -> bool:
        """Returns whether the values of a row have caused the error."""

    @abstractmethod
    def is_conflict(self, error: Exception) -> bool:
        """Returns whether a constraint between rows has caused the error."""

    def violates_foreign_key(self, error: Exception) -> bool:
        """Returns whether the constraint of a conflict is a foreign key."""
        return False

    @abstractmethod
    def holds_numbers(self, kind: str) -> bool:
        """Returns whether a column of this type converts text to numbers."""

    def has_too_large(self, column: Column) -> bool:
        """Returns whether a value is a number that no column of numbers can hold."""
        return False

    def stored_number(self, text: str) -> str:
        """Returns the number that a `numeric` column stores for this one."""
        return text

    def column_type(self, kind: str, *, is_key: bool) -> str:
        return kind

    def fold(self, name: str) -> str:
        """Returns the same text for all names of the same column."""
        return name.encode().lower().decode() if self.ignores_case else name

    def open_transactions(self) -> set[tuple[int, str]]:
        """Returns process and id of the transactions that may commit rows out of order."""
        return set()


class Sqlite(Database):
    or_abort = "or abort"
    ignores_case = True
    repeats_keys = True
    pairs = f"json_each({MARK})"

    def __init__(self, path: Path, create: bool) -> None:
        needed = path.parent if create else path
        if not needed.exists():
            raise ConfigError(f"`{needed}` does not exist")
        self.connection = sqlite3.connect(path, timeout=_BUSY_SECONDS, isolation_level=None)
        self.columns_max = self.connection.getlimit(sqlite3.SQLITE_LIMIT_COLUMN)
        # Without this, a commit on macOS can stay in the drive's cache. Other systems ignore it.
        self.execute("pragma fullfsync = on")
        # A batch stays in memory until its commit, so that only `begin` and `commit` wait for locks.
        self.execute("pragma cache_spill = off")
        # Changed pages would fill the default cache of 2 MB, and all others would be read again for each row.
        self.execute(f"pragma cache_size = -{_CACHE_KIB_MAX}")
        # Rows can arrive before their parents. This is the default, except in some builds of SQLite.
        self.execute("pragma foreign_keys = off")

    def execute(self, sql: str, *parameters: Any) -> Any:
        deadline = time.monotonic() + _LOCK_SECONDS_MAX
        with waiting("the SQLite database, which another connection may have locked", self.connection.interrupt):
            while True:
                # Inside a transaction, SQLite only allows repeating the commit.
                can_repeat = sql == "commit" or not self.connection.in_transaction
                try:
                    return self.connection.execute(sql.replace(MARK, "?"), parameters)
                except sqlite3.OperationalError as error:
                    if "is locked" not in str(error) or not can_repeat or time.monotonic() > deadline:
                        raise
                sleep(0.01)

    def begin(self) -> None:
        self.execute("begin immediate")

    def in_transaction(self) -> bool:
        return bool(self.connection.in_transaction)

    def columns(self, table: str) -> dict[str, str]:
        return dict(self.execute(f"select name, type from pragma_table_xinfo({MARK})", table))

    def generated_columns(self, table: str) -> list[str]:
        sql = f"select name from pragma_table_xinfo({MARK}) where hidden > 1"
        return [name for (name,) in self.execute(sql, table)]

    def primary_key(self, table: str) -> list[str]:
        sql = f"select name from pragma_table_info({MARK}) where pk order by pk"
        return [name for (name,) in self.execute(sql, table)]

    def unique_constraints(self, table: str) -> list[tuple[str, list[str], bool]]:
        sql = f"""select case origin when 'c' then i.name else 'unique (' || group_concat(c.name, ', ') || ')' end,
            json_group_array(coalesce(c.name, '')), min(instr(coalesce(dflt_value, ''), '('))
            from pragma_index_list({MARK}) i join pragma_index_info(i.name) k
            left join pragma_table_xinfo({MARK}) c on c.cid = k.cid
            where i."unique" group by i.name
            union all -- An `integer primary key` is the rowid, which has no index.
            select 'primary key (' || name || ')', json_array(name), true from pragma_table_info({MARK})
            where pk and not exists (select 1 from pragma_index_list({MARK}) where origin = 'pk')"""
        found = self.execute(sql, table, table, table, table)
        return [(name, json.loads(columns), bool(has_generator)) for name, columns, has_generator in found]

    def has_rules(self, table: str) -> bool:
        sql = f"select sql from sqlite_master where tbl_name = {MARK} collate nocase and sql is not null"
        return any(_SQLITE_RULE.search(_QUOTED.sub(" ", text)) for (text,) in self.execute(sql, table).fetchall())

    def required_columns(self, table: str) -> dict[str, bool]:
        sql = f'select name, dflt_value is not null from pragma_table_info({MARK}) where "notnull"'
        return {name: bool(has_default) for name, has_default in self.execute(sql, table)}

    def convert(self, table: str, types: Mapping[str, str], rows: Rows) -> None:
        # Only the driver rejects values, when it binds them.
        self.for_rows(f"delete from {quote_table(table)} where 0 and exists (", types, rows, ")")

    def select(
        self, table: str, order: Sequence[str], rest: str, *parameters: Any, has_audit: bool = False
    ) -> Selected:
        flags = [name for name, kind in self.columns(table).items() if kind.lower() in ("bool", "boolean")]
        with self._reading(table, order, f"select * from {quote_table(table)} {rest}", parameters) as cursor:
            names = [column[0] for column in cursor.description]
            for columns in _in_columns(cursor):
                yield _selected_in_sqlite(dict(zip(names, columns, strict=True)), order, flags, has_audit)

    def fingerprints(
        self, table: str, order: Sequence[str], test: str, rest: str, *parameters: Any
    ) -> Generator[tuple[bytes, bool], None, None]:
        sql = f"select {quote(*order)}, *, {test} from {quote_table(table)} {rest}"
        count = len(order)
        with self._reading(table, order, sql, parameters) as cursor:
            for *columns, passes in _in_columns(cursor):
                found = sqlite_fingerprints(columns[0], columns[1:count], columns[count:])
                yield from zip(found, map(bool, passes), strict=True)

    @contextmanager
    def _reading(self, table: str, order: Sequence[str], sql: str, parameters: Sequence[Any]) -> Iterator[Any]:
        """Yields a cursor. If it meets text that is not UTF-8, the error names that row by its columns in `order`."""
        try:
            with closing(self.execute(sql, *parameters)) as cursor:
                yield cursor
        except sqlite3.OperationalError as error:
            if not (found := _NOT_UTF8.match(str(error))):
                raise
            row = self._row_with_invalid_text(sql, parameters)
            values = " and ".join(f"`{name}` is {row[name]!r}" for name in dict.fromkeys(order) if name in row)
            place = f"the row where {values}" if values else "a row that has changed since"
            raise PipelineError(
                f"the column `{found[1]}` of `{table}` is not valid UTF-8 in {place}",
                hint="correct the text, or store it as bytes with `cast(... as blob)`",
            ) from None

    def _row_with_invalid_text(self, sql: str, parameters: Sequence[Any]) -> Row:
        self.connection.text_factory = lambda data: data.decode(errors="surrogateescape")
        try:
            with closing(self.execute(sql, *parameters)) as cursor:
                for row in cursor:
                    if any(isinstance(value, str) and _SURROGATE.search(value) for value in row):
                        return {column[0]: value for column, value in zip(cursor.description, row, strict=True)}
        finally:
            self.connection.text_factory = str
        return {}

    def for_rows(self, before: str, types: Mapping[str, str], rows: Rows, after: str) -> int:
        # With `+`, a value is converted to the type of the column that it is compared with.
        selected = ", ".join(f"+column{number} as {quote(name)}" for number, name in enumerate(types, 1))
        columns = [_column_for_sqlite(rows, name, kind) for name, kind in types.items()]
        return self._for_values(f"{before} select {selected}", columns, after)

    def for_texts(self, before: str, columns: Sequence[list[str]], after: str) -> int:
        return self._for_values(f"{before} select *", columns, after)

    def _for_values(self, select: str, columns: Sequence[list[Any]], after: str) -> int:
        width = len(columns)
        values = [None] * (width * len(columns[0]))
        for at, column in enumerate(columns):
            values[at::width] = column
        step = max(_STATEMENT_VALUES_MAX // width, 1) * width
        changed = 0
        for length, parts in groupby((values[at : at + step] for at in range(0, len(values), step)), len):
            rows = ", ".join([f"({', '.join('?' * width)})"] * (length // width))
            # `where` keeps the parser from reading `on conflict` as part of a join.
            changed += self.connection.executemany(f"{select} from (values {rows}) where true {after}", parts).rowcount
        return changed

    def item(self, array: str, index: int) -> str:
        return f"json_extract({array}, '$[{index}]')"

    def rejects_data(self, error: Exception) -> bool:
        return isinstance(error, sqlite3.IntegrityError | sqlite3.DataError | OverflowError | UnicodeError)

    def is_conflict(self, error: Exception) -> bool:
        conflicts = ("SQLITE_CONSTRAINT_UNIQUE", "SQLITE_CONSTRAINT_PRIMARYKEY", "SQLITE_CONSTRAINT_ROWID")
        return isinstance(error, sqlite3.IntegrityError) and error.sqlite_errorname in conflicts

    def holds_numbers(self, kind: str) -> bool:
        # These are SQLite's rules of type affinity.
        return "int" in kind.lower() or not re.search("char|clob|text|blob|^$", kind.lower())

    def has_too_large(self, column: Column) -> bool:
        decimals = list(map(str, column.of_class(Decimal)))
        if any(math.isinf(float(text)) for text in decimals):
            return True
        integers = column.of_class(int) + [int(text) for text in decimals if text.lstrip("-").isdigit()]
        return bool(integers) and not -(2**63) <= min(integers) <= max(integers) < 2**63

    def stored_number(self, text: str) -> str:
        if self.has_too_large(Column([Decimal(text)], {Decimal})):
            raise OverflowError(f"the number {text[:50]} is too large for SQLite")
        return text if text.lstrip("-").isdigit() else repr(float(text)).removesuffix(".0")

    def column_type(self, kind: str, *, is_key: bool) -> str:
        # A `numeric` column would round two long keys to the same number.
        return "text" if kind == "decimal" and is_key else _SQLITE_TYPES.get(kind, "text")


def _in_columns(rows: Iterable[tuple[Any, ...]]) -> Iterator[list[list[Any]]]:
    """Yields the columns of parts that are small beside a batch. `fetchmany` could only limit the number of rows."""
    rows = iter(rows)
    while columns := next_columns(rows, _PART_ROWS_MAX, BATCH_BYTES_MAX // 16):
        yield columns


def _keys(columns: Mapping[str, list[Any]], count: int) -> list[str]:
    return objects(columns) if columns else ["{}"] * count


def _selected_in_sqlite(
    columns: dict[str, list[Any]], order: Sequence[str], flags: list[str], has_audit: bool
) -> Selection:
    """`flags` are the boolean columns."""
    blobs = {name: values for name, values in columns.items() if bytes in set(map(type, values))}
    if blobs.keys() & order:
        raise ConfigError("`increasing` and `key` cannot be BLOB columns")
    places = [columns[name] for name in order]
    fingerprints = sqlite_fingerprints(places[0], places[1:], list(columns.values())) if has_audit else []
    for name in columns.keys() & flags:
        columns[name] = [bool(value) if value in (0, 1) else value for value in columns[name]]
    texts = objects(columns)
    if blobs:
        texts = [
            mark_binary(text, [name for name, values in blobs.items() if type(values[at]) is bytes])
            for at, text in enumerate(texts)
        ]
    return Selection(texts, _keys({name: columns[name] for name in order[1:]}, len(texts)), places, fingerprints)


def _column_for_sqlite(rows: Rows, name: str, kind: str) -> list[Any]:
    """Returns the values of a field as parameters. Most columns need no conversion, which their types show."""
    column = rows.column(name)
    values = column.values
    if kind == _SQLITE_DOCUMENT:
        return [_document(value, types.get(name)) for value, types in zip(values, rows.types, strict=True)]
    is_text = bool(re.search("char|clob|text", kind.lower()))
    found = column.classes - {type(None), int, str, bytes}
    if not is_text:
        found.discard(bool)
        # One NaN makes the sum NaN.
        if not math.isnan(sum(column.of_class(float))):
            found.discard(float)
    return [_for_sqlite(value, is_text) for value in values] if found else values


def _for_sqlite(value: Any, is_text: bool) -> Any:
    if isinstance(value, dict | list):
        return document(value)
    if isinstance(value, float) and math.isnan(value):
        # SQLite would store null.
        return "NaN"
    if is_text and type(value) in (bool, float):
        # SQLite would store true as `1`, and only 15 digits of a number.
        return json.dumps(value)
    return str(value) if isinstance(value, Decimal) else value


class Postgres(Database):
    overriding = "overriding system value"
    columns_max = 1600
    pairs = f"json_each_text({MARK}::json)"

    def __init__(self, url: str, password: str | None, *, replication: bool = False) -> None:
        if not url.startswith(("postgres://", "postgresql://")):
            raise ConfigError(
                "`url` must be `postgresql://user@host:port/database` or `sqlite:///path`",
                hint="for the file `shop.db`, write `sqlite:///shop.db`. A `postgres-source` cannot read SQLite",
            )
        # libpq would quote parts of a malformed password in its error, for example as the name of the host.
        if not re.fullmatch(r"postgres(ql)?://([^@/?]*@)?[^@]*", url):
            raise ConfigError(
                "`url` must be `postgresql://user@host:port/database`",
                hint="put a password with special characters into the setting `password`",
            )
        driver = require("psycopg2", "connect")
        self.driver = driver
        try:
            settings = _CONNECTION | driver.extensions.parse_dsn(url) | {"client_encoding": "UTF8"}
        except driver.ProgrammingError:
            raise ConfigError("`url` has an unknown parameter or an invalid `%` escape") from None
        if not re.fullmatch(r"[\d,]*", str(settings.get("port", ""))):
            raise ConfigError("the port in `url` is not a number", hint="a password must be followed by `@host`")
        if password is not None:
            settings["password"] = password
        if replication:
            settings["connection_factory"] = require("psycopg2.extras", "connect").LogicalReplicationConnection
        with waiting("a connection to PostgreSQL"):
            self.connection = driver.connect(**settings)
        self._answer = f"the PostgreSQL process {self.connection.info.backend_pid}, which a lock may be blocking"
        if not replication:
            self.connection.autocommit = True
        self.execute(_SESSION)

    def execute(self, sql: str, *parameters: Any) -> Any:
        cursor = self.connection.cursor()
        if parameters:
            sql = sql.replace("%", "%%").replace(MARK, "%s")
        with waiting(self._answer, self.connection.cancel):
            cursor.execute(sql, parameters or None)
        return cursor

    def value(self, sql: str, *parameters: Any) -> Any:
        """Returns the first value of the first row, or None."""
        row = self.execute(sql, *parameters).fetchone()
        return row[0] if row else None

    def begin(self) -> None:
        # Without this timeout, a paused runner would keep its locks, and block its successor forever.
        idle = "set local idle_in_transaction_session_timeout = '60s'"
        # Limit the wait for locks, because an `alter table` that waits for one reader blocks all later readers.
        self.execute(f"begin; {idle}; set local lock_timeout = '{_LOCK_SECONDS_MAX}s'")

    def columns(self, table: str) -> dict[str, str]:
        sql = f"""select attname, format_type(atttypid, atttypmod) from pg_attribute
            where attrelid = to_regclass({MARK}) and attnum > 0 and not attisdropped order by attnum"""
        return dict(self.execute(sql, quote_table(table)).fetchall())

    def generated_columns(self, table: str) -> list[str]:
        sql = f"select attname from pg_attribute where attrelid = to_regclass({MARK}) and attgenerated <> ''"
        return [name for (name,) in self.execute(sql, quote_table(table))]

    def has_rules(self, table: str) -> bool:
        sql = f"""select relkind <> 'r' or relchecks > 0 or relhasrules or relrowsecurity
            or exists (select from pg_trigger where tgrelid = c.oid and not tgisinternal)
            or exists (select from pg_index where indrelid = c.oid and indexprs is not null)
            from pg_class c where oid = to_regclass({MARK})"""
        return bool(self.value(sql, quote_table(table)) or self.generated_columns(table))

    def required_columns(self, table: str) -> dict[str, bool]:
        sql = f"""select attname, atthasdef or attidentity <> '' from pg_attribute
            where attrelid = to_regclass({MARK}) and attnum > 0 and attnotnull"""
        return dict(self.execute(sql, quote_table(table)).fetchall())

    def convert(self, table: str, types: Mapping[str, str], rows: Rows) -> None:
        self.for_rows("select count(converted.*) from (", types, rows, ") as converted")

    def create(self, table: str, columns: str) -> None:
        if not self.columns(table):
            # `if not exists` fails if another pipeline creates the table at the same time.
            self.execute(f"select pg_advisory_xact_lock(hashtext('{POSITIONS}'))")
            super().create(table, columns)

    def primary_key(self, table: str) -> list[str]:
        return self.index_columns(table, "indisprimary")

    def unique_constraints(self, table: str) -> list[tuple[str, list[str], bool]]:
        sql = f"""{_WITH_TREE} select indexrelid::regclass::text, array_agg(coalesce(attname::text, '')),
            bool_and((attidentity <> '' or pg_get_expr(adbin, adrelid) ~ '[a-z0-9][(]') is true)
            from pg_index cross join unnest(indkey) with ordinality as k(number, place)
            left join pg_attribute on attrelid = indrelid and attnum = number
            left join pg_attrdef on adrelid = indrelid and adnum = number and attgenerated = ''
            where indrelid in (table tree) and (indisunique or indisexclusion) and place <= indnkeyatts
            and (indimmediate or current_setting('session_replication_role') <> 'replica') group by indexrelid
            order by indexrelid"""
        return list(self.execute(sql, quote_table(table)))

    def foreign_keys(self, table: str, *, with_incoming: bool) -> list[tuple[str, str]]:
        sql = f"""{_WITH_TREE} select conname, conrelid::regclass::text from pg_constraint
            where contype = 'f' and (conrelid in (table tree) or {MARK} and confrelid in (table tree))
            and current_setting('session_replication_role') <> 'replica' order by oid"""
        return list(self.execute(sql, quote_table(table), with_incoming))

    def index_columns(self, table: str, condition: str) -> list[str]:
        sql = f"""select attname from pg_index, unnest(indkey) with ordinality as k(number, place), pg_attribute
            where indrelid = to_regclass({MARK}) and {condition} and place <= indnkeyatts
            and attrelid = indrelid and attnum = number order by place"""
        return [name for (name,) in self.execute(sql, quote_table(table))]

    def select(
        self, table: str, order: Sequence[str], rest: str, *parameters: Any, has_audit: bool = False
    ) -> Selected:
        columns = self.columns(table)
        binary = [name for name, kind in columns.items() if kind == "bytea"]
        # Scans and jobs read bytes as base64, not in the hexadecimal form of PostgreSQL.
        encoded = {name: f"replace(encode({quote(name)}, 'base64'), chr(10), '')" for name in binary}
        as_json = "row_to_json(t.*)"
        if binary:
            fields = ", ".join(f"{encoded.get(name, quote(name))} as {quote(name)}" for name in columns)
            as_json = f"(select row_to_json(r.*) from (select {fields}) r)"
        key_values = [f"coalesce(to_json({encoded.get(name, quote(name))})::text, 'null')" for name in order[1:]]
        places = [f"{quote(name)}::text" for name in order]
        parts = fingerprint.parts_in_postgres(quote(order[0]), quote(*order[1:])) if has_audit else []
        # The increasing column is often the key, and the server would compute equal expressions twice.
        texts = list(dict.fromkeys([f"{as_json}::text", *key_values, *places, *(text for text, _ in parts)]))
        with closing(self._selected(texts, table, rest, *parameters)) as fetches:
            for values in chain.from_iterable(map(_in_columns, fetches)):
                found = dict(zip(texts, values, strict=True))
                rows = values[0]
                key = {
                    name: loads(f"[{','.join(found[text])}]") for name, text in zip(order[1:], key_values, strict=True)
                }
                yield Selection(
                    [mark_binary(row, binary) for row in rows] if binary else rows,
                    _keys(key, len(rows)),
                    [found[text] for text in places],
                    sha256_prefixes([(found[text], length) for text, length in parts]),
                )

    def fingerprints(
        self, table: str, order: Sequence[str], test: str, rest: str, *parameters: Any
    ) -> Generator[tuple[bytes, bool], None, None]:
        texts = [fingerprint.in_postgres(quote(order[0]), quote(*order[1:])), f"({test})::text"]
        with closing(self._selected(texts, table, rest, *parameters)) as fetches:
            yield from ((bytes.fromhex(text), passes == "true") for text, passes in chain.from_iterable(fetches))

    def _selected(self, texts: list[str], table: str, rest: str, *parameters: Any) -> Generator[list[Any], None, None]:
        """Yields lists of rows with these expressions, which can call a row of the table `t`."""
        sql = f"select {', '.join(texts)} from (select * from {quote_table(table)} {rest}) t"
        self.execute("begin")
        try:
            yield from self._fetches(sql, len(texts), *parameters)
        finally:
            if not self.connection.closed:
                self.execute("rollback")

    def arrays(self, query: str, *parameters: Any) -> Iterator[list[Any]]:
        """Yields the one column of a query. Needs a transaction."""
        return (texts for rows in self._fetches(query, 1, *parameters) for (texts,) in rows)

    def _fetches(self, query: str, width: int, *parameters: Any) -> Iterator[list[Any]]:
        """Yields lists of at most `BATCH_BYTES_MAX` and a row. The first of the `width` columns must not be null.

        A cursor can only fetch by count, so each large row is followed by nulls in proportion to its size. Choosing the
        count from earlier rows would fail where large rows follow small ones.
        """
        names = [f"c{number}" for number in range(width)]
        size = " + ".join(f"coalesce(pg_column_size({name}), 0)" for name in names)
        filler = f"generate_series(0, ({size}) / {BATCH_BYTES_MAX // _FETCH_ROWS_MAX}) as filler"
        self.execute(
            f"""set local jit = off; declare selected no scroll cursor for
            select {", ".join(f"case when filler = 0 then {name} end" for name in names)}
            from (select *, {filler} from ({query} offset 0) as query({", ".join(names)})) as filled""",
            *parameters,
        )
        while rows := self.execute(f"fetch {_FETCH_ROWS_MAX} from selected").fetchall():
            yield [row for row in rows if row[0] is not None]
        self.execute("close selected")

    def for_rows(self, before: str, types: Mapping[str, str], rows: Rows, after: str) -> int:
        selected = ", ".join(f"{quote(name)}::{kind}" for name, kind in types.items())
        defined = ", ".join(f"{quote(name)} {'text' if kind in _DOCUMENTS else kind}" for name, kind in types.items())
        query = f"select {selected} from json_to_recordset({MARK}) as r({defined})"
        return int(self.execute(f"{before} {query} {after}", dumps(_for_postgres(types, rows))).rowcount)

    def for_texts(self, before: str, columns: Sequence[list[str]], after: str) -> int:
        arrays = ", ".join([f"json_array_elements_text({MARK}::json)"] * len(columns))
        return int(self.execute(f"{before} select * from rows from ({arrays}) {after}", *map(dumps, columns)).rowcount)

    def item(self, array: str, index: int) -> str:
        return f"split_part({array}, ',', {index + 1})"

    def is_conflict(self, error: Exception) -> bool:
        # The codes are `unique_violation` and `exclusion_violation`.
        return getattr(error, "pgcode", None) in ("23505", "23P01") or self.violates_foreign_key(error)

    def violates_foreign_key(self, error: Exception) -> bool:
        # The codes are `restrict_violation` and `foreign_key_violation`.
        return getattr(error, "pgcode", None) in ("23001", "23503")

    def holds_numbers(self, kind: str) -> bool:
        return kind.startswith(("numeric", "decimal", "smallint", "integer", "bigint", "real", "double", "float8"))

    def rejects_data(self, error: Exception) -> bool:
        # The codes mean, in this order: one row changed twice, an invalid value, a violated constraint, a size limit,
        # the name of a system column, and `RAISE` in a trigger.
        codes = ("21", "22", "23", "54", "42701", "P0")
        return isinstance(error, UnicodeError) or (getattr(error, "pgcode", None) or "").startswith(codes)

    def open_transactions(self) -> set[tuple[int, str]]:
        sql = """select pid, virtualxid from pg_locks join pg_stat_activity using (pid) where locktype = 'virtualxid'
            and datname = current_database() and usesysid is not null and pid <> pg_backend_pid()"""
        return set(self.execute(sql))


def _for_postgres(types: Mapping[str, str], rows: Rows) -> list[Row]:
    """Returns the fields of each row, with text as the values of JSON and binary columns."""
    documents = [name for name, kind in types.items() if kind in _DOCUMENTS]
    binary = [name for name, kind in types.items() if kind.startswith("bytea")]
    if not documents and not binary:
        return rows.fields
    return [
        fields
        | {name: _document(fields.get(name), declared.get(name)) for name in documents}
        | {name: _hexadecimal(fields.get(name)) for name in binary}
        for fields, declared in zip(rows.fields, rows.types, strict=True)
    ]


def _document(value: Any, declared: str | None) -> str | None:
    """Text becomes a JSON string, unless its schema declares it as a document."""
    return value if value is None or (declared == "jsonb" and isinstance(value, str)) else document(value)


def _hexadecimal(value: Any) -> Any:
    if isinstance(value, list):
        return [_hexadecimal(item) for item in value]
    return "\\x" + value.hex() if isinstance(value, bytes) else value
