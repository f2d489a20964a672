"""SQLite as a `Database`, through the standard library."""

from __future__ import annotations

import json
import math
import re
import sqlite3
import time
from collections import Counter
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from decimal import Decimal
from itertools import groupby, islice
from pathlib import Path
from typing import Any

from headwater._headwater import sqlite_fingerprints
from headwater._runtime.waits import sleep, waiting
from headwater.connect._connector import PipelineError
from headwater.connect._json import document, objects
from headwater.connect._sql.batch import Column, Rows
from headwater.connect._sql.binary import mark_binary
from headwater.connect._sql.database import (
    MARK,
    Database,
    Row,
    Selected,
    Selection,
    Statement,
    as_document,
    in_columns,
    key_texts,
    quote,
    quote_table,
    rows_by_statement,
)
from headwater.errors import ConfigError

# SQLite cannot be interrupted while it waits for a lock, so it waits in short steps.
_BUSY_SECONDS = 0.5
_CACHE_KIB_MAX = 64 << 10
# SQLite takes twice as long with one row in each statement, and gains nothing from more values than these.
_STATEMENT_VALUES_MAX = 500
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


class Sqlite(Database):
    or_abort = "or abort"
    ignores_case = True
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
        deadline = time.monotonic() + self.lock_seconds_max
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

    def create(self, table: str, columns: str) -> None:
        # Such a table is one tree instead of two.
        self.execute(f"create table if not exists {quote_table(table)} ({columns}) without rowid")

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
        sql = f"select * from {quote_table(table)} {self._indexed_by(table, order)} {rest}"
        with self._reading(table, order, sql, parameters) as cursor:
            names = [column[0] for column in cursor.description]
            for columns in in_columns(cursor):
                yield _selected_in_sqlite(dict(zip(names, columns, strict=True)), order, flags, has_audit)

    def _indexed_by(self, table: str, order: Sequence[str]) -> str:
        """Names the index that starts with the most columns of `order`, if there is one.

        SQLite would ignore it, and sort the whole table for each batch, if that was analyzed while it was tiny.
        """
        sql = f"""select i.name, c.seqno, c.name from pragma_index_list({MARK}) i join pragma_index_xinfo(i.name) c
            where not i.partial and c.coll = 'BINARY' and c.seqno < {len(order)} order by i.name, c.seqno"""
        matched: Counter[str] = Counter()
        for index, place, column in self.execute(sql, table):
            if matched[index] == place and column == order[place]:
                matched[index] += 1
        return f"indexed by {quote(matched.most_common(1)[0][0])}" if matched else ""

    def fingerprints(
        self, table: str, order: Sequence[str], test: str, rest: str, *parameters: Any
    ) -> Generator[tuple[bytes, bool], None, None]:
        sql = f"select {quote(*order)}, *, {test} from {quote_table(table)} {rest}"
        count = len(order)
        with self._reading(table, order, sql, parameters) as cursor:
            for *columns, passes in in_columns(cursor):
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

    def for_each(self, rows: Rows, statements: Sequence[Statement]) -> int:
        values = {
            each: zip(*(_column_for_sqlite(part, name, kind) for name, kind in each.types.items()), strict=True)
            for each, part in rows_by_statement(rows, statements).items()
        }
        return sum(
            self.connection.executemany(each.sql, islice(values[each], len(list(run)))).rowcount
            for each, run in groupby(statements)
        )

    def field(self, index: int) -> str:
        return f"?{index + 1}"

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
    return Selection(texts, key_texts({name: columns[name] for name in order[1:]}, len(texts)), places, fingerprints)


def _column_for_sqlite(rows: Rows, name: str, kind: str) -> list[Any]:
    """Returns the values of a field as parameters. Most columns need no conversion, which their types show."""
    column = rows.column(name)
    values = column.values
    if kind == _SQLITE_DOCUMENT:
        return [as_document(value, types.get(name)) for value, types in zip(values, rows.types, strict=True)]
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
