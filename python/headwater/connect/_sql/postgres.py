"""PostgreSQL as a `Database`, through psycopg2."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing
from itertools import chain
from typing import Any
from uuid import uuid4

from headwater._headwater import sha256_prefixes
from headwater._process.extras import require
from headwater._runtime.waits import waiting
from headwater.connect._connector import BATCH_BYTES_MAX
from headwater.connect._json import dumps, loads
from headwater.connect._sql import fingerprint
from headwater.connect._sql.batch import Rows
from headwater.connect._sql.binary import mark_binary
from headwater.connect._sql.database import (
    MARK,
    POSITIONS,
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

_FETCH_ROWS_MAX = 2000
# A loop keeps its plans, so it must end before the table has grown much.
_LOOP_ROWS_MAX = 1000
# An entry of an index can have about 2,700 bytes, and a character of a value takes up to 4.
_INDEXED_CHARS_MAX = 500
_DOCUMENTS = ("json", "jsonb")
_CONNECTION = {"connect_timeout": 10, "keepalives_idle": 30, "keepalives_interval": 10, "application_name": "headwater"}
# The text of values must not depend on the settings of the server.
_SESSION = (
    "set timezone = 'UTC'; set datestyle = 'ISO'; set intervalstyle = 'iso_8601'; set bytea_output = 'hex';"
    "set extra_float_digits = 3"
)
# Starts a query in which `tree` is a table and its partitions, which can have their own constraints and triggers.
_WITH_TREE = f"""with root(id) as (select to_regclass({MARK})),
    tree as (select id from root union select relid from root, pg_partition_tree(id))"""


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
        locks = f"set local lock_timeout = '{self.lock_seconds_max}s'"
        # A deferred constraint would only judge the rows at which a batch happens to end.
        self.execute(f"begin; {idle}; {locks}; set constraints all immediate")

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
            or exists (select from pg_index where indrelid = c.oid and coalesce(indexprs, indpred) is not null)
            from pg_class c where oid = to_regclass({MARK})"""
        return bool(self.value(sql, quote_table(table)) or self.generated_columns(table))

    def may_exceed_index(self, table: str, rows: Rows) -> bool:
        sql = f"""select distinct attname from pg_index join pg_attribute on attrelid = indrelid
            where indrelid = to_regclass({MARK}) and attnum = any(indkey) and attlen < 0"""
        names = [name for (name,) in self.execute(sql, quote_table(table))]
        return sum(max(map(len, rows.texts(name))) for name in names) > _INDEXED_CHARS_MAX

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
            self.execute(f"create table if not exists {quote_table(table)} ({columns})")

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
            for values in chain.from_iterable(map(in_columns, fetches)):
                found = dict(zip(texts, values, strict=True))
                rows = values[0]
                key = {
                    name: loads(f"[{','.join(found[text])}]") for name, text in zip(order[1:], key_values, strict=True)
                }
                yield Selection(
                    [mark_binary(row, binary) for row in rows] if binary else rows,
                    key_texts(key, len(rows)),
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
        # With statistics from when the table was small, each batch would sort all remaining rows instead of following
        # an index. A view keeps the setting, because it may need sorts of its own.
        sorts = f"select set_config('enable_sort', 'off', true) from pg_class where oid = to_regclass({MARK})"
        self.execute(f"begin; {sorts} and relkind <> 'v'", quote_table(table))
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
        return int(self.execute(f"{before} {_query_of(types)} {after}", dumps(_for_postgres(types, rows))).rowcount)

    def for_each(self, rows: Rows, statements: Sequence[Statement]) -> int:
        parts = (slice(start, start + _LOOP_ROWS_MAX) for start in range(0, len(rows), _LOOP_ROWS_MAX))
        return sum(self._loop(rows[part], statements[part]) for part in parts)

    def _loop(self, rows: Rows, statements: Sequence[Statement]) -> int:
        """Runs the statements in a block of PL/pgSQL, which takes one request and plans each of them only once."""
        parts = rows_by_statement(rows, statements)
        numbers = {each: number for number, each in enumerate(parts)}
        cursors = ""
        cases = ""
        for each, number in numbers.items():
            names = ", ".join(f"c{index}" for index in range(len(each.types)))
            cursors += f"rows{number} no scroll cursor for select * from ({_query_of(each.types)}) as r({names});"
            cases += f"when {number} then fetch rows{number} into headwater_row; {each.sql};"
        # No value can contain the random tag, and so end the block early.
        tag = f"$loop{uuid4().hex}$"
        # A block returns nothing, so a setting carries the count.
        sql = f"""do {tag} #variable_conflict use_column
            declare {cursors} headwater_row record; choice int; changed int := 0;
            begin
                {"".join(f"open rows{number};" for number in numbers.values())}
                foreach choice in array {MARK}::int[] loop
                    case choice {cases} end case;
                    changed := changed + found::int;
                end loop;
                {"".join(f"close rows{number};" for number in numbers.values())}
                perform set_config('headwater.changed', changed::text, true);
            end {tag}; select current_setting('headwater.changed')::int"""
        values = [dumps(_for_postgres(each.types, part)) for each, part in parts.items()]
        return int(self.value(sql, *values, f"{{{','.join(str(numbers[each]) for each in statements)}}}"))

    def field(self, index: int) -> str:
        return f"headwater_row.c{index}"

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


def _query_of(types: Mapping[str, str]) -> str:
    """Returns a query whose parameter is the JSON of `_for_postgres`."""
    selected = ", ".join(f"{quote(name)}::{kind}" for name, kind in types.items())
    defined = ", ".join(f"{quote(name)} {'text' if kind in _DOCUMENTS else kind}" for name, kind in types.items())
    return f"select {selected} from json_to_recordset({MARK}) as r({defined})"


def _for_postgres(types: Mapping[str, str], rows: Rows) -> list[Row]:
    """Returns the fields of each row, with text as the values of JSON and binary columns."""
    documents = [name for name, kind in types.items() if kind in _DOCUMENTS]
    binary = [name for name, kind in types.items() if kind.startswith("bytea")]
    if not documents and not binary:
        return rows.fields
    return [
        fields
        | {name: as_document(fields.get(name), declared.get(name)) for name in documents}
        | {name: _hexadecimal(fields.get(name)) for name in binary}
        for fields, declared in zip(rows.fields, rows.types, strict=True)
    ]


def _hexadecimal(value: Any) -> Any:
    if isinstance(value, list):
        return [_hexadecimal(item) for item in value]
    return "\\x" + value.hex() if isinstance(value, bytes) else value
