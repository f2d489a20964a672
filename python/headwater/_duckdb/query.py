"""What the planner knows about a query. Names are in lower case."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Any, NamedTuple

# Begins the name of the table behind `current_state(NAME)`. No topic has a space in its name.
STATE = "current state of "
# The only column of a view whose topic has not been read.
PLACEHOLDER = "unread"
# The table with the result of the last statement, and its database.
RESULT_DATABASE = "headwater_result"
RESULT = f"{RESULT_DATABASE}.rows"
# SQL gives these names a value unless a column has them.
CLOCKS = ("current_date", "current_timestamp")
IDENTITIES = ("user", "current_user", "session_user", "current_role", "current_catalog", "current_schema")

# The parts of a name such as `t.a.b`. It is never empty.
Path = tuple[str, ...]


class Purpose(Enum):
    """What a statement does with its query."""

    READ = "read"
    # `DESCRIBE` shows the types, and needs no rows.
    DESCRIBE = "describe"
    # `CREATE VIEW` only checks the query. Each use of the view finds its types again.
    DEFINE = "define"


class Expression(NamedTuple):
    """A piece of SQL that only `syntax` reads, and the name of its column, if it uses one."""

    tree: Any
    column: Path | None = None


class Condition(NamedTuple):
    """A part of `WHERE`. It has a `column` if it depends on nothing else, and an `operator` if it compares that."""

    column: Path | None
    expression: Expression
    operator: str | None = None
    # Constants, of which one must match.
    values: tuple[Expression, ...] = ()
    # Whether it compares `decode(column)`.
    is_decoded: bool = False

    @property
    def name(self) -> str | None:
        """The first part of `column`."""
        return self.column[0] if self.column else None


class Limit(NamedTuple):
    # The `LIMIT`, followed by the `OFFSET` if there is one.
    counts: tuple[Expression, ...]
    # The column whose largest values it takes. Without one, it takes the first rows.
    largest: Path | None = None


class Output(NamedTuple):
    """An item of `SELECT`. It has a `column` if it returns one unchanged."""

    name: str
    column: Path | None


class Star(NamedTuple):
    """An item of `SELECT` that stands for several columns, such as `*` or `table.*`."""

    table: str | None = None
    excluded: frozenset[str] = frozenset()
    # Whether it may change their names or values, as `COLUMNS` and `REPLACE` do.
    has_changes: bool = False


class SetOperation(NamedTuple):
    """`UNION`, `EXCEPT` or `INTERSECT`. Its `ORDER BY` and `LIMIT` belong to a `Query` around it."""

    parts: tuple[Query, ...]
    is_union_all: bool


class Input(NamedTuple):
    """A subquery in `FROM`, or the name of a table."""

    relation: Query | SetOperation | str
    alias: str = ""
    # Whether `WHERE` can be applied before the join.
    can_filter: bool = True


@dataclass(frozen=True)
class Query:
    """A `SELECT`. With the defaults, it may do anything with all rows and columns of its inputs."""

    inputs: tuple[Input, ...]
    outputs: tuple[Output | Star, ...] = ()
    conditions: tuple[Condition, ...] = ()
    # The names in its expressions.
    columns: frozenset[Path] = frozenset()
    # The names without a table that its own clauses use and do not define.
    free_names: frozenset[str] = frozenset()
    # Whether it uses columns without naming them. A star that only passes them on does not.
    uses_all: bool = True
    # The columns of `JOIN … USING`.
    merged: frozenset[str] = frozenset()
    # The queries in its expressions.
    subqueries: tuple[Query, ...] = ()
    # Whether it has no grouping, `DISTINCT`, window or `unnest`.
    keeps_rows: bool = False
    # Whether it calls a function that is not known to be scalar.
    may_aggregate: bool = True
    is_sorted: bool = False
    # The column of its inputs that is the first sort key, if the order is descending.
    descending: Path | None = None
    limit: Limit | None = None
    purpose: Purpose = Purpose.READ
