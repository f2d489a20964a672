"""What the SQL connectors need from a database. `sqlite.py` and `postgres.py` implement it.

The SQL connectors use `sqlite3` and psycopg2, although ADBC would hide some of the differences. ADBC's SQLite driver
contains its own copy of SQLite, which ignores the file locks of `sqlite3` in the same process, as in a notebook, and
can corrupt the file. Its PostgreSQL driver lacks the replication protocol, so we would need a second driver.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import repeat
from operator import is_
from typing import Any, NamedTuple

from headwater._headwater import next_columns
from headwater._runtime.waits import wait_while
from headwater.connect._connector import BATCH_BYTES_MAX
from headwater.connect._json import document, objects
from headwater.connect._sql.batch import Column, Rows, where

Row = dict[str, Any]

# Stands for a parameter in SQL. Unlike `?` and `%s`, it cannot occur in a name.
MARK = "\0"
POSITIONS = "headwater_positions"
# Each transaction of a sink writes the pages of the indexes again. Larger batches would miss the processor's caches.
BATCH_ROWS_MAX = 25_000
_PART_ROWS_MAX = 500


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


@dataclass(eq=False)
class Statement:
    """SQL for one row. `Database.field` stands for the fields, in the order of `types`."""

    sql: str
    types: Mapping[str, str]


def rows_by_statement(rows: Rows, statements: Sequence[Statement]) -> dict[Statement, Rows]:
    return {each: rows.take(where(map(is_, statements, repeat(each)))) for each in dict.fromkeys(statements)}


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


class Database(ABC):
    """A connection in autocommit mode. Table names are unquoted, and types have the names of PostgreSQL."""

    connection: Any
    lock_seconds_max: float = 10
    # The clause that lets an insert set identity columns.
    overriding = ""
    # Follows `insert` or `update`, so that a conflict fails even if the table would ignore it.
    or_abort = ""
    # Whether the names of columns are the same if they differ only in the case of ASCII letters.
    ignores_case = False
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

    @abstractmethod
    def create(self, table: str, columns: str) -> None:
        """Creates a table that pipelines share, unless it exists. It must have a primary key."""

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

    def may_exceed_index(self, table: str, rows: Rows) -> bool:
        """Returns False if the values of all rows are certain to fit into the indexes of the table."""
        return False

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
    def for_each(self, rows: Rows, statements: Sequence[Statement]) -> int:
        """Runs the statement of each row, in their order; returns the changed rows.

        A statement that names one key finds it by index. A join with many keys would follow the table's statistics,
        and compare every row with every key if they date from a time when the table was empty.
        """

    @abstractmethod
    def field(self, index: int) -> str:
        """Returns SQL for a field in a `Statement`."""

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


def in_columns(rows: Iterable[tuple[Any, ...]]) -> Iterator[list[list[Any]]]:
    """Yields the columns of parts that are small beside a batch. `fetchmany` could only limit the number of rows."""
    rows = iter(rows)
    while columns := next_columns(rows, _PART_ROWS_MAX, BATCH_BYTES_MAX // 16):
        yield columns


def key_texts(columns: Mapping[str, list[Any]], count: int) -> list[str]:
    return objects(columns) if columns else ["{}"] * count


def as_document(value: Any, declared: str | None) -> str | None:
    """Text becomes a JSON string, unless its schema declares it as a document."""
    return value if value is None or (declared == "jsonb" and isinstance(value, str)) else document(value)
